//! This module is the path of an eviction, from top to bottom.
//!
//! 1. `make_room` compares what a write needs with the limit.
//! 2. `make_bytes` first frees what costs no key: spare pages, flushed and invalidated entries, and holes in the slab.
//! 3. `victim` has the policy choose an entry. The hands pass kept keys, and prefer classes that exceed their shares.
//! 4. `free_victim` lets the cold file spill that value or another, if there is a file.
//! 5. `evict` leaves a ghost and removes the entry (`remove.rs`).
//!
//! Only a primary evicts. Stores that share a limit mostly evict ahead of need (`pace`), and then join this path at step 4.

use ringlane_cold as cold;
use ringlane_cold::{Spill, VictimFate};
use ringlane_entries::Found;
use ringlane_entries::eviction::victims::SPARED_MAX;
use ringlane_entries::eviction::{LEVEL, Queues, USES};
use ringlane_entries::maintenance::defrag::DEFRAG_BYTES_UNIT;
use ringlane_entries::maintenance::memory::DEBT_SHARE;
use ringlane_entries::memory::classes::PAGE_BYTES;
use ringlane_entries::memory::slab::RELEASE_UNITS;

use crate::store::Store;
use crate::{Key, OutOfMemory, Policy, Removal};

/// Beyond that debt, a write frees this many times its size while the cold file lags.
const REPAID_TIMES: usize = 2;

/// A running script or transaction may exceed the limit by this fraction before anything is evicted for it, because the
/// victim might be a key that it has just written.
const RUNNING_SHARE: usize = 8;

/// Upkeep keeps this fraction of the limit free, up to `RESERVE_BYTES_MAX`, for writes that need a new page.
pub(crate) const RESERVE_SHARE: usize = 128;
pub(crate) const RESERVE_BYTES_MAX: usize = 4 << 20;

/// Victims that a write takes before it has a page opened.
const VICTIMS_AT_ONCE: usize = 8;

/// Units of eviction and compaction that a write in debt does itself.
const DEBT_UNITS: usize = 500;

/// The number of victims in pinned slots that are skipped before eviction gives up.
const PINNED_TRIES_MAX: u32 = 256;

impl Store {
    /// Whether what `make_room` makes room for fits as it is.
    #[inline]
    pub(crate) fn has_room(&self, cell: usize, outside: usize, entries: usize) -> bool {
        if let Some(max) = self.limits().entries_max
            && self.database_table().entries() + entries > max
        {
            return false;
        }
        let Some(max) = self.limits().bytes_max else { return true };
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

    /// Like `make_room`, for an entry of this slot, from which nothing is evicted meanwhile.
    #[cold]
    pub(crate) fn make_room_beside(
        &mut self,
        slot: usize,
        cell: usize,
        outside: usize,
    ) -> Result<(), OutOfMemory> {
        let was_pinned = self.is_pinned(slot);
        self.entries.set_pinned(slot, true);
        let made = self.make_room(cell, outside, 0);
        self.entries.set_pinned(slot, was_pinned);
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
        if self.context().is_replaying {
            // Room was made earlier, or by the store that made the change, which also reports its evictions.
            return Ok(());
        }
        let made = self.make_place(entries).and_then(|()| match self.limits().bytes_max {
            Some(max) if !self.has_room(cell, outside, entries) => {
                self.make_bytes(cell, outside, max)
            }
            Some(_) | None => Ok(()),
        });
        if made.is_err() {
            if self.loading.overflows() {
                return Ok(());
            }
            if self.context().is_admitted {
                self.entries.stats_mut().forced += 1;
                return Ok(());
            }
            self.entries.note_refused();
        }
        made
    }

    fn make_place(&mut self, entries: usize) -> Result<(), OutOfMemory> {
        while let Some(max) = self.limits().entries_max
            && self.database_table().entries() + entries > max
        {
            if !self.evict_one() && !cold::evict_cold(self, None) {
                return Err(OutOfMemory);
            }
        }
        Ok(())
    }

    #[cold]
    fn make_bytes(&mut self, cell: usize, outside: usize, max: usize) -> Result<(), OutOfMemory> {
        if self.loading.overflows() && !self.cold.has_spillable() {
            return Ok(());
        }
        let alone_max = self.alone_max(max);
        if outside + cell > alone_max && !self.context().passes_limit {
            return Err(OutOfMemory);
        }
        if self.context().passes_limit
            && self.used_bytes() + self.needed(cell, outside) <= max + max / RUNNING_SHARE
        {
            return Ok(());
        }
        let over_before = self.used_bytes().saturating_sub(max);
        let repaid = self.occupied_bytes().saturating_sub(REPAID_TIMES * (cell + outside));
        self.cold.take_spill_units();
        let mut units = if outside == 0 && !self.has_flushed() { self.free_cell(cell) } else { 0 };
        let debt_max = max / DEBT_SHARE;
        let mut has_swept = false;
        loop {
            let over = (self.used_bytes() + self.needed(cell, outside)).saturating_sub(max);
            if over == 0 || (over <= debt_max && units >= DEBT_UNITS) {
                return Ok(());
            }
            let released = self.slab().release(0, over.div_ceil(PAGE_BYTES));
            if released > 0 {
                units += released * RELEASE_UNITS;
                continue;
            }
            if self.has_flushed() {
                // Before eviction: what was flushed or deleted is no loss.
                units += self.drain(DEBT_UNITS / 4).max(1);
                continue;
            }
            if self.free_space_is_due(true, self.cold.has_values()) {
                let moved = self.entries.compact(DEBT_UNITS / 4);
                if moved > 0 {
                    units += moved;
                    continue;
                }
            }
            // A write leaves the rest to a lagging disk if it can go into debt, or has reduced an older excess.
            let is_urgent =
                over > debt_max && (over > over_before || self.occupied_bytes() > repaid);
            match self.free_next_victim(is_urgent) {
                VictimFate::Freed => {
                    units += 2 + self.cold.take_spill_units();
                    continue;
                }
                VictimFate::Waits if !is_urgent => return Ok(()),
                VictimFate::Waits | VictimFate::Stays => {}
            }
            if !std::mem::replace(&mut has_swept, true) && self.begin_sweep() {
                continue;
            }
            let moved = self.entries.compact(DEBT_UNITS);
            units += moved;
            if moved == 0 {
                if self.shared_limit().is_some_and(|sharing| over <= sharing.overdraft) {
                    return Ok(());
                }
                if self.whole_max().is_some() && self.database_table().entries() == 0 {
                    // Nothing is left but this write, which fits the whole.
                    return Ok(());
                }
                if self.context().passes_limit {
                    self.entries.stats_mut().forced += 1;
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
            if self.slab().has_cell(cell)
                || units >= DEBT_UNITS
                || self.free_next_victim(false) != VictimFate::Freed
            {
                break;
            }
            units += self.cold.take_spill_units();
        }
        units
    }

    /// Spills or evicts the policy's next victim. `is_urgent` means that a write cannot wait for the disk.
    pub(crate) fn free_next_victim(&mut self, is_urgent: bool) -> VictimFate {
        if !self.cold.is_on() {
            return if self.evict_one() { VictimFate::Freed } else { VictimFate::Stays };
        }
        if self.is_passive() || self.is_loading() {
            return VictimFate::Stays;
        }
        if self.import_mode() {
            return match cold::spill_any(self) {
                Some(Spill::Done) | None => VictimFate::Freed,
                Some(Spill::Lagging) => VictimFate::Waits,
                Some(Spill::Unfit | Spill::NoRoom) => VictimFate::Stays,
            };
        }
        let policy = match self.limits().policy {
            Policy::NoEviction if self.cold.has_spillable() => Policy::Adaptive,
            policy => policy,
        };
        // A search that is bound to end in waiting would only age the entries that it passes.
        if !is_urgent && self.cold.is_lagging() && self.cold.has_spillable() {
            self.cold.refuse_spill();
            return VictimFate::Waits;
        }
        if let Some(victim) = self.unpinned_victim(policy) {
            self.cold.forget_spill_credit();
            return self.free_victim(victim, is_urgent);
        }
        // Victims in pinned slots will soon free far more than cold keys do.
        let victims = if policy.is_volatile() {
            self.volatile_entries()
        } else {
            self.eviction().queues().evictable().entries
        };
        if (victims == 0 || is_urgent) && cold::evict_cold(self, None) {
            VictimFate::Freed
        } else {
            VictimFate::Stays
        }
    }

    /// Evicts the policy's next victim. Returns false if there is none.
    pub(crate) fn evict_one(&mut self) -> bool {
        if self.is_passive() || self.holds_keys() {
            return false;
        }
        self.unpinned_victim(self.limits().policy).map(|found| self.evict(found)).is_some()
    }

    pub(crate) fn unpinned_victim(&mut self, policy: Policy) -> Option<Found> {
        // A script may hold all keys, and would search them for each of its writes.
        if self.context().passes_limit && !self.has_unpinned_keys() {
            return None;
        }
        for _ in 0..PINNED_TRIES_MAX {
            let found = self.victim(policy)?;
            if !self.is_pinned(found.slot()) {
                return Some(found);
            }
        }
        None
    }

    fn victim(&mut self, policy: Policy) -> Option<Found> {
        if policy == Policy::NoEviction || self.eviction().queues().evictable().entries == 0 {
            return None;
        }
        if policy.is_volatile() {
            return self.volatile_victim(policy);
        }
        match policy {
            Policy::Adaptive => self.entries.adaptive_victim(),
            Policy::AllkeysRandom => self.entries.random_victim(),
            Policy::AllkeysLru => self.entries.aged_victim(USES, false),
            Policy::AllkeysLfu | Policy::AllkeysFifo => self.entries.aged_victim(LEVEL, false),
            Policy::VolatileLru
            | Policy::VolatileLfu
            | Policy::VolatileRandom
            | Policy::VolatileFifo
            | Policy::VolatileTtl
            | Policy::NoEviction => unreachable!("handled above"),
        }
    }

    pub(crate) fn volatile_victim(&mut self, policy: Policy) -> Option<Found> {
        if self.volatile_entries() == 0 {
            return None;
        }
        if self.are_expiries_frequent() {
            let found = match policy {
                Policy::VolatileLru => self.entries.aged_victim(USES, true),
                Policy::VolatileLfu | Policy::VolatileFifo => self.entries.aged_victim(LEVEL, true),
                _ => None,
            };
            if found.is_some() {
                return found;
            }
        }
        // The wheel names cold keys too, which may be nearly all.
        if self.cold.is_on()
            && let Some(found) = self.cold.spillable_victim(&mut self.entries)
        {
            return Some(found);
        }
        if let Some(found) = self.entries.sampled_victim(
            policy,
            |shard| self.sectors.spares(shard),
            self.cold.is_on(),
        ) {
            return Some(found);
        }
        // The wheel is being rebuilt, or has named only kept keys.
        let mut kept = 0;
        while kept < SPARED_MAX {
            let found = self.entries.step(false)?;
            let entry = self.entry(found);
            if entry.header().has_expiry() && !entry.is_kept() {
                return Some(found);
            }
            kept += usize::from(entry.is_kept());
        }
        None
    }

    /// Frees memory for a victim, whose slot is not pinned. `is_urgent` means that a write cannot wait for the disk.
    #[inline]
    pub(crate) fn free_victim(&mut self, victim: Found, is_urgent: bool) -> VictimFate {
        if self.cold.is_on() {
            return cold::spill_or_evict(self, victim, is_urgent);
        }
        self.evict(victim);
        VictimFate::Freed
    }

    pub(crate) fn evict(&mut self, found: Found) {
        self.entries.remember_victim(found);
        let cause = self.why_gone(found).unwrap_or(Removal::Evicted);
        let outside = self.entry(found).charged();
        self.take_found(found, cause);
        self.entries.shrink_if_sparse(found.slot(), found.segment_id());
        // Eviction creates fragmentation, so defragmentation keeps pace with it.
        self.entries.defrag_slice(outside / DEFRAG_BYTES_UNIT);
    }

    /// Whether a write would be refused: the memory limit is reached and nothing can be evicted.
    /// It evicts to find out, and counts no refusal.
    pub fn is_full(&mut self) -> bool {
        let refused = self.stats().refused;
        let is_full = self.context().is_replica_full
            || (!self.cold.has_spillable() && self.make_room(PAGE_BYTES, 0, 0).is_err());
        self.entries.stats_mut().refused = refused;
        is_full
    }

    /// Whether the store is above its limit and nothing can be evicted, so that every command that may add memory is
    /// refused. It frees flushed data and evicts to find out, and costs next to nothing while eviction can make room.
    #[inline(always)]
    pub fn refuses_writes(&mut self) -> bool {
        if self.can_evict_enough() || self.context().passes_limit {
            return self.context().is_replica_full && !self.context().passes_limit;
        }
        if self.context().is_replica_full {
            return true;
        }
        let Some(max) = self.limits().bytes_max else { return false };
        // A loader makes room itself. Meanwhile a cluster node passes its clients' writes on to other nodes.
        self.used_bytes() > max
            && !(self.is_loading() || self.loading.overflows())
            && self.make_bytes(0, 0, max).is_err()
            && !self.cold.has_spillable()
    }

    /// Whether the policy is sure to find enough victims to get below the limit.
    #[inline(always)]
    fn can_evict_enough(&self) -> bool {
        let (policy, queues) = (self.limits().policy, self.eviction().queues());
        if policy == Policy::NoEviction || policy.is_volatile() || self.import_mode() {
            return false;
        }
        let fits_without = |victims: Queues, max| {
            self.used_bytes().saturating_sub(victims.evictable().bytes + victims.cold().bytes)
                <= max
        };
        // The keys of replicas count too, since their primaries evict them, but adding them up takes time.
        queues.kept.entries + queues.kept_expiring.entries == 0
            || self.limits().bytes_max.is_none_or(|max| {
                fits_without(queues, max) || fits_without(self.queues_of_all_roles(), max)
            })
    }

    /// Whether so many bytes would not fit even if all keys were evicted.
    pub fn can_never_hold(&self, bytes: usize) -> bool {
        self.limits().bytes_max.is_some_and(|max| bytes > self.alone_max(max))
    }

    /// The largest write that is accepted. Under a policy that evicts, this is not bounded by the store's own share,
    /// which may be small for a moment; the excess is evicted afterwards.
    fn alone_max(&self, max: usize) -> usize {
        let whole = self.whole_max().map_or(max, |whole| whole.max(max));
        whole.saturating_sub(self.fixed_bytes())
    }

    /// Bytes that count against the limit.
    #[inline(always)]
    pub(crate) fn used_bytes(&self) -> usize {
        self.resident_bytes() + self.fixed_bytes()
    }

    /// Whether flushed, deleted or invalidated data still takes memory.
    pub(crate) fn has_flushed(&self) -> bool {
        self.has_garbage() || self.caching.is_sweeping()
    }
}
