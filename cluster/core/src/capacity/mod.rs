//! Decides how many nodes a load needs: the fewest that stay within their limits after the loss of a node or a zone.
//! `ringlane plan` applies this to an estimated load, and `gauge` to the measured one.

pub mod gauge;
pub mod links;
pub mod load;

use crate::ids::SHARD_COUNT;
use crate::layout::Layout;
use crate::topology::NODES_MAX;

/// The shares of its resources that a node may use after a loss.
pub const UTILISATION_MAX: Resources = Resources { memory: 0.8, cpu: 0.6, network: 0.6 };

/// More lanes than shards cannot be primaries.
pub const LANES_MAX: usize = SHARD_COUNT;

/// Fewer nodes lose their Raft majority with one failure.
const NODES_MIN: usize = 3;

/// Bytes, cores and bytes per second, or shares of them.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Resources {
    pub memory: f64,
    pub cpu: f64,
    pub network: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    Memory,
    Cpu,
    Network,
}

impl Resources {
    /// The limit that these shares exceed the most, if any.
    pub fn exceeded(self) -> Option<Limit> {
        let excesses = [
            (Limit::Memory, self.memory / UTILISATION_MAX.memory),
            (Limit::Cpu, self.cpu / UTILISATION_MAX.cpu),
            (Limit::Network, self.network / UTILISATION_MAX.network),
        ];
        let exceeded = excesses.into_iter().filter(|(_, excess)| *excess > 1.0);
        exceeded.max_by(|one, other| one.1.total_cmp(&other.1)).map(|(limit, _)| limit)
    }
}

/// A cluster of equal nodes, without their number. All counts are at least 1.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    pub layout: Layout,
    pub copies: usize,
    pub zones: usize,
    /// The lanes of one node.
    pub lanes: usize,
    /// The resources of one node. Its memory is the part that keys may take.
    pub node: Resources,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sizing {
    pub nodes: usize,
    /// The limit that the next smaller cluster exceeds. None if there is no smaller one.
    pub decided_by: Option<Limit>,
}

impl Shape {
    /// Finds the fewest nodes for a load. `need` returns what the load needs while so many nodes run: the memory of
    /// one copy, and the CPU and bandwidth of all nodes that have primaries.
    ///
    /// # Errors
    /// Even `nodes_max` nodes exceed this limit.
    pub fn fewest_nodes(&self, need: impl Fn(usize) -> Resources) -> Result<Sizing, Limit> {
        let mut sizing = Sizing { nodes: self.nodes_min(), decided_by: None };
        while let Some(limit) = self.utilisation_after_loss(sizing.nodes, &need).exceeded() {
            sizing = Sizing { nodes: sizing.nodes + self.step(), decided_by: Some(limit) };
            if sizing.nodes > self.nodes_max() {
                return Err(limit);
            }
        }
        Ok(sizing)
    }

    pub fn nodes_min(&self) -> usize {
        NODES_MIN.max(self.copies).next_multiple_of(self.step())
    }

    /// The most nodes that add capacity.
    pub fn nodes_max(&self) -> usize {
        let most = match self.layout {
            Layout::Spread => NODES_MAX.min(LANES_MAX / self.lanes),
            Layout::Single => 0,
        };
        (most - most % self.step()).max(self.nodes_min())
    }

    /// The shares of its resources that the busiest of so many running nodes uses.
    pub fn utilisation(&self, nodes: usize, need: Resources) -> Resources {
        let (data, work) = match self.layout {
            Layout::Spread => (
                largest_share(self.copies, nodes),
                largest_share(1, nodes * self.lanes) * self.lanes as f64,
            ),
            Layout::Single => (1.0, 1.0),
        };
        Resources {
            memory: need.memory * data / self.node.memory,
            cpu: need.cpu * work / self.node.cpu,
            network: need.network * work / self.node.network,
        }
    }

    /// Returns the `utilisation` after the loss of a node or a zone, once its replicas have been rebuilt.
    pub fn utilisation_after_loss(
        &self,
        nodes: usize,
        need: impl Fn(usize) -> Resources,
    ) -> Resources {
        let lost = if self.zones > 1 { nodes.div_ceil(self.zones) } else { 1 };
        let left = nodes.saturating_sub(lost).max(1);
        let need = need(left);
        let mut shares = self.utilisation(left, need);
        if self.step() > 1 {
            // A zone that loses one node still has to hold a replica of each shard.
            let data = largest_share(1, (nodes / self.zones).saturating_sub(1));
            shares.memory = shares.memory.max(need.memory * data / self.node.memory);
        }
        shares
    }

    /// If every zone holds a replica of each shard, the smallest zone limits the cluster, so all zones grow together.
    fn step(&self) -> usize {
        if self.layout == Layout::Spread && self.zones <= self.copies { self.zones } else { 1 }
    }
}

/// The share of all shards that the fullest of some holders has, when each shard is on `copies` of them.
fn largest_share(copies: usize, holders: usize) -> f64 {
    (SHARD_COUNT * copies).div_ceil(holders.max(copies)) as f64 / SHARD_COUNT as f64
}

#[cfg(test)]
mod tests {
    use super::Limit::{Cpu, Memory, Network};
    use super::*;

    #[test]
    fn the_fewest_nodes_survive_a_loss_within_their_limits() {
        let node = Resources { memory: 100.0, cpu: 4.0, network: 100.0 };
        for (layout, copies, zones, (memory, cpu, network), expected) in [
            (Layout::Spread, 3, 1, (79.0, 4.7, 119.0), Ok((3, None))),
            (Layout::Spread, 5, 1, (0.0, 0.0, 0.0), Ok((5, None))),
            // After a loss, each of four nodes would still hold every key.
            (Layout::Spread, 3, 1, (81.0, 0.0, 0.0), Ok((5, Some(Memory)))),
            (Layout::Spread, 1, 1, (239.0, 0.0, 0.0), Ok((4, Some(Memory)))),
            (Layout::Spread, 3, 1, (0.0, 4.9, 0.0), Ok((4, Some(Cpu)))),
            (Layout::Spread, 3, 1, (0.0, 4.9, 200.0), Ok((5, Some(Network)))),
            (Layout::Spread, 3, 3, (0.0, 4.9, 0.0), Ok((6, Some(Cpu)))),
            (Layout::Spread, 3, 3, (81.0, 0.0, 0.0), Ok((9, Some(Memory)))),
            (Layout::Spread, 3, 5, (0.0, 4.9, 0.0), Ok((4, Some(Cpu)))),
            (Layout::Spread, 3, 1, (0.0, 400.0, 0.0), Err(Cpu)),
            (Layout::Single, 3, 2, (79.0, 2.3, 0.0), Ok((3, None))),
            (Layout::Single, 3, 1, (81.0, 0.0, 0.0), Err(Memory)),
        ] {
            let shape = Shape { layout, copies, zones, lanes: 4, node };
            let need = Resources { memory, cpu, network };
            let found = shape.fewest_nodes(|_| need).map(|it| (it.nodes, it.decided_by));
            assert_eq!(found, expected, "{shape:?} {need:?}");
        }
    }
}
