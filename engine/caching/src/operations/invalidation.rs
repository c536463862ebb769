//! This module invalidates tags, keys and patterns, and removes invalidated entries in the background.

use ringlane_base::{Database, Shard};
use ringlane_entries::classes::ClassUses;
use ringlane_entries::classes::class::RegionMode;
use ringlane_entries::metadata::{CLASS_TAG_PREFIX, Marks, Stamp, UNVERSIONED_PREFIX};
use ringlane_entries::rule::{Rule, holds};
use ringlane_entries::tags::{Invalidated, Usage};
use ringlane_entries::{Effect, Entries, Key, OwnedKey, Removal};

use crate::leases::Absences;
use crate::{Caching, Host};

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

impl Caching {
    /// Invalidates a tag in all shards of which the store is the primary. The caller must call `invalidate_again` for each
    /// slot that is locked now, when it is released.
    pub fn invalidate(&mut self, entries: &mut Entries, tag: &[u8]) -> Invalidated {
        self.leases.note_invalidated(tag, entries.clock());
        let mut met = self.kill_both_kinds(entries, tag, None);
        met += self.leases.take_absent_tag(tag).into();
        met
    }

    fn kill_both_kinds(
        &mut self,
        entries: &mut Entries,
        tag: &[u8],
        released: Option<Shard>,
    ) -> Invalidated {
        let mut met = self.kill_records(entries, tag, released);
        if entries.tags().has_had_unversioned() || entries.classes().uses(ClassUses::REGIONS) {
            met += self.kill_records(entries, &[UNVERSIONED_PREFIX, tag].concat(), released);
        }
        met
    }

    /// Kills the records of this name in all the primary's shards, or in the one where a slot has been released.
    fn kill_records(
        &mut self,
        entries: &mut Entries,
        tag: &[u8],
        released: Option<Shard>,
    ) -> Invalidated {
        if let Some(shard) = released {
            entries.record(&Effect::Invalidate { shard, tag });
            return self.invalidate_in(entries, tag, shard);
        }

        let met = entries.kill_own_records(tag);
        for &(shard, _) in met.iter().filter(|_| holds(Rule::ReplicateInvalidation)) {
            entries.record(&Effect::Invalidate { shard, tag });
        }
        self.finish_invalidation(Invalidated {
            shards: met.len(),
            was_tracked: met.iter().any(|it| it.1),
        })
    }

    /// Invalidates a tag in a shard where a slot has just been released. The replicas receive the slot's changes only now,
    /// so they may have the tag even if this store has not.
    pub fn invalidate_again(
        &mut self,
        entries: &mut Entries,
        tag: &[u8],
        shard: Shard,
    ) -> Invalidated {
        if !entries.is_primary_of(shard) || !holds(Rule::InvalidateAgain) {
            return Invalidated::default();
        }
        self.kill_both_kinds(entries, tag, Some(shard))
    }

    /// Applies another region's tag to the keys of classes with `regions invalidate`, and to the leases of all keys that
    /// travel. With `released`, it does so again as `invalidate_again` does.
    pub fn invalidate_unversioned(
        &mut self,
        entries: &mut Entries,
        tag: &[u8],
        released: Option<Shard>,
    ) -> Invalidated {
        let name = [UNVERSIONED_PREFIX, tag].concat();
        self.leases.note_invalidated(&name, entries.clock());
        let is_whole_class = mode_of_class_tag(entries, tag) == Some(RegionMode::Invalidate);
        let mut met =
            self.kill_records(entries, if is_whole_class { tag } else { &name }, released);
        // Absent keys of local classes may have the tag too, so it stays noted.
        met += self.leases.absent_tag(tag).into();
        met
    }

    /// Invalidates the copied values that have this tag and a lower version. `released` is as above.
    pub fn invalidate_older(
        &mut self,
        entries: &mut Entries,
        tag: &[u8],
        below: Stamp,
        released: Option<Shard>,
    ) -> Invalidated {
        if mode_of_class_tag(entries, tag).is_some_and(|it| it != RegionMode::Copy) {
            return Invalidated::default();
        }
        if let Some(shard) = released {
            entries.record(&Effect::Cutoff { shard, tag, below });
            return self.invalidate_older_in(entries, tag, below, shard);
        }

        let met = entries.cut_off_own_records(tag, below);
        for &(shard, _) in &met {
            entries.record(&Effect::Cutoff { shard, tag, below });
        }
        self.finish_invalidation(Invalidated {
            shards: met.len(),
            was_tracked: met.iter().any(|it| it.1),
        })
    }

    pub fn invalidate_older_in(
        &mut self,
        entries: &mut Entries,
        tag: &[u8],
        below: Stamp,
        shard: Shard,
    ) -> Invalidated {
        entries.raise_clock(below);
        let has_risen = entries.tags_mut().cut_off_in(tag, below, shard);
        self.finish_invalidation(Invalidated {
            shards: usize::from(has_risen),
            was_tracked: has_risen,
        })
    }

    pub fn invalidate_in(
        &mut self,
        entries: &mut Entries,
        tag: &[u8],
        shard: Shard,
    ) -> Invalidated {
        let met = entries.tags_mut().invalidate_in(tag, shard);
        // The keys may have been read under the records that they had before they were checked out.
        self.finish_invalidation(Invalidated {
            shards: usize::from(met.is_some()),
            was_tracked: met.is_some(),
        })
    }

    fn finish_invalidation(&mut self, met: Invalidated) -> Invalidated {
        if met.shards > 0 {
            self.may_need_sweep = true;
            self.hot_copies.revoke_if(|copy| copy.has_tags && holds(Rule::RevokeAtTag));
        }
        met
    }

    /// Looks at up to `count` leases between two tokens, and voids those that match. Returns whether none is left.
    pub fn void_matching_leases(
        &mut self,
        entries: &Entries,
        (last, newest): &mut (Stamp, Stamp),
        count: usize,
        matches: impl Fn(&Entries, Database, &[u8]) -> bool,
    ) -> bool {
        for _ in 0..count {
            let Some(lease) = self.leases.after(*last).filter(|it| it.token <= *newest) else {
                return true;
            };
            *last = lease.token;
            if matches(entries, lease.key.database, &lease.key.bytes) {
                let key: OwnedKey = lease.key.clone();
                self.void_lease_as(entries, &key.as_key(), false);
            }
        }
        false
    }

    /// Notes that a client which uses client-side caching has read this key.
    pub fn note_tracked(&mut self, entries: &mut Entries, key: &Key<'_>) {
        if entries.tag_count() > 0
            && let Some(found) = entries.find(key)
        {
            for record in entries.entry(found).trailer().records {
                entries.tags_mut().note_tracked(record);
            }
        } else if entries.classes().uses(ClassUses::LOADS) {
            self.note_tracked_absence(entries, key);
        }
    }

    /// Begins a sweep if counters have been invalidated, because other regions learn of that only from their removal, or if
    /// the size of a class is wrong. The lane calls this in each tick, since a sweep skips locked slots.
    pub fn sweep_if_urgent(&mut self, entries: &mut Entries) {
        let has_counters = entries.classes().uses(ClassUses::SUMS);
        if entries.has_regions()
            && entries.tags().urgent(has_counters).any(|it| entries.is_primary_of(it))
        {
            self.begin_sweep(entries);
        }
    }

    pub(crate) fn begin_sweep_if_worthwhile(&mut self, entries: &mut Entries) {
        self.sweep_if_urgent(entries);
        let dead: Usage =
            entries.tags().dead().filter(|it| entries.is_primary_of(it.0)).map(|it| it.1).sum();
        if dead.keys * SWEEP_PART >= entries.database_table().entries()
            || dead.bytes * SWEEP_PART >= entries.eviction().bytes()
        {
            self.begin_sweep(entries);
        }
    }

    /// Has upkeep remove all invalidated entries, however few they are. Returns whether there may be any.
    pub fn begin_sweep(&mut self, entries: &mut Entries) -> bool {
        if entries.tags().may_have_invalid() && !self.is_sweeping() && !entries.is_loading() {
            let shards: Vec<Shard> = entries
                .tags()
                .dead()
                .map(|it| it.0)
                .filter(|it| entries.is_primary_of(*it))
                .collect();
            entries.tags_mut().note_sweep(&shards);
            for slot in shards.into_iter().flat_map(Shard::slots) {
                if let Some(index) = slot
                    .index()
                    .checked_sub(entries.first_slot().into())
                    .filter(|it| *it < entries.slot_count())
                {
                    self.sweep.add(index);
                }
            }
            self.swept = 0;
        }
        self.is_sweeping()
    }
}

fn mode_of_class_tag(entries: &Entries, tag: &[u8]) -> Option<RegionMode> {
    Some(entries.classes().named(tag.strip_prefix(CLASS_TAG_PREFIX.as_bytes())?)?.regions)
}

/// Removes a key, unless it is a lock or an outbox, and voids its lease. Returns whether a key was removed.
pub fn invalidate_key(store: &mut impl Host, key: &Key<'_>) -> bool {
    let is_internal = store
        .find_live(key)
        .is_some_and(|it| store.entry(it).extras().marks().contains(Marks::INTERNAL));
    !is_internal && store.remove(key, Removal::Invalidated)
}

/// Looks at about `count` leases or keys, and invalidates those that match. `defers` sees each such key first, and
/// returns true if the caller will invalidate it later. Returns whether the walk has ended.
pub fn invalidate_matching(
    store: &mut impl Host,
    database: Database,
    matches: impl Fn(&[u8]) -> bool,
    walk: &mut PatternWalk,
    count: usize,
    mut defers: impl FnMut(&Key<'_>) -> bool,
) -> bool {
    // Leases come first, because a fill could otherwise store a key that the walk has passed.
    let cursor = walk.leases.get_or_insert((Stamp(0), store.clock()));
    if !store.with_caching(|caching, entries| {
        caching.void_matching_leases(entries, cursor, count, |_, of, key| {
            of == database && matches(key)
        })
    }) {
        return false;
    }
    let mut keys = Vec::<Box<[u8]>>::new();
    walk.cursor = store.entries_mut().scan(database, walk.cursor, count, &mut |key, _| {
        keys.extend(matches(key).then(|| key.into()));
    });
    for key in keys {
        let key = store.key(database, &key);
        walk.removed += u64::from(!defers(&key) && invalidate_key(store, &key));
    }
    walk.cursor == 0
}

/// Removes the invalidated entries of one segment, and returns the units used.
#[inline(never)]
pub fn sweep_invalidated(store: &mut impl Host) -> usize {
    let Some(place) = store.caching().sweep.next(&[]) else { return 0 };
    let (mut next, mut used) = (None, 1);
    if store.is_own(place.0) && !store.is_pinned(place.0) {
        (next, used) = store.visit_segment(place, |store, found| {
            if store.is_invalidated(store.entry(found)) {
                store.take_found(found, Removal::Invalidated);
                store.caching_mut().swept += 1;
            }
        });
    }
    store.caching_mut().sweep.advance(place.0, next);
    // More may have been invalidated behind the sweep.
    store.caching_mut().may_need_sweep |=
        !store.caching().is_sweeping() && store.caching().swept > 0;
    used
}
