//! This module defines the counters of one store.

use crate::table::stored::Codec;

/// The numbers of keyspace hits and misses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Reads {
    pub hits: u64,
    pub misses: u64,
}

/// Events since the start or the last `Store::reset_stats`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Stats {
    pub reads: Reads,
    /// Expired keys that were removed, on access or by a timer.
    pub expired: u64,
    /// Expired hash fields that were removed.
    pub expired_fields: u64,
    pub evicted: u64,
    /// Keys removed because they or their tags were invalidated.
    pub invalidated: u64,
    /// Entries that the `volatile-*` policies have sampled as candidates for eviction.
    pub sampled: u64,
    /// Insertions of keys that had recently been evicted.
    pub ghost_hits: u64,
    /// Entries moved by slab compaction.
    pub relocated: u64,
    /// Allocations of large collections moved by defragmentation.
    pub defragmented: u64,
    /// Writes refused because nothing could be evicted.
    pub refused: u64,
    /// Writes that exceeded the limit because their script or transaction had already started.
    pub forced: u64,
    pub cold: ColdStats,
}

/// The counters of a cold file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ColdStats {
    /// The hits whose values came from the file.
    pub hits: u64,
    pub spills: u64,
    pub promotions: u64,
    /// Successful disk reads, including those of compaction. The counters of writes include compaction too.
    pub reads: u64,
    pub read_bytes: u64,
    pub writes: u64,
    pub written_bytes: u64,
    /// Extents that compaction has emptied, and the bytes of the values that it wrote again.
    pub compactions: u64,
    pub rewritten_bytes: u64,
    pub read_errors: u64,
    pub write_errors: u64,
    pub checksum_failures: u64,
    /// Reads that timed out.
    pub timeouts: u64,
    /// Keys that were evicted because the file had reached its size, or cold keys took too much memory.
    pub evicted_for_space: u64,
    /// Keys that were evicted instead of spilled, because the disk lagged, failed or was full.
    pub evicted_unspilled: u64,
    /// Keys that were removed because their values could not be read.
    pub lost: u64,
}

/// A count of values, and their total lengths before and after compression.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompressedSizes {
    pub keys: u64,
    pub plain_bytes: u64,
    pub stored_bytes: u64,
}

impl CompressedSizes {
    /// Returns the compression ratio, which is 1 if there are no values.
    #[inline]
    pub fn ratio(self) -> f64 {
        self.plain_bytes.max(1) as f64 / self.stored_bytes.max(1) as f64
    }

    /// Adds (1) or removes (-1) a compressed value.
    #[inline]
    pub fn count(&mut self, codec: Codec, block_bytes: usize, change: isize) {
        let add = |sum: &mut u64, one: usize| {
            *sum = sum.wrapping_add_signed((one as isize * change) as i64);
        };
        add(&mut self.keys, 1);
        add(&mut self.plain_bytes, codec.plain_len());
        add(&mut self.stored_bytes, Codec::BYTES + block_bytes);
    }

    /// Adds a value. `stored_bytes` is None if it was left uncompressed.
    pub fn add(&mut self, plain_bytes: usize, stored_bytes: Option<usize>) {
        self.keys += 1;
        self.plain_bytes += plain_bytes as u64;
        self.stored_bytes += stored_bytes.unwrap_or(plain_bytes) as u64;
    }
}

impl std::iter::Sum for CompressedSizes {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), |a, b| Self {
            keys: a.keys + b.keys,
            plain_bytes: a.plain_bytes + b.plain_bytes,
            stored_bytes: a.stored_bytes + b.stored_bytes,
        })
    }
}
