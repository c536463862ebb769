//! This module holds the operations of a `Store` that go beyond reading, writing and removing one key. Each file
//! adds methods to `Store`.
//!
//! | File | Contents |
//! |---|---|
//! | `edit.rs` | reading and changing collections in place |
//! | `strings.rs` | APPEND, SETRANGE and counters |
//! | `rename.rs` | RENAME, MOVE and COPY |
//! | `keyspace.rs` | flushing and swapping databases, and OBJECT |
//! | `check_out.rs` | handing a value to another thread and taking it back |
//! | `stubs.rs` | doing so with a cold entry, without its value |
//! | `snapshot.rs` | visiting all keys for a snapshot, and restoring them |
//! | `prefetch.rs` | loading memory for several commands before they run |

mod check_out;
mod edit;
pub(crate) mod items;
mod keyspace;
pub mod prefetch;
mod rename;
pub mod snapshot;
pub mod strings;
mod stubs;
