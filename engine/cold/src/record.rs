//! This module defines the records of a cold file. The file has no name and ends with its process, so no other build
//! ever reads it.
//!
//! ```text
//! record: | version 1 | physical database 1 | key length 2 | value length 4 | checksum 4 | key | value |
//! ```
//! Numbers are little-endian. A zero in place of the version pads up to the next multiple of 4096 bytes.
//!
//! The checksum in a record covers its header and key, which only compaction reads. The checksum of the value is in
//! the entry. Both also cover the key and the record's `Place`, so data from another place or time does not pass.

use crc32fast::Hasher;

use crate::options::{COLD_KEY_BYTES_MAX, COLD_VALUE_BYTES_MAX};

const VERSION: u8 = 1;
const FIELDS_BYTES: usize = 8;
pub const HEADER_BYTES: usize = FIELDS_BYTES + size_of::<u32>();

/// Where and when a record was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Place {
    pub offset: u64,
    /// The number that the extent got when it was last opened.
    pub sequence: u64,
}

impl Place {
    /// The initial value of both checksums of a record with this key.
    pub fn seed(self, key: &[u8]) -> u32 {
        let place = u128::from(self.sequence) << 64 | u128::from(self.offset);
        checksum(checksum(0, &place.to_le_bytes()), key)
    }
}

/// Continues a CRC-32.
pub fn checksum(seed: u32, bytes: &[u8]) -> u32 {
    let mut hasher = Hasher::new_with_initial(seed);
    hasher.update(bytes);
    hasher.finalize()
}

/// A record without the bytes of its value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    pub physical: u8,
    pub key: &'a [u8],
    pub value_len: usize,
}

/// What some bytes of the file begin with.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Parsed<'a> {
    /// A valid header and key. The value may reach beyond the bytes.
    Record(Record<'a>),
    Padding,
    /// The header or the key reaches beyond the bytes.
    Incomplete,
    Damaged,
}

impl<'a> Record<'a> {
    /// Parses bytes that were read at `place`.
    pub fn parse(bytes: &'a [u8], place: Place) -> Parsed<'a> {
        if bytes.first() == Some(&0) {
            return Parsed::Padding;
        }
        let Some((fields, rest)) = bytes.split_first_chunk::<FIELDS_BYTES>() else {
            return Parsed::Incomplete;
        };
        let Some((expected, rest)) = rest.split_first_chunk() else { return Parsed::Incomplete };
        let [version, physical, low, high, value_len @ ..] = *fields;
        let key_len = usize::from(u16::from_le_bytes([low, high]));
        let value_len = u32::from_le_bytes(value_len) as usize;
        if version != VERSION || key_len > COLD_KEY_BYTES_MAX || value_len > COLD_VALUE_BYTES_MAX {
            return Parsed::Damaged;
        }
        let Some(key) = rest.get(..key_len) else { return Parsed::Incomplete };
        if checksum(place.seed(key), fields) != u32::from_le_bytes(*expected) {
            return Parsed::Damaged;
        }
        Parsed::Record(Self { physical, key, value_len })
    }

    /// Fills `out`, which has `self.bytes()` bytes, and returns the checksum of the value.
    pub fn write(self, value: &[u8], place: Place, out: &mut [u8]) -> u32 {
        let seed = place.seed(self.key);
        out[..2].copy_from_slice(&[VERSION, self.physical]);
        out[2..4].copy_from_slice(&(self.key.len() as u16).to_le_bytes());
        out[4..FIELDS_BYTES].copy_from_slice(&(self.value_len as u32).to_le_bytes());
        let of_header = checksum(seed, &out[..FIELDS_BYTES]);
        out[FIELDS_BYTES..HEADER_BYTES].copy_from_slice(&of_header.to_le_bytes());
        out[HEADER_BYTES..self.value_start()].copy_from_slice(self.key);
        out[self.value_start()..].copy_from_slice(value);
        checksum(seed, value)
    }

    pub fn value_start(self) -> usize {
        HEADER_BYTES + self.key.len()
    }

    /// The length of the whole record.
    pub fn bytes(self) -> usize {
        self.value_start() + self.value_len
    }
}
