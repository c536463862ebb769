//! This module defines the forms in which an entry stores its value. A string is *encoded* if it is compressed or cold.
//!
//! ```text
//! codec:      | dictionary 1 | plain length - 1, 2 |
//! compressed: | codec 3 | zstd block |
//! cold:       | offset 6 | length 3 | checksum 4 | codec, or zeros, 3 |
//! ```

use std::num::NonZeroU8;

use bytes::Bytes;

use crate::{BLOB_BYTES_MIN, Value};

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

    /// The codec and the length of the block, if the value is compressed, in memory or on disk.
    #[inline]
    pub fn compression(self) -> Option<(Codec, usize)> {
        match self {
            Self::Plain(_) => None,
            Self::Compressed(Compressed { codec, block }) => Some((codec, block.len())),
            Self::Cold(cold) => Some((cold.codec?, cold.len as usize)),
        }
    }
}

/// What is needed to decompress a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Codec {
    /// The number of the dictionary in its store.
    pub dictionary: NonZeroU8,
    last_index: u16,
}

impl Codec {
    pub const BYTES: usize = 3;

    /// Returns None unless the length is from 1 byte to 64 KiB.
    #[inline]
    pub fn new(dictionary: NonZeroU8, plain_len: usize) -> Option<Self> {
        Some(Self { dictionary, last_index: plain_len.checked_sub(1)?.try_into().ok()? })
    }

    #[inline]
    pub fn plain_len(self) -> usize {
        usize::from(self.last_index) + 1
    }

    #[inline]
    pub(super) fn to_bytes(self) -> [u8; Self::BYTES] {
        let [low, high] = self.last_index.to_le_bytes();
        [self.dictionary.get(), low, high]
    }

    #[inline]
    fn from_bytes([dictionary, last_index @ ..]: [u8; Self::BYTES]) -> Option<Self> {
        Some(Self {
            dictionary: NonZeroU8::new(dictionary)?,
            last_index: u16::from_le_bytes(last_index),
        })
    }
}

/// A compressed string.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Compressed<'a> {
    pub codec: Codec,
    pub block: &'a [u8],
}

impl<'a> Compressed<'a> {
    /// The longest block that an entry can hold.
    pub const BLOCK_BYTES_MAX: usize = u16::MAX as usize - Codec::BYTES;

    #[inline]
    pub(super) fn from_bytes(bytes: &'a [u8]) -> Self {
        let (codec, block) = bytes.split_first_chunk().expect("it begins with its codec");
        Self { codec: Codec::from_bytes(*codec).expect("it has a dictionary"), block }
    }
}

/// Where a string is in the cold file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ColdValue {
    /// It has 48 bits.
    pub offset: u64,
    /// The length as stored. It has 24 bits.
    pub len: u32,
    pub checksum: u32,
    /// None if the stored bytes are plain.
    pub codec: Option<Codec>,
}

impl ColdValue {
    pub const BYTES: usize = 16;

    pub(super) fn to_bytes(self) -> [u8; Self::BYTES] {
        debug_assert!(self.offset < 1 << 48 && self.len < 1 << 24);
        let word =
            u128::from(self.offset) | u128::from(self.len) << 48 | u128::from(self.checksum) << 72;
        let mut bytes = word.to_le_bytes();
        bytes[Self::BYTES - Codec::BYTES..]
            .copy_from_slice(&self.codec.map(Codec::to_bytes).unwrap_or_default());
        bytes
    }

    #[inline]
    pub(super) fn from_bytes(bytes: [u8; Self::BYTES]) -> Self {
        let (word, [.., dictionary, low, high]) = (u128::from_le_bytes(bytes), bytes);
        Self {
            offset: word as u64 & ((1 << 48) - 1),
            len: (word >> 48) as u32 & ((1 << 24) - 1),
            checksum: (word >> 72) as u32,
            codec: Codec::from_bytes([dictionary, low, high]),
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
    pub fn share(&mut self, blob: &Bytes) -> Value<'_> {
        Value::Blob(self.blob.insert(blob.clone()))
    }

    /// Returns a copy of a string.
    pub fn hold(&mut self, text: &[u8]) -> Value<'_> {
        self.fill(text.len(), |out| out.extend_from_slice(text))
    }

    /// The string that it was last filled with, which has this length.
    #[inline]
    pub fn value(&self, len: usize) -> Value<'_> {
        self.blob
            .as_ref()
            .filter(|_| len >= BLOB_BYTES_MIN)
            .map_or(Value::Text(&self.text), Value::Blob)
    }
}
