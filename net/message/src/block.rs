//! A block is what one lane sends to another lane of its node in a turn. Simple requests and their answers are records
//! in one flat buffer, so that passing them to another core touches few cache lines. All other messages travel beside
//! the records, and the receiver gets everything in the order in which it was added. Blocks never leave the process, so
//! the format has no version.
//!
//! ```text
//! header    | tag 1 | flags 1 | database 1 | 0 1 | command 2 | messages before it 2 | connection or gather 8 |
//!           and, before requests, | user 8 | epoch 8 |
//! request   | tag 1 | depth 1 | slot 2 | place or part 4 | hash 8 | length 2 | for each argument: length 2, bytes |
//! answer    | tag 1 | large values 3 | place or part 4 | length 4 | the encoded reply |
//! ```
//! A header applies to all records up to the next header. The keys that an MGET has on one lane therefore share one, and so
//! do consecutive calls of one command in a pipeline.

use std::collections::VecDeque;
use std::num::NonZeroU64;

use ringlane_access::UserId;
use ringlane_base::{ClientId, Database, KeyHash, LaneId, Millis, Slot};
use ringlane_cluster_core::Epoch;
use ringlane_command::{CommandSpec, Flags, Keys, RoutedKey, table};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::reply_buffer::{Mark, ReplyBuffer, Stretch};
use ringlane_io::ring::ConnectionId;
use ringlane_io::short_copy::Room;
use ringlane_resp::Version;
use ringlane_store::{AccessOptions, prefetch, prefetch_for_writing, prefetch_value};

use crate::exec_options::{ExecOptions, Slices};
use crate::lane_message::LaneMessage;
use crate::parcel::{Request, ReturnTo, client_tag};
use crate::sequence::SequenceNumber;

/// A block is full once its records reach this size.
const RECORD_BYTES_MAX: Threshold = Threshold::new(32 << 10, 300).with_salt(30);
/// A block is full once it has this many messages other than records.
const MESSAGES_MAX: Threshold = Threshold::new(256, 4).with_salt(30);
/// How far ahead of its reader a block's memory is prefetched.
const READ_AHEAD_BYTES: usize = 1024;
/// How far ahead of its end an open block's memory is prefetched.
const WRITTEN_AHEAD_BYTES: usize = 256;

const REQUESTS_HEADER: u8 = 0;
const ANSWERS_HEADER: u8 = 1;
const REQUEST: u8 = 2;
const ANSWER: u8 = 3;

const REQUEST_BYTES: usize = 18;
const ANSWER_BYTES: usize = 12;

const IS_PART: u64 = 1 << 8;
const IS_RESP3: u64 = 1 << 9;
const MARKS_USED: u64 = 1 << 10;
const RECORDS_WRITE_TIME: u64 = 1 << 11;
const IS_IMPORTING: u64 = 1 << 12;
const DATABASE_SHIFT: u32 = 16;
const COMMAND_SHIFT: u32 = 32;
const MESSAGES_SHIFT: u32 = 48;

/// Returns whether a request has a single key, does not block, and needs no special options. `arguments` excludes the
/// command name.
#[inline(always)]
pub fn is_simple(request: &Request, arguments: usize) -> bool {
    let spec = request.spec;
    let has_one_key = spec.flags.contains(Flags::PLAIN)
        || (arguments == 1 && spec.merge.is_by_key() && spec.keys == Keys::All);
    has_one_key
        && !spec.flags.intersects(Flags::JOB.union(Flags::LONG_POLL).union(Flags::INVALIDATES))
        && request.routed.is_some()
        && request.has_default_options()
        && !matches!(request.return_to, ReturnTo::Slice { .. })
}

/// The name and the arguments of a request, if they fit a record.
#[derive(Clone, Copy)]
pub struct Words<I> {
    words: I,
    bytes: u16,
}

impl<'a, I: Iterator<Item = &'a [u8]> + Clone> Words<I> {
    /// Returns None if they are too long.
    #[inline(always)]
    pub fn new(words: I) -> Option<Self> {
        let bytes = words.clone().fold(0, |sum, word| sum + 2 + word.len());
        Some(Self { words, bytes: u16::try_from(bytes).ok()? })
    }
}

/// The fields that consecutive records share.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Header {
    /// The tag, the flags, the database, the command and the number of messages before it.
    fields: u64,
    /// A connection id, or a gather index combined with the `client_tag` of its connection.
    recipient: u64,
    user: u64,
    epoch: u64,
}

impl Header {
    /// Returns the header for a request with so many arguments after its name, or None if it cannot be a record.
    #[inline(always)]
    pub fn of_request(request: &Request, arguments: usize) -> Option<Self> {
        if !is_simple(request, arguments) || usize::from(request.spec.id) >= table::all().len() {
            return None;
        }
        let flag = |is_set: bool, flag: u64| if is_set { flag } else { 0 };
        let (is_part, low, high) = match request.return_to {
            ReturnTo::Place { connection, .. } => (false, connection.index, connection.generation),
            ReturnTo::Part { gather, .. } => (true, gather, u32::from(request.client)),
            ReturnTo::Slice { .. } => return None,
        };
        let AccessOptions { marks_used, records_write_time, is_importing } = request.access_options;
        let fields = u64::from(REQUESTS_HEADER)
            | flag(is_part, IS_PART)
            | flag(request.version == Version::Resp3, IS_RESP3)
            | flag(marks_used, MARKS_USED)
            | flag(records_write_time, RECORDS_WRITE_TIME)
            | flag(is_importing, IS_IMPORTING)
            | u64::from(request.database.0) << DATABASE_SHIFT
            | u64::from(request.spec.id) << COMMAND_SHIFT;
        Some(Self {
            fields,
            recipient: u64::from(low) | u64::from(high) << 32,
            user: request.sender.map_or(0, |user| user.0.get()),
            epoch: request.epoch.0,
        })
    }

    /// Returns the header for the answers to the requests under this one.
    #[inline(always)]
    #[must_use]
    pub fn of_answers(&self) -> Self {
        let fields = u64::from(ANSWERS_HEADER) | (self.fields & IS_PART);
        Self { fields, recipient: self.recipient, user: 0, epoch: 0 }
    }

    #[inline(always)]
    pub fn spec(&self) -> &'static CommandSpec {
        &table::all()[usize::from((self.fields >> COMMAND_SHIFT) as u16)]
    }

    /// Whether the requests are parts of a command with several keys.
    #[inline(always)]
    pub fn is_part(&self) -> bool {
        self.has(IS_PART)
    }

    #[inline(always)]
    pub fn epoch(&self) -> Epoch {
        Epoch(self.epoch)
    }

    /// Returns the options of the requests, which the lane `from` has sent.
    #[inline(always)]
    pub fn options(&self, from: LaneId) -> ExecOptions {
        ExecOptions {
            database: Database((self.fields >> DATABASE_SHIFT) as u8),
            version: if self.has(IS_RESP3) { Version::Resp3 } else { Version::Resp2 },
            access_options: AccessOptions {
                marks_used: self.has(MARKS_USED),
                records_write_time: self.has(RECORDS_WRITE_TIME),
                is_importing: self.has(IS_IMPORTING),
            },
            sender: NonZeroU64::new(self.user).map(UserId),
            client: ClientId { lane: from, number: self.client_tag() },
            ..ExecOptions::default()
        }
    }

    /// Returns the destination of the reply to the record with this number.
    #[inline(always)]
    pub fn return_to(&self, number: u32) -> ReturnTo {
        let (low, high) = (self.recipient as u32, (self.recipient >> 32) as u32);
        if self.is_part() {
            ReturnTo::Part { gather: low, part: number }
        } else {
            let connection = ConnectionId { index: low, generation: high };
            ReturnTo::Place { connection, sequence: number }
        }
    }

    #[inline(always)]
    fn client_tag(&self) -> u16 {
        self.return_to(0).connection().map_or((self.recipient >> 32) as u16, client_tag)
    }

    /// Rebuilds a request from this header and a record, without its name and arguments.
    #[inline]
    fn request(&self, record: Record) -> Request {
        let (to, options) = (self.return_to(record.number), self.options(LaneId::NOBODY));
        let mut request = Request::unnamed(to, self.spec(), Some(record.key), options);
        (request.epoch, request.depth, request.client) =
            (self.epoch(), record.depth, self.client_tag());
        request
    }

    #[inline(always)]
    fn has(&self, flag: u64) -> bool {
        self.fields & flag != 0
    }
}

/// The fields of a simple request that are not in its header.
#[derive(Clone, Copy)]
pub struct Record {
    /// The reply's position among its connection's replies, or the request's index among the parts of a command.
    pub number: u32,
    /// See `Request::depth`.
    pub depth: u8,
    pub key: RoutedKey,
}

impl Record {
    /// Returns None for a request without a key.
    #[inline(always)]
    pub fn of(request: &Request) -> Option<Self> {
        let (ReturnTo::Place { sequence: number, .. }
        | ReturnTo::Part { part: number, .. }
        | ReturnTo::Slice { part: number, .. }) = request.return_to;
        Some(Self { number, depth: request.depth, key: request.routed? })
    }
}

/// The name and the arguments in a record.
#[derive(Clone)]
pub struct RecordWords<'a>(&'a [u8]);

impl<'a> Iterator for RecordWords<'a> {
    type Item = &'a [u8];

    #[inline(always)]
    fn next(&mut self) -> Option<&'a [u8]> {
        let (length, rest) = self.0.split_first_chunk()?;
        let (word, rest) = rest.split_at(usize::from(u16::from_le_bytes(*length)));
        self.0 = rest;
        Some(word)
    }
}

/// The kind of the next unread item in a block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    Request,
    Answer,
    Message,
    End,
}

/// The read position in a block.
#[derive(Clone, Copy, Default)]
pub struct Cursor {
    at: Mark,
    header: Header,
    messages: u16,
}

impl Cursor {
    /// The header of the record that `Block::next` has found.
    #[inline(always)]
    pub fn header(&self) -> &Header {
        &self.header
    }
}

/// A complete block, as a mailbox carries it.
#[derive(Default)]
pub struct Block {
    records: ReplyBuffer,
    messages: VecDeque<LaneMessage>,
    requests: u32,
    /// The block's sequence number, which is 0 until the end of the turn that filled the block.
    pub number: SequenceNumber,
    /// The steady-clock time at which `number` was assigned.
    pub time: Millis,
}

impl Block {
    /// Returns the number of request records.
    #[inline]
    pub fn requests(&self) -> u32 {
        self.requests
    }

    /// Returns whether a guest should process the block. A block of only answers does not qualify, because only the
    /// lane's owner can send replies to clients.
    #[inline]
    pub fn suits_guest(&self) -> bool {
        (self.requests > 0 || !self.messages.is_empty())
            && self.messages.iter().all(LaneMessage::suits_guest)
    }

    /// Begins to load the block into the processor's cache.
    #[inline]
    pub fn prefetch(&self) {
        let bytes = &self.records.bytes;
        bytes[..bytes.len().min(READ_AHEAD_BYTES)].iter().step_by(64).for_each(prefetch_value);
        self.messages.front().into_iter().for_each(prefetch_value);
    }

    /// Appends the keys of the requests that are still to be read.
    pub fn list_keys(&self, cursor: &Cursor, keys: &mut Vec<(Slot, KeyHash)>) {
        let (bytes, mut at) = (&self.records.bytes, cursor.at.bytes_before());
        let all = keys.len() + self.requests as usize;
        while keys.len() < all && at < bytes.len() {
            prefetch(bytes.as_ptr().wrapping_add(at + READ_AHEAD_BYTES));
            at += match bytes[at] {
                REQUESTS_HEADER => size_of::<Header>(),
                ANSWERS_HEADER => size_of::<Header>() / 2,
                REQUEST => {
                    let (Record { key, .. }, length) = self.record_at(at);
                    keys.push((key.slot, key.hash));
                    REQUEST_BYTES + length
                }
                _ => ANSWER_BYTES + u32::from_le_bytes(self.field(at + 8)) as usize,
            };
        }
    }

    /// Returns whether any request in the block may be a write.
    pub(crate) fn may_write(&self) -> bool {
        // This cursor is past all messages, so it stops only at records.
        let mut cursor = Cursor { messages: u16::MAX, ..Cursor::default() };
        loop {
            match self.next(&mut cursor) {
                Next::Request if cursor.header.spec().may_replicate() => return true,
                Next::Request => self.pass_request(&mut cursor),
                Next::Answer => _ = self.take_answer(&mut cursor),
                Next::Message | Next::End => break,
            }
        }
        self.messages
            .iter()
            .any(|it| matches!(it, LaneMessage::Requests(parcel) if parcel.may_write()))
    }

    /// Advances past any headers, and returns the kind of the next item.
    #[inline(always)]
    pub fn next(&self, cursor: &mut Cursor) -> Next {
        loop {
            if cursor.messages < (cursor.header.fields >> MESSAGES_SHIFT) as u16 {
                return Next::Message;
            }
            let at = cursor.at.bytes_before();
            let words = match self.records.bytes.get(at) {
                Some(&REQUEST) => return Next::Request,
                Some(&ANSWER) => return Next::Answer,
                Some(&REQUESTS_HEADER) => 4,
                Some(_) => 2,
                None if self.messages.is_empty() => return Next::End,
                None => return Next::Message,
            };
            let word = |index: usize| {
                if index < words { u64::from_le_bytes(self.field(at + 8 * index)) } else { 0 }
            };
            cursor.header =
                Header { fields: word(0), recipient: word(1), user: word(2), epoch: word(3) };
            cursor.at = cursor.at.after(8 * words);
        }
    }

    /// Returns the request at the cursor, unless a header or a message comes first. Only `pass_request` advances the cursor.
    #[inline(always)]
    pub fn record(&self, cursor: &Cursor) -> Option<(Record, RecordWords<'_>)> {
        let (bytes, at) = (&self.records.bytes, cursor.at.bytes_before());
        if bytes.get(at) != Some(&REQUEST) {
            return None;
        }
        let (record, length) = self.record_at(at);
        Some((record, RecordWords(&bytes[at + REQUEST_BYTES..][..length])))
    }

    /// Decodes the request that `next` has found, and replaces the contents of `words` with its name and arguments. The
    /// returned `Request` has no name.
    #[inline]
    pub fn request<'a>(&'a self, cursor: &Cursor, words: &mut Slices<'a>) -> Request {
        let (record, its_words) = self.record(cursor).expect("`next` has found it");
        words.clear();
        words.extend(its_words);
        cursor.header.request(record)
    }

    #[inline(always)]
    pub fn pass_request(&self, cursor: &mut Cursor) {
        let length = u16::from_le_bytes(self.field(cursor.at.bytes_before() + 16));
        cursor.at = cursor.at.after(REQUEST_BYTES + usize::from(length));
    }

    /// Takes the answer at the cursor, unless a header or a message comes first. Returns the number of its request's record,
    /// and the range of its reply in `replies`.
    #[inline(always)]
    pub fn take_answer(&self, cursor: &mut Cursor) -> Option<(u32, Stretch)> {
        let rest = self.records.bytes.get(cursor.at.bytes_before()..)?;
        let fixed = rest.first_chunk::<ANSWER_BYTES>().filter(|it| it[0] == ANSWER)?;
        prefetch(rest.as_ptr().wrapping_add(READ_AHEAD_BYTES));
        let field = |at: usize| u32::from_le_bytes(part(fixed, at));
        let from = cursor.at.after(ANSWER_BYTES);
        cursor.at = from.after(field(8) as usize).after_blobs((field(0) >> 8) as usize);
        Some((field(4), Stretch { from, to: cursor.at }))
    }

    #[inline(always)]
    pub fn replies(&self) -> &ReplyBuffer {
        &self.records
    }

    /// Takes the message that `next` has found.
    #[inline]
    pub fn take_message(&mut self, cursor: &mut Cursor) -> LaneMessage {
        cursor.messages += 1;
        self.messages.pop_front().expect("`next` has found it")
    }

    /// Returns the record buffer for reuse, and the unread messages.
    #[inline]
    pub fn into_parts(self) -> (ReplyBuffer, VecDeque<LaneMessage>) {
        (self.records, self.messages)
    }

    /// Returns the request at this offset, and the length of its words.
    #[inline(always)]
    fn record_at(&self, at: usize) -> (Record, usize) {
        let fixed: &[u8; REQUEST_BYTES] =
            self.records.bytes[at..].first_chunk().expect("records are complete");
        let slot = Slot::new(u16::from_le_bytes(part(fixed, 2))).expect("a lane has written it");
        let record = Record {
            number: u32::from_le_bytes(part(fixed, 4)),
            depth: fixed[1],
            key: RoutedKey::new(1, slot, KeyHash(u64::from_le_bytes(part(fixed, 8)))),
        };
        (record, u16::from_le_bytes(part(fixed, 16)).into())
    }

    #[inline(always)]
    fn field<const N: usize>(&self, at: usize) -> [u8; N] {
        part(&self.records.bytes, at)
    }
}

#[inline(always)]
fn part<const N: usize>(bytes: &[u8], at: usize) -> [u8; N] {
    *bytes[at..].first_chunk().expect("records are complete")
}

/// A block that is being filled.
#[derive(Default)]
pub struct OpenBlock {
    block: Block,
    /// The last header, unless a message has been added since.
    header: Option<Header>,
}

impl OpenBlock {
    #[inline(always)]
    pub fn is_empty(&self) -> bool {
        self.block.records.bytes.is_empty() && self.block.messages.is_empty()
    }

    #[inline(always)]
    pub fn is_full(&self) -> bool {
        self.block.records.bytes.len() >= RECORD_BYTES_MAX.get()
            || self.block.messages.len() >= MESSAGES_MAX.get()
    }

    pub(crate) fn may_write(&self) -> bool {
        self.block.may_write()
    }

    /// Whether `give_buffer` should be called before a record is added.
    #[inline(always)]
    pub(crate) fn lacks_buffer(&self) -> bool {
        self.block.records.bytes.capacity() == 0
    }

    #[inline]
    pub(crate) fn give_buffer(&mut self, buffer: ReplyBuffer) {
        self.block.records = buffer;
        let bytes = &self.block.records.bytes;
        for offset in (0..WRITTEN_AHEAD_BYTES.min(bytes.capacity())).step_by(64) {
            prefetch_for_writing(bytes.as_ptr().wrapping_add(offset));
        }
    }

    /// Prefetches so many lines past the end of the records for writing. The core that last used the buffer still caches
    /// them, so each write would otherwise stall.
    #[inline(always)]
    fn prefetch_ahead<const LINES: usize>(&self) {
        let bytes = &self.block.records.bytes;
        let from = bytes.len() + WRITTEN_AHEAD_BYTES;
        // Memory beyond the buffer may be in use on another core.
        if from + 64 * LINES <= bytes.capacity() {
            (0..LINES)
                .for_each(|it| prefetch_for_writing(bytes.as_ptr().wrapping_add(from + 64 * it)));
        }
    }

    /// Returns the complete block, and begins an empty one.
    #[inline]
    pub fn close(&mut self) -> Block {
        std::mem::take(self).block
    }

    /// The last message, unless a record follows it.
    #[inline]
    pub(crate) fn last_message(&mut self) -> Option<&mut LaneMessage> {
        self.block.messages.back_mut().filter(|_| self.header.is_none())
    }

    #[inline]
    pub(crate) fn add_message(&mut self, message: LaneMessage) {
        self.header = None;
        self.block.messages.push_back(message);
    }

    /// Whether a record under this header may be added without a call of `begin_records`.
    #[inline(always)]
    pub(crate) fn continues(&self, header: &Header) -> bool {
        self.header.as_ref() == Some(header)
            && self.block.records.bytes.len() < RECORD_BYTES_MAX.get()
    }

    /// Writes the header of the next records.
    #[inline]
    pub(crate) fn begin_records(&mut self, header: &Header) {
        self.header = Some(*header);
        let fields = header.fields | (self.block.messages.len() as u64) << MESSAGES_SHIFT;
        let words = [fields, header.recipient, header.user, header.epoch].map(u64::to_le_bytes);
        let bytes = &mut self.block.records.bytes;
        bytes.extend_from_slice(words[..2].as_flattened());
        if fields as u8 == REQUESTS_HEADER {
            bytes.extend_from_slice(words[2..].as_flattened());
        }
    }

    /// Adds a request under the last header.
    #[inline(always)]
    pub(crate) fn add_request<'a>(
        &mut self,
        record: Record,
        words: Words<impl Iterator<Item = &'a [u8]>>,
    ) {
        let (Record { number, depth, key }, Words { words, bytes }) = (record, words);
        self.prefetch_ahead::<1>();
        let head = u64::from(REQUEST)
            | u64::from(depth) << 8
            | u64::from(key.slot.number()) << 16
            | u64::from(number) << 32;
        let mut room = Room::new(&mut self.block.records.bytes, REQUEST_BYTES + usize::from(bytes));
        room.put(&head.to_le_bytes());
        room.put(&key.hash.0.to_le_bytes());
        room.put(&bytes.to_le_bytes());
        for word in words {
            room.put(&(word.len() as u16).to_le_bytes());
            room.put(word);
        }
        room.finish();
        self.block.requests += 1;
    }

    /// Adds the answer to the record with this number under the last header. `write` appends the reply, or returns false if
    /// there is none yet.
    #[inline(always)]
    pub fn add_answer(
        &mut self,
        number: u32,
        write: impl FnOnce(&mut ReplyBuffer) -> bool,
    ) -> bool {
        self.prefetch_ahead::<2>();
        let records = &mut self.block.records;
        let start = records.mark();
        records.bytes.extend_from_slice(&[0; ANSWER_BYTES]);
        if !write(records) {
            records.truncate(start);
            return false;
        }
        let (at, end) = (start.bytes_before(), records.mark());
        let blobs = (end.blobs_before() - start.blobs_before()) as u32;
        let length = (end.bytes_before() - at - ANSWER_BYTES) as u32;
        let fixed = &mut records.bytes[at..at + ANSWER_BYTES];
        fixed[..4].copy_from_slice(&(u32::from(ANSWER) | blobs << 8).to_le_bytes());
        fixed[4..8].copy_from_slice(&number.to_le_bytes());
        fixed[8..].copy_from_slice(&length.to_le_bytes());
        true
    }
}

#[cfg(test)]
mod tests;
