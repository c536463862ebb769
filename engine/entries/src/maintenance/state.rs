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

/// The pending work and progress of upkeep.
#[derive(Default)]
pub struct Upkeep {
    /// Empty slot tables, prepared to replace the current ones at the next FLUSHALL.
    pub(crate) spare: Vec<SlotTable>,
    /// Slot arrays of flushed stores.
    pub(super) deferred_free: Vec<Vec<SlotTable>>,
    /// The remaining segments of the slot from `deferred_free` that is being freed.
    pub(super) segments: Vec<Segment>,
    /// Large collections that no longer belong to a key, and wait to be freed.
    pub(super) large: Vec<Arc<Collection>>,
    /// The bytes that the collections in `large` still occupy.
    pub(crate) large_bytes: usize,
    /// The memory usage of the keys at the time of the last full flush.
    pub(crate) flushed_bytes: usize,
    /// The hashes with expired fields, in no particular order. Each is stored as the wheel item that fired, with that
    /// wheel's clock.
    pub(crate) due_fields: Vec<(Clock, Item)>,
    /// The position of the scan for entries of flushed databases.
    pub(super) sweep: (usize, Cursor),
    /// The page being emptied, and the cell at which to resume.
    pub(super) leaving: Option<(LeavingPage, usize)>,
    pub(super) tidy: Tidy,
    /// Whether background eviction, which keeps some memory free for writes, found nothing to evict at its last
    /// attempt.
    pub(crate) stuck: bool,
    /// The position of the scan that rebuilds the timer wheels, if one is running.
    pub(crate) wheel_rebuild: Option<(usize, Cursor)>,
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

    /// Queues a large collection to be freed in slices. A small or shared one is dropped immediately.
    pub fn defer_free_large(&mut self, large: Arc<Collection>) {
        // Queuing a shared collection would keep it shared, so its other holder would have to copy it to change it.
        let bytes = large.bytes();
        if bytes > LARGE_BYTES_MIN && Arc::strong_count(&large) == 1 {
            self.large.push(large);
            self.large_bytes += bytes;
        }
    }

    /// Queues detached slot tables to be freed in slices.
    pub fn defer_free_slots(&mut self, slots: Vec<SlotTable>) {
        self.deferred_free.push(slots);
        self.sweep = Default::default();
    }

    /// Cancels all pending scans that add keys to the timer wheels.
    pub fn forget_wheels(&mut self) {
        self.wheel_rebuild = None;
        self.unscheduled.clear();
    }

    /// Starts a scan that adds all keys to the timer wheels, which must be empty.
    pub fn schedule_all(&mut self) {
        self.unscheduled.clear();
        (self.wheel_rebuild, self.stuck) = (Some(Default::default()), false);
    }

    /// Queues a slot whose keys may be missing from the timer wheels.
    pub fn schedule_slot(&mut self, slot: usize) {
        self.unscheduled.insert(slot, Cursor::default());
    }
}

/// The progress of a defragmentation pass.
#[derive(Debug, Default)]
pub struct Defrag {
    pub(super) wanted: bool,
    pub(super) place: (usize, Cursor),
    /// The position within the collection at `place`.
    pub(super) cursor: DefragCursor,
    /// The start of the pass on the monotonic clock. `seen` and `moved` count its allocations so far.
    pub(super) began: Option<Millis>,
    pub(super) seen: u64,
    pub(super) moved: u64,
    pub(super) paused_until: Option<Millis>,
}
