//! This file holds back the reply to a change until the change is in force, and answers other nodes that wait for this one.

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::documents::Document;
use ringlane_command::{Reply, table};
use ringlane_io::clock;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_message::ask::Question;
use ringlane_message::exec_options::ExecOptions;
use ringlane_message::gather::{Broadcast, Gather, Kind, Recipient};
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::returns::Finished;
use ringlane_resp::Version;
use ringlane_session::reply::RespReply;

use crate::access::review;
use crate::documents::waits::Wait;
use crate::lane::state::{LaneCluster, LaneState};
use crate::shared::state::Shared;

/// The time until which a wait for the Raft log may last if it begins now.
pub fn deadline(cluster: &LaneCluster) -> Millis {
    clock::since_boot().plus(cluster.nodes.as_ref().map_or(0, |nodes| nodes.wait_ms_max()))
}

/// Answers a command once what it has done is in force.
pub fn begin(state: &mut LaneState, to: Recipient, finished: Finished) {
    let reply = reply(finished);
    let (document, version, then) = match finished {
        Finished::Written => return state.fill(to, &reply, reply.whole()),
        Finished::Changed { .. } | Finished::Unsaved(_) => {
            let gather = hold(state, to, Kind::Told(reply));
            return ask_lanes(state, gather, || Question::ReviewClients);
        }
        Finished::Committed { document: Document::Catalog, version, count } => {
            (Document::Catalog, version, Kind::Then(class_wait(to, version, count)))
        }
        Finished::Committed { document, version, .. } => (document, version, Kind::Told(reply)),
        Finished::RegionNamed { version } if state.cluster.role_check.admits_all() => {
            (Document::Catalog, version, Kind::Then(class_wait(to, version, None)))
        }
        // CONFIG SET is not relayed to the primary of the layout `single`, and the other nodes run no jobs.
        Finished::RegionNamed { version } => (Document::Catalog, version, Kind::Told(reply)),
    };
    let gather = hold(state, to, then);
    if document == Document::Settings {
        // The command may also have changed settings of this node alone.
        ask_lanes(state, gather, || Question::Refresh);
    }
    await_nodes(state, gather, document, version);
}

/// The command that a primary answers, with `count` or OK, once its keys have the classes of this version. That takes a
/// walk over the keys, which has no deadline and begins again if shards move.
pub fn class_wait(to: Recipient, version: u64, count: Option<usize>) -> Box<Broadcast> {
    let spec = table::find(b"class|wait").expect("it is in the table");
    let words = ["class".to_owned(), "wait".to_owned(), version.to_string()];
    let args =
        words.into_iter().chain(count.map(|it| it.to_string())).map(String::into_bytes).collect();
    Box::new(Broadcast { to, spec, options: ExecOptions::default(), args, since: None })
}

/// Answers the lane `from` once all lanes of this node enforce this version. A node that does not get the version in
/// time answers too, because it has lost its lease by then.
pub fn on_await(
    state: &mut LaneState,
    from: LaneId,
    gather: u32,
    document: Document,
    version: u64,
) {
    let wait = Wait { from, gather, document, version, deadline: deadline(&state.cluster) };
    if !state.cluster.document_waits.add(wait) {
        answer(state, wait);
    }
    end_waits(state);
}

/// Reports the versions that this lane enforces as soon as it has their table.
pub fn on_table_adopted(cluster: &LaneCluster, shared: &Shared, lane: LaneId) {
    if let Some(table) = cluster.nodes.as_ref().and_then(|nodes| nodes.topology()) {
        for document in [Document::Catalog, Document::Settings] {
            note_enforced(shared, lane, document, document.version(table));
        }
    }
}

/// Reports the version of the users once this lane has reviewed its clients, and ends waits.
/// Returns whether there is more to do.
pub fn tick(state: &mut LaneState) -> bool {
    let Some(cluster_state) = &state.shared.cluster_state else { return false };
    let version = state.config.live.users.version();
    if cluster_state.documents().enforced_by(state.lane, Document::Users) != version {
        if review::slice(state) {
            return true;
        }
        if state
            .cluster
            .nodes
            .as_ref()
            .is_none_or(|nodes| nodes.has_ended_forbidden(state.clients.logins.epoch()))
        {
            note_enforced(&state.shared, state.lane, Document::Users, version);
        }
    }
    end_waits(state);
    false
}

/// Makes a gather wait for the answers of all lanes of this node.
fn ask_lanes(state: &mut LaneState, gather: u32, question: fn() -> Question) {
    state.refresh_settings();
    state.exchange.gathers.get(gather).remaining += state.shared.lanes();
    for lane in state.shared.lanes_except(state.lane) {
        let (part, question) = (lane.0.into(), Box::new(question()));
        state.exchange.mailer.post(lane, LaneMessage::Ask { gather, part, question });
    }
    state.exchange.own_questions.push_back((gather, Box::new(question())));
}

/// Makes a gather wait until this node and all reachable ones enforce a version.
fn await_nodes(state: &mut LaneState, gather: u32, document: Document, version: u64) {
    // Under protocol 3, other nodes can be asked only about the users.
    let nodes =
        state.cluster.nodes.as_ref().filter(|it| document == Document::Users || it.speaks(4));
    let peers = nodes.map_or_default(|nodes| nodes.one_lane_each());
    state.exchange.gathers.get(gather).remaining += peers.len() + 1;
    for peer in peers {
        state.exchange.mailer.post(peer, LaneMessage::AwaitDocument { gather, document, version });
    }
    on_await(state, state.lane, gather, document, version);
}

fn note_enforced(shared: &Shared, lane: LaneId, document: Document, version: u64) {
    if let Some(cluster_state) = &shared.cluster_state
        && cluster_state.documents().note_enforced(lane, document, version)
    {
        shared.ring_doorbells();
    }
}

fn end_waits(state: &mut LaneState) {
    if !state.cluster.document_waits.is_empty()
        && let Some(cluster_state) = &state.shared.cluster_state
    {
        let enforced = |document| cluster_state.documents().enforced_by_all(document);
        for wait in state.cluster.document_waits.take_ended(enforced, clock::since_boot()) {
            answer(state, wait);
        }
    }
}

fn answer(state: &mut LaneState, Wait { from, gather, .. }: Wait) {
    if from == state.lane {
        state.on_awaited(gather, 0);
    } else {
        state.exchange.mailer.post(from, LaneMessage::Awaited { gather, replicas: 0 });
    }
}

/// Begins a gather that waits for nobody yet.
fn hold(state: &mut LaneState, to: Recipient, kind: Kind<LaneState>) -> u32 {
    state.exchange.gathers.insert(Gather { to, version: Version::Resp2, remaining: 0, kind })
}

/// A number or a simple string, which are the same in both protocols.
fn reply(finished: Finished) -> ReplyBuffer {
    let mut out = ReplyBuffer::default();
    let mut reply = RespReply::new(&mut out, Version::Resp2);
    match finished {
        Finished::Changed { count: Some(count) }
        | Finished::Committed { count: Some(count), .. } => reply.integer(count as i64),
        Finished::Unsaved(text) => reply.simple(text),
        Finished::Written
        | Finished::Changed { .. }
        | Finished::Committed { .. }
        | Finished::RegionNamed { .. } => {
            reply.simple("OK");
        }
    }
    out
}
