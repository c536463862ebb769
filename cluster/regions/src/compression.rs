//! This module compresses and decompresses the items of an answer, over as many steps as that takes.

use ringlane_base::wire::{Malformed, Reader, write_length};
use ringlane_codec::{
    BlockReader, BlockWriter, COMPRESSIBLE_BYTES_MIN, Compressor, Decompressor, Totals,
};
use ringlane_store::regions::Allowance;

use crate::format::{ANSWER_BYTES_MAX, Answer, COMPRESSED_VERSION, encode_as};

/// The bytes that are compressed in one unit of work.
const COST_PER_UNIT: usize = 24;

/// What the sessions of a lane share.
#[derive(Default)]
pub struct Codec {
    pub is_on: bool,
    /// It covers the answers that are sent in the compressed format.
    pub totals: Totals,
    compressor: Compressor,
    decompressor: Decompressor,
}

impl Codec {
    pub fn should_compress(&self, items: &[u8]) -> bool {
        self.is_on && items.len() >= COMPRESSIBLE_BYTES_MIN
    }
}

/// An answer whose items are being compressed.
pub struct Compressing {
    items: Vec<u8>,
    position: usize,
    plain_bytes: usize,
    payload: Vec<u8>,
}

impl Compressing {
    pub fn new(head: &Answer, items: &[u8]) -> Self {
        let mut payload = encode_as(COMPRESSED_VERSION, head, &[]);
        let plain_bytes = payload.len() + items.len();
        write_length(items.len(), &mut payload);
        Self { items: items.to_vec(), position: 0, plain_bytes, payload }
    }

    /// Returns the payload once it is complete.
    pub fn step(
        &mut self,
        writer: &mut BlockWriter,
        codec: &mut Codec,
        allowance: &mut Allowance,
    ) -> Option<Vec<u8>> {
        let mut rest = &self.items[self.position..];
        while !rest.is_empty() && !allowance.is_spent() {
            charge(
                allowance,
                writer.write(&mut rest, Some(&mut codec.compressor), &mut self.payload),
            );
        }
        self.position = self.items.len() - rest.len();
        rest.is_empty().then(|| {
            codec.totals.add(self.plain_bytes, self.payload.len());
            std::mem::take(&mut self.payload)
        })
    }
}

/// The items of an answer that is being decompressed.
pub struct Decompressing {
    items: Vec<u8>,
    item_bytes: usize,
}

impl Decompressing {
    /// Reads what precedes the blocks.
    pub fn new(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let item_bytes = from.length()?;
        if item_bytes > ANSWER_BYTES_MAX {
            return Err(Malformed::TooLong);
        }
        Ok(Self { items: Vec::new(), item_bytes })
    }

    pub fn item_bytes(&self) -> usize {
        self.item_bytes
    }

    /// Reads further blocks, and returns the items once they are complete.
    pub fn step(
        &mut self,
        blocks: &mut Reader<'_>,
        reader: &mut BlockReader,
        codec: &mut Codec,
        allowance: &mut Allowance,
    ) -> Result<Option<Vec<u8>>, Malformed> {
        self.items.reserve_exact(self.item_bytes - self.items.len());
        while self.items.len() < self.item_bytes {
            if allowance.is_spent() {
                return Ok(None);
            }
            charge(
                allowance,
                reader.read(blocks, &mut codec.decompressor, &mut self.items, self.item_bytes)?,
            );
        }
        blocks.end()?;
        Ok(Some(std::mem::take(&mut self.items)))
    }
}

fn charge(allowance: &mut Allowance, cost: usize) {
    allowance.units = allowance.units.saturating_sub(cost.div_ceil(COST_PER_UNIT));
}
