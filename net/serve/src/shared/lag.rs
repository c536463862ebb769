//! This file tells all lanes of a node what the lanes with primaries know about their replicas.
//!
//! While the replicas of a shard lag, the node's clients are parked when they write to it. `nodes/delays.rs` does the same
//! for the clients of other nodes.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use ringlane_base::{LaneId, Millis, ShardSet};
use ringlane_cluster_core::lane::LAG_WAIT_MS_MAX;

/// How long writes run after a wait that has reached its limit.
const OPEN_MS: u64 = 10;

/// Every lane reads this in each turn, and it rarely changes.
#[derive(Default)]
#[repr(align(128))]
pub struct SharedLag {
    /// It rises after each change of `shards`.
    version: AtomicU64,
    has_only_outdated_replicas: AtomicBool,
    has_only_silent_replicas: AtomicBool,
    /// The lagging shards of each lane.
    shards: Mutex<BTreeMap<LaneId, ShardSet>>,
}

impl SharedLag {
    /// See `Replica::has_only_outdated_replicas`.
    pub fn has_only_outdated_replicas(&self) -> bool {
        self.has_only_outdated_replicas.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn set_only_outdated_replicas(&self, has_only_those: bool) {
        if has_only_those != self.has_only_outdated_replicas() {
            self.has_only_outdated_replicas.store(has_only_those, Ordering::Relaxed);
        }
    }

    /// See `Replicas::has_only_silent_replicas`. It is set only in the layout `single`.
    pub fn has_only_silent_replicas(&self) -> bool {
        self.has_only_silent_replicas.load(Ordering::Relaxed)
    }

    #[inline]
    pub fn set_only_silent_replicas(&self, has_only_those: bool) {
        if has_only_those != self.has_only_silent_replicas() {
            self.has_only_silent_replicas.store(has_only_those, Ordering::Relaxed);
        }
    }
}

/// What one lane knows, as of its last `exchange_lag`.
#[derive(Default)]
pub struct LaneLag {
    /// The lagging shards of this lane, and those of the whole node.
    own: ShardSet,
    all: ShardSet,
    is_lagging: bool,
    is_any_lagging: bool,
    version: u64,
    waits_since: Option<Millis>,
    /// When a wait last reached its limit.
    overdue_at: Option<Millis>,
}

impl LaneLag {
    /// Whether the replicas of some shards of this lane lag.
    #[inline]
    pub fn is_lagging(&self) -> bool {
        self.is_lagging
    }

    /// Whether the writes to `shards` wait.
    #[inline]
    pub fn do_writes_wait(&self) -> bool {
        self.waits_since.is_some()
    }

    /// The lagging shards of the whole node.
    pub fn shards(&self) -> &ShardSet {
        &self.all
    }

    /// Publishes the lagging shards of this lane, and returns the previous ones.
    pub fn publish(&mut self, lane: LaneId, shards: ShardSet, shared: &SharedLag) -> ShardSet {
        if shards != self.own {
            self.is_lagging = !shards.is_empty();
            shared.shards.lock().unwrap_or_else(PoisonError::into_inner).insert(lane, shards);
            shared.version.fetch_add(1, Ordering::AcqRel);
        }
        std::mem::replace(&mut self.own, shards)
    }

    /// Reads what all lanes have published, and returns whether the wait of any shard has ended.
    #[inline]
    pub fn follow(&mut self, shared: &SharedLag, now: Millis) -> bool {
        let version = shared.version.load(Ordering::Acquire);
        let has_shrunk =
            std::mem::replace(&mut self.version, version) != version && self.read_shards(shared);
        self.limit_wait(self.is_any_lagging, now) || has_shrunk
    }

    /// Returns whether any shard has ceased to lag.
    #[cold]
    fn read_shards(&mut self, shared: &SharedLag) -> bool {
        let lanes = shared.shards.lock().unwrap_or_else(PoisonError::into_inner);
        let all = lanes.values().fold(ShardSet::default(), |all, shards| all | *shards);
        self.is_any_lagging = !all.is_empty();
        !(std::mem::replace(&mut self.all, all) - all).is_empty()
    }

    /// Returns whether a wait has ended. A write to several shards could otherwise wait without end, as their lags overlap.
    #[inline]
    fn limit_wait(&mut self, lags: bool, now: Millis) -> bool {
        let Some(since) = self.waits_since else {
            let begins = lags && self.overdue_at.is_none_or(|at| now.since(at) >= OPEN_MS);
            self.waits_since = begins.then_some(now);
            return false;
        };
        if lags && now.since(since) < LAG_WAIT_MS_MAX {
            return false;
        }
        (self.waits_since, self.overdue_at) = (None, lags.then_some(now));
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_get_a_turn_although_some_lane_always_lags() {
        let mut lag = LaneLag::default();
        let mut runs = |ms| {
            lag.limit_wait(true, Millis(ms));
            !lag.do_writes_wait()
        };
        let open: Vec<u64> = (0..2 * LAG_WAIT_MS_MAX).filter(|ms| runs(*ms)).collect();
        assert_eq!(open, (LAG_WAIT_MS_MAX..LAG_WAIT_MS_MAX + OPEN_MS).collect::<Vec<_>>());
    }
}
