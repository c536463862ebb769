//! This module defines the forms in which an entry stores its value. A string is *encoded* if it is compressed or cold.
//!
//! ```text
//! codec:      | dictionary 1 | plain length - 1, 3 |
//! blocks:     | length 3 | zstd block | length 3 | zstd block | … | last zstd block |
//! compressed: | the first 3 bytes of the codec | zstd block |
//! chunked:    | codec 4 |, and the blocks in chunks outside the slab
//! cold:       | offset, 43 bits | length, 21 bits | checksum 4 | codec, or zeros, 4 |
//! ```

use std::borrow::Cow;
use std::num::NonZeroU8;
use std::ops::Range;

use bytes::Bytes;

use crate::table::chunks::Chunks;
use crate::{BLOB_BYTES_MIN, Value};

/// The uncompressed size of one block, which is small enough to compress in one turn. A value with several blocks is
/// *long*.
pub const COMPRESSED_BLOCK_BYTES: usize = 64 << 10;
/// The plain length of the longest string that is compressed.
pub const COMPRESSED_VALUE_BYTES_MAX: usize = 4 << 20;

/// How an entry stores its value.
#[derive(Clone, Copy, Debug)]
pub enum Stored<'a> {
    Plain(Value<'a>),
    Compressed(Compressed<'a>),
    Cold(ColdValue),
}

impl Stored<'_> {
    /// The plain length of a string.
    #[inline]
    pub fn text_len(self) -> Option<usize> {
        match self {
            Self::Plain(value) => value.text_len(),
            Self::Compressed(compressed) => Some(compressed.codec.plain_len()),
            Self::Cold(cold) => Some(cold.codec.map_or(cold.len as usize, Codec::plain_len)),
        }
    }

    /// The codec and the length of the blocks, if the value is compressed, in memory or on disk.
    #[inline]
    pub fn compression(self) -> Option<(Codec, usize)> {
        match self {
            Self::Plain(_) => None,
            Self::Compressed(Compressed { codec, blocks }) => Some((codec, blocks.bytes())),
            Self::Cold(cold) => Some((cold.codec?, cold.len as usize)),
        }
    }

    /// The codec of a compressed value that is long, in memory or on disk.
    #[inline]
    pub fn long_codec(self) -> Option<Codec> {
        self.compression().map(|it| it.0).filter(|it| it.is_long())
    }
}

/// The parameters needed to decompress a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Codec {
    /// The number of the dictionary in its store.
    pub dictionary: NonZeroU8,
    last_index: u32,
}

const _: () = assert!(COMPRESSED_BLOCK_BYTES <= 1 << 16 && COMPRESSED_VALUE_BYTES_MAX <= 1 << 24);

impl Codec {
    /// The encoded size of a codec in front of a single inline block. `FULL_BYTES` is its size everywhere else.
    pub const BYTES: usize = 3;
    pub const FULL_BYTES: usize = 4;

    /// Returns None unless the length is from 1 to `COMPRESSED_VALUE_BYTES_MAX`.
    #[inline]
    pub fn new(dictionary: NonZeroU8, plain_len: usize) -> Option<Self> {
        let last_index = plain_len.checked_sub(1).filter(|it| *it < COMPRESSED_VALUE_BYTES_MAX)?;
        Some(Self { dictionary, last_index: last_index as u32 })
    }

    #[inline]
    pub fn plain_len(self) -> usize {
        self.last_index as usize + 1
    }

    #[inline]
    pub fn is_long(self) -> bool {
        self.plain_len() > COMPRESSED_BLOCK_BYTES
    }

    #[inline]
    pub(super) fn to_bytes(self) -> [u8; Self::FULL_BYTES] {
        (self.last_index << 8 | u32::from(self.dictionary.get())).to_le_bytes()
    }

    #[inline]
    pub(super) fn from_bytes(bytes: [u8; Self::FULL_BYTES]) -> Option<Self> {
        let last_index = u32::from_le_bytes(bytes) >> 8;
        Some(Self { dictionary: NonZeroU8::new(bytes[0])?, last_index })
    }
}

/// The stored bytes of a string.
#[derive(Clone, Copy, Debug)]
pub enum StoredBytes<'a> {
    Whole(&'a [u8]),
    Chunked(&'a Chunks),
}

impl<'a> StoredBytes<'a> {
    #[inline]
    pub fn bytes(self) -> usize {
        match self {
            Self::Whole(bytes) => bytes.len(),
            Self::Chunked(chunks) => chunks.bytes(),
        }
    }

    /// Returns None if the range reaches beyond the end.
    #[inline]
    pub fn get(self, range: Range<usize>) -> Option<Cow<'a, [u8]>> {
        match self {
            Self::Whole(bytes) => bytes.get(range).map(Cow::Borrowed),
            Self::Chunked(chunks) => chunks.get(range),
        }
    }

    #[inline]
    pub fn all(self) -> Cow<'a, [u8]> {
        self.get(0..self.bytes()).expect("that is their length")
    }

    /// Converts the bytes to `Chunks`, without copying if they are already chunked.
    pub fn to_chunks(self) -> Chunks {
        match self {
            Self::Whole(bytes) => Chunks::of(bytes),
            Self::Chunked(chunks) => chunks.clone(),
        }
    }
}

impl PartialEq for StoredBytes<'_> {
    #[inline]
    fn eq(&self, other: &Self) -> bool {
        matches!((self, other), (Self::Chunked(a), Self::Chunked(b)) if a.address() == b.address())
            || (self.bytes() == other.bytes() && self.all() == other.all())
    }
}

/// A compressed string.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Compressed<'a> {
    pub codec: Codec,
    pub blocks: StoredBytes<'a>,
}

impl<'a> Compressed<'a> {
    #[inline]
    pub(super) fn from_bytes(bytes: &'a [u8]) -> Self {
        let (&[dictionary, low, high], block) =
            bytes.split_first_chunk().expect("it begins with its codec");
        let codec = Codec::from_bytes([dictionary, low, high, 0]).expect("it has a dictionary");
        Self { codec, blocks: StoredBytes::Whole(block) }
    }
}

/// Where a string is in the cold file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColdValue {
    pub offset: u64,
    /// The length as stored.
    pub len: u32,
    pub checksum: u32,
    /// None if the stored bytes are plain.
    pub codec: Option<Codec>,
}

impl ColdValue {
    pub const BYTES: usize = 16;
    /// The width of the encoded `offset`. `len` takes the rest of the 64 bits.
    pub const OFFSET_BITS: u32 = 43;

    pub(super) fn to_bytes(self) -> [u8; Self::BYTES] {
        debug_assert_eq!(self.offset >> Self::OFFSET_BITS, 0);
        debug_assert_eq!(self.len >> (64 - Self::OFFSET_BITS), 0);
        let place = self.offset | u64::from(self.len) << Self::OFFSET_BITS;
        let mut bytes = (u128::from(place) | u128::from(self.checksum) << 64).to_le_bytes();
        bytes[Self::BYTES - Codec::FULL_BYTES..]
            .copy_from_slice(&self.codec.map_or_default(Codec::to_bytes));
        bytes
    }

    #[inline]
    pub(super) fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        let word = u128::from_le_bytes(bytes);
        Self {
            offset: word as u64 & ((1 << Self::OFFSET_BITS) - 1),
            len: (word as u64 >> Self::OFFSET_BITS) as u32,
            checksum: (word >> 64) as u32,
            codec: Codec::from_bytes(((word >> 96) as u32).to_le_bytes()),
        }
    }
}

/// Holds the plain form of an encoded string while it is read. It allocates nothing before its first use.
#[derive(Default)]
pub struct PlainBuffer {
    text: Vec<u8>,
    /// A long string has an allocation of its own, which a reply may share.
    blob: Option<Bytes>,
}

impl PlainBuffer {
    /// Returns the string of `len` bytes that `write` appends to an empty vector with enough capacity.
    #[inline]
    pub fn fill(&mut self, len: usize, write: impl FnOnce(&mut Vec<u8>)) -> Value<'_> {
        if len < BLOB_BYTES_MIN {
            self.text.clear();
            self.text.reserve(len);
            write(&mut self.text);
            return Value::Text(&self.text);
        }
        self.blob = None;
        let mut text = Vec::with_capacity(len);
        write(&mut text);
        Value::Blob(self.blob.insert(text.into()))
    }

    /// Returns a long string without copying it.
    #[inline]
    pub fn share(&mut self, blob: &Bytes) -> Value<'_> {
        Value::Blob(self.blob.insert(blob.clone()))
    }

    /// Drops the buffered long string, if any.
    #[inline]
    pub fn release(&mut self) {
        self.blob = None;
    }

    /// Returns a copy of a string.
    #[inline]
    pub fn hold(&mut self, text: &[u8]) -> Value<'_> {
        self.fill(text.len(), |out| out.extend_from_slice(text))
    }

    /// Returns the string that was last put into the buffer. `len` must be its length.
    #[inline]
    pub fn value(&self, len: usize) -> Value<'_> {
        self.blob
            .as_ref()
            .filter(|_| len >= BLOB_BYTES_MIN)
            .map_or(Value::Text(&self.text), Value::Blob)
    }
}
