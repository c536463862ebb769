//! This module reads the entries of an RDB file, sorts them by lane, and has the lanes restore them.

use std::fs::File;
use std::path::Path;
use std::sync::Arc;

use ringlane_base::wire::{self, Wire, bytes_of};
use ringlane_base::{Database, Due, LaneId, ShardSet, Slot};
use ringlane_command::dump::file::{Cause, Entry, Item, ReadError, Reader, Restorer};
use ringlane_store::{Misfit, Name, Store, TaskStatus, TypeName, Unloadable};

use super::effects::{Sorter, Source};
use super::lanes::{Lanes, Place, UNITS_PER_CALL};
use super::progress::Progress;
use super::{LoadError, Loaded, Options};

/// The number of entries whose memory is prefetched together.
const ENTRIES_TOGETHER: usize = 32;
/// The bytes of a string, and of a collection, that count as one unit of work.
const TEXT_BYTES_UNIT: usize = 64;
const COLLECTION_BYTES_UNIT: usize = 8;

pub fn load(path: &Path, lanes: &Lanes<'_>, options: Options) -> Result<Loaded, LoadError> {
    let (mut reader, bytes) = open(path)?;
    reader.split_collections(lanes.batch_bytes());
    let batches = lanes.all().map(|_| Vec::new()).collect();
    let result = Loader { path: path.into(), lanes, batches, regions: Sorter::new(lanes) }.read(
        &mut reader,
        bytes,
        options,
    );
    if let Err(Failure::Other(LoadError::Unusable(_))) = result {
        // A wrong database number, value or library may be damage that only the checksum reveals.
        while reader.next_item().map_err(|it| read_error(path, &it))?.is_some() {}
    }
    result.map_err(|failure| match failure {
        Failure::Read(error) => read_error(path, &error),
        Failure::Other(error) => error,
    })
}

/// Returns a reader and the size of the file.
pub fn open(path: &Path) -> Result<(Reader<File>, u64), LoadError> {
    let unreadable =
        |error| LoadError::Unusable(format!("cannot read {}: {error}", path.display()));
    let file = File::open(path).map_err(unreadable)?;
    let bytes = file.metadata().map_err(unreadable)?.len();
    Ok((Reader::of_whole_file(file).map_err(|it| read_error(path, &it))?, bytes))
}

pub fn read_error(path: &Path, error: &ReadError) -> LoadError {
    let text = Place { path: path.into(), offset: error.offset }.describe(&error.cause);
    if matches!(error.cause, Cause::Io(_) | Cause::UnknownVersion(_) | Cause::UnknownType(_)) {
        LoadError::Unusable(text)
    } else {
        LoadError::Damaged(text)
    }
}

enum Failure {
    /// The reader cannot continue.
    Read(ReadError),
    Other(LoadError),
}

impl From<LoadError> for Failure {
    fn from(error: LoadError) -> Self {
        Self::Other(error)
    }
}

struct Loader<'l> {
    path: Arc<Path>,
    lanes: &'l Lanes<'l>,
    /// The next entries of each lane, each encoded with its offset in the file and whether it continues the one before.
    batches: Vec<Vec<u8>>,
    /// The effects that restore what the shards know of other regions.
    regions: Sorter<'l>,
}

impl Loader<'_> {
    fn read(
        &mut self,
        reader: &mut Reader<File>,
        bytes: u64,
        options: Options,
    ) -> Result<Loaded, Failure> {
        let host = self.lanes.host();
        let (now, owners) = (host.now(), (host.lanes() > 1).then_some(host.owners()));
        let (mut loaded, mut progress) = (Loaded::default(), Progress::begin(host, bytes));
        let batch_bytes = self.lanes.batch_bytes();
        loop {
            let (offset, continues) = (reader.consumed(), reader.is_within_entry());
            progress.note(offset);
            let place = || Place { path: Arc::clone(&self.path), offset };
            match reader.next_item().map_err(Failure::Read)? {
                None => break,
                Some(Item::Entry(entry))
                    if entry.expiry.is_some_and(|at| Due::at(at).is_due(now)) =>
                {
                    loaded.expired_keys += u64::from(!continues);
                    if let Some(tombstone) = tombstone_of(&entry).filter(|_| !continues) {
                        self.push_regions(&tombstone, offset)?;
                    }
                }
                Some(Item::Entry(entry)) if entry.database >= options.databases.into() => {
                    return Err(place().error(Unloadable::Database(entry.database)).into());
                }
                Some(Item::Entry(entry)) => {
                    let lane = owners.map_or(LaneId(0), |it| it.lane_of(Slot::of(entry.key)));
                    ((offset, continues), entry).write(&mut self.batches[lane.index()]);
                    if self.batches[lane.index()].len() >= batch_bytes {
                        self.send(lane, reader.announced_keys())?;
                    }
                }
                Some(Item::Library(source)) => {
                    host.load_library(source).map_err(|it| place().library_error(&it))?;
                }
                Some(Item::Classes(classes)) => host.load_classes(&classes),
                Some(Item::Clock(stamp)) => {
                    drop(self.lanes.ask(move |store| store.raise_clock(stamp))?);
                }
                Some(Item::Regions(effects)) => self.push_regions(effects, offset)?,
                Some(Item::Unsupported { key: Some(_), .. }) => loaded.module_values += 1,
                Some(Item::Unsupported { key: None, .. }) => loaded.has_module_data = true,
                Some(Item::Aux { .. }) => {}
            }
        }
        self.lanes.all().try_for_each(|lane| self.send(lane, 0))?;
        progress.end();
        Ok(Loaded { flavour: Some(reader.flavour()), ..loaded })
    }

    fn push_regions(&mut self, effects: &[u8], offset: u64) -> Result<(), LoadError> {
        let place = &Place { path: Arc::clone(&self.path), offset };
        self.regions.push(effects, &Source { place, ahead_ms: 0, shards: ShardSet::ALL })
    }

    fn send(&mut self, lane: LaneId, expected_keys: u64) -> Result<(), LoadError> {
        // The vectors say which of the keys that are left out need a tombstone.
        self.regions.send(lane)?;
        let next = Vec::with_capacity(self.lanes.batch_bytes() / 4 * 5);
        let encoded = std::mem::replace(&mut self.batches[lane.index()], next);
        let mut batch = Batch {
            path: Arc::clone(&self.path),
            encoded,
            restored: 0,
            restorer: Restorer::default(),
        };
        self.lanes.run(lane, batch.encoded.len(), move |store| {
            store.expect_keys(expected_keys);
            batch.restore_some(store).map(TaskStatus::busy_if)
        })
    }
}

struct Batch {
    path: Arc<Path>,
    encoded: Vec<u8>,
    /// The number of bytes that are done.
    restored: usize,
    restorer: Restorer,
}

impl Batch {
    /// Restores some entries, and returns whether there are more.
    fn restore_some(&mut self, store: &mut Store) -> Result<bool, LoadError> {
        let (mut from, mut units) = (wire::Reader::new(&self.encoded[self.restored..]), 0);
        let (mut entries, mut keys) =
            (Vec::with_capacity(ENTRIES_TOGETHER), Vec::with_capacity(ENTRIES_TOGETHER));
        while !from.is_empty() && units < UNITS_PER_CALL {
            while !from.is_empty() && units < UNITS_PER_CALL && keys.len() < ENTRIES_TOGETHER {
                let (head, entry): ((u64, bool), Entry<'_>) =
                    Wire::read(&mut from).expect("the loader has encoded it");
                units += units_of(&entry);
                keys.push(store.key(Database(entry.database as u8), entry.key));
                entries.push((head, entry));
            }
            store.fetch_places(&keys);
            for (((offset, continues), entry), key) in entries.drain(..).zip(&keys) {
                let restored = if continues {
                    self.restorer.extend(store, key, &entry)
                } else {
                    self.restorer.restore(store, key, &entry)
                };
                restored.map_err(|misfit| {
                    let place = Place { path: Arc::clone(&self.path), offset };
                    match misfit {
                        Misfit::Differs | Misfit::Malformed => place.entry_error(),
                        Misfit::OutOfMemory => place.error(Unloadable::OutOfMemory),
                    }
                })?;
            }
            store.note_loaded(&keys);
            keys.clear();
        }
        self.restored = self.encoded.len() - from.left();
        Ok(!from.is_empty())
    }
}

/// The encoded effect that stands for an expired key which was copied between regions.
fn tombstone_of(entry: &Entry<'_>) -> Option<Vec<u8>> {
    let key = Name { database: Database(entry.database.try_into().ok()?), bytes: entry.key };
    Some(bytes_of(&entry.decode_metadata()?.tombstone(key)?))
}

fn units_of(entry: &Entry<'_>) -> usize {
    let bytes = entry.body.len();
    1 + if entry.type_name() == TypeName::String {
        bytes / TEXT_BYTES_UNIT
    } else {
        bytes / COLLECTION_BYTES_UNIT
    }
}
