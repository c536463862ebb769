//! This module does the background work of a store. The lane calls it between commands with a budget, so that no
//! step delays a request for long.
//!
//! | File | Contents |
//! |---|---|
//! | `upkeep.rs` | expiry, freeing flushed data, eviction ahead of need, and compaction of the slab |
//! | `defrag.rs` | defragmentation of large collections |
//! | `tidy.rs` | the return of memory that the store has no use for |
//! | `state.rs` | the progress of upkeep and defragmentation between two slices |

pub mod defrag;
pub mod memory;
pub mod state;
pub mod tidy;
pub mod upkeep;
