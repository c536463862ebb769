//! This module records which slots of a lane are locked or set aside for a waiter. It is separate from `Locks`, so that
//! a running script can read it while the lane is borrowed.

use std::cell::Cell;

use ringlane_base::Slot;
use ringlane_message::slots::{SlotSet, WORDS};

/// A bitmap of slots. It is dense because a command with very many keys locks nearly all slots.
pub(crate) struct SlotBits([Cell<u64>; WORDS]);

impl Default for SlotBits {
    fn default() -> Self {
        Self([const { Cell::new(0) }; WORDS])
    }
}

impl SlotBits {
    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        self.0[slot.index() / 64].get() >> (slot.index() % 64) & 1 == 1
    }

    pub fn set(&self, slot: Slot, is_set: bool) {
        let (word, bit) = (&self.0[slot.index() / 64], 1 << (slot.index() % 64));
        word.set(if is_set { word.get() | bit } else { word.get() & !bit });
    }
}

#[derive(Default)]
pub struct HeldSlots {
    pub(crate) locked: SlotBits,
    /// The slots that are set aside for a waiter that still needs another slot.
    pub(crate) occupied: SlotBits,
    late_takes: Cell<u64>,
}

impl HeldSlots {
    #[inline]
    pub fn contains(&self, slot: Slot) -> bool {
        self.locked.contains(slot)
    }

    /// Whether a slot is neither locked nor set aside for a waiter.
    #[inline]
    pub fn is_free(&self, slot: Slot) -> bool {
        !self.contains(slot) && !self.occupied.contains(slot)
    }

    pub fn to_set(&self) -> SlotSet {
        SlotSet::of_words(|word| self.locked.0[word].get())
    }

    /// Returns the lowest slot that is locked or set aside.
    pub fn first(&self) -> Option<Slot> {
        let words =
            self.locked.0.iter().zip(&self.occupied.0).map(|(one, other)| one.get() | other.get());
        let (word, bits) = words.enumerate().find(|(_, bits)| *bits != 0)?;
        Slot::new((word * 64) as u16 + bits.trailing_zeros() as u16)
    }

    /// Records that a script may have used undeclared keys, and so used a slot out of the order in which commands
    /// queue.
    #[inline]
    pub fn note_late_take(&self) {
        self.late_takes.set(self.late_takes.get() + 1);
    }

    #[inline]
    pub(crate) fn late_takes(&self) -> u64 {
        self.late_takes.get()
    }
}
