//! This module connects `engine/cold` to the store. It lists all that the feature may ask of the store, and the methods
//! that the store passes on to it.

use ringlane_base::ShardSet;
use ringlane_cold as cold;
use ringlane_cold::{Cold, ColdHealth, ColdJob, ColdOptions, ColdUsage, Spill, SpillRoom};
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
    /// Counts hits of a scratch store whose values were cold.
    #[inline]
    pub fn add_cold_hits(&mut self, hits: u64) {
        self.entries.stats_mut().cold.hits += hits;
    }

    #[inline]
    pub fn has_cold_file(&self) -> bool {
        self.cold.is_on()
    }

    /// Has the open write buffer written without waiting for more values.
    pub fn flush_cold(&mut self) {
        self.cold.flush();
    }

    pub fn cold_health(&self) -> ColdHealth {
        self.cold.health()
    }

    /// For how many read timeouts the disk has been stalled, if it is.
    pub fn cold_stall_timeouts(&self) -> Option<u64> {
        self.cold.stall_timeouts()
    }

    #[inline]
    pub fn spill_all(&mut self) {
        cold::spill_all(self);
    }

    pub fn has_spillable(&self) -> bool {
        self.cold.has_spillable()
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

    pub fn is_fetched(&self, ticket: &FetchTicket) -> bool {
        self.cold.is_fetched(ticket)
    }

    #[inline]
    pub fn has_fetched(&self) -> bool {
        self.cold.has_fetched()
    }

    pub fn next_fetched(&mut self) -> Option<TicketId> {
        self.cold.next_fetched()
    }

    #[inline]
    pub fn has_lost_shards(&self) -> bool {
        self.cold.has_lost_shards()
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
    pub fn has_cold_values(&self) -> bool {
        self.cold.has_cold_values()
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

    pub fn cold_usage(&self) -> ColdUsage {
        self.cold.cold_usage()
    }

    #[inline]
    pub fn reserved_bytes(&self) -> usize {
        self.cold.reserved_bytes()
    }

    pub fn spill_room(&self) -> SpillRoom {
        self.cold.spill_room()
    }

    pub fn can_spill(&self) -> bool {
        self.cold.can_spill()
    }

    pub fn is_cold_lagging(&self) -> bool {
        self.cold.is_cold_lagging()
    }

    pub fn spill(&mut self, key: &Key<'_>) -> Spill {
        cold::spill(self, key)
    }

    pub fn promote(&mut self, key: &Key<'_>) -> bool {
        cold::promote(self, key)
    }
}
