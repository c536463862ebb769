//! This module says how much memory a save of a running server may use, and counts what it uses. That memory is taken from
//! the keys of a full cache, so all of it together stays near 1/256 of `maxmemory`, and the rest goes to temporary files.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use ringlane_base::{Charge, HashSeed, SLOTS_PER_SHARD, Shard};
use ringlane_command::dump::file::BATCH_BYTES;
use ringlane_store::{DATABASES_MAX, Misfit, Store};

use super::files::nameless_file;

/// A smaller `maxmemory` counts as this one.
const MEMORY_BYTES_MIN: u64 = if cfg!(test) { 64 << 10 } else { 128 << 20 };
/// The parts of `maxmemory` for a scratch store or the buffers of the first pass, and for a batch of encoded keys.
const STORE_PART: usize = 512;
const BATCH_PART: usize = 4096;
/// A shard is read as a whole if it has at most this part of `maxmemory`, and at most these bytes. That is a little more than
/// the average shard of a full cache has.
const WHOLE_PART: usize = 800;
const WHOLE_BYTES_MAX: usize = if cfg!(test) { 16 << 10 } else { 4 << 20 };
/// What a key or an element is expected to take in a store beyond the bytes of its effect.
pub const OVERHEAD_BYTES: usize = 64;

/// What other threads share with a save or a load.
#[derive(Debug, Default)]
pub struct Control {
    pub is_cancelled: AtomicBool,
    /// The memory that it uses at present.
    pub scratch_bytes: Arc<AtomicUsize>,
}

pub struct Scratch {
    directory: PathBuf,
    control: Arc<Control>,
    memory_bytes: usize,
}

impl Scratch {
    pub fn new(directory: &Path, maxmemory: Option<u64>, control: &Arc<Control>) -> Self {
        let memory_bytes = maxmemory.unwrap_or(u64::MAX).max(MEMORY_BYTES_MIN);
        let memory_bytes = usize::try_from(memory_bytes).unwrap_or(usize::MAX);
        Self { directory: directory.into(), control: Arc::clone(control), memory_bytes }
    }

    pub fn store_bytes_max(&self) -> usize {
        self.memory_bytes / STORE_PART
    }

    /// The size at which the parts of a shard or a value aim, and that of their buffers together.
    pub fn part_bytes(&self) -> usize {
        self.store_bytes_max() / 2
    }

    pub fn whole_bytes_max(&self) -> usize {
        (self.memory_bytes / WHOLE_PART).min(WHOLE_BYTES_MAX)
    }

    pub fn batch_bytes(&self) -> usize {
        (self.memory_bytes / BATCH_PART).min(BATCH_BYTES)
    }

    pub fn file(&self) -> io::Result<File> {
        nameless_file(&self.directory)
    }

    pub fn charge(&self, bytes: usize) -> Charge {
        Charge::new(&self.control.scratch_bytes, bytes)
    }

    /// Fails if the save has been cancelled.
    pub fn check(&self) -> io::Result<()> {
        if self.control.is_cancelled.load(Ordering::Relaxed) {
            return Err(io::Error::other("the save was cancelled"));
        }
        Ok(())
    }
}

pub fn new_store(shard: Shard) -> Store {
    let first = shard.number() * SLOTS_PER_SHARD as u16;
    Store::new(ringlane_store::Options {
        hash_seed: HashSeed(fastrand::u64(..)),
        random_seed: fastrand::u64(..),
        databases: DATABASES_MAX,
        slots: first..first + SLOTS_PER_SHARD as u16,
    })
}

/// The memory of a scratch store. Most of its slab's pages are never touched.
pub fn bytes_of_store(store: &Store) -> usize {
    let memory = store.memory();
    memory.slab_live + memory.tables + memory.blobs
}

/// Judges the result of a replay on a scratch store.
pub fn replayed(result: Result<(), Misfit>) -> io::Result<()> {
    match result {
        // A change may concern a key that only a later slice brings.
        Ok(()) | Err(Misfit::Differs) => Ok(()),
        Err(Misfit::Malformed) => Err(malformed()),
        Err(Misfit::OutOfMemory) => Err(io::ErrorKind::OutOfMemory.into()),
    }
}

pub fn malformed() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "a change for the snapshot is malformed")
}
