//! This module limits the memory of tombstones and of the list of recent writes, and runs the background work of
//! regions in slices.

use ringlane_base::{Shard, Share};
use ringlane_entries::Entries;
use ringlane_entries::effects::regions::Step;
use ringlane_entries::metadata::Dot;
use ringlane_values::types::Body;

use super::sweep::SWEEP_STEP;
use crate::operations::orphans::search_orphans;
use crate::operations::reset::next_reset;
use crate::operations::sweep::sweep_step;
use crate::rooms::Rooms;
use crate::state::RegionStats;
use crate::summaries::HASHES_PER_BLOCK;
use crate::vector::VersionVector;
use crate::{Host, Regions, work_on_resets};

/// The lane's memory is divided by this to give the size of each of the two main rooms for tombstones (`rooms.rs`). When
/// a room is full, its oldest tombstones are folded into summaries. Tombstones that arrive during an unfinished scan may
/// fill a room to twice its size.
const ROOM_PART: usize = 2 * Share::Tombstones.part();
/// The size of a room if the lane has no memory limit.
const ROOM_BYTES_WITHOUT_LIMIT: usize = 256 << 20;
/// The lane's memory is divided by this to give the size of the list of recent writes. A region that needs older writes
/// than the list has catches up by a scan.
const RECENT_PART: usize = Share::RecentWrites.part();
/// The largest size of that list.
const RECENT_BYTES_MAX: usize = 8 << 20;

impl Regions {
    /// Sets this lane's part of `maxmemory`. The limits follow that instead of the store's own limit, which keeps changing.
    pub fn set_region_memory(&mut self, bytes: Option<usize>) {
        self.memory = bytes;
    }

    #[inline]
    fn region_memory(&self, entries: &Entries) -> Option<usize> {
        self.memory.or(entries.limits().bytes_max)
    }

    /// Sets whether the replicas can read summaries. Otherwise tombstones are forgotten early, and a flush causes resets.
    pub fn set_summarizes(&mut self, summarizes: bool) {
        self.summarizes = summarizes;
    }

    pub fn summarizes(&self) -> bool {
        self.summarizes
    }

    /// Sets whether a link is catching up.
    pub fn set_region_syncing(&mut self, is_syncing: bool) {
        self.is_syncing = is_syncing;
    }

    #[inline]
    pub(crate) fn rooms(&self, entries: &Entries) -> Rooms {
        let bytes =
            self.region_memory(entries).map_or(ROOM_BYTES_WITHOUT_LIMIT, |bytes| bytes / ROOM_PART);
        Rooms { bytes, is_syncing: self.is_syncing }
    }

    /// Returns the number of blocks in the Bloom filter of a new summary.
    pub(crate) fn open_blocks(&self, entries: &Entries) -> usize {
        self.rooms(entries).open_blocks(self.active.len())
    }

    #[inline]
    pub(crate) fn recent_bytes_max(&self, entries: &Entries) -> usize {
        self.region_memory(entries)
            .map_or(RECENT_BYTES_MAX, |bytes| RECENT_BYTES_MAX.min(bytes / RECENT_PART))
    }

    pub fn region_stats(&self, entries: &Entries) -> RegionStats {
        let blocks = self.open_blocks(entries) * self.active.len().max(1);
        RegionStats {
            tombstones: self.sizes.tombstones,
            summaries: self.sizes.summaries,
            tombstone_bytes: self.sizes.used_in_all_rooms(),
            tombstone_bytes_max: self.rooms(entries).bytes,
            evictable_tombstones_max: (blocks * HASHES_PER_BLOCK) as u64,
            recent_bytes: self.recent.bytes(),
            ..self.stats
        }
    }

    /// Whether the shard has tombstones or summaries.
    pub fn has_tombstones(&self, shard: Shard) -> bool {
        self.shard(shard).is_some_and(|it| !it.summaries.is_empty() || it.sizes().tombstones > 0)
    }

    /// Allows the shard to forget the tombstones of the writes in `vector`, as far as it has seen them. A later sweep
    /// removes those tombstones.
    pub fn forget_up_to(&mut self, entries: &mut Entries, shard: Shard, vector: &VersionVector) {
        if self.owns_region_state(entries, shard) {
            for dot in vector.iter() {
                let stamp = dot.stamp.min(self.seen(shard).get(dot.incarnation));
                self.take_step(entries, shard, Step::Forgotten(Dot { stamp, ..dot }));
            }
        }
    }
}

/// Whether `work_on_regions` has anything to do.
#[inline]
pub fn has_region_work(store: &impl Host) -> bool {
    let regions = store.regions();
    regions.buildings.has_abandoned(store.now())
        || (regions.is_used()
            && (store.regions().has_sweeping(store)
                || store.regions().has_orphan_search(store)
                || !regions.discarded.is_empty()
                || regions.encodings.has_abandoned(store.now())
                || regions.fetches.abandoned(store.now().steady).is_some()
                || (!store.is_loading() && next_reset(store).is_some())))
}

/// Does one slice of background work, and returns how much of `budget` it has used. It first releases what abandoned
/// transfers hold. Then it continues resets, frees discarded records, sweeps tombstones and searches for orphans.
#[inline(never)]
pub fn work_on_regions(store: &mut impl Host, budget: usize) -> usize {
    let now = store.now();
    store.regions_mut().encodings.take_abandoned(now);
    let mut fetches = std::mem::take(&mut store.regions_mut().fetches);
    while let Some(position) = fetches.abandoned(now.steady) {
        fetches.release(store, position);
    }
    store.regions_mut().fetches = fetches;
    if let Some(building) = store.regions_mut().buildings.take_abandoned(now) {
        discard_body(store.entries_mut(), building.body);
    }
    let mut used = if store.is_loading() { 0 } else { work_on_resets(store, budget) };
    while used < budget
        && let Some(mut records) = store.regions_mut().discarded.pop()
    {
        let mut units = SWEEP_STEP as u32;
        store.regions_mut().sizes.bytes -= records.sizes().bytes;
        if !records.free_some(&mut units) {
            store.regions_mut().sizes.bytes += records.sizes().bytes;
            store.regions_mut().discarded.push(records);
        }
        used += SWEEP_STEP - units as usize;
    }
    while used < budget && store.regions().has_sweeping(store) {
        used += sweep_step(store);
    }
    while used < budget && store.regions().has_orphan_search(store) {
        used += search_orphans(store);
    }
    used
}

pub(crate) fn discard_body(entries: &mut Entries, body: Body) {
    match body {
        Body::Packed(_) => {}
        Body::Large(large) => entries.defer_free_large(large),
    }
}
