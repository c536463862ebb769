//! This module accounts for the cold files of a node: whether they can take the values of its replicas, and when they
//! are so full that cold keys have to go.

use super::ledger::scale;
use super::{LAP, SpillState};
use crate::Policy;

/// In a cluster, cold keys are removed at the common pace once this many quarters of a file are live. That is before
/// compaction would evict, which can take only the keys of the lane's own primaries.
const LIVE_QUARTERS_MAX: u64 = 3;
/// If nothing may be removed, a file fills up to about this many sixteenths.
const LIVE_SIXTEENTHS_MAX: u64 = 15;

/// Cold keys without their values may take this part of the memory.
pub(super) const KEYS_PART: u64 = 2;

/// The cold file of one lane. Sizes are in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FileAccount {
    pub live: u64,
    pub capacity: u64,
    pub policy: Policy,
    /// The values that replicas have been told to spill and still hold in memory.
    pub backlog: u64,
    /// The memory of all keys, and an estimate of the part that cannot be spilled.
    pub in_memory: u64,
    pub unspillable: u64,
    /// The memory that cold keys take without their values.
    pub keys: u64,
    /// It is never `Lags`, which depends on the memory of the whole node.
    pub spilling: SpillState,
    /// Whether the file is kept within `live_max` by the pace, and whether compaction could evict from it instead.
    pub is_paced: bool,
    pub has_own_keys: bool,
    /// Whether keys have been written lately. Reads alone must not cost a key.
    pub is_written: bool,
}

impl FileAccount {
    /// What may be live before keys are removed or writes refused.
    fn live_max(&self) -> u64 {
        if self.policy == Policy::NoEviction {
            self.capacity / 16 * LIVE_SIXTEENTHS_MAX
        } else {
            self.capacity / 4 * LIVE_QUARTERS_MAX
        }
    }

    /// The part of the backlog that the disk will take.
    pub fn draining(&self) -> u64 {
        if self.spilling == SpillState::Works {
            self.backlog.min(self.capacity.saturating_sub(self.live))
        } else {
            0
        }
    }

    /// The part of all cold keys that has to go for this file. A file that only has replicas overflows into free memory.
    pub fn excess_laps(&self, is_memory_full: bool) -> u64 {
        if !(self.is_paced && self.is_written && (is_memory_full || self.has_own_keys)) {
            return 0;
        }
        scale(LAP, self.live.saturating_sub(self.live_max()), self.live + self.backlog)
    }
}

/// The bytes of these files that data like the present can use beside so many bytes of memory.
pub(super) fn usable_bytes<'a>(
    files: &(impl Iterator<Item = &'a FileAccount> + Clone),
    memory: u64,
) -> u64 {
    let sum = |of: fn(&FileAccount) -> u64| files.clone().map(of).sum::<u64>();
    let (live, all) = (sum(|it| it.live), sum(|it| it.live + it.in_memory));
    let by_files = sum(|it| if it.spilling == SpillState::Works { it.live_max() } else { it.live });
    if all == 0 {
        return by_files;
    }
    let by_memory = scale(memory, all, sum(|it| it.unspillable)).saturating_sub(memory);
    let by_keys =
        if live == 0 { u64::MAX } else { scale(memory / KEYS_PART, live, sum(|it| it.keys)) };
    by_files.min(by_memory).min(by_keys).max(live)
}
