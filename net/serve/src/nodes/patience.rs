//! This file decides how long work waits for a shard that has no owner. It applies the setting `primary-timeout`, and ends
//! all waiting for a shard that has been down for longer than a failover takes.

use ringlane_base::{LaneId, Millis, Owners, SHARD_COUNT, Shard, ShardSet};
use ringlane_cluster_core::settings::FailureTimeout;

/// How long work is held before its client gets CLUSTERDOWN. redis-py gives up after 5 seconds and sends it again.
pub const HELD_MS_MAX: u64 = 4500;

/// After this long without a primary, no failover is to be expected. The longest ones include two Raft elections.
pub const DOWN_MS_MAX: u64 = 8000;

/// However short `primary-timeout` is, a planned handover gets the first time, and a silent peer the second.
const HANDOVER_MS_MIN: u64 = 200;
const SILENT_MS_MIN: u64 = 150;

#[derive(Default)]
pub struct Patience {
    /// The setting `primary-timeout`.
    timeout_ms: Option<u64>,
    ownerless: ShardSet,
    /// Since when each of those has had no owner. It is empty until the node has had a lease.
    since: Vec<Millis>,
}

impl Patience {
    pub fn set_timeout(&mut self, ms: Option<u64>) {
        self.timeout_ms = ms;
    }

    /// Takes new owners. `has_failed` says whether a shard's primary is known to be unreachable.
    pub fn follow(
        &mut self,
        owners: &Owners,
        has_lease: bool,
        has_failed: impl Fn(Shard) -> bool,
        now: Millis,
    ) {
        if self.since.is_empty() && !has_lease {
            return;
        }
        self.since.resize(SHARD_COUNT, now);
        let ownerless: ShardSet =
            Shard::all().filter(|it| owners.lane_of_shard(*it) == LaneId::NOBODY).collect();
        for shard in (ownerless - std::mem::replace(&mut self.ownerless, ownerless)).iter() {
            // A failure is no handover, so it counts as one that has lasted too long.
            let head_start_ms = if has_failed(shard) { HANDOVER_MS_MIN } else { 0 };
            self.since[shard.index()] = Millis(now.0.saturating_sub(head_start_ms));
        }
    }

    /// For how long a shard has had no owner. Without a shard, this is the longest time of all.
    pub fn down_ms(&self, shard: Option<Shard>, now: Millis) -> u64 {
        let of = |shard: Shard| {
            if self.ownerless.has(shard) { now.since(self.since[shard.index()]) } else { 0 }
        };
        shard.map_or_else(|| self.ownerless.iter().map(of).max().unwrap_or(0), of)
    }

    /// How long work may wait in all, if its primary has been missing for `down_ms`.
    pub fn wait_ms_max(&self, down_ms: u64, timeout: FailureTimeout) -> u64 {
        let has_failed_for_good =
            down_ms >= timeout.stretch(DOWN_MS_MAX).max(self.timeout_ms.unwrap_or(0));
        match self.timeout_ms {
            _ if has_failed_for_good && !self.since.is_empty() => 0,
            Some(ms) if down_ms < HANDOVER_MS_MIN => ms.max(HANDOVER_MS_MIN),
            Some(ms) => ms,
            None => timeout.stretch(HELD_MS_MAX),
        }
    }

    /// The silence after which a peer is given up, if `primary-timeout` is set.
    pub fn silent_ms_max(&self) -> Option<u64> {
        self.timeout_ms.map(|ms| ms.max(SILENT_MS_MIN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_wait_follows_the_setting_and_ends_after_a_long_outage() {
        for (timeout_ms, has_lease, has_failed, after_ms, expected) in [
            (None, true, false, DOWN_MS_MAX - 1, HELD_MS_MAX),
            (None, true, false, DOWN_MS_MAX, 0),
            (None, false, false, DOWN_MS_MAX, HELD_MS_MAX),
            (Some(0), true, false, HANDOVER_MS_MIN - 1, HANDOVER_MS_MIN),
            (Some(0), true, false, HANDOVER_MS_MIN, 0),
            (Some(0), true, true, 0, 0),
            (Some(20_000), true, false, 19_999, 20_000),
            (Some(20_000), true, false, 20_000, 0),
        ] {
            let mut patience = Patience::default();
            patience.set_timeout(timeout_ms);
            patience.follow(
                &Owners::from_fn(|_| LaneId::NOBODY),
                has_lease,
                |_| has_failed,
                Millis(1000),
            );
            let down_ms = patience.down_ms(Shard::new(7), Millis(1000 + after_ms));
            assert_eq!(
                patience.wait_ms_max(down_ms, FailureTimeout::DEFAULT),
                expected,
                "{timeout_ms:?} {after_ms}"
            );
        }
    }
}
