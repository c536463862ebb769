//! This module holds the operations that connect the parts of `regions` to its entries.
//!
//! | File | Contents |
//! |---|---|
//! | `shards.rs` | the vectors and the incarnation of a shard |
//! | `writes.rs` | the dots and tombstones of the store's own changes |
//! | `send.rs` | the states that go to another region |
//! | `merge.rs` | the states that come from there |
//! | `counters.rs`, `orphans.rs` | the totals of counters, and the counters whose entries are gone |
//! | `comparison.rs` | evicting the keys that may be stale |
//! | `reset.rs` | resets and flushes |
//! | `upkeep.rs` | the limits of memory, and the work between commands |
//! | `sweep.rs` | freeing and folding tombstones |
//! | `replication.rs` | effects, their replay, and the full sync |

pub mod comparison;
pub mod counters;
pub mod merge;
pub(crate) mod orphans;
pub mod replication;
pub(crate) mod reset;
pub(crate) mod send;
pub mod shards;
pub mod sweep;
pub mod upkeep;
pub mod writes;
