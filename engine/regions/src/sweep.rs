//! This module holds what the sweep of tombstones keeps between two steps.

use ringlane_base::{Shard, ShardSet};
use ringlane_entries::metadata::Stamp;

use super::rooms::{ByRoom, Room};
use super::slices::RecordCursor;

/// The progress of freeing tombstones.
#[derive(Default)]
pub struct Sweep {
    /// The shards that may have something to free.
    pub due: ShardSet,
    /// The shard that has been begun, or else the last one, and the cursor in it.
    pub shard: Option<Shard>,
    pub cursor: Option<RecordCursor>,
    /// The shards that have yet to make room, and how they do it.
    pub crowded: ShardSet,
    pub trimming: Trimming,
    /// A room is left alone until it has more bytes than this, since the last attempt was in vain.
    pub tolerated_bytes: ByRoom,
}

#[derive(Clone, Copy, Default)]
pub struct Trimming {
    pub room: Room,
    /// The tombstones of that room go up to this stamp.
    pub cutoff: Stamp,
    pub shrinks_summaries: bool,
}
