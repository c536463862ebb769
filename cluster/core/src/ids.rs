//! Defines the identifiers of nodes, members, epochs and versions.

use ringlane_base::LaneId;
pub use ringlane_base::{SHARD_COUNT, SLOTS_PER_SHARD, Shard};

/// A node's id, which is chosen at random at its first start and stored with its Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct NodeId(pub u64);

/// The number of a node's start. It is incremented on disk before the node contacts any other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Start(pub u32);

impl Start {
    pub const FIRST: Self = Self(1);
}

/// A lane of a node *in one of its starts*. Writes may be lost with the process, so each start is a new member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Member {
    pub node: NodeId,
    pub start: Start,
    pub lane: LaneId,
}

/// The term of one primary of a shard. It is 0 before the first primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Epoch(pub u64);

impl Epoch {
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// How often a row has changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Version(pub u64);

impl Version {
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}
