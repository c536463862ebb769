//! This module lets a store replay Redis's log although it does not fit into memory. The log holds commands, so the loader
//! has to know each evicted key before it sends the next ones. Writes therefore exceed the limit instead of evicting or
//! failing, and the loader evicts between them.

use ringlane_base::Database;
use ringlane_cold::VictimFate;
use ringlane_entries::Found;

use crate::{Policy, Store, TaskStatus};

/// The units of work that spilling or evicting a key counts for.
const VICTIM_UNITS: usize = 10;
/// The most cold keys that are tried in the search for one that may be evicted.
const COLD_TRIES_MAX: usize = 64;

impl Store {
    /// While this is on, no write is refused for lack of memory. The store must be in import mode.
    pub fn allow_overflow(&mut self, is_on: bool) {
        self.loading.overflows = is_on;
    }

    /// Does about `units` of the work of freeing `bytes`, which it lowers, and adds the keys that the policy has evicted to
    /// `evicted`. It is done early if no key may go, or if the cold file is about to free memory.
    pub fn evict_overflow(
        &mut self,
        bytes: &mut usize,
        units: usize,
        evicted: &mut Vec<(Database, Vec<u8>)>,
    ) -> TaskStatus {
        let (target, mut used) = (self.used_bytes().saturating_sub(*bytes), 0);
        while self.used_bytes() > target && used < units {
            used += match self.reclaim(units - used) {
                0 if self.spill_or_evict_overflow(evicted) => {
                    VICTIM_UNITS + self.cold.take_spill_units()
                }
                0 => return TaskStatus::Done,
                cost => cost,
            };
        }
        *bytes = self.used_bytes().saturating_sub(target);
        TaskStatus::busy_if(*bytes > 0)
    }

    /// Spills or else evicts one key. Returns false if it can do neither.
    fn spill_or_evict_overflow(&mut self, evicted: &mut Vec<(Database, Vec<u8>)>) -> bool {
        match if self.cold.has_spillable() {
            self.free_next_victim(false)
        } else {
            VictimFate::Stays
        } {
            VictimFate::Freed => return true,
            VictimFate::Waits => return false,
            VictimFate::Stays => {}
        }
        let victim = self.unpinned_victim(self.limits().policy).or_else(|| self.cold_victim());
        let Some(victim) = victim else { return false };
        let entry = self.entry(victim);
        let database = self.database_of(entry);
        evicted.extend(database.map(|it| (it, entry.key().to_vec())));
        self.evict(victim);
        true
    }

    fn cold_victim(&mut self) -> Option<Found> {
        if self.limits().policy == Policy::NoEviction || !self.cold.has_values() {
            return None;
        }
        (0..COLD_TRIES_MAX).find_map(|_| {
            self.entries.random_entry_or_cold().filter(|it| !self.is_protected(self.entry(*it)))
        })
    }
}
