//! This module defines shards. A shard is a run of adjacent slots, and is the unit in which slots are assigned to
//! lanes.

use crate::slot::{SLOT_COUNT, Slot};

/// How many shards the keyspace has. A shard is the unit of everything between nodes.
pub const SHARD_COUNT: usize = 1024;

/// Adjacent slots that make a shard.
pub const SLOTS_PER_SHARD: usize = SLOT_COUNT / SHARD_COUNT;
const _: () = assert!(SLOTS_PER_SHARD * SHARD_COUNT == SLOT_COUNT);

/// A run of 16 adjacent slots: 0 to 1023.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Shard(u16);

impl Shard {
    pub const FIRST: Self = Self(0);

    /// The shard with this number; None from 1024 on.
    pub fn new(number: u16) -> Option<Self> {
        (usize::from(number) < SHARD_COUNT).then_some(Self(number))
    }

    #[inline]
    pub fn of(slot: Slot) -> Self {
        Self((slot.index() / SLOTS_PER_SHARD) as u16)
    }

    /// All of them, in order.
    pub fn all() -> impl Iterator<Item = Self> {
        (0..SHARD_COUNT as u16).map(Self)
    }

    #[inline]
    pub fn index(self) -> usize {
        usize::from(self.0)
    }

    pub fn number(self) -> u16 {
        self.0
    }

    pub fn slots(self) -> impl Iterator<Item = Slot> {
        let first = self.0 * SLOTS_PER_SHARD as u16;
        (first..first + SLOTS_PER_SHARD as u16).filter_map(Slot::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_is_of_the_shard_that_lists_it() {
        let mut slots = 0;
        for shard in Shard::all() {
            for slot in shard.slots() {
                assert_eq!((Shard::of(slot), slot.index()), (shard, slots));
                slots += 1;
            }
        }
        assert_eq!((slots, Shard::new(1024)), (SLOT_COUNT, None));
    }
}
