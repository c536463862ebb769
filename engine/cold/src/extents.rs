//! This module manages the space of a cold file, which is divided into extents of one size. Records are appended to
//! the open extent. An extent becomes free when none of its records is live and nothing holds it.

use std::collections::VecDeque;

use crate::options::{BLOCK_BYTES_MAX, COLD_FILE_BYTES_MAX};
use crate::record::Place;

const EXTENT_BYTES: u64 = 8 << 20;
/// A small file has smaller extents, so that it has this many, as long as each holds two of the longest records.
const EXTENTS_WANTED: u64 = 64;
const SMALL_EXTENT_BYTES: u64 = (2 << 20) + (16 << 10);
/// Every file has between these many extents. Compaction compares all of them when it chooses one.
const EXTENTS_MIN: u64 = 16;
const EXTENTS_MAX: u64 = 16 << 10;

/// The number of free extents that only compaction may open.
const RESERVED: usize = 1;
/// Compaction tries to keep this part of the extents free, in addition to the reserved ones.
const AHEAD_PART: usize = 16;

/// Who appends a record.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Source {
    Spill,
    Compaction,
}

#[derive(Clone, Copy, Default)]
pub struct Extent {
    /// It grows with each extent that is opened, and is 0 while the extent is free.
    pub sequence: u64,
    pub written_bytes: usize,
    pub live_bytes: usize,
    /// The bytes that rewriting the live records would gain.
    pub dead_bytes: usize,
    /// A write has failed, so the records may have a gap.
    pub has_failed: bool,
    /// The number of write buffers, reads and compactions that refer to it.
    holds: u32,
}

#[derive(Default)]
pub struct Extents {
    all: Vec<Extent>,
    extent_bytes: usize,
    /// The file system has space for this many extents, as far as is known. Only those are opened.
    usable: usize,
    /// Extents that were used before come first, so that a sparse file grows only when it must.
    free: VecDeque<usize>,
    open: Option<usize>,
    last_sequence: u64,
    live_bytes: u64,
    used_bytes: u64,
}

impl Extents {
    pub fn new(file_bytes: u64) -> Self {
        let file_bytes = file_bytes.min(COLD_FILE_BYTES_MAX);
        let wanted = (file_bytes / EXTENTS_WANTED).clamp(SMALL_EXTENT_BYTES, EXTENT_BYTES);
        let bytes = wanted.clamp(file_bytes / EXTENTS_MAX, file_bytes / EXTENTS_MIN) as usize;
        let extent_bytes = (bytes / BLOCK_BYTES_MAX).max(1) * BLOCK_BYTES_MAX;
        let count = (file_bytes / extent_bytes as u64).min(EXTENTS_MAX) as usize;
        Self {
            all: vec![Extent::default(); count],
            extent_bytes,
            usable: count,
            free: (0..count).collect(),
            ..Self::default()
        }
    }

    pub fn memory_bytes(&self) -> usize {
        self.all.len() * (size_of::<Extent>() + size_of::<usize>())
    }

    pub fn extent_bytes(&self) -> usize {
        self.extent_bytes
    }

    pub fn capacity_bytes(&self) -> u64 {
        self.start_of(self.usable)
    }

    pub fn live_bytes(&self) -> u64 {
        self.live_bytes
    }

    pub fn used_bytes(&self) -> u64 {
        self.used_bytes
    }

    pub fn get(&self, index: usize) -> &Extent {
        &self.all[index]
    }

    pub fn index_of(&self, offset: u64) -> usize {
        (offset / self.extent_bytes as u64) as usize
    }

    pub fn start_of(&self, index: usize) -> u64 {
        index as u64 * self.extent_bytes as u64
    }

    /// The offset at which the records of an extent end.
    pub fn end_of(&self, index: usize) -> u64 {
        self.start_of(index) + self.all[index].written_bytes as u64
    }

    pub fn place(&self, offset: u64) -> Place {
        Place { offset, sequence: self.all[self.index_of(offset)].sequence }
    }

    /// The usable extents that have live records and take no more.
    pub fn closed(&self) -> impl Iterator<Item = (usize, &Extent)> + Clone {
        let usable = self.all[..self.usable].iter().enumerate();
        usable.filter(|(index, extent)| extent.live_bytes > 0 && self.open != Some(*index))
    }

    /// Whether so few extents are free that compaction is due.
    pub fn is_short(&self) -> bool {
        self.free.len() < RESERVED + self.usable.div_ceil(AHEAD_PART)
    }

    /// Whether so much of the file is live that compaction rewrites many bytes for each that it frees.
    pub fn is_crowded(&self) -> bool {
        self.live_bytes >= self.capacity_bytes() / 5 * 4
    }

    /// The bytes that are left in the open extent.
    pub fn open_bytes(&self) -> usize {
        self.open.map_or(0, |index| self.extent_bytes - self.all[index].written_bytes)
    }

    /// Whether a record of this length can be appended. Once compaction has opened the reserve, all of it is its own.
    pub fn has_room(&self, bytes: usize, source: Source) -> bool {
        let reserved = if source == Source::Spill { RESERVED } else { 0 };
        self.free.len() >= reserved + usize::from(bytes > self.open_bytes())
    }

    /// Takes the space for a record, for which there must be room. It is not live before `count` says so.
    pub fn allocate(&mut self, bytes: usize) -> Place {
        if bytes > self.open_bytes() {
            self.close();
            let index = self.free.pop_front().expect("the caller has checked for room");
            self.last_sequence += 1;
            self.all[index].sequence = self.last_sequence;
            self.open = Some(index);
        }
        let index = self.open.expect("it has room");
        let place = self.place(self.end_of(index));
        self.all[index].written_bytes += bytes;
        self.used_bytes += bytes as u64;
        place
    }

    /// Skips the rest of a block of the open extent. Avoidable padding counts as dead.
    pub fn pad(&mut self, bytes: usize, is_avoidable: bool) {
        let extent = &mut self.all[self.open.expect("a buffer is open only in the open extent")];
        extent.written_bytes += bytes;
        extent.dead_bytes += if is_avoidable { bytes } else { 0 };
        self.used_bytes += bytes as u64;
    }

    /// Counts a record that has become live, or dead.
    pub fn count(&mut self, offset: u64, bytes: usize, is_live: bool) {
        let index = self.index_of(offset);
        let extent = &mut self.all[index];
        if is_live {
            extent.live_bytes += bytes;
            self.live_bytes += bytes as u64;
        } else {
            extent.live_bytes -= bytes;
            extent.dead_bytes += bytes;
            self.live_bytes -= bytes as u64;
            self.free_if_unused(index);
        }
    }

    /// Keeps the extent at this offset from being reused until `release`.
    pub fn hold(&mut self, offset: u64) {
        let index = self.index_of(offset);
        self.all[index].holds += 1;
    }

    pub fn release(&mut self, offset: u64) {
        let index = self.index_of(offset);
        self.all[index].holds -= 1;
        self.free_if_unused(index);
    }

    /// Stops appending to the extent in which a write has failed. No write buffer may be open.
    pub fn note_failure(&mut self, offset: u64, is_out_of_space: bool) {
        let index = self.index_of(offset);
        self.all[index].has_failed = true;
        if is_out_of_space {
            self.usable = self.usable.min(index);
            self.free.retain(|free| *free < index);
        }
        if let Some(open) = self.open.filter(|open| *open == index || *open >= self.usable) {
            self.all[open].dead_bytes += self.open_bytes();
            self.close();
        }
    }

    /// Whether the file system has refused space that is needed now, and the last extent that was added has been tried.
    pub fn wants_to_grow(&self) -> bool {
        self.usable < self.all.len()
            && (self.free.len() <= RESERVED
                || (self.is_short() && self.all[self.usable - 1].sequence != 0))
    }

    /// Makes one more extent usable. It is the next to be opened, which shows whether there is space for it.
    pub fn grow(&mut self) {
        if self.all[self.usable].sequence == 0 {
            self.free.push_front(self.usable);
        }
        self.usable += 1;
    }

    fn close(&mut self) {
        if let Some(index) = self.open.take() {
            self.free_if_unused(index);
        }
    }

    fn free_if_unused(&mut self, index: usize) {
        let extent = self.all[index];
        if extent.live_bytes > 0 || extent.holds > 0 || self.open == Some(index) {
            return;
        }
        debug_assert!(extent.sequence != 0, "an extent is freed once");
        self.used_bytes -= extent.written_bytes as u64;
        self.all[index] = Extent::default();
        match (index < self.usable, extent.has_failed) {
            (true, false) => self.free.push_front(index),
            (true, true) => self.free.push_back(index),
            (false, _) => {}
        }
    }
}
