//! This module keeps a lane within the part of `maxmemory` that `net/memory` gives it.
//!
//! | file | contents |
//! |---|---|
//! | `budget.rs` | the limit of a lane's store, which makes it evict |
//! | `connections.rs`, `client_memory.rs`, `intake.rs` | the buffers of clients, and commands that are still arriving |
//! | `waiting.rs` | the connections that wait for the client budget |
//! | `listeners.rs`, `catch_up.rs` | the clients that lag behind their pushes |
//! | `figures.rs`, `breakdown.rs` | what INFO and MEMORY STATS show |
//! | `trainer.rs` | the thread that trains the dictionaries for compression |

pub mod breakdown;
pub mod budget;
pub mod catch_up;
pub mod client_memory;
pub mod connections;
pub mod figures;
pub mod intake;
pub mod listeners;
pub mod trainer;
pub mod waiting;
