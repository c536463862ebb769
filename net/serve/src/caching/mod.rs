//! This module is a lane's part in the features of `docs/caching.md`. The store keeps tags, leases and outboxes; the lane
//! does what involves time, other lanes, replicas or origins. Only `adapter` knows the lane.
//!
//! | file | responsibility |
//! |---|---|
//! | `state.rs` | holds the parts below |
//! | `policy.rs` | what the classes of its keys mean for the route and the level of a command |
//! | `jobs.rs` | invalidations in progress |
//! | `catalog.rs` | the classes and links of the lane's shard table |
//! | `shares.rs` | the classes that are over their shares of memory |
//! | `deliveries.rs` | when each write in an outbox is sent to its origin |
//! | `history.rs` | the writes of a key that newer ones have replaced in its outbox |
//! | `held_calls.rs` | writes that are sent once the replicas and the journal have them |
//! | `refused_writes.rs`, `refused_job.rs` | the list of refused writes, and the commands on it |
//! | `write_waits.rs` | replies that wait for a write-through |
//! | `hot_copies.rs` | the copies that the lane holds of other lanes' hot keys |
//! | `adapter/` | drives the parts in each turn and each tick |

pub mod adapter;
pub mod catalog;
mod deliveries;
mod held_calls;
mod history;
pub mod hot_copies;
pub mod jobs;
pub mod policy;
mod refused_job;
mod refused_writes;
pub mod shared_reads;
mod shares;
pub mod state;
pub mod write_waits;
