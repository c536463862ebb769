//! This module prefetches cold values for a reader that iterates over many keys: a full sync, a snapshot, a load, or a
//! transfer to another region. These fetches promote no value. A key may change or be spilled again meanwhile, so the
//! reader still checks each value when it reaches it.

use std::collections::VecDeque;
use std::ops::Deref;

use ringlane_base::Millis;

use crate::tickets::{FetchFor, FetchTicket};
use crate::{Entries, Found, Key, Name, OwnedKey};

/// The maximum number of speculative fetches of one reader.
pub const READS_AHEAD_MAX: usize = 128;
/// Read-ahead stops once `1 / FETCH_MEMORY_PART` of the memory for fetches is in use, so that a slow receiver does not
/// delay clients.
const FETCH_MEMORY_PART: usize = 2;
/// A fetch counts as abandoned if its reader, which may have disappeared, has not requested it for this long.
const ABANDONED_MS: u64 = 1000;

/// The store operations with which a reader fetches cold values. A fetch may evict its key if the disk has failed.
pub trait Fetcher: Deref<Target = Entries> {
    fn open_ticket(&mut self, purpose: FetchFor) -> FetchTicket;
    fn fetch_found(&mut self, ticket: &FetchTicket, found: Found) -> bool;
    fn is_fetched(&self, ticket: &FetchTicket) -> bool;
    fn release_ticket(&mut self, ticket: FetchTicket);
    fn has_fetch_room_in(&self, parts: usize) -> bool;
}

struct Read {
    key: OwnedKey,
    ticket: FetchTicket,
    asked_at: Millis,
    /// The reader cannot continue without this value.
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

    #[inline]
    pub fn first(&self) -> Option<&OwnedKey> {
        self.reads.front().map(|read| &read.key)
    }

    #[inline]
    pub fn position(&self, name: Name<'_>) -> Option<usize> {
        self.reads.iter().position(|read| Name::from(read.key.as_key()) == name)
    }

    /// The position of a fetch that the reader has not asked for within `ABANDONED_MS`.
    #[inline]
    pub fn abandoned(&self, now: Millis) -> Option<usize> {
        self.reads.iter().position(|read| now.since(read.asked_at) > ABANDONED_MS)
    }

    #[inline]
    pub fn has_room(&self, store: &impl Fetcher) -> bool {
        self.reads.len() < READS_AHEAD_MAX && store.has_fetch_room_in(FETCH_MEMORY_PART)
    }

    /// Adds a key, and fetches its value if that is cold.
    pub fn push(&mut self, store: &mut impl Fetcher, key: OwnedKey) {
        let (ticket, asked_at) = (store.open_ticket(FetchFor::Background), store.now().steady);
        if let Some(found) = store.find(&key.as_key()) {
            store.fetch_found(&ticket, found);
        }
        self.reads.push_back(Read { key, ticket, asked_at, is_needed: false });
    }

    /// Fetches a value without which the reader cannot continue. One such fetch at a time may start even if `has_room`
    /// is false.
    pub fn require(&mut self, store: &mut impl Fetcher, key: &Key<'_>) {
        if let Some(at) = self.position((*key).into()) {
            let read = &mut self.reads[at];
            (read.asked_at, read.is_needed) = (store.now().steady, true);
            // The key may have another value by now.
            if let Some(found) = store.find(key) {
                store.fetch_found(&read.ticket, found);
            }
        } else if self.has_room(store) || !self.reads.iter().any(|read| read.is_needed) {
            self.push(store, (*key).into());
            self.reads.back_mut().expect("it has just been added").is_needed = true;
        }
    }

    /// Whether a value that has been required is still being read.
    #[inline]
    pub fn is_waiting(&self, store: &impl Fetcher) -> bool {
        self.reads.iter().any(|read| read.is_needed && !store.is_fetched(&read.ticket))
    }

    pub fn release(&mut self, store: &mut impl Fetcher, position: usize) {
        if let Some(read) = self.reads.remove(position) {
            store.release_ticket(read.ticket);
        }
    }

    /// Releases the fetches that precede this key's, or all fetches if the key has none.
    pub fn skip_to(&mut self, store: &mut impl Fetcher, name: Name<'_>) {
        for _ in 0..self.position(name).unwrap_or(self.reads.len()) {
            self.release(store, 0);
        }
    }

    #[inline]
    pub fn release_all(self, store: &mut impl Fetcher) {
        self.reads.into_iter().for_each(|read| store.release_ticket(read.ticket));
    }
}
