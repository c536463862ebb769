//! This crate compresses the journal and the links between nodes and regions. It works only on bytes.
//! `docs/cluster-formats.md` describes its formats.
//!
//! | module | contents |
//! |---|---|
//! | `context` | zstd itself, whose memory all links of a thread share |
//! | `blocks` | a link's sequence of blocks, each of which takes a bounded time |
//! | `messages` | whole messages that travel as one part for each block |

mod blocks;
mod context;
mod messages;
#[cfg(test)]
mod tests;

pub use blocks::{BLOCK_BYTES_MAX, BlockReader, BlockWriter, COMPRESSIBLE_BYTES_MIN};
pub use context::{Compressor, Decompressor, Totals};
pub use messages::{Assembler, Backlog};
