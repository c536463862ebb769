//! What the tests of several crates share: a client that speaks RESP as bytes, servers of Valkey and Redis to compare
//! with, the fuzz seeds, and the record of skipped tests. Only tests depend on it; a failure panics, which fails the test.

mod client;
mod fuzz_seeds;
mod peer;
mod skips;

pub use client::{Client, PATIENCE, encode};
pub use fuzz_seeds::replay_fuzz_seeds;
pub use peer::{Origin, Peer};
