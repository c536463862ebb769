//! This module defines the ids of lanes and databases.

/// One lane (a pinned core) of this node, counted from 0. Lanes of other nodes have the numbers behind, as the
/// lane that speaks with them counts them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct LaneId(pub u16);

impl LaneId {
    /// Stands for no lane: the shard is not being served at the moment.
    pub const NOBODY: Self = Self(u16::MAX);

    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// The connection that has sent a command, as the lane of the command's key knows it. Its number may be reused once it has
/// closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClientId {
    pub lane: LaneId,
    pub number: u16,
}

impl ClientId {
    /// Stands for a client that cannot be told from others.
    pub const NOBODY: Self = Self { lane: LaneId::NOBODY, number: u16::MAX };

    #[inline]
    pub fn is_known(self) -> bool {
        self.number != Self::NOBODY.number
    }
}

/// A logical database as `SELECT` counts them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Default)]
pub struct Database(pub u8);

impl Database {
    pub fn index(self) -> usize {
        usize::from(self.0)
    }
}
