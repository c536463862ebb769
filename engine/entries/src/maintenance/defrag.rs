//! This module defragments large collections. Their elements live in the global allocator, which cannot move them. When
//! sizes change over time or most keys are deleted, many pages remain with only a few allocations each. The store walks
//! through its collections and reallocates those. The caller decides from the allocator's statistics whether that is
//! worth doing.

use std::sync::Arc;

use ringlane_values::memory::relocation::Defragging;
use ringlane_values::types::DefragCursor;

use crate::Entries;
use crate::maintenance::state::Defrag;
use crate::table::entry;
use crate::table::found::{Found, handle_at};

/// A walk that has moved less than this part of what it saw rests before the next: at least so many
/// milliseconds, and so many times as long as it took.
const WORTH_SHARE: u64 = 32;
const REST_MS_MIN: u64 = 200;
const REST_TIMES: u64 = 3;

/// Evicting this many bytes outside the slab pays for one unit of defragmentation, if that is enabled.
pub const DEFRAG_BYTES_UNIT: usize = 64;

impl Entries {
    /// Enables or disables the defragmentation of large collections. Upkeep does it for as long as it is enabled.
    pub fn set_defragmenting(&mut self, wanted: bool) {
        self.defrag.wanted = wanted;
    }

    /// Whether there is something to move now.
    pub(crate) fn defrag_is_due(&self) -> bool {
        self.defrag.wanted
            && self.outside_bytes > 0
            && self.defrag.rests_until.is_none_or(|until| self.now.steady >= until)
    }

    /// One slice; returns the units that it took.
    pub fn defrag_slice(&mut self, budget: usize) -> usize {
        if !self.defrag_is_due() {
            return 0;
        }
        self.defrag.began.get_or_insert(self.now.steady);
        let units = budget.min(u32::MAX as usize) as u32;
        let mut slice = Defragging { units, seen: 0, moved: 0 };
        while slice.units > 0 {
            slice.units -= 1;
            if !self.defrag_next(&mut slice) {
                self.end_walk(&slice);
                return (units - slice.units) as usize;
            }
        }
        self.defrag.seen += slice.seen;
        self.defrag.moved += slice.moved;
        self.stats.defragmented += slice.moved;
        units as usize
    }

    /// The walk has been everywhere.
    fn end_walk(&mut self, slice: &Defragging) {
        self.stats.defragmented += slice.moved;
        let (seen, moved) = (self.defrag.seen + slice.seen, self.defrag.moved + slice.moved);
        let pays = moved > seen / WORTH_SHARE;
        let now = self.now.steady;
        let took = now.since(self.defrag.began.unwrap_or(now));
        let rest = (took * REST_TIMES).max(REST_MS_MIN);
        let rests_until = (!pays).then_some(now.plus(rest));
        self.defrag = Defrag { wanted: true, rests_until, ..Defrag::default() };
    }

    /// Goes on with the collection where the walk stands, or to the next entry, segment or slot.
    /// False: there is none.
    fn defrag_next(&mut self, slice: &mut Defragging) -> bool {
        let (slot, mut cursor) = self.defrag.place;
        // A segment with huge collections may be rebuilt more often than it can be walked.
        self.forgo_restart(slot, &mut cursor);
        let Some(found) = self.peek_entry(slot, &mut cursor) else {
            let next = self.next_place((slot, cursor));
            (self.defrag.place, self.defrag.cursor) =
                (next.unwrap_or_default(), DefragCursor::default());
            return next.is_some();
        };
        if self.is_pinned(slot) || self.defrag_one(found, slice) {
            self.defrag.cursor = DefragCursor::default();
            cursor.pass();
        }
        self.defrag.place = (slot, cursor);
        true
    }

    /// True: nothing is left to do at this entry.
    fn defrag_one(&mut self, found: Found, slice: &mut Defragging) -> bool {
        let handle = handle_at(&mut self.slots, found);
        let Some((mut large, charged)) = entry::take_large(&self.slab, handle) else { return true };
        if self.defrag.cursor == DefragCursor::default() {
            large = slice.arc(large);
        }
        let done = match Arc::get_mut(&mut large) {
            Some(large) => large.defrag_some(&mut self.defrag.cursor, slice),
            // The collection is shared, and another thread may be reading it.
            None => true,
        };
        entry::put_large(&self.slab, handle, large, charged);
        done
    }
}
