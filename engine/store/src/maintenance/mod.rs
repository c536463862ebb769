//! This module does the background work of a store. The lane calls it between commands with a budget, so that no
//! step delays a request for long.
//!
//! | File | Contents |
//! |---|---|
//! | `upkeep.rs` | expiry, freeing flushed data, eviction ahead of need, and compaction of the slab |
//! | `defrag.rs` | defragmentation of large collections |
//! | `state.rs` | the progress of both between two slices |

mod defrag;
pub mod state;
pub mod upkeep;
