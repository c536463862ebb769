//! This module resets a shard that has missed tombstones which another region has forgotten. A reset is replicated, so a
//! new primary finishes it. The shard neither sends nor merges until it has ended.

use ringlane_base::{Database, Shard};

use super::orphans::COUNTER_UNITS;
use crate::Removal;
use crate::caching::class::RegionMode;
use crate::metadata::Stamp;
use crate::regions::format::Step;
use crate::regions::rule::{Rule, holds};
use crate::regions::slices::Scan;
use crate::regions::state::Reset;
use crate::regions::vector::VersionVector;
use crate::store::Store;
use crate::table::found::Found;

/// The units of evicting a key and leaving its tombstone.
const EVICTION_UNITS: usize = 4;

impl Store {
    /// Takes over another region's `forgotten`. Upkeep then evicts the shard's keys of `invalidate` classes, and the
    /// other keys that travel up to the stamp `horizon`.
    pub fn begin_reset(&mut self, shard: Shard, horizon: Stamp, forgotten: &VersionVector) {
        let Some(slot) = shard.slots().next().filter(|_| self.owns_region_state(shard)) else {
            return;
        };
        let horizon = self.reset_of(shard).map_or(horizon, |it| it.horizon.max(horizon));
        self.raise_clock(horizon.max(forgotten.newest()));
        // A fill that is under way may have missed an invalidation too.
        self.void_leases_and_copies(Some(shard));
        let id = self.next_stamp(slot);
        self.take_step(shard, Step::Reset { id, horizon });
        for dot in forgotten.iter().filter(|_| holds(Rule::InheritForgotten)) {
            self.take_step(shard, Step::Forgotten(dot));
        }
        self.regions.stats.resets += 1;
    }

    #[inline]
    pub fn is_resetting(&self, shard: Shard) -> bool {
        self.regions.resetting.has(shard)
    }

    fn reset_of(&self, shard: Shard) -> Option<&Reset> {
        self.regions.shard(shard)?.reset.as_deref()
    }

    /// A reset that can go on now.
    pub(super) fn next_reset(&self) -> Option<&Reset> {
        let shards = self.regions.resetting.iter().filter(|it| self.owns_region_state(*it));
        shards
            .filter_map(|it| self.reset_of(it))
            .find(|it| !self.is_blocked(&it.scan) && !self.waits_for_counters(&it.scan))
    }

    /// Goes on with the resets, and returns the units used. `work` does this too.
    pub fn work_on_resets(&mut self, budget: usize) -> usize {
        let mut used = 0;
        while used < budget
            && let Some(reset) = self.next_reset()
        {
            let (id, horizon, mut scan) = (reset.id, reset.horizon, reset.scan.clone());
            let shard = scan.shard;
            if let Some(place) = self.scanned_slot(&scan) {
                let (next, units) = self
                    .visit_segment(place, |store, found| used += store.reset_entry(found, horizon));
                scan.advance(next.filter(|it| it.0 == place.0).map(|it| it.1));
                used += units;
            } else if scan.keys.is_some() {
                scan.advance(None);
            } else if let Some(cursor) = scan.records {
                scan.records = self.reset_records(shard, cursor, horizon, &mut used);
            } else {
                self.take_step(shard, Step::ResetEnded { id });
            }
            if let Some(reset) =
                self.regions.shard_mut(shard).reset.as_mut().filter(|it| it.id == id)
            {
                reset.scan = scan;
            }
        }
        used
    }

    fn reset_entry(&mut self, found: Found, horizon: Stamp) -> usize {
        let entry = self.entry(found);
        let may_be_stale = match self.region_mode_of(entry) {
            RegionMode::Local | RegionMode::Sum => false,
            RegionMode::Invalidate => true,
            RegionMode::Copy => entry.dot().is_none_or(|dot| dot.stamp <= horizon),
        };
        if may_be_stale {
            self.take_found(found, Removal::Evicted);
        }
        usize::from(may_be_stale) * EVICTION_UNITS
    }

    /// Evicts the old cells of some counters. The cursor is as for `Records::scan`.
    fn reset_records(
        &mut self,
        shard: Shard,
        cursor: u64,
        horizon: Stamp,
        used: &mut usize,
    ) -> Option<u64> {
        let (keys, next) = self.live_counters(shard, cursor);
        *used += (1 + 2 * keys.len()) * COUNTER_UNITS;
        for key in keys {
            self.reset_counter(&key.as_key(), horizon);
        }
        next
    }

    /// Whether a reset has reached the counters of its shard, and the entry of one may be checked out.
    fn waits_for_counters(&self, scan: &Scan) -> bool {
        scan.keys.is_none()
            && self.has_counters(scan.shard)
            && scan.shard.slots().any(|slot| self.is_pinned(self.slot_index(slot)))
    }

    /// Keeps a flush from deleting counters in other regions later. A server without a region that flushes everything
    /// also drops its vectors, so that it is filled again when it joins.
    fn flush_unpublished(&mut self, database: Option<Database>) {
        let step = match (database, self.region()) {
            (None, None) => Step::Cleared,
            (Some(_), _) | (_, Some(_)) => Step::Flushed { database, stamp: self.clock() },
        };
        for shard in self.regions.all() {
            if self.regions.is_used() && self.owns_region_state(shard) {
                self.take_step(shard, step);
            }
        }
    }

    /// Publishes a flush as a write whose tombstones are forgotten at once, which resets every other region.
    pub(crate) fn publish_flush(&mut self, database: Option<Database>) {
        if self.is_replaying || self.is_excerpt() || self.loading.is_on() {
            return;
        }
        if !self.caching.has_regions() {
            return self.flush_unpublished(database);
        }
        for shard in self.regions.all() {
            let Some(slot) = shard.slots().next().filter(|_| self.owns_region_state(shard)) else {
                continue;
            };
            let dot = self.next_dot(slot);
            self.regions.recent.restart(shard, dot.stamp);
            self.take_step(shard, Step::Flushed { database, stamp: dot.stamp });
            self.take_step(shard, Step::Seen(dot));
            self.forget_up_to(shard, &self.seen(shard).clone());
        }
    }
}
