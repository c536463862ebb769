//! This module implements SCAN, with a cursor that stays valid while tables grow, split, shrink and merge.
//!
//! ```text
//! cursor: | slot 14 | field 16 | bucket 11 | hardened 1 | generation 10 | end 10 | replicas 1 |     low bits first
//! ```
//! The slot is in the low 14 bits, so that a request on the main port can be routed to its lane. A cursor that is
//! returned to a client has `end` 0 and stays below 2^53, so a client may read it as a double. Only cursors that pass
//! between lanes use the last two fields. `end` is the shard before which the store stops, because other lanes own the
//! slots from there on. `replicas` makes the scan include the shards of which the store is a replica. If a segment's
//! generation differs from the cursor's, its entries have moved, and that segment alone is scanned again from its
//! start.

use ringlane_base::{Database, SHARD_COUNT, SLOT_COUNT, SLOTS_PER_SHARD, Shard, Slot};
use ringlane_values::TypeName;

use crate::Entries;
use crate::classes::is_outbox;
use crate::expiry::has_only_due_fields;
use crate::table::entry::Entry;
use crate::table::segment::{FIELD_BITS, SEGMENT_BUCKETS_MAX, Segment};
use crate::table::slot_table::{Position, SegmentId};

const SLOT_BITS: u32 = SLOT_COUNT.ilog2();
const BUCKET_BITS: u32 = SEGMENT_BUCKETS_MAX.ilog2();
const GENERATION_BITS: u32 = 10;
/// The number of bits in a cursor that is returned to clients.
const CLIENT_CURSOR_BITS: u32 = SLOT_BITS + FIELD_BITS + BUCKET_BITS + 1 + GENERATION_BITS;
const WITH_REPLICAS: u64 = 1 << (CLIENT_CURSOR_BITS + SHARD_COUNT.ilog2());
const _: () = assert!(CLIENT_CURSOR_BITS <= 53);

/// Passing this many segments, even empty ones, costs as much of a call's budget as one bucket.
const EMPTY_SLOTS_STEP: usize = 16;

/// The number of buckets that a call may visit per requested key, before it returns with fewer keys.
const BUCKETS_PER_KEY: usize = 16;

/// If a database has less than `1 / RARE_PART` of the entries, a scan refreshes each segment's `Summary`, so that it
/// can skip the many segments without keys of that database.
const RARE_PART: usize = 64;

/// The minimum budget of a call, in buckets.
const BUCKETS_MIN: usize = 1024;

/// Returns the slot at which a scan with this cursor resumes.
pub fn cursor_slot(cursor: u64) -> Slot {
    Slot::new((cursor & (SLOT_COUNT as u64 - 1)) as u16).expect("masked to 14 bits")
}

/// The cursor that begins at this slot.
pub fn cursor_at(slot: Slot) -> u64 {
    u64::from(slot.number())
}

/// Returns the cursor with an upper bound, so that the scan stops before `end`, the first slot of a shard. With None,
/// the scan runs to the end of the store.
pub fn cursor_until(cursor: u64, end: Option<Slot>) -> u64 {
    let given = cursor & ((1 << CLIENT_CURSOR_BITS) - 1);
    end.map_or(given, |slot| (Shard::of(slot).index() as u64) << CLIENT_CURSOR_BITS | given)
}

/// Returns the cursor with the flag that includes the keys of replica shards. Apply it after `cursor_until`, which
/// clears the flag.
pub fn cursor_with_replicas(cursor: u64) -> u64 {
    cursor | WITH_REPLICAS
}

/// Returns the upper bound that `cursor_until` has set, if any.
pub fn cursor_end(cursor: u64) -> Option<Slot> {
    end_of(cursor).and_then(|slot| Slot::new(slot as u16))
}

/// Returns the number of the slot before which the scan stops, or None if the cursor has no upper bound.
fn end_of(cursor: u64) -> Option<usize> {
    let shard = (cursor >> CLIENT_CURSOR_BITS) as usize % SHARD_COUNT;
    (shard > 0).then_some(shard * SLOTS_PER_SHARD)
}

/// The decoded fields of a cursor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ScanCursor {
    slot: Slot,
    field: u32,
    /// The position in the segment, in steps of `step_of` buckets.
    bucket: u32,
    hardened: bool,
    generation: u16,
}

impl ScanCursor {
    fn unpack(cursor: u64) -> Self {
        let mut rest = cursor >> SLOT_BITS;
        let mut take = |bits: u32| {
            let part = rest & ((1 << bits) - 1);
            rest >>= bits;
            part
        };
        Self {
            slot: cursor_slot(cursor),
            field: take(FIELD_BITS) as u32,
            bucket: take(BUCKET_BITS) as u32,
            hardened: take(1) != 0,
            generation: take(GENERATION_BITS) as u16,
        }
    }

    fn pack(self) -> u64 {
        let mut cursor = u64::from(self.generation) & ((1 << GENERATION_BITS) - 1);
        cursor = cursor << 1 | u64::from(self.hardened);
        cursor = cursor << BUCKET_BITS | u64::from(self.bucket);
        cursor = cursor << FIELD_BITS | u64::from(self.field);
        cursor << SLOT_BITS | cursor_at(self.slot)
    }
}

/// Truncates a generation to the bits that a cursor stores.
fn short(generation: u16) -> u16 {
    generation & ((1 << GENERATION_BITS) - 1)
}

/// Returns the number of buckets per step of the cursor's `bucket` field.
fn step_of(segment: &Segment) -> usize {
    segment.table.num_buckets().div_ceil(SEGMENT_BUCKETS_MAX)
}

#[inline]
fn buckets_to_visit(segment: &Segment, physical: u8) -> usize {
    let may_have_keys = !segment.table.is_empty() && segment.summary().may_have(physical);
    if may_have_keys { segment.table.num_buckets() } else { 0 }
}

impl Entries {
    /// Calls `visit` for about `count` keys of the database, starting at the cursor, and returns the next cursor. That
    /// is 0 at the end of the store, or at the bound set by `cursor_until`. Start with 0, or with `cursor_at` for a
    /// slot of this store. A key that exists throughout the scan is visited at least once.
    pub fn scan(
        &mut self,
        database: Database,
        cursor: u64,
        count: usize,
        visit: &mut dyn FnMut(&[u8], TypeName),
    ) -> u64 {
        let physical = self.databases.physical(database);
        let at = ScanCursor::unpack(cursor);
        let mut slot = usize::from(at.slot.number().max(self.first_slot) - self.first_slot);
        let mut position = Position::default();
        let mut generation = None;
        if self.slot_at_checked(slot) == Some(at.slot) {
            position = Position { hardened: at.hardened, field: at.field, bucket: at.bucket };
            generation = Some(at.generation);
        }
        let mut left = count.saturating_mul(BUCKETS_PER_KEY).max(BUCKETS_MIN);
        let (mut shown, mut empty) = (0, 0);
        let end = end_of(cursor).unwrap_or(usize::MAX).saturating_sub(usize::from(self.first_slot));
        let end = end.min(self.slots.len());
        let shows_replicas = cursor & WITH_REPLICAS != 0;
        let is_rare = self.databases.keys(database) < self.databases.entries() / RARE_PART;
        while slot < end {
            let is_replica = !self.shards.is_own(slot);
            let is_shown = !is_replica || shows_replicas;
            let Some(segment_id) = self.slots[slot].at(position).filter(|_| is_shown) else {
                (slot, position, generation) = (slot + 1, Position::default(), None);
                continue;
            };
            if is_rare && position.bucket == 0 {
                left = left.saturating_sub(self.check_summary(slot, segment_id, physical));
            }
            let table = &self.slots[slot];
            let segment = table.segment(segment_id);
            if generation.take().is_some_and(|of| of != short(segment.generation)) {
                position.bucket = 0;
            }
            let step = step_of(segment);
            let mut bucket = position.bucket as usize * step;
            let buckets = buckets_to_visit(segment, physical);
            while bucket < buckets {
                // The cursor stores the bucket in units of `step`, so the scan can only stop at a multiple of that.
                if bucket > 0 && bucket.is_multiple_of(step) && (shown >= count || left == 0) {
                    let (slot, field) = (self.slot_at(slot), segment.start());
                    let hardened = position.hardened;
                    let (bucket, generation) = ((bucket / step) as u32, segment.generation);
                    return ScanCursor { slot, field, bucket, hardened, generation }.pack();
                }
                if let Some(handle) = segment.table.get_bucket(bucket) {
                    let entry = Entry::of(&self.slab, handle);
                    let is_hidden = || {
                        self.is_gone(entry)
                            || is_outbox(database, entry.key())
                            || (is_replica && has_only_due_fields(entry, self.now))
                    };
                    if entry.header().physical() == physical && !is_hidden() {
                        visit(entry.key(), entry.header().type_name());
                        shown += 1;
                    }
                }
                bucket += 1;
                left = left.saturating_sub(1);
            }
            if let Some(next) = table.after(segment_id) {
                position = next;
            } else {
                (slot, position) = (slot + 1, Position::default());
            }
            empty += 1;
            if empty % EMPTY_SLOTS_STEP == 0 {
                left = left.saturating_sub(1);
            }
            if (shown >= count || left == 0) && slot < end {
                return self.cursor_before(slot, position);
            }
        }
        0
    }

    /// Recomputes a segment's summary, so that scans skip it if it no longer has keys of the database. Returns the
    /// number of buckets read.
    fn check_summary(&mut self, slot: usize, segment_id: SegmentId, physical: u8) -> usize {
        let buckets = buckets_to_visit(self.slots[slot].segment(segment_id), physical);
        if buckets > 0 {
            self.narrow_summary(slot, segment_id);
        }
        buckets
    }

    /// Returns a cursor at the first bucket of a segment, where the generation does not matter.
    fn cursor_before(&self, slot: usize, position: Position) -> u64 {
        let Position { hardened, field, .. } = position;
        ScanCursor { slot: self.slot_at(slot), field, bucket: 0, hardened, generation: 0 }.pack()
    }

    fn slot_at_checked(&self, index: usize) -> Option<Slot> {
        (index < self.slots.len()).then(|| self.slot_at(index))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_survives_being_packed() {
        let slot = Slot::new(16383).expect("a slot");
        let field = (1 << FIELD_BITS) - 1;
        for cursor in [
            ScanCursor { slot, field, bucket: 511, hardened: true, generation: 1023 },
            ScanCursor { slot, field: 0, bucket: 3, hardened: false, generation: 7 },
        ] {
            assert_eq!(ScanCursor::unpack(cursor.pack()), cursor);
            assert!(cursor.pack() < 1 << 53);
            assert_eq!(cursor_slot(cursor.pack()), slot);
            for end in [Slot::new(16), Slot::new(16368)] {
                let until = cursor_until(cursor.pack(), end);
                assert_eq!(
                    (ScanCursor::unpack(until), end_of(until)),
                    (cursor, end.map(Slot::index))
                );
                assert_eq!(
                    (cursor_until(until, None), end_of(cursor.pack())),
                    (cursor.pack(), None)
                );
            }
        }
    }
}
