//! Implements the primary's side of replication. It tracks the progress of the other replicas, sends them what they
//! lack, and computes which writes are safe. Only the primary asks the Raft leader to mark a replica as in sync or to
//! drop it.

mod lag;
mod last_replica;

pub use lag::Lagging;

use std::collections::VecDeque;

use ringlane_base::Millis;

use super::disk::{Disk, RemoteDisk};
use super::history::{Log, Payload};
use super::message::{Beat, Body, Have, Message, Slice, Stage, SyncNumber};
use super::{Backlog, Output, Outputs, RESEND_MS, Reach, Read};
use crate::ids::{Epoch, Member, Shard, Version};
use crate::layout::Layout;
use crate::row::{Row, RowContext, Seal, Step};
use crate::rules::{Rule, holds};
use crate::settings::FailureTimeout;
use crate::topology::RowChange;
use lag::WriteTimes;

/// How long commands are parked for a handover before it is put off. This doubles with each attempt, because under
/// steady load a replica may always be further behind.
const PARK_MS_MIN: u64 = 20;

/// The longest such time. It applies from the start in `single`, where all lanes have to finish their work first, and
/// where replies wait for disks.
const PARK_MS_MAX: u64 = 500;

/// The unacknowledged slices of a full sync in `single`. In `spread` many shards sync at once, with one slice each.
const SLICES_IN_FLIGHT_MAX: usize = 16;

/// How long a request to mark a replica as in sync waits for its disk before other requests get a chance.
const JOIN_MS_MAX: u64 = 5000;

/// How long a handover that failed is put off.
const PUT_OFF_MS: u64 = 1000;

/// The maximum number of frames sent to a replica in one turn. The rest follows when it has answered.
const FRAMES_PER_TURN: usize = 4;

/// The time before a resend doubles up to this, and halves when the replica makes progress. Otherwise the duplicates for
/// a thousand shards would keep a slow replica from ever catching up.
const RESEND_MS_MAX: u64 = 16 * RESEND_MS;

/// How long an acknowledgement may be late if the groups are no longer retained. They are probably still on their way,
/// and the only other remedy is a full sync.
const LATE_MS_MAX: u64 = 2000;

/// How soon a slice is requested again if all its keys were checked out.
const READ_AGAIN_MS: u64 = 20;

/// A strong read that has run: the last group that it may have seen, and the beat that replicas must confirm.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadMark {
    number: u64,
    beat: Beat,
    epoch: Epoch,
}

#[derive(Clone, Debug)]
pub(super) struct Primary<P> {
    epoch: Epoch,
    /// Ordered by when their links broke, so that the replica that has been unreachable longest is dropped first.
    others: Vec<Other<P>>,
    /// The open request to the Raft leader, and when it was last sent.
    request: Option<(RowChange, Option<Millis>)>,
    /// Set while that request is held back.
    join: Option<Join>,
    last_sync: SyncNumber,
    beat: Beat,
    strong: u64,
    quorum: u64,
    /// The greatest group number that may have been acknowledged to a client, also by an earlier primary.
    acknowledged: u64,
    handover: Handover,
    /// See `PARK_MS_MIN`.
    park_ms: u64,
    write_times: WriteTimes,
    /// Since when all usable in-sync replicas have needed a full sync that no other member could take first.
    stuck_since: Option<Millis>,
}

/// A member that is to be marked as in sync once it has saved a group. Writes already wait for it, so that it does not
/// chase a moving target.
#[derive(Clone, Copy, Debug)]
struct Join {
    member: Member,
    number: u64,
    since: Millis,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Handover {
    No,
    /// Writes are parked; the others are getting the last of them.
    Parks {
        to: Member,
        since: Millis,
    },
    PutOff {
        since: Millis,
    },
}

/// Another member of the shard.
#[derive(Clone, Debug)]
struct Other<P> {
    member: Member,
    assignment: Version,
    in_sync: bool,
    progress: Progress<P>,
    /// The full sync that its reports must refer to.
    sync: SyncNumber,
    /// It has everything up to here.
    got: u64,
    /// When it acknowledged that group, until `take_lag` has passed it on.
    got_at: Option<Millis>,
    /// When it last reported, even if only on a duplicate.
    reported_at: Option<Millis>,
    disk: RemoteDisk,
    /// It was sent everything up to here.
    sent: u64,
    /// When it last reported progress, or was sent something while no reply was outstanding.
    since: Option<Millis>,
    /// See `RESEND_MS_MAX`.
    resend_ms: u64,
    /// The newest beat that it has confirmed, and the newest that it was sent.
    beat: Beat,
    beat_sent: Beat,
    works: bool,
    /// Its node is shutting down.
    ends: bool,
}

#[derive(Clone, Debug)]
enum Progress<P> {
    /// It has not reported its progress yet.
    Unknown,
    Streaming,
    /// It has diverged, or lacks groups that are no longer retained.
    NeedsSync {
        /// The number up to which it still counts for replies, or 0 if it has diverged.
        confirmed: u64,
    },
    Syncing(Box<Transfer<P>>),
}

#[derive(Clone, Debug)]
struct Transfer<P> {
    shadow: bool,
    /// Where the next slice begins; None once all were read.
    next: Option<u64>,
    /// The lane has been asked for it, or should be asked again later.
    reads: Reads,
    /// The number of slices that it has acknowledged.
    slices: u32,
    /// The unacknowledged slices, and how many of them were sent.
    unacknowledged: VecDeque<Slice<P>>,
    sent: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reads {
    No,
    Asked,
    /// The remaining keys were checked out.
    WaitsSince(Millis),
}

/// The state of the `Replica` that the primary needs for a turn.
pub(super) struct Shared<'a, P> {
    pub shard: Shard,
    pub me: Member,
    pub layout: Layout,
    pub row: &'a Row,
    pub context: &'a RowContext,
    pub failure_timeout: FailureTimeout,
    pub resigns: bool,
    pub rests: bool,
    pub disk: Disk,
    /// The members that flow control currently blocks.
    pub full: &'a [Member],
    pub log: &'a Log<P>,
    pub backlog: &'a Backlog,
}

impl<P> Shared<'_, P> {
    fn is_gone(&self, member: Member) -> bool {
        self.context.gone.contains(&member)
    }

    fn in_sync_min(&self) -> usize {
        self.context.copies.in_sync_min()
    }

    fn slices_in_flight_max(&self) -> usize {
        match self.layout {
            Layout::Spread => 1,
            Layout::Single => SLICES_IN_FLIGHT_MAX,
        }
    }

    fn counts(&self, member: Member) -> bool {
        self.row.assignment(member).is_some_and(|assignment| assignment.in_sync)
    }
}

impl<P: Payload> Primary<P> {
    pub fn new(row: &Row, me: Member, inherited: u64) -> Self {
        let mut primary = Self {
            epoch: row.epoch,
            others: Vec::new(),
            request: None,
            join: None,
            last_sync: SyncNumber::default(),
            beat: Beat::default(),
            strong: 0,
            quorum: 0,
            acknowledged: inherited,
            handover: Handover::No,
            park_ms: PARK_MS_MIN,
            write_times: WriteTimes::after(inherited),
            stuck_since: None,
        };
        primary.read(row, me);
        primary
    }

    /// Adopts a newer row of the same epoch.
    pub fn read(&mut self, row: &Row, me: Member) {
        // A request for an older version has either been granted or never will be.
        (self.request, self.join) = (None, None);
        if matches!(self.handover, Handover::Parks { .. }) {
            self.handover = Handover::No;
        }
        self.others.retain(|other| {
            row.assignment(other.member)
                .is_some_and(|assignment| assignment.since == other.assignment)
        });
        for assignment in row.assignments.iter().filter(|assignment| assignment.member != me) {
            if self.others.iter().all(|other| other.member != assignment.member) {
                self.others.push(Other {
                    member: assignment.member,
                    assignment: assignment.since,
                    in_sync: false,
                    progress: Progress::Unknown,
                    sync: SyncNumber::default(),
                    got: 0,
                    got_at: None,
                    reported_at: None,
                    disk: RemoteDisk::default(),
                    sent: 0,
                    since: None,
                    resend_ms: RESEND_MS,
                    beat: Beat::default(),
                    beat_sent: Beat::default(),
                    works: true,
                    ends: false,
                });
            }
        }
        for other in &mut self.others {
            other.in_sync = row.in_sync().any(|member| member == other.member);
        }
    }

    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The replicas that are streaming and have every group up to `last`.
    pub fn equals(&self, last: u64) -> impl Iterator<Item = Member> + '_ {
        let equal = move |other: &&Other<P>| {
            matches!(other.progress, Progress::Streaming) && other.got == last
        };
        self.others.iter().filter(equal).map(|other| other.member)
    }

    /// The last group that a member was sent, if it is being sent groups.
    pub fn sent_to(&self, member: Member) -> Option<u64> {
        let other = self.other(member).filter(|other| other.works)?;
        match &other.progress {
            Progress::Streaming => Some(other.sent),
            Progress::Syncing(transfer) => (transfer.slices > 0).then_some(other.sent),
            Progress::Unknown | Progress::NeedsSync { .. } => None,
        }
    }

    /// The last group that all members which are being sent groups have acknowledged.
    pub fn needless_up_to(&self) -> u64 {
        let receivers = self.others.iter().filter(|it| self.sent_to(it.member).is_some());
        receivers.map(|it| it.got).min().unwrap_or(u64::MAX)
    }

    pub fn slice_bytes(&self) -> usize {
        let bytes = |other: &Other<P>| match &other.progress {
            Progress::Syncing(it) => it.unacknowledged.iter().map(|it| it.payload.bytes()).sum(),
            Progress::Unknown | Progress::Streaming | Progress::NeedsSync { .. } => 0,
        };
        self.others.iter().map(bytes).sum()
    }

    /// The other members, each with the number up to which it has everything.
    pub fn others(&self) -> impl Iterator<Item = (Member, u64)> + '_ {
        self.others.iter().map(|other| (other.member, other.has()))
    }

    /// Whether all replicas are streaming and have every group up to `last`, and no request is open. An unreachable
    /// replica that is not in sync is ignored until its link works again.
    pub fn is_calm(&self, last: u64, row: &Row) -> bool {
        let is_calm = |other: &Other<P>| {
            if !other.works {
                return row.in_sync().all(|member| member != other.member);
            }
            let is_awaited = other.holds_up(row) && other.awaits_disk();
            matches!(other.progress, Progress::Streaming)
                && other.disk.counted() == last
                && !other.owes()
                && !is_awaited
        };
        self.request.is_none() && self.handover == Handover::No && self.others.iter().all(is_calm)
    }

    pub fn others_with(&self, number: u64) -> usize {
        let has_it = |other: &&Other<P>| {
            matches!(other.progress, Progress::Streaming) && other.disk.counted() >= number
        };
        self.others.iter().filter(has_it).count()
    }

    pub fn others_synced_with(&self, number: u64) -> usize {
        self.others.iter().filter(|other| other.disk.has_synced(number)).count()
    }

    /// How far each replica that writes wait for has saved them.
    pub fn saved_by_others<'a>(
        &'a self,
        row: &'a Row,
        me: Member,
    ) -> impl Iterator<Item = Option<u64>> + 'a {
        self.waits(row, me).map(|member| self.other(member)?.disk.saved())
    }

    pub fn awaits_disks(&self) -> bool {
        self.others.iter().any(Other::awaits_disk)
    }

    pub fn strong(&self) -> u64 {
        self.strong
    }

    pub fn quorum(&self) -> u64 {
        self.quorum
    }

    pub fn hands_over(&self) -> bool {
        let asked = |(change, _): &(RowChange, _)| matches!(change.step, Step::Promote(_));
        matches!(self.handover, Handover::Parks { .. }) || self.request.as_ref().is_some_and(asked)
    }

    /// Whether the next row grants this primary's own request for a handover.
    pub fn is_handover_granted_by(&self, next: &Row) -> bool {
        self.request.is_some_and(|(change, _)| {
            next.version == change.version.next()
                && next.primary.map(Step::Promote) == Some(change.step)
        })
    }

    pub fn mark_read(&mut self, number: u64) -> ReadMark {
        self.beat.0 += 1;
        ReadMark { number, beat: self.beat, epoch: self.epoch }
    }

    pub fn is_confirmed(
        &self,
        mark: ReadMark,
        row: &Row,
        context: &RowContext,
        me: Member,
    ) -> bool {
        let confirms = |member| {
            self.others.iter().any(|other| {
                other.member == member
                    && other.disk.counted() >= mark.number
                    && other.beat >= mark.beat
            })
        };
        let mut waits = self.waits(row, me).peekable();
        mark.epoch == self.epoch
            && (waits.peek().is_some() || context.is_one_enough())
            && waits.all(confirms)
    }

    pub fn link(&mut self, to: Member, works: bool) {
        let Some(at) = self.others.iter().position(|other| other.member == to) else { return };
        if std::mem::replace(&mut self.others[at].works, works) && !works {
            let broken = self.others.iter().filter(|other| !other.works).count() - 1;
            let other = self.others.remove(at);
            self.others.insert(broken, other);
        }
    }

    /// Calls `send` for each in-sync replica that can be sent the group after `last`, with its assignment.
    #[inline]
    pub fn offer_next(
        &mut self,
        last: u64,
        now: Millis,
        mut send: impl FnMut(Member, Version) -> bool,
    ) -> Reach {
        self.write_times.note(last + 1, now);
        let mut reach = Reach::All;
        for other in &mut self.others {
            if other.streams() && other.sent == last && send(other.member, other.assignment) {
                if !other.owes() {
                    other.since = Some(now);
                }
                other.sent += 1;
            } else {
                reach = Reach::NotAll;
            }
        }
        reach
    }

    /// Handles a replica's progress report.
    pub fn have(
        &mut self,
        from: Member,
        assignment: Version,
        have: Have,
        disk: Disk,
        log: &Log<P>,
        now: Millis,
    ) {
        let other = self.others.iter_mut().find(|o| o.member == from && o.assignment == assignment);
        let Some(other) = other else { return };
        let (before, was_unknown) =
            ((other.beat, other.got), matches!(other.progress, Progress::Unknown));
        other.beat = other.beat.max(have.beat);
        // A report about an earlier full sync is obsolete.
        if have.sync != other.sync {
            return;
        }
        let known = log.history().has(have.last);
        other.ends |= have.stage == Stage::Ends;
        match (&mut other.progress, have.stage) {
            (Progress::NeedsSync { .. }, _) => {}
            (Progress::Unknown, Stage::Whole | Stage::Ends) if known => {
                other.progress = Progress::Streaming;
                (other.got, other.sent) = (have.last.number, have.last.number);
            }
            (Progress::Streaming, Stage::Whole | Stage::Ends) if known => {
                other.got = other.got.max(have.last.number);
            }
            (Progress::Unknown | Progress::Streaming, _) | (Progress::Syncing(_), Stage::Lost) => {
                other.needs_sync();
            }
            (Progress::Syncing(_), Stage::Whole | Stage::Ends) => {
                (other.progress, other.got) = (Progress::Streaming, have.last.number);
                other.sent = other.sent.max(other.got);
            }
            (Progress::Syncing(transfer), Stage::Slices(slices)) => {
                if slices > 0 {
                    other.got = other.got.max(have.last.number);
                }
                if transfer.acknowledge(slices) {
                    other.since = Some(now);
                }
                // A slice was lost, and the replica has applied groups that come after it.
                if transfer.unacknowledged.front().is_some_and(|it| it.after.number < other.got) {
                    other.needs_sync();
                }
            }
        }
        if matches!(other.progress, Progress::Streaming) {
            other.disk.note(disk, have.last.number);
            other.reported_at = Some(now);
            if other.got > before.1 {
                other.got_at = Some(now);
            }
        }
        // Steady reads must not hide that groups were lost.
        let lacks_groups = matches!(other.progress, Progress::Streaming) && other.got < other.sent;
        if was_unknown || before.1 != other.got || (before.0 != other.beat && !lacks_groups) {
            other.note_progress(now);
        }
    }

    /// Takes a slice that the lane has read for a full sync. It shows the shard after the last group.
    pub fn read_on(
        &mut self,
        to: Member,
        sync: SyncNumber,
        read: Read<P>,
        log: &Log<P>,
        now: Millis,
    ) {
        let other = self.others.iter_mut().find(|o| o.member == to && o.sync == sync);
        let Some(other) = other else { return };
        let Progress::Syncing(transfer) = &mut other.progress else { return };
        if transfer.reads != Reads::Asked {
            return;
        }
        transfer.reads = Reads::No;
        let (payload, next) = match read {
            Read::Slice { payload, next } => (payload, next),
            Read::Waits => {
                transfer.reads = Reads::WaitsSince(now);
                return;
            }
            Read::Lost => return other.needs_sync(),
        };
        let after = log.last();
        let index = transfer.slices + transfer.unacknowledged.len() as u32;
        let first = index == 0;
        if first {
            (other.got, other.sent) = (after.number, after.number);
        }
        transfer.next = next;
        let slice = Slice {
            sync,
            index,
            after,
            history: first.then(|| log.history().clone()),
            shadow: transfer.shadow,
            is_last: next.is_none(),
            payload,
        };
        transfer.unacknowledged.push_back(slice);
    }

    /// Whether this full sync to a member is still in progress.
    pub fn gives(&self, to: Member, sync: SyncNumber) -> bool {
        let gives = |other: &Other<P>| matches!(other.progress, Progress::Syncing(_));
        self.others.iter().any(|other| other.member == to && other.sync == sync && gives(other))
    }

    pub fn turn(&mut self, shard: &Shared<'_, P>, now: Millis, out: &mut Outputs<P>) {
        self.write_times.note(shard.log.last().number, now);
        self.note_whether_stuck(shard, now);
        self.advance_safe_numbers(shard);
        let had_request = self.request.is_some();
        if self.join.is_some_and(|join| self.should_withdraw(join, shard, now)) {
            (self.request, self.join) = (None, None);
        }
        if shard.row.seal == Seal::Open {
            self.hand_over(shard, now);
        }
        if !holds(Rule::OneRequest) {
            (self.request, self.join) = (None, None);
        }
        if self.request.is_none()
            && let Some(step) = self.next_request(shard, now)
        {
            if let Step::InSync(member) = step {
                // Any group so far may be durable, and no later one becomes so without this member.
                let number = shard.log.last().number;
                self.join = Some(Join { member, number, since: now });
            }
            let (shard, version) = (shard.shard, shard.row.version);
            self.request = Some((RowChange { shard, version, step }, None));
        }
        self.join = self
            .join
            .filter(|join| !self.other(join.member).is_some_and(|it| it.may_join(join.number)));
        if let Some((change, asked_at)) = &mut self.request
            && self.join.is_none()
            && asked_at.is_none_or(|at| now.since(at) >= RESEND_MS)
        {
            *asked_at = Some(now);
            out.push((shard.shard, Output::Ask(*change)));
        }
        // Only a change of the request can have changed them.
        if had_request || self.request.is_some() {
            self.advance_safe_numbers(shard);
        }
        self.begin_syncs(shard);
        for other in &mut self.others {
            let is_full = shard.full.contains(&other.member);
            other.send(shard, self.epoch, self.beat, is_full, now, out);
        }
    }

    /// Whether a request that has not been sent yet is futile, or in the way of a more urgent one.
    fn should_withdraw(&self, join: Join, shard: &Shared<'_, P>, now: Millis) -> bool {
        let streams = |it: &Other<P>| it.works && matches!(it.progress, Progress::Streaming);
        !self.other(join.member).is_some_and(streams)
            || now.since(join.since) >= JOIN_MS_MAX
            || matches!(self.next_request(shard, now), Some(Step::Drop(_) | Step::DropAll))
    }

    /// The replicas that strong writes wait for: those in sync, and one that is about to be marked as in sync.
    fn waits<'a>(&'a self, row: &'a Row, me: Member) -> impl Iterator<Item = Member> + 'a {
        let asked = self.request.and_then(|(change, _)| match change.step {
            Step::InSync(member) if holds(Rule::WaitForJoining) => Some(member),
            _ => None,
        });
        let leaves = self.leaving().filter(|_| !holds(Rule::WaitForLeaving));
        let members = row.in_sync().filter(move |member| *member != me && Some(*member) != leaves);
        members.chain(asked)
    }

    /// The replica that the open request would drop.
    fn leaving(&self) -> Option<Member> {
        self.request.and_then(|(change, _)| match change.step {
            Step::Drop(member) => Some(member),
            _ => None,
        })
    }

    fn other(&self, member: Member) -> Option<&Other<P>> {
        self.others.iter().find(|other| other.member == member)
    }

    /// The number up to which a member counts for replies to clients.
    fn has(&self, member: Member) -> u64 {
        self.other(member).map_or(0, |other| other.disk.counted())
    }

    /// Advances the numbers up to which writes are safe.
    fn advance_safe_numbers(&mut self, shard: &Shared<'_, P>) {
        let strong = self.waits(shard.row, shard.me).map(|member| self.has(member)).min();
        let mut quorum = self.majority(shard.row.in_sync(), shard);
        // The requested change of the in-sync set may already be committed.
        match self.request.map(|(change, _)| change.step) {
            Some(Step::InSync(member)) => {
                let with = shard.row.in_sync().chain([member]);
                quorum = quorum.min(self.majority(with, shard));
            }
            Some(Step::Drop(member)) => {
                let without = shard.row.in_sync().filter(|other| *other != member);
                quorum = quorum.min(self.majority(without, shard));
            }
            _ => {}
        }
        let alone = if shard.context.is_one_enough() { shard.log.last().number } else { 0 };
        self.strong = strong.unwrap_or(alone).max(self.strong);
        self.quorum = quorum.max(self.quorum);
        self.acknowledged = self.acknowledged.max(self.strong).max(self.quorum);
    }

    /// The greatest number that a majority of these members has, and at least `in_sync_min` of them.
    fn majority(
        &self,
        members: impl Iterator<Item = Member> + Clone,
        shard: &Shared<'_, P>,
    ) -> u64 {
        let needed = (members.clone().count() / 2 + 1).max(shard.in_sync_min());
        let has = |member| match self.other(member) {
            _ if member == shard.me => shard.log.last().number,
            Some(other) => other.confirmed(shard.layout),
            None => 0,
        };
        let numbers = members.map(has);
        // A quadratic search is fastest here, because there are few members and this runs for each write.
        let have = |least: &u64| numbers.clone().filter(|number| number >= least).count() >= needed;
        numbers.clone().filter(have).max().unwrap_or(0)
    }

    /// The next change to the in-sync set.
    fn next_request(&self, shard: &Shared<'_, P>, now: Millis) -> Option<Step> {
        let mut leaves = self.others.iter().filter(|other| {
            let assignment = shard.row.assignment(other.member);
            let unfit =
                !other.works || other.ends || matches!(other.progress, Progress::NeedsSync { .. });
            let wanted =
                unfit || shard.is_gone(other.member) || assignment.is_some_and(|s| s.leaves);
            wanted && shard.counts(other.member) && self.may_drop(other.member, shard)
        });
        if let Some(other) = leaves.next() {
            return Some(Step::Drop(other.member));
        }
        if self.must_drop_all(shard, now) {
            return Some(Step::DropAll);
        }
        if shard.row.seal != Seal::Open {
            return self.may_seal(shard).then_some(Step::Seal);
        }
        let are_few = shard.row.in_sync().filter(|member| !shard.is_gone(*member)).count()
            < shard.in_sync_min();
        // No replica keeps up with a primary that acknowledges by itself. `Join` makes writes wait until one has all.
        let acknowledges_alone = shard.in_sync_min() == 1 && shard.row.in_sync().count() == 1;
        let mut joins = self.others.iter().filter(|other| {
            let assignment = shard.row.assignment(other.member);
            let streams = matches!(other.progress, Progress::Streaming)
                && other.works
                && (!other.ends || are_few);
            let wanted =
                assignment.is_some_and(|assignment| !assignment.in_sync && !assignment.leaves);
            streams
                && wanted
                && !shard.is_gone(other.member)
                && (other.got >= self.acknowledged || acknowledges_alone)
                && other.may_join(0)
        });
        joins.next().map(|other| Step::InSync(other.member))
    }

    /// Whether a change of the layout waits for this row, and all in-sync replicas have its final data.
    fn may_seal(&self, shard: &Shared<'_, P>) -> bool {
        let is_equal = |member| self.equals(shard.log.last().number).any(|it| it == member);
        let last = shard.log.last().number;
        let mut saved = self.saved_by_others(shard.row, shard.me).chain([shard.disk.saved(last)]);
        shard.row.seal == Seal::Wanted
            && (saved.all(|number| number == Some(last)) || !holds(Rule::SyncBeforeSeal))
            && shard.rests
            && self.waits(shard.row, shard.me).all(is_equal)
    }

    /// Whether the remaining live replicas are enough, in number and in zones, and have every acknowledged write.
    fn may_drop(&self, member: Member, shard: &Shared<'_, P>) -> bool {
        let stays = |other: &Member| *other != member && !shard.is_gone(*other);
        let stay = shard.row.in_sync().filter(stays);
        if stay.clone().count() < shard.in_sync_min() {
            // Too few would remain, but dropping a replica that is certainly dead loses nothing.
            return shard.is_gone(member) || !holds(Rule::KeepTwo);
        }
        // In `single`, a replica cannot stay in sync during a full sync.
        let must_discard = |it: &Other<P>| {
            shard.layout == Layout::Single
                && it.works
                && matches!(it.progress, Progress::NeedsSync { .. })
        };
        if shard.context.zone_guards.contains(&member)
            && !self.other(member).is_some_and(must_discard)
        {
            return false;
        }
        !holds(Rule::DropAfterMajority) || self.majority(stay, shard) >= self.acknowledged
    }

    /// Parks writes when the shard should get another primary, and requests the handover once all in-sync replicas have
    /// every group and have confirmed every read. No reply waits for them after that.
    fn hand_over(&mut self, shard: &Shared<'_, P>, now: Millis) {
        let fit = |member: &Member| {
            let streams = |other: &Other<P>| {
                other.member == *member
                    && other.works
                    && !other.ends
                    && matches!(other.progress, Progress::Streaming)
            };
            self.others.iter().any(streams) && shard.counts(*member) && !shard.is_gone(*member)
        };
        match self.handover {
            Handover::PutOff { since } if now.since(since) < PUT_OFF_MS => {}
            Handover::No | Handover::PutOff { .. } => {
                let leaves =
                    shard.row.assignment(shard.me).is_some_and(|assignment| assignment.leaves);
                let may_be_primary = |member: &Member| {
                    let stays =
                        shard.row.assignment(*member).is_some_and(|assignment| !assignment.leaves);
                    *member != shard.me && stays && fit(member)
                };
                let preferred = shard.row.preferred.filter(may_be_primary);
                // Adjacent shards choose different replicas, so that the other nodes share a stopping node's primaries.
                let any_replica = || {
                    let mut able = shard.row.in_sync().filter(may_be_primary);
                    let count = able.clone().count().max(1);
                    able.nth(shard.shard.index() % count)
                };
                let to =
                    preferred.or_else(|| (leaves || shard.resigns).then(any_replica).flatten());
                if let (Some(to), None) = (to, &self.request) {
                    self.handover = Handover::Parks { to, since: now };
                }
            }
            Handover::Parks { to, since } if self.request.is_none() => {
                let last = shard.log.last().number;
                let rests = shard.rests || !holds(Rule::RestFirst);
                let has_all = |member| {
                    let beat = self.other(member).map_or_default(|it| it.beat);
                    self.has(member) >= last && beat >= self.beat
                };
                if rests && self.waits(shard.row, shard.me).all(has_all) {
                    let step = Step::Promote(to);
                    let version = shard.row.version;
                    self.request = Some((RowChange { shard: shard.shard, version, step }, None));
                } else if now.since(since) >= self.park_ms_max(shard.layout) {
                    self.handover = Handover::PutOff { since: now };
                    // More time does not help a replica that is unreachable.
                    if self.others.iter().all(|it| it.works || !it.in_sync) {
                        self.park_ms = PARK_MS_MAX.min(2 * self.park_ms);
                    }
                }
            }
            Handover::Parks { .. } => {}
        }
    }

    fn park_ms_max(&self, layout: Layout) -> u64 {
        match layout {
            Layout::Spread if !self.others.iter().any(|it| it.disk.delays_replies()) => {
                self.park_ms
            }
            Layout::Spread | Layout::Single => PARK_MS_MAX,
        }
    }

    /// Starts full syncs to the replicas that need one.
    fn begin_syncs(&mut self, shard: &Shared<'_, P>) {
        let asked = self.request.map(|(change, _)| change.step);
        for at in 0..self.others.len() {
            let other = &self.others[at];
            let member = other.member;
            let must = matches!(other.progress, Progress::NeedsSync { .. });
            let joins = asked == Some(Step::InSync(member)) && holds(Rule::SyncAfterRequest);
            if !must || joins || !other.works || shard.is_gone(member) {
                continue;
            }
            let counts = shard.counts(member) && holds(Rule::SyncAfterDrop);
            if counts
                && (shard.layout == Layout::Single
                    || asked == Some(Step::Drop(member))
                    || self.may_drop(member, shard))
            {
                continue;
            }
            // An in-sync replica that cannot be dropped keeps its old data, and syncs into a shadow replica.
            self.last_sync.0 += 1;
            self.others[at].sync_again(self.last_sync, counts);
        }
    }
}

impl<P: Payload> Other<P> {
    /// Whether it is in sync, and is being sent the primary's changes.
    #[inline]
    fn streams(&self) -> bool {
        self.in_sync && self.works && matches!(self.progress, Progress::Streaming)
    }

    /// The number up to which it has the primary's groups, or 0 while that is unknown.
    fn has(&self) -> u64 {
        match self.progress {
            Progress::Streaming => self.got,
            Progress::Unknown | Progress::NeedsSync { .. } | Progress::Syncing(_) => 0,
        }
    }

    /// Whether it may be marked as in sync while the groups up to this number may be durable.
    fn may_join(&self, number: u64) -> bool {
        let rule =
            if self.disk.has_journal() { Rule::JoinAfterDisk } else { Rule::JoinAfterMemory };
        self.disk.saved() >= Some(number) || !holds(rule)
    }

    fn awaits_disk(&self) -> bool {
        matches!(self.progress, Progress::Streaming) && self.disk.saved() < Some(self.got)
    }

    /// Whether a change of the row may wait for its disk.
    fn holds_up(&self, row: &Row) -> bool {
        !self.in_sync || row.seal == Seal::Wanted
    }

    fn note_progress(&mut self, now: Millis) {
        (self.since, self.resend_ms) = (Some(now), RESEND_MS.max(self.resend_ms / 2));
    }

    fn needs_sync(&mut self) {
        (self.progress, self.got) = (Progress::NeedsSync { confirmed: 0 }, 0);
        self.disk = RemoteDisk::default();
    }

    /// Notes that its data is sound, but the next group is no longer retained.
    fn fall_behind(&mut self) {
        let confirmed = self.disk.counted();
        self.needs_sync();
        self.progress = Progress::NeedsSync { confirmed };
    }

    fn sync_again(&mut self, sync: SyncNumber, shadow: bool) {
        (self.sync, self.got, self.sent) = (sync, 0, 0);
        let transfer = Transfer {
            shadow,
            next: Some(0),
            reads: Reads::No,
            slices: 0,
            unacknowledged: VecDeque::new(),
            sent: 0,
        };
        self.progress = Progress::Syncing(Box::new(transfer));
    }

    /// Whether a reply from it is outstanding.
    fn owes(&self) -> bool {
        let asked = match &self.progress {
            Progress::Unknown => true,
            Progress::Syncing(transfer) => transfer.sent > 0,
            Progress::Streaming | Progress::NeedsSync { .. } => false,
        };
        asked || self.sent > self.got || self.beat_sent > self.beat
    }

    /// Prepares to resend what it has not acknowledged in time. Returns whether there is any.
    fn rewind_if_late(&mut self, shard: &Shared<'_, P>, now: Millis) -> bool {
        let has_waited = |ms| self.since.is_none_or(|since| now.since(since) >= ms);
        let can_resend = || {
            matches!(self.progress, Progress::Unknown)
                || shard.log.after(self.got, self.sent, shard.backlog).is_some()
        };
        // A joining replica that waited would fall further behind, and no reply waits for its full sync.
        let is_patient = || self.in_sync && !has_waited(LATE_MS_MAX) && !can_resend();
        let late = self.owes() && has_waited(self.resend_ms) && !is_patient();
        if late {
            self.sent = self.got;
            if self.since.is_some() {
                self.resend_ms = RESEND_MS_MAX.min(2 * self.resend_ms);
            }
        }
        if late || !self.owes() {
            self.since = Some(now);
        }
        late
    }

    /// Sends what it lacks. `is_full` means that flow control blocks it.
    fn send(
        &mut self,
        shard: &Shared<'_, P>,
        epoch: Epoch,
        beat: Beat,
        is_full: bool,
        now: Millis,
        out: &mut Outputs<P>,
    ) {
        if shard.is_gone(self.member) || !self.works {
            return;
        }
        if is_full {
            self.since = Some(now); // What it has not answered is still on its way.
            return;
        }
        let late = self.rewind_if_late(shard, now);
        let mut until = shard.log.last().number;
        let mut ask = beat > self.beat_sent || (late && beat > self.beat);
        let mut slices = None;
        let is_urgent = self.holds_up(shard.row);
        match &mut self.progress {
            Progress::NeedsSync { .. } => return,
            Progress::Unknown => {
                (self.sent, ask) = (until, ask || late);
            }
            Progress::Streaming => {
                ask |= self.disk.should_poll(self.got, is_urgent, now);
            }
            Progress::Syncing(transfer) => {
                if let Some(from) = transfer.wants(shard.slices_in_flight_max(), now) {
                    transfer.reads = Reads::Asked;
                    let (to, sync) = (self.member, self.sync);
                    out.push((shard.shard, Output::Read { to, sync, from }));
                }
                if let Some(last) = transfer.unacknowledged.back() {
                    // The groups after the last slice wait until it is acknowledged or another slice follows.
                    until = last.after.number;
                    if late {
                        transfer.sent = 0;
                    }
                    slices = Some(transfer);
                } else if transfer.slices == 0 {
                    return;
                }
            }
        }
        let mut send_body = |body| {
            let message = Message { epoch, assignment: self.assignment, body };
            let is_long = message.long().is_some();
            out.push((shard.shard, Output::Send { to: self.member, message }));
            is_long // More would overtake it.
        };
        let mut frames = 0;
        loop {
            let slice = slices.as_ref().and_then(|it| it.unacknowledged.get(it.sent));
            let until = slice.map_or(until, |slice| slice.after.number);
            if self.sent >= until && !ask {
                let (Some(slice), Some(transfer)) = (slice.cloned(), &mut slices) else { return };
                transfer.sent += 1;
                if send_body(Body::Slice(Box::new(slice))) {
                    return;
                }
                continue;
            }
            if frames == FRAMES_PER_TURN {
                return;
            }
            frames += 1;
            let Some((after, groups)) = shard.log.after(self.sent, until, shard.backlog) else {
                return self.fall_behind();
            };
            self.sent += groups.len() as u64;
            (self.beat_sent, ask) = (beat, false);
            if send_body(Body::Frame { beat, after, groups }) {
                return;
            }
        }
    }
}

impl<P> Transfer<P> {
    /// Notes that the replica has this many slices. Returns whether that is more than before.
    fn acknowledge(&mut self, slices: u32) -> bool {
        let count = (slices.saturating_sub(self.slices) as usize).min(self.unacknowledged.len());
        self.unacknowledged.drain(..count);
        self.slices += count as u32;
        self.sent = self.sent.saturating_sub(count);
        count > 0
    }

    /// The cursor of the slice to read now, if any.
    fn wants(&self, in_flight_max: usize, now: Millis) -> Option<u64> {
        let may_read = match self.reads {
            Reads::No => true,
            Reads::Asked => false,
            Reads::WaitsSince(since) => now.since(since) >= READ_AGAIN_MS,
        };
        self.next.filter(|_| may_read && self.unacknowledged.len() < in_flight_max)
    }
}
