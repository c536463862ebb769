//! This module allocates the memory of a store. It knows nothing about keys or values.
//!
//! | File | Contents |
//! |---|---|
//! | `arena.rs` | the address range that a lane's slab reserves |
//! | `scarce.rs` | how an arena is mapped where the system limits mappings |
//! | `classes.rs` | the cell sizes of the slab |
//! | `slab.rs` | the allocator for entries and small tables |

pub mod arena;
pub mod classes;
mod scarce;
pub mod slab;
