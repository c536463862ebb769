//! This module holds the methods of `Store` that change its role for a shard and keep the counts of its entries.

use ringlane_base::{Database, Due, SLOTS_PER_SHARD, Shard};
use ringlane_values::memory::prefetch;

use super::{Counted, Role, ShardAccount, ShardCounts};
use crate::Store;
use crate::databases::Counts;
use crate::eviction::Queues;
use crate::table::segment::TableMemory;
use crate::table::slot_table::SlotTable;

impl Store {
    /// Counts an entry that was added to this slot. Returns whether the store is its primary.
    #[inline]
    pub(crate) fn count_in(&mut self, slot: usize, entry: Counted) -> bool {
        let Counted { physical, clock, expiry, fielded, is_outbox, weight, charged } = entry;
        self.outside_bytes += charged;
        if let Some((account, role)) = self.shards.account(slot) {
            account.counts.keys += 1;
            account.counts.outboxes += usize::from(is_outbox);
            account.counts.fields_changed((false, fielded));
            account.counts.expiry_came(expiry);
            account.queues.came(clock, weight);
            if role != Role::Own {
                return false;
            }
        }
        if is_outbox {
            *self.databases.outboxes_mut(physical) += 1;
        }
        self.databases.came(physical, expiry);
        self.databases.fields_changed(physical, (false, fielded));
        self.eviction.came(clock, weight);
        true
    }

    /// The entry is about to go, or to change.
    #[inline]
    pub(crate) fn count_out(&mut self, slot: usize, entry: Counted) {
        let Counted { physical, clock, expiry, fielded, is_outbox, weight, charged } = entry;
        self.outside_bytes -= charged;
        if let Some((account, role)) = self.shards.account(slot) {
            account.counts.keys -= 1;
            account.counts.outboxes -= usize::from(is_outbox);
            account.counts.fields_changed((fielded, false));
            account.counts.expiry_went(expiry);
            account.queues.went(clock, weight);
            if role != Role::Own {
                return;
            }
        }
        self.databases.fields_changed(physical, (fielded, false));
        if is_outbox {
            *self.databases.outboxes_mut(physical) -= 1;
        }
        self.databases.went(physical, expiry);
        self.eviction.went(clock, weight);
    }

    /// An entry had this expiry, and has that now.
    #[inline]
    pub(crate) fn expiry_changed(
        &mut self,
        slot: usize,
        physical: u8,
        (before, now): (Option<Due>, Option<Due>),
    ) {
        if before.is_none() && now.is_none() {
            return;
        }
        if let Some((account, role)) = self.shards.account(slot) {
            account.counts.expiry_went(before);
            account.counts.expiry_came(now);
            if role != Role::Own {
                return;
            }
        }
        self.databases.expiry_went(physical, before);
        self.databases.expiry_came(physical, now);
    }

    /// Whether an entry had fields that expire, and whether it has now.
    #[inline]
    pub(crate) fn fields_changed(&mut self, slot: usize, physical: u8, fielded: (bool, bool)) {
        if fielded.0 == fielded.1 {
            return;
        }
        if let Some((account, role)) = self.shards.account(slot) {
            account.counts.fields_changed(fielded);
            if role != Role::Own {
                return;
            }
        }
        self.databases.fields_changed(physical, fielded);
    }

    /// An entry of such bits had this weight; now it has those bits and that weight.
    #[inline]
    pub(crate) fn weight_changed(&mut self, slot: usize, before: (u8, usize), now: (u8, usize)) {
        if let Some((account, role)) = self.shards.account(slot) {
            account.queues.went(before.0, before.1);
            account.queues.came(now.0, now.1);
            if role != Role::Own {
                return;
            }
        }
        self.eviction.went(before.0, before.1);
        self.eviction.came(now.0, now.1);
    }

    /// Gives each shard a role from now on, initially `Own`. The store must be empty and cover whole shards. Only
    /// database 0 may be used, except between `begin_whole` and `end_whole`.
    pub fn keep_shards(&mut self) {
        assert!(self.is_empty(), "the store must be empty");
        let slots = [usize::from(self.first_slot), self.slots.len()];
        assert!(slots.iter().all(|count| count.is_multiple_of(SLOTS_PER_SHARD)), "whole shards");
        self.shards.roles = vec![Role::Own; self.slots.len() / SLOTS_PER_SHARD];
        self.shards.accounts = vec![None; self.shards.roles.len()];
    }

    /// Replicates the store as a whole from now on. It keeps these shards, and starts passive.
    pub fn begin_whole(&mut self, is_kept: impl Fn(Shard) -> bool) {
        (self.shards.is_whole, self.shards.is_passive) = (true, true);
        self.note_role(None, false);
        self.spills.note_role_change();
        for shard in Shard::all() {
            self.set_role(shard, if is_kept(shard) { Role::Own } else { Role::Absent });
        }
    }

    /// Replicates the store shard by shard again, as a replica of its shards. Only database 0 keeps its keys.
    pub fn end_whole(&mut self) {
        self.replaying(|store| {
            (1..store.databases()).for_each(|it| store.flush(Some(Database(it))));
        });
        // The accounts of the shards do not distinguish databases.
        while self.databases.dead() > 0 {
            self.drain(usize::MAX);
        }
        (self.shards.is_whole, self.shards.is_passive) = (false, false);
        for shard in Shard::all() {
            if self.role(shard) == Role::Own {
                self.set_role(shard, Role::Replica);
            }
        }
    }

    /// Demotes or promotes a store that is replicated as a whole.
    pub fn set_passive(&mut self, is_passive: bool) {
        if std::mem::replace(&mut self.shards.is_passive, is_passive) == is_passive {
            return;
        }
        self.note_role(None, !is_passive);
        self.spills.note_role_change();
        if !is_passive {
            self.wheels.clear();
            self.upkeep.schedule_all();
            self.cold.reconsider(0..self.slots.len());
        }
    }

    /// Whether the store is a replica as a whole. Its keys then change only through the primary's effects.
    #[inline]
    pub fn is_passive(&self) -> bool {
        self.shards.is_passive
    }

    /// Removes all keys of a store that is replicated as a whole. No effect is recorded.
    pub fn empty_whole(&mut self) {
        self.log.syncs().observe_emptied(None);
        Shard::all().for_each(|shard| self.clear_region_state(shard));
        self.replaying(|store| store.flush(None));
    }

    /// For a shard before the store's first, the index is beyond the last.
    fn shard_index(&self, shard: Shard) -> usize {
        shard.index().wrapping_sub(usize::from(self.first_slot) / SLOTS_PER_SHARD)
    }

    /// Where the store has no shards, all are its own.
    pub fn role(&self, shard: Shard) -> Role {
        if self.shards.roles.is_empty() {
            return Role::Own;
        }
        self.shards.roles.get(self.shard_index(shard)).copied().unwrap_or(Role::Absent)
    }

    /// Prefetches the account that a write to the shard changes.
    #[inline]
    pub(crate) fn prefetch_account(&self, shard: Shard) {
        if let Some(Some(account)) = self.shards.accounts.get(self.shard_index(shard)) {
            prefetch(std::ptr::from_ref::<ShardAccount>(account).cast());
        }
    }

    /// Whether keys may be stored in this database.
    pub fn has_database(&self, database: Database) -> bool {
        let has_all = self.shards.roles.is_empty() || self.shards.is_whole;
        database.0 < if has_all { self.databases() } else { 1 }
    }

    /// The first shard, if the store has shards.
    pub(crate) fn first_shard(&self) -> Option<Shard> {
        (!self.shards.roles.is_empty()).then(|| Shard::of(self.slot_at(0)))
    }

    /// The queues of a shard that is the store's own, and how many of its evictable keys expire.
    pub(crate) fn own_account(&self, shard: Shard) -> Option<(Queues, usize)> {
        let index = self.shard_index(shard);
        (*self.shards.roles.get(index)? == Role::Own).then(|| {
            let ShardAccount { counts, queues } = self.shards.totals(index);
            (queues, counts.expiring - queues.kept_expiring.entries - queues.cold_expiring.entries)
        })
    }

    /// The queues of the store's own keys and of its replicas together.
    pub(crate) fn queues_of_all_roles(&self) -> Queues {
        let mut all = self.eviction.queues();
        for (account, role) in self.shards.accounts.iter().zip(&self.shards.roles) {
            if let (Some(account), Role::Replica) = (account, role) {
                all.add(account.queues);
            }
        }
        all
    }

    pub fn shard_counts(&self, shard: Shard) -> ShardCounts {
        let account = self.shards.totals(self.shard_index(shard));
        let Counts { keys, expiring, .. } = account.counts;
        ShardCounts { keys, expiring, bytes: account.queues.bytes() }
    }

    /// Whether a slot of the shard is pinned, so that its values may be checked out.
    pub fn has_pinned_slot(&self, shard: Shard) -> bool {
        let first = self.shard_index(shard) * SLOTS_PER_SHARD;
        (first..first + SLOTS_PER_SHARD).any(|slot| self.is_pinned(slot))
    }

    /// Changes the store's role for a shard that has no pinned slot. The keys stay through a promotion or demotion, and
    /// are dropped if the new role is `Absent`. No effect is recorded.
    pub fn set_role(&mut self, shard: Shard, role: Role) {
        let index = self.shard_index(shard);
        let before = std::mem::replace(&mut self.shards.roles[index], role);
        let ShardAccount { counts, queues } = self.shards.totals(index);
        let owns = role == Role::Own;
        self.upkeep.stuck = false;
        if owns != (before == Role::Own) {
            self.note_role(Some(shard), owns);
            self.spills.note_role_change();
            self.databases.moved(&counts, owns);
            self.eviction.moved(&queues, owns);
            for slot in index * SLOTS_PER_SHARD..(index + 1) * SLOTS_PER_SHARD {
                let there = self.slots[slot].len() > 0;
                self.set_occupied(slot, owns && there);
                if owns && there && !self.is_passive() {
                    self.upkeep.schedule_slot(slot);
                    self.cold.reconsider(slot..slot + 1);
                }
            }
        }
        if role == Role::Absent {
            self.empty_shard(shard);
        }
    }

    /// Removes the keys of the shard, and all that it knows of other regions. No effect is recorded.
    pub fn empty_shard(&mut self, shard: Shard) {
        self.clear_region_state(shard);
        self.remove_keys_of(shard);
    }

    /// Removes every key of the shard at once; `work` frees the memory in slices. No effect is recorded.
    pub(crate) fn remove_keys_of(&mut self, shard: Shard) {
        let index = self.shard_index(shard);
        let memory = TableMemory::new(&self.slab);
        let mut taken = Vec::new();
        for slot in index * SLOTS_PER_SHARD..(index + 1) * SLOTS_PER_SHARD {
            self.set_occupied(slot, false);
            let table = &mut self.slots[slot];
            if table.len() > 0 {
                self.wide_bytes -= table.wide_bytes();
                taken.push(std::mem::replace(table, SlotTable::new(&memory)));
            }
        }
        if taken.is_empty() {
            return;
        }
        self.log.syncs().observe_emptied(Some(shard));
        self.leave_no_page();
        self.upkeep.bury(taken);
        self.spills.forget(Some(index));
        self.cold.slots_emptied(index * SLOTS_PER_SHARD..(index + 1) * SLOTS_PER_SHARD);
        let ShardAccount { counts, queues } = self.shards.totals(index);
        self.shards.accounts[index] = None;
        if self.shards.roles[index] == Role::Own {
            self.databases.moved(&counts, false);
            self.eviction.moved(&queues, false);
        }
    }

    /// Empties the shards for which the store is primary. Returns false unless it is replicated shard by shard.
    pub(crate) fn empty_own_shards(&mut self) -> bool {
        if self.shards.is_whole {
            return false;
        }
        for index in 0..self.shards.roles.len() {
            if self.shards.roles[index] == Role::Own {
                let slot = self.slot_at(index * SLOTS_PER_SHARD);
                self.remove_keys_of(Shard::of(slot));
            }
        }
        !self.shards.roles.is_empty()
    }

    fn set_occupied(&mut self, slot: usize, occupied: bool) {
        let (word, bit) = (&mut self.occupied[slot / 64], 1 << (slot % 64));
        *word = if occupied { *word | bit } else { *word & !bit };
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::{Database, Millis, Now};

    use super::*;
    use crate::tests::small_store;
    use crate::{Budget, Effect, Limits, Policy};

    const DATABASE: Database = Database(0);

    #[test]
    fn replica_keys_are_hidden_and_kept_until_promotion() {
        let mut store = small_store();
        store.keep_shards();
        let key = store.key(DATABASE, b"key");
        let shard = Shard::of(key.slot);
        store.set_role(shard, Role::Replica);
        let expiry = Some(Due::at(Millis(2_000)));
        store.apply(&Effect::Text { key: key.into(), text: b"text", expiry }).expect("it fits");
        let later = |store: &mut Store, milliseconds| {
            store.begin_turn(Now::both(Millis(milliseconds)));
            while store.work(Budget { units: 100 }).more {}
        };
        store.set_limits(Limits {
            bytes_max: Some(1),
            entries_max: None,
            policy: Policy::Adaptive,
        });
        later(&mut store, 3_000);
        assert!(store.peek(&key).is_none(), "it is due");
        assert!(store.random_key(DATABASE).is_none());
        store.scan(DATABASE, 0, 1 << 20, &mut |_, _| panic!("none is its own"));
        store.flush(None);
        assert_eq!((store.len(DATABASE), store.expires(DATABASE)), (0, 0));
        let ShardCounts { keys, expiring, bytes } = store.shard_counts(shard);
        assert!((keys, expiring) == (1, 1) && bytes > 0);
        store.set_limits(Limits::default());
        store.set_role(shard, Role::Own);
        assert_eq!((store.len(DATABASE), store.expires(DATABASE)), (1, 1));
        later(&mut store, 3_100);
        later(&mut store, 3_200);
        assert_eq!(store.shard_counts(shard), ShardCounts::default());
        assert_eq!((store.len(DATABASE), store.stats().expired), (0, 1));
    }
}
