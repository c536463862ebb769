//! This module implements the CLOCK hands, which walk over all entries in hash-table order.

use ringlane_base::Millis;
use ringlane_values::memory::prefetch;

use crate::memory::slab::Slab;
use crate::table::entry::Entry;
use crate::table::found::Found;
use crate::table::slot_table::{Position, SlotTable};

/// The number of buckets ahead of a hand at which entries are prefetched.
const LOOKAHEAD: usize = 8;

/// The number of slots per word of the `occupied` bitmap.
const WORD_SLOTS: usize = 64;

/// The maximum number of random buckets to probe for an entry. If all are empty, the entry after the last probe is
/// used.
const DRAWS_MAX: usize = 16;

/// A CLOCK hand: its position in the tables, and the timing of its laps.
#[derive(Clone, Copy, Debug)]
pub struct Hand {
    slot: usize,
    position: Position,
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
            let table = &segment.table;
            let mut bucket = self.position.bucket as usize;
            while bucket < table.num_buckets() {
                if let Some(ahead) = table.get_bucket(bucket + LOOKAHEAD) {
                    prefetch(entries.slab.pointer(ahead).as_ptr());
                }
                if table
                    .get_bucket(bucket)
                    .is_some_and(|it| cold == 0 || !Entry::of(entries.slab, it).header().is_cold())
                {
                    self.position.bucket = bucket as u32 + 1;
                    return Some(Found::new(self.slot, segment_id, bucket));
                }
                bucket += 1;
            }
            match slot_table.after(segment_id) {
                Some(position) => self.position = position,
                None => words += self.leave(entries),
            }
        }
        None
    }

    /// Advances to the next slot that may have entries. Returns the number of bitmap words passed.
    fn leave(&mut self, entries: Tables<'_>) -> usize {
        let occupied = entries.occupied;
        if self.lap_began == Millis(0) {
            self.lap_began = entries.now;
        }
        self.position = Position::default();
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
        self.slot = slot;
        self.position = Position::default();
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
        self.position.field = rng.u32(..crate::table::segment::FIELD_COUNT);
        if let Some(segment_id) = slots[self.slot].at(self.position) {
            let buckets = slots[self.slot].segment(segment_id).table.num_buckets() as u32;
            self.position.bucket = rng.u32(..buckets);
        }
    }
}

fn gcd(a: usize, b: usize) -> usize {
    if b == 0 { a } else { gcd(b, a % b) }
}
