//! This module calculates what an item takes in memory and in a cold file, and how many items a node holds.

use ringlane_store::cold_record::HEADER_BYTES;
use ringlane_store::{
    COLD_KEY_BYTES_MAX, COLD_VALUE_BYTES_MAX, COLD_VALUE_BYTES_MIN, cold_entry_bytes,
    compressed_bytes, compressed_entry_bytes, string_entry_bytes,
};

use super::costs::MemoryCosts;
use super::workload::{RegionMode, Workload};

/// What the entry of a key grows by in a class.
const CLASS_BYTES: f64 = 7.0;

/// A cluster evicts cold keys once this share of a file is live.
const FILE_SHARE: f64 = 0.75;
/// Cold keys may take this share of the memory.
const COLD_KEYS_SHARE: f64 = 0.5;
/// The buffers of the cold files take this share of `maxmemory`, but at most so many bytes for each lane.
const BUFFERS_SHARE: f64 = 0.1;
const LANE_BUFFER_BYTES_MAX: f64 = 33.0 * 1024.0 * 1024.0;
/// A value that compression has made shorter than this is not spilled.
const SPILLED_BYTES_MIN: usize = 64;

/// One copy of one item.
#[derive(Clone, Copy, Debug)]
pub struct Item {
    /// Its memory, unless it is cold.
    pub bytes: f64,
    pub is_compressed: bool,
    /// None if its value cannot be spilled.
    pub cold: Option<ColdItem>,
}

#[derive(Clone, Copy, Debug)]
pub struct ColdItem {
    pub memory_bytes: f64,
    pub file_bytes: f64,
}

impl Item {
    pub fn new(workload: &Workload, costs: &MemoryCosts) -> Self {
        let Workload { key_bytes, value_bytes, expiring_share, compression_ratio, .. } = *workload;
        let metadata_bytes = match workload.region_mode {
            RegionMode::Local => compression_ratio.map_or(0.0, |_| CLASS_BYTES),
            RegionMode::Invalidate => costs.invalidate,
            RegionMode::Copy => costs.copy,
        };
        let name_bytes = key_bytes + metadata_bytes as usize;
        let mean = |entry: &dyn Fn(bool) -> usize| {
            costs.item
                + expiring_share * (entry(true) as f64 + costs.expiry)
                + (1.0 - expiring_share) * entry(false) as f64
        };
        let compressed = compression_ratio.and_then(|ratio| compressed_bytes(value_bytes, ratio));
        let bytes = mean(&|expires| match compressed {
            Some(stored) => compressed_entry_bytes(name_bytes, value_bytes, stored, expires),
            None => string_entry_bytes(name_bytes, value_bytes, expires),
        });
        let stored_bytes = compressed.unwrap_or(value_bytes);
        let can_spill = value_bytes >= COLD_VALUE_BYTES_MIN
            && (SPILLED_BYTES_MIN..=COLD_VALUE_BYTES_MAX).contains(&stored_bytes)
            && key_bytes <= COLD_KEY_BYTES_MAX;
        let cold = ColdItem {
            memory_bytes: mean(&|expires| cold_entry_bytes(name_bytes, expires)),
            file_bytes: (HEADER_BYTES + key_bytes + stored_bytes) as f64,
        };
        let cold = (can_spill && cold.memory_bytes < bytes).then_some(cold);
        Self { bytes, is_compressed: compressed.is_some(), cold }
    }
}

/// The memory that a node sets aside for its cold files.
pub fn buffer_bytes(maxmemory: f64, lanes: usize) -> f64 {
    (BUFFERS_SHARE * maxmemory).min(LANE_BUFFER_BYTES_MAX * lanes as f64)
}

/// What a node has for its items, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct Room {
    pub memory: f64,
    /// Its `cold-size`.
    pub file: f64,
}

impl Room {
    /// The memory that the items of a full node would take if none were cold.
    pub fn capacity_bytes(self, item: Item) -> f64 {
        let saved = |cold: ColdItem| self.cold_items_max(cold) * (item.bytes - cold.memory_bytes);
        self.memory + item.cold.map_or(0.0, saved)
    }

    /// The share of so many items that a node has to spill.
    pub fn cold_share(self, item: Item, items: f64) -> f64 {
        let Some(cold) = item.cold.filter(|_| items > 0.0) else { return 0.0 };
        let spilled = (items * item.bytes - self.memory) / (item.bytes - cold.memory_bytes);
        spilled.clamp(0.0, self.cold_items_max(cold).min(items)) / items
    }

    fn cold_items_max(self, cold: ColdItem) -> f64 {
        (FILE_SHARE * self.file / cold.file_bytes)
            .min(COLD_KEYS_SHARE * self.memory / cold.memory_bytes)
    }
}
