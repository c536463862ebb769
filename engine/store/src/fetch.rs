//! This module makes the values readable that are cold, or long and compressed, or both.

use bytes::Bytes;
use ringlane_entries::table::stored::Stored;
use ringlane_entries::tickets::TicketId;
use ringlane_entries::{Found, Key};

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
        self.has_cold_file() | self.compression.is_used()
    }

    /// The work of decompressing a key's value, in the units of `Budget`. There is none if a ticket has done it.
    pub fn decompression_units(&self, key: &Key<'_>) -> usize {
        let entry = self.find_entry(key).map(|it| it.1);
        let entry = entry.filter(|it| self.decompressed(it.stored()).is_none());
        let compression = entry.and_then(|it| it.stored().compression());
        compression
            .map_or(0, |(codec, _)| ringlane_compression::decompression_units(codec.plain_len()))
    }

    /// Whether some value of this node may need a ticket. Once true, it stays so.
    #[inline]
    pub fn may_fetch(&self) -> bool {
        self.has_cold_file() || self.has_had_long_values()
    }

    /// Whether some value of this store needs a ticket, because it is cold, or long and compressed.
    #[inline]
    pub fn has_values_to_fetch(&self) -> bool {
        self.has_cold_values() || (self.compression.has_long_values() && !self.is_excerpt())
    }
}
