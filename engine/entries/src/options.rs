//! This module defines the options, limits and work budgets of a store.

use std::ops::Range;

use ringlane_base::HashSeed;

/// The options with which a store is created.
#[derive(Clone, Debug)]
pub struct Options {
    /// The secret seed for hashing keys, which is the same on every lane.
    pub hash_seed: HashSeed,
    /// Seeds the store's random generator (random keys, random eviction, hardened tables).
    pub random_seed: u64,
    /// How many logical databases there are, 1 to 128.
    pub databases: u8,
    /// The slots for which the store has tables. They include all of its lane's slots, and may include those of other
    /// lanes.
    pub slots: Range<u16>,
}

/// The size limits of a store, and its eviction policy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Limits {
    /// The limit on `Memory::total`, or None for no limit.
    pub bytes_max: Option<usize>,
    /// An optional limit on the number of keys in all databases, used for measuring hit ratios.
    pub entries_max: Option<usize>,
    pub policy: Policy,
}

/// The `maxmemory-policy`, which decides which entry is evicted when the store is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum Policy {
    /// S3-FIFO in hash-table order. The size of its probation queue, where new keys start, adapts to the workload.
    #[default]
    Adaptive,
    AllkeysLru,
    AllkeysLfu,
    AllkeysRandom,
    AllkeysFifo,
    VolatileLru,
    VolatileLfu,
    VolatileRandom,
    VolatileFifo,
    VolatileTtl,
    NoEviction,
}

impl Policy {
    pub const ALL: [Self; 11] = [
        Self::Adaptive,
        Self::AllkeysLru,
        Self::AllkeysLfu,
        Self::AllkeysRandom,
        Self::AllkeysFifo,
        Self::VolatileLru,
        Self::VolatileLfu,
        Self::VolatileRandom,
        Self::VolatileFifo,
        Self::VolatileTtl,
        Self::NoEviction,
    ];

    /// The name in `maxmemory-policy`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Adaptive => "adaptive",
            Self::AllkeysLru => "allkeys-lru",
            Self::AllkeysLfu => "allkeys-lfu",
            Self::AllkeysRandom => "allkeys-random",
            Self::AllkeysFifo => "allkeys-fifo",
            Self::VolatileLru => "volatile-lru",
            Self::VolatileLfu => "volatile-lfu",
            Self::VolatileRandom => "volatile-random",
            Self::VolatileFifo => "volatile-fifo",
            Self::VolatileTtl => "volatile-ttl",
            Self::NoEviction => "noeviction",
        }
    }

    /// Parses the name of a policy, ignoring case.
    #[inline]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| policy.name().eq_ignore_ascii_case(name))
    }

    /// Whether only keys with an expiry may be evicted.
    pub fn is_volatile(self) -> bool {
        matches!(
            self,
            Self::VolatileLru
                | Self::VolatileLfu
                | Self::VolatileRandom
                | Self::VolatileFifo
                | Self::VolatileTtl
        )
    }
}

/// How much one slice of upkeep may do. A unit is about one entry touched, some 100 ns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    pub units: u32,
}

/// The result of one slice of upkeep.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Work {
    /// The budget ran out with work remaining, so upkeep should run again soon.
    pub more: bool,
    /// The work units used.
    pub used: u32,
}

/// How a store behaves while it shares a limit with others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sharing {
    /// The bytes by which a write may exceed the store's limit if this store has nothing to evict but others do.
    pub overdraft: usize,
    /// The free bytes that the store may keep resident. It is `usize::MAX` unless the node is nearly full.
    pub free_bytes_max: usize,
    /// The bytes that the node has left.
    pub room: usize,
    /// The node is over its memory target, and has used at least half of the margin that is allowed above it.
    pub is_short: bool,
    /// This node, or one with replicas of its keys, has no room until values have been spilled to disk.
    pub waits_for_disk: bool,
}

/// How a slice of a load or a snapshot has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskStatus {
    Done,
    /// The next slice can follow at once.
    Busy,
    /// Another thread has to finish a job first, so the lane may sleep.
    Waiting,
}

impl TaskStatus {
    pub fn busy_if(has_more: bool) -> Self {
        if has_more { Self::Busy } else { Self::Done }
    }
}
