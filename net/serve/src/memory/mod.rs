//! This module enforces `maxmemory` as a limit on resident memory (`docs/decisions/memory-limit.md`).
//!
//! | file | contents |
//! |---|---|
//! | `controller.rs`, `overdraft.rs` | the thread that measures the process, and what it grants the node's account |
//! | `headroom.rs` | the memory that a cluster node keeps free for bursts |
//! | `credit.rs` | a lane's reservations from that account |
//! | `throttle.rs` | when a cluster node's lane holds back the requests of other lanes and nodes too |
//! | `budget.rs` | the limit of a lane's store, which makes it evict |
//! | `transit.rs` | the replies that other lanes owe |
//! | `connections.rs`, `client_memory.rs`, `intake.rs` | the buffers of clients, and commands that are still arriving |
//! | `figures.rs`, `breakdown.rs` | what INFO and MEMORY STATS show |
//! | `trainer.rs` | the thread that trains the dictionaries for compression |

pub mod breakdown;
pub mod budget;
pub mod client_memory;
pub mod connections;
pub mod controller;
pub mod credit;
pub mod figures;
mod headroom;
pub mod intake;
mod overdraft;
pub mod throttle;
pub mod trainer;
pub mod transit;
