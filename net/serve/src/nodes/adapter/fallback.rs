//! This file implements the reads `fallback` in the layout `spread`. A read whose primary is silent or missing is taken back
//! and sent to an in-sync replica as a stale read. If that cannot answer, the read is returned and routed like any other.

use std::collections::{HashSet, VecDeque};

use ringlane_base::{LaneId, Shard, Slot};
use ringlane_cluster_copies::fresh::FloorAge;
use ringlane_io::ring::ConnectionId;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::parcel::{Parcel, Request};

use crate::lane::state::LaneState;
use crate::nodes::held::UnroutedWork;
use crate::nodes::outputs::Output;
use crate::nodes::reads::diversion::{client_of_reply, client_of_work, is_async_read};
use crate::nodes::state::Nodes;
use crate::nodes::watchdog::FALLBACK_MS;
use crate::nodes::work::{self, Work};
use crate::replies::fetch;

/// The clients that have unanswered writes, with the slots of those. Their reads there must keep their order.
type Writes = HashSet<(u16, Option<Slot>)>;

impl Nodes {
    /// Whether this lane can answer a read that has fallen back to it, or None if the request is no such read.
    #[cold]
    pub(super) fn accepts_fallback(&self, request: &Request, slot: Option<Slot>) -> Option<bool> {
        let is_fallback = request.at_replica == Some(FloorAge::STALE)
            && self.table.has_lease()
            && !self.is_single();
        let shard = Shard::of(slot.filter(|_| is_fallback)?);
        Some(
            !request.spec.may_replicate()
                && self.replicas().is_some_and(|it| it.has_whole_shard(shard)),
        )
    }

    /// The lane that is asked after this many others. Those of this node come first.
    fn fallback_lane(&self, slot: Slot, tries: u8) -> Option<LaneId> {
        let topology = self.topology().filter(|it| self.table.has_lease() && !it.is_single())?;
        let members = topology.row(Shard::of(slot))?.in_sync().filter(|it| !topology.is_gone(*it));
        let is_local = |lane: LaneId| lane.0 < self.transport.peers().local_lanes();
        let can_answer = |lane: &LaneId| {
            is_local(*lane)
                || (*lane != LaneId::NOBODY && self.speaks(6) && !self.silent_peers.has(*lane))
        };
        let mut lanes: Vec<LaneId> =
            members.map(|it| self.number_of(it)).filter(can_answer).collect();
        lanes.sort_unstable();
        lanes.get(usize::from(tries) % lanes.len().max(1)).copied()
    }
}

/// Takes the reads back from the silent peers.
#[cold]
pub(super) fn leave_silent_peers(state: &mut LaneState) {
    let Some(nodes) = &mut state.cluster.nodes else { return };
    for number in nodes.silent_peers.take_due() {
        // The peer is taken apart from the lane, whose other parts decide about its reads.
        let peer =
            state.cluster.nodes.as_mut().and_then(|it| it.transport.peers_mut().get_mut(number));
        let Some(peer) = peer else { continue };
        let (mut in_flight, mut unsent) =
            (std::mem::take(&mut peer.in_flight), peer.connectivity.take_unsent());
        let mut reads = Vec::new();
        for id in in_flight.take_unreviewed() {
            let read = in_flight
                .requests()
                .get(id)
                .and_then(|(parcel, it)| lane_for_request(state, parcel, it));
            reads.extend(read.map(|to| (id, to)));
        }
        let mut taken = Vec::new();
        if !reads.is_empty() {
            let sent = in_flight.requests();
            let writes = writes_among(sent.owed().into_iter().filter_map(|id| sent.get(id)));
            reads.retain(|(id, _)| {
                sent.get(*id).is_some_and(|(parcel, it)| !follows_write(&writes, parcel, it))
            });
            taken.extend(
                reads.into_iter().filter_map(|(id, to)| Some((in_flight.withdraw(id)?, to))),
            );
        }
        take_unsent(state, &mut unsent, &mut taken);
        let Some(nodes) = &mut state.cluster.nodes else { return };
        if let Some(peer) = nodes.transport.peers_mut().get_mut(number) {
            peer.in_flight = in_flight;
            peer.connectivity.defer(unsent, nodes.now);
        }
        for (parcel, to) in taken {
            fetch::withdraw(state, parcel.requests[0].return_to);
            send(state, Work::Request(parcel), to);
        }
    }
}

/// Takes the reads out of the messages that wait for a link.
fn take_unsent(
    state: &mut LaneState,
    unsent: &mut VecDeque<LaneMessage>,
    taken: &mut Vec<(Box<Parcel>, LaneId)>,
) {
    let parcels = unsent
        .iter()
        .filter_map(|it| if let LaneMessage::Requests(it) = it { Some(&**it) } else { None });
    let writes = writes_among(parcels.flat_map(requests_of));
    unsent.retain_mut(|message| {
        let LaneMessage::Requests(parcel) = message else { return true };
        let mut requests = std::mem::take(&mut parcel.requests);
        requests.retain(|it| {
            let to =
                lane_for_request(state, parcel, it).filter(|_| !follows_write(&writes, parcel, it));
            taken.extend(to.map(|to| (work::copy_alone(parcel, *it), to)));
            to.is_none()
        });
        parcel.requests = requests;
        !parcel.requests.is_empty()
    });
}

/// Takes the reads that have waited for long enough out of held work that is about to be routed.
pub(super) fn leave_missing_primaries(state: &mut LaneState, due: &mut VecDeque<UnroutedWork>) {
    let (mut writes, mut taken) = (None, Vec::new());
    for (at, held) in due.iter().enumerate() {
        let Some(nodes) = &state.cluster.nodes else { return };
        let is_missing = |work: &&Work| {
            work.route()
                .is_some_and(|(slot, _)| state.cluster.owners.lane_of(slot) == LaneId::NOBODY)
                && nodes.held.waited_ms(held, nodes.now) >= FALLBACK_MS
        };
        let Some(work) = held.own_work(state.lane).filter(is_missing) else { continue };
        let Some(to) = lane_for_work(state, work) else { continue };
        let writes = writes.get_or_insert_with(|| {
            let all = due.iter().chain(state.cluster.nodes.iter().flat_map(|it| it.held.iter()));
            writes_among(
                all.filter_map(|it| it.own_work(state.lane)?.commands()).flat_map(requests_of),
            )
        });
        if work
            .commands()
            .into_iter()
            .flat_map(requests_of)
            .all(|(parcel, it)| !follows_write(writes, parcel, it))
        {
            taken.push((at, to));
        }
    }
    if taken.is_empty() {
        return;
    }
    let mut taken = taken.into_iter().peekable();
    for (at, held) in std::mem::take(due).into_iter().enumerate() {
        match taken.next_if(|it| it.0 == at) {
            Some((_, to)) => send(state, held.into_waiting_work(), to),
            None => due.push_back(held),
        }
    }
}

/// Takes work that is about to be refused for lack of a primary. Returns it if it cannot fall back.
pub(super) fn rescue(state: &mut LaneState, work: Work) -> Option<Work> {
    let Some(to) = lane_for_work(state, &work) else { return Some(work) };
    state.cluster.replica_reads.note_diverted();
    send(state, work, to);
    None
}

fn requests_of(parcel: &Parcel) -> impl Iterator<Item = (&Parcel, &Request)> {
    parcel.requests.iter().map(move |request| (parcel, request))
}

fn writes_among<'a>(requests: impl Iterator<Item = (&'a Parcel, &'a Request)>) -> Writes {
    let writes = requests.filter(|(_, it)| it.spec.may_replicate());
    writes.map(|(parcel, it)| (it.client, work::slot_in(parcel, it))).collect()
}

fn follows_write(writes: &Writes, parcel: &Parcel, read: &Request) -> bool {
    writes.contains(&(read.client, work::slot_in(parcel, read)))
}

fn is_suitable(parcel: &Parcel, request: &Request) -> bool {
    request.fallbacks() < Request::FALLBACKS_MAX
        && request.mark.is_none()
        && !(request.spec.runs_script() || request.spec.is_on_databases())
        && is_async_read(parcel, request)
}

fn falls_back(state: &mut LaneState, client: Option<ConnectionId>) -> bool {
    let connection = client.and_then(|id| state.clients.connections.get(id));
    connection.is_some_and(|it| it.session.reader.falls_back() && it.session.watched.is_empty())
}

/// The lane to which a request may fall back.
fn lane_for_request(state: &mut LaneState, parcel: &Parcel, request: &Request) -> Option<LaneId> {
    let client = client_of_reply(&mut state.exchange, &mut state.tasks, request.return_to);
    if !falls_back(state, client) || !is_suitable(parcel, request) {
        return None;
    }
    state
        .cluster
        .nodes
        .as_ref()?
        .fallback_lane(work::slot_in(parcel, request)?, request.fallbacks())
}

fn lane_for_work(state: &mut LaneState, work: &Work) -> Option<LaneId> {
    let (client, commands) =
        (client_of_work(&mut state.exchange, &mut state.tasks, work), work.commands()?);
    let has_watch = matches!(work, Work::RemoteTransaction(it) if it.watch.is_some());
    if !falls_back(state, client)
        || has_watch
        || !requests_of(commands).all(|(parcel, it)| is_suitable(parcel, it))
    {
        return None;
    }
    state.cluster.nodes.as_ref()?.fallback_lane(work.route()?.0, commands.requests[0].fallbacks())
}

fn send(state: &mut LaneState, mut work: Work, to: LaneId) {
    let client = client_of_work(&mut state.exchange, &mut state.tasks, &work);
    if let Some(connection) = client.and_then(|id| state.clients.connections.get(id)) {
        connection.session.reader.note_fallback();
    }
    state.cluster.replica_reads.note_stale_read();
    work.commands_mut().into_iter().flat_map(|it| &mut it.requests).for_each(Request::fall_back);
    let from = state.lane;
    state.apply_output(match work {
        Work::Request(parcel) if to == from => Output::RunRequest { from, parcel },
        Work::Request(parcel) => Output::Post { to, message: LaneMessage::Requests(parcel) },
        Work::RemoteTransaction(transaction) if to == from => {
            Output::RunTransaction { from, transaction }
        }
        Work::RemoteTransaction(it) => {
            Output::Post { to, message: LaneMessage::RemoteTransaction(it) }
        }
        Work::Broadcast(_) => unreachable!("a command on all shards has no replica"),
    });
}
