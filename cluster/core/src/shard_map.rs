//! Maps shards to values without a search, because a lane looks up a replica for each write.

use crate::ids::Shard;

#[derive(Clone, Debug)]
pub struct ShardMap<T>(Vec<Option<Box<T>>>);

impl<T> ShardMap<T> {
    pub fn new() -> Self {
        Self(Vec::new())
    }

    #[inline]
    pub fn get(&self, shard: Shard) -> Option<&T> {
        self.0.get(shard.index())?.as_deref()
    }

    #[inline]
    pub fn get_mut(&mut self, shard: Shard) -> Option<&mut T> {
        self.0.get_mut(shard.index())?.as_deref_mut()
    }

    pub fn get_or_insert_with(&mut self, shard: Shard, make: impl FnOnce() -> T) -> &mut T {
        self.0.resize_with(self.0.len().max(shard.index() + 1), || None);
        self.0[shard.index()].get_or_insert_with(|| Box::new(make()))
    }

    pub fn remove(&mut self, shard: Shard) -> Option<Box<T>> {
        self.0.get_mut(shard.index())?.take()
    }

    pub fn iter(&self) -> impl Iterator<Item = (Shard, &T)> {
        Shard::all().zip(&self.0).filter_map(|(shard, value)| Some((shard, value.as_deref()?)))
    }

    pub fn iter_mut(&mut self) -> impl Iterator<Item = (Shard, &mut T)> {
        Shard::all().zip(&mut self.0).filter_map(|(shard, it)| Some((shard, it.as_deref_mut()?)))
    }
}
