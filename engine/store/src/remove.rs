//! This module removes one key. Deletion, expiry, invalidation and eviction all end in `take_found`, where caching revokes
//! the hot copy, regions leave a tombstone, and the cold file and the dictionaries release what the entry referred to.

use ringlane_entries::classes::class::RegionMode;
use ringlane_entries::effects::regions::Change;
use ringlane_entries::{Found, Key, Removal};
use ringlane_regions as regions;
use ringlane_regions::{Rule, holds};

use crate::Store;
use crate::patterns::Occurrence;

impl Store {
    /// Removes the key and returns whether it existed. `cause` appears in the effect and the statistics.
    #[inline]
    pub fn remove(&mut self, key: &Key<'_>, cause: Removal) -> bool {
        let is_by_client = matches!(cause, Removal::Deleted | Removal::Invalidated);
        let Some(found) = (if is_by_client { self.find_live(key) } else { self.find(key) }) else {
            if is_by_client {
                self.caching.note_absent(&mut self.entries, key);
                if holds(Rule::AbsentDeleteLeavesTombstone) {
                    regions::publish_deletion(self, key);
                }
            }
            return false;
        };
        if is_by_client {
            self.delete_found(key, found, cause);
            self.note_written(key);
        } else {
            self.remove_found(found, cause);
            self.sample_write(key);
        }
        true
    }

    /// Removes an entry for a command, and publishes that.
    #[inline]
    pub(crate) fn delete_found(&mut self, key: &Key<'_>, found: Found, cause: Removal) {
        let mode = if regions::publishes(&self.entries) {
            self.region_mode_of(self.entry(found))
        } else {
            RegionMode::Local
        };
        self.remove_found(found, cause);
        if mode != RegionMode::Local {
            regions::publish_in(self, mode, key, Change::Deleted);
        }
    }

    /// Removes an entry that is gone. On a replica or in import mode it is only hidden until the primary removes it.
    #[cold]
    pub(crate) fn remove_gone(&mut self, found: Found) {
        if self.is_own(found.slot())
            && let Some(cause) = self.why_gone(found)
            && !(self.import_mode() && cause == Removal::Expired)
        {
            self.remove_found(found, cause);
        }
    }

    /// Removes the entry, records that, and shrinks its segment if few entries are left.
    #[inline]
    pub(crate) fn remove_found(&mut self, found: Found, cause: Removal) {
        self.take_found(found, cause);
        self.entries.shrink_if_sparse(found.slot(), found.segment_id());
    }

    /// Removes the entry and records that. The table's layout stays the same, so a scan can continue.
    pub(crate) fn take_found(&mut self, found: Found, cause: Removal) {
        self.caching.note_removal(&self.entries, found, cause);
        regions::note_region_removal(self, found, cause);
        if cause == Removal::Evicted && !self.context().is_replaying {
            self.sample_eviction(found);
        }
        self.before_change(found);
        let handle = self.entries.take(found, cause);
        self.free_entry(handle);
    }

    fn sample_eviction(&mut self, found: Found) {
        let entry = self.entries.entry(found);
        if let Some(database) = self.database_table().logical(entry.header().physical())
            && self.traffic.is_sampled(Occurrence::Eviction)
        {
            self.traffic.record(Occurrence::Eviction, database, entry.key(), 0);
        }
    }
}
