//! This module defines the position of an entry in the tables, packed into one word.

use std::num::NonZeroU64;

use ringlane_base::SLOT_COUNT;

use crate::memory::slab::Handle;
use crate::table::segment::FIELD_COUNT;
use crate::table::slot_table::{SegmentId, SlotTable};

const BUCKET_BITS: u32 = 30;
const NUMBER_BITS: u32 = 17;
const KIND_SHIFT: u32 = BUCKET_BITS + NUMBER_BITS;
const SLOT_SHIFT: u32 = KIND_SHIFT + 2;
const _: () = assert!(FIELD_COUNT <= 1 << NUMBER_BITS && SLOT_COUNT == 1 << (63 - SLOT_SHIFT));
const NONZERO_BIT: NonZeroU64 = NonZeroU64::new(1 << 63).expect("a bit is set");

/// The position of an entry, which is valid until the slot's layout changes. `Option<Found>` fits into one register,
/// because returning it through memory would slow down every request.
///
/// ```text
/// | 1 | index in `Entries::slots` 14 | kind of segment 2 | its number 17 | bucket 30 |
/// ```
#[derive(Clone, Copy, Debug)]
pub struct Found(NonZeroU64);
impl Found {
    #[inline]
    pub fn new(slot: usize, segment_id: SegmentId, bucket: usize) -> Self {
        debug_assert!(bucket < 1 << BUCKET_BITS, "a segment's table has few buckets");
        let (kind, number) = match segment_id {
            SegmentId::First => (0, 0),
            SegmentId::Plain(number) => (1, number),
            SegmentId::Hardened(number) => (2, number),
        };
        let place = (slot as u64) << SLOT_SHIFT | kind << KIND_SHIFT;
        let place = place | u64::from(number) << BUCKET_BITS | bucket as u64;
        Self(NONZERO_BIT | place)
    }

    /// Index in `Entries::slots`.
    #[inline]
    pub fn slot(self) -> usize {
        (self.0.get() >> SLOT_SHIFT) as usize & (SLOT_COUNT - 1)
    }

    #[inline]
    pub fn segment_id(self) -> SegmentId {
        let number = (self.0.get() >> BUCKET_BITS) as u32 & ((1 << NUMBER_BITS) - 1);
        match self.0.get() >> KIND_SHIFT & 3 {
            0 => SegmentId::First,
            1 => SegmentId::Plain(number),
            _ => SegmentId::Hardened(number),
        }
    }

    #[inline]
    pub fn bucket(self) -> usize {
        self.0.get() as usize & ((1 << BUCKET_BITS) - 1)
    }
}

/// Returns the handle of the entry at this position.
#[inline(always)]
pub fn handle_at(slots: &mut [SlotTable], found: Found) -> &mut Handle {
    let table = &mut slots[found.slot()].segment_mut(found.segment_id()).table;
    table.get_bucket_mut(found.bucket()).expect("an entry was found there")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_survives_being_packed() {
        let segment_ids =
            [SegmentId::First, SegmentId::Plain(FIELD_COUNT - 1), SegmentId::Hardened(3)];
        for (slot, segment_id) in [0, 1, SLOT_COUNT - 1].into_iter().zip(segment_ids) {
            for bucket in [0, 447, (1 << BUCKET_BITS) - 1] {
                let found = Found::new(slot, segment_id, bucket);
                assert_eq!(
                    (found.slot(), found.segment_id(), found.bucket()),
                    (slot, segment_id, bucket)
                );
            }
        }
    }
}
