//! This module holds what a link knows beyond the end of a session.

use ringlane_base::{Database, Shard, ShardSet};

use crate::status::LinkCounts;

/// At most one in this many of a lane's shards is being compared, or is between a reset and the end of its refill. The
/// others wait, except after a flush.
const RESET_SHARE: usize = 32;

#[derive(Default)]
pub struct Progress {
    /// The shards that have caught up at least once.
    pub synced: ShardSet,
    /// The shards whose next scan must send everything.
    pub unfilled: ShardSet,
    /// The shards that are being compared, or that were reset and whose refill has not ended.
    pub refilling: ShardSet,
    /// The shards that have refused values, and ask for them again once the sender has caught up.
    pub refused: ShardSet,
    /// The shards whose session ended between the merging of states and the rise of `seen`.
    pub uncovered: ShardSet,
    /// The first database whose values were dropped because this region does not have it.
    pub missing_database: Option<Database>,
    pub counts: LinkCounts,
}

impl Progress {
    pub fn may_reset(&self, primaries: &ShardSet) -> bool {
        self.refilling.len() < primaries.len().div_ceil(RESET_SHARE)
    }

    pub fn note_reset(&mut self, shard: Shard) {
        self.unfilled.insert(shard);
        self.refilling.insert(shard);
        self.counts.resets += 1;
    }
}
