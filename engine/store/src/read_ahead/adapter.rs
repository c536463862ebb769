//! This module starts and releases the fetches of a `ReadAhead`. Starting one may evict its key if the disk has failed.

use super::{FETCH_MEMORY_PART, READS_AHEAD_MAX, Read, ReadAhead};
use crate::{COPY_STALL_TIMEOUTS_MAX, FetchFor, Key, Name, OwnedKey, Store};

impl Store {
    /// Whether a save has to fail, because the disk is stalled and its fetches would soon evict every cold key.
    pub fn is_too_stalled_to_save(&self) -> bool {
        self.has_cold_values()
            && self.cold_stall_timeouts().is_some_and(|it| it >= COPY_STALL_TIMEOUTS_MAX / 2)
    }

    /// Whether a key's value is only on disk. Unlike commands, copiers also read the keys that have expired.
    pub(crate) fn needs_fetch(&self, key: &Key<'_>) -> bool {
        self.find_entry(key).is_some_and(|(_, entry)| !self.is_entry_readable(entry))
    }
}

impl ReadAhead {
    pub fn has_room(&self, store: &Store) -> bool {
        self.reads.len() < READS_AHEAD_MAX && store.has_fetch_room_in(FETCH_MEMORY_PART)
    }

    /// Adds a key, and fetches its value if that is cold.
    pub fn push(&mut self, store: &mut Store, key: OwnedKey) {
        let (ticket, asked_at) = (store.open_ticket(FetchFor::Copy), store.now().steady);
        if let Some(found) = store.find(&key.as_key()) {
            store.fetch_found(&ticket, found);
        }
        self.reads.push_back(Read { key, ticket, asked_at, is_needed: false });
    }

    /// Fetches a value without which the reader cannot continue. One such fetch may exceed the limits.
    pub fn require(&mut self, store: &mut Store, key: &Key<'_>) {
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
    pub fn is_waiting(&self, store: &Store) -> bool {
        self.reads.iter().any(|read| read.is_needed && !store.is_fetched(&read.ticket))
    }

    pub fn release(&mut self, store: &mut Store, position: usize) {
        if let Some(read) = self.reads.remove(position) {
            store.release_ticket(read.ticket);
        }
    }

    /// Releases the fetches before that of this key, or all of them if there is none.
    pub fn skip_to(&mut self, store: &mut Store, name: Name<'_>) {
        for _ in 0..self.position(name).unwrap_or(self.reads.len()) {
            self.release(store, 0);
        }
    }

    pub fn release_all(self, store: &mut Store) {
        self.reads.into_iter().for_each(|read| store.release_ticket(read.ticket));
    }
}
