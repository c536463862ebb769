//! Tracks how much of a replica is on its node's disk, both on that node and on the primary.

use ringlane_base::Millis;

use super::{Beat, History, Log, Outputs, Payload, RESEND_MS, Replica};
use crate::durable::{Durability, ReplicaState};
use crate::row::Seal;
use crate::rules::{Rule, holds};
use crate::wire::fields;

/// A member that has not reported a sync for this long is asked, in case its report was lost.
const POLL_MS: u64 = 2000;

/// The state of a member's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    pub durability: Durability,
    /// The journal has the complete replica, and is synced up to this group.
    pub synced: Option<u64>,
}

fields! { Disk { durability, synced } }

impl Disk {
    /// The number up to which a member with these groups has *saved* them: on its disk, or in memory if it has no
    /// journal. After a restart, it has either these groups or no replica.
    #[inline]
    pub(super) fn saved(self, last: u64) -> Option<u64> {
        match self.durability {
            Durability::Memory => Some(last),
            Durability::Eventual | Durability::Always => self.synced.min(Some(last)),
        }
    }
}

/// A replica's knowledge of its own disk.
#[derive(Clone, Debug, Default)]
pub(super) struct OwnDisk {
    state: Disk,
    /// The data was deleted or replaced, and the journal has not been told.
    is_replaced: bool,
    /// The primary has not been told of the last sync.
    is_unreported: bool,
}

impl OwnDisk {
    #[inline]
    pub fn state(&self) -> Disk {
        self.state
    }

    pub fn note_replacement(&mut self) {
        (self.state.synced, self.is_replaced) = (None, true);
    }
}

/// The primary's knowledge of the disk of a member that is streaming. Reports may arrive in any order.
#[derive(Clone, Debug, Default)]
pub(super) struct RemoteDisk {
    state: Disk,
    saved: Option<u64>,
    counted: u64,
    /// Since when a report about a sync has been outstanding.
    awaited_since: Option<Millis>,
}

impl RemoteDisk {
    #[inline]
    pub fn note(&mut self, disk: Disk, last: u64) {
        let saved = disk.saved(last);
        if saved > self.saved {
            (self.saved, self.awaited_since) = (saved, None);
        }
        let synced = self.state.synced.max(saved).filter(|_| disk.durability != Durability::Memory);
        self.state = Disk { synced, ..disk };
        let counted = if self.delays_replies() { saved.unwrap_or(0) } else { last };
        self.counted = self.counted.max(counted);
    }

    #[inline]
    pub fn delays_replies(&self) -> bool {
        self.state.durability == Durability::Always && holds(Rule::AlwaysCountsDisk)
    }

    pub fn has_journal(&self) -> bool {
        self.state.durability != Durability::Memory
    }

    /// The number up to which the member counts for replies to clients.
    #[inline]
    pub fn counted(&self) -> u64 {
        self.counted
    }

    /// See `Disk::saved`.
    pub fn saved(&self) -> Option<u64> {
        self.saved
    }

    pub fn has_synced(&self, number: u64) -> bool {
        self.state.synced >= Some(number)
    }

    /// Whether to ask a member that has the groups up to `got` for its progress now.
    pub fn should_poll(&mut self, got: u64, is_urgent: bool, now: Millis) -> bool {
        if self.saved >= Some(got) {
            return false;
        }
        let wait_ms = if is_urgent || self.counted < got { RESEND_MS } else { POLL_MS };
        self.awaited_since.get_or_insert(now);
        self.awaited_since.take_if(|since| now.since(*since) >= wait_ms).is_some()
    }
}

impl<P: Payload> Replica<P> {
    /// Whether this member's journal is synced up to this group.
    pub fn has_synced(&self, number: u64) -> bool {
        self.disk.state.synced >= Some(number)
    }

    /// How many other members have a journal that is synced up to this group.
    pub fn others_synced_with(&self, number: u64) -> usize {
        self.primary.as_ref().map_or(0, |primary| primary.others_synced_with(number))
    }

    /// On a primary, the number up to which writes are durable: a recovery has them, or the shard begins empty.
    pub fn durable(&self) -> Option<u64> {
        let own = self.disk.state.saved(self.last()?.number);
        let others = self.primary.as_ref()?.saved_by_others(&self.row, self.me).min();
        others.map_or(self.disk.state.synced, |others| others.min(own))
    }

    /// Gives a new replica the data that its node has found, for its first assignment.
    pub(crate) fn adopt(&mut self, found: ReplicaState) {
        (self.held, self.is_partial) = (Some(Log::new(found.history)), found.is_partial);
    }

    pub(crate) fn set_durability(&mut self, durability: Durability) {
        let synced = self.disk.state.synced.filter(|_| durability != Durability::Memory);
        self.disk.state = Disk { durability, synced };
        self.disk.is_unreported = synced.is_some();
    }

    pub(crate) fn note_synced(&mut self, number: u64) {
        if !self.disk.is_replaced {
            (self.disk.state.synced, self.disk.is_unreported) = (Some(number), true);
        }
    }

    /// Whether the data was deleted or replaced since the last call.
    pub(crate) fn take_replacement(&mut self) -> bool {
        std::mem::take(&mut self.disk.is_replaced)
    }

    /// The history, if it describes the data in the store.
    pub(crate) fn sound_history(&self) -> Option<&History> {
        self.history().filter(|_| !self.differs() && self.clears.is_none())
    }

    pub(crate) fn state(&self) -> Option<ReplicaState> {
        let history = self.sound_history()?.clone();
        Some(ReplicaState {
            holder: self.me.identity(),
            born: self.born,
            history,
            is_partial: false,
        })
    }

    /// Whether an orphaned shard could continue with this replica.
    pub(crate) fn may_revive(&self) -> bool {
        self.is_complete() && self.born == self.row.born
    }

    /// Refuses whatever the last primary of an orphaned shard has sent, so that the reported data stays as it is.
    pub(crate) fn freeze(&mut self) {
        if self.primary.is_none() {
            self.seen = self.seen.max(self.row.epoch.next());
        }
    }

    /// Whether a sync would add nothing. See `Disk::saved`.
    pub(crate) fn is_saved(&self) -> bool {
        let last = self.sound_history().map(|history| history.last().number);
        last.is_none_or(|last| self.disk.state.saved(last) == Some(last))
    }

    pub(crate) fn wants_sync(&self) -> bool {
        let is_routine = || {
            self.disk.state.synced.is_some()
                && self.row.seal == Seal::Open
                && self.row.in_sync().any(|member| member == self.me)
        };
        !self.is_saved() && !is_routine()
    }

    /// On a primary, whether a member has groups that it has not reported as saved.
    pub(crate) fn awaits_disks(&self) -> bool {
        self.primary.as_ref().is_some_and(super::Primary::awaits_disks)
    }

    /// Tells the primary if the journal has been synced further.
    pub(super) fn report_sync(&mut self, now: Millis, out: &mut Outputs<P>) {
        if std::mem::take(&mut self.disk.is_unreported)
            && self.is_complete()
            && self.seen == self.row.epoch
            && let Some(primary) = self.row.primary
            && primary != self.me
            && !self.context.gone.contains(&primary)
        {
            self.report_progress(primary, self.row.epoch, Beat::default(), now, out);
        }
    }
}
