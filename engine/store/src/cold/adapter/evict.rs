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
use ringlane_entries::eviction::{Eviction, LEVEL, USES};
use ringlane_entries::maintenance::defrag::DEFRAG_BYTES_UNIT;
use ringlane_entries::maintenance::memory::DEBT_SHARE;
use ringlane_entries::memory::classes::PAGE_BYTES;
use ringlane_entries::table::segment::FIELD_COUNT;
use ringlane_entries::table::slot_table::Position;
use ringlane_entries::{Entry, Found};

use crate::Policy;
use crate::cold::hand::Stop;
use crate::cold::status::{ColdHealth, Relief, Spill, SpillRoom};
use crate::store::Store;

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

impl Store {
    /// Frees memory for a victim, whose slot is not pinned. `is_urgent` means that a write cannot wait for the disk.
    #[inline]
    pub(crate) fn relieve(&mut self, victim: Found, is_urgent: bool) -> Relief {
        if self.cold.is_on() {
            return self.spill_or_evict(victim, is_urgent);
        }
        self.evict(victim);
        Relief::Freed
    }

    #[inline(never)]
    fn spill_or_evict(&mut self, victim: Found, is_urgent: bool) -> Relief {
        let entry = self.entry(victim);
        if self.is_dead(entry) || entry.header().is_cold() {
            self.evict(victim);
            return Relief::Freed;
        }
        let is_spillable = self.is_spillable(entry);
        if self.cold.is_written() && self.evict_excess_cold(victim) {
            return Relief::Freed;
        }
        let outside_bytes = self.outside_bytes();
        match if is_spillable { self.spill_found(victim) } else { self.spill_substitute(victim) } {
            Spill::Done => {
                self.entries
                    .defrag_slice((outside_bytes - self.outside_bytes()) / DEFRAG_BYTES_UNIT);
            }
            Spill::Lagging if !is_urgent || !self.may_evict() => return Relief::Waits,
            Spill::Unfit | Spill::NoRoom if !self.may_evict() => return Relief::Stays,
            Spill::Unfit => self.evict(victim),
            refusal @ (Spill::Lagging | Spill::NoRoom) => {
                // A short delay of the disk should cost one long value rather than many small keys.
                let is_replaced = refusal == Spill::Lagging && !is_spillable;
                let substitute = is_replaced.then(|| self.spillable_victim()).flatten();
                self.cold.substitution.credit_bytes = substitute.map_or(0, |it| self.weight(it));
                if self.spill_room() == SpillRoom::Full && self.cold_health() == ColdHealth::Healthy
                {
                    self.entries.stats_mut().cold.evicted_for_space += 1;
                } else {
                    self.entries.stats_mut().cold.evicted_unspilled += 1;
                }
                self.evict(substitute.unwrap_or(victim));
            }
        }
        Relief::Freed
    }

    /// Spills another value in the place of a victim. One long value makes up for many short victims.
    fn spill_substitute(&mut self, victim: Found) -> Spill {
        if self.may_evict() && self.is_over_share(victim) {
            return Spill::Unfit;
        }
        let weight = self.weight(victim);
        if let Some(left) = self.cold.substitution.credit_bytes.checked_sub(weight) {
            self.cold.substitution.credit_bytes = left;
            return Spill::Done;
        }
        let found = match self.search_spillable(self.spares_hot_values()) {
            Search::Found(found) => found,
            Search::Unfinished => return Spill::Done,
            Search::Nothing => return Spill::Unfit,
        };
        let before = self.weight(found);
        let spill = self.spill_found(found);
        self.cold.substitution.credit_bytes = before.saturating_sub(self.weight(found) + weight);
        spill
    }

    /// Makes the next victim free memory even if the last substitute has made up for it.
    #[inline]
    pub(crate) fn forget_spill_credit(&mut self) {
        self.cold.substitution.credit_bytes = 0;
    }

    /// Spills one of the least used values that the policy allows, also while loading. It removes nothing.
    /// Returns None if the search has reached its limit, in which case the next call continues it.
    pub(crate) fn spill_any(&mut self) -> Option<Spill> {
        if self.spill_room() != SpillRoom::Ready {
            return Some(self.refuse_spill());
        }
        match self.search_spillable(false) {
            Search::Found(found) => Some(self.spill_found(found)),
            Search::Unfinished => None,
            Search::Nothing => Some(Spill::Unfit),
        }
    }

    /// With `ColdOptions::spills_all`, spills every string for which there is room.
    #[inline]
    pub fn spill_all(&mut self) {
        if self.cold.options.spills_all {
            self.spill_marked();
        }
    }

    #[cold]
    fn spill_marked(&mut self) {
        let mut laps = 0;
        while laps < 2 && self.cold.hand.has_marks() && self.spill_room() == SpillRoom::Ready {
            match self.step_spill_hand(false, &mut 0) {
                Stop::At(found) if !self.is_dead(self.entry(found)) => _ = self.spill_found(found),
                Stop::At(_) | Stop::Between => {}
                Stop::EndOfLap => laps += 1,
            }
        }
    }

    /// Whether values can be spilled now or soon, and the store may have some.
    pub fn has_spillable(&self) -> bool {
        self.cold.hand.has_marks() && self.can_spill()
    }

    /// Whether a write of this many bytes should wait for the disk, because it does not fit and may evict nothing.
    pub fn write_waits_for_disk(&self, bytes: usize) -> bool {
        !self.may_evict()
            && (self.is_short_until_written(bytes)
                || self.shared_limit().is_some_and(|it| it.waits_for_disk))
    }

    /// Whether an import of this many bytes should wait for the disk. It also waits while many values have yet to be
    /// spilled, because they will make the disk lag.
    pub fn import_waits_for_disk(&self, bytes: usize) -> bool {
        let is_short = || match (self.shared_limit(), self.limits().bytes_max) {
            (Some(sharing), _) => sharing.is_short || sharing.waits_for_disk,
            (None, Some(max)) => self.used_bytes().saturating_sub(max) > max / DEBT_SHARE / 2,
            (None, None) => false,
        };
        self.is_short_until_written(bytes) || (self.has_spillable() && is_short())
    }

    /// Whether this many bytes do not fit into memory before the disk has caught up, under any policy.
    fn is_short_until_written(&self, bytes: usize) -> bool {
        self.cold.hand.has_marks()
            && self.is_cold_lagging()
            && self.free_bytes() < bytes.saturating_add(PAGE_BYTES)
    }

    /// One of the least used values that could be spilled, unless only a few hot ones are left or one search finds none.
    pub(crate) fn spillable_victim(&mut self) -> Option<Found> {
        match self.search_spillable(self.spares_hot_values()) {
            Search::Found(found) => Some(found),
            Search::Unfinished | Search::Nothing => None,
        }
    }

    fn spares_hot_values(&self) -> bool {
        let substitution = &self.cold.substitution;
        let bytes_min = self.eviction().queues().evictable().bytes / SPILLABLE_PART_MIN;
        substitution
            .last_lap_bytes
            .is_some_and(|bytes| bytes.max(substitution.lap_bytes) < bytes_min)
            && self.may_evict()
            && self.cold.is_written()
    }

    /// Moves the spill hand to an unused value, or returns the least used of those that it passes.
    fn search_spillable(&mut self, spares_hot: bool) -> Search {
        if spares_hot && self.cold.substitution.skips > 0 {
            self.cold.substitution.skips -= 1;
            return Search::Nothing;
        }
        let (mut passed, mut candidates, mut laps) = (0, 0, 0);
        let mut best: Option<(u64, Found)> = None;
        while self.cold.hand.has_marks()
            && laps < 2
            && passed < PASSED_MAX
            && candidates < CANDIDATES_MAX
            && best.is_none_or(|(rank, _)| rank > 0)
        {
            match self.step_spill_hand(self.limits().policy.is_volatile(), &mut passed) {
                Stop::At(found) => {
                    candidates += 1;
                    self.cold.substitution.lap_bytes += self.weight(found);
                    let ranked = self.rank_and_age(found, spares_hot).map(|rank| (rank, found));
                    best = best.into_iter().chain(ranked).min_by_key(|(rank, _)| *rank);
                }
                Stop::Between => {}
                Stop::EndOfLap => {
                    laps += 1;
                    self.cold.substitution.last_lap_bytes =
                        Some(std::mem::take(&mut self.cold.substitution.lap_bytes));
                }
            }
        }
        self.cold.units += passed / PASSED_PER_UNIT;
        match best {
            Some((_, found)) => Search::Found(found),
            None if candidates > 0 => {
                self.cold.substitution.skips = SKIPS;
                Search::Nothing
            }
            None if passed >= PASSED_MAX => Search::Unfinished,
            None => Search::Nothing,
        }
    }

    fn step_spill_hand(&mut self, needs_expiry: bool, passed: &mut usize) -> Stop {
        let slot = self.cold.hand.slot();
        if self.is_pinned(slot) || !self.is_own(slot) {
            return self.cold.hand.leave_slot(self.is_own(slot));
        }
        let eligibility = self.cold.eligibility();
        self.cold.hand.step(&self.entries, passed, |entry| {
            (entry.header().has_expiry() || !needs_expiry) && eligibility.value_of(entry).is_some()
        })
    }

    /// Ages an entry as the policy's own hand would. The lowest rank is spilled first, and a spared entry has none.
    fn rank_and_age(&mut self, found: Found, spares_hot: bool) -> Option<u64> {
        let entry = self.entry(found);
        let bits = entry.header().clock();
        let lowered = |mask| (bits & mask > 0).then(|| bits - 1);
        let (level, aged, is_hot) = match self.limits().policy {
            Policy::Adaptive | Policy::NoEviction => {
                (bits & USES, Eviction::met(bits), bits & USES > 0)
            }
            Policy::AllkeysLru | Policy::VolatileLru => {
                (bits & USES, lowered(USES), bits & USES > 1)
            }
            Policy::AllkeysLfu | Policy::VolatileLfu => {
                (bits & LEVEL, lowered(LEVEL), bits & LEVEL > 2)
            }
            Policy::AllkeysFifo | Policy::VolatileFifo => (bits & LEVEL, lowered(LEVEL), false),
            Policy::AllkeysRandom | Policy::VolatileRandom | Policy::VolatileTtl => {
                (0, None, false)
            }
        };
        if is_hot && spares_hot {
            return None;
        }
        let rank = match entry.expiry() {
            Some(at) if self.limits().policy == Policy::VolatileTtl => at.left_ms(self.now()),
            Some(_) | None => u64::from(level) + u64::from(aged.is_some()),
        };
        if let Some(aged) = aged {
            self.entries.set_clock(found, aged);
        }
        Some(if self.entries.is_spared(found) { rank.saturating_add(u64::MAX / 2) } else { rank })
    }

    pub(super) fn has_evictable_cold(&self) -> bool {
        let queues = self.eviction().queues();
        let cold =
            if self.limits().policy.is_volatile() { queues.cold_expiring } else { queues.cold() };
        cold.entries > 0 && self.may_evict()
    }

    /// Evicts a cold key instead of the victim if cold entries take half of the memory, or keep a class over its share.
    fn evict_excess_cold(&mut self, victim: Found) -> bool {
        // A hand takes a victim of another class only after it has long found none of those classes.
        if self.has_class_over_share()
            && !self.is_over_share(victim)
            && self.evict_oldest_cold(0..self.slot_count(), true)
        {
            return true;
        }
        // Stores that share a limit compare the cold entries of the whole node with it.
        let Some(max) = self.limits().bytes_max.filter(|_| self.shared_limit().is_none()) else {
            return false;
        };
        let cold = self.eviction().queues().cold();
        let table_bytes =
            self.slab().table_bytes() / self.database_table().entries().max(1) * cold.entries;
        cold.bytes + table_bytes > max.saturating_sub(self.fixed_bytes()) / 2
            && self.evict_cold(None)
    }

    /// Evicts one of the oldest cold keys of a shard, or of the store. Returns false if it finds none that may go.
    pub(crate) fn evict_cold(&mut self, shard: Option<Shard>) -> bool {
        let first = shard.and_then(|it| it.slots().next()).map(|it| self.slot_index(it));
        self.evict_oldest_cold(
            first.map_or(0..self.slot_count(), |it| it..it + SLOTS_PER_SHARD),
            false,
        )
    }

    fn evict_oldest_cold(&mut self, slots: Range<usize>, must_be_over_share: bool) -> bool {
        if !self.has_evictable_cold() {
            return false;
        }
        let mut rng = self.entries.rng().fork();
        let counts = self.cold_counts(0..self.slot_count());
        let draws = std::iter::from_fn(|| {
            let start = rng.usize(slots.clone());
            let mut cycle = (start..slots.end).chain(slots.start..start);
            let slot =
                cycle.find(|&it| counts[it] > 0 && self.is_own(it) && !self.is_pinned(it))?;
            Some(
                self.draw_cold(slot, &mut rng)
                    .filter(|(found, _)| !must_be_over_share || self.is_over_share(*found)),
            )
        });
        let samples = draws.take(COLD_DRAWS_MAX).flatten().take(COLD_SAMPLES);
        let oldest =
            samples.min_by_key(|(_, offset)| (self.cold.extents.place(*offset).sequence, *offset));
        self.cold.units += 2 * COLD_SAMPLES;
        oldest.inspect(|(found, _)| self.evict(*found)).is_some()
    }

    /// An unprotected cold entry from a random place in a slot, with the offset of its value.
    fn draw_cold(&self, slot: usize, rng: &mut fastrand::Rng) -> Option<(Found, u64)> {
        let (table, field) = (&self.slots()[slot], rng.u32(..FIELD_COUNT));
        let mut pieces = [false, true]
            .into_iter()
            .filter_map(|hardened| table.at(Position { hardened, field, bucket: 0 }));
        let piece = pieces.find(|piece| !table.segment(*piece).table.is_empty())?;
        let table = &table.segment(piece).table;
        let start = rng.usize(..table.num_buckets());
        (start..table.num_buckets()).chain(0..start).find_map(|bucket| {
            let entry = Entry::of(self.entries.slab(), table.get_bucket(bucket)?);
            let value = entry.cold().filter(|_| !self.is_protected(entry))?;
            Some((Found::new(slot, piece, bucket), value.offset))
        })
    }
}
