//! This module sorts the effects of a journal by lane, and has the lanes apply them.

use std::collections::VecDeque;
use std::ops::Range;

use ringlane_base::wire::{Reader, Wire, bytes_of};
use ringlane_base::{LaneId, Owners, Shard, ShardSet};
use ringlane_store::regions::Step;
use ringlane_store::{
    DatabaseChange, Effect, Scope, ShardWalk, Store, TaskStatus, Unloadable, visit_effects,
};

use super::LoadError;
use super::lanes::{Lanes, Place, UNITS_PER_CALL};

/// Where effects come from.
pub struct Source<'a> {
    pub place: &'a Place,
    pub ahead_ms: i64,
    /// The shards that their flushes and swaps concern.
    pub shards: ShardSet,
}

/// Effects of one frame whose times have the same clock.
struct Run {
    bytes: Range<usize>,
    ahead_ms: i64,
    place: Place,
}

#[derive(Default)]
struct Batch {
    effects: Vec<u8>,
    runs: VecDeque<Run>,
}

impl Batch {
    #[inline]
    fn push(&mut self, effects: &[u8], source: &Source<'_>) {
        let (&Source { place, ahead_ms, .. }, start) = (source, self.effects.len());
        self.effects.extend_from_slice(effects);
        match self.runs.back_mut() {
            Some(run) if run.ahead_ms == ahead_ms && run.place.is(place) => {
                run.bytes.end = self.effects.len();
            }
            Some(_) | None => self.runs.push_back(Run {
                bytes: start..self.effects.len(),
                ahead_ms,
                place: place.clone(),
            }),
        }
    }

    fn bytes(&self) -> usize {
        self.effects.len() + self.runs.len() * size_of::<Run>()
    }

    fn apply_some(&mut self, store: &mut Store) -> Result<TaskStatus, LoadError> {
        let mut units = UNITS_PER_CALL;
        while units > 0
            && let Some(run) = self.runs.front_mut()
        {
            let loaded =
                store.load_effects(&self.effects[run.bytes.clone()], run.ahead_ms, &mut units);
            run.bytes.start += loaded.map_err(|cause| run.place.error(cause))?;
            if run.bytes.is_empty() {
                self.runs.pop_front();
            } else if units > 0 {
                return Ok(store.fetch_for_effects(&self.effects[run.bytes.start..]));
            }
        }
        Ok(TaskStatus::busy_if(!self.runs.is_empty()))
    }
}

pub struct Sorter<'l> {
    lanes: &'l Lanes<'l>,
    owners: &'l Owners,
    /// The shards and the next batch of each lane.
    shards: Vec<ShardSet>,
    batches: Vec<Batch>,
}

impl<'l> Sorter<'l> {
    pub fn new(lanes: &'l Lanes<'l>) -> Self {
        let owners = lanes.host().owners();
        let (mut shards, batches): (Vec<ShardSet>, _) =
            lanes.all().map(|_| <(ShardSet, Batch)>::default()).unzip();
        Shard::all().for_each(|shard| shards[owners.lane_of_shard(shard).index()].insert(shard));
        Self { lanes, owners, shards, batches }
    }

    /// Takes the effects of one record.
    pub fn push(&mut self, effects: &[u8], source: &Source<'_>) -> Result<(), LoadError> {
        let lane = source.shards.iter().next().map(|first| self.owners.lane_of_shard(first));
        match lane.filter(|lane| self.shards[lane.index()] == source.shards) {
            Some(lane) => self.batches[lane.index()].push(effects, source),
            None => self.sort(effects, source)?,
        }
        // A batch ends only between records, so that no value is separated from its metadata.
        let bytes_max = self.lanes.batch_bytes();
        for lane in self.lanes.all() {
            if self.batches[lane.index()].bytes() >= bytes_max {
                self.send(lane)?;
            }
        }
        Ok(())
    }

    fn sort(&mut self, effects: &[u8], source: &Source<'_>) -> Result<(), LoadError> {
        let mut result = Ok(());
        let visited = visit_effects(effects, |scope, position| {
            let shard = match scope {
                Scope::Slot(slot) => Shard::of(slot),
                Scope::Shard(shard) => shard,
                Scope::Databases => {
                    if result.is_ok() {
                        result = self.change_databases(&effects[position], source);
                    }
                    return;
                }
            };
            self.batches[self.owners.lane_of_shard(shard).index()].push(&effects[position], source);
        });
        visited.map_err(|_| source.place.error(Unloadable::Malformed)).and(result)
    }

    /// Applies a flush or a swap. A lane that also has other shards than the source must do that key by key.
    fn change_databases(&mut self, effect: &[u8], source: &Source<'_>) -> Result<(), LoadError> {
        let change = match Effect::read(&mut Reader::new(effect)) {
            Ok(Effect::Flush { database }) => DatabaseChange::Flush(database),
            Ok(Effect::Swap { a, b }) => DatabaseChange::Swap(a, b),
            Ok(_) | Err(_) => return Err(source.place.error(Unloadable::Malformed)),
        };
        for lane in self.lanes.all() {
            let (own, mut common) = (self.shards[lane.index()], ShardSet::default());
            common.extend(source.shards.iter().filter(|shard| own.has(*shard)));
            if common == own {
                self.batches[lane.index()].push(effect, source);
            } else if !common.is_empty() {
                self.send(lane)?;
                let (mut walk, place) = (ShardWalk::new(change, common), source.place.clone());
                self.lanes.run(lane, 0, move |store| {
                    store
                        .change_shards(&mut walk, UNITS_PER_CALL)
                        .map(TaskStatus::busy_if)
                        .map_err(|it| place.error(it))
                })?;
            }
        }
        Ok(())
    }

    /// Removes all keys of the source's shards, and all that they know of other regions.
    pub fn empty(&mut self, source: &Source<'_>) -> Result<(), LoadError> {
        let mut effects = bytes_of(&Effect::Flush { database: None });
        for shard in source.shards.iter() {
            Effect::Progress { shard, step: Step::Cleared }.write(&mut effects);
        }
        self.push(&effects, source)
    }

    /// Hands a lane the effects that have been sorted for it.
    pub fn send(&mut self, lane: LaneId) -> Result<(), LoadError> {
        let mut batch = std::mem::take(&mut self.batches[lane.index()]);
        if batch.runs.is_empty() {
            Ok(())
        } else {
            self.lanes.run(lane, batch.bytes(), move |store| batch.apply_some(store))
        }
    }

    /// Waits until the lanes have applied everything.
    pub fn drain(&mut self) -> Result<(), LoadError> {
        self.lanes.all().try_for_each(|lane| self.send(lane))?;
        self.lanes.wait()
    }
}
