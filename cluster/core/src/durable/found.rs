//! Holds the replicas that a lane has loaded from the journal, until each is assigned to the lane or given up.

use std::collections::BTreeMap;

use ringlane_base::Millis;

use super::ReplicaState;
use crate::ids::{Member, Shard};
use crate::row::Row;
use crate::topology::Topology;

/// How long a found replica waits for an assignment once its shard has continued without it.
pub const UNASSIGNED_MS_MAX: u64 = 60_000;

#[derive(Clone, Debug)]
struct Found {
    state: ReplicaState,
    /// `None` while a recovery of the shard may depend on it.
    unneeded_since: Option<Millis>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct FoundReplicas(BTreeMap<Shard, Found>);

impl FoundReplicas {
    pub fn insert(&mut self, shard: Shard, state: ReplicaState) {
        self.0.insert(shard, Found { state, unneeded_since: None });
    }

    /// The state of a replica that is not partial.
    pub fn get_whole(&self, shard: Shard) -> Option<&ReplicaState> {
        self.0.get(&shard).map(|found| &found.state).filter(|state| !state.is_partial)
    }

    pub fn take(&mut self, shard: Shard) -> Option<ReplicaState> {
        self.0.remove(&shard).map(|found| found.state)
    }

    pub fn iter(&self) -> impl Iterator<Item = (Shard, &ReplicaState)> {
        self.0.iter().map(|(shard, found)| (*shard, &found.state))
    }

    /// Reads a changed row. Returns whether there is a found replica that can no longer be used.
    pub fn read_row(
        &mut self,
        shard: Shard,
        row: &Row,
        table: &Topology,
        me: Member,
        now: Millis,
    ) -> bool {
        let Some(found) = self.0.get_mut(&shard) else { return false };
        let is_needed = table.is_orphaned(row) || row.in_sync().any(|it| it.node == me.node);
        found.unneeded_since = (!is_needed).then(|| found.unneeded_since.unwrap_or(now));
        let is_sibling = |it: Member| it != me && Member { lane: me.lane, ..it } == me;
        !found.state.belongs_to(row) || row.assignments.iter().any(|it| is_sibling(it.member))
    }

    /// The shards whose replicas have waited for `UNASSIGNED_MS_MAX`.
    pub fn overdue(&self, now: Millis) -> impl Iterator<Item = Shard> {
        self.0.iter().filter_map(move |(shard, found)| {
            (now.since(found.unneeded_since?) >= UNASSIGNED_MS_MAX).then_some(*shard)
        })
    }
}
