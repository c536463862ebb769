//! This module chooses the entries to evict and makes room for a write.

use ringlane_base::{Clock, Due, Shard};
use ringlane_values::memory::prefetch;

use crate::cold::status::{Relief, Spill};
use crate::eviction::ghosts::Origin;
use crate::eviction::{Entries, Eviction, LEVEL, MAIN, Queues, USES, queue_bits, weight_of};
use crate::expiry::soonest;
use crate::expiry::wheel::Item;
use crate::memory::classes::PAGE_BYTES;
use crate::memory::slab::RELEASE_UNITS;
use crate::store::Store;
use crate::table::entry::{self, Entry};
use crate::table::found::{Found, handle_at};
use crate::{Key, OutOfMemory, Policy, Removal};

/// Entries that one choice looks at before it takes the least used of them.
pub(crate) const LOOKS_MAX: usize = 512;

/// Entries that a sampling policy compares.
const SAMPLES: usize = 16;

/// Where fewer than one key in this many has an expiry, volatile policies find theirs in the wheel.
const VOLATILE_SHARE: usize = 8;

/// A write may exceed the limit by this fraction until upkeep has evicted enough, so that no single write pays for a
/// whole large value.
pub(crate) const DEBT_SHARE: usize = 32;

/// Beyond that debt, a write frees this many times its size while the cold file lags.
const REPAID_TIMES: usize = 2;

/// A running script or transaction may exceed the limit by this fraction before anything is evicted for it, because the
/// victim might be a key that it has just written.
const GOES_ON_SHARE: usize = 8;

/// Upkeep keeps this fraction of the limit free, up to `RESERVE_BYTES_MAX`, for writes that need a new page.
pub(crate) const RESERVE_SHARE: usize = 128;
pub(crate) const RESERVE_BYTES_MAX: usize = 4 << 20;

/// Victims that a write takes before it has a page opened.
const VICTIMS_AT_ONCE: usize = 8;

/// Evicting this many bytes outside the slab pays for one unit of defragmentation, if that is enabled.
pub(crate) const DEFRAG_BYTES_UNIT: usize = 64;

/// Units of eviction and compaction that a write in debt does itself.
const DEBT_UNITS: usize = 500;

/// The number of victims in pinned slots that are skipped before eviction gives up.
const PINNED_TRIES_MAX: u32 = 256;
/// The number of kept entries that one search for a victim passes before it gives up.
const SPARED_MAX: usize = 4096;

impl Store {
    /// Bytes that count against the limit.
    #[inline]
    pub(crate) fn used_bytes(&self) -> usize {
        self.slab.resident_bytes()
            + self.slab.large_bytes()
            + self.outside_bytes
            + self.upkeep.large_bytes
            + self.fixed_bytes()
    }

    /// Whether what `make_room` makes room for fits as it is.
    #[inline]
    pub(crate) fn has_room(&self, cell: usize, outside: usize, entries: usize) -> bool {
        if let Some(max) = self.limits.entries_max
            && self.databases.entries() + entries > max
        {
            return false;
        }
        let Some(max) = self.limits.bytes_max else { return true };
        let reserve = (max / RESERVE_SHARE).min(RESERVE_BYTES_MAX);
        self.used_bytes() + self.needed(cell, outside) <= max - reserve
    }

    /// Makes room for a cell of so many bytes, a value of so many bytes outside, and `entries` more
    /// entries.
    ///
    /// # Errors
    /// `OutOfMemory` when nothing more can be evicted and it still does not fit.
    #[inline]
    pub(crate) fn make_room(
        &mut self,
        cell: usize,
        outside: usize,
        entries: usize,
    ) -> Result<(), OutOfMemory> {
        if self.has_room(cell, outside, entries) {
            return Ok(());
        }
        self.evict_for(cell, outside, entries)
    }

    /// The same for an entry of this slot, from which nothing is evicted meanwhile.
    #[cold]
    pub(crate) fn make_room_beside(
        &mut self,
        slot: usize,
        cell: usize,
        outside: usize,
    ) -> Result<(), OutOfMemory> {
        let was_pinned = self.is_pinned(slot);
        self.set_pinned(slot, true);
        let made = self.make_room(cell, outside, 0);
        self.set_pinned(slot, was_pinned);
        made
    }

    /// Makes room for a value of so many bytes that will take the place of the key's present value.
    ///
    /// # Errors
    /// As for `make_room`.
    pub fn make_room_to_replace(&mut self, key: &Key<'_>, bytes: usize) -> Result<(), OutOfMemory> {
        let freed = self.find(key).map_or(0, |found| self.weight(found));
        self.make_room(0, bytes.saturating_sub(freed), 0)
    }

    #[cold]
    fn evict_for(
        &mut self,
        cell: usize,
        outside: usize,
        entries: usize,
    ) -> Result<(), OutOfMemory> {
        if self.context.is_replaying {
            // Room was made earlier, or by the store that made the change, which also reports its evictions.
            return Ok(());
        }
        let made = self.make_place(entries).and_then(|()| match self.limits.bytes_max {
            Some(max) if !self.has_room(cell, outside, entries) => {
                self.make_bytes(cell, outside, max)
            }
            Some(_) | None => Ok(()),
        });
        if made.is_err() {
            if self.loading.overflows() {
                return Ok(());
            }
            if self.context.is_admitted {
                self.stats.forced += 1;
                return Ok(());
            }
            self.note_refused();
        }
        made
    }

    /// Counts a write that was refused.
    pub fn note_refused(&mut self) {
        self.stats.refused += 1;
    }

    /// Whether a write would be refused: the memory limit is reached and nothing can be evicted.
    /// It evicts to find out, and counts no refusal.
    pub fn is_full(&mut self) -> bool {
        let refused = self.stats.refused;
        let is_full = self.context.is_replica_full
            || (!self.has_spillable() && self.make_room(PAGE_BYTES, 0, 0).is_err());
        self.stats.refused = refused;
        is_full
    }

    /// Sets whether the current command is on a shard that has a replica without free memory. If so, the command is
    /// refused as if this store were full.
    #[inline]
    pub fn set_replica_full(&mut self, is_full: bool) {
        self.context.is_replica_full = is_full;
    }

    /// Whether the store is above its limit and nothing can be evicted, so that every command that may add memory is
    /// refused. It frees flushed data and evicts to find out, and costs next to nothing while eviction can make room.
    #[inline(always)]
    pub fn refuses_writes(&mut self) -> bool {
        if self.can_evict_enough() || self.context.passes_limit {
            return self.context.is_replica_full && !self.context.passes_limit;
        }
        if self.context.is_replica_full {
            return true;
        }
        let Some(max) = self.limits.bytes_max else { return false };
        self.used_bytes() > max && self.make_bytes(0, 0, max).is_err() && !self.has_spillable()
    }

    /// Whether the policy is sure to find enough victims to get below the limit.
    #[inline(always)]
    fn can_evict_enough(&self) -> bool {
        let (policy, queues) = (self.limits.policy, self.eviction.queues());
        if policy == Policy::NoEviction || policy.is_volatile() || self.import_mode {
            return false;
        }
        let fits_without = |victims: Queues, max| {
            self.used_bytes().saturating_sub(victims.evictable().bytes + victims.cold().bytes)
                <= max
        };
        // The keys of replicas count too, since their primaries evict them, but adding them up takes time.
        queues.kept.entries + queues.kept_expiring.entries == 0
            || self.limits.bytes_max.is_none_or(|max| {
                fits_without(queues, max) || fits_without(self.queues_of_all_roles(), max)
            })
    }

    /// What the write would add to what is resident.
    #[inline]
    fn needed(&self, cell: usize, outside: usize) -> usize {
        outside + if self.slab.has_cell(cell) { 0 } else { cell.max(PAGE_BYTES) }
    }

    /// Whether flushed, deleted or invalidated data still takes memory.
    pub(crate) fn has_flushed(&self) -> bool {
        self.upkeep.has_deferred_free()
            || self.upkeep.has_large()
            || self.databases.dead() > 0
            || self.caching.is_sweeping()
    }

    fn make_place(&mut self, entries: usize) -> Result<(), OutOfMemory> {
        while let Some(max) = self.limits.entries_max
            && self.databases.entries() + entries > max
        {
            if !self.evict_one() && !self.evict_cold(None) {
                return Err(OutOfMemory);
            }
        }
        Ok(())
    }

    /// Whether so many bytes would not fit even if all keys were evicted.
    pub fn can_never_hold(&self, bytes: usize) -> bool {
        self.limits.bytes_max.is_some_and(|max| bytes > self.alone_max(max))
    }

    #[cold]
    fn make_bytes(&mut self, cell: usize, outside: usize, max: usize) -> Result<(), OutOfMemory> {
        if self.loading.overflows() && !self.has_spillable() {
            return Ok(());
        }
        let alone_max = self.alone_max(max);
        if outside + cell > alone_max && !self.context.passes_limit {
            return Err(OutOfMemory);
        }
        if self.context.passes_limit
            && self.used_bytes() + self.needed(cell, outside) <= max + max / GOES_ON_SHARE
        {
            return Ok(());
        }
        let over_before = self.used_bytes().saturating_sub(max);
        let repaid = self.occupied_bytes().saturating_sub(REPAID_TIMES * (cell + outside));
        self.take_spill_units();
        let mut units = if outside == 0 && !self.has_flushed() { self.free_cell(cell) } else { 0 };
        let debt_max = max / DEBT_SHARE;
        let mut has_swept = false;
        loop {
            let over = (self.used_bytes() + self.needed(cell, outside)).saturating_sub(max);
            if over == 0 || (over <= debt_max && units >= DEBT_UNITS) {
                return Ok(());
            }
            let released = self.slab.release(0, over.div_ceil(PAGE_BYTES));
            if released > 0 {
                units += released * RELEASE_UNITS;
                continue;
            }
            if self.has_flushed() {
                // Before eviction: what was flushed or deleted is no loss.
                units += self.drain(DEBT_UNITS / 4).max(1);
                continue;
            }
            if self.free_space_is_due(true) {
                let moved = self.compact(DEBT_UNITS / 4);
                if moved > 0 {
                    units += moved;
                    continue;
                }
            }
            // A write leaves the rest to a lagging disk if it can go into debt, or has reduced an older excess.
            let is_urgent =
                over > debt_max && (over > over_before || self.occupied_bytes() > repaid);
            match self.relieve_one(is_urgent) {
                Relief::Freed => {
                    units += 2 + self.take_spill_units();
                    continue;
                }
                Relief::Waits if !is_urgent => return Ok(()),
                Relief::Waits | Relief::Stays => {}
            }
            if !std::mem::replace(&mut has_swept, true) && self.begin_sweep() {
                continue;
            }
            let moved = self.compact(DEBT_UNITS);
            units += moved;
            if moved == 0 {
                if self.sharing.is_some_and(|sharing| over <= sharing.overdraft) {
                    return Ok(());
                }
                if self.whole_max.is_some() && self.databases.entries() == 0 {
                    // Nothing is left but this write, which fits the whole.
                    return Ok(());
                }
                if self.context.passes_limit {
                    self.stats.forced += 1;
                    return Ok(());
                }
                return Err(OutOfMemory);
            }
        }
    }

    /// Takes a few victims, because as a rule one of them leaves a cell of the right class. Returns the units that spills used.
    #[inline]
    fn free_cell(&mut self, cell: usize) -> usize {
        let mut units = 0;
        for _ in 0..VICTIMS_AT_ONCE {
            if self.slab.has_cell(cell)
                || units >= DEBT_UNITS
                || self.relieve_one(false) != Relief::Freed
            {
                break;
            }
            units += self.take_spill_units();
        }
        units
    }

    /// The largest write that is accepted. Under a policy that evicts, this is not bounded by the store's own share,
    /// which may be small for a moment; the excess is evicted afterwards.
    fn alone_max(&self, max: usize) -> usize {
        let whole = self.whole_max.map_or(max, |whole| whole.max(max));
        whole.saturating_sub(self.fixed_bytes())
    }

    /// Spills or evicts the policy's next victim. `is_urgent` means that a write cannot wait for the disk.
    pub(crate) fn relieve_one(&mut self, is_urgent: bool) -> Relief {
        if !self.cold.is_on() {
            return if self.evict_one() { Relief::Freed } else { Relief::Stays };
        }
        if self.is_passive() || self.loading.is_on() {
            return Relief::Stays;
        }
        if self.import_mode {
            return match self.spill_any() {
                Some(Spill::Done) | None => Relief::Freed,
                Some(Spill::Lagging) => Relief::Waits,
                Some(Spill::Unfit | Spill::NoRoom) => Relief::Stays,
            };
        }
        let policy = match self.limits.policy {
            Policy::NoEviction if self.has_spillable() => Policy::Adaptive,
            policy => policy,
        };
        // A search that is bound to end in waiting would only age the entries that it passes.
        if !is_urgent && self.is_cold_lagging() && self.has_spillable() {
            self.refuse_spill();
            return Relief::Waits;
        }
        if let Some(victim) = self.unpinned_victim(policy) {
            self.forget_spill_credit();
            return self.relieve(victim, is_urgent);
        }
        // Victims in pinned slots will soon free far more than cold keys do.
        let victims = if policy.is_volatile() {
            self.volatile_entries()
        } else {
            self.eviction.queues().evictable().entries
        };
        if (victims == 0 || is_urgent) && self.evict_cold(None) {
            Relief::Freed
        } else {
            Relief::Stays
        }
    }

    /// Evicts the policy's next victim. Returns false if there is none.
    pub(crate) fn evict_one(&mut self) -> bool {
        if self.is_passive() || self.holds_keys() {
            return false;
        }
        self.unpinned_victim(self.limits.policy).map(|found| self.evict(found)).is_some()
    }

    pub(crate) fn unpinned_victim(&mut self, policy: Policy) -> Option<Found> {
        for _ in 0..PINNED_TRIES_MAX {
            let found = self.victim(policy)?;
            if !self.is_pinned(found.slot()) {
                return Some(found);
            }
        }
        None
    }

    pub(crate) fn evict(&mut self, found: Found) {
        let header = self.entry(found).header();
        if header.is_cold() {
            self.stats.cold.evicted_for_space += u64::from(!self.is_dead(self.entry(found)));
        } else if self.limits.policy == Policy::Adaptive {
            let origin = if header.clock() & MAIN == 0 { Origin::Probation } else { Origin::Main };
            let hash = self.hashing.of_entry(self.entry(found));
            self.eviction.ghosts.fit(self.eviction.queues().resident_entries());
            self.eviction.ghosts.put(hash, origin);
        }
        let cause = self.why_gone(found).unwrap_or(Removal::Evicted);
        let outside = self.entry(found).charged();
        self.take_found(found, cause);
        self.tidy(found.slot(), found.piece());
        // Eviction creates fragmentation, so defragmentation keeps pace with it.
        self.defrag_slice(outside / DEFRAG_BYTES_UNIT);
    }

    fn victim(&mut self, policy: Policy) -> Option<Found> {
        if policy == Policy::NoEviction || self.eviction.queues().evictable().entries == 0 {
            return None;
        }
        if policy.is_volatile() {
            return self.volatile_victim(policy);
        }
        match policy {
            Policy::Adaptive => self.adaptive_victim(),
            Policy::AllkeysRandom => self.candidate(Self::random_entry),
            Policy::AllkeysLru => self.aged_victim(USES, false),
            Policy::AllkeysLfu | Policy::AllkeysFifo => self.aged_victim(LEVEL, false),
            Policy::VolatileLru
            | Policy::VolatileLfu
            | Policy::VolatileRandom
            | Policy::VolatileFifo
            | Policy::VolatileTtl
            | Policy::NoEviction => unreachable!("handled above"),
        }
    }

    /// The next entry of a hand that is not cold; None if there is none.
    pub(crate) fn step(&mut self, main: bool) -> Option<Found> {
        let hand = if main { &mut self.hands.main } else { &mut self.hands.probation };
        let (slots, occupied, slab) = (&self.slots, &self.occupied, &self.slab);
        hand.next(Entries {
            slots,
            occupied,
            cold: self.cold.slot_counts(0..slots.len()),
            slab,
            now: self.now.steady,
        })
    }

    pub(crate) fn set_clock(&mut self, found: Found, clock: u8) {
        let entry = self.entry(found);
        let (header, weight) = (entry.header(), weight_of(entry));
        let before = queue_bits(entry);
        let handle = handle_at(&mut self.slots, found);
        entry::set_header(&self.slab, handle, header.with_clock(clock));
        // Kept and cold entries are in neither queue.
        if before == header.clock() && (before ^ clock) & MAIN != 0 {
            self.weight_changed(found.slot(), (before, weight), (clock, weight));
        }
    }

    /// Entries that were flushed, have expired or were invalidated are removed before any other. In import mode, an expired key
    /// may still get a new expiry.
    pub(crate) fn is_dead(&self, entry: Entry<'_>) -> bool {
        self.databases.logical(entry.header().physical()).is_none()
            || (self.is_gone(entry) && !(self.import_mode && entry.is_due(self.now)))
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
    pub(crate) fn volatile_entries(&self) -> usize {
        let queues = self.eviction.queues();
        self.databases.expiring_entries()
            - queues.kept_expiring.entries
            - queues.cold_expiring.entries
    }

    fn adaptive_victim(&mut self) -> Option<Found> {
        let mut looks = 0;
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
            looks += 1;
            if looks > LOOKS_MAX {
                return Some(found);
            }
            match Eviction::met(clock) {
                Some(next) => self.set_clock(found, next),
                None => return Some(found),
            }
        }
    }

    /// Lowers the counter of every entry the hand meets until one is at zero.
    fn aged_victim(&mut self, counter: u8, volatile: bool) -> Option<Found> {
        let mut least: Option<(u8, Found)> = None;
        for _ in 0..LOOKS_MAX {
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

    /// The entry after the last random one, which may be cold.
    pub(crate) fn next_entry(&mut self) -> Option<Found> {
        let (slots, occupied, slab) = (&self.slots, &self.occupied, &self.slab);
        self.hands.main.next(Entries { slots, occupied, cold: &[], slab, now: self.now.steady })
    }

    /// A random entry that is not cold.
    pub(crate) fn random_entry(&mut self) -> Option<Found> {
        self.jump_at_random().then(|| self.step(true))?
    }

    pub(crate) fn random_entry_or_cold(&mut self) -> Option<Found> {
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

    /// Whether so many keys have an expiry that a hand finds them faster than the wheel.
    pub(crate) fn are_expiries_frequent(&self) -> bool {
        self.volatile_entries() * VOLATILE_SHARE >= self.eviction.queues().resident_entries()
    }

    pub(crate) fn volatile_victim(&mut self, policy: Policy) -> Option<Found> {
        if self.volatile_entries() == 0 {
            return None;
        }
        if self.are_expiries_frequent() {
            let found = match policy {
                Policy::VolatileLru => self.aged_victim(USES, true),
                Policy::VolatileLfu | Policy::VolatileFifo => self.aged_victim(LEVEL, true),
                _ => None,
            };
            if found.is_some() {
                return found;
            }
        }
        // The wheel names cold keys too, which may be nearly all.
        if self.cold.is_on()
            && let Some(found) = self.spillable_victim()
        {
            return Some(found);
        }
        if let Some(found) = self.sampled_victim(policy) {
            return Some(found);
        }
        // The wheel is being rebuilt, or has named only kept keys.
        let mut kept = 0;
        while kept < SPARED_MAX {
            let found = self.step(false)?;
            let entry = self.entry(found);
            if entry.header().has_expiry() && !entry.is_kept() {
                return Some(found);
            }
            kept += usize::from(entry.is_kept());
        }
        None
    }

    /// The best, which the caller evicts, of a few entries that the wheel names: for `volatile-ttl` those that are due
    /// next, else any.
    fn sampled_victim(&mut self, policy: Policy) -> Option<Found> {
        let first = policy == Policy::VolatileTtl;
        // Any will do for `volatile-random`, if it is of the right shard.
        let is_any = policy == Policy::VolatileRandom && self.first_shard().is_none();
        let samples = if is_any { 1 } else { SAMPLES };
        let mut best: Option<(u64, Found, (Due, Item))> = None;
        let mut kept = 0;
        // Stale items are dropped from the wheel on the way, so the loop ends.
        while best.is_none() && self.wheels.len() > 0 && kept < SAMPLES {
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
                let is_spared = self.dials.spares(Shard::of(item.slot))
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
                // All but the best are scheduled again. The best is evicted and leaves no stale item behind.
                self.wheels.schedule(at, item);
            }
        }
        let (_, found, (at, item)) = best?;
        if self.cold.is_on() {
            // The key stays if it is spilled, or another value is in its place.
            self.wheels.schedule(at, item);
        }
        Some(found)
    }

    /// The entry that an item of this clock's wheel names, and when it is due first by that clock.
    pub(crate) fn find_item(&self, clock: Clock, item: Item) -> Option<(Found, Due)> {
        let slot = self.slot_index(item.slot);
        if !self.shards.is_own(slot) {
            return None;
        }
        let table = &self.slots[slot];
        for (index, piece) in table.pieces_of_cut(item.cut).into_iter().enumerate() {
            let Some(piece) = piece else { continue };
            let matches = |handle: &crate::memory::slab::Handle| {
                let entry = Entry::of(&self.slab, handle);
                let hash = if index == 0 {
                    self.hashing.of_entry(entry)
                } else {
                    self.hashing.hardened_of_entry(entry)
                };
                crate::expiry::wheel::cut(hash) == item.cut && soonest(entry).on(clock).is_some()
            };
            if let Some(bucket) = table.segment(piece).table.find_bucket_index(item.cut, matches) {
                let found = Found::new(slot, piece, bucket);
                return Some((found, soonest(self.entry(found)).on(clock)?));
            }
        }
        None
    }

    /// Begins to load what an item will be looked up in.
    pub(crate) fn prefetch_item(&self, item: Item) {
        let table = &self.slots[self.slot_index(item.slot)];
        if let [Some(piece), _] = table.pieces_of_cut(item.cut)
            && let Some(handle) = table.segment(piece).table.find(item.cut, |_| true)
        {
            prefetch(self.slab.pointer(handle).as_ptr());
        }
    }
}
