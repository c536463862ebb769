//! This module counts, samples and detaches the keys of whole databases and slots.

use ringlane_base::{Database, Shard, Slot};

use crate::classes::is_outbox;
use crate::cursor::Cursor;
use crate::memory::arena::back_at_once;
use crate::table::segment::TableMemory;
use crate::table::slot_table::SlotTable;
use crate::{Entries, Entry};

/// The number of random positions that `random_key` tries before it falls back to a sequential scan.
const RANDOM_TRIES: usize = 64;

impl Entries {
    /// Returns the number of keys in the database, including expired keys that have not been removed yet.
    #[inline]
    pub fn len(&self, database: Database) -> usize {
        self.databases.keys(database)
    }

    /// Like `len`, but excludes outboxes, which are hidden from clients.
    pub fn visible_len(&self, database: Database) -> usize {
        let hidden = if database == Database(0) { self.databases.outboxes(database) } else { 0 };
        self.len(database) - hidden
    }

    /// The number of keys in all databases.
    pub fn total_len(&self) -> usize {
        self.databases.entries() - self.databases.dead()
    }

    /// Whether no database has a key.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.databases.entries() == self.databases.dead()
    }

    /// Returns the number of keys in the database that have an expiry.
    #[inline]
    pub fn expires(&self, database: Database) -> usize {
        self.databases.expiring(database)
    }

    /// Returns the number of hashes with expiring fields.
    pub fn fielded(&self, database: Database) -> usize {
        self.databases.fielded(database)
    }

    /// Returns the average remaining TTL of the keys with an expiry, or 0 if there are none.
    pub fn average_ttl_ms(&self, database: Database) -> u64 {
        self.databases.average_ttl_ms(database, self.now)
    }

    /// Returns the number of keys in the slot, across all databases.
    pub fn slot_len(&self, slot: Slot) -> usize {
        let table = &self.slots[self.slot_index(slot)];
        if self.databases.dead() == 0 {
            return table.len();
        }
        let mut count = 0;
        self.visit_slot(slot, &mut |_| {
            count += 1;
            true
        });
        count
    }

    /// Calls `visit` for up to `max` keys of the slot, each with its database.
    pub fn slot_keys(&self, slot: Slot, max: usize, visit: &mut dyn FnMut(Database, &[u8])) {
        let mut left = max;
        self.visit_slot(slot, &mut |entry| {
            if left == 0 {
                return false;
            }
            left -= 1;
            if let Some(database) = self.databases.logical(entry.header().physical()) {
                visit(database, entry.key());
            }
            true
        });
    }

    /// Calls `visit` for each live entry of a slot, until it returns false.
    fn visit_slot(&self, slot: Slot, visit: &mut dyn FnMut(Entry<'_>) -> bool) {
        for entry in self.entries_from(self.slot_index(slot), Cursor::default()) {
            let flushed = self.databases.logical(entry.header().physical()).is_none();
            if !flushed && !self.is_gone(entry) && !visit(entry) {
                return;
            }
        }
    }

    /// Returns a random key of the database, or None if it is empty.
    #[inline]
    pub fn random_key(&mut self, database: Database) -> Option<Vec<u8>> {
        self.random_key_where(database, usize::MAX, &|_| true)
    }

    /// Returns a random key that satisfies `accepts`, or None if there is none among `checks_max` entries.
    pub fn random_key_where(
        &mut self,
        database: Database,
        checks_max: usize,
        accepts: &dyn Fn(&[u8]) -> bool,
    ) -> Option<Vec<u8>> {
        let physical = self.databases.physical(database);
        let mut left = self.databases.entries().min(checks_max) + RANDOM_TRIES;
        let hand = self.hands.main;
        let mut tries = 0;
        let mut key = None;
        while key.is_none() && left > 0 && self.visible_len(database) > 0 {
            tries += 1;
            left -= 1;
            let found = if tries <= RANDOM_TRIES {
                self.random_entry_or_cold()?
            } else {
                self.next_entry()?
            };
            let entry = self.entry(found);
            if entry.header().physical() == physical
                && !self.is_gone(entry)
                && !is_outbox(database, entry.key())
                && accepts(entry.key())
            {
                key = Some(entry.key().to_vec());
            }
        }
        self.hands.main = hand;
        key
    }

    /// Replaces the slot tables that may have entries with empty ones, and returns the old tables.
    fn take_slots(&mut self) -> Vec<SlotTable> {
        // If few slots are in use, only those are replaced, so that flushing a small store is cheap.
        let memory = TableMemory::new(&self.slab);
        let count: usize = self.occupied.iter().map(|word| word.count_ones() as usize).sum();
        if count > self.slots.len() / 4 {
            let mut fresh = std::mem::take(&mut self.upkeep.spare);
            let missing = self.slots.len() - fresh.len();
            fresh.reserve_exact(missing);
            if missing > 0 {
                back_at_once(fresh.spare_capacity_mut());
            }
            fresh.extend((0..missing).map(|_| SlotTable::new(&memory)));
            self.occupied.fill(0);
            return std::mem::replace(&mut self.slots, fresh);
        }
        let mut old = Vec::with_capacity(count);
        for (index, word) in self.occupied.iter_mut().enumerate() {
            let mut bits = std::mem::take(word);
            while bits != 0 {
                let slot = index * 64 + bits.trailing_zeros() as usize;
                old.push(std::mem::replace(&mut self.slots[slot], SlotTable::new(&memory)));
                bits &= bits - 1;
            }
        }
        old
    }

    /// Returns the number of logical databases.
    #[inline]
    pub fn databases(&self) -> u8 {
        self.databases.count()
    }

    /// Whether a shard of which this store is the primary may have keys.
    pub fn may_have_keys(&self, shard: Shard) -> bool {
        let slots = shard.slots().filter(|it| self.slot_range().contains(&it.index()));
        slots
            .map(|it| self.slot_index(it))
            .any(|at| self.is_pinned(at) || self.occupied[at / 64] >> (at % 64) & 1 == 1)
    }

    /// Takes all entries out of the tables at once. Upkeep frees them.
    pub fn detach_all(&mut self) {
        self.cancel_compaction();
        self.upkeep.flushed_bytes = self.occupied_bytes();
        let old = self.take_slots();
        self.upkeep.defer_free_slots(old);
        self.databases.forget_all();
        self.cold_counts.fill(0);
        self.shards.forget_all();

        self.eviction.forget_all();
        self.wheels.clear();
        self.upkeep.forget_wheels();
        self.wide_bytes = 0;
    }

    /// Hides the entries of a database at once. Upkeep finds and frees them.
    #[inline]
    pub fn flush_database(&mut self, database: Database) {
        self.databases.flush(database);
    }

    #[inline]
    pub fn swap_databases(&mut self, a: Database, b: Database) {
        self.databases.swap(a, b);
    }
}
