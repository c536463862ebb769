//! Combines the planner's placement with the shifts of primaries (`hot_shards`). The placement treats a shifted shard as
//! if it were at home, so the two never work against each other. A shift lapses when the placement gives its shard
//! another home, or takes the replica from its node.

use super::{Planner, stays_up};
use crate::hot_shards::Placement;
use crate::ids::{NodeId, Shard};
use crate::lease::Grants;
use crate::row::Row;
use crate::topology::Topology;

impl Planner {
    /// Puts the primary that each shard should have first among its wanted replicas.
    pub(super) fn apply_shifts(&mut self, table: &Topology) {
        for shard in Shard::all().take(self.homes.len()) {
            let primary = self.shifted_to(shard, table).or(self.homes[shard.index()]);
            let wanted = &mut self.wanted[shard.index()];
            if let Some(at) = wanted.iter().position(|place| Some(place.0) == primary) {
                wanted.swap(0, at);
            }
        }
    }

    fn shifted_to(&self, shard: Shard, table: &Topology) -> Option<NodeId> {
        let shift = table.shifts().of(shard).filter(|_| table.balances_load())?;
        let is_wanted = self.wanted.get(shard.index())?.iter().any(|it| it.0 == shift.primary);
        (is_wanted && self.homes.get(shard.index()) == Some(&Some(shift.home)))
            .then_some(shift.primary)
    }

    /// The shards whose shifts have lapsed, and whose primaries have arrived where the last plan wants them.
    pub fn lapsed_shifts(&self, table: &Topology) -> Vec<Shard> {
        let has_arrived = |shard: Shard| {
            let wanted = self.wanted.get(shard.index()).and_then(|it| it.first());
            wanted.map(|place| place.0) == table.primary(shard).map(|member| member.node)
        };
        let shifted = table.shifts().iter().map(|(shard, _)| shard);
        shifted.filter(|it| self.shifted_to(*it, table).is_none() && has_arrived(*it)).collect()
    }

    /// The choices of the balancer after the last plan. It has none while a host is away or a handover is under way.
    pub fn placement(&self, table: &Topology, grants: &Grants) -> Option<Placement> {
        let hosts: Vec<(NodeId, u16)> = self.hosts.iter().map(|it| (it.0.node, it.1)).collect();
        let is_present = |node| {
            grants.has_lease(node) && stays_up(node, grants) && !self.recovery.is_loading(node)
        };
        let hands_over = |row: &Row| row.preferred.is_some_and(|it| row.primary != Some(it));
        if table.is_single()
            || !hosts.iter().all(|host| is_present(host.0))
            || table.rows().any(|(_, row)| hands_over(row))
        {
            return None;
        }
        let holders = table.rows().zip(&self.wanted).map(|((shard, row), wanted)| {
            let nodes: Vec<NodeId> = wanted.iter().map(|place| place.0).collect();
            let is_in_sync =
                |node: &NodeId| row.in_sync().any(|it| it.node == *node && !table.is_gone(it));
            let has_lapsed =
                table.shifts().of(shard).is_some() && self.shifted_to(shard, table).is_none();
            let is_placed = row.primary.map(|it| it.node) == nodes.first().copied()
                && nodes.iter().all(is_in_sync);
            if is_placed && !has_lapsed { nodes } else { Vec::new() }
        });
        Some(Placement { hosts, holders: holders.collect() })
    }
}
