//! This module implements the spill hand, which finds spillable values among any number of other entries. It visits
//! only marked slots. A slot is marked when it gets such a value, and unmarked when the hand finds none in it.

use ringlane_values::memory::prefetch;

use crate::memory::slab::Slab;
use crate::table::entry::Entry;
use crate::table::found::Found;
use crate::table::slot_table::{Position, SlotTable};

/// How many buckets ahead of itself the hand begins to load entries.
const LOOKAHEAD: usize = 8;

/// Where the hand has stopped.
pub enum Stop {
    At(Found),
    /// It has passed the end of a segment or a slot.
    Between,
    EndOfLap,
}

#[derive(Default)]
pub struct SpillHand {
    marks: Vec<u64>,
    marked: usize,
    slot: usize,
    position: Position,
    /// That of the segment, when the hand last stopped in it.
    generation: u16,
    /// Whether the current slot stays marked.
    keeps_mark: bool,
}

impl SpillHand {
    pub fn new(slots: usize) -> Self {
        Self { marks: vec![0; slots.div_ceil(64)], ..Self::default() }
    }

    pub fn has_marks(&self) -> bool {
        self.marked > 0
    }

    pub fn slot(&self) -> usize {
        self.slot
    }

    pub fn mark(&mut self, slot: usize) {
        self.marked += usize::from(!self.is_marked(slot));
        self.marks[slot / 64] |= 1 << (slot % 64);
        self.keeps_mark |= slot == self.slot;
    }

    /// Moves to the next entry of the current segment that is wanted, and adds the entries that it passes to `passed`.
    pub fn step(
        &mut self,
        (slots, slab): (&[SlotTable], &Slab),
        passed: &mut usize,
        is_wanted: impl Fn(Entry<'_>) -> bool,
    ) -> Stop {
        let table = &slots[self.slot];
        let Some(piece) = table.at(self.position).filter(|_| self.is_marked(self.slot)) else {
            return self.leave_slot(false);
        };
        let segment = table.segment(piece);
        if std::mem::replace(&mut self.generation, segment.generation) != segment.generation {
            self.position.bucket = 0;
        }
        for bucket in self.position.bucket as usize..segment.table.num_buckets() {
            if let Some(ahead) = segment.table.get_bucket(bucket + LOOKAHEAD) {
                prefetch(slab.pointer(ahead).as_ptr());
            }
            let Some(handle) = segment.table.get_bucket(bucket) else { continue };
            *passed += 1;
            if is_wanted(Entry::of(slab, handle)) {
                (self.position.bucket, self.keeps_mark) = (bucket as u32 + 1, true);
                return Stop::At(Found::new(self.slot, piece, bucket));
            }
        }
        let Some(next) = table.after(piece) else { return self.leave_slot(false) };
        self.position = next;
        Stop::Between
    }

    /// Moves to the next marked slot. `must_return` keeps the mark of the current one.
    pub fn leave_slot(&mut self, must_return: bool) -> Stop {
        let (word, bit) = (self.slot / 64, self.slot % 64);
        if !std::mem::take(&mut self.keeps_mark) && !must_return && self.is_marked(self.slot) {
            self.marks[word] &= !(1 << bit);
            self.marked -= 1;
        }
        let rest = std::iter::once(self.marks[word] & (u64::MAX << bit << 1))
            .chain(self.marks[word + 1..].iter().copied());
        let next = rest.zip(word..).find(|(bits, _)| *bits != 0);
        self.slot = next.map_or(0, |(bits, word)| word * 64 + bits.trailing_zeros() as usize);
        self.position = Position::default();
        next.map_or(Stop::EndOfLap, |_| Stop::Between)
    }

    fn is_marked(&self, slot: usize) -> bool {
        self.marks[slot / 64] >> (slot % 64) & 1 == 1
    }
}
