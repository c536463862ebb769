//! This module implements CLUSTER. Cluster clients see every lane as a primary with its own id, port and slots. With
//! `advertise node` they see every node as a primary at its main port instead. `cluster_view.rs` formats the replies.
//!
//! With `advertise auto` the main port appears as a cluster or as a standalone server, depending on what a client asks.
//! Clients that are configured for a cluster send CLUSTER SLOTS, or CLUSTER NODES as their first question, and get the
//! cluster. Clients that detect the mode send HELLO, INFO, CLUSTER INFO or CLUSTER SHARDS, and find a standalone
//! server. `tests/all/handshakes.rs` lists the questions of each client.
//!
//! A map of slots is always whole. Clients replace their map with any that they get, but ask another node after an error,
//! so a node that has no current map gives an error.

use std::sync::Arc;

use ringlane_access::UserId;
use ringlane_base::{LaneId, Slot};
use ringlane_cluster_copies::fresh::Reads;
use ringlane_cluster_core::zones::Zone;
use ringlane_command::{Args, CommandError, Reply, parse};
use ringlane_io::clock;
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answer, Answers, Question};
use ringlane_session::reply::{RespReply, quoted};
use ringlane_settings::{Advertise, LiveSettings};

use crate::admin::cluster_view::View;
use crate::admin::slot_stats::slot_stats;
use crate::execute::rights::carried_user;
use crate::execute::served::{Served, Step, Subcommand, done, ok, session, sum};
use crate::lane::state::LaneState;
use crate::nodes::reads::ReplicaReads;
use crate::nodes::reads::outage::Stage;
use crate::shared::directory::Naming;

pub const SUBCOMMANDS: &[Subcommand] = &[
    ("countkeysinslot", count_keys_in_slot),
    ("getkeysinslot", get_keys_in_slot),
    ("info", info),
    ("keyslot", key_slot),
    ("links", links),
    ("myid", my_id),
    ("myshardid", my_id),
    ("nodes", nodes),
    ("replicas", replicas),
    ("shards", shards),
    ("slot-stats", slot_stats),
    ("slots", slots),
];

/// Keys that one `CLUSTER GETKEYSINSLOT` returns at most.
const SLOT_KEYS_MAX: usize = 1 << 20;
/// For a restricted user, it examines at least this many keys.
const EXAMINED_KEYS_MIN: usize = 4096;
const DISABLED: &str = "ERR This instance has cluster support disabled";
const INVALID_SLOT: &str = "ERR Invalid slot";
const NOT_JOINED: &str =
    "CLUSTERDOWN This node has no map of slots until it has joined its cluster. Ask another node";
const CUT_OFF: &str = "CLUSTERDOWN This node cannot reach a majority of the Raft voters, so its map of slots may be \
    outdated. Ask another node";

/// Refuses a command that only a cluster can answer, if the settings say that there is none.
pub fn check_enabled(live: &LiveSettings) -> Result<(), CommandError> {
    match live.advertise {
        Advertise::Auto | Advertise::Node | Advertise::Lanes => Ok(()),
        Advertise::Off => Err(CommandError::Fixed(DISABLED)),
    }
}

/// True if clients that detect the mode find a cluster on this kind of port.
pub fn is_found(advertise: Advertise, port_kind: PortKind) -> bool {
    match (advertise, port_kind) {
        (Advertise::Auto, PortKind::Lane) | (Advertise::Node | Advertise::Lanes, _) => true,
        (Advertise::Auto, PortKind::Main) | (Advertise::Off, _) => false,
    }
}

/// The kind of server, as `HELLO` and `INFO` call it.
pub fn mode(advertise: Advertise, port_kind: PortKind) -> &'static str {
    if is_found(advertise, port_kind) { "cluster" } else { "standalone" }
}

/// Refuses a command that clients use to detect the mode, if they are meant to find a standalone server.
fn check_found(state: &mut LaneState, id: ConnectionId) -> Result<(), CommandError> {
    let port_kind = session(state, id).port_kind;
    let found = is_found(state.config.live.advertise, port_kind);
    if found { Ok(()) } else { Err(CommandError::Fixed(DISABLED)) }
}

fn answers_stale_reads(replica_reads: &ReplicaReads) -> bool {
    replica_reads.outage().stage() == Stage::Down
}

fn view(state: &mut LaneState, id: ConnectionId) -> View {
    let (shared, advertise, lane) =
        (Arc::clone(&state.shared), state.config.live.advertise, state.lane);
    let zone = Zone::new(&state.config.live.availability_zone);
    let naming = if answers_stale_reads(&state.cluster.replica_reads) {
        Naming::OwnReplicas
    } else {
        Naming::Primaries
    };
    View::new(&shared, advertise, naming, &zone, lane, session(state, id))
}

/// The view for a command that reports the map of slots. The last map stays valid for as long as commands wait for a
/// lease, so that clients get one during an election, and for good if they may read without a lease.
fn view_with_map(state: &mut LaneState, id: ConnectionId) -> Result<View, CommandError> {
    if let (Some(cluster_state), Some(nodes)) = (&state.shared.cluster_state, &state.cluster.nodes)
    {
        let directory = cluster_state.directory().filter(|it| it.is_current());
        let directory = directory.ok_or(CommandError::Fixed(NOT_JOINED))?;
        let known_at = directory.received_at.max(cluster_state.writes_until());
        if clock::since_boot().since(known_at) >= nodes.wait_ms_max()
            && !state.config.live.allows_reads_when_down
        {
            return Err(CommandError::Fixed(CUT_OFF));
        }
    }
    Ok(view(state, id))
}

/// `CLUSTER INFO`.
fn info(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    check_found(state, id)?;
    let serves = state.cluster.nodes.as_ref().is_none_or(|nodes| nodes.may_write());
    let text = view(state, id).info_text(serves);
    done(state, id, |reply| reply.verbatim(&text))
}

/// `CLUSTER NODES`. Refused to a client that has read in INFO that this is a single server:
/// StackExchange.Redis asks all the same, and would take the answer for a cluster. Clients that
/// were told to expect one (redis-benchmark, Lettuce and others) do not read INFO before it.
fn nodes(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    if session(state, id).knows_single {
        check_found(state, id)?;
    }
    let view = view_with_map(state, id)?;
    let is_reached = |slot| {
        state.cluster.owners.lane_of(slot) != LaneId::NOBODY
            || (answers_stale_reads(&state.cluster.replica_reads)
                && state.cluster.replica_reads.complete_holder(slot).is_some())
    };
    let text = view.nodes_text(state.store.now().wall.0, is_reached);
    done(state, id, |reply| reply.verbatim(&text))
}

/// `CLUSTER SLOTS`.
fn slots(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let view = view_with_map(state, id)?;
    done(state, id, |reply| view.write_slots(reply))
}

/// `CLUSTER SHARDS`.
fn shards(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    check_found(state, id)?;
    let view = view_with_map(state, id)?;
    done(state, id, |reply| view.write_shards(reply))
}

/// `CLUSTER MYID` and `CLUSTER MYSHARDID`.
fn my_id(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let view = view(state, id);
    done(state, id, |reply| reply.bulk(view.me.id.as_bytes()))
}

/// `CLUSTER LINKS`: always empty, because nodes do not use the cluster bus of Redis.
fn links(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    done(state, id, |reply| reply.array(0))
}

/// `CLUSTER REPLICAS node-id`: always empty, because replicas are not advertised to clients.
fn replicas(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let view = view(state, id);
    if !view.knows(&args[2]) {
        let name = quoted(&args[2]);
        return Err(CommandError::Text(format!("ERR Unknown node {name}")));
    }
    done(state, id, |reply| reply.array(0))
}

/// `CLUSTER KEYSLOT key`.
fn key_slot(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let slot = Slot::of(&args[2]);
    done(state, id, |reply| reply.integer(i64::from(slot.number())))
}

/// The slot that an argument names.
fn slot(text: &[u8], refusal: &'static str) -> Result<Slot, CommandError> {
    let number = u16::try_from(parse::integer(text)?).ok();
    number.and_then(Slot::new).ok_or(CommandError::Fixed(refusal))
}

/// Whether this lane alone can answer for a slot. It can if it owns the slot, or if the client is on a lane port, where
/// the slots of other lanes appear empty, as on any node that does not own them.
fn answers_alone(state: &mut LaneState, id: ConnectionId, slot: Slot) -> bool {
    state.owns(slot) || session(state, id).port_kind == PortKind::Lane
}

/// Refuses to look into a slot at a node that may answer stale reads, because the slot would appear empty.
fn check_has_owners(replica_reads: &ReplicaReads) -> Result<(), CommandError> {
    match replica_reads.outage().stage() {
        Stage::Normal => Ok(()),
        Stage::Lapsed | Stage::Down => Err(CommandError::Fixed(
            "CLUSTERDOWN This node cannot reach a majority of the Raft voters, and this command needs a primary.",
        )),
    }
}

/// `CLUSTER COUNTKEYSINSLOT slot`.
fn count_keys_in_slot(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let slot = slot(&args[2], INVALID_SLOT)?;
    check_has_owners(&state.cluster.replica_reads)?;
    if answers_alone(state, id, slot) {
        let count = slot_length(state, slot);
        return done(state, id, |reply| reply.integer(count as i64));
    }
    Ok(Step::Ask(Question::SlotLength(slot), |_, answers, reply| {
        reply.integer(sum(answers.by_lane) as i64);
    }))
}

/// `CLUSTER GETKEYSINSLOT slot count`, bounded by `SLOT_KEYS_MAX`.
fn get_keys_in_slot(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    const REFUSAL: &str = "ERR Invalid slot or number of keys";
    let slot = slot(&args[2], REFUSAL)?;
    let count = usize::try_from(parse::integer(&args[3])?)
        .map_err(|_| CommandError::Fixed(REFUSAL))?
        .min(SLOT_KEYS_MAX);
    check_has_owners(&state.cluster.replica_reads)?;
    let user = session(state, id).restricted_user().map(|user| user.id());
    if answers_alone(state, id, slot) {
        let keys = slot_keys(state, slot, count, user);
        return done(state, id, |reply| write_keys(reply, &keys));
    }
    Ok(Step::Ask(Question::SlotKeys(slot, count, user), finish_slot_keys))
}

fn finish_slot_keys(_: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let keys: Vec<Vec<u8>> = answers.by_lane.into_iter().flat_map(Answer::keys).collect();
    write_keys(reply, &keys);
}

fn write_keys(reply: &mut RespReply<'_>, keys: &[Vec<u8>]) {
    reply.array(keys.len());
    for key in keys {
        reply.bulk(key);
    }
}

/// How many keys a slot has on this lane; 0 if it is another lane's.
pub fn slot_length(state: &LaneState, slot: Slot) -> u64 {
    if state.owns(slot) { state.store.slot_len(slot) as u64 } else { 0 }
}

/// Some keys of a slot on this lane; none if it is another lane's.
/// A restricted user gets those among the examined keys that it may see.
pub fn slot_keys(state: &LaneState, slot: Slot, max: usize, user: Option<UserId>) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    if state.owns(slot) {
        let (rights, looks) = (
            carried_user(state, state.lane, user),
            user.map_or(max, |_| max.max(EXAMINED_KEYS_MIN)),
        );
        state.store.slot_keys(slot, looks, &mut |database, key| {
            if keys.len() < max
                && (user.is_none() || rights.as_ref().is_ok_and(|it| it.may_see(key, database)))
            {
                keys.push(key.to_vec());
            }
        });
    }
    keys
}

/// `ASKING`: changes nothing. A lane redirects with MOVED and never with ASK.
pub fn asking(state: &mut LaneState, id: ConnectionId) -> Served {
    check_enabled(&state.config.live)?;
    ok(state, id)
}

/// `READONLY`: as `CLIENT READS replica`, unless the connection reads from replicas already.
pub fn read_only(state: &mut LaneState, id: ConnectionId) -> Served {
    check_enabled(&state.config.live)?;
    let (lag_ms_max, session) = (state.config.live.reads_lag_ms_max, session(state, id));
    session.read_only = true;
    if session.reader.reads().prefers_primary() {
        session.reader.choose(Reads::Replica, lag_ms_max);
    }
    ok(state, id)
}

/// `READWRITE`.
pub fn read_write(state: &mut LaneState, id: ConnectionId) -> Served {
    check_enabled(&state.config.live)?;
    session(state, id).read_only = false;
    session(state, id).reader.choose(Reads::Primary, 0);
    ok(state, id)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_numbers_below_16384() {
        assert_eq!(slot(b"16383", INVALID_SLOT).map(Slot::number), Ok(16383));
        for (text, error) in [
            (&b"16384"[..], INVALID_SLOT),
            (b"-1", INVALID_SLOT),
            (b"a", "ERR value is not an integer or out of range"),
        ] {
            let refused = slot(text, INVALID_SLOT).expect_err("refused").to_string();
            assert_eq!(refused, error);
        }
    }
}
