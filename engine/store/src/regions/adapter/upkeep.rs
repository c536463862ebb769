//! This module sets the limits of tombstones and of the list of recent writes, and divides the upkeep of `regions`.

use ringlane_base::{Shard, Share};
use ringlane_entries::effects::regions::Step;
use ringlane_entries::metadata::Dot;

use super::sweep::SWEEP_STEP;
use crate::Body;
use crate::regions::rooms::Rooms;
use crate::regions::state::RegionStats;
use crate::regions::summaries::HASHES_PER_BLOCK;
use crate::regions::vector::VersionVector;
use crate::store::Store;

/// Each of two rooms for tombstones has this fraction of the lane's memory, or these bytes if that has no limit.
const ROOM_PART: usize = 2 * Share::Tombstones.part();
const ROOM_BYTES_MAX: usize = 256 << 20;
/// The list of recent writes may take this fraction of the lane's memory, up to these bytes.
const RECENT_PART: usize = Share::RecentWrites.part();
const RECENT_BYTES_MAX: usize = 8 << 20;

impl Store {
    /// Sets this lane's part of `maxmemory`, which is steadier than the limit of the store.
    pub fn set_region_memory(&mut self, bytes: Option<usize>) {
        self.regions.memory = bytes;
    }

    #[inline]
    fn region_memory(&self) -> Option<usize> {
        self.regions.memory.or(self.limits().bytes_max)
    }

    /// Sets whether the replicas can read summaries. Otherwise tombstones are forgotten early, and a flush causes resets.
    pub fn set_summarizes(&mut self, summarizes: bool) {
        self.regions.summarizes = summarizes;
    }

    pub fn summarizes(&self) -> bool {
        self.regions.summarizes
    }

    /// Sets whether a link is catching up.
    pub fn set_region_syncing(&mut self, is_syncing: bool) {
        self.regions.is_syncing = is_syncing;
    }

    #[inline]
    pub(super) fn rooms(&self) -> Rooms {
        let bytes = self.region_memory().map_or(ROOM_BYTES_MAX, |bytes| bytes / ROOM_PART);
        Rooms { bytes, is_syncing: self.regions.is_syncing }
    }

    /// The size of the filter of a new summary.
    pub(super) fn open_blocks(&self) -> usize {
        self.rooms().open_blocks(self.regions.active.len())
    }

    #[inline]
    pub(super) fn recent_bytes_max(&self) -> usize {
        self.region_memory()
            .map_or(RECENT_BYTES_MAX, |bytes| RECENT_BYTES_MAX.min(bytes / RECENT_PART))
    }

    pub fn region_stats(&self) -> RegionStats {
        let blocks = self.open_blocks() * self.regions.active.len().max(1);
        RegionStats {
            tombstones: self.regions.sizes.tombstones,
            summaries: self.regions.sizes.summaries,
            tombstone_bytes: self.regions.sizes.used_in_all_rooms(),
            tombstone_bytes_max: self.rooms().bytes,
            evictable_tombstones_max: (blocks * HASHES_PER_BLOCK) as u64,
            recent_bytes: self.regions.recent.bytes(),
            ..self.regions.stats
        }
    }

    /// Whether the shard has tombstones or summaries.
    pub fn has_tombstones(&self, shard: Shard) -> bool {
        self.regions
            .shard(shard)
            .is_some_and(|it| !it.summaries.is_empty() || it.sizes().tombstones > 0)
    }

    /// Raises `forgotten` to what both this vector and `seen` cover. Upkeep then passes over all the shard's records.
    pub fn forget_up_to(&mut self, shard: Shard, vector: &VersionVector) {
        if self.owns_region_state(shard) {
            for dot in vector.iter() {
                let stamp = dot.stamp.min(self.seen(shard).get(dot.incarnation));
                self.take_step(shard, Step::Forgotten(Dot { stamp, ..dot }));
            }
        }
    }

    #[inline]
    pub(crate) fn has_region_work(&self) -> bool {
        let regions = &self.regions;
        regions.buildings.has_abandoned(self.now())
            || (regions.is_used()
                && (self.has_sweeping()
                    || self.has_orphan_search()
                    || !regions.discarded.is_empty()
                    || regions.encodings.has_abandoned(self.now())
                    || regions.fetches.abandoned(self.now().steady).is_some()
                    || (!self.is_loading() && self.next_reset().is_some())))
    }

    /// Does one slice of upkeep, and returns the units used.
    pub(crate) fn work_on_regions(&mut self, budget: usize) -> usize {
        self.regions.encodings.take_abandoned(self.now());
        let mut fetches = std::mem::take(&mut self.regions.fetches);
        while let Some(position) = fetches.abandoned(self.now().steady) {
            fetches.release(self, position);
        }
        self.regions.fetches = fetches;
        if let Some(building) = self.regions.buildings.take_abandoned(self.now()) {
            self.discard_body(building.body);
        }
        let mut used = if self.is_loading() { 0 } else { self.work_on_resets(budget) };
        while used < budget
            && let Some(mut records) = self.regions.discarded.pop()
        {
            let mut units = SWEEP_STEP as u32;
            self.regions.sizes.bytes -= records.sizes().bytes;
            if !records.free_some(&mut units) {
                self.regions.sizes.bytes += records.sizes().bytes;
                self.regions.discarded.push(records);
            }
            used += SWEEP_STEP - units as usize;
        }
        while used < budget && self.has_sweeping() {
            used += self.sweep_step();
        }
        while used < budget && self.has_orphan_search() {
            used += self.search_orphans();
        }
        used
    }

    pub(super) fn discard_body(&mut self, body: Body) {
        match body {
            Body::Packed(_) => {}
            Body::Large(large) => self.entries.bury_large(large),
        }
    }
}
