//! This module holds the operations that connect the parts of `caching` to its entries.
//!
//! | File | Contents |
//! |---|---|
//! | `writes.rs` | the expiry and the metadata that a write gives a key |
//! | `changes.rs` | what reads, writes, flushes and new roles do to leases, copies and counters |
//! | `classes.rs` | new classes, their shares and their numbers |
//! | `invalidation.rs` | invalidation, and the removal of invalidated entries |
//! | `leases.rs` | taking, filling and ending leases |
//! | `outbox.rs` | writes that wait for an origin |
//! | `hot_copies.rs` | lending hot copies |

pub mod changes;
pub mod classes;
pub mod hot_copies;
pub mod invalidation;
pub mod leases;
pub mod outbox;
pub mod writes;
