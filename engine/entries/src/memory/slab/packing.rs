//! This module compacts the pages of a size class. Entries move from the end of the emptiest page into free cells
//! (*holes*), and that page's unused end goes back to the system. Hash tables can only be moved by the segments that
//! own them, so for them the module only chooses the pages to be emptied.

use super::{
    CellPlace, Handle, LeavingPage, Metadata, NONE_CELL, NONE_PAGE, PageState, Slab, UNIT,
};
use crate::memory::arena::system_page_bytes;
use crate::memory::classes::{Class, PAGE_BYTES};

/// The number of pages of a size class that `pack` searches for the emptiest.
const CANDIDATES_MAX: usize = 64;

/// The number of pages that one call of `choose_leaving_tables` checks in each size class.
const TABLE_PAGES_MAX: usize = 1024;

/// Tables are moved if their size class has at least this many free bytes.
const TABLE_FREE_BYTES_MIN: usize = 16 << 10;

/// An entry that has been copied to another cell, and whose handle has yet to be updated.
#[derive(Clone, Copy)]
pub struct Move {
    pub from: CellPlace,
    pub to: CellPlace,
}

impl Move {
    /// A placeholder for initialising arrays.
    pub const NONE: Self = Self { from: CellPlace::NONE, to: CellPlace::NONE };

    /// Points the entry's handle at its new cell.
    pub fn apply(self, handle: &mut Handle) {
        assert!(handle.is_at(self.from), "the handle is that of the entry");
        *handle = Handle::new(self.to.0);
    }
}

/// A set of the cells of one page.
pub(super) struct Cells([u64; PAGE_BYTES / 16 / 64]);

impl Cells {
    pub(super) fn has(&self, cell: usize) -> bool {
        self.0[cell / 64] >> (cell % 64) & 1 == 1
    }

    fn flip(&mut self, cell: usize) {
        self.0[cell / 64] ^= 1 << (cell % 64);
    }
}

impl Slab {
    /// The bytes of the free cells of a class that are backed by memory.
    pub fn free_bytes_of(&self, class: Class) -> usize {
        self.metadata.borrow().classes[class.index()].free_cells * class.bytes()
    }

    /// Moves up to `moves.len()` entries off the end of an almost empty page of the class, and gives that page's unused
    /// end back. Returns the number of moves. 0 means that no entry of the class can be moved into a free cell.
    ///
    /// # Safety
    /// The caller applies each move before the entry's handle is used. `moves` is empty for a class of tables.
    pub unsafe fn pack(&self, class: Class, moves: &mut [Move]) -> usize {
        let mut metadata = self.metadata.borrow_mut();
        let candidates = metadata.partial_pages(class).take(CANDIDATES_MAX);
        let Some(number) = candidates.min_by_key(|page| metadata.pages[*page as usize].used) else {
            return 0;
        };
        let offset_of = |cell: usize| number as usize * PAGE_BYTES + cell * class.bytes();
        let place_of = |offset: usize| CellPlace((offset / UNIT) as u64);
        let mut free = self.freed_cells(&metadata, number);
        let mut end = usize::from(metadata.pages[number as usize].fresh);
        let (mut other, mut hole, mut count) = (metadata.classes[class.index()].partial, 0, 0);
        loop {
            end = (0..end).rfind(|cell| !free.has(*cell)).map_or(0, |last| last + 1);
            if end == 0 || count == moves.len() {
                break;
            }
            let to = if let Some(offset) = metadata.cell_in_other_page(self, number, &mut other) {
                offset
            } else {
                let Some(found) = (hole..end).find(|cell| free.has(*cell)) else { break };
                hole = found;
                free.flip(hole);
                offset_of(hole)
            };
            end -= 1;
            // SAFETY: both cells are in the arena and of this class. The first is live, and the second was free.
            unsafe {
                let base = self.base.get();
                base.add(to).copy_from_nonoverlapping(base.add(offset_of(end)), class.bytes());
            }
            moves[count] = Move { from: place_of(offset_of(end)), to: place_of(to) };
            count += 1;
        }
        metadata.shorten(self, number, end, &free);
        count
    }

    /// Chooses table pages to empty, whose tables fit elsewhere. No cells are allocated from them until they are empty
    /// or `keep_tables` is called.
    pub fn choose_leaving_tables(&self) -> Vec<LeavingPage> {
        let mut metadata = self.metadata.borrow_mut();
        let mut leaving = Vec::new();
        for class in Class::all().filter(|class| !class.holds_entries()) {
            // Emptying a page removes its own holes, and fills one hole elsewhere for each of its tables.
            let mut holes = metadata.classes[class.index()].free_cells;
            let mut pages: Vec<u32> = metadata.partial_pages(class).take(TABLE_PAGES_MAX).collect();
            pages.sort_unstable_by_key(|page| metadata.pages[*page as usize].used);
            for number in pages {
                if holes * class.bytes() < TABLE_FREE_BYTES_MIN {
                    break;
                }
                holes = holes.saturating_sub(metadata.pages[number as usize].backed_cells.into());
                leaving.push(metadata.leave(number));
            }
        }
        leaving
    }

    /// Whether the address lies in a page that is being emptied.
    pub fn is_leaving(&self, address: *const u8) -> bool {
        let number = address.addr().wrapping_sub(self.base.get().addr()) / PAGE_BYTES;
        self.metadata.borrow().pages.get(number).is_some_and(|it| it.state == PageState::Leaving)
    }

    /// Allows allocation again from the pages of `choose_leaving_tables` that have not become empty.
    pub fn keep_tables(&self, pages: &[LeavingPage]) {
        for page in pages {
            // A page that became empty may since have been reused for entries, and been chosen for compaction.
            if !self.metadata.borrow().pages[page.0 as usize].class.holds_entries() {
                self.stay(*page);
            }
        }
    }

    /// The cells of a page that were used and are free again.
    pub(super) fn freed_cells(&self, metadata: &Metadata, number: u32) -> Cells {
        let page = &metadata.pages[number as usize];
        let (mut free, mut cell) = (Cells([0; PAGE_BYTES / 16 / 64]), page.free);
        while cell != NONE_CELL {
            free.flip(cell.into());
            cell = self.next_free(number, page.class, cell);
        }
        free
    }
}

impl Metadata {
    fn partial_pages(&self, class: Class) -> impl Iterator<Item = u32> {
        let listed = |number: u32| Some(number).filter(|number| *number != NONE_PAGE);
        let first = listed(self.classes[class.index()].partial);
        std::iter::successors(first, move |number| listed(self.pages[*number as usize].next))
    }

    /// Allocates a resident cell in another page of the same size class, for an entry that moves out of page `number`.
    /// The search starts at page `other`. The entry is no longer counted in its old page.
    fn cell_in_other_page(&mut self, slab: &Slab, number: u32, other: &mut u32) -> Option<usize> {
        while *other == number || !self.pages.get(*other as usize)?.has_backed_cell() {
            *other = self.pages[*other as usize].next;
        }
        let class = self.pages[number as usize].class;
        // If this fills page `other`, it leaves the list but keeps its `next` link, so the search can continue from it.
        let offset = self.cell_of(slab, *other, class);
        self.pages[number as usize].used -= 1;
        self.live_bytes -= class.bytes();
        self.add_free_cells(class, 1);
        Some(offset)
    }

    /// Truncates a page to `end` cells, rebuilds its free list from `free`, and releases the unused memory at its end.
    #[allow(clippy::cast_ptr_alignment)] // Cells are 8-aligned.
    fn shorten(&mut self, slab: &Slab, number: u32, end: usize, free: &Cells) {
        let page = &mut self.pages[number as usize];
        (page.fresh, page.free) = (end as u16, NONE_CELL);
        for cell in (0..end).rev().filter(|cell| free.has(*cell)) {
            let offset = number as usize * PAGE_BYTES + cell * page.class.bytes();
            // SAFETY: the cell is free, and in a page that is in use.
            unsafe { slab.base.get().add(offset).cast::<u16>().write(page.free) };
            page.free = cell as u16;
        }
        let needed = (end * page.class.bytes()).next_multiple_of(system_page_bytes());
        if end == 0 {
            self.close_page(number);
        } else if needed < page.backed_bytes() {
            slab.arena
                .get()
                .expect("the arena exists if a page does")
                .give_back_end(number, needed);
            self.set_backed(number, needed);
        }
    }
}
