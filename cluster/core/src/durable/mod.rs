//! Lets the data of a cluster outlive its processes. A node's journal holds each complete replica with its state, and
//! what a start reads from it is a *found replica*. `docs/decisions/cluster-recovery.md` explains the rules.
//!
//! | file | owns |
//! |---|---|
//! | `mod.rs` | what a journal records about a replica, and which records count after a start |
//! | `changes.rs` | which states a lane has given to the journal |
//! | `found.rs` | the found replicas that a lane holds without an assignment |
//! | `inventory.rs` | what a node tells the Raft leader about them |
//! | `recovery.rs` | the Raft leader's choice of the replica with which a shard continues |

mod changes;
mod found;
mod inventory;
mod recovery;

pub(crate) use changes::Changes;
pub use changes::{Checkpoint, StateChange};
pub(crate) use found::FoundReplicas;
pub use found::UNASSIGNED_MS_MAX;
pub(crate) use inventory::LaneInventories;
pub use inventory::{Holding, Inventory};
pub(crate) use recovery::Verdict;
pub use recovery::{LOADING_MS_MAX, Recovery};

use std::collections::BTreeMap;

use crate::identity::Identity;
use crate::ids::{Shard, Version};
use crate::layout::STREAM_ROW;
use crate::replication::History;
use crate::row::Row;
use crate::rules::{Rule, holds};
use crate::topology::Topology;
use crate::wire::{Malformed, Reader, Wire, choices};

/// What a node does with the writes that it acknowledges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Durability {
    /// It has no journal that a later start would load.
    #[default]
    Memory,
    /// It syncs its journal from time to time.
    Eventual,
    /// Its acknowledgements count only as far as its journal is synced.
    Always,
}

choices! { Durability { 0 Memory 1 Eventual 2 Always } }

/// Identifies the data of a complete replica. Journals store its encoding, which must therefore stay readable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaState {
    /// The start of the node that held the replica.
    pub(crate) holder: Identity,
    /// See `Row::born`.
    pub(crate) born: Version,
    pub(crate) history: History,
    /// The load has left keys out, so the data no longer equals that of any other replica. No journal gets such a state.
    pub(crate) is_partial: bool,
}

impl Wire<'_> for ReplicaState {
    fn write(&self, out: &mut Vec<u8>) {
        debug_assert!(!self.is_partial, "a later start would take the replica for complete");
        self.holder.write(out);
        self.born.write(out);
        self.history.write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (holder, born, history) = (Wire::read(from)?, Wire::read(from)?, Wire::read(from)?);
        Ok(Self { holder, born, history, is_partial: false })
    }
}

impl ReplicaState {
    /// Notes that keys which may be evicted were left out. The shard can still continue with this replica, but then all
    /// others get a full sync, and otherwise this one does. The journal from which it was loaded must have been set aside.
    pub fn mark_partial(&mut self) {
        self.is_partial = true;
    }

    /// Applies `StateChange::Advanced`. A number that cannot follow the last group is ignored.
    pub fn advance(&mut self, number: u64) {
        self.history.advance(number);
    }

    /// Whether the shard has not begun empty since this replica was made.
    pub(crate) fn belongs_to(&self, row: &Row) -> bool {
        self.born == row.born || !holds(Rule::FoundOfSameBirth)
    }
}

/// The states of the replicas that a donor has loaded from a standalone server's files, once the shards of a new
/// cluster have begun on it.
pub fn donated_by(holder: Identity, table: &Topology) -> Vec<(Shard, ReplicaState)> {
    let state = |row: &Row| ReplicaState {
        holder,
        born: row.born,
        history: History::default(),
        is_partial: false,
    };
    table.rows().map(|(shard, row)| (shard, state(row))).collect()
}

/// How far a node has come with its journal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Loading {
    /// It has loaded its journal, or goes on without one.
    #[default]
    Done,
    InProgress,
    /// The journal is unreadable or too new, and stays in place while `may_need_journal` holds.
    Failed,
}

/// Whether a recovery may depend on the journal that this start of a node has found. A table that does not record the start
/// may be outdated.
pub fn may_need_journal(table: &Topology, Identity { node, start }: Identity) -> bool {
    let is_current = table.node(node).is_some_and(|facts| facts.start >= start);
    let is_in_sync = table.rows().any(|(_, row)| row.in_sync().any(|it| it.node == node));
    (!is_current || is_in_sync) && holds(Rule::KeepUnloadable)
}

/// Whether a journal has a replica of a shard that has since begun empty. `states` are as for `found_for`.
pub fn has_other_birth(
    table: &Topology,
    states: &BTreeMap<(Version, Shard), Option<ReplicaState>>,
) -> bool {
    table.rows().any(|(shard, row)| {
        let state = states.get(&(table.layout().since(), shard)).and_then(Option::as_ref);
        state.is_some_and(|it| !it.belongs_to(row))
    })
}

/// Selects the journaled states that count for the rows of a table, which must have the current start of the node.
/// `states` has the last record of each row under each `LayoutState::since`, with `None` for `StateChange::Gone`.
pub fn found_for(
    table: &Topology,
    states: &BTreeMap<(Version, Shard), Option<ReplicaState>>,
) -> Vec<(Shard, ReplicaState)> {
    let (layout, since) = (table.layout(), table.layout().since());
    // The members that a change of the layout kept had synced the final data of all old rows.
    let in_sync_holder = |shard| {
        let holder = states.get(&(layout.previous_since(), shard))?.as_ref()?.holder;
        (layout.was_in_sync_at_change(holder) || !holds(Rule::OnlyInSyncNodesInherit))
            .then_some(holder)
    };
    let old_rows = if table.is_single() { layout.shards() } else { 1 };
    let has_all = layout.previous_since() != since
        && Shard::all().take(old_rows).all(|shard| in_sync_holder(shard).is_some());
    let inherited = in_sync_holder(STREAM_ROW).filter(|_| has_all).map(|holder| ReplicaState {
        holder,
        born: since,
        history: History::default(),
        is_partial: false,
    });
    let found = |(shard, row): (Shard, &Row)| {
        let state = states.get(&(since, shard)).unwrap_or(&inherited).as_ref()?;
        // Only a takeover from an outdated table can leave a replica with a later epoch than its row.
        let counts = state.belongs_to(row) && state.history.last().epoch <= row.epoch;
        (counts && table.speaks(3)).then(|| (shard, state.clone()))
    };
    table.rows().filter_map(found).collect()
}
