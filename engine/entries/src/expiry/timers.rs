//! This module puts entries into the wheels, and finds those that the wheels name.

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
    /// Puts an item for this key into the wheel of the clock that it is due by.
    pub fn schedule(&mut self, key: &Key<'_>, at: Due) {
        let (_, slot, _, hash) = self.sought(key);
        if !self.shards.is_own(slot) {
            // A replica expires nothing until it is promoted.
            return;
        }
        self.upkeep.stuck = false;
        self.wheels.schedule(at, Item::new(key.slot, hash));
    }

    /// Puts an entry into the wheels if it has to do with them.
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

    /// Has the wheels look at the hash when its first fields are due, unless they do so already.
    pub fn schedule_fields(&mut self, key: &Key<'_>, found: Found, before: Soonest) {
        for at in next_field_expiry(self.entry(found)).each() {
            if !before.on(at.clock()).is_some_and(|before| before.precedes(at)) {
                self.schedule(key, at);
            }
        }
    }

    /// The same after a whole value was written.
    pub fn schedule_fields_of(&mut self, key: &Key<'_>) {
        if let Some(found) = self.find(key) {
            self.schedule_fields(key, found, Soonest::default());
        }
    }

    /// The entry that an item of this clock's wheel names, and when it is due first by that clock.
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

    /// Begins to load what an item will be looked up in.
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
        let expiring = self.databases.expiring_entries() + self.databases.fielded_entries();
        if self.upkeep.rewheel.is_none() && self.wheels.items() > expiring * 2 + STALE_ITEMS_MIN {
            self.wheels.clear();
            self.upkeep.rewheel = Some(Default::default());
        }
        let mut used = 0;
        while used < budget
            && let Some(place) = self.upkeep.rewheel
        {
            let (next, cost) = self.schedule_segment(place);
            self.upkeep.rewheel = next;
            used += cost;
        }
        while used < budget
            && let Some(place) = self.upkeep.unscheduled.pop_first()
        {
            let (next, cost) = self.schedule_segment(place);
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

    /// Notes a hash with fields that are due.
    #[inline]
    pub fn push_due_fields(&mut self, clock: Clock, item: Item) {
        self.upkeep.due_fields.push((clock, item));
    }

    #[inline]
    pub fn pop_due_fields(&mut self) -> Option<(Clock, Item)> {
        self.upkeep.due_fields.pop()
    }

    /// Schedules the entries of one segment. Returns the next place and the units used.
    fn schedule_segment(
        &mut self,
        (slot, mut cursor): (usize, Cursor),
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
