//! This file tells all lanes of a node what the lanes with primaries know about their replicas.
//!
//! While any lane `is_lagging`, the writes of the node's clients are parked, and that lane reads no requests of other
//! nodes, including their reads. The reads of the node's own clients go on.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use ringlane_base::Millis;
use ringlane_cluster_core::lane::LAG_WAIT_MS_MAX;

/// How long writes run after a wait that has reached its limit.
const OPEN_MS: u64 = 10;

/// Every lane reads this in each turn, and it rarely changes.
#[derive(Default)]
#[repr(align(128))]
pub struct SharedLag {
    lagging_lanes: AtomicUsize,
    has_only_outdated_replicas: AtomicBool,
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

    #[inline]
    pub fn is_any_lagging(&self) -> bool {
        self.lagging_lanes.load(Ordering::Acquire) > 0
    }
}

/// What one lane knows, as of its last `exchange_lag`.
#[derive(Default)]
pub struct LaneLag {
    is_lagging: bool,
    waits_since: Option<Millis>,
    /// When a wait last reached its limit.
    overdue_at: Option<Millis>,
}

impl LaneLag {
    /// Whether the replicas of this lane lag.
    #[inline]
    pub fn is_lagging(&self) -> bool {
        self.is_lagging
    }

    /// Whether those of any lane of the node do.
    #[inline]
    pub fn do_writes_wait(&self) -> bool {
        self.waits_since.is_some()
    }

    /// Publishes whether the replicas of this lane lag, and returns whether that has changed.
    #[inline]
    pub fn publish(&mut self, is_lagging: bool, shared: &SharedLag) -> bool {
        match (std::mem::replace(&mut self.is_lagging, is_lagging), is_lagging) {
            (false, true) => shared.lagging_lanes.fetch_add(1, Ordering::AcqRel),
            (true, false) => shared.lagging_lanes.fetch_sub(1, Ordering::AcqRel),
            (false, false) | (true, true) => return false,
        };
        true
    }

    /// Takes whether any lane lags, and returns whether a wait has ended. The waits of several lanes can overlap without
    /// end, so they are limited here too.
    #[inline]
    pub fn follow(&mut self, lags: bool, now: Millis) -> bool {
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
            lag.follow(true, Millis(ms));
            !lag.do_writes_wait()
        };
        let open: Vec<u64> = (0..2 * LAG_WAIT_MS_MAX).filter(|ms| runs(*ms)).collect();
        assert_eq!(open, (LAG_WAIT_MS_MAX..LAG_WAIT_MS_MAX + OPEN_MS).collect::<Vec<_>>());
    }
}
