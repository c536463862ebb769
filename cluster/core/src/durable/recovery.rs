//! Keeps the nodes' inventories on the Raft leader, and decides from them how an orphaned shard continues.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ringlane_base::LaneId;

use super::Inventory;
use crate::ids::{Member, NodeId, Shard, Start};
use crate::lane_assignment::Place;
use crate::lease::Grants;
use crate::replication::History;
use crate::row::Row;
use crate::rules::{Rule, holds};
use crate::topology::{Standing, Topology};

/// How long a node that loads its journal keeps its place, and delays shards for which it was not in sync.
pub const LOADING_MS_MAX: u64 = 300_000;

#[derive(Clone, Debug, Default)]
pub struct Recovery {
    /// The nodes that are not removed. It is empty under protocol 2.
    nodes: BTreeMap<NodeId, Known>,
    /// How many nodes have brought found replicas.
    arrivals: u64,
    /// The latest `Grants::ran_ms`.
    now_ms: u64,
}

#[derive(Clone, Debug)]
struct Known {
    start: Start,
    /// When this start was first seen, or last counted as dead.
    since_ms: u64,
    is_dead: bool,
    is_loading: bool,
    /// It cannot read its journal, and stays in the stage of loading while the cluster may need that.
    is_unloadable: bool,
    inventory: Option<Inventory>,
}

impl Known {
    fn new(start: Start, since_ms: u64) -> Self {
        Self {
            start,
            since_ms,
            is_dead: false,
            is_loading: false,
            is_unloadable: false,
            inventory: None,
        }
    }

    fn answer(&self, shard: Shard, row: &Row) -> Option<&Inventory> {
        self.inventory.as_ref().filter(|it| it.answered.get(&shard) == Some(&row.version))
    }

    fn lacks_journal(&self) -> bool {
        self.inventory.as_ref().is_some_and(|it| !it.has_journal)
    }
}

/// How an orphaned shard continues.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    WaitFor(Vec<NodeId>),
    BeginEmpty,
    Revive(Member),
}

impl Recovery {
    /// Follows the starts, deaths and removals of nodes.
    pub(crate) fn follow(&mut self, table: &Topology, grants: &Grants) {
        self.now_ms = grants.ran_ms();
        self.nodes.retain(|node, known| {
            !table.is_gone(Member { node: *node, start: known.start, lane: LaneId(0) })
        });
        let members = table.nodes().filter(|(_, facts)| facts.standing != Standing::Removed);
        for (node, facts) in members.filter(|_| table.speaks(3)) {
            let known = self.nodes.entry(node).or_insert(Known::new(facts.start, self.now_ms));
            known.is_dead = grants.dead_ms(node).is_some();
            if known.is_dead {
                known.since_ms = self.now_ms;
            }
        }
    }

    /// Takes the report of a node's current start, which has no inventory while it loads. Returns whether it has changed.
    pub(crate) fn note(
        &mut self,
        node: NodeId,
        start: Start,
        inventory: Option<Inventory>,
    ) -> bool {
        let known = self.nodes.entry(node).or_insert(Known::new(start, self.now_ms));
        if known.start != start {
            *known = Known::new(start, self.now_ms);
        }
        known.is_loading = inventory.is_none() && known.inventory.is_none();
        known.is_unloadable &= known.is_loading;
        let Some(inventory) = inventory.filter(|it| known.inventory.as_ref() != Some(it)) else {
            return false;
        };
        self.arrivals += u64::from(known.inventory.is_none() && !inventory.holdings.is_empty());
        known.inventory = Some(inventory);
        true
    }

    /// Takes the report that a node's current start cannot load its journal.
    pub(crate) fn note_unloadable(&mut self, node: NodeId, start: Start) {
        self.note(node, start, None);
        self.nodes.entry(node).and_modify(|known| known.is_unloadable = known.is_loading);
    }

    /// Whether a node has a journal that it cannot load.
    pub fn is_unloadable(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|it| it.is_unloadable)
    }

    /// Changes whenever found replicas call for a new placement.
    pub(crate) fn arrivals(&self) -> u64 {
        self.arrivals
    }

    /// Whether a node has restarted and has not said yet what it has found.
    pub(crate) fn is_pending(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|it| it.start > Start::FIRST && it.inventory.is_none())
    }

    /// Whether a node has been pending for so long that others take its place.
    pub(crate) fn is_overdue(&self, node: NodeId) -> bool {
        self.is_pending(node) && self.now_ms - self.nodes[&node].since_ms >= LOADING_MS_MAX
    }

    /// Whether any node has reported a journal.
    pub(crate) fn knows_of_journal(&self) -> bool {
        let has_journal = |it: &Known| it.inventory.as_ref().is_some_and(|it| it.has_journal);
        self.nodes.values().any(|it| it.is_unloadable || has_journal(it))
    }

    /// The running nodes that are loading their journals.
    pub fn loading(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied().filter(|node| self.is_loading(*node))
    }

    /// Whether a node runs and is loading its journal.
    pub fn is_loading(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|it| it.is_loading && !it.is_dead)
    }

    /// The lane on which a node has found a shard.
    pub(crate) fn lane_with(&self, node: NodeId, shard: Shard) -> Option<LaneId> {
        // A first start reports only while shards are orphaned, so its inventory may be outdated.
        let known = self.nodes.get(&node).filter(|it| it.start > Start::FIRST)?;
        Some(known.inventory.as_ref()?.holdings.get(&shard)?.lane)
    }

    /// The nodes that have found a shard.
    pub(crate) fn finders(&self, shard: Shard) -> impl Iterator<Item = NodeId> {
        self.nodes.keys().copied().filter(move |node| self.lane_with(*node, shard).is_some())
    }

    /// For each node, the number of shards that cannot be recovered before it has reported or is removed.
    pub fn awaited(&self, table: &Topology) -> BTreeMap<NodeId, usize> {
        let mut counts = BTreeMap::new();
        let is_dead = |it: Member| self.nodes.get(&it.node).is_some_and(|known| known.is_dead);
        for (shard, row) in table.rows() {
            let remaining = row.in_sync().filter(|it| !table.is_gone(*it));
            let nodes = if table.is_orphaned(row) {
                let Verdict::WaitFor(nodes) = self.verdict(shard, row, &[]) else { continue };
                nodes
            } else if remaining.clone().all(is_dead) && self.finders(shard).next().is_some() {
                remaining.map(|it| it.node).collect()
            } else {
                continue;
            };
            for node in nodes {
                *counts.entry(node).or_default() += table.shards_per_row();
            }
        }
        counts
    }

    /// Decides about a row without a live in-sync member. Of equal replicas, the first in `wanted` is preferred.
    pub(crate) fn verdict(&self, shard: Shard, row: &Row, wanted: &[Place]) -> Verdict {
        // Only the journal of a node that was in sync is certain to have every durable write.
        let was_in_sync = |node: NodeId| {
            row.in_sync().any(|it| it.node == node) && !self.nodes[&node].lacks_journal()
        };
        let silent = self.nodes.iter().filter(|(_, it)| it.answer(shard, row).is_none());
        let unloadable = silent.clone().filter(|(_, it)| it.is_unloadable).map(|(node, _)| *node);
        let silent = silent.filter(|(_, it)| !it.is_unloadable).map(|(node, _)| *node);
        let runs = |node: NodeId| !self.nodes[&node].is_dead;
        let is_required =
            |it: &NodeId| was_in_sync(*it) && (runs(*it) || holds(Rule::AwaitAllInSync));
        let required: Vec<NodeId> = silent.clone().filter(is_required).collect();
        if !required.is_empty() {
            return Verdict::WaitFor(required);
        }
        let is_asked = |it| runs(it) && !self.is_overdue(it) && holds(Rule::AskOtherNodes);
        let offers =
            self.offers(shard, row).filter(|(it, _)| was_in_sync(it.node) || is_asked(it.node));
        let certain = offers.clone().filter(|(it, _)| was_in_sync(it.node));
        let baseline = certain.map(|(_, history)| history.last()).max().or_else(|| {
            offers.clone().find(|_| !holds(Rule::RequireInSyncNode)).map(|(_, it)| it.last())
        });
        let Some(baseline) = baseline.filter(|_| holds(Rule::ReviveFromJournals)) else {
            let awaited: Vec<NodeId> =
                unloadable.filter(|it| was_in_sync(*it) && holds(Rule::AwaitUnloadable)).collect();
            return if awaited.is_empty() {
                Verdict::BeginEmpty
            } else {
                Verdict::WaitFor(awaited)
            };
        };
        let asked: Vec<NodeId> = silent.filter(|node| is_asked(*node)).collect();
        if !asked.is_empty() {
            return Verdict::WaitFor(asked);
        }
        // A replica of an abandoned epoch may sort after the baseline and still lack its writes.
        let fitting = offers.filter(|(_, it)| it.has(baseline) || !holds(Rule::ContainBaseline));
        let best = fitting.max_by_key(|(Member { node, .. }, history)| {
            let rank = wanted.iter().position(|it| it.0 == *node).map(Reverse);
            (history.last(), runs(*node), !self.nodes[node].lacks_journal(), rank)
        });
        best.map_or(Verdict::BeginEmpty, |(member, _)| Verdict::Revive(member))
    }

    /// The replicas that nodes have reported for this version of a row.
    fn offers(&self, shard: Shard, row: &Row) -> impl Iterator<Item = (Member, &History)> + Clone {
        self.nodes.iter().filter_map(move |(node, known)| {
            let holding = known.answer(shard, row)?.holdings.get(&shard)?;
            let member = Member { node: *node, start: known.start, lane: holding.lane };
            Some((member, holding.history.as_ref()?))
        })
    }
}
