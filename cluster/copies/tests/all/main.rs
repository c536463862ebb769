//! Replication between stores, over a simulated network.

#![allow(clippy::unwrap_used, reason = "a panic is a failed test")]

#[allow(dead_code, reason = "these tests use a part of it")]
#[path = "../../../../engine/command/tests/all/support/mod.rs"]
mod support;
mod world;

mod cold;
mod encoding;
mod lag;
mod lanes;
mod random;
mod steady;
