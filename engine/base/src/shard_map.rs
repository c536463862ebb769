//! Maps shards to values without a search, because a lane looks up a replica for each write.

use crate::{Shard, ShardSet};

#[derive(Clone, Debug)]
pub struct ShardMap<T> {
    keys: ShardSet,
    values: Vec<Option<Box<T>>>,
}

impl<T> Default for ShardMap<T> {
    fn default() -> Self {
        Self { keys: ShardSet::default(), values: Vec::new() }
    }
}

impl<T> ShardMap<T> {
    pub fn keys(&self) -> ShardSet {
        self.keys
    }

    #[inline]
    pub fn get(&self, shard: Shard) -> Option<&T> {
        self.values.get(shard.index())?.as_deref()
    }

    #[inline]
    pub fn get_mut(&mut self, shard: Shard) -> Option<&mut T> {
        self.values.get_mut(shard.index())?.as_deref_mut()
    }

    pub fn get_or_insert_with(&mut self, shard: Shard, make: impl FnOnce() -> T) -> &mut T {
        self.keys.insert(shard);
        self.values.resize_with(self.values.len().max(shard.index() + 1), || None);
        self.values[shard.index()].get_or_insert_with(|| Box::new(make()))
    }

    pub fn get_or_default(&mut self, shard: Shard) -> &mut T
    where
        T: Default,
    {
        self.get_or_insert_with(shard, T::default)
    }

    pub fn remove(&mut self, shard: Shard) -> Option<Box<T>> {
        self.keys.remove(shard);
        self.values.get_mut(shard.index())?.take()
    }

    pub fn iter(&self) -> impl Iterator<Item = (Shard, &T)> {
        Shard::all().zip(&self.values).filter_map(|(shard, value)| Some((shard, value.as_deref()?)))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (Shard, &mut T)> {
        Shard::all()
            .zip(&mut self.values)
            .filter_map(|(shard, it)| Some((shard, it.as_deref_mut()?)))
    }
}
