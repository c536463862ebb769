//! Collects the nodes' reports of their work for each shard on the Raft leader, in windows of a few seconds.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::AddAssign;

use crate::ids::{NodeId, SHARD_COUNT, Shard};
use crate::wire::{Malformed, Reader, Wire, fields, write_list};

/// The length of a window.
pub const WINDOW_MS: u64 = 5000;

/// The assumed time for receiving a request and sending its reply, which is not measured for each shard.
const REQUEST_NS: u64 = 2000;

/// Requests, and the time that their commands have taken.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    pub requests: u64,
    pub cpu_ns: u64,
}

impl Cost {
    /// The estimated time of all the work, by which shards and nodes are compared.
    pub fn load_ns(self) -> u64 {
        self.requests.saturating_mul(REQUEST_NS).saturating_add(self.cpu_ns)
    }

    fn per_second(self, ms: u64) -> Self {
        let rate = |sum: u64| sum.saturating_mul(1000).div_ceil(ms.max(1));
        Self { requests: rate(self.requests), cpu_ns: rate(self.cpu_ns) }
    }
}

impl AddAssign for Cost {
    fn add_assign(&mut self, other: Self) {
        self.requests = self.requests.saturating_add(other.requests);
        self.cpu_ns = self.cpu_ns.saturating_add(other.cpu_ns);
    }
}

/// What a node has run since its previous report. Shards without requests are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub ms: u32,
    pub shards: Vec<(Shard, Cost)>,
}

/// The reports that arrived in one window. Each names the time that it covers, so a lost one distorts no rate.
#[derive(Clone, Debug, Default)]
pub struct Window(BTreeMap<NodeId, Reported>);

#[derive(Clone, Debug, Default)]
struct Reported {
    ms: u64,
    shards: BTreeMap<Shard, Cost>,
}

impl Window {
    /// What a node has run each second, or None if its reports cover less than half of the window.
    pub(super) fn rates(&self, node: NodeId) -> Option<impl Iterator<Item = (Shard, Cost)>> {
        self.0.get(&node).filter(|it| it.ms >= WINDOW_MS / 2).map(Reported::rates)
    }
}

impl Reported {
    fn add(&mut self, ms: u64, shards: impl Iterator<Item = (Shard, Cost)>) {
        self.ms += ms;
        for (shard, cost) in shards {
            *self.shards.entry(shard).or_default() += cost;
        }
    }

    fn rates(&self) -> impl Iterator<Item = (Shard, Cost)> {
        self.shards.iter().map(|(shard, cost)| (*shard, cost.per_second(self.ms)))
    }
}

/// The window that is open, and the one before it.
#[derive(Clone, Debug, Default)]
pub struct Meter {
    open: Window,
    opened_ms: u64,
    closed: Window,
}

impl Meter {
    /// Takes a report, unless it covers no time, or so much that it says little about the present.
    pub fn note(&mut self, node: NodeId, Traffic { ms, shards }: Traffic) {
        if (1..=WINDOW_MS).contains(&ms.into()) {
            self.open.0.entry(node).or_default().add(ms.into(), shards.into_iter());
        }
    }

    /// Closes the open window if its time is over, and returns it.
    pub fn turn(&mut self, now_ms: u64) -> Option<&Window> {
        if now_ms - self.opened_ms < WINDOW_MS {
            return None;
        }
        (self.closed, self.opened_ms) = (std::mem::take(&mut self.open), now_ms);
        Some(&self.closed)
    }

    /// What a node has lately run each second, if it has reported.
    pub fn of_node(&self, node: NodeId) -> Option<Cost> {
        let (recent, mut all) = (self.recent(node), Cost::default());
        recent.shards.values().for_each(|cost| all += *cost);
        (recent.ms > 0).then(|| all.per_second(recent.ms))
    }

    /// The shards with the most load on these nodes together, each with what it has lately taken each second.
    pub fn hottest(&self, nodes: impl Iterator<Item = NodeId>, count: usize) -> Vec<(Shard, Cost)> {
        let mut all = Reported::default();
        nodes.for_each(|node| all.add(0, self.recent(node).rates()));
        let mut shards = Vec::from_iter(all.shards);
        shards.sort_by_key(|(_, cost)| Reverse(cost.load_ns()));
        shards.truncate(count);
        shards
    }

    fn recent(&self, node: NodeId) -> Reported {
        let mut both = self.closed.0.get(&node).cloned().unwrap_or_default();
        if let Some(open) = self.open.0.get(&node) {
            both.add(open.ms, open.shards.iter().map(|(shard, cost)| (*shard, *cost)));
        }
        both
    }
}

fields! { Cost { requests, cpu_ns } }

impl Wire<'_> for Traffic {
    fn write(&self, out: &mut Vec<u8>) {
        self.ms.write(out);
        write_list(&self.shards, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self { ms: Wire::read(from)?, shards: from.list(SHARD_COUNT)? })
    }
}
