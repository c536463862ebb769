//! This module queries and changes the store's role for a shard.

use ringlane_base::{Database, SLOTS_PER_SHARD, Shard};

use crate::shards::ShardAccount;
use crate::table::segment::TableMemory;
use crate::table::slot_table::SlotTable;
use crate::{Entries, Role};

impl Entries {
    /// Gives each shard a role from now on, initially `Own`. The store must be empty and cover whole shards. Only
    /// database 0 may be used, except while the store is replicated as a whole (`set_whole`).
    pub fn keep_shards(&mut self) {
        assert!(self.is_empty(), "the store must be empty");
        let slots = [usize::from(self.first_slot), self.slots.len()];
        assert!(slots.iter().all(|count| count.is_multiple_of(SLOTS_PER_SHARD)), "whole shards");
        self.shards.roles = vec![Role::Own; self.slots.len() / SLOTS_PER_SHARD];
        self.shards.accounts = vec![None; self.shards.roles.len()];
        self.shards.own = Shard::all().filter(|it| self.role(*it) == Role::Own).collect();
    }

    /// Whether the whole store is a replica, as in the layout `single`. Its keys then change only through the primary's
    /// effects.
    #[inline]
    pub fn is_passive(&self) -> bool {
        self.shards.is_passive
    }

    /// Returns the shard's index in this store. For a shard before the store's first, the index wraps and is out of
    /// range.
    #[inline]
    pub fn shard_index(&self, shard: Shard) -> usize {
        shard.index().wrapping_sub(usize::from(self.first_slot) / SLOTS_PER_SHARD)
    }

    /// Returns the store's role for a shard, which is always `Own` outside a cluster.
    pub fn role(&self, shard: Shard) -> Role {
        if self.shards.roles.is_empty() {
            return Role::Own;
        }
        self.shards.roles.get(self.shard_index(shard)).copied().unwrap_or(Role::Absent)
    }

    #[inline]
    pub fn is_primary_of(&self, shard: Shard) -> bool {
        self.role(shard) == Role::Own && !self.is_passive()
    }

    /// Whether keys may be stored in this database.
    pub fn has_database(&self, database: Database) -> bool {
        let has_all = self.shards.roles.is_empty() || self.shards.is_whole;
        database.0 < if has_all { self.databases() } else { 1 }
    }

    /// The shard of the store's first slot, or None outside a cluster.
    #[inline]
    pub fn first_shard(&self) -> Option<Shard> {
        (!self.shards.roles.is_empty()).then(|| Shard::of(self.slot_at(0)))
    }

    pub fn own_shards(&self) -> impl Iterator<Item = Shard> + '_ {
        let slots = (0..self.slots.len()).step_by(SLOTS_PER_SHARD);
        let shards = slots.map(|index| Shard::of(self.slot_at(index)));
        shards.filter(|shard| self.role(*shard) == Role::Own)
    }

    /// Whether a slot of the shard is pinned, so that its values may be checked out.
    pub fn has_pinned_slot(&self, shard: Shard) -> bool {
        let first = self.shard_index(shard) * SLOTS_PER_SHARD;
        (first..first + SLOTS_PER_SHARD).any(|slot| self.is_pinned(slot))
    }

    fn set_occupied(&mut self, slot: usize, occupied: bool) {
        let (word, bit) = (&mut self.occupied[slot / 64], 1 << (slot % 64));
        *word = if occupied { *word | bit } else { *word & !bit };
    }

    /// Takes the entries of a shard out of the tables at once. Upkeep frees them.
    pub fn detach_shard(&mut self, shard: Shard) {
        let index = self.shard_index(shard);
        let memory = TableMemory::new(&self.slab);
        let mut taken = Vec::new();
        for slot in index * SLOTS_PER_SHARD..(index + 1) * SLOTS_PER_SHARD {
            self.set_occupied(slot, false);
            let table = &mut self.slots[slot];
            if !table.is_empty() {
                self.wide_bytes -= table.wide_bytes();
                taken.push(std::mem::replace(table, SlotTable::new(&memory)));
            }
        }
        if taken.is_empty() {
            return;
        }
        self.log.observe_emptied(Some(shard));
        self.cancel_compaction();
        self.upkeep.defer_free_slots(taken);

        self.cold_counts
            .iter_mut()
            .skip(index * SLOTS_PER_SHARD)
            .take(SLOTS_PER_SHARD)
            .for_each(|it| *it = 0);
        let ShardAccount { counts, queues } = self.shards.totals(index);
        self.shards.accounts[index] = None;
        if self.shards.roles[index] == Role::Own {
            self.databases.adjust_totals(&counts, false);
            self.eviction.adjust_totals(&queues, false);
        }
    }

    /// Sets the role for a shard. Returns whether the store has become, or has ceased to be, its primary.
    pub fn change_role(&mut self, shard: Shard, role: Role) -> bool {
        let index = self.shard_index(shard);
        let before = std::mem::replace(&mut self.shards.roles[index], role);
        if role == Role::Own {
            self.shards.own.insert(shard);
        } else {
            self.shards.own.remove(shard);
        }
        let ShardAccount { counts, queues } = self.shards.totals(index);
        let owns = role == Role::Own;
        self.upkeep.stuck = false;
        if owns != (before == Role::Own) {
            self.databases.adjust_totals(&counts, owns);
            self.eviction.adjust_totals(&queues, owns);
            for slot in index * SLOTS_PER_SHARD..(index + 1) * SLOTS_PER_SHARD {
                let there = !self.slots[slot].is_empty();
                self.set_occupied(slot, owns && there);
                if owns && there && !self.is_passive() {
                    self.upkeep.schedule_slot(slot);
                }
            }
        }
        owns != (before == Role::Own)
    }

    /// Sets whether the store is replicated as a whole, as in the layout `single`. Such a store starts as a replica.
    pub fn set_whole(&mut self, is_whole: bool) {
        (self.shards.is_whole, self.shards.is_passive) = (is_whole, is_whole);
    }

    pub fn is_whole(&self) -> bool {
        self.shards.is_whole
    }

    /// Demotes or promotes a store that is replicated as a whole.
    pub fn change_passive(&mut self, is_passive: bool) {
        self.shards.is_passive = is_passive;
        if !is_passive {
            self.wheels.clear();
            self.upkeep.schedule_all();
        }
    }

    /// Whether the store is the primary of the slot with this index.
    #[inline]
    pub fn is_own(&self, slot: usize) -> bool {
        self.shards.is_own(slot)
    }
}
