//! Models a node's data and its journal. A power failure keeps what was synced, and any prefix of the rest.

use std::collections::BTreeMap;
use std::ops::Range;
use std::rc::Rc;

use ringlane_cluster_core::durable::{ReplicaState, StateChange, found_for};
use ringlane_cluster_core::{Shard, Topology, Version};

pub const SHARDS: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Write {
    /// Counts all writes of a run.
    pub id: u64,
    pub shard: usize,
}

pub type Data = [Rc<Vec<Write>>; SHARDS];

/// The shards that a row covers.
pub fn shards_of(row: Shard, table: &Topology) -> Range<usize> {
    row.index()..row.index() + table.shards_per_row()
}

/// What a start would read from one prefix of a journal.
#[derive(Clone, Default)]
pub struct Image {
    pub states: BTreeMap<(Version, Shard), Option<ReplicaState>>,
    pub data: Data,
}

impl Image {
    pub fn record(&mut self, key: (Version, Shard), change: StateChange) {
        let state = self.states.entry(key).or_default();
        match change {
            StateChange::Advanced(number) => state.as_mut().expect("it was set").advance(number),
            StateChange::Set(new) => *state = Some(new),
            StateChange::Gone => *state = None,
        }
    }
}

#[derive(Default)]
pub struct Journal {
    pub is_unreadable: bool,
    synced: Image,
    unsynced: Vec<Image>,
}

impl Journal {
    pub fn synced(&self) -> &Image {
        &self.synced
    }

    /// The synced data, if a start would find a replica of this row in it.
    pub fn replica(&self, row: Shard, table: &Topology) -> Option<&Data> {
        found_for(table, &self.synced.states)
            .iter()
            .any(|it| it.0 == row)
            .then_some(&self.synced.data)
    }

    pub fn append(&mut self, image: &Image) {
        let last = self.unsynced.last().unwrap_or(&self.synced);
        if last.states != image.states || last.data != image.data {
            self.unsynced.push(image.clone());
        }
    }

    pub fn sync(&mut self) {
        if let Some(last) = self.unsynced.drain(..).next_back() {
            self.synced = last;
        }
    }

    pub fn lose_power(&mut self, rng: &mut fastrand::Rng) {
        self.unsynced.truncate(rng.usize(..=self.unsynced.len()));
        self.sync();
    }
}
