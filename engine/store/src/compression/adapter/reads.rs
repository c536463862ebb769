//! This module makes long compressed values readable through the tickets of cold values. Whoever does not wait for a
//! ticket still gets the value, but holds up its lane while all blocks are decompressed.

use std::sync::Arc;

use bytes::Bytes;
use ringlane_entries::table::stored::{COMPRESSED_BLOCK_BYTES, Compressed, Stored, StoredBytes};
use ringlane_entries::{Entry, Found};

use crate::cold::fetches::TicketId;
use crate::compression::reads::{Input, ValueId};
use crate::compression::state::decompression_units;
use crate::store::Store;

/// The work of one slice of decompression. It ends with the block that reaches this.
const SLICE_UNITS: usize = decompression_units(COMPRESSED_BLOCK_BYTES * 3 / 2);
/// Nothing is read ahead while tickets want this many plain bytes.
const READ_AHEAD_BYTES_MAX: usize = 512 << 10;

impl Store {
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

    /// Whether `decompress_fetched` has something to do.
    #[inline]
    pub fn has_decompression_work(&self) -> bool {
        self.compression.reads.has_work(self.cold.fetches())
    }

    /// Does one slice of the decompression for which tickets wait.
    pub fn decompress_fetched(&mut self) {
        let mut units = 0;
        while units < SLICE_UNITS
            && let Some(bytes) = self.compression.reads.step(self.cold.fetches_mut())
        {
            units += decompression_units(bytes);
        }
        self.compression.spend(units);
    }

    /// Whether an entry's value is decompressed by tickets. A scratch store has no lane that would do that.
    #[inline]
    pub(crate) fn is_decompressed_in_slices(&self, entry: Entry<'_>) -> bool {
        self.compression.has_long_values()
            && entry.stored().long_codec().is_some()
            && !self.is_excerpt()
    }

    /// The plain form of a long compressed value, if a ticket holds it.
    #[inline]
    pub(crate) fn decompressed(&self, stored: Stored<'_>) -> Option<&Bytes> {
        self.compression.reads.get(self.id_of(stored)?)
    }

    /// Has an entry's value decompressed for a ticket, if it needs that. A cold one must have been added to the ticket.
    pub(crate) fn decompress_for(&mut self, ticket: TicketId, found: Found) {
        let stored = self.entry(found).stored();
        let Some((codec, id)) = stored.long_codec().zip(self.id_of(stored)) else { return };
        let dictionary = Arc::clone(&self.compression.numbers.get(codec.dictionary).dictionary);
        let chunks = match stored {
            Stored::Compressed(compressed) => Some(compressed.blocks.to_chunks()),
            Stored::Plain(_) | Stored::Cold(_) => None,
        };
        let input = Input { dictionary, codec, chunks };
        self.compression.reads.add(ticket, id, input, self.cold.fetches_mut());
    }

    pub(crate) fn release_decompressed(&mut self, ticket: TicketId) {
        self.compression.reads.release(ticket, self.cold.fetches_mut());
    }

    /// Whether a reader that may use one of this many parts of the memory can have further values decompressed.
    pub(crate) fn may_decompress_ahead(&self, parts: usize) -> bool {
        self.compression.reads.wanted_bytes() < READ_AHEAD_BYTES_MAX / parts
    }

    #[inline]
    fn id_of(&self, stored: Stored<'_>) -> Option<ValueId> {
        stored.long_codec()?;
        match stored {
            Stored::Compressed(Compressed { blocks: StoredBytes::Chunked(chunks), .. }) => {
                Some(ValueId::InMemory(chunks.address()))
            }
            Stored::Cold(value) => self.cold.fetches().id_of(value).map(ValueId::Cold),
            Stored::Plain(_) | Stored::Compressed(_) => None,
        }
    }
}
