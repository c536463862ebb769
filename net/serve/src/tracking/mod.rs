//! This module connects `net/tracking` to a lane. `commands.rs` has the command handlers, and `adapter.rs` applies the
//! results of that crate to the connections.

mod adapter;
pub mod commands;
pub mod late_writes;
pub mod order;
pub mod waits;
