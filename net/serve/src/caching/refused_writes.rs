//! This file indexes the refused writes in the shards of which the lane is the primary, and keeps them within their limit.
//! It holds keys only; the writes stay in the store.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use ringlane_base::Millis;

/// The memory of a refused write besides its key, value and reason, here and in the store.
const OVERHEAD_BYTES: usize = 256;

/// A place in the list, which is the time of a refusal and its key.
pub type Place = (Millis, Arc<[u8]>);

#[derive(Default)]
pub struct RefusedWrites {
    /// The time and the size of each entry.
    by_key: BTreeMap<Arc<[u8]>, (Millis, usize)>,
    by_age: BTreeSet<Place>,
    bytes: usize,
    /// The memory that has to be freed for new entries. Those that came with a shard displace nothing.
    excess_bytes: usize,
    /// Where the comparison with the store goes on.
    review: Option<Bound<Place>>,
    dropped: u64,
}

impl RefusedWrites {
    pub fn count(&self) -> usize {
        self.by_key.len()
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The acknowledged writes that have been lost for good since the start.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }

    pub(super) fn note_dropped(&mut self, count: usize) {
        self.dropped += count as u64;
    }

    pub(super) fn is_idle(&self) -> bool {
        self.excess_bytes == 0 && self.review.is_none()
    }

    pub(super) fn has(&self, key: &[u8]) -> bool {
        self.by_key.contains_key(key)
    }

    /// The oldest entry from this bound on.
    pub(super) fn next(&self, from: Bound<&Place>) -> Option<&Place> {
        self.by_age.range((from, Bound::Unbounded)).next()
    }

    pub(super) fn newest(&self) -> Option<&Place> {
        self.by_age.last()
    }

    /// Has the oldest entries make room for a new one. Returns false if it would not even fit alone.
    pub(super) fn make_room(&mut self, bytes: usize, bytes_max: usize) -> bool {
        if bytes <= bytes_max {
            let over = (self.bytes + bytes).saturating_sub(bytes_max);
            self.excess_bytes = over.min(self.excess_bytes + bytes);
        }
        bytes <= bytes_max
    }

    /// The entry that has to be dropped next.
    pub(super) fn displaced(&self) -> Option<Arc<[u8]>> {
        self.by_age.first().filter(|_| self.excess_bytes > 0).map(|(_, key)| Arc::clone(key))
    }

    pub(super) fn insert(&mut self, key: &[u8], at: Millis, bytes: usize) {
        if self.by_key.get(key) != Some(&(at, bytes)) {
            self.remove(key);
            let key: Arc<[u8]> = key.into();
            self.by_age.insert((at, Arc::clone(&key)));
            self.by_key.insert(key, (at, bytes));
            self.bytes += bytes;
        }
    }

    pub(super) fn remove(&mut self, key: &[u8]) {
        if let Some((key, (at, bytes))) = self.by_key.remove_entry(key) {
            self.by_age.remove(&(at, key));
            self.bytes -= bytes;
            self.excess_bytes = self.excess_bytes.saturating_sub(bytes).min(self.bytes);
        }
    }

    /// Has `next_to_review` return every key, because the store may have lost some of them.
    pub(super) fn begin_review(&mut self) {
        self.review = Some(Bound::Unbounded);
    }

    pub(super) fn next_to_review(&mut self) -> Option<Arc<[u8]>> {
        let from = self.review.take()?;
        let place = self.next(from.as_ref())?.clone();
        self.review = Some(Bound::Excluded(place.clone()));
        Some(place.1)
    }
}

/// What an entry counts for.
pub fn bytes_of(key: &[u8], value: Option<&[u8]>, reason: &str) -> usize {
    2 * key.len() + value.map_or(0, <[u8]>::len) + reason.len() + OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_entry_displaces_no_more_than_its_own_size() {
        let mut list = RefusedWrites::default();
        // A failover has brought more than the limit.
        (0..10).for_each(|number| list.insert(&[number], Millis(number.into()), 10));
        assert!(!list.make_room(51, 50) && list.is_idle());
        assert!(list.make_room(15, 50));
        list.insert(b"new", Millis(10), 15);
        for oldest in [0, 1] {
            assert_eq!(list.displaced().as_deref(), Some(&[oldest][..]));
            list.remove(&[oldest]);
        }
        assert_eq!((list.displaced(), list.count(), list.bytes()), (None, 9, 95));
    }
}
