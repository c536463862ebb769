//! This module remembers when tags were invalidated, in bounded memory. When in doubt, it reports an invalidation.

use std::collections::BTreeMap;

use ringlane_entries::metadata::Stamp;
use ringlane_values::types::member_hash;

/// At least so many of the latest tags are told apart by their whole hashes.
const EXACT_TAGS: usize = 8192;
/// Older tags share so many buckets. A collision costs one more computation of a value.
const BUCKETS: usize = 16_384;

#[derive(Default)]
pub struct RecentTags {
    /// The newer and the older generation of hashes.
    exact: [BTreeMap<u64, Stamp>; 2],
    /// The last invalidation of the tags that have left both.
    buckets: Vec<Stamp>,
}

impl RecentTags {
    pub fn note(&mut self, tag: &[u8], clock: Stamp) {
        self.exact[0].insert(member_hash(tag), clock);
        if self.exact[0].len() >= EXACT_TAGS {
            self.exact.swap(0, 1);
            self.buckets.resize(BUCKETS, Stamp(0));
            for (hash, at) in std::mem::take(&mut self.exact[0]) {
                let bucket = &mut self.buckets[hash as usize % BUCKETS];
                *bucket = at.max(*bucket);
            }
        }
    }

    pub fn may_be_invalidated_since(&self, tag: &[u8], token: Stamp) -> bool {
        let hash = member_hash(tag);
        let exact = self.exact.iter().find_map(|generation| generation.get(&hash));
        exact.or(self.buckets.get(hash as usize % BUCKETS)).is_some_and(|at| *at >= token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_tag_is_forgotten_and_the_latest_are_exact() {
        let (mut recent, count) = (RecentTags::default(), 5 * EXACT_TAGS as u64);
        (1..=count).for_each(|number| recent.note(&number.to_le_bytes(), Stamp(number)));
        assert!(recent.exact.iter().all(|it| it.len() <= EXACT_TAGS));
        let token = Stamp(count + 1 - EXACT_TAGS as u64);
        for number in 1..=count {
            assert!(recent.may_be_invalidated_since(&number.to_le_bytes(), Stamp(number)));
            assert!(!recent.may_be_invalidated_since(&(count + number).to_le_bytes(), token));
        }
    }
}
