//! Connects a lane's replicas to the node's journal, and reports what the lane can contribute to a recovery.

use std::collections::BTreeMap;

use ringlane_base::{Millis, ShardSet};

use super::{Lane, LaneOutputs, SHARDS_PER_TURN_MAX};
use crate::durable::{
    Changes, Checkpoint, Durability, FoundReplicas, Holding, Inventory, ReplicaState, StateChange,
};
use crate::ids::{Shard, Version};
use crate::interface::Report;
use crate::layout::STREAM_LANE;
use crate::replication::{History, Output, Payload, Replica};
use crate::row::Row;
use crate::rules::{Rule, holds};
use crate::topology::Topology;

/// How often an unchanged inventory is reported again, and primaries check for lost reports about disks.
const REPEAT_MS: u64 = 1000;

#[derive(Clone, Debug)]
pub(super) struct Journaling {
    durability: Durability,
    changes: Changes,
    found: FoundReplicas,
    has_found: bool,
    /// The orphaned rows with their versions.
    orphaned: BTreeMap<Shard, Version>,
    /// The replicas whose sync something waits for.
    urgent: ShardSet,
    /// `None` if the inventory has changed since it was reported.
    reported_at: Option<Millis>,
}

impl Journaling {
    pub fn new() -> Self {
        let (durability, found, has_found, orphaned, urgent, reported_at) = Default::default();
        Self {
            durability,
            changes: Changes::new(),
            found,
            has_found,
            orphaned,
            urgent,
            reported_at,
        }
    }

    /// The state with which the lane begins another layout.
    pub fn successor(&self) -> Self {
        Self { durability: self.durability, changes: self.changes.successor(), ..Self::new() }
    }

    #[inline]
    pub fn note_change(&mut self, shard: Shard) {
        self.changes.note_change(shard);
    }

    /// Notes that the shard's data is being deleted.
    pub fn note_removal(&mut self, shard: Shard) {
        self.changes.note_replacement(shard);
    }

    pub fn take_found(&mut self, shard: Shard) -> Option<ReplicaState> {
        self.found.take(shard).inspect(|_| self.reported_at = None)
    }
}

impl<P: Payload> Lane<P> {
    /// Takes the replicas that were loaded from a synced journal. It must be called before the first table.
    pub fn set_found(&mut self, found: Vec<(Shard, ReplicaState)>) {
        for (shard, state) in found {
            self.journal.found.insert(shard, state);
            self.journal.note_change(shard);
            self.journal.has_found = true;
        }
    }

    /// The durability may be `Memory` only while there is no journal that a later start would load.
    pub fn set_durability(&mut self, durability: Durability) {
        let journal = &mut self.journal;
        if std::mem::replace(&mut journal.durability, durability) == durability {
            return;
        }
        if durability == Durability::Memory {
            (journal.changes, journal.urgent) = (journal.changes.successor(), ShardSet::default());
        }
        journal.reported_at = None;
        self.pass_durability();
    }

    /// The durability that replicas report. Protocol 2 cannot express any.
    pub(super) fn durability(&self) -> Durability {
        if self.may_append { self.journal.durability } else { Durability::Memory }
    }

    pub(super) fn pass_durability(&mut self) {
        let durability = self.durability();
        self.journal.changes.note_all();
        for (shard, replica) in self.replicas.iter_mut() {
            replica.set_durability(durability);
            self.touched.insert(shard);
        }
    }

    /// Passes on how the states of the replicas have changed since the last call, or with `all` every state in full.
    /// All outputs so far must have been applied to the store.
    pub fn take_state_changes(&mut self, all: bool, mut take: impl FnMut(Shard, StateChange)) {
        let Journaling { changes, found, urgent, .. } = &mut self.journal;
        if all {
            changes.note_all();
        }
        for shard in changes.changed().iter() {
            if self.replicas.get_mut(shard).is_some_and(Replica::take_replacement) {
                changes.note_replacement(shard);
            }
            let (replica, found) = (self.replicas.get(shard), found.get_whole(shard));
            if replica.is_some_and(Replica::wants_sync) {
                urgent.insert(shard);
            } else {
                urgent.remove(shard);
            }
            let history = replica.and_then(Replica::sound_history).or(found.map(|it| &it.history));
            let state = || replica.map_or_else(|| found.cloned(), Replica::state);
            if let Some(change) = changes.record(shard, history.map(History::last), all, state) {
                take(shard, change);
            }
        }
    }

    /// The state of a complete or found replica.
    pub fn state_of(&self, shard: Shard) -> Option<ReplicaState> {
        let found = || self.journal.found.get_whole(shard).cloned();
        self.replicas.get(shard).map_or_else(found, Replica::state)
    }

    /// What `take_state_changes` has passed on since the last checkpoint, for `LaneInput::Synced`.
    pub fn checkpoint(&mut self) -> Option<Checkpoint> {
        self.journal.changes.checkpoint(self.me)
    }

    /// Whether a join, a change of the layout or a recovery waits for what `take_state_changes` has passed on.
    pub fn wants_sync(&self) -> bool {
        !self.journal.urgent.is_empty()
    }

    pub(super) fn take_synced(&mut self, checkpoint: Checkpoint) {
        let Journaling { changes, urgent, orphaned, reported_at, .. } = &mut self.journal;
        for (shard, number) in changes.synced(checkpoint, self.me) {
            let Some(replica) = self.replicas.get_mut(shard) else { continue };
            replica.note_synced(number);
            self.touched.insert(shard);
            if !replica.wants_sync() {
                urgent.remove(shard);
            }
            reported_at.take_if(|_| orphaned.contains_key(&shard));
        }
    }

    /// Follows a changed row, before its replica reads it. `is_first` says that it is new to this lane.
    pub(super) fn read_for_recovery(
        &mut self,
        shard: Shard,
        row: &Row,
        table: &Topology,
        is_first: bool,
        now: Millis,
        out: &mut LaneOutputs<P>,
    ) {
        let (me, journal) = (self.me, &mut self.journal);
        let version = table.is_orphaned(row).then_some(row.version);
        if journal.orphaned.remove(&shard) != version {
            journal.reported_at = None;
        }
        journal.orphaned.extend(version.map(|version| (shard, version)));
        // Without a record, a later start would take the shard for inherited from the previous layout.
        if is_first
            && me.lane == STREAM_LANE
            && table.layout().was_in_sync_at_change(me.identity())
            && row.assignments.iter().all(|it| it.member.identity() != me.identity())
        {
            journal.note_removal(shard);
        }
        if journal.found.read_row(shard, row, table, me, now) {
            self.give_up_found(shard, out);
        }
    }

    fn give_up_found(&mut self, shard: Shard, out: &mut LaneOutputs<P>) {
        self.journal.take_found(shard);
        self.journal.note_removal(shard);
        out.shards.push((shard, Output::Forget));
    }

    pub(super) fn has_new_inventory(&self) -> bool {
        self.may_append && self.journal.reported_at.is_none()
    }

    /// Gives up overdue found replicas and reports the inventory, if that is due.
    pub(super) fn report_inventory(&mut self, now: Millis, out: &mut LaneOutputs<P>) {
        let is_recent = |at: Millis| now >= at && now.since(at) < REPEAT_MS;
        if !self.may_append || self.journal.reported_at.is_some_and(is_recent) {
            return;
        }
        for shard in self.journal.found.overdue(now).take(SHARDS_PER_TURN_MAX).collect::<Vec<_>>() {
            self.give_up_found(shard, out);
        }
        self.journal.reported_at = Some(now);
        self.touched.append(&mut self.awaits_disks);
        let report = Report::Inventory { member: self.me, inventory: Box::new(self.inventory()) };
        out.shards.push((Shard::FIRST, Output::Report(report)));
    }

    fn inventory(&self) -> Inventory {
        let (journal, lane) = (&self.journal, self.me.lane);
        let found = journal.found.iter().map(|(shard, state)| {
            let history = journal.orphaned.contains_key(&shard).then(|| state.history.clone());
            (shard, Holding { lane, history })
        });
        let mut inventory = Inventory {
            has_journal: journal.has_found || journal.durability != Durability::Memory,
            answered: journal.orphaned.clone(),
            holdings: found.collect(),
        };
        for shard in journal.orphaned.keys() {
            let Some(replica) = self.replicas.get(*shard).filter(|it| it.may_revive()) else {
                continue;
            };
            // A revived replica is the only one in sync, so its journal must not fall back behind the others.
            if replica.is_saved() || !holds(Rule::SyncBeforeTelling) {
                inventory
                    .holdings
                    .insert(*shard, Holding { lane, history: replica.history().cloned() });
            } else {
                inventory.answered.remove(shard);
            }
        }
        inventory
    }
}
