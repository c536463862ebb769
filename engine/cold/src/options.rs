//! This module defines the options of a cold file, and the sizes that follow from them.

use ringlane_base::Share;

/// The smallest file of one store.
pub const COLD_FILE_BYTES_MIN: u64 = 1 << 20;
/// A store uses no more of its file than this.
pub const COLD_FILE_BYTES_MAX: u64 = 1 << 43;

/// The bounds of the plain length of a string that can be spilled.
pub const COLD_VALUE_BYTES_MIN: usize = 512;
pub const COLD_VALUE_BYTES_MAX: usize = 1 << 20;
/// The value of a longer key is not spilled.
pub const COLD_KEY_BYTES_MAX: usize = 4096;

/// Extents and writes are multiples of this. File systems make all reads wait for a write of a part of their own block.
pub(crate) const BLOCK_BYTES_MAX: usize = 4096;

/// Without a memory limit, the buffers are sized as for this one.
const MEMORY_BYTES_DEFAULT: usize = 64 << 20;
/// The parts of the memory that write buffers and fetched values take, and the bounds of each. While the write buffers
/// are full, victims are evicted instead of spilled, and under `noeviction` writes wait.
const WRITE_PART: usize = Share::ColdWrites.part();
const FETCH_PART: usize = Share::ColdFetches.part();
const BUDGET_BYTES_MIN: usize = 128 << 10;
const BUDGET_BYTES_MAX: usize = 16 << 20;
/// The write budget is divided into at least this many buffers, of at most this size.
const BUFFERS_MIN: usize = 4;
const BUFFER_BYTES_MAX: usize = 1 << 20;

/// How a store uses its cold file.
#[derive(Clone, Copy, Debug)]
pub struct ColdOptions {
    /// No job reaches beyond this offset.
    pub file_bytes: u64,
    /// The alignment of the offsets, lengths and buffers of reads: a power of two up to 4096.
    pub block_bytes: usize,
    /// The store's usual share of `maxmemory`, or 0 without a limit. It determines the sizes of the buffers.
    pub memory_bytes: usize,
    pub read_timeout_ms: u64,
    /// For tests: `Store::spill_all` spills strings however short they are, and every read goes to the file.
    pub spills_all: bool,
}

impl ColdOptions {
    pub fn new(file_bytes: u64) -> Self {
        Self {
            file_bytes,
            block_bytes: BLOCK_BYTES_MAX,
            memory_bytes: 0,
            read_timeout_ms: 1000,
            spills_all: false,
        }
    }

    /// The bytes of all write buffers.
    pub fn write_bytes_max(&self) -> usize {
        self.budget(WRITE_PART)
    }

    /// The bytes of fetched values beyond which they are read one at a time.
    pub(crate) fn fetch_bytes_max(&self) -> usize {
        self.budget(FETCH_PART)
    }

    /// The bytes of one write buffer, and of one read of compaction.
    pub(crate) fn buffer_bytes(&self) -> usize {
        (self.write_bytes_max() / BUFFERS_MIN)
            .min(BUFFER_BYTES_MAX)
            .next_multiple_of(BLOCK_BYTES_MAX)
    }

    fn budget(&self, part: usize) -> usize {
        let memory = if self.memory_bytes == 0 { MEMORY_BYTES_DEFAULT } else { self.memory_bytes };
        (memory / part).clamp(BUDGET_BYTES_MIN, BUDGET_BYTES_MAX)
    }
}

/// The options of a store without a file.
impl Default for ColdOptions {
    fn default() -> Self {
        Self::new(0)
    }
}
