//! This file derives what a node calls itself at the role port, where clients expect one primary among all nodes.

use ringlane_cluster_core::Member;
use ringlane_cluster_core::interface::Carries;
use ringlane_cluster_core::layout::STREAM_ROW;

use crate::nodes::role::Role;
use crate::nodes::state::Nodes;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Title {
    /// It is the primary in `single`, a node that serves in `spread`, or a standalone server.
    Primary,
    /// It is a replica or a spare of this primary.
    Replica(Member),
    /// It knows no current primary, and calls itself a replica whose link is down.
    Detached,
}

impl Title {
    pub fn of(nodes: Option<&Nodes>, role: Role) -> Self {
        let Some(Nodes { table, .. }) = nodes else { return Self::Primary };
        if let Some(primary) = role.other_primary() {
            return Self::Replica(primary);
        }
        let is_current = table.has_lease() && role != Role::Unknown;
        let Some((topology, me)) = table.topology().zip(table.me()).filter(|_| is_current) else {
            return Self::Detached;
        };
        if !topology.is_single() {
            return Self::Primary;
        }
        match topology.row(STREAM_ROW).and_then(|row| row.primary) {
            Some(primary) if primary.node != me.node => Self::Replica(primary),
            // The table may still name the process that ran before a restart.
            Some(primary) if primary.start == me.start => Self::Primary,
            Some(_) | None => Self::Detached,
        }
    }
}

/// The time since this lane last received anything from the primary in `single`. None if it has no link to it.
pub fn primary_silent_ms(nodes: &Nodes) -> Option<u64> {
    let primary = nodes.topology().filter(|it| it.is_single())?.row(STREAM_ROW)?.primary?;
    let peer = nodes.transport.peers().number(primary)?;
    let link = nodes
        .all_links()
        .iter()
        .find(|it| it.peer() == peer && it.carries() == Carries::Shards && !it.is_closing())?;
    Some(nodes.now.since(link.received_at()))
}
