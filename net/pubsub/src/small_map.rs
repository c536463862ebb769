//! This map usually has one entry, for which it allocates nothing. Further entries are in a tree, so that no insertion
//! moves all of them.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

/// A sorted map.
pub struct SmallMap<K, V> {
    /// The entry with the least key.
    first: Option<(K, V)>,
    rest: BTreeMap<K, V>,
}

impl<K, V> Default for SmallMap<K, V> {
    fn default() -> Self {
        Self { first: None, rest: BTreeMap::new() }
    }
}

impl<K: Ord, V: Default> SmallMap<K, V> {
    pub fn len(&self) -> usize {
        usize::from(self.first.is_some()) + self.rest.len()
    }

    pub fn is_empty(&self) -> bool {
        self.first.is_none()
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (first, value) = self.first.as_ref()?;
        if first.borrow() == key { Some(value) } else { self.rest.get(key) }
    }

    pub fn get_or_default(&mut self, key: K) -> &mut V {
        self.rest.extend(self.first.take_if(|(first, _)| key < *first));
        if self.first.as_ref().is_some_and(|(first, _)| *first < key) {
            self.rest.entry(key).or_default()
        } else {
            &mut self.first.get_or_insert_with(|| (key, V::default())).1
        }
    }

    pub fn remove(&mut self, key: &K) {
        if self.first.as_ref().is_some_and(|(first, _)| first == key) {
            self.first = self.rest.pop_first();
        } else {
            self.rest.remove(key);
        }
    }

    /// Iterates over the entries whose keys are greater than `key`, or over all.
    pub fn after(&self, key: Option<&K>) -> impl Iterator<Item = (&K, &V)> + use<'_, K, V> {
        let first = self.first.as_ref().filter(|(first, _)| Some(first) > key);
        let rest = self.rest.range((key.map_or(Unbounded, Excluded), Unbounded));
        first.map(|(key, value)| (key, value)).into_iter().chain(rest)
    }

    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.after(None).map(|(key, _)| key)
    }
}
