//! Turns requests into RESP commands. This file has the states of the input, and the commands that all dialects share.

mod binary;
mod listing;
mod login;
mod meta;
mod retrieval;
mod text;
mod words;

use crate::commands::{Command, Letter, Letters, put_bulk, put_length};
use crate::listing::Listing;
use crate::packet::{Operation, REQUEST_MAGIC, Status};
use crate::pending::{Form, Pending, Text};
use crate::replies::{Outcome, put_error, stats};
use crate::statistics::Tally;
use crate::{CALL_BYTES_MAX, DURATION_MAX, Keyspace, Options, put_all};
use retrieval::Retrieval;

/// The earliest expiry that counts as a date. It lies in 1970.
const PAST: u32 = DURATION_MAX + 1;
const BAD_FORMAT: &str = "CLIENT_ERROR bad command line format";
const BAD_TIME: &str = "CLIENT_ERROR invalid exptime argument";

/// What the next bytes are. The numbers count those that are still to come.
#[derive(Clone, Copy, Debug)]
enum State {
    FirstByte,
    Request,
    Keys(Retrieval),
    Value(usize),
    Terminator,
    Discarded(usize),
    DiscardedLine,
    Credentials(usize, Form),
    AwaitingLogin,
    /// The write of `Requests::outdated_key` has not been answered yet.
    AwaitingWrite,
    /// That write has run out of memory.
    FailedWrite,
    /// No input is read until the listing has ended.
    Listing,
    /// A value that is too long to be skipped. It closes the connection.
    EndlessValue,
    Closed,
}

#[derive(Debug)]
pub struct Requests {
    state: State,
    is_binary: bool,
    needs_login: bool,
    letters: Letters,
    credentials: Vec<u8>,
    /// The key whose old value must be removed if the current write runs out of memory.
    outdated_key: Option<Box<[u8]>>,
}

impl Requests {
    pub fn new(needs_login: bool) -> Self {
        let (letters, credentials, outdated_key) = Default::default();
        let state = State::FirstByte;
        Self { state, is_binary: false, needs_login, letters, credentials, outdated_key }
    }

    pub fn is_binary(&self) -> bool {
        self.is_binary
    }

    #[inline]
    pub fn awaits_replies(&self, pending: &Pending) -> bool {
        match self.state {
            State::AwaitingLogin | State::AwaitingWrite => true,
            State::FirstByte
            | State::Request
            | State::Keys(_)
            | State::Credentials(..)
            | State::FailedWrite
            | State::Listing
            | State::EndlessValue => pending.is_full(),
            State::Value(_)
            | State::Terminator
            | State::Discarded(_)
            | State::DiscardedLine
            | State::Closed => false,
        }
    }

    pub fn end_login(&mut self, is_accepted: bool) {
        self.needs_login &= !is_accepted;
        self.state = State::Request;
    }

    /// Whether commands may follow that need no further input.
    #[inline]
    pub fn has_own_work(&self) -> bool {
        matches!(self.state, State::Listing | State::AwaitingWrite | State::FailedWrite)
    }

    /// Takes the outcome of the last request, once all have been answered.
    #[inline]
    pub fn note_outcome(&mut self, outcome: Outcome) {
        if matches!(self.state, State::AwaitingWrite) {
            if outcome == Outcome::OutOfMemory {
                self.state = State::FailedWrite;
            } else {
                (self.state, self.outdated_key) = (State::Request, None);
            }
        }
    }

    pub fn close(&mut self) {
        self.state = State::Closed;
    }

    pub fn memory_bytes(&self) -> usize {
        self.letters.0.capacity() + self.credentials.capacity()
    }
}

/// A storage request whose other options are in `Requests::letters`.
#[derive(Clone, Copy)]
struct Storage<'a> {
    key: &'a [u8],
    value_bytes: usize,
    /// None stands for `set`.
    mode: Option<Letter>,
    cas: Option<u64>,
}

/// One step of the translation, which adds at most one pending request.
pub struct Step<'a> {
    pub requests: &'a mut Requests,
    pub pending: &'a mut Pending,
    pub listing: &'a mut Option<Box<Listing>>,
    pub options: &'a Options,
    pub resp: &'a mut Vec<u8>,
}

impl Step<'_> {
    /// Returns how many bytes it has used, or None if it needs more. `input` is empty only if `has_own_work`.
    #[inline]
    pub fn run(&mut self, input: &[u8]) -> Option<usize> {
        match self.requests.state {
            State::FirstByte => {
                self.requests.is_binary = input[0] == REQUEST_MAGIC;
                self.requests.state = State::Request;
                Some(0)
            }
            State::Request => {
                self.letters().0.clear();
                if self.requests.is_binary {
                    self.read_packet(input)
                } else {
                    self.read_line(input)
                }
            }
            State::Keys(retrieval) => self.read_key(input, retrieval),
            State::Value(left) => {
                let bytes = left.min(input.len()).min(CALL_BYTES_MAX);
                self.resp.extend_from_slice(&input[..bytes]);
                self.expect_value(left - bytes);
                Some(bytes)
            }
            State::Terminator => {
                if input.first_chunk()? != b"\r\n" {
                    self.cancel_write();
                }
                self.end_value();
                Some(2)
            }
            State::Discarded(left) => {
                self.discard(left.saturating_sub(input.len()));
                Some(left.min(input.len()))
            }
            State::DiscardedLine => {
                let input = &input[..input.len().min(CALL_BYTES_MAX)];
                let Some(end) = memchr::memchr(b'\n', input) else { return Some(input.len()) };
                self.requests.state = State::Request;
                Some(end + 1)
            }
            State::Credentials(left, form) => Some(self.read_credentials(input, left, form)),
            State::AwaitingLogin | State::AwaitingWrite => None,
            State::FailedWrite => {
                let key = self.requests.outdated_key.take().unwrap_or_default();
                self.requests.state = State::Request;
                self.expire(&key, Tally::Nothing);
                Some(0)
            }
            State::Listing => {
                self.continue_listing();
                Some(0)
            }
            State::EndlessValue => {
                self.quit();
                Some(0)
            }
            State::Closed => Some(input.len()),
        }
    }

    fn letters(&mut self) -> &mut Letters {
        &mut self.requests.letters
    }

    /// Answers with what `write` appends. Output arises only from RESP replies, so one is asked for if none is owed.
    fn answer(&mut self, write: impl FnOnce(&mut Vec<u8>)) {
        self.answer_as(Tally::Nothing, write);
    }

    fn answer_as(&mut self, tally: Tally, write: impl FnOnce(&mut Vec<u8>)) {
        write(self.pending.new_echo());
        if self.pending.is_empty() {
            self.send(Command::Ping, &[], Form::Fixed, tally);
        } else {
            self.pending.push(Form::Attached, tally);
        }
    }

    fn answer_line(&mut self, line: &str) {
        self.answer(|out| put_all(out, [line.as_bytes(), b"\r\n"]));
    }

    #[cold]
    fn fail(&mut self, form: Form, message: &str) {
        self.answer(|out| put_error(form, message.replace(['\r', '\n'], " ").as_bytes(), out));
    }

    /// Closes the connection after the earlier replies and the echo.
    fn quit(&mut self) {
        self.send(Command::Quit, &[], Form::Closing, Tally::Nothing);
        self.requests.close();
    }

    fn discard(&mut self, bytes: usize) {
        self.requests.state = if bytes == 0 { State::Request } else { State::Discarded(bytes) };
    }

    fn send(&mut self, command: Command, arguments: &[&[u8]], form: Form, tally: Tally) {
        command.put(arguments, self.resp);
        self.pending.push(form, tally);
    }

    /// Writes a command up to its key. Returns false if the request has been refused instead.
    #[inline]
    fn begin(
        &mut self,
        command: Command,
        arguments: usize,
        key: &[u8],
        form: Form,
        tally: Tally,
    ) -> bool {
        let prefix = match &self.options.keyspace {
            Keyspace::Whole => None,
            Keyspace::Class { prefix, .. } => Some(prefix),
            Keyspace::Unavailable(message) => {
                self.fail(form, message);
                return false;
            }
        };
        command.begin(arguments, self.resp);
        put_length(self.resp, prefix.map_or(0, Vec::len) + key.len());
        if let Some(prefix) = prefix {
            self.resp.extend_from_slice(prefix);
        }
        put_all(self.resp, [key, b"\r\n"]);
        self.pending.push(form, tally);
        true
    }

    /// Sends a command with a key and the options, if there are any.
    fn send_for_key(&mut self, command: Command, key: &[u8], form: Form, tally: Tally) {
        let has_options = !self.letters().0.is_empty();
        if self.begin(command, 1 + usize::from(has_options), key, form, tally) && has_options {
            put_bulk(self.resp, &self.requests.letters.0);
        }
    }

    fn store(&mut self, storage: Storage<'_>, form: Form) {
        let Storage { key, value_bytes, mode, cas } = storage;
        let item_bytes_max = self.options.item_bytes_max;
        if let Some(mode) = mode {
            self.letters().add(mode);
        }
        if matches!(mode, Some(Letter::Append | Letter::Prepend)) {
            self.letters().add_number(Letter::BytesMax, item_bytes_max as u64);
        }
        if let Some(cas) = cas {
            self.letters().add_number(Letter::Cas, cas);
        }
        let is_plain = mode.is_none() && cas.is_none();
        // As in memcached, a failed `ms` removes the old value in every mode, and a binary `SET` even with a CAS value.
        let outdates = match form.packet() {
            Some(packet) => packet.operation() == Operation::Set,
            None => is_plain || matches!(form, Form::Meta(_)),
        };
        if outdates && !is_plain && self.options.is_upgraded {
            self.letters().add(Letter::Outdates);
        }
        let compares = cas.is_some() && matches!(mode, None | Some(Letter::Replace));
        let tally = if compares { Tally::Cas } else { Tally::Store };
        if value_bytes > item_bytes_max {
            self.refuse_large(key, outdates, form);
        } else if self.begin(Command::Store, 3, key, form, tally) {
            if outdates && value_bytes >= self.options.refusable_bytes_min {
                self.requests.outdated_key = Some(key.into());
            }
            put_length(self.resp, value_bytes);
            return self.expect_value(value_bytes);
        }
        self.discard(value_bytes + if self.requests.is_binary { 0 } else { 2 });
    }

    #[cold]
    fn refuse_large(&mut self, key: &[u8], outdates: bool, form: Form) {
        let write = |out: &mut Vec<u8>| match form.packet() {
            Some(packet) => packet.put_status(Status::TooLarge, out),
            None => put_error(form, b"object too large for cache", out),
        };
        let is_available = !matches!(self.options.keyspace, Keyspace::Unavailable(_));
        if !outdates || !is_available {
            return self.answer_as(Tally::TooLarge, write);
        }
        write(self.pending.new_echo());
        self.expire(key, Tally::TooLarge);
    }

    /// Removes an outdated value, and answers with the echo. DEL would also delete the value at an origin.
    fn expire(&mut self, key: &[u8], tally: Tally) {
        self.letters().0.clear();
        self.touch(key, PAST, Form::Fixed, tally);
    }

    fn expect_value(&mut self, bytes: usize) {
        match bytes {
            0 if self.requests.is_binary => self.end_value(),
            0 => self.requests.state = State::Terminator,
            _ => self.requests.state = State::Value(bytes),
        }
    }

    fn end_value(&mut self) {
        self.resp.extend_from_slice(b"\r\n");
        put_bulk(self.resp, &self.requests.letters.0);
        self.requests.state = if self.requests.outdated_key.is_some() {
            State::AwaitingWrite
        } else {
            State::Request
        };
    }

    #[cold]
    fn cancel_write(&mut self) {
        self.requests.outdated_key = None;
        self.letters().0.clear();
        self.letters().add(Letter::Cancel);
        if let Some(form) = self.pending.newest().filter(|it| **it != Form::Fixed) {
            *form = Form::Text(Text::BadChunk);
        }
    }

    fn touch(&mut self, key: &[u8], time: u32, form: Form, tally: Tally) {
        self.letters().add_number(Letter::Ttl, time);
        self.letters().add(Letter::OmitsValue);
        self.send_for_key(Command::Touch, key, form, tally);
    }

    /// A deletion with options needs `MC.STORE`, because `DELEX` does not tell a missing key from a changed one.
    fn delete(&mut self, key: &[u8], form: Form) {
        self.pending.note_deletion();
        if self.letters().0.is_empty() {
            self.send_for_key(Command::Del, key, form, Tally::Delete);
        } else if self.begin(Command::Store, 3, key, form, Tally::Delete) {
            self.letters().add(Letter::Delete);
            put_length(self.resp, 0);
            self.end_value();
        }
    }

    fn count(&mut self, key: &[u8], decrements: bool, form: Form) {
        self.letters().add_if(decrements, Letter::Decrements);
        let tally = if decrements { Tally::Decrement } else { Tally::Increment };
        self.send_for_key(Command::Count, key, form, tally);
    }

    /// The echo of a delayed flush is its time. It is accepted in its turn, when the reply to a `PING` arrives.
    fn flush(&mut self, time: u32, form: Form) {
        match &self.options.keyspace {
            Keyspace::Unavailable(message) => self.fail(form, message),
            _ if time != 0 && time != PAST => {
                self.pending.echo().extend_from_slice(&time.to_be_bytes());
                self.send(Command::Ping, &[], form, Tally::Flush);
            }
            Keyspace::Whole => self.send(Command::FlushDb, &[], form, Tally::Flush),
            Keyspace::Class { name, .. } => {
                self.send(Command::Invalidate, &[b"CLASS", name.as_bytes()], form, Tally::Flush);
            }
        }
    }

    /// Returns false if there is no such group of statistics. The echo is the name of the group.
    fn stats(&mut self, group: &[u8], form: Form) -> bool {
        if stats::needs_info(group) {
            self.pending.echo().extend_from_slice(group);
            self.send(Command::Info, &stats::SECTIONS, form, Tally::Nothing);
        } else if let Some(fields) = stats::local_group(group, self.options) {
            self.answer(|out| stats::put_fields(form, &fields, out));
        } else {
            return false;
        }
        true
    }
}
