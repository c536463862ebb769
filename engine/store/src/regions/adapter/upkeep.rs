//! This module forgets tombstones, and keeps them and the list of recent writes within their limits. A tombstone is freed
//! only once `forgotten` covers it. Replicas receive that vector and sweep by themselves.

use ringlane_base::{Shard, ShardSet, Share};

use crate::metadata::Stamp;
use crate::regions::counters::changes_of;
use crate::regions::format::{State, Step, Subject};
use crate::regions::state::{RegionStats, ShardState};
use crate::regions::vector::{Dot, VersionVector};
use crate::store::Store;
use crate::{Body, Role};

/// Tombstones may take this fraction of the lane's memory, or these bytes if that has no limit.
const TOMBSTONES_PART: usize = Share::Tombstones.part();
const TOMBSTONE_BYTES_MAX: usize = 256 << 20;
/// The list of recent writes may take this fraction of the lane's memory, up to these bytes.
const RECENT_PART: usize = Share::RecentWrites.part();
const RECENT_BYTES_MAX: usize = 8 << 20;
/// When tombstones lack room, about this fraction of it is freed. A sample says which are the oldest.
const FORGOTTEN_PART: usize = 8;
const SAMPLES: usize = 128;
const SAMPLING_UNITS: usize = 4 * SAMPLES;
/// The records that a sweep takes together.
const SWEEP_STEP: usize = 128;

impl Store {
    /// Sets this lane's part of `maxmemory`, which is steadier than the limit of the store.
    pub fn set_region_memory(&mut self, bytes: Option<usize>) {
        self.regions.memory = bytes;
    }

    #[inline]
    fn region_memory(&self) -> Option<usize> {
        self.regions.memory.or(self.limits.bytes_max)
    }

    fn tombstone_bytes_max(&self) -> usize {
        self.region_memory().map_or(TOMBSTONE_BYTES_MAX, |bytes| bytes / TOMBSTONES_PART)
    }

    #[inline]
    pub(super) fn recent_bytes_max(&self) -> usize {
        self.region_memory()
            .map_or(RECENT_BYTES_MAX, |bytes| RECENT_BYTES_MAX.min(bytes / RECENT_PART))
    }

    pub fn region_stats(&self) -> RegionStats {
        RegionStats {
            tombstones: self.regions.sizes.tombstones,
            tombstone_bytes: self.regions.sizes.tombstone_bytes,
            tombstone_bytes_max: self.tombstone_bytes_max(),
            recent_bytes: self.regions.recent.bytes(),
            ..self.regions.stats
        }
    }

    pub fn has_tombstones(&self, shard: Shard) -> bool {
        self.regions.shard(shard).is_some_and(|it| it.sizes().tombstones > 0)
    }

    fn tombstone_bytes_of(&self, shard: Shard) -> usize {
        self.regions.shard(shard).map(ShardState::sizes).unwrap_or_default().tombstone_bytes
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
        regions.buildings.has_abandoned(self.now)
            || (regions.is_used()
                && (self.has_sweeping()
                    || self.has_orphan_search()
                    || !regions.discarded.is_empty()
                    || regions.encodings.has_abandoned(self.now)
                    || regions.fetches.abandoned(self.now.steady).is_some()
                    || (!self.loading.is_on() && self.next_reset().is_some())))
    }

    /// Does one slice of upkeep, and returns the units used.
    pub(crate) fn work_on_regions(&mut self, budget: usize) -> usize {
        self.regions.encodings.take_abandoned(self.now);
        let mut fetches = std::mem::take(&mut self.regions.fetches);
        while let Some(position) = fetches.abandoned(self.now.steady) {
            fetches.release(self, position);
        }
        self.regions.fetches = fetches;
        if let Some(building) = self.regions.buildings.take_abandoned(self.now) {
            self.discard_body(building.body);
        }
        let mut used = if self.loading.is_on() { 0 } else { self.work_on_resets(budget) };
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
            Body::Large(large) => self.upkeep.bury_large(large),
        }
    }

    /// Lets the writer of a record do some upkeep, if that has not kept the tombstones near their limit.
    pub(super) fn help_forgetting(&mut self) {
        let max = self.tombstone_bytes_max();
        let mut used = 0;
        while self.regions.sizes.tombstone_bytes > max + max / FORGOTTEN_PART
            && used < SWEEP_STEP
            && self.has_sweeping()
        {
            used += self.sweep_step();
        }
    }

    /// Forgets the tombstone of a key at once if a file has brought far too many, as when most of its keys do not fit.
    /// Returns whether it did.
    pub(super) fn forget_while_loading(&mut self, shard: Shard, state: &State<'_>) -> bool {
        self.loading.is_on()
            && matches!(state.subject, Subject::Key | Subject::Invalidation)
            && self.regions.sizes.tombstone_bytes / 2 > self.tombstone_bytes_max()
            && self.seen(shard).covers(state.dot)
            && self.regions.take_step(shard, Step::Forgotten(state.dot))
    }

    fn has_sweeping(&self) -> bool {
        let sweep = &self.regions.sweep;
        sweep.cursor.is_some() || !sweep.due.is_empty() || self.lacks_room()
    }

    /// Whether the oldest tombstones should be chosen to be forgotten.
    fn lacks_room(&self) -> bool {
        let sweep = &self.regions.sweep;
        self.regions.sizes.tombstone_bytes > self.tombstone_bytes_max().max(sweep.tolerated_bytes)
            && sweep.crowded.is_empty()
            && self.may_forget()
    }

    fn may_forget(&self) -> bool {
        !self.is_replaying && !self.loading.is_on()
    }

    fn sweep_step(&mut self) -> usize {
        let sweep = &self.regions.sweep;
        if let Some((shard, cursor)) = sweep.shard.zip(sweep.cursor) {
            return self.sweep_records(shard, cursor);
        }
        let previous = sweep.shard;
        let later = previous
            .and_then(|it| Shard::new(it.number() + 1))
            .and_then(|it| sweep.due.iter_from(it).find(|due| *due >= it));
        // What is forgotten already is freed first, so room is checked only at the end of a round.
        if later.is_none() && self.lacks_room() {
            self.choose_oldest();
            return SAMPLING_UNITS;
        }
        let sweep = &mut self.regions.sweep;
        if let Some(shard) = later.or_else(|| sweep.due.iter().next()) {
            sweep.due.remove(shard);
            (sweep.shard, sweep.cursor) = (Some(shard), Some(0));
        }
        1
    }

    /// Has the sweep forget the oldest tombstones of the store's own shards, if those take more than their part.
    fn choose_oldest(&mut self) {
        let own: Vec<Shard> = self.regions.all().filter(|it| self.owns_region_state(*it)).collect();
        let replicas = self.regions.all().filter(|it| self.role(*it) == Role::Replica).count();
        let bytes: usize = own.iter().map(|it| self.tombstone_bytes_of(*it)).sum();
        let (max, mut stamps, mut crowded) =
            (self.tombstone_bytes_max(), Vec::new(), ShardSet::default());
        let part = max / (own.len() + replicas).max(1) * own.len();
        if bytes > part {
            let (mut passed, mut drawn) = (0, 0);
            for shard in own {
                let Some(records) = self.regions.records(shard) else { continue };
                passed += records.sizes().tombstone_bytes;
                let share = std::mem::replace(&mut drawn, passed * SAMPLES / bytes)..drawn;
                stamps.extend(share.filter_map(|_| records.sample(&mut self.rng)));
                crowded.insert(shard);
            }
        }
        stamps.sort_unstable();
        let excess = bytes.saturating_sub(part - part / FORGOTTEN_PART);
        let cutoff =
            stamps.get(stamps.len() * excess / bytes.max(1)).copied().unwrap_or(self.clock());
        let sweep = &mut self.regions.sweep;
        (sweep.crowded, sweep.cutoff) = (crowded, cutoff);
        sweep.tolerated_bytes = self.regions.sizes.tombstone_bytes + max / (2 * FORGOTTEN_PART);
        sweep.due.append(&mut crowded);
    }

    /// Frees some tombstones of a shard, and returns the units used.
    fn sweep_records(&mut self, shard: Shard, cursor: u64) -> usize {
        let is_crowded = self.regions.sweep.crowded.has(shard)
            && self.owns_region_state(shard)
            && self.may_forget();
        let cutoff = if is_crowded { self.regions.sweep.cutoff } else { Stamp(0) };
        // Tombstones that `seen` does not cover come from unfinished scans. Forgetting them takes a reset.
        let takes_unseen = self.regions.sizes.tombstone_bytes / 2 > self.tombstone_bytes_max();
        let (is_due_again, before) =
            (self.regions.sweep.due.has(shard), self.regions.sizes.tombstones);
        let (mut early, mut count) = (VersionVector::default(), 0);
        let next = self.regions.change_records(shard, |records, vectors| {
            let next = records.sweep(cursor, SWEEP_STEP, |tombstone| {
                let is_forgotten = tombstone.all_dots(|dot| vectors.forgotten.covers(dot));
                let goes = tombstone.dot.stamp <= cutoff
                    && (takes_unseen || tombstone.all_dots(|dot| vectors.seen.covers(dot)));
                if goes {
                    if !is_forgotten {
                        early.raise(tombstone.dot);
                        early.join(&changes_of(tombstone.content.record_bytes()));
                    }
                    count += 1;
                }
                goes || is_forgotten
            });
            if next.is_none() && !is_due_again {
                records.end_flushes();
            }
            next
        });
        self.regions.stats.forgotten_early += count;
        match early.horizon(self.seen(shard)) {
            Some(horizon) => self.begin_reset(shard, horizon, &early),
            None => self.forget_up_to(shard, &early),
        }
        let (sweep, freed) = (&mut self.regions.sweep, before - self.regions.sizes.tombstones);
        sweep.cursor = next;
        if !is_due_again {
            // This pass frees all that it has forgotten itself.
            sweep.due.remove(shard);
        }
        if next.is_none() {
            sweep.crowded.remove(shard);
        }
        if freed > 0 {
            sweep.tolerated_bytes = 0;
        }
        SWEEP_STEP / 4 + freed
    }
}
