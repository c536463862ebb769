//! This module connects `net/pubsub` to a lane. `commands.rs` has the command handlers, and `adapter.rs` applies the
//! results of that crate to the connections.

pub mod adapter;
pub mod commands;
