//! Simulates the lanes of one node, each with the server's own store, replicas and stream.

use std::collections::VecDeque;
use std::sync::Arc;

use ringlane_base::owners::lane_in_runs;
use ringlane_base::{Database, HashSeed, LaneId, Millis, SLOT_COUNT, Shard, Slot};
use ringlane_cluster_copies::stream::{Context, Counter, Stream, StreamMessage};
use ringlane_cluster_copies::{Outputs, Replicas};
use ringlane_cluster_core::layout::{LayoutChange, LayoutStep, STREAM_LANE, STREAM_ROW};
use ringlane_cluster_core::replication::GroupId;
use ringlane_cluster_core::settings::{PROTOCOL_NEWEST, SettingsChange};
use ringlane_cluster_core::topology::Address;
use ringlane_cluster_core::{Entry, Layout, Member, NodeFacts, NodeId, Standing, Start, Topology};
use ringlane_store::{Expiry, NewValue, Options, Pacer, Store, Value};

pub struct Node {
    /// Its first lane.
    pub member: Member,
    pub lanes: Vec<Lane>,
    pub outputs: Outputs,
    checked: Option<GroupId>,
}

pub struct Lane {
    pub store: Store,
    pub stream: Stream,
    pub replicas: Replicas,
    pacer: Pacer,
    /// The messages from each lane.
    pub inboxes: Vec<VecDeque<StreamMessage>>,
}

/// A table of the newest protocol that has no nodes yet.
pub fn empty_table(layout: Layout) -> Topology {
    let mut table = Topology::default();
    table.apply(&Entry::Settings(SettingsChange::Upgrade {
        protocol: PROTOCOL_NEWEST,
        hash_seed: 7,
    }));
    if layout != table.layout().current() {
        table
            .apply(&Entry::Layout(LayoutChange { version: 0, step: LayoutStep::Announce(layout) }));
    }
    table
}

impl Node {
    /// Creates a node and adds it to the table.
    pub fn join(table: &mut Topology, node: NodeId, lanes: u16, log_bytes: usize) -> Self {
        let (start, address) = (Start(1), Address::default());
        let facts = NodeFacts { start, lanes, weight: 1, standing: Standing::Serves, address };
        table.apply(&Entry::Node { node, facts });
        let member = Member { node, start, lane: STREAM_LANE };
        let counter = Arc::<Counter>::default();
        let new_lane = |lane| {
            let slots = 0..SLOT_COUNT as u16;
            let mut store =
                Store::new(Options { hash_seed: HashSeed(7), random_seed: 7, databases: 2, slots });
            let replicas = Replicas::new(Member { lane, ..member }, log_bytes, &mut store);
            let mut stream = Stream::new(lane, lanes, Arc::clone(&counter));
            stream.set_slice_bytes(16);
            let inboxes = (0..lanes).map(|_| VecDeque::new()).collect();
            Lane { store, stream, replicas, pacer: Pacer::default(), inboxes }
        };
        Self {
            member,
            lanes: (0..lanes).map(LaneId).map(new_lane).collect(),
            outputs: Outputs::default(),
            checked: None,
        }
    }

    /// Runs a step of a lane's stream, and posts its messages to the other lanes.
    pub fn step(
        &mut self,
        lane: usize,
        now: Millis,
        step: impl FnOnce(&mut Stream, &mut Context<'_>),
    ) {
        let Lane { store, stream, replicas, pacer, .. } = &mut self.lanes[lane];
        step(stream, &mut Context { store, pacer, replicas, outputs: &mut self.outputs, now });
        for (to, message) in stream.take_messages().collect::<Vec<_>>() {
            self.lanes[to.index()].inboxes[lane].push_back(message);
        }
    }

    /// The last group of the node's data, if that is complete.
    pub fn last(&self) -> Option<GroupId> {
        self.lanes[0].replicas.replica(STREAM_ROW)?.last()
    }

    /// Returns true once for each new last group that all lanes have applied.
    pub fn has_applied_more(&mut self) -> bool {
        let is_applied = self.lanes.iter().flat_map(|lane| &lane.inboxes).all(VecDeque::is_empty)
            && !self.lanes.iter().any(|lane| lane.stream.is_applying());
        is_applied && self.last().is_some_and(|last| self.checked.replace(last) != Some(last))
    }

    pub fn lane_of(&self, key: u8) -> usize {
        lane_in_runs(Shard::of(Slot::of(&[key])), self.lanes.len() as u16).index()
    }

    /// The writes that a key has received, in order. Odd keys are in the second database.
    pub fn writes_of(&mut self, key: u8) -> Vec<usize> {
        let lane = self.lane_of(key);
        let store = &mut self.lanes[lane].store;
        let name = [key];
        let Some(Value::Text(text)) = store.get(&store.key(Database(key % 2), &name)) else {
            return Vec::new();
        };
        String::from_utf8_lossy(text).split(' ').filter_map(|it| it.parse().ok()).collect()
    }

    pub fn append(&mut self, key: u8, write: usize) {
        let writes = self.writes_of(key).into_iter().chain([write]);
        let text = writes.map(|it| it.to_string() + " ").collect::<String>();
        let lane = self.lane_of(key);
        let store = &mut self.lanes[lane].store;
        let name = [key];
        let key = store.key(Database(key % 2), &name);
        store.set(&key, NewValue::Text(text.as_bytes()), Expiry::Never).expect("no limit is set");
    }
}
