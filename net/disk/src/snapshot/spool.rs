//! This module saves a running server in two passes, because an RDB file must not have a key twice. The first sorts
//! slices and changes by shard. The second replays one shard at a time on a scratch store, and encodes that. Plain
//! strings bypass that store, unless their shard is large.
//!
//! ```text
//! a piece of a shard: | length 4 | effects |, or | 0 in 4 bytes | `ahead_ms` of the following pieces 8 |
//! ```

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use ringlane_base::wire::{bytes_of, read_whole};
use ringlane_base::{HashSeed, LaneId, SHARD_COUNT, SLOTS_PER_SHARD, Shard, ShardSet};
use ringlane_command::dump::file::BATCH_BYTES;
use ringlane_journal::Record;
use ringlane_store::regions::Step;
use ringlane_store::{
    DATABASES_MAX, Effect, Misfit, PlainStrings, Scope, Stamp, Store, visit_effects,
};

use super::files::nameless_file;
use super::output::Options;
use super::shard_file::{EXTENT_BYTES, ShardFile};

const NICENESS: i32 = 10;
/// Pieces are replayed together once they have this many bytes.
const REPLAY_BYTES: usize = 32 << 10;
/// A shard of at most this size is read as a whole, to find its plain strings.
const WHOLE_SHARD_BYTES_MAX: usize = if cfg!(test) { 16 << 10 } else { 4 << 20 };

/// What other threads share with a spool.
#[derive(Debug, Default)]
pub struct Control {
    pub is_cancelled: AtomicBool,
    /// The memory that the spool uses at present.
    pub scratch_bytes: AtomicUsize,
}

impl Control {
    fn check(&self) -> io::Result<()> {
        if self.is_cancelled.load(Ordering::Relaxed) {
            return Err(io::Error::other("the save was cancelled"));
        }
        Ok(())
    }
}

/// Sets `Control::scratch_bytes`, and clears it when it is dropped.
struct MemoryReport(Arc<Control>);

impl MemoryReport {
    fn set(&self, bytes: usize) {
        self.0.scratch_bytes.store(bytes, Ordering::Relaxed);
    }
}

impl Drop for MemoryReport {
    fn drop(&mut self) {
        self.set(0);
    }
}

/// The shards that a record concerns.
#[derive(Clone, Copy)]
enum Reach {
    All,
    Lane(LaneId),
    Shard(Shard),
}

/// The first pass: slices and changes, sorted by shard in a nameless file.
pub struct Spool {
    file: ShardFile,
    /// The lane of each shard. It is empty before the first `Record::Owners`.
    owners: Vec<LaneId>,
    /// The value that holds at the end of each shard's pieces.
    ahead_ms: Vec<i64>,
    frozen: ShardSet,
    has_failed: bool,
    /// This is dropped last, so that the memory is reported until it is free.
    memory: MemoryReport,
}

impl Spool {
    pub fn create(
        directory: &Path,
        maxmemory: Option<u64>,
        control: &Arc<Control>,
    ) -> io::Result<Self> {
        Ok(Self {
            file: ShardFile::new(nameless_file(directory)?, maxmemory),
            owners: Vec::new(),
            ahead_ms: vec![0; SHARD_COUNT],
            frozen: ShardSet::default(),
            has_failed: false,
            memory: MemoryReport(Arc::clone(control)),
        })
    }

    /// Takes the next record. Those that do not concern keys or their owners are ignored. After an error `write` fails.
    pub fn push(&mut self, record: &Record<'_>) -> io::Result<()> {
        let of_lane = |lane: Option<LaneId>| lane.map_or(Reach::All, Reach::Lane);
        let result = match *record {
            Record::Owners { lanes } => {
                self.owners =
                    lanes.as_chunks().0.iter().map(|it| LaneId(u16::from_le_bytes(*it))).collect();
                Ok(())
            }
            Record::Changes { lane, ahead_ms, effects } => {
                self.sort(of_lane(lane), ahead_ms, effects)
            }
            Record::Group { shard, ahead_ms, effects } => {
                self.sort(Reach::Shard(shard), ahead_ms, effects)
            }
            Record::Slice { lane, effects } => self.sort(of_lane(lane), 0, effects),
            Record::Empty { shard: Some(shard) } => self.empty(shard),
            Record::Empty { shard: None } => Shard::all().try_for_each(|shard| self.empty(shard)),
            Record::Library { .. }
            | Record::Classes { .. }
            | Record::Cluster { .. }
            | Record::Replica { .. }
            | Record::Advance { .. } => Ok(()),
        };
        self.has_failed |= result.is_err();
        self.memory.set(self.file.bytes());
        result
    }

    /// These shards are complete and belong in the snapshot. Later records do not change them.
    pub fn freeze(&mut self, mut shards: ShardSet) {
        self.frozen.append(&mut shards);
    }

    fn sort(&mut self, reach: Reach, ahead_ms: i64, effects: &[u8]) -> io::Result<()> {
        // Adjacent effects of one shard become one piece.
        let mut run = (Shard::FIRST, 0..0);
        let mut take = |scope, position: Range<usize>| {
            let shard = match scope {
                Scope::Slot(slot) => Shard::of(slot),
                Scope::Shard(shard) if self.reaches(reach, shard) == Some(false) => return Ok(()),
                Scope::Shard(shard) => shard,
                Scope::Databases => {
                    self.append(run.0, ahead_ms, &effects[std::mem::take(&mut run.1)])?;
                    return self.broadcast(reach, &effects[position]);
                }
            };
            if shard == run.0 && position.start == run.1.end {
                run.1.end = position.end;
                return Ok(());
            }
            let (shard, position) = std::mem::replace(&mut run, (shard, position));
            self.append(shard, ahead_ms, &effects[position])
        };
        let mut result = Ok(());
        visit_effects(effects, |scope, position| {
            if result.is_ok() {
                result = take(scope, position);
            }
        })
        .map_err(|_| malformed())?;
        result?;
        self.append(run.0, ahead_ms, &effects[run.1])
    }

    /// Returns None if the owners are needed and unknown.
    fn reaches(&self, reach: Reach, shard: Shard) -> Option<bool> {
        match reach {
            Reach::All => Some(true),
            Reach::Lane(lane) => self.owners.get(shard.index()).map(|owner| *owner == lane),
            Reach::Shard(only) => Some(only == shard),
        }
    }

    /// Drops the keys of a shard, and all that it knows of other regions.
    fn empty(&mut self, shard: Shard) -> io::Result<()> {
        if self.file.is_empty(shard) {
            return Ok(());
        }
        self.append(shard, 0, &flush_all())?;
        self.append(shard, 0, &bytes_of(&Effect::Progress { shard, step: Step::Cleared }))
    }

    /// Gives a flush or a swap to each shard that it concerns.
    fn broadcast(&mut self, reach: Reach, effect: &[u8]) -> io::Result<()> {
        if let Reach::Shard(shard) = reach {
            let is_flush = matches!(read_whole(effect), Ok(Effect::Flush { .. }));
            return if is_flush { self.append(shard, 0, &flush_all()) } else { Ok(()) };
        }
        for shard in Shard::all() {
            let unknown =
                || io::Error::other("the shards of a lane that flushed or swapped are unknown");
            if self.reaches(reach, shard).ok_or_else(unknown)? && !self.file.is_empty(shard) {
                self.append(shard, self.ahead_ms[shard.index()], effect)?;
            }
        }
        Ok(())
    }

    fn append(&mut self, shard: Shard, ahead_ms: i64, effects: &[u8]) -> io::Result<()> {
        if effects.is_empty() || self.frozen.has(shard) {
            return Ok(());
        }
        if std::mem::replace(&mut self.ahead_ms[shard.index()], ahead_ms) != ahead_ms {
            self.file.append(shard, &[0; 4])?;
            self.file.append(shard, &ahead_ms.to_le_bytes())?;
        }
        let length =
            u32::try_from(effects.len()).map_err(|_| io::Error::other("a change exceeds 4 GiB"))?;
        self.file.append(shard, &length.to_le_bytes())?;
        self.file.append(shard, effects)
    }

    /// The second pass: writes the frozen shards as an RDB file, and returns the number of keys. It lowers the priority
    /// of the calling thread for good.
    pub fn write(self, file: &File, options: &Options) -> io::Result<u64> {
        if self.has_failed {
            return Err(io::Error::other("the snapshot has lost a change"));
        }
        // On Linux this concerns only the calling thread. A save at the old priority is still correct.
        let _ = rustix::process::setpriority_process(None, NICENESS);
        let MemoryReport(control) = &self.memory;
        let (mut writer, mut encoder) = (options.begin(file, self.frozen)?, options.encoder());
        let buffers_bytes = self.file.bytes() + EXTENT_BYTES + BATCH_BYTES;
        let report = |bytes| {
            self.memory.set(buffers_bytes + bytes);
            control.check()
        };
        let (mut clock, mut last_keys) = (Stamp::default(), 0);
        for shard in self.frozen.iter().filter(|shard| !self.file.is_empty(*shard)) {
            let (mut store, mut whole) = (scratch_store(shard), Vec::new());
            self.read(shard, |effects, ahead_ms| {
                if self.file.len(shard) <= WHOLE_SHARD_BYTES_MAX {
                    whole.push((effects.to_vec(), ahead_ms));
                    return Ok(());
                }
                replay(&mut store, effects, ahead_ms)?;
                report(store.memory().total() + effects.len())
            })?;
            let mut strings = PlainStrings::with_capacity(last_keys + last_keys / 8);
            for (effects, ahead_ms) in &whole {
                strings.note(effects, *ahead_ms).map_err(|_| malformed())?;
            }
            for (effects, ahead_ms) in &whole {
                replay(&mut store, &strings.others(effects).map_err(|_| malformed())?, *ahead_ms)?;
            }
            last_keys = strings.noted_keys();
            // A value is encoded as a whole, so a large one is in memory twice.
            let memory = store.memory();
            let whole_bytes: usize = whole.iter().map(|(effects, _)| effects.len()).sum();
            report(memory.total() + memory.blobs + whole_bytes + strings.bytes())?;
            encoder.encode_with(&store, &strings, &mut |batch| {
                control.check().and_then(|()| writer.add(&batch))
            })?;
            clock = clock.max(store.clock());
        }
        control.check()?;
        writer.finish(clock)
    }

    /// Passes on the effects of a shard a few at a time, with their `ahead_ms`.
    fn read(
        &self,
        shard: Shard,
        mut take: impl FnMut(&[u8], i64) -> io::Result<()>,
    ) -> io::Result<()> {
        let mut pieces = BufReader::with_capacity(EXTENT_BYTES, self.file.reader(shard));
        let (mut effects, mut ahead_ms) = (Vec::new(), 0);
        while !pieces.fill_buf()?.is_empty() {
            let next_ahead_ms = read_pieces(&mut pieces, &mut effects)?;
            take(&effects, ahead_ms)?;
            ahead_ms = next_ahead_ms.unwrap_or(ahead_ms);
        }
        Ok(())
    }
}

fn scratch_store(shard: Shard) -> Store {
    let first = shard.number() * SLOTS_PER_SHARD as u16;
    Store::new(ringlane_store::Options {
        hash_seed: HashSeed(fastrand::u64(..)),
        random_seed: fastrand::u64(..),
        databases: DATABASES_MAX,
        slots: first..first + SLOTS_PER_SHARD as u16,
    })
}

fn replay(store: &mut Store, effects: &[u8], ahead_ms: i64) -> io::Result<()> {
    let result = store.replay_encoded(effects, ahead_ms);
    store.free_removed();
    match result {
        // A change may concern a key that only a later slice brings.
        Ok(()) | Err(Misfit::Differs) => Ok(()),
        Err(Misfit::Malformed) => Err(malformed()),
        Err(Misfit::OutOfMemory) => Err(io::ErrorKind::OutOfMemory.into()),
    }
}

/// Replaces `effects` with those of the next few pieces. Returns the `ahead_ms` of later ones, if it changes.
fn read_pieces(pieces: &mut impl BufRead, effects: &mut Vec<u8>) -> io::Result<Option<i64>> {
    effects.clear();
    while effects.len() < REPLAY_BYTES && !pieces.fill_buf()?.is_empty() {
        let length = u32::from_le_bytes(read_array(pieces)?) as usize;
        if length == 0 {
            return Ok(Some(i64::from_le_bytes(read_array(pieces)?)));
        }
        let start = effects.len();
        effects.try_reserve(length)?;
        effects.resize(start + length, 0);
        pieces.read_exact(&mut effects[start..])?;
    }
    Ok(None)
}

fn read_array<const N: usize>(from: &mut impl Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    from.read_exact(&mut bytes).map(|()| bytes)
}

fn flush_all() -> Vec<u8> {
    bytes_of(&Effect::Flush { database: None })
}

fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a change for the snapshot is malformed")
}
