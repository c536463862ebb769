//! This module prefetches the keys that MSET overwrites when their new values arrive. Any sooner, the lane's other work would
//! push them out of the CPU caches again.

use ringlane_base::{KeyHash, Slot};
use ringlane_store::{Asked, Store};

/// The maximum number of keys that wait to be prefetched before MSET overwrites them, and how many are prefetched at a time.
const OVERWRITTEN_KEYS_MAX: usize = 512;
const PREFETCHED_KEYS: usize = 32;

/// The keys that have been granted for overwriting. Their new values arrive in about the same order.
#[derive(Default)]
pub(super) struct Overwritten {
    keys: Vec<(Slot, KeyHash)>,
    /// How many keys have been prefetched, but not written yet.
    prefetched: usize,
}

impl Overwritten {
    pub(super) fn add(&mut self, keys: impl Iterator<Item = (Slot, KeyHash)>) {
        self.keys.extend(keys.take(OVERWRITTEN_KEYS_MAX - self.keys.len()));
    }

    /// Prefetches further keys, if the next `count` writes reach the end of those that have been prefetched.
    pub(super) fn prefetch(&mut self, count: usize, store: &Store) {
        if self.prefetched <= count {
            let next = self.keys.len().min(PREFETCHED_KEYS.max(count));
            store.fetch_rest(&mut Asked::default(), &self.keys[..next], |key| *key);
            self.keys.drain(..next);
            self.prefetched += next;
        }
        self.prefetched = self.prefetched.saturating_sub(count);
    }
}
