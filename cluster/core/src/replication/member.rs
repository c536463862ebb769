//! Implements the receiving side of replication. A replica applies each group once and in order, receives a full sync
//! slice by slice, and reports its progress to the primary.

use super::history::{Group, GroupId, Log, Payload};
use ringlane_base::Millis;

use super::message::{Beat, Body, Have, Message, Slice, Stage, SyncNumber};
use super::{Output, Outputs, REST_MS_MAX, Replica};
use crate::durable::Durability;
use crate::ids::{Epoch, Member};
use crate::rules::{Rule, holds};

/// A full sync in progress.
#[derive(Clone, Debug)]
pub(super) struct Building<P> {
    epoch: Epoch,
    sync: SyncNumber,
    slices: u32,
    /// The sync goes into a shadow replica, and the old data stays valid until it is complete.
    pub(super) shadow: bool,
    pub(super) log: Log<P>,
}

impl<P> Building<P> {
    pub fn id(&self) -> (Epoch, SyncNumber) {
        (self.epoch, self.sync)
    }
}

impl<P: Payload> Replica<P> {
    /// Whether this replica accepts messages from a primary of this epoch.
    pub(super) fn accepts_epoch(&mut self, epoch: Epoch, out: &mut Outputs<P>) -> bool {
        if self.primary.is_some() || (epoch < self.seen && holds(Rule::RefuseOlderEpochs)) {
            return false;
        }
        self.seen = self.seen.max(epoch);
        // Only the primary that began a full sync can finish it.
        if self.building.as_ref().is_some_and(|building| building.epoch != epoch) {
            self.stop_building(out);
        }
        true
    }

    pub(super) fn take_frame(
        &mut self,
        after: GroupId,
        groups: Vec<Group<P>>,
        out: &mut Outputs<P>,
    ) {
        let may_take = self.may_change() && !self.differs();
        let (log, shadow, may_lack) = match (&mut self.building, &mut self.held) {
            (Some(building), _) => (&mut building.log, building.shadow, true),
            (None, Some(held)) if may_take => (held, false, false),
            (None, Some(_) | None) => return,
        };
        if !log.history().has(after) {
            return;
        }
        for group in groups {
            let last = log.last().number;
            if group.place.number <= last && log.history().has(group.place) {
                continue; // It came twice.
            }
            if group.place.number != last + 1 {
                return; // This replica has diverged, which its progress report shows.
            }
            let payload = group.payload.clone();
            log.push(group);
            out.push((self.shard, Output::Apply { payload, shadow, may_lack }));
        }
    }

    pub(super) fn take_slice(&mut self, epoch: Epoch, slice: Slice<P>, out: &mut Outputs<P>) {
        let building = self.building.as_deref().map(Building::id);
        let begun = building.into_iter().chain([self.held_sync, self.failed_sync]);
        let newest = begun.filter(|sync| sync.0 == epoch).map(|sync| sync.1).max();
        let may_change = self.may_change();
        if let Some(history) = slice.history
            && slice.sync > newest.unwrap_or_default()
            && (slice.shadow || may_change)
        {
            // Discard any unfinished sync, and the old data too unless this sync goes into a shadow replica.
            self.stop_building(out);
            if !slice.shadow {
                (self.held, self.has_diverged, self.is_partial) = (None, false, false);
                self.disk.note_replacement();
            }
            out.push((self.shard, Output::Empty { shadow: slice.shadow }));
            let log = Log::new(history);
            let (sync, shadow) = (slice.sync, slice.shadow);
            self.building = Some(Box::new(Building { epoch, sync, slices: 0, shadow, log }));
        }
        let Some(building) = &mut self.building else { return };
        let fits = slice.sync == building.sync && slice.index == building.slices;
        // The last slice replaces the old data, so it waits until no work is in progress on that.
        if !fits || building.log.last() != slice.after || (slice.is_last && !may_change) {
            return;
        }
        building.slices += 1;
        let (payload, shadow) = (slice.payload, building.shadow);
        out.push((self.shard, Output::Apply { payload, shadow, may_lack: false }));
        if slice.is_last
            && let Some(building) = self.building.take()
        {
            self.held_sync = building.id();
            (self.held, self.has_diverged, self.is_partial) = (Some(building.log), false, false);
            self.disk.note_replacement();
            if building.shadow {
                out.push((self.shard, Output::Adopt));
            }
        }
    }

    /// Asks for a full sync until one begins. A replica can lose a cold value while its primary has nothing to send.
    pub(super) fn report_divergence(&mut self, now: Millis, out: &mut Outputs<P>) {
        if self.has_diverged
            && self.building.is_none()
            && self.seen == self.row.epoch
            && self.divergence_told_at.is_none_or(|at| now.since(at) >= super::RESEND_MS)
            && let Some(primary) =
                self.row.primary.filter(|it| *it != self.me && !self.context.gone.contains(it))
        {
            self.divergence_told_at = Some(now);
            self.report_progress(primary, self.row.epoch, Beat::default(), now, out);
        }
    }

    /// Reports this replica's progress to a primary.
    pub(super) fn report_progress(
        &self,
        to: Member,
        epoch: Epoch,
        beat: Beat,
        now: Millis,
        out: &mut Outputs<P>,
    ) {
        let number = |sync: (Epoch, SyncNumber)| {
            if sync.0 == epoch { sync.1 } else { SyncNumber::default() }
        };
        let (held, failed) = (number(self.held_sync), number(self.failed_sync));
        let never_rests = self.since.is_some_and(|since| now.since(since) >= REST_MS_MAX);
        let (sync, stage, log) = match (&self.building, &self.held) {
            (Some(building), _) => {
                (building.sync, Stage::Slices(building.slices), Some(&building.log))
            }
            (None, held_log) if failed > held => (failed, Stage::Lost, held_log.as_ref()),
            (None, Some(log)) if self.differs() => (held, Stage::Lost, Some(log)),
            // Work in progress may still make this replica diverge. It stays silent for a while, and reports itself as
            // diverged if the work does not finish.
            (None, Some(log)) if !self.may_change() => {
                if !never_rests {
                    return;
                }
                (held, Stage::Lost, Some(log))
            }
            (None, Some(log)) if self.resigns => (held, Stage::Ends, Some(log)),
            (None, Some(log)) => (held, Stage::Whole, Some(log)),
            (None, None) => (held, Stage::Lost, None),
        };
        let last = log.map_or_default(Log::last);
        let have = Have { beat, sync, stage, last };
        let disk = self.disk.state();
        let body = match disk.durability {
            Durability::Memory => Body::Have(have),
            Durability::Eventual | Durability::Always => Body::HaveOnDisk(have, disk),
        };
        let message = Message { epoch, assignment: self.assignment, body };
        out.push((self.shard, Output::Send { to, message }));
    }
}
