//! This module moves the hands of each policy to its next victim.

use ringlane_base::{Due, SLOTS_PER_SHARD, Shard};

use crate::eviction::ghosts::Origin;
use crate::eviction::{Hand, HandStep, LEVEL, MAIN, Tables, USES, queue_bits, weight_of};
use crate::expiry::wheel::Item;
use crate::rule::{Rule, holds};
use crate::table::entry;
use crate::table::found::handle_at;
use crate::{Entries, Entry, Found, Key, Policy};

/// The maximum number of entries that one search for a victim checks before it settles for an entry that has been used.
pub const VICTIM_CHECKS_MAX: usize = 512;
/// The number of entries that a sampling policy compares.
const SAMPLES: usize = 16;
/// If fewer than one key in this many has an expiry, volatile policies find their victims through the timer wheels.
const VOLATILE_SHARE: usize = 8;
/// The number of entries that one search for a victim may skip because of `is_spared` before it gives up.
pub const SPARED_MAX: usize = 4096;

/// Eviction skips at most this many keys in search of one whose class is over its share, and then evicts other keys
/// too.
const PASSED_FOR_SHARE_MAX: usize = 512;

impl Entries {
    /// Whether the store may remove any live key now.
    #[inline]
    pub fn may_evict(&self) -> bool {
        self.limits.policy != Policy::NoEviction && !self.holds_keys() && !self.is_passive()
    }

    /// Whether an entry is never a victim under the present policy.
    #[inline]
    pub fn is_protected(&self, entry: Entry<'_>) -> bool {
        entry.is_kept() || (self.limits.policy.is_volatile() && !entry.header().has_expiry())
    }

    /// Whether eviction must skip this live entry, because it is never evicted, or because keys of other classes that
    /// exceed their `share` go first.
    #[inline]
    pub fn is_spared(&mut self, found: Found) -> bool {
        if self.entry(found).is_kept() && holds(Rule::NeverEvictKept) {
            return true;
        }
        if self.over_share.is_empty() {
            return false;
        }
        self.spared = if self.is_over_share(found) { 0 } else { self.spared + 1 };
        (1..=PASSED_FOR_SHARE_MAX).contains(&self.spared)
    }

    #[inline]
    pub fn is_over_share(&self, found: Found) -> bool {
        let over_share = self.over_share;
        !over_share.is_empty()
            && self.class_of(self.entry(found)).is_some_and(|class| over_share.has(class))
    }

    #[inline]
    pub fn has_class_over_share(&self) -> bool {
        !self.over_share.is_empty()
    }

    /// Advances the main or the probation hand, and returns the next entry that is not cold, if any.
    pub fn step(&mut self, main: bool) -> Option<Found> {
        let hand = if main { &mut self.hands.main } else { &mut self.hands.probation };
        let (slots, occupied, slab) = (&self.slots, &self.occupied, &self.slab);
        hand.next(Tables { slots, occupied, cold: &self.cold_counts, slab, now: self.now.steady })
    }

    pub fn set_clock(&mut self, found: Found, clock: u8) {
        let entry = self.entry(found);
        let (header, weight) = (entry.header(), weight_of(entry));
        let before = queue_bits(entry);
        let handle = handle_at(&mut self.slots, found);
        entry::set_header(&self.slab, handle, header.with_clock(clock));
        // Update the totals if the entry changes queues. Cold entries and those exempt from eviction are in neither.
        if before == header.clock() && (before ^ clock) & MAIN != 0 {
            self.weight_changed(found.slot(), (before, weight), (clock, weight));
        }
    }

    /// Gives a key the eviction bits that it had in another store.
    pub fn replay_usage(&mut self, key: &Key<'_>, bits: u8) {
        let Some(found) = self.find(key) else { return };
        // A replica has all its keys in the main queue; see `Eviction::replica_bits`.
        let queue = if self.shards.is_own(found.slot()) { 0 } else { MAIN };
        if !self.entry(found).is_kept() {
            self.set_clock(found, (bits & (MAIN | LEVEL)) | queue);
        }
    }

    /// Calls `next` until it returns an entry that may be evicted.
    #[inline]
    fn candidate(&mut self, next: impl Fn(&mut Self) -> Option<Found>) -> Option<Found> {
        for _ in 0..SPARED_MAX {
            let found = next(self)?;
            if !self.is_spared(found) || self.is_dead(self.entry(found)) {
                return Some(found);
            }
        }
        None
    }

    /// The number of keys in memory that a volatile policy may evict.
    pub fn volatile_entries(&self) -> usize {
        let queues = self.eviction.queues();
        self.databases.expiring_entries()
            - queues.kept_expiring.entries
            - queues.cold_expiring.entries
    }

    /// Returns the bits of an entry of this weight after a pass under `adaptive`, or None if it is to be evicted.
    #[inline]
    pub fn after_pass(&mut self, clock: u8, weight: usize) -> Option<u8> {
        self.eviction.aging(weight).after_pass(clock, &mut self.rng)
    }

    pub fn adaptive_victim(&mut self) -> Option<Found> {
        let mut checks = 0;
        loop {
            let main = !self.eviction.probation_is_over();
            let found = self.candidate(|store| store.step(main))?;
            let entry = self.entry(found);
            let clock = entry.header().clock();
            if self.is_dead(entry) {
                return Some(found);
            }
            if (clock & MAIN != 0) != main && !self.is_over_share(found) {
                continue;
            }
            checks += 1;
            if checks > VICTIM_CHECKS_MAX {
                return Some(found);
            }
            match self.after_pass(clock, weight_of(entry)) {
                Some(next) => self.set_clock(found, next),
                None => return Some(found),
            }
        }
    }

    /// Decrements the counter of each entry under the hand until it finds one at zero. After `VICTIM_CHECKS_MAX`
    /// entries, returns the one with the lowest counter. `counter` is the mask of the counter's bits.
    pub fn aged_victim(&mut self, counter: u8, volatile: bool) -> Option<Found> {
        let mut least: Option<(u8, Found)> = None;
        for _ in 0..VICTIM_CHECKS_MAX {
            let found = self.candidate(|store| store.step(false))?;
            let entry = self.entry(found);
            let header = entry.header();
            if self.is_dead(entry) {
                return Some(found);
            }
            if volatile && !header.has_expiry() {
                continue;
            }
            let level = header.clock() & counter;
            if level == 0 {
                return Some(found);
            }
            if least.is_none_or(|(lowest, _)| level <= lowest) {
                least = Some((level, found));
            }
            self.set_clock(found, header.clock() - 1);
        }
        least.map(|(_, found)| found)
    }

    /// Returns the entry that follows the last randomly chosen one. It may be cold.
    pub(crate) fn next_entry(&mut self) -> Option<Found> {
        let (slots, occupied, slab) = (&self.slots, &self.occupied, &self.slab);
        self.hands.main.next(Tables { slots, occupied, cold: &[], slab, now: self.now.steady })
    }

    /// A random entry that is not cold.
    #[inline]
    pub fn random_entry(&mut self) -> Option<Found> {
        self.jump_at_random().then(|| self.step(true))?
    }

    #[inline]
    pub fn random_entry_or_cold(&mut self) -> Option<Found> {
        self.jump_at_random().then(|| self.next_entry())?
    }

    /// Moves the main hand to a random bucket of a random slot. Returns false if there are no entries.
    fn jump_at_random(&mut self) -> bool {
        if self.databases.entries() == 0 {
            return false;
        }
        let slot = self.rng.usize(..self.slots.len());
        self.hands.main.jump(slot);
        self.hands.main.jump_bucket(&self.slots, &mut self.rng);
        true
    }

    /// Whether enough keys have an expiry that a hand finds them faster than the timer wheels do.
    #[inline]
    pub fn are_expiries_frequent(&self) -> bool {
        self.volatile_entries() * VOLATILE_SHARE >= self.eviction.queues().resident_entries()
    }

    /// Samples a few entries from the timer wheels, and returns the best victim, which the caller evicts. For
    /// `volatile-ttl` the sample holds the entries that expire next, and otherwise random ones. Shards for which
    /// `spares` is true are chosen last. With `may_stay`, the victim keeps its timer.
    pub fn sampled_victim(
        &mut self,
        policy: Policy,
        spares: impl Fn(Shard) -> bool,
        may_stay: bool,
    ) -> Option<Found> {
        let first = policy == Policy::VolatileTtl;
        // One sample is enough for `volatile-random`, except in a cluster, where some shards may have to be spared.
        let is_any = policy == Policy::VolatileRandom && self.first_shard().is_none();
        let samples = if is_any { 1 } else { SAMPLES };
        let mut best: Option<(u64, Found, (Due, Item))> = None;
        let mut kept = 0;
        // Items whose entries are gone are not put back into the wheel, so the loop ends.
        while best.is_none() && self.wheels.items() > 0 && kept < SAMPLES {
            let mut items = [Item::none(); SAMPLES];
            let clock = self.wheels.choose(first, self.now, &mut self.rng);
            let wheel = self.wheels.of_mut(clock);
            let count = wheel.draw(&mut items[..samples], first, &mut self.rng);
            self.stats.sampled += count as u64;
            for item in &items[..count] {
                self.prefetch_item(*item);
            }
            for item in &items[..count] {
                let Some((found, at)) = self.find_item(clock, *item) else { continue };
                if self.entry(found).is_kept() {
                    kept += 1;
                    self.wheels.schedule(at, *item);
                    continue;
                }
                let bits = self.entry(found).header().clock();
                let rank = match policy {
                    Policy::VolatileTtl => at.left_ms(self.now),
                    Policy::VolatileLru => u64::from(bits & USES),
                    Policy::VolatileLfu | Policy::VolatileFifo => u64::from(bits & LEVEL),
                    _ => 0,
                };
                let is_spared = spares(Shard::of(item.slot))
                    || self.is_spared(found)
                    || self.entry(found).header().is_cold();
                let rank = if is_spared { rank.saturating_add(u64::MAX / 2) } else { rank };
                let mine = (at, *item);
                let (at, item) = match best {
                    Some((lowest, _, _)) if rank >= lowest => mine,
                    Some((_, _, other)) => {
                        best = Some((rank, found, mine));
                        other
                    }
                    None => {
                        best = Some((rank, found, mine));
                        continue;
                    }
                };
                // Sampling removed the timers from the wheel. Put back all but that of the best victim so far.
                self.wheels.schedule(at, item);
            }
        }
        let (_, found, (at, item)) = best?;
        if may_stay {
            // The key still needs its timer if it is only spilled, or if another value is chosen instead.
            self.wheels.schedule(at, item);
        }
        Some(found)
    }

    /// Adds an entry that is about to be evicted to the table of recently evicted keys (`Ghosts`), under the adaptive
    /// policy. A cold entry is only counted in the statistics.
    #[inline]
    pub fn remember_victim(&mut self, found: Found) {
        let header = self.entry(found).header();
        if header.is_cold() {
            self.stats.cold.evicted_for_space += u64::from(!self.is_dead(self.entry(found)));
        } else if self.limits.policy == Policy::Adaptive {
            let origin = if header.clock() & MAIN == 0 { Origin::Probation } else { Origin::Main };
            let hash = self.hashing.of_entry(self.entry(found));
            self.eviction.ghosts.fit(self.eviction.queues().resident_entries());
            self.eviction.ghosts.put(hash, origin);
        }
    }

    #[inline]
    pub fn random_victim(&mut self) -> Option<Found> {
        self.candidate(Self::random_entry)
    }

    /// Prefetches for a hand within the shard that starts at slot index `first`.
    #[inline]
    pub fn prefetch_in_shard(&self, first: usize, hand: &Hand, step: HandStep) {
        hand.prefetch(&self.slots[first..first + SLOTS_PER_SHARD], &self.slab, step);
    }

    /// Advances a hand within the shard that starts at slot index `first`, and returns the next entry. If `jumps` is
    /// set, the hand first moves to a random entry.
    pub fn step_in_shard(&mut self, first: usize, hand: &mut Hand, jumps: bool) -> Option<Found> {
        let slots = &self.slots[first..first + SLOTS_PER_SHARD];
        let occupied = [self.occupied[first / 64] >> (first % 64) & ((1 << SLOTS_PER_SHARD) - 1)];

        if jumps {
            hand.jump_to_entry(slots, &mut self.rng);
        }
        let entries = Tables {
            slots,
            occupied: &occupied,
            cold: self.cold_counts(first..first + SLOTS_PER_SHARD),
            slab: &self.slab,
            now: self.now.steady,
        };
        hand.next(entries)
            .map(|found| Found::new(first + found.slot(), found.segment_id(), found.bucket()))
    }
}
