//! This file holds the parts that make a lane a member of a cluster, and reads them for metrics and other modules.

use std::sync::Arc;

use ringlane_base::{LaneId, Millis, Owners, SHARD_COUNT, Shard, Slot};
use ringlane_cluster_copies::Replicas;
use ringlane_cluster_copies::stream::Number;
use ringlane_cluster_core::interface::Carries;
use ringlane_cluster_core::settings::Copies;
use ringlane_cluster_core::{Epoch, Member, NodeId, Topology};
use ringlane_codec::Totals;
use ringlane_io::ring::ConnectionId;
use ringlane_resp::limits::{ARGS_MAX, LEGACY_ARGS_MAX};
use ringlane_store::{Store, Supply};

use crate::held_output::HeldOutput;
use crate::nodes::doubt::Doubt;
use crate::nodes::everywhere;
use crate::nodes::held::HeldWork;
use crate::nodes::link::{Due, Links};
use crate::nodes::patience::HELD_MS_MAX;
use crate::nodes::publisher::Publisher;
use crate::nodes::replica_waits::ReplicaWaits;
use crate::nodes::replica_waits::clients::ClientWaits;
use crate::nodes::replication::{Parts, Replication};
use crate::nodes::required_acks::PendingReplies;
use crate::nodes::revoked::SentReview;
use crate::nodes::role::Role;
use crate::nodes::scripts::ScriptSync;
use crate::nodes::table::Table;
use crate::nodes::transport::{Traffic, Transport};
use crate::nodes::usage::UsageReporter;
use crate::nodes::users::NewerUsers;
use crate::nodes::watchdog::{SilentPeers, Watchdog};
use crate::shared::cluster_state::SharedClusterState;
use crate::shared::state::Shared;

/// A lane's state in a cluster. Each part keeps its own fields private, and `adapter` connects the parts.
pub struct Nodes {
    /// The time of this turn, on the clock that starts when the machine boots.
    pub(super) now: Millis,
    pub(super) table: Table,
    pub(super) transport: Transport,
    pub(super) held: HeldWork,
    pub(super) replication: Replication,
    pub(super) pending_replies: PendingReplies,
    /// The output that waits for all replicas, and that which waits for a majority.
    pub(super) unconfirmed: [HeldOutput<u64, ConnectionId>; 2],
    last_confirmation: u64,
    pub(super) replica_waits: ReplicaWaits,
    pub(super) client_waits: ClientWaits,
    pub(super) script_sync: ScriptSync,
    pub(super) publisher: Publisher,
    pub(super) newer_users: NewerUsers,
    pub(super) sent_review: SentReview,
    pub(super) usage: UsageReporter,
    pub(super) watchdog: Watchdog,
    pub(super) silent_peers: SilentPeers,
    pub(super) doubt: Doubt,
    /// Counts the work that failed with `Failure::Unknown`.
    pub(super) unknown: u64,
}

/// Counters since the start.
#[derive(Clone, Copy, Debug)]
pub struct Counts {
    /// Requests and transactions that were sent to other nodes.
    pub sent: u64,
    /// Requests and transactions that were received from other nodes.
    pub received: u64,
    /// Work that reached this lane when it did not own the keys.
    pub not_home: u64,
    /// Work that was sent, and may or may not have run.
    pub unknown: u64,
    pub links_lost: u64,
    pub links_made: u64,
}

/// Returns the most arguments of a command that every node can read.
pub fn args_max(nodes: Option<&Nodes>) -> usize {
    if nodes.is_none_or(|it| it.speaks(6)) { ARGS_MAX } else { LEGACY_ARGS_MAX }
}

impl Nodes {
    pub fn new(lane: LaneId, lanes: usize) -> Self {
        Self {
            now: Millis(0),
            table: Table::new(lane),
            transport: Transport::new(lane, lanes),
            held: HeldWork::default(),
            replication: Replication::default(),
            pending_replies: PendingReplies::default(),
            unconfirmed: Default::default(),
            last_confirmation: 0,
            replica_waits: ReplicaWaits::new(lane),
            client_waits: ClientWaits::default(),
            script_sync: ScriptSync::default(),
            publisher: Publisher::default(),
            newer_users: NewerUsers::default(),
            sent_review: SentReview::default(),
            usage: UsageReporter::default(),
            watchdog: Watchdog::default(),
            silent_peers: SilentPeers::default(),
            doubt: Doubt::default(),
            unknown: 0,
        }
    }

    /// Returns the owners before the first table, when no lane owns a shard.
    pub fn no_owners() -> Arc<Owners> {
        Arc::new(Owners::from_fn(|_| LaneId::NOBODY))
    }

    pub fn topology(&self) -> Option<&Topology> {
        self.table.topology()
    }

    /// Whether the cluster has reached this protocol.
    #[inline]
    pub fn speaks(&self, protocol: u16) -> bool {
        self.table.speaks(protocol)
    }

    /// Whether no peer still owes a request that the users of this `Logins::epoch` forbid.
    pub fn has_ended_forbidden(&self, epoch: u64) -> bool {
        self.sent_review.is_complete(epoch, self.transport.peers())
    }

    pub fn newer_users(&self) -> &NewerUsers {
        &self.newer_users
    }

    /// Stops or resumes reading a peer's request link.
    pub(super) fn set_paused(&mut self, peer: LaneId, is_paused: bool) {
        let place =
            self.transport.peers().get(peer).and_then(|it| it.connectivity.link(Carries::Requests));
        if let Some(link) = place.and_then(|place| self.transport.links_mut().at(place)) {
            link.set_paused(is_paused);
        }
    }

    /// Whether the node has a lease.
    pub fn may_write(&self) -> bool {
        self.table.has_lease()
    }

    /// Whether the next turn has to compute the owners or route held work.
    pub fn is_due(&self) -> bool {
        self.table.is_stale() || self.held.is_due() || self.silent_peers.is_due()
    }

    /// Delays the writes of peers to these shards, as if their replicas lagged.
    #[cfg(test)]
    pub fn pretend_lag(&mut self, shards: ringlane_base::ShardSet) {
        self.held.set_lagging(shards);
    }

    /// Sets the time of this turn, and returns whether the lane is in doubt.
    #[inline]
    pub fn advance_to(&mut self, now: Millis) -> bool {
        self.doubt.follow(self.table.has_lease(), std::mem::replace(&mut self.now, now), now)
    }

    /// Takes the setting `primary-timeout`.
    pub fn set_primary_timeout(&mut self, ms: Option<u64>) {
        self.held.patience_mut().set_timeout(ms);
    }

    /// Whether no more requests of peers can be held for lagging replicas.
    #[inline]
    pub fn has_too_many_delayed(&self) -> bool {
        self.held.delays().is_full()
    }

    /// Whether the lane has the newest table, and no work waits to be routed.
    #[inline]
    pub fn is_steady(&self, shared: &SharedClusterState) -> bool {
        shared.newer_than(self.table.version()).is_none()
            && !shared.resigns()
            && self.held.count() == 0
    }

    /// Prefetches the state that replicating a write to this shard needs at the end of the turn.
    #[inline]
    pub fn prefetch_replica(&self, shard: Shard) {
        if let Some(replica) = self.replicas().and_then(|it| it.replica(shard)) {
            ringlane_store::prefetch_value(replica);
        }
    }

    /// Lets replication delay what nobody waits for. This needs a lane that runs in real time.
    pub fn allow_delays(&mut self) {
        self.replication.set_delay_ms(ringlane_cluster_copies::DELAY_MS);
    }

    /// Returns the epoch that a request for this slot has to name.
    #[inline]
    pub fn epoch(&self, slot: Slot) -> Epoch {
        self.table.epoch(slot)
    }

    /// Whether replication has more to do at once.
    pub fn replication_is_due(&self) -> bool {
        self.replication.is_due()
    }

    /// Returns this lane's number for a member, or `LaneId::NOBODY` if the member is unreachable.
    pub fn number_of(&self, member: Member) -> LaneId {
        self.table.number_of(member, self.transport.peers())
    }

    /// Returns the peers to which this lane has a request link.
    pub fn linked_peers(&self) -> impl Iterator<Item = LaneId> {
        let peers = self.transport.peers().iter();
        peers.filter(|(_, peer)| !peer.has_nothing()).map(|(number, _)| number)
    }

    /// Returns the first reachable lane of each other node.
    pub fn one_lane_each(&self) -> Vec<LaneId> {
        self.transport.peers().one_lane_each(self.speaks(3))
    }

    /// Whether the other nodes have all messages that were published on this lane.
    pub fn has_flushed_messages(&self) -> bool {
        self.publisher.is_flushed(&self.table)
    }

    /// Returns what the primaries of this lane's replicas can evict.
    pub fn supplies(&self) -> impl Iterator<Item = Supply> {
        self.replicas().into_iter().flat_map(|replicas| replicas.supplies(self.now))
    }

    /// The digest of the epochs of the shards whose primary is this lane.
    pub fn own_epochs(&self) -> Epoch {
        everywhere::own_epochs(&self.table)
    }

    pub fn replicas_mut(&mut self) -> Option<&mut Replicas> {
        self.replication.replicas_mut()
    }

    /// Passes the store's changes to replication at once, because a slot that is locked later would hold back its part.
    pub fn log_changes(&mut self, store: &mut Store) {
        if let Some(replicas) = self.replicas_mut() {
            replicas.note(store);
        }
    }

    /// Passes the changes of the lane's replicas to the disk, which has synced its disk queue up to this number.
    pub fn pass_to_disk(&mut self, synced: Number, parts: Parts<'_>) {
        self.replication.pass_to_disk(synced, parts, self.now);
    }

    pub fn note_eviction(&mut self) {
        self.replication.note_eviction();
    }
}

/// The layout `single`.
impl Nodes {
    #[inline]
    pub fn is_single(&self) -> bool {
        self.table.is_single()
    }

    pub fn role(&self, is_stream_open: bool) -> Role {
        Role::of(&self.table, is_stream_open)
    }

    /// How long a client's command may wait for a primary that has been missing for this long.
    pub fn primary_wait_ms_max(&self, down_ms: u64) -> u64 {
        let wait_ms = self.held.patience().wait_ms_max(down_ms, self.table.failure_timeout());
        if self.held.is_impatient() { 0 } else { wait_ms }
    }

    /// How long anything else may wait for a failover.
    pub fn wait_ms_max(&self) -> u64 {
        if self.held.is_impatient() { 0 } else { self.table.failure_timeout().stretch(HELD_MS_MAX) }
    }

    /// Whether every shard has as many in-sync replicas as `quorum` and `strong` require.
    pub fn has_enough_in_sync(&self) -> bool {
        self.table.in_sync_replicas_min() as usize + 1 >= self.copies().in_sync_min()
    }

    pub fn copies(&self) -> Copies {
        self.topology().map_or(Copies::DEFAULT, Topology::copies)
    }

    /// Holds back a connection's output until the replicas have confirmed everything so far, in the layout `single`.
    pub fn hold_until_confirmed(&mut self, id: ConnectionId, by_majority: bool) {
        self.unconfirmed[usize::from(by_majority)].buffer().push(id);
    }

    /// Returns the id of a confirmation to request for newly held output, and whether a majority is enough.
    pub(super) fn next_confirmation(&mut self) -> Option<(u64, bool)> {
        let index = self.unconfirmed.iter().position(HeldOutput::has_unsealed)?;
        self.last_confirmation += 1;
        self.unconfirmed[index].seal(self.last_confirmation);
        Some((self.last_confirmation, index == 1))
    }

    /// Returns the connections that have waited for this confirmation.
    pub fn take_confirmed(&mut self, confirmation: u64) -> Vec<ConnectionId> {
        let mut connections = Vec::new();
        for held in &mut self.unconfirmed {
            held.release_at(confirmation, &mut connections);
        }
        connections
    }

    #[inline]
    pub fn has_stream_work(&self) -> bool {
        self.unconfirmed.iter().any(HeldOutput::has_unsealed)
            || self.replication.has_early_message()
    }

    /// Passes the stream its next message from another lane. Returns false if there is none for this turn.
    #[inline]
    pub fn receive_stream_message(&mut self, shared: &Shared, parts: Parts<'_>) -> bool {
        let version = self.table.version();
        self.replication.receive_local(
            shared,
            self.table.lane(),
            |queued, _| queued.0 <= version,
            parts,
            self.now,
        )
    }
}

/// Access to the links for `lane/turn/links.rs`, which does their I/O.
impl Nodes {
    pub fn all_links(&self) -> &Links {
        self.transport.links()
    }

    pub fn all_links_mut(&mut self) -> &mut Links {
        self.transport.links_mut()
    }

    #[inline]
    pub fn transport(&self) -> &Transport {
        &self.transport
    }

    #[inline]
    pub fn transport_mut(&mut self) -> &mut Transport {
        &mut self.transport
    }

    pub fn set_compression(&mut self, is_on: bool) {
        self.transport.compression_mut().set_on(is_on);
    }

    #[inline]
    pub fn compress_batches(&mut self) {
        self.transport.compress_batches();
    }

    /// Returns the links that are to be probed or closed now.
    pub fn due_links(&mut self, now: Millis) -> Vec<(ConnectionId, Due)> {
        self.transport.due_links(&self.table, now)
    }

    /// Returns the links with sockets to the lanes of a node.
    #[cfg(any(test, fuzzing))]
    pub fn links_to(&self, node: NodeId) -> Vec<ConnectionId> {
        let is_its =
            |peer| self.transport.peers().get(peer).is_some_and(|it| it.member.node == node);
        self.all_links()
            .iter()
            .filter_map(|link| is_its(link.peer()).then_some(link.id()))
            .collect()
    }
}

/// Metrics.
impl Nodes {
    /// Returns the version of the table, or 0 before the first.
    pub fn version(&self) -> u64 {
        self.table.version()
    }

    /// Returns the lane's replicas, which exist once there is a table.
    pub fn replicas(&self) -> Option<&Replicas> {
        self.replication.replicas()
    }

    /// Returns the node of each lane that shares a shard with this one, and for how many milliseconds that lane has
    /// been silent. 0 means that it is responsive.
    pub fn silences(&self) -> impl Iterator<Item = (NodeId, u64)> {
        let all = self.replicas().into_iter().flat_map(|replicas| replicas.silences(self.now));
        all.map(|(member, silent_ms)| {
            let has_link = self.transport.peers().link_to(member, Carries::Shards).is_some();
            (member.node, if has_link { silent_ms } else { silent_ms.max(1) })
        })
    }

    /// See `Replicas::lag_ms`.
    pub fn lag_ms(&self) -> u64 {
        self.replicas().map_or(0, |replicas| replicas.lag_ms(self.now))
    }

    pub fn counts(&self) -> Counts {
        let Traffic { sent, received, links_made, links_lost } = self.transport.traffic();
        let (not_home, unknown) = (self.held.misrouted(), self.unknown);
        Counts { sent, received, not_home, unknown, links_lost, links_made }
    }

    /// Counts the work that waits for an owner.
    pub fn held(&self) -> usize {
        self.held.count()
    }

    pub fn held_too_long(&self) -> u64 {
        self.held.timeouts()
    }

    /// Counts the shards that this lane serves. In the layout `single`, the lane with the stream counts all of them.
    pub fn primary_shards(&self, is_stream_open: bool) -> u64 {
        self.count_shards(|shard, primary| {
            self.replication.takes_writes(shard) || (is_stream_open && primary == self.table.me())
        })
    }

    /// Counts the shards whose primary is this lane, and for which it does not take writes at present.
    pub fn shards_resting(&self, is_stream_open: bool) -> u64 {
        self.count_shards(|shard, primary| {
            primary.is_some()
                && primary == self.table.me()
                && !is_stream_open
                && !self.replication.takes_writes(shard)
        })
    }

    /// Counts the handovers for which this lane waits.
    pub fn shards_settling(&self) -> u64 {
        self.table.handovers() as u64
    }

    /// Counts the shards that have no reachable primary.
    pub fn shards_unreached(&self) -> u64 {
        self.count_shards(|_, primary| {
            primary.is_none_or(|primary| self.number_of(primary) == LaneId::NOBODY)
        })
    }

    /// Counts the links that have sockets.
    pub fn links(&self) -> usize {
        self.all_links().iter().filter(|link| !link.is_closing()).count()
    }

    /// Counts the bytes that wait to be sent to peers.
    pub fn link_bytes(&self) -> usize {
        self.all_links().waiting_bytes()
    }

    pub fn compression_totals(&self) -> Totals {
        self.transport.compression().totals()
    }

    /// Counts the replies that wait for acknowledgements from replicas.
    pub fn awaiting_ack(&self) -> usize {
        self.pending_replies.count() + self.unconfirmed.iter().map(HeldOutput::len).sum::<usize>()
    }

    pub fn replicas_misfit(&self) -> u64 {
        self.replicas().map_or(0, |replicas| replicas.stats().misfits)
    }

    /// Counts the shards for which `test` holds, given each shard and its primary.
    fn count_shards(&self, test: impl Fn(Shard, Option<Member>) -> bool) -> u64 {
        let rows = self.topology().into_iter().flat_map(Topology::rows);
        let shards_a_row = if self.is_single() { SHARD_COUNT } else { 1 };
        (rows.filter(|(shard, row)| test(*shard, row.primary)).count() * shards_a_row) as u64
    }
}
