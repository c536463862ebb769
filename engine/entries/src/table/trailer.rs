//! This module defines the trailer of an entry, which follows its value. Most entries have none.
//!
//! ```text
//! trailer: | stamp 8, if any | extras, if any |
//! extras:  | length 2 | marks 1 | incarnation 4, if any | time of creation 6, if any | sliding span 4, if any |
//!          | flags 4, unless 0 | tag records, 4 each |
//! ```

use ringlane_base::Millis;
use smallvec::SmallVec;

use crate::metadata::{
    Attributes, Dot, ENTRY_TAGS_MAX, HAS_FLAGS, HAS_INCARNATION, Incarnation, Marks, Stamp,
};

pub const STAMP_BYTES: usize = 8;
pub const HEAD_BYTES: usize = 3;
const INCARNATION_BYTES: usize = 4;
const CREATED_BYTES: usize = 6;
const SPAN_BYTES: usize = 4;
const FLAGS_BYTES: usize = 4;
const RECORD_BYTES: usize = 4;
const HAS_CREATED: u8 = 1;
const HAS_SPAN: u8 = 2;

const _: () = assert!(
    HEAD_BYTES
        + INCARNATION_BYTES
        + CREATED_BYTES
        + SPAN_BYTES
        + FLAGS_BYTES
        + ENTRY_TAGS_MAX * RECORD_BYTES
        <= u16::MAX as usize
);

/// The index of a record in `Tags`, which stands for one tag in one shard. It is valid in one store only.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordId(pub u32);

/// The decoded form of a trailer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Trailer {
    pub stamp: Option<Stamp>,
    pub attributes: Attributes,
    /// The entry's tag records. The record of its class comes first.
    pub records: SmallVec<RecordId, 6>,
}

impl Trailer {
    pub fn set_dot(&mut self, dot: Dot) {
        (self.stamp, self.attributes.incarnation) = (Some(dot.stamp), Some(dot.incarnation));
    }

    #[inline]
    pub fn has_extras(&self) -> bool {
        !self.records.is_empty() || self.attributes != Attributes::default()
    }

    #[inline]
    fn extras_bytes(&self) -> usize {
        HEAD_BYTES
            + self.attributes.incarnation.map_or(0, |_| INCARNATION_BYTES)
            + self.attributes.created.map_or(0, |_| CREATED_BYTES)
            + self.attributes.sliding_ms.map_or(0, |_| SPAN_BYTES)
            + usize::from(self.attributes.flags != 0) * FLAGS_BYTES
            + self.records.len() * RECORD_BYTES
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.stamp.map_or(0, |_| STAMP_BYTES)
            + if self.has_extras() { self.extras_bytes() } else { 0 }
    }

    /// Passes the encoding to `put` in pieces, which have `self.bytes()` bytes together.
    #[inline]
    pub fn encode(&self, mut put: impl FnMut(&[u8])) {
        if let Some(stamp) = self.stamp {
            put(&stamp.0.to_le_bytes());
        }
        if !self.has_extras() {
            return;
        }
        let Attributes { marks: _, created, sliding_ms, incarnation, flags } = self.attributes;
        put(&u16::try_from(self.extras_bytes())
            .expect("the number of tags is limited")
            .to_le_bytes());
        put(&[self.attributes.bits()
            | created.map_or(0, |_| HAS_CREATED)
            | sliding_ms.map_or(0, |_| HAS_SPAN)]);
        if let Some(incarnation) = incarnation {
            put(&incarnation.0.to_le_bytes());
        }
        if let Some(created) = created {
            put(&created.0.to_le_bytes()[..CREATED_BYTES]);
        }
        if let Some(span) = sliding_ms {
            put(&span.to_le_bytes());
        }
        if flags != 0 {
            put(&flags.to_le_bytes());
        }
        for record in &self.records {
            put(&record.0.to_le_bytes());
        }
    }
}

/// The encoded part of a trailer after the stamp: the entry's attributes and tag records.
#[derive(Clone, Copy)]
pub struct Extras<'a>(pub &'a [u8]);

impl<'a> Extras<'a> {
    /// The empty extras, for an entry that has none.
    pub const NONE: Self = Self(&[0; HEAD_BYTES]);

    #[inline]
    fn has(self, bit: u8) -> bool {
        self.0[HEAD_BYTES - 1] & bit != 0
    }

    #[inline]
    pub fn marks(self) -> Marks {
        Marks::from_bits_truncate(self.0[HEAD_BYTES - 1])
    }

    #[inline]
    pub fn incarnation(self) -> Option<Incarnation> {
        let bytes = self.0[HEAD_BYTES..].first_chunk().filter(|_| self.has(HAS_INCARNATION))?;
        Some(Incarnation(u32::from_le_bytes(*bytes)))
    }

    #[inline]
    fn created_offset(self) -> usize {
        HEAD_BYTES + usize::from(self.has(HAS_INCARNATION)) * INCARNATION_BYTES
    }

    #[inline]
    fn span_offset(self) -> usize {
        self.created_offset() + usize::from(self.has(HAS_CREATED)) * CREATED_BYTES
    }

    #[inline]
    pub fn sliding_ms(self) -> Option<u32> {
        if !self.has(HAS_SPAN) {
            return None;
        }
        self.0[self.span_offset()..].first_chunk().copied().map(u32::from_le_bytes)
    }

    #[inline]
    fn flags_offset(self) -> usize {
        self.span_offset() + usize::from(self.has(HAS_SPAN)) * SPAN_BYTES
    }

    #[inline]
    pub fn flags(self) -> u32 {
        if !self.has(HAS_FLAGS) {
            return 0;
        }
        self.0[self.flags_offset()..].first_chunk().copied().map_or(0, u32::from_le_bytes)
    }

    #[inline]
    pub fn attributes(self) -> Attributes {
        let created = self.has(HAS_CREATED).then(|| {
            let mut bytes = [0; 8];
            bytes[..CREATED_BYTES]
                .copy_from_slice(&self.0[self.created_offset()..][..CREATED_BYTES]);
            Millis(u64::from_le_bytes(bytes))
        });
        Attributes {
            marks: self.marks(),
            created,
            sliding_ms: self.sliding_ms(),
            incarnation: self.incarnation(),
            flags: self.flags(),
        }
    }

    #[inline]
    pub fn records(self) -> impl ExactSizeIterator<Item = RecordId> + 'a {
        let offset = self.flags_offset() + usize::from(self.has(HAS_FLAGS)) * FLAGS_BYTES;
        self.0[offset..].as_chunks().0.iter().map(|bytes| RecordId(u32::from_le_bytes(*bytes)))
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::wire::{bytes_of, read_whole};

    use super::*;

    #[test]
    fn every_combination_of_attributes_is_read_back() {
        for bits in 0..16 {
            let attributes = Attributes {
                marks: Marks::STALE,
                created: (bits & 1 != 0).then_some(Millis(1)),
                sliding_ms: (bits & 2 != 0).then_some(2),
                incarnation: (bits & 4 != 0).then_some(Incarnation(3)),
                flags: if bits & 8 == 0 { 0 } else { u32::MAX - 1 },
            };
            let trailer = Trailer { stamp: None, attributes, records: vec![RecordId(5)].into() };
            let mut bytes = Vec::new();
            trailer.encode(|part| bytes.extend_from_slice(part));
            assert_eq!((bytes.len(), Extras(&bytes).attributes()), (trailer.bytes(), attributes));
            assert!(Extras(&bytes).records().eq([RecordId(5)]));
            assert_eq!(read_whole(&bytes_of(&attributes)), Ok(attributes));
        }
        assert_eq!(bytes_of(&Attributes::default()), [0; 3]);
    }
}
