//! This module makes long compressed values readable through the tickets of cold values. Whoever does not wait for a
//! ticket still gets the value, but holds up its lane while all blocks are decompressed.

use std::sync::Arc;

use bytes::Bytes;
use ringlane_entries::table::stored::{COMPRESSED_BLOCK_BYTES, Compressed, Stored, StoredBytes};
use ringlane_entries::tickets::{TicketId, Tickets};
use ringlane_entries::{Entries, Entry};

use crate::Compression;
use crate::reads::{Input, ValueId};
use crate::state::decompression_units;

/// The work of one slice of decompression. It ends with the block that reaches this. Commands whose values are not
/// decompressed by then wait for a later turn.
const SLICE_UNITS: usize = decompression_units(COMPRESSED_BLOCK_BYTES * 3 / 2);
/// Nothing is read ahead while tickets want this many plain bytes.
const READ_AHEAD_BYTES_MAX: usize = 512 << 10;

impl Compression {
    /// Whether an entry's value is decompressed by tickets. A scratch store has no lane that would do that.
    #[inline]
    pub fn is_decompressed_in_slices(&self, entries: &Entries, entry: Entry<'_>) -> bool {
        self.has_long_values() && entry.stored().long_codec().is_some() && !entries.is_scratch()
    }

    /// Whether a reader that may use one of this many parts of the memory can have further values decompressed.
    pub fn may_decompress_ahead(&self, parts: usize) -> bool {
        self.reads.wanted_bytes() < READ_AHEAD_BYTES_MAX / parts
    }
}

impl Compression {
    /// Whether `decompress_fetched` has something to do.
    #[inline]
    pub fn has_decompression_work(&self, tickets: &impl Tickets) -> bool {
        self.reads.has_work(tickets)
    }

    /// Does one slice of the decompression for which tickets wait.
    pub fn decompress_fetched(&mut self, tickets: &mut impl Tickets) {
        let mut units = 0;
        while units < SLICE_UNITS
            && let Some(bytes) = self.reads.step(tickets)
        {
            units += decompression_units(bytes);
        }
        self.spend(units);
    }

    /// The plain form of a long compressed value, if a ticket holds it.
    #[inline]
    pub fn decompressed(&self, stored: Stored<'_>, tickets: &impl Tickets) -> Option<&Bytes> {
        self.reads.get(id_of(stored, tickets)?)
    }

    /// Has an entry's value decompressed for a ticket, if it needs that. A cold one must have been added to the ticket.
    pub fn decompress_for(
        &mut self,
        ticket: TicketId,
        stored: Stored<'_>,
        tickets: &mut impl Tickets,
    ) {
        let Some((codec, id)) = stored.long_codec().zip(id_of(stored, tickets)) else { return };
        let dictionary = Arc::clone(&self.numbers.get(codec.dictionary).dictionary);
        let chunks = match stored {
            Stored::Compressed(compressed) => Some(compressed.blocks.to_chunks()),
            Stored::Plain(_) | Stored::Cold(_) => None,
        };
        let input = Input { dictionary, codec, chunks };
        self.reads.add(ticket, id, input, tickets);
    }

    pub fn release_decompressed(&mut self, ticket: TicketId, tickets: &mut impl Tickets) {
        self.reads.release(ticket, tickets);
    }
}

#[inline]
fn id_of(stored: Stored<'_>, tickets: &impl Tickets) -> Option<ValueId> {
    stored.long_codec()?;
    match stored {
        Stored::Compressed(Compressed { blocks: StoredBytes::Chunked(chunks), .. }) => {
            Some(ValueId::InMemory(chunks.address()))
        }
        Stored::Cold(value) => tickets.id_of(value).map(ValueId::Cold),
        Stored::Plain(_) | Stored::Compressed(_) => None,
    }
}
