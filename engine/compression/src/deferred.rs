//! This module queues the keys whose values are long, or were written when their turn had no time left to compress them.

use std::collections::VecDeque;

use ringlane_entries::table::stored::COMPRESSED_BLOCK_BYTES;
use ringlane_entries::{Key, OwnedKey};

/// The most memory of the queue. A walk through the lane's keys finds the values that did not fit.
pub const QUEUE_BYTES_MAX: usize = 512 << 10;

/// Why a value is in the queue.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// A client has written it, and it has one block.
    Written,
    /// A client has written it, and it is long.
    WrittenLong,
    /// It has come from a file or from a primary.
    Replayed,
    /// The walk has found it, and it is long.
    Found,
}

pub struct Deferred {
    pub key: OwnedKey,
    pub plain_bytes: usize,
    pub cause: Cause,
}

impl Deferred {
    pub fn is_long(&self) -> bool {
        self.plain_bytes > COMPRESSED_BLOCK_BYTES
    }
}

#[derive(Default)]
pub struct Queue {
    keys: VecDeque<Deferred>,
    bytes: usize,
    /// The lengths of the values, by `Cause`.
    plain_bytes: [usize; 4],
}

impl Queue {
    /// Returns false if the queue is full.
    pub fn push(&mut self, key: &Key<'_>, plain_bytes: usize, cause: Cause) -> bool {
        let bytes = self.bytes + size_of::<Deferred>() + key.bytes.len();
        if bytes > QUEUE_BYTES_MAX {
            return false;
        }
        self.bytes = bytes;
        self.plain_bytes[cause as usize] += plain_bytes;
        self.keys.push_back(Deferred { key: (*key).into(), plain_bytes, cause });
        true
    }

    pub fn pop(&mut self) -> Option<Deferred> {
        let first = self.keys.pop_front()?;
        self.bytes -= size_of::<Deferred>() + first.key.bytes.len();
        self.plain_bytes[first.cause as usize] -= first.plain_bytes;
        if self.keys.is_empty() {
            self.keys = VecDeque::new();
        }
        Some(first)
    }

    pub fn front(&self) -> Option<&Deferred> {
        self.keys.front()
    }

    /// Whether a value of this length is queued under this name, in any database.
    pub fn contains(&self, name: &[u8], plain_bytes: usize) -> bool {
        self.keys.iter().rev().any(|it| it.plain_bytes == plain_bytes && *it.key.bytes == *name)
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The length of the values that are queued for this reason.
    #[inline]
    pub fn plain_bytes(&self, cause: Cause) -> usize {
        self.plain_bytes[cause as usize]
    }
}
