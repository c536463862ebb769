//! This module implements CONFIG. The names and values of the settings are in the table of `net/settings`.

use std::sync::Arc;

use ringlane_base::LaneId;
use ringlane_command::{Args, CommandError, Reply};
use ringlane_io::clock;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::Question;
use ringlane_message::gather::{Gather, Kind};
use ringlane_message::lane_message::{Await, LaneMessage};
use ringlane_message::returns::Finished;
use ringlane_settings::{Id, SetError, Settings, row_named};

use crate::admin::acl_changes::offload;
use crate::admin::class;
use crate::documents::barrier::deadline;
use crate::documents::{catalog, settings, users};
use crate::execute::served::{Served, Step, Subcommand, done, finish_ok};
use crate::lane::state::{LaneCluster, LaneState};
use crate::offload::disk_jobs::DiskJob;
use crate::shared::cluster_state::SharedClusterState;
use crate::shared::state::Shared;

pub const SUBCOMMANDS: &[Subcommand] = &[
    ("get", get),
    ("resetstat", |_, _, _| Ok(Step::Ask(Question::ResetStats, finish_ok))),
    ("rewrite", rewrite),
    ("set", set),
];

/// These changes fail independently of each other, so they could not be all or nothing.
const SEPARATE_CHANGES: CommandError = CommandError::Fixed(
    "ERR CONFIG SET failed - in this cluster, requirepass, region, notify-keyspace-events and the TLS settings need separate commands",
);

/// `CONFIG GET pattern …`.
fn get(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let mut pairs = state.config.settings.get(args.from(2));
    // Scripts look for the snapshot in `dir`. The setting itself stays as it was given, for CONFIG REWRITE.
    if let Some(directory) = &state.shared.data_directory
        && let Some((_, value)) =
            pairs.iter_mut().find(|(name, _)| row_named(name).is_some_and(|row| row.is(Id::Dir)))
    {
        *value = directory.display().to_string();
    }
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
    refuse_before_upgrade(&state.cluster, &pairs)?;
    let value_of = |id| {
        let pair = pairs.iter().find(|(name, _)| row_named(name).is_some_and(|row| row.is(id)));
        pair.map(|(_, value)| *value)
    };
    if let Some(name) = value_of(Id::Region).filter(|_| state.cluster.nodes.is_some()) {
        state.config.settings.check(&pairs).map_err(|error| one_line(&error.to_string()))?;
        if pairs.len() > 1 {
            return Err(SEPARATE_CHANGES);
        }
        return class::commit(
            state,
            id,
            "config|set",
            catalog::Change::NameRegion(name.to_owned()),
        );
    }
    let events = value_of(Id::NotifyKeyspaceEvents)
        .filter(|_| state.cluster.nodes.is_some() && !state.cluster.is_spread);
    let password =
        value_of(Id::Requirepass).filter(|_| state.config.settings.live().shares_default_user);
    let reads_files = pairs.iter().any(|(name, _)| state.config.settings.reads_files(name));
    if reads_files || password.is_some() {
        if events.is_some() || (reads_files && password.is_some()) {
            return Err(SEPARATE_CHANGES);
        }
        return set_off_lane(state, id, &pairs, password);
    }
    let is_cluster_wide =
        apply(&pairs, &state.shared, &state.config.settings).map_err(|error| one_line(&error))?;
    if let Some(value) = events {
        return Ok(share_keyspace_events(state, id, value.as_bytes()));
    }
    // If the client cannot wait for the Raft log, the values reach it later.
    let has_lease = |it: &SharedClusterState| clock::since_boot() < it.writes_until();
    if is_cluster_wide && state.shared.cluster_state.as_ref().is_some_and(has_lease) {
        let job = DiskJob::commit(settings::proposal(deadline(&state.cluster)));
        if let Ok(step) = offload(state, id, "config|set", job) {
            return Ok(step);
        }
    }
    Ok(Step::Ask(Question::Refresh, finish_ok))
}

/// Changes this node's settings. Returns whether some of them are to go into the Raft log.
fn apply(pairs: &[(&str, &str)], shared: &Shared, settings: &Settings) -> Result<bool, String> {
    settings.set(pairs).map_err(|error| error.to_string())?;
    Ok(shared.cluster_state.as_ref().is_some_and(|it| it.documents().accept_settings(pairs)))
}

/// Makes a change that reads certificates, or that sets `password` for the whole cluster.
fn set_off_lane(
    state: &mut LaneState,
    id: ConnectionId,
    pairs: &[(&str, &str)],
    password: Option<&str>,
) -> Served {
    state.config.settings.check(pairs).map_err(|error| one_line(&error.to_string()))?;
    let pairs: Vec<(String, String)> =
        pairs.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    let shared = Arc::clone(&state.shared);
    let set = move |settings: &Settings| {
        let pairs: Vec<(&str, &str)> =
            pairs.iter().map(|(name, value)| (&**name, &**value)).collect();
        apply(&pairs, &shared, settings)
    };
    let deadline = deadline(&state.cluster);
    let job = match password.map(|password| users::Change::Requirepass(password.to_owned())) {
        Some(change) => DiskJob::on_documents(move |shared, settings| {
            let finished = users::commit(change, deadline, shared, settings)?;
            set(settings)?;
            shared.ring_doorbells();
            Ok(finished)
        }),
        None => DiskJob::on_settings(move |settings| {
            set(settings).inspect_err(|error| {
                tracing::warn!("The previous TLS certificates stay in use: {error}");
            })?;
            tracing::info!("CONFIG SET has reloaded the TLS certificates.");
            Ok(Finished::Changed { count: None })
        }),
    };
    offload(state, id, "config|set", job)
}

/// Passes `notify-keyspace-events` on to all nodes, because programs that expect one server set it themselves. The
/// client is answered once every reachable node has it.
fn share_keyspace_events(state: &mut LaneState, id: ConnectionId, value: &[u8]) -> Step {
    if let Some(cluster_state) = &state.shared.cluster_state {
        cluster_state.set_keyspace_events(value);
    }
    let mut lanes = state.cluster.nodes.as_ref().map_or_default(|nodes| nodes.one_lane_each());
    let Some(connection) = state.clients.connections.get(id).filter(|_| !lanes.is_empty()) else {
        return Step::Ask(Question::Refresh, finish_ok);
    };
    let version = connection.session.version;
    lanes.extend(state.shared.lanes_except(state.lane));
    state.refresh_settings();
    let mut reply = ReplyBuffer::default();
    reply.bytes.extend_from_slice(b"+OK\r\n");
    let to = state.clients.reserve(id, true);
    let gather = state.exchange.gathers.insert(Gather {
        to,
        version,
        remaining: lanes.len(),
        kind: Kind::Told(reply),
    });
    for lane in lanes {
        state.exchange.mailer.post(lane, LaneMessage::KeyspaceEvents(value.into()));
        // This waits for no replica, so its response only confirms that the value has arrived.
        let wanted = Await { gather, ..Await::default() };
        state.exchange.mailer.post(lane, LaneMessage::Await(Box::new(wanted)));
    }
    Step::Done
}

/// Applies the value that `share_keyspace_events` has sent. A lane of this node has already stored it.
pub fn on_keyspace_events(state: &mut LaneState, from: LaneId, value: &[u8]) {
    if from.index() >= state.shared.lanes()
        && let Some(cluster_state) = &state.shared.cluster_state
    {
        match state
            .config
            .settings
            .set(&[("notify-keyspace-events", &String::from_utf8_lossy(value))])
        {
            Ok(()) => cluster_state.set_keyspace_events(value),
            Err(error) => tracing::warn!("Ignored a setting from another node: {error}"),
        }
        state.shared.ring_doorbells();
    }
    state.refresh_settings();
}

/// `balance-load` needs protocol 4.
fn refuse_before_upgrade(
    cluster: &LaneCluster,
    pairs: &[(&str, &str)],
) -> Result<(), CommandError> {
    let is_balance_load =
        |name: &str| row_named(name).is_some_and(|row| row.position == Id::BalanceLoad as usize);
    if let Some((name, _)) = pairs.iter().find(|(name, _)| is_balance_load(name))
        && cluster.nodes.as_ref().is_some_and(|nodes| nodes.speaks(3) && !nodes.speaks(4))
    {
        let reason = "some nodes run an older version. `ringlane cluster status` names them: upgrade or remove \
                      them first";
        let error = SetError::Refused { name: (*name).to_owned(), reason: reason.to_owned() };
        return Err(one_line(&error.to_string()));
    }
    Ok(())
}

/// `CONFIG REWRITE`: answered once the file is safely on disk.
fn rewrite(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let job = DiskJob::on_settings(|settings| {
        settings.rewrite().map(|()| Finished::Written).map_err(|error| error.to_string())
    });
    offload(state, id, "config|rewrite", job)
}

/// An error on one line, since it may quote the client.
fn one_line(text: &str) -> CommandError {
    CommandError::Text(text.replace(['\r', '\n'], " "))
}
