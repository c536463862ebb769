//! This module connects `engine/cold` to the store. It lists all that the feature may ask of the store, and the methods
//! that the store passes on to it.

use ringlane_base::ShardSet;
use ringlane_cold as cold;
use ringlane_cold::{Cold, ColdJob, ColdOptions, Spill};
use ringlane_entries::cursor::Cursor;
use ringlane_entries::tickets::{FetchFor, FetchTicket, TicketId};
use ringlane_entries::{Entries, Found, Key, OutOfMemory, Payload, Removal};

use crate::Store;

impl cold::Host for Store {
    #[inline(always)]
    fn cold(&self) -> &Cold {
        &self.cold
    }

    #[inline(always)]
    fn parts(&mut self) -> (&mut Cold, &mut Entries) {
        (&mut self.cold, &mut self.entries)
    }

    fn lose_cold(&mut self, found: Found) {
        self.lose_cold(found);
    }

    fn evict(&mut self, found: Found) {
        self.evict(found);
    }

    fn used_bytes(&self) -> usize {
        self.used_bytes()
    }

    fn reencode(&mut self, found: Found, payload: Payload<'_>) -> Result<(), OutOfMemory> {
        self.reencode(found, payload)
    }

    fn record_spill(&mut self, found: Found) {
        self.record_spill(found);
    }

    fn take_found(&mut self, found: Found, cause: Removal) {
        self.take_found(found, cause);
    }

    fn fixed_bytes(&self) -> usize {
        self.fixed_bytes()
    }

    fn visit_segment(
        &mut self,
        place: (usize, Cursor),
        visit: impl FnMut(&mut Self, Found),
    ) -> (Option<(usize, Cursor)>, usize) {
        self.visit_segment(place, visit)
    }
}

impl Store {
    #[inline(always)]
    pub fn cold(&self) -> &Cold {
        &self.cold
    }

    /// Counts hits of a scratch store whose values were cold.
    #[inline]
    pub fn add_cold_hits(&mut self, hits: u64) {
        self.entries.stats_mut().cold.hits += hits;
    }

    /// Has the open write buffer written without waiting for more values.
    pub fn flush_cold(&mut self) {
        self.cold.flush();
    }

    #[inline]
    pub fn spill_all(&mut self) {
        cold::spill_all(self);
    }

    pub fn write_waits_for_disk(&self, bytes: usize) -> bool {
        cold::write_waits_for_disk(self, bytes)
    }

    pub fn import_waits_for_disk(&self, bytes: usize) -> bool {
        cold::import_waits_for_disk(self, bytes)
    }

    pub fn count_hit_if_cold(&mut self, key: &Key<'_>) {
        self.cold.count_hit_if_cold(&mut self.entries, key);
    }

    pub fn open_ticket(&mut self, purpose: FetchFor) -> FetchTicket {
        self.cold.open_ticket(purpose)
    }

    pub fn next_fetched(&mut self) -> Option<TicketId> {
        self.cold.next_fetched()
    }

    pub fn take_lost_shards(&mut self) -> ShardSet {
        self.cold.take_lost_shards()
    }

    pub fn enable_cold(&mut self, options: ColdOptions) {
        self.cold.enable_cold(&mut self.entries, options);
    }

    pub fn set_cold_memory(&mut self, bytes: usize) {
        self.cold.set_cold_memory(bytes);
    }

    pub fn set_cold_read_timeout(&mut self, timeout_ms: u64) {
        self.cold.set_cold_read_timeout(timeout_ms);
    }

    #[inline]
    pub fn next_cold_job(&mut self) -> Option<ColdJob> {
        cold::next_cold_job(self)
    }

    #[inline]
    pub fn cold_due_ms(&self) -> Option<u64> {
        self.cold.cold_due_ms(&self.entries)
    }

    pub fn finish_cold_job(&mut self, job: ColdJob) {
        cold::finish_cold_job(self, job);
    }

    pub fn note_cold_progress(&mut self) {
        self.cold.note_cold_progress();
    }

    pub fn spill(&mut self, key: &Key<'_>) -> Spill {
        cold::spill(self, key)
    }

    pub fn promote(&mut self, key: &Key<'_>) -> bool {
        cold::promote(self, key)
    }
}
