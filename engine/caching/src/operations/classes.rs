//! This module installs classes in a store, marks the keys that exist, and applies the classes' shares of memory.

use ringlane_entries::Entries;
use ringlane_entries::classes::{ClassIndex, Classes};
use ringlane_entries::tags::Usage;

use crate::Caching;
use crate::state::ClassCounts;

impl Caching {
    /// Carries the counters over to the new classes, and revokes the hot copies, which name their classes by position.
    pub fn follow_classes(&mut self, entries: &Entries, old: &Classes) {
        let counts = entries
            .classes()
            .all()
            .iter()
            .map(|it| old.position(it.name().as_bytes()).map_or_default(|at| self.counts[at]));
        self.counts = counts.collect();
        self.revoke_hot_copies();
    }

    /// The counters of a class, and its keys in the shards of which the store is the primary.
    pub fn class_stats(&self, entries: &Entries, class: ClassIndex) -> (ClassCounts, Usage) {
        let tags = entries.tags();
        let usage = match entries.first_shard() {
            None => tags.class_usage(class),
            Some(_) => tags
                .usage(entries.classes().all()[class].tag(), |shard| entries.is_primary_of(shard)),
        };
        (self.counts[class], usage)
    }
}
