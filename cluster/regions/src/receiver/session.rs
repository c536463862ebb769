//! This module is the receiving end of a session. It sends requests, and checks, queues and applies their answers in
//! order.

use std::collections::VecDeque;

use ringlane_base::wire::{Malformed, Reader, Wire, bytes_of};
use ringlane_base::{Millis, Now, Shard, ShardSet};
use ringlane_codec::BlockReader;
use ringlane_store::regions::CLOCK_AHEAD_MS_MAX;

use super::credit::{Credit, clock_difference_ms};
use super::merging::{Applied, Merging};
use super::progress::Progress;
use super::subscriptions::Subscriptions;
use crate::compression::Decompressing;
use crate::failure::Failure;
use crate::format::{
    ANSWER_BYTES_MAX, Answer, AnswerHead, Ending, HEARTBEAT_MS_MAX, HEARTBEAT_MS_MIN, Instruction,
    Item, LISTING_VERSION, PLAIN_VERSION, RETRY_MS, RequestHead, decode, encode_as,
    has_compressed_version, newest_version,
};
use crate::output::{Output, Outputs, SessionId};
use crate::turn::Turn;

/// A session fails when an answer is this much later than the sender has promised.
const SILENCE_MS_MAX: u64 = 8000;
/// When it is this much later, the silence counts as lag.
const SILENCE_MS_NOTICED: u64 = 1000;
/// The most that the clocks may differ. The margin catches a clock that is wrong by exactly a day.
const CLOCK_DIFFERENCE_MS_MAX: u64 = CLOCK_AHEAD_MS_MAX - 60_000;

pub struct Session {
    pub id: SessionId,
    /// The shard whose primary gets the requests.
    route: Shard,
    /// The sending lane, once its region has been checked, and the shards that it is primary of.
    pub lane: Option<u64>,
    pub offered: ShardSet,
    pub subscriptions: Subscriptions,
    pub credit: Credit,
    /// The instructions of the first request, until it is answered. A sender that refuses its version gets them again.
    opening: Option<Vec<u8>>,
    version: u8,
    blocks: BlockReader,
    queue: VecDeque<Queued>,
    pub blocked_on: Option<Shard>,
    pub heard_at: Millis,
    /// The sender has promised an answer by this time.
    expected_at: Millis,
    /// The age of the sender's oldest unsent write when the last answer had been applied.
    lag_ms: u64,
}

struct Queued {
    head: AnswerHead,
    arrived: Now,
    payload: Vec<u8>,
    item_bytes: usize,
    /// Where the next block begins, or the first item that has not been applied completely.
    position: usize,
    /// Its result replaces the payload.
    decompressing: Option<Decompressing>,
    merging: Merging,
}

impl Queued {
    /// Its memory, including what decompression will take.
    fn bytes(&self) -> usize {
        self.payload.len() + self.decompressing.as_ref().map_or(0, Decompressing::item_bytes)
    }
}

impl Session {
    /// Opens a session of the region `name` with the lane that is primary of `route`.
    pub fn open<T>(
        id: SessionId,
        route: Shard,
        name: &str,
        progress: &mut Progress,
        turn: &Turn<'_>,
        out: &mut Outputs<T>,
    ) -> Self {
        let now = turn.now;
        let opening = bytes_of(&Instruction::Open { region: name.as_bytes(), route });
        let mut session = Self {
            id,
            route,
            lane: None,
            offered: ShardSet::default(),
            subscriptions: Subscriptions::default(),
            credit: Credit::default(),
            opening: Some(opening.clone()),
            version: newest_version(turn.store),
            blocks: BlockReader::default(),
            queue: VecDeque::new(),
            blocked_on: None,
            heard_at: now,
            expected_at: now.plus(HEARTBEAT_MS_MIN.into()),
            lag_ms: 0,
        };
        session.pull(&opening, progress, now, out);
        session
    }

    /// Returns the bytes that it has added to the queue.
    pub fn on_answer<T>(
        &mut self,
        payload: Vec<u8>,
        now: Now,
        progress: &mut Progress,
        out: &mut Outputs<T>,
    ) -> Result<usize, Failure> {
        let opening = self.opening.take();
        let (head, mut items) = match decode(&payload, ANSWER_BYTES_MAX)? {
            (Answer::Items(head), items) => (head, items),
            (Answer::Ended(Ending::Restart), _) => return Err(Failure::Interrupted),
            (Answer::Ended(Ending::Malformed), _) => return Err(Failure::MalformedRequest),
            (Answer::Ended(Ending::OtherFormatVersion), _) => {
                let opening = opening
                    .filter(|_| self.version > PLAIN_VERSION)
                    .ok_or(Failure::FormatRefused)?;
                (self.opening, self.version) = (Some(opening.clone()), self.version - 1);
                self.credit = Credit::default();
                self.pull(&opening, progress, now.steady, out);
                return Ok(0);
            }
        };
        if self.credit.expected(self.queue.len()) != Some(head.number) {
            return Err(Failure::Interrupted);
        }
        self.heard_at = now.steady;
        let difference_ms = clock_difference_ms(&head, now);
        if difference_ms.unsigned_abs() > CLOCK_DIFFERENCE_MS_MAX {
            self.credit.clock_offset_ms = difference_ms;
            return Err(if difference_ms > 0 { Failure::ClockAhead } else { Failure::ClockBehind });
        }
        let merging = Merging {
            clocks: (head.steady, now.steady),
            merged_bytes: 0,
            flushes: None,
            invalidated: head.invalidated.clone(),
        };
        let decompressing =
            has_compressed_version(&payload).then(|| Decompressing::new(&mut items)).transpose()?;
        let item_bytes = decompressing.as_ref().map_or(items.left(), Decompressing::item_bytes);
        let position = payload.len() - items.left();
        let answer =
            Queued { head, arrived: now, payload, item_bytes, position, decompressing, merging };
        let bytes = answer.bytes();
        self.queue.push_back(answer);
        Ok(bytes)
    }

    /// Whether the first answer has been applied.
    pub fn is_established(&self) -> bool {
        self.lane.is_some()
    }

    pub fn queued_bytes(&self) -> usize {
        self.queue.iter().map(Queued::bytes).sum()
    }

    pub fn lag_ms(&self, now: Millis) -> u64 {
        let is_late = now.since(self.expected_at) >= SILENCE_MS_NOTICED;
        let waits_since =
            self.queue.front().map(|it| it.arrived.steady).or(is_late.then_some(self.heard_at));
        self.lag_ms + waits_since.map_or(0, |since| now.since(since))
    }

    pub fn due(&self, now: Millis) -> Millis {
        let answers = match (self.queue.is_empty(), self.blocked_on) {
            (true, _) => self.expected_at.plus(SILENCE_MS_MAX),
            (false, Some(_)) => now.plus(RETRY_MS),
            (false, None) => now,
        };
        if self.may_instruct() { answers.min(self.subscriptions.due()) } else { answers }
    }

    /// Applies the answers that have arrived from the region `link`, as far as the slice allows.
    pub fn apply(
        &mut self,
        link: &str,
        progress: &mut Progress,
        turn: &mut Turn<'_>,
    ) -> Result<(), Failure> {
        if self.queue.is_empty() && turn.now.since(self.expected_at) >= SILENCE_MS_MAX {
            return Err(Failure::Silent);
        }
        self.blocked_on = None;
        while let Some(mut answer) = self.queue.pop_front() {
            self.subscriptions.wake();
            match self.apply_answer(&mut answer, link, progress, turn)? {
                Applied::All => {
                    self.complete(&answer, turn);
                    continue;
                }
                Applied::Partly => {}
                Applied::Blocked(shard) => self.blocked_on = Some(shard),
            }
            self.queue.push_front(answer);
            break;
        }
        Ok(())
    }

    /// Sends the instructions that are due, and renews the sender's credit.
    pub fn request<T>(
        &mut self,
        progress: &mut Progress,
        turn: &mut Turn<'_>,
        out: &mut Outputs<T>,
    ) {
        if self.may_instruct() && self.subscriptions.due() <= turn.now {
            let mut instructions = Vec::new();
            self.subscriptions.instruct(progress, turn, &mut instructions);
            if !instructions.is_empty() {
                self.pull(&instructions, progress, turn.now, out);
            }
        }
        while self.credit.is_low() {
            self.pull(&[], progress, turn.now, out);
        }
    }

    /// Every request is credit too, which a scan would use. So instructions then wait for its next answer.
    fn may_instruct(&self) -> bool {
        let may_exceed = || self.credit.may_send() && !self.subscriptions.is_scanning();
        self.is_established() && (self.credit.is_low() || may_exceed())
    }

    fn pull<T>(
        &mut self,
        instructions: &[u8],
        progress: &mut Progress,
        now: Millis,
        out: &mut Outputs<T>,
    ) {
        let version = if self.opening.is_some() { self.version } else { PLAIN_VERSION };
        let head = RequestHead { session: self.id, number: self.credit.send(now) };
        let payload = encode_as(version, &head, instructions);
        progress.counts.bytes_sent += payload.len() as u64;
        out.push_back(Output::Pull { session: self.id, shard: self.route, payload });
    }

    fn complete(&mut self, answer: &Queued, turn: &Turn<'_>) {
        let Queued { head, arrived, .. } = answer;
        self.credit.complete(head, answer.item_bytes, *arrived, turn.now);
        self.credit.limit(turn.credit_bytes_max, answer.item_bytes);
        if turn.is_crowded {
            self.credit.halve();
        }
        self.expected_at = turn.now.plus(head.heartbeat_ms.min(HEARTBEAT_MS_MAX).into());
        self.lag_ms = u64::from(head.backlog_ms)
            + self.credit.round_trip_ms / 2
            + turn.now.since(arrived.steady);
    }

    fn apply_answer(
        &mut self,
        answer: &mut Queued,
        link: &str,
        progress: &mut Progress,
        turn: &mut Turn<'_>,
    ) -> Result<Applied, Failure> {
        if let Some(decompressing) = &mut answer.decompressing {
            let mut blocks = Reader::new(&answer.payload[answer.position..]);
            let items = decompressing.step(
                &mut blocks,
                &mut self.blocks,
                turn.codec,
                &mut turn.allowance,
            )?;
            answer.position = answer.payload.len() - blocks.left();
            let Some(items) = items else { return Ok(Applied::Partly) };
            (answer.payload, answer.position, answer.decompressing) = (items, 0, None);
        }
        let mut items = Reader::new(&answer.payload[answer.position..]);
        if self.lane.is_none() {
            self.welcome(&mut items, link, turn)?;
        }
        while !items.is_empty() {
            answer.position = answer.payload.len() - items.left();
            if turn.is_spent() {
                return Ok(Applied::Partly);
            }
            let applied =
                self.apply_item(Item::read(&mut items)?, &mut answer.merging, progress, turn)?;
            if applied != Applied::All {
                return Ok(applied);
            }
            answer.merging.end_item();
            turn.spend(1);
        }
        Ok(Applied::All)
    }

    fn welcome(
        &mut self,
        items: &mut Reader<'_>,
        link: &str,
        turn: &Turn<'_>,
    ) -> Result<(), Failure> {
        let (Item::Welcome { lane, description }, Item::Shards { shards }) =
            (Item::read(items)?, Item::read(items)?)
        else {
            return Err(Malformed::Meaningless.into());
        };
        turn.description.check(link, &description)?;
        if !shards.has(self.route) {
            return Err(Failure::Interrupted);
        }
        (self.lane, self.offered) = (Some(lane), shards);
        self.subscriptions.may_compare = self.version >= LISTING_VERSION;
        Ok(())
    }

    /// An item that is not applied completely is passed in again.
    fn apply_item(
        &mut self,
        item: Item<'_>,
        merging: &mut Merging,
        progress: &mut Progress,
        turn: &mut Turn<'_>,
    ) -> Result<Applied, Failure> {
        let (subscriptions, shard) = (&mut self.subscriptions, item.subscribed_shard());
        match shard {
            Some(shard) if !subscriptions.has(shard) => return Ok(Applied::All),
            Some(shard) if !turn.writable.has(shard) => return Ok(Applied::Blocked(shard)),
            Some(_) | None => {}
        }
        if turn.store.is_too_far_ahead(item.newest_version()) {
            return Err(Failure::VersionAhead);
        }
        match item {
            Item::Welcome { .. } => return Err(Malformed::Meaningless.into()),
            Item::Shards { shards } => self.offered = shards,
            Item::Dropped { shard } => subscriptions.on_dropped(shard, progress),
            Item::Vectors { shard, seen, forgotten } => {
                subscriptions.on_vectors(shard, &seen, &forgotten, progress, turn);
            }
            Item::Writes { shard, after, until, states } => {
                let source = subscriptions.source_of_states(shard)?;
                source.seen.raise(until);
                let applied = merging.merge(shard, states, source, progress, turn)?;
                if applied != Applied::All {
                    return Ok(applied);
                }
                subscriptions.on_writes(shard, after, until, turn);
            }
            Item::ScanPart { shard, states } => {
                let source = subscriptions.source_of_states(shard)?;
                source.has_scan_begun = true;
                return merging.merge(shard, states, source, progress, turn);
            }
            Item::ScanEnd { shard, seen } => {
                let applied = subscriptions.on_scan_end(shard, seen, progress, turn)?;
                if applied != Applied::All {
                    return Ok(applied);
                }
            }
            Item::Summarized { shard, dots } => {
                subscriptions.source_of_states(shard)?.is_summarized =
                    !turn.store.regions().seen(shard).covers_all(&dots);
            }
            Item::ListingPart { shard, listing } => {
                let source = subscriptions.source_of_states(shard)?;
                let (comparison, _) =
                    source.comparison.as_deref_mut().ok_or(Malformed::Meaningless)?;
                return Ok(Applied::of(merging.read_listing(listing, comparison, turn)?, shard));
            }
            Item::Flushes { shard, listing } => {
                subscriptions.source_of_states(shard)?;
                return merging.apply_flushes(shard, listing, turn);
            }
            Item::Uncovered { shard } => subscriptions.on_uncovered(shard),
        }
        if let Some(shard) = shard {
            turn.charge(shard);
        }
        Ok(Applied::All)
    }
}
