//! This module implements the spill hand, which finds spillable values among any number of other entries. It visits
//! only marked slots. A slot is marked when it gets such a value, and unmarked when the hand finds none in it.

use ringlane_entries::cursor::Cursor;
use ringlane_entries::{Entries, Entry, Found};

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
    cursor: Cursor,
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
        entries: &Entries,
        passed: &mut usize,
        is_wanted: impl Fn(Entry<'_>) -> bool,
    ) -> Stop {
        if !self.is_marked(self.slot) {
            return self.leave_slot(false);
        }
        while let Some(found) = entries.pass_entry(self.slot, &mut self.cursor) {
            *passed += 1;
            if is_wanted(entries.entry(found)) {
                self.keeps_mark = true;
                return Stop::At(found);
            }
        }
        let Some(next) = entries.next_segment(self.slot, self.cursor) else {
            return self.leave_slot(false);
        };
        self.cursor = next;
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
        self.cursor = Cursor::default();
        next.map_or(Stop::EndOfLap, |_| Stop::Between)
    }

    fn is_marked(&self, slot: usize) -> bool {
        self.marks[slot / 64] >> (slot % 64) & 1 == 1
    }
}
