//! Describes the replicas that a node has beyond what the shard table shows. Each lane reports its own inventory, and
//! the control plane merges them for the Raft leader.

use std::collections::BTreeMap;

use ringlane_base::LaneId;

use crate::ids::{SHARD_COUNT, Shard, Version};
use crate::replication::History;
use crate::wire::{Malformed, Reader, Wire, fields, write_short_length};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Inventory {
    /// The node writes a journal, or has found replicas in one.
    pub has_journal: bool,
    /// The orphaned rows, with their versions, for which `holdings` is the final answer.
    pub answered: BTreeMap<Shard, Version>,
    /// The found replicas without an assignment, and all complete replicas of the answered rows.
    pub holdings: BTreeMap<Shard, Holding>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holding {
    pub lane: LaneId,
    /// Only the replicas of answered rows have it.
    pub history: Option<History>,
}

fields! { Holding { lane, history } }

impl Wire<'_> for Inventory {
    fn write(&self, out: &mut Vec<u8>) {
        self.has_journal.write(out);
        write_map(&self.answered, out);
        write_map(&self.holdings, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let has_journal = Wire::read(from)?;
        let answered: Vec<(Shard, Version)> = from.list(SHARD_COUNT)?;
        let holdings: Vec<(Shard, Holding)> = from.list(SHARD_COUNT)?;
        let (answered, holdings) = (answered.into_iter().collect(), holdings.into_iter().collect());
        Ok(Self { has_journal, answered, holdings })
    }
}

fn write_map<'a>(map: &BTreeMap<Shard, impl Wire<'a>>, out: &mut Vec<u8>) {
    write_short_length(map.len(), out);
    for (shard, value) in map {
        shard.write(out);
        value.write(out);
    }
}

/// The latest inventory of each lane of this node.
#[derive(Clone, Debug, Default)]
pub(crate) struct LaneInventories {
    lanes: BTreeMap<LaneId, Inventory>,
    has_changed: bool,
}

impl LaneInventories {
    pub fn note(&mut self, lane: LaneId, inventory: Inventory) {
        self.has_changed |= self.lanes.get(&lane) != Some(&inventory);
        self.lanes.insert(lane, inventory);
    }

    pub fn has_journal(&self) -> bool {
        self.lanes.values().any(|it| it.has_journal)
    }

    /// Whether an inventory has changed since the last merge.
    pub fn has_changed(&self) -> bool {
        self.has_changed
    }

    /// The inventory of the first lanes together, once all of them have reported.
    pub fn merge(&mut self, lanes: u16) -> Option<Inventory> {
        self.has_changed = false;
        let mut all = self.lanes.get(&LaneId(0))?.clone();
        for lane in 1..lanes {
            let next = self.lanes.get(&LaneId(lane))?;
            all.has_journal |= next.has_journal;
            all.answered.retain(|shard, version| next.answered.get(shard) == Some(version));
            all.holdings.extend(next.holdings.clone());
        }
        Some(all)
    }
}
