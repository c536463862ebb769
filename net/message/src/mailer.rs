//! The mailer collects this lane's messages to other lanes. A lane of this node gets one block in a turn. The messages for
//! a lane of another node wait here until the end of the turn, when its link takes them.
//!
//! If commands run in the order of their sequence numbers (see `sequence`), a lane also sends its requests for its own
//! keys to itself in a block. Their answers need no order, so they skip the mailbox and are collected with `take_own`.

use std::collections::VecDeque;

use bytes::Bytes;
use ringlane_base::{LaneId, Millis};
use ringlane_hooks::rule::{self, Rule};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::clock;
use ringlane_io::reply_buffer::ReplyBuffer;

use crate::block::{Block, Header, OpenBlock, Record, Words};
use crate::lane_message::LaneMessage;
use crate::mailbox::{Receiver, Sender};
use crate::notes::{NOTES_PER_MESSAGE_MAX, Note};
use crate::parcel::{Parcel, Request, ReturnTo};
use crate::pool::Pool;
use crate::relays::Relays;
use crate::sequence::{Counter, SequenceNumber};

/// The capacity of a mailbox between two lanes, in blocks. While it is full, the sender keeps its next blocks.
pub const MAILBOX_BLOCKS_MAX: usize = 8;
/// The maximum number of requests in a parcel. It bounds the work between two of a lane's time checks, which happen
/// between parcels.
pub const PARCEL_REQUESTS_MAX: usize = 128;
/// A parcel is full once its requests reach this size.
const PARCEL_BYTES_MAX: Threshold = Threshold::new(1 << 20, 60).with_salt(31);
/// The initial capacity of a new buffer.
const FIRST_BUFFER_BYTES: usize = 1024;
/// The maximum number of attempts to draw a sequence number. A draw is repeated if the clock has advanced meanwhile, so
/// that no later number has an earlier time.
const DRAWS_MAX: usize = 3;

/// The ends of this lane's mailboxes, one pair for each lane, including itself if there are several.
pub struct Peer {
    pub sender: Sender<Block>,
    pub receiver: Receiver<Block>,
}

/// The queued output for one lane. It is sent in field order: `full`, `open`, then `parcel`.
#[derive(Default)]
struct Pending {
    /// The closed blocks. An empty queue is `None` to save memory, because this exists for every ordered pair of lanes.
    #[allow(clippy::box_collection, reason = "it is small while there is no queue")]
    full: Option<Box<VecDeque<Block>>>,
    open: OpenBlock,
    /// The parcel that is being filled with requests that are not records.
    parcel: Option<Box<Parcel>>,
    /// The lane's position in its list of `Mailer::recipients`. It is None exactly if nothing waits.
    listed_at: Option<u16>,
}

impl Pending {
    /// Returns the open block for the next record or message. Any open parcel is added first, to preserve the order.
    #[inline(always)]
    fn block(&mut self) -> &mut OpenBlock {
        if let Some(parcel) = self.parcel.take() {
            self.open.add_message(LaneMessage::Requests(parcel));
        }
        if self.open.is_full() {
            self.close_full_block();
        }
        &mut self.open
    }

    #[cold]
    fn close_full_block(&mut self) {
        self.full.get_or_insert_default().push_back(self.open.close());
    }

    #[inline]
    fn blocks(&self) -> usize {
        self.full.as_ref().map_or(0, |full| full.len())
            + usize::from(!self.open.is_empty() || self.parcel.is_some())
    }

    /// Whether any queued output has no sequence number yet.
    #[inline]
    fn lacks_number(&self) -> bool {
        !self.open.is_empty()
            || self.parcel.is_some()
            || self.full.as_ref().and_then(|full| full.back()).is_some_and(|it| it.number == 0)
    }

    /// Closes and numbers the new blocks that have to wait for space.
    #[cold]
    fn number_unsent_blocks(&mut self, drawn: (SequenceNumber, Millis)) {
        if !self.block().is_empty() {
            self.close_full_block();
        }
        let newest_first = self.full.iter_mut().flat_map(|full| full.iter_mut().rev());
        newest_first.take_while(|it| it.number == 0).for_each(|it| (it.number, it.time) = drawn);
    }

    #[inline]
    fn take_block(&mut self) -> Option<Block> {
        self.block();
        let Some(full) = &mut self.full else {
            return (!self.open.is_empty()).then(|| self.open.close());
        };
        let block = full.pop_front();
        self.full.take_if(|full| full.is_empty());
        block
    }
}

/// The outgoing messages of a lane.
pub struct Mailer {
    me: LaneId,
    /// The number of this node's lanes. The lanes of other nodes are numbered after them.
    lanes: usize,
    pending: Vec<Pending>,
    /// The requests and answers for this lane itself that need no ordering. `take_own` returns them.
    own: Pending,
    /// Whether this lane's requests to itself get sequence numbers.
    is_ordered: bool,
    /// Whether the lane has run all blocks that were numbered before its clients' input arrived, and has not partly run
    /// a later block.
    is_current: bool,
    /// The sequence number of the last block that the lane sent to itself, until that block has run.
    own_number: Option<SequenceNumber>,
    numbers_drawn: u64,
    /// Counts the requests and messages that are added by other means than `forward`.
    others_added: u64,
    /// The lanes with queued output, in one list for this node and one for other nodes.
    recipients: [Vec<LaneId>; 2],
    buffers: Pool<ReplyBuffer>,
    parcels: Pool<Box<Parcel>>,
    /// Whether this turn has forwarded pushes on behalf of another lane (see `relays`).
    has_relayed: bool,
    parcels_sent: u64,
    requests_sent: u64,
    /// All requests since the start, including those for this lane.
    requests_made: u64,
    /// How often another lane's mailbox was full.
    mailboxes_full: u64,
}

impl Mailer {
    pub fn new(me: LaneId, lanes: usize) -> Self {
        Self {
            me,
            lanes,
            pending: (0..lanes).map(|_| Pending::default()).collect(),
            own: Pending::default(),
            is_ordered: false,
            is_current: true,
            own_number: None,
            numbers_drawn: 0,
            others_added: 0,
            recipients: Default::default(),
            buffers: Pool::default(),
            parcels: Pool::default(),
            has_relayed: false,
            parcels_sent: 0,
            requests_sent: 0,
            requests_made: 0,
            mailboxes_full: 0,
        }
    }

    /// Grows the mailer for this many lanes, including those of other nodes.
    pub fn make_room(&mut self, lanes: usize) {
        if lanes > self.pending.len() {
            self.pending.resize_with(lanes, Pending::default);
        }
    }

    /// Commands are ordered on a server with several lanes, unless its layout is `spread`.
    pub fn set_ordered(&mut self, is_ordered: bool) {
        self.is_ordered = is_ordered;
    }

    #[inline(always)]
    pub fn is_ordered(&self) -> bool {
        self.is_ordered
    }

    /// Notes that the lane has run all blocks up to the number `reached`.
    #[inline]
    pub fn set_progress(&mut self, reached: SequenceNumber, is_current: bool) {
        self.own_number.take_if(|number| *number <= reached);
        self.is_current = is_current;
    }

    /// A command on this lane's keys may run at once only if its connection has fewer outstanding replies than this
    /// limit. Otherwise it could overtake earlier commands, and is queued in the block that the lane sends to itself.
    #[inline(always)]
    pub fn owed_limit(&self) -> usize {
        if !self.is_ordered || (self.is_current && !rule::holds(Rule::LocalCommandIsOwedNothing)) {
            usize::MAX
        } else {
            usize::from(self.is_current)
        }
    }

    /// Whether a command that ran now could overtake a block that has yet to run here, from this lane or another.
    #[inline]
    pub fn is_behind(&self) -> bool {
        self.is_ordered
            && (!self.is_current || self.own_number.is_some() || self.has_messages(self.me))
    }

    pub fn numbers_drawn(&self) -> u64 {
        self.numbers_drawn
    }

    /// Returns a counter that changes when a sequence number is drawn, or when anything other than an answer or a
    /// command of `forward` is queued. GETs of a hot key may share one request only while it is unchanged.
    #[inline]
    pub fn plain_run(&self) -> u64 {
        self.numbers_drawn + self.others_added
    }

    /// Returns whether any output is queued for a lane.
    #[inline]
    pub fn has_messages(&self, to: LaneId) -> bool {
        self.pending[to.index()].listed_at.is_some()
    }

    /// Returns true if no lane has queued output.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.recipients.iter().all(Vec::is_empty)
    }

    /// Returns the lanes of this node that have queued output.
    #[inline]
    pub fn local_recipients(&self) -> &[LaneId] {
        &self.recipients[0]
    }

    /// Returns the lanes of other nodes that have queued output.
    #[inline]
    pub fn remote_recipients(&self) -> &[LaneId] {
        &self.recipients[1]
    }

    /// Removes and returns all queued messages for a lane of another node, in order.
    pub fn take_messages(&mut self, to: LaneId) -> VecDeque<LaneMessage> {
        let mut messages = VecDeque::new();
        while let Some(block) = self.pending.get_mut(to.index()).and_then(Pending::take_block) {
            let (records, mut more) = block.into_parts();
            debug_assert!(records.is_empty(), "records stay within their node");
            if messages.is_empty() {
                messages = more;
            } else {
                messages.append(&mut more);
            }
        }
        self.unlist(to);
        messages
    }

    /// Returns the number of blocks sent to other lanes since startup or the last `reset_counts`.
    pub fn parcels_sent(&self) -> u64 {
        self.parcels_sent
    }

    /// Returns the number of requests sent to other lanes.
    pub fn requests_sent(&self) -> u64 {
        self.requests_sent
    }

    /// Returns the number of all requests since startup. Unlike the other counts, it is never reset.
    #[inline]
    pub fn requests_made(&self) -> u64 {
        self.requests_made
    }

    /// How often another lane's mailbox was too full for a block from this lane.
    pub fn mailboxes_full(&self) -> u64 {
        self.mailboxes_full
    }

    pub fn reset_counts(&mut self) {
        (self.parcels_sent, self.requests_sent, self.mailboxes_full) = (0, 0, 0);
    }

    /// The number of blocks that wait for space in a mailbox.
    pub fn waiting(&self) -> usize {
        self.local_recipients().iter().map(|to| self.pending[to.index()].blocks()).sum()
    }

    /// Adds a request for a lane. Requests for this lane itself that are not ordered wait until `take_own`.
    #[inline]
    pub fn request(&mut self, to: LaneId, request: Request, args: &[&[u8]], blobs: &[Bytes]) {
        self.others_added += 1;
        if !(blobs.is_empty() && self.add_record(to, &request, request.name, args)) {
            self.add_to_parcel(to, request, args, blobs);
        }
    }

    /// Like `request`, for a command without large arguments. `words` holds the command name and its arguments.
    #[inline(always)]
    pub fn forward(&mut self, to: LaneId, request: Request, words: &[&[u8]]) {
        if !self.add_record(to, &request, words[0], &words[1..]) {
            self.add_to_parcel(to, request.named(words[0]), &words[1..], &[]);
        }
    }

    /// Like `forward`, for one of many simple requests that share a header. Commands must be ordered, and `to` must be a lane
    /// of this node.
    #[inline(always)]
    pub fn forward_record<'a>(
        &mut self,
        to: LaneId,
        header: &Header,
        record: Record,
        words: Words<impl Iterator<Item = &'a [u8]>>,
    ) {
        debug_assert!(self.is_ordered && self.is_local(to));
        self.records(to, false, header).add_request(record, words);
        self.count_request(to);
    }

    #[inline(always)]
    pub fn is_local(&self, lane: LaneId) -> bool {
        lane.index() < self.lanes
    }

    #[inline(always)]
    fn add_record(&mut self, to: LaneId, request: &Request, name: &[u8], args: &[&[u8]]) -> bool {
        if self.is_local(to)
            && let Some(header) = Header::of_request(request, args.len())
            && let Some(record) = Record::of(request)
            && let Some(words) = Words::new(std::iter::once(name).chain(args.iter().copied()))
        {
            self.records(to, self.skips_order(to, request), &header).add_request(record, words);
            self.count_request(to);
            return true;
        }
        false
    }

    #[inline(always)]
    fn skips_order(&self, to: LaneId, request: &Request) -> bool {
        let is_part = matches!(request.return_to, ReturnTo::Part { .. });
        to == self.me
            && (!self.is_ordered
                || request.at_replica.is_some()
                || (is_part && !rule::holds(Rule::OwnPartsInOwnBlock)))
    }

    #[inline]
    fn add_to_parcel(&mut self, to: LaneId, request: Request, args: &[&[u8]], blobs: &[Bytes]) {
        let pending = if self.skips_order(to, &request) {
            &mut self.own
        } else {
            self.list(to);
            &mut self.pending[to.index()]
        };
        if pending.parcel.as_ref().is_some_and(|parcel| is_full(parcel)) {
            pending.block();
        }
        let parcel = pending.parcel.get_or_insert_with(|| self.parcels.take().unwrap_or_default());
        parcel.push(request, args, blobs);
        self.count_request(to);
    }

    #[inline(always)]
    fn count_request(&mut self, to: LaneId) {
        self.requests_made += 1;
        self.requests_sent += u64::from(to != self.me);
    }

    /// Returns the open block for the next answer to a lane of this node, under this header.
    #[inline(always)]
    pub fn answers_for(&mut self, to: LaneId, header: &Header) -> &mut OpenBlock {
        self.records(to, to == self.me, header)
    }

    /// Returns the open block for the next record under this header.
    #[inline(always)]
    fn records(&mut self, to: LaneId, skips_order: bool, header: &Header) -> &mut OpenBlock {
        let pending = self.pending_for(to, skips_order);
        if pending.parcel.is_some() || !pending.open.continues(header) {
            return self.begin_records(to, skips_order, header);
        }
        &mut self.pending_for(to, skips_order).open
    }

    #[inline(always)]
    fn pending_for(&mut self, to: LaneId, skips_order: bool) -> &mut Pending {
        if skips_order { &mut self.own } else { &mut self.pending[to.index()] }
    }

    #[inline(never)]
    fn begin_records(&mut self, to: LaneId, skips_order: bool, header: &Header) -> &mut OpenBlock {
        let pending = if skips_order {
            &mut self.own
        } else {
            self.list(to);
            &mut self.pending[to.index()]
        };
        let block = pending.block();
        if block.lacks_buffer() {
            block.give_buffer(fresh_buffer(&mut self.buffers));
        }
        block.begin_records(header);
        block
    }

    /// Takes the next block of requests and answers that this lane has addressed to itself, and that need no order.
    #[inline]
    pub fn take_own(&mut self) -> Option<Block> {
        self.own.take_block()
    }

    /// Appends a message to the queued output for a lane.
    #[inline]
    pub fn post(&mut self, to: LaneId, message: LaneMessage) {
        debug_assert!(
            to != self.me || self.is_ordered,
            "a lane posts to itself only for the order"
        );
        self.list(to);
        self.others_added += 1;
        self.pending[to.index()].block().add_message(message);
    }

    /// Posts a note. It joins the previous note's message, unless another message was posted in between.
    pub fn post_note(&mut self, to: LaneId, note: Note) {
        match self.last_notes(to) {
            Some(notes) if notes.len() < NOTES_PER_MESSAGE_MAX => notes.push(note),
            Some(_) | None => self.post(to, LaneMessage::Notes(vec![note])),
        }
    }

    /// Records that this turn's messages will make lane `to` send pushes. Push barriers then wait until it has done so.
    pub fn post_relay(&mut self, to: LaneId, relays: &Relays) {
        self.post_note(to, Note::Relay(relays.begin()));
    }

    /// Posts a relay to each lane of this node that gets writes in this turn, because they may invalidate keys.
    #[cold]
    pub fn post_relays_for_writes(&mut self, relays: &Relays) {
        for at in 0..self.local_recipients().len() {
            let to = self.local_recipients()[at];
            let Pending { full, open, parcel, .. } = &self.pending[to.index()];
            let mut new =
                full.iter().flat_map(|it| it.iter().rev()).take_while(|it| it.number == 0);
            if parcel.as_ref().is_some_and(|it| it.may_write())
                || open.may_write()
                || new.any(Block::may_write)
            {
                self.post_relay(to, relays);
            }
        }
    }

    /// Returns whether the last queued note for a lane, ignoring relays, invalidates all keys that its clients cache.
    pub fn ends_with_invalidate_all(&mut self, to: LaneId) -> bool {
        let Some(notes) = self.last_notes(to) else { return false };
        let last = notes.iter().rev().find(|note| !matches!(note, Note::Relay(_)));
        matches!(last, Some(Note::InvalidateAll(None)))
    }

    /// Returns the batch of notes at the end of a lane's queued output, if there is one.
    fn last_notes(&mut self, to: LaneId) -> Option<&mut Vec<Note>> {
        let pending = &mut self.pending[to.index()];
        let last = pending.open.last_message().filter(|_| pending.parcel.is_none());
        if let Some(LaneMessage::Notes(notes)) = last { Some(notes) } else { None }
    }

    /// Records that this turn forwards pushes on behalf of another lane (see `relays`).
    pub fn note_relayed(&mut self) {
        self.has_relayed = true;
    }

    /// Returns whether `note_relayed` was called in this turn, and resets the flag.
    #[inline]
    pub fn take_relayed(&mut self) -> bool {
        std::mem::take(&mut self.has_relayed)
    }

    /// Posts a parcel of replies without copying them.
    #[inline]
    pub fn post_answers(&mut self, to: LaneId, parcel: Box<Parcel>) {
        self.post(to, LaneMessage::Answers(parcel));
    }

    /// Returns an empty parcel, from the pool if possible.
    pub fn fresh(&mut self) -> Box<Parcel> {
        self.parcels.take().unwrap_or_default()
    }

    /// Clears a parcel and returns it to the pool, unless its request was deferred. Each of those gets a new parcel, so they
    /// would fill the pools of all lanes just when memory is scarce.
    pub fn recycle(&mut self, parcel: Box<Parcel>) {
        if parcel.turn.is_none() {
            self.parcels.give(parcel);
        }
    }

    /// Returns an empty buffer, from the pool if possible.
    #[inline]
    pub fn fresh_buffer(&mut self) -> ReplyBuffer {
        fresh_buffer(&mut self.buffers)
    }

    /// Clears a buffer and returns it to the pool.
    #[inline]
    pub fn recycle_buffer(&mut self, buffer: ReplyBuffer) {
        if buffer.bytes.capacity() > 0 {
            self.buffers.give(buffer);
        }
    }

    /// The memory of the parcels and buffers that are kept for reuse.
    #[inline]
    pub fn pooled_bytes(&self) -> usize {
        self.buffers.bytes() + self.parcels.bytes()
    }

    /// Frees parcels and buffers that have not been used since the last call.
    pub fn trim_pools(&mut self) {
        self.buffers.trim();
        self.parcels.trim();
    }

    /// Frees all parcels and buffers that are kept for reuse.
    pub fn empty_pools(&mut self) {
        (self.buffers, self.parcels) = Default::default();
    }

    /// Assigns one sequence number to the new blocks for this node's lanes, and pushes as many queued blocks as the
    /// mailboxes can hold. `sent_to` is called for each other lane that receives a block.
    pub fn deliver(
        &mut self,
        peers: &mut [Option<Peer>],
        counter: &Counter,
        turn_time: Millis,
        mut sent_to: impl FnMut(LaneId),
    ) {
        let drawn = self.announce(peers, counter, turn_time);
        for at in (0..self.local_recipients().len()).rev() {
            let to = self.local_recipients()[at];
            let (sender, pending, mut pushed) =
                (sender_to(peers, to), &mut self.pending[to.index()], 0);
            while pending.blocks() > 0 && sender.has_room() {
                let mut block = pending.take_block().expect("one waits");
                if block.number == 0 {
                    (block.number, block.time) = drawn;
                }
                assert!(sender.push(block).is_ok(), "there is room");
                pushed += 1;
            }
            if pending.blocks() == 0 {
                self.unlist(to);
            } else {
                pending.number_unsent_blocks(drawn);
                self.mailboxes_full += 1;
            }
            if pushed > 0 && to != self.me {
                self.parcels_sent += pushed;
                sent_to(to);
            }
        }
    }

    /// Publishes the watermarks of the new blocks, and then draws their number. Returns it with the time of the
    /// draw, or 0 if there are no blocks. `time` is an earlier reading of the steady clock.
    #[inline]
    fn announce(
        &mut self,
        peers: &mut [Option<Peer>],
        counter: &Counter,
        mut time: Millis,
    ) -> (SequenceNumber, Millis) {
        let (mut has_any, mut has_own) = (false, false);
        for &to in self.local_recipients() {
            let pending = &self.pending[to.index()];
            if pending.lacks_number() {
                sender_to(peers, to).watermark(pending.blocks());
                (has_any, has_own) = (true, has_own || to == self.me);
            }
        }
        let mut number = 0;
        for _ in (0..DRAWS_MAX).take_while(|_| has_any) {
            number = counter.draw();
            self.numbers_drawn += 1;
            if !self.is_ordered || std::mem::replace(&mut time, clock::now().steady) == time {
                break;
            }
        }
        self.own_number = has_own.then_some(number).or(self.own_number);
        (number, time)
    }

    /// Returns whether `deliver` or a link could send any queued output now.
    #[inline]
    pub fn can_deliver(&self, peers: &[Option<Peer>]) -> bool {
        let has_room =
            |to: &LaneId| peers[to.index()].as_ref().is_some_and(|it| it.sender.has_room());
        !self.remote_recipients().is_empty() || self.local_recipients().iter().any(has_room)
    }

    #[inline(always)]
    fn list(&mut self, to: LaneId) {
        let listed_at = &mut self.pending[to.index()].listed_at;
        if listed_at.is_none() {
            let recipients = &mut self.recipients[usize::from(to.index() >= self.lanes)];
            *listed_at = Some(recipients.len() as u16);
            recipients.push(to);
        }
    }

    #[inline]
    fn unlist(&mut self, to: LaneId) {
        let pending = self.pending.get_mut(to.index());
        let Some(at) = pending.and_then(|it| it.listed_at.take()) else { return };
        let recipients = &mut self.recipients[usize::from(to.index() >= self.lanes)];
        recipients.swap_remove(usize::from(at));
        if let Some(moved) = recipients.get(usize::from(at)) {
            self.pending[moved.index()].listed_at = Some(at);
        }
    }
}

#[inline]
fn sender_to(peers: &mut [Option<Peer>], to: LaneId) -> &mut Sender<Block> {
    &mut peers[to.index()].as_mut().expect("each recipient has a mailbox").sender
}

/// Returns whether a parcel has reached its limit of requests or bytes.
#[inline]
pub fn is_full(parcel: &Parcel) -> bool {
    parcel.requests.len() >= PARCEL_REQUESTS_MAX || parcel.request_bytes() >= PARCEL_BYTES_MAX.get()
}

#[inline(never)]
fn fresh_buffer(pool: &mut Pool<ReplyBuffer>) -> ReplyBuffer {
    pool.take().unwrap_or_else(|| {
        let mut buffer = ReplyBuffer::default();
        buffer.bytes.reserve(FIRST_BUFFER_BYTES);
        buffer
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::parcel::SlotTurn;

    #[test]
    fn the_parcel_of_a_deferred_request_is_not_kept() {
        for (turn, is_kept) in [(None, true), (Some(SlotTurn::Due), false)] {
            let mut mailer = Mailer::new(LaneId(0), 1);
            let mut parcel = mailer.fresh();
            parcel.turn = turn;
            mailer.recycle(parcel);
            assert_eq!(mailer.pooled_bytes() > 0, is_kept);
        }
    }
}
