//! This module defines what a store reports about its cold file.

/// Whether values can be spilled now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SpillRoom {
    Ready,
    /// The write buffers are full or compaction is behind. There will be room soon.
    Lagging,
    /// The file is full, and compaction finds nothing to free.
    Full,
    /// A write has just failed, or the disk is stalled.
    Failing,
    /// There is no cold file, or it may not be used yet.
    Off,
}

/// The result of an attempt to spill a value. Unless it is `Done`, nothing changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spill {
    /// The value is cold.
    Done,
    /// There is no such value, it has the wrong type or size, it is kept, or its slot is pinned.
    Unfit,
    /// A later attempt will probably succeed.
    Lagging,
    /// The file is full, failing or absent.
    NoRoom,
}

/// What became of a victim of eviction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VictimFate {
    /// Eviction has made progress, with this entry or with another in its place.
    Freed,
    /// Nothing changed, because the disk lags.
    Waits,
    /// Nothing can be spilled, and nothing may be removed.
    Stays,
}

/// The condition of the disk, from best to worst.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum ColdHealth {
    #[default]
    Healthy,
    /// The file system has recently had no space for the file to grow.
    OutOfSpace,
    /// A read, a write or a checksum has failed recently.
    Failing,
    /// Reads or writes make no progress.
    Stalled,
}

/// What a cold file holds now, including the values of replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ColdUsage {
    pub keys: u64,
    /// The bytes of the records of those keys.
    pub live_bytes: u64,
    /// The bytes that were written to the extents in use.
    pub used_bytes: u64,
    /// The bytes of all extents for which the file system has space.
    pub capacity_bytes: u64,
    /// The memory that is set aside for buffers and tables.
    pub buffer_bytes: u64,
    /// Reads and writes in flight.
    pub jobs: u64,
    /// Fetches whose reads have not begun.
    pub waiting_fetches: u64,
}
