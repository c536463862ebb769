//! This module gives existing keys the tags and dots of their classes, after the classes, the region or a role has changed.

use ringlane_base::Shard;
use ringlane_caching as caching;
use ringlane_entries::classes::class::RegionMode;
use ringlane_entries::classes::{ClassSet, ClassUses, Classes, OUTBOX_PREFIX};
use ringlane_entries::cursor::Walk;
use ringlane_entries::{Effects, Found, Key, Removal};
use ringlane_regions as regions;

use crate::Store;

/// The units of upkeep that marking one key counts for.
const MARKING_UNITS: usize = 4;
/// The units of upkeep for comparing a counter with its record, and publishing it.
const ADOPTION_UNITS: usize = 8;

#[derive(Default)]
pub(crate) struct Marking {
    /// Gives entries the tags of their current classes, and finds outboxes.
    walk: Walk,
    /// Some value of a copied class has come back from a scratch store without a dot.
    expects_reports: bool,
    /// Another region is known to have the same classes.
    are_classes_confirmed: bool,
    /// Some value that is no longer copied keeps its dot until then.
    has_spare_dots: bool,
    /// The classes that have just changed from `invalidate` to `copy`. Their keys may have missed an invalidation while the
    /// regions differed, so they are evicted instead of published.
    newly_copied: ClassSet,
}

impl Store {
    pub(crate) fn mark_changed_classes(&mut self, old: &Classes) {
        let new = self.classes().clone();
        self.marking.newly_copied = new.select(|_, class| {
            self.has_regions()
                && class.regions == RegionMode::Copy
                && old
                    .named(class.name().as_bytes())
                    .is_some_and(|it| it.regions == RegionMode::Invalidate)
        });
        let [old, new] = [old, &new].map(|it| {
            it.all()
                .iter()
                .map(|class| (class.name(), class.prefix(), class.is_kept, class.regions))
        });
        if !old.eq(new) {
            self.marking.are_classes_confirmed = false;
            self.begin_marking(None);
        }
    }

    pub(crate) fn has_marking_work(&self) -> bool {
        self.marking.walk.next(self.entries.pinned()).is_some()
    }

    /// Notes that a link works with the present classes.
    #[inline]
    pub(crate) fn confirm_classes(&mut self) {
        self.marking.are_classes_confirmed = true;
        if std::mem::take(&mut self.marking.has_spare_dots) {
            self.begin_marking(None);
        }
    }

    /// Whether some keys may still lack the tag of their class.
    pub fn is_marking(&self) -> bool {
        !self.marking.walk.is_finished()
    }

    /// Begins to mark the keys of one shard, or of all. A new primary does so because its predecessor may not have finished.
    pub fn begin_marking(&mut self, shard: Option<Shard>) {
        self.regions.begin_orphan_search(shard);
        if !self.has_had_classes() || self.is_scratch() {
            return;
        }
        if let Some(shard) = shard {
            return shard.slots().for_each(|slot| self.marking.walk.add(self.slot_index(slot)));
        }
        self.entries.add_used_slots(&mut self.marking.walk);
    }

    pub(crate) fn mark_some(&mut self, budget: usize) -> usize {
        let mut used = 0;
        while used < budget
            && let Some(place) = self.marking.walk.next(self.entries.pinned())
        {
            let (next, units) = if self.is_own(place.0) {
                self.visit_segment(place, |store, found| {
                    used += usize::from(regions::adopt_counter(store, found)) * ADOPTION_UNITS;
                    used += store.mark_entry(found);
                })
            } else {
                (None, 1)
            };
            self.marking.walk.advance(place.0, next);
            used += units;
        }
        used
    }

    fn mark_entry(&mut self, found: Found) -> usize {
        let entry = self.entry(found);
        let Some(database) = self.database_of(entry) else { return 0 };
        if entry.key().starts_with(OUTBOX_PREFIX) {
            let name = entry.key().to_vec();
            return self.caching.announce_outbox(&self.entries, self.slot_at(found.slot()), &name);
        }
        // If this region alone has changed a class and changes it back, its old values must not count as new writes.
        let keeps_dot = !self.marking.are_classes_confirmed
            && entry.dot().is_some()
            && matches!(self.region_mode_of(entry), RegionMode::Local | RegionMode::Invalidate);
        self.marking.has_spare_dots |= keeps_dot;
        let entry = self.entry(found);
        let has_wrong_dot = !keeps_dot && self.has_wrong_dot(entry);
        if !self.needs_marking(entry) && !has_wrong_dot {
            return 0;
        }
        if has_wrong_dot && self.class_of(entry).is_some_and(|it| self.marking.newly_copied.has(it))
        {
            self.take_found(found, Removal::Evicted);
            return MARKING_UNITS;
        }
        let (bytes, expiry, mut trailer) = (entry.key().to_vec(), entry.expiry(), entry.trailer());
        let key = self.key(database, &bytes);
        self.entries.classify(&key, &mut trailer);
        let needs_dot = has_wrong_dot && trailer.attributes.incarnation.take().is_none();
        caching::replace_metadata(self, &key, found, expiry, &trailer);
        if needs_dot {
            regions::publish_annotation(self, &key);
        }
        MARKING_UNITS
    }

    /// Notes that a checked-out key has come back. `was_invalidated` says what happened to its placeholder meanwhile.
    pub(crate) fn note_given_back(&mut self, key: &Key<'_>, was_invalidated: bool) {
        if self.is_scratch() || !(was_invalidated || self.classes().uses(ClassUses::ANY)) {
            return;
        }
        let Some(found) = self.find(key) else { return };
        if was_invalidated {
            // The key has new tag records now, and so must its replicas.
            self.entries.record_metadata(key, found);
        }
        if self.needs_marking(self.entry(found)) {
            self.marking.walk.add(found.slot());
        }
        self.marking.expects_reports |= self.has_wrong_dot(self.entry(found));
    }

    /// Has upkeep give dots to the changed values that a scratch store has not reported. It may have run on a node that
    /// did not know yet that their class is copied.
    pub(crate) fn mark_unreported(&mut self, effects: &Effects) {
        if std::mem::take(&mut self.marking.expects_reports) {
            for key in effects.iter().flat_map(|effect| effect.keys()) {
                if let Some((found, entry)) = self.find_entry(&self.key(key.database, key.bytes))
                    && self.has_wrong_dot(entry)
                {
                    self.marking.walk.add(found.slot());
                }
            }
        }
    }
}
