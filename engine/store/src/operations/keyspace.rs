//! This module flushes and swaps databases, and implements OBJECT.

use ringlane_base::Database;
use ringlane_entries::eviction::{FRESH, LEVEL, MAIN, USES, uses_of, weight_of};
use ringlane_regions as regions;

use crate::store::Store;
use crate::{Effect, Key, ObjectInfo, Policy, Value};

/// Up to this length Redis embeds a string in its object.
const EMBEDDED_BYTES_MAX: usize = 44;

impl Store {
    /// Takes every key of the database, or of all, from every reader at once. The memory is freed
    /// in slices by `work`.
    pub fn flush(&mut self, database: Option<Database>) {
        self.flush_sample(database.map(|database| self.database_table().physical(database)));
        match database {
            Some(database) => self.flush_one(database),
            None => self.flush_all(),
        }
        self.caching.note_flush(&self.entries, database);
        self.entries.record(&Effect::Flush { database });
        regions::publish_flush(self, database);
    }

    fn flush_one(&mut self, database: Database) {
        if self.database_table().keys(database) == self.database_table().entries() {
            self.flush_all();
            return;
        }
        // More than a hundred flushes were not yet drained: this one waits for them.
        while !self.database_table().can_flush() {
            self.drain(usize::MAX);
        }
        self.entries.flush_database(database);
    }

    fn flush_all(&mut self) {
        if self.database_table().entries() == 0 || self.empty_own_shards() {
            return;
        }
        self.entries.detach_all();
        self.spills.forget(None);
    }

    /// Exchanges two databases.
    pub fn swap(&mut self, a: Database, b: Database) {
        self.entries.swap_databases(a, b);
        self.caching.void_leases_and_hot_copies(&self.entries, None);
        self.entries.record(&Effect::Swap { a, b });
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
        let frequency = match self.limits().policy {
            Policy::AllkeysLfu | Policy::VolatileLfu => (clock & LEVEL) * 36,
            Policy::Adaptive
            | Policy::AllkeysLru
            | Policy::AllkeysRandom
            | Policy::AllkeysFifo
            | Policy::VolatileLru
            | Policy::VolatileRandom
            | Policy::VolatileFifo
            | Policy::VolatileTtl
            | Policy::NoEviction => uses_of(clock) * 85,
        };
        let hands = self.hands_of(found.slot());
        let hand = if clock & MAIN == 0 { &hands.probation } else { &hands.main };
        let resting = clock & (USES | FRESH) == 0;
        let table = &self.slots()[found.slot()].segment(found.segment_id()).table;
        let share = table.allocation_size() / table.len().max(1);
        Some(ObjectInfo {
            type_name: entry.header().type_name(),
            encoding,
            idle_seconds: if resting { hand.estimated_idle_ms() / 1000 } else { 0 },
            frequency,
            bytes: weight_of(entry) + share,
        })
    }
}
