//! Chooses the handovers that take load off overloaded nodes. Each one leaves both of its nodes with less load for each lane
//! than the giver had, so a steady load never sends a shard back.

use std::collections::{BTreeMap, VecDeque};

use super::meter::Window;
use crate::ids::{NodeId, Shard};

/// An imbalance is lasting if it is there in each of this many windows.
pub const LASTING_WINDOWS: usize = 6;

/// A node sheds load if it has more than the first multiple of its fair share, until it has the second.
const OVERLOADED: f64 = 1.2;
const SHED_TARGET: f64 = 1.05;

/// Handovers are made only if they lower the peak to this part of the giver's load, in every window.
const PEAK_MAX: f64 = 0.95;

/// A node with fewer nanoseconds of load in a second never sheds any. That is about 100 simple requests.
const NODE_LOAD_MIN: f64 = 200_000.0;

/// A shard with less than this part of its node's fair share is not worth a handover.
const SHARD_LOAD_MIN: f64 = 0.0005;

/// Where the primaries of a cluster are, and where they could be.
#[derive(Clone, Debug)]
pub struct Placement {
    /// The nodes that share the load, each with its number of lanes.
    pub hosts: Vec<(NodeId, u16)>,
    /// For each shard, its primary and then its in-sync replicas. It is empty for a shard that is moving.
    pub holders: Vec<Vec<NodeId>>,
}

/// A load in each window.
type Series = [f64; LASTING_WINDOWS];

fn mean(series: &Series) -> f64 {
    series.iter().sum::<f64>() / LASTING_WINDOWS as f64
}

#[derive(Clone, Copy)]
struct Host {
    node: NodeId,
    lanes: f64,
    load: Series,
}

impl Host {
    /// Its mean load for each lane, with this much more.
    fn level_with(&self, more: f64) -> f64 {
        (mean(&self.load) + more) / self.lanes
    }

    fn level_in(&self, window: usize) -> f64 {
        self.load[window] / self.lanes
    }
}

/// A primary that may be handed over.
struct Movable {
    shard: Shard,
    load: Series,
    takers: Vec<usize>,
}

/// The load of the hosts, which are identified by their index.
pub(super) struct Loads {
    hosts: Vec<Host>,
    /// The primaries of each host that may move.
    movable: Vec<Vec<Movable>>,
    /// The load that each lane would have if all had the same.
    fair: Series,
}

impl Loads {
    /// Returns None unless every host has reported in enough windows.
    pub fn new(
        windows: &VecDeque<Window>,
        placement: &Placement,
        may_move: impl Fn(Shard) -> bool,
    ) -> Option<Self> {
        if windows.len() != LASTING_WINDOWS {
            return None;
        }
        let index = |node: &NodeId| placement.hosts.iter().position(|host| host.0 == *node);
        let (mut hosts, mut movable) = (Vec::new(), Vec::new());
        for &(node, lanes) in &placement.hosts {
            let mut host = Host { node, lanes: lanes.max(1).into(), load: Series::default() };
            let mut shards: BTreeMap<Shard, Series> = BTreeMap::new();
            for (at, window) in windows.iter().enumerate() {
                for (shard, cost) in window.rates(node)? {
                    host.load[at] += cost.load_ns() as f64;
                    shards.entry(shard).or_default()[at] = cost.load_ns() as f64;
                }
            }
            // What a node reads from its replicas counts as its load, but cannot be handed over.
            let primaries = shards.into_iter().filter_map(|(shard, load)| {
                let (primary, replicas) = placement.holders.get(shard.index())?.split_first()?;
                let takers = replicas.iter().filter_map(index).collect();
                (*primary == node && may_move(shard)).then_some(Movable { shard, load, takers })
            });
            movable.push(primaries.collect());
            hosts.push(host);
        }
        let lanes: f64 = hosts.iter().map(|host| host.lanes).sum();
        let fair =
            std::array::from_fn(|at| hosts.iter().map(|it| it.load[at]).sum::<f64>() / lanes);
        Some(Self { hosts, movable, fair })
    }

    /// Returns the handovers, each with its giver and its taker. The busiest host sheds load first.
    pub fn even_out(mut self) -> Vec<(Shard, NodeId, NodeId)> {
        let level = |host: &usize| self.hosts[*host].level_with(0.0);
        let mut givers: Vec<usize> = (0..self.hosts.len()).collect();
        givers.sort_by(|one, other| level(other).total_cmp(&level(one)));
        let mut handovers = Vec::new();
        for giver in givers {
            if self.is_overloaded(&self.hosts[giver]) {
                let given = self.shed_load(giver).into_iter();
                let node = |host: usize| self.hosts[host].node;
                handovers.extend(given.map(|(shard, taker)| (shard, node(giver), node(taker))));
            }
        }
        handovers
    }

    fn is_overloaded(&self, host: &Host) -> bool {
        (0..LASTING_WINDOWS).all(|at| {
            host.load[at] >= NODE_LOAD_MIN && host.level_in(at) > OVERLOADED * self.fair[at]
        })
    }

    /// Gives away primaries of a host, unless that helps too little. Returns them with their takers.
    fn shed_load(&mut self, giver: usize) -> Vec<(Shard, usize)> {
        let (before, fair) = (self.hosts.clone(), mean(&self.fair));
        let mut open = std::mem::take(&mut self.movable[giver]);
        open.retain(|it| mean(&it.load) >= SHARD_LOAD_MIN * fair * before[giver].lanes);
        let mut handovers = Vec::new();
        while self.hosts[giver].level_with(0.0) > SHED_TARGET * fair
            && let Some((at, taker)) = self.best_handover(giver, &open)
        {
            let Movable { shard, load, .. } = open.swap_remove(at);
            for (at, load) in load.into_iter().enumerate() {
                self.hosts[giver].load[at] -= load;
                self.hosts[taker].load[at] += load;
            }
            handovers.push((shard, taker));
        }
        let is_lower = |host: usize| {
            (0..LASTING_WINDOWS)
                .all(|at| self.hosts[host].level_in(at) <= PEAK_MAX * before[giver].level_in(at))
        };
        if is_lower(giver) && handovers.iter().all(|(_, taker)| is_lower(*taker)) {
            return handovers;
        }
        self.hosts = before;
        Vec::new()
    }

    /// The position and the taker of the shard whose handover lowers the peak most. Those that fit into the taker's fair
    /// share come first, so that a very hot shard stays and the others make room for it.
    fn best_handover(&self, giver: usize, open: &[Movable]) -> Option<(usize, usize)> {
        let (giver, fair) = (&self.hosts[giver], mean(&self.fair));
        let (mut best, level) = (None, giver.level_with(0.0));
        for (at, movable) in open.iter().enumerate() {
            let load = mean(&movable.load);
            let left = giver.level_with(-load);
            for &taker in &movable.takers {
                let taken = self.hosts[taker].level_with(load);
                let rank = (taken > SHED_TARGET * fair, taken.max(left), taken);
                // The margin keeps a shard from changing places with its like.
                let helps = taken <= SHED_TARGET * fair || taken <= PEAK_MAX * level;
                if helps && best.is_none_or(|(best, _)| rank < best) {
                    best = Some((rank, (at, taker)));
                }
            }
        }
        best.map(|(_, handover)| handover)
    }
}
