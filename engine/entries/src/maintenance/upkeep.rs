//! This module frees flushed data and compacts the slab, in bounded slices.

use std::sync::Arc;

use ringlane_values::memory::prefetch;
use ringlane_values::types::Collection;

use crate::cursor::Cursor;
use crate::eviction::weight_of;
use crate::maintenance::tidy::Parts;
use crate::memory::slab::{CellPlace, RELEASE_UNITS};
use crate::table::entry;
use crate::table::found::handle_at;
use crate::table::segment::TableMemory;
use crate::table::slot_table::SlotTable;
use crate::{Entries, Entry, Found};

/// The number of cells moved per batch while a page is emptied.
const CELLS_BATCH: usize = 32;
/// The slab is compacted when its fragmented free space exceeds both `SCATTERED_BYTES_MIN` and a fraction of its
/// resident bytes. The divisor is `SCATTERED_SHARE_FULL` near the memory limit, and `SCATTERED_SHARE_IDLE` otherwise.
const SCATTERED_SHARE_FULL: usize = 20;
const SCATTERED_SHARE_IDLE: usize = 8;
const SCATTERED_BYTES_MIN: usize = 1 << 20;
/// Replaces `SCATTERED_SHARE_FULL` in a store with cold values, which is thus compacted sooner. Freeing that much
/// memory at once by spilling would overrun the cold file's write buffers.
const SCATTERED_SHARE_COLD: usize = 128;
/// Freeing this many bytes outside the slab counts as one work unit.
pub const OUTSIDE_BYTES_UNIT: usize = 64 << 10;
/// The number of spare slot tables created per batch, and the work units that a batch costs.
const SPARE_BATCH: usize = 512;
const SPARE_UNITS: usize = 200;

impl Entries {
    /// Whether flushed or deleted data still takes memory.
    #[inline]
    pub fn has_garbage(&self) -> bool {
        self.upkeep.has_deferred_free() || self.upkeep.has_large() || self.databases.dead() > 0
    }

    /// Rebuilds the timer wheels, compacts the slab and releases free memory. Returns the work units used.
    pub fn work_on_tables(&mut self, budget: usize) -> usize {
        let mut used = 0;
        if used < budget {
            used += self.rebuild_wheels(budget - used);
        }
        if used < budget {
            used += self.gather(budget - used);
        }
        if used < budget {
            used += self.defrag_slice(budget - used);
        }
        if used < budget {
            let pages = (budget - used).div_ceil(RELEASE_UNITS);
            used += self.slab.release(self.pool_pages_max(), pages) * RELEASE_UNITS;
        }
        if used < budget && self.has_pages_ahead_to_return() {
            used += self.slab.release_ahead() * RELEASE_UNITS;
        }
        // Moving an entry updates its handle in its table, so wait until the entries that are in no table are freed.
        if used < budget && !self.upkeep.has_deferred_free() {
            let is_crowded = self.is_crowded();
            let Self { slots, first_slot, slab, hashing, upkeep, .. } = self;
            let parts = &mut Parts { slots, first_slot: *first_slot, slab, hashing };
            if !self.is_scratch && !self.is_loading {
                upkeep.tidy.begin_if_due(parts, self.now.steady, is_crowded);
            }
            used += upkeep.tidy.work(parts, budget - used);
        }
        while used < budget && self.has_spare_ghosts() {
            self.eviction.ghosts.shrink(self.eviction.queues().resident_entries());
            used += RELEASE_UNITS;
        }
        used
    }

    /// Frees discarded timers, large collections and detached entries, and calls `release` for each compressed or cold
    /// entry. Returns the work units used.
    pub fn free_garbage(&mut self, budget: usize, release: &mut dyn FnMut(Entry<'_>)) -> usize {
        let mut used = 0;
        while used < budget && self.wheels.has_trash() {
            used += self.wheels.free_trash(8).max(1);
        }
        while used < budget && !self.upkeep.large.is_empty() {
            used += self.drain_large(budget - used);
        }
        while used < budget && self.upkeep.has_deferred_free() {
            used += self.free_deferred(release);
        }
        used
    }

    /// Whether upkeep has work that can run now, without waiting for a timer.
    pub fn has_own_backlog(&self) -> bool {
        self.has_garbage()
            || (!self.upkeep.due_fields.is_empty() && !self.holds_keys())
            || self.upkeep.wheel_rebuild.is_some()
            || !self.upkeep.unscheduled.is_empty()
            || self.wheels.has_trash()
            || self.upkeep.leaving.is_some()
            || self.upkeep.tidy.is_running()
            || self.defrag_is_due()
            || self.slab.pool_pages() > self.pool_pages_max()
            || self.has_spare_ghosts()
    }

    /// Whether background eviction has found no victim, and nothing has changed since.
    pub fn is_eviction_stuck(&self) -> bool {
        self.upkeep.stuck
    }

    pub fn set_eviction_stuck(&mut self, is_stuck: bool) {
        self.upkeep.stuck = is_stuck;
    }

    /// Whether entries that are in no table wait to be freed.
    #[inline]
    pub fn has_detached(&self) -> bool {
        self.upkeep.has_deferred_free()
    }

    /// Frees a collection that no longer belongs to a key, in slices if it is large.
    #[inline]
    pub fn defer_free_large(&mut self, large: Arc<Collection>) {
        self.upkeep.defer_free_large(large);
    }

    /// Returns the bytes of the large collections that wait to be freed.
    pub fn deferred_large_bytes(&self) -> usize {
        self.upkeep.large_bytes
    }

    /// Returns the number of empty slot tables prepared for the next FLUSHALL.
    #[inline]
    pub fn spare_slot_count(&self) -> usize {
        self.upkeep.spare.len()
    }

    /// Returns the position of the scan for entries of flushed databases.
    pub fn sweep_place(&mut self) -> &mut (usize, Cursor) {
        &mut self.upkeep.sweep
    }

    /// Whether the table of recently evicted keys is oversized, because many entries have been deleted.
    fn has_spare_ghosts(&self) -> bool {
        self.eviction.ghosts.has_spare(self.eviction.queues().resident_entries())
    }

    /// Prepares a batch of empty slot tables for the next FLUSHALL. Returns the work units used.
    pub fn spare_slots(&mut self) -> usize {
        let (all, memory) = (self.slots.len(), TableMemory::new(&self.slab));
        let spare = &mut self.upkeep.spare;
        spare.reserve_exact(all - spare.len());
        let more = SPARE_BATCH.min(all - spare.len());
        spare.extend((0..more).map(|_| SlotTable::new(&memory)));
        SPARE_UNITS
    }

    /// Frees part of a queued large collection. Returns the work units used.
    fn drain_large(&mut self, budget: usize) -> usize {
        let Some(large) = self.upkeep.large.last_mut() else { return 0 };
        let mut units = budget.min(u32::MAX as usize) as u32;
        let before = units;
        let held = large.bytes();
        let done = match Arc::get_mut(large) {
            Some(large) => large.free_some(&mut units),
            // The collection is still shared, and its last holder drops it.
            None => true,
        };
        let left = if done { 0 } else { large.bytes() };
        if done {
            self.upkeep.large.pop();
        }
        self.upkeep.large_bytes -= held - left;
        (before - units) as usize + 1
    }

    /// Frees one detached segment, or splits the next detached slot into its segments. Returns the work units used.
    fn free_deferred(&mut self, release: &mut dyn FnMut(Entry<'_>)) -> usize {
        let Some(mut segment) = self.upkeep.segments.pop() else {
            let Some(slots) = self.upkeep.deferred_free.last_mut() else { return 0 };
            match slots.pop() {
                Some(slot) => self.upkeep.segments = slot.into_segments(),
                None => drop(self.upkeep.deferred_free.pop()),
            }
            return 1;
        };
        segment.prefetch_all(&self.slab);
        let mut used = 1;
        for handle in segment.table.drain() {
            let entry = Entry::of(&self.slab, &handle);
            self.tags.count_entry(entry, -1, || -(weight_of(entry) as isize));
            let charged = entry.charged();
            self.outside_bytes -= charged;
            used += 1 + charged / OUTSIDE_BYTES_UNIT;
            if entry.header().is_encoded() {
                release(entry);
            }
            self.free(handle);
        }
        used
    }

    /// Whether the slab is fragmented enough to be worth compacting.
    pub fn free_space_is_due(&self, full: bool, has_cold_values: bool) -> bool {
        let share = if full { SCATTERED_SHARE_FULL } else { SCATTERED_SHARE_IDLE };
        let scattered = self.slab.scattered_bytes();
        if full && has_cold_values {
            let bytes_min = self.slab.resident_bytes() / SCATTERED_SHARE_COLD;
            return scattered > bytes_min && self.slab.gatherable_bytes() > bytes_min;
        }
        scattered > self.slab.resident_bytes() / share && scattered > SCATTERED_BYTES_MIN
    }

    fn gather(&mut self, budget: usize) -> usize {
        let mut used = 0;
        while used < budget
            && (self.upkeep.leaving.is_some()
                || self.free_space_is_due(false, false)
                || self.has_pages_to_gather())
        {
            let moved = self.compact(budget - used);
            if moved == 0 {
                break;
            }
            used += moved;
        }
        used
    }

    /// Moves entries out of the emptiest page. Returns the work units used, or 0 if no page is worth emptying.
    pub fn compact(&mut self, budget: usize) -> usize {
        // Moving an entry updates its handle in its table, so wait until the entries that are in no table are freed.
        if self.upkeep.has_deferred_free() {
            return 0;
        }
        let Some((page, from)) =
            self.upkeep.leaving.or_else(|| self.slab.emptiest().map(|page| (page, 0)))
        else {
            return 0;
        };
        let mut used = 10;
        let mut from = from;
        let mut places = [CellPlace::NONE; CELLS_BATCH];
        loop {
            let (count, next) = self.slab.live_cells(page, from, &mut places);
            if count == 0 {
                // Every entry that could be moved has left the page.
                self.slab.stay(page);
                self.upkeep.leaving = None;
                return used;
            }
            self.move_cells(&places[..count]);
            from = next;
            used += count * 2;
            if used >= budget {
                self.upkeep.leaving = (!self.slab.has_left(page)).then_some((page, from));
                return used;
            }
        }
    }

    fn move_cells(&mut self, places: &[CellPlace]) {
        for place in places {
            // SAFETY: `live_cells` has just returned this cell, and nothing has been freed since.
            prefetch(unsafe { self.slab.place_pointer(*place) }.as_ptr());
        }
        for place in places {
            // SAFETY: the cell is still live, because moving an entry frees only that entry's cell.
            let entry = unsafe { Entry::at(&self.slab, *place) };
            let (physical, bytes) = (entry.header().physical(), entry.key());
            let slot = self.slot_index(ringlane_base::Slot::of(bytes));
            let hash = self.hashing.of_entry(entry);
            let table = &self.slots[slot];
            let (segment_id, hash) =
                table.segment_id(hash, || self.hashing.hardened(physical, bytes));
            let is_it = |handle: &crate::memory::slab::Handle| handle.is_at(*place);
            let bucket = table.segment(segment_id).table.find_bucket_index(hash, is_it);
            let bucket = bucket.expect("every entry is in its table");
            let handle = handle_at(&mut self.slots, Found::new(slot, segment_id, bucket));
            if entry::relocate(&self.slab, handle) {
                self.stats.relocated += 1;
            }
        }
    }

    /// Gives up emptying a page.
    pub(crate) fn cancel_compaction(&mut self) {
        if let Some((page, _)) = self.upkeep.leaving.take() {
            self.slab.stay(page);
        }
    }

    /// Frees all entries when the store is dropped.
    pub(crate) fn free_everything(&mut self) {
        let slots = std::mem::take(&mut self.slots);
        self.upkeep.defer_free_slots(slots);
        self.upkeep.large.clear();
        while self.upkeep.has_deferred_free() {
            self.free_deferred(&mut |_| {});
            self.upkeep.large.clear();
        }
        self.upkeep.large_bytes = 0;
    }
}
