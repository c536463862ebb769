//! This module maps an arena where the system limits a process's mappings rather than its resident memory
//! (`ulimit -v`, `ulimit -d` and strict overcommit). Only the units of the arena that have pages in use are mapped, so
//! memory that one store gives back can serve another store or the global allocator.
//!
//! Under `ulimit -v`, even inaccessible addresses count, so they cannot be reserved. Each arena then gets a range far
//! below the addresses that the kernel assigns to other mappings.

use std::sync::{Mutex, OnceLock, PoisonError};

use crate::memory::classes::PAGE_BYTES;

/// Units are sized so that at most this many fit into the limit. Each may be a mapping, and they must stay well below
/// the kernel's default of 65,530 mappings.
const UNITS_MAX: usize = 16 << 10;

/// The longest range that an arena gets without a reservation, so that there are enough ranges for all stores.
const RANGE_BYTES_MAX: usize = 128 << 30;

/// The system's limit on the mappings of the process.
#[derive(Clone, Copy)]
pub(super) struct Limit {
    pub bytes: usize,
    /// Inaccessible mappings count too.
    pub counts_reservations: bool,
}

pub(super) static LIMIT: OnceLock<Limit> = OnceLock::new();

/// For each unreserved address range, whether an arena uses it.
static RANGES: Mutex<Vec<bool>> = Mutex::new(Vec::new());

/// Tracks the units of one arena, which are the runs of pages that are mapped and unmapped together.
pub(super) struct Units {
    unit_bytes: usize,
    /// The number of the arena's range, unless it has a reservation.
    range: Option<usize>,
    /// The pages in use in each unit. Only the arena's lane locks this.
    used: Mutex<Vec<u32>>,
}

impl Units {
    /// The units of an arena whose addresses are reserved.
    pub fn reserved(limit: Limit) -> Self {
        let unit_bytes = (limit.bytes / UNITS_MAX).next_power_of_two().max(PAGE_BYTES);
        Self { unit_bytes, range: None, used: Mutex::default() }
    }

    /// The units of an arena without a reservation, with its start and length. None if no range is left.
    pub fn unreserved(limit: Limit) -> Option<(Self, *mut u8, usize)> {
        let mut units = Self::reserved(limit);
        let bytes = limit.bytes.min(RANGE_BYTES_MAX).next_multiple_of(units.unit_bytes);
        let mut ranges = RANGES.lock().unwrap_or_else(PoisonError::into_inner);
        let range = ranges.iter().position(|is_taken| !is_taken).unwrap_or(ranges.len());
        let start =
            ranges_end().checked_sub((range + 1) * bytes).filter(|start| *start >= bytes)?;
        if range == ranges.len() {
            ranges.push(false);
        }
        (ranges[range], units.range) = (true, Some(range));
        Some((units, std::ptr::with_exposed_provenance_mut(start), bytes))
    }

    /// Makes a page of the arena at `base` accessible. Returns false if the system refuses.
    pub fn open(&self, base: *mut u8, page: u32) -> bool {
        let unit = page as usize * PAGE_BYTES / self.unit_bytes;
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        if unit >= used.len() {
            used.resize(unit + 1, 0);
        }
        let is_open = used[unit] > 0 || self.map(base.wrapping_add(unit * self.unit_bytes));
        used[unit] += u32::from(is_open);
        is_open
    }

    /// Marks an open page as unused, and unmaps its unit if no other page of the unit is in use.
    pub fn close(&self, base: *mut u8, page: u32) {
        let unit = page as usize * PAGE_BYTES / self.unit_bytes;
        let mut used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        // If unmapping fails because the kernel cannot split the mapping, the unit stays open.
        if used[unit] > 1 || self.unmap(base.wrapping_add(unit * self.unit_bytes)) {
            used[unit] -= 1;
        }
    }

    /// Unmaps an arena without a reservation, to which nothing refers any more, and frees its range.
    pub fn end(&self, base: *mut u8) {
        let Some(range) = self.range else { return };
        let used = self.used.lock().unwrap_or_else(PoisonError::into_inner);
        let mut open = used.iter().enumerate().filter(|(_, pages)| **pages > 0);
        let is_free = open.all(|(unit, _)| self.unmap(base.wrapping_add(unit * self.unit_bytes)));
        RANGES.lock().unwrap_or_else(PoisonError::into_inner)[range] = !is_free;
    }

    fn map(&self, start: *mut u8) -> bool {
        let access = libc::PROT_READ | libc::PROT_WRITE;
        if self.range.is_none() {
            // SAFETY: the unit is a part of the arena's reservation.
            return unsafe { libc::mprotect(start.cast(), self.unit_bytes, access) == 0 };
        }
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_FIXED_NOREPLACE;
        // SAFETY: the call fails rather than replace another mapping.
        let mapped = unsafe { libc::mmap(start.cast(), self.unit_bytes, access, flags, -1, 0) };
        if mapped != libc::MAP_FAILED && mapped != start.cast() {
            // SAFETY: a kernel that does not know the flag has just mapped this elsewhere.
            unsafe { libc::munmap(mapped, self.unit_bytes) };
        }
        mapped == start.cast()
    }

    fn unmap(&self, start: *mut u8) -> bool {
        if self.range.is_some() {
            // SAFETY: the unit is the arena's, and nothing refers into it.
            return unsafe { libc::munmap(start.cast(), self.unit_bytes) == 0 };
        }
        // Unlike `mprotect`, mapping over the unit also removes it from the kernel's count of committed memory.
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE | libc::MAP_FIXED;
        // SAFETY: the unit is part of the arena's reservation, and nothing refers into it.
        unsafe {
            libc::mmap(start.cast(), self.unit_bytes, libc::PROT_NONE, flags, -1, 0) == start.cast()
        }
    }
}

/// Returns the upper end of the unreserved ranges, which is half the address of a thread-local variable, and thus far
/// below the kernel's other mappings.
fn ranges_end() -> usize {
    static END: OnceLock<usize> = OnceLock::new();
    thread_local!(static MARK: u8 = const { 0 });
    *END.get_or_init(|| {
        MARK.with(|mark| std::ptr::from_ref(mark).addr() / 2 / PAGE_BYTES * PAGE_BYTES)
    })
}
