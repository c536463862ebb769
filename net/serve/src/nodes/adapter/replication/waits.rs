//! This file connects WAIT and WAITAOF (`replica_waits`) to the lane.

use std::sync::Arc;

use ringlane_base::{LaneId, Shard, ShardSet};
use ringlane_cluster_core::layout::{STREAM_LANE, STREAM_ROW};
use ringlane_cluster_core::{Standing, Topology};
use ringlane_command::Reply;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_message::gather::{Gather, Kind, Recipient};
use ringlane_message::lane_message::{Await, LaneMessage};
use ringlane_message::parcel::ReturnTo;
use ringlane_resp::Version;
use ringlane_session::reply::RespReply;
use ringlane_session::written::Written;

use crate::clients::connection::Connections;
use crate::lane::state::{LaneCluster, LaneExchange, LaneState};
use crate::nodes::replica_waits::clients::{ClientWait, Next};
use crate::nodes::replica_waits::confirmations::{ANSWER_MS, Due};
use crate::nodes::replica_waits::{self, Goal, ShardMark};
use crate::nodes::state::Nodes;

/// How a client's command can be answered at the moment.
enum Plan {
    Answer(u32),
    /// The owners of these shards have to be asked. The answer is at most `cap`.
    Ask {
        lanes: Vec<(LaneId, Vec<Shard>)>,
        cap: u32,
    },
}

impl LaneState {
    /// Answers a client once this many replicas have all its writes, or after the timeout. A timeout of 0 never ends.
    /// See `Await` for `journals`.
    pub fn wait_for_replicas(
        &mut self,
        id: ConnectionId,
        replicas: u32,
        journals: Option<bool>,
        timeout_ms: u64,
    ) {
        let Some(nodes) = &self.cluster.nodes else { return };
        let goal = Goal { replicas: replicas_of_a_shard(nodes, replicas), journals };
        let until = (timeout_ms > 0).then(|| nodes.now.plus(timeout_ms));
        let Some(plan) = plan(&mut self.clients.connections, &self.cluster, id, goal) else {
            return;
        };
        if let Plan::Answer(count) = plan {
            return self.clients.reply(id, |reply| write_count(reply, goal, count));
        }
        self.begin_blocking(id, self.lane);
        let sequence =
            self.clients.connections.get(id).expect("it has a plan").replies.reserve_place();
        follow(
            self,
            ClientWait {
                connection: id,
                sequence,
                goal,
                until,
                count_so_far: 0,
                stalled_since: None,
            },
            plan,
        );
    }

    /// Starts this lane's part of a WAIT by a client of the lane `from`.
    pub fn on_await(&mut self, from: LaneId, wanted: Await) {
        if let Some(nodes) = &mut self.cluster.nodes
            && self.cluster.stream.is_on()
            && !wanted.shards.is_empty()
        {
            nodes.replica_waits.defer(
                self.cluster.stream.last_number(&mut self.store),
                from,
                wanted,
            );
        } else {
            begin(self, from, wanted);
        }
    }

    /// Has all lanes answer a WAIT at once, because its client was unblocked or has left. Returns false if the command
    /// at this place is not a WAIT.
    pub fn end_wait(&mut self, place: ReturnTo) -> bool {
        let (Some(nodes), ReturnTo::Place { connection, sequence }) =
            (&mut self.cluster.nodes, place)
        else {
            return false;
        };
        let asked = nodes.client_waits.cut_short((connection, sequence), nodes.now);
        let Some((gather, lanes)) = asked else { return false };
        cut_short(self, gather, lanes);
        true
    }

    /// Takes one lane's answer to an `Await` of this lane.
    pub fn on_awaited(&mut self, gather: u32, count: u32) {
        let next = self.cluster.nodes.as_mut().and_then(|nodes| {
            let is_confirmed = is_on_all_replicas(nodes, count);
            nodes.client_waits.confirmations.on_answer(gather, is_confirmed);
            nodes.client_waits.on_answer(gather, count, nodes.now)
        });
        self.exchange.gathers.get(gather).add_confirmation();
        self.finish_gather(gather);
        match next {
            Some(Next::Ends { wait, least, cap }) => conclude(self, wait, least, cap),
            Some(Next::Stalls { wait, lanes }) => {
                cut_short(self, gather, lanes);
                stall(&mut self.cluster, wait);
            }
            None => {}
        }
    }
}

impl LaneCluster {
    /// Ends this lane's part of a WAIT by a client of the lane `from`.
    pub fn on_cancel_await(&mut self, from: LaneId, gather: u32) {
        if let Some(nodes) = &mut self.nodes {
            nodes.replica_waits.cut_short(from, gather);
        }
    }
}

/// Runs after each turn of replication.
#[inline]
pub(super) fn end_turn(state: &mut LaneState) {
    let Some(nodes) = &mut state.cluster.nodes else { return };
    for wait in nodes.client_waits.take_due(&state.cluster.owners, nodes.now) {
        ask_again(state, wait);
    }
    confirm_old_writes(state);
    answer_as_primary(state);
    let Some(nodes) = &mut state.cluster.nodes else { return };
    let stalled_ms_max = nodes.wait_ms_max();
    for wait in nodes.client_waits.take_overdue(stalled_ms_max, nodes.now) {
        conclude(state, wait, 0, 0);
    }
}

#[inline]
fn answer_as_primary(state: &mut LaneState) {
    let Some(nodes) = state.cluster.nodes.as_deref_mut() else { return };
    // The numbers of a stream mean nothing under another layout.
    let is_due = |number, wanted: &Await| {
        state.cluster.stream.has_logged(number) || !nodes.table.has_epochs_of(wanted)
    };
    for (from, wanted) in nodes.replica_waits.take_deferred(is_due) {
        begin(state, from, wanted);
    }
    let Some(nodes) = state.cluster.nodes.as_deref_mut() else { return };
    let Some(replicas) = nodes.replication.replicas_mut() else { return };
    let outputs = nodes.replica_waits.release(|mark, goal| mark.count(goal, replicas), nodes.now);
    nodes.replica_waits.request_syncs(nodes.now, |shard| {
        replicas.request_sync(shard, nodes.table.speaks(4));
    });
    state.apply_outputs(outputs);
}

fn begin(state: &mut LaneState, from: LaneId, wanted: Await) {
    let Some(nodes) = state.cluster.nodes.as_deref_mut() else { return };
    let output = if nodes.replicas().is_some() && nodes.table.has_epochs_of(&wanted) {
        let mark = |shard| {
            let ack = nodes.replication.pending_ack(shard, true, &mut state.store)?;
            ShardMark::new(shard, ack, nodes.replication.replicas()?)
        };
        nodes.replica_waits.begin(from, wanted, mark, nodes.now)
    } else {
        Some(replica_waits::answer(state.lane, from, wanted.gather, 0))
    };
    state.apply_outputs(output);
}

/// Some clients ask for as many replicas as INFO lists. In `spread` these are the nodes with a replica of any shard of
/// this node, which in a large cluster are more than one shard has.
fn replicas_of_a_shard(nodes: &Nodes, wanted: u32) -> u32 {
    let most = (nodes.copies().count() as u32 - 1).max(1);
    let members = nodes.topology().into_iter().flat_map(Topology::nodes);
    let members = members.filter(|(_, facts)| facts.standing != Standing::Removed);
    if wanted > most && !nodes.is_single() && (wanted as usize) < members.count() {
        most
    } else {
        wanted
    }
}

fn is_on_all_replicas(nodes: &Nodes, replicas: u32) -> bool {
    replicas > 0 && replicas as usize + 1 >= nodes.copies().count()
}

/// Returns None if the client has left.
fn plan(
    connections: &mut Connections,
    cluster: &LaneCluster,
    id: ConnectionId,
    goal: Goal,
) -> Option<Plan> {
    let table = &cluster.nodes.as_ref()?.table;
    let in_sync = table.in_sync_replicas_min();
    let written = &mut connections.get(id)?.session.written;
    if written.report_loss() {
        if !cluster.is_spread {
            // No write is tracked, so none would end the report.
            *written = Written::default();
        }
        return Some(Plan::Answer(0));
    }
    if !cluster.is_spread {
        return Some(Plan::Ask { lanes: vec![(STREAM_LANE, vec![STREAM_ROW])], cap: u32::MAX });
    }
    // Every in-sync replica has the writes that are known to be replicated, so their primaries need not be reachable.
    let is_enough = goal.journals.is_none() && in_sync >= goal.replicas;
    let shards = if is_enough { written.unconfirmed() } else { written.all() };
    Some(if shards.is_empty() {
        Plan::Answer(goal.count(in_sync, true))
    } else {
        let cap = if shards == written.all() { u32::MAX } else { in_sync };
        Plan::Ask { lanes: by_primary(cluster, shards), cap }
    })
}

/// A primary that is handing over owns its shard no longer, but can still count its replicas.
fn by_primary(cluster: &LaneCluster, shards: ShardSet) -> Vec<(LaneId, Vec<Shard>)> {
    let in_table = |shard| {
        let nodes = cluster.nodes.as_ref()?;
        Some(nodes.number_of(nodes.topology()?.primary(shard)?))
    };
    replica_waits::by_primary(shards, |shard| {
        let owner = cluster.owners.lane_of_shard(shard);
        if owner == LaneId::NOBODY { in_table(shard).unwrap_or(owner) } else { owner }
    })
}

fn follow(state: &mut LaneState, wait: ClientWait, plan: Plan) {
    let (mut lanes, cap) = match plan {
        Plan::Answer(count) => return answer(state, wait, count),
        Plan::Ask { lanes, cap } => (lanes, cap),
    };
    if lanes.iter().any(|(lane, _)| *lane == LaneId::NOBODY) {
        return if wait.goal.is_met_by(0) {
            answer(state, wait, 0);
        } else {
            stall(&mut state.cluster, wait);
        };
    }
    // This lane may answer at once and so end the question, which the others must have got by then.
    lanes.sort_by_key(|(lane, _)| *lane == state.lane);
    let gather = begin_gather(&mut state.exchange, lanes.len());
    let Some(nodes) = &mut state.cluster.nodes else { return };
    nodes.client_waits.note_asked(gather, wait, lanes.iter().map(|it| it.0).collect(), cap);
    let timeout_ms = wait.until.map(|until| until.since(nodes.now));
    let mut goal = wait.goal;
    if wait.count_so_far == 0 {
        // A wait for more replicas than are in sync will probably time out. It learns their count first, because no
        // primary may be able to tell it at that moment.
        goal.replicas = goal.replicas.min(nodes.table.in_sync_replicas_min().max(1));
    }
    for (lane, shards) in lanes {
        ask(state, lane, shards, gather, goal, timeout_ms);
    }
}

/// The gather keeps its number until all lanes have answered or are lost, so that no late answer counts for another.
fn begin_gather(exchange: &mut LaneExchange, remaining: usize) -> u32 {
    let kind = Kind::Told(ReplyBuffer::default());
    exchange.gathers.insert(Gather {
        to: Recipient::Nobody,
        version: Version::Resp2,
        remaining,
        kind,
    })
}

fn ask(
    state: &mut LaneState,
    lane: LaneId,
    shards: Vec<Shard>,
    gather: u32,
    Goal { replicas, journals }: Goal,
    timeout_ms: Option<u64>,
) {
    let nodes = state.cluster.nodes.as_ref().filter(|nodes| nodes.speaks(4));
    let epochs = nodes.map(|nodes| nodes.table.sum_of_epochs(&shards));
    let wanted = Await { gather, shards, replicas, timeout_ms, journals, epochs };
    if lane == state.lane {
        state.on_await(lane, wanted);
    } else {
        state.exchange.mailer.post(lane, LaneMessage::Await(Box::new(wanted)));
    }
}

/// Has these lanes answer at once.
fn cut_short(state: &mut LaneState, gather: u32, lanes: Vec<LaneId>) {
    let Some(nodes) = &mut state.cluster.nodes else { return };
    for lane in lanes {
        if lane == state.lane {
            nodes.replica_waits.cut_short(lane, gather);
        } else if lane.index() < state.shared.lanes() || nodes.transport.peers().get(lane).is_some()
        {
            state.exchange.mailer.post(lane, LaneMessage::CancelAwait { gather });
        }
    }
}

fn stall(cluster: &mut LaneCluster, wait: ClientWait) {
    if let Some(nodes) = &mut cluster.nodes {
        let version = nodes.table.version();
        nodes.client_waits.stall(wait, Arc::clone(&cluster.owners), version, nodes.now);
    }
}

/// Answers a command whose question has ended, unless that was only about the replicas in sync.
fn conclude(state: &mut LaneState, wait: ClientWait, least: u32, cap: u32) {
    let (Some(connection), Some(nodes)) =
        (state.clients.connections.get(wait.connection), &state.cluster.nodes)
    else {
        return;
    };
    let written = &mut connection.session.written;
    if state.cluster.is_spread && written.report_loss() {
        return answer(state, wait, 0);
    }
    let replicas = if wait.goal.journals.is_some() { least / 2 } else { least };
    if is_on_all_replicas(nodes, replicas) {
        written.note_replicated();
    }
    let count = least.min(cap).max(wait.count_so_far);
    let has_time = wait.until.is_none_or(|until| nodes.now < until);
    if wait.count_so_far == 0 && count > 0 && has_time && !wait.goal.is_met_by(count) {
        ask_again(state, ClientWait { count_so_far: count, ..wait });
    } else {
        answer(state, wait, count);
    }
}

fn ask_again(state: &mut LaneState, wait: ClientWait) {
    if let Some(plan) =
        plan(&mut state.clients.connections, &state.cluster, wait.connection, wait.goal)
    {
        follow(state, wait, plan);
    }
}

fn answer(state: &mut LaneState, wait: ClientWait, count: u32) {
    let ClientWait { connection, sequence, goal, .. } = wait;
    let mut out = ReplyBuffer::default();
    write_count(&mut RespReply::new(&mut out, Version::Resp2), goal, count);
    state.fill(Recipient::Place { connection, sequence, barrier: true }, &out, out.whole());
}

fn write_count(reply: &mut RespReply<'_>, goal: Goal, count: u32) {
    if goal.journals.is_some() {
        reply.array(2);
        reply.integer((count & 1).into());
        reply.integer((count / 2).into());
    } else {
        reply.integer(count.into());
    }
}

#[inline]
fn confirm_old_writes(state: &mut LaneState) {
    let Some(nodes) =
        state.cluster.nodes.as_deref_mut().filter(|it| state.cluster.is_spread && it.speaks(4))
    else {
        return;
    };
    let confirmations = &mut nodes.client_waits.confirmations;
    match confirmations.take_due(state.clients.connections.places(), nodes.now) {
        Some(Due::Sweep(places)) => {
            for place in places {
                let id = state.clients.connections.at(place).map(|connection| connection.id);
                let Some(connection) = id.and_then(|id| state.clients.connections.get(id)) else {
                    continue;
                };
                let is_idle =
                    connection.replies.places_waiting() == 0 && connection.transaction.is_none();
                confirmations.sweep(&mut connection.session.written, is_idle, nodes.now);
            }
        }
        Some(Due::Ask(shards)) => ask_for_confirmations(state, shards),
        None => {}
    }
}

fn ask_for_confirmations(state: &mut LaneState, shards: ShardSet) {
    let Some(table) = state.cluster.nodes.as_ref().and_then(|nodes| nodes.topology()) else {
        return;
    };
    let copies = table.copies().count();
    // In any other row, the replicas that are counted might not be those that can take over.
    let is_complete = |shard: &Shard| {
        table
            .row(*shard)
            .is_some_and(|row| [row.assignments.len(), row.in_sync().count()] == [copies; 2])
    };
    let shards = shards.iter().filter(|shard| copies > 1 && is_complete(shard)).collect();
    let goal = Goal { replicas: copies as u32 - 1, journals: None };
    for (lane, shards) in by_primary(&state.cluster, shards) {
        if lane != LaneId::NOBODY {
            let gather = begin_gather(&mut state.exchange, 1);
            let Some(nodes) = &mut state.cluster.nodes else { return };
            nodes.client_waits.confirmations.note_asked(gather, shards.iter().copied().collect());
            ask(state, lane, shards, gather, goal, Some(ANSWER_MS));
        }
    }
}
