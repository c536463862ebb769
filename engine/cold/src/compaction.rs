//! This module decides when compaction runs and which extent it empties, and holds its progress.
//!
//! While less than 4/5 of the file is live, the extent with the most dead bytes is rewritten. Beyond that, the keys of
//! the oldest extent are evicted, but only to make room for writes. Protected keys are rewritten in either case.

use std::ops::Range;

use bytes::Bytes;
use ringlane_entries::cursor::Cursor;
use ringlane_entries::tickets::FetchTicket;
use smallvec::SmallVec;

use crate::extents::Extents;
use crate::writer::{BUFFERS_MAX, Writer};

/// An extent is worth rewriting if that frees this part of it.
pub const GAIN_PART_MIN: usize = 16;
/// The pause after a search that found no extent. It doubles with each futile compaction, up to the maximum.
const PAUSE_MS: u64 = 4;
const PAUSE_MS_MAX: u64 = 512;

/// The emptying of one extent, which it holds.
pub(crate) struct Compaction {
    pub extent: usize,
    pub evicts: bool,
    /// The offset of the next record.
    pub cursor: u64,
    pub stage: Stage,
    /// The bytes that were dead at the start, or have been evicted.
    pub gained_bytes: usize,
    /// A live record had to stay, because there was no room for it.
    pub is_partial: bool,
    /// The next record waits for a write buffer.
    pub needs_buffer: bool,
}

pub enum Stage {
    /// At least this many bytes at the cursor have to be read.
    Wants(usize),
    Reading,
    /// These are the bytes at the cursor.
    Parsing(Bytes),
    /// The records cannot be read or parsed, so the tables are searched for the entries that point into the extent.
    Searching {
        place: (usize, Cursor),
        ticket: Option<FetchTicket>,
    },
}

impl Stage {
    pub fn search() -> Self {
        Self::Searching { place: Default::default(), ticket: None }
    }
}

#[derive(Default)]
pub(crate) struct Compactor {
    pub current: Option<Compaction>,
    /// Something has happened that may make an extent worth emptying.
    has_changes: bool,
    /// Clients have written since enough extents were last free.
    has_writes: bool,
    has_found_nothing: bool,
    /// The number of compactions in a row that gained next to nothing.
    futile: u32,
    pause_ms: u64,
}

impl Compactor {
    pub fn note_change(&mut self) {
        self.has_changes = true;
    }

    pub fn note_writes(&mut self) {
        (self.has_changes, self.has_writes) = (true, true);
    }

    /// Whether waiting for compaction is unlikely to bring free space.
    pub fn is_exhausted(&self) -> bool {
        self.has_found_nothing || self.futile > 0
    }

    pub fn advance(&mut self, elapsed_ms: u64, extents: &Extents) {
        self.pause_ms = self.pause_ms.saturating_sub(elapsed_ms);
        if !extents.is_short() {
            *self = Self { current: self.current.take(), ..Self::default() };
        }
    }

    /// The time until `begin` should be called.
    pub fn due_ms(&self, extents: &Extents) -> Option<u64> {
        (self.has_changes && self.current.is_none() && extents.is_short()).then_some(self.pause_ms)
    }

    /// Begins to empty an extent, if one is worth it.
    pub fn begin(&mut self, extents: &mut Extents, writer: &Writer, may_evict: bool) {
        let unwritten: SmallVec<usize, BUFFERS_MAX> =
            writer.offsets().map(|it| extents.index_of(it)).collect();
        let choice = self.choose(extents, &unwritten, may_evict && self.has_writes);
        (self.has_changes, self.has_found_nothing) = (false, choice.is_none());
        let Some((extent, evicts)) = choice else {
            self.pause_ms = PAUSE_MS;
            return;
        };
        let (cursor, gained_bytes) = (extents.start_of(extent), extents.get(extent).dead_bytes);
        extents.hold(cursor);
        self.current = Some(Compaction {
            extent,
            evicts,
            cursor,
            stage: Stage::Wants(0),
            gained_bytes,
            is_partial: false,
            needs_buffer: false,
        });
    }

    /// Returns an extent, and whether its keys are evicted.
    fn choose(
        &self,
        extents: &Extents,
        unwritten: &[usize],
        may_evict: bool,
    ) -> Option<(usize, bool)> {
        let candidates = extents.closed().filter(|(index, _)| !unwritten.contains(index));
        let (emptiest, extent) = candidates.clone().max_by_key(|(_, it)| it.dead_bytes)?;

        // Rewriting a half-empty extent is cheap enough to spare the keys of a crowded file too.
        let part = if may_evict && extents.is_crowded() && self.futile.is_multiple_of(2) {
            2
        } else {
            GAIN_PART_MIN
        };
        if extent.dead_bytes >= extents.extent_bytes() / part {
            return Some((emptiest, false));
        }
        let (oldest, _) = candidates.min_by_key(|(_, it)| it.sequence)?;
        may_evict.then_some((oldest, true))
    }

    pub fn wants_read(&self) -> bool {
        matches!(self.current, Some(Compaction { stage: Stage::Wants(_), .. }))
    }

    /// Returns the range of the file that has to be read next.
    pub fn begin_read(&mut self, extents: &Extents, usual_bytes: usize) -> Option<Range<u64>> {
        let current = self.current.as_mut()?;
        let Stage::Wants(bytes) = current.stage else { return None };
        current.stage = Stage::Reading;
        Some(
            current.cursor
                ..extents
                    .end_of(current.extent)
                    .min(current.cursor + bytes.max(usual_bytes) as u64),
        )
    }

    /// Takes the result of that read.
    pub fn end_read(&mut self, bytes: Option<Bytes>) {
        let current = self.current.as_mut().expect("a compaction waits for its read");
        current.stage = bytes.map_or_else(Stage::search, Stage::Parsing);
    }

    /// Ends a compaction that was taken out of `current`. Returns whether its extent is empty.
    pub fn end(&mut self, ended: &Compaction, extents: &mut Extents) -> bool {
        let is_empty = extents.get(ended.extent).live_bytes == 0;
        extents.release(extents.start_of(ended.extent));
        self.has_changes = is_empty;
        if is_empty && ended.gained_bytes >= extents.extent_bytes() / GAIN_PART_MIN {
            self.futile = 0;
        } else {
            self.futile = self.futile.wrapping_add(1);
            self.pause_ms =
                PAUSE_MS.saturating_mul(2u64.saturating_pow(self.futile)).min(PAUSE_MS_MAX);
            // An idle store must not move protected keys around for ever.
            self.has_writes = false;
        }
        is_empty
    }
}
