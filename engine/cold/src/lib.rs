//! This crate keeps cold values: strings that were spilled to a file instead of being evicted. Their keys stay in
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
//! | `operations/` | what the store calls |
//! | `host.rs` | what the crate may ask of the store |

mod compaction;
mod extents;
mod fetches;
mod hand;
mod host;
mod in_flight;
mod job;
mod operations;
mod options;
mod overdraft;
mod promotion;
pub mod record;
mod state;
mod status;
mod writer;

pub use extents::Extents;
pub use host::Host;
pub use in_flight::{COLD_JOBS_MAX, READS_MAX};
pub use job::{ColdIo, ColdJob};
pub use operations::compact::work_on_cold;
pub use operations::evict::{
    evict_cold, import_waits_for_disk, spill_all, spill_any, spill_or_evict, write_waits_for_disk,
};
pub use operations::fetch::{fetch_cold, release_fetches};
pub use operations::file::{finish_cold_job, next_cold_job};
pub use operations::spill::{promote, promote_found, spill, spill_found};
pub use options::{
    COLD_FILE_BYTES_MAX, COLD_FILE_BYTES_MIN, COLD_KEY_BYTES_MAX, COLD_VALUE_BYTES_MAX,
    COLD_VALUE_BYTES_MIN, ColdOptions,
};
pub use promotion::BUDGET_BYTES_MAX;
pub use record::{Parsed, Place, Record};
pub use state::Cold;
pub use state::{
    BACKGROUND_STALL_TIMEOUTS_MAX, FAULT_SHOWN_MS, GROWTH_PAUSE_MS, WRITE_PAUSE_MS, record_of,
};
pub use status::{ColdHealth, ColdUsage, Spill, SpillRoom, VictimFate};
pub use writer::{BUFFERS_MAX, IDLE_MS};
