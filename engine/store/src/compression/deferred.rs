//! This module queues the keys that were written when their turn had no time left to compress them.

use std::collections::VecDeque;

use crate::{Key, OwnedKey};

/// The memory of the queue.
pub const QUEUE_BYTES_MAX: usize = 512 << 10;

pub struct Deferred {
    pub key: OwnedKey,
    pub plain_bytes: usize,
    /// The value has come from a file or from a primary.
    pub is_copy: bool,
}

#[derive(Default)]
pub struct Queue {
    keys: VecDeque<Deferred>,
    bytes: usize,
    /// The lengths of the values, by `Deferred::is_copy`.
    plain_bytes: [usize; 2],
}

impl Queue {
    /// Returns false if the queue is full.
    pub fn push(&mut self, key: &Key<'_>, plain_bytes: usize, is_copy: bool) -> bool {
        let bytes = self.bytes + size_of::<Deferred>() + key.bytes.len();
        if bytes > QUEUE_BYTES_MAX {
            return false;
        }
        self.bytes = bytes;
        self.plain_bytes[usize::from(is_copy)] += plain_bytes;
        self.keys.push_back(Deferred { key: (*key).into(), plain_bytes, is_copy });
        true
    }

    pub fn pop(&mut self) -> Option<Deferred> {
        let first = self.keys.pop_front()?;
        self.bytes -= size_of::<Deferred>() + first.key.bytes.len();
        self.plain_bytes[usize::from(first.is_copy)] -= first.plain_bytes;
        if self.keys.is_empty() {
            self.keys = VecDeque::new();
        }
        Some(first)
    }

    pub fn front(&self) -> Option<&Deferred> {
        self.keys.front()
    }

    #[inline]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The length of the values that clients have written.
    #[inline]
    pub fn written_bytes(&self) -> usize {
        self.plain_bytes[0]
    }

    /// The length of the other values.
    pub fn copied_bytes(&self) -> usize {
        self.plain_bytes[1]
    }
}
