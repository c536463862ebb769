//! Implements one replica of one shard, as the primary or as a receiver. It knows the shard's content only as opaque
//! effect groups, which the caller produces and applies.
//!
//! ```text
//! primary  write ─▶ log ─▶ frame ─────────▶ replica  has the previous group? ─▶ log, apply
//!                       ◀───────── have ──           reports its progress
//!          full sync: read a slice, send the groups up to it, send the slice, repeat
//! ```
//! Except for the appends of `append.rs`, a primary sends nothing before `Input::Turn`. The lane gives that input to the
//! changed replicas at the end of each turn, and to those with pending work from time to time.
//!
//! A shard is changed locally while this member *serves* it, and afterwards by work that began then, such as a script
//! or a checked-out value. Once no such work is left, the shard *rests*. Only then can it be handed over, emptied, or
//! changed by another primary.

mod append;
mod backlog;
mod disk;
mod history;
mod member;
mod message;
mod primary;

pub use append::{APPEND_BYTES_MAX, Ack, Append, Position, Reach};
pub use backlog::{Backlog, BorrowedGroup};
pub use disk::Disk;
pub use history::{Group, GroupId, History, Log, Payload};
pub use message::{
    Beat, Body, FRAME_BYTES, FRAME_GROUPS_MAX, Have, Message, Slice, Stage, SyncNumber,
};
pub(crate) use primary::Lagging;
pub use primary::ReadMark;

use ringlane_base::Millis;

use crate::ids::{Epoch, Member, Shard, Version};
use crate::interface::Report;
use crate::layout::{Layout, LayoutState};
use crate::row::{Row, RowContext, Seal};
use crate::rules::{Rule, holds};
use crate::settings::FailureTimeout;
use crate::topology::RowChange;
use disk::OwnDisk;
use member::Building;
use primary::Primary;

/// An unanswered message is resent after this time.
pub const RESEND_MS: u64 = 100;

/// How long a former primary waits for its work in progress before it asks the new primary for a full sync.
const REST_MS_MAX: u64 = 500;

#[derive(Clone, Debug)]
pub enum Input<'a, P> {
    /// The newest row.
    Row {
        row: &'a Row,
        context: RowContext,
    },
    Message {
        from: Member,
        message: Message<P>,
    },
    /// What `Output::Read` asked for.
    Read {
        to: Member,
        sync: SyncNumber,
        read: Read<P>,
    },
    /// All work that began before `Output::Rest` has finished, and its changes have been recorded.
    Rests,
    /// A group of `Output::Apply` could not be applied to data that should have been complete.
    Misfit {
        shadow: bool,
    },
    /// The link to a member broke or was silent for too long, or it works again.
    Link {
        to: Member,
        works: bool,
    },
    /// This node is shutting down, so another replica should become the primary.
    Resign,
    /// Send what is due, except to these members.
    Turn {
        full: &'a [Member],
        backlog: &'a Backlog,
        failure_timeout: FailureTimeout,
    },
}

/// The result of reading the next slice of a shard.
#[derive(Clone, Debug)]
pub enum Read<P> {
    /// A slice with the shard's current data, and the cursor of the next slice.
    Slice { payload: P, next: Option<u64> },
    /// The remaining keys are checked out.
    Waits,
    /// The cursor is no longer valid, so the full sync must restart.
    Lost,
}

#[derive(Clone, Debug)]
pub enum Output<P> {
    /// This member now serves the shard: it runs commands, and expires and evicts keys.
    Serve {
        /// It certainly has every change that was made since a member last began to serve, and no other member can
        /// add to those. This holds after a handover, and after one that was called off.
        has_every_write: bool,
    },
    /// It no longer serves the shard. The lane answers with `Input::Rests` once no work is in progress.
    Rest,
    Send {
        to: Member,
        message: Message<P>,
    },
    /// Apply the group, to the shadow replica if `shadow` is set.
    Apply {
        payload: P,
        shadow: bool,
        /// The group may refer to keys that the full sync has not delivered yet.
        may_lack: bool,
    },
    /// A full sync begins: empty the shard, or create an empty shadow replica.
    Empty {
        shadow: bool,
    },
    /// The shadow replica is complete, and replaces the old data.
    Adopt,
    /// The shadow replica is no longer needed.
    Discard,
    /// Read the slice of the shard that starts at this cursor. 0 is the beginning.
    Read {
        to: Member,
        sync: SyncNumber,
        from: u64,
    },
    /// Propose this change to the Raft leader. It is repeated until the row has changed.
    Ask(RowChange),
    /// Report this replica's last group to the Raft leader, so that it can choose the new primary.
    Tell {
        epoch: Epoch,
        last: GroupId,
    },
    /// Pass this on to the control plane. It concerns the whole lane.
    Report(Report),
    /// This member no longer holds the shard, so its data can be deleted.
    Forget,
}

pub type Outputs<P> = Vec<(Shard, Output<P>)>;

#[allow(clippy::struct_excessive_bools, reason = "independent facts about one replica")]
#[derive(Clone, Debug)]
pub struct Replica<P> {
    shard: Shard,
    me: Member,
    layout: Layout,
    /// See `LayoutState::since`.
    layout_since: Version,
    /// The newest row that was read.
    row: Row,
    context: RowContext,
    /// The `Assignment::since` of the assignment that this state belongs to.
    assignment: Version,
    /// The `Row::born` that its data belongs to.
    born: Version,
    disk: OwnDisk,
    /// The newest epoch that it has seen.
    seen: Epoch,
    /// The log of the complete data, once there is any.
    held: Option<Log<P>>,
    /// The full sync that delivered that data, with its primary's epoch.
    held_sync: (Epoch, SyncNumber),
    building: Option<Box<Building<P>>>,
    /// The newest full sync that began here and failed.
    failed_sync: (Epoch, SyncNumber),
    /// A group could not be applied to the complete data, which has therefore diverged.
    has_diverged: bool,
    /// When the primary was last told so without having asked.
    divergence_told_at: Option<Millis>,
    /// See `ReplicaState::mark_partial`.
    is_partial: bool,
    primary: Option<Primary<P>>,
    /// The epoch under which it served last.
    served: Epoch,
    /// The latest epoch that is known to have come to this member by a handover.
    handed_over: Option<Epoch>,
    /// It is known to have ended the epoch `served` itself, by a handover.
    has_given_up: bool,
    /// Whether the lane was last told to serve.
    serves: bool,
    rests: bool,
    /// Since when it should rest.
    since: Option<Millis>,
    /// What is to be done once it rests.
    clears: Option<Clear>,
    told_at: Option<Millis>,
    resigns: bool,
}

/// Why a replica's data is to be deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Clear {
    /// It has a new assignment, which starts empty.
    Empty,
    /// It has lost its assignment.
    Forget,
}

impl<P: Payload> Replica<P> {
    pub fn new(shard: Shard, me: Member, layout: &LayoutState) -> Self {
        Self {
            shard,
            me,
            layout: layout.current(),
            layout_since: layout.since(),
            row: Row::default(),
            context: RowContext::default(),
            assignment: Version::default(),
            born: Version::default(),
            disk: OwnDisk::default(),
            seen: Epoch::default(),
            held: None,
            held_sync: Default::default(),
            building: None,
            failed_sync: Default::default(),
            has_diverged: false,
            divergence_told_at: None,
            is_partial: false,
            primary: None,
            served: Epoch::default(),
            handed_over: None,
            has_given_up: false,
            serves: false,
            rests: true,
            since: None,
            clears: None,
            told_at: None,
            resigns: false,
        }
    }

    pub fn step(&mut self, input: Input<'_, P>, now: Millis, out: &mut Outputs<P>) {
        match input {
            Input::Row { row, context } => self.read(row, context, out),
            Input::Message { from, message } => self.hear(from, message, now, out),
            Input::Read { to, sync, read } => {
                if let (Some(primary), Some(log)) = (&mut self.primary, &self.held) {
                    primary.read_on(to, sync, read, log, now);
                }
            }
            Input::Rests => self.rests = !self.serves,
            Input::Misfit { shadow } => self.mark_diverged(shadow, out),
            Input::Link { to, works } => {
                if let Some(primary) = &mut self.primary {
                    primary.link(to, works);
                }
            }
            Input::Resign => {
                self.resigns = true;
                if let (None, Some(primary)) = (&self.primary, self.row.primary) {
                    self.report_progress(primary, self.row.epoch, Beat::default(), now, out);
                }
            }
            Input::Turn { full, backlog, failure_timeout } => {
                self.turn(full, backlog, failure_timeout, now, out);
            }
        }
        self.settle(now, out);
    }

    /// Tells the lane if its role has changed, and does the work that has waited for the shard to rest.
    fn settle(&mut self, now: Millis, out: &mut Outputs<P>) {
        self.tell_part(now, out);
        if self.may_change()
            && let Some(clear) = self.clears.take()
        {
            let output = match clear {
                Clear::Empty => Output::Empty { shadow: false },
                Clear::Forget => Output::Forget,
            };
            self.disk.note_replacement();
            out.push((self.shard, output));
            self.tell_part(now, out);
        }
    }

    /// Whether the data is not what its history says, so that no primary can continue it.
    #[inline]
    fn differs(&self) -> bool {
        self.has_diverged || self.is_partial
    }

    /// Whether the shard may be emptied, or changed by another primary.
    fn may_change(&self) -> bool {
        self.rests || !holds(Rule::RestFirst)
    }

    fn tell_part(&mut self, now: Millis, out: &mut Outputs<P>) {
        let serves = self.takes_writes();
        if serves == self.serves {
            return;
        }
        (self.serves, self.rests, self.since) = (serves, false, Some(now));
        let has_every_write = [Some(self.served), self.handed_over].contains(&self.primary_epoch());
        if let Some(primary) = &self.primary {
            self.served = primary.epoch();
        }
        out.push((
            self.shard,
            if serves { Output::Serve { has_every_write } } else { Output::Rest },
        ));
    }

    /// Whether `Input::Row` with these would say nothing new.
    pub fn knows(&self, row: &Row, context: &RowContext) -> bool {
        row.version <= self.row.version && self.context == *context
    }

    /// Whether nothing has to be done or resent until the next input.
    pub fn is_calm(&self) -> bool {
        match (&self.primary, &self.held) {
            (Some(primary), Some(log)) => {
                !self.resigns && primary.is_calm(log.last().number, &self.row)
            }
            _ => self.row.primary.is_some() && !self.has_diverged,
        }
    }

    /// Whether the row no longer names this member, and nothing is left to be done about that.
    pub fn is_over(&self) -> bool {
        self.clears.is_none() && self.row.assignment(self.me).is_none()
    }

    /// The epoch in which this member is the primary, if it is.
    pub fn primary_epoch(&self) -> Option<Epoch> {
        self.primary.as_ref().map(Primary::epoch)
    }

    /// The newest epoch that it has seen.
    pub fn epoch_seen(&self) -> Epoch {
        self.seen
    }

    /// On a primary, the replicas that are known to have all its groups.
    pub fn equals(&self) -> impl Iterator<Item = Member> + '_ {
        let last = self.last().unwrap_or_default().number;
        self.primary.iter().flat_map(move |primary| primary.equals(last))
    }

    /// On a primary whose groups wait to be sent to a member, the last group that it was sent and the last of all.
    pub fn unsent(&self, to: Member) -> Option<std::ops::Range<u64>> {
        Some(self.primary.as_ref()?.sent_to(to)?..self.last()?.number).filter(|it| !it.is_empty())
    }

    /// Whether it is the primary and is not handing over. The lane checks the lease itself.
    pub fn takes_writes(&self) -> bool {
        self.clears.is_none()
            && self.row.seal == Seal::Open
            && self.primary.as_ref().is_some_and(|primary| !primary.hands_over())
    }

    /// Records a local change. Returns `None` and records nothing if this member may not change the shard, or is about
    /// to empty it.
    pub fn write(&mut self, payload: P) -> Option<GroupId> {
        let epoch = match &self.primary {
            Some(primary) => primary.epoch(),
            // The work began before another primary took over, so this group makes the replica diverge.
            None if !self.rests => self.served,
            None => return None,
        };
        let log = self.held.as_mut().filter(|_| self.clears.is_none())?;
        let place = GroupId { epoch, number: log.last().number + 1 };
        log.push(Group { place, payload });
        Some(place)
    }

    /// The last group of the complete data.
    pub fn last(&self) -> Option<GroupId> {
        self.held.as_ref().map(Log::last)
    }

    /// Whether it has complete data that only its primary changes.
    pub fn is_complete(&self) -> bool {
        self.held.is_some() && self.rests && !self.has_diverged && self.clears.is_none()
    }

    /// The history of the complete data.
    pub fn history(&self) -> Option<&History> {
        self.held.as_ref().map(Log::history)
    }

    pub fn row(&self) -> &Row {
        &self.row
    }

    /// Every group up to this number is on all in-sync replicas, of which there are at least `Copies::in_sync_min`.
    pub fn strong(&self) -> u64 {
        self.primary.as_ref().map_or(0, Primary::strong)
    }

    /// Every group up to this number is on a majority of the in-sync replicas, and on at least `Copies::in_sync_min`.
    pub fn quorum(&self) -> u64 {
        self.primary.as_ref().map_or(0, Primary::quorum)
    }

    /// On a primary, the other members, each with the number up to which it has every group.
    pub fn others(&self) -> impl Iterator<Item = (Member, u64)> + '_ {
        self.primary.iter().flat_map(Primary::others)
    }

    /// How many other members have every group up to this number.
    pub fn others_with(&self, number: u64) -> usize {
        self.primary.as_ref().map_or(0, |primary| primary.others_with(number))
    }

    /// Whether the shard has as many in-sync replicas as `quorum` and `strong` require.
    pub fn has_enough_in_sync(&self) -> bool {
        self.context.is_one_enough()
            || self
                .row
                .in_sync()
                .any(|member| member != self.me && !self.context.gone.contains(&member))
    }

    /// Whether it needs another replica for `quorum` and has one in sync, and `test` holds for all other members.
    pub(crate) fn depends_only_on(&self, test: impl Fn(Member) -> bool) -> bool {
        let members = self.row.assignments.iter().map(|it| it.member);
        let mut others = members.filter(|it| *it != self.me && !self.context.gone.contains(it));
        !self.context.is_one_enough() && others.all(test) && self.has_enough_in_sync()
    }

    /// Marks a strong read that has just run.
    pub fn mark_read(&mut self) -> Option<ReadMark> {
        let last = self.last()?;
        Some(self.primary.as_mut()?.mark_read(last.number))
    }

    /// Whether the read may be answered.
    pub fn is_confirmed(&self, mark: ReadMark) -> bool {
        let Some(primary) = &self.primary else { return false };
        !holds(Rule::ConfirmReads) || primary.is_confirmed(mark, &self.row, &self.context, self.me)
    }

    /// The epoch in which this member was last the primary, if it ended that by a handover. All in-sync replicas then
    /// had its writes, and no other primary existed while its reads ran, so all its replies count as confirmed.
    pub fn epoch_given_up(&self) -> Option<Epoch> {
        self.has_given_up.then_some(self.served)
    }

    /// Whether this full sync to a member is still in progress.
    pub fn gives(&self, to: Member, sync: SyncNumber) -> bool {
        self.primary.as_ref().is_some_and(|primary| primary.gives(to, sync))
    }

    /// The size of the slices of full syncs that have not been acknowledged.
    pub fn slice_bytes(&self) -> usize {
        self.primary.as_ref().map_or(0, Primary::slice_bytes)
    }

    /// The size of the replication logs.
    pub fn log_bytes(&self) -> usize {
        let building = self.building.as_ref().map_or(0, |building| building.log.bytes());
        building + self.held.as_ref().map_or(0, Log::bytes)
    }

    /// Forgets the oldest groups, so that the rest takes no more than this.
    pub fn trim(&mut self, bytes_max: usize) {
        let mut left = bytes_max;
        for log in self.held.iter_mut().chain(self.building.as_mut().map(|it| &mut it.log)) {
            log.trim(left);
            left -= log.bytes();
        }
    }

    /// Like `trim`, but a primary keeps the groups that its reachable replicas have not acknowledged.
    pub fn trim_acknowledged(&mut self, bytes_max: usize) {
        match (&self.primary, &mut self.held) {
            (Some(primary), Some(log)) => log.trim_up_to(primary.needless_up_to(), bytes_max),
            _ => self.trim(bytes_max),
        }
    }

    fn read(&mut self, row: &Row, context: RowContext, out: &mut Outputs<P>) {
        self.context = context;
        if row.version <= self.row.version {
            return;
        }
        if self.is_handed_over_by(row) {
            self.handed_over = Some(row.epoch);
        }
        if let Some(primary) = &self.primary {
            self.has_given_up =
                primary.epoch() == self.served && primary.is_handover_granted_by(row);
        }
        self.row = row.clone();
        let Some(assignment) = row.assignment(self.me) else {
            (self.held, self.primary) = (None, None);
            self.stop_building(out);
            self.clears = Some(Clear::Forget);
            return;
        };
        if assignment.since != self.assignment {
            let is_inherited = assignment.since == self.layout_since;
            let is_first = self.assignment == Version::default();
            let found = self.held.take().filter(|_| is_first);
            self.is_partial &= found.is_some();
            self.clears = (!is_inherited && found.is_none()).then_some(Clear::Empty);
            self.born = row.born;
            self.disk.note_replacement();
            self.assignment = assignment.since;
            self.stop_building(out);
            (self.primary, self.held_sync, self.has_diverged) = (None, Default::default(), false);
            // The members with which a shard starts, empty or under a new layout, have all of its data.
            self.held =
                (assignment.since == row.born).then(|| Log::new(History::default())).or(found);
        } else if assignment.in_sync && self.born != row.born {
            // Under protocol 2, an assignment may be older than the shard's data.
            self.born = row.born;
            self.disk.note_replacement();
        }
        self.told_at = None;
        let may = row.epoch >= self.seen || !holds(Rule::PrimaryOfNewestEpoch);
        if holds(Rule::RefuseOlderEpochs) {
            self.seen = self.seen.max(row.epoch);
        }
        if row.primary != Some(self.me) || !may {
            self.primary = None;
            return;
        }
        let Some(log) = &mut self.held else { return };
        match &mut self.primary {
            Some(primary) if primary.epoch() == row.epoch => primary.read(row, self.me),
            primary => {
                if self.has_diverged || self.is_partial {
                    (self.has_diverged, self.is_partial) = (false, false);
                    log.part(row.epoch);
                    self.disk.note_replacement();
                }
                *primary = Some(Primary::new(row, self.me, log.last().number));
                self.has_given_up = false;
                self.stop_building(out);
            }
        }
    }

    /// Whether the next row proves a handover to this member. Only the primary's own request replaces it by an in-sync
    /// member in one step, since a failover needs a fence first. A row that skips versions proves nothing.
    fn is_handed_over_by(&self, next: &Row) -> bool {
        next.version == self.row.version.next()
            && next.primary == Some(self.me)
            && self.row.primary.is_some_and(|primary| primary != self.me)
            && self.row.in_sync().any(|member| member == self.me)
            && self.is_complete()
    }

    /// Abandons the full sync in progress, if there is one.
    fn stop_building(&mut self, out: &mut Outputs<P>) {
        if self.building.take().is_some_and(|building| building.shadow) {
            out.push((self.shard, Output::Discard));
        }
    }

    /// Notes that the data differs from the primary's, so that a new full sync is needed.
    fn mark_diverged(&mut self, shadow: bool, out: &mut Outputs<P>) {
        match &self.building {
            Some(building) if building.shadow == shadow => {
                self.failed_sync = building.id();
                self.stop_building(out);
            }
            // The data is complete, possibly since just now.
            Some(_) | None => {
                self.has_diverged = self.held.is_some();
                self.disk.note_replacement();
            }
        }
    }

    fn hear(&mut self, from: Member, message: Message<P>, now: Millis, out: &mut Outputs<P>) {
        let disk =
            if let Body::HaveOnDisk(_, disk) = message.body { disk } else { Disk::default() };
        match message.body {
            Body::Have(have) | Body::HaveOnDisk(have, _) => {
                let Some(primary) = &mut self.primary else { return };
                let Some(log) = &self.held else { return };
                if primary.epoch() == message.epoch {
                    primary.have(from, message.assignment, have, disk, log, now);
                }
            }
            // A message for another assignment of this member is about other data.
            Body::Frame { .. } | Body::Slice(_) if message.assignment != self.assignment => {}
            Body::Frame { beat, after, groups } => {
                if self.accepts_epoch(message.epoch, out) {
                    self.take_frame(after, groups, out);
                    self.report_progress(from, message.epoch, beat, now, out);
                }
            }
            Body::Slice(slice) => {
                if self.accepts_epoch(message.epoch, out) {
                    self.take_slice(message.epoch, *slice, out);
                    self.report_progress(from, message.epoch, Beat::default(), now, out);
                }
            }
        }
    }

    fn turn(
        &mut self,
        full: &[Member],
        backlog: &Backlog,
        failure_timeout: FailureTimeout,
        now: Millis,
        out: &mut Outputs<P>,
    ) {
        if let (Some(primary), Some(log)) = (&mut self.primary, &self.held) {
            let shard = primary::Shared {
                shard: self.shard,
                me: self.me,
                layout: self.layout,
                row: &self.row,
                context: &self.context,
                failure_timeout,
                resigns: self.resigns,
                rests: self.rests,
                disk: self.disk.state(),
                full,
                log,
                backlog,
            };
            return primary.turn(&shard, now, out);
        }
        self.report_sync(now, out);
        self.report_divergence(now, out);
        let waits =
            self.row.primary.is_none() && self.row.in_sync().any(|member| member == self.me);
        if let (true, Some(last)) = (waits, self.last())
            && self.told_at.is_none_or(|at| now.since(at) >= RESEND_MS)
        {
            self.told_at = Some(now);
            // A diverged replica is promoted only if there is no other.
            let last = if self.has_diverged { GroupId::default() } else { last };
            out.push((self.shard, Output::Tell { epoch: self.row.epoch, last }));
        }
    }
}
