//! This module combines the parts of `regions` into one part of the store. It allocates nothing until a key travels.

use std::ops::Range;

use ringlane_base::{HashSeed, Millis, SLOTS_PER_SHARD, Shard, ShardSet};
use ringlane_entries::classes::class::RegionMode;
use ringlane_entries::effects::regions::{Change, Step, Subject};
use ringlane_entries::metadata::{Dot, Incarnation, Stamp};
use ringlane_entries::read_ahead::ReadAhead;

use super::comparison::Comparison;
use super::counters::Status;
use super::format::State;
use super::invalidations::state::Invalidations;
use super::recent::Recent;
use super::records::Records;
use super::rooms::{ByRoom, Room, Sizes};
use super::slices::{Building, Encoding, Unfinished};
use super::summaries::Summaries;
use super::sweep::Sweep;
use super::vector::VersionVector;

/// The numbers of one store. The sizes include the shards of which it is a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionStats {
    pub tombstones: usize,
    /// The summaries of tombstones that had no room.
    pub summaries: usize,
    /// The bytes of tombstones and summaries in all rooms, and the size of one room.
    pub tombstone_bytes: usize,
    pub tombstone_bytes_max: usize,
    /// The tombstones of evictable keys that an outage would have had to keep so far, and how many the summaries can hold.
    pub evictable_tombstones: u64,
    pub evictable_tombstones_max: u64,
    /// The bytes of the other tombstones that it would have had to keep.
    pub protected_bytes: u64,
    pub recent_bytes: usize,
    /// The received states that were applied.
    pub merged: u64,
    /// The received values that met a concurrent one.
    pub conflicts: u64,
    /// The resets of shards that were begun.
    pub resets: u64,
    /// The tombstones that were folded or forgotten for lack of room.
    pub displaced: u64,
    /// The values that were sent as tombstones because of their size.
    pub oversized: u64,
    /// The received values for which there was no memory.
    pub dropped: u64,
}

impl RegionStats {
    /// Counts a tombstone of so many bytes.
    pub(crate) fn count_tombstone(&mut self, room: Room, bytes: usize) {
        match room {
            Room::Evictable => self.evictable_tombstones += u64::from(bytes > 0),
            Room::Protected | Room::Tags | Room::Patterns => self.protected_bytes += bytes as u64,
        }
    }
}

/// A write that is published once its effects have been recorded.
#[derive(Clone, Copy)]
pub struct Publication {
    pub(crate) mode: RegionMode,
    pub(crate) change: Change,
    /// The dot that is stored with the value.
    pub(crate) dot: Option<Dot>,
}

pub(crate) struct Reset {
    pub id: Stamp,
    /// Values up to this stamp are evicted.
    pub horizon: Stamp,
    pub comparison: Comparison,
}

/// What every write needs is in the first cache line.
#[derive(Default)]
#[repr(C, align(64))]
pub(crate) struct ShardState {
    pub seen: VersionVector,
    /// The incarnation in which this store writes.
    pub incarnation: Option<Incarnation>,
    pub forgotten: VersionVector,
    pub records: Option<Box<Records>>,
    /// The incarnation of the primary, as replicas know it.
    pub announced: Option<Incarnation>,
    pub reset: Option<Box<Reset>>,
    pub summaries: Summaries,
    /// `Step::ClockFloor`, and whether this store has taken that step as the primary.
    pub clock_floor: Stamp,
    pub has_own_clock_floor: bool,
}

impl ShardState {
    /// The steps that give a replica this state.
    pub fn steps(&self) -> impl Iterator<Item = Step> {
        let reset = self.reset.as_ref().map(|it| Step::Reset { id: it.id, horizon: it.horizon });
        let incarnation = self.announced.map(|it| Step::Incarnation(Some(it)));
        let vectors =
            self.seen.iter().map(Step::Seen).chain(self.forgotten.iter().map(Step::Forgotten));
        reset.into_iter().chain(incarnation).chain(vectors)
    }

    pub fn sizes(&self) -> Sizes {
        let mut sizes = self.summaries.sizes();
        sizes += self.records.as_ref().map_or_default(|it| it.sizes());
        sizes
    }
}

/// The progress of the search for counters without entries.
#[derive(Default)]
pub(crate) struct OrphanSearch {
    pub due: ShardSet,
    /// The shard that has been begun, and the cursor in it.
    pub place: Option<(Shard, u64)>,
    /// These shards are due again at this time of the steady clock.
    pub repeated: ShardSet,
    pub repeat_at: Option<Millis>,
}

pub struct Regions {
    /// The indexes of the shards for which the store has room.
    range: Range<usize>,
    /// It is empty until one of them changes.
    shards: Vec<ShardState>,
    seed: HashSeed,
    /// The totals of all shards. The bytes include the vectors and `discarded`.
    pub(crate) sizes: Sizes,
    /// The records of emptied shards, which upkeep frees.
    pub(crate) discarded: Vec<Records>,
    pub(crate) recent: Recent,
    /// `Store::set_region_shards`.
    pub(crate) owned: ShardSet,
    /// `Store::set_region_memory`.
    pub(crate) memory: Option<usize>,
    /// `Store::set_summarizes`.
    pub(crate) summarizes: bool,
    /// `Store::set_region_syncing`.
    pub(crate) is_syncing: bool,
    /// The shards that have a vector, a record or a summary. They share the rooms.
    pub(crate) active: ShardSet,
    pub(crate) changed: ShardSet,
    pub(crate) resetting: ShardSet,
    pub(crate) sweep: Sweep,
    pub(crate) orphans: OrphanSearch,
    pub(crate) invalidations: Invalidations,
    pub(crate) encodings: Unfinished<Encoding>,
    pub(crate) buildings: Unfinished<Building>,
    /// The fetches of the cold values that are about to be sent.
    pub(crate) fetches: ReadAhead,
    /// Since when each received value has found the cold file lagging.
    pub(crate) lagging_since: Option<Millis>,
    /// The sizes in it are not kept up to date.
    pub(crate) stats: RegionStats,
}

static BLANK: std::sync::LazyLock<ShardState> = std::sync::LazyLock::new(ShardState::default);

impl Regions {
    pub fn new(slots: &Range<u16>, seed: HashSeed) -> Self {
        Self {
            range: usize::from(slots.start) / SLOTS_PER_SHARD
                ..usize::from(slots.end).div_ceil(SLOTS_PER_SHARD),
            shards: Vec::new(),
            seed,
            sizes: Sizes::default(),
            discarded: Vec::new(),
            recent: Recent::default(),
            owned: ShardSet::ALL,
            memory: None,
            summarizes: true,
            is_syncing: false,
            active: ShardSet::default(),
            changed: ShardSet::default(),
            resetting: ShardSet::default(),
            sweep: Sweep::default(),
            orphans: OrphanSearch::default(),
            invalidations: Invalidations::default(),
            encodings: Unfinished::default(),
            buildings: Unfinished::default(),
            fetches: ReadAhead::default(),
            lagging_since: None,
            stats: RegionStats::default(),
        }
    }

    /// Whether any shard has had a vector or a record.
    #[inline]
    pub fn is_used(&self) -> bool {
        !self.shards.is_empty()
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.sizes.bytes + self.recent.bytes() + self.invalidation_bytes()
    }

    #[inline]
    pub fn reset_counts(&mut self) {
        self.stats = RegionStats::default();
    }

    pub(crate) fn has_room_for(&self, shard: Shard) -> bool {
        self.range.contains(&shard.index())
    }

    /// The shards for which the store has room.
    pub(crate) fn all(&self) -> impl Iterator<Item = Shard> + use<> {
        self.range.clone().filter_map(|index| Shard::new(index as u16))
    }

    #[inline]
    pub(crate) fn shard(&self, shard: Shard) -> Option<&ShardState> {
        self.shards.get(shard.index().wrapping_sub(self.range.start))
    }

    /// The store must have room for the shard.
    #[inline]
    pub(crate) fn shard_mut(&mut self, shard: Shard) -> &mut ShardState {
        if !self.is_used() {
            self.allocate();
        }
        &mut self.shards[shard.index() - self.range.start]
    }

    #[cold]
    fn allocate(&mut self) {
        self.shards = self.range.clone().map(|_| ShardState::default()).collect();
        self.sizes.bytes += size_of_val(&self.shards[..]);
    }

    /// Covers the writes that the shard has applied.
    #[inline]
    pub fn seen(&self, shard: Shard) -> &VersionVector {
        self.shard(shard).map_or_else(|| &BLANK.seen, |it| &it.seen)
    }

    /// Covers the writes whose tombstones may be gone.
    #[inline]
    pub fn forgotten(&self, shard: Shard) -> &VersionVector {
        self.shard(shard).map_or_else(|| &BLANK.forgotten, |it| &it.forgotten)
    }

    #[inline]
    pub fn records(&self, shard: Shard) -> Option<&Records> {
        self.shard(shard)?.records.as_deref()
    }

    #[inline]
    pub fn summaries(&self, shard: Shard) -> &Summaries {
        self.shard(shard).map_or_else(|| &BLANK.summaries, |it| &it.summaries)
    }

    /// Changes the records or the summaries of a shard, and keeps their account.
    pub(crate) fn change_shard<R>(
        &mut self,
        shard: Shard,
        change: impl FnOnce(&mut ShardState) -> R,
    ) -> R {
        let state = self.shard_mut(shard);
        let before = state.sizes();
        let result = change(state);
        state.records.take_if(|it| it.is_empty());
        let after = state.sizes();
        self.sizes += after;
        self.sizes -= before;
        self.active.extend((after.bytes > 0).then_some(shard));
        result
    }

    /// Stores a tombstone or a counter, on a primary or a replica. Returns false if that was needless.
    pub(crate) fn put_record(&mut self, shard: Shard, state: &State<'_>, room: Room) -> bool {
        if Status::of(state.content.record_bytes()) != Status::Live
            && state.subject != Subject::Marker
            && state.all_dots(|dot| self.forgotten(shard).covers(dot))
        {
            if self.records(shard).and_then(|it| it.rival(state)).is_none() {
                return false;
            }
            self.sweep.due.insert(shard);
        }
        let (seed, records) = (self.seed, &mut self.shard_mut(shard).records);
        let before = records.as_ref().map_or_default(|it| it.sizes());
        let records = records.get_or_insert_with(|| Box::new(Records::new(seed)));
        let (is_stored, after) = (records.put(state, room), records.sizes());
        self.sizes += after;
        self.sizes -= before;
        self.active.insert(shard);
        let growth = after.tombstone_bytes[room].saturating_sub(before.tombstone_bytes[room]);
        self.stats.count_tombstone(room, growth);
        is_stored
    }

    /// Takes a step on a primary or a replica, and returns whether it has changed anything.
    #[inline]
    pub(crate) fn apply_step(&mut self, shard: Shard, step: Step) -> bool {
        match step {
            Step::Seen(dot) => return self.raise(shard, dot, |it| &mut it.seen),
            Step::Forgotten(dot) => {
                if !self.raise(shard, dot, |it| &mut it.forgotten) {
                    return false;
                }
                if self.records(shard).is_some() || !self.summaries(shard).is_empty() {
                    self.sweep.due.insert(shard);
                }
            }
            Step::Incarnation(incarnation) => self.shard_mut(shard).announced = incarnation,
            Step::Reset { id, horizon } => {
                let comparison = Comparison::new(shard).into_reset(horizon);
                self.shard_mut(shard).reset = Some(Box::new(Reset { id, horizon, comparison }));
                self.resetting.insert(shard);
            }
            Step::ResetEnded { id } => {
                if self.shard_mut(shard).reset.take_if(|it| it.id <= id).is_some() {
                    self.resetting.remove(shard);
                    self.changed.insert(shard);
                }
            }
            Step::Flushed { database, stamp } => {
                if !self.records(shard).is_some_and(Records::has_counters) {
                    return false;
                }
                self.change_shard(shard, |it| {
                    it.records.as_mut().map(|it| it.flush(database, stamp))
                });
                self.sweep.due.insert(shard);
            }
            Step::Cleared => self.clear(shard),
            Step::ClockFloor(stamp) => {
                let state = self.shard_mut(shard);
                (state.clock_floor, state.has_own_clock_floor) =
                    (stamp.max(state.clock_floor), false);
            }
        }
        true
    }

    #[inline]
    fn raise(
        &mut self,
        shard: Shard,
        dot: Dot,
        which: impl Fn(&mut ShardState) -> &mut VersionVector,
    ) -> bool {
        let vector = which(self.shard_mut(shard));
        let before = vector.heap_bytes();
        if !vector.raise(dot) {
            return false;
        }
        let growth = vector.heap_bytes() - before;
        self.sizes.bytes += growth;
        self.changed.insert(shard);
        self.active.insert(shard);
        true
    }

    fn clear(&mut self, shard: Shard) {
        self.invalidations.note_role(Some(shard));
        if self.shard(shard).is_none() {
            return;
        }
        let state = std::mem::take(self.shard_mut(shard));
        self.sizes -= Sizes {
            bytes: state.seen.heap_bytes()
                + state.forgotten.heap_bytes()
                + state.summaries.sizes().bytes,
            ..state.sizes()
        };
        self.discarded.extend(state.records.map(|it| *it));
        self.resetting.remove(shard);
        self.active.remove(shard);
    }

    /// Notes that the store's role for a shard, or for all, has changed.
    pub fn note_role(&mut self, shard: Option<Shard>) {
        self.invalidations.note_role(shard);
        if !self.is_used() {
            return;
        }
        let Some(shard) = shard else { return self.all().for_each(|it| self.note_role(Some(it))) };
        self.sweep.tolerated_bytes = ByRoom::default();
        let state = self.shard_mut(shard);
        state.incarnation = None;
        if let Some(reset) = &mut state.reset {
            reset.comparison = Comparison::new(shard).into_reset(reset.horizon);
        }
    }

    /// The part of `bytes` that the invalidated tags and patterns take.
    #[inline]
    pub fn invalidation_bytes(&self) -> usize {
        self.invalidations.bytes()
    }
}

impl Publication {
    /// Returns a copy for a write that adds to an integer. An increment that creates its key still replaces any old
    /// cells.
    #[inline]
    #[must_use]
    pub fn as_increment(self) -> Self {
        let is_counted = self.mode == RegionMode::Sum && self.change == Change::Changed;
        if is_counted { Self { change: Change::Counted, ..self } } else { self }
    }
    /// The dot to store with the value.
    #[inline]
    pub fn dot(&self) -> Option<Dot> {
        self.dot
    }
}
