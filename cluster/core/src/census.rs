//! Counts the primaries and replicas in a shard table, in total and per node. The status and the metrics are based on
//! these counts. The table shows only which members are certainly gone, so the caller says which nodes are reachable.

use std::collections::BTreeMap;

use crate::ids::{Member, NodeId};
use crate::row::{Assignment, Row};
use crate::topology::{Standing, Topology};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Census {
    pub shards: ShardCounts,
    /// The counts for every node in the table.
    pub nodes: BTreeMap<NodeId, Holdings>,
}

/// The counts over all shards.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardCounts {
    pub total: usize,
    /// The shards that have a primary.
    pub with_primary: usize,
    /// The shards whose primary is running.
    pub served: usize,
    /// The shards that are fully replicated.
    pub whole: usize,
    /// The shards in which a replica is being added or removed, or the primary is being handed over. Moves that cannot
    /// make progress do not count.
    pub moving: usize,
}

/// The shards that one node holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Holdings {
    /// Its primaries.
    pub primaries: usize,
    /// Its in-sync replicas, including its primaries.
    pub replicas: usize,
    /// The replicas that are still syncing to it.
    pub takes: usize,
    /// The replicas that it keeps only until other nodes have them.
    pub gives: usize,
    /// Those of `gives` that cannot go, because no node can take them and too few would be left.
    pub keeps: usize,
    /// The shards of which no other running node has an in-sync replica.
    pub alone: usize,
}

impl Census {
    /// `is_there` says whether a node is reachable. If that is unknown, it should be true for all nodes.
    pub fn of(table: &Topology, is_there: impl Fn(NodeId) -> bool) -> Self {
        Self::despite(table, is_there, |_, _| false)
    }

    /// Like `Self::of`, where `is_blocked(a, b)` says that node `a` cannot copy shards to node `b`.
    pub fn despite(
        table: &Topology,
        is_there: impl Fn(NodeId) -> bool,
        is_blocked: impl Fn(NodeId, NodeId) -> bool,
    ) -> Self {
        let mut census = Self::default();
        census.nodes.extend(table.nodes().map(|(node, _)| (node, Holdings::default())));
        let serving = table.nodes().filter(|(_, facts)| facts.standing == Standing::Serves).count();
        let wanted = table.copies().count().min(serving).max(1);
        for (shard, row) in table.shards() {
            let counts = |member: &Member| !table.is_gone(*member) && is_there(member.node);
            let in_sync = row.in_sync().filter(counts).count();
            let shards = &mut census.shards;
            shards.total += 1;
            shards.with_primary += usize::from(table.primary(shard).is_some());
            shards.whole += usize::from(in_sync >= wanted);
            let source = row.primary.filter(counts);
            let syncs = |member: Member| {
                counts(&member) && source.is_some_and(|it| !is_blocked(it.node, member.node))
            };
            shards.served += usize::from(source.is_some());
            shards.moving += usize::from(source.is_some() && moves(table, row, syncs));
            let is_alone = |member: Member| in_sync == usize::from(is_there(member.node));
            census.count_assignments(table, row, is_alone, syncs);
        }
        census
    }

    /// `is_alone` says whether no other member has the shard.
    fn count_assignments(
        &mut self,
        table: &Topology,
        row: &Row,
        is_alone: impl Fn(Member) -> bool,
        syncs: impl Fn(Member) -> bool,
    ) {
        for assignment in
            row.assignments.iter().filter(|assignment| !table.is_gone(assignment.member))
        {
            let Some(node) = self.nodes.get_mut(&assignment.member.node) else { continue };
            node.primaries += usize::from(row.primary == Some(assignment.member));
            node.replicas += usize::from(assignment.in_sync);
            node.takes +=
                usize::from(!assignment.in_sync && !assignment.leaves && syncs(assignment.member));
            node.gives += usize::from(assignment.leaves);
            node.keeps += usize::from(is_kept(table, row, assignment));
            node.alone += usize::from(assignment.in_sync && is_alone(assignment.member));
        }
    }
}

fn moves(table: &Topology, row: &Row, syncs: impl Fn(Member) -> bool) -> bool {
    let goes = |assignment: &Assignment| assignment.leaves && !is_kept(table, row, assignment);
    row.assignments
        .iter()
        .any(|assignment| goes(assignment) || (!assignment.in_sync && syncs(assignment.member)))
        || row.preferred.is_some_and(|member| row.primary != Some(member))
}

/// Whether a replica should leave but cannot, because too few would be in sync and no new one is syncing.
fn is_kept(table: &Topology, row: &Row, assignment: &Assignment) -> bool {
    let others = || {
        row.assignments
            .iter()
            .filter(|other| other.member != assignment.member && !table.is_gone(other.member))
    };
    let comes = |other: &Assignment| !other.in_sync && !other.leaves;
    assignment.leaves
        && assignment.in_sync
        && others().filter(|other| other.in_sync).count() < table.copies().in_sync_min()
        && !others().any(comes)
}
