//! This file stands in for the control plane of three nodes. Only the shards of `HASH_TAGS` have replicas.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlane_base::{Millis, Shard, Slot};
use ringlane_cluster_core::classes::ClassesChange;
use ringlane_cluster_core::interface::{Carries, Published, Report};
use ringlane_cluster_core::replication::GroupId;
use ringlane_cluster_core::settings::{PROTOCOL_NEWEST, SettingsChange};
use ringlane_cluster_core::{Entry, Epoch, Member, Row, RowChange, Step};
use ringlane_io::clock;
use ringlane_io::ring::ConnectionId;
use ringlane_store::{Class, Classes};

use crate::lane::turn::Lane;
use crate::lane::turn::harness::{Node, Nodes, Setup, identity, member};
use crate::offload::disk_jobs::{DiskJobs, SteppedProposer};
use crate::shared::origins::OriginQueue;
use crate::shared::state::Shared;

pub const NODES: usize = 3;
pub const HASH_TAGS: [&str; 3] = ["{a}", "{b}", "{c}"];
pub const TICK_MS: u64 = 100;
const ROWS: [&str; 8] =
    ["rows", "row:", "origin", "db", "write", "behind", "consistency", "quorum"];
const USERS: [&str; 6] = ["users", "user:", "origin", "db", "write", "through"];

pub fn shards() -> [Shard; HASH_TAGS.len()] {
    HASH_TAGS.map(|tag| Shard::of(Slot::of(tag.as_bytes())))
}

pub fn node_of(member: Member) -> usize {
    member.node.0 as usize - 1
}

fn add_proposer(node: &mut Node) -> SteppedProposer {
    let (proposer, queues) = SteppedProposer::new();
    node.cluster_state().documents().attach(Arc::clone(&node.lanes[0].state.config.settings));
    for lane in &mut node.lanes {
        lane.state.tasks.disk_jobs = DiskJobs::new(Some(queues.clone()));
    }
    proposer
}

pub struct Cluster {
    pub nodes: Nodes,
    proposers: Vec<SteppedProposer>,
    /// The version of the table that each node has.
    shown: [u64; NODES],
    /// The broken links, as pairs of a node and a kind of link. They stay broken until `heal`.
    broken: Vec<(usize, Carries)>,
    /// The node whose lease has ended.
    dead: Option<usize>,
    /// The last effect group that each replica has reported since its shard's primary was deposed.
    last_groups: BTreeMap<(Shard, Epoch, Member), GroupId>,
}

impl Cluster {
    /// Keys that begin with `row:` are written behind to an origin, and those with `user:` are written through. No
    /// shard has a replica yet.
    pub fn new(lanes: u16) -> Self {
        Self::speaking(PROTOCOL_NEWEST, lanes)
    }

    pub fn speaking(protocol: u16, lanes: u16) -> Self {
        let setup = Setup { lanes, settings: &[("join", "nobody")], has_helpers: false };
        let add_origin = |shared: &mut Shared| shared.origins.push(OriginQueue::new("db", 2000, 4));
        let nodes = (0..NODES).map(|_| Node::without_ticks(&setup, add_origin, |_, _| None));
        let mut nodes = Nodes::of(nodes.collect());
        let proposers = nodes.nodes.iter_mut().map(add_proposer).collect();
        let classes = Classes::default().with(Class::parse(&ROWS).unwrap()).unwrap();
        let classes = classes.with(Class::parse(&USERS).unwrap()).unwrap();
        for entry in [
            Entry::Settings(SettingsChange::Upgrade { protocol, hash_seed: 1 }),
            Entry::Classes(ClassesChange::new(0, classes.encode().into()).unwrap()),
        ] {
            assert_eq!(nodes.table.apply(&entry), []);
        }
        nodes.publish();
        let shown = [nodes.version; NODES];
        Self {
            nodes,
            proposers,
            shown,
            broken: Vec::new(),
            dead: None,
            last_groups: BTreeMap::new(),
        }
    }

    pub fn row(&self, shard: Shard) -> &Row {
        self.nodes.table.row(shard).unwrap()
    }

    /// Proposes a change, which the table may refuse.
    pub fn propose(&mut self, shard: Shard, step: Step) {
        self.apply(&Entry::Rows(vec![RowChange { shard, version: self.row(shard).version, step }]));
    }

    fn apply(&mut self, entry: &Entry) {
        self.nodes.table.apply(entry);
        self.nodes.version += 1;
    }

    /// Gives a node the newest table.
    pub fn show(&mut self, node: usize) {
        let version = self.nodes.version;
        if std::mem::replace(&mut self.shown[node], version) != version {
            let (me, table) = (identity(node), self.nodes.table.clone());
            let published = Published { version, me, table, cluster_id: Vec::new() };
            self.nodes.nodes[node].cluster_state().publish(Arc::new(published));
        }
    }

    pub fn tick(&mut self) {
        clock::simulated::pass(TICK_MS);
        self.nodes.lanes().for_each(Lane::tick);
    }

    /// Carries out the lanes' requests to the control plane, and promotes the most complete replica of each shard that
    /// has no primary.
    pub fn decide(&mut self) {
        for node in 0..NODES {
            self.proposers[node].step(&self.nodes.nodes[node].shared);
            for report in self.nodes.nodes[node].cluster_state().take_reports() {
                match report {
                    Report::Ask(change) => self.apply(&Entry::Rows(vec![change])),
                    Report::Told { shard, member, epoch, last } => {
                        self.last_groups.insert((shard, epoch, member), last);
                    }
                    Report::Connect { lane, to, carries } => {
                        self.connect(member(node, lane.0), to, carries);
                    }
                    Report::Propose(change) => self.apply(&change.into_entry()),
                    Report::Inventory { .. } => {}
                    Report::Relay { .. } => unreachable!("the layout is not `single`"),
                }
            }
        }
        for shard in shards() {
            if let Some(successor) = self.successor(shard) {
                self.propose(shard, Step::Promote(successor));
            }
        }
    }

    fn successor(&self, shard: Shard) -> Option<Member> {
        let row = Some(self.row(shard)).filter(|row| row.primary.is_none())?;
        let live = row.in_sync().filter(|it| Some(node_of(*it)) != self.dead);
        let reports = live.map(|it| Some((*self.last_groups.get(&(shard, row.epoch, it))?, it)));
        Some(reports.collect::<Option<Vec<_>>>()?.into_iter().max()?.1)
    }

    fn lane(&mut self, member: Member) -> &mut Lane {
        &mut self.nodes.nodes[node_of(member)].lanes[member.lane.index()]
    }

    fn links(&mut self, from: Member, to: Member, carries: Carries) -> Vec<ConnectionId> {
        let nodes = self.lane(from).state.cluster.nodes.as_mut().unwrap();
        let (peer, mut links) = (nodes.number_of(to), nodes.links_to(to.node));
        links.retain(|id| {
            nodes
                .all_links_mut()
                .get(*id)
                .is_some_and(|it| it.peer() == peer && it.carries() == carries)
        });
        links
    }

    fn connect(&mut self, from: Member, to: Member, carries: Carries) {
        let is_broken = [from, to].iter().any(|it| self.broken.contains(&(node_of(*it), carries)));
        if !is_broken && self.links(from, to, carries).is_empty() {
            self.nodes.link_lanes(from, to, carries);
        }
    }

    /// Breaks a node's links of one kind until `heal`.
    pub fn cut(&mut self, node: usize, carries: Carries) {
        self.broken.push((node, carries));
        let lanes = self.nodes.nodes[node].lanes.len() as u16;
        let members = |node| (0..lanes).map(move |lane| member(node, lane));
        for from in members(node) {
            for to in (0..NODES).filter(|it| *it != node).flat_map(members) {
                for link in self.links(from, to, carries) {
                    self.lane(from).lose_link(link);
                }
            }
        }
    }

    /// Ends a node's lease, and deposes it as the primary of the replicated shards.
    pub fn depose(&mut self, node: usize) {
        self.dead = Some(node);
        self.nodes.nodes[node].cluster_state().allow_writes(Millis(0));
        self.tick();
        for shard in shards() {
            if self.row(shard).primary.map(node_of) == Some(node) {
                self.propose(shard, Step::Fence);
            }
        }
    }

    /// Allows all links again, and gives a deposed node the newest table and a lease.
    pub fn heal(&mut self) {
        self.broken.clear();
        if let Some(node) = self.dead.take() {
            self.show(node);
            self.nodes.nodes[node].cluster_state().allow_writes(Millis(u64::MAX));
        }
    }

    pub fn has_primaries(&self) -> bool {
        shards().iter().all(|shard| self.row(*shard).primary.is_some())
    }

    /// Whether all replicas are in sync, and none waits to take over or to leave.
    pub fn is_settled(&self) -> bool {
        self.has_primaries()
            && shards().iter().map(|shard| self.row(*shard)).all(|row| {
                row.assignments.iter().all(|it| it.in_sync && !it.leaves)
                    && (row.preferred.is_none() || row.preferred == row.primary)
            })
    }
}
