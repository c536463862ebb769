//! Remembers the keys that a script's last SCAN or KEYS returned. A script that accesses one of them usually
//! continues with the next ones, so they are fetched from their lanes in batches.

use ringlane_base::Database;

use crate::tape::Tape;
use crate::undeclared_keys::DatabaseKey;

/// The most keys that are prefetched with the requested one. It is small because a lane may have to copy all their
/// values, of up to 16 KiB each, in one turn.
const KEYS_AHEAD_MAX: usize = 64;
/// The most listed keys that a script may skip between two fetches and still get prefetching.
const KEYS_SKIPPED_MAX: usize = 512;

/// A reply that lists keys, and the script's position in it.
pub struct Listing {
    database: Database,
    reply: Tape,
    /// The index of the item after the last key that the script requested.
    next: usize,
}

impl Listing {
    pub fn new(database: Database, reply: &Tape) -> Self {
        Self { database, reply: reply.clone(), next: 0 }
    }

    /// Returns the keys to prefetch, which are those that follow `key` in the reply, and moves the position past `key`.
    /// Returns none if `key` is not found shortly after the current position.
    pub fn keys_after(&mut self, (database, key): &DatabaseKey) -> Vec<DatabaseKey> {
        let rest = &self.reply.items[self.next..];
        let mut near = rest.iter().take(KEYS_AHEAD_MAX + KEYS_SKIPPED_MAX);
        let found = near.position(|item| self.reply.text_of(*item) == Some(key));
        let Some(found) = found.filter(|_| *database == self.database) else { return Vec::new() };
        self.next += found + 1;
        let behind = rest[found + 1..].iter().take(KEYS_AHEAD_MAX);
        behind.filter_map(|item| Some((*database, self.reply.text_of(*item)?.into()))).collect()
    }
}
