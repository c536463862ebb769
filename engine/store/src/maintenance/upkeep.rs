//! This module does upkeep in bounded slices. It removes expired keys, frees flushed data, evicts ahead of need and
//! compacts the slab.

use std::sync::Arc;

use ringlane_base::Clock;
use ringlane_values::memory::prefetch;

use crate::cold::status::Relief;
use crate::eviction::victims::{RESERVE_BYTES_MAX, RESERVE_SHARE};
use crate::eviction::weight_of;
use crate::expiry::soonest;
use crate::expiry::wheel::Item;
use crate::maintenance::tidy::Parts;
use crate::memory::classes::PAGE_BYTES;
use crate::memory::slab::{CellPlace, RELEASE_UNITS};
use crate::store::Store;
use crate::table::entry::{self, Entry};
use crate::table::found::{Found, handle_at};
use crate::table::segment::TableMemory;
use crate::table::slot_table::{Piece, Position, SlotTable};
use crate::{Arena, Budget, Limits, Memory, Removal, Work};

/// Items of the wheel that are handled together, so that their misses overlap.
const ITEMS_BATCH: usize = 32;

/// Cells of a leaving page that are handled together.
const CELLS_BATCH: usize = 32;

/// The wheels are rebuilt when they hold more than twice as many items as there are keys with an expiry, plus this
/// many.
const STALE_ITEMS_MIN: usize = 4096;

/// Free space scattered over pages is gathered when it passes this part of what is resident, and
/// this many bytes: near the limit, and far from it.
const SCATTERED_SHARE_FULL: usize = 20;
const SCATTERED_SHARE_IDLE: usize = 8;
const SCATTERED_BYTES_MIN: usize = 1 << 20;
/// With cold values it is gathered sooner, because spilling as much at once would overrun the write buffers.
const SCATTERED_SHARE_COLD: usize = 128;

/// Free pages that stay backed for the next writes.
const POOL_PAGES: usize = 16;

/// Units that freeing so many bytes outside counts for.
const OUTSIDE_BYTES_UNIT: usize = 64 << 10;

/// A store with this many entries keeps a spare array of empty slots for FLUSHALL, because creating one on demand would
/// stall the lane for most of a millisecond. It takes a megabyte, where the entries take sixty.
pub(crate) const SPARE_FROM_ENTRIES: usize = if cfg!(test) { 15_000 } else { 1 << 20 };

/// Empty slots that are made together, and the units that they count for.
const SPARE_BATCH: usize = 512;
const SPARE_UNITS: usize = 200;

impl Store {
    /// Sets the limits and the policy. What is too much goes as writes and upkeep find it.
    pub fn set_limits(&mut self, limits: Limits) {
        if limits.policy != self.limits.policy && !self.is_empty() {
            self.cold.reconsider(0..self.slots.len());
        }
        self.limits = limits;
        self.upkeep.stuck = false;
        self.eviction.policy = limits.policy;
        self.eviction.by_entries = limits.bytes_max.is_none();
        if limits.policy != crate::Policy::Adaptive {
            self.eviction.ghosts.clear();
        }
    }

    /// Sets the limit that this store shares with others; `Limits::bytes_max` is its share. A write that fits the whole
    /// limit is accepted once nothing else is left to evict here. With None, or under `noeviction`, only the share
    /// counts. Call it after `set_limits`.
    pub fn set_whole_limit(&mut self, bytes: Option<usize>) {
        self.whole_max = bytes.filter(|_| self.limits.policy != crate::Policy::NoEviction);
    }

    /// Sets whether writes may exceed the limit when nothing can be evicted, because they belong to a script or
    /// transaction that must run to its end.
    pub fn set_passes_limit(&mut self, passes: bool) {
        self.context.passes_limit = passes;
    }

    /// The value last given to `set_passes_limit`.
    pub fn passes_limit(&self) -> bool {
        self.context.passes_limit
    }

    /// Sets whether the current command has been admitted as a whole, so that neither the limit nor a class may refuse
    /// one of its writes. Unlike `set_passes_limit`, this does not postpone eviction.
    #[inline]
    pub fn set_admitted(&mut self, is_admitted: bool) {
        self.context.is_admitted = is_admitted;
    }

    /// The value last given to `set_admitted`.
    #[inline]
    pub fn is_admitted(&self) -> bool {
        self.context.is_admitted
    }

    /// The overhead in bytes: slot array, directories, slab metadata, tags, tombstones, dictionaries, the buffers of the
    /// cold file, wheels and ghosts.
    #[inline]
    pub(crate) fn fixed_bytes(&self) -> usize {
        (self.slots.len() + self.upkeep.spare.capacity()) * size_of::<SlotTable>()
            // A store with a limit of its own has few slots that it will not use, and keeps room for them.
            - self.sharing.map_or(0, |_| self.upkeep.tidy.released_bytes())
            + size_of::<Self>()
            + self.wide_bytes
            + self.caching.bytes()
            + self.regions.bytes()
            + self.compression.bytes()
            + self.cold.bytes()
            + self.slab.metadata_bytes()
            + self.wheels.bytes()
            + self.eviction.ghosts.bytes()
    }

    /// The arena, if the helper thread should pre-fault more pages and has not been asked yet.
    #[inline]
    pub fn take_short_arena(&mut self) -> Option<Arc<Arena>> {
        self.slab.take_short().filter(|_| !self.is_crowded())
    }

    /// Whether the store shares a limit that has nearly been reached.
    fn is_crowded(&self) -> bool {
        self.sharing.is_some_and(|sharing| sharing.free_bytes_max < usize::MAX)
    }

    /// Frees the buffers that a busy store keeps for its next writes.
    pub fn return_buffers(&mut self) {
        self.groups.return_memory();
        self.compression.return_memory();
    }

    /// Gives back all memory of a scratch store that is empty.
    pub fn return_all_memory(&mut self) {
        while self.work(Budget { units: u32::MAX }).more {}
        self.upkeep.tidy.release_slots(&mut self.slots, |slot| slot.len() == 0);
        self.slab.release(0, usize::MAX);
    }

    /// The memory account.
    pub fn memory(&self) -> Memory {
        let ghosts = self.eviction.ghosts.bytes();
        let wheel = self.wheels.bytes();
        let records = self.caching.bytes() + self.regions.bytes();
        Memory {
            slab_resident: self.slab.resident_bytes(),
            slab_ahead: self.slab.ahead_bytes(),
            slab_live: self.slab.live_bytes(),
            tables: self.slab.table_bytes(),
            blobs: self.slab.large_bytes() + self.outside_bytes + self.upkeep.large_bytes + records,
            ghosts,
            wheel,
            fixed: self.fixed_bytes() - ghosts - wheel - records,
        }
    }

    /// The bytes that can be given back without eviction.
    pub(crate) fn reclaimable_bytes(&self) -> usize {
        let returns_ahead = self.sharing.is_some() && !self.loading.is_on();
        let ahead = if returns_ahead { self.slab.ahead_bytes() } else { 0 };
        self.slab.gatherable_bytes() + self.slab.pool_bytes() + ahead + self.upkeep.large_bytes
    }

    /// About what flushed keys still take.
    #[inline]
    pub(crate) fn flushed_bytes(&self) -> usize {
        if self.upkeep.deferred_free.is_empty() {
            return 0;
        }
        self.upkeep.flushed_bytes.min(self.occupied_bytes().saturating_sub(self.eviction.bytes()))
    }

    /// About what the store would take without its reclaimable bytes. Takes constant time.
    #[inline]
    pub(crate) fn occupied_bytes(&self) -> usize {
        self.slab.live_bytes() + self.slab.large_bytes() + self.outside_bytes
    }

    /// Whether `work` has free memory to give back, which others that share the limit need.
    pub fn has_memory_to_return(&self) -> bool {
        self.has_pages_to_gather()
            || self.slab.pool_pages() > self.pool_pages_max()
            || self.has_pages_ahead_to_return()
            || self.has_flushed()
    }

    fn has_pages_ahead_to_return(&self) -> bool {
        self.is_crowded() && self.slab.ahead_bytes() > 0
    }

    fn has_pages_to_gather(&self) -> bool {
        let bytes_max = self.sharing.map_or(usize::MAX, |sharing| sharing.free_bytes_max);
        self.slab.scattered_bytes() > bytes_max && self.slab.gatherable_bytes() > bytes_max
    }

    fn pool_pages_max(&self) -> usize {
        self.sharing.map_or(POOL_PAGES, |it| POOL_PAGES.min(it.free_bytes_max / PAGE_BYTES))
    }

    /// The milliseconds until `work` has something to do, or 0 if it has now. This considers only timers, and assumes
    /// that the wall clock is not set.
    pub fn next_due_ms(&self) -> Option<u64> {
        if self.has_backlog() {
            return Some(0);
        }
        self.wheels.next_due_ms(self.now).filter(|_| !self.holds_keys())
    }

    /// Whether there is upkeep that does not wait for a time.
    fn has_backlog(&self) -> bool {
        self.upkeep.has_deferred_free()
            || !self.upkeep.large.is_empty()
            || (!self.upkeep.due_fields.is_empty() && !self.holds_keys())
            || self.databases.dead() > 0
            || self.upkeep.rewheel.is_some()
            || !self.upkeep.unscheduled.is_empty()
            || self.wheels.has_trash()
            || (self.reserve_is_low() && !self.upkeep.stuck)
            || self.upkeep.leaving.is_some()
            || self.upkeep.tidy.is_running()
            || self.defrag_is_due()
            || self.has_region_work()
            || self.has_cold_work()
            || self.is_spill_backlog_due()
            || (self.has_caching_work() && !self.loading.is_on())
            || self.slab.pool_pages() > self.pool_pages_max()
            || self.has_spare_ghosts()
            || self.lacks_spare_slots()
    }

    /// Whether ghosts take memory for more entries than there are since many were deleted.
    fn has_spare_ghosts(&self) -> bool {
        self.eviction.ghosts.has_spare(self.eviction.queues().resident_entries())
    }

    fn lacks_spare_slots(&self) -> bool {
        self.databases.entries() >= SPARE_FROM_ENTRIES && self.upkeep.spare.len() < self.slots.len()
    }

    /// Makes some of the slots that the next FLUSHALL needs.
    fn spare_slots(&mut self) -> usize {
        let (all, memory) = (self.slots.len(), TableMemory::new(&self.slab));
        let spare = &mut self.upkeep.spare;
        spare.reserve_exact(all - spare.len());
        let more = SPARE_BATCH.min(all - spare.len());
        spare.extend((0..more).map(|_| SlotTable::new(&memory)));
        SPARE_UNITS
    }

    /// Does what is due: expiries first, then flushed data, eviction ahead of need, gathering and
    /// giving back of memory. Stops when the budget is used.
    pub fn work(&mut self, budget: Budget) -> Work {
        let budget = budget.units as usize;
        let mut used = if self.holds_keys() { 0 } else { self.expire_due(budget) };
        if used < budget && !self.loading.is_on() {
            used += self.work_on_caching(budget - used);
        }
        if used < budget && self.has_region_work() {
            used += self.work_on_regions(budget - used);
        }
        if used < budget {
            used += self.drain(budget - used);
        }
        if used < budget && self.has_cold_work() {
            used += self.work_on_cold(budget - used);
        }
        if used < budget && self.is_spill_backlog_due() {
            used += self.work_on_spill_backlog(budget - used);
        }
        if used < budget {
            used += self.evict_ahead(budget - used);
        }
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
        // Detached entries are in no table, so their handles could not be updated.
        if used < budget && !self.upkeep.has_deferred_free() {
            let is_crowded = self.is_crowded();
            let Self { slots, first_slot, slab, hashing, upkeep, .. } = self;
            let parts = &mut Parts { slots, first_slot: *first_slot, slab, hashing };
            if !self.excerpt && !self.loading.is_on() {
                upkeep.tidy.begin_if_due(parts, self.now.steady, is_crowded);
            }
            used += upkeep.tidy.work(parts, budget - used);
        }
        while used < budget && self.has_spare_ghosts() {
            self.eviction.ghosts.shrink(self.eviction.queues().resident_entries());
            used += RELEASE_UNITS;
        }
        if used < budget && self.lacks_spare_slots() {
            used += self.spare_slots();
        }
        let more = (self.wheels.has_pending() && !self.holds_keys())
            || self.has_backlog()
            || used >= budget;
        Work { more, used: used as u32 }
    }

    /// Handles the wheels' due items: removes what is due, schedules the rest again.
    fn expire_due(&mut self, budget: usize) -> usize {
        let mut used = 0;
        let mut items = [Item::none(); ITEMS_BATCH];
        for clock in Clock::ALL {
            while used < budget {
                let count = self.wheels.of_mut(clock).pop(&mut items);
                if count == 0 {
                    break;
                }
                for item in &items[..count] {
                    self.prefetch_item(*item);
                }
                for item in &items[..count] {
                    used += self.expire_item(clock, *item);
                }
            }
        }
        while used < budget
            && let Some((clock, item)) = self.upkeep.due_fields.pop()
        {
            used += match self.find_item(clock, item) {
                Some((found, at)) if self.is_pinned(found.slot()) => {
                    self.wheels.schedule(at, item);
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
        if !at.is_due(self.now) || self.is_pinned(found.slot()) {
            self.wheels.schedule(at, item);
            return 1;
        }
        if self.entry(found).is_due(self.now) {
            let outside = self.entry(found).charged();
            self.remove_found(found, Removal::Expired);
            return outside / OUTSIDE_BYTES_UNIT + 1;
        }
        self.upkeep.due_fields.push((clock, item));
        1
    }

    /// Frees what was flushed or invalidated.
    pub(crate) fn drain(&mut self, budget: usize) -> usize {
        let mut used = 0;
        while used < budget && self.wheels.has_trash() {
            used += self.wheels.free_trash(8).max(1);
        }
        while used < budget && !self.upkeep.large.is_empty() {
            used += self.drain_large(budget - used);
        }
        while used < budget && self.upkeep.has_deferred_free() {
            used += self.free_deferred();
        }
        while used < budget && self.databases.dead() > 0 {
            used += self.sweep_segment();
        }
        while used < budget && self.caching.is_sweeping() && !self.context.is_replaying {
            used += self.sweep_invalidated();
        }
        used
    }

    /// Frees some of a large collection that no key has any more.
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

    /// Frees one segment of a detached slot array; or opens the next slot.
    fn free_deferred(&mut self) -> usize {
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
            self.caching.count(entry, -1, || -(weight_of(entry) as isize));
            let charged = entry.charged();
            self.outside_bytes -= charged;
            used += 1 + charged / OUTSIDE_BYTES_UNIT;
            self.free_entry(handle);
        }
        used
    }

    /// Visits the segment at a walker's place and moves the place to the next one; None for a new
    /// round. The visitor may take entries out, but not change the layout.
    pub(crate) fn visit_segment(
        &mut self,
        place: (usize, Position),
        mut visit: impl FnMut(&mut Self, Found),
    ) -> (Option<(usize, Position)>, usize) {
        let (slot, position) = place;
        let mut used = 1;
        let mut next = None;
        if let Some(piece) = self.slots[slot].at(position) {
            let segment = self.slots[slot].segment(piece);
            segment.prefetch_all(&self.slab);
            let buckets = segment.table.num_buckets();
            used += buckets / 8 + segment.table.len();
            for bucket in 0..buckets {
                if self.slots[slot].segment(piece).table.get_bucket(bucket).is_some() {
                    visit(self, Found::new(slot, piece, bucket));
                }
            }
            next = self.slots[slot].after(piece);
            self.tidy(slot, piece);
        }
        let next = match next {
            Some(position) => Some((slot, position)),
            None if slot + 1 < self.slots.len() => Some((slot + 1, Position::default())),
            None => None,
        };
        (next, used)
    }

    /// Takes the entries of flushed databases out of one segment.
    fn sweep_segment(&mut self) -> usize {
        let (next, used) = self.visit_segment(self.upkeep.sweep, |store, found| {
            let physical = store.entry(found).header().physical();
            if store.databases.logical(physical).is_none() {
                store.take_found(found, Removal::Deleted);
            }
        });
        self.upkeep.sweep = next.unwrap_or_default();
        used
    }

    /// Rebuilds the wheels when too many of their items are stale, because keys were deleted or their expiry was
    /// shortened repeatedly. Also schedules the keys of promoted shards.
    fn rebuild_wheels(&mut self, budget: usize) -> usize {
        let expiring = self.databases.expiring_entries() + self.databases.fielded_entries();
        if self.upkeep.rewheel.is_none() && self.wheels.len() > expiring * 2 + STALE_ITEMS_MIN {
            self.wheels.clear();
            self.upkeep.rewheel = Some(Default::default());
        }
        let mut used = 0;
        while used < budget
            && let Some(place) = self.upkeep.rewheel
        {
            let (next, cost) = self.visit_segment(place, Self::schedule_found);
            self.upkeep.rewheel = next;
            used += cost;
        }
        while used < budget
            && let Some(place) = self.upkeep.unscheduled.pop_first()
        {
            let (next, cost) = self.visit_segment(place, Self::schedule_found);
            self.upkeep.unscheduled.extend(next.filter(|next| next.0 == place.0));
            used += cost;
        }
        used
    }

    /// Puts an entry into the wheels if it has to do with them.
    pub(crate) fn schedule_found(&mut self, found: Found) {
        let entry = self.entry(found);
        let soonest = soonest(entry);
        if soonest.is_none() || !self.shards.is_own(found.slot()) {
            return;
        }
        let hash = match found.piece() {
            Piece::Hardened(_) => self.hashing.hardened_of_entry(entry),
            Piece::First | Piece::Plain(_) => self.hashing.of_entry(entry),
        };
        let item = Item::new(self.slot_at(found.slot()), hash);
        self.wheels.schedule_each(soonest, item);
    }

    /// Whether the reserve for writes is nearly used up; then it is restored to three quarters, not
    /// to its full size, so that a store at its limit is not evicting for it all the time.
    fn reserve_is_low(&self) -> bool {
        // A store that shares its limit evicts ahead of need at the common pace instead.
        let Some(max) = self.limits.bytes_max.filter(|_| self.sharing.is_none()) else {
            return false;
        };
        let reserve = (max / RESERVE_SHARE).min(RESERVE_BYTES_MAX);
        let wanted = if self.upkeep.restoring { reserve / 4 * 3 } else { reserve / 4 };
        // What is free or about to be is as good as evicted.
        let freed = self.slab.pool_bytes() + self.upkeep.large_bytes;
        self.used_bytes() - freed > max - wanted
    }

    /// Evicts and gathers until there is room for the next writes.
    fn evict_ahead(&mut self, budget: usize) -> usize {
        self.take_spill_units();
        let mut used = 0;
        while used < budget && self.reserve_is_low() {
            self.upkeep.restoring = true;
            let moved = if self.free_space_is_due(true) { self.compact(budget - used) } else { 0 };
            used += moved;
            if moved == 0 {
                if self.relieve_one(false) != Relief::Freed {
                    // Nothing may go. Until something comes there is nothing to do.
                    self.upkeep.stuck = true;
                    break;
                }
                used += 2 + self.take_spill_units();
            }
        }
        if used < budget {
            self.upkeep.restoring = false;
        }
        used
    }

    /// Whether so much free space is scattered over the pages that gathering it pays.
    pub(crate) fn free_space_is_due(&self, full: bool) -> bool {
        let share = if full { SCATTERED_SHARE_FULL } else { SCATTERED_SHARE_IDLE };
        let scattered = self.slab.scattered_bytes();
        if full && self.has_cold_values() {
            let bytes_min = self.slab.resident_bytes() / SCATTERED_SHARE_COLD;
            return scattered > bytes_min && self.slab.gatherable_bytes() > bytes_min;
        }
        scattered > self.slab.resident_bytes() / share && scattered > SCATTERED_BYTES_MIN
    }

    fn gather(&mut self, budget: usize) -> usize {
        let mut used = 0;
        while used < budget
            && (self.upkeep.leaving.is_some()
                || self.free_space_is_due(false)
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

    /// Moves entries off the emptiest page; returns the units that took, 0 if no page is worth it.
    pub(crate) fn compact(&mut self, budget: usize) -> usize {
        // Detached entries are in no table, so their handles could not be updated.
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
                // All that could move has moved.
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
            // SAFETY: just listed as live; nothing has been freed since.
            prefetch(unsafe { self.slab.place_pointer(*place) }.as_ptr());
        }
        for place in places {
            // SAFETY: as above: moving one frees only its own cell.
            let entry = unsafe { Entry::at(&self.slab, *place) };
            let (physical, bytes) = (entry.header().physical(), entry.key());
            let slot = self.slot_index(ringlane_base::Slot::of(bytes));
            let hash = self.hashing.of_entry(entry);
            let table = &self.slots[slot];
            let (piece, hash) = table.piece(hash, || self.hashing.hardened(physical, bytes));
            let is_it = |handle: &crate::memory::slab::Handle| handle.is_at(*place);
            let bucket = table.segment(piece).table.find_bucket_index(hash, is_it);
            let bucket = bucket.expect("every entry is in its table");
            let handle = handle_at(&mut self.slots, Found::new(slot, piece, bucket));
            if entry::relocate(&self.slab, handle) {
                self.stats.relocated += 1;
            }
        }
    }

    /// Gives up emptying a page.
    pub(crate) fn leave_no_page(&mut self) {
        if let Some((page, _)) = self.upkeep.leaving.take() {
            self.slab.stay(page);
        }
    }

    /// Frees every entry, for the end of the store.
    pub(crate) fn free_everything(&mut self) {
        let slots = std::mem::take(&mut self.slots);
        self.upkeep.bury(slots);
        self.upkeep.large.clear();
        while self.upkeep.has_deferred_free() {
            self.free_deferred();
            self.upkeep.large.clear();
        }
        self.upkeep.large_bytes = 0;
    }
}
