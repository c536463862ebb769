//! Simulates reads from replicas on three nodes with clocks of their own, in both layouts. Messages are delayed and lost.
//! In the second half of a run a primary is replaced, and neither it nor one of its replicas learns of that.

mod clients;
pub mod partial;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use fastrand::Rng;
use ringlane_base::{LaneId, Millis, Shard, Slot};
use ringlane_cluster_copies::fresh::{FreshnessTable, Source};
use ringlane_cluster_copies::stream::{Context, Stream};
use ringlane_cluster_core::interface::Report;
use ringlane_cluster_core::layout::{STREAM_LANE, STREAM_ROW};
use ringlane_cluster_core::rules::Rule;
use ringlane_cluster_core::{Entry, Layout, Member, NodeId, Row, RowChange, Step, Topology};

use crate::stream::node::{Node, empty_table};
use clients::Clients;

const NODES: usize = 3;
/// Even keys are in database 0.
const KEYS: [u8; 3] = [0, 2, 6];
/// The moves in each half of a run, and those within which the replicas must catch up.
const MOVES: usize = 4000;
const SETTLING_MOVES_MAX: usize = 200_000;

/// Runs a seed, without one of the rules if one is named. Returns the number of reads that replicas answered.
pub fn run(seed: u64, without: Option<Rule>) -> Result<usize, String> {
    crate::run_without(without, || World::new(seed).run())
}

struct World {
    rng: Rng,
    now: Millis,
    ahead_ms: [u64; NODES],
    table: Topology,
    nodes: Vec<Node>,
    freshness_tables: Vec<Arc<FreshnessTable>>,
    /// The batches in flight, by receiver and sender.
    links: BTreeMap<(Member, Member), VecDeque<Vec<u8>>>,
    /// The node to which messages are slow at present, if this is one.
    slow: usize,
    requests: Vec<RowChange>,
    /// Node 0 has lost its lease, and only node 1 reads the table.
    has_failed_over: bool,
}

impl World {
    fn new(seed: u64) -> Self {
        let (mut rng, mut table) =
            (Rng::with_seed(seed), empty_table(Layout::ALL[seed as usize % 2]));
        let new_node = |node| {
            let lanes = rng.u16(1..=2);
            let mut node = Node::join(&mut table, node, lanes, 1 << 20);
            let freshness = Arc::new(FreshnessTable::new(lanes.into()));
            for lane in &mut node.lanes {
                lane.replicas.use_freshness_table(Arc::clone(&freshness));
                lane.replicas.set_lease(true);
            }
            (node, freshness)
        };
        let (nodes, freshness_tables) = (0..NODES as u64).map(NodeId).map(new_node).unzip();
        let ahead_ms = [(); NODES].map(|()| rng.u64(..100_000));
        let (now, links, slow, requests, has_failed_over) = Default::default();
        Self {
            rng,
            now,
            ahead_ms,
            table,
            nodes,
            freshness_tables,
            links,
            slow,
            requests,
            has_failed_over,
        }
    }

    fn run(mut self) -> Result<usize, String> {
        let mut rows = BTreeSet::new();
        for key in 0..KEYS.len() {
            if rows.insert(self.source(0, key).row) {
                self.change(key, Step::Begin(self.member(key, key)));
                (1..NODES).for_each(|it| {
                    self.change(key, Step::Add(self.member((key + it) % NODES, key)));
                });
            }
        }
        let mut clients = Clients::new(&mut self.rng);
        self.settle()?;
        self.serve(&mut clients)?;
        // The promises do not cover writes that a failover loses.
        self.settle()?;
        self.has_failed_over = true;
        for lane in &mut self.nodes[0].lanes {
            lane.replicas.set_lease(false);
        }
        self.change(0, Step::Fence);
        self.change(0, Step::Promote(self.member(1, 0)));
        self.serve(&mut clients)?;
        Ok(clients.replica_reads())
    }

    fn serve(&mut self, clients: &mut Clients) -> Result<(), String> {
        (0..MOVES).try_for_each(|_| {
            self.advance();
            clients.step(self)
        })
    }

    fn settle(&mut self) -> Result<(), String> {
        for _ in 0..SETTLING_MOVES_MAX {
            self.advance();
            let is_settled = |key| {
                self.row(key).in_sync().count() == NODES
                    && (1..NODES).all(|it| self.read(it, key) == self.read(0, key))
            };
            if (0..KEYS.len()).all(is_settled) {
                return Ok(());
            }
        }
        Err("the replicas never catch up".into())
    }

    fn clock(&self, node: usize) -> Millis {
        self.now.plus(self.ahead_ms[node])
    }

    fn source(&self, node: usize, key: usize) -> Source {
        let row =
            if self.table.is_single() { STREAM_ROW } else { Shard::of(Slot::of(&[KEYS[key]])) };
        Source { lane: LaneId(self.nodes[node].lane_of(KEYS[key]) as u16), row }
    }

    fn member(&self, node: usize, key: usize) -> Member {
        let lane = if self.table.is_single() { STREAM_LANE } else { self.source(node, key).lane };
        Member { lane, ..self.nodes[node].member }
    }

    fn row(&self, key: usize) -> &Row {
        self.table.row(self.source(0, key).row).expect("the layout has it")
    }

    /// The node that runs commands on a key, if one does.
    fn primary(&self, key: usize) -> Option<usize> {
        let node = self.row(key).primary?.node.0 as usize;
        let Source { lane, row } = self.source(node, key);
        let lane = &self.nodes[node].lanes[lane.index()];
        (lane.stream.is_open() || lane.replicas.takes_writes(row)).then_some(node)
    }

    fn read(&mut self, node: usize, key: usize) -> Vec<usize> {
        self.nodes[node].writes_of(KEYS[key])
    }

    fn write(&mut self, node: usize, key: usize, write: usize) {
        self.nodes[node].append(KEYS[key], write);
        self.step(node, self.source(node, key).lane.index(), Stream::turn);
    }

    fn change(&mut self, key: usize, step: Step) {
        self.commit(RowChange {
            shard: self.source(0, key).row,
            version: self.row(key).version,
            step,
        });
    }

    fn commit(&mut self, change: RowChange) {
        if self.table.row(change.shard).is_none_or(|row| row.version != change.version) {
            return;
        }
        self.table.apply(&Entry::Rows(vec![change]));
        let table = self.table.clone();
        let readers = if self.has_failed_over { 1..2 } else { 0..NODES };
        for node in readers {
            for lane in 0..self.nodes[node].lanes.len() {
                self.step(node, lane, |stream, context| stream.read_table(&table, context));
            }
        }
    }

    /// Gives a random lane a turn, in which it reads some of its messages.
    fn advance(&mut self) {
        self.now = self.now.plus(u64::from(self.rng.u8(..4) == 0));
        if self.rng.u8(..) == 0 {
            self.slow = self.rng.usize(..2 * NODES);
        }
        let node = self.rng.usize(..NODES);
        let lanes = self.nodes[node].lanes.len();
        let lane = self.rng.usize(..lanes);
        for from in 0..lanes {
            while self.rng.u8(..8) > if node == self.slow { 6 } else { 0 }
                && let Some(message) = self.nodes[node].lanes[lane].inboxes[from].pop_front()
            {
                self.step(node, lane, |stream, context| stream.receive(message, context));
            }
        }
        let me = Member { lane: LaneId(lane as u16), ..self.nodes[node].member };
        let mut arrived = Vec::new();
        for ((_, from), link) in self.links.iter_mut().filter(|((to, _), _)| *to == me) {
            let count = if self.rng.bool() { self.rng.usize(..=link.len()) } else { 0 };
            arrived.extend(link.drain(..count).map(|batch| (*from, batch)));
        }
        for (from, batch) in arrived {
            self.step(node, lane, |stream, context| {
                stream.hear(from, &batch, context).expect("a lane wrote it");
            });
        }
        self.step(node, lane, Stream::turn);
        for change in std::mem::take(&mut self.requests) {
            self.commit(change);
        }
    }

    fn step(&mut self, node: usize, lane: usize, step: impl FnOnce(&mut Stream, &mut Context<'_>)) {
        let now = self.clock(node);
        self.nodes[node].step(lane, now, step);
        let me = Member { lane: LaneId(lane as u16), ..self.nodes[node].member };
        let outputs = std::mem::take(&mut self.nodes[node].outputs);
        for (to, batch) in outputs.sends {
            if self.rng.u8(..100) > 0 {
                self.links.entry((to, me)).or_default().push_back(batch);
            }
        }
        for report in outputs.reports {
            if let Report::Ask(change) = report {
                self.requests.push(change);
            }
        }
    }
}
