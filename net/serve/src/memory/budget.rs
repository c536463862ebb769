//! This module keeps a lane within its part of `maxmemory`. The lanes of a node, and the nodes of a cluster, share
//! their memory and evict at a common pace (`ringlane_store::Pacer`). The exception is a server with one lane, whose
//! store keeps to its own budget.

use std::sync::PoisonError;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringlane_base::{LaneId, Shard, Share, Slot};
use ringlane_cluster_copies::Replicas;
use ringlane_cluster_core::layout::STREAM_LANE;
use ringlane_command::{Args, CommandSpec, Flags};
use ringlane_memory::controller::{self, CLIENTS_PART_ABOVE, Parts, split_budget};
use ringlane_memory::{Reason, Standing};
use ringlane_resp::{BLOB_BYTES_MIN, BLOB_RESERVE_BYTES};
use ringlane_settings::LiveSettings;
use ringlane_store::{Budget, Ledger, Limits, thread_allocated};

use crate::lane::state::{
    LaneBudget, LaneClients, LaneCluster, LaneConfig, LaneExchange, LaneState,
};
use crate::shared::cluster_state::SharedClusterState;
use crate::shared::state::Shared;

/// A store with its own budget claims memory in advance for a value larger than `1 / CLAIM_PART` of the budget. Shorter
/// values fit into the headroom that each memory check leaves.
const CLAIM_PART: usize = 16;

/// The number of entries that the eviction hands may pass in one turn.
pub const EVICTION_UNITS: u32 = 1000;

/// Requests do not wait for memory while a script holds at least this many of the node's slots, or all keys that are left.
/// Its keys cannot be evicted before it ends, and other writers soon wait for its slots anyway.
const SCRIPT_SLOTS_MIN: usize = 512;

/// The keys that clients track may take the free memory, or else one part in this many of `maxmemory`.
const TRACKING_PART: usize = 16;

/// The pool of a node without `maxmemory`.
const NO_LIMIT: usize = usize::MAX / 8;

/// Frees buffers that were not used since the last tick, and fits those of messages to the lane's shares.
pub fn tick(state: &mut LaneState) {
    let LaneState {
        config: LaneConfig { live, .. },
        exchange: LaneExchange { mailer, .. },
        cluster: LaneCluster { nodes, .. },
        clients: LaneClients { client_memory, wide_reads, .. },
        watchers,
        shared,
        store,
        ..
    } = state;
    client_memory.are_values_copies = store.encodes_values();
    let bytes_of =
        |it: Share| live.maxmemory.map_or(usize::MAX, |limit| it.of(limit) / shared.lanes());
    mailer.trim_pools();
    let for_tracking = live.maxmemory.map_or(usize::MAX, |limit| limit as usize / TRACKING_PART);
    watchers.tracking.set_bytes_max(for_tracking.max(client_memory.budget().limit()));
    let lines = shared.lines.iter();
    let with_connections = lines.filter(|it| it.connections.load(Ordering::Relaxed) > 0).count();
    client_memory.tick();
    client_memory.allowances.share_room(with_connections);
    wide_reads.set_budget(client_memory.budget().limit() / shared.lanes());
    if let Some(nodes) = nodes {
        nodes.all_links_mut().trim(bytes_of(Share::Links));
    }
}

/// Decides at the end of a turn whether a lane takes the requests of other lanes and nodes in the next.
#[inline]
pub fn throttle(state: &mut LaneState) {
    let is_overdrawn = state.budget.credit.is_closed()
        && state.shared.memory.account().standing() == Standing::Overdrawn
        && (state.cluster.nodes.is_some() || state.shared.lanes() > 1);
    let lags = do_replicas_lag(state);
    let reason = is_overdrawn.then_some(Reason::Memory).or(lags.then_some(Reason::Replicas));
    state.budget.pacer.set_held(state.budget.throttle.holds(reason, state.store.now().steady));
    let is_in_vain = state.shared.permit.is_taken() && !state.store.has_unpinned_keys();
    let holds_many = state.tasks.locks.kept_slots() * state.shared.lanes() >= SCRIPT_SLOTS_MIN;
    state.budget.pacer.set_waived(is_in_vain || holds_many);
}

#[inline]
fn do_replicas_lag(state: &LaneState) -> bool {
    let LaneState { cluster: LaneCluster { nodes, .. }, shared, lane, .. } = state;
    let (Some(nodes), Some(cluster_state)) = (nodes, &shared.cluster_state) else { return false };
    let is_backed_up = nodes.replicas().is_some_and(Replicas::is_backed_up);
    // In the layout `single`, one lane has the backlog of all.
    let queues = cluster_state.stream_queues();
    if *lane == STREAM_LANE && queues.set_backed_up(is_backed_up && nodes.is_single()) {
        shared.lanes_except(*lane).for_each(|other| shared.wake(other));
    }
    is_backed_up || queues.is_backed_up()
}

impl LaneState {
    /// Publishes this lane's memory use, and applies the current limit to its store. Returns true if the store has
    /// upkeep to do as a result.
    pub fn apply_budget(&mut self) -> bool {
        self.apply_budget_while(0, 0)
    }

    /// Calls `apply_budget` if this lane refuses writes and another may have freed memory since. This precedes commands,
    /// so that a write is not refused for memory that an earlier command has freed.
    #[inline]
    pub fn apply_freed_memory(&mut self) -> bool {
        let has_changed =
            self.shared.ledger_version.load(Ordering::Acquire) != self.budget.ledger_version;
        let wants_upkeep = has_changed && self.store.refuses_writes() && self.apply_budget();
        self.budget.is_node_full = self.shared.memory.is_full();
        wants_upkeep
    }

    /// `apply_budget` while `moving` bytes are on their way from the buffers into the store, of which another lane has
    /// handed over `received`.
    fn apply_budget_while(&mut self, moving: usize, received: usize) -> bool {
        let is_shared = shares_memory(&self.cluster, &self.config.live, &self.shared);
        let limit = self.config.live.maxmemory.map(|it| usize::try_from(it).unwrap_or(usize::MAX));
        let line = self.shared.memory.lane(self.lane);
        let clients = self.clients.client_memory.sum();
        let keys_alone =
            limit.is_some_and(|limit| controller::counts_keys_alone(&self.shared.memory, limit));
        let buffers = if keys_alone {
            0
        } else {
            clients.owned
                + self.clients.intake.forwarded()
                + self.cluster.regions.queued_bytes()
                + self.exchange.mailer.pooled_bytes()
        };
        let buffers = buffers.saturating_sub(if is_shared { 0 } else { moving });
        let memory = self.store.memory();
        let used = memory.total();
        line.publish_clients(clients.total());
        if limit.is_some() {
            line.publish_store(&memory, self.store.cold().reserved_bytes());
            line.publish_buffers(buffers);
            let (taken, account) = (thread_allocated(), self.shared.memory.account());
            self.metrics.stats.looks_awaited +=
                u64::from(self.budget.credit.charge(taken, account, line));
        }
        let budget = limit.map(|_| line.budget()).filter(|it| *it > 0);
        let policy = self.config.live.policy;
        let mut parts = budget.map(|it| split_budget(it, used, buffers, policy));
        if let Some(parts) =
            parts.as_mut().filter(|it| is_shared && clients.total() > it.clients / 2)
        {
            parts.clients =
                parts.clients.max(controller::room_for_clients(&self.shared.memory, self.lane));
        }
        if let Some((parts, budget)) = parts.as_mut().zip(budget)
            && self.shared.memory.account().standing() > Standing::Within
        {
            parts.clients = budget / CLIENTS_PART_ABOVE;
        }
        let mut bytes_max = self.limit_buffers(parts);
        self.budget.store_share = bytes_max;
        self.store.set_defragmenting(self.shared.memory.is_defragmenting());
        let mut wants_upkeep = false;
        if is_shared {
            if self.budget.limits_set.is_none_or(|limits| limits.policy != policy) {
                // What can be evicted depends on the policy.
                self.store.set_limits(Limits { bytes_max: None, entries_max: None, policy });
                self.budget.limits_set = None;
                self.budget.pacer.request_settling();
            }
            wants_upkeep = self.update_account(buffers + received, budget.is_some());
            if moving > 0 {
                self.budget.pacer.admit(moving);
            }
            bytes_max = bytes_max.map(|_| self.budget.pacer.store_bytes_max());
        } else {
            self.budget.pacer.stop(&mut self.store);
        }
        self.store.set_region_memory(limit.map(|bytes| bytes / self.shared.lines.len()));
        let limits = Limits { bytes_max, entries_max: None, policy };
        if self.budget.limits_set != Some(limits) {
            let before = self.budget.limits_set.replace(limits).and_then(|limits| limits.bytes_max);
            self.store.set_limits(limits);
            self.store.set_whole_limit(limit.map(|it| self.room_for_one_value(it)));
            wants_upkeep |=
                !is_shared && bytes_max.is_some_and(|it| before.is_none_or(|before| it < before));
        }
        self.publish_fullness(is_shared);
        wants_upkeep
    }

    /// Tells the other lanes whether this one refuses writes.
    #[inline]
    fn publish_fullness(&mut self, is_shared: bool) {
        let has_full_replica =
            self.cluster.stream.is_on() && !self.budget.pacer.refused().is_empty();
        let is_full = has_full_replica || self.is_full();
        if !is_full || !is_shared || has_full_replica {
            self.shared.memory.set_full(self.lane, is_full);
        } else if !self.shared.memory.lane(self.lane).is_full() {
            // Another lane may have just freed memory. It has then woken this one, which will check again.
            let ledger = self.shared.ledger.lock().unwrap_or_else(PoisonError::into_inner);
            let room = self.budget.pacer.outlook().demand.room;
            let has_room = has_gained_room(&ledger, self.budget.ledger_version, room);
            self.shared.memory.set_full(self.lane, !has_room);
        }
    }

    /// Returns the size limit of one value. A larger value would evict all other keys and then be evicted itself.
    /// During loading, the limit is `maxmemory`.
    fn room_for_one_value(&self, maxmemory: usize) -> usize {
        let budget = self.shared.memory.budget();
        if budget == 0 || self.shared.disk.is_loading() { maxmemory } else { budget }
    }

    /// Gives the buffers their parts of the budget, and returns that of the store.
    fn limit_buffers(&mut self, parts: Option<Parts>) -> Option<usize> {
        let budget = self.clients.client_memory.budget().limit();
        self.clients.intake.set_limit(parts.map_or(usize::MAX, |parts| parts.input.min(budget)));
        self.clients.intake.note_clients(self.shared.clients.load(Ordering::Relaxed), budget);
        self.clients.client_memory.set_limit(parts.map_or(usize::MAX, |parts| parts.clients));
        let tight = self.clients.intake.is_tight()
            || self.budget.credit.is_closed()
            || self.clients.is_crowded();
        self.config.limits.blob_reserve_bytes =
            if tight { BLOB_BYTES_MIN } else { BLOB_RESERVE_BYTES };
        parts.map(|parts| parts.store)
    }

    /// Enters this lane's memory in the node's ledger if either has changed enough, and wakes the other lanes if they
    /// have to act. True if the store should give free memory back.
    fn update_account(&mut self, buffers: usize, has_limit: bool) -> bool {
        let Self {
            config: LaneConfig { live, .. },
            clients: LaneClients { intake, .. },
            cluster: LaneCluster { nodes, .. },
            budget: LaneBudget { pacer, ledger_version, .. },
            shared,
            store,
            lane,
            ..
        } = self;
        let is_current = shared.ledger_version.load(Ordering::Acquire) == *ledger_version;
        if is_current && !pacer.needs_settling(store, buffers) {
            pacer.look(store);
            return false;
        }
        let pool = if has_limit { shared.memory.budget().min(NO_LIMIT) } else { NO_LIMIT };
        let pool = pool + handover_allowance(live, shared);
        let mut ledger = shared.ledger.lock().unwrap_or_else(PoisonError::into_inner);
        let (before, room_before) = (ledger.version(), ledger.outlook().demand.room);
        ledger.note_answered(lane.index(), intake.take_answered(), intake.forwarded());
        let supplies = nodes.iter().flat_map(|nodes| nodes.supplies());
        pacer.settle(store, &mut ledger, lane.index(), pool, buffers, supplies);
        *ledger_version = ledger.version();
        shared.ledger_version.store(*ledger_version, Ordering::Release);
        if has_gained_room(&ledger, before, room_before) {
            // A client may send its next write before the other lanes have woken and found that out themselves.
            shared.lanes_except(*lane).for_each(|other| shared.memory.set_full(other, false));
        }
        drop(ledger);
        if *ledger_version != before {
            shared.lanes_except(*lane).for_each(|other| shared.wake(other));
        }
        store.has_memory_to_return()
    }

    /// Moves the eviction hands as far as the nodes that hold this lane's keys ask, for one turn.
    #[inline]
    pub fn evict_at_pace(&mut self) {
        if self.budget.pacer.is_due(&self.store) {
            self.evict_some();
        }
    }

    fn evict_some(&mut self) {
        let (gone, begun) = (self.gone(), std::time::Instant::now());
        self.budget.pacer.work(&mut self.store, Budget { units: EVICTION_UNITS });
        self.note_upkeep(gone, begun.elapsed());
        self.notify_key_changes();
        if let Some(nodes) = &mut self.cluster.nodes {
            nodes.note_eviction();
        }
    }

    /// Whether a replica of the command's shard has no memory left, and nothing can be evicted for it.
    #[inline]
    pub fn lacks_replica_memory(&self, spec: &CommandSpec, args: Args<'_>) -> bool {
        let refused = self.budget.pacer.refused();
        let is_refused = |index: usize| refused.has(Shard::of(Slot::of(&args[index])));
        self.cluster.nodes.is_some()
            && !refused.is_empty()
            && (!self.cluster.is_spread || spec.keys_of(args).next().is_some_and(is_refused))
    }

    /// Makes room for a long value before it is stored, so that it is not evicted immediately. The value is still in
    /// the buffers of lane `from`.
    #[inline]
    pub fn claim_room(&mut self, from: LaneId, spec: &CommandSpec, args: Args<'_>) {
        if spec.flags.contains(Flags::IMPORTS) && self.store.cold().is_on() {
            self.budget.pacer.note_import();
        }
        if !args.blobs().is_empty() && spec.flags.contains(Flags::DENYOOM) {
            self.claim_room_for(from, args.blobs().iter().map(Bytes::len).sum());
        }
    }

    #[cold]
    fn claim_room_for(&mut self, from: LaneId, bytes: usize) {
        let limit =
            self.budget.limits_set.and_then(|limits| limits.bytes_max).unwrap_or(usize::MAX);
        if self.store.memory().total().saturating_add(bytes) <= limit {
            return;
        }
        if shares_memory(&self.cluster, &self.config.live, &self.shared) {
            // The lane that has forwarded the value counts it until the reply. Counted twice, it would evict keys.
            let received = if from != self.lane && from.index() < self.shared.lanes() {
                let mut ledger = self.shared.ledger.lock().unwrap_or_else(PoisonError::into_inner);
                ledger.hand_over(from.index(), bytes)
            } else {
                0
            };
            self.budget.pacer.request_settling();
            self.apply_budget_while(bytes, received);
        } else if bytes > limit / CLAIM_PART {
            controller::claim(&self.shared.memory, self.lane, from, bytes);
            self.apply_budget_while(bytes, 0);
        }
    }
}

/// Whether the ledger has changed since `version`, and now accepts writes and has more than `room`.
fn has_gained_room(ledger: &Ledger, version: u64, room: u64) -> bool {
    let demand = ledger.outlook().demand;
    ledger.version() != version && !demand.refuses_writes && demand.room > room
}

/// Under `evict-on-shutdown no`, a handover may use half of the margin, so that a full cache evicts nothing for its
/// buffers. The lanes add that themselves, because the next measurement would come too late.
fn handover_allowance(live: &LiveSettings, shared: &Shared) -> usize {
    let applies = !live.evicts_on_shutdown
        && shared.cluster_state.as_ref().is_some_and(SharedClusterState::may_be_in_handover);
    live.maxmemory.filter(|_| applies).map_or(0, |limit| Share::Margin.of(limit) / 2)
}

fn shares_memory(cluster: &LaneCluster, live: &LiveSettings, shared: &Shared) -> bool {
    match &cluster.nodes {
        // A lane that is loading has a table, but takes no part in eviction yet.
        Some(nodes) => nodes.replicas().is_some(),
        None => shared.lanes() > 1 && live.maxmemory.is_some(),
    }
}
