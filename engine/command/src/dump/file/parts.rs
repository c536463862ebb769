//! Cuts a long collection of a file into parts, each of which is a valid value of the same type with some of its elements.

use std::io::Read;

use super::error::Cause;
use super::skip::{self, Shape, TIME_BYTES};
use super::window::Window;
use crate::dump::write::length;
use crate::dump::{rdb_type, stream};

/// A collection that is being read.
pub struct Parts {
    kind: u8,
    shape: Shape,
    /// The time to which the expiries of a hash's fields are relative.
    first_expiry: Option<[u8; TIME_BYTES]>,
    /// The number of elements that have not been skipped.
    left: u64,
    /// The position of the current part's elements in the window's item, and their count.
    start: usize,
    count: u64,
}

impl Parts {
    /// Skips a value and returns None. If it is a collection with elements left when the window's item reaches `bytes`,
    /// stops there and returns the state for reading it in parts.
    #[inline]
    pub fn skip_if_short(
        from: &mut Window<impl Read>,
        kind: u8,
        version: u16,
        bytes: usize,
    ) -> Result<Option<Self>, Cause> {
        // A stream of Redis 5 is never split. It lacks the count of added entries, which must be derived from the whole
        // stream.
        let Some(shape) = Shape::of(kind, version).filter(|_| kind != rdb_type::STREAM_5) else {
            return skip::value(from, kind, version).map(|()| None);
        };
        let first_expiry = (kind == rdb_type::HASH_EXPIRY).then(|| from.array()).transpose()?;
        let left = from.length()?;
        let mut parts = Self { kind, shape, first_expiry, left, start: from.position(), count: 0 };
        parts.skip(from, bytes)?;
        Ok((!parts.is_done()).then_some(parts))
    }

    pub fn is_done(&self) -> bool {
        self.left == 0
    }

    /// Skips the elements of the next part, whose size is about `bytes`.
    pub fn advance(&mut self, from: &mut Window<impl Read>, bytes: usize) -> Result<(), Cause> {
        (self.start, self.count) = (from.position(), 0);
        self.skip(from, bytes)
    }

    /// Replaces the contents of `body` with the part that has just been skipped, and returns its type.
    pub fn write(&self, from: &Window<impl Read>, body: &mut Vec<u8>) -> u8 {
        body.clear();
        body.extend(self.first_expiry.into_iter().flatten());
        length(self.count, body);
        body.extend_from_slice(&from.item()[self.start..]);
        if self.is_done() || !rdb_type::STREAMS.contains(&self.kind) {
            return self.kind;
        }
        stream::write_open_end(body);
        rdb_type::STREAM_7_0
    }

    #[inline]
    fn skip(&mut self, from: &mut Window<impl Read>, bytes: usize) -> Result<(), Cause> {
        while self.left > 0 && (self.count == 0 || from.position() < bytes) {
            self.shape.skip(from)?;
            (self.left, self.count) = (self.left - 1, self.count + 1);
        }
        if self.is_done() { skip::end(from, self.kind) } else { Ok(()) }
    }
}
