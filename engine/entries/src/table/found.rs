//! This module defines the position of an entry in the tables, packed into one word.

use std::num::NonZeroU64;

use ringlane_base::SLOT_COUNT;

use crate::memory::slab::Handle;
use crate::table::segment::FIELD_COUNT;
use crate::table::slot_table::{Piece, SlotTable};

const BUCKET_BITS: u32 = 30;
const NUMBER_BITS: u32 = 17;
const KIND_SHIFT: u32 = BUCKET_BITS + NUMBER_BITS;
const SLOT_SHIFT: u32 = KIND_SHIFT + 2;
const _: () = assert!(FIELD_COUNT <= 1 << NUMBER_BITS && SLOT_COUNT == 1 << (63 - SLOT_SHIFT));
const IS_THERE: NonZeroU64 = NonZeroU64::new(1 << 63).expect("a bit is set");

/// The position of an entry, which is valid until the slot's layout changes. `Option<Found>` fits into one register,
/// because returning it through memory would slow down every request.
///
/// ```text
/// | 1 | index in `Store::slots` 14 | kind of piece 2 | its number 17 | bucket 30 |
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Found(NonZeroU64);
impl Found {
    #[inline]
    pub fn new(slot: usize, piece: Piece, bucket: usize) -> Self {
        debug_assert!(bucket < 1 << BUCKET_BITS, "a segment's table has few buckets");
        let (kind, number) = match piece {
            Piece::First => (0, 0),
            Piece::Plain(number) => (1, number),
            Piece::Hardened(number) => (2, number),
        };
        let place = (slot as u64) << SLOT_SHIFT | kind << KIND_SHIFT;
        let place = place | u64::from(number) << BUCKET_BITS | bucket as u64;
        Self(IS_THERE | place)
    }

    /// Index in `Store::slots`.
    #[inline]
    pub fn slot(self) -> usize {
        (self.0.get() >> SLOT_SHIFT) as usize & (SLOT_COUNT - 1)
    }

    #[inline]
    pub fn piece(self) -> Piece {
        let number = (self.0.get() >> BUCKET_BITS) as u32 & ((1 << NUMBER_BITS) - 1);
        match self.0.get() >> KIND_SHIFT & 3 {
            0 => Piece::First,
            1 => Piece::Plain(number),
            _ => Piece::Hardened(number),
        }
    }

    #[inline]
    pub fn bucket(self) -> usize {
        self.0.get() as usize & ((1 << BUCKET_BITS) - 1)
    }
}

/// The handle at a place where an entry was found.
#[inline(always)]
pub fn handle_at(slots: &mut [SlotTable], found: Found) -> &mut Handle {
    let table = &mut slots[found.slot()].segment_mut(found.piece()).table;
    table.get_bucket_mut(found.bucket()).expect("an entry was found there")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_place_is_what_it_was_made_of() {
        let pieces = [Piece::First, Piece::Plain(FIELD_COUNT - 1), Piece::Hardened(3)];
        for (slot, piece) in [0, 1, SLOT_COUNT - 1].into_iter().zip(pieces) {
            for bucket in [0, 447, (1 << BUCKET_BITS) - 1] {
                let found = Found::new(slot, piece, bucket);
                assert_eq!((found.slot(), found.piece(), found.bucket()), (slot, piece, bucket));
            }
        }
    }
}
