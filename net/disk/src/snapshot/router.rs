//! This module divides the changes of a long collection among parts, each of which is a short collection of the same type.
//! It holds no elements. Like a store, it ignores the changes that do not fit.
//!
//! - The members of a hash, set or sorted set go by their hashes.
//! - A list is a row of parts, of which the router knows the lengths.
//! - The entries of a stream go by their ids, and everything else goes to one further part.

use std::collections::VecDeque;
use std::io;

use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_store::TypeName;
use ringlane_store::types::{
    End, HashChange, ListChange, SetChange, SortedChange, StreamChange, StreamId, member_hash,
};

use super::pieces::{PieceFile, SealedFile};
use super::scratch::{OVERHEAD_BYTES, Scratch};
use super::split::Spread;

/// The most parts of a hash, set or sorted set. One that fills the whole memory needs about 2,000.
const SPREAD_PARTS_MAX: usize = 4096;

/// The part of a stream that has its groups and its counters.
pub const STREAM_REST: usize = 0;

pub enum Change<'a> {
    Hash(HashChange<'a>),
    Set(SetChange<'a>),
    Sorted(SortedChange<'a>),
    List(ListChange<'a>),
    Stream(StreamChange<'a>),
}

impl<'a> Change<'a> {
    pub fn read(type_name: TypeName, from: &mut Reader<'a>) -> Result<Self, Malformed> {
        match type_name {
            TypeName::String => Err(Malformed::Meaningless),
            TypeName::Hash => Wire::read(from).map(Self::Hash),
            TypeName::Set => Wire::read(from).map(Self::Set),
            TypeName::SortedSet => Wire::read(from).map(Self::Sorted),
            TypeName::List => Wire::read(from).map(Self::List),
            TypeName::Stream => Wire::read(from).map(Self::Stream),
        }
    }
}

/// A part of a list or a stream.
struct Part {
    index: usize,
    /// The memory that everything which was added to it is expected to take.
    bytes: usize,
    /// The length of a list's part, and the first id of a stream's.
    length: u64,
    first: StreamId,
}

pub struct Router {
    file: PieceFile,
    encoded: Vec<u8>,
    part_bytes: usize,
    /// The number of parts for members.
    spread_count: usize,
    spread: Spread,
    row: VecDeque<Part>,
    last_index: usize,
    length: u64,
    /// The fields of `StreamChange::State`, and the last id that was added.
    last: StreamId,
    added: u64,
    deleted: StreamId,
    last_added: StreamId,
}

impl Router {
    /// `bytes` is the memory that all changes are expected to take in a store.
    pub fn new(type_name: TypeName, bytes: usize, scratch: &Scratch) -> io::Result<Self> {
        let part_bytes = scratch.part_bytes();
        let count = (1 + bytes / part_bytes).min(SPREAD_PARTS_MAX);
        let is_row = matches!(type_name, TypeName::List | TypeName::Stream);
        let mut router = Self {
            file: PieceFile::create(scratch, count, part_bytes)?,
            encoded: Vec::new(),
            part_bytes,
            spread_count: if is_row { 0 } else { count },
            spread: Spread::new(count),
            row: VecDeque::new(),
            last_index: STREAM_REST,
            length: 0,
            last: StreamId::MIN,
            added: 0,
            deleted: StreamId::MIN,
            last_added: StreamId::MIN,
        };
        if type_name == TypeName::Stream {
            router.send_stream_state()?;
        }
        Ok(router)
    }

    pub fn route(&mut self, change: &Change<'_>) -> io::Result<()> {
        match change {
            Change::Hash(
                it @ (HashChange::Set { field: member, .. }
                | HashChange::Expire { field: member, .. }
                | HashChange::Remove { field: member }),
            ) => self.send_by_hash(member, it),
            Change::Set(it @ (SetChange::Add { member } | SetChange::Remove { member })) => {
                self.send_by_hash(member, it)
            }
            Change::Sorted(
                it @ (SortedChange::Put { member, .. } | SortedChange::Remove { member }),
            ) => self.send_by_hash(member, it),
            Change::List(it) => self.route_list(it),
            Change::Stream(it) => self.route_stream(it),
        }
    }

    /// Returns the file, and the indexes of the parts with elements in their order.
    pub fn finish(mut self, type_name: TypeName) -> io::Result<(SealedFile, Vec<usize>)> {
        if type_name == TypeName::Stream {
            self.send_stream_state()?;
        }
        let order = (0..self.spread_count).chain(self.row.iter().map(|it| it.index)).collect();
        Ok((self.file.seal()?, order))
    }

    fn send<'a>(&mut self, index: usize, change: &impl Wire<'a>) -> io::Result<()> {
        self.encoded.clear();
        change.write(&mut self.encoded);
        self.file.append(index, None, &self.encoded)
    }

    fn send_by_hash<'a>(&mut self, member: &[u8], change: &impl Wire<'a>) -> io::Result<()> {
        self.send(self.spread.part_of(member_hash(member)), change)
    }

    /// Sends a change that adds an element to the part at this place of the row.
    fn add<'a>(&mut self, place: usize, change: &impl Wire<'a>) -> io::Result<()> {
        self.send(self.row[place].index, change)?;
        self.row[place].bytes += self.encoded.len() + OVERHEAD_BYTES;
        self.row[place].length += 1;
        self.length += 1;
        Ok(())
    }

    /// Returns the place of the part at this end, which is a new one if that was full or `must_be_new`.
    fn open_end(&mut self, end: End, must_be_new: bool) -> io::Result<usize> {
        let outer = if end == End::Front { self.row.front() } else { self.row.back() };
        if must_be_new || outer.is_none_or(|it| it.bytes >= self.part_bytes) {
            outer.map_or(Ok(()), |it| self.file.flush(it.index))?;
            self.last_index += 1;
            let part = Part { index: self.last_index, bytes: 0, length: 0, first: StreamId::MIN };
            self.row.insert(if end == End::Front { 0 } else { self.row.len() }, part);
        }
        Ok(if end == End::Front { 0 } else { self.row.len() - 1 })
    }

    fn drop_part(&mut self, place: usize) -> io::Result<()> {
        self.row.remove(place).map_or(Ok(()), |part| self.file.flush(part.index))
    }

    fn route_list(&mut self, change: &ListChange<'_>) -> io::Result<()> {
        match *change {
            ListChange::Push { end, .. } => {
                let place = self.open_end(end, false)?;
                self.add(place, change)
            }
            ListChange::Insert { index, element } if index == self.length => {
                self.route_list(&ListChange::Push { end: End::Back, element })
            }
            ListChange::Insert { index, element } => {
                self.locate(index).map_or(Ok(()), |(place, index)| {
                    self.add(place, &ListChange::Insert { index, element })
                })
            }
            ListChange::Set { index, element } => {
                self.locate(index).map_or(Ok(()), |(place, index)| {
                    self.send(self.row[place].index, &ListChange::Set { index, element })
                })
            }
            ListChange::Pop { end: End::Front, count } => self.remove(0, count.into()),
            ListChange::Pop { end: End::Back, count } => {
                self.remove(self.length.saturating_sub(count.into()), count.into())
            }
            ListChange::Remove { index, count } => self.remove(index, count),
        }
    }

    /// The place of the part that has an element of a list, and its index there. The search begins at the nearer end.
    fn locate(&self, index: u64) -> Option<(usize, u64)> {
        let mut parts = self.row.iter().enumerate();
        if index < self.length / 2 {
            let mut end = 0;
            return parts.find_map(|(place, part)| {
                end += part.length;
                (index < end).then(|| (place, index + part.length - end))
            });
        }
        let mut start = Some(self.length).filter(|length| index < *length)?;
        parts.rev().find_map(|(place, part)| {
            start -= part.length;
            Some((place, index.checked_sub(start)?))
        })
    }

    fn remove(&mut self, first: u64, mut left: u64) -> io::Result<()> {
        if first.checked_add(left).is_none_or(|end| end > self.length) {
            return Ok(());
        }
        while let Some((place, index)) = self.locate(first).filter(|_| left > 0) {
            let count = left.min(self.row[place].length - index);
            self.row[place].length -= count;
            (self.length, left) = (self.length - count, left - count);
            if self.row[place].length == 0 {
                self.drop_part(place)?;
            } else {
                self.send(self.row[place].index, &ListChange::Remove { index, count })?;
            }
        }
        Ok(())
    }

    fn route_stream(&mut self, change: &StreamChange<'_>) -> io::Result<()> {
        match *change {
            StreamChange::Add { id, .. } if id <= self.last => Ok(()),
            StreamChange::Add { id, .. } => {
                // XSETID can lower the last id below those of entries that are gone.
                while self.row.back().is_some_and(|it| it.first >= id) {
                    self.drop_part(self.row.len() - 1)?;
                }
                let place = self.open_end(End::Back, id <= self.last_added)?;
                if self.row[place].length == 0 {
                    self.row[place].first = id;
                }
                (self.last, self.last_added, self.added) = (id, id, self.added + 1);
                self.add(place, change)
            }
            StreamChange::Delete { id } => {
                self.deleted = self.deleted.max(id);
                let place = self.row.partition_point(|it| it.first <= id).checked_sub(1);
                place.map_or(Ok(()), |place| self.send(self.row[place].index, change))
            }
            StreamChange::Trim { before } => {
                while self.row.get(1).is_some_and(|next| next.first <= before) {
                    self.drop_part(0)?;
                }
                let front = self.row.front().map(|it| it.index);
                front.map_or(Ok(()), |index| self.send(index, change))
            }
            StreamChange::State { last, added, deleted } => {
                (self.last, self.added, self.deleted) = (last, added, deleted);
                Ok(())
            }
            StreamChange::Group { .. }
            | StreamChange::GroupRemove { .. }
            | StreamChange::Consumer { .. }
            | StreamChange::ConsumerRemove { .. }
            | StreamChange::Pending { .. }
            | StreamChange::Settled { .. } => self.send(STREAM_REST, change),
        }
    }

    fn send_stream_state(&mut self) -> io::Result<()> {
        let Self { last, added, deleted, .. } = *self;
        self.send(STREAM_REST, &StreamChange::State { last, added, deleted })
    }
}
