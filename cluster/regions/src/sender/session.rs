//! This module is the sending end of a session. It holds requests until there is something to send, and decides what
//! goes into each answer.

use std::collections::VecDeque;

use ringlane_base::wire::{Reader, Wire};
use ringlane_base::{Millis, Shard, ShardMap, ShardSet};
use ringlane_codec::BlockWriter;
use ringlane_store::check_name;
use ringlane_store::regions::{Sent, VersionVector};

use super::shard_sender::{Buffers, ScanJob, ShardSender};
use crate::compression::Compressing;
use crate::format::{
    Answer, AnswerHead, COMPRESSED_VERSION, CREDIT_MAX, CREDIT_MIN, Ending, FLAGS_VERSION,
    HEARTBEAT_MS_MAX, HEARTBEAT_MS_MIN, Instruction, Item, LISTING_VERSION, PLAIN_VERSION,
    PULLS_MAX, REPORT_INTERVAL_MS, RETRY_MS, SCANS_MAX, ScanKind, encode,
};
use crate::output::{Output, Outputs, SessionId};
use crate::turn::Turn;

/// A session ends when no request has followed its last answer for this long.
const ABANDONED_MS: u64 = 15_000;
/// An answer of this size takes no further state. It is above the largest value, so only huge keys reach it.
const LARGE_ANSWER_BYTES: usize = 3 << 19;

pub struct Session<T> {
    pub id: SessionId,
    pub region: String,
    /// The shard by which the requests find this lane.
    pub route: Shard,
    pub heard_at: Millis,
    /// The newest format that the receiver can read.
    pub version: u8,
    blocks: BlockWriter,
    /// The last answer, until it has been compressed. No other is made meanwhile.
    unfinished: Option<(T, Compressing)>,
    /// The unanswered requests, with the times of their arrival.
    held: VecDeque<(T, Millis)>,
    answers: u64,
    answered_at: Millis,
    heartbeat_ms: u32,
    shard_senders: ShardMap<ShardSender>,
    scans: VecDeque<ScanJob>,
    /// The shards that may have writes to send, and since when there have been any.
    changed: ShardSet,
    changed_since: Option<Millis>,
    /// The next answer continues after this shard.
    last_served: Shard,
    /// The shards whose writes or scans had to wait in the last step.
    blocked: ShardSet,
    /// The shards whose `seen` has risen by the writes of other regions.
    unreported: ShardSet,
    report_at: Millis,
    notices: Option<Notices>,
}

/// What the receiver has still to be told about shards as a whole.
#[derive(Default)]
struct Notices {
    have_primaries_changed: bool,
    dropped: ShardSet,
    uncovered: ShardSet,
}

/// Answers a request that belongs to no session.
pub fn refuse<T>(ticket: T, ending: Ending, out: &mut Outputs<T>) {
    out.push_back(Output::Answer { ticket, payload: encode(&Answer::Ended(ending), &[]) });
}

impl<T> Session<T> {
    /// Reads the instruction that begins a session.
    pub fn open(id: SessionId, instructions: &mut Reader<'_>, now: Millis) -> Option<Self> {
        let Ok(Instruction::Open { region, route }) = Instruction::read(instructions) else {
            return None;
        };
        let region =
            str::from_utf8(region).ok().filter(|name| check_name("region", name).is_ok())?;
        Some(Self {
            id,
            region: region.to_owned(),
            route,
            heard_at: now,
            version: PLAIN_VERSION,
            blocks: BlockWriter::default(),
            unfinished: None,
            held: VecDeque::new(),
            answers: 0,
            answered_at: now,
            heartbeat_ms: HEARTBEAT_MS_MIN,
            shard_senders: ShardMap::default(),
            scans: VecDeque::new(),
            changed: ShardSet::default(),
            changed_since: None,
            last_served: Shard::FIRST,
            blocked: ShardSet::default(),
            unreported: ShardSet::default(),
            report_at: now,
            notices: Some(Notices { have_primaries_changed: true, ..Notices::default() }),
        })
    }

    /// Holds a request and follows its instructions. After an error, the caller ends the session.
    pub fn on_pull(
        &mut self,
        ticket: T,
        number: u64,
        mut instructions: Reader<'_>,
        primaries: &ShardSet,
        now: Millis,
    ) -> Result<(), Ending> {
        let expected = self.answers + self.held.len() as u64;
        self.held.push_back((ticket, now));
        self.heard_at = now;
        if number != expected {
            return Err(Ending::Restart);
        }
        if self.held.len() > PULLS_MAX {
            return Err(Ending::Malformed);
        }
        while !instructions.is_empty() {
            self.follow(
                Instruction::read(&mut instructions).map_err(|_| Ending::Malformed)?,
                primaries,
            )?;
        }
        Ok(())
    }

    pub fn end(&mut self, ending: Ending, out: &mut Outputs<T>) {
        if let Some((ticket, _)) = self.unfinished.take() {
            refuse(ticket, ending, out);
        }
        self.held.drain(..).for_each(|(ticket, _)| refuse(ticket, ending, out));
    }

    pub fn change_shards(&mut self, lost: &ShardSet) {
        self.notices.get_or_insert_default().have_primaries_changed = true;
        (self.shard_senders.keys() & *lost).iter().for_each(|shard| self.drop_shard(shard));
    }

    pub fn announce_uncovered(&mut self, shards: &ShardSet) {
        self.notices.get_or_insert_default().uncovered.extend(shards.iter());
    }

    pub fn note_changes(&mut self, shards: &ShardSet, now: Millis) {
        self.changed = self.changed | (*shards & self.shard_senders.keys());
        if !self.changed.is_empty() {
            self.changed_since.get_or_insert(now);
        }
    }

    pub fn is_welcomed(&self) -> bool {
        self.answers > 0
    }

    pub fn is_abandoned(&self, now: Millis) -> bool {
        self.held.is_empty()
            && self.unfinished.is_none()
            && now.since(self.answered_at) >= ABANDONED_MS
    }

    pub fn is_blocked_on(&self, shard: Shard) -> bool {
        self.blocked.has(shard) && !self.held.is_empty()
    }

    pub fn is_syncing(&self) -> bool {
        self.scans.front().is_some_and(|job| job.kind != ScanKind::Routine)
    }

    pub fn shard_count(&self) -> usize {
        self.shard_senders.keys().len()
    }

    pub fn report(&self, shard: Shard) -> Option<&VersionVector> {
        self.shard_senders.get(shard).map(|shard_sender| &shard_sender.receiver_seen)
    }

    pub fn due(&self, now: Millis) -> Millis {
        if self.unfinished.is_some() {
            now
        } else if self.held.is_empty() {
            self.answered_at.plus(ABANDONED_MS)
        } else if self.has_work() || self.held.len() > CREDIT_MAX {
            now
        } else if !self.blocked.is_empty() {
            now.plus(RETRY_MS)
        } else if self.unreported.is_empty() {
            self.heartbeat_at()
        } else {
            self.heartbeat_at().min(self.report_at)
        }
    }

    pub fn step(
        &mut self,
        lane: u64,
        turn: &mut Turn<'_>,
        buffers: &mut Buffers,
        out: &mut Outputs<T>,
    ) {
        if self.unfinished.is_some() {
            return self.finish_answer(turn, out);
        }
        self.blocked = ShardSet::default();
        if self.held.is_empty() || self.due(turn.now) > turn.now {
            return;
        }
        let is_heartbeat_due = turn.now >= self.heartbeat_at();
        if !self.is_welcomed() {
            Item::Welcome { lane, description: turn.description.clone() }.write(&mut buffers.items);
        }
        self.send_notices(&turn.primaries, &mut buffers.items);
        self.send_reports(turn, &mut buffers.items);
        self.send_writes(turn, buffers);
        if !buffers.items.is_empty() {
            self.heartbeat_ms = HEARTBEAT_MS_MIN;
        }
        if self.has_credit_for_scans() || !buffers.items.is_empty() {
            self.send_scans(turn, buffers);
        }
        if !buffers.items.is_empty() || self.held.len() > CREDIT_MAX {
            self.answer(&buffers.items, turn, out);
        } else if is_heartbeat_due {
            self.send_heartbeat(turn, out);
        }
        buffers.clear();
        self.finish_answer(turn, out);
    }

    fn finish_answer(&mut self, turn: &mut Turn<'_>, out: &mut Outputs<T>) {
        let Some((ticket, mut answer)) = self.unfinished.take() else { return };
        match answer.step(&mut self.blocks, turn.codec, &mut turn.allowance) {
            Some(payload) => out.push_back(Output::Answer { ticket, payload }),
            None => self.unfinished = Some((ticket, answer)),
        }
    }

    /// An instruction may concern a shard that was dropped while it was on its way.
    fn follow(&mut self, instruction: Instruction<'_>, primaries: &ShardSet) -> Result<(), Ending> {
        match instruction {
            Instruction::Open { .. } => return Err(Ending::Malformed),
            Instruction::Subscribe { shard, seen } if primaries.has(shard) => {
                let shard_sender = self.shard_senders.get_or_default(shard);
                (shard_sender.receiver_seen, shard_sender.may_list) =
                    (seen, self.version >= LISTING_VERSION);
                shard_sender.may_send_flags = self.version >= FLAGS_VERSION;
                self.changed.insert(shard);
            }
            Instruction::Unsubscribe { shard }
            | Instruction::Seen { shard, .. }
            | Instruction::Scan { shard, .. }
                if self.shard_senders.get(shard).is_none() => {}
            Instruction::Subscribe { shard, .. } | Instruction::Unsubscribe { shard } => {
                self.drop_shard(shard);
            }
            Instruction::Seen { shard, seen } => {
                self.shard_senders.get_or_default(shard).receiver_seen.join(&seen);
            }
            Instruction::Scan { .. } if self.scans.len() == SCANS_MAX => {
                return Err(Ending::Malformed);
            }
            Instruction::Scan { shard, kind } => {
                let goes_first = |job: &ScanJob| job.kind.urgency() >= kind.urgency();
                self.scans
                    .insert(self.scans.partition_point(goes_first), ScanJob::new(shard, kind));
            }
        }
        Ok(())
    }

    fn drop_shard(&mut self, shard: Shard) {
        if self.shard_senders.remove(shard).is_some() {
            self.scans.retain(|job| job.shard != shard);
        }
        self.changed.remove(shard);
        self.unreported.remove(shard);
        self.notices.get_or_insert_default().dropped.insert(shard);
    }

    fn has_work(&self) -> bool {
        self.notices.is_some()
            || !(self.changed - self.blocked).is_empty()
            || (self.has_scans() && self.has_credit_for_scans())
    }

    fn has_scans(&self) -> bool {
        self.scans.iter().any(|job| !self.blocked.has(job.shard))
    }

    /// The last request is kept for new writes.
    fn has_credit_for_scans(&self) -> bool {
        self.held.len() > 1
    }

    fn lacks_credit(&self) -> bool {
        self.held.is_empty()
            || (self.held.len() < CREDIT_MIN && (self.has_work() || self.has_scans()))
    }

    fn heartbeat_at(&self) -> Millis {
        self.answered_at.plus(self.heartbeat_ms.into())
    }

    fn send_notices(&mut self, primaries: &ShardSet, items: &mut Vec<u8>) {
        let Some(notices) = self.notices.take() else { return };
        if notices.have_primaries_changed {
            Item::Shards { shards: *primaries }.write(items);
        }
        notices.dropped.iter().for_each(|shard| Item::Dropped { shard }.write(items));
        (notices.uncovered & self.shard_senders.keys())
            .iter()
            .for_each(|shard| Item::Uncovered { shard }.write(items));
    }

    fn send_reports(&mut self, turn: &mut Turn<'_>, items: &mut Vec<u8>) {
        if turn.now < self.report_at {
            return;
        }
        for shard in self.unreported.iter() {
            if turn.is_spent() {
                return;
            }
            self.unreported.remove(shard);
            self.shard_senders.get_or_default(shard).send_vectors(shard, turn, items);
            turn.charge(shard);
        }
        self.report_at = turn.now.plus(REPORT_INTERVAL_MS);
    }

    /// Writes go before scans, but leave them half of the slice, so that neither starves the other.
    fn send_writes(&mut self, turn: &mut Turn<'_>, buffers: &mut Buffers) {
        let for_scans = (!self.scans.is_empty()).then(|| turn.reserve(2));
        let (changed, last) = (self.changed, self.last_served);
        for shard in changed
            .iter()
            .filter(|it| *it > last)
            .chain(changed.iter().take_while(|it| *it <= last))
        {
            if turn.is_spent() {
                break;
            }
            self.last_served = shard;
            let shard_sender = self.shard_senders.get_or_default(shard);
            match shard_sender.send_writes(shard, turn, buffers) {
                Sent::All => self.changed.remove(shard),
                Sent::More => {}
                Sent::Waits => {
                    self.blocked.insert(shard);
                    continue;
                }
            }
            if !shard_sender.has_reported(turn.store.regions().seen(shard)) {
                self.unreported.insert(shard);
            }
            turn.charge(shard);
        }
        self.changed_since = self.changed_since.filter(|_| !self.changed.is_empty());
        if let Some(reserved) = for_scans.filter(|_| buffers.items.len() < LARGE_ANSWER_BYTES) {
            turn.release(reserved);
        }
    }

    fn send_scans(&mut self, turn: &mut Turn<'_>, buffers: &mut Buffers) {
        let mut index = 0;
        while !turn.is_spent()
            && let Some(job) = self.scans.get_mut(index)
        {
            let shard = job.shard;
            match self.shard_senders.get_or_default(shard).send_scan(job, turn, buffers) {
                Sent::All => {
                    self.scans.remove(index);
                    turn.charge(shard);
                }
                Sent::More => return,
                Sent::Waits => {
                    self.blocked.insert(shard);
                    index += 1;
                }
            }
        }
    }

    /// Answers the oldest request, and returns the credit that an idle session does not need. The fewer shards a
    /// session has, the rarer its heartbeats become, so a link's idle traffic does not grow with its sessions.
    fn send_heartbeat(&mut self, turn: &Turn<'_>, out: &mut Outputs<T>) {
        let longest_ms = HEARTBEAT_MS_MAX / self.shard_count().max(1) as u32;
        self.heartbeat_ms = (2 * self.heartbeat_ms).min(longest_ms).max(HEARTBEAT_MS_MIN);
        self.answer(&[], turn, out);
        while self.held.len() >= CREDIT_MIN {
            self.answer(&[], turn, out);
        }
    }

    fn answer(&mut self, items: &[u8], turn: &Turn<'_>, out: &mut Outputs<T>) {
        let (ticket, arrived_at) = self.held.pop_front().expect("the caller has seen a request");
        let age_ms = |time| u32::try_from(turn.now.since(time)).unwrap_or(u32::MAX);
        let head = AnswerHead {
            number: self.answers,
            wall: turn.store.now().wall,
            steady: turn.store.now().steady,
            held_ms: age_ms(arrived_at),
            backlog_ms: self.changed_since.map_or(0, age_ms),
            heartbeat_ms: self.heartbeat_ms,
            wants_credit: self.is_welcomed() && self.lacks_credit(),
            invalidated: if items.is_empty() {
                VersionVector::default()
            } else {
                turn.store.regions().applied_invalidations().clone()
            },
        };
        (self.answers, self.answered_at) = (self.answers + 1, turn.now);
        let head = Answer::Items(head);
        if self.version >= COMPRESSED_VERSION && turn.codec.should_compress(items) {
            self.unfinished = Some((ticket, Compressing::new(&head, items)));
        } else {
            out.push_back(Output::Answer { ticket, payload: encode(&head, items) });
        }
    }
}
