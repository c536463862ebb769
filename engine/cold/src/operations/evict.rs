//! This module decides what becomes of a victim of eviction when the store has a cold file.
//!
//! | Victim | Result |
//! |---|---|
//! | a spillable string | It is spilled. |
//! | any other value | A spillable string is spilled in its place, unless only a few hot ones are left. |
//! | either, while the disk lags | It stays, and is removed only if a write cannot wait. |
//! | either, while the disk is full or failing | It is removed. |
//!
//! Under `noeviction` no live key is removed.

use std::ops::Range;

use ringlane_base::{SLOTS_PER_SHARD, Shard};
use ringlane_entries::eviction::{Aging, LEVEL, USES, uses_of};
use ringlane_entries::maintenance::defrag::DEFRAG_BYTES_UNIT;
use ringlane_entries::maintenance::memory::DEBT_SHARE;
use ringlane_entries::memory::classes::PAGE_BYTES;
use ringlane_entries::table::segment::FIELD_COUNT;
use ringlane_entries::table::slot_table::Position;
use ringlane_entries::{Entries, Entry, Found, Policy};

use crate::hand::Stop;
use crate::operations::fetch::free_bytes;
use crate::status::{ColdHealth, Spill, SpillRoom, VictimFate};
use crate::{Cold, Host, spill_found};

/// One search for a value to spill compares this many values at most, and ends after passing this many entries.
const CANDIDATES_MAX: usize = 16;
const PASSED_MAX: usize = 4096;
/// Passing this many entries counts for one unit of upkeep.
const PASSED_PER_UNIT: usize = 4;

/// Hot values are not spilled in the place of other victims once all spillable values take less than this part of the
/// memory. Otherwise small keys that nobody reads would push every long value out to the disk.
const SPILLABLE_PART_MIN: usize = 16;
/// A search that has found only such values is not repeated for this many victims.
const SKIPS: usize = 16;

/// The oldest of this many cold keys is evicted. They are drawn from at most this many segments.
const COLD_SAMPLES: usize = 8;
const COLD_DRAWS_MAX: usize = 32;

/// The result of a search for a value to spill.
enum Search {
    Found(Found),
    /// The search has reached its limit, and the next one continues it.
    Unfinished,
    Nothing,
}

impl Cold {
    /// Makes the next victim free memory even if the last substitute has made up for it.
    #[inline]
    pub fn forget_spill_credit(&mut self) {
        self.substitution.credit_bytes = 0;
    }

    /// Whether values can be spilled now or soon, and the store may have some.
    pub fn has_spillable(&self) -> bool {
        self.hand.has_marks() && self.can_spill()
    }

    /// One of the least used values that could be spilled, unless only a few hot ones are left or one search finds none.
    pub fn spillable_victim(&mut self, entries: &mut Entries) -> Option<Found> {
        match self.search_spillable(entries, self.spares_hot_values(entries)) {
            Search::Found(found) => Some(found),
            Search::Unfinished | Search::Nothing => None,
        }
    }

    fn spares_hot_values(&self, entries: &Entries) -> bool {
        let substitution = &self.substitution;
        let bytes_min = entries.eviction().queues().evictable().bytes / SPILLABLE_PART_MIN;
        substitution
            .last_lap_bytes
            .is_some_and(|bytes| bytes.max(substitution.lap_bytes) < bytes_min)
            && entries.may_evict()
            && self.is_written()
    }

    /// Moves the spill hand to an unused value, or returns the least used of those that it passes.
    fn search_spillable(&mut self, entries: &mut Entries, spares_hot: bool) -> Search {
        if spares_hot && self.substitution.skips > 0 {
            self.substitution.skips -= 1;
            return Search::Nothing;
        }
        let (mut passed, mut candidates, mut laps) = (0, 0, 0);
        let mut best: Option<(u64, Found)> = None;
        while self.hand.has_marks()
            && laps < 2
            && passed < PASSED_MAX
            && candidates < CANDIDATES_MAX
            && best.is_none_or(|(rank, _)| rank > 0)
        {
            match self.step_spill_hand(entries, entries.limits().policy.is_volatile(), &mut passed)
            {
                Stop::At(found) => {
                    candidates += 1;
                    self.substitution.lap_bytes += entries.weight(found);
                    let ranked = rank_and_age(entries, found, spares_hot).map(|rank| (rank, found));
                    best = best.into_iter().chain(ranked).min_by_key(|(rank, _)| *rank);
                }
                Stop::Between => {}
                Stop::EndOfLap => {
                    laps += 1;
                    self.substitution.last_lap_bytes =
                        Some(std::mem::take(&mut self.substitution.lap_bytes));
                }
            }
        }
        self.units += passed / PASSED_PER_UNIT;
        match best {
            Some((_, found)) => Search::Found(found),
            None if candidates > 0 => {
                self.substitution.skips = SKIPS;
                Search::Nothing
            }
            None if passed >= PASSED_MAX => Search::Unfinished,
            None => Search::Nothing,
        }
    }

    fn step_spill_hand(
        &mut self,
        entries: &Entries,
        needs_expiry: bool,
        passed: &mut usize,
    ) -> Stop {
        let slot = self.hand.slot();
        if entries.is_pinned(slot) || !entries.is_own(slot) {
            return self.hand.leave_slot(entries.is_own(slot));
        }
        let eligibility = self.eligibility();
        self.hand.step(entries, passed, |entry| {
            (entry.header().has_expiry() || !needs_expiry) && eligibility.value_of(entry).is_some()
        })
    }
}

#[inline(never)]
pub fn spill_or_evict(store: &mut impl Host, victim: Found, is_urgent: bool) -> VictimFate {
    let entry = store.entry(victim);
    if store.is_dead(entry) || entry.header().is_cold() {
        store.evict(victim);
        return VictimFate::Freed;
    }
    let is_spillable = store.cold().is_spillable(entry);
    if store.cold().is_written() && evict_excess_cold(store, victim) {
        return VictimFate::Freed;
    }
    let outside_bytes = store.outside_bytes();
    match if is_spillable { spill_found(store, victim) } else { spill_substitute(store, victim) } {
        Spill::Done => {
            let freed_bytes = outside_bytes - store.outside_bytes();
            store.entries_mut().defrag_slice(freed_bytes / DEFRAG_BYTES_UNIT);
        }
        Spill::Lagging if !is_urgent || !store.may_evict() => return VictimFate::Waits,
        Spill::Unfit | Spill::NoRoom if !store.may_evict() => return VictimFate::Stays,
        Spill::Unfit => store.evict(victim),
        refusal @ (Spill::Lagging | Spill::NoRoom) => {
            // A short delay of the disk should cost one long value rather than many small keys.
            let is_replaced = refusal == Spill::Lagging && !is_spillable;
            let substitute = is_replaced.then(|| store.with_cold(Cold::spillable_victim)).flatten();
            store.cold_mut().substitution.credit_bytes =
                substitute.map_or(0, |it| store.weight(it));
            if store.cold().spill_room() == SpillRoom::Full
                && store.cold().health() == ColdHealth::Healthy
            {
                store.entries_mut().stats_mut().cold.evicted_for_space += 1;
            } else {
                store.entries_mut().stats_mut().cold.evicted_unspilled += 1;
            }
            store.evict(substitute.unwrap_or(victim));
        }
    }
    VictimFate::Freed
}

/// Spills another value in the place of a victim. One long value makes up for many short victims.
fn spill_substitute(store: &mut impl Host, victim: Found) -> Spill {
    if store.may_evict() && store.is_over_share(victim) {
        return Spill::Unfit;
    }
    let weight = store.weight(victim);
    if let Some(left) = store.cold().substitution.credit_bytes.checked_sub(weight) {
        store.cold_mut().substitution.credit_bytes = left;
        return Spill::Done;
    }
    let found = match store
        .with_cold(|cold, entries| cold.search_spillable(entries, cold.spares_hot_values(entries)))
    {
        Search::Found(found) => found,
        Search::Unfinished => return Spill::Done,
        Search::Nothing => return Spill::Unfit,
    };
    let before = store.weight(found);
    let spill = spill_found(store, found);
    store.cold_mut().substitution.credit_bytes =
        before.saturating_sub(store.weight(found) + weight);
    spill
}

/// Spills one of the least used values that the policy allows, also while loading. It removes nothing.
/// Returns None if the search has reached its limit, in which case the next call continues it.
#[inline(never)]
pub fn spill_any(store: &mut impl Host) -> Option<Spill> {
    if store.cold().spill_room() != SpillRoom::Ready {
        return Some(store.cold_mut().refuse_spill());
    }
    match store.with_cold(|cold, entries| cold.search_spillable(entries, false)) {
        Search::Found(found) => Some(spill_found(store, found)),
        Search::Unfinished => None,
        Search::Nothing => Some(Spill::Unfit),
    }
}

/// With `ColdOptions::spills_all`, spills every string for which there is room.
#[inline]
pub fn spill_all(store: &mut impl Host) {
    if store.cold().options.spills_all {
        spill_marked(store);
    }
}

#[cold]
#[inline(never)]
fn spill_marked(store: &mut impl Host) {
    let mut laps = 0;
    while laps < 2 && store.cold().hand.has_marks() && store.cold().spill_room() == SpillRoom::Ready
    {
        match store.with_cold(|cold, entries| cold.step_spill_hand(entries, false, &mut 0)) {
            Stop::At(found) if !store.is_dead(store.entry(found)) => _ = spill_found(store, found),
            Stop::At(_) | Stop::Between => {}
            Stop::EndOfLap => laps += 1,
        }
    }
}

/// Whether a write of this many bytes should wait for the disk, because it does not fit and may evict nothing.
pub fn write_waits_for_disk(store: &impl Host, bytes: usize) -> bool {
    !store.may_evict()
        && (is_short_until_written(store, bytes)
            || store.shared_limit().is_some_and(|it| it.waits_for_disk))
}

/// Whether an import of this many bytes should wait for the disk. It also waits while many values have yet to be
/// spilled, because they will make the disk lag.
pub fn import_waits_for_disk(store: &impl Host, bytes: usize) -> bool {
    let is_short = || match (store.shared_limit(), store.limits().bytes_max) {
        (Some(sharing), _) => sharing.is_short || sharing.waits_for_disk,
        (None, Some(max)) => store.used_bytes().saturating_sub(max) > max / DEBT_SHARE / 2,
        (None, None) => false,
    };
    is_short_until_written(store, bytes) || (store.cold().has_spillable() && is_short())
}

/// Whether this many bytes do not fit into memory before the disk has caught up, under any policy.
fn is_short_until_written(store: &impl Host, bytes: usize) -> bool {
    store.cold().hand.has_marks()
        && store.cold().is_lagging()
        && free_bytes(store) < bytes.saturating_add(PAGE_BYTES)
}

/// Ages an entry as the policy would one of the mean size. The lowest rank is spilled first, and a spared entry has none.
fn rank_and_age(entries: &mut Entries, found: Found, spares_hot: bool) -> Option<u64> {
    let entry = entries.entry(found);
    let (bits, expiry) = (entry.header().clock(), entry.expiry());
    let lowered = |mask| (bits & mask > 0).then(|| bits - 1);
    let (level, aged, is_hot) = match entries.limits().policy {
        Policy::Adaptive | Policy::NoEviction => {
            // This hand passes only long values, and may do so often. Weighing them would make hot ones look unused.
            (uses_of(bits), Aging::EVEN.after_pass(bits, entries.rng()), uses_of(bits) > 0)
        }
        Policy::AllkeysLru | Policy::VolatileLru => (bits & USES, lowered(USES), bits & USES > 1),
        Policy::AllkeysLfu | Policy::VolatileLfu => {
            (bits & LEVEL, lowered(LEVEL), bits & LEVEL > 2)
        }
        Policy::AllkeysFifo | Policy::VolatileFifo => (bits & LEVEL, lowered(LEVEL), false),
        Policy::AllkeysRandom | Policy::VolatileRandom | Policy::VolatileTtl => (0, None, false),
    };
    if is_hot && spares_hot {
        return None;
    }
    let rank = match expiry {
        Some(at) if entries.limits().policy == Policy::VolatileTtl => at.left_ms(entries.now()),
        Some(_) | None => u64::from(level) + u64::from(aged.is_some()),
    };
    if let Some(aged) = aged {
        entries.set_clock(found, aged);
    }
    Some(if entries.is_spared(found) { rank.saturating_add(u64::MAX / 2) } else { rank })
}

pub(crate) fn has_evictable_cold(entries: &Entries) -> bool {
    let queues = entries.eviction().queues();
    let cold =
        if entries.limits().policy.is_volatile() { queues.cold_expiring } else { queues.cold() };
    cold.entries > 0 && entries.may_evict()
}

/// Evicts a cold key instead of the victim if cold entries take half of the memory, or keep a class over its share.
fn evict_excess_cold(store: &mut impl Host, victim: Found) -> bool {
    // A hand takes a victim of another class only after it has long found none of those classes.
    if store.has_class_over_share()
        && !store.is_over_share(victim)
        && evict_oldest_cold(store, 0..store.slot_count(), true)
    {
        return true;
    }
    // Stores that share a limit compare the cold entries of the whole node with it.
    let Some(max) = store.limits().bytes_max.filter(|_| store.shared_limit().is_none()) else {
        return false;
    };
    let cold = store.eviction().queues().cold();
    let table_bytes =
        store.slab().table_bytes() / store.database_table().entries().max(1) * cold.entries;
    cold.bytes + table_bytes > max.saturating_sub(store.fixed_bytes()) / 2
        && evict_cold(store, None)
}

/// Evicts one of the oldest cold keys of a shard, or of the store. Returns false if it finds none that may go.
#[inline(never)]
pub fn evict_cold(store: &mut impl Host, shard: Option<Shard>) -> bool {
    let first = shard.and_then(|it| it.slots().next()).map(|it| store.slot_index(it));
    evict_oldest_cold(
        store,
        first.map_or(0..store.slot_count(), |it| it..it + SLOTS_PER_SHARD),
        false,
    )
}

fn evict_oldest_cold(store: &mut impl Host, slots: Range<usize>, must_be_over_share: bool) -> bool {
    if !has_evictable_cold(store) {
        return false;
    }
    let mut rng = store.entries_mut().rng().fork();
    let counts = store.cold_counts(0..store.slot_count());
    let draws = std::iter::from_fn(|| {
        let start = rng.usize(slots.clone());
        let mut cycle = (start..slots.end).chain(slots.start..start);
        let slot = cycle.find(|&it| counts[it] > 0 && store.is_own(it) && !store.is_pinned(it))?;
        Some(
            draw_cold(store, slot, &mut rng)
                .filter(|(found, _)| !must_be_over_share || store.is_over_share(*found)),
        )
    });
    let samples = draws.take(COLD_DRAWS_MAX).flatten().take(COLD_SAMPLES);
    let oldest =
        samples.min_by_key(|(_, offset)| (store.cold().extents.place(*offset).sequence, *offset));
    store.cold_mut().units += 2 * COLD_SAMPLES;
    oldest.inspect(|(found, _)| store.evict(*found)).is_some()
}

/// An unprotected cold entry from a random place in a slot, with the offset of its value.
fn draw_cold(entries: &Entries, slot: usize, rng: &mut fastrand::Rng) -> Option<(Found, u64)> {
    let (table, field) = (&entries.slots()[slot], rng.u32(..FIELD_COUNT));
    let mut segment_ids = [false, true]
        .into_iter()
        .filter_map(|hardened| table.at(Position { hardened, field, bucket: 0 }));
    let segment_id = segment_ids.find(|segment_id| !table.segment(*segment_id).table.is_empty())?;
    let table = &table.segment(segment_id).table;
    let start = rng.usize(..table.num_buckets());
    (start..table.num_buckets()).chain(0..start).find_map(|bucket| {
        let entry = Entry::of(entries.slab(), table.get_bucket(bucket)?);
        let value = entry.cold().filter(|_| !entries.is_protected(entry))?;
        Some((Found::new(slot, segment_id, bucket), value.offset))
    })
}
