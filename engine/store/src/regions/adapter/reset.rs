//! This module resets a shard that has missed tombstones which another region has forgotten. A reset is replicated, so a
//! new primary finishes it. The shard neither sends nor merges until it has ended.

use ringlane_base::{Database, Shard};
use ringlane_entries::effects::regions::{Step, Subject};
use ringlane_entries::metadata::Stamp;

use crate::Key;
use crate::regions::comparison::Comparison;
use crate::regions::rule::{Rule, holds};
use crate::regions::slices::{Allowance, Sent};
use crate::regions::state::Reset;
use crate::regions::summaries::Page;
use crate::regions::vector::VersionVector;
use crate::store::Store;

impl Store {
    /// Takes over another region's `forgotten`. Upkeep then evicts the shard's keys of `invalidate` classes, and the
    /// other keys that travel up to the stamp `horizon`. It keeps those that the comparison has found in both regions.
    pub fn begin_reset(
        &mut self,
        comparison: Comparison,
        horizon: Stamp,
        forgotten: &VersionVector,
    ) {
        let shard = comparison.shard();
        let Some(slot) = shard.slots().next().filter(|_| self.owns_region_state(shard)) else {
            return;
        };
        let is_first = !self.is_resetting(shard);
        let horizon = self.reset_of(shard).map_or(horizon, |it| it.horizon.max(horizon));
        self.entries.raise_clock(horizon.max(forgotten.newest()));
        // A fill that is under way may have missed an invalidation too.
        self.void_leases_and_copies(Some(shard));
        let id = self.entries.next_stamp(slot);
        self.take_step(shard, Step::Reset { id, horizon });
        // The listing says nothing about the tombstones that an earlier reset stands for.
        if let Some(reset) = self.reset_mut(shard, id).filter(|_| is_first) {
            reset.comparison = comparison.into_reset(horizon);
        }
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

    fn reset_mut(&mut self, shard: Shard, id: Stamp) -> Option<&mut Reset> {
        self.regions.shard_mut(shard).reset.as_deref_mut().filter(|it| it.id == id)
    }

    /// A reset that can go on now.
    pub(super) fn next_reset(&self) -> Option<&Reset> {
        let shards = self.regions.resetting.iter().filter(|it| self.owns_region_state(*it));
        shards.filter_map(|it| self.reset_of(it)).find(|it| !it.comparison.is_blocked(self))
    }

    /// Goes on with the resets, and returns the units used. `work` does this too.
    pub fn work_on_resets(&mut self, budget: usize) -> usize {
        let mut allowance = Allowance { units: budget, ..Allowance::UNLIMITED };
        while !allowance.is_spent()
            && let Some((shard, id)) = self.next_reset().map(|it| (it.comparison.shard(), it.id))
            && let Some(reset) = self.reset_mut(shard, id)
        {
            let mut comparison = std::mem::replace(&mut reset.comparison, Comparison::new(shard));
            // An eviction may begin another reset.
            if comparison.evict(self, &mut allowance) == Sent::All {
                self.take_step(shard, Step::ResetEnded { id });
            } else if let Some(reset) = self.reset_mut(shard, id) {
                reset.comparison = comparison;
            }
        }
        budget - allowance.units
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

    /// Publishes a flush as a write with a summary in each shard.
    pub(crate) fn publish_flush(&mut self, database: Option<Database>) {
        if self.context().is_replaying || self.is_excerpt() || self.is_loading() {
            return;
        }
        if !self.has_regions() {
            return self.flush_unpublished(database);
        }
        for shard in self.regions.all() {
            let Some(slot) = shard.slots().next().filter(|_| self.owns_region_state(shard)) else {
                continue;
            };
            let dot = self.next_dot(slot);
            self.take_step(shard, Step::Flushed { database, stamp: dot.stamp });
            if self.summarizes() {
                self.keep_summary(shard, &Page::of_flush(database, dot));
                // A marker is never a recent write by itself, so this one only carries the dot.
                self.announce(Subject::Marker, &Key { slot, ..self.key(Database(0), b"") }, dot);
            } else {
                self.regions.recent.restart(shard, dot.stamp);
                self.take_step(shard, Step::Seen(dot));
                self.forget_up_to(shard, &self.seen(shard).clone());
            }
        }
    }
}
