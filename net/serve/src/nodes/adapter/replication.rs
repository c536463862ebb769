//! This file connects `Replication` and `PendingReplies` to the lane.

mod waits;

use std::borrow::Cow;
use std::sync::atomic::Ordering;

use ringlane_base::{LaneId, Shard, Slot};
use ringlane_cluster_copies::Replicas;
use ringlane_cluster_core::layout::STREAM_LANE;
use ringlane_cluster_core::wire::Malformed;
use ringlane_command::{Args, CommandError, Flags};
use ringlane_io::clock;
use ringlane_io::reply_buffer::Stretch;
use ringlane_message::exec_options::Outcome;
use ringlane_message::lane_message::RemoteTransaction;
use ringlane_message::parcel::{Parcel, Request, RequiredAcks};
use ringlane_store::Store;

use crate::caching::policy::writes_through;
use crate::caching::write_waits::WriteWait;
use crate::clients::parked::{Reason, Wait};
use crate::lane::state::{LaneCluster, LaneState};
use crate::nodes::adapter::lag::exchange_lag;
use crate::nodes::compression::COMPRESSED_VERSION;
use crate::nodes::replication::Parts;
use crate::nodes::required_acks::{Finished, NO_REPLICAS, SILENT_REPLICAS};
use crate::offload::offloads::Offload;

/// Steps of replication.
impl LaneState {
    /// Sends this turn's changes to the replicas, and releases the replies that no longer have to wait for them.
    #[inline]
    pub fn flush_replication(&mut self) {
        if self.cluster.nodes.is_some() {
            self.end_replication_turn();
            exchange_lag(self);
            waits::end_turn(self);
            end_reads_turn(self);
        }
    }

    fn end_replication_turn(&mut self) {
        let Some(nodes) = &mut self.cluster.nodes else { return };
        let (now, timeout) = (nodes.now, nodes.table.failure_timeout());
        while let Some((id, by_majority)) = nodes.next_confirmation() {
            self.cluster.stream.confirm(id, by_majority, &mut self.store);
        }
        let parts = Parts {
            stream: &mut self.cluster.stream,
            store: &mut self.store,
            pacer: &mut self.budget.pacer,
        };
        nodes.replication.turn(parts, now);
        self.apply_replication();

        let Some(nodes) = &mut self.cluster.nodes else { return };
        let Some(replicas) = nodes.replication.replicas() else { return };
        let outputs = nodes.pending_replies.release(|ack| replicas.is_kept(ack), timeout, now);
        self.apply_outputs(outputs);
    }

    /// Tells primaries what this node wants evicted, and replicas what this lane has evicted for them.
    #[inline]
    pub fn exchange_demands(&mut self) {
        if let Some(nodes) = &mut self.cluster.nodes {
            let parts = Parts {
                stream: &mut self.cluster.stream,
                store: &mut self.store,
                pacer: &mut self.budget.pacer,
            };
            nodes.replication.exchange_demands(parts, nodes.now);
            self.apply_replication();
        }
    }

    /// Takes a frame from a peer's replication link.
    ///
    /// # Errors
    /// The frame is malformed, and the link is to be closed.
    pub fn on_shard_frame(&mut self, from: LaneId, frame: &[u8]) -> Result<(), Malformed> {
        let Some(nodes) = &mut self.cluster.nodes else { return Ok(()) };
        let batch = match frame {
            [COMPRESSED_VERSION, part @ ..] => {
                nodes.transport.decompress(from, part)?.map(Cow::Owned)
            }
            _ => Some(Cow::Borrowed(frame)),
        };
        let Some((peer, batch)) = nodes.transport.peers().get(from).zip(batch) else {
            return Ok(());
        };
        let parts = Parts {
            stream: &mut self.cluster.stream,
            store: &mut self.store,
            pacer: &mut self.budget.pacer,
        };
        let result = nodes.replication.receive(peer.member, &batch, parts, nodes.now);
        self.apply_replication();
        result
    }

    /// Applies the outputs of the last step of replication.
    pub fn apply_replication(&mut self) {
        if let (Some(nodes), Some(cluster_state)) =
            (&mut self.cluster.nodes, &self.shared.cluster_state)
            && nodes.replication.flush(
                &mut self.cluster.stream,
                &mut nodes.transport,
                &nodes.table,
                cluster_state,
                |lane| {
                    let line = &self.shared.lines[lane.index()];
                    if !self.light_load.allows_guests()
                        || lane == STREAM_LANE
                        || line.is_resting.load(Ordering::Relaxed)
                    {
                        self.shared.wake_if_asleep(lane);
                    } else if line.doze.sender_should_wake() {
                        self.light_load.owe(lane);
                    }
                },
            )
        {
            self.update_owners();
        }
    }
}

/// Replies that wait for acknowledgements.
impl LaneState {
    /// Runs a request whose reply waits for replicas or an origin, and therefore travels in a parcel of its own.
    #[cold]
    pub fn run_with_acks(&mut self, from: LaneId, request: &Request, args: Args<'_>) {
        let mut alone = Parcel::of_one(*request, args);
        // Only an invalidation gets here without the replicas that it asks for.
        alone.required_acks.take_if(|it| {
            request.spec.flags.contains(Flags::INVALIDATES)
                && !self.cluster.has_enough_in_sync(it.shard)
        });
        let clock = self.store.clock();
        let mut replies = std::mem::take(&mut alone.replies);
        let start = replies.mark();
        if self.run_request(from, request, args, &mut replies, &mut clock::ticks())
            == Outcome::Offload
        {
            self.begin_offload(Offload::of_request(from, alone, None));
            return self.announce_late_reply(from, request.return_to);
        }
        alone.answers.push((request.return_to, Stretch { from: start, to: replies.mark() }));
        alone.replies = replies;
        alone.clear_requests();
        self.announce_late_reply(from, request.return_to);
        if writes_through(self.store.classes(), request.spec, args, request.database)
            && let Some(write) = self
                .store
                .undelivered(&self.store.key(request.database, &args[1]))
                .filter(|it| it.stamp > clock)
        {
            let origin = self.shared.origins.get(self.shared.origin_position(write.origin));
            let (stamp, timeout_ms) = (write.stamp, origin.map_or(0, |it| it.timeout_ms));
            let shard = Shard::of(Slot::of(&args[1]));
            let ack = (self.cluster.nodes.as_mut().filter(|_| self.cluster.is_spread))
                .and_then(|nodes| nodes.replication.pending_ack(shard, true, &mut self.store));
            let wait = WriteWait::new((from, alone), ack, self.store.now().steady, timeout_ms);
            return self.storage.caching.write_waits().add(&args[1], stamp, wait);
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
        if let Some(nodes) = &mut self.cluster.nodes
            && let Some(ack) = nodes.replication.pending_ack(shard, by_majority, &mut self.store)
        {
            nodes.pending_replies.add(from, finished, ack, nodes.now);
        } else {
            self.apply_output(finished.fail(from));
        }
    }
}

impl LaneCluster {
    /// Returns the error for a request whose consistency level cannot be met. The request has not run.
    #[cold]
    pub fn cannot_acknowledge(&self, request: &Request) -> Option<CommandError> {
        let RequiredAcks { shard, .. } = request.required_acks()?;
        if !self.has_enough_in_sync(shard) {
            return Some(NO_REPLICAS);
        }
        let nodes = self.nodes.as_ref()?;
        nodes.replicas()?.has_only_silent_replicas(shard, nodes.now).then_some(SILENT_REPLICAS)
    }

    /// Like `cannot_acknowledge`, for a request that is not in a transaction. An invalidation needs no confirmation if
    /// no replica is left that could bring its keys back. Silent replicas need not confirm the deletion of missing keys.
    #[cold]
    pub fn refusal_of(
        &self,
        request: &Request,
        args: Args<'_>,
        store: &Store,
    ) -> Option<CommandError> {
        let (error, spec) = (self.cannot_acknowledge(request)?, request.spec);
        let RequiredAcks { shard, by_majority } = request.required_acks()?;
        let is_needless = if error == NO_REPLICAS {
            spec.flags.contains(Flags::INVALIDATES)
        } else {
            by_majority
                && !(spec.flags.contains(Flags::DENYOOM) || spec.runs_script())
                && self.nodes.as_ref()?.replicas()?.is_on_majority(shard)
                && spec
                    .keys_of(args)
                    .all(|at| !store.exists(&store.key(request.database, &args[at])))
        };
        (!is_needless).then_some(error)
    }

    fn has_enough_in_sync(&self, shard: Shard) -> bool {
        self.nodes
            .as_ref()
            .and_then(|it| it.replicas())
            .is_some_and(|it| it.has_enough_in_sync(shard))
    }
}

/// Resumes the reads that have waited for replicas, and tells primaries of the keys that were read.
fn end_reads_turn(state: &mut LaneState) {
    let Some(nodes) = state.cluster.nodes.as_deref_mut() else { return };
    if nodes.replication.replicas_mut().is_some_and(Replicas::take_freshened) {
        state.cluster.replica_reads.wake_lanes(&mut state.exchange.mailer);
    }
    let (table, peers) = (&nodes.table, nodes.transport.peers());
    let primary_of = |shard| Some(table.number_of(table.topology()?.primary(shard)?, peers));
    for key in state.store.take_renewals() {
        state.cluster.replica_reads.note_renewal(key);
    }
    state.cluster.replica_reads.send_uses(primary_of, &mut state.exchange.mailer);
    if state.clients.parked.count(Reason::FreshReplica) == 0 {
        return;
    }
    let reads = &mut state.cluster.replica_reads;
    let is_over = |wait| matches!(wait, Wait::FreshReplica(wait) if reads.try_end_wait(wait));
    let unparked = state.clients.parked.unpark_if(
        Reason::FreshReplica,
        &mut state.clients.connections,
        is_over,
    );
    reads.freshness().set_waiting(state.lane, state.clients.parked.count(Reason::FreshReplica) > 0);
    for id in unparked {
        state.mark_ready(id);
    }
}
