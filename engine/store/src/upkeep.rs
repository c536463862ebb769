//! This module divides a slice of upkeep among expiry, the features, eviction ahead of need and the entries, and adds up
//! their memory.

use ringlane_base::Clock;
use ringlane_caching as caching;
use ringlane_cold as cold;
use ringlane_cold::VictimFate;
use ringlane_entries::Found;
use ringlane_entries::cursor::Cursor;
use ringlane_entries::expiry::wheel::Item;
use ringlane_entries::maintenance::upkeep::OUTSIDE_BYTES_UNIT;
use ringlane_regions as regions;

use crate::evict::{RESERVE_BYTES_MAX, RESERVE_SHARE};
use crate::reshape::count_references;
use crate::store::Store;
use crate::{Budget, Limits, Memory, Removal, Work};

/// Items of the wheel that are handled together, so that their misses overlap.
const ITEMS_BATCH: usize = 32;

/// A store with this many entries keeps a spare array of empty slots for FLUSHALL, because creating one on demand would
/// stall the lane for most of a millisecond. It takes a megabyte, where the entries take sixty.
pub(crate) const SPARE_FROM_ENTRIES: usize = if cfg!(test) { 15_000 } else { 1 << 20 };

impl Store {
    /// Sets the limits and the policy. What is too much goes as writes and upkeep find it.
    pub fn set_limits(&mut self, limits: Limits) {
        if limits.policy != self.limits().policy && !self.is_empty() {
            self.cold.reconsider(0..self.slot_count());
        }
        self.entries.change_limits(limits);
    }

    /// The overhead in bytes: slot array, directories, slab metadata, tags, tombstones, dictionaries, the buffers of the
    /// cold file, wheels and ghosts.
    #[inline(always)]
    pub(crate) fn fixed_bytes(&self) -> usize {
        self.overhead_bytes() + self.feature_bytes() + self.regions.bytes()
    }

    #[inline]
    fn feature_bytes(&self) -> usize {
        size_of::<Self>() + self.compression.bytes() + self.cold.bytes()
    }

    /// Frees the buffers that a busy store keeps for its next writes.
    pub fn return_buffers(&mut self) {
        self.entries.return_group_buffers();
        self.compression.return_memory();
    }

    /// Gives back all memory of a scratch store that is empty.
    pub fn return_all_memory(&mut self) {
        while self.work(Budget { units: u32::MAX }).more {}
        self.entries.release_unused();
    }

    /// The memory account.
    pub fn memory(&self) -> Memory {
        let own = self.own_memory();
        Memory {
            blobs: own.blobs + self.regions.bytes(),
            fixed: own.fixed + self.feature_bytes(),
            ..own
        }
    }

    /// Whether `work` has free memory to give back, which others that share the limit need.
    pub fn has_memory_to_return(&self) -> bool {
        self.has_pages_to_gather()
            || self.slab().pool_pages() > self.pool_pages_max()
            || self.has_pages_ahead_to_return()
            || self.has_flushed()
    }

    /// The milliseconds until `work` has something to do, or 0 if it has now. This considers only timers, and assumes
    /// that the wall clock is not set.
    pub fn next_due_ms(&self) -> Option<u64> {
        if self.has_backlog() {
            return Some(0);
        }
        self.wheels().next_due_ms(self.now()).filter(|_| !self.holds_keys())
    }

    /// Whether there is upkeep that does not wait for a time.
    fn has_backlog(&self) -> bool {
        self.has_own_backlog()
            || (self.reserve_is_low() && !self.is_eviction_stuck())
            || regions::has_region_work(self)
            || self.cold.has_cold_work(&self.entries)
            || self.is_spill_backlog_due()
            || ((self.caching.has_caching_work(&self.entries) || self.has_marking_work())
                && !self.is_loading())
            || self.lacks_spare_slots()
    }

    fn lacks_spare_slots(&self) -> bool {
        self.database_table().entries() >= SPARE_FROM_ENTRIES
            && self.spare_slot_count() < self.slot_count()
    }

    /// Does what is due: expiries first, then flushed data, eviction ahead of need, gathering and
    /// giving back of memory. Stops when the budget is used.
    pub fn work(&mut self, budget: Budget) -> Work {
        self.work_on(&Clock::ALL, budget)
    }

    /// Like `work`, but begins no further expiry. Commands still find that due keys have expired.
    pub fn work_without_expiry(&mut self, budget: Budget) -> Work {
        self.work_on(&[], budget)
    }

    /// Only the timers of `clocks` fire.
    fn work_on(&mut self, clocks: &[Clock], budget: Budget) -> Work {
        let budget = budget.units as usize;
        let mut used = if self.holds_keys() { 0 } else { self.expire_due(clocks, budget) };
        if used < budget && !self.is_loading() {
            used += self.caching.work_on_caching(&mut self.entries, budget - used);
            used += self.mark_some(budget.saturating_sub(used));
        }
        if used < budget && regions::has_region_work(self) {
            used += regions::work_on_regions(self, budget - used);
        }
        if used < budget {
            used += self.drain(budget - used);
        }
        if used < budget && self.cold.has_cold_work(&self.entries) {
            used += cold::work_on_cold(self, budget - used);
        }
        if used < budget && self.is_spill_backlog_due() {
            used += self.work_on_spill_backlog(budget - used);
        }
        if used < budget {
            used += self.evict_ahead(budget - used);
        }
        used += self.entries.work_on_tables(budget.saturating_sub(used));
        if used < budget && self.lacks_spare_slots() {
            used += self.entries.spare_slots();
        }
        let more = (self.wheels().has_pending() && !self.holds_keys() && !clocks.is_empty())
            || self.has_backlog()
            || used >= budget;
        Work { more, used: used as u32 }
    }

    /// Handles the wheels' due items: removes what is due, schedules the rest again.
    fn expire_due(&mut self, clocks: &[Clock], budget: usize) -> usize {
        let mut used = 0;
        let mut items = [Item::none(); ITEMS_BATCH];
        for &clock in clocks {
            while used < budget {
                let count = self.entries.pop_due(clock, &mut items);
                if count == 0 {
                    break;
                }

                for item in &items[..count] {
                    used += self.expire_item(clock, *item);
                }
            }
        }
        while used < budget
            && let Some((clock, item)) = self.entries.pop_due_fields()
        {
            used += match self.find_item(clock, item) {
                Some((found, at)) if self.is_pinned(found.slot()) => {
                    self.entries.reschedule(at, item);
                    1
                }
                Some((found, _)) => self.expire_fields(found, clock, item),
                None => 1,
            };
        }
        used
    }

    /// Removes the item's entry if it has expired, and otherwise schedules it again. A hash with expired fields is left
    /// to a separate step. Returns the units used.
    fn expire_item(&mut self, clock: Clock, item: Item) -> usize {
        let Some((found, at)) = self.find_item(clock, item) else { return 1 };
        if !at.is_due(self.now()) || self.is_pinned(found.slot()) {
            self.entries.reschedule(at, item);
            return 1;
        }
        if self.entry(found).is_due(self.now()) {
            let outside = self.entry(found).charged();
            self.remove_found(found, Removal::Expired);
            return outside / OUTSIDE_BYTES_UNIT + 1;
        }
        self.entries.push_due_fields(clock, item);
        1
    }

    /// Frees what was flushed or invalidated.
    pub(crate) fn drain(&mut self, budget: usize) -> usize {
        let mut used = self.entries.free_garbage(budget, &mut |entry| {
            count_references(&mut self.cold, &mut self.compression, entry, -1);
        });
        while used < budget && self.database_table().dead() > 0 {
            used += self.sweep_segment();
        }
        while used < budget && self.caching.is_sweeping() && !self.context().is_replaying {
            used += caching::sweep_invalidated(self);
        }
        used
    }

    /// Visits the segment at a walker's place and moves the place to the next one; None for a new
    /// round. The visitor may take entries out, but not change the layout.
    pub(crate) fn visit_segment(
        &mut self,
        (slot, mut cursor): (usize, Cursor),
        mut visit: impl FnMut(&mut Self, Found),
    ) -> (Option<(usize, Cursor)>, usize) {
        let mut visited = 0;
        while let Some(found) = self.pass_entry(slot, &mut cursor) {
            visit(self, found);
            visited += 1;
        }
        let (next, units) = self.entries.leave_segment(slot, cursor);
        (next, units + visited)
    }

    /// Takes the entries of flushed databases out of one segment.
    fn sweep_segment(&mut self) -> usize {
        let place = *self.entries.sweep_place();
        let (next, used) = self.visit_segment(place, |store, found| {
            let physical = store.entry(found).header().physical();
            if store.database_table().logical(physical).is_none() {
                store.take_found(found, Removal::Deleted);
            }
        });
        *self.entries.sweep_place() = next.unwrap_or_default();
        used
    }

    /// Whether the reserve for writes is nearly used up; then it is restored to three quarters, not
    /// to its full size, so that a store at its limit is not evicting for it all the time.
    fn reserve_is_low(&self) -> bool {
        // A store that shares its limit evicts ahead of need at the common pace instead.
        let Some(max) = self.limits().bytes_max.filter(|_| self.shared_limit().is_none()) else {
            return false;
        };
        let reserve = (max / RESERVE_SHARE).min(RESERVE_BYTES_MAX);
        let wanted = if self.is_restoring_reserve { reserve / 4 * 3 } else { reserve / 4 };
        // What is free or about to be is as good as evicted.
        let freed = self.slab().pool_bytes() + self.deferred_large_bytes();
        self.used_bytes() - freed > max - wanted
    }

    /// Evicts and gathers until there is room for the next writes.
    fn evict_ahead(&mut self, budget: usize) -> usize {
        self.cold.take_spill_units();
        let mut used = 0;
        while used < budget && self.reserve_is_low() {
            self.is_restoring_reserve = true;
            let moved = if self.free_space_is_due(true, self.cold.has_values()) {
                self.entries.compact(budget - used)
            } else {
                0
            };
            used += moved;
            if moved == 0 {
                if self.free_next_victim(false) != VictimFate::Freed {
                    // Nothing may go. Until something comes there is nothing to do.
                    self.entries.set_eviction_stuck(true);
                    break;
                }
                used += 2 + self.cold.take_spill_units();
            }
        }
        if used < budget {
            self.is_restoring_reserve = false;
        }
        used
    }
}
