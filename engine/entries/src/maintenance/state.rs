//! This module holds the progress that upkeep and defragmentation keep between two slices.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlane_base::{Clock, Millis};
use ringlane_values::types::{Collection, DefragCursor};

use crate::cursor::Cursor;
use crate::expiry::wheel::Item;
use crate::maintenance::tidy::Tidy;
use crate::memory::slab::LeavingPage;
use crate::table::segment::Segment;
use crate::table::slot_table::SlotTable;

/// Larger collections are freed in slices.
const LARGE_BYTES_MIN: usize = 64 << 10;

/// What upkeep is in the middle of.
#[derive(Default)]
pub struct Upkeep {
    /// Empty slots that are to take the place of all.
    pub(crate) spare: Vec<SlotTable>,
    /// Slot arrays of flushed stores.
    pub(super) deferred_free: Vec<Vec<SlotTable>>,
    /// Segments of a slot of those.
    pub(super) segments: Vec<Segment>,
    /// Large collections that no key has any more.
    pub(super) large: Vec<Arc<Collection>>,
    /// Bytes that those take still.
    pub(crate) large_bytes: usize,
    /// What the keys took when all of them were last flushed.
    pub(crate) flushed_bytes: usize,
    /// Hashes with fields that are due, in no order: at most one for each item of a wheel, with that
    /// wheel's clock.
    pub(crate) due_fields: Vec<(Clock, Item)>,
    /// Where the search for entries of flushed databases stands.
    pub(super) sweep: (usize, Cursor),
    /// The page being emptied, and from which cell on.
    pub(super) leaving: Option<(LeavingPage, usize)>,
    pub(super) tidy: Tidy,
    /// Whether the last attempt to restore the reserve for writes found nothing that may go.
    pub(crate) stuck: bool,
    /// Where the rebuilding of the wheel stands.
    pub(crate) rewheel: Option<(usize, Cursor)>,
    /// Slots of promoted shards, each with the position from which its keys are not yet in a wheel.
    pub(crate) unscheduled: BTreeMap<usize, Cursor>,
}

impl Upkeep {
    /// Whether large collections wait to be freed.
    pub fn has_large(&self) -> bool {
        !self.large.is_empty()
    }

    /// Whether detached entries wait to be freed.
    pub fn has_deferred_free(&self) -> bool {
        !self.deferred_free.is_empty() || !self.segments.is_empty()
    }

    /// Takes a collection that is to be freed in slices, unless that is done at once.
    pub fn bury_large(&mut self, large: Arc<Collection>) {
        // A shared collection is left to its other holder, whose next change would otherwise have to copy it.
        let bytes = large.bytes();
        if bytes > LARGE_BYTES_MIN && Arc::strong_count(&large) == 1 {
            self.large.push(large);
            self.large_bytes += bytes;
        }
    }

    /// Takes slots that no key is looked for in any more.
    pub fn bury(&mut self, slots: Vec<SlotTable>) {
        self.deferred_free.push(slots);
        self.sweep = Default::default();
    }

    /// There is nothing to put into the wheels.
    pub fn forget_wheels(&mut self) {
        self.rewheel = None;
        self.unscheduled.clear();
    }

    /// No key is in a wheel.
    pub fn schedule_all(&mut self) {
        self.unscheduled.clear();
        (self.rewheel, self.stuck) = (Some(Default::default()), false);
    }

    /// The keys of this slot may be in no wheel.
    pub fn schedule_slot(&mut self, slot: usize) {
        self.unscheduled.insert(slot, Cursor::default());
    }
}

/// Where the walk stands.
#[derive(Debug, Default)]
pub struct Defrag {
    pub(super) wanted: bool,
    pub(super) place: (usize, Cursor),
    /// Within the collection there.
    pub(super) cursor: DefragCursor,
    /// When the walk began by the steady clock, and what it has done since.
    pub(super) began: Option<Millis>,
    pub(super) seen: u64,
    pub(super) moved: u64,
    pub(super) rests_until: Option<Millis>,
}
