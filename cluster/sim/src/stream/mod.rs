//! Simulates the stream of the layout `single` on three nodes with different numbers of lanes. Replicas sync while
//! clients write, messages are lost, and the primary first hands over and then dies. Each successor must have whole
//! transactions only, every confirmed write, and no write without those that it depended on.

mod clients;
pub(crate) mod node;

use std::collections::{BTreeMap, VecDeque};

use fastrand::Rng;
use ringlane_base::Millis;
use ringlane_cluster_copies::stream::Stream;
use ringlane_cluster_core::interface::Report;
use ringlane_cluster_core::layout::STREAM_ROW;
use ringlane_cluster_core::rules::{Rule, holds};
use ringlane_cluster_core::{Entry, Layout, Member, NodeId, Row, RowChange, Step, Topology};

use clients::{Clients, KEYS};
use node::{Node, empty_table};

const NODES: usize = 3;

/// The moves within which the cluster must reach the next stage of a run. Each takes a millisecond at most.
const MOVES_MAX: usize = 200_000;

/// The writes in one stage of a run.
const WRITES_PER_STAGE: usize = 60;

/// Runs a seed, without one of the rules if one is named. Returns the number of writes.
pub fn run(seed: u64, without: Option<Rule>) -> Result<usize, String> {
    crate::run_without(without, || World::new(seed).run())
}

struct World {
    rng: Rng,
    now: Millis,
    table: Topology,
    nodes: Vec<Node>,
    /// The batches in flight, by receiver and sender.
    links: BTreeMap<(usize, usize), VecDeque<Vec<u8>>>,
    /// One batch in this many is lost.
    loss_odds: u32,
    clients: Clients,
    writes_max: usize,
    /// The node on which the clients run.
    serving: usize,
    dead: Option<usize>,
}

impl World {
    fn new(seed: u64) -> Self {
        let (mut rng, mut table) = (Rng::with_seed(seed), empty_table(Layout::Single));
        let log_bytes = if rng.u8(..4) == 0 { 300 } else { 1 << 20 };
        let new_node = |node| {
            let lanes = rng.u16(1..=4);
            Node::join(&mut table, node, lanes, log_bytes)
        };
        let nodes = (0..NODES as u64).map(NodeId).map(new_node).collect();
        let loss_odds = if rng.bool() { 60 } else { u32::MAX };
        let (now, links, clients, writes_max, serving, dead) = Default::default();
        Self { rng, now, table, nodes, links, loss_odds, clients, writes_max, serving, dead }
    }

    fn run(mut self) -> Result<usize, String> {
        let is_replicated = |it: &mut Self| it.row().in_sync().count() == NODES;
        self.change(Step::Begin(self.nodes[0].member));
        self.run_until("the first writes", |it| it.clients.count() > 20)?;
        (1..NODES).for_each(|node| self.change(Step::Add(self.nodes[node].member)));
        self.run_until("the full syncs", is_replicated)?;

        let before = self.clients.count();
        self.run_until("more writes", |it| it.clients.count() > before + 10)?;
        self.change(Step::Prefer(self.nodes[1].member));
        self.run_until("the handover", |it| it.serving == 1)?;

        let dies_after = self.clients.count() + self.rng.usize(..WRITES_PER_STAGE);
        self.run_until("the last writes", |it| {
            it.clients.count() >= dies_after && is_replicated(it)
        })?;
        self.dead = Some(1);
        self.change(Step::Fence);

        let successor = [&self.nodes[0], &self.nodes[2]].into_iter().max_by_key(|node| node.last());
        self.change(Step::Promote(successor.expect("there are two").member));
        self.run_until("the failover", |it| it.serving != 1)?;

        self.run_until("equal data", |it| {
            it.clients.count() >= it.writes_max
                && it.clients.are_idle()
                && (0..KEYS).all(|key| it.nodes[0].writes_of(key) == it.nodes[2].writes_of(key))
        })?;
        match self.nodes.iter().map(|node| node.lanes[0].replicas.stats().misfits).sum::<u64>() {
            0 => Ok(self.clients.count()),
            misfits => Err(format!("{misfits} groups did not fit a replica")),
        }
    }

    fn row(&self) -> &Row {
        self.table.row(STREAM_ROW).expect("the layout has it")
    }

    fn change(&mut self, step: Step) {
        self.commit(RowChange { shard: STREAM_ROW, version: self.row().version, step });
    }

    fn commit(&mut self, change: RowChange) {
        self.table.apply(&Entry::Rows(vec![change]));
        for node in &mut self.nodes {
            for lane in 0..node.lanes.len() {
                node.step(lane, self.now, |stream, context| {
                    stream.read_table(&self.table, context);
                });
            }
        }
    }

    fn run_until(&mut self, what: &str, is_done: impl Fn(&mut Self) -> bool) -> Result<(), String> {
        self.writes_max = self.clients.count() + WRITES_PER_STAGE;
        for _ in 0..MOVES_MAX {
            let is_open = |at: &usize| {
                Some(*at) != self.dead && self.nodes[*at].lanes.iter().any(|it| it.stream.is_open())
            };
            if let Some(successor) = (0..NODES).filter(is_open).find(|at| *at != self.serving) {
                self.serving = successor;
                self.clients.move_to(&mut self.nodes[successor], self.dead.is_none())?;
            }
            if is_done(self) {
                return Ok(());
            }
            self.now = self.now.plus(self.rng.u64(..2));
            let at = self.rng.usize(..NODES);
            if Some(at) != self.dead {
                self.turn(at);
                self.send(at);
                if at != self.serving && self.nodes[at].has_applied_more() {
                    self.clients.check_replica(&mut self.nodes[at])?;
                }
            }
        }
        Err(format!("the cluster never reaches {what}: {:?}", self.row()))
    }

    /// Gives a random lane of a node a turn, in which it reads some of its messages.
    fn turn(&mut self, at: usize) {
        let Self { rng, now, clients, .. } = self;
        let node = &mut self.nodes[at];
        let lane = rng.usize(..node.lanes.len());
        for from in 0..node.lanes.len() {
            while rng.u8(..4) > 0
                && let Some(message) = node.lanes[lane].inboxes[from].pop_front()
            {
                node.step(lane, *now, |stream, context| stream.receive(message, context));
            }
        }
        for ((_, from), link) in self.links.range_mut((at, 0)..(at + 1, 0)).filter(|_| lane == 0) {
            let from = Member { node: NodeId(*from as u64), ..node.member };
            while rng.u8(..4) > 0
                && let Some(batch) = link.pop_front()
            {
                node.step(lane, *now, |stream, context| {
                    stream.hear(from, &batch, context).expect("a lane wrote it");
                });
            }
        }
        if !holds(Rule::NumberBeforeReplies) {
            node.step(lane, *now, Stream::turn);
        }
        if at == self.serving {
            clients.run(node, lane, clients.count() < self.writes_max, rng);
        }
        if clients.are_idle() {
            node.lanes[lane].stream.note_idle(clients.count() as u64);
        }
        if holds(Rule::NumberBeforeReplies) {
            node.step(lane, *now, Stream::turn);
        }
    }

    fn send(&mut self, from: usize) {
        let outputs = std::mem::take(&mut self.nodes[from].outputs);
        for (to, batch) in outputs.sends {
            if self.rng.u32(..self.loss_odds) > 0 {
                self.links.entry((to.node.0 as usize, from)).or_default().push_back(batch);
            }
        }
        for report in outputs.reports {
            if let Report::Ask(change) = report {
                self.commit(change);
            }
        }
    }
}
