//! This module compresses one direction of a link as a sequence of blocks.
//!
//! ```text
//! block: | plain length 2 | stored length 2 | a zstd frame, or the plain bytes if the lengths are equal |
//! ```
//!
//! A block may refer to the last plain bytes before it, so a lone small write shrinks if it resembles its predecessors.
//! A zstd stream would do that too, but would need its own contexts for each of a node's hundreds of links.
//!
//! Work is measured in *cost*, which is the number of bytes that could be compressed in the same time.

use ringlane_base::wire::{Malformed, Reader, Wire};

use crate::{Compressor, Decompressor};

/// The most plain bytes in a block.
pub const BLOCK_BYTES_MAX: usize = 16 << 10;

/// Shorter messages gain nothing. Most are heartbeats, which would also push the values out of the history.
pub const COMPRESSIBLE_BYTES_MIN: usize = 96;

pub const HISTORY_BYTES: usize = 4 << 10;

const HEADER_BYTES: usize = 4;

/// After this many incompressible blocks in a row, only one in this many is tried.
pub const MISSES_MAX: usize = 8;

/// The cost of starting zstd with a history.
const START_COST: usize = 1024;

/// How many times faster than compression it is to decompress bytes, and to copy and send them.
const DECOMPRESSION_SPEEDUP: usize = 3;
const COPY_SPEEDUP: usize = 8;

/// The last plain bytes of the blocks so far.
#[derive(Default)]
struct History(Vec<u8>);

impl History {
    fn push(&mut self, plain: &[u8]) {
        let new = &plain[plain.len().saturating_sub(HISTORY_BYTES)..];
        self.0.drain(..(self.0.len() + new.len()).saturating_sub(HISTORY_BYTES));
        self.0.reserve_exact(HISTORY_BYTES - self.0.len());
        self.0.extend_from_slice(new);
    }
}

#[derive(Default)]
pub struct BlockWriter {
    history: History,
    /// The blocks since the last one that was compressed.
    misses: usize,
}

impl BlockWriter {
    /// Moves one block from the start of `rest` to `out`, and returns the cost. Without a compressor it stays plain.
    pub fn write(
        &mut self,
        rest: &mut &[u8],
        compressor: Option<&mut Compressor>,
        out: &mut Vec<u8>,
    ) -> usize {
        let plain;
        (plain, *rest) = rest.split_at(rest.len().min(BLOCK_BYTES_MAX));
        let mut cost = plain.len().div_ceil(COPY_SPEEDUP);
        let start = out.len() + HEADER_BYTES;
        (plain.len() as u16, 0_u16).write(out);
        if let Some(compressor) = compressor.filter(|_| plain.len() >= COMPRESSIBLE_BYTES_MIN) {
            self.misses = self.misses.wrapping_add(1);
            if self.misses < MISSES_MAX || self.misses.is_multiple_of(MISSES_MAX) {
                cost = START_COST + plain.len();
                if compressor.compress(plain, &self.history.0, out) {
                    self.misses = 0;
                }
            }
        }
        if out.len() == start {
            out.extend_from_slice(plain);
        }
        let stored_length = (out.len() - start) as u16;
        out[start - size_of::<u16>()..start].copy_from_slice(&stored_length.to_le_bytes());
        self.history.push(plain);
        cost
    }
}

/// It must get all blocks of one writer in order, and must not be used after an error.
#[derive(Default)]
pub struct BlockReader {
    history: History,
}

impl BlockReader {
    /// Appends the next block's plain bytes to `out`, which may grow to `bytes_max`, and returns the cost.
    pub fn read(
        &mut self,
        from: &mut Reader<'_>,
        decompressor: &mut Decompressor,
        out: &mut Vec<u8>,
        bytes_max: usize,
    ) -> Result<usize, Malformed> {
        let (length, stored_length) =
            (usize::from(u16::read(from)?), usize::from(u16::read(from)?));
        let start = out.len();
        if length > BLOCK_BYTES_MAX || stored_length > length || start + length > bytes_max {
            return Err(Malformed::TooLong);
        }
        let stored = from.take(stored_length)?;
        let speedup = if stored_length == length {
            out.extend_from_slice(stored);
            COPY_SPEEDUP
        } else {
            out.resize(start + length, 0);
            decompressor.decompress(stored, &self.history.0, &mut out[start..])?;
            DECOMPRESSION_SPEEDUP
        };
        self.history.push(&out[start..]);
        Ok((START_COST + length) / speedup)
    }
}
