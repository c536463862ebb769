//! A block is what one lane sends to another lane of its node in a turn. Simple requests and their answers are records
//! in one flat buffer, so that passing them to another core touches few cache lines. All other messages travel beside
//! the records, and the receiver gets everything in the order in which it was added. Blocks never leave the process, so
//! the format has no version.
//!
//! ```text
//! header    | tag 1 | flags 1 | database 1 | 0 1 | command 2 | messages before it 2 | connection or gather 8 |
//!           and, before requests, | user 8 | epoch 8 |
//! request   | tag 1 | depth 1 | slot 2 | place or part 4 | hash 8 | length 4 | for each argument: length 2, bytes |
//! answer    | tag 1 | large values 3 | place or part 4 | length 4 | the encoded reply |
//! ```
//! A header applies to all records up to the next header. The keys that an MGET has on one lane therefore share one, and so
//! do consecutive calls of one command in a pipeline.

use std::collections::VecDeque;
use std::num::NonZeroU64;
use std::ops::Range;

use ringlane_access::UserId;
use ringlane_base::{Database, KeyHash, Millis, Slot};
use ringlane_cluster_core::Epoch;
use ringlane_command::{CommandSpec, Flags, Keys, RoutedKey, table};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::reply_buffer::{Mark, ReplyBuffer, Stretch};
use ringlane_io::ring::ConnectionId;
use ringlane_resp::Version;
use ringlane_store::{AccessOptions, prefetch_for_writing, prefetch_value};

use crate::exec_options::{ExecOptions, Slices};
use crate::lane_message::LaneMessage;
use crate::parcel::{Request, ReturnTo};
use crate::sequence::SequenceNumber;

/// A block is full once its records reach this size.
const RECORD_BYTES_MAX: Threshold = Threshold::new(32 << 10, 300).with_salt(30);
/// A block is full once it has this many messages other than records.
const MESSAGES_MAX: Threshold = Threshold::new(256, 4).with_salt(30);
/// The number of bytes that are prefetched when a block arrives. The hardware prefetcher loads the rest.
const PREFETCHED_BYTES_MAX: usize = 1024;
/// How far ahead of its end an open block's memory is prefetched.
const WRITTEN_AHEAD_BYTES: usize = 256;

const REQUESTS_HEADER: u8 = 0;
const ANSWERS_HEADER: u8 = 1;
const REQUEST: u8 = 2;
const ANSWER: u8 = 3;

const REQUEST_BYTES: usize = 20;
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

/// Returns whether a request can be encoded as a flat record.
#[inline(always)]
pub(crate) fn fits_record(request: &Request, args: &[&[u8]]) -> bool {
    is_simple(request, args.len())
        && usize::from(request.spec.id) < table::all().len()
        && args.iter().all(|arg| u16::try_from(arg.len()).is_ok())
}

/// The fields that consecutive records share.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Header {
    /// The tag, the flags, the database, the command and the number of messages before it.
    fields: u64,
    /// A connection id, or a gather index combined with the `client_tag` of its connection.
    recipient: u64,
    user: u64,
    epoch: u64,
}

impl Header {
    /// Returns a header for a recipient, together with the value for `RequestRecord::number`.
    #[inline(always)]
    fn new(tag: u8, to: ReturnTo, client: u16) -> (Self, u32) {
        let (flags, low, high, number) = match to {
            ReturnTo::Place { connection: ConnectionId { index, generation }, sequence } => {
                (0, index, generation, sequence)
            }
            ReturnTo::Part { gather, part } => (IS_PART, gather, u32::from(client), part),
            ReturnTo::Slice { .. } => unreachable!("a slice is not simple"),
        };
        let recipient = u64::from(low) | u64::from(high) << 32;
        (Self { fields: u64::from(tag) | flags, recipient, user: 0, epoch: 0 }, number)
    }

    #[inline(always)]
    fn of_request(request: &Request) -> (Self, u32) {
        let flag = |is_set: bool, flag: u64| if is_set { flag } else { 0 };
        let (header, number) = Self::new(REQUESTS_HEADER, request.return_to, request.client);
        let AccessOptions { marks_used, records_write_time, is_importing } = request.access_options;
        let fields = header.fields
            | flag(request.version == Version::Resp3, IS_RESP3)
            | flag(marks_used, MARKS_USED)
            | flag(records_write_time, RECORDS_WRITE_TIME)
            | flag(is_importing, IS_IMPORTING)
            | u64::from(request.database.0) << DATABASE_SHIFT
            | u64::from(request.spec.id) << COMMAND_SHIFT;
        let user = request.sender.map_or(0, |user| user.0.get());
        (Self { fields, user, epoch: request.epoch.0, ..header }, number)
    }

    #[inline(always)]
    fn spec(&self) -> &'static CommandSpec {
        &table::all()[usize::from((self.fields >> COMMAND_SHIFT) as u16)]
    }

    /// Rebuilds a request from this header and a record, without its name and arguments.
    #[inline(always)]
    fn request(&self, record: &RequestRecord<'_>) -> Request {
        let spec = self.spec();
        let options = ExecOptions {
            database: Database((self.fields >> DATABASE_SHIFT) as u8),
            version: if self.has(IS_RESP3) { Version::Resp3 } else { Version::Resp2 },
            access_options: AccessOptions {
                marks_used: self.has(MARKS_USED),
                records_write_time: self.has(RECORDS_WRITE_TIME),
                is_importing: self.has(IS_IMPORTING),
            },
            sender: NonZeroU64::new(self.user).map(UserId),
            ..ExecOptions::default()
        };
        let mut request =
            Request::unnamed(self.return_to(record.number), spec, Some(record.key), options);
        (request.epoch, request.depth) = (Epoch(self.epoch), record.depth);
        if self.has(IS_PART) {
            request.client = (self.recipient >> 32) as u16;
        }
        request
    }

    #[inline(always)]
    fn return_to(&self, number: u32) -> ReturnTo {
        let (low, high) = (self.recipient as u32, (self.recipient >> 32) as u32);
        if self.has(IS_PART) {
            ReturnTo::Part { gather: low, part: number }
        } else {
            let connection = ConnectionId { index: low, generation: high };
            ReturnTo::Place { connection, sequence: number }
        }
    }

    #[inline(always)]
    fn has(&self, flag: u64) -> bool {
        self.fields & flag != 0
    }
}

/// The record of a simple request.
struct RequestRecord<'a> {
    /// The reply's position among its connection's replies, or the request's index among the parts of a command.
    number: u32,
    depth: u8,
    key: RoutedKey,
    words: &'a [u8],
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
        bytes[..bytes.len().min(PREFETCHED_BYTES_MAX)].iter().step_by(64).for_each(prefetch_value);
        self.messages.front().into_iter().for_each(prefetch_value);
    }

    /// Appends the keys of the requests that are still to be read.
    pub fn list_keys(&self, cursor: &Cursor, keys: &mut Vec<(Slot, KeyHash)>) {
        let (bytes, mut at) = (&self.records.bytes, cursor.at.bytes_before());
        while self.requests > 0 && at < bytes.len() {
            at += match bytes[at] {
                REQUESTS_HEADER => size_of::<Header>(),
                ANSWERS_HEADER => size_of::<Header>() / 2,
                REQUEST => {
                    let record = self.request_at(at);
                    keys.push((record.key.slot, record.key.hash));
                    REQUEST_BYTES + record.words.len()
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
                Next::Answer => _ = self.read_answer(&mut cursor),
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

    /// Decodes the request at the cursor, and replaces the contents of `words` with its name and arguments. The
    /// returned `Request` has no name. Only `pass_request` advances the cursor.
    #[inline(always)]
    pub fn request<'a>(&'a self, cursor: &Cursor, words: &mut Slices<'a>) -> Request {
        let record = self.request_at(cursor.at.bytes_before());
        let mut rest = record.words;
        words.clear();
        while let Some((length, after)) = rest.split_first_chunk() {
            let (word, after) = after.split_at(usize::from(u16::from_le_bytes(*length)));
            words.push(word);
            rest = after;
        }
        cursor.header.request(&record)
    }

    #[inline(always)]
    pub fn pass_request(&self, cursor: &mut Cursor) {
        let length = u32::from_le_bytes(self.field(cursor.at.bytes_before() + 16));
        cursor.at = cursor.at.after(REQUEST_BYTES + length as usize);
    }

    /// Reads the answer at the cursor. Returns its destination, and the range of its reply in `replies`.
    #[inline(always)]
    pub fn read_answer(&self, cursor: &mut Cursor) -> (ReturnTo, Stretch) {
        let fixed: [u8; ANSWER_BYTES] = self.field(cursor.at.bytes_before());
        let field = |at: usize| u32::from_le_bytes(part(&fixed, at));
        let from = cursor.at.after(ANSWER_BYTES);
        cursor.at = from.after(field(8) as usize).after_blobs((field(0) >> 8) as usize);
        (cursor.header.return_to(field(4)), Stretch { from, to: cursor.at })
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

    #[inline(always)]
    fn request_at(&self, at: usize) -> RequestRecord<'_> {
        let fixed: [u8; REQUEST_BYTES] = self.field(at);
        let slot = Slot::new(u16::from_le_bytes(part(&fixed, 2))).expect("a lane has written it");
        let length = u32::from_le_bytes(part(&fixed, 16)) as usize;
        RequestRecord {
            number: u32::from_le_bytes(part(&fixed, 4)),
            depth: fixed[1],
            key: RoutedKey::new(1, slot, KeyHash(u64::from_le_bytes(part(&fixed, 8)))),
            words: &self.records.bytes[at + REQUEST_BYTES..][..length],
        }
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

#[inline(always)]
fn add_argument(bytes: &mut Vec<u8>, word: &[u8]) {
    bytes.extend_from_slice(&(word.len() as u16).to_le_bytes());
    bytes.extend_from_slice(word);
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
        self.prefetch_room(0..WRITTEN_AHEAD_BYTES);
    }

    /// Prefetches a range past the end of the records for writing. The core that last wrote the buffer still caches
    /// these lines, so each write would otherwise stall.
    #[inline(always)]
    fn prefetch_room(&self, range: Range<usize>) {
        let bytes = &self.block.records.bytes;
        for offset in range.step_by(64).filter(|it| bytes.len() + it < bytes.capacity()) {
            prefetch_for_writing(bytes.as_ptr().wrapping_add(bytes.len() + offset));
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

    /// Adds a request, which must satisfy `fits_record`.
    #[inline(always)]
    pub(crate) fn add_request(&mut self, request: &Request, name: &[u8], args: &[&[u8]]) {
        let (header, number) = Header::of_request(request);
        self.prefetch_room(WRITTEN_AHEAD_BYTES..WRITTEN_AHEAD_BYTES + 64);
        self.add_header::<4>(header);
        let RoutedKey { slot, hash, .. } = request.routed.expect("a simple request has a key");
        let length = args.iter().fold(2 + name.len(), |sum, arg| sum + 2 + arg.len());
        let mut fixed = [0; REQUEST_BYTES];
        (fixed[0], fixed[1]) = (REQUEST, request.depth);
        fixed[2..4].copy_from_slice(&slot.number().to_le_bytes());
        fixed[4..8].copy_from_slice(&number.to_le_bytes());
        fixed[8..16].copy_from_slice(&hash.0.to_le_bytes());
        fixed[16..].copy_from_slice(&(length as u32).to_le_bytes());
        let bytes = &mut self.block.records.bytes;
        bytes.reserve(REQUEST_BYTES + length);
        bytes.extend_from_slice(&fixed);
        add_argument(bytes, name);
        for arg in args {
            add_argument(bytes, arg);
        }
        self.block.requests += 1;
    }

    /// Adds the answer to a request. `write` appends the reply, or returns false if there is none yet.
    #[inline(always)]
    pub fn add_answer(
        &mut self,
        to: ReturnTo,
        write: impl FnOnce(&mut ReplyBuffer) -> bool,
    ) -> bool {
        let (header, number) = Header::new(ANSWERS_HEADER, to, 0);
        self.prefetch_room(WRITTEN_AHEAD_BYTES..WRITTEN_AHEAD_BYTES + 128);
        self.add_header::<2>(header);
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

    /// Writes the first `WORDS` fields of a header, unless it equals the last one.
    #[inline(always)]
    fn add_header<const WORDS: usize>(&mut self, header: Header) {
        if self.header == Some(header) {
            return;
        }
        self.header = Some(header);
        let fields = header.fields | (self.block.messages.len() as u64) << MESSAGES_SHIFT;
        let words = [fields, header.recipient, header.user, header.epoch].map(u64::to_le_bytes);
        self.block.records.bytes.extend_from_slice(words[..WORDS].as_flattened());
    }
}

#[cfg(test)]
mod tests;
