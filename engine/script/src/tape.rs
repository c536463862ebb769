//! Defines the tape, a flat representation of the values that pass between Lua and commands. It is a list of items
//! whose strings share one buffer. A handler's reply is written to a tape and converted to Lua values only afterwards,
//! when the handler has returned, because a Lua error uses `longjmp` and would skip its destructors. This module does
//! not depend on Lua.

use std::sync::OnceLock;

use bytes::Bytes;
use ringlane_command::{CommandError, Reply};

/// A string, as a range of `Tape::bytes`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Text {
    start: usize,
    end: usize,
}

/// One item. An aggregate is followed by its elements.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Item {
    Nil,
    /// RESP's null array.
    NilArray,
    Bool(bool),
    Integer(i64),
    /// A Lua number.
    Number(f64),
    /// A RESP double.
    Double(f64),
    Text(Text),
    /// A reference-counted string, as an index into `Tape::blobs`.
    Blob(usize),
    Status(Text),
    Error(Text),
    BigNumber(Text),
    Verbatim([u8; 3], Text),
    Array(usize),
    Set(usize),
    /// A map with this number of pairs, followed by alternating keys and values.
    Map(usize),
    /// This and the next three variants are headers whose shape differs between RESP2 and RESP3. See the methods of
    /// `Reply` with the same names.
    Pairs(usize),
    Pair,
    Parts(usize),
    Part,
    /// cjson's null.
    JsonNull,
}

/// A flat sequence of values.
#[derive(Clone, Default)]
pub struct Tape {
    pub items: Vec<Item>,
    pub bytes: Vec<u8>,
    pub blobs: Vec<Bytes>,
}

/// The most bytes of capacity that `Tape::bytes` and `Tape::items` each keep between uses.
const KEEP_MAX: usize = 64 << 10;

static REPLY_BYTES_MAX: OnceLock<usize> = OnceLock::new();

impl Tape {
    /// Limits the size of a command's reply. Once it reaches `bytes`, each further string is replaced by an error. Call
    /// this once, before the first script runs.
    pub fn limit_replies(bytes: usize) {
        REPLY_BYTES_MAX.get_or_init(|| bytes);
    }

    pub fn clear(&mut self) {
        self.items.clear();
        self.bytes.clear();
        self.blobs.clear();
        if self.bytes.capacity() > KEEP_MAX {
            self.bytes = Vec::new();
        }
        if self.items.capacity() > KEEP_MAX / size_of::<Item>() {
            self.items = Vec::new();
        }
    }

    /// Returns the tape's size in bytes, excluding blobs.
    pub fn size(&self) -> usize {
        self.items.len() * size_of::<Item>() + self.bytes.len()
    }

    #[inline]
    pub fn push(&mut self, item: Item) {
        self.items.push(item);
    }

    /// Copies a string into the buffer, and returns its range.
    #[inline]
    pub fn keep(&mut self, text: &[u8]) -> Text {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(text);
        Text { start, end: self.bytes.len() }
    }

    /// Returns the range from `start` to the end of the buffer.
    pub fn text_since(&self, start: usize) -> Text {
        Text { start, end: self.bytes.len() }
    }

    #[inline]
    pub fn push_text(&mut self, text: &[u8]) {
        let text = self.keep(text);
        self.items.push(Item::Text(text));
    }

    #[inline]
    pub fn text(&self, text: Text) -> &[u8] {
        &self.bytes[text.start..text.end]
    }

    /// Returns the bytes of an item, if it is a bulk string.
    pub fn text_of(&self, item: Item) -> Option<&[u8]> {
        match item {
            Item::Text(text) => Some(self.text(text)),
            Item::Blob(index) => Some(&self.blobs[index]),
            Item::Nil
            | Item::NilArray
            | Item::Bool(_)
            | Item::Integer(_)
            | Item::Number(_)
            | Item::Double(_)
            | Item::Status(_)
            | Item::Error(_)
            | Item::BigNumber(_)
            | Item::Verbatim(..)
            | Item::Array(_)
            | Item::Set(_)
            | Item::Map(_)
            | Item::Pairs(_)
            | Item::Pair
            | Item::Parts(_)
            | Item::Part
            | Item::JsonNull => None,
        }
    }

    /// Writes all items to `reply`.
    pub fn replay(&self, reply: &mut dyn Reply) {
        for item in &self.items {
            match *item {
                Item::Nil | Item::JsonNull => reply.null(),
                Item::NilArray => reply.null_array(),
                Item::Bool(value) => reply.boolean(value),
                Item::Integer(value) => reply.integer(value),
                Item::Number(value) | Item::Double(value) => reply.double(value),
                Item::Text(text) => reply.bulk(self.text(text)),
                Item::Blob(index) => reply.blob(&self.blobs[index]),
                Item::Status(text) => reply.status(self.text(text)),
                Item::Error(text) => {
                    reply.error(&CommandError::Bytes(self.text(text).to_vec()));
                }
                Item::BigNumber(text) => reply.big_number(self.text(text)),
                Item::Verbatim(format, text) => reply.verbatim_as(format, self.text(text)),
                Item::Array(length) => reply.array(length),
                Item::Set(length) => reply.set(length),
                Item::Map(pairs) => reply.map(pairs),
                Item::Pairs(pairs) => reply.pairs(pairs),
                Item::Pair => reply.pair(),
                Item::Parts(parts) => reply.parts(parts),
                Item::Part => reply.part(),
            }
        }
    }
}

impl Reply for Tape {
    fn simple(&mut self, text: &'static str) {
        self.status(text.as_bytes());
    }

    fn error(&mut self, error: &CommandError) {
        let text = self.keep(&error.text());
        self.push(Item::Error(text));
    }

    fn integer(&mut self, value: i64) {
        self.push(Item::Integer(value));
    }

    fn bulk(&mut self, bytes: &[u8]) {
        let used = self.bytes.len();
        if used > KEEP_MAX && REPLY_BYTES_MAX.get().is_some_and(|max| used >= *max) {
            return self.error(&CommandError::Fixed("OOM reply too large"));
        }
        self.push_text(bytes);
    }

    fn blob(&mut self, blob: &Bytes) {
        self.blobs.push(blob.clone());
        self.push(Item::Blob(self.blobs.len() - 1));
    }

    fn null(&mut self) {
        self.push(Item::Nil);
    }

    fn null_array(&mut self) {
        self.push(Item::NilArray);
    }

    fn array(&mut self, length: usize) {
        self.push(Item::Array(length));
    }

    fn map(&mut self, pairs: usize) {
        self.push(Item::Map(pairs));
    }

    fn pairs(&mut self, pairs: usize) {
        self.push(Item::Pairs(pairs));
    }

    fn pair(&mut self) {
        self.push(Item::Pair);
    }

    fn parts(&mut self, parts: usize) {
        self.push(Item::Parts(parts));
    }

    fn part(&mut self) {
        self.push(Item::Part);
    }

    fn set(&mut self, length: usize) {
        self.push(Item::Set(length));
    }

    fn double(&mut self, value: f64) {
        self.push(Item::Double(value));
    }

    fn boolean(&mut self, value: bool) {
        self.push(Item::Bool(value));
    }

    fn verbatim(&mut self, text: &str) {
        self.verbatim_as(*b"txt", text.as_bytes());
    }

    fn status(&mut self, text: &[u8]) {
        let text = self.keep(text);
        self.push(Item::Status(text));
    }

    fn big_number(&mut self, digits: &[u8]) {
        let text = self.keep(digits);
        self.push(Item::BigNumber(text));
    }

    fn verbatim_as(&mut self, format: [u8; 3], text: &[u8]) {
        let text = self.keep(text);
        self.push(Item::Verbatim(format, text));
    }
}
