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
//! | `operations` | the methods of `Store` |

mod compaction;
pub mod extents;
pub mod fetches;
mod hand;
mod host;
pub mod in_flight;
pub mod job;
mod operations;
pub mod options;
mod overdraft;
pub mod promotion;
pub mod record;
pub mod state;
pub mod status;
pub mod writer;

pub use host::Host;
pub use operations::compact::work_on_cold;
pub use operations::evict::{
    evict_cold, import_waits_for_disk, spill_all, spill_any, spill_or_evict, write_waits_for_disk,
};
pub use operations::fetch::{fetch_cold, release_fetches};
pub use operations::file::{finish_cold_job, next_cold_job};
pub use operations::spill::{promote, promote_found, spill, spill_found};
pub use state::Cold;
