//! Decides what follows when replicas lose cold values. Each loss needs a full sync. If the synced replicas lose values too,
//! the disk is not used for replicas for a while, so that it cannot cause one full sync after another.

use ringlane_base::{Millis, Shard, ShardSet};
use ringlane_store::Store;

/// How long a lane first spills no replicas after one has lost cold values again. The time doubles with each
/// suspension.
const SUSPENSION_MS_MIN: u64 = 60_000;
const SUSPENSION_MS_MAX: u64 = 64 * SUSPENSION_MS_MIN;

/// Earlier losses are forgotten when the disk has been in use for this long without another.
const FORGET_MS: u64 = 3_600_000;

#[derive(Default)]
pub struct Losses {
    /// The rows that have lost a value and still have that data, and those that have had a full sync since.
    damaged: ShardSet,
    replaced: ShardSet,
    /// The time of the last loss or the end of the suspension, whichever is later.
    quiet_since: Millis,
    suspension_ms: u64,
    is_suspended: bool,
}

impl Losses {
    /// Returns the rows that need a full sync. `row_of` gives the row that replicates a shard.
    #[inline]
    pub fn take(&mut self, store: &mut Store, row_of: fn(Shard) -> Shard) -> Option<ShardSet> {
        if !self.is_suspended && !store.cold().has_lost_shards() {
            return None;
        }
        let (mut rows, now) = (ShardSet::default(), store.now().steady);
        rows.extend(store.take_lost_shards().iter().map(row_of));
        self.is_suspended &= now < self.quiet_since;
        rows.iter().for_each(|row| self.note_loss(row, now));
        store.suspend_replica_spills(self.is_suspended);
        (!rows.is_empty()).then_some(rows)
    }

    /// Notes that a row's data has been dropped for a full sync.
    pub fn note_replaced(&mut self, row: Shard) {
        if self.damaged.has(row) {
            self.damaged.remove(row);
            self.replaced.insert(row);
        }
    }

    fn note_loss(&mut self, row: Shard, now: Millis) {
        if now.since(self.quiet_since) >= FORGET_MS {
            *self = Self::default();
        }
        self.damaged.insert(row);
        self.quiet_since = self.quiet_since.max(now);
        if self.replaced.has(row) && !self.is_suspended {
            self.suspension_ms =
                (2 * self.suspension_ms).clamp(SUSPENSION_MS_MIN, SUSPENSION_MS_MAX);
            (self.is_suspended, self.quiet_since) = (true, now.plus(self.suspension_ms));
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlane_cluster_core::layout::STREAM_ROW;

    use super::*;

    #[test]
    fn suspensions_grow_while_synced_replicas_lose_values_and_are_forgotten_later() {
        let mut losses = Losses::default();
        let minutes = [0, 0, 0, 0, 0, 0, 0, 0, 0, FORGET_MS, 0].map(|quiet_ms| {
            losses.is_suspended = false;
            let now = losses.quiet_since.plus(quiet_ms);
            losses.note_loss(STREAM_ROW, now);
            losses.note_loss(STREAM_ROW, now);
            losses.note_replaced(STREAM_ROW);
            losses.quiet_since.since(now) / 60_000
        });
        assert_eq!(minutes, [0, 1, 2, 4, 8, 16, 32, 64, 64, 0, 1]);
    }
}
