//! This module does the background work of a store. The lane calls it between commands with a budget, so that no
//! step delays a request for long.
//!
//! | File | Contents |
//! |---|---|
//! | `upkeep.rs` | freeing flushed data and compacting the slab |
//! | `memory.rs` | the limits and the memory account |
//! | `defrag.rs` | defragmentation of large collections |
//! | `tidy.rs` | the return of memory that the store has no use for |
//! | `state.rs` | the progress of upkeep and defragmentation between two slices |
//!
//! A store that has not grown for a second returns its free memory (`tidy.rs`), and a quiet lane its buffers
//! (`lane/turn/spare_memory.rs`).

pub mod defrag;
pub mod memory;
pub mod state;
pub mod tidy;
pub mod upkeep;
