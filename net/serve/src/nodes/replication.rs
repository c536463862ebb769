//! This file drives the lane's `Replicas` (see `cluster/copies`), and passes their messages to the links and their
//! reports to the control plane. Each step has to be followed by `flush`.

use ringlane_base::{LaneId, Millis, Shard, Share};
use ringlane_cluster_copies::disk::Found;
use ringlane_cluster_copies::stream::{Context, Number, Stream};
use ringlane_cluster_copies::{Outputs, PendingAck, Replicas};
use ringlane_cluster_core::interface::Published;
use ringlane_cluster_core::layout::STREAM_LANE;
use ringlane_cluster_core::wire::Malformed;
use ringlane_cluster_core::{Member, Topology};
use ringlane_store::{Pacer, Role, Store};

use crate::nodes::table::Table;
use crate::nodes::transport::Transport;
use crate::shared::cluster_state::SharedClusterState;
use crate::shared::state::Shared;
use crate::shared::stream_queues::Queued;

/// The bytes of changes that each lane keeps for lagging replicas if there is no `maxmemory`.
const LOG_BYTES: usize = 64 << 20;

/// The parts of the lane that a step of replication changes.
pub struct Parts<'a> {
    pub stream: &'a mut Stream,
    pub store: &'a mut Store,
    pub pacer: &'a mut Pacer,
}

/// One lane's part in replication. Its steps do nothing before `start`.
#[derive(Default)]
pub struct Replication {
    replicas: Option<Replicas>,
    /// What the last step wants done. The buffers are reused.
    outputs: Outputs,
    /// The replicas have more to do at once.
    is_due: bool,
    has_resigned: bool,
    /// See `Replicas::set_delay_ms`.
    delay_ms: u64,
    /// A message of the stream that was sent under a table which this lane has not adopted yet.
    early: Option<Queued>,
}

impl Replication {
    /// Starts under a new identity. The data that the lane had under an earlier one is dropped. The first identity gets what
    /// was found in the journal.
    pub fn start(
        &mut self,
        me: Member,
        log_bytes_max: usize,
        found: Option<(&Found, &Published)>,
        Parts { stream, store, pacer }: Parts<'_>,
    ) {
        stream.stop(store);
        let stats = self.replicas.as_ref().map(Replicas::stats);
        if stats.is_some() {
            Shard::all().for_each(|shard| store.set_role(shard, Role::Absent));
            pacer.stop(store);
        }
        let mut replicas = match found.filter(|_| stats.is_none()) {
            Some((found, table)) => {
                if me.lane.0 == 0 && found.is_foreign(table) {
                    tracing::warn!(
                        "The journal belongs to another cluster or an earlier generation, so its keys are dropped."
                    );
                }
                found.begin(table, me, log_bytes_max, store)
            }
            None => Replicas::new(me, log_bytes_max, store),
        };
        replicas.set_delay_ms(self.delay_ms);
        replicas.wait_for_replicas();
        replicas.count_from(stats.unwrap_or_default());
        self.replicas = Some(replicas);
    }

    /// Takes effect with `start`.
    pub fn set_delay_ms(&mut self, delay_ms: u64) {
        self.delay_ms = delay_ms;
    }

    pub fn read_table(&mut self, topology: &Topology, parts: Parts<'_>, now: Millis) {
        self.step(parts, now, |stream, context| stream.read_table(topology, context));
    }

    #[inline]
    fn step<R>(
        &mut self,
        Parts { stream, store, pacer }: Parts<'_>,
        now: Millis,
        step: impl FnOnce(&mut Stream, &mut Context<'_>) -> R,
    ) -> Option<R> {
        let (replicas, outputs) = (self.replicas.as_mut()?, &mut self.outputs);
        Some(step(stream, &mut Context { store, pacer, replicas, outputs, now }))
    }

    /// Passes the stream its next message from another lane of this node, if there is one and it `is_due`.
    #[inline]
    pub fn receive_local(
        &mut self,
        shared: &Shared,
        lane: LaneId,
        is_due: impl Fn(&Queued, &Stream) -> bool,
        parts: Parts<'_>,
        now: Millis,
    ) -> bool {
        // Another lane may have finished loading a turn earlier.
        if self.replicas.is_none() {
            return false;
        }
        if self.early.is_none() {
            self.early = shared.cluster_state.as_ref().and_then(|it| it.stream_queues().pop(lane));
        }
        let Some((_, message)) = self.early.take_if(|it| is_due(it, parts.stream)) else {
            return false;
        };
        self.step(parts, now, |stream, context| stream.receive(message, context)).is_some()
    }

    pub fn has_early_message(&self) -> bool {
        self.early.is_some()
    }

    /// Ends a turn, whose changes go to the other replicas.
    pub fn turn(&mut self, parts: Parts<'_>, now: Millis) {
        self.step(parts, now, Stream::turn);
    }

    /// See `Stream::capture_replicas`.
    pub fn pass_to_disk(&mut self, synced: Number, parts: Parts<'_>, now: Millis) {
        self.step(parts, now, |stream, context| stream.capture_replicas(synced, context));
        self.outputs.more |= self.is_due;
    }

    /// Tells primaries what this node wants evicted, and replicas what this lane has evicted for them.
    pub fn exchange_demands(&mut self, parts: Parts<'_>, now: Millis) {
        self.step(parts, now, Stream::exchange_demands);
        self.outputs.more |= self.is_due;
    }

    /// Takes a frame from a replication link.
    ///
    /// # Errors
    /// The frame is malformed, and the link is to be closed.
    pub fn receive(
        &mut self,
        from: Member,
        frame: &[u8],
        parts: Parts<'_>,
        now: Millis,
    ) -> Result<(), Malformed> {
        self.step(parts, now, |stream, context| stream.hear(from, frame, context)).unwrap_or(Ok(()))
    }

    pub fn on_link_lost(&mut self, to: Member, store: &mut Store, now: Millis) {
        if let Some(replicas) = &mut self.replicas {
            replicas.link_broke(to, store, now, &mut self.outputs);
        }
    }

    /// Hands this lane's shards over because the node is shutting down.
    pub fn resign(&mut self, store: &mut Store, now: Millis) {
        self.has_resigned = true;
        if let Some(replicas) = &mut self.replicas {
            replicas.resign(store, now, &mut self.outputs);
        }
    }

    /// Sends the messages and reports of the last step. Returns whether `takes_writes` may have changed.
    pub fn flush(
        &mut self,
        stream: &mut Stream,
        transport: &mut Transport,
        table: &Table,
        cluster_state: &SharedClusterState,
        mut wake: impl FnMut(LaneId),
    ) -> bool {
        for (to, message) in stream.take_messages() {
            cluster_state.stream_queues().push(to, (table.version(), message));
            wake(to);
        }
        if table.lane() == STREAM_LANE {
            cluster_state.stream_queues().note_waiting(stream.waiting_bytes());
        }
        self.is_due = std::mem::take(&mut self.outputs.more);
        for (to, message) in self.outputs.sends.drain(..) {
            transport.send_replication(to, message, table);
        }
        if !self.outputs.reports.is_empty() {
            cluster_state.report(self.outputs.reports.drain(..));
        }
        std::mem::take(&mut self.outputs.changed)
    }

    /// Marks what has been written to a shard so far. Returns None if this lane is not its primary.
    pub fn pending_ack(
        &mut self,
        shard: Shard,
        by_majority: bool,
        store: &mut Store,
    ) -> Option<PendingAck> {
        self.replicas.as_mut()?.pending_ack(shard, by_majority, store)
    }

    pub fn note_eviction(&mut self) {
        self.replicas.iter_mut().for_each(Replicas::note_eviction);
    }

    #[inline]
    pub fn replicas(&self) -> Option<&Replicas> {
        self.replicas.as_ref()
    }

    #[inline]
    pub fn replicas_mut(&mut self) -> Option<&mut Replicas> {
        self.replicas.as_mut()
    }

    /// Whether this lane is the shard's primary and is ready for writes.
    pub fn takes_writes(&self, shard: Shard) -> bool {
        self.replicas().is_some_and(|replicas| replicas.takes_writes(shard))
    }

    pub fn shares_shard_with(&self, member: Member) -> bool {
        self.replicas().is_some_and(|replicas| replicas.shares_with(member))
    }

    pub fn has_resigned(&self) -> bool {
        self.has_resigned
    }

    /// Whether the replicas have more to do at once.
    #[inline]
    pub fn is_due(&self) -> bool {
        self.is_due
    }
}

/// Returns how many bytes of changes each lane may keep for lagging replicas.
pub fn log_bytes_max(maxmemory: Option<u64>, lanes: usize) -> usize {
    maxmemory.map_or(LOG_BYTES, |limit| Share::Backlogs.of(limit) / lanes)
}

#[cfg(test)]
mod tests {
    use ringlane_base::{HashSeed, SLOT_COUNT};
    use ringlane_store::Options;

    use super::*;
    use crate::nodes::fixtures::{Cluster, HERE, PEER, member, shard_of};

    #[test]
    fn a_lane_takes_writes_for_its_shards_until_it_gets_a_new_identity() {
        let mut cluster = Cluster::new();
        let (near, far) = (shard_of(&cluster.key_at(HERE)), shard_of(&cluster.key_at(PEER)));
        let slots = 0..SLOT_COUNT as u16;
        let options = Options { hash_seed: HashSeed(1), random_seed: 1, databases: 1, slots };
        let (store, pacer) = (&mut Store::new(options), &mut Pacer::default());
        let stream = &mut Stream::new(HERE, 1, std::sync::Arc::default());
        let (mut transport, cluster_state) =
            (Transport::new(LaneId(0), 1), SharedClusterState::new(1));
        let mut replication = Replication::default();
        replication.start(member(0), LOG_BYTES, None, Parts { stream, store, pacer });
        let topology = cluster.table.topology().expect("there is a table");
        replication.read_table(topology, Parts { stream, store, pacer }, Millis(0));
        replication.turn(Parts { stream, store, pacer }, Millis(0));
        assert!(
            replication.flush(stream, &mut transport, &cluster.table, &cluster_state, drop),
            "the owners have changed"
        );
        assert!(!replication.flush(stream, &mut transport, &cluster.table, &cluster_state, drop));
        assert!(replication.takes_writes(near) && !replication.takes_writes(far));
        replication.start(member(2), LOG_BYTES, None, Parts { stream, store, pacer });
        assert!(!replication.takes_writes(near) && store.role(near) == Role::Absent);
    }
}
