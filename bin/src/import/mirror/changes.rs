//! This module holds the names of the keys that have changed at the source and wait to be copied.

use std::collections::HashSet;
use std::time::Instant;

/// The limit on the memory of the names. The copier may hold as many again.
const NAMES_BYTES_MAX: usize = 32 << 20;
/// What a name takes besides its bytes.
const NAME_OVERHEAD_BYTES: usize = 64;
const OVERFLOW: &str = "too many changed keys were waiting for the target";

#[derive(Default)]
pub struct Changes {
    /// The source does not say in which database a key has changed.
    keys: HashSet<Vec<u8>>,
    bytes: usize,
    gap: Option<&'static str>,
    complete_at: Option<Instant>,
}

/// The changes since the previous batch.
#[derive(Default)]
pub struct Batch {
    pub keys: Vec<Vec<u8>>,
    /// Why other keys may have changed too.
    pub gap: Option<&'static str>,
    /// This batch and the earlier ones cover every write that the source had acknowledged at this time.
    pub complete_at: Option<Instant>,
}

impl Changes {
    pub fn add(&mut self, key: Vec<u8>) {
        let bytes = key.len() + NAME_OVERHEAD_BYTES;
        if self.keys.insert(key) {
            self.bytes += bytes;
        }
        if self.bytes > NAMES_BYTES_MAX {
            (self.keys, self.bytes) = (HashSet::new(), 0);
            self.gap = Some(OVERFLOW);
        }
    }

    /// Records that every write up to `time` has been added, or is covered by this gap or an earlier one.
    pub fn complete(&mut self, time: Instant, gap: Option<&'static str>) {
        (self.complete_at, self.gap) = (Some(time), self.gap.or(gap));
    }

    /// How many keys wait, or None if there were too many to keep their names.
    pub fn waiting(&self) -> Option<usize> {
        (self.gap != Some(OVERFLOW)).then_some(self.keys.len())
    }

    pub fn take(&mut self) -> Batch {
        let emptied = Self { complete_at: self.complete_at, ..Self::default() };
        let Self { keys, gap, complete_at, .. } = std::mem::replace(self, emptied);
        Batch { keys: keys.into_iter().collect(), gap, complete_at }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_beyond_the_limit_become_a_gap_and_a_repeated_name_counts_once() {
        let name = |number: u8| vec![number; NAMES_BYTES_MAX / 4 - NAME_OVERHEAD_BYTES];
        let mut changes = Changes::default();
        for number in [0, 1, 2, 3, 0] {
            changes.add(name(number));
        }
        assert_eq!(changes.waiting(), Some(4));
        changes.add(name(4));
        changes.complete(Instant::now(), None);
        let batch = changes.take();
        assert_eq!((batch.keys.len(), batch.gap), (0, Some(OVERFLOW)));
        assert_eq!(changes.take().gap, None);
    }
}
