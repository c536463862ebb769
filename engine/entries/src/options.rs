//! This module defines the options, limits and work budgets of a store.

use std::ops::Range;

use ringlane_base::HashSeed;

/// The options with which a store is created.
#[derive(Clone, Debug)]
pub struct Options {
    /// The process's secret, the same on every lane.
    pub hash_seed: HashSeed,
    /// Seeds the store's random generator (random keys, random eviction, hardened tables).
    pub random_seed: u64,
    /// How many logical databases there are, 1 to 128.
    pub databases: u8,
    /// The slots that it has room for: all of its lane's, and maybe others'.
    pub slots: Range<u16>,
}

/// What the store may hold, and what goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Limits {
    /// Compared with `Memory::total`. None: no bound.
    pub bytes_max: Option<usize>,
    /// A bound on the number of keys over all databases, for measuring hit ratios. None: no bound.
    pub entries_max: Option<usize>,
    pub policy: Policy,
}

/// `maxmemory-policy`: which entry goes when the store is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Default)]
pub enum Policy {
    /// S3-FIFO in hash-table order with an adapting probation share.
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

    /// The policy of this name, case ignored.
    #[inline]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| policy.name().eq_ignore_ascii_case(name))
    }

    /// Whether only keys with an expiry may go.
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

/// What a slice of upkeep came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Work {
    /// Call again soon: something that is due was left when the budget ended.
    pub more: bool,
    /// Units that were used.
    pub used: u32,
}

/// How a store behaves while it shares a limit with others.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sharing {
    /// By how much a write may pass the store's limit if it has nothing to evict, because others have.
    pub overdraft: usize,
    /// The free bytes that the store may keep resident.
    pub free_bytes_max: usize,
    /// The bytes that the node has left.
    pub room: usize,
    /// Half of the node's headroom is used up.
    pub is_short: bool,
    /// A node that holds keys of the store has no room until values have been spilled.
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
