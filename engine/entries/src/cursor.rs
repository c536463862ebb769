//! This module iterates over the tables in slices, between which the tables may change.
//!
//! A cursor visits each entry that stays in its slot at least once. If the current segment has been rehashed since the
//! last step, the cursor restarts that segment.

use crate::memory::{LOOKUPS_PER_PREFETCH, prefetch_together};
use crate::table::segment::Segment;
use crate::table::slot_table::{Position, SegmentId};
use crate::{Entries, Entry, Found};

/// The number of buckets ahead of a cursor whose entries are prefetched.
const BUCKETS_AHEAD: u32 = 16;

/// A position among the entries of one slot. The default is the beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    position: Position,
    /// The segment's `generation` at the last step. If that has changed, the segment has been rehashed.
    generation: u16,
    /// The entries before this bucket have been prefetched.
    prefetched: u32,
}

impl Cursor {
    #[inline]
    pub fn is_at_start(self) -> bool {
        self.position == Position::default()
    }

    /// Moves past the entry that `peek_entry` has returned.
    #[inline]
    pub fn pass(&mut self) {
        self.position.bucket += 1;
    }
}

/// The progress of a background walk through some slots.
#[derive(Default)]
pub struct Walk {
    /// A bitmap of the slot indexes that remain to be visited. It is empty when the walk is finished.
    slots: Vec<u64>,
    /// The slot in progress, and its next segment.
    begun: Option<(usize, Cursor)>,
}

impl Walk {
    #[inline]
    pub fn is_finished(&self) -> bool {
        self.slots.is_empty()
    }

    /// Adds the slots `64 * word + n` for each bit `n`.
    pub fn add_word(&mut self, word: usize, bits: u64) {
        if bits != 0 {
            self.slots.resize(self.slots.len().max(word + 1), 0);
            self.slots[word] |= bits;
            self.begun.take_if(|(slot, _)| *slot / 64 == word && bits >> (*slot % 64) & 1 == 1);
        }
    }

    #[inline]
    pub fn add(&mut self, slot: usize) {
        self.add_word(slot / 64, 1 << (slot % 64));
    }

    /// The next segment to visit, outside the slots in the bitmap `skipped`.
    pub fn next(&self, skipped: &[u64]) -> Option<(usize, Cursor)> {
        let open = |word: usize| self.slots[word] & !skipped.get(word).unwrap_or(&0);
        self.begun.filter(|(slot, _)| open(slot / 64) >> (slot % 64) & 1 == 1).or_else(|| {
            let word = (0..self.slots.len()).rfind(|word| open(*word) != 0)?;
            Some((word * 64 + open(word).trailing_zeros() as usize, Cursor::default()))
        })
    }

    /// Moves on after a segment of `slot` has been visited. The slot is finished unless the `next` segment is in it
    /// too.
    pub fn advance(&mut self, slot: usize, next: Option<(usize, Cursor)>) {
        self.begun = next.filter(|next| next.0 == slot);
        if self.begun.is_none() {
            self.slots[slot / 64] &= !(1 << (slot % 64));
            while self.slots.pop_if(|bits| *bits == 0).is_some() {}
        }
    }
}

impl Entries {
    /// Returns the entry at or after the cursor, or None at the end of the segment.
    #[inline]
    pub fn peek_entry(&self, slot: usize, cursor: &mut Cursor) -> Option<Found> {
        let segment_id = self.slots[slot].at(cursor.position)?;
        let segment = self.slots[slot].segment(segment_id);
        if std::mem::replace(&mut cursor.generation, segment.generation) != segment.generation {
            (cursor.position.bucket, cursor.prefetched) = (0, 0);
        }
        let mut buckets = cursor.position.bucket as usize..segment.table.num_buckets();
        let bucket = buckets.find(|it| segment.table.get_bucket(*it).is_some())?;
        cursor.position.bucket = bucket as u32;
        while cursor.prefetched < (cursor.position.bucket + BUCKETS_AHEAD).min(buckets.end as u32) {
            cursor.prefetched = self.prefetch_buckets(segment, cursor.prefetched);
        }
        Some(Found::new(slot, segment_id, bucket))
    }

    /// Like `peek_entry`, but also advances the cursor past the entry.
    #[inline]
    pub fn pass_entry(&self, slot: usize, cursor: &mut Cursor) -> Option<Found> {
        self.peek_entry(slot, cursor).inspect(|_| cursor.pass())
    }

    /// Prevents a cursor from restarting a rehashed segment, for a walk that may miss entries but must make progress.
    pub(crate) fn skip_restart(&self, slot: usize, cursor: &mut Cursor) {
        if let Some(segment_id) = self.slots[slot].at(cursor.position) {
            cursor.generation = self.slots[slot].segment(segment_id).generation;
        }
    }

    /// Returns a cursor at the start of the next segment, or None at the end of the slot.
    pub fn next_segment(&self, slot: usize, cursor: Cursor) -> Option<Cursor> {
        let table = &self.slots[slot];
        Some(Cursor { position: table.after(table.at(cursor.position)?)?, ..Cursor::default() })
    }

    /// Like `next_segment`, but continues with the next slot. Returns None at the end of the store.
    pub fn next_place(&self, (slot, cursor): (usize, Cursor)) -> Option<(usize, Cursor)> {
        let next =
            self.next_segment(slot, cursor).map_or((slot + 1, Cursor::default()), |it| (slot, it));
        (next.0 < self.slots.len()).then_some(next)
    }

    /// Returns the segment at a cursor, or None if the cursor is past the end of its slot.
    pub fn segment_at(&self, place: (usize, Cursor)) -> Option<(SegmentId, &Segment)> {
        let table = self.slots.get(place.0)?;
        table.at(place.1.position).map(|id| (id, table.segment(id)))
    }

    /// The entries of a slot from the cursor on.
    pub fn entries_from(&self, slot: usize, mut cursor: Cursor) -> impl Iterator<Item = Entry<'_>> {
        std::iter::from_fn(move || {
            loop {
                if let Some(found) = self.pass_entry(slot, &mut cursor) {
                    return Some(self.entry(found));
                }
                cursor = self.next_segment(slot, cursor)?;
            }
        })
    }

    /// Shrinks the cursor's segment, which the caller may have emptied. Returns the position of the next segment, and
    /// the work units for scanning this segment's buckets.
    pub fn leave_segment(
        &mut self,
        slot: usize,
        cursor: Cursor,
    ) -> (Option<(usize, Cursor)>, usize) {
        let next = self.next_place((slot, cursor));
        let Some(segment_id) = self.slots[slot].at(cursor.position) else { return (next, 1) };
        let buckets = self.slots[slot].segment(segment_id).table.num_buckets();
        self.shrink_if_sparse(slot, segment_id);
        (next, 1 + buckets / 8)
    }

    /// Adds to a walk all slots that have keys for which the store is primary, and all pinned slots, which may receive
    /// keys.
    pub fn add_used_slots(&self, walk: &mut Walk) {
        for (word, (occupied, pinned)) in self.occupied.iter().zip(&self.pinned).enumerate() {
            walk.add_word(word, occupied | pinned);
        }
    }

    /// Prefetches a few entries starting at bucket `first`, and returns the bucket at which to continue.
    fn prefetch_buckets(&self, segment: &Segment, first: u32) -> u32 {
        let mut buckets = first..first + 4 * LOOKUPS_PER_PREFETCH as u32;
        let handles = buckets.by_ref().filter_map(|it| segment.table.get_bucket(it as usize));
        prefetch_together(handles.take(LOOKUPS_PER_PREFETCH), |handle| {
            Some(Entry::of(&self.slab, handle).lines())
        });
        buckets.start
    }
}
