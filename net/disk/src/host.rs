//! This module defines the server as loading and saving see it.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use ringlane_base::{LaneId, Now, Owners};
use ringlane_store::{Classes, Store, TaskStatus};

/// Work for a lane, which calls it once a turn until it is done.
pub type Task = Box<dyn FnMut(&mut Store) -> TaskStatus + Send>;

/// The server has been told to stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stopped;

pub trait Host: Sync {
    fn lanes(&self) -> u16;

    /// The lane into which each shard is loaded.
    fn owners(&self) -> &Owners;

    fn now(&self) -> Now;

    fn maxmemory(&self) -> Option<u64>;

    /// The total in which a load counts the keys that are on their way to the lanes.
    fn scratch_bytes(&self) -> Arc<AtomicUsize>;

    /// Queues a task behind the lane's earlier ones, and waits while that queue is full. A lane that ends drops its tasks.
    fn run(&self, lane: LaneId, task: Task) -> Result<(), Stopped>;

    /// Applies a `Record::Library`.
    fn load_library_update(&self, update: &[u8]) -> Result<(), String>;

    /// Loads a function library from its source.
    fn load_library(&self, source: &[u8]) -> Result<(), String>;

    /// Replaces the classes that were loaded before, for all later tasks. A class of the settings takes precedence.
    fn load_classes(&self, classes: &Classes);

    /// Forgets the libraries and classes that were loaded, because their file is damaged.
    fn forget_definitions(&self);

    /// Reports how many bytes of the files have been loaded.
    fn note_progress(&self, loaded: u64, total: u64);
}
