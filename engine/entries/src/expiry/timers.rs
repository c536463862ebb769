//! This module schedules entries in the timer wheels, and looks up the entries that wheel items refer to.

use ringlane_base::{Clock, Due, Soonest};
use ringlane_values::memory::prefetch;

use crate::cursor::Cursor;
use crate::expiry::wheel::Item;
use crate::expiry::{next_field_expiry, soonest};
use crate::table::slot_table::SegmentId;
use crate::{Entries, Entry, Found, Key};

/// The wheels are rebuilt when they hold more than twice as many items as there are keys with an expiry, plus this
/// many.
const STALE_ITEMS_MIN: usize = 4096;

impl Entries {
    /// Schedules a timer for this key in the wheel of the expiry's clock.
    pub fn schedule(&mut self, key: &Key<'_>, at: Due) {
        let (_, slot, _, hash) = self.locate_key(key);
        if !self.shards.is_own(slot) {
            // A replica expires nothing until it is promoted.
            return;
        }
        self.upkeep.stuck = false;
        self.wheels.schedule(at, Item::new(key.slot, hash));
    }

    /// Schedules the timers of an entry, if it or any of its fields has an expiry and the store is its primary.
    pub fn schedule_found(&mut self, found: Found) {
        let entry = self.entry(found);
        let soonest = soonest(entry);
        if soonest.is_none() || !self.shards.is_own(found.slot()) {
            return;
        }
        let hash = match found.segment_id() {
            SegmentId::Hardened(_) => self.hashing.hardened_of_entry(entry),
            SegmentId::First | SegmentId::Plain(_) => self.hashing.of_entry(entry),
        };
        let item = Item::new(self.slot_at(found.slot()), hash);
        self.wheels.schedule_each(soonest, item);
    }

    /// Schedules a timer for the earliest field expiry of a hash, unless the timer for its previous earliest expiry,
    /// `before`, already fires early enough.
    pub fn schedule_fields(&mut self, key: &Key<'_>, found: Found, before: Soonest) {
        for at in next_field_expiry(self.entry(found)).each() {
            if !before.on(at.clock()).is_some_and(|before| before.precedes(at)) {
                self.schedule(key, at);
            }
        }
    }

    /// Like `schedule_fields`, but for a hash that has just been written as a whole.
    pub fn schedule_fields_of(&mut self, key: &Key<'_>) {
        if let Some(found) = self.find(key) {
            self.schedule_fields(key, found, Soonest::default());
        }
    }

    /// Returns the entry that a wheel item refers to, and its earliest expiry on this clock.
    pub fn find_item(&self, clock: Clock, item: Item) -> Option<(Found, Due)> {
        let slot = self.slot_index(item.slot);
        if !self.shards.is_own(slot) {
            return None;
        }
        let table = &self.slots[slot];
        for (index, segment_id) in table.segments_of_cut(item.cut).into_iter().enumerate() {
            let Some(segment_id) = segment_id else { continue };
            let matches = |handle: &crate::memory::slab::Handle| {
                let entry = Entry::of(&self.slab, handle);
                let hash = if index == 0 {
                    self.hashing.of_entry(entry)
                } else {
                    self.hashing.hardened_of_entry(entry)
                };
                crate::expiry::wheel::cut(hash) == item.cut && soonest(entry).on(clock).is_some()
            };
            if let Some(bucket) =
                table.segment(segment_id).table.find_bucket_index(item.cut, matches)
            {
                let found = Found::new(slot, segment_id, bucket);
                return Some((found, soonest(self.entry(found)).on(clock)?));
            }
        }
        None
    }

    /// Prefetches the entry that a wheel item probably refers to.
    pub(crate) fn prefetch_item(&self, item: Item) {
        let table = &self.slots[self.slot_index(item.slot)];
        if let [Some(segment_id), _] = table.segments_of_cut(item.cut)
            && let Some(handle) = table.segment(segment_id).table.find(item.cut, |_| true)
        {
            prefetch(self.slab.pointer(handle).as_ptr());
        }
    }

    /// Rebuilds the wheels when too many of their items are stale, because keys were deleted or their expiry was
    /// shortened repeatedly. Also schedules the keys of promoted shards.
    pub(crate) fn rebuild_wheels(&mut self, budget: usize) -> usize {
        let expiring =
            self.databases.expiring_entries() + self.databases.entries_with_expiring_fields();
        if self.upkeep.wheel_rebuild.is_none()
            && self.wheels.items() > expiring * 2 + STALE_ITEMS_MIN
        {
            self.wheels.clear();
            self.upkeep.wheel_rebuild = Some(Default::default());
        }
        let mut used = 0;
        while used < budget
            && let Some(place) = self.upkeep.wheel_rebuild
        {
            let (next, cost) = self.schedule_segment(place.0, place.1);
            self.upkeep.wheel_rebuild = next;
            used += cost;
        }
        while used < budget
            && let Some(place) = self.upkeep.unscheduled.pop_first()
        {
            let (next, cost) = self.schedule_segment(place.0, place.1);
            self.upkeep.unscheduled.extend(next.filter(|next| next.0 == place.0));
            used += cost;
        }
        used
    }

    /// Takes some due items out of a wheel, prefetches their entries, and returns their number.
    pub fn pop_due(&mut self, clock: Clock, items: &mut [Item]) -> usize {
        let count = self.wheels.of_mut(clock).pop(items);
        for item in &items[..count] {
            self.prefetch_item(*item);
        }
        count
    }

    #[inline]
    pub fn reschedule(&mut self, at: Due, item: Item) {
        self.wheels.schedule(at, item);
    }

    /// Queues a hash whose expired fields have to be removed.
    #[inline]
    pub fn push_due_fields(&mut self, clock: Clock, item: Item) {
        self.upkeep.due_fields.push((clock, item));
    }

    #[inline]
    pub fn pop_due_fields(&mut self) -> Option<(Clock, Item)> {
        self.upkeep.due_fields.pop()
    }

    /// Schedules the entries of one segment. Returns the position of the next segment, and the work units used.
    fn schedule_segment(
        &mut self,
        slot: usize,
        mut cursor: Cursor,
    ) -> (Option<(usize, Cursor)>, usize) {
        let mut visited = 0;
        while let Some(found) = self.pass_entry(slot, &mut cursor) {
            self.schedule_found(found);
            visited += 1;
        }
        let (next, units) = self.leave_segment(slot, cursor);
        (next, units + visited)
    }
}
