//! This module owns the address range of one lane's slab. The range is reserved at once, and its pages are made
//! accessible in order. The arena knows nothing about cells.
//!
//! Many virtual machines receive memory only when they first touch it, and backing a page can then take a hundred times
//! as long as filling it. Another thread may therefore pre-fault the next few pages before the lane needs them
//! (`back_next`). A lane that outruns that thread backs its pages itself. Where the system limits mappings, nothing is
//! backed ahead (`scarce.rs`).

use std::mem::MaybeUninit;
use std::sync::atomic::{AtomicU32, Ordering};

use crate::memory::classes::PAGE_BYTES;
use crate::memory::huge_pages;
use crate::memory::scarce::{LIMIT, Limit, Units};

/// The stretch of addresses that a lane reserves: at least this much, at most what its slab can
/// number, else four times its share of the host's memory.
const ARENA_BYTES_MIN: usize = 64 << 30;

/// Below this many bytes a reservation that the system refuses is not tried again.
const ARENA_BYTES_LEAST: usize = 64 << 20;

/// The arena is made accessible in steps of this size, which is also that of a huge page.
const REGION_BYTES: usize = 2 << 20;
const REGION_PAGES: u32 = (REGION_BYTES / PAGE_BYTES) as u32;

/// From this region on, the thread beside the lane backs a whole one at once, by a huge page if the kernel has one: in
/// a large store most lines that a command needs would otherwise wait for their page's address, too. The first 32 MB
/// stay small pages, so that a small store takes no more than it needs.
const HUGE_FROM: u32 = 16 * REGION_PAGES;

/// Pages that are backed before they are needed, where they are small: half a megabyte, which a lane that stores
/// 20 MB a second needs 25 ms to use up.
const AHEAD_PAGES: u32 = 8;

/// Another thread is asked for more when fewer than this many are left.
const AHEAD_PAGES_MIN: u32 = 4;

/// A reserved stretch of addresses, whose pages the owning lane takes one after another.
pub struct Arena {
    /// The start and the length of the whole reservation, for giving it back.
    reservation: Option<(*mut u8, usize)>,
    /// None unless the system limits mappings.
    units: Option<Units>,
    base: *mut u8,
    bytes: usize,
    /// Pages that the lane has taken: the first so many.
    taken: AtomicU32,
    /// Pages before this one were backed for the lane or taken by it.
    backed: AtomicU32,
}

// SAFETY: the pointers are addresses of a mapping that lives as long as the arena; what is written
// behind them is the slab's, and `back_next` changes nothing there.
unsafe impl Send for Arena {}
// SAFETY: as above; the counts are atomic.
unsafe impl Sync for Arena {}

impl Arena {
    /// Tells all arenas that the process may map only so many bytes, and whether inaccessible ones count too. Call it
    /// once, before the first store is created.
    pub fn limit_mappings(bytes: usize, counts_reservations: bool) {
        LIMIT.get_or_init(|| Limit { bytes, counts_reservations });
    }

    /// Finds the addresses for a lane with this many of `SLOT_COUNT` slots, at most `bytes_max`:
    /// no memory. None if the system refuses.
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
        // SAFETY: asks two numbers of the system.
        let host = unsafe {
            libc::sysconf(libc::_SC_PHYS_PAGES).max(0) as usize
                * libc::sysconf(libc::_SC_PAGESIZE).max(0) as usize
        };
        let share = host / ringlane_base::SLOT_COUNT * slots * 4;
        let mut bytes = share.clamp(ARENA_BYTES_MIN, bytes_max).next_multiple_of(1 << 30);
        while bytes >= ARENA_BYTES_LEAST {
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
                // A kernel that uses huge pages unasked would back more than the slab counts.
                arena.advise(0, bytes, libc::MADV_NOHUGEPAGE);
                return Some(arena);
            }
            bytes /= 2;
        }
        None
    }

    /// Where page 0 begins.
    pub(crate) fn base(&self) -> *mut u8 {
        self.base
    }

    /// The bytes of the pages that have been taken.
    pub(crate) fn taken_bytes(&self) -> usize {
        self.taken.load(Ordering::Relaxed) as usize * PAGE_BYTES
    }

    /// Pages that are backed and not taken yet.
    pub fn ahead(&self) -> usize {
        let taken = self.taken.load(Ordering::Relaxed);
        self.backed.load(Ordering::Relaxed).saturating_sub(taken) as usize
    }

    /// Whether another thread should back more.
    #[inline]
    pub fn is_short(&self) -> bool {
        self.units.is_none() && self.ahead() < AHEAD_PAGES_MIN as usize
    }

    /// Takes the next page, and returns it with the bytes of it that are backed. None if the arena is at its end or the
    /// system has no memory left. For the lane's thread alone.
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

    /// Backs the next pages that the lane will take, unless enough are; whether it did. For one thread beside the
    /// lane's.
    pub fn back_next(&self) -> bool {
        let taken = self.taken.load(Ordering::Acquire);
        let page = self.backed.load(Ordering::Relaxed).max(taken);
        let enough = page >= taken + AHEAD_PAGES || self.units.is_some();
        if enough || (page as usize + 1) * PAGE_BYTES > self.bytes {
            return false;
        }
        // The lane may be opening the same page: both then do what does no harm twice.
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

    /// Backs a page with memory, if it is not yet. Backing the whole page at once costs a quarter
    /// of sixteen faults. Where the kernel is too old for it, the faults come one by one.
    #[inline]
    pub fn back(&self, page: u32) {
        self.advise(page, PAGE_BYTES, libc::MADV_POPULATE_WRITE);
    }

    /// Backs the region that begins with this page, by a huge page if there is one.
    fn back_region(&self, page: u32) {
        huge_pages::allow_during(|| {
            self.advise(page, REGION_BYTES, libc::MADV_HUGEPAGE);
            self.advise(page, REGION_BYTES, libc::MADV_POPULATE_WRITE);
        });
        // Or the kernel would fill up later what is given back of it.
        self.advise(page, REGION_BYTES, libc::MADV_NOHUGEPAGE);
    }

    /// Gives the kernel a hint about pages. It may decline.
    fn advise(&self, page: u32, bytes: usize, advice: libc::c_int) {
        // SAFETY: the pages are in the arena; no hint that is given changes their contents.
        unsafe { libc::madvise(self.page(page).cast(), bytes, advice) };
    }

    /// Gives the memory of a page back to the system. It must not be touched until `take_again`.
    pub fn give_back(&self, page: u32) {
        self.give_back_end(page, 0);
        if let Some(units) = &self.units {
            units.close(self.base, page);
        }
    }

    /// Gives back a page's memory from this offset on, which is a multiple of the system's page size. What was there is
    /// lost.
    pub(crate) fn give_back_end(&self, page: u32, offset: usize) {
        // SAFETY: the bytes are in the arena, and the slab's word that nothing refers to them.
        unsafe { discard(self.page(page).wrapping_add(offset), PAGE_BYTES - offset) };
    }

    /// Gives back the pages that were backed ahead, and returns how many. For the lane's thread alone.
    pub(crate) fn give_back_ahead(&self) -> usize {
        let (taken, ahead) = (self.taken.load(Ordering::Relaxed), self.ahead());
        if ahead > 0 {
            // The pages stay accessible, so it does no harm if the other thread calls them backed once more.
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
        // SAFETY: a part of our own mapping; one that is accessible already stays so.
        unsafe { libc::mprotect(self.page(page).cast(), REGION_BYTES, access) == 0 }
    }
}

/// The bytes that the kernel backs with one fault.
pub fn system_page_bytes() -> usize {
    // SAFETY: asks a number of the system.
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

/// Backs memory that is about to be written as a whole: a fault for each page takes ten times as long.
pub fn back_at_once<T>(memory: &mut [MaybeUninit<T>]) {
    let start = memory.as_mut_ptr().cast::<u8>();
    let page_bytes = system_page_bytes();
    let before = start.align_offset(page_bytes);
    let bytes = size_of_val(memory).saturating_sub(before) / page_bytes * page_bytes;
    // SAFETY: the pages are within memory that is ours alone, and keep what they hold.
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
        Arena::reserve(16384, 1 << 40).expect("addresses are plenty")
    }

    fn write(arena: &Arena, page: u32, byte: u8) {
        // SAFETY: the page was taken, so it is accessible and ours.
        unsafe { arena.page(page).write_bytes(byte, PAGE_BYTES) };
    }

    #[test]
    fn a_thread_beside_the_lane_backs_a_few_pages_ahead_and_no_more() {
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
        // The lane has overtaken the other thread, which goes on from where the lane is.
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
            arena.take().expect("addresses are plenty");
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
            // SAFETY: taken and written above.
            let bytes = unsafe { std::slice::from_raw_parts(arena.page(page), PAGE_BYTES) };
            assert!(bytes.iter().all(|&byte| byte == page as u8), "page {page}");
        }
    }
}
