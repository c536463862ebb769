//! This module records every change of a store as an effect, and applies effects on a replica. WATCH, client-side
//! caching and blocking commands read the same log. Sending the effects is the job of other crates.
//!
//! | File | Contents |
//! |---|---|
//! | `effect.rs` | the effects and their encoding |
//! | `log.rs` | the effect log, its listeners, and how the store records changes in it |
//! | `groups.rs` | groups of effects, which a replica applies atomically |
//! | `replay.rs` | how a replica applies one effect |
//! | `full_sync.rs` | how a whole shard is sent to a replica while it is in use |
//! | `plain_strings.rs` | which effects a snapshot need not replay |
//! | `whole.rs` | how a replica of the whole store applies its part of a group |
//! | `spills.rs` | the cold values of replicas |
//! | `shards.rs` | the store's role for each shard, and the counts per shard |

pub mod effect;
pub mod full_sync;
pub mod groups;
pub mod log;
pub mod plain_strings;
mod replay;
pub mod shards;
pub mod spills;
pub mod whole;
