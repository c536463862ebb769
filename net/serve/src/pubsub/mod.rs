//! This module connects `net/pubsub` to a lane. `commands.rs` has the command handlers, and `adapter.rs` applies the
//! results of that crate to the connections. `backpressure.rs` makes publishers wait, and `losses.rs` disconnects the
//! subscribers that have missed a message. `subscribing.rs` runs the commands that change subscriptions.

pub mod adapter;
pub mod backpressure;
pub mod commands;
pub mod losses;
pub mod subscribing;
pub mod waits;
