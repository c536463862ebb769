//! Remembers which state of each replica a lane has given to the journal, so that only differences are recorded and a
//! completed sync is credited to the right data.

use ringlane_base::{ShardMap, ShardSet};

use super::ReplicaState;
use crate::ids::{Member, Shard};
use crate::replication::GroupId;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StateChange {
    /// The replica has the groups of its last epoch up to this number.
    Advanced(u64),
    Set(ReplicaState),
    /// The shard's data is no longer a complete replica.
    Gone,
}

/// The positions of a lane's replicas at one point of the journal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    member: Member,
    records: Vec<(Shard, Record)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Record {
    /// Changes whenever the data is replaced rather than continued.
    serial: u64,
    last: GroupId,
}

#[derive(Clone, Debug)]
pub(crate) struct Changes {
    records: ShardMap<Record>,
    last_serial: u64,
    /// The shards whose state may differ from their record.
    changed: ShardSet,
    /// Those of them whose data was deleted or replaced.
    replaced: ShardSet,
    since_checkpoint: ShardSet,
}

impl Changes {
    pub fn new() -> Self {
        let (last_serial, changed, replaced, since_checkpoint) = Default::default();
        Self { records: ShardMap::default(), last_serial, changed, replaced, since_checkpoint }
    }

    /// An instance without records, for which the checkpoints of this one are void.
    pub fn successor(&self) -> Self {
        Self { last_serial: self.last_serial, ..Self::new() }
    }

    #[inline]
    pub fn note_change(&mut self, shard: Shard) {
        self.changed.insert(shard);
    }

    pub fn note_all(&mut self) {
        self.changed = ShardSet::ALL;
    }

    pub fn note_replacement(&mut self, shard: Shard) {
        self.changed.insert(shard);
        self.replaced.insert(shard);
        self.records.remove(shard);
    }

    /// The shards for which `record` has to be called.
    pub fn changed(&self) -> ShardSet {
        self.changed
    }

    /// Returns what the journal lacks about a shard. `last` is the last group of its replica, if that is complete.
    pub fn record(
        &mut self,
        shard: Shard,
        last: Option<GroupId>,
        in_full: bool,
        state: impl FnOnce() -> Option<ReplicaState>,
    ) -> Option<StateChange> {
        let is_replaced = self.replaced.has(shard);
        self.replaced.remove(shard);
        self.changed.remove(shard);
        let Some(last) = last else {
            return (self.records.remove(shard).is_some() || is_replaced)
                .then_some(StateChange::Gone);
        };
        let before = self.records.get(shard).map(|it| it.last).filter(|_| !in_full);
        if before == Some(last) {
            return None;
        }
        let record = self.records.get_or_insert_with(shard, || {
            self.last_serial += 1;
            Record { serial: self.last_serial, last }
        });
        record.last = last;
        self.since_checkpoint.insert(shard);
        if before.is_some_and(|it| it.epoch == last.epoch && it.number > 0) {
            return Some(StateChange::Advanced(last.number));
        }
        state().map(StateChange::Set)
    }

    pub fn checkpoint(&mut self, member: Member) -> Option<Checkpoint> {
        let shards = std::mem::take(&mut self.since_checkpoint).iter();
        let records: Vec<_> = shards.filter_map(|it| Some((it, *self.records.get(it)?))).collect();
        (!records.is_empty()).then_some(Checkpoint { member, records })
    }

    /// The group numbers of a checkpoint that refer to data that the member still has.
    pub fn synced(&self, checkpoint: Checkpoint, me: Member) -> impl Iterator<Item = (Shard, u64)> {
        let Checkpoint { member, records } = checkpoint;
        records.into_iter().filter_map(move |(shard, Record { serial, last })| {
            (member == me && self.records.get(shard)?.serial == serial)
                .then_some((shard, last.number))
        })
    }
}
