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

/// A pass that moves no more than `1 / MIN_MOVED_DIVISOR` of the allocations that it visits is followed by a pause. The pause
/// lasts `PAUSE_FACTOR` times as long as the pass, and at least `PAUSE_MS_MIN`.
const MIN_MOVED_DIVISOR: u64 = 32;
const PAUSE_MS_MIN: u64 = 200;
const PAUSE_FACTOR: u64 = 3;

/// Eviction does one work unit of defragmentation, if that is enabled, per this many bytes that it frees outside the
/// slab.
pub const DEFRAG_BYTES_UNIT: usize = 64;

impl Entries {
    /// Enables or disables the defragmentation of large collections. Upkeep does it for as long as it is enabled.
    pub fn set_defragmenting(&mut self, wanted: bool) {
        self.defrag.wanted = wanted;
    }

    /// Whether defragmentation should run now.
    pub(crate) fn defrag_is_due(&self) -> bool {
        self.defrag.wanted
            && self.outside_bytes > 0
            && self.defrag.paused_until.is_none_or(|until| self.now.steady >= until)
    }

    /// Runs one slice of defragmentation, and returns the work units used.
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

    /// Finishes a pass over all slots, and schedules a pause if it moved little.
    fn end_walk(&mut self, slice: &Defragging) {
        self.stats.defragmented += slice.moved;
        let (seen, moved) = (self.defrag.seen + slice.seen, self.defrag.moved + slice.moved);
        let pays = moved > seen / MIN_MOVED_DIVISOR;
        let now = self.now.steady;
        let took = now.since(self.defrag.began.unwrap_or(now));
        let rest = (took * PAUSE_FACTOR).max(PAUSE_MS_MIN);
        let paused_until = (!pays).then_some(now.plus(rest));
        self.defrag = Defrag { wanted: true, paused_until, ..Defrag::default() };
    }

    /// Continues with the current collection, or advances to the next entry, segment or slot. Returns false at the end
    /// of the store.
    fn defrag_next(&mut self, slice: &mut Defragging) -> bool {
        let (slot, mut cursor) = self.defrag.place;
        // Do not restart a rehashed segment. With huge collections, it may be rehashed so often that the walk never
        // ends.
        self.skip_restart(slot, &mut cursor);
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

    /// Defragments part of an entry's collection. Returns true once the entry is done.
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
