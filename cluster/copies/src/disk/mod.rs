//! Passes a node's changes, and copies of its keys, to the thread that writes the journal and snapshots.
//!
//! ```text
//! standalone  each lane's Recorder ───────────────────────┐
//! spread      each lane's Replicas ─▶ Records ────────────┼─ numbered items ─▶ DiskQueue ─▶ the disk thread
//! single      the stream ─▶ the first lane's Records ─────┘
//! ```
//!
//! | file | owns |
//! |---|---|
//! | `disk_queue.rs` | the ordered queue between the lanes and that thread |
//! | `records.rs` | the journal records of one lane's replicas |
//! | `found.rs` | the replicas that a node has loaded from its journal |
//!
//! `stream/capture.rs` drives these on each lane.

mod disk_queue;
mod found;
mod records;

pub(crate) use disk_queue::Source;
pub use disk_queue::{CopyEnd, DiskQueue, Item, Slice};
pub use found::Found;
pub(crate) use records::Records;
