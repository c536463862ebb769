//! This module holds what a store needs to exchange keys with other regions. It knows nothing about links.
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
//! | `adapter/` | the methods of `Store` |
//! | `rule.rs` | the rules that convergence depends on |
//!
//! The reasons are in `docs/decisions/regions.md`.

mod adapter;
mod comparison;
pub(crate) mod counters;
pub(crate) mod format;
mod invalidations;
mod listing;
mod recent;
mod records;
pub(crate) mod rooms;
pub(crate) mod rule;
pub(crate) mod slices;
pub(crate) mod state;
pub(crate) mod summaries;
mod sweep;
pub(crate) mod vector;

pub use adapter::comparison::compare;
pub use adapter::merge::{CLOCK_AHEAD_MS_MAX, Merged, Refusal};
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
pub use recent::RecentCursor;
pub use ringlane_entries::classes::class::RegionMode;
pub use ringlane_entries::effects::regions::{Change, Step, Subject};
pub use ringlane_entries::effects::withheld::Withheld;
pub use ringlane_entries::metadata::{Dot, Incarnation};
pub use rule::{Rule, holds};
#[cfg(any(test, feature = "planted"))]
pub use rule::{leave_out, left_out};
pub use slices::{Allowance, Scan, Sent};
pub use state::RegionStats;
pub use summaries::Summaries;
pub use vector::{INCARNATIONS_MAX, VersionVector};
