//! This file connects `Replication`, `PendingReplies` and `ReplicaWaits` to the lane.

use std::borrow::Cow;

use ringlane_base::LaneId;
use ringlane_cluster_copies::Replicas;
use ringlane_cluster_core::layout::{STREAM_LANE, STREAM_ROW};
use ringlane_cluster_core::wire::Malformed;
use ringlane_command::{Args, CommandError, Flags, Reply};

use crate::caching::policy::writes_through;
use crate::clients::waits::WaitsFor;
use crate::io::clock;
use crate::io::reply::RespReply;
use crate::io::reply_buffer::Stretch;
use crate::io::ring::ConnectionId;
use crate::lane::state::LaneState;
use crate::message::exec_options::Outcome;
use crate::message::gather::{Gather, Kind, Recipient};
use crate::message::lane_message::{Await, LaneMessage, RemoteTransaction};
use crate::message::parcel::{Parcel, Request, RequiredAcks, ReturnTo};
use crate::nodes::compression::COMPRESSED_VERSION;
use crate::nodes::replica_waits;
use crate::nodes::replication::Parts;
use crate::nodes::required_acks::{Finished, NO_REPLICAS};
use crate::offload::offloads::Offload;

/// Steps of replication.
impl LaneState {
    /// Sends this turn's changes to the replicas, and releases the replies that no longer have to wait for them.
    #[inline]
    pub fn flush_replication(&mut self) {
        if self.nodes.is_some() {
            self.end_replication_turn();
            end_reads_turn(self);
        }
    }

    fn end_replication_turn(&mut self) {
        let Some(nodes) = &mut self.nodes else { return };
        let (now, timeout) = (nodes.now, nodes.table.failure_timeout());
        while let Some((id, by_majority)) = nodes.unconfirmed.next_request() {
            self.stream.confirm(id, by_majority, &mut self.store);
        }
        let parts =
            Parts { stream: &mut self.stream, store: &mut self.store, pacer: &mut self.pacer };
        nodes.replication.turn(parts, now);
        let mark = |shard| nodes.replication.pending_ack(shard, true, &mut self.store);
        let outputs =
            nodes.replica_waits.begin_logged(|number| self.stream.has_logged(number), mark, now);
        self.apply_replication();
        self.apply_outputs(outputs);

        let Some(nodes) = &mut self.nodes else { return };
        let Some(replicas) = nodes.replication.replicas() else { return };
        let outputs = nodes.pending_replies.release(|ack| replicas.is_kept(ack), timeout, now);
        self.apply_outputs(outputs);

        let Some(nodes) = &mut self.nodes else { return };
        let Some(replicas) = nodes.replication.replicas() else { return };
        let mut outputs =
            nodes.replica_waits.release(|mark| replicas.replicas_caught_up(mark), now);
        outputs.extend(
            nodes.replica_waits.release_synced(|mark| replicas.journals_caught_up(mark), now),
        );
        self.apply_outputs(outputs);

        let Some(nodes) = &mut self.nodes else { return };
        for gather in nodes.wait_deadlines.take_overdue(now) {
            // The client moves to a new gather. The old one keeps its number until the primary answers or is lost, so
            // that a late answer cannot count for another command.
            let old = self.gathers.get(gather);
            let to = std::mem::replace(&mut old.to, Recipient::Nobody);
            let kind = if matches!(old.kind, Kind::Journals(_)) {
                Kind::Journals(0)
            } else {
                Kind::Replicas(0)
            };
            let new = Gather { to, version: old.version, remaining: 1, kind };
            let new = self.gathers.insert(new);
            self.on_awaited(new, 0);
        }
    }

    /// Tells primaries what this node wants evicted, and replicas what this lane has evicted for them.
    #[inline]
    pub fn exchange_demands(&mut self) {
        if let Some(nodes) = self.nodes.as_mut().filter(|nodes| nodes.speaks(3)) {
            let parts =
                Parts { stream: &mut self.stream, store: &mut self.store, pacer: &mut self.pacer };
            nodes.replication.exchange_demands(parts, nodes.now);
            self.apply_replication();
        }
    }

    /// Takes a frame from a peer's replication link.
    ///
    /// # Errors
    /// The frame is malformed, and the link is to be closed.
    pub fn on_shard_frame(&mut self, from: LaneId, frame: &[u8]) -> Result<(), Malformed> {
        let Some(nodes) = &mut self.nodes else { return Ok(()) };
        let batch = match frame {
            [COMPRESSED_VERSION, part @ ..] => {
                nodes.transport.decompress(from, part)?.map(Cow::Owned)
            }
            _ => Some(Cow::Borrowed(frame)),
        };
        let Some((peer, batch)) = nodes.transport.peers().get(from).zip(batch) else {
            return Ok(());
        };
        let parts =
            Parts { stream: &mut self.stream, store: &mut self.store, pacer: &mut self.pacer };
        let result = nodes.replication.receive(peer.member, &batch, parts, nodes.now);
        self.apply_replication();
        result
    }

    /// Applies the outputs of the last step of replication.
    pub fn apply_replication(&mut self) {
        if let (Some(nodes), Some(cluster_state)) = (&mut self.nodes, &self.shared.cluster_state)
            && nodes.replication.flush(
                &mut self.stream,
                (&mut nodes.transport, &nodes.table),
                cluster_state,
                |lane| self.shared.wake_if_asleep(lane),
            )
        {
            self.update_owners();
        }
    }
}

/// Replies that wait for acknowledgements.
impl LaneState {
    /// Returns the error for a request whose consistency level cannot be met. The request has not run.
    #[cold]
    pub fn cannot_acknowledge(&self, request: &Request) -> Option<CommandError> {
        let RequiredAcks { shard, .. } = request.required_acks()?;
        let replicas = self.nodes.as_ref().and_then(|nodes| nodes.replicas());
        (!replicas.is_some_and(|replicas| replicas.has_enough_in_sync(shard)))
            .then_some(NO_REPLICAS)
    }

    /// Runs a request whose reply waits for replicas or an origin, and therefore travels in a parcel of its own.
    #[cold]
    pub fn run_with_acks(&mut self, from: LaneId, request: &Request, args: Args<'_>) {
        let mut alone = Parcel::of_one(*request, args);
        // Only an invalidation gets here without the replicas that it asks for.
        alone.required_acks.take_if(|_| {
            request.spec.flags.contains(Flags::INVALIDATES)
                && self.cannot_acknowledge(request).is_some()
        });
        let clock = self.store.clock();
        let mut replies = std::mem::take(&mut alone.replies);
        let start = replies.mark();
        if self.run_request(from, request, args, &mut replies, &mut clock::ticks())
            == Outcome::Offload
        {
            self.begin_offload(Offload::of_request(from, alone, None));
            return self.tell_late(from, request.return_to);
        }
        alone.answers.push((request.return_to, Stretch { from: start, to: replies.mark() }));
        alone.replies = replies;
        alone.clear_requests();
        self.tell_late(from, request.return_to);
        if writes_through(self.store.classes(), request.spec, args, request.database)
            && let Some(write) = self
                .store
                .undelivered(&self.store.key(request.database, &args[1]))
                .filter(|it| it.stamp > clock)
        {
            let origin = self.shared.origins.get(self.shared.origin_position(write.origin));
            let deadline = self.store.now().steady.plus(origin.map_or(0, |it| it.timeout_ms));
            return self.caching.write_waits().add(&args[1], write.stamp, deadline, (from, alone));
        }
        self.deliver(from, alone);
    }

    /// Holds replies until they have the acknowledgements that they require.
    pub fn hold_answers(&mut self, from: LaneId, mut parcel: Box<Parcel>) {
        match parcel.required_acks.take() {
            Some(required) => self.await_acks(from, required, Finished::Requests(parcel)),
            None => self.deliver(from, parcel),
        }
    }

    /// Holds a finished transaction until it has the acknowledgements that it requires.
    pub fn hold_remote_transaction(
        &mut self,
        from: LaneId,
        required: RequiredAcks,
        transaction: Box<RemoteTransaction>,
    ) {
        self.await_acks(from, required, Finished::RemoteTransaction(transaction));
    }

    fn await_acks(&mut self, from: LaneId, required: RequiredAcks, finished: Finished) {
        let RequiredAcks { shard, by_majority } = required;
        if let Some(nodes) = &mut self.nodes
            && let Some(ack) = nodes.replication.pending_ack(shard, by_majority, &mut self.store)
        {
            nodes.pending_replies.add(from, finished, ack, nodes.now);
        } else {
            self.apply_output(finished.fail(from));
        }
    }
}

/// WAIT.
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
        let Some(session) = self.connections.get(id).map(|it| &mut it.session) else { return };
        let answer = |local: i64, replicas: u32| {
            move |reply: &mut RespReply<'_>| {
                if journals.is_some() {
                    reply.array(2);
                    reply.integer(local);
                }
                reply.integer(replicas.into());
            }
        };
        if self.is_spread && session.written.report_loss() {
            return self.reply(id, answer(0, 0));
        }
        if journals.is_some() {
            session.written.recall_replicated();
        }
        let version = session.version;
        let lanes = if self.is_spread {
            replica_waits::by_owner(session.written.iter(), &self.owners)
        } else {
            vec![(STREAM_LANE, vec![STREAM_ROW])]
        };
        if lanes.is_empty() {
            let least = self.nodes.as_ref().map_or(0, |nodes| nodes.table.in_sync_replicas_min());
            return self.reply(id, answer(1, least));
        }
        self.expect_to_wait(id, self.lane);
        let to = self.reserve(id, true);
        let kind =
            if journals.is_some() { Kind::Journals(u32::MAX) } else { Kind::Replicas(u32::MAX) };
        let gather = self.gathers.insert(Gather { to, version, remaining: lanes.len(), kind });
        let timeout_ms = Some(timeout_ms).filter(|timeout| *timeout > 0);
        if let (Some(nodes), Some(timeout_ms)) = (&mut self.nodes, timeout_ms) {
            nodes.wait_deadlines.end_at(gather, nodes.now.plus(timeout_ms));
        }
        for (lane, shards) in lanes {
            let wanted = Await { gather, shards, replicas, timeout_ms, journals, epochs: None };
            if lane == self.lane {
                self.on_await(lane, wanted);
            } else if lane == LaneId::NOBODY {
                self.on_awaited(gather, 0);
            } else {
                self.outbox.post(lane, LaneMessage::Await(Box::new(wanted)));
            }
        }
    }

    /// Starts this lane's part of a WAIT by a client of the lane `from`.
    pub fn on_await(&mut self, from: LaneId, wanted: Await) {
        let Some(nodes) = &mut self.nodes else { return };
        if nodes.replicas().is_none() {
            return self.apply_output(replica_waits::answer(self.lane, from, wanted.gather, 0));
        }
        if self.stream.is_on() && !wanted.shards.is_empty() {
            return nodes.replica_waits.defer(
                self.stream.last_number(&mut self.store),
                from,
                wanted,
            );
        }
        let mark = |shard| nodes.replication.pending_ack(shard, true, &mut self.store);
        let output = nodes.replica_waits.begin(from, wanted, mark, nodes.now);
        self.apply_outputs(output);
    }

    /// Has all lanes answer a WAIT at once, because its client was unblocked or has left. Returns false if the command
    /// at this place is not a WAIT.
    pub fn end_wait(&mut self, place: ReturnTo) -> bool {
        let is_its = |gather: &Gather<Self>| {
            let Recipient::Place { connection, sequence, .. } = gather.to else { return false };
            let is_wait = matches!(gather.kind, Kind::Replicas(_) | Kind::Journals(_));
            is_wait && place == ReturnTo::Place { connection, sequence }
        };
        let Some(gather) = self.gathers.number_of(is_its) else { return false };
        let Some(nodes) = &mut self.nodes else { return false };
        let here = self.shared.lanes_except(self.lane);
        for lane in here.chain(nodes.transport.peers().iter().map(|(number, _)| number)) {
            self.outbox.post(lane, LaneMessage::Enough { gather });
        }
        nodes.replica_waits.cut_short(self.lane, gather);
        nodes.wait_deadlines.end_at(gather, nodes.now);
        true
    }

    /// Ends this lane's part of a WAIT by a client of the lane `from`.
    pub fn on_enough(&mut self, from: LaneId, gather: u32) {
        if let Some(nodes) = &mut self.nodes {
            nodes.replica_waits.cut_short(from, gather);
        }
    }

    /// Takes one lane's answer to a WAIT by a client of this lane.
    pub fn on_awaited(&mut self, gather: u32, replicas: u32) {
        let parts = self.gathers.get(gather);
        parts.add_replicas(replicas);
        if parts.remaining == 0
            && let Some(nodes) = &mut self.nodes
        {
            nodes.wait_deadlines.forget(gather);
        }
        self.finish_gather(gather);
    }
}

/// Resumes the reads that have waited for replicas, and tells primaries of the keys that were read.
fn end_reads_turn(state: &mut LaneState) {
    let Some(nodes) = state.nodes.as_deref_mut() else { return };
    if nodes.replication.replicas_mut().is_some_and(Replicas::take_freshened) {
        state.replica_reads.wake_lanes(&mut state.outbox);
    }
    let (table, peers) = (&nodes.table, nodes.transport.peers());
    let primary_of = |shard| Some(table.number_of(table.topology()?.primary(shard)?, peers));
    for key in state.store.take_renewals() {
        state.replica_reads.note_renewal(key);
    }
    state.replica_reads.send_uses(primary_of, &mut state.outbox);
    for id in state.replica_reads.take_resumed() {
        if let Some(connection) = state.connections.get(id) {
            connection.waits_for.remove(WaitsFor::REPLICA);
        }
        state.mark_ready(id);
    }
}
