//! This module tracks the store's role for each shard of a cluster (16 slots), and does the accounting of all entries.
//! The entries of shards for which the store is primary are also counted together, without those of its replicas. A
//! store outside a cluster has no shards and owns all of its entries.
//!
//! In a cluster, a store is the primary of a shard, holds a replica of it, or does not have it. A replica changes only
//! by replaying its primary's effects. Its keys neither expire nor are evicted locally, and counts, SCAN and FLUSHALL
//! skip them, except in a stale read, which a node without a node lease answers from its replicas.

mod accounts;
mod roles;

use ringlane_base::{Due, SLOTS_PER_SHARD, Shard, ShardSet};

use crate::classes::OUTBOX_PREFIX;
use crate::databases::Counts;
use crate::eviction::{Queues, queue_bits, weight_of};
use crate::expiry::has_expiring_fields;
use crate::table::entry::Entry;
use crate::table::summary::Summary;

/// A store's role for a shard.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// The store holds nothing of the shard.
    Absent,
    /// The store holds a replica, which changes only through the primary's effects. Its keys are neither evicted nor
    /// expired here; an expired key is hidden until the primary removes it. DBSIZE, SCAN, KEYS, RANDOMKEY and FLUSHALL
    /// skip it, and it causes no effects or notices.
    Replica,
    #[default]
    Own,
}

/// The totals of a shard's keys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardCounts {
    pub keys: usize,
    /// The number of keys with an expiry.
    pub expiring: usize,
    /// The total size of the entries, including their values outside the slab.
    pub bytes: usize,
}

#[derive(Clone, Copy, Default)]
pub struct ShardAccount {
    counts: Counts,
    queues: Queues,
}

/// The role and the counts of keys and bytes for each shard. It is empty outside a cluster.
#[derive(Default)]
pub struct Shards {
    roles: Vec<Role>,
    /// The shards whose role is `Own`.
    own: ShardSet,
    /// A shard's counts are allocated with its first key, because a lane holds only a few of the shards.
    accounts: Vec<Option<Box<ShardAccount>>>,
    /// The store is replicated as a whole rather than by shard, as in the layout `single`. All its keys count as its
    /// own, even on a replica.
    is_whole: bool,
    /// The whole store is a replica, so it neither expires nor evicts keys.
    is_passive: bool,
}

impl Shards {
    #[inline]
    fn account(&mut self, slot_index: usize) -> Option<(&mut ShardAccount, Role)> {
        let index = slot_index / SLOTS_PER_SHARD;
        let role = *self.roles.get(index)?;
        Some((self.accounts[index].get_or_insert_default(), role))
    }

    fn totals(&self, index: usize) -> ShardAccount {
        self.accounts.get(index).and_then(|it| it.as_deref().copied()).unwrap_or_default()
    }

    /// Whether the store is the primary of the slot's shard.
    #[inline]
    pub fn is_own(&self, slot_index: usize) -> bool {
        self.roles
            .get(slot_index / SLOTS_PER_SHARD)
            .is_none_or(|role| *role == Role::Own && !self.is_passive)
    }

    /// Resets the counts after all entries have been detached.
    #[inline]
    pub fn forget_all(&mut self) {
        self.accounts.fill(None);
    }

    pub fn owns(&self, shard: Shard, first_slot: u16) -> bool {
        self.is_own((shard.index() * SLOTS_PER_SHARD).saturating_sub(first_slot.into()))
    }
}

/// The properties of an entry that the accounting needs.
#[derive(Clone, Copy)]
pub struct Counted {
    physical: u8,
    clock: u8,
    expiry: Option<Due>,
    fielded: bool,
    is_outbox: bool,
    is_cold: bool,
    weight: usize,
    /// The bytes of the value outside the entry's cell.
    charged: usize,
}

impl Counted {
    #[inline]
    pub fn summary(&self) -> Summary {
        Summary::new(self.physical, self.weight)
    }

    #[inline]
    pub fn of(entry: Entry<'_>) -> Self {
        let header = entry.header();
        Self {
            physical: header.physical(),
            clock: queue_bits(entry),
            expiry: entry.expiry(),
            fielded: has_expiring_fields(entry),
            is_outbox: entry.key().starts_with(OUTBOX_PREFIX),
            is_cold: header.is_cold(),
            weight: weight_of(entry),
            charged: entry.charged(),
        }
    }
}
