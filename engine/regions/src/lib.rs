//! This crate holds what a store needs to exchange keys with other regions. It knows nothing about links.
//!
//! Each write of a key that travels gets a *dot*: its stamp and the shard's *incarnation*. A shard has two version
//! vectors. `seen` covers the writes that it has applied, and `forgotten` those whose tombstones may be gone.
//!
//! | File | Contents |
//! |---|---|
//! | `vector.rs` | incarnations, dots and version vectors |
//! | `format.rs` | the state of a key as it travels, and the contents of the effects |
//! | `records.rs` | a shard's table of tombstones and counters |
//! | `rooms.rs`, `sweep.rs` | the memory that tombstones may take, and the progress of freeing them |
//! | `summaries/` | what remains of tombstones that had no room, and of flushes |
//! | `listing.rs`, `comparison.rs` | how a shard that has missed tombstones finds its stale keys |
//! | `counters/` | the cells of a counter, and how two copies of it are joined |
//! | `recent.rs` | the list of recent writes |
//! | `slices.rs` | cursors, and large collections that are encoded or built in slices |
//! | `invalidations/` | invalidations of tags, classes and patterns |
//! | `state.rs` | all of these as one part of the store |
//! | `operations/` | what the store calls |
//! | `host.rs` | what the crate may ask of the store |
//! | `rule.rs` | the rules that convergence depends on |
//!
//! The reasons are in `docs/decisions/regions.md`.

mod comparison;
mod counters;
mod format;
mod host;
mod invalidations;
mod listing;
mod operations;
mod recent;
mod records;
mod rooms;
mod rule;
mod slices;
mod state;
mod summaries;
mod sweep;
mod vector;

pub use comparison::Comparison;
pub use format::{
    COUNTER_BYTES_MAX, Content, CopiedValue, Data, STATE_BYTES_MAX, State, VALUE_BYTES_MAX,
    check_effect,
};
pub use invalidations::{
    Announcement, JobProgress, PATTERN_BYTES_MAX, Pattern, Round, RoundId, RoundJob, RoundReply,
    Target,
};
pub use listing::Listing;
pub use operations::merge::{CLOCK_AHEAD_MS_MAX, Merged, Refusal};
pub use recent::RecentCursor;
pub use rule::{Rule, holds};
#[cfg(feature = "planted")]
pub use rule::{leave_out, left_out};
pub use slices::{Allowance, Scan, Sent};
pub use state::RegionStats;
pub use summaries::Summaries;
pub use vector::{INCARNATIONS_MAX, VersionVector};

pub use counters::{CELLS_MAX, TAGS_BYTES_MAX};
pub use host::Host;
pub use invalidations::broadcast::{Broadcast, QUEUED_BYTES_MAX};
pub use invalidations::filter::COMPARISONS_MAX;
pub use invalidations::operations::announcement::reaches_other_regions;
pub use invalidations::target::first_shard;
pub use operations::counters::{adopt_counter, retire_counter};
pub use operations::merge::{is_too_far_ahead, merge_above};
pub use operations::replication::{replay_record, replay_summary, tombstone_effect};
pub use operations::reset::{begin_reset, publish_flush, work_on_resets};
pub use operations::send::{send_recent, send_scan};
pub use operations::shards::raise_seen;
pub use operations::upkeep::{has_region_work, work_on_regions};
pub use operations::writes::{
    note_region_removal, plan_for_regions, plan_publication, publish, publish_annotation,
    publish_deletion, publish_expiry, publish_in, publish_reported, publish_written, publishes,
    retire_dot,
};
pub use rooms::Room;
pub use slices::RecordCursor;
pub use state::Publication;
pub use state::Regions;
