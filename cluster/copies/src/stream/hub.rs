//! Connects the replica of the only row to all lanes of its node. On the primary it turns their ordered items into
//! groups. On another node it distributes each group to the lanes that hold its keys.

use std::ops::Range;

use ringlane_base::{LaneId, Millis, Owners};
use ringlane_cluster_core::lane::LaneInput;
use ringlane_cluster_core::layout::STREAM_ROW;
use ringlane_cluster_core::replication::{FRAME_BYTES, Output, Read};
use ringlane_cluster_core::{Seal, Topology};
use ringlane_store::{GROUP_HEAD_BYTES, Scope, SyncProgress, visit_effects};

use super::changes::Changes;
use super::context::Context;
use super::eviction::{AllLanes, Supplies};
use super::message::{Confirmation, Item, Outgoing, ToHub, ToLane};
use super::roles::Roles;
use crate::group::Group;
use crate::outgoing::SyncJob;
use crate::pending_ack::{ACK_MS_MAX, Kept, PendingAck};

/// A group of this size takes no further item, so that a replica applies it within a turn.
const GROUP_BYTES: usize = FRAME_BYTES / 4;

pub(super) struct Hub {
    owners: Owners,
    roles: Roles,
    /// The ordered changes that will form the next group.
    group: Changes,
    /// The full syncs in progress, each with the lane that has yet to be asked for the next slice.
    syncs: Vec<(SyncJob, Option<LaneId>)>,
    supplies: Supplies,
    /// Each with its deadline.
    confirmations: Vec<(Confirmation, Option<PendingAck>, Millis)>,
    ack_ms_max: u64,
    /// No lane changes its keys, other than by the groups that it receives.
    is_passive: bool,
}

impl Hub {
    pub fn new(owners: Owners) -> Self {
        let (roles, group, syncs, supplies, confirmations) = Default::default();
        Self {
            owners,
            roles,
            group,
            syncs,
            supplies,
            confirmations,
            ack_ms_max: ACK_MS_MAX,
            is_passive: true,
        }
    }

    pub fn is_passive(&self) -> bool {
        self.is_passive
    }

    pub fn read_table(&mut self, table: &Topology) {
        self.ack_ms_max = table.failure_timeout().stretch(ACK_MS_MAX);
    }

    pub fn receive(&mut self, message: ToHub, context: &mut Context<'_>, outgoing: &mut Outgoing) {
        match message {
            ToHub::RoleDone { round, count } => self.roles.on_done(round, count, outgoing),
            ToHub::Misfit => context.report_misfit(),
        }
    }

    /// Takes all parts of the next number.
    pub fn take_ordered(&mut self, items: Vec<Item>, context: &mut Context<'_>, lanes: u16) {
        let mut parts = Vec::new();
        for item in items {
            match item {
                Item::Changes(changes) => parts.push(changes),
                Item::Slice { job, lane, changes, copied } => {
                    let next = LaneId(lane.0 + u16::from(copied == SyncProgress::All));
                    let next = Some(next).filter(|next| next.0 < lanes);
                    self.give_slice(
                        job,
                        (copied != SyncProgress::Lost).then_some(changes),
                        next,
                        context,
                    );
                }
                Item::Supply { holder, lane, supply } => {
                    self.supplies.note(holder, lane, supply);
                    context.replicas.note_eviction();
                }
                Item::ForDisk(_) => unreachable!("these go to the disk queue"),
                Item::Question(question) => {
                    self.end_group(context);
                    context.replicas.answer(question, context.store, context.outputs);
                }
                Item::Confirm(wanted) => {
                    self.end_group(context);
                    let ack =
                        context.replicas.pending_ack(STREAM_ROW, wanted.by_majority, context.store);
                    self.confirmations.push((wanted, ack, context.now.plus(self.ack_ms_max)));
                }
            }
        }
        if self.group.len() + parts.iter().map(Changes::len).sum::<usize>() > GROUP_BYTES {
            self.end_group(context);
        }
        self.group.append_parts(parts);
    }

    /// Appends the ordered changes to the replication log.
    pub fn end_group(&mut self, context: &mut Context<'_>) {
        if !self.group.is_empty() {
            context.write(std::mem::take(&mut self.group));
        }
    }

    /// Carries out what the replica has asked of the store. `is_ordered` means that no item is on its way.
    pub fn act(&mut self, is_ordered: bool, context: &mut Context<'_>, outgoing: &mut Outgoing) {
        while let Some(output) = context.next_output() {
            match output {
                Output::Serve { has_every_write } => {
                    self.is_passive = false;
                    self.roles.promote(has_every_write, outgoing);
                }
                Output::Rest => self.roles.demote(outgoing),
                Output::Apply { payload, may_lack, shadow: false } => {
                    self.distribute(&payload, may_lack, outgoing);
                }
                Output::Empty { shadow: false } | Output::Forget => {
                    outgoing.send_to_all(&ToLane::Empty);
                }
                Output::Read { to, sync, from } => {
                    self.want_slice(SyncJob { shard: STREAM_ROW, to, sync }, from, context);
                }
                // No primary sends a shadow replica in this layout.
                Output::Adopt => context.report_misfit(),
                Output::Apply { shadow: true, .. }
                | Output::Empty { shadow: true }
                | Output::Discard => {}
                Output::Send { .. } | Output::Ask(_) | Output::Tell { .. } | Output::Report(_) => {
                    unreachable!("these do not concern the store")
                }
            }
        }
        // The layout `spread` has one database, so the row is not sealed while the others have keys.
        let is_sealing = context.replica().is_some_and(|it| it.row().seal != Seal::Open);
        if is_ordered && self.roles.take_demoted(is_sealing) {
            self.end_group(context);
            self.is_passive = true;
            context.step(LaneInput::Rests(STREAM_ROW));
        }
    }

    fn distribute(&self, group: &Group, may_lack: bool, outgoing: &mut Outgoing) {
        let effects = group.bytes.get(GROUP_HEAD_BYTES..).unwrap_or_default();
        let mut lanes: Vec<Vec<Range<usize>>> = vec![Vec::new(); outgoing.lanes.into()];
        if let [only] = &mut lanes[..] {
            only.push(0..effects.len());
        } else {
            let distributed = visit_effects(effects, |scope, position| match scope {
                Scope::Slot(slot) => lanes[self.owners.lane_of(slot).index()].push(position),
                Scope::Shard(shard) => {
                    lanes[self.owners.lane_of_shard(shard).index()].push(position);
                }
                Scope::Databases => lanes.iter_mut().for_each(|lane| lane.push(position.clone())),
            });
            if distributed.is_err() {
                return outgoing.send_to_hub(ToHub::Misfit);
            }
        }
        for (lane, positions) in (0..).map(LaneId).zip(lanes).filter(|(_, it)| !it.is_empty()) {
            outgoing
                .send_to_lane(lane, ToLane::Apply { group: group.clone(), positions, may_lack });
        }
    }

    /// The cursor of a full sync is one more than the lane that is being read. The first slice is empty, so that the
    /// replica receives all changes from now on.
    fn want_slice(&mut self, job: SyncJob, cursor: u64, context: &mut Context<'_>) {
        let Some(lane) = cursor.checked_sub(1) else {
            return self.give_slice(job, Some(Changes::default()), Some(LaneId(0)), context);
        };
        self.syncs.retain(|(other, _)| *other != job);
        self.syncs.push((job, Some(LaneId(lane as u16))));
    }

    /// Without `changes`, the full sync restarts.
    fn give_slice(
        &mut self,
        job: SyncJob,
        changes: Option<Changes>,
        next: Option<LaneId>,
        context: &mut Context<'_>,
    ) {
        self.end_group(context);
        let next = next.map(|lane| u64::from(lane.0) + 1);
        let read =
            changes.map_or(Read::Lost, |it| Read::Slice { payload: context.group_of(it), next });
        let SyncJob { shard, to, sync } = job;
        context.step(LaneInput::Read { shard, to, sync, read });
    }

    /// Asks lanes for the slices that replicas have room for, and ends the full syncs that are over.
    pub fn advance_syncs(&mut self, context: &Context<'_>, outgoing: &mut Outgoing) {
        self.syncs.retain_mut(|(job, lane)| {
            let goes_on = context.replica().is_some_and(|it| it.gives(job.to, job.sync));
            if !goes_on {
                outgoing.send_to_all(&ToLane::EndSync(*job));
            } else if let Some(lane) =
                lane.take_if(|_| context.replicas.memory.accepts_syncs(job.to))
            {
                outgoing.send_to_lane(lane, ToLane::ReadSlice(*job));
            }
            goes_on
        });
    }

    /// Answers the requests for confirmation that have succeeded or failed.
    pub fn confirm(&mut self, context: &Context<'_>, outgoing: &mut Outgoing) {
        self.confirmations.retain(|(wanted, ack, deadline)| {
            let kept = match ack {
                Some(ack) => context.replicas.is_kept(ack),
                // The replies were made before a handover, and have left their connection's queue after it.
                None if context.replica().is_some_and(|it| it.epoch_given_up().is_some()) => {
                    Kept::Yes
                }
                None => Kept::Lost,
            };
            let waits = kept == Kept::NotYet && context.now < *deadline;
            if !waits {
                let answer = ToLane::Confirmed { id: wanted.id, is_kept: kept == Kept::Yes };
                outgoing.send_to_lane(wanted.lane, answer);
            }
            waits
        });
    }

    pub fn exchange_demands(&mut self, context: &mut Context<'_>, outgoing: &mut Outgoing) {
        let mut lanes = AllLanes { supplies: &mut self.supplies, outgoing, pacer: context.pacer };
        let steady = context.store.now().steady;
        context.replicas.exchange_with(&mut lanes, steady, context.now, context.outputs);
    }
}
