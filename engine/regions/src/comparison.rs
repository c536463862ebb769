//! A *comparison* reads another region's listing of a shard, and then evicts the keys that may be stale. These are the keys
//! that match a summary which the shard has not seen, or in a reset all older ones. What the other region holds stays.
//!
//! A comparison is not replicated. `seen` rises only after it, so a new primary repeats it.

use std::collections::BTreeSet;

use ringlane_base::Shard;
use ringlane_entries::metadata::{Dot, Stamp};

use super::slices::Scan;
use super::summaries::Summaries;

pub struct Comparison {
    pub(crate) scan: Scan,
    /// The store has these too, but it may shrink them, and it also has those of third regions.
    pub(crate) summaries: Summaries,
    /// In a reset, every key may be stale up to this stamp.
    pub(crate) horizon: Option<Stamp>,
    /// The dots of the values, and the ids of the cells, that both regions hold.
    pub(crate) common: BTreeSet<Dot>,
    pub(crate) evicted: usize,
}

impl Comparison {
    pub fn new(shard: Shard) -> Self {
        let (summaries, common) = Default::default();
        Self { scan: Scan::new(shard), summaries, horizon: None, common, evicted: 0 }
    }

    /// The keys that it has evicted, and the counters that have lost a cell.
    pub fn evicted(&self) -> usize {
        self.evicted
    }

    pub fn shard(&self) -> Shard {
        self.scan.shard
    }

    /// Starts the evictions anew, as those of a reset.
    pub(crate) fn into_reset(self, horizon: Stamp) -> Self {
        Self { horizon: Some(horizon), common: self.common, ..Self::new(self.scan.shard) }
    }
}
