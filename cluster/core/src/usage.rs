//! Collects the nodes' reports to the Raft leader about their memory and links. From them it derives where a replica
//! fits, how much the cluster can hold, and which links are broken.

use std::collections::{BTreeMap, BTreeSet};

use crate::ids::NodeId;
use crate::rules::{Rule, holds};
use crate::topology::NODES_MAX;
use crate::wire::{Malformed, Reader, Wire, fields, write_list};

/// A shortage of memory counts after this many reports, or about five seconds. Nothing can be evicted for a moment during
/// a failover or a change of the layout.
const SHORTAGE_REPORTS_MIN: u8 = 20;

/// This part of `maxmemory` allows for the buffers of full syncs, and for shards above the mean size.
const SYNC_RESERVE_PART: u64 = 16;

/// The memory of one node. All sizes are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeMemory {
    /// 0 means that there is no limit.
    pub maxmemory: u64,
    pub resident: u64,
    /// What the keys of its primaries and replicas take, with their tables.
    pub data: u64,
    /// What they may take.
    pub data_max: u64,
    /// How much more fits without eviction.
    pub room: u64,
    /// Whether eviction can make more room.
    pub evicts: bool,
    pub primary_keys: u64,
    pub replica_keys: u64,
    /// The keys in databases other than 0, which only the layout `single` has.
    pub other_database_keys: u64,
}

impl NodeMemory {
    /// Whether the node can evict nothing, and has less than a sixteenth of its room left.
    fn is_running_out(&self) -> bool {
        self.maxmemory > 0 && !self.evicts && self.room < self.data / 15
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    pub memory: NodeMemory,
    /// The nodes that it has been trying to reach for some seconds.
    pub unreached: Vec<NodeId>,
}

fields! {
    NodeMemory {
        maxmemory, resident, data, data_max, room, evicts, primary_keys, replica_keys, other_database_keys
    }
}

impl Wire<'_> for Usage {
    fn write(&self, out: &mut Vec<u8>) {
        self.memory.write(out);
        write_list(&self.unreached, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Ok(Self { memory: Wire::read(from)?, unreached: from.list(NODES_MAX)? })
    }
}

/// How many bytes of data a cluster can hold, each key counted once, and which node would be full first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    pub bytes: u64,
    pub limited_by: NodeId,
}

/// The last report of each node, with the number of replicas that it had in sync then.
#[derive(Clone, Debug, Default)]
pub struct Usages {
    reports: BTreeMap<NodeId, (Usage, usize)>,
    /// When each node that others report as unreachable was last known to be down or loading.
    down_at_ms: BTreeMap<NodeId, u64>,
    /// For each node, how many of its last reports in a row said that it is running out of memory.
    shortages: BTreeMap<NodeId, u8>,
}

impl Usages {
    pub fn note(&mut self, node: NodeId, usage: Usage, replicas: usize) {
        let count = self.shortages.entry(node).or_default();
        *count = if usage.memory.is_running_out() { count.saturating_add(1) } else { 0 };
        self.reports.insert(node, (usage, replicas));
    }

    /// Forgets the reports of nodes that are down. After such a node is back, the others may go on reporting it as
    /// unreachable for `stale_ms`, which does not count as a broken link.
    pub fn retain(&mut self, is_up: impl Fn(NodeId) -> bool, now_ms: u64, stale_ms: u64) {
        self.reports.retain(|node, _| is_up(*node));
        self.shortages.retain(|node, _| is_up(*node));
        self.down_at_ms.retain(|_, at_ms| now_ms - *at_ms < stale_ms);
        let unreached = self.reports.values().flat_map(|(usage, _)| &usage.unreached);
        self.down_at_ms.extend(unreached.filter(|node| !is_up(**node)).map(|node| (*node, now_ms)));
    }

    /// Treats the reports that these nodes are unreachable like those about a node that is down. A node that loads its
    /// journal may be slow to open its links, and one of protocol 3 opens only some.
    pub fn excuse(&mut self, loading: impl Iterator<Item = NodeId>, now_ms: u64) {
        self.down_at_ms.extend(loading.map(|node| (node, now_ms)));
    }

    pub fn memory(&self, node: NodeId) -> Option<NodeMemory> {
        self.reports.get(&node).map(|(usage, _)| usage.memory)
    }

    /// The nodes that have been nearly full and unable to evict for some time.
    pub fn running_out(&self) -> impl Iterator<Item = NodeId> {
        self.shortages
            .iter()
            .filter(|(_, count)| **count >= SHORTAGE_REPORTS_MIN)
            .map(|(node, _)| *node)
    }

    /// How many replicas of the mean size fit on a node, with those that it has. None means any number.
    pub fn replicas_max(&self, node: NodeId) -> Option<usize> {
        let (Usage { memory, .. }, replicas) = self.reports.get(&node)?;
        if memory.evicts || memory.maxmemory == 0 || !holds(Rule::PlaceWhereItFits) {
            return None;
        }
        let more = memory.room.checked_div(self.mean_replica_bytes()?)?;
        Some(replicas.saturating_add(usize::try_from(more).unwrap_or(usize::MAX)))
    }

    /// How many more replicas of the mean size a node can take before it evicts. None means that this is not known yet.
    pub fn replicas_without_eviction(&self, node: NodeId) -> Option<usize> {
        let (Usage { memory, .. }, _) = self.reports.get(&node)?;
        if memory.maxmemory == 0 {
            return Some(usize::MAX);
        }
        let room = memory.room.saturating_sub(memory.maxmemory / SYNC_RESERVE_PART);
        Some(usize::try_from(room / self.mean_replica_bytes()?.max(1)).unwrap_or(usize::MAX))
    }

    fn mean_replica_bytes(&self) -> Option<u64> {
        let (bytes, count) =
            self.reports.values().fold((0u64, 0), |(bytes, count), (usage, replicas)| {
                (bytes.saturating_add(usage.memory.data), count + *replicas as u64)
            });
        bytes.checked_div(count)
    }

    /// Whether a node is known to have no room for all keys of a primary that cannot evict.
    pub fn is_too_small(&self, node: NodeId, primary: NodeId) -> bool {
        self.memory(node).zip(self.memory(primary)).is_some_and(|(own, primary)| {
            // A node with the primary's limit is always tried, because the same keys never take exactly the same memory.
            let is_smaller = primary.maxmemory == 0 || own.maxmemory < primary.maxmemory;
            let room = own.room.saturating_add(own.data);
            !primary.evicts && own.maxmemory > 0 && is_smaller && room < primary.data
        })
    }

    /// The capacity of a cluster with so many shards, while each node holds `replicas` of them. None means that no
    /// node with data has a limit.
    pub fn capacity(&self, shards: usize, replicas: impl Fn(NodeId) -> usize) -> Option<Capacity> {
        let limited = self.reports.iter().filter(|(_, (usage, _))| usage.memory.maxmemory > 0);
        let each = limited.filter_map(|(node, (usage, _))| {
            let per_shard = usage.memory.data_max.checked_div(replicas(*node) as u64)?;
            Some(Capacity { bytes: per_shard.saturating_mul(shards as u64), limited_by: *node })
        });
        each.min_by_key(|capacity| capacity.bytes)
    }

    /// The pairs of nodes of which one cannot reach the other although both run, the smaller id first.
    pub fn broken_links(&self, runs: impl Fn(NodeId) -> bool) -> BTreeSet<(NodeId, NodeId)> {
        let runs = |node| runs(node) && !self.down_at_ms.contains_key(&node);
        let all = self.reports.iter().flat_map(|(node, (usage, _))| {
            usage.unreached.iter().map(|other| (*node.min(other), *node.max(other)))
        });
        all.filter(|(one, other)| one != other && runs(*one) && runs(*other)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(data: u64, data_max: u64, evicts: bool, unreached: &[u64]) -> Usage {
        let room = data_max - data;
        let memory =
            NodeMemory { maxmemory: 1, data, data_max, room, evicts, ..NodeMemory::default() };
        Usage { memory, unreached: unreached.iter().copied().map(NodeId).collect() }
    }

    #[test]
    fn the_reports_tell_room_capacity_and_broken_links() {
        let mut usages = Usages::default();
        usages.note(NodeId(1), usage(1000, 1250, false, &[2, 4]), 10);
        usages.note(NodeId(2), usage(1000, 1000, true, &[1]), 10);
        usages.note(NodeId(3), usage(500, 550, false, &[]), 5);
        let fitting = [1, 2, 3, 4].map(|node| usages.replicas_max(NodeId(node)));
        assert_eq!(fitting, [Some(12), None, Some(5), None]);
        let capacity = usages.capacity(10, |node| if node.0 == 3 { 5 } else { 10 });
        assert_eq!(capacity, Some(Capacity { bytes: 1000, limited_by: NodeId(2) }));
        let broken = usages.broken_links(|node| node.0 != 4);
        assert_eq!(broken, BTreeSet::from([(NodeId(1), NodeId(2))]));
    }

    #[test]
    fn only_a_lasting_shortage_of_memory_counts() {
        let mut usages = Usages::default();
        for _ in 0..SHORTAGE_REPORTS_MIN {
            assert_eq!(usages.running_out().count(), 0);
            usages.note(NodeId(1), usage(990, 1000, false, &[]), 1);
        }
        assert_eq!(usages.running_out().count(), 1);
        usages.note(NodeId(1), usage(990, 1000, true, &[]), 1);
        assert_eq!(usages.running_out().count(), 0);
    }

    #[test]
    fn a_node_is_too_small_only_for_a_primary_that_cannot_evict() {
        for (data, evicts, expected) in
            [(900, false, true), (900, true, false), (400, false, false)]
        {
            let (mut usages, mut primary) = (Usages::default(), usage(data, 1000, evicts, &[]));
            primary.memory.maxmemory = 2;
            usages.note(NodeId(1), primary, 1);
            usages.note(NodeId(2), usage(200, 500, false, &[]), 0);
            assert_eq!(usages.is_too_small(NodeId(2), NodeId(1)), expected);
        }
    }

    #[test]
    fn a_node_that_is_loading_has_no_broken_link() {
        let mut usages = Usages::default();
        usages.note(NodeId(1), usage(0, 0, false, &[2, 3]), 0);
        usages.excuse([NodeId(2)].into_iter(), 1000);
        assert_eq!(usages.broken_links(|_| true), BTreeSet::from([(NodeId(1), NodeId(3))]));
        usages.retain(|_| true, 1500, 500);
        assert_eq!(usages.broken_links(|_| true).len(), 2);
    }

    #[test]
    fn a_stale_report_about_a_restarted_node_is_not_a_broken_link() {
        let mut usages = Usages::default();
        usages.note(NodeId(1), usage(0, 0, false, &[2]), 0);
        usages.retain(|node| node != NodeId(2), 1000, 500);
        usages.retain(|_| true, 1499, 500);
        assert!(usages.broken_links(|_| true).is_empty());
        usages.retain(|_| true, 1500, 500);
        assert_eq!(usages.broken_links(|_| true).len(), 1);
    }
}
