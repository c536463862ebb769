//! Passes a node's changes, and copies of its keys, to the thread that writes the journal and snapshots.
//!
//! ```text
//! standalone  each lane's Recorder ───────────────────────┐
//! spread      each lane's Replicas ─▶ Records ────────────┼─ numbered pieces ─▶ Feed ─▶ the disk thread
//! single      the stream ─▶ the first lane's Records ─────┘
//! ```
//!
//! | file | owns |
//! |---|---|
//! | `feed.rs` | the ordered queue between the lanes and that thread |
//! | `records.rs` | the journal records of one lane's replicas |
//! | `found.rs` | the replicas that a node has loaded from its journal |
//!
//! `stream/tap.rs` drives these on each lane.

mod feed;
mod found;
mod records;

pub(crate) use feed::Source;
pub use feed::{CopyEnd, Feed, Piece, Slice};
pub use found::Found;
pub(crate) use records::Records;
