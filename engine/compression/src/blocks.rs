//! This module reads a compressed value one block at a time. Each block refers only to the dictionary, so no context of
//! zstd has to outlast a slice. `table/stored.rs` has the layout.

use ringlane_entries::table::stored::{COMPRESSED_BLOCK_BYTES, Compressed};

use super::dictionary::Dictionary;

/// The length in front of each block but the last.
pub const LENGTH_BYTES: usize = 3;

/// The position of the next block in a compressed value.
#[derive(Default)]
pub struct BlockReader {
    offset: usize,
    plain_offset: usize,
}

impl BlockReader {
    /// Appends the next block to `text`, which must have the capacity. Returns None if there is none, or it is invalid.
    #[inline]
    pub fn read(
        &mut self,
        dictionary: &Dictionary,
        Compressed { codec, blocks }: Compressed<'_>,
        text: &mut Vec<u8>,
    ) -> Option<()> {
        let left = Some(codec.plain_len() - self.plain_offset).filter(|it| *it > 0)?;
        let mut range = self.offset..blocks.bytes();
        if left > COMPRESSED_BLOCK_BYTES {
            let (start, mut length) = (self.offset + LENGTH_BYTES, [0; size_of::<usize>()]);
            length[..LENGTH_BYTES].copy_from_slice(&blocks.get(self.offset..start)?);
            range = start..start + usize::from_le_bytes(length);
        }
        let (before, plain_bytes) = (text.len(), left.min(COMPRESSED_BLOCK_BYTES));
        (self.offset, self.plain_offset) = (range.end, self.plain_offset + plain_bytes);
        dictionary.decompress(&blocks.get(range)?, text);
        (text.len() == before + plain_bytes).then_some(())
    }
}

/// Appends all blocks of a value to `text`, which must have the capacity. It stops at an invalid one.
#[inline]
pub fn decompress(dictionary: &Dictionary, value: Compressed<'_>, text: &mut Vec<u8>) {
    let mut reader = BlockReader::default();
    while reader.read(dictionary, value, text).is_some() {}
}
