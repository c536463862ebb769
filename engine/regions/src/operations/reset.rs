//! This module resets a shard that has missed tombstones which another region has forgotten. A reset is replicated, so a
//! new primary finishes it. The shard neither sends nor merges until it has ended.

use ringlane_base::{Database, Shard};
use ringlane_entries::effects::regions::{Step, Subject};
use ringlane_entries::metadata::Stamp;
use ringlane_entries::{Entries, Key};

use crate::comparison::Comparison;
use crate::operations::replication::keep_summary;
use crate::rule::{Rule, holds};
use crate::slices::{Allowance, Sent};
use crate::state::Reset;
use crate::summaries::Page;
use crate::vector::VersionVector;
use crate::{Host, Regions};

impl Regions {
    #[inline]
    pub fn is_resetting(&self, shard: Shard) -> bool {
        self.resetting.has(shard)
    }

    fn reset_of(&self, shard: Shard) -> Option<&Reset> {
        self.shard(shard)?.reset.as_deref()
    }

    fn reset_mut(&mut self, shard: Shard, id: Stamp) -> Option<&mut Reset> {
        self.shard_mut(shard).reset.as_deref_mut().filter(|it| it.id == id)
    }

    /// Keeps a flush from deleting counters in other regions later. A server without a region that flushes everything
    /// also drops its vectors, so that it is filled again when it joins.
    fn flush_unpublished(&mut self, entries: &mut Entries, database: Option<Database>) {
        let step = match (database, entries.region()) {
            (None, None) => Step::Cleared,
            (Some(_), _) | (_, Some(_)) => Step::Flushed { database, stamp: entries.clock() },
        };
        for shard in self.all() {
            if self.is_used() && self.owns_region_state(entries, shard) {
                self.take_step(entries, shard, step);
            }
        }
    }
}

/// Takes over another region's `forgotten`. Upkeep then evicts the shard's keys of `invalidate` classes, and the
/// other keys that travel up to the stamp `horizon`. It keeps those that the comparison has found in both regions.
pub fn begin_reset(
    store: &mut impl Host,
    comparison: Comparison,
    horizon: Stamp,
    forgotten: &VersionVector,
) {
    let shard = comparison.shard();
    let Some(slot) =
        shard.slots().next().filter(|_| store.regions().owns_region_state(store, shard))
    else {
        return;
    };
    let is_first = !store.regions().is_resetting(shard);
    let horizon = store.regions().reset_of(shard).map_or(horizon, |it| it.horizon.max(horizon));
    store.entries_mut().raise_clock(horizon.max(forgotten.newest()));
    // A fill that is under way may have missed an invalidation too.
    store.void_leases_and_hot_copies(Some(shard));
    let id = store.entries_mut().next_stamp(slot);
    let (regions, entries) = store.parts();
    regions.take_step(entries, shard, Step::Reset { id, horizon });
    // The listing says nothing about the tombstones that an earlier reset stands for.
    if let Some(reset) = store.regions_mut().reset_mut(shard, id).filter(|_| is_first) {
        reset.comparison = comparison.into_reset(horizon);
    }
    for dot in forgotten.iter().filter(|_| holds(Rule::InheritForgotten)) {
        let (regions, entries) = store.parts();
        regions.take_step(entries, shard, Step::Forgotten(dot));
    }
    store.regions_mut().stats.resets += 1;
}

/// A reset that can go on now.
#[inline(never)]
pub(crate) fn next_reset(store: &impl Host) -> Option<&Reset> {
    let shards =
        store.regions().resetting.iter().filter(|it| store.regions().owns_region_state(store, *it));
    shards.filter_map(|it| store.regions().reset_of(it)).find(|it| !it.comparison.is_blocked(store))
}

/// Goes on with the resets, and returns the units used. `work` does this too.
pub fn work_on_resets(store: &mut impl Host, budget: usize) -> usize {
    let mut allowance = Allowance { units: budget, ..Allowance::UNLIMITED };
    while !allowance.is_spent()
        && let Some((shard, id)) = next_reset(store).map(|it| (it.comparison.shard(), it.id))
        && let Some(reset) = store.regions_mut().reset_mut(shard, id)
    {
        let mut comparison = std::mem::replace(&mut reset.comparison, Comparison::new(shard));
        // An eviction may begin another reset.
        if comparison.evict(store, &mut allowance) == Sent::All {
            let (regions, entries) = store.parts();
            regions.take_step(entries, shard, Step::ResetEnded { id });
        } else if let Some(reset) = store.regions_mut().reset_mut(shard, id) {
            reset.comparison = comparison;
        }
    }
    budget - allowance.units
}

/// Publishes a flush as a write with a summary in each shard.
#[inline(never)]
pub fn publish_flush(store: &mut impl Host, database: Option<Database>) {
    if store.context().is_replaying || store.is_scratch() || store.is_loading() {
        return;
    }
    if !store.has_regions() {
        return store.with_regions(|regions, entries| regions.flush_unpublished(entries, database));
    }
    for shard in store.regions().all() {
        let Some(slot) =
            shard.slots().next().filter(|_| store.regions().owns_region_state(store, shard))
        else {
            continue;
        };
        let dot = store.with_regions(|regions, entries| regions.next_dot(entries, slot));
        let (regions, entries) = store.parts();
        regions.take_step(entries, shard, Step::Flushed { database, stamp: dot.stamp });
        if store.regions().summarizes() {
            keep_summary(store, shard, &Page::of_flush(database, dot));
            // A marker is never a recent write by itself, so this one only carries the dot.
            let (regions, entries) = store.parts();
            regions.announce(
                entries,
                Subject::Marker,
                &Key { slot, ..entries.key(Database(0), b"") },
                dot,
            );
        } else {
            store.regions_mut().recent.restart(shard, dot.stamp);
            let (regions, entries) = store.parts();
            regions.take_step(entries, shard, Step::Seen(dot));
            regions.forget_up_to(entries, shard, &regions.seen(shard).clone());
        }
    }
}
