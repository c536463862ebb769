//! This module tracks a background walk through some slots of a store.

use crate::table::slot_table::Position;

#[derive(Default)]
pub struct Walk {
    /// A bit for the index of each slot that remains. It is empty if none does.
    slots: Vec<u64>,
    /// The slot that has been begun, and its next segment.
    begun: Option<(usize, Position)>,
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

    pub fn add(&mut self, slot: usize) {
        self.add_word(slot / 64, 1 << (slot % 64));
    }

    /// The next segment to visit, outside the slots in the bitmap `skipped`.
    pub fn next(&self, skipped: &[u64]) -> Option<(usize, Position)> {
        let open = |word: usize| self.slots[word] & !skipped.get(word).unwrap_or(&0);
        self.begun.filter(|(slot, _)| open(slot / 64) >> (slot % 64) & 1 == 1).or_else(|| {
            let word = (0..self.slots.len()).rfind(|word| open(*word) != 0)?;
            Some((word * 64 + open(word).trailing_zeros() as usize, Position::default()))
        })
    }

    /// Notes that a segment of this slot has been visited, and which one follows it in the store.
    pub fn advance(&mut self, slot: usize, next: Option<(usize, Position)>) {
        self.begun = next.filter(|next| next.0 == slot);
        if self.begun.is_none() {
            self.slots[slot / 64] &= !(1 << (slot % 64));
            while self.slots.pop_if(|bits| *bits == 0).is_some() {}
        }
    }
}
