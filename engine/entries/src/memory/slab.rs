//! This module allocates one lane's entries and small tables. It divides a reserved address range (`arena`) into pages
//! of 64 KiB, and each page into cells of one size class.
//!
//! ```text
//! arena: | page | page | page | …            (taken page by page)
//! page:  | cell | cell | cell | … | rest |   (metadata is kept outside, in `Page`)
//! free cell: | number of the next free cell: u16 | … |
//! ```
//!
//! In a size class with few pages, the last page is resident (*backed*) only as far as it is used, in steps of the
//! system's page size.
//!
//! A `Handle` owns its cell: it cannot be copied, `free` consumes it, and every view of the cell borrows it. A freed
//! cell therefore cannot be read.

pub mod packing;

use std::alloc::{Layout, alloc, dealloc};
use std::cell::{Cell, OnceCell, RefCell};
use std::ptr::NonNull;
use std::sync::Arc;

use ringlane_values::memory::account::size_class;
use ringlane_values::memory::prefetch;

use crate::memory::arena::{Arena, system_page_bytes};
use crate::memory::classes::{CLASS_COUNT, Class, PAGE_BYTES};

/// The units of maintenance work that returning one page to the operating system counts for.
pub const RELEASE_UNITS: usize = 100;

/// The sentinels that end a list of pages or of cells.
const NONE_PAGE: u32 = u32::MAX;
const NONE_CELL: u16 = u16::MAX;

/// A handle with this bit holds the index of an allocation in the global allocator.
const LARGE: u64 = 1 << 39;

/// The alignment of cells. Handles store offsets in this unit, so that 39 bits span 4 TiB.
const UNIT: usize = 8;

/// The largest arena that handles can address.
const ARENA_BYTES_MAX: usize = (LARGE as usize) * UNIT;

/// Debug builds fill freed cells with this byte, to expose any use after free.
const FREED_BYTE: u8 = 0xDD;

/// The unit in which the resident part of a page is measured. The system's page size is a multiple of it.
const STEP_BYTES: usize = 4096;

/// A size class with at least this many pages faults in each new page as a whole, which costs a quarter as much as
/// separate faults. It also asks the helper thread to pre-fault pages.
const BUSY_PAGES_MIN: usize = 16;

/// The number of pages that one call of `emptiest` checks.
const EMPTIEST_WINDOW: usize = 4096;

/// This much of a cell is prefetched. The processor loads the rest in time while it is copied.
const PREFETCHED_BYTES_MAX: usize = 1280;

#[inline(always)]
fn prefetch_range(start: *const u8, bytes: usize) {
    let (mut line, end) =
        (start.map_addr(|it| it & !63), start.wrapping_add(bytes.min(PREFETCHED_BYTES_MAX)));
    while line < end {
        prefetch(line);
        line = line.wrapping_add(64);
    }
}

/// The owning reference to one cell of the slab. Its 40 bits hold the offset in `UNIT`s, or `LARGE` and an index.
#[derive(Debug, PartialEq, Eq)]
#[repr(transparent)]
pub struct Handle([u8; 5]);

impl Handle {
    fn new(value: u64) -> Self {
        let bytes = value.to_le_bytes();
        Self([bytes[0], bytes[1], bytes[2], bytes[3], bytes[4]])
    }

    #[inline]
    fn value(&self) -> u64 {
        let (low, high) = self.0.split_at(4);
        let low = u32::from_le_bytes(low.try_into().expect("four of five bytes"));
        u64::from(low) | u64::from(high[0]) << 32
    }

    /// Whether this handle owns the cell at `place`.
    pub fn is_at(&self, place: CellPlace) -> bool {
        self.value() == place.0
    }
}

/// The position of a live cell. Unlike a `Handle`, it does not own the cell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CellPlace(u64);

impl CellPlace {
    /// A placeholder for initialising arrays.
    pub const NONE: Self = Self(u64::MAX);
}

/// The metadata of one page.
pub struct Page {
    class: Class,
    state: PageState,
    used: u16,
    /// The head of the free list, whose cells are linked through their first two bytes.
    free: u16,
    /// The index of the first cell that has never been used.
    fresh: u16,
    /// The size of the page's resident prefix, in whole cells. `backed_steps` is its size in `STEP_BYTES`.
    backed_cells: u16,
    backed_steps: u8,
    next: u32,
    previous: u32,
}

impl Page {
    fn backed_bytes(&self) -> usize {
        usize::from(self.backed_steps) * STEP_BYTES
    }

    /// Returns the number of free cells that are resident.
    fn free_cells(&self) -> usize {
        usize::from(self.backed_cells - self.used)
    }

    #[inline]
    fn has_backed_cell(&self) -> bool {
        self.used < self.backed_cells
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PageState {
    /// The page belongs to no size class.
    Free,
    /// The page has a free cell, and is in the list of its size class.
    Partial,
    Full,
    /// The page is being emptied, so no cells are allocated from it.
    Leaving,
}

#[derive(Clone, Copy)]
struct ClassMetadata {
    /// The head of the list of pages with free cells.
    partial: u32,
    pages: u32,
    /// The number of resident free cells, excluding pages that are being emptied.
    free_cells: usize,
}

struct Large {
    pointer: NonNull<u8>,
    layout: Layout,
    charged: usize,
}

struct Metadata {
    pages: Vec<Page>,
    classes: [ClassMetadata; CLASS_COUNT],
    /// Free pages that are still backed by memory.
    pool: Vec<u32>,
    pool_bytes: usize,
    /// Free pages given back to the system.
    released: Vec<u32>,
    large: Vec<Option<Large>>,
    large_free: Vec<u32>,
    large_bytes: usize,
    live_bytes: usize,
    table_bytes: usize,
    /// The resident bytes of all pages that have been taken from the arena.
    backed_bytes: usize,
    /// Whether any size class has needed more memory since the last `take_has_grown`.
    has_grown: bool,
    /// The bytes of resident free cells in pages of entries, excluding pages that are being emptied.
    scattered_bytes: usize,
    /// The page at which `emptiest` resumes its scan.
    window: usize,
}

/// One lane's slab. Shared by the store and the tables within it, on one thread.
pub struct Slab {
    /// The start of the arena, or null until it has been reserved.
    base: Cell<*mut u8>,
    arena: OnceCell<Arc<Arena>>,
    /// The helper thread should pre-fault more pages, and has not been asked yet.
    short: Cell<bool>,
    metadata: RefCell<Metadata>,
    /// The number of this lane's slots, which determines the size of the arena.
    slots: usize,
}

/// A page that is being emptied.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeavingPage(u32);

impl Slab {
    /// A slab for a lane with this many slots. Reserves nothing before the first allocation.
    pub fn new(slots: usize) -> Self {
        let class = ClassMetadata { partial: NONE_PAGE, pages: 0, free_cells: 0 };
        let metadata = Metadata {
            pages: Vec::new(),
            classes: [class; CLASS_COUNT],
            pool: Vec::new(),
            pool_bytes: 0,
            released: Vec::new(),
            large: Vec::new(),
            large_free: Vec::new(),
            large_bytes: 0,
            live_bytes: 0,
            table_bytes: 0,
            backed_bytes: 0,
            has_grown: false,
            scattered_bytes: 0,
            window: 0,
        };
        Self {
            base: Cell::new(std::ptr::null_mut()),
            arena: OnceCell::new(),
            short: Cell::new(false),
            metadata: RefCell::new(metadata),
            slots,
        }
    }

    /// Allocates an uninitialised cell for an entry of this size. Returns None if the system or the arena is out of
    /// memory.
    #[inline]
    pub fn allocate(&self, bytes: usize) -> Option<Handle> {
        match Class::of_entry(bytes) {
            Some(class) => {
                let offset = self.metadata.borrow_mut().cell(self, class)?;
                Some(Handle::new((offset / UNIT) as u64))
            }
            None => self.allocate_large(bytes),
        }
    }

    /// Frees the cell. Its contents must already have been dropped.
    #[allow(clippy::needless_pass_by_value)] // Consuming the handle prevents any use after free.
    #[inline]
    pub fn free(&self, handle: Handle) {
        let value = handle.value();
        if value & LARGE == 0 {
            self.metadata.borrow_mut().free_cell(self, value as usize * UNIT);
        } else {
            self.free_large((value & !LARGE) as usize);
        }
    }

    /// Returns a pointer to the cell, which is 8-byte aligned and valid as long as the handle lives.
    #[inline]
    pub fn pointer(&self, handle: &Handle) -> NonNull<u8> {
        let value = handle.value();
        if value & LARGE == 0 {
            // SAFETY: a handle without the `LARGE` bit holds an offset within the arena.
            unsafe { NonNull::new_unchecked(self.base.get().add(value as usize * UNIT)) }
        } else {
            self.large_pointer((value & !LARGE) as usize)
        }
    }

    /// Prefetches an entry's cell, up to `PREFETCHED_BYTES_MAX`.
    #[inline]
    pub fn prefetch_cell(&self, handle: &Handle) {
        let value = handle.value();
        let bytes = if value & LARGE == 0 {
            self.metadata.borrow().pages[value as usize * UNIT / PAGE_BYTES].class.bytes()
        } else {
            PREFETCHED_BYTES_MAX
        };
        prefetch_range(self.pointer(handle).as_ptr(), bytes);
    }

    #[cold]
    fn large_pointer(&self, index: usize) -> NonNull<u8> {
        let metadata = self.metadata.borrow();
        metadata.large[index].as_ref().expect("a handle owns its allocation").pointer
    }

    #[cold]
    fn allocate_large(&self, bytes: usize) -> Option<Handle> {
        let layout = Layout::from_size_align(bytes, 16).ok()?;
        // SAFETY: the layout is not empty: it is above the slab's largest class.
        let pointer = NonNull::new(unsafe { alloc(layout) })?;
        let charged = size_class(bytes);
        let mut metadata = self.metadata.borrow_mut();
        metadata.large_bytes += charged;
        let large = Some(Large { pointer, layout, charged });
        let index = if let Some(index) = metadata.large_free.pop() {
            metadata.large[index as usize] = large;
            u64::from(index)
        } else {
            metadata.large.push(large);
            metadata.large.len() as u64 - 1
        };
        Some(Handle::new(LARGE | index))
    }

    #[cold]
    fn free_large(&self, index: usize) {
        let mut metadata = self.metadata.borrow_mut();
        let large = metadata.large[index].take().expect("a handle owns its allocation");
        metadata.large_bytes -= large.charged;
        metadata.large_free.push(index as u32);
        // SAFETY: the memory was allocated with this layout, and its only handle has been consumed.
        unsafe { dealloc(large.pointer.as_ptr(), large.layout) };
    }

    /// Allocates a cell for a table. Returns None if the table is too large for the slab, or no memory is left.
    pub fn allocate_table(&self, bytes: usize) -> Option<NonNull<u8>> {
        let class = Class::of_table(bytes)?;
        let mut metadata = self.metadata.borrow_mut();
        let offset = metadata.cell(self, class)?;
        metadata.table_bytes += class.bytes();
        // SAFETY: the offset is within the arena.
        Some(unsafe { NonNull::new_unchecked(self.base.get().add(offset)) })
    }

    /// Frees the cell of a table.
    ///
    /// # Safety
    /// The pointer came from `allocate_table` of this slab and is not used again.
    pub unsafe fn free_table(&self, pointer: NonNull<u8>) {
        let offset = pointer.as_ptr() as usize - self.base.get() as usize;
        let mut metadata = self.metadata.borrow_mut();
        let class = metadata.pages[offset / PAGE_BYTES].class;
        debug_assert!(!class.holds_entries());
        metadata.table_bytes -= class.bytes();
        metadata.free_cell(self, offset);
    }

    /// Whether the address lies in the arena.
    pub fn in_arena(&self, pointer: NonNull<u8>) -> bool {
        let offset = (pointer.as_ptr() as usize).wrapping_sub(self.base.get() as usize);
        self.arena.get().is_some_and(|arena| offset < arena.taken_bytes())
    }

    /// Accounts for a table that was allocated or freed in the global allocator.
    pub fn count_outside_table(&self, bytes: usize, is_added: bool) {
        let charged = size_class(bytes);
        let mut metadata = self.metadata.borrow_mut();
        if is_added {
            metadata.large_bytes += charged;
        } else {
            metadata.large_bytes -= charged;
        }
    }

    /// Whether an entry of this size can be allocated without increasing resident memory.
    #[inline]
    pub fn has_cell(&self, bytes: usize) -> bool {
        let metadata = self.metadata.borrow();
        let Some(class) = Class::of_entry(bytes) else { return false };
        if let Some(page) = metadata.pages.get(metadata.classes[class.index()].partial as usize) {
            return page.has_backed_cell();
        }
        match metadata.pool.last() {
            Some(page) => metadata.pages[*page as usize].backed_bytes() >= class.bytes(),
            None => metadata.released.is_empty() && self.pages_ahead() > 0,
        }
    }

    /// Returns the resident bytes, including pre-faulted pages.
    #[inline]
    pub fn resident_bytes(&self) -> usize {
        self.metadata.borrow().backed_bytes + self.pages_ahead() * PAGE_BYTES
    }

    /// Returns whether a size class has needed more memory since the last call.
    pub fn take_has_grown(&self) -> bool {
        std::mem::take(&mut self.metadata.borrow_mut().has_grown)
    }

    #[inline]
    fn pages_ahead(&self) -> usize {
        self.arena.get().map_or(0, |arena| arena.ahead())
    }

    /// Returns the arena if it is short of pre-faulted pages, once per shortage, so that the caller can ask a helper
    /// thread for more.
    #[inline]
    pub fn take_short(&self) -> Option<Arc<Arena>> {
        if !self.short.replace(false) {
            return None;
        }
        self.arena.get().cloned()
    }

    /// Bytes of cells in use.
    #[inline]
    pub fn live_bytes(&self) -> usize {
        self.metadata.borrow().live_bytes
    }

    /// Returns the part of `live_bytes` that tables use.
    #[inline]
    pub fn table_bytes(&self) -> usize {
        self.metadata.borrow().table_bytes
    }

    /// Returns the bytes of the entries and tables in the global allocator.
    #[inline]
    pub fn large_bytes(&self) -> usize {
        self.metadata.borrow().large_bytes
    }

    /// The bytes of the slab's metadata.
    #[inline]
    pub fn metadata_bytes(&self) -> usize {
        let metadata = self.metadata.borrow();
        metadata.pages.capacity() * size_of::<Page>()
            + (metadata.pool.capacity() + metadata.released.capacity()) * size_of::<u32>()
            + metadata.large.capacity() * size_of::<Option<Large>>()
            + size_of::<Self>()
    }

    /// Returns the bytes of pre-faulted pages that have not been used yet.
    pub fn ahead_bytes(&self) -> usize {
        self.pages_ahead() * PAGE_BYTES
    }

    /// Returns the number of free pages that are still resident.
    #[inline]
    pub fn pool_pages(&self) -> usize {
        self.metadata.borrow().pool.len()
    }

    /// Returns the resident bytes of the free pages.
    #[inline]
    pub fn pool_bytes(&self) -> usize {
        self.metadata.borrow().pool_bytes
    }

    /// Returns the resident free bytes within pages that hold entries.
    #[inline]
    pub fn scattered_bytes(&self) -> usize {
        self.metadata.borrow().scattered_bytes
    }

    /// The bytes of the pages that would be free if the entries of each size class were moved together.
    pub fn gatherable_bytes(&self) -> usize {
        let metadata = self.metadata.borrow();
        let pages = |class: Class| metadata.classes[class.index()].free_cells / class.cells();
        Class::all().filter(|class| class.holds_entries()).map(pages).sum::<usize>() * PAGE_BYTES
    }

    /// Releases up to `max` resident free pages to the system, but leaves `keep` in the pool. Returns the number
    /// released.
    pub fn release(&self, keep: usize, max: usize) -> usize {
        let mut metadata = self.metadata.borrow_mut();
        let mut count = 0;
        while metadata.pool.len() > keep && count < max {
            let page = metadata.pool.pop().expect("longer than `keep`");
            self.arena.get().expect("the arena exists if a page does").give_back(page);
            metadata.released.push(page);
            let bytes = metadata.pages[page as usize].backed_bytes();
            metadata.pages[page as usize].backed_steps = 0;
            metadata.backed_bytes -= bytes;
            metadata.pool_bytes -= bytes;
            count += 1;
        }
        count
    }

    /// Releases the pre-faulted pages, and returns their number.
    pub fn release_ahead(&self) -> usize {
        self.arena.get().map_or(0, |arena| arena.give_back_ahead())
    }

    /// Chooses the emptiest of the next few thousand pages whose entries fit into other pages of their size class. No
    /// cells are allocated from it until it is empty or `stay` is called.
    pub fn emptiest(&self) -> Option<LeavingPage> {
        let mut metadata = self.metadata.borrow_mut();
        let count = metadata.pages.len();
        let mut best: Option<(usize, usize)> = None;
        for step in 0..count.min(EMPTIEST_WINDOW) {
            let number = (metadata.window + step) % count;
            let page = &metadata.pages[number];
            if page.state != PageState::Partial || !page.class.holds_entries() {
                continue;
            }
            let free = page.free_cells();
            let elsewhere = metadata.classes[page.class.index()].free_cells - free;
            let free_bytes = free * page.class.bytes();
            if elsewhere >= usize::from(page.used) && best.is_none_or(|(most, _)| free_bytes > most)
            {
                best = Some((free_bytes, number));
            }
        }
        metadata.window = (metadata.window + EMPTIEST_WINDOW) % count.max(1);
        let (_, number) = best?;
        Some(metadata.leave(number as u32))
    }

    /// Fills `places` with the live cells of a page that is being emptied, starting at cell `from`. Returns their
    /// number, and the cell at which to resume.
    pub fn live_cells(
        &self,
        page: LeavingPage,
        from: usize,
        places: &mut [CellPlace],
    ) -> (usize, usize) {
        let metadata = self.metadata.borrow();
        let page_metadata = &metadata.pages[page.0 as usize];
        let class = page_metadata.class;
        let free = self.freed_cells(&metadata, page.0);
        let mut count = 0;
        let mut cell = from;
        while cell < usize::from(page_metadata.fresh) && count < places.len() {
            if !free.has(cell) {
                let offset = page.0 as usize * PAGE_BYTES + cell * class.bytes();
                places[count] = CellPlace((offset / UNIT) as u64);
                count += 1;
            }
            cell += 1;
        }
        (count, cell)
    }

    /// Returns a pointer to the cell at `place`, for reading its entry before the handle is looked up.
    ///
    /// # Safety
    /// The place came from `live_cells` or `pack`, and its cell has not been freed since.
    pub unsafe fn place_pointer(&self, place: CellPlace) -> NonNull<u8> {
        // SAFETY: a place is an offset within the arena.
        unsafe { NonNull::new_unchecked(self.base.get().add(place.0 as usize * UNIT)) }
    }

    /// Whether the page is no longer being emptied, because its last cell has been freed.
    pub fn has_left(&self, page: LeavingPage) -> bool {
        self.metadata.borrow().pages[page.0 as usize].state != PageState::Leaving
    }

    /// Stops emptying a page, so that cells can be allocated from it again.
    pub fn stay(&self, page: LeavingPage) {
        let mut metadata = self.metadata.borrow_mut();
        if metadata.pages[page.0 as usize].state != PageState::Leaving {
            return;
        }
        let metadata_of = &mut metadata.pages[page.0 as usize];
        metadata_of.state = PageState::Full;
        let (class, free, used) = (metadata_of.class, metadata_of.free_cells(), metadata_of.used);
        metadata.add_free_cells(class, free);
        if usize::from(used) < class.cells() {
            metadata.list(page.0);
        }
    }

    #[allow(clippy::cast_ptr_alignment)] // Cells are 8-aligned.
    fn next_free(&self, page: u32, class: Class, cell: u16) -> u16 {
        let offset = page as usize * PAGE_BYTES + usize::from(cell) * class.bytes();
        // SAFETY: a free cell of a page in use holds the number of the next one.
        unsafe { self.base.get().add(offset).cast::<u16>().read() }
    }

    /// Returns the arena, and reserves it on first use. Returns None if the reservation fails.
    #[cold]
    fn arena(&self) -> Option<&Arc<Arena>> {
        if self.arena.get().is_none() {
            let arena = Arena::new(self.slots, ARENA_BYTES_MAX)?;
            self.base.set(arena.base());
            assert!(self.arena.set(Arc::new(arena)).is_ok(), "the arena is set only once");
        }
        self.arena.get()
    }
}

impl Drop for Slab {
    fn drop(&mut self) {
        for large in self.metadata.get_mut().large.drain(..).flatten() {
            // SAFETY: allocated with this layout; its handle can no longer be used.
            unsafe { dealloc(large.pointer.as_ptr(), large.layout) };
        }
    }
}

impl Metadata {
    /// Allocates a cell of this size class, and returns its offset.
    #[inline]
    fn cell(&mut self, slab: &Slab, class: Class) -> Option<usize> {
        let mut number = self.classes[class.index()].partial;
        if number == NONE_PAGE {
            number = self.open_page(slab, class)?;
        }
        Some(self.cell_of(slab, number, class))
    }

    /// Allocates a cell from this page, which must be in the list of this size class, and returns its offset.
    #[inline(always)]
    fn cell_of(&mut self, slab: &Slab, number: u32, class: Class) -> usize {
        if !self.pages[number as usize].has_backed_cell() {
            self.back_cell(slab, number);
        }
        let page = &mut self.pages[number as usize];
        let cell = if page.free == NONE_CELL {
            page.fresh += 1;
            page.fresh - 1
        } else {
            let cell = page.free;
            page.free = slab.next_free(number, class, cell);
            cell
        };
        page.used += 1;
        let full = usize::from(page.used) == class.cells();
        self.remove_free_cells(class, 1);
        self.live_bytes += class.bytes();
        if full {
            self.unlist(number);
            self.pages[number as usize].state = PageState::Full;
        }
        number as usize * PAGE_BYTES + usize::from(cell) * class.bytes()
    }

    #[allow(clippy::cast_ptr_alignment)] // Cells are 8-aligned.
    #[inline]
    fn free_cell(&mut self, slab: &Slab, offset: usize) {
        let number = offset / PAGE_BYTES;
        let page = &mut self.pages[number];
        let class = page.class;
        let cell = class.cell_at(offset % PAGE_BYTES);
        debug_assert_eq!(cell * class.bytes(), offset % PAGE_BYTES);
        debug_assert!(page.used > 0 && page.state != PageState::Free);
        // SAFETY: the cell is in a page in use, is at least 16 bytes long, and has no owner any more.
        unsafe {
            let start = slab.base.get().add(offset);
            if cfg!(debug_assertions) {
                start.write_bytes(FREED_BYTE, class.bytes());
            }
            start.cast::<u16>().write(page.free);
        }
        page.free = cell as u16;
        page.used -= 1;
        self.live_bytes -= class.bytes();
        let (state, empty) = (page.state, page.used == 0);
        if state != PageState::Leaving {
            self.add_free_cells(class, 1);
        }
        if state == PageState::Full {
            self.list(number as u32);
        }
        if empty {
            self.close_page(number as u32);
        }
    }

    #[inline]
    fn add_free_cells(&mut self, class: Class, count: usize) {
        self.classes[class.index()].free_cells += count;
        if class.holds_entries() {
            self.scattered_bytes += count * class.bytes();
        }
    }

    #[inline]
    fn remove_free_cells(&mut self, class: Class, count: usize) {
        self.classes[class.index()].free_cells -= count;
        if class.holds_entries() {
            self.scattered_bytes -= count * class.bytes();
        }
    }

    fn is_busy(&self, class: Class) -> bool {
        self.classes[class.index()].pages as usize >= BUSY_PAGES_MIN
    }

    /// Assigns a free page to this size class.
    #[cold]
    fn open_page(&mut self, slab: &Slab, class: Class) -> Option<u32> {
        let number = if let Some(number) = self.pool.pop() {
            self.pool_bytes -= self.pages[number as usize].backed_bytes();
            number
        } else if let Some(&number) = self.released.last() {
            self.released.pop_if(|_| slab.arena().is_some_and(|arena| arena.take_again(number)))?
        } else {
            self.extend(slab, class)?
        };
        let page = &mut self.pages[number as usize];
        page.class = class;
        page.used = 0;
        page.free = NONE_CELL;
        page.fresh = 0;
        page.backed_cells = (page.backed_bytes() / class.bytes()) as u16;
        let free = page.free_cells();
        self.add_free_cells(class, free);
        self.classes[class.index()].pages += 1;
        self.has_grown = true;
        self.list(number);
        Some(number)
    }

    /// Makes more of a page resident, when its resident cells are all in use but the page is not full.
    #[cold]
    fn back_cell(&mut self, slab: &Slab, number: u32) {
        let Page { class, used, .. } = self.pages[number as usize];
        let bytes = if self.is_busy(class) {
            slab.arena.get().expect("the arena exists if a page does").back(number);
            PAGE_BYTES
        } else {
            // No system call is needed, because writing to the new cell makes the page resident up to here.
            ((usize::from(used) + 1) * class.bytes()).next_multiple_of(system_page_bytes())
        };
        self.set_backed(number, bytes);
        self.has_grown = true;
    }

    /// Records how many bytes of a partial page are resident.
    fn set_backed(&mut self, number: u32, bytes: usize) {
        let page = &mut self.pages[number as usize];
        let (class, before) = (page.class, page.free_cells());
        self.backed_bytes = self.backed_bytes + bytes - page.backed_bytes();
        page.backed_steps = (bytes / STEP_BYTES) as u8;
        page.backed_cells = (bytes / class.bytes()) as u16;
        let free = page.free_cells();
        self.add_free_cells(class, free);
        self.remove_free_cells(class, before);
    }

    /// Takes the next unused page of the arena. Returns None if the arena is exhausted or the system is out of memory.
    fn extend(&mut self, slab: &Slab, class: Class) -> Option<u32> {
        let arena = slab.arena()?;
        let (number, backed_bytes) = arena.take()?;
        slab.short.set(self.is_busy(class) && arena.is_short());
        self.backed_bytes += backed_bytes;
        self.pages.push(Page {
            class,
            state: PageState::Free,
            used: 0,
            free: NONE_CELL,
            fresh: 0,
            backed_cells: 0,
            backed_steps: (backed_bytes / STEP_BYTES) as u8,
            next: NONE_PAGE,
            previous: NONE_PAGE,
        });
        Some(number)
    }

    /// Moves an empty page from its size class to the pool.
    #[cold]
    fn close_page(&mut self, number: u32) {
        let page = &self.pages[number as usize];
        let (class, free) = (page.class, page.free_cells());
        self.pool_bytes += page.backed_bytes();
        if page.state == PageState::Partial {
            self.unlist(number);
            self.remove_free_cells(class, free);
        }
        self.classes[class.index()].pages -= 1;
        self.pages[number as usize].state = PageState::Free;
        self.pool.push(number);
    }

    /// Marks a partial page as being emptied, so that no more cells are allocated from it.
    fn leave(&mut self, number: u32) -> LeavingPage {
        self.unlist(number);
        let page = &mut self.pages[number as usize];
        page.state = PageState::Leaving;
        let (class, free) = (page.class, page.free_cells());
        self.remove_free_cells(class, free);
        LeavingPage(number)
    }

    /// Puts a page with a free cell at the head of its class's list.
    fn list(&mut self, number: u32) {
        let class = self.pages[number as usize].class.index();
        let next = std::mem::replace(&mut self.classes[class].partial, number);
        let page = &mut self.pages[number as usize];
        page.state = PageState::Partial;
        page.next = next;
        page.previous = NONE_PAGE;
        if next != NONE_PAGE {
            self.pages[next as usize].previous = number;
        }
    }

    fn unlist(&mut self, number: u32) {
        let Page { class, next, previous, .. } = self.pages[number as usize];
        if previous == NONE_PAGE {
            self.classes[class.index()].partial = next;
        } else {
            self.pages[previous as usize].next = next;
        }
        if next != NONE_PAGE {
            self.pages[next as usize].previous = previous;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fills a whole cell, so that overlapping cells are detected.
    fn fill(slab: &Slab, handle: &Handle, bytes: usize, byte: u8) {
        // SAFETY: the cell is ours and has that many bytes.
        unsafe { slab.pointer(handle).as_ptr().write_bytes(byte, bytes) };
    }

    fn holds(slab: &Slab, handle: &Handle, bytes: usize, byte: u8) -> bool {
        // SAFETY: the cell is ours, was filled, and nothing else refers to it.
        let cell = unsafe { std::slice::from_raw_parts(slab.pointer(handle).as_ptr(), bytes) };
        cell.iter().all(|&found| found == byte)
    }

    #[test]
    fn cells_never_overlap_and_all_memory_returns() {
        let slab = Slab::new(16384);
        let mut rng = fastrand::Rng::with_seed(11);
        let mut live: Vec<(Handle, usize, u8)> = Vec::new();
        for round in 0..60_000u32 {
            let grows = (round / 10_000).is_multiple_of(2);
            if live.is_empty() || rng.u32(..10) < if grows { 7 } else { 3 } {
                let most = if rng.u32(..100) == 0 { 70_000 } else { 900 };
                let bytes = rng.usize(16..most);
                let handle = slab.allocate(bytes).expect("the system has memory");
                fill(&slab, &handle, bytes, round as u8);
                live.push((handle, bytes, round as u8));
            } else {
                let (handle, bytes, byte) = live.swap_remove(rng.usize(..live.len()));
                assert!(holds(&slab, &handle, bytes, byte));
                slab.free(handle);
            }
        }
        for (handle, bytes, byte) in live {
            assert!(holds(&slab, &handle, bytes, byte));
            slab.free(handle);
        }
        assert_eq!((slab.live_bytes(), slab.large_bytes(), slab.scattered_bytes()), (0, 0, 0));
        while slab.release(0, 100) > 0 {}
        assert_eq!(slab.resident_bytes(), 0);
        let again = slab.allocate(100).expect("released pages serve again");
        fill(&slab, &again, 100, 1);
        slab.free(again);
    }

    #[test]
    fn a_page_being_emptied_allocates_no_cells_and_lists_its_live_ones() {
        let slab = Slab::new(16384);
        let mut handles: Vec<Handle> =
            (0..4000).map(|_| slab.allocate(64).expect("the system has memory")).collect();
        // Keep every eighth cell, so that all pages become sparse.
        let mut kept = Vec::new();
        for (index, handle) in handles.drain(..).enumerate() {
            if index.is_multiple_of(8) {
                kept.push(handle);
            } else {
                slab.free(handle);
            }
        }
        let page = slab.emptiest().expect("every page is nearly empty");
        let mut places = [CellPlace::NONE; 1024];
        let (count, _) = slab.live_cells(page, 0, &mut places);
        assert!(count > 0);
        let on_page = |handle: &Handle| places[..count].iter().any(|&place| handle.is_at(place));
        assert_eq!(kept.iter().filter(|handle| on_page(handle)).count(), count);
        let fresh: Vec<Handle> =
            (0..500).map(|_| slab.allocate(64).expect("other pages have room")).collect();
        let page_of = |handle: &Handle| handle.value() as usize * UNIT / PAGE_BYTES;
        let first = places[0].0 as usize * UNIT / PAGE_BYTES;
        assert!(fresh.iter().all(|handle| page_of(handle) != first));
        for handle in kept.into_iter().chain(fresh) {
            slab.free(handle);
        }
        assert!(slab.has_left(page));
        assert_eq!((slab.live_bytes(), slab.scattered_bytes()), (0, 0));
    }
}
