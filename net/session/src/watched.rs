//! A session records which keys its client watches. The lanes of those keys notice the changes.

use ringlane_base::{Database, Slot};
use ringlane_store::Key;
use ringlane_store::types::Segmented;

/// Keys that one client may watch at once.
pub const WATCHED_KEYS_MAX: usize = 1 << 20;

/// A key that a client watches, by database, slot and hash. If two hashes collide, `CLIENT LIST` counts one key less.
pub type WatchedKey = (Database, Slot, u64);

#[derive(Default)]
pub struct Watched {
    keys: Option<Box<Segmented<WatchedKey>>>,
    slots: Vec<Slot>,
}

impl Watched {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.keys.is_none()
    }

    pub fn len(&self) -> usize {
        self.keys.as_ref().map_or(0, |keys| keys.len())
    }

    pub fn keys(&self) -> impl Iterator<Item = WatchedKey> {
        self.keys.iter().flat_map(|keys| keys.iter()).copied()
    }

    /// The distinct slots of the keys, in ascending order.
    pub fn slots(&self) -> &[Slot] {
        &self.slots
    }

    pub fn add(&mut self, key: &Key<'_>) {
        let (keys, watched) =
            (self.keys.get_or_insert_default(), (key.database, key.slot, key.hash.0));
        if keys.find(key.hash.0, |it| *it == watched).is_none() {
            keys.insert(key.hash.0, watched, |it| it.2);
        }
        if let Err(at) = self.slots.binary_search(&key.slot) {
            self.slots.insert(at, key.slot);
        }
    }
}
