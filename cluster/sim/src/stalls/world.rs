//! Advances three nodes by one millisecond at a time, over links with a limited bandwidth. Clients write new keys to the
//! first node whenever a server would let them.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use fastrand::Rng;
use ringlane_base::{Database, LaneId, Millis, Now, Shard, Slot};
use ringlane_cluster_copies::Group;
use ringlane_cluster_copies::stream::{Context, Stream};
use ringlane_cluster_core::interface::Report;
use ringlane_cluster_core::layout::{STREAM_LANE, STREAM_ROW};
use ringlane_cluster_core::replication::{GroupId, Replica};
use ringlane_cluster_core::{Entry, Layout, Member, NodeId, Row, RowChange, Step, Topology};
use ringlane_store::{Expiry, NewValue, Policy};

use crate::memory::{Limit, evict};
use crate::stream::node::{Lane, Node, empty_table};

pub const PRIMARY: usize = 0;
pub const REPLICAS: [usize; 2] = [1, 2];
pub const VALUE_BYTES: usize = 1000;

const NODES: usize = 3;
/// The hash tags that the writes use in turn.
const TAGS: [u8; 3] = *b"abc";
const SLICE_BYTES: usize = 16 << 10;
const SETTLING_MS_MAX: usize = 30_000;

/// The batches on their way from one node to another.
#[derive(Default)]
struct Link {
    /// Each with its arrival, sender and receiver.
    batches: VecDeque<(Millis, Member, Member, Vec<u8>)>,
    busy_until_us: u64,
}

pub struct World {
    pub rng: Rng,
    pub now: Millis,
    pub is_frozen: [bool; NODES],
    pub writes_per_ms: usize,
    pub link_bytes_per_ms: usize,
    pub latency_ms: u64,
    /// The replicas receive only at multiples of this time.
    pub delivery_ms: u64,
    /// The number of changes to the table.
    pub changes: usize,
    changes_read: [usize; NODES],
    table: Topology,
    nodes: Vec<Node>,
    limits: [Option<Limit>; NODES],
    log_bytes: usize,
    /// By receiver and sender.
    links: [[Link; NODES]; NODES],
    requests: Vec<RowChange>,
    write_times: Vec<Millis>,
    /// The writes before this one have reached a replica.
    replicated: usize,
    /// The writes before this one have reached both replicas.
    fully_replicated: usize,
    /// The last group of each row that may have been acknowledged as `quorum`, as locks and invalidations are.
    confirmed: BTreeMap<Shard, u64>,
}

impl World {
    /// A fully replicated cluster. Nodes with a memory limit have one lane.
    pub fn new(
        seed: u64,
        layout: Layout,
        log_bytes: usize,
        pool: Option<usize>,
    ) -> Result<Self, String> {
        let (mut rng, mut table) = (Rng::with_seed(seed), empty_table(layout));
        let new_node = |node| {
            let lanes = if pool.is_some() { 1 } else { rng.u16(1..=2) };
            let mut node = Node::join(&mut table, node, lanes, log_bytes / usize::from(lanes));
            for Lane { stream, replicas, .. } in &mut node.lanes {
                stream.set_slice_bytes(SLICE_BYTES);
                replicas.set_slice_bytes(SLICE_BYTES);
                replicas.wait_for_replicas();
            }
            node
        };
        let nodes = (0..NODES as u64).map(NodeId).map(new_node).collect();
        let mut world = Self {
            rng,
            now: Millis(0),
            is_frozen: [false; NODES],
            writes_per_ms: 0,
            link_bytes_per_ms: 100 * VALUE_BYTES,
            latency_ms: 0,
            delivery_ms: 1,
            changes: 0,
            changes_read: [0; NODES],
            table,
            nodes,
            limits: [(); NODES].map(|()| pool.map(|it| Limit::new(it, Policy::Adaptive))),
            log_bytes,
            links: Default::default(),
            requests: Vec::new(),
            write_times: Vec::new(),
            replicated: 0,
            fully_replicated: 0,
            confirmed: BTreeMap::new(),
        };
        for row in world.rows() {
            world.change(row, Step::Begin(world.member(PRIMARY, row)));
            for node in REPLICAS {
                world.change(row, Step::Add(world.member(node, row)));
            }
        }
        world.settle()?;
        Ok(world)
    }

    pub fn set_pool(&mut self, node: usize, pool: usize) {
        self.limits[node].as_mut().expect("the nodes have limits").pool = pool;
    }

    pub fn rows(&self) -> BTreeSet<Shard> {
        TAGS.into_iter().map(|tag| self.row_of(tag)).collect()
    }

    pub fn change(&mut self, shard: Shard, step: Step) {
        self.commit(RowChange { shard, version: self.row(shard).version, step });
    }

    pub fn written(&self) -> usize {
        self.write_times.len()
    }

    /// The longest time between a write that no replica has and the last one to its row. It follows `oldest_unreplicated`.
    pub fn lost_ms(&self) -> u64 {
        let of_row = |row| {
            let writes = (self.replicated..self.written())
                .filter(|it| self.row_of(TAGS[it % TAGS.len()]) == row);
            let first =
                writes.clone().find(|it| REPLICAS.into_iter().all(|node| !self.has(node, *it)))?;
            Some(self.write_times[writes.clone().next_back()?].since(self.write_times[first]))
        };
        self.rows().into_iter().filter_map(of_row).max().unwrap_or(0)
    }

    /// When the first write was made that no replica has.
    pub fn oldest_unreplicated(&mut self) -> Option<Millis> {
        while REPLICAS.into_iter().any(|node| self.has(node, self.replicated)) {
            self.replicated += 1;
        }
        self.write_times.get(self.replicated).copied()
    }

    /// Returns the time before which both replicas have all writes.
    pub fn fully_replicated_until(&mut self) -> Millis {
        while REPLICAS.into_iter().all(|node| self.has(node, self.fully_replicated)) {
            self.fully_replicated += 1;
        }
        self.write_times.get(self.fully_replicated).copied().unwrap_or(self.now)
    }

    /// How many of the first writes a node has.
    pub fn count_held(&self, node: usize, writes: usize) -> usize {
        (0..writes).filter(|write| self.has(node, *write)).count()
    }

    /// The field of that name in INFO.
    pub fn lag_ms(&self) -> u64 {
        self.nodes[PRIMARY].lanes.iter().map(|it| it.replicas.lag_ms(self.now)).max().unwrap_or(0)
    }

    pub fn check_backlog(&self) -> Result<(), String> {
        let bytes: usize =
            self.nodes[PRIMARY].lanes.iter().map(|it| it.replicas.backlog_bytes()).sum();
        if bytes > self.log_bytes + self.log_bytes / 8 {
            return Err(format!("stalled: the backlog has grown to {bytes} bytes"));
        }
        Ok(())
    }

    /// The replica that a failover would promote, with its last group.
    pub fn successor(&self, row: Shard) -> Option<(GroupId, Member)> {
        let others = self.row(row).in_sync().filter(|it| it.node.0 as usize != PRIMARY);
        others.filter_map(|it| Some((self.replica(it.node.0 as usize, row)?.last()?, it))).max()
    }

    pub fn check_successors(&self) -> Result<(), String> {
        for (row, confirmed) in &self.confirmed {
            if self.successor(*row).is_none_or(|(last, _)| last.number < *confirmed) {
                return Err(format!("lost: one more failure would lose {:?}", self.row(*row)));
            }
        }
        Ok(())
    }

    /// Stops the writes, and runs until all running nodes are in sync and equal.
    pub fn settle(&mut self) -> Result<(), String> {
        self.writes_per_ms = 0;
        for _ in 0..SETTLING_MS_MAX / 100 {
            self.run(100);
            let last = |node, row| self.replica(node, row).and_then(Replica::last);
            let is_settled = |row| {
                (0..NODES).filter(|node| !self.is_frozen[*node]).all(|node| {
                    self.row(row).in_sync().any(|it| it == self.member(node, row))
                        && last(node, row) == last(REPLICAS[0], row)
                })
            };
            if self.rows().into_iter().all(is_settled) {
                return Ok(());
            }
        }
        Err(format!("stalled: the replicas never catch up: {:?}", self.row(self.row_of(TAGS[0]))))
    }

    pub fn run(&mut self, ms: u64) {
        (0..ms).for_each(|_| self.tick());
    }

    pub fn tick(&mut self) {
        self.now = self.now.plus(1);
        for _ in 0..self.writes_per_ms {
            let row = self.row_of(TAGS[self.written() % TAGS.len()]);
            let waits =
                |it: &Lane| it.replicas.lagging_rows().has(row) || it.replicas.is_backed_up();
            if !self.nodes[PRIMARY].lanes.iter().any(waits) {
                self.write();
            }
        }
        let running: Vec<usize> = (0..NODES).filter(|node| !self.is_frozen[*node]).collect();
        for node in &running {
            self.turn(*node);
        }
        for row in self.rows() {
            let quorum = self.replica(PRIMARY, row).map_or(0, Replica::quorum);
            let confirmed = self.confirmed.entry(row).or_default();
            *confirmed = quorum.max(*confirmed);
        }
        // The nodes are the Raft voters too.
        if 2 * running.len() > NODES {
            for change in std::mem::take(&mut self.requests) {
                self.commit(change);
            }
        }
    }

    fn row_of(&self, tag: u8) -> Shard {
        if self.table.is_single() { STREAM_ROW } else { Shard::of(Slot::of(&[tag])) }
    }

    fn row(&self, row: Shard) -> &Row {
        self.table.row(row).expect("the layout has it")
    }

    fn member(&self, node: usize, row: Shard) -> Member {
        let tag = TAGS.into_iter().find(|tag| self.row_of(*tag) == row && !self.table.is_single());
        let lane = tag.map_or(STREAM_LANE, |tag| LaneId(self.nodes[node].lane_of(tag) as u16));
        Member { lane, ..self.nodes[node].member }
    }

    fn replica(&self, node: usize, row: Shard) -> Option<&Replica<Group>> {
        self.nodes[node].lanes[self.member(node, row).lane.index()].replicas.replica(row)
    }

    /// The lane of a write on a node, and its key.
    fn place(&self, node: usize, write: usize) -> (usize, String) {
        let tag = TAGS[write % TAGS.len()];
        (self.nodes[node].lane_of(tag), format!("{{{}}}{write}", char::from(tag)))
    }

    fn has(&self, node: usize, write: usize) -> bool {
        let (lane, name) = self.place(node, write);
        let store = &self.nodes[node].lanes[lane].store;
        store.exists(&store.key(Database(0), name.as_bytes()))
    }

    fn write(&mut self) {
        let (lane, name) = self.place(PRIMARY, self.written());
        let store = &mut self.nodes[PRIMARY].lanes[lane].store;
        let key = store.key(Database(0), name.as_bytes());
        if store.set(&key, NewValue::Text(&[b'v'; VALUE_BYTES]), Expiry::Never).is_ok() {
            self.write_times.push(self.now);
        }
    }

    fn commit(&mut self, change: RowChange) {
        self.changes += usize::from(self.table.apply(&Entry::Rows(vec![change])).is_empty());
    }

    fn turn(&mut self, node: usize) {
        let (now, lanes) = (self.now, self.nodes[node].lanes.len());
        if std::mem::replace(&mut self.changes_read[node], self.changes) != self.changes {
            let table = self.table.clone();
            for lane in 0..lanes {
                self.step(node, lane, |stream, context| stream.read_table(&table, context));
            }
        }
        let receives = node == PRIMARY || now.0.is_multiple_of(self.delivery_ms);
        for sender in (0..NODES).filter(|_| receives) {
            let batches = &mut self.links[node][sender].batches;
            let arrived: Vec<_> =
                batches.drain(..batches.partition_point(|it| it.0 <= now)).collect();
            for (_, from, to, batch) in arrived {
                self.step(node, to.lane.index(), |stream, context| {
                    stream.hear(from, &batch, context).expect("a lane wrote it");
                });
            }
        }
        let mut limit = self.limits[node].take();
        for lane in (0..lanes).rev() {
            for from in 0..lanes {
                for message in std::mem::take(&mut self.nodes[node].lanes[lane].inboxes[from]) {
                    self.step(node, lane, |stream, context| stream.receive(message, context));
                }
            }
            self.step(node, lane, |stream, context| {
                context.store.begin_turn(Now::both(now));
                evict(context.pacer, context.replicas, context.store);
                stream.turn(context);
                if let Some(limit) = &mut limit {
                    limit.apply(context.pacer, context.replicas, context.store, now);
                    stream.exchange_demands(context);
                }
            });
        }
        self.limits[node] = limit;
    }

    fn step(&mut self, node: usize, lane: usize, step: impl FnOnce(&mut Stream, &mut Context<'_>)) {
        self.nodes[node].step(lane, self.now, step);
        let me = Member { lane: LaneId(lane as u16), ..self.nodes[node].member };
        let outputs = std::mem::take(&mut self.nodes[node].outputs);
        for (to, batch) in outputs.sends {
            let link = &mut self.links[to.node.0 as usize][node];
            let takes_us = (1000 * batch.len() / self.link_bytes_per_ms) as u64;
            link.busy_until_us = link.busy_until_us.max(1000 * self.now.0) + takes_us;
            link.batches.push_back((
                Millis(link.busy_until_us / 1000 + self.latency_ms),
                me,
                to,
                batch,
            ));
        }
        for report in outputs.reports {
            if let Report::Ask(change) = report {
                self.requests.push(change);
            }
        }
    }
}
