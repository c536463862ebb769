//! This module installs classes in a store, marks the keys that exist, and applies the classes' shares of memory.

use ringlane_entries::WritePolicy;
use ringlane_entries::classes::{ClassIndex, ClassUses, Classes};
use ringlane_entries::tags::Usage;

use crate::caching::state::ClassCounts;
use crate::store::Store;

impl Store {
    /// Replaces the classes. Upkeep then gives existing keys their new classes; see `is_marking`.
    pub fn set_classes(&mut self, new: &Classes) {
        if self.classes() == new {
            return;
        }
        let old = self.entries.replace_classes(new);
        self.follow_classes(&old);
        self.update_compressed_classes(&old);
        self.mark_changed_classes(&old);
    }

    /// Carries the counters over to the new classes, and revokes the hot copies, which name their classes by position.
    pub(crate) fn follow_classes(&mut self, old: &Classes) {
        let counts = self.classes().all().iter().map(|it| {
            old.position(it.name().as_bytes()).map(|at| self.caching.counts[at]).unwrap_or_default()
        });
        self.caching.counts = counts.collect();
        self.revoke_copies();
    }

    /// Takes over the policy of the store that this one works for.
    pub fn set_write_policy(&mut self, policy: WritePolicy) {
        self.set_classes(policy.classes());
        self.entries.adopt_policy(policy);
    }

    /// The counters of a class, and its keys in the shards of which the store is the primary.
    pub fn class_stats(&self, class: ClassIndex) -> (ClassCounts, Usage) {
        let tags = self.entries.tags();
        let usage = match self.first_shard() {
            None => tags.class_usage(class),
            Some(_) => {
                tags.usage(self.classes().all()[class].tag(), |shard| self.is_primary_of(shard))
            }
        };
        (self.caching.counts[class], usage)
    }

    /// Moves the hits and misses of classes from a scratch store to this one.
    pub fn take_class_counts(&mut self, scratch: &mut Self) {
        if self.classes().uses(ClassUses::ANY) && self.classes() == scratch.classes() {
            for (own, theirs) in self.caching.counts.iter_mut().zip(&scratch.caching.counts) {
                own.hits += theirs.hits;
                own.misses += theirs.misses;
                own.stale_hits += theirs.stale_hits;
            }
        }
        scratch.caching.reset_counts();
    }
}
