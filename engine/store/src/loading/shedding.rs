//! This module keeps the hottest keys of a file that does not fit into memory. Everything is loaded until memory is full.
//! From then on the loader has all stores shed their keys of the lowest heat that any of them still has, and further keys
//! of that heat are left out as they arrive. The eviction policy is not used, because its hands would lower the bits that
//! the file has preserved.

use ringlane_base::{Now, SLOT_COUNT};
use ringlane_entries::eviction::{FRESH, LEVEL, MAIN, USES, uses_of};
use ringlane_entries::memory::classes::PAGE_BYTES;
use ringlane_entries::memory::slab::RELEASE_UNITS;
use ringlane_entries::{Entry, Found};

use super::skipped::{Skipped, is_kept_by_name};
use super::{Ceiling, HEAT_MAX};
use crate::{Key, Policy, Removal, Store};

/// A store sheds this fraction of its memory at a time.
const SHED_PART: usize = 64;
/// Shedding begins only this fraction above the limit, which is the margin that the server keeps free of keys. The stores of a
/// full cache hover around their limit, and so do those that load its files.
const SLACK_PART: usize = 32;
/// Memory is no longer short once this fraction of the limit is free.
const RELAXED_PART: usize = 8;
/// Cold keys are shed only while they take more than this fraction of the memory of all keys.
const COLD_KEYS_PART: usize = 2;
/// The Bloom filters of all stores take this fraction of the limit.
const FILTER_PART: usize = 32;
/// The units of work that removing a key counts for.
const SKIP_UNITS: usize = 2;

/// The memory of a store that is loading.
#[derive(Clone, Copy, Debug)]
pub struct LoadPressure {
    /// The bytes by which the store exceeds its limit. They are negative while it has room.
    pub excess: i64,
    /// The part of `excess` that is tolerated as long as no key has been left out.
    pub slack: i64,
    /// The lowest heat of the keys that it may still shed.
    pub shed_heat: Option<u8>,
    /// The counterparts of `excess` and `shed_heat` for spilling, which begins before the limit is reached.
    pub spill_excess: i64,
    pub spill_heat: Option<u8>,
}

/// The progress of `Store::shed`.
pub struct Shedding {
    heat: u8,
    target_bytes: Option<usize>,
}

impl Shedding {
    /// Keys of at most this heat are to go.
    pub fn new(heat: u8) -> Self {
        Self { heat, target_bytes: None }
    }
}

impl Store {
    /// The number of keys that have been left out since `begin_loading`.
    pub fn skipped_keys(&self) -> u64 {
        self.loading.skipped_keys
    }

    /// Returns None if the store has no limit.
    pub fn load_pressure(&self) -> Option<LoadPressure> {
        let (max, may_evict) =
            (self.limits().bytes_max?, self.limits().policy != Policy::NoEviction);
        let excess = self.used_bytes() as i64 - i64::try_from(max).ok()?;
        Some(LoadPressure {
            excess,
            slack: self.load_slack(max) as i64,
            shed_heat: Some(self.loading.lowest_heat).filter(|it| may_evict && *it <= HEAT_MAX),
            spill_excess: excess + self.load_headroom(max) as i64,
            spill_heat: self.spill_heat(),
        })
    }

    pub(super) fn load_slack(&self, bytes_max: usize) -> usize {
        // The excess of a store that shares its memory is that of the whole node.
        let memory = if self.shared_limit().is_some() { self.whole_limit() } else { bytes_max };
        memory / SLACK_PART
    }

    fn whole_limit(&self) -> usize {
        self.whole_max().or(self.limits().bytes_max).unwrap_or(0)
    }

    /// Does about `units` of the work of freeing some memory, and returns whether there is more to do. In the end the store
    /// either takes less memory or has no evictable key of that heat.
    pub fn shed(&mut self, shedding: &mut Shedding, units: usize) -> bool {
        let (heat, bytes, mut used) = (shedding.heat, self.used_bytes(), 0);
        let target = *shedding.target_bytes.get_or_insert(bytes - bytes / SHED_PART);
        while self.used_bytes() > target {
            if used >= units {
                return true;
            }
            match self.reclaim(units - used) {
                0 if self.loading.lowest_heat > heat => break,
                0 => used += self.shed_segment(heat),
                cost => used += cost,
            }
        }
        // If that took no key, the memory was only held by flushed data.
        if self.loading.lowest_heat > 0 {
            self.loading.ceiling = Some(Ceiling { heat, bytes: self.eviction().bytes() });
        }
        false
    }

    /// Frees memory that no key needs, and returns the units used.
    pub(super) fn reclaim(&mut self, units: usize) -> usize {
        if self.slab().pool_pages() > 0 {
            self.slab().release(0, units.div_ceil(RELEASE_UNITS)) * RELEASE_UNITS
        } else if self.has_flushed() {
            self.drain(units)
        } else if self.slab().gatherable_bytes() >= PAGE_BYTES {
            self.entries.compact(units)
        } else {
            0
        }
    }

    fn shed_segment(&mut self, heat: u8) -> usize {
        let (now, hand, mut skipped) = (self.now(), self.loading.hand, 0);
        // The values of one segment may take much more memory than is needed.
        let enough = self.eviction().bytes().saturating_sub(self.used_bytes() / SHED_PART);
        let (next, units) = self.replaying(|store| {
            store.visit_segment(hand, |store, found| {
                skipped += usize::from(
                    store.eviction().bytes() >= enough
                        && store.skip_unless_hotter(found, heat, now),
                );
            })
        });
        if self.eviction().bytes() >= enough {
            self.loading.hand = next.unwrap_or_default();
            self.loading.lowest_heat += u8::from(next.is_none());
        }
        units + skipped * SKIP_UNITS
    }

    /// Notes that these keys have just been loaded, and removes those that are used too little for the memory that is left.
    #[inline]
    pub fn note_loaded(&mut self, keys: &[Key<'_>]) {
        if let Some(ceiling) = self.loading.ceiling {
            self.keep_below(ceiling, keys);
        }
        if self.cold.is_on() {
            self.count_spillable(keys);
        }
    }

    fn keep_below(&mut self, ceiling: Ceiling, keys: &[Key<'_>]) {
        let relaxed = self.used_bytes() + self.whole_limit() / RELAXED_PART;
        if self.limits().policy == Policy::NoEviction
            || self.limits().bytes_max.is_none_or(|max| relaxed < max)
        {
            (self.loading.ceiling, self.loading.lowest_heat, self.loading.hand) =
                Default::default();
            return;
        }
        let now = self.now();
        self.replaying(|store| {
            for key in keys {
                if store.eviction().bytes() > ceiling.bytes
                    && let Some(found) = store.find(key)
                    && store.skip_unless_hotter(found, ceiling.heat, now)
                {
                    store.entries.shrink_if_sparse(found.slot(), found.segment_id());
                }
            }
        });
    }

    /// How much an entry deserves to stay. Returns None if it must stay.
    pub(super) fn heat_of(&self, found: Found, now: Now) -> Option<u8> {
        use Policy::{AllkeysFifo, AllkeysLfu, VolatileFifo, VolatileLfu};
        let (entry, policy) = (self.entry(found), self.limits().policy);
        let bits = entry.header().clock();
        if entry.is_kept()
            || is_kept_by_name(self.classes(), entry.key())
            || (policy.is_volatile() && entry.expiry().is_none())
        {
            None
        } else if entry.is_due(now) || self.is_invalidated(entry) {
            Some(0)
        } else if matches!(policy, AllkeysLfu | AllkeysFifo | VolatileLfu | VolatileFifo) {
            Some(1 + (bits & LEVEL))
        } else if bits & (MAIN | USES) == 0 {
            Some(1 + u8::from(bits & FRESH != 0))
        } else {
            Some(2 + uses_of(bits) + u8::from(bits & MAIN != 0))
        }
    }

    /// Removes an entry of at most this heat without changing the layout of its table, and returns whether it did.
    fn skip_unless_hotter(&mut self, found: Found, heat: u8, now: Now) -> bool {
        let entry = self.entry(found);
        let Some(database) = self.database_of(entry) else {
            return false;
        };
        if self.stays_for_disk(entry) || self.heat_of(found, now).is_none_or(|it| it > heat) {
            return false;
        }
        if self.loading.has_edits {
            let name = entry.key().to_vec();
            self.remember_skipped(&self.key(database, &name));
        }
        self.loading.skipped_keys += 1;
        self.take_found(found, Removal::Evicted);
        true
    }

    /// Whether an entry is or can become cold, so that its removal would free next to no memory.
    fn stays_for_disk(&self, entry: Entry<'_>) -> bool {
        (entry.header().is_cold() || (self.expects_to_spill() && self.cold.is_spillable(entry)))
            && self.eviction().queues().cold().bytes <= self.eviction().bytes() / COLD_KEYS_PART
    }

    pub(super) fn remember_skipped(&mut self, key: &Key<'_>) {
        let mut skipped = self.loading.skipped.take().unwrap_or_else(|| {
            Box::new(Skipped::new(
                self.whole_limit() / FILTER_PART / SLOT_COUNT * self.slot_count(),
            ))
        });
        skipped.insert(key, self.classes(), self.limits().policy.is_volatile());
        self.loading.skipped = Some(skipped);
    }
}
