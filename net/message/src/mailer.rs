//! The mailer collects this lane's messages to other lanes. A lane of this node gets one block in a turn. The messages for
//! a lane of another node wait here until the end of the turn, when its link takes them.

use std::collections::VecDeque;

use bytes::Bytes;
use ringlane_base::LaneId;
use ringlane_hooks::threshold::Threshold;
use ringlane_io::reply_buffer::ReplyBuffer;

use crate::block::{self, Block, OpenBlock};
use crate::lane_message::LaneMessage;
use crate::mailbox::{Receiver, Sender};
use crate::notes::{NOTES_PER_MESSAGE_MAX, Note};
use crate::parcel::{Parcel, Request};
use crate::pool::Pool;
use crate::relays::Relays;

/// The capacity of a mailbox between two lanes, in blocks. While it is full, the sender goes on filling its next block.
pub const MAILBOX_BLOCKS_MAX: usize = 8;
/// Requests in one parcel; the next opens another. As many as a batch: a lane looks at the time
/// between two parcels.
pub const PARCEL_REQUESTS_MAX: usize = 128;
/// Bytes of requests in one parcel.
const PARCEL_BYTES_MAX: Threshold = Threshold::new(1 << 20, 60).with_salt(31);
/// The size with which a new buffer begins.
const FIRST_BUFFER_BYTES: usize = 1024;

/// The ends of this lane's mailboxes, one pair for each other lane.
pub struct Peer {
    pub sender: Sender<Block>,
    pub receiver: Receiver<Block>,
}

/// What waits to go to one lane, in the order of the fields.
#[derive(Default)]
struct Pending {
    /// None rather than empty, because every pair of lanes has this twice.
    #[allow(clippy::box_collection, reason = "it is small while there is no queue")]
    full: Option<Box<VecDeque<Block>>>,
    open: OpenBlock,
    /// The parcel that is being filled with requests that are not records.
    parcel: Option<Box<Parcel>>,
    /// The lane's position in its list of `Mailer::recipients`. It is None exactly if nothing waits.
    listed_at: Option<u16>,
}

impl Pending {
    /// Returns the block that takes the next record or message, behind everything that waits.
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
    /// The lanes for which something waits: those of this node, and those of other nodes.
    recipients: [Vec<LaneId>; 2],
    buffers: Pool<ReplyBuffer>,
    parcels: Pool<Box<Parcel>>,
    /// Messages that cause pushes have been posted since the last watermark.
    tells: bool,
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
            recipients: Default::default(),
            buffers: Pool::default(),
            parcels: Pool::default(),
            tells: false,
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

    /// Whether anything waits for a lane.
    #[inline]
    pub fn has_messages(&self, to: LaneId) -> bool {
        self.pending[to.index()].listed_at.is_some()
    }

    /// Whether anything waits to go to some lane.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.recipients.iter().all(Vec::is_empty)
    }

    /// The lanes of this node for which something waits.
    #[inline]
    pub fn local_recipients(&self) -> &[LaneId] {
        &self.recipients[0]
    }

    /// The lanes of other nodes for which something waits.
    #[inline]
    pub fn remote_recipients(&self) -> &[LaneId] {
        &self.recipients[1]
    }

    /// Takes out everything that waits for a lane of another node, in order.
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

    /// Blocks that went to other lanes, since the start or the last `reset_counts`.
    pub fn parcels_sent(&self) -> u64 {
        self.parcels_sent
    }

    /// Requests that went to other lanes.
    pub fn requests_sent(&self) -> u64 {
        self.requests_sent
    }

    /// All requests since the start. Unlike the other counts, it is never reset.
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

    /// Adds a request for a lane. Requests for this lane itself wait until `take_own`.
    #[inline]
    pub fn request(&mut self, to: LaneId, request: Request, args: &[&[u8]], blobs: &[Bytes]) {
        if !(blobs.is_empty() && self.add_record(to, &request, request.name, args)) {
            self.add_to_parcel(to, request, args, blobs);
        }
    }

    /// As `request`, for the words of a command that has no large argument, including its name.
    #[inline(always)]
    pub fn forward(&mut self, to: LaneId, request: Request, words: &[&[u8]]) {
        if !self.add_record(to, &request, words[0], &words[1..]) {
            self.add_to_parcel(to, request.named(words[0]), &words[1..], &[]);
        }
    }

    #[inline(always)]
    fn add_record(&mut self, to: LaneId, request: &Request, name: &[u8], args: &[&[u8]]) -> bool {
        let is_record = to.index() < self.lanes && block::fits_record(request, args);
        if is_record {
            self.records_for(to).add_request(request, name, args);
            self.count_request(to);
        }
        is_record
    }

    #[inline]
    fn add_to_parcel(&mut self, to: LaneId, request: Request, args: &[&[u8]], blobs: &[Bytes]) {
        self.list(to);
        let pending = &mut self.pending[to.index()];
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

    /// The block that takes the next record for a lane of this node.
    #[inline(always)]
    pub fn records_for(&mut self, to: LaneId) -> &mut OpenBlock {
        self.list(to);
        let block = self.pending[to.index()].block();
        if block.lacks_buffer() {
            block.give_buffer(fresh_buffer(&mut self.buffers));
        }
        block
    }

    /// Takes the next block of requests and answers that this lane has addressed to itself.
    #[inline]
    pub fn take_own(&mut self) -> Option<Block> {
        self.pending[self.me.index()].take_block()
    }

    /// Adds a message behind everything that waits for a lane.
    #[inline]
    pub fn post(&mut self, to: LaneId, message: LaneMessage) {
        debug_assert_ne!(to, self.me, "a lane does not post to itself");
        self.list(to);
        self.pending[to.index()].block().add_message(message);
    }

    /// Posts a note. It joins the previous note's message, unless another message was posted in between.
    pub fn post_note(&mut self, to: LaneId, note: Note) {
        self.tells = true;
        match self.last_notes(to) {
            Some(notes) if notes.len() < NOTES_PER_MESSAGE_MAX => notes.push(note),
            Some(_) | None => self.post(to, LaneMessage::Notes(vec![note])),
        }
    }

    /// Records that this turn's messages make that lane send pushes. Push barriers then wait until it has done so.
    pub fn post_relay(&mut self, to: LaneId, relays: &Relays) {
        self.post_note(to, Note::Relay(relays.begin()));
    }

    /// Whether the last note that waits for a lane tells its clients to forget everything.
    pub fn ends_in_forgetting(&mut self, to: LaneId) -> bool {
        let Some(notes) = self.last_notes(to) else { return false };
        let last = notes.iter().rev().find(|note| !matches!(note, Note::Relay(_)));
        matches!(last, Some(Note::InvalidateAll(None)))
    }

    /// The notes at the end of what waits for a lane.
    fn last_notes(&mut self, to: LaneId) -> Option<&mut Vec<Note>> {
        let pending = &mut self.pending[to.index()];
        let last = pending.open.last_message().filter(|_| pending.parcel.is_none());
        if let Some(LaneMessage::Notes(notes)) = last { Some(notes) } else { None }
    }

    /// Records that messages or relays of this turn cause pushes, so that watermarks must be published before they
    /// leave.
    pub fn note_tells(&mut self) {
        self.tells = true;
    }

    /// Returns whether this turn must publish watermarks, and resets the flag.
    #[inline]
    pub fn take_tells(&mut self) -> bool {
        std::mem::take(&mut self.tells)
    }

    /// Publishes the watermarks of the blocks that wait for the lanes of this node.
    pub fn publish_watermarks(&self, peers: &mut [Option<Peer>]) {
        for to in self.local_recipients() {
            if let Some(peer) = &mut peers[to.index()] {
                peer.sender.watermark(self.pending[to.index()].blocks());
            }
        }
    }

    /// Posts an answered parcel as it is.
    #[inline]
    pub fn post_answers(&mut self, to: LaneId, parcel: Box<Parcel>) {
        self.post(to, LaneMessage::Answers(parcel));
    }

    /// An empty parcel, reused if there is one.
    pub fn fresh(&mut self) -> Box<Parcel> {
        self.parcels.take().unwrap_or_default()
    }

    /// Keeps a parcel, emptied, for reuse.
    pub fn recycle(&mut self, parcel: Box<Parcel>) {
        self.parcels.give(parcel);
    }

    /// An empty buffer, reused if there is one.
    #[inline]
    pub fn fresh_buffer(&mut self) -> ReplyBuffer {
        fresh_buffer(&mut self.buffers)
    }

    /// Keeps a buffer, emptied, for reuse.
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

    /// Moves the blocks that wait for the lanes of this node into their mailboxes, as far as they fit. `sent_to` is called
    /// for each lane that gets one.
    pub fn deliver(&mut self, peers: &mut [Option<Peer>], mut sent_to: impl FnMut(LaneId)) {
        for at in (0..self.local_recipients().len()).rev() {
            let to = self.local_recipients()[at];
            let sender = &mut peers[to.index()].as_mut().expect("it is another lane").sender;
            let (pending, before) = (&mut self.pending[to.index()], self.parcels_sent);
            while pending.blocks() > 0 && sender.has_room() {
                let block = pending.take_block().expect("one waits");
                assert!(sender.push(block).is_ok(), "there is room");
                self.parcels_sent += 1;
            }
            if pending.blocks() == 0 {
                self.unlist(to);
            } else {
                self.mailboxes_full += 1;
            }
            if self.parcels_sent > before {
                sent_to(to);
            }
        }
    }

    /// Whether `deliver` or a link could take something now.
    #[inline]
    pub fn can_deliver(&self, peers: &[Option<Peer>]) -> bool {
        let has_room =
            |to: &LaneId| peers[to.index()].as_ref().is_some_and(|it| it.sender.has_room());
        !self.remote_recipients().is_empty() || self.local_recipients().iter().any(has_room)
    }

    #[inline(always)]
    fn list(&mut self, to: LaneId) {
        let listed_at = &mut self.pending[to.index()].listed_at;
        if listed_at.is_none() && to != self.me {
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

/// Whether a parcel takes no further request.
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
