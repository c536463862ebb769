//! The directory is the cluster as clients see it: the primary of each slot, and its port. It is built from the shard
//! table on first use, and kept while that table is the newest.
//!
//! While a slot has no primary, as during a failover, a node names itself, and its ports hold commands until there is a
//! primary. Clients such as redis-py refuse to work with a slot map that has gaps, and Redisson disconnects from the
//! nodes that it leaves out. A node that answers stale reads names itself for all shards that it has.
//!
//! Where the primaries are lane ports, the replicas are listed at the main ports of their nodes, so no address is both.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use ringlane_base::{LaneId, Millis, SLOTS_PER_SHARD, Shard, ShardSet, Slot};
use ringlane_cluster_core::census::{Census, Holdings, ShardCounts};
use ringlane_cluster_core::interface::Published;
use ringlane_cluster_core::zones::{self, Zone};
use ringlane_cluster_core::{Member, NodeFacts, NodeId, Standing, Start, Topology};
use ringlane_io::clock;

/// What clients take for a primary.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// Each lane, at its lane port.
    Lane,
    /// Each node, at its main port.
    Node,
}

/// One primary as clients see it. Its shard has the same id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Primary {
    /// 40 hexadecimal digits.
    pub id: String,
    /// None: clients reach it at the address that they have reached already.
    pub host: Option<String>,
    pub port: u16,
    pub zone: Zone,
    /// The newest epoch among its shards.
    pub epoch: u64,
    /// Its slots as ascending runs.
    pub runs: Vec<Range<u16>>,
}

impl Primary {
    /// Creates a primary without slots.
    fn new(member: Member, facts: &NodeFacts, unit: Unit, is_tls: bool) -> Self {
        let address = &facts.address;
        let (port, lane) = match unit {
            Unit::Lane => (address.lane_port_for(member.lane, is_tls), u64::from(member.lane.0)),
            Unit::Node => (address.port_for(is_tls), u64::MAX),
        };
        // The id survives a restart, as in Redis Cluster. Redisson follows slots from id to id, and would never notice
        // that one has moved to an address that it knows under another id.
        let id = format!("{:016x}{:08x}{lane:016x}", member.node.0, Start::FIRST.0);
        Self {
            id,
            host: Some(address.host.clone()),
            port,
            zone: address.zone.clone(),
            epoch: 0,
            runs: Vec::new(),
        }
    }

    fn add(&mut self, shard: Shard) {
        let first = shard.number() * SLOTS_PER_SHARD as u16;
        let end = first + SLOTS_PER_SHARD as u16;
        match self.runs.last_mut() {
            Some(run) if run.end == first => run.end = end,
            Some(_) | None => self.runs.push(first..end),
        }
    }
}

/// All primaries that a client is told of.
#[derive(Debug, Default)]
pub struct Primaries {
    pub all: Vec<Primary>,
    /// In `spread`, the lanes or nodes that have no slots at present, each with whether its node has an in-sync replica.
    /// Lettuce follows MOVED only to addresses that it knows, and by default never asks for the nodes again.
    pub without_slots: Vec<(Primary, bool)>,
    /// The main ports of the nodes that have in-sync replicas, each with the shards of those.
    pub replicas: Vec<(Primary, ShardSet)>,
    /// The newest epoch that a slot has had.
    pub epoch: u64,
    /// The number of slots that have a primary.
    pub slots_with_primary: usize,
    /// The reply to CLUSTER SLOTS in RESP2 and in RESP3. It is long where there are several nodes, and after a
    /// failover all clients ask for it at once.
    pub slots_reply: [OnceLock<Bytes>; 2],
}

/// Which member a map names for a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Naming {
    Primaries,
    /// This node's in-sync replica if it has one, and otherwise the primary.
    OwnReplicas,
}

impl Primaries {
    fn of(published: &Published, naming: Naming, unit: Unit, is_tls: bool) -> Self {
        let Published { table, me, .. } = published;
        let mut primaries = Self::default();
        let mut found: BTreeMap<(NodeId, LaneId), Primary> = BTreeMap::new();
        for (shard, row) in table.shards() {
            primaries.epoch = primaries.epoch.max(row.epoch.0);
            let primary = table.primary(shard);
            primaries.slots_with_primary += primary.map_or(0, |_| SLOTS_PER_SHARD);
            let own = (naming == Naming::OwnReplicas).then(|| own_replica(published, shard));
            let owner = own.flatten().or(primary);
            let Some(facts) = table.node(owner.map_or(me.node, |owner| owner.node)) else {
                continue;
            };
            let holds = || {
                let member = Member { node: me.node, start: me.start, lane: LaneId(0) };
                Member { lane: table.layout().lane_of(member, facts.lanes, shard), ..member }
            };
            let member = owner.unwrap_or_else(holds);
            let lane = match unit {
                Unit::Lane => member.lane,
                Unit::Node => LaneId(0),
            };
            let new = || Primary::new(member, facts, unit, is_tls);
            let primary = found.entry((member.node, lane)).or_insert_with(new);
            let epoch = owner.map_or(0, |_| row.epoch.0);
            primary.epoch = primary.epoch.max(epoch);
            primary.add(shard);
        }
        if !table.is_single() {
            primaries.without_slots = without_slots(table, &found, unit, is_tls);
        }
        primaries.all = found.into_values().collect();
        if unit == Unit::Lane && naming == Naming::Primaries && table.speaks(3) {
            primaries.replicas = replicas_by_node(table, is_tls);
        }
        primaries
    }

    /// The nodes that have replicas of all these slots, if there are any slots.
    pub fn replicas_of(&self, runs: &[Range<u16>]) -> Vec<&Primary> {
        let shards = || {
            runs.iter()
                .flat_map(|run| run.clone().step_by(SLOTS_PER_SHARD))
                .filter_map(Slot::new)
                .map(Shard::of)
        };
        let nodes = self
            .replicas
            .iter()
            .filter(|(_, held)| !runs.is_empty() && shards().all(|shard| held.has(shard)));
        nodes.map(|(node, _)| node).collect()
    }

    /// All runs of slots that have the same nodes, ascending. The primary is the first of the nodes.
    pub fn runs_with_replicas(&self) -> Vec<(Range<u16>, Vec<&Primary>)> {
        let mut all: Vec<(Range<u16>, Vec<&Primary>)> = Vec::new();
        for (run, primary) in self.runs() {
            for start in run.clone().step_by(SLOTS_PER_SHARD) {
                let slots = start..run.end.min(start + SLOTS_PER_SHARD as u16);
                let replicas = self.replicas_of(std::slice::from_ref(&slots));
                match all.last_mut() {
                    Some((last, nodes)) if start > run.start && nodes[1..] == replicas => {
                        last.end = slots.end;
                    }
                    Some(_) | None => all.push((slots, [vec![primary], replicas].concat())),
                }
            }
        }
        all
    }

    /// All runs of slots with their primaries, ascending.
    pub fn runs(&self) -> Vec<(&Range<u16>, &Primary)> {
        let mut runs = Vec::new();
        for primary in &self.all {
            runs.extend(primary.runs.iter().map(|run| (run, primary)));
        }
        runs.sort_unstable_by_key(|(run, _)| run.start);
        runs
    }
}

/// The lanes or nodes that are not among the primaries, apart from those of drained and removed nodes.
fn without_slots(
    table: &Topology,
    primaries: &BTreeMap<(NodeId, LaneId), Primary>,
    unit: Unit,
    is_tls: bool,
) -> Vec<(Primary, bool)> {
    let mut all = Vec::new();
    for (node, facts) in table.nodes().filter(|(_, facts)| facts.standing == Standing::Serves) {
        let lanes = (0..if unit == Unit::Lane { facts.lanes } else { 1 }).map(LaneId);
        let mut lanes = lanes.filter(|lane| !primaries.contains_key(&(node, *lane))).peekable();
        let is_holder = lanes.peek().is_some() && holds_replica(table, node);
        let member = |lane| Member { node, start: facts.start, lane };
        all.extend(lanes.map(|lane| (Primary::new(member(lane), facts, unit, is_tls), is_holder)));
    }
    all
}

/// Whether a node has an in-sync replica. A failover takes them away from a node that is down.
fn holds_replica(table: &Topology, node: NodeId) -> bool {
    table.rows().any(|(_, row)| row.in_sync().any(|it| it.node == node && !table.is_gone(it)))
}

/// The lane of this node that has an in-sync replica of a shard.
fn own_replica(Published { table, me, .. }: &Published, shard: Shard) -> Option<Member> {
    let mut member =
        table.row_of(shard)?.in_sync().find(|it| (it.node, it.start) == (me.node, me.start))?;
    if table.is_single() {
        member.lane = table.layout().lane_of(member, table.node(me.node)?.lanes, shard);
    }
    Some(member)
}

fn replicas_by_node(table: &Topology, is_tls: bool) -> Vec<(Primary, ShardSet)> {
    let mut nodes: BTreeMap<NodeId, (Primary, ShardSet)> = BTreeMap::new();
    for shard in Shard::all() {
        let (Some(row), Some(primary)) = (table.row_of(shard), table.primary(shard)) else {
            continue;
        };
        for member in row.in_sync().filter(|it| it.node != primary.node && !table.is_gone(*it)) {
            let Some(facts) = table.node(member.node) else { continue };
            let new = || (Primary::new(member, facts, Unit::Node, is_tls), ShardSet::default());
            nodes.entry(member.node).or_insert_with(new).1.insert(shard);
        }
    }
    nodes.into_values().collect()
}

/// The counts that the cluster metrics report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Nodes that were not removed.
    pub nodes: usize,
    /// Nodes that should hold replicas but have no in-sync replica, because they are down or have just joined.
    pub missing: usize,
    /// Nodes that the load needs, or 0 if that is unknown.
    pub wanted: usize,
    /// All shards.
    pub shards: ShardCounts,
    /// Of the shards that have a primary, those whose primary this node cannot reach.
    pub unreached: usize,
    /// Nodes that this node cannot reach, although they hold in-sync replicas.
    pub broken_links: usize,
    /// See `zones::shards_in_one_zone`.
    pub in_one_zone: usize,
    /// See `Topology::lost_shards` and `Topology::reverted_shards`.
    pub lost: usize,
    /// See `Control::slow_ms`.
    pub slow_ms: usize,
    /// What this node has of them.
    pub own: Holdings,
    pub replica_nodes: Vec<ReplicaNode>,
}

impl Counts {
    /// Adjusts the counts for whether the node can reach a majority of the voters. Without a majority it serves no key
    /// and knows of no primary.
    #[must_use]
    pub fn given_majority(&self, has_majority: bool) -> Self {
        let mut counts = self.clone();
        if !has_majority {
            (counts.shards.with_primary, counts.own.primaries) = (0, 0);
        }
        counts
    }
}

/// Another node that holds replicas of shards whose primary is this node. Clients see it as this node's replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaNode {
    pub node: NodeId,
    pub host: String,
    /// Its main port.
    pub port: u16,
    /// Whether at least one of those replicas is in sync.
    pub in_sync: bool,
}

/// Whether the cluster has formed, and this table is newer than the node's start. A node that restarts first replays
/// older ones.
pub fn is_current(Published { table, me, .. }: &Published) -> bool {
    table.has_begun() && table.node(me.node).is_some_and(|facts| facts.start >= me.start)
}

/// The newest table, with what clients and metrics are told of it.
#[derive(Debug)]
pub struct Directory {
    pub published: Arc<Published>,
    /// When the table arrived, on the clock of leases.
    pub received_at: Millis,
    /// Each is kept for either `Naming`, and for plain and TLS clients.
    lanes: [[OnceLock<Arc<Primaries>>; 2]; 2],
    nodes: [[OnceLock<Arc<Primaries>>; 2]; 2],
    counts: OnceLock<Counts>,
    awaits_journals: OnceLock<bool>,
}

impl Directory {
    pub fn new(published: Arc<Published>) -> Self {
        let (lanes, nodes, counts, awaits_journals) = Default::default();
        Self { published, received_at: clock::since_boot(), lanes, nodes, counts, awaits_journals }
    }

    pub fn is_current(&self) -> bool {
        is_current(&self.published)
    }

    /// Whether no node can serve any shard until journals have been loaded.
    pub fn awaits_journals(&self) -> bool {
        *self.awaits_journals.get_or_init(|| {
            let table = &self.published.table;
            self.is_current() && table.rows().all(|(_, row)| table.is_orphaned(row))
        })
    }

    pub fn primaries(&self, naming: Naming, unit: Unit, is_tls: bool) -> Arc<Primaries> {
        let kept = match unit {
            Unit::Lane => &self.lanes,
            Unit::Node => &self.nodes,
        };
        Arc::clone(
            kept[naming as usize][usize::from(is_tls)]
                .get_or_init(|| Arc::new(Primaries::of(&self.published, naming, unit, is_tls))),
        )
    }

    /// A lane of this node, or this node, without its slots. None: the table does not name the node.
    pub fn myself(&self, unit: Unit, lane: LaneId, is_tls: bool) -> Option<Primary> {
        let me = self.published.me;
        let facts = self.published.table.node(me.node)?;
        Some(Primary::new(Member { node: me.node, start: me.start, lane }, facts, unit, is_tls))
    }

    pub fn counts(&self) -> &Counts {
        self.counts.get_or_init(|| self.count())
    }

    fn count(&self) -> Counts {
        let (table, me) = (&self.published.table, self.published.me.node);
        let census = Census::of(table, |_| true);
        let nodes = table.nodes().filter(|(_, facts)| facts.standing != Standing::Removed).count();
        let own = census.nodes.get(&me).copied().unwrap_or_default();
        let has_none = |node: NodeId| census.nodes.get(&node).is_none_or(|has| has.replicas == 0);
        let serving = table.nodes().filter(|(_, facts)| facts.standing == Standing::Serves);
        let (empty, holding): (Vec<_>, Vec<_>) = serving.partition(|(node, _)| has_none(*node));
        // The spares of the layout `single` are meant to be empty.
        let vacancies = if table.is_single() {
            table.copies().count().saturating_sub(holding.len())
        } else {
            usize::MAX
        };
        let missing = empty.len().min(vacancies);
        let (shards, replica_nodes) = (census.shards, self.replica_nodes());
        Counts {
            nodes,
            missing,
            shards,
            unreached: 0,
            broken_links: 0,
            wanted: 0,
            in_one_zone: zones::shards_in_one_zone(table),
            lost: (*table.lost_shards() | *table.reverted_shards()).len(),
            slow_ms: 0,
            own,
            replica_nodes,
        }
    }

    /// Counts the shards whose primary is on one of these nodes. The table keeps a dead node as a primary for as long
    /// as no other node has a replica to promote.
    pub fn primaries_on(&self, nodes: &[NodeId]) -> usize {
        if nodes.is_empty() {
            return 0;
        }
        let table = &self.published.table;
        let primaries = table.shards().filter_map(|(shard, _)| table.primary(shard));
        primaries.filter(|primary| nodes.contains(&primary.node)).count()
    }

    /// Counts the shards that can move although these nodes do not answer.
    pub fn moving_without(&self, nodes: &[NodeId]) -> usize {
        if nodes.is_empty() {
            return self.counts().shards.moving;
        }
        Census::of(&self.published.table, |node| !nodes.contains(&node)).shards.moving
    }

    /// Counts those of these nodes that hold an in-sync replica.
    pub fn holders_among(&self, nodes: &[NodeId]) -> usize {
        nodes.iter().filter(|node| holds_replica(&self.published.table, **node)).count()
    }

    fn replica_nodes(&self) -> Vec<ReplicaNode> {
        let (table, me) = (&self.published.table, self.published.me.node);
        let is_primary_here = |shard| table.primary(shard).is_some_and(|owner| owner.node == me);
        let rows = table.rows().filter(|(shard, _)| is_primary_here(*shard));
        let mut in_sync: BTreeMap<NodeId, bool> = BTreeMap::new();
        for assignment in rows.flat_map(|(_, row)| &row.assignments) {
            if assignment.member.node != me && !table.is_gone(assignment.member) {
                *in_sync.entry(assignment.member.node).or_default() |= assignment.in_sync;
            }
        }
        let replica_node = |(node, in_sync)| {
            let address = &table.node(node)?.address;
            Some(ReplicaNode {
                node,
                host: address.host.clone(),
                port: address.main_port(),
                in_sync,
            })
        };
        in_sync.into_iter().filter_map(replica_node).collect()
    }
}
