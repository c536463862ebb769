//! This module defines a map from shards to values, whose lookups and whose set of keys take constant time.

use ringlane_base::{Shard, ShardSet};

pub struct ShardMap<V> {
    keys: ShardSet,
    values: Vec<Option<Box<V>>>,
}

impl<V> Default for ShardMap<V> {
    fn default() -> Self {
        Self { keys: ShardSet::default(), values: Vec::new() }
    }
}

impl<V> ShardMap<V> {
    pub fn keys(&self) -> ShardSet {
        self.keys
    }

    pub fn get(&self, shard: Shard) -> Option<&V> {
        self.values.get(shard.index())?.as_deref()
    }

    pub fn get_or_default(&mut self, shard: Shard) -> &mut V
    where
        V: Default,
    {
        if self.values.len() <= shard.index() {
            self.values.resize_with(shard.index() + 1, || None);
        }
        self.keys.insert(shard);
        self.values[shard.index()].get_or_insert_default()
    }

    pub fn remove(&mut self, shard: Shard) -> Option<Box<V>> {
        self.keys.remove(shard);
        self.values.get_mut(shard.index())?.take()
    }
}
