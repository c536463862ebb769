//! This module walks through the tables in slices, between which they may change.
//!
//! A cursor meets each entry that stays in its slot at least once. If the entries of its segment have changed buckets since
//! the last step, it begins that segment again.

use crate::memory::{TRACES_TOGETHER, ask_together};
use crate::table::segment::Segment;
use crate::table::slot_table::{Position, SegmentId};
use crate::{Entries, Entry, Found};

/// How far ahead of a cursor the memory of entries is prefetched.
const BUCKETS_AHEAD: u32 = 16;

/// A position among the entries of one slot. The default is the beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cursor {
    position: Position,
    /// The generation of the segment at the last step.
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
    /// A bit for the index of each slot that remains. It is empty if none does.
    slots: Vec<u64>,
    /// The slot that has been begun, and its next segment.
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

    /// Notes that a segment of this slot has been visited, and which one follows it in the store.
    pub fn advance(&mut self, slot: usize, next: Option<(usize, Cursor)>) {
        self.begun = next.filter(|next| next.0 == slot);
        if self.begun.is_none() {
            self.slots[slot / 64] &= !(1 << (slot % 64));
            while self.slots.pop_if(|bits| *bits == 0).is_some() {}
        }
    }
}

impl Entries {
    /// The entry at or after the cursor, unless its segment has no more.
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
            cursor.prefetched = self.fetch_buckets(segment, cursor.prefetched);
        }
        Some(Found::new(slot, segment_id, bucket))
    }

    /// Returns that entry, and moves past it.
    #[inline]
    pub fn pass_entry(&self, slot: usize, cursor: &mut Cursor) -> Option<Found> {
        self.peek_entry(slot, cursor).inspect(|_| cursor.pass())
    }

    /// Keeps a cursor from beginning its segment again, for a walk that may miss entries but must not be held up.
    pub(crate) fn forgo_restart(&self, slot: usize, cursor: &mut Cursor) {
        if let Some(segment_id) = self.slots[slot].at(cursor.position) {
            cursor.generation = self.slots[slot].segment(segment_id).generation;
        }
    }

    /// The beginning of the segment after the cursor's, unless the slot has no more.
    pub fn next_segment(&self, slot: usize, cursor: Cursor) -> Option<Cursor> {
        let table = &self.slots[slot];
        Some(Cursor { position: table.after(table.at(cursor.position)?)?, ..Cursor::default() })
    }

    /// The same in this slot or else the next, unless the store has no more.
    pub fn next_place(&self, (slot, cursor): (usize, Cursor)) -> Option<(usize, Cursor)> {
        let next =
            self.next_segment(slot, cursor).map_or((slot + 1, Cursor::default()), |it| (slot, it));
        (next.0 < self.slots.len()).then_some(next)
    }

    /// The segment of a cursor, unless its slot has no more.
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

    /// Shrinks the segment that a visitor may have emptied. Returns the next place, and the units of passing its buckets.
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

    /// Adds the slots to a walk that have keys of which the store is the primary, or that are pinned and may get some.
    pub fn add_used_slots(&self, walk: &mut Walk) {
        for (word, (occupied, pinned)) in self.occupied.iter().zip(&self.pinned).enumerate() {
            walk.add_word(word, occupied | pinned);
        }
    }

    /// Prefetches the next few entries from this bucket on, and returns the bucket behind them.
    fn fetch_buckets(&self, segment: &Segment, first: u32) -> u32 {
        let mut buckets = first..first + 4 * TRACES_TOGETHER as u32;
        let handles = buckets.by_ref().filter_map(|it| segment.table.get_bucket(it as usize));
        ask_together(handles.take(TRACES_TOGETHER), |handle| {
            Some(Entry::of(&self.slab, handle).lines())
        });
        buckets.start
    }
}
