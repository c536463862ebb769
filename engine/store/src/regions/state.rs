//! This module combines the parts of `regions` into one part of the store. It allocates nothing until a key travels.

use std::ops::Range;

use ringlane_base::{HashSeed, Millis, SLOTS_PER_SHARD, Shard, ShardSet};

use super::counters::Status;
use super::format::{Change, State, Step, Subject};
use super::invalidations::state::Invalidations;
use super::recent::Recent;
use super::records::{Records, Sizes};
use super::slices::{Building, Encoding, Scan, Unfinished};
use super::vector::{Dot, Incarnation, VersionVector};
use crate::caching::class::RegionMode;
use crate::metadata::Stamp;
use crate::read_ahead::ReadAhead;

/// The numbers of one store. The sizes include the shards of which it is a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegionStats {
    pub tombstones: usize,
    pub tombstone_bytes: usize,
    pub tombstone_bytes_max: usize,
    pub recent_bytes: usize,
    /// The received states that were applied.
    pub merged: u64,
    /// The received values that met a concurrent one.
    pub conflicts: u64,
    /// The resets of shards that were begun.
    pub resets: u64,
    /// The tombstones that were forgotten for lack of room.
    pub forgotten_early: u64,
    /// The values that were sent as tombstones because of their size.
    pub oversized: u64,
    /// The received values for which there was no memory.
    pub dropped: u64,
}

/// A write that is published once its effects have been recorded.
#[derive(Clone, Copy)]
pub struct Planned {
    pub(super) mode: RegionMode,
    pub(super) change: Change,
    /// The dot that is stored with the value.
    pub(super) dot: Option<Dot>,
}

pub(super) struct Reset {
    pub id: Stamp,
    /// Values up to this stamp are evicted.
    pub horizon: Stamp,
    pub scan: Scan,
}

/// What every write needs is in the first cache line.
#[derive(Default)]
#[repr(C, align(64))]
pub(super) struct ShardState {
    pub seen: VersionVector,
    /// The incarnation in which this store writes.
    pub incarnation: Option<Incarnation>,
    pub forgotten: VersionVector,
    pub records: Option<Box<Records>>,
    /// The incarnation of the primary, as replicas know it.
    pub announced: Option<Incarnation>,
    pub reset: Option<Box<Reset>>,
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
        self.records.as_ref().map(|it| it.sizes()).unwrap_or_default()
    }
}

/// The progress of freeing tombstones.
#[derive(Default)]
pub(super) struct Sweep {
    /// The shards that may have records to free.
    pub due: ShardSet,
    /// The shard that has been begun, or else the last one, and the cursor in it.
    pub shard: Option<Shard>,
    pub cursor: Option<u64>,
    /// The shards that have yet to forget their tombstones up to `cutoff` for lack of room.
    pub crowded: ShardSet,
    pub cutoff: Stamp,
    /// Nothing is forgotten early until the tombstones have more bytes than this, since the last attempt was in vain.
    pub tolerated_bytes: usize,
}

/// The progress of the search for counters without entries.
#[derive(Default)]
pub(super) struct OrphanSearch {
    pub due: ShardSet,
    /// The shard that has been begun, and the cursor in it.
    pub place: Option<(Shard, u64)>,
    /// These shards are due again at this time of the steady clock.
    pub repeated: ShardSet,
    pub repeat_at: Option<Millis>,
}

pub struct Regions {
    /// The write that is being made.
    pub planned: Option<Planned>,
    /// What is changed now does not travel.
    pub is_quiet: bool,
    /// The indexes of the shards for which the store has room.
    range: Range<usize>,
    /// It is empty until one of them changes.
    shards: Vec<ShardState>,
    seed: HashSeed,
    /// The totals of all shards. The bytes include the vectors and `discarded`.
    pub(super) sizes: Sizes,
    /// The records of emptied shards, which upkeep frees.
    pub(super) discarded: Vec<Records>,
    pub(super) recent: Recent,
    /// `Store::set_region_shards`.
    pub(super) owned: ShardSet,
    /// `Store::set_region_memory`.
    pub(super) memory: Option<usize>,
    pub(super) changed: ShardSet,
    pub(super) resetting: ShardSet,
    pub(super) sweep: Sweep,
    pub(super) orphans: OrphanSearch,
    pub(super) invalidations: Invalidations,
    pub(super) encodings: Unfinished<Encoding>,
    pub(super) buildings: Unfinished<Building>,
    /// The fetches of the cold values that are about to be sent.
    pub(super) fetches: ReadAhead,
    /// Since when each received value has found the cold file lagging.
    pub(super) lagging_since: Option<Millis>,
    /// The sizes in it are not kept up to date.
    pub(super) stats: RegionStats,
}

static BLANK: std::sync::LazyLock<VersionVector> = std::sync::LazyLock::new(VersionVector::default);

impl Regions {
    pub fn new(slots: &Range<u16>, seed: HashSeed) -> Self {
        Self {
            planned: None,
            is_quiet: false,
            range: usize::from(slots.start) / SLOTS_PER_SHARD
                ..usize::from(slots.end).div_ceil(SLOTS_PER_SHARD),
            shards: Vec::new(),
            seed,
            sizes: Sizes::default(),
            discarded: Vec::new(),
            recent: Recent::default(),
            owned: ShardSet::ALL,
            memory: None,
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
        self.sizes.bytes + self.recent.bytes() + self.invalidations.bytes()
    }

    pub fn reset_counts(&mut self) {
        self.stats = RegionStats::default();
    }

    pub(super) fn has_room_for(&self, shard: Shard) -> bool {
        self.range.contains(&shard.index())
    }

    /// The shards for which the store has room.
    pub(super) fn all(&self) -> impl Iterator<Item = Shard> + use<> {
        self.range.clone().filter_map(|index| Shard::new(index as u16))
    }

    #[inline]
    pub(super) fn shard(&self, shard: Shard) -> Option<&ShardState> {
        self.shards.get(shard.index().wrapping_sub(self.range.start))
    }

    /// The store must have room for the shard.
    #[inline]
    pub(super) fn shard_mut(&mut self, shard: Shard) -> &mut ShardState {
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

    #[inline]
    pub(super) fn seen(&self, shard: Shard) -> &VersionVector {
        self.shard(shard).map_or_else(|| &*BLANK, |it| &it.seen)
    }

    #[inline]
    pub(super) fn forgotten(&self, shard: Shard) -> &VersionVector {
        self.shard(shard).map_or_else(|| &*BLANK, |it| &it.forgotten)
    }

    #[inline]
    pub(super) fn records(&self, shard: Shard) -> Option<&Records> {
        self.shard(shard)?.records.as_deref()
    }

    /// Changes the records of a shard, and keeps their account. `change` also gets the rest of the shard's state.
    pub(super) fn change_records<R>(
        &mut self,
        shard: Shard,
        change: impl FnOnce(&mut Records, &ShardState) -> R,
    ) -> R {
        let (seed, state) = (self.seed, self.shard_mut(shard));
        let before = state.sizes();
        let mut records = state.records.take().unwrap_or_else(|| Box::new(Records::new(seed)));
        let result = change(&mut records, state);
        state.records = Some(records).filter(|it| !it.is_empty());
        let after = state.sizes();
        self.sizes += after;
        self.sizes -= before;
        result
    }

    /// Stores a tombstone or a counter, on a primary or a replica. Returns false if that was needless.
    pub(super) fn put_record(&mut self, shard: Shard, state: &State<'_>) -> bool {
        if Status::of(state.content.record_bytes()) != Status::Live
            && state.subject != Subject::Marker
            && state.all_dots(|dot| self.forgotten(shard).covers(dot))
        {
            if self.records(shard).and_then(|it| it.rival(state)).is_none() {
                return false;
            }
            self.sweep.due.insert(shard);
        }
        self.change_records(shard, |records, _| records.put(state))
    }

    /// Takes a step on a primary or a replica, and returns whether it has changed anything.
    #[inline]
    pub(super) fn take_step(&mut self, shard: Shard, step: Step) -> bool {
        match step {
            Step::Seen(dot) => return self.raise(shard, dot, |it| &mut it.seen),
            Step::Forgotten(dot) => {
                if !self.raise(shard, dot, |it| &mut it.forgotten) {
                    return false;
                }
                self.sweep.due.extend(self.records(shard).map(|_| shard));
            }
            Step::Incarnation(incarnation) => self.shard_mut(shard).announced = incarnation,
            Step::Reset { id, horizon } => {
                self.shard_mut(shard).reset =
                    Some(Box::new(Reset { id, horizon, scan: Scan::new(shard) }));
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
                self.change_records(shard, |records, _| records.flush(database, stamp));
                self.sweep.due.insert(shard);
            }
            Step::Cleared => self.clear(shard),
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
        true
    }

    fn clear(&mut self, shard: Shard) {
        self.invalidations.note_role(Some(shard));
        if self.shard(shard).is_none() {
            return;
        }
        let state = std::mem::take(self.shard_mut(shard));
        self.sizes -= Sizes {
            bytes: state.seen.heap_bytes() + state.forgotten.heap_bytes(),
            ..state.sizes()
        };
        self.discarded.extend(state.records.map(|it| *it));
        self.resetting.remove(shard);
    }

    /// Notes that the store's role for a shard, or for all, has changed.
    pub fn note_role(&mut self, shard: Option<Shard>) {
        self.invalidations.note_role(shard);
        if !self.is_used() {
            return;
        }
        let Some(shard) = shard else { return self.all().for_each(|it| self.note_role(Some(it))) };
        self.sweep.tolerated_bytes = 0;
        let state = self.shard_mut(shard);
        state.incarnation = None;
        if let Some(reset) = &mut state.reset {
            reset.scan = Scan::new(shard);
        }
    }
}
