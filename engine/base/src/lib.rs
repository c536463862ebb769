//! This crate holds what every layer shares: slots, shards and their owners, lane and database ids, time, the two key
//! hashes, number parsing, glob patterns, counts of bytes, the binary encoding, short CAS values, planted rules and limits
//! on log lines. It has no state, reads no clock and does no I/O.

pub mod charge;
pub mod glob;
pub mod hash;
pub mod ids;
pub mod log_limit;
pub mod number;
pub mod owners;
mod rules;
pub mod shard;
pub mod shard_map;
pub mod shard_set;
pub mod share;
pub mod short_cas;
pub mod slot;
pub mod time;
pub mod wire;

pub use charge::Charge;
pub use hash::{HashSeed, KeyHash};
pub use ids::{ClientId, Database, LaneId};
pub use log_limit::LogLimit;
pub use owners::Owners;
pub use shard::{SHARD_COUNT, SLOTS_PER_SHARD, Shard};
pub use shard_map::ShardMap;
pub use shard_set::ShardSet;
pub use share::Share;
pub use slot::{SLOT_COUNT, Slot};
pub use time::{Clock, Due, Millis, Now, Soonest};
