//! This module implements versions, sliding expiry, tags, leases, classes, outboxes and hot copies. A key that uses none of
//! them takes no more memory, and a command on it tests a few flags.
//!
//! | File | Contents |
//! |---|---|
//! | `leases.rs` | the table of leases |
//! | `outbox.rs` | the formats of writes that wait for an origin, or that it has refused |
//! | `copies.rs` | the copies of hot keys that other lanes hold |
//! | `state.rs` | all of these as one part of the store |
//! | `operations/` | the methods of `Store` |
//!
//! The reasons are in `docs/decisions/caching.md`.

pub mod copies;
pub mod host;
pub mod leases;
pub mod operations;
pub mod outbox;
pub mod state;

pub use host::Host;
pub use operations::copies::lend;
pub use operations::invalidation::{invalidate_key, invalidate_matching, sweep_invalidated};
pub use operations::leases::{end_lease, fill, lease};
pub use operations::outbox::{
    add_refused, clear_undelivered, discard_refused, put_into_outbox, queue, queue_for_origin,
    refused, restore_undelivered, retry_refused, return_outboxes, undelivered,
};
pub use operations::writes::{
    class_that_keeps_layout, expiry_in, keeps_trailer, replace_metadata, set_expiry_with_extras,
};
pub use state::Caching;
