//! This module installs classes in a store, marks the keys that exist, and applies the classes' shares of memory.

use ringlane_base::Shard;

use crate::Removal;
use crate::caching::class::RegionMode;
use crate::caching::classes::{ClassIndex, ClassSet, ClassUses, Classes, OUTBOX_PREFIX};
use crate::caching::rule::{Rule, holds};
use crate::caching::state::{ClassCounts, WritePolicy};
use crate::caching::tags::Usage;
use crate::compression::ratio::CompressedSizes;
use crate::metadata::Marks;
use crate::store::Store;
use crate::table::entry::Entry;
use crate::table::found::Found;

/// Eviction passes this many keys in search of one whose class is over its share, and then takes the others too.
const SPARED_MAX: usize = 512;
/// The units of upkeep that marking one key counts for.
const MARKING_UNITS: usize = 4;
/// The same for comparing a counter with its record, and publishing it.
const ADOPTION_UNITS: usize = 8;

impl Store {
    #[inline]
    pub fn classes(&self) -> &Classes {
        &self.caching.policy.classes
    }

    /// Replaces the classes. Upkeep then gives existing keys their new classes; see `is_marking`.
    pub fn set_classes(&mut self, new: &Classes) {
        if self.classes() == new {
            return;
        }
        let caching = &mut self.caching;
        let old = std::mem::replace(&mut caching.policy.classes, new.clone());
        caching.tags.renumber_classes(&old, new);
        let counts = new.all().iter().map(|it| {
            old.position(it.name().as_bytes()).map(|at| caching.counts[at]).unwrap_or_default()
        });
        caching.counts = counts.collect();
        (caching.policy.full_classes, caching.over_share, caching.has_had_classes) =
            (ClassSet(0), ClassSet(0), true);
        caching.newly_copied = new.select(|_, class| {
            caching.has_regions()
                && class.regions == RegionMode::Copy
                && old
                    .named(class.name().as_bytes())
                    .is_some_and(|it| it.regions == RegionMode::Invalidate)
        });
        self.revoke_copies();
        self.update_compressed_classes(&old);
        let [old, new] = [&old, new].map(|it| {
            it.all()
                .iter()
                .map(|class| (class.name(), class.prefix(), class.is_kept, class.regions))
        });
        if !old.eq(new) {
            self.caching.are_classes_confirmed = false;
            self.begin_marking(None);
        }
    }

    /// Notes that a link works with the present classes.
    #[inline]
    pub(crate) fn confirm_classes(&mut self) {
        self.caching.are_classes_confirmed = true;
        if std::mem::take(&mut self.caching.has_spare_dots) {
            self.begin_marking(None);
        }
    }

    pub fn write_policy(&self) -> &WritePolicy {
        &self.caching.policy
    }

    /// Takes over the policy of the store that this one works for.
    pub fn set_write_policy(&mut self, policy: WritePolicy) {
        self.set_classes(&policy.classes);
        self.caching.policy = WritePolicy { clock: policy.clock.max(self.clock()), ..policy };
    }

    /// Sets the classes whose keys are evicted first, and those whose writes are refused.
    pub fn set_class_limits(&mut self, over_share: ClassSet, full: ClassSet) {
        (self.caching.over_share, self.caching.policy.full_classes) = (over_share, full);
    }

    /// The bytes of a class's keys, replicas included.
    pub fn class_bytes(&self, class: ClassIndex) -> usize {
        self.caching.tags.class_usage(class).bytes
    }

    /// The counters of a class, and its keys in the shards of which the store is the primary.
    pub fn class_stats(&self, class: ClassIndex) -> (ClassCounts, Usage) {
        let tags = &self.caching.tags;
        let usage = match self.first_shard() {
            None => tags.class_usage(class),
            Some(_) => {
                tags.usage(self.classes().all()[class].tag(), |shard| self.is_primary_of(shard))
            }
        };
        (self.caching.counts[class], usage)
    }

    /// The compressed values among the keys that `class_stats` counts.
    pub fn class_compression(&self, class: ClassIndex) -> CompressedSizes {
        self.caching.tags.compressed(self.classes().all()[class].tag(), |shard| {
            self.first_shard().is_none() || self.is_primary_of(shard)
        })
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

    /// Whether eviction must pass this live entry, because it is kept or because other classes are over their shares.
    #[inline]
    pub(crate) fn is_spared(&mut self, found: Found) -> bool {
        if self.entry(found).is_kept() && holds(Rule::NeverEvictKept) {
            return true;
        }
        if self.caching.over_share.is_empty() {
            return false;
        }
        self.caching.spared = if self.is_over_share(found) { 0 } else { self.caching.spared + 1 };
        (1..=SPARED_MAX).contains(&self.caching.spared)
    }

    #[inline]
    pub(crate) fn is_over_share(&self, found: Found) -> bool {
        let over_share = self.caching.over_share;
        !over_share.is_empty()
            && self.caching.class_of(self.entry(found)).is_some_and(|class| over_share.has(class))
    }

    pub(crate) fn has_class_over_share(&self) -> bool {
        !self.caching.over_share.is_empty()
    }

    /// Whether some keys may still lack the tag of their class.
    pub fn is_marking(&self) -> bool {
        !self.caching.marking.is_finished()
    }

    /// Begins to mark the keys of one shard, or of all. A new primary does so because its predecessor may not have finished.
    pub fn begin_marking(&mut self, shard: Option<Shard>) {
        self.begin_orphan_search(shard);
        if !self.caching.has_had_classes || self.is_excerpt() {
            return;
        }
        if let Some(shard) = shard {
            return shard.slots().for_each(|slot| self.caching.marking.add(self.slot_index(slot)));
        }
        for (word, (occupied, pinned)) in self.occupied.iter().zip(&self.pinned).enumerate() {
            self.caching.marking.add_word(word, occupied | pinned);
        }
    }

    pub(super) fn mark_some(&mut self, budget: usize) -> usize {
        let mut used = 0;
        while used < budget
            && let Some(place) = self.caching.marking.next(&self.pinned)
        {
            let (next, units) = if self.shards.is_own(place.0) {
                self.visit_segment(place, |store, found| {
                    used += usize::from(store.adopt_counter(found)) * ADOPTION_UNITS;
                    used += store.mark_entry(found);
                })
            } else {
                (None, 1)
            };
            self.caching.marking.advance(place.0, next);
            used += units;
        }
        used
    }

    pub(super) fn needs_marking(&self, entry: Entry<'_>) -> bool {
        let class = self.classes().find(entry.key());
        let is_unversioned = class.is_some_and(|it| it.1.regions == RegionMode::Invalidate);
        let is_marked = match class {
            _ if entry
                .extras()
                .records()
                .any(|it| self.caching.tags.is_of_other_kind(it, is_unversioned)) =>
            {
                false
            }
            Some((index, class)) => {
                self.caching.class_of(entry) == Some(index) && entry.is_kept() == class.is_kept
            }
            None => {
                !entry.extras().records().next().is_some_and(|it| self.caching.tags.is_of_class(it))
            }
        };
        !is_marked && !entry.extras().marks().contains(Marks::UNCLASSED) && !self.is_gone(entry)
    }

    fn mark_entry(&mut self, found: Found) -> usize {
        let entry = self.entry(found);
        let Some(database) = self.databases.logical(entry.header().physical()) else { return 0 };
        if entry.key().starts_with(OUTBOX_PREFIX) {
            let name = entry.key().to_vec();
            return self.announce_outbox(self.slot_at(found.slot()), &name);
        }
        // If this region alone has changed a class and changes it back, its old values must not count as new writes.
        let keeps_dot = !self.caching.are_classes_confirmed
            && entry.dot().is_some()
            && matches!(self.region_mode_of(entry), RegionMode::Local | RegionMode::Invalidate);
        self.caching.has_spare_dots |= keeps_dot;
        let entry = self.entry(found);
        let has_wrong_dot = !keeps_dot && self.has_wrong_dot(entry);
        if !self.needs_marking(entry) && !has_wrong_dot {
            return 0;
        }
        if has_wrong_dot
            && self.caching.class_of(entry).is_some_and(|it| self.caching.newly_copied.has(it))
        {
            self.take_found(found, Removal::Evicted);
            return MARKING_UNITS;
        }
        let (bytes, expiry, mut trailer) = (entry.key().to_vec(), entry.expiry(), entry.trailer());
        let key = self.key(database, &bytes);
        self.caching.classify(&key, &mut trailer);
        let needs_dot = has_wrong_dot && trailer.attributes.incarnation.take().is_none();
        self.replace_metadata(&key, found, expiry, &trailer);
        if needs_dot {
            self.publish_annotation(&key);
        }
        MARKING_UNITS
    }
}
