//! This module implements the CLOCK hands, which walk over all entries in hash-table order.

use ringlane_base::Millis;
use ringlane_values::memory::{prefetch, prefetch_value};

use crate::memory::slab::Slab;
use crate::table::entry::Entry;
use crate::table::found::Found;
use crate::table::segment::{FIELD_COUNT, Segment};
use crate::table::slot_table::{Position, SlotTable};

/// A hand looks at this many buckets at once, and prefetches the entries of as many beyond them.
const GROUP_BUCKETS: usize = 16;

/// The number of slots per word of the `occupied` bitmap.
const WORD_SLOTS: usize = 64;

/// The maximum number of random buckets to probe for an entry. If all are empty, the entry after the last probe is
/// used.
const DRAWS_MAX: usize = 16;

/// A CLOCK hand: its position in the tables, and the timing of its laps.
#[derive(Clone, Copy, Debug)]
pub struct Hand {
    slot: usize,
    /// Where the next group of buckets begins.
    position: Position,
    /// A bit for each bucket of the group before `position` that had an entry and has not been passed.
    unpassed: u16,
    /// The number of `occupied` words (64 slots each) by which the hand advances after finishing one. It is about 0.618
    /// of all words (the golden ratio), so that a partial lap covers the keyspace evenly and leaves no sparse region
    /// behind.
    stride: usize,
    /// The number of bitmap words passed in the current lap.
    words: usize,
    lap_began: Millis,
    /// The duration of the last lap, or 0 until the first lap has ended.
    lap_ms: u64,
}

/// The memory on the way to a hand's next entries. Each step needs that of the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HandStep {
    Slot,
    Buckets,
    Entries,
}

impl HandStep {
    pub const LAST_TO_FIRST: [Self; 3] = [Self::Entries, Self::Buckets, Self::Slot];
}

/// The tables that a hand scans.
#[derive(Clone, Copy)]
pub struct Tables<'a> {
    pub slots: &'a [SlotTable],
    /// The bitmap of the slots that may have entries; see `Entries::occupied`.
    pub occupied: &'a [u64],
    /// The number of cold entries in each slot. The hand skips cold entries unless this is empty.
    pub cold: &'a [u32],
    pub slab: &'a Slab,
    /// The current time on the monotonic clock.
    pub now: Millis,
}

impl Hand {
    /// Creates a hand for the given number of slots.
    pub fn new(slots: usize) -> Self {
        let words = slots.div_ceil(WORD_SLOTS);
        let mut stride = (words * 618 / 1000).max(1);
        while gcd(stride, words) > 1 {
            stride += 1;
        }
        Self {
            slot: 0,
            position: Position::default(),
            unpassed: 0,
            stride,
            words: 0,
            lap_began: Millis(0),
            lap_ms: 0,
        }
    }

    /// Advances to the next entry and returns it, or returns None if a full lap finds no entry.
    pub fn next(&mut self, entries: Tables<'_>) -> Option<Found> {
        let mut words = 0;
        while words <= entries.occupied.len() {
            let slot_table = &entries.slots[self.slot];
            // The slot may belong to a shard for which the store is not primary.
            let is_there = entries.occupied[self.slot / WORD_SLOTS] >> (self.slot % WORD_SLOTS) & 1;
            let cold = entries.cold.get(self.slot).map_or(0, |count| *count as usize);
            let is_all_cold =
                cold > 0 && self.position == Position::default() && cold == slot_table.len();
            let Some(segment_id) =
                slot_table.at(self.position).filter(|_| is_there == 1 && !is_all_cold)
            else {
                words += self.leave(entries);
                continue;
            };
            let segment = slot_table.segment(segment_id);
            while let Some(bucket) = self.next_bucket(segment, entries) {
                if segment
                    .table
                    .get_bucket(bucket)
                    .is_some_and(|it| cold == 0 || !Entry::of(entries.slab, it).header().is_cold())
                {
                    return Some(Found::new(self.slot, segment_id, bucket));
                }
            }
            match slot_table.after(segment_id) {
                Some(position) => self.position = position,
                None => words += self.leave(entries),
            }
        }
        None
    }

    /// Returns the next bucket of the segment that had an entry when the hand reached its group.
    #[inline]
    fn next_bucket(&mut self, segment: &Segment, entries: Tables<'_>) -> Option<usize> {
        while self.unpassed == 0 {
            let first = self.position.bucket as usize;
            if first >= segment.table.num_buckets() {
                return None;
            }
            self.unpassed = full_buckets(segment, first);
            self.position.bucket += GROUP_BUCKETS as u32;
            // A hand that has jumped is about to jump again.
            if first.is_multiple_of(GROUP_BUCKETS) {
                self.prefetch_ahead(segment, entries);
            }
        }
        let offset = self.unpassed.trailing_zeros() as usize;
        self.unpassed &= self.unpassed - 1;
        Some(self.position.bucket as usize - GROUP_BUCKETS + offset)
    }

    /// Prefetches the entries of the next group. Most tables have only a few groups, so that is often in the next slot,
    /// whose table has been prefetched one slot earlier.
    fn prefetch_ahead(&self, segment: &Segment, entries: Tables<'_>) {
        let first_segment = |slot: usize| entries.slots.get(slot).map(|it| it.plain(0).1);
        let (mut segment, mut first) = (segment, self.position.bucket as usize);
        if first >= segment.table.num_buckets() {
            if let Some(later) = first_segment(self.slot + 2) {
                [0, GROUP_BUCKETS as u64]
                    .into_iter()
                    .flat_map(|it| later.lines_of(it))
                    .for_each(prefetch);
            }
            let Some(next) = first_segment(self.slot + 1) else { return };
            (segment, first) = (next, 0);
        }
        prefetch_entries(segment, first, full_buckets(segment, first), entries.slab);
    }

    /// Prefetches a step towards the entries that the hand passes next, which `prefetch_ahead` has asked for too long ago if
    /// the hand has rested since.
    pub fn prefetch(&self, slots: &[SlotTable], slab: &Slab, step: HandStep) {
        let table = &slots[self.slot];
        if step == HandStep::Slot {
            return prefetch_value(table);
        }
        let Some(segment) = table.at(self.position).map(|it| table.segment(it)) else { return };
        let next = self.position.bucket as usize;
        let current = next.saturating_sub(GROUP_BUCKETS);
        if step == HandStep::Buckets {
            return [current, next]
                .into_iter()
                .flat_map(|it| segment.lines_of(it as u64))
                .for_each(prefetch);
        }
        prefetch_entries(segment, current, self.unpassed, slab);
        prefetch_entries(segment, next, full_buckets(segment, next), slab);
    }

    /// Advances to the next slot that may have entries. Returns the number of bitmap words passed.
    fn leave(&mut self, entries: Tables<'_>) -> usize {
        let occupied = entries.occupied;
        if self.lap_began == Millis(0) {
            self.lap_began = entries.now;
        }
        (self.position, self.unpassed) = (Position::default(), 0);
        let (mut word, bit) = (self.slot / WORD_SLOTS, self.slot % WORD_SLOTS);
        let mut bits = occupied[word] & (u64::MAX << bit << 1);
        let mut passed = 0;
        while bits == 0 {
            word = (word + self.stride) % occupied.len();
            bits = occupied[word];
            passed += 1;
            self.words += 1;
            if self.words == occupied.len() {
                self.words = 0;
                self.lap_ms = entries.now.since(self.lap_began);
                self.lap_began = entries.now;
            }
            if passed > occupied.len() {
                return passed;
            }
        }
        self.slot = word * WORD_SLOTS + bits.trailing_zeros() as usize;
        passed
    }

    /// The estimated idle time of an entry that this hand found unused: half a lap, in milliseconds.
    pub fn estimated_idle_ms(&self) -> u64 {
        self.lap_ms / 2
    }

    /// Moves to another slot.
    pub fn jump(&mut self, slot: usize) {
        (self.slot, self.position, self.unpassed) = (slot, Position::default(), 0);
    }

    /// Moves to a random entry in `slots`, which should be few, with roughly uniform probability. Taking the entry
    /// after a random position would favour new entries, because old ones accumulate in full slots and right after
    /// other entries.
    pub fn jump_to_entry(&mut self, slots: &[SlotTable], rng: &mut fastrand::Rng) {
        let entries: usize = slots.iter().map(SlotTable::len).sum();
        let (drawn, mut passed) = (rng.usize(..entries.max(1)), 0);
        let slot = slots.iter().position(|slot_table| {
            passed += slot_table.len();
            drawn < passed
        });
        let Some(slot) = slot else { return };
        self.jump(slot);
        for _ in 0..DRAWS_MAX {
            self.jump_bucket(slots, rng);
            let Some(segment_id) = slots[slot].at(self.position) else { return };
            let bucket = self.position.bucket as usize;
            if slots[slot].segment(segment_id).table.get_bucket(bucket).is_some() {
                return;
            }
        }
    }

    /// Moves to a random bucket of the current slot.
    pub fn jump_bucket(&mut self, slots: &[SlotTable], rng: &mut fastrand::Rng) {
        self.unpassed = 0;
        self.position.field = rng.u32(..FIELD_COUNT);
        if let Some(segment_id) = slots[self.slot].at(self.position) {
            let buckets = slots[self.slot].segment(segment_id).table.num_buckets() as u32;
            self.position.bucket = rng.u32(..buckets);
        }
    }
}

/// Returns a bit for each bucket with an entry in the group that begins at `first`. It needs no branch for each bucket,
/// which could not be predicted.
#[inline]
fn full_buckets(segment: &Segment, first: usize) -> u16 {
    let buckets = first..segment.table.num_buckets().min(first + GROUP_BUCKETS);
    buckets.rev().fold(0, |bits, it| bits << 1 | u16::from(segment.table.get_bucket(it).is_some()))
}

/// Prefetches the entries in the buckets of the group at `first` whose bits are set.
#[inline]
fn prefetch_entries(segment: &Segment, first: usize, mut bits: u16, slab: &Slab) {
    while bits != 0 {
        if let Some(handle) = segment.table.get_bucket(first + bits.trailing_zeros() as usize) {
            prefetch(slab.pointer(handle).as_ptr());
        }
        bits &= bits - 1;
    }
}

fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}
