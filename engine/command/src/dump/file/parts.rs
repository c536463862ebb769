//! Splits a long collection into parts while an RDB file is read. Each part is a valid value of the same type that
//! holds some of the elements.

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
    /// The number of elements that remain to be read from the file.
    left: u64,
    /// The offset of the current part's first element in `Window::item`, and the number of elements in the part.
    start: usize,
    count: u64,
}

impl Parts {
    /// Advances `from` past a value and returns `None`. If the value is a collection that still has elements left once
    /// the current item is `bytes` long, stops there instead and returns the state for reading it in parts.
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

    /// Advances `from` past the elements of the next part, about `bytes` bytes. `write` then copies them out.
    pub fn advance(&mut self, from: &mut Window<impl Read>, bytes: usize) -> Result<(), Cause> {
        (self.start, self.count) = (from.position(), 0);
        self.skip(from, bytes)
    }

    /// Replaces the contents of `body` with the part that `skip_if_short` or `advance` has just passed over, and
    /// returns its type code.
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
