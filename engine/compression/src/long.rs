//! This module compresses one long value, a block in each slice.

use std::sync::Arc;

use bytes::Bytes;
use ringlane_entries::Value;
use ringlane_entries::table::chunks::{ChunkWriter, Chunks};
use ringlane_entries::table::stored::{COMPRESSED_BLOCK_BYTES, Stored};

use super::blocks::{BlockReader, LENGTH_BYTES};
use super::dictionary::Dictionary;
use super::owned::OwnedCompressed;
use super::ratio::stored_bytes;

/// What a long value is compressed from.
pub enum Source {
    /// It is shared with the entry, so a command that changes the value gives the entry another allocation.
    Plain(Bytes),
    /// The value has a former dictionary.
    Compressed(OwnedCompressed, BlockReader),
}

/// How a slice of `Compressing` has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Progress {
    More,
    Done,
    /// The blocks so far save too little, so that the others are not tried.
    Useless,
}

/// A long value that is being compressed.
pub struct Compressing {
    dictionary: Arc<Dictionary>,
    source: Source,
    plain_offset: usize,
    output: ChunkWriter,
}

impl Compressing {
    pub fn new(dictionary: Arc<Dictionary>, source: Source) -> Self {
        Self { dictionary, source, plain_offset: 0, output: ChunkWriter::default() }
    }

    /// Whether an entry still has the value with which it began.
    pub fn is_of(&self, stored: Stored<'_>) -> bool {
        match (&self.source, stored) {
            (Source::Plain(text), Stored::Plain(Value::Blob(blob))) => {
                std::ptr::eq(&raw const **text, &raw const **blob)
            }
            (Source::Compressed(old, _), Stored::Compressed(stored)) => old.as_stored() == stored,
            (Source::Plain(_) | Source::Compressed(..), _) => false,
        }
    }

    /// Compresses the next block. `block` is a buffer for it.
    pub fn step(&mut self, block: &mut Vec<u8>) -> Progress {
        let mut decompressed = Vec::new();
        let (text, plain_len) = match &mut self.source {
            Source::Plain(all) => {
                let end = all.len().min(self.plain_offset + COMPRESSED_BLOCK_BYTES);
                (&all[self.plain_offset..end], all.len())
            }
            Source::Compressed(old, reader) => {
                decompressed.reserve_exact(COMPRESSED_BLOCK_BYTES);
                reader
                    .read(&old.dictionary, old.as_stored(), &mut decompressed)
                    .expect("the block was made with this dictionary");
                (&decompressed[..], old.as_stored().codec.plain_len())
            }
        };
        self.dictionary.compress(text, block);
        self.plain_offset += text.len();
        let is_last = self.plain_offset == plain_len;
        if !is_last {
            self.output.extend(&block.len().to_le_bytes()[..LENGTH_BYTES]);
        }
        self.output.extend(block);
        match stored_bytes(self.plain_offset, self.output.bytes()) {
            None => Progress::Useless,
            Some(_) if is_last => Progress::Done,
            Some(_) => Progress::More,
        }
    }

    /// The length of the blocks so far.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.output.bytes()
    }

    pub fn finish(self) -> (Arc<Dictionary>, Chunks) {
        (self.dictionary, self.output.finish())
    }
}
