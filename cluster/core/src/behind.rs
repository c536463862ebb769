//! Records in the shard table which in-sync replicas are far behind their primaries, and which shards have gone back in
//! time because such a replica was promoted. Only a primary knows the former, and it is dead when that matters.

use std::collections::BTreeMap;

use ringlane_base::ShardSet;

use crate::ids::NodeId;
use crate::topology::NODES_MAX;
use crate::wire::{Malformed, Reader, Wire, fields, write_list};

/// A replica is behind if it lacks a write of this age. The table then has that before the write is a second old.
pub const BEHIND_MS_MIN: u64 = 500;

/// For each node, the shards in which its replica is behind. No set is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Behind(BTreeMap<NodeId, ShardSet>);

impl Behind {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (NodeId, ShardSet)> {
        self.0.iter().map(|(node, shards)| (*node, *shards))
    }

    /// The part that concerns these shards.
    #[must_use]
    pub fn within(&self, shards: ShardSet) -> Self {
        self.iter().map(|(node, its)| (node, its & shards)).collect()
    }
}

impl Extend<(NodeId, ShardSet)> for Behind {
    fn extend<I: IntoIterator<Item = (NodeId, ShardSet)>>(&mut self, replicas: I) {
        for (node, mut shards) in replicas.into_iter().filter(|(_, it)| !it.is_empty()) {
            self.0.entry(node).or_default().append(&mut shards);
        }
    }
}

impl FromIterator<(NodeId, ShardSet)> for Behind {
    fn from_iter<I: IntoIterator<Item = (NodeId, ShardSet)>>(replicas: I) -> Self {
        let mut behind = Self::default();
        behind.extend(replicas);
        behind
    }
}

impl Wire<'_> for Behind {
    fn write(&self, out: &mut Vec<u8>) {
        write_list(&self.iter().collect::<Vec<_>>(), out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let list: Vec<(NodeId, ShardSet)> = from.list(NODES_MAX)?;
        let behind: Self = list.iter().copied().collect();
        behind.iter().eq(list).then_some(behind).ok_or(Malformed::Meaningless)
    }
}

/// The table's part. It is kept from protocol 6 on, and its shards stand for rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Reversions {
    behind: Behind,
    /// These are shards, also in the layout `single`.
    reverted: ShardSet,
}

fields! { Reversions { behind, reverted } }

impl Reversions {
    pub fn behind(&self) -> &Behind {
        &self.behind
    }

    pub fn reverted(&self) -> &ShardSet {
        &self.reverted
    }

    /// Replaces what is known about these rows.
    pub fn replace(&mut self, rows: ShardSet, behind: &Behind) {
        self.behind = self.behind.within(ShardSet::ALL - rows);
        self.behind.extend(behind.within(rows).iter());
    }

    /// Notes that a row has a new primary, which stands for these shards. `promoted` names it after a failover.
    pub fn note_primary(&mut self, row: ShardSet, promoted: Option<NodeId>, shards: ShardSet) {
        if self.behind.within(row).iter().any(|(node, _)| Some(node) == promoted) {
            self.reverted = self.reverted | shards;
        }
        self.replace(row, &Behind::default());
    }

    pub fn clear_reverted(&mut self) {
        self.reverted = ShardSet::default();
    }
}
