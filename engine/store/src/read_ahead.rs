//! This module keeps the fetches of a reader that goes through many keys: a full sync, a snapshot, a load, or what is sent
//! to other regions. They promote nothing. A key may change or spill again meanwhile, so the reader still checks each value
//! when its turn comes.

mod adapter;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;

use ringlane_base::Millis;

use crate::{FetchTicket, Name, OwnedKey};

/// A reader starts no further fetch ahead of need once it has this many.
pub const READS_AHEAD_MAX: usize = 128;
/// Nor does it once this part of the memory for fetches is in use, so that a slow receiver does not hold up clients.
const FETCH_MEMORY_PART: usize = 2;
/// A reader that may vanish gives up the fetches for which it has not asked for this long.
const ABANDONED_MS: u64 = 1000;

/// How a slice of a load or a snapshot has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskStatus {
    Done,
    /// The next slice can follow at once.
    Busy,
    /// Another thread has to finish a job first, so the lane may sleep.
    Waiting,
}

impl TaskStatus {
    pub fn busy_if(has_more: bool) -> Self {
        if has_more { Self::Busy } else { Self::Done }
    }
}

struct Read {
    key: OwnedKey,
    ticket: FetchTicket,
    asked_at: Millis,
    /// The reader cannot continue without it.
    is_needed: bool,
}

/// The fetches of one reader, oldest first. They hold memory in the store until they are released.
#[derive(Default)]
pub struct ReadAhead {
    reads: VecDeque<Read>,
}

impl ReadAhead {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.reads.is_empty()
    }

    pub fn first(&self) -> Option<&OwnedKey> {
        self.reads.front().map(|read| &read.key)
    }

    pub fn position(&self, name: Name<'_>) -> Option<usize> {
        self.reads.iter().position(|read| Name::from(read.key.as_key()) == name)
    }

    /// The position of a fetch that has been abandoned.
    #[inline]
    pub fn abandoned(&self, now: Millis) -> Option<usize> {
        self.reads.iter().position(|read| now.since(read.asked_at) > ABANDONED_MS)
    }
}
