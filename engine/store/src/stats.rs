//! This module defines the counters of one store.

use crate::cold::status::ColdStats;

/// How often keys were asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Reads {
    pub hits: u64,
    pub misses: u64,
}

/// Events since the start or the last `Store::reset_stats`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Stats {
    pub reads: Reads,
    /// Keys removed because their time had come, on access or by the wheel.
    pub expired: u64,
    /// Fields of hashes removed because their time had come.
    pub expired_fields: u64,
    pub evicted: u64,
    /// Keys removed because they or their tags were invalidated.
    pub invalidated: u64,
    /// Entries that volatile policies have compared.
    pub sampled: u64,
    /// Misses whose key an eviction had taken not long before.
    pub ghost_hits: u64,
    /// Entries moved to gather free memory.
    pub relocated: u64,
    /// Allocations of large collections moved to where they leave fewer holes.
    pub defragmented: u64,
    /// Writes refused because nothing could be evicted.
    pub refused: u64,
    /// Writes that exceeded the limit because their script or transaction had already started.
    pub forced: u64,
    pub cold: ColdStats,
}
