//! This module runs one CLOCK over the keys of many lanes and nodes. A node that is nearly full asks every primary
//! whose keys it holds, including its own lanes, to advance its eviction hands by the same fraction of a lap.
//!
//! ```text
//! each lane ── Account ──▶ Ledger of its node ── Demand ──▶ Pacer of each primary ──▶ hands of the store
//!                                   ▲                              │
//!                                   └─────────── Supply ───────────┘
//! ```
//!
//! | file | owns |
//! |---|---|
//! | `ledger.rs` | a node's memory, and the part of a lap that it asks for |
//! | `pacer.rs` | a lane's answer to all nodes that hold its keys |
//! | `files.rs`, `survey.rs` | the cold files of a node, and how much of them its data can use |
//! | `state.rs` | the hands of each shard |
//! | `sectors.rs` | what the hands do to the entries that they pass |
//!
//! The reasons are in `docs/decisions/eviction-pace.md`.

mod files;
mod ledger;
pub mod pacer;
mod sectors;
pub mod state;
mod survey;

pub use ledger::{Ledger, Outlook};

use ringlane_entries::classes::ClassSet;

/// One lap of a hand.
pub const LAP: u64 = 1 << 24;

/// The hands, as indexes. A policy with one queue moves one hand for either of the first two. The third removes cold keys.
const PROBATION: usize = 0;
const MAIN: usize = 1;
const COLD: usize = 2;
const HANDS: [usize; 3] = [PROBATION, MAIN, COLD];

/// How far each hand has moved or is to move, in parts of `LAP`. Messages carry the sum since the node started, so one
/// that is late or lost changes the pace of no shard.
pub type Laps = [u64; 3];

ringlane_base::wire::choices! { SpillState { 0 Works 1 Lags 2 Fails 3 Full } }

/// Whether spilling a value frees memory on a node. The worst state of any lane counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SpillState {
    Works,
    /// It does so later, and the node has no room until then.
    Lags,
    /// It does not, and neither does removing cold keys, because most of their values are on the disk.
    Fails,
    /// The node has no file or no space in it, or holds most cold values in memory. Cold keys are removed first.
    #[default]
    Full,
}

/// What a node wants of the primaries whose keys it holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    pub laps: Laps,
    /// The bytes that each primary may add before it receives the node's next demand.
    pub room: u64,
    /// The node is nearly full, so a primary that has used up its room evicts ahead of the pace.
    pub is_nearly_full: bool,
    /// The node is full and nothing can be evicted: writes that need memory are refused.
    pub refuses_writes: bool,
    /// Full syncs to the node must wait.
    pub refuses_syncs: bool,
    /// The classes that take more than their shares of the node's memory.
    pub over_share: ClassSet,
    pub spilling: SpillState,
}

/// What a primary can free of the keys that one node holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Supply {
    /// How much of the node's demand it has met.
    pub done: Laps,
    /// The bytes that a lap of each hand is expected to free, and can free at most. For the third, these are the
    /// bytes of the cold values.
    pub lap_bytes: [u64; 3],
    pub lap_bytes_max: [u64; 3],
    pub evictable_bytes: u64,
    /// The memory that spilling may free if nothing can be evicted.
    pub spillable_bytes: u64,
    /// What all the keys take on the primary, in memory and in its cold file.
    pub key_bytes: u64,
    /// The bytes of the probation queue, and what they would be at its share. Both are 0 without queues.
    pub probation_bytes: u64,
    pub probation_share_bytes: u64,
}

/// The memory of one lane, in bytes.
#[derive(Clone, Debug, Default)]
struct Account {
    /// `Memory::total` of its store.
    store: usize,
    /// The part of that which can be given back without eviction.
    reclaimable: usize,
    /// The part of that which upkeep is freeing: flushed keys and large deleted collections.
    returning: usize,
    /// The part that does not depend on the keys.
    fixed: usize,
    buffers: usize,
    /// The part of its buffers that other lanes have taken into their stores, and count there.
    handed_over: usize,
    /// Replicated values wait to be compressed.
    is_compressing: bool,
    file: files::FileAccount,
    /// What its replicas take here and on their primaries, which may compress them differently.
    replica_bytes: u64,
    primary_bytes: u64,
    /// Of its own keys, and of each primary that it has replicas of.
    supplies: Vec<Supply>,
}

#[cfg(test)]
mod tests;
