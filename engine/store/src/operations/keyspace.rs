//! This module implements operations on the whole keyspace (counting, flushing, swapping and random keys) and OBJECT.

use ringlane_base::{Database, Slot};

use crate::caching::outbox::is_outbox;
use crate::eviction::{FRESH, LEVEL, MAIN, USES, weight_of};
use crate::memory::arena::back_at_once;
use crate::store::Store;
use crate::table::entry::Entry;
use crate::table::segment::TableMemory;
use crate::table::slot_table::{Position, SlotTable};
use crate::{Effect, Key, ObjectInfo, Policy, Value};

/// Up to this length Redis embeds a string in its object.
const EMBEDDED_BYTES_MAX: usize = 44;

/// Random places that `random_key` tries before it takes the next key of the database it meets.
const RANDOM_TRIES: usize = 64;

impl Store {
    /// How many keys the database has, those that are due but not yet gone included.
    pub fn len(&self, database: Database) -> usize {
        self.databases.keys(database)
    }

    /// The same without the outboxes, which clients are not shown.
    pub fn visible_len(&self, database: Database) -> usize {
        let hidden = if database == Database(0) { self.databases.outboxes(database) } else { 0 };
        self.len(database) - hidden
    }

    /// Whether the key exists, even if it has expired. This has no side effects.
    pub fn exists(&self, key: &Key<'_>) -> bool {
        self.find(key).is_some()
    }

    /// The number of keys in all databases.
    pub fn total_len(&self) -> usize {
        self.databases.entries() - self.databases.dead()
    }

    /// Whether no database has a key.
    pub fn is_empty(&self) -> bool {
        self.databases.entries() == self.databases.dead()
    }

    /// How many of them have an expiry.
    pub fn expires(&self, database: Database) -> usize {
        self.databases.expiring(database)
    }

    /// How many hashes have fields that expire.
    pub fn fielded(&self, database: Database) -> usize {
        self.databases.fielded(database)
    }

    /// The mean time that those have left, in milliseconds; 0 if there are none.
    pub fn average_ttl_ms(&self, database: Database) -> u64 {
        self.databases.average_ttl_ms(database, self.now)
    }

    /// How many keys the slot has, over all databases.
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

    /// Shows up to `max` keys of the slot, each with its database.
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

    /// Shows the living entries of a slot until the visitor has had enough.
    fn visit_slot(&self, slot: Slot, visit: &mut dyn FnMut(Entry<'_>) -> bool) {
        let table = &self.slots[self.slot_index(slot)];
        let mut position = Some(Position::default());
        while let Some(piece) = position.and_then(|position| table.at(position)) {
            for handle in &table.segment(piece).table {
                let entry = Entry::of(&self.slab, handle);
                let flushed = self.databases.logical(entry.header().physical()).is_none();
                if !flushed && !self.is_gone(entry) && !visit(entry) {
                    return;
                }
            }
            position = table.after(piece);
        }
    }

    /// A key of the database by chance; None if it is empty.
    pub fn random_key(&mut self, database: Database) -> Option<Vec<u8>> {
        self.random_key_where(database, usize::MAX, &|_| true)
    }

    /// A random key that `accepts` takes. None if there is none among `looks_max` entries.
    pub fn random_key_where(
        &mut self,
        database: Database,
        looks_max: usize,
        accepts: &dyn Fn(&[u8]) -> bool,
    ) -> Option<Vec<u8>> {
        let physical = self.databases.physical(database);
        let mut left = self.databases.entries().min(looks_max) + RANDOM_TRIES;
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

    /// Takes every key of the database, or of all, from every reader at once. The memory is freed
    /// in slices by `work`.
    pub fn flush(&mut self, database: Option<Database>) {
        self.flush_sample(database.map(|database| self.databases.physical(database)));
        match database {
            Some(database) => self.flush_one(database),
            None => self.flush_all(),
        }
        self.note_flush(database);
        self.record(&Effect::Flush { database });
        self.publish_flush(database);
    }

    fn flush_one(&mut self, database: Database) {
        if self.databases.keys(database) == self.databases.entries() {
            self.flush_all();
            return;
        }
        // More than a hundred flushes were not yet drained: this one waits for them.
        while !self.databases.can_flush() {
            self.drain(usize::MAX);
        }
        self.databases.flush(database);
    }

    fn flush_all(&mut self) {
        if self.databases.entries() == 0 || self.empty_own_shards() {
            return;
        }
        self.leave_no_page();
        self.upkeep.flushed_bytes = self.occupied_bytes();
        let old = self.take_slots();
        self.upkeep.bury(old);
        self.databases.forget_all();
        self.cold.slots_emptied(0..self.slots.len());
        self.shards.forget_all();
        self.spills.forget(None);
        self.eviction.forget_all();
        self.wheels.clear();
        self.upkeep.forget_wheels();
        self.wide_bytes = 0;
    }

    /// Takes out the slots that may have entries, and leaves empty ones.
    fn take_slots(&mut self) -> Vec<SlotTable> {
        // Only slots that were used, so that a small store is flushed in no time.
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

    /// Exchanges two databases.
    pub fn swap(&mut self, a: Database, b: Database) {
        self.databases.swap(a, b);
        self.void_leases_and_copies(None);
        self.record(&Effect::Swap { a, b });
    }

    /// Sets whether the store holds only the keys that a command named, so that any other key may exist elsewhere.
    pub fn set_excerpt(&mut self, excerpt: bool) {
        self.excerpt = excerpt;
    }

    pub fn is_excerpt(&self) -> bool {
        self.excerpt
    }

    /// Sets whether this is the only store that has slots. By default that is true if it has room for all slots.
    pub fn set_every_slot(&mut self, every_slot: bool) {
        self.every_slot = every_slot;
    }

    /// Whether a key that is not found here does not exist, whatever its slot.
    pub fn has_every_slot(&self) -> bool {
        self.every_slot && !self.excerpt
    }

    /// How many databases there are.
    pub fn databases(&self) -> u8 {
        self.databases.count()
    }

    /// What OBJECT and MEMORY USAGE report about the key. This does not count as a use.
    pub fn object(&mut self, key: &Key<'_>) -> Option<ObjectInfo> {
        let found = self.find_live(key).filter(|_| !self.has_emptied_hash(key))?;
        let entry = self.entry(found);
        let encoding = match entry.plain() {
            Some(Value::Integer(_)) => "int",
            Some(Value::Text(_)) | None
                if entry.stored().text_len() <= Some(EMBEDDED_BYTES_MAX) =>
            {
                "embstr"
            }
            Some(Value::Text(_) | Value::Blob(_)) | None => "raw",
            Some(Value::Collection(view)) => crate::types::encoding(view.type_name, view.body),
        };
        let clock = entry.header().clock();
        let frequency = match self.limits.policy {
            Policy::AllkeysLfu | Policy::VolatileLfu => (clock & LEVEL) * 36,
            Policy::Adaptive
            | Policy::AllkeysLru
            | Policy::AllkeysRandom
            | Policy::AllkeysFifo
            | Policy::VolatileLru
            | Policy::VolatileRandom
            | Policy::VolatileFifo
            | Policy::VolatileTtl
            | Policy::NoEviction => (clock & USES) * 85,
        };
        let hands = self.hands_of(found.slot());
        let hand = if clock & MAIN == 0 { &hands.probation } else { &hands.main };
        let resting = clock & (USES | FRESH) == 0;
        let table = &self.slots[found.slot()].segment(found.piece()).table;
        let share = table.allocation_size() / table.len().max(1);
        Some(ObjectInfo {
            type_name: entry.header().type_name(),
            encoding,
            idle_seconds: if resting { hand.rest_ms() / 1000 } else { 0 },
            frequency,
            bytes: weight_of(entry) + share,
        })
    }
}
