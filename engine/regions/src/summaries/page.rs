//! This module defines the unit in which a summary is replicated, saved and sent. `docs/region-formats.md` describes its
//! encoding.

use ringlane_base::Database;
use ringlane_base::wire::{Malformed, Reader, Wire};
use ringlane_entries::metadata::Dot;

use super::bloom::{Block, PAGE_BLOCKS_MAX, PAGES_MAX, halved, page_blocks};
use super::scope::Scope;
use super::{FLUSH_ALL_ID, OVERFLOW_ID, Place};
use crate::rooms::Room;
use crate::vector::VersionVector;

/// One page of a summary's filter, with the summary's other fields. Pages may be joined twice, and in any order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Page {
    pub(super) place: Place,
    pub(super) pages: u16,
    pub(super) open_for: Option<Room>,
    pub(super) scope: Scope,
    pub(super) dots: VersionVector,
    pub(super) blocks: Vec<Block>,
}

impl Page {
    /// The summary of a flush, which needs no filter.
    pub fn of_flush(database: Option<Database>, dot: Dot) -> Self {
        Self {
            place: Place { id: database.map_or(FLUSH_ALL_ID, |it| it.0.into()), page: 0 },
            scope: Scope::of_database(database),
            dots: VersionVector::from_iter([dot]),
            ..Self::default()
        }
    }

    pub fn dots(&self) -> &VersionVector {
        &self.dots
    }

    /// Prepares a page from another region for a filter of at most this many blocks, to which no tombstone is added here.
    pub fn adopt(&mut self, blocks: usize) {
        self.open_for = None;
        // Each page would take a block, however small this region is.
        if usize::from(self.pages) > blocks {
            (self.place, self.pages) = (Place { id: OVERFLOW_ID, page: 0 }, 0);
            self.blocks.clear();
        }
        while self.blocks.len() > page_blocks(blocks, self.pages.into()) {
            self.blocks = halved(&self.blocks);
        }
    }
}

impl Wire<'_> for Page {
    fn write(&self, out: &mut Vec<u8>) {
        ((self.place.id, self.place.page), (self.pages, self.open_for)).write(out);
        self.scope.write(out);
        self.dots.write(out);
        (self.blocks.len() as u16).write(out);
        out.extend(self.blocks.as_flattened().iter().flat_map(|word| word.to_le_bytes()));
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let ((id, page), (pages, open_for)): ((_, u16), (u16, _)) = Wire::read(from)?;
        let (scope, dots) = Wire::read(from)?;
        let count = usize::from(u16::read(from)?);
        if usize::from(pages) > PAGES_MAX || count > PAGE_BLOCKS_MAX {
            return Err(Malformed::TooLong);
        }
        let place = Place { id, page };
        if page >= pages.max(1) || place.has_filter() != (pages > 0) {
            return Err(Malformed::Meaningless);
        }
        let mut blocks = vec![Block::default(); count];
        for word in blocks.as_flattened_mut() {
            *word = u32::read(from)?;
        }
        Ok(Self { place, pages, open_for, scope, dots, blocks })
    }
}
