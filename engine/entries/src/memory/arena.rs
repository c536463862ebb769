//! This module owns the address range of one lane's slab. The range is reserved at once, and its pages are made
//! accessible in order. The arena knows nothing about cells.
//!
//! Many virtual machines receive memory only when they first touch it, and *backing* a page (making it resident) can
//! then take a hundred times as long as filling it. Another thread may therefore pre-fault the next few pages before
//! the lane needs them (`back_next`). A lane that outruns that thread backs its pages itself. Where the system limits
//! mappings, nothing is pre-faulted (`scarce.rs`).

use std::mem::MaybeUninit;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::memory::classes::PAGE_BYTES;
use crate::memory::huge_pages;
use crate::memory::scarce::{LIMIT, Limit, Units};

/// The minimum size of a lane's address range. A lane reserves four times its share of the host's memory, but at least
/// this much, and no more than its slab's handles can address.
const ARENA_BYTES_MIN: usize = 64 << 30;

/// A failed reservation is retried at half the size, down to this many bytes.
const ARENA_RETRY_BYTES_MIN: usize = 64 << 20;

/// The arena is made accessible in steps of this size, which is also that of a huge page.
const REGION_BYTES: usize = 2 << 20;
const REGION_PAGES: u32 = (REGION_BYTES / PAGE_BYTES) as u32;

/// From this page on, the helper thread pre-faults a whole region at once, with a huge page if one is available. In a
/// large store, most cache misses would otherwise be TLB misses too. The first 32 MB use small pages, so that a small
/// store takes no more memory than it needs.
const HUGE_FROM: u32 = 16 * REGION_PAGES;

/// The number of pages to pre-fault while small pages are used: half a megabyte, which lasts 25 ms for a lane that
/// stores 20 MB per second.
const AHEAD_PAGES: u32 = 8;

/// The helper thread is asked to pre-fault more pages when fewer than this many are left.
const AHEAD_PAGES_MIN: u32 = 4;

/// A reserved address range, whose pages the owning lane takes in order.
pub struct Arena {
    /// The start and the length of the whole reservation, for unmapping it.
    reservation: Option<(*mut u8, usize)>,
    /// None unless the system limits mappings.
    units: Option<Units>,
    base: *mut u8,
    bytes: usize,
    /// The number of pages that the lane has taken, from the start of the arena.
    taken: AtomicU32,
    /// All pages before this index have been pre-faulted or taken.
    backed: AtomicU32,
}

// SAFETY: the pointers refer to a mapping that lives as long as the arena. Only the slab accesses its contents, and
// `back_next` does not change them.
unsafe impl Send for Arena {}
// SAFETY: the reasoning for `Send` applies, and the counters are atomic.
unsafe impl Sync for Arena {}

impl Arena {
    /// Tells all arenas that the process may map at most `bytes`, and whether inaccessible mappings count too. Call it
    /// once, before the first store is created.
    pub fn limit_mappings(bytes: usize, counts_reservations: bool) {
        LIMIT.get_or_init(|| Limit { bytes, counts_reservations });
    }

    /// Obtains an address range of at most `bytes_max` for a lane with this many slots, without committing any memory.
    /// Returns None if the system refuses.
    pub fn new(slots: usize, bytes_max: usize) -> Option<Self> {
        Self::within(LIMIT.get().copied(), slots, bytes_max)
    }

    fn within(limit: Option<Limit>, slots: usize, bytes_max: usize) -> Option<Self> {
        if let Some(limit) = limit.filter(|limit| limit.counts_reservations) {
            let (units, base, bytes) = Units::unreserved(limit)?;
            return Some(Self::at(base, bytes, None, Some(units)));
        }
        let mut arena = Self::reserve(slots, bytes_max)?;
        arena.units = limit.map(Units::reserved);
        Some(arena)
    }

    fn at(
        base: *mut u8,
        bytes: usize,
        reservation: Option<(*mut u8, usize)>,
        units: Option<Units>,
    ) -> Self {
        let (taken, backed) = (AtomicU32::new(0), AtomicU32::new(0));
        Self { reservation, units, base, bytes, taken, backed }
    }

    fn reserve(slots: usize, bytes_max: usize) -> Option<Self> {
        // SAFETY: `sysconf` has no preconditions.
        let host = unsafe {
            libc::sysconf(libc::_SC_PHYS_PAGES).max(0) as usize
                * libc::sysconf(libc::_SC_PAGESIZE).max(0) as usize
        };
        let share = host / ringlane_base::SLOT_COUNT * slots * 4;
        let mut bytes = share.clamp(ARENA_BYTES_MIN, bytes_max).next_multiple_of(1 << 30);
        while bytes >= ARENA_RETRY_BYTES_MIN {
            let mapped = bytes + REGION_BYTES;
            // SAFETY: a private anonymous mapping at an address of the kernel's choice.
            let start = unsafe {
                libc::mmap(
                    std::ptr::null_mut(),
                    mapped,
                    libc::PROT_NONE,
                    libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE,
                    -1,
                    0,
                )
            };
            if start != libc::MAP_FAILED {
                let start = start.cast::<u8>();
                let base = start.wrapping_add(start.align_offset(REGION_BYTES));
                let arena = Self::at(base, bytes, Some((start, mapped)), None);
                // With transparent huge pages set to `always`, more memory would become resident than the slab accounts
                // for.
                arena.advise(0, bytes, libc::MADV_NOHUGEPAGE);
                return Some(arena);
            }
            bytes /= 2;
        }
        None
    }

    /// Returns the address of page 0.
    pub(crate) fn base(&self) -> *mut u8 {
        self.base
    }

    /// The bytes of the pages that have been taken.
    pub(crate) fn taken_bytes(&self) -> usize {
        self.taken.load(Ordering::Relaxed) as usize * PAGE_BYTES
    }

    /// Returns the number of pages that are pre-faulted and not taken yet.
    pub fn ahead(&self) -> usize {
        let taken = self.taken.load(Ordering::Relaxed);
        self.backed.load(Ordering::Relaxed).saturating_sub(taken) as usize
    }

    /// Whether the helper thread should pre-fault more pages.
    #[inline]
    pub fn is_short(&self) -> bool {
        self.units.is_none() && self.ahead() < AHEAD_PAGES_MIN as usize
    }

    /// Takes the next page, and returns its index and the number of its bytes that are already resident. Returns None
    /// if the arena is exhausted or the system is out of memory. Only the lane's thread may call this.
    pub fn take(&self) -> Option<(u32, usize)> {
        let page = self.taken.load(Ordering::Relaxed);
        if (page as usize + 1) * PAGE_BYTES > self.bytes {
            return None;
        }
        // Acquire: the page is accessible once the other thread has published it.
        let is_backed = page < self.backed.load(Ordering::Acquire);
        let is_open = match &self.units {
            Some(units) => units.open(self.base, page),
            None => is_backed || !page.is_multiple_of(REGION_PAGES) || self.open_region(page),
        };
        is_open.then(|| {
            self.taken.store(page + 1, Ordering::Release);
            (page, if is_backed { PAGE_BYTES } else { 0 })
        })
    }

    /// Takes a page that was given back. Returns false if the system has no memory left.
    pub(crate) fn take_again(&self, page: u32) -> bool {
        self.units.as_ref().is_none_or(|units| units.open(self.base, page))
    }

    /// Pre-faults the next pages that the lane will take, unless enough are ready. Returns whether any were
    /// pre-faulted. Only one helper thread may call this.
    pub fn back_next(&self) -> bool {
        let taken = self.taken.load(Ordering::Acquire);
        let page = self.backed.load(Ordering::Relaxed).max(taken);
        let enough = page >= taken + AHEAD_PAGES || self.units.is_some();
        if enough || (page as usize + 1) * PAGE_BYTES > self.bytes {
            return false;
        }
        // The lane may be opening the same region concurrently, which is harmless because that is idempotent.
        if page.is_multiple_of(REGION_PAGES) {
            if !self.open_region(page) {
                return false;
            }
            if page >= HUGE_FROM {
                self.back_region(page);
                self.backed.store(page + REGION_PAGES, Ordering::Release);
                return true;
            }
        }
        self.back(page);
        self.backed.store(page + 1, Ordering::Release);
        true
    }

    /// Faults in a whole page, which costs a quarter as much as sixteen separate faults. On kernels without
    /// `MADV_POPULATE_WRITE`, the page is faulted in on access instead.
    #[inline]
    pub fn back(&self, page: u32) {
        self.advise(page, PAGE_BYTES, libc::MADV_POPULATE_WRITE);
    }

    /// Faults in the region that begins with this page, using a huge page if one is available.
    fn back_region(&self, page: u32) {
        huge_pages::allow_during(|| {
            self.advise(page, REGION_BYTES, libc::MADV_HUGEPAGE);
            self.advise(page, REGION_BYTES, libc::MADV_POPULATE_WRITE);
        });
        // Otherwise the kernel would later refill the released parts of the region to form a huge page again.
        self.advise(page, REGION_BYTES, libc::MADV_NOHUGEPAGE);
    }

    /// Gives the kernel a hint about pages. It may decline.
    fn advise(&self, page: u32, bytes: usize, advice: libc::c_int) {
        // SAFETY: the pages are in the arena, and none of the hints that callers pass changes their contents.
        unsafe { libc::madvise(self.page(page).cast(), bytes, advice) };
    }

    /// Gives the memory of a page back to the system. It must not be touched until `take_again`.
    pub fn give_back(&self, page: u32) {
        self.give_back_end(page, 0);
        if let Some(units) = &self.units {
            units.close(self.base, page);
        }
    }

    /// Releases a page's memory from this offset on, and discards those contents. The offset must be a multiple of the
    /// system's page size.
    pub(crate) fn give_back_end(&self, page: u32, offset: usize) {
        // SAFETY: the bytes are in the arena, and the slab guarantees that nothing refers to them.
        unsafe { discard(self.page(page).wrapping_add(offset), PAGE_BYTES - offset) };
    }

    /// Releases the pre-faulted pages, and returns their number. Only the lane's thread may call this.
    pub(crate) fn give_back_ahead(&self) -> usize {
        let (taken, ahead) = (self.taken.load(Ordering::Relaxed), self.ahead());
        if ahead > 0 {
            // The pages stay accessible, so it is harmless if the helper thread concurrently marks them as backed
            // again.
            self.backed.store(taken, Ordering::Relaxed);
            // SAFETY: the pages are in the arena and have not been taken.
            unsafe { discard(self.page(taken), ahead * PAGE_BYTES) };
        }
        ahead
    }

    fn page(&self, page: u32) -> *mut u8 {
        self.base.wrapping_add(page as usize * PAGE_BYTES)
    }

    /// Makes the region that begins with this page accessible; false if the system refuses.
    fn open_region(&self, page: u32) -> bool {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        // SAFETY: the region is part of the arena's mapping, and the call only adds permissions.
        unsafe { libc::mprotect(self.page(page).cast(), REGION_BYTES, access) == 0 }
    }
}

/// Returns the system's page size, capped at `PAGE_BYTES`.
pub fn system_page_bytes() -> usize {
    // SAFETY: `sysconf` has no preconditions.
    (unsafe { libc::sysconf(libc::_SC_PAGESIZE) } as usize).min(PAGE_BYTES)
}

/// Gives memory back to the system. It reads as zeros afterwards.
///
/// # Safety
/// The bytes are whole system pages of private anonymous memory, and nothing relies on what they hold.
pub unsafe fn discard(start: *mut u8, bytes: usize) {
    // SAFETY: guaranteed by the caller.
    let advised = unsafe { libc::madvise(start.cast(), bytes, libc::MADV_DONTNEED) };
    assert!(advised == 0, "madvise failed on a store's memory");
}

/// Pre-faults memory that is about to be written in full. Faulting each page separately takes ten times as long.
pub fn back_at_once<T>(memory: &mut [MaybeUninit<T>]) {
    let start = memory.as_mut_ptr().cast::<u8>();
    let page_bytes = system_page_bytes();
    let before = start.align_offset(page_bytes);
    let bytes = size_of_val(memory).saturating_sub(before) / page_bytes * page_bytes;
    // SAFETY: the pages lie within exclusively borrowed memory, and their contents do not change.
    unsafe { libc::madvise(start.wrapping_add(before).cast(), bytes, libc::MADV_POPULATE_WRITE) };
}

impl Drop for Arena {
    fn drop(&mut self) {
        if let Some((start, bytes)) = self.reservation {
            // SAFETY: our own mapping, to which nothing refers any more.
            unsafe { libc::munmap(start.cast(), bytes) };
        } else if let Some(units) = &self.units {
            units.end(self.base);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn arena() -> Arena {
        Arena::reserve(16384, 1 << 40).expect("address space is available")
    }

    fn write(arena: &Arena, page: u32, byte: u8) {
        // SAFETY: the page was taken, so it is accessible and ours.
        unsafe { arena.page(page).write_bytes(byte, PAGE_BYTES) };
    }

    #[test]
    fn the_helper_thread_prefaults_only_a_few_pages() {
        let arena = arena();
        assert_eq!(arena.take(), Some((0, 0)));
        assert!(arena.is_short());
        let backed = std::iter::from_fn(|| arena.back_next().then_some(())).count();
        assert_eq!((backed, arena.ahead()), (AHEAD_PAGES as usize, AHEAD_PAGES as usize));
        assert!(!arena.is_short());
        for page in 1..=AHEAD_PAGES {
            assert_eq!(arena.take(), Some((page, PAGE_BYTES)));
            write(&arena, page, page as u8);
        }
        assert_eq!(arena.ahead(), 0);
        // The lane has overtaken the helper thread, which resumes at the lane's position.
        assert_eq!(arena.take(), Some((AHEAD_PAGES + 1, 0)));
        assert!(arena.back_next());
        assert_eq!(arena.take(), Some((AHEAD_PAGES + 2, PAGE_BYTES)));
        assert_eq!(arena.ahead(), 0);
        assert!(arena.back_next());
        assert_eq!((arena.give_back_ahead(), arena.take()), (1, Some((AHEAD_PAGES + 3, 0))));
    }

    /// Whether the kernel counts a page as writable memory of this process.
    fn is_writable(arena: &Arena, page: u32) -> bool {
        let maps = std::fs::read_to_string("/proc/self/maps").expect("Linux");
        let number = |text| usize::from_str_radix(text, 16).expect("an address");
        maps.lines()
            .filter_map(|line| line.split_once(" rw")?.0.split_once('-'))
            .any(|(start, end)| (number(start)..number(end)).contains(&arena.page(page).addr()))
    }

    #[test]
    fn under_a_limit_only_units_with_pages_in_use_are_mapped() {
        for counts_reservations in [false, true] {
            // A unit has two pages.
            let limit = Some(Limit { bytes: 2 << 30, counts_reservations });
            let arenas = [(); 2].map(|()| Arena::within(limit, 16384, 1 << 40).expect("an arena"));
            for arena in &arenas {
                assert_eq!(arena.reservation.is_none(), counts_reservations);
                assert!(!arena.back_next());
                for page in 0..4 {
                    assert_eq!(arena.take(), Some((page, 0)));
                    write(arena, page, 1);
                }
                for page in 0..3 {
                    arena.give_back(page);
                }
                assert_eq!([0, 2, 4].map(|page| is_writable(arena, page)), [false, true, false]);
                assert!(arena.take_again(1));
                write(arena, 1, 1);
            }
        }
    }

    #[test]
    fn a_large_store_has_whole_regions_backed_ahead() {
        let arena = arena();
        while arena.taken.load(Ordering::Relaxed) < HUGE_FROM {
            arena.take().expect("address space is available");
        }
        assert!(arena.back_next() && !arena.back_next());
        assert_eq!(arena.ahead(), REGION_PAGES as usize);
        for page in HUGE_FROM..=HUGE_FROM + REGION_PAGES - AHEAD_PAGES_MIN {
            assert!(!arena.is_short());
            assert_eq!(arena.take(), Some((page, PAGE_BYTES)));
            write(&arena, page, 1);
        }
        assert!(arena.is_short() && arena.back_next());
        arena.give_back(HUGE_FROM);
    }

    #[test]
    fn pages_keep_what_is_written_while_two_threads_back_them() {
        const PAGES: u32 = HUGE_FROM + REGION_PAGES * 8;
        let arena = std::sync::Arc::new(arena());
        let beside = std::sync::Arc::clone(&arena);
        let thread = std::thread::spawn(move || {
            while beside.taken.load(Ordering::Relaxed) < PAGES {
                if !beside.back_next() {
                    std::thread::yield_now();
                }
            }
        });
        for page in 0..PAGES {
            assert_eq!(arena.take().map(|(page, _)| page), Some(page));
            write(&arena, page, page as u8);
        }
        thread.join().expect("it only backs pages");
        for page in 0..PAGES {
            // SAFETY: the page was taken and initialised above.
            let bytes = unsafe { std::slice::from_raw_parts(arena.page(page), PAGE_BYTES) };
            assert!(bytes.iter().all(|&byte| byte == page as u8), "page {page}");
        }
    }
}
