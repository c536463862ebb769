//! This crate holds test support that several crates share: a client that returns raw RESP replies, Valkey and Redis
//! servers to compare with, a generator of random commands, the fuzz seeds, and the record of skipped tests. Only tests
//! and fuzz targets depend on it, so it panics on failure.

#[cfg(feature = "grammar")]
pub mod answer;
#[cfg(feature = "certificates")]
pub mod certificates;
#[cfg(feature = "grammar")]
pub mod grammar;
#[cfg(feature = "grammar")]
pub mod words;

mod client;
mod fuzz_seeds;
mod peer;
mod skips;
mod stalls;

pub use client::{Client, PATIENCE, encode};
pub use fuzz_seeds::replay_fuzz_seeds;
pub use peer::{Origin, Peer};
pub use stalls::{repeat_if_stalled, ttls_since};
