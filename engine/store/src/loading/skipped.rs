//! This module remembers the keys that were left out of a load, because an edit of such a key would create a partial
//! value. Most go into a Bloom filter, whose false positives cost no more than an eviction. Where a false positive could
//! lose a key that must not be evicted, the key's 64-bit hash is stored instead.

use std::collections::{BTreeMap, HashSet};

use ringlane_base::{Database, Shard, ShardSet};

use crate::{Classes, Key, OUTBOX_PREFIX};

const FILTER_BYTES_MIN: usize = 16 << 10;
const FILTER_BYTES_MAX: usize = 256 << 20;
/// The filter takes no more keys once the classes have changed this often.
const CLASS_VERSIONS_MAX: usize = 16;

pub struct Skipped {
    /// The filter ignores databases. Each key has four bits in one word.
    filter: Vec<u64>,
    /// The classes under which keys were put into the filter. It has no key that all of them keep.
    class_versions: Vec<Classes>,
    hashes: BTreeMap<(Shard, Database), HashSet<u64>>,
}

/// Whether a key must not be evicted, even if the metadata that says so has not been loaded yet.
pub fn is_kept_by_name(classes: &Classes, key: &[u8]) -> bool {
    key.starts_with(OUTBOX_PREFIX) || classes.find(key).is_some_and(|(_, class)| class.is_kept)
}

fn place_of(key: &Key<'_>) -> (Shard, Database) {
    (Shard::of(key.slot), key.database)
}

impl Skipped {
    pub fn new(filter_bytes: usize) -> Self {
        let words = filter_bytes.clamp(FILTER_BYTES_MIN, FILTER_BYTES_MAX) / size_of::<u64>();
        Self { filter: vec![0; words], class_versions: Vec::new(), hashes: BTreeMap::new() }
    }

    fn bits_of(&self, key: &Key<'_>) -> (usize, u64) {
        let bits = (0..4).fold(0, |bits, index| bits | 1 << (key.hash.0 >> (6 * index) & 63));
        ((key.hash.0 >> 24) as usize % self.filter.len(), bits)
    }

    /// `is_volatile` means that the policy protects the keys without an expiry.
    pub fn insert(&mut self, key: &Key<'_>, classes: &Classes, is_volatile: bool) {
        if is_volatile
            || self.class_versions.len() == CLASS_VERSIONS_MAX
            || is_kept_by_name(classes, key.bytes)
        {
            self.hashes.entry(place_of(key)).or_default().insert(key.hash.0);
            return;
        }
        if self.class_versions.last() != Some(classes) {
            self.class_versions.push(classes.clone());
        }
        let (word, bits) = self.bits_of(key);
        self.filter[word] |= bits;
    }

    pub fn may_have(&self, key: &Key<'_>) -> bool {
        let (word, bits) = self.bits_of(key);
        self.hashes.get(&place_of(key)).is_some_and(|it| it.contains(&key.hash.0))
            || (self.filter[word] & bits == bits
                && !self.class_versions.iter().all(|it| is_kept_by_name(it, key.bytes)))
    }

    /// Notes that the value which was left out has been replaced or removed.
    pub fn remove(&mut self, key: &Key<'_>) {
        if let Some(hashes) = self.hashes.get_mut(&place_of(key)) {
            hashes.remove(&key.hash.0);
        }
    }

    pub fn flush(&mut self, database: Option<Database>, shards: &ShardSet) {
        self.hashes
            .retain(|place, _| !shards.has(place.0) || database.is_some_and(|it| it != place.1));
        if database.is_none() && *shards == ShardSet::ALL && !self.class_versions.is_empty() {
            *self = Self::new(self.filter.len() * size_of::<u64>());
        }
    }

    pub fn swap(&mut self, a: Database, b: Database, shards: &ShardSet) {
        for shard in shards.iter() {
            let moved = [(a, b), (b, a)]
                .map(|(from, to)| self.hashes.remove(&(shard, from)).map(|it| ((shard, to), it)));
            self.hashes.extend(moved.into_iter().flatten());
        }
    }
}
