//! This module implements CONFIG. The names and values of the settings are in the table of `net/settings`.

use ringlane_base::LaneId;
use ringlane_command::{Args, CommandError, Reply, table};
use ringlane_settings::{Id, SetError, row_named};

use crate::execute::served::{Served, Step, Subcommand, done, finish_ok};
use crate::io::reply_buffer::ReplyBuffer;
use crate::io::ring::ConnectionId;
use crate::lane::state::LaneState;
use crate::message::ask::Question;
use crate::message::cluster_state::SharedClusterState;
use crate::message::gather::{Gather, Kind};
use crate::message::lane_message::{Await, LaneMessage};
use crate::offload::disk_jobs::DiskJob;

pub const SUBCOMMANDS: &[Subcommand] = &[
    ("get", get),
    ("resetstat", |_, _, _| Ok(Step::Ask(Question::ResetStats, finish_ok))),
    ("rewrite", rewrite),
    ("set", set),
];

/// `CONFIG GET pattern …`.
fn get(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let pairs = state.settings.get(args.from(2));
    done(state, id, |reply| {
        reply.map(pairs.len());
        for (name, value) in &pairs {
            reply.bulk(name.as_bytes());
            reply.bulk(value.as_bytes());
        }
    })
}

/// `CONFIG SET name value …`: all or none. Answered once every lane obeys.
fn set(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let (pairs, []) = args.from(2).as_chunks::<2>() else {
        return Err(CommandError::WrongArity("config|set"));
    };
    let mut texts = Vec::with_capacity(pairs.len());
    for [name, value] in pairs {
        let name = String::from_utf8_lossy(name);
        let value = std::str::from_utf8(value).map_err(|_| {
            CommandError::Text(format!(
                "ERR CONFIG SET failed (possibly related to argument '{name}') - argument must be \
                 UTF-8"
            ))
        })?;
        texts.push((name, value));
    }
    let pairs: Vec<(&str, &str)> = texts.iter().map(|(name, value)| (&**name, *value)).collect();
    refuse_before_upgrade(state, &pairs)?;
    state.settings.set(&pairs).map_err(|error| one_line(&error.to_string()))?;
    let is_events =
        |name| row_named(name).is_some_and(|row| row.position == Id::NotifyKeyspaceEvents as usize);
    match pairs.iter().find(|(name, _)| is_events(name)) {
        Some((_, value)) if state.stream.is_on() => {
            Ok(share_keyspace_events(state, id, value.as_bytes()))
        }
        Some(_) | None => Ok(Step::Ask(Question::Refresh, finish_ok)),
    }
}

/// Passes `notify-keyspace-events` on to all nodes, because programs that expect one server set it themselves. The
/// client is answered once every reachable node has it.
fn share_keyspace_events(state: &mut LaneState, id: ConnectionId, value: &[u8]) -> Step {
    if let Some(cluster_state) = &state.shared.cluster_state {
        cluster_state.set_keyspace_events(value);
    }
    let mut lanes = state.nodes.as_ref().map(|nodes| nodes.one_lane_each()).unwrap_or_default();
    let Some(connection) = state.connections.get(id).filter(|_| !lanes.is_empty()) else {
        return Step::Ask(Question::Refresh, finish_ok);
    };
    let version = connection.session.version;
    lanes.extend(state.shared.lanes_except(state.lane));
    state.refresh_settings();
    let mut reply = ReplyBuffer::default();
    reply.bytes.extend_from_slice(b"+OK\r\n");
    let to = state.reserve(id, true);
    let gather = state.gathers.insert(Gather {
        to,
        version,
        remaining: lanes.len(),
        kind: Kind::Told(reply),
    });
    for lane in lanes {
        state.outbox.post(lane, LaneMessage::KeyspaceEvents(value.into()));
        // This waits for no replica, so its response only confirms that the value has arrived.
        let wanted =
            Await { gather, shards: Vec::new(), replicas: 0, timeout_ms: None, journals: None };
        state.outbox.post(lane, LaneMessage::Await(Box::new(wanted)));
    }
    Step::Done
}

/// Applies the value that `share_keyspace_events` has sent. A lane of this node has already stored it.
pub fn on_keyspace_events(state: &mut LaneState, from: LaneId, value: &[u8]) {
    if from.index() >= state.shared.lanes()
        && let Some(cluster_state) = &state.shared.cluster_state
    {
        match state.settings.set(&[("notify-keyspace-events", &String::from_utf8_lossy(value))]) {
            Ok(()) => cluster_state.set_keyspace_events(value),
            Err(error) => tracing::warn!("Ignored a setting from another node: {error}"),
        }
        state.shared.ring_doorbells();
    }
    state.refresh_settings();
}

/// Settings of the whole cluster need protocol 3.
fn refuse_before_upgrade(state: &LaneState, pairs: &[(&str, &str)]) -> Result<(), CommandError> {
    let is_shared = |name: &&str| {
        let shared = [Id::FailureTimeout as usize, Id::ForgetAfter as usize];
        row_named(name).is_some_and(|row| shared.contains(&row.position))
    };
    let name = pairs.iter().map(|(name, _)| *name).find(is_shared);
    let directory = state.shared.cluster_state.as_ref().and_then(SharedClusterState::directory);
    let (Some(name), Some(directory)) = (name, directory) else { return Ok(()) };
    let old_nodes = &directory.published.old_nodes;
    if old_nodes.is_empty() {
        return Ok(());
    }
    let reason = format!(
        "these nodes run an older version or are unreachable: {}. Upgrade or remove them first",
        old_nodes.join(", ")
    );
    Err(one_line(&SetError::Refused { name: name.to_owned(), reason }.to_string()))
}

/// `CONFIG REWRITE`: answered once the file is safely on disk.
fn rewrite(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let spec = table::find(b"config|rewrite").expect("its row has led here");
    state.send_disk_job(id, spec, DiskJob::RewriteSettings)?;
    Ok(Step::Done)
}

/// An error on one line, since it may quote the client.
fn one_line(text: &str) -> CommandError {
    CommandError::Text(text.replace(['\r', '\n'], " "))
}
