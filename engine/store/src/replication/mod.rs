//! This module records every change of a store as an effect, and applies effects on a replica. WATCH, client-side
//! caching and blocking commands read the same log. Sending the effects is the job of other crates.
//!
//! | File | Contents |
//! |---|---|
//! | `record.rs` | the effects of encoded values and of scratch stores |
//! | `follow.rs` | applying groups of effects |
//! | `long_group.rs` | applying one group in slices |
//! | `roles.rs` | promotion and demotion |
//! | `replay.rs` | how a replica applies one effect |
//! | `full_sync.rs` | how a whole shard is sent to a replica while it is in use |
//! | `plain_strings.rs` | which effects a snapshot need not replay |
//! | `whole.rs` | how a replica of the whole store applies its part of a group |
//! | `spills.rs` | the cold values of replicas |

mod follow;
pub mod full_sync;
pub mod long_group;
pub mod plain_strings;
pub(crate) mod record;
mod replay;
mod roles;
pub mod spills;
pub mod whole;
