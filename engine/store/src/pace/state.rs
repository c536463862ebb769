//! This module holds a store's sectors: the position of their hands, and what those have freed lately.

use ringlane_base::{Millis, Shard, ShardSet};
use ringlane_entries::eviction::Hands;

use super::Laps;

/// What a lap frees is measured over about so many entries.
const YIELD_ENTRIES: u64 = 2048;

pub(super) struct Sector {
    /// Those of a shard. The sector of a whole store moves the store's own.
    pub(super) hands: Hands,
    /// The entries that each hand has yet to pass, in parts of `LAP`.
    pub(super) due: Laps,
    /// How far each hand is ahead of the pace.
    pub(super) lead: Laps,
    /// The victims that are due are removed, for a node that cannot spill them.
    pub(super) removes: bool,
}

/// A sample of the entries in memory, each weighted by the entries of its slot.
#[derive(Clone, Copy, Default)]
pub(super) struct Survey {
    pub(super) slot: usize,
    pub(super) at: Millis,
    pub(super) entries: f64,
    pub(super) spillable_bytes: f64,
}

/// The entries that a hand has looked at lately.
#[derive(Clone, Copy, Default)]
pub(super) struct Yield {
    pub(super) entries: u64,
    pub(super) bytes: u64,
    pub(super) freed_bytes: u64,
}

#[derive(Default)]
pub(crate) struct Sectors {
    /// Each is created when it is first needed, because a lane is the primary of only a few of the shards.
    pub(super) all: Vec<Option<Box<Sector>>>,
    /// The sectors and hands that have an entry to pass.
    pub(super) pending: Vec<(usize, usize)>,
    /// The shards that are to give up keys now.
    pub(super) asked: ShardSet,
    pub(super) yields: [Yield; 2],
    /// The entries that were spared since the last victim, and the lowest counter among them.
    pub(super) spared: (usize, u8),
    pub(super) survey: Survey,
}

impl Sectors {
    pub fn is_due(&self) -> bool {
        !self.pending.is_empty()
    }

    /// Whether a victim should be spared because only other shards are to give up keys.
    pub fn spares(&self, shard: Shard) -> bool {
        self.all.len() > 1 && self.is_due() && !self.asked.has(shard)
    }
}

impl Yield {
    pub(super) fn note(&mut self, bytes: u64, is_freed: bool) {
        if self.entries >= YIELD_ENTRIES {
            *self = Self {
                entries: self.entries / 2,
                bytes: self.bytes / 2,
                freed_bytes: self.freed_bytes / 2,
            };
        }
        self.entries += 1;
        self.bytes += bytes;
        self.freed_bytes += if is_freed { bytes } else { 0 };
    }
}
