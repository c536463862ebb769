//! This crate enforces `maxmemory` as a limit on resident memory (`docs/decisions/memory-limit.md`). It measures and
//! decides; the lanes evict and make their clients wait.
//!
//! | file | contents |
//! |---|---|
//! | `shared.rs`, `account.rs` | what each lane uses and may use, and the room that the node has left; start here |
//! | `controller.rs`, `overdraft.rs` | the thread that measures the process, and what it grants the node's account |
//! | `headroom.rs` | the memory that a cluster node keeps free for bursts |
//! | `program_pages.rs` | giving back the code that only the start, a save or a load has needed |
//! | `credit.rs` | a lane's reservations from that account |
//! | `reservation.rs` | the room for memory that cannot be evicted |
//! | `throttle.rs` | when a cluster node's lane holds back the requests of other lanes and nodes too |
//! | `client_budget.rs` | what all clients together may make the node hold |
//! | `equal_outputs.rs` | one copy of a long reply for all clients that get it |
//!
//! Memory that is resident outside the lanes is subtracted first, and the lanes share the rest. Whatever a lane or a helper
//! thread allocates is reserved from the account. Without room, the commands of clients wait, but replies, evictions,
//! replication and heartbeats never do.

mod account;
mod client_budget;
pub mod controller;
mod credit;
mod equal_outputs;
mod headroom;
mod overdraft;
mod program_pages;
mod reservation;
mod shared;
mod throttle;

pub use account::{Account, Grant, Standing};
pub use client_budget::{
    ClientBudget, LATE_STALL_MS_MAX, SHORT_BYTES, SPARE_AFTER_MS, STALL_MS_MAX,
};
pub use credit::Credit;
pub use equal_outputs::{EqualOutputs, Sharing};
pub use reservation::Reservation;
pub use shared::{LaneMemory, NodeMemory};
pub use throttle::{Reason, Throttle};
