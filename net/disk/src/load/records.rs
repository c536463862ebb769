//! This module reads the records of a journal in their order, and acts on each.

use std::collections::BTreeMap;

use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_base::{LaneId, Shard, ShardSet};
use ringlane_journal::Record;
use ringlane_store::Classes;

use super::effects::{Sorter, Source};
use super::lanes::{Lanes, Place};
use super::progress::Progress;
use super::{LoadError, Loaded};
use crate::Host;
use crate::journal::{Chain, Damage, Frame};

pub fn load(chain: &Chain, lanes: &Lanes<'_>) -> Result<Loaded, LoadError> {
    let host = lanes.host();
    let ((writers, layouts, emptied), sorter) = (Default::default(), Sorter::new(lanes));
    let mut loader = Loader { host, sorter, writers, layouts, emptied, loaded: Loaded::default() };
    let mut progress = Progress::begin(host, chain.bytes());
    for frame in chain.frames(host.now()) {
        let frame = frame?;
        let place = Place { path: frame.path.clone(), offset: frame.offset };
        let mut records = Reader::new(&frame.records);
        while !records.is_empty() {
            let record = Record::read(&mut records).map_err(|it| invalid(&place, it))?;
            loader.apply(&record, &frame, &place)?;
        }
        progress.note(frame.bytes_read);
    }
    loader.empty_shards()?;
    loader.sorter.drain()?;
    progress.end();
    Ok(loader.loaded)
}

pub fn describe(damage: &Damage) -> String {
    Place { path: damage.path.as_path().into(), offset: damage.offset }.describe(&damage.reason)
}

fn invalid(place: &Place, cause: Malformed) -> LoadError {
    LoadError::Damaged(place.describe(format_args!("a record is invalid: {cause}")))
}

/// The shards of each lane of the process that wrote the records.
#[derive(Default)]
pub struct Writers(BTreeMap<LaneId, ShardSet>);

impl Writers {
    /// Reads the contents of a `Record::Owners`.
    pub fn decode(lanes: &[u8]) -> Result<Self, Malformed> {
        let (mut from, mut writers) = (Reader::new(lanes), Self::default());
        for shard in Shard::all() {
            writers.0.entry(LaneId::read(&mut from)?).or_default().insert(shard);
        }
        from.end().map(|()| writers)
    }

    /// A record may name a lane only after the owners.
    pub fn shards_of(&self, lane: Option<LaneId>) -> Result<ShardSet, Malformed> {
        match lane {
            None => Ok(ShardSet::ALL),
            Some(_) if self.0.is_empty() => Err(Malformed::Meaningless),
            Some(lane) => Ok(self.0.get(&lane).copied().unwrap_or_default()),
        }
    }
}

struct Loader<'l> {
    host: &'l dyn Host,
    sorter: Sorter<'l>,
    writers: Writers,
    /// The layout of each row's last `Record::Replica`.
    layouts: BTreeMap<Shard, u64>,
    /// The shards of the `Record::Empty` that have not been applied. They go to the lanes together, because a node records
    /// one for each shard that it gains or loses, and each task waits for a turn of its lane.
    emptied: Option<(ShardSet, Place)>,
    loaded: Loaded,
}

impl Loader<'_> {
    fn apply(
        &mut self,
        record: &Record<'_>,
        frame: &Frame,
        place: &Place,
    ) -> Result<(), LoadError> {
        let invalid = |cause| invalid(place, cause);
        let source = |shards, ahead_ms| Source {
            place,
            shards,
            ahead_ms: frame.ahead_ms.saturating_add(ahead_ms),
        };
        if self.depends_on_emptied(record) {
            self.empty_shards()?;
        }
        match *record {
            Record::Owners { lanes } => self.writers = Writers::decode(lanes).map_err(invalid)?,
            Record::Changes { lane, ahead_ms, effects } => {
                let shards = self.writers.shards_of(lane).map_err(invalid)?;
                self.sorter.push(effects, &source(shards, ahead_ms))?;
            }
            Record::Group { shard, ahead_ms, effects } => {
                self.sorter.push(effects, &source(only(shard), ahead_ms))?;
            }
            Record::Slice { lane, effects } if frame.has_valid_slices => {
                let shards = self.writers.shards_of(lane).map_err(invalid)?;
                self.sorter.push(effects, &source(shards, 0))?;
            }
            Record::Empty { shard } => {
                let (shards, _) =
                    self.emptied.get_or_insert_with(|| (ShardSet::default(), place.clone()));
                shards.extend(shard.map_or(ShardSet::ALL, only).iter());
            }
            Record::Library { update } => {
                self.host.load_library_update(update).map_err(|it| place.library_error(&it))?;
            }
            Record::Classes { encoded } => {
                let classes = Classes::decode(encoded).map_err(invalid)?;
                self.sorter.drain()?;
                self.host.load_classes(&classes);
            }
            Record::Cluster { id } if id != self.loaded.cluster => {
                self.loaded.cluster = id.to_vec();
                self.loaded.replicas.clear();
                self.layouts.clear();
            }
            Record::Replica { layout, row, state } => {
                self.layouts.insert(row, layout);
                self.loaded.replicas.insert((layout, row), (state.to_vec(), None));
            }
            Record::Advance { row, number } => {
                if let Some(&layout) = self.layouts.get(&row) {
                    self.loaded.replicas.entry((layout, row)).or_default().1 = Some(number);
                }
            }
            Record::Slice { .. } | Record::Cluster { .. } => {}
        }
        Ok(())
    }

    fn depends_on_emptied(&self, record: &Record<'_>) -> bool {
        let Some((shards, _)) = &self.emptied else { return false };
        if let Record::Group { shard, .. } = record {
            shards.has(*shard)
        } else {
            matches!(record, Record::Changes { .. } | Record::Slice { .. })
        }
    }

    fn empty_shards(&mut self) -> Result<(), LoadError> {
        let Some((shards, place)) = self.emptied.take() else { return Ok(()) };
        self.sorter.empty(&Source { place: &place, shards, ahead_ms: 0 })
    }
}

fn only(shard: Shard) -> ShardSet {
    let mut shards = ShardSet::default();
    shards.insert(shard);
    shards
}
