//! This module moves the eviction hands at the common pace. In a cluster each shard is a *sector* with its own hands;
//! otherwise the whole store is one sector. A fraction of a lap covers that fraction of the sector's entries, and
//! remainders are carried over.

use ringlane_base::{SLOTS_PER_SHARD, Shard, ShardSet};
use ringlane_cold as cold;
use ringlane_cold::VictimFate;
use ringlane_entries::Found;
use ringlane_entries::eviction::victims::VICTIM_CHECKS_MAX;
use ringlane_entries::eviction::{
    self, HandStep, Hands, LEVEL, Queue, Queues, USES, uses_of, weight_of,
};

use super::ledger::scale;
use super::state::{Sector, Yield};
use super::{COLD, LAP, Laps, MAIN, PROBATION, SpillState, Supply};
use crate::{Policy, Role, Store};

/// How far a hand may run ahead of the pace.
pub(super) const LEAD_MAX: u64 = LAP / 8;

/// A lap is expected to free at least this part of what it can.
const YIELD_PART_MIN: u64 = 8;

/// The units of a budget that an eviction counts for. Passing an entry counts for one.
const EVICTION_UNITS: usize = 5;

/// How pressing the need for memory is.
#[derive(Clone, Copy)]
pub(super) struct Urgency {
    pub do_writes_wait: bool,
    /// The bytes that are removed rather than left waiting for a disk that lags.
    pub overdue_bytes: usize,
}

/// How a policy finds its victims.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Method {
    /// Each hand looks at the entries of its queue.
    Queues,
    /// One hand lowers this counter, of all entries or of those with an expiry.
    Counter { mask: u8, is_volatile: bool },
    /// A part of a lap evicts that part of the keys, by chance.
    Random,
    /// Like `Random`, for the keys with an expiry, which are drawn from the timer wheel.
    Wheel,
}

impl Store {
    fn method(&self) -> Option<Method> {
        // Import mode removes no key, but values may move to the cold file.
        if self.is_passive()
            || self.is_loading()
            || (self.import_mode() && !self.cold.has_spillable())
        {
            return None;
        }
        let counter = |mask, is_volatile| Method::Counter { mask, is_volatile };
        Some(match self.limits().policy {
            Policy::NoEviction if !self.cold.has_spillable() => return None,
            Policy::Adaptive | Policy::NoEviction => Method::Queues,
            Policy::AllkeysLru => counter(USES, false),
            Policy::AllkeysLfu | Policy::AllkeysFifo => counter(LEVEL, false),
            Policy::AllkeysRandom => Method::Random,
            Policy::VolatileLru if self.are_expiries_frequent() => counter(USES, true),
            Policy::VolatileLfu | Policy::VolatileFifo if self.are_expiries_frequent() => {
                counter(LEVEL, true)
            }
            Policy::VolatileLru
            | Policy::VolatileLfu
            | Policy::VolatileFifo
            | Policy::VolatileRandom
            | Policy::VolatileTtl => Method::Wheel,
        })
    }

    /// The queues of the store's own keys in these shards, or in all, and how many of the keys expire.
    pub(super) fn own_keys_in(&self, shards: Option<&ShardSet>) -> (Queues, usize) {
        if self.is_passive() {
            return Default::default();
        }
        // In a cluster with as many nodes as copies, each holder has all shards of its partner.
        let Some(shards) = shards.filter(|it| !self.entries.owns_only(it)) else {
            return (self.eviction().queues(), self.volatile_entries());
        };
        let (mut all, mut expiring) = (Queues::default(), 0);
        for (queues, count) in shards.iter().filter_map(|shard| self.own_account(shard)) {
            all.add(queues);
            expiring += count;
        }
        (all, expiring)
    }

    /// The bytes of the cold values of the store's own keys in these shards, or in all.
    pub(super) fn own_cold_bytes(&self, shards: Option<&ShardSet>) -> usize {
        if !self.cold.has_values() || self.is_passive() {
            return 0;
        }
        let Some(first) = self.first_shard() else { return self.cold.usage().live_bytes as usize };
        let own = shards.unwrap_or(&ShardSet::ALL).iter().filter(|it| self.role(*it) == Role::Own);
        own.map(|shard| self.spills.cold_bytes(shard.index() - first.index())).sum()
    }

    /// The bytes of the keys of which this store is the primary, in memory and in the cold file.
    pub fn primary_bytes(&self) -> u64 {
        (self.own_keys_in(None).0.bytes() + self.own_cold_bytes(None)) as u64
    }

    /// The part of `primary_bytes` that the policy may not evict. It is an estimate under a volatile policy.
    pub fn unevictable_bytes(&self) -> u64 {
        let supply = self.supply_of(None, Laps::default());
        supply.key_bytes.saturating_sub(supply.evictable_bytes + supply.lap_bytes_max[COLD])
    }

    /// What eviction can free in these shards, or in all.
    pub(super) fn supply_of(&self, shards: Option<&ShardSet>, done: Laps) -> Supply {
        let ((queues, expiring), cold_bytes) =
            (self.own_keys_in(shards), self.own_cold_bytes(shards) as u64);
        let in_memory =
            self.method().map(|method| self.supply_in_memory(method, &queues, expiring));
        let mut supply = Supply {
            done,
            key_bytes: queues.bytes() as u64 + cold_bytes,
            ..in_memory.unwrap_or_default()
        };
        if !self.may_evict() {
            supply.spillable_bytes = std::mem::take(&mut supply.evictable_bytes);
        } else if cold_bytes > 0 {
            let cold = self.evictable_cold(&queues);
            let bytes = scale(cold_bytes, cold.entries as u64, queues.cold().entries as u64);
            (supply.lap_bytes[COLD], supply.lap_bytes_max[COLD]) = (bytes, bytes);
            supply.evictable_bytes += cold.bytes as u64;
        }
        supply
    }

    fn evictable_cold(&self, queues: &Queues) -> Queue {
        if self.limits().policy.is_volatile() { queues.cold_expiring } else { queues.cold() }
    }

    fn supply_in_memory(&self, method: Method, queues: &Queues, expiring: usize) -> Supply {
        let (bytes, yields) = (queues.evictable().bytes as u64, self.sectors.yields);
        let expected = |hand: usize, bytes_max: u64| {
            let Yield { bytes, freed_bytes, .. } = yields[hand];
            scale(bytes_max, freed_bytes, bytes).max(bytes_max.div_ceil(YIELD_PART_MIN))
        };
        if method == Method::Queues {
            let (probation, main) = (queues.probation.bytes as u64, queues.main.bytes as u64);
            return Supply {
                lap_bytes: [expected(PROBATION, probation), expected(MAIN, main), 0],
                lap_bytes_max: [probation, main, 0],
                evictable_bytes: bytes,
                probation_bytes: probation,
                probation_share_bytes: self.eviction().probation_share_of(bytes),
                ..Supply::default()
            };
        }
        let evictable_bytes = if self.limits().policy.is_volatile() {
            // One large key without an expiry distorts the mean of all keys.
            let Yield { entries, bytes: seen, .. } = yields[PROBATION];
            let by_all = scale(bytes, expiring as u64, queues.evictable().entries as u64);
            if entries == 0 { by_all } else { scale(seen, expiring as u64, entries).min(bytes) }
        } else {
            bytes
        };
        let [lap_bytes, lap_bytes_max] =
            [expected(PROBATION, evictable_bytes), evictable_bytes].map(|it| [it, it, 0]);
        Supply { lap_bytes, lap_bytes_max, evictable_bytes, ..Supply::default() }
    }

    /// The sectors of the store's own keys in these shards, or of all.
    pub(super) fn sectors_of(&self, shards: Option<&ShardSet>) -> Vec<usize> {
        let Some(first) = self.first_shard() else { return vec![0] };
        let all = Shard::all().skip(first.index()).take(self.sector_count());
        let own =
            all.filter(|it| shards.is_none_or(|set| set.has(*it)) && self.role(*it) == Role::Own);
        own.map(|shard| shard.index() - first.index()).collect()
    }

    pub(super) fn sector_count(&self) -> usize {
        if self.first_shard().is_some() { self.slot_count() / SLOTS_PER_SHARD } else { 1 }
    }

    fn shard_of_sector(&self, sector: usize) -> Option<Shard> {
        self.first_shard().map(|_| Shard::of(self.slot_at(sector * SLOTS_PER_SHARD)))
    }

    fn sector(&mut self, sector: usize) -> &mut Sector {
        let count = self.sector_count();
        if self.sectors.all.len() != count {
            self.sectors.pending.clear();
            self.sectors.all = (0..count).map(|_| None).collect();
        }
        self.sectors.all[sector].get_or_insert_with(|| {
            // Each starts at another fraction, or all shards with one entry would pass it at the same time.
            let (probation, main) = (self.entries.rng().u64(..LAP), self.entries.rng().u64(..LAP));
            Box::new(Sector {
                hands: Hands::new(SLOTS_PER_SHARD),
                due: [probation, main, main],
                lead: Laps::default(),
                removes: false,
            })
        })
    }

    /// Has the hands of a sector move on at the common pace, less what they are ahead.
    pub(super) fn keep_pace(&mut self, sector: usize, laps: Laps) {
        let has_two = self.method() == Some(Method::Queues);
        let laps = if has_two { laps } else { [laps[PROBATION] + laps[MAIN], 0, laps[COLD]] };
        for (hand, laps) in laps.into_iter().enumerate().filter(|(_, laps)| *laps > 0) {
            let lead = &mut self.sector(sector).lead[hand];
            let ahead = laps.min(*lead);
            *lead -= ahead;
            self.advance(sector, hand, laps - ahead);
        }
    }

    /// Has the victims of a sector removed instead of spilled, until its hands have passed what is due.
    pub(super) fn remove_victims_of(&mut self, sector: usize) {
        self.sector(sector).removes = true;
    }

    /// Has a hand of a sector move ahead of the pace, for a holder in this state. False if it is as far ahead as it may be.
    /// With `is_lead`, the hand moves that much less for later demands.
    pub(super) fn run_ahead(
        &mut self,
        sector: usize,
        laps: u64,
        spilling: SpillState,
        is_lead: bool,
    ) -> bool {
        let Some(method) = self.method() else { return false };
        let hand = if spilling == SpillState::Full {
            COLD
        } else if method == Method::Queues && !self.eviction().probation_is_over() {
            MAIN
        } else {
            PROBATION
        };
        self.sector(sector).removes |= matches!(spilling, SpillState::Lags | SpillState::Fails);
        if !is_lead {
            self.advance(sector, hand, laps);
            return true;
        }
        let lead = &mut self.sector(sector).lead[hand];
        let laps = laps.min(LEAD_MAX - *lead);
        *lead += laps;
        self.advance(sector, hand, laps);
        laps > 0
    }

    fn advance(&mut self, sector: usize, hand: usize, laps: u64) {
        let (Some(method), shard) = (self.method(), self.shard_of_sector(sector)) else { return };
        let (queues, expiring) = match shard {
            Some(shard) => self.own_account(shard).unwrap_or_default(),
            None => self.own_keys_in(None),
        };
        let entries = if hand == COLD {
            self.evictable_cold(&queues).entries
        } else if method == Method::Wheel {
            expiring
        } else {
            queues.resident_entries()
        };
        let due = &mut self.sector(sector).due[hand];
        let was_due = *due >= LAP;
        *due += laps * entries as u64;
        if *due >= LAP && !was_due {
            self.sectors.pending.push((sector, hand));
        }
        self.sectors.asked.extend(shard);
    }

    /// Whether the hand that is next has to wait until the disk takes values again.
    #[inline]
    pub(super) fn do_hands_wait(&self) -> bool {
        let spills = |&(sector, hand): &(usize, usize)| hand != COLD && !self.removes_from(sector);
        self.cold.is_lagging()
            && self.sectors.pending.last().is_some_and(spills)
            && self.cold.has_spillable()
    }

    fn removes_from(&self, sector: usize) -> bool {
        self.sectors.all[sector].as_ref().is_some_and(|it| it.removes) && self.may_evict()
    }

    /// Passes entries that are due. Returns the units used.
    pub(super) fn move_hands(&mut self, budget: usize, urgency: Urgency) -> usize {
        let (mut used, enough) = (0, self.eviction().bytes().saturating_sub(urgency.overdue_bytes));
        self.cold.take_spill_units();
        while used < budget
            && let Some(&(sector, hand)) = self.sectors.pending.last()
        {
            let overdue_bytes = self.eviction().bytes().saturating_sub(enough);
            if overdue_bytes == 0 && self.do_hands_wait() {
                break;
            }
            let passed = if hand == COLD {
                cold::evict_cold(self, self.shard_of_sector(sector)).then_some(EVICTION_UNITS)
            } else {
                self.method().and_then(|method| {
                    self.pass(sector, hand, method, Urgency { overdue_bytes, ..urgency })
                })
            };
            used += passed.unwrap_or(1) + self.cold.take_spill_units();
            let due = &mut self.sector(sector).due[hand];
            *due = if passed.is_some() { *due - LAP } else { *due % LAP };
            if *due < LAP {
                self.sectors.pending.pop();
                self.prefetch_pending_hands();
            }
        }
        if !self.sectors.is_due() {
            self.sectors.asked = ShardSet::default();
            if self.cold.is_on() {
                self.sectors.all.iter_mut().flatten().for_each(|sector| sector.removes = false);
            }
        }
        used
    }

    /// A hand of a shard often passes only a few entries at a time, too few to prefetch for itself. So this prefetches for the
    /// hands that follow the next one, a step further for each nearer one.
    fn prefetch_pending_hands(&self) {
        for (&(sector, hand), step) in
            self.sectors.pending.iter().rev().skip(1).zip(HandStep::LAST_TO_FIRST)
        {
            if let Some(Sector { hands, .. }) = self.sectors.all[sector].as_deref() {
                let hand = if hand == MAIN { &hands.main } else { &hands.probation };
                self.entries.prefetch_in_shard(sector * SLOTS_PER_SHARD, hand, step);
            }
        }
    }

    /// Moves a hand over one entry, and returns the units used. None: it has none to pass.
    fn pass(
        &mut self,
        sector: usize,
        hand: usize,
        method: Method,
        urgency: Urgency,
    ) -> Option<usize> {
        let found = match method {
            Method::Wheel => self.volatile_victim(self.limits().policy)?,
            Method::Random => self.next_of_sector(sector, MAIN, true)?,
            Method::Queues | Method::Counter { .. } => self.next_of_sector(sector, hand, false)?,
        };
        let is_spared = method != Method::Wheel && self.entries.is_spared(found);
        let entry = self.entry(found);
        let (header, weight) = (entry.header(), weight_of(entry) as u64);
        let clock = header.clock();
        let spared = match method {
            _ if self.is_dead(entry) => None,
            _ if is_spared => {
                if !entry.is_kept() {
                    self.sectors.yields[hand].note(weight, false);
                }
                return Some(1);
            }
            Method::Queues
                if (clock & eviction::MAIN != 0) != (hand == MAIN)
                    && !self.is_over_share(found) =>
            {
                return Some(1);
            }
            Method::Queues => {
                self.entries.after_pass(clock, weight as usize).map(|next| (next, uses_of(clock)))
            }
            Method::Counter { is_volatile: true, .. } if !header.has_expiry() => return Some(1),
            Method::Counter { mask, .. } => (clock & mask > 0).then(|| (clock - 1, clock & mask)),
            Method::Random | Method::Wheel => None,
        };
        let spared =
            spared.filter(|(_, level)| !self.is_last_resort(*level, urgency.do_writes_wait));
        let goes = spared.is_none() && !self.is_pinned(found.slot());
        self.sectors.yields[hand].note(weight, goes);
        if goes {
            self.sectors.spared = (0, LEVEL);
            if self.removes_from(sector) {
                self.entries.stats_mut().cold.evicted_unspilled +=
                    u64::from(self.cold.is_spillable(self.entry(found)));
                self.evict(found);
            } else if self.free_victim(found, urgency.overdue_bytes > 0) != VictimFate::Freed {
                return Some(1);
            }
            return Some(EVICTION_UNITS);
        }
        match spared {
            Some((next, _)) => self.entries.set_clock(found, next),
            // Drawing it has taken it out of the wheel.
            None if method == Method::Wheel && !self.cold.is_on() => {
                self.entries.schedule_found(found);
            }
            None => {}
        }
        Some(1)
    }

    /// Whether an entry goes although it was used: writes wait, the hand has long found nothing else, and none of the
    /// entries since then was used less. A store with few keys does not wait long for a lap.
    fn is_last_resort(&mut self, level: u8, is_urgent: bool) -> bool {
        let (count, least) = &mut self.sectors.spared;
        (*count, *least) = (*count + 1, level.min(*least));
        is_urgent
            && *count > VICTIM_CHECKS_MAX
            && level <= *least
            && self.eviction().entries() > 8 * VICTIM_CHECKS_MAX
    }

    /// The next entry of a hand, after a jump to a random place if `jumps`.
    fn next_of_sector(&mut self, sector: usize, hand: usize, jumps: bool) -> Option<Found> {
        if self.first_shard().is_none() {
            return if jumps {
                self.entries.random_entry()
            } else {
                self.entries.step(hand == MAIN)
            };
        }
        let hands = &mut self.sectors.all[sector].as_mut().expect("a hand of it is due").hands;
        let hand = if hand == MAIN { &mut hands.main } else { &mut hands.probation };
        self.entries.step_in_shard(sector * SLOTS_PER_SHARD, hand, jumps)
    }

    /// The hands that pass the entries of a slot.
    pub(crate) fn hands_of(&self, slot: usize) -> &Hands {
        let sector =
            self.sectors.all.get(slot / SLOTS_PER_SHARD).filter(|_| self.sectors.all.len() > 1);
        sector.and_then(Option::as_deref).map_or(self.entries.hands(), |sector| &sector.hands)
    }
}
