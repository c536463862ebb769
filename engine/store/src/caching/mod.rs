//! This module implements versions, sliding expiry, tags, leases, classes, outboxes and hot copies. A key that uses none of
//! them takes no more memory, and a command on it tests a few flags.
//!
//! | File | Contents |
//! |---|---|
//! | `leases.rs` | the table of leases |
//! | `outbox.rs` | the formats of writes that wait for an origin, or that it has refused |
//! | `copies.rs` | the copies of hot keys that other lanes hold |
//! | `state.rs` | all of these as one part of the store |
//! | `adapter/` | the methods of `Store` |
//!
//! The reasons are in `docs/decisions/caching.md`.

pub mod adapter;
pub mod copies;
pub mod leases;
#[cfg(test)]
mod mutation_tests;
pub mod outbox;
#[cfg(test)]
mod simulation;
pub mod state;
