//! Collects the journal records of one lane's replicas. Each item ends with the states that its changes have led to.

use ringlane_base::wire::{Wire, bytes_of};
use ringlane_base::{Millis, Shard, ShardSet};
use ringlane_cluster_core::durable::StateChange;
use ringlane_cluster_core::layout::STREAM_ROW;
use ringlane_cluster_core::replication::Output;
use ringlane_journal::Record;
use ringlane_store::{GROUP_HEAD_BYTES, Store};

use crate::{Group, Replicas};

/// Does nothing unless it is switched on.
#[derive(Default)]
pub(crate) struct Records {
    is_on: bool,
    bytes: Vec<u8>,
    /// The shards that the records concern, and those that they empty.
    shards: ShardSet,
    emptied: ShardSet,
    /// The shards whose states are withheld until their shadow replicas have moved into the store.
    moving: ShardSet,
}

impl Records {
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    pub fn withholds_states(&self) -> bool {
        !self.moving.is_empty()
    }

    /// Records a group of a shard or, without one, of the stream.
    #[inline]
    pub fn group(&mut self, shard: Option<Shard>, group: &[u8], made_at: Millis) {
        if self.is_on {
            self.write_group(shard, group, made_at);
        }
    }

    fn write_group(&mut self, shard: Option<Shard>, group: &[u8], made_at: Millis) {
        let Some(([_, clock @ ..], effects)) = group.split_first_chunk::<GROUP_HEAD_BYTES>() else {
            return;
        };
        let ahead_ms = made_at.0.wrapping_sub(u64::from_le_bytes(*clock)) as i64;
        self.shards.extend(shard);
        match shard {
            Some(shard) => Record::Group { shard, ahead_ms, effects }.write(&mut self.bytes),
            None => Record::Changes { lane: None, ahead_ms, effects }.write(&mut self.bytes),
        }
    }

    /// Records what an output does to a shard or, without one, to the whole node.
    pub fn output(&mut self, shard: Option<Shard>, output: &Output<Group>) {
        if let Output::Apply { payload, shadow: false, .. } = output {
            self.group(shard, &payload.bytes, payload.made_at);
        } else if self.is_on
            && matches!(output, Output::Empty { shadow: false } | Output::Adopt | Output::Forget)
        {
            Record::Empty { shard }.write(&mut self.bytes);
            self.shards.extend(shard);
            self.emptied.insert(shard.unwrap_or(STREAM_ROW));
        }
    }

    fn state(&mut self, layout: u64, row: Shard, change: StateChange) {
        self.shards.insert(row);
        match change {
            StateChange::Advanced(number) => Record::Advance { row, number }.write(&mut self.bytes),
            StateChange::Set(it) => {
                Record::Replica { layout, row, state: &bytes_of(&it) }.write(&mut self.bytes);
            }
            StateChange::Gone => Record::Replica { layout, row, state: &[] }.write(&mut self.bytes),
        }
    }

    /// Returns the shards that have been emptied since the last call.
    pub fn take_emptied(&mut self) -> ShardSet {
        std::mem::take(&mut self.emptied)
    }
}

impl Replicas {
    pub(crate) fn set_recording(&mut self, is_on: bool, store: &mut Store) {
        if self.records.is_on != is_on {
            self.records = Records { is_on, ..Records::default() };
            self.listen(store);
        }
    }

    /// Ends an item, and returns it with the shards that it concerns. With the cluster's id it repeats all states.
    pub(crate) fn take_records(
        &mut self,
        cluster: Option<&[u8]>,
        store: &mut Store,
    ) -> (Vec<u8>, ShardSet) {
        self.note(store);
        let Self { lane, records, shadow, layout_since, .. } = self;
        if let Some(id) = cluster {
            Record::Cluster { id }.write(&mut records.bytes);
        }
        lane.take_state_changes(cluster.is_some(), |row, mut change| {
            if shadow.is_moving(row) || records.moving.has(row) {
                records.moving.insert(row);
                change = StateChange::Gone;
            }
            records.state(layout_since.0, row, change);
        });
        for row in records.moving.iter().filter(|row| !shadow.is_moving(*row)) {
            records.moving.remove(row);
            records.state(
                layout_since.0,
                row,
                lane.state_of(row).map_or(StateChange::Gone, StateChange::Set),
            );
        }
        (std::mem::take(&mut records.bytes), std::mem::take(&mut records.shards))
    }
}
