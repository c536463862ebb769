//! This module saves a running server in two passes, because an RDB file must not have a key twice. The first, which is here,
//! sorts slices and changes by shard. The second replays one shard at a time (`replay`).

use std::fs::File;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use ringlane_base::wire::{bytes_of, read_whole};
use ringlane_base::{LaneId, SHARD_COUNT, Shard, ShardSet};
use ringlane_command::dump::file::Batch;
use ringlane_journal::Record;
use ringlane_store::regions::Step;
use ringlane_store::{Effect, Scope, visit_effects};

use super::output::Options;
use super::pieces::PieceFile;
use super::replay::Replay;
use super::scratch::{Control, Scratch, malformed};

/// The shards that a record concerns.
#[derive(Clone, Copy)]
enum Reach {
    All,
    Lane(LaneId),
    Shard(Shard),
}

/// The first pass: slices and changes, sorted by shard in a nameless file.
pub struct Spool {
    scratch: Scratch,
    file: PieceFile,
    /// The lane of each shard. It is empty before the first `Record::Owners`.
    owners: Vec<LaneId>,
    frozen: ShardSet,
    has_failed: bool,
}

impl Spool {
    pub fn create(
        directory: &Path,
        maxmemory: Option<u64>,
        control: &Arc<Control>,
    ) -> io::Result<Self> {
        let scratch = Scratch::new(directory, maxmemory, control);
        let file = PieceFile::create(&scratch, SHARD_COUNT, scratch.store_bytes_max())?;
        Ok(Self {
            scratch,
            file,
            owners: Vec::new(),
            frozen: ShardSet::default(),
            has_failed: false,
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
        if self.file.is_empty(shard.index()) {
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
            if self.reaches(reach, shard).ok_or_else(unknown)?
                && !self.file.is_empty(shard.index())
                && !self.frozen.has(shard)
            {
                self.file.append(shard.index(), None, effect)?;
            }
        }
        Ok(())
    }

    fn append(&mut self, shard: Shard, ahead_ms: i64, effects: &[u8]) -> io::Result<()> {
        if effects.is_empty() || self.frozen.has(shard) {
            return Ok(());
        }
        self.file.append(shard.index(), Some(ahead_ms), effects)
    }

    /// The second pass: writes the frozen shards as an RDB file, and returns the number of keys.
    pub fn write(self, file: &File, options: &Options) -> io::Result<u64> {
        if self.has_failed {
            return Err(io::Error::other("the snapshot has lost a change"));
        }
        let (scratch, pieces) = (&self.scratch, self.file.seal()?);
        let (mut writer, _batch) =
            (options.begin(file, self.frozen)?, scratch.charge(scratch.batch_bytes()));
        let mut emit = |batch: Batch| scratch.check().and_then(|()| writer.add(&batch));
        let mut replay = Replay::new(scratch, options, &mut emit);
        for shard in self.frozen.iter() {
            pieces.get(shard.index(), scratch).map_or(Ok(()), |it| replay.save(shard, it))?;
        }
        let clock = replay.clock();
        scratch.check()?;
        writer.finish(clock)
    }
}

fn flush_all() -> Vec<u8> {
    bytes_of(&Effect::Flush { database: None })
}
