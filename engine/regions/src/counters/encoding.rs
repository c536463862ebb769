//! This module encodes a counter for its shard's table, for files and for other regions. `docs/disk-formats.md` describes
//! the format.

use ringlane_base::wire::{Malformed, Reader, Wire, choices, fields, read_whole, write_list};
use ringlane_entries::metadata::Dot;

use super::{CELLS_MAX, Cell, Counter, Deadline, Deletion, Properties, Reading, TAGS_BYTES_MAX};
use crate::format::{COUNTER_BYTES_MAX, are_valid_tags};
use crate::vector::{INCARNATIONS_MAX, VersionVector};

const DOT_BYTES: usize = 12;
const READING_BYTES_MAX: usize = 8 + 19;
const CELL_BYTES_MAX: usize = 2 * (DOT_BYTES + READING_BYTES_MAX + 1);
const _: () = assert!(
    CELLS_MAX * CELL_BYTES_MAX + 2 * INCARNATIONS_MAX * DOT_BYTES + TAGS_BYTES_MAX + 64
        <= COUNTER_BYTES_MAX
);

/// The first byte of a counter, which saves decoding the rest.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Live,
    /// The key does not exist, and the record is forgotten like a tombstone.
    Deleted,
    /// Like `Deleted`, but the record carries a request. It does not count against the limit of tombstones, or one
    /// reset would cause the next.
    Requested,
}

impl Status {
    /// The status of a record with this content, which is empty for a tombstone.
    #[inline]
    pub fn of(content: &[u8]) -> Self {
        Self::read(&mut Reader::new(content)).unwrap_or(Self::Deleted)
    }
}

/// The dots of a valid counter's changes.
pub fn changes_of(content: &[u8]) -> VersionVector {
    <(Status, VersionVector)>::read(&mut Reader::new(content)).map_or_default(|it| it.1)
}

/// The encoded ids of a valid counter's cells that are not deleted.
pub fn live_cells_of(content: &[u8]) -> Vec<u8> {
    let mut ids = Vec::new();
    read_whole::<Counter>(content)
        .unwrap_or_default()
        .live_cells()
        .for_each(|it| it.id.write(&mut ids));
    ids
}

/// Decodes the result of `live_cells_of`.
pub fn cell_ids(encoded: &[u8]) -> impl Iterator<Item = Dot> {
    encoded.chunks(DOT_BYTES).take(CELLS_MAX).filter_map(|it| read_whole(it).ok())
}

impl Counter {
    /// Whether these bytes are a counter whose last change has this dot.
    pub fn is_valid(content: &[u8], dot: Dot) -> bool {
        read_whole::<Self>(content).is_ok_and(|counter| {
            let Self { cells, requests, properties, .. } = &counter;
            let is_valid = |cell: &Cell| {
                (cell.id.stamp..=dot.stamp).contains(&cell.latest.stamp)
                    && cell.deletion.is_none_or(|it| {
                        it.dot <= dot && it.up_to <= cell.latest && cell.id.stamp <= it.up_to.stamp
                    })
            };
            (counter.dot(), counter.status()) == (dot, Status::of(content))
                && requests.iter().chain([properties.dot]).all(|it| it <= dot)
                && cells.is_sorted_by(|a, b| a.id < b.id)
                && cells.iter().all(is_valid)
                && properties.tags.len() <= TAGS_BYTES_MAX
                && are_valid_tags(&properties.tags)
        })
    }

    fn status(&self) -> Status {
        match self.live_cells().next() {
            Some(_) => Status::Live,
            None if self.requests.is_empty() => Status::Deleted,
            None => Status::Requested,
        }
    }
}

impl Wire<'_> for Counter {
    fn write(&self, out: &mut Vec<u8>) {
        out.reserve((1 + self.cells.len()) * CELL_BYTES_MAX);
        self.status().write(out);
        self.changes.write(out);
        self.requests.write(out);
        self.properties.write(out);
        write_list(&self.cells, out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        Status::read(from)?;
        let (changes, requests, properties) =
            (Wire::read(from)?, Wire::read(from)?, Wire::read(from)?);
        let count = usize::from(u16::read(from)?);
        if count > CELLS_MAX {
            return Err(Malformed::TooLong);
        }
        let cells = (0..count).map(|_| Cell::read(from)).collect::<Result<_, _>>()?;
        Ok(Self { changes, requests, cells, properties })
    }
}

impl Wire<'_> for Properties {
    fn write(&self, out: &mut Vec<u8>) {
        ((self.dot, self.deadline), (self.sliding_ms, &self.tags[..])).write(out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let ((dot, deadline), (sliding_ms, tags)): (_, (_, &[u8])) = Wire::read(from)?;
        Ok(Self { dot, deadline, sliding_ms, tags: tags.to_vec() })
    }
}

/// The sum is a zigzag-encoded integer of variable length.
impl Wire<'_> for Reading {
    fn write(&self, out: &mut Vec<u8>) {
        self.stamp.write(out);
        let mut bits = ((self.sum << 1) ^ (self.sum >> (i128::BITS - 1))).cast_unsigned();
        while bits >= 0x80 {
            out.push(bits as u8 | 0x80);
            bits >>= 7;
        }
        out.push(bits as u8);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let (stamp, mut bits) = (Wire::read(from)?, 0);
        for shift in (0..u128::BITS).step_by(7) {
            let byte = u8::read(from)?;
            bits |= u128::from(byte & 0x7F) << shift;
            if byte < 0x80 {
                return Ok(Self {
                    stamp,
                    sum: (bits >> 1).cast_signed() ^ -(bits & 1).cast_signed(),
                });
            }
        }
        Err(Malformed::TooLong)
    }
}

fields! {
    Cell { id, latest, deletion, is_open }
    Deletion { up_to, dot }
}

choices! {
    Status { 0 Live 1 Deleted 2 Requested }
    Deadline { 0 Never 1 At(ms) 2 Span(ms) }
}
