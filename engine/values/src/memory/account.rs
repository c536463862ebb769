//! This module accounts for memory. It counts what the allocators really use and never estimates.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::sync::OnceLock;

/// The memory usage of one store, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Default)]
pub struct Memory {
    /// The resident pages of the slab, the allocator for entries and small tables. Their free space is included.
    pub slab_resident: usize,
    /// The part of `slab_resident` that was faulted in ahead of time and is not in use yet.
    pub slab_ahead: usize,
    /// The part of `slab_resident` that live entries and tables occupy.
    pub slab_live: usize,
    /// The part of `slab_live` that hash tables occupy.
    pub tables: usize,
    /// Values and entries that are allocated outside the slab's pages, at their allocated size, and the records of
    /// tags.
    pub blobs: usize,
    /// The fingerprints by which the eviction policy remembers recently evicted keys.
    pub ghosts: usize,
    /// Items of the timer wheels.
    pub wheel: usize,
    /// The slot array, the directories and the slab's metadata.
    pub fixed: usize,
}

impl Memory {
    /// Returns the total usage, which is compared with `Limits::bytes_max`. No byte is counted twice.
    pub fn total(&self) -> usize {
        self.slab_resident + self.blobs + self.ghosts + self.wheel + self.fixed
    }
}

type SizeClass = fn(usize) -> usize;

/// The size classes of the process's allocator, once `set_size_class` has registered them.
static SIZE_CLASSES: OnceLock<SizeClasses> = OnceLock::new();

/// For requests up to this size, the allocator's size class is cached in a table with one entry per `TABLE_STEP` bytes.
const TABLE_BYTES_MAX: usize = 4096;
const TABLE_STEP: usize = 8;

struct SizeClasses {
    /// The size classes for requests of 0, 8, 16 and so on bytes.
    small: [u16; TABLE_BYTES_MAX / TABLE_STEP + 1],
    of: SizeClass,
}

/// Registers the function that returns how much memory the process's allocator really uses for a request (jemalloc's
/// `nallocx`). It must return the same for all sizes that round up to the same multiple of 8. Call it once at start,
/// before anything is counted; until then, sizes count in steps of 16 bytes.
pub fn set_size_class(of: SizeClass) {
    SIZE_CLASSES.get_or_init(|| SizeClasses::new(of));
}

impl SizeClasses {
    fn new(of: SizeClass) -> Self {
        let small = std::array::from_fn(|step| {
            u16::try_from(of(step * TABLE_STEP)).expect("a class is less than twice its size")
        });
        Self { small, of }
    }

    #[inline]
    fn class(&self, bytes: usize) -> usize {
        match self.small.get(bytes.div_ceil(TABLE_STEP)) {
            Some(&class) => usize::from(class),
            None => (self.of)(bytes),
        }
    }
}

/// Returns the number of bytes that the global allocator really uses for a request of `bytes`.
#[inline]
pub fn size_class(bytes: usize) -> usize {
    match SIZE_CLASSES.get() {
        Some(classes) => classes.class(bytes),
        None => bytes.next_multiple_of(16),
    }
}

/// An allocator that can report the real size of an allocation.
///
/// # Safety
/// The reported size must not change during the lifetime of an allocation.
pub unsafe trait UsableSize: GlobalAlloc {
    /// Returns the real size of an allocation in bytes.
    ///
    /// # Safety
    /// `pointer` must be a live allocation of this allocator with this layout.
    unsafe fn usable_size(&self, pointer: *mut u8, layout: Layout) -> usize;
}

thread_local! {
    /// These counters have no destructor, so that they stay usable until the thread exits.
    static THREAD: ThreadBytes = const { ThreadBytes { net_allocated: Cell::new(0), total_allocated: Cell::new(0) } };
}

/// The allocation counters of one thread. Both wrap on overflow.
struct ThreadBytes {
    /// Bytes allocated minus bytes freed.
    net_allocated: Cell<usize>,
    /// Total bytes allocated, including those that have been freed since.
    total_allocated: Cell<usize>,
}

/// Returns the usable bytes that this thread has allocated minus those that it has freed, provided that the global
/// allocator is a `CountingAllocator`. One thread may free memory that another has allocated, so only the sum over all
/// threads is the usage of the process.
#[inline]
pub fn thread_bytes() -> isize {
    THREAD.with(|thread| thread.net_allocated.get()) as isize
}

/// Returns the wrapping total of usable bytes that this thread has allocated, provided that the global allocator is a
/// `CountingAllocator`. Between two calls, this thread has grown the heap by at most the difference.
#[inline]
pub fn thread_allocated() -> usize {
    THREAD.with(|thread| thread.total_allocated.get())
}

/// An allocator wrapper that counts allocated and freed bytes in thread-local counters.
pub struct CountingAllocator<A>(pub A);

impl<A: UsableSize> CountingAllocator<A> {
    /// # Safety
    /// `pointer` must be null, or a live allocation of this allocator with this layout.
    #[inline]
    unsafe fn count_allocation(&self, pointer: *mut u8, layout: Layout) {
        if !pointer.is_null() {
            // SAFETY: the caller guarantees that a non-null pointer is a live allocation with this layout.
            let bytes = unsafe { self.0.usable_size(pointer, layout) };
            // `try_with` never fails here, and unlike `with` it is inlined into every codegen unit.
            let _ = THREAD.try_with(|thread| {
                thread.net_allocated.set(thread.net_allocated.get().wrapping_add(bytes));
                thread.total_allocated.set(thread.total_allocated.get().wrapping_add(bytes));
            });
        }
    }

    /// # Safety
    /// `pointer` must be a live allocation of this allocator with this layout.
    #[inline]
    unsafe fn count_deallocation(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller guarantees that the pointer is a live allocation with this layout.
        let bytes = unsafe { self.0.usable_size(pointer, layout) };
        let _ = THREAD.try_with(|thread| {
            thread.net_allocated.set(thread.net_allocated.get().wrapping_sub(bytes));
        });
    }
}

// SAFETY: every call is forwarded unchanged to the inner allocator.
unsafe impl<A: UsableSize> GlobalAlloc for CountingAllocator<A> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `alloc`, and the result is null or a live allocation.
        unsafe {
            let pointer = self.0.alloc(layout);
            self.count_allocation(pointer, layout);
            pointer
        }
    }

    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `alloc_zeroed`, and the result is null or a live allocation.
        unsafe {
            let pointer = self.0.alloc_zeroed(layout);
            self.count_allocation(pointer, layout);
            pointer
        }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        // SAFETY: the caller upholds the contract of `dealloc`, and the allocation is measured before it is freed.
        unsafe {
            self.count_deallocation(pointer, layout);
            self.0.dealloc(pointer, layout);
        }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, bytes: usize) -> *mut u8 {
        // SAFETY: the caller upholds the contract of `realloc`. After a failure the old allocation is still live, so
        // its size is added back.
        unsafe {
            self.count_deallocation(pointer, layout);
            let moved = self.0.realloc(pointer, layout, bytes);
            if moved.is_null() {
                self.count_allocation(pointer, layout);
            } else {
                let layout = Layout::from_size_align_unchecked(bytes, layout.align());
                self.count_allocation(moved, layout);
            }
            moved
        }
    }
}

#[cfg(test)]
mod tests {
    use std::alloc::System;

    use super::*;

    /// Imitates jemalloc's size classes: four per power of two, at least 8 bytes apart.
    fn quarters(bytes: usize) -> usize {
        let step = (bytes.next_power_of_two() / 8).max(8);
        bytes.max(1).next_multiple_of(step)
    }

    #[test]
    fn classes_are_those_of_the_allocator() {
        let classes = SizeClasses::new(quarters);
        for bytes in 0..3 * TABLE_BYTES_MAX {
            assert_eq!(classes.class(bytes), quarters(bytes), "{bytes}");
        }
    }

    struct Rounding;

    // SAFETY: every call is forwarded to `System`.
    unsafe impl GlobalAlloc for Rounding {
        unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
            // SAFETY: the caller upholds the contract of `alloc`.
            unsafe { System.alloc(layout) }
        }

        unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
            // SAFETY: the caller upholds the contract of `dealloc`.
            unsafe { System.dealloc(pointer, layout) }
        }
    }

    // SAFETY: the reported size depends only on the layout.
    unsafe impl UsableSize for Rounding {
        unsafe fn usable_size(&self, _pointer: *mut u8, layout: Layout) -> usize {
            layout.size().next_multiple_of(64)
        }
    }

    #[test]
    fn allocations_and_frees_are_counted_by_usable_size() {
        let allocator = CountingAllocator(Rounding);
        let (before, total_allocated) = (thread_bytes(), thread_allocated());
        let layout = Layout::from_size_align(100, 8).expect("a layout");
        // SAFETY: allocated, reallocated and freed once each, with matching layouts.
        unsafe {
            let pointer = allocator.alloc(layout);
            assert_eq!(thread_bytes() - before, 128);
            let pointer = allocator.realloc(pointer, layout, 1000);
            assert_eq!(thread_bytes() - before, 1024);
            allocator.dealloc(pointer, Layout::from_size_align(1000, 8).expect("a layout"));
        }
        assert_eq!(thread_bytes(), before);
        assert_eq!(
            thread_allocated() - total_allocated,
            128 + 1024,
            "what is freed was taken all the same"
        );
    }
}
