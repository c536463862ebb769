//! This module keeps cold values: strings that were spilled to a file instead of being evicted. Their keys stay in
//! memory. The store does no I/O itself; it hands out jobs and takes them back between commands.
//!
//! ```text
//! entry ── spill ──▶ write buffer ── write job ──▶ extent ── read job ──▶ ticket ── promote ──▶ entry
//!                         ▲                           │
//!                         └──────── compaction ───────┘
//! ```
//!
//! | File | Contents |
//! |---|---|
//! | `options.rs`, `status.rs` | what callers pass in and get back |
//! | `record.rs` | the format of the file |
//! | `extents.rs` | the file's space |
//! | `writer.rs` | the write buffers |
//! | `fetches.rs` | tickets and the values that they hold |
//! | `overdraft.rs` | making room for reads beyond the budget |
//! | `job.rs`, `in_flight.rs` | reads and writes, and their timeouts |
//! | `compaction.rs` | which extent is emptied next |
//! | `promotion.rs` | which values return to memory |
//! | `hand.rs` | the search for spillable values |
//! | `state.rs` | these parts together |
//! | `adapter` | the methods of `Store` |
//! | `test_disk.rs` | a faulty disk in memory, for tests and simulators |

mod adapter;
mod compaction;
mod extents;
pub mod fetches;
mod hand;
pub mod in_flight;
pub mod job;
pub mod options;
mod overdraft;
mod promotion;
pub mod record;
pub mod state;
pub mod status;
pub mod test_disk;
#[cfg(test)]
mod tests;
mod writer;
