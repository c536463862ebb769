//! This module is the global allocator. It uses jemalloc, counts allocations per thread, and returns freed memory to
//! the system within a second. The largest allocations get their own mappings (`mapped`).

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int};
use std::sync::{LazyLock, OnceLock};

use ringlane_serve::{Allocator, AllocatorUsage};
use ringlane_store::{CountingAllocator, DefragHooks, UsableSize};
use tikv_jemallocator::Jemalloc;

use crate::mapped::{self, is_mapped};

#[global_allocator]
static ALLOCATOR: CountingAllocator<Sized> = CountingAllocator(Sized(Jemalloc));

/// jemalloc reads this before `main`. Freed pages go back to the system over half a second, by a
/// thread of its own, so that a lane never pays for it. With `cache_oblivious`, each allocation of 16 KiB
/// or more would take a further page.
const OPTIONS: &[u8] =
    b"background_thread:true,dirty_decay_ms:500,muzzy_decay_ms:0,cache_oblivious:false\0";

// SAFETY: `malloc_conf` with the crate's prefix is the name and the type (`const char *`) that
// jemalloc documents under TUNING; the text ends in a zero byte and lives for ever.
#[unsafe(export_name = "_rjem_malloc_conf")]
pub static MALLOC_CONF: Option<&'static c_char> = Some(unsafe { &*OPTIONS.as_ptr().cast() });

/// Runs before jemalloc touches its first page, which it does before `main`.
#[used]
#[unsafe(link_section = ".init_array.00200")]
static BEFORE_MAIN: extern "C" fn() = restrict_huge_pages;

extern "C" fn restrict_huge_pages() {
    ringlane_store::restrict_huge_pages();
}

/// The pseudo-index of jemalloc's `arena.<i>.purge` that means every arena (`MALLCTL_ARENAS_ALL`).
const PURGE_ALL: &CStr = c"arena.4096.purge";

/// Tells the store and the statistics how this process allocates. Called once, first of all.
pub fn introduce() {
    ringlane_store::set_size_class(size_class);
    ringlane_store::set_defrag(DefragHooks { is_sparse, bypass_cache });
    ringlane_serve::set_allocator(Allocator {
        name: "jemalloc-5.4.0",
        usage,
        purge,
        flush_thread_cache,
        set_thread_cache,
    });
}

/// Restarts the allocator's background threads, which do not survive a fork.
pub fn after_fork() {
    // If this fails, the threads that free memory return it to the system themselves.
    // SAFETY: the documented type of this control.
    unsafe { write_control(c"background_thread", true) };
}

/// What every allocation of jemalloc is aligned to on the architectures that we know, in bytes.
const ALIGN_OF_ALL: usize = 16;

/// jemalloc, which knows what an allocation takes from its layout alone; and mappings.
struct Sized(Jemalloc);

// SAFETY: every call is passed on as it is, to the one of the two that the layout names; between
// them an allocation is copied.
unsafe impl GlobalAlloc for Sized {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if is_mapped(layout) {
            return mapped::allocate(layout);
        }
        if BYPASSES_CACHE.get() {
            // SAFETY: the caller guarantees that the size is not 0.
            return unsafe { tikv_jemalloc_sys::mallocx(layout.size(), uncached(layout)) }.cast();
        }
        // SAFETY: guaranteed by the caller.
        unsafe { self.0.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if is_mapped(layout) {
            return mapped::allocate(layout);
        }
        // SAFETY: guaranteed by the caller.
        unsafe { self.0.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: guaranteed by the caller.
        unsafe {
            if is_mapped(layout) {
                return mapped::free(pointer);
            }
            if BYPASSES_CACHE.get() {
                return tikv_jemalloc_sys::sdallocx(
                    pointer.cast(),
                    layout.size(),
                    uncached(layout),
                );
            }
            self.0.dealloc(pointer, layout);
        }
    }

    #[inline]
    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: guaranteed by the caller: the new size is a layout of the same alignment.
        unsafe {
            let wanted = Layout::from_size_align_unchecked(bytes, layout.align());
            match (is_mapped(layout), is_mapped(wanted)) {
                (false, false) => self.0.realloc(pointer, layout, bytes),
                (true, true) => mapped::resize(pointer, bytes),
                (true, false) | (false, true) => {
                    let moved = self.alloc(wanted);
                    if !moved.is_null() {
                        moved.copy_from_nonoverlapping(pointer, bytes.min(layout.size()));
                        self.dealloc(pointer, layout);
                    }
                    moved
                }
            }
        }
    }
}

// SAFETY: what jemalloc takes for a layout depends on that alone; so does the size of a mapping.
unsafe impl UsableSize for Sized {
    #[inline(always)]
    unsafe fn usable_size(&self, _pointer: *mut u8, layout: Layout) -> usize {
        // As `Jemalloc` does: an alignment is named only beyond jemalloc's own (by its binary logarithm).
        if is_aligned_anyway(layout) {
            return size_class(layout.size());
        }
        if is_mapped(layout) {
            return mapped::mapping_bytes(layout.size());
        }
        let flags = tikv_jemalloc_sys::MALLOCX_ALIGN(layout.align());
        // SAFETY: a pure function; no allocation has the size 0.
        unsafe { tikv_jemalloc_sys::nallocx(layout.size(), flags) }
    }
}

/// Up to here jemalloc has four classes between a power of two and the next, no closer than `ALIGN_OF_ALL`, and one for up
/// to 8 bytes. Larger ones depend on its options.
const SMALL_BYTES_MAX: usize = 8192;

/// What an allocation of so many bytes takes. Each asks for it twice.
#[inline]
fn size_class(bytes: usize) -> usize {
    match bytes {
        0..=8 => 8,
        9..=SMALL_BYTES_MAX => {
            let step = (bytes.next_power_of_two() / 8).max(ALIGN_OF_ALL);
            (bytes + step - 1) & !(step - 1)
        }
        mapped::MAPPED_BYTES_MIN.. => mapped::mapping_bytes(bytes),
        // SAFETY: a pure function of a size that is not 0.
        _ => unsafe { tikv_jemalloc_sys::nallocx(bytes, 0) },
    }
}

/// A page is worth defragmenting when more than this fraction of its cells is free.
const SPARSE_PART: usize = 4;

/// Larger allocations have pages of their own. jemalloc is built for pages of 4 KiB on x86-64, and 64 KiB on Arm.
static SHARED_PAGE_BYTES_MAX: LazyLock<usize> = LazyLock::new(|| {
    // SAFETY: the documented type of this control.
    let page_bytes = unsafe { read_control::<usize>(c"arenas.page") };
    page_bytes.map_or(0, |bytes| bytes * 7 / 2)
});

/// Whether much of the page that an allocation of so many bytes stands in is free.
///
/// # Safety
/// The pointer points into a live allocation of that size.
unsafe fn is_sparse(pointer: *const u8, bytes: usize) -> bool {
    /// The name as numbers: found once.
    static NAME: OnceLock<Option<[usize; 3]>> = OnceLock::new();
    let name = NAME.get_or_init(|| {
        let text = b"experimental.utilization.batch_query\0";
        let (mut name, mut length) = ([0; 3], 3);
        // SAFETY: a text that ends in a zero byte, and room for as many numbers as `length` says.
        let failed = unsafe {
            tikv_jemalloc_sys::mallctlnametomib(
                text.as_ptr().cast(),
                name.as_mut_ptr(),
                &raw mut length,
            )
        };
        (failed == 0 && length == name.len()).then_some(name)
    });
    let Some(name) = name.filter(|_| bytes <= *SHARED_PAGE_BYTES_MAX) else { return false };
    // Of the page: free cells, all cells, bytes. One cell for what has pages of its own.
    let mut page = [0usize; 3];
    let mut length = size_of_val(&page);
    let mut asked = pointer;
    // SAFETY: as documented at `experimental_utilization_batch_query_ctl`: one pointer in, three
    // numbers out. jemalloc knows every address within a page of small allocations.
    let failed = unsafe {
        tikv_jemalloc_sys::mallctlbymib(
            name.as_ptr(),
            name.len(),
            page.as_mut_ptr().cast(),
            &raw mut length,
            (&raw mut asked).cast(),
            size_of_val(&asked),
        )
    };
    failed == 0 && page[1] > 1 && page[0] * SPARSE_PART > page[1]
}

thread_local! {
    /// Past the thread's cache, jemalloc fills its oldest pages first, so that younger sparse ones
    /// become empty when their allocations are made anew.
    static BYPASSES_CACHE: Cell<bool> = const { Cell::new(false) };
}

fn bypass_cache(bypasses: bool) {
    BYPASSES_CACHE.set(bypasses);
}

/// jemalloc's flags for this layout without the thread's cache. They choose the size class that
/// `Jemalloc` chooses.
#[cold]
fn uncached(layout: Layout) -> c_int {
    tikv_jemalloc_sys::MALLOCX_TCACHE_NONE
        | if is_aligned_anyway(layout) {
            0
        } else {
            tikv_jemalloc_sys::MALLOCX_ALIGN(layout.align())
        }
}

/// Whether every allocation of the layout's size has its alignment.
#[inline]
fn is_aligned_anyway(layout: Layout) -> bool {
    layout.align() <= ALIGN_OF_ALL && layout.align() <= layout.size()
}

fn usage() -> AllocatorUsage {
    // The numbers are those of the last epoch; a failure leaves them a little old.
    // SAFETY: the documented type of this control.
    unsafe { write_control(c"epoch", 1u64) };
    // SAFETY: the documented type of these statistics.
    let [allocated, active, resident, metadata] =
        [c"stats.allocated", c"stats.active", c"stats.resident", c"stats.metadata"]
            .map(|name| unsafe { read_control::<usize>(name) }.unwrap_or(0));
    let mapped = mapped::handed_out();
    AllocatorUsage {
        allocated: allocated + mapped,
        active: active + mapped,
        resident: resident + mapped,
        free: resident.saturating_sub(active + metadata),
    }
}

fn purge() {
    control(PURGE_ALL);
}

pub fn flush_thread_cache() {
    control(c"thread.tcache.flush");
}

fn set_thread_cache(is_on: bool) {
    // SAFETY: the documented type of this control. If it fails, the cache stays as it is.
    unsafe { write_control(c"thread.tcache.enabled", is_on) };
}

/// Runs a control of jemalloc that neither reads nor writes a value. If it fails, free memory stays where it is.
fn control(name: &CStr) {
    let (none, no_length) = (std::ptr::null_mut(), std::ptr::null_mut());
    // SAFETY: the name ends in a zero byte, and no value is passed.
    unsafe { tikv_jemalloc_sys::mallctl(name.as_ptr(), none, no_length, std::ptr::null_mut(), 0) };
}

/// Returns the value of a control of jemalloc, or `None` if there is no such control.
///
/// # Safety
/// `T` is the documented type of the control.
unsafe fn read_control<T: Default>(name: &CStr) -> Option<T> {
    let (mut value, mut length) = (T::default(), size_of::<T>());
    let (old, new) = ((&raw mut value).cast(), std::ptr::null_mut());
    // SAFETY: the name ends in a zero byte, and jemalloc writes at most `length` bytes of a valid `T`.
    let failed = unsafe { tikv_jemalloc_sys::mallctl(name.as_ptr(), old, &raw mut length, new, 0) };
    (failed == 0).then_some(value)
}

/// Sets a control of jemalloc, and ignores a failure.
///
/// # Safety
/// `T` is the documented type of the control.
unsafe fn write_control<T>(name: &CStr, mut value: T) {
    let (old, no_length, new) =
        (std::ptr::null_mut(), std::ptr::null_mut(), (&raw mut value).cast());
    // SAFETY: the name ends in a zero byte, and jemalloc reads one `T`.
    unsafe { tikv_jemalloc_sys::mallctl(name.as_ptr(), old, no_length, new, size_of::<T>()) };
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_that_is_held_counts_and_memory_that_is_given_back_does_not() {
        let before = ringlane_store::thread_bytes();
        let held = std::hint::black_box(vec![1u8; 3_000_000]);
        let during = ringlane_store::thread_bytes() - before;
        assert!((3_000_000..4_000_000).contains(&during), "{during}");
        assert!(usage().allocated >= 3_000_000);
        drop(held);
        assert_eq!(ringlane_store::thread_bytes(), before);
    }

    #[test]
    fn a_size_from_the_layout_is_what_jemalloc_says_of_the_pointer() {
        for size in [1, 16, 17, 100, 1000, 4097, 16 << 10, 100_000, mapped::MAPPED_BYTES_MIN - 1] {
            for align in [1, 8, 16, 64, 4096] {
                let layout = Layout::from_size_align(size, align).expect("a power of two");
                // SAFETY: allocated, asked about and freed with the same layout.
                unsafe {
                    let pointer = Sized(Jemalloc).alloc(layout);
                    assert!(!pointer.is_null());
                    let real = tikv_jemalloc_sys::malloc_usable_size(pointer.cast());
                    assert_eq!(Sized(Jemalloc).usable_size(pointer, layout), real, "{layout:?}");
                    Sized(Jemalloc).dealloc(pointer, layout);
                }
            }
        }
    }

    #[test]
    fn defragmentation_covers_every_class_that_shares_pages() {
        // SAFETY: the documented types of these controls.
        let largest: usize = unsafe {
            let classes: u32 = read_control(c"arenas.nbins").unwrap();
            let name = format!("arenas.bin.{}.size\0", classes - 1);
            read_control(CStr::from_bytes_with_nul(name.as_bytes()).unwrap()).unwrap()
        };
        assert_eq!(*SHARED_PAGE_BYTES_MAX, largest);
    }

    #[test]
    fn classes_are_those_of_jemalloc() {
        for bytes in 1..=2 * SMALL_BYTES_MAX {
            // SAFETY: a pure function of a size that is not 0.
            let real = unsafe { tikv_jemalloc_sys::nallocx(bytes, 0) };
            assert_eq!(size_class(bytes), real, "{bytes}");
        }
    }

    #[test]
    fn an_allocation_that_passes_the_bound_either_way_keeps_its_bytes_and_its_account() {
        let before = ringlane_store::thread_bytes();
        let mut bytes: Vec<u8> = (0..100_000u32).map(|number| number as u8).collect();
        let expected = bytes.clone();
        for capacity in [1 << 20, 3 << 20, 40 << 20, 500 << 20, 100_000] {
            bytes.shrink_to(capacity);
            bytes.reserve_exact(capacity - bytes.len());
            assert_eq!(bytes.capacity(), capacity);
            assert_eq!(bytes, expected);
            let held = (ringlane_store::thread_bytes() - before) as usize;
            let both = size_class(capacity) + size_class(expected.capacity());
            assert_eq!(held, both, "{capacity}");
        }
        drop((bytes, expected));
        assert_eq!(ringlane_store::thread_bytes(), before);
    }

    #[test]
    fn what_stands_in_sparse_pages_moves_together() {
        const BYTES: usize = 200;
        const COUNT: usize = 100_000;
        let mut all: Vec<Vec<u8>> = (0..COUNT).map(|number| vec![number as u8; BYTES]).collect();
        let mut number = 0;
        // One of sixteen stays, everywhere.
        all.retain(|_| {
            number += 1;
            number % 16 == 0
        });
        // SAFETY: each is a live allocation of that size.
        let stands_sparse = |bytes: &Vec<u8>| unsafe { is_sparse(bytes.as_ptr(), BYTES) };
        let sparse = |all: &[Vec<u8>]| all.iter().filter(|bytes| stands_sparse(bytes)).count();
        assert!(sparse(&all) > all.len() / 2, "{}", sparse(&all));
        bypass_cache(true);
        for bytes in all.iter_mut().filter(|bytes| stands_sparse(bytes)) {
            *bytes = bytes.clone();
        }
        bypass_cache(false);
        assert!(sparse(&all) < all.len() / 8, "{} of {}", sparse(&all), all.len());
        for (position, bytes) in all.iter().enumerate() {
            assert_eq!(*bytes, vec![(position * 16 + 15) as u8; BYTES]);
        }
    }

    #[test]
    fn purging_and_decay_are_as_asked_for() {
        purge();
        // SAFETY: the documented type of this option.
        let decay: isize =
            unsafe { read_control(c"opt.dirty_decay_ms") }.expect("the option exists");
        assert_eq!(decay, 500);
        // SAFETY: the documented type of this control.
        assert_eq!(unsafe { read_control(c"background_thread") }, Some(true));
    }

    #[test]
    fn the_thread_cache_can_be_turned_off_and_on() {
        for is_on in [false, true] {
            set_thread_cache(is_on);
            // SAFETY: the documented type of this control.
            assert_eq!(unsafe { read_control(c"thread.tcache.enabled") }, Some(is_on));
        }
    }
}
