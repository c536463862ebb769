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
//! | `state.rs` | the hands of each shard |
//! | `dials.rs` | what the hands do to the entries that they pass |
//!
//! The reasons are in `docs/decisions/eviction-pace.md`.

mod dials;
mod ledger;
pub mod pacer;
pub mod state;

pub use ledger::{Ledger, Outlook};

use crate::caching::classes::ClassSet;

/// One lap of a hand.
pub const LAP: u64 = 1 << 24;

/// The hands, as indexes. A policy with one hand moves it for either.
const PROBATION: usize = 0;
const MAIN: usize = 1;
const HANDS: [usize; 2] = [PROBATION, MAIN];

/// How far each hand has moved or is to move, in parts of `LAP`. Messages carry the sum since the node started, so one
/// that is late or lost changes the pace of no shard.
pub type Laps = [u64; 2];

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
}

/// What a primary can free of the keys that one node holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Supply {
    /// How much of the node's demand it has met.
    pub done: Laps,
    /// The bytes that a lap of each hand is expected to free, and can free at most.
    pub lap_bytes: [u64; 2],
    pub lap_bytes_max: [u64; 2],
    pub evictable_bytes: u64,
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
    /// Of its own keys, and of each primary that it has replicas of.
    supplies: Vec<Supply>,
}

/// How a store behaves while it shares a limit with others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sharing {
    /// By how much a write may pass the store's limit if it has nothing to evict, because others have.
    pub overdraft: usize,
    /// The free bytes that the store may keep resident.
    pub free_bytes_max: usize,
}

#[cfg(test)]
mod tests;
