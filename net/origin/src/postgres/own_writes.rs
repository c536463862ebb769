//! This module keeps a write of the cache from invalidating its own key through a trigger.
//!
//! The write may come from any node, and through a pooler, so the listener cannot know its session. The write's transaction
//! therefore notifies a channel of our own before and after its statement. PostgreSQL delivers the notifications of a
//! transaction together and in order. The first payload is a hash of the key and the cluster, so another cache in front of
//! the same database still invalidates the key.

use std::cell::Cell;
use std::hash::{DefaultHasher, Hash, Hasher};

pub const CHANNEL: &str = "ringlane_writes";
/// The statement that follows a write.
pub const END: &str = "NOTIFY ringlane_writes";

/// The statement that precedes a write of this key, which includes its prefix.
pub fn begin(cluster: u64, key: &[u8]) -> String {
    format!("NOTIFY {CHANNEL}, '{}'", mark(cluster, key))
}

/// Nodes of different builds may disagree about this hash, which only costs an invalidation.
fn mark(cluster: u64, key: &[u8]) -> u64 {
    let mut hasher = DefaultHasher::new();
    (cluster, key).hash(&mut hasher);
    hasher.finish()
}

/// The server process and the mark of the write whose notifications are arriving.
#[derive(Default)]
pub struct OwnWrites(Cell<Option<(i32, u64)>>);

impl OwnWrites {
    /// Takes a notification on `CHANNEL`.
    pub fn note(&self, process: i32, payload: &str) {
        self.0.set(payload.parse().ok().map(|mark| (process, mark)));
    }

    /// Whether this notification only names the key that this cluster has written itself.
    pub fn has_caused(&self, cluster: u64, process: i32, payload: &str) -> bool {
        let key = payload.strip_prefix("key ");
        key.is_some_and(|key| self.0.get() == Some((process, mark(cluster, key.as_bytes()))))
    }
}
