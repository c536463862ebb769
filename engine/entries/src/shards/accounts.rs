//! This module counts each entry for its shard, its database and its eviction queue.

use ringlane_base::{Due, Shard, ShardSet};
use ringlane_values::memory::prefetch;

use crate::databases::Counts;
use crate::eviction::Queues;
use crate::shards::{Counted, ShardAccount};
use crate::{Entries, Role, ShardCounts};

impl Entries {
    /// Counts an entry that was added to this slot. Returns whether the store is its primary.
    #[inline]
    pub(crate) fn count_in(&mut self, slot: usize, entry: Counted) -> bool {
        let Counted { physical, clock, expiry, fielded, is_outbox, is_cold, weight, charged } =
            entry;
        if is_cold {
            self.cold_counts[slot] += 1;
        }
        self.outside_bytes += charged;
        if let Some((account, role)) = self.shards.account(slot) {
            account.counts.keys += 1;
            account.counts.outboxes += usize::from(is_outbox);
            account.counts.fields_changed(false, fielded);
            account.counts.add_expiry(expiry);
            account.queues.add_entry(clock, weight);
            if role != Role::Own {
                return false;
            }
        }
        if is_outbox {
            *self.databases.outboxes_mut(physical) += 1;
        }
        self.databases.add_entry(physical, expiry);
        self.databases.fields_changed(physical, false, fielded);
        self.eviction.add_entry(clock, weight);
        true
    }

    /// Subtracts an entry that is about to be removed or changed from all counts.
    #[inline]
    pub(crate) fn count_out(&mut self, slot: usize, entry: Counted) {
        let Counted { physical, clock, expiry, fielded, is_outbox, is_cold, weight, charged } =
            entry;
        if is_cold {
            self.cold_counts[slot] -= 1;
        }
        self.outside_bytes -= charged;
        if let Some((account, role)) = self.shards.account(slot) {
            account.counts.keys -= 1;
            account.counts.outboxes -= usize::from(is_outbox);
            account.counts.fields_changed(fielded, false);
            account.counts.remove_expiry(expiry);
            account.queues.remove_entry(clock, weight);
            if role != Role::Own {
                return;
            }
        }
        self.databases.fields_changed(physical, fielded, false);
        if is_outbox {
            *self.databases.outboxes_mut(physical) -= 1;
        }
        self.databases.remove_entry(physical, expiry);
        self.eviction.remove_entry(clock, weight);
    }

    /// Updates the counts after an entry's expiry has changed from `before` to `now`.
    #[inline]
    pub(crate) fn expiry_changed(
        &mut self,
        slot: usize,
        physical: u8,
        before: Option<Due>,
        now: Option<Due>,
    ) {
        if before.is_none() && now.is_none() {
            return;
        }
        if let Some((account, role)) = self.shards.account(slot) {
            account.counts.remove_expiry(before);
            account.counts.add_expiry(now);
            if role != Role::Own {
                return;
            }
        }
        self.databases.remove_expiry(physical, before);
        self.databases.add_expiry(physical, now);
    }

    /// Updates the counts of hashes with expiring fields, given whether an entry had such fields before and has them
    /// now.
    #[inline]
    pub(crate) fn fields_changed(&mut self, slot: usize, physical: u8, before: bool, now: bool) {
        if before == now {
            return;
        }
        if let Some((account, role)) = self.shards.account(slot) {
            account.counts.fields_changed(before, now);
            if role != Role::Own {
                return;
            }
        }
        self.databases.fields_changed(physical, before, now);
    }

    /// Updates the queue totals after an entry has changed. `before` and `now` each hold its queue bits and its weight.
    #[inline]
    pub(crate) fn weight_changed(&mut self, slot: usize, before: (u8, usize), now: (u8, usize)) {
        if let Some((account, role)) = self.shards.account(slot) {
            account.queues.remove_entry(before.0, before.1);
            account.queues.add_entry(now.0, now.1);
            if role != Role::Own {
                return;
            }
        }
        self.eviction.remove_entry(before.0, before.1);
        self.eviction.add_entry(now.0, now.1);
    }

    /// Prefetches the shard's counts of keys and bytes, which a write to the shard changes.
    #[inline]
    pub fn prefetch_account(&self, shard: Shard) {
        if let Some(Some(account)) = self.shards.accounts.get(self.shard_index(shard)) {
            prefetch(std::ptr::from_ref::<ShardAccount>(account).cast());
        }
    }

    /// Returns the queue totals of a shard for which the store is primary, and the number of its evictable keys with an
    /// expiry.
    pub fn own_account(&self, shard: Shard) -> Option<(Queues, usize)> {
        let index = self.shard_index(shard);
        (*self.shards.roles.get(index)? == Role::Own).then(|| {
            let ShardAccount { counts, queues } = self.shards.totals(index);
            (queues, counts.expiring - queues.kept_expiring.entries - queues.cold_expiring.entries)
        })
    }

    /// Whether the store keeps shards, and is the primary of none but these.
    #[inline]
    pub fn owns_only(&self, shards: &ShardSet) -> bool {
        !self.shards.roles.is_empty() && (self.shards.own - *shards).is_empty()
    }

    /// The totals of the eviction queues, including the keys of which the store is only a replica.
    pub fn queues_of_all_roles(&self) -> Queues {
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
}
