//! This file derives a node's role towards its clients from the table, the lease and the stream.

pub mod title;

use ringlane_cluster_core::Member;
use ringlane_cluster_core::layout::STREAM_ROW;

use crate::nodes::table::Table;

/// What a node does with commands that need a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A standalone server runs them, and a node in `spread` routes each by its keys.
    Unrestricted,
    /// The node is the primary in `single`, and runs them.
    Primary,
    /// This member is the primary in `single`. The node is a replica or a spare.
    Replica(Member),
    /// The table names this node as the primary, but it is still taking over, or is handing over.
    Parked,
    /// In `single`, the node has no lease or the cluster has no primary.
    Down,
    /// The layout is changing. Transactions that have begun may go on if `can_finish`.
    Changing { can_finish: bool },
    /// The node does not know its cluster's layout yet, or its users may be outdated.
    Unknown,
}

impl Role {
    pub(super) fn of(table: &Table, is_stream_open: bool) -> Self {
        let Some(topology) = table.topology() else { return Self::Unknown };
        let is_serving = is_stream_open && table.has_lease();
        if topology.is_single() && !table.has_lease() {
            return Self::Down;
        }
        // Without a lease the node may have missed a change of users, and other nodes do not check what it forwards.
        if !table.has_lease() && topology.users().version() > 0 {
            return Self::Unknown;
        }
        if topology.layout().next().is_some() {
            return Self::Changing { can_finish: is_serving || !topology.is_single() };
        }
        if !topology.is_single() {
            // A node that restarts replays old tables, whose layout may have changed since.
            let is_current = table
                .me()
                .is_some_and(|me| topology.node(me.node).is_some_and(|it| it.start >= me.start));
            return if topology.has_begun() && is_current {
                Self::Unrestricted
            } else {
                Self::Unknown
            };
        }
        let primary = topology.row(STREAM_ROW).and_then(|row| row.primary);
        match primary.zip(table.me()) {
            Some((primary, me)) if primary.node != me.node => Self::Replica(primary),
            Some(_) if is_serving => Self::Primary,
            Some(_) => Self::Parked,
            None => Self::Down,
        }
    }

    /// The primary, if it is another node.
    pub fn other_primary(self) -> Option<Member> {
        if let Self::Replica(primary) = self { Some(primary) } else { None }
    }
}
