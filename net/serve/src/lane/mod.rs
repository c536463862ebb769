//! This module implements a lane: its event loop (`turn`), its state (`state`), the lifecycle of its connections
//! (`clients`), its thread (`thread`), and how that thread shares its core (`core_share`).
//!
//! Work without a natural bound (expiry, eviction, flushes, SCAN and KEYS) runs in slices. Each kind of deferred work
//! is a row in `lane/turn/activities.rs`. That table drives the lane's loop and decides whether the lane may sleep.

pub mod clients;
pub mod command_time;
mod core_share;
pub mod light_load;
mod notes;
pub mod state;
pub mod thread;
pub mod turn;
pub mod widening;
