//! This is a hash map that grows and shrinks in small steps, so that no turn rehashes all its entries.

use std::hash::{BuildHasher, Hash, RandomState};

use ringlane_store::types::Segmented;

pub struct Map<K, V> {
    entries: Segmented<(K, V)>,
    hasher: RandomState,
}

impl<K, V> Default for Map<K, V> {
    fn default() -> Self {
        Self { entries: Segmented::default(), hasher: RandomState::new() }
    }
}

impl<K: Hash + Eq + Clone, V> Map<K, V> {
    pub fn len(&self) -> usize {
        self.entries.len()
    }

    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub fn get(&self, key: &K) -> Option<&V> {
        self.entries.find(self.hasher.hash_one(key), |it| it.0 == *key).map(|it| &it.1)
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        self.entries.find_mut(self.hasher.hash_one(key), |it| it.0 == *key).map(|it| &mut it.1)
    }

    pub fn get_or_default(&mut self, key: &K) -> &mut V
    where
        V: Default,
    {
        let (hash, make) = (|key: &K| self.hasher.hash_one(key), || (key.clone(), V::default()));
        &mut self.entries.find_or_insert(hash(key), |it| it.0 == *key, make, |it| hash(&it.0)).0.1
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let hash = |key: &K| self.hasher.hash_one(key);
        self.entries.remove(hash(key), |it| it.0 == *key, |it| hash(&it.0)).map(|it| it.1)
    }
}
