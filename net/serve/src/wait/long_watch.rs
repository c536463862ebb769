//! This module holds the WATCH commands with very many keys. Their keys go to the lanes in rounds, each of which begins
//! when the one before has been confirmed.

use std::collections::{BTreeMap, VecDeque};

use ringlane_base::wire::{Reader, Wire};
use ringlane_message::gather::Recipient;
use ringlane_message::waits::WatchId;

pub const KEYS_PER_ROUND: usize = 256;

/// The keys of a command that have not been sent yet.
pub struct LongWatch {
    encoded: Vec<u8>,
    offset: usize,
}

impl LongWatch {
    pub fn new(keys: &[&[u8]]) -> Self {
        let mut encoded = Vec::new();
        for key in keys {
            key.write(&mut encoded);
        }
        Self { encoded, offset: 0 }
    }

    fn next_round(&mut self) -> Vec<Box<[u8]>> {
        let mut reader = Reader::new(&self.encoded[self.offset..]);
        let keys = std::iter::from_fn(|| <&[u8]>::read(&mut reader).ok());
        let keys: Vec<Box<[u8]>> = keys.take(KEYS_PER_ROUND).map(Box::from).collect();
        self.offset = self.encoded.len() - reader.left();
        keys
    }
}

/// A connection has at most one such command, because it waits for the reply.
#[derive(Default)]
pub struct LongWatches {
    unsent: BTreeMap<WatchId, LongWatch>,
    due: VecDeque<(WatchId, Recipient)>,
}

impl LongWatches {
    #[inline]
    pub fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub fn add(&mut self, id: WatchId, command: LongWatch) {
        self.unsent.insert(id, command);
    }

    /// Drops the remaining keys of a client that has stopped watching.
    pub fn cancel(&mut self, id: WatchId) {
        self.unsent.remove(&id);
    }

    /// Schedules the next round of a command. Returns false if it has none, and can be answered.
    pub fn schedule(&mut self, id: WatchId, to: Recipient) -> bool {
        let has_more = self.unsent.contains_key(&id);
        self.due.extend(has_more.then_some((id, to)));
        has_more
    }

    /// Returns the next scheduled round. It has no keys if its command has been cancelled.
    pub fn next_round(&mut self) -> Option<Round> {
        let (id, to) = self.due.pop_front()?;
        let keys = self.unsent.get_mut(&id).map_or_default(LongWatch::next_round);
        if keys.len() < KEYS_PER_ROUND {
            self.cancel(id);
        }
        Some(Round { id, to, keys })
    }
}

pub struct Round {
    pub id: WatchId,
    pub to: Recipient,
    pub keys: Vec<Box<[u8]>>,
}
