//! Lets one node of a full cluster with `copies 2` stop without a copy of its replicas, under `evict-on-shutdown no`.
//! The others would have to evict keys for that copy, which is needless if the node comes back.
//!
//! The node hands over its primaries and keeps its place. Its replicas are marked as leaving, which tells it that it may
//! exit (`Topology::can_spare`). A node that has exited or crashed keeps its place for `RETURN_MS_MAX`. As soon as another
//! node stops or fails, all replicas move to the nodes that stay.

use std::collections::BTreeMap;

use super::{Obstacles, holders, stays_up};
use crate::durable::Recovery;
use crate::ids::NodeId;
use crate::lease::Grants;
use crate::ring::{self, Host};
use crate::row::{Row, Step};
use crate::rules::{Rule, holds};
use crate::topology::{Standing, Topology};

/// How long the others wait for a dead node before they evict keys to replace its replicas.
pub const RETURN_MS_MAX: u64 = 300_000;

/// Whether a node is dead, but may keep its place under `evict-on-shutdown no`. `awaited` has kept its
/// place so far, and may have restarted and lost its assignments without having a lease yet.
pub fn may_return(
    node: NodeId,
    awaited: Option<NodeId>,
    table: &Topology,
    grants: &Grants,
) -> bool {
    let has_assignment = |row: &Row| row.assignments.iter().any(|it| it.member.node == node);
    table.may_restart_uncopied()
        && grants.dead_ms(node).is_some_and(|ms| ms < RETURN_MS_MAX)
        && (awaited == Some(node) || table.rows().any(|(_, row)| has_assignment(row)))
}

/// The only node that is shutting down or dead.
#[derive(Clone, Copy, Debug)]
pub(super) struct Restart {
    node: NodeId,
    /// Whether the others have room for its replicas. It is decided once, when all have reported, because the copies
    /// themselves use up that room.
    fits: Option<bool>,
}

impl Restart {
    /// Follows the nodes. `hosts` include those that are shutting down.
    pub fn follow(
        before: Option<Self>,
        hosts: &[Host],
        table: &Topology,
        recovery: &Recovery,
        grants: &Grants,
        obstacles: &Obstacles,
    ) -> Option<Self> {
        let room = obstacles.room_at_shutdown.as_ref()?;
        let (staying, away): (Vec<Host>, Vec<Host>) =
            hosts.iter().partition(|it| stays_up(it.node, grants));
        let [Host { node, .. }] = away[..] else { return None };
        let is_drained = |node| table.node(node).is_some_and(|it| it.standing == Standing::Drains);
        let applies = (grants.resigns(node)
            || may_return(node, before.and_then(Self::uncopied_node), table, grants))
            && table.may_restart_uncopied()
            && staying.len() >= table.copies().count()
            && !table.rows().any(|(_, row)| row.in_sync().any(|it| is_drained(it.node)))
            && holds(Rule::RestartWithoutEviction);
        applies.then(|| {
            let decided = before.filter(|it| it.node == node).and_then(|it| it.fits);
            Self { node, fits: decided.or_else(|| fits(&staying, room, table, recovery)) }
        })
    }

    /// The node, unless its replicas are being copied.
    pub fn uncopied_node(self) -> Option<NodeId> {
        (self.fits != Some(true)).then_some(self.node)
    }

    /// Marks the node's replica once a node that stays is the primary.
    pub fn release(self, row: &Row, table: &Topology, grants: &Grants) -> Option<Step> {
        let mut live = row.assignments.iter().filter(|it| !table.is_gone(it.member));
        let own = live.find(|it| it.member.node == self.node && !it.leaves)?;
        (self.fits == Some(false)
            && grants.resigns(self.node)
            && table.has_staying_primary(row, self.node))
        .then_some(Step::Leave(own.member))
    }
}

/// Counts a node that has left a shard with one replica among its holders. A new Raft leader would otherwise give its
/// place to another node, and that would evict keys.
pub(super) fn keep_places(holders: &mut [Vec<NodeId>], table: &Topology, obstacles: &Obstacles) {
    if obstacles.room_at_shutdown.is_none() || !table.may_restart_uncopied() {
        return;
    }
    for (holders, (_, row)) in holders.iter_mut().zip(table.rows()) {
        if let [only] = holders[..] {
            holders.extend(row.assignments.iter().map(|it| it.member.node).find(|it| *it != only));
        }
    }
}

/// Whether each of these nodes has room for the replicas that it would gain if they were the only ones.
fn fits(
    staying: &[Host],
    room: &BTreeMap<NodeId, usize>,
    table: &Topology,
    recovery: &Recovery,
) -> Option<bool> {
    let room: Option<Vec<usize>> = staying.iter().map(|it| room.get(&it.node).copied()).collect();
    let room = room?;
    let now: Vec<Vec<NodeId>> =
        table.rows().map(|(shard, row)| holders(shard, row, table, recovery)).collect();
    let wanted = ring::place(&now, staying, table.copies().count());
    let gained = |node: &NodeId| {
        now.iter().zip(&wanted).filter(|(now, it)| it.contains(node) && !now.contains(node)).count()
    };
    Some(staying.iter().zip(room).all(|(host, room)| gained(&host.node) <= room))
}
