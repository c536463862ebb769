//! A `Lookahead` prefetches the keys of forwarded requests while the requests before them run, across all blocks that a
//! lane reads together.

use ringlane_base::{KeyHash, Slot};
use ringlane_message::block::{Block, Cursor};
use ringlane_store::{Asked, KEYS_AHEAD, Store};

/// The keys of the requests that are about to run, in their order, and how far their memory has been prefetched.
#[derive(Default)]
pub struct Lookahead {
    keys: Vec<(Slot, KeyHash)>,
    asked: Asked,
    /// The position of the next request's key.
    next: usize,
}

impl Lookahead {
    /// Adds the unread requests of a block, and begins to prefetch the first keys.
    #[inline]
    pub fn add(&mut self, block: &Block, cursor: &Cursor, store: &Store) {
        block.list_keys(cursor, &mut self.keys);
        store.fetch_first(&mut self.asked, &self.keys, |key| *key);
    }

    pub fn len(&self) -> usize {
        self.keys.len()
    }

    pub fn clear(&mut self) {
        self.keys.clear();
        (self.asked, self.next) = (Asked::default(), 0);
    }

    /// Prefetches for the next request and those that follow it closely.
    #[inline(always)]
    pub(super) fn prefetch(&mut self, store: &Store) {
        let far = self.keys.as_ptr().wrapping_add(self.next + KEYS_AHEAD);
        store.fetch_near(
            &mut self.asked,
            &self.keys,
            |key| *key,
            |key| std::ptr::from_ref(key) < far,
        );
    }

    /// Notes that the next request has run.
    #[inline(always)]
    pub(super) fn pass(&mut self) {
        self.next += 1;
    }
}
