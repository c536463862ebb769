//! This module makes the values readable that are cold, or long and compressed, or both.
//!
//! A cold value is readable while it is in a write buffer or a *ticket* holds it. Whoever runs a handler first checks
//! that its keys are readable (`engine/command/src/cold.rs`), unless its row has the flag `NO_VALUE`.

use bytes::Bytes;
use ringlane_base::Shard;
use ringlane_cold as cold;
use ringlane_cold::BACKGROUND_STALL_TIMEOUTS_MAX;
use ringlane_compression as compression;
use ringlane_entries::read_ahead::Fetcher;
use ringlane_entries::table::stored::Stored;
use ringlane_entries::tickets::{FetchFor, FetchTicket, TicketId};
use ringlane_entries::{Entry, Found, Key, Removal};

use crate::Store;

impl Store {
    /// Whether `decompress_fetched` has something to do.
    #[inline]
    pub fn has_decompression_work(&self) -> bool {
        self.compression.has_decompression_work(self.cold.fetches())
    }

    /// Does one slice of the decompression for which tickets wait.
    pub fn decompress_fetched(&mut self) {
        self.compression.decompress_fetched(self.cold.fetches_mut());
    }

    /// The plain form of a long compressed value, if a ticket holds it.
    #[inline]
    pub(crate) fn decompressed(&self, stored: Stored<'_>) -> Option<&Bytes> {
        self.compression.decompressed(stored, self.cold.fetches())
    }

    /// Has an entry's value decompressed for a ticket, if it needs that. A cold one must have been added to the ticket.
    pub(crate) fn decompress_for(&mut self, ticket: TicketId, found: Found) {
        self.compression.decompress_for(
            ticket,
            self.entries.entry(found).stored(),
            self.cold.fetches_mut(),
        );
    }

    pub(crate) fn release_decompressed(&mut self, ticket: TicketId) {
        self.compression.release_decompressed(ticket, self.cold.fetches_mut());
    }

    /// Whether some value may be compressed or cold, so that a read may have to wait. Once true, it stays so.
    #[inline]
    pub fn encodes_values(&self) -> bool {
        self.cold.is_on() | self.compression.is_used()
    }

    /// The work of decompressing a key's value, in the units of `Budget`. There is none if a ticket has done it.
    pub fn decompression_units(&self, key: &Key<'_>) -> usize {
        let entry = self.find_entry(key).map(|it| it.1);
        let entry = entry.filter(|it| self.decompressed(it.stored()).is_none());
        let compression = entry.and_then(|it| it.stored().compression());
        compression.map_or(0, |(codec, _)| compression::decompression_units(codec.plain_len()))
    }

    /// Whether some value of this node may need a ticket. Once true, it stays so.
    #[inline]
    pub fn may_fetch(&self) -> bool {
        self.cold.is_on() || self.compression.has_had_long_values()
    }

    /// Whether some value of this store needs a ticket, because it is cold, or long and compressed.
    #[inline]
    pub fn has_values_to_fetch(&self) -> bool {
        self.cold.has_values() || (self.compression.has_long_values() && !self.is_scratch())
    }

    /// Whether the accessors work on this key now. A value that no ticket holds stays readable only until the next
    /// call of `finish_cold_job`.
    pub fn is_readable(&self, key: &Key<'_>) -> bool {
        self.find_entry(key)
            .is_none_or(|(_, entry)| self.is_entry_readable(entry) || self.is_gone(entry))
    }

    #[inline]
    pub(crate) fn is_entry_readable(&self, entry: Entry<'_>) -> bool {
        if self.compression.is_decompressed_in_slices(&self.entries, entry) {
            return self.decompressed(entry.stored()).is_some();
        }
        entry.cold().is_none_or(|value| self.cold.is_readable(value))
    }

    /// Whether an entry's value is cold, or long and compressed.
    #[inline]
    pub(crate) fn needs_ticket(&self, entry: Entry<'_>) -> bool {
        entry.header().is_cold() || self.compression.is_decompressed_in_slices(&self.entries, entry)
    }

    /// Adds the key's value to the ticket if it needs one, and returns whether the key is readable now. A ticket holds
    /// values and not keys, so call this again for all keys once it is fetched. While the disk is stalled, a key
    /// that a client would have to wait for is evicted.
    pub fn fetch(&mut self, ticket: &FetchTicket, key: &Key<'_>) -> bool {
        match self.find_entry(key) {
            Some((found, entry)) if self.needs_ticket(entry) && !self.is_gone(entry) => {
                let is_readable = self.fetch_found(ticket, found);
                if self.cold.are_reads_stalled() {
                    self.entries.shrink_if_sparse(found.slot(), found.segment_id());
                }
                is_readable
            }
            Some(_) | None => true,
        }
    }

    /// Like `fetch`, for an entry that has been looked up. The table's layout stays the same, even if the entry is
    /// removed.
    pub(crate) fn fetch_found(&mut self, ticket: &FetchTicket, found: Found) -> bool {
        if !cold::fetch_cold(self, ticket, found) {
            return true;
        }
        self.decompress_for(ticket.id(), found);
        self.is_entry_readable(self.entry(found))
    }

    /// Whether there is memory for reading ahead, and the disk answers.
    pub fn has_fetch_room(&self) -> bool {
        self.has_fetch_room_in(1)
    }

    /// Like `has_fetch_room`, for a reader that may use only `1 / parts` of the memory for reading ahead.
    pub(crate) fn has_fetch_room_in(&self, parts: usize) -> bool {
        self.cold.has_fetch_room(parts) && self.compression.may_decompress_ahead(parts)
    }

    /// Ends a ticket, whether it is fetched or not. This may promote and spill values, but removes no key.
    pub fn release_ticket(&mut self, ticket: FetchTicket) {
        self.release_decompressed(ticket.id());
        cold::release_fetches(self, ticket);
    }

    /// Removes an entry whose value cannot be read. The table's layout stays the same.
    pub(crate) fn lose_cold(&mut self, found: Found) {
        self.entries.stats_mut().cold.lost += 1;
        self.note_lost_in_load(found);
        if self.is_own(found.slot()) {
            self.take_found(found, Removal::Evicted);
        } else {
            let shard = Shard::of(self.slot_at(found.slot()));
            self.cold.note_lost_shard(shard);
            self.replaying(|store| store.take_found(found, Removal::Evicted));
        }
    }

    /// Whether a save has to fail, because the disk is stalled and its fetches would soon evict every cold key.
    pub fn is_too_stalled_to_save(&self) -> bool {
        self.cold.has_values()
            && self.cold.stall_timeouts().is_some_and(|it| it >= BACKGROUND_STALL_TIMEOUTS_MAX / 2)
    }

    /// Whether a key's value is only on disk. Unlike commands, copiers also read the keys that have expired.
    pub(crate) fn needs_fetch(&self, key: &Key<'_>) -> bool {
        self.find_entry(key).is_some_and(|(_, entry)| !self.is_entry_readable(entry))
    }
}

impl Fetcher for Store {
    fn open_ticket(&mut self, purpose: FetchFor) -> FetchTicket {
        self.open_ticket(purpose)
    }

    fn fetch_found(&mut self, ticket: &FetchTicket, found: Found) -> bool {
        self.fetch_found(ticket, found)
    }

    fn is_fetched(&self, ticket: &FetchTicket) -> bool {
        self.cold.is_fetched(ticket)
    }

    fn release_ticket(&mut self, ticket: FetchTicket) {
        self.release_ticket(ticket);
    }

    fn has_fetch_room_in(&self, parts: usize) -> bool {
        self.has_fetch_room_in(parts)
    }
}
