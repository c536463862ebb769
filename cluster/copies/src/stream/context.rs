//! Bundles the parts of a lane that a step of the stream works on, and gives it access to the replica of the only row.

use ringlane_base::Millis;
use ringlane_cluster_core::lane::LaneInput;
use ringlane_cluster_core::layout::STREAM_ROW;
use ringlane_cluster_core::replication::{BorrowedGroup, Output, Replica};
use ringlane_store::{Pacer, Store};

use super::changes::Changes;
use crate::group::{GROUP_BYTES_MAX, Group};
use crate::{Outputs, Replicas};

pub struct Context<'a> {
    pub store: &'a mut Store,
    pub pacer: &'a mut Pacer,
    pub replicas: &'a mut Replicas,
    pub outputs: &'a mut Outputs,
    pub now: Millis,
}

impl Context<'_> {
    pub(super) fn replica(&self) -> Option<&Replica<Group>> {
        self.replicas.replica(STREAM_ROW)
    }

    pub(super) fn step(&mut self, input: LaneInput<'_, Group>) {
        self.replicas.lane.step(input, self.now, &mut self.replicas.out);
        self.replicas.act(self.store, self.now, self.outputs);
        // The replica sends what follows from this in its next turn.
        self.outputs.more = true;
    }

    /// The next thing that the replica has asked of the store.
    pub(super) fn next_output(&mut self) -> Option<Output<Group>> {
        self.replicas.for_stream.as_mut()?.pop_front()
    }

    pub(super) fn group_of(&self, changes: Changes) -> Group {
        let now = self.store.now().steady;
        Group::take(&mut changes.into_group(now), now)
    }

    pub(super) fn write(&mut self, changes: Changes) {
        let is_too_long = changes.len() > GROUP_BYTES_MAX;
        let made_at = self.store.now().steady;
        let mut bytes = changes.into_group(made_at);
        self.replicas.stats.written += 1;
        self.replicas.records.group(None, &bytes, made_at);
        if self.replicas.append(STREAM_ROW, BorrowedGroup { bytes: &bytes, made_at }, self.now) {
            return;
        }
        let group = Group::take(&mut bytes, made_at);
        let Some(replica) = self.replicas.replica_mut(STREAM_ROW) else { return };
        if replica.write(group).is_none() {
            self.report_misfit();
        } else if is_too_long {
            replica.trim(0); // The replicas get a full sync instead.
        }
    }

    /// Notes that this node's data differs from the primary's.
    pub(super) fn report_misfit(&mut self) {
        self.replicas.stats.misfits += 1;
        self.step(LaneInput::Misfit { shard: STREAM_ROW, shadow: false });
    }
}
