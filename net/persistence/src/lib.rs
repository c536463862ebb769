//! This crate is the disk thread. It decides when to load, to write the journal and to save (`docs/decisions/persistence.md`).
//! The formats and files are in `net/disk`.
//!
//! | file | contents |
//! |---|---|
//! | `thread.rs` | the start of the thread, and its loop; start here |
//! | `shared.rs`, `node.rs` | the state that it shares with the lanes, and what it knows of the server |
//! | `start.rs`, `left_out.rs` | which file a start loads, and the keys that did not fit |
//! | `journaling.rs`, `writer.rs`, `encoding.rs` | the journal and its rewrites |
//! | `saving.rs` | snapshots |
//! | `adoption.rs` | the files of a standalone server that becomes the first node of a cluster |
//! | `host.rs` | the paths of the files, and the server as `net/disk` sees it |
//!
//! The thread reaches a lane's store only through tasks that the lane runs. It does no I/O while it holds the lock of the
//! status. It does not start after an interrupted load, so a part of the keys never replaces the files.

mod adoption;
mod encoding;
mod host;
mod journaling;
mod left_out;
mod node;
mod saving;
mod shared;
mod start;
mod thread;
mod writer;

pub use adoption::Adoption;
pub use host::Paths;
pub use node::Node;
pub use shared::{
    DiskLine, ImportLink, ImportStatus, Orders, Position, Problem, Promise, Settled, SharedDisk,
    Snapshot, Stage, Status,
};
pub use thread::{Loaded, load};
