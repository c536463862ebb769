//! This crate implements versions, sliding expiry, tags, leases, classes, outboxes and hot copies. A key that uses none of
//! them takes no more memory, and a command on it tests a few flags.
//!
//! | File | Contents |
//! |---|---|
//! | `leases.rs` | the table of leases |
//! | `outbox.rs` | the formats of writes that wait for an origin, or that it has refused |
//! | `hot_copies.rs` | the copies of hot keys that other lanes hold |
//! | `state.rs` | all of these as one part of the store |
//! | `operations/` | what the store calls |
//! | `host.rs` | what the crate may ask of the store |
//!
//! The reasons are in `docs/decisions/caching.md`.

mod host;
mod hot_copies;
mod leases;
mod operations;
mod outbox;
mod recent_tags;
mod state;

pub use host::Host;
pub use hot_copies::{
    HOT_COPIES_BYTES_MAX, HOT_COPIES_MAX, HOT_COPY_BYTES_MAX, HOT_COPY_MS, HotCopy,
};
pub use leases::{Holder, LEASES_MAX};
pub use operations::hot_copies::lend;
pub use operations::invalidation::PatternWalk;
pub use operations::invalidation::{invalidate_key, invalidate_matching, sweep_invalidated};
pub use operations::leases::{LeaseEnd, LeaseTerms, Lookup};
pub use operations::leases::{end_lease, fill, lease};
pub use operations::outbox::{
    add_refused, clear_undelivered, discard_refused, put_into_outbox, queue_for_origin, refused,
    restore_undelivered, retry_refused, return_outboxes, undelivered,
};
pub use operations::writes::Plan;
pub use operations::writes::{
    class_that_keeps_layout, keeps_trailer, replace_metadata, set_expiry_with_extras,
};
pub use outbox::{Refused, Undelivered, outbox_name};
pub use state::Caching;
pub use state::{ClassCounts, Event};
