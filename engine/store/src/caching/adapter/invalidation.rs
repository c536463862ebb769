//! This module invalidates tags, keys and patterns, and removes invalidated entries in the background.

use ringlane_base::{Database, Shard};
use ringlane_entries::classes::ClassUses;
use ringlane_entries::classes::class::RegionMode;
use ringlane_entries::metadata::{CLASS_TAG_PREFIX, Marks, Stamp, UNVERSIONED_PREFIX};
use ringlane_entries::rule::{Rule, holds};
use ringlane_entries::tags::{Invalidated, Usage};

use crate::caching::leases::Absences;
use crate::store::Store;
use crate::{Effect, Key, OwnedKey, Removal};

/// Invalidated entries are removed once they are this fraction of the keys or of their bytes.
const SWEEP_PART: usize = 16;

impl From<Absences> for Invalidated {
    fn from(absences: Absences) -> Self {
        Self {
            shards: usize::from(absences != Absences::None),
            was_tracked: absences == Absences::Tracked,
        }
    }
}

/// The progress of `Store::invalidate_matching`.
#[derive(Clone, Copy, Debug, Default)]
pub struct PatternWalk {
    /// The last lease that was looked at, and the newest one that matters.
    leases: Option<(Stamp, Stamp)>,
    cursor: u64,
    pub removed: u64,
}

impl Store {
    /// Invalidates a tag in all shards of which the store is the primary. The caller must call `invalidate_again` for each
    /// slot that is locked now, when it is released.
    pub fn invalidate(&mut self, tag: &[u8]) -> Invalidated {
        self.caching.leases.note_invalidated(tag, self.clock());
        let mut met = self.kill_both_kinds(tag, None);
        met += self.caching.leases.take_absent_tag(tag).into();
        met
    }

    fn kill_both_kinds(&mut self, tag: &[u8], released: Option<Shard>) -> Invalidated {
        let mut met = self.kill_records(tag, released);
        if self.entries.tags().has_had_unversioned() || self.classes().uses(ClassUses::REGIONS) {
            met += self.kill_records(&[UNVERSIONED_PREFIX, tag].concat(), released);
        }
        met
    }

    /// Kills the records of this name in all the primary's shards, or in the one where a slot has been released.
    fn kill_records(&mut self, tag: &[u8], released: Option<Shard>) -> Invalidated {
        if let Some(shard) = released {
            self.entries.record(&Effect::Invalidate { shard, tag });
            return self.invalidate_in(tag, shard);
        }

        let met = self.entries.kill_own_records(tag);
        for &(shard, _) in met.iter().filter(|_| holds(Rule::ReplicateInvalidation)) {
            self.entries.record(&Effect::Invalidate { shard, tag });
        }
        self.finish_invalidation(Invalidated {
            shards: met.len(),
            was_tracked: met.iter().any(|it| it.1),
        })
    }

    /// Invalidates a tag in a shard where a slot has just been released. The replicas receive the slot's changes only now,
    /// so they may have the tag even if this store has not.
    pub fn invalidate_again(&mut self, tag: &[u8], shard: Shard) -> Invalidated {
        if !self.is_primary_of(shard) || !holds(Rule::InvalidateAgain) {
            return Invalidated::default();
        }
        self.kill_both_kinds(tag, Some(shard))
    }

    /// Applies another region's tag to the keys of classes with `regions invalidate`, and to the leases of all keys that
    /// travel. With `released`, it does so again as `invalidate_again` does.
    pub(crate) fn invalidate_unversioned(
        &mut self,
        tag: &[u8],
        released: Option<Shard>,
    ) -> Invalidated {
        let name = [UNVERSIONED_PREFIX, tag].concat();
        self.caching.leases.note_invalidated(&name, self.clock());
        let is_whole_class = self.mode_of_class_tag(tag) == Some(RegionMode::Invalidate);
        let mut met = self.kill_records(if is_whole_class { tag } else { &name }, released);
        // Absent keys of local classes may have the tag too, so it stays noted.
        met += self.caching.leases.absent_tag(tag).into();
        met
    }

    fn mode_of_class_tag(&self, tag: &[u8]) -> Option<RegionMode> {
        Some(self.classes().named(tag.strip_prefix(CLASS_TAG_PREFIX.as_bytes())?)?.regions)
    }

    /// Invalidates the copied values that have this tag and a lower version. `released` is as above.
    pub(crate) fn invalidate_older(
        &mut self,
        tag: &[u8],
        below: Stamp,
        released: Option<Shard>,
    ) -> Invalidated {
        if self.mode_of_class_tag(tag).is_some_and(|it| it != RegionMode::Copy) {
            return Invalidated::default();
        }
        if let Some(shard) = released {
            self.entries.record(&Effect::Cutoff { shard, tag, below });
            return self.invalidate_older_in(tag, below, shard);
        }

        let met = self.entries.cut_off_own_records(tag, below);
        for &(shard, _) in &met {
            self.entries.record(&Effect::Cutoff { shard, tag, below });
        }
        self.finish_invalidation(Invalidated {
            shards: met.len(),
            was_tracked: met.iter().any(|it| it.1),
        })
    }

    pub(crate) fn invalidate_older_in(
        &mut self,
        tag: &[u8],
        below: Stamp,
        shard: Shard,
    ) -> Invalidated {
        self.entries.raise_clock(below);
        let has_risen = self.entries.tags_mut().cut_off_in(tag, below, shard);
        self.finish_invalidation(Invalidated {
            shards: usize::from(has_risen),
            was_tracked: has_risen,
        })
    }

    pub(crate) fn invalidate_in(&mut self, tag: &[u8], shard: Shard) -> Invalidated {
        let met = self.entries.tags_mut().invalidate_in(tag, shard);
        // The keys may have been read under the records that they had before they were checked out.
        self.finish_invalidation(Invalidated {
            shards: usize::from(met.is_some()),
            was_tracked: met.is_some(),
        })
    }

    fn finish_invalidation(&mut self, met: Invalidated) -> Invalidated {
        if met.shards > 0 {
            self.caching.may_need_sweep = true;
            self.caching.lent.revoke_if(|copy| copy.has_tags && holds(Rule::RevokeAtTag));
        }
        met
    }

    /// Removes a key, unless it is a lock or an outbox, and voids its lease. Returns whether a key was removed.
    pub fn invalidate_key(&mut self, key: &Key<'_>) -> bool {
        let is_internal = self
            .find_live(key)
            .is_some_and(|it| self.entry(it).extras().marks().contains(Marks::INTERNAL));
        !is_internal && self.remove(key, Removal::Invalidated)
    }

    /// Looks at about `count` leases or keys, and invalidates those that match. `defers` sees each such key first, and
    /// returns true if the caller will invalidate it later. Returns whether the walk has ended.
    pub fn invalidate_matching(
        &mut self,
        database: Database,
        matches: impl Fn(&[u8]) -> bool,
        walk: &mut PatternWalk,
        count: usize,
        mut defers: impl FnMut(&Key<'_>) -> bool,
    ) -> bool {
        // Leases come first, because a fill could otherwise store a key that the walk has passed.
        let cursor = walk.leases.get_or_insert((Stamp(0), self.clock()));
        if !self.void_matching_leases(cursor, count, |_, of, key| of == database && matches(key)) {
            return false;
        }
        let mut keys = Vec::<Box<[u8]>>::new();
        walk.cursor = self.entries.scan(database, walk.cursor, count, &mut |key, _| {
            keys.extend(matches(key).then(|| key.into()));
        });
        for key in keys {
            let key = self.key(database, &key);
            walk.removed += u64::from(!defers(&key) && self.invalidate_key(&key));
        }
        walk.cursor == 0
    }

    /// Looks at up to `count` leases between two tokens, and voids those that match. Returns whether none is left.
    pub(crate) fn void_matching_leases(
        &mut self,
        (last, newest): &mut (Stamp, Stamp),
        count: usize,
        matches: impl Fn(&Self, Database, &[u8]) -> bool,
    ) -> bool {
        for _ in 0..count {
            let Some(lease) = self.caching.leases.after(*last).filter(|it| it.token <= *newest)
            else {
                return true;
            };
            *last = lease.token;
            if matches(self, lease.key.database, &lease.key.bytes) {
                let key: OwnedKey = lease.key.clone();
                self.void_lease_as(&key.as_key(), false);
            }
        }
        false
    }

    /// Notes that a client which uses client-side caching has read this key.
    pub fn note_tracked(&mut self, key: &Key<'_>) {
        if self.tag_count() > 0
            && let Some(found) = self.find(key)
        {
            for record in self.entry(found).trailer().records {
                self.entries.tags_mut().note_tracked(record);
            }
        } else if self.classes().uses(ClassUses::LOADS) {
            self.note_tracked_absence(key);
        }
    }

    /// Begins a sweep if counters have been invalidated, because other regions learn of that only from their removal, or if
    /// the size of a class is wrong. The lane calls this in each tick, since a sweep skips locked slots.
    pub fn sweep_if_urgent(&mut self) {
        let has_counters = self.classes().uses(ClassUses::SUMS);
        if self.has_regions()
            && self.entries.tags().urgent(has_counters).any(|it| self.is_primary_of(it))
        {
            self.begin_sweep();
        }
    }

    pub(super) fn begin_sweep_if_worthwhile(&mut self) {
        self.sweep_if_urgent();
        let dead: Usage =
            self.entries.tags().dead().filter(|it| self.is_primary_of(it.0)).map(|it| it.1).sum();
        if dead.keys * SWEEP_PART >= self.database_table().entries()
            || dead.bytes * SWEEP_PART >= self.eviction().bytes()
        {
            self.begin_sweep();
        }
    }

    /// Has upkeep remove all invalidated entries, however few they are. Returns whether there may be any.
    pub fn begin_sweep(&mut self) -> bool {
        if self.entries.tags().may_have_invalid()
            && !self.caching.is_sweeping()
            && !self.is_loading()
        {
            let shards: Vec<Shard> = self
                .entries
                .tags()
                .dead()
                .map(|it| it.0)
                .filter(|it| self.is_primary_of(*it))
                .collect();
            self.entries.tags_mut().note_sweep(&shards);
            for slot in shards.into_iter().flat_map(Shard::slots) {
                if let Some(index) = slot
                    .index()
                    .checked_sub(self.first_slot().into())
                    .filter(|it| *it < self.slot_count())
                {
                    self.caching.sweep.add(index);
                }
            }
            self.caching.swept = 0;
        }
        self.caching.is_sweeping()
    }

    /// Removes the invalidated entries of one segment, and returns the units used.
    pub(crate) fn sweep_invalidated(&mut self) -> usize {
        let Some(place) = self.caching.sweep.next(&[]) else { return 0 };
        let (mut next, mut used) = (None, 1);
        if self.is_own(place.0) && !self.is_pinned(place.0) {
            (next, used) = self.visit_segment(place, |store, found| {
                if store.is_invalidated(store.entry(found)) {
                    store.take_found(found, Removal::Invalidated);
                    store.caching.swept += 1;
                }
            });
        }
        self.caching.sweep.advance(place.0, next);
        // More may have been invalidated behind the sweep.
        self.caching.may_need_sweep |= !self.caching.is_sweeping() && self.caching.swept > 0;
        used
    }
}
