//! This module implements versions, sliding expiry, tags, leases, classes, outboxes and hot copies. A key that uses none of
//! them takes no more memory, and a command on it tests a few flags.
//!
//! | File | Contents |
//! |---|---|
//! | `class.rs`, `classes.rs` | the policy of one class, and the set of all |
//! | `tags.rs` | the records of tags |
//! | `leases.rs` | the table of leases |
//! | `outbox.rs` | the formats of writes that wait for an origin, or that it has refused |
//! | `url_path.rs` | the URL of a key at an HTTP origin |
//! | `copies.rs` | the copies of hot keys that other lanes hold |
//! | `walk.rs` | the progress of a background walk |
//! | `state.rs` | all of these as one part of the store |
//! | `adapter/` | the methods of `Store` |
//! | `rule.rs`, `simulation.rs` | the rules that correctness depends on, and the test that each one is needed |
//!
//! The reasons are in `docs/decisions/caching.md`.

pub mod adapter;
pub mod class;
pub mod classes;
pub mod copies;
pub mod leases;
#[cfg(test)]
mod mutation_tests;
pub mod outbox;
pub mod rule;
#[cfg(test)]
mod simulation;
pub mod state;
pub mod tags;
pub mod url_path;
pub mod walk;
