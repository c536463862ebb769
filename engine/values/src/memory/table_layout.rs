//! This module computes the addresses of the parts of a hash table, so that they can be prefetched before a lookup.
//! hashbrown does not expose them, but it puts a table into one allocation:
//!
//! ```text
//! | buckets, backwards | to a multiple of 16 | control bytes: 16 more than buckets |
//! ```

use std::alloc::Layout;
use std::marker::PhantomData;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicPtr, Ordering};

use allocator_api2::alloc::{AllocError, Allocator, Global};

/// The number of control bytes that hashbrown probes at once.
const GROUP_BYTES: usize = 16;

/// An element is nearly always within this many buckets of the start of its probe sequence.
const BUCKETS_LIKELY: usize = 4;

/// Returns the offset of the control bytes in a table of `T` whose allocation has `table_bytes` bytes.
pub fn controls_offset<T>(table_bytes: usize) -> usize {
    let buckets = (table_bytes - GROUP_BYTES) / (size_of::<T>() + 1);
    let buckets = 1 << buckets.ilog2();
    (buckets * size_of::<T>()).next_multiple_of(GROUP_BYTES)
}

/// Returns the addresses to prefetch for a lookup of `hash`: the first and last byte of the control bytes that it
/// probes first, and of the buckets most likely to hold the element. Both ends are needed, since either range may span
/// two cache lines. They are only hints, and dangle if the table is unallocated.
#[inline]
pub fn lines_of<T>(controls: *const u8, buckets: usize, hash: u64) -> [*const u8; 4] {
    let first = hash as usize & (buckets - 1);
    let group = controls.wrapping_add(first);
    let bucket = controls.wrapping_sub(first * size_of::<T>());
    [
        group,
        group.wrapping_add(GROUP_BYTES - 1),
        bucket.wrapping_sub(1),
        bucket.wrapping_sub(BUCKETS_LIKELY * size_of::<T>()),
    ]
}

/// An allocator for one table of `T`. It forwards to the global allocator and records the address of the control bytes.
pub struct TrackingAllocator<T> {
    controls: AtomicPtr<u8>,
    elements: PhantomData<fn() -> T>,
}

impl<T> TrackingAllocator<T> {
    /// Returns the address of the control bytes in the most recent allocation.
    #[inline]
    pub fn controls(&self) -> *const u8 {
        self.controls.load(Ordering::Relaxed)
    }
}

impl<T> Default for TrackingAllocator<T> {
    fn default() -> Self {
        Self { controls: AtomicPtr::default(), elements: PhantomData }
    }
}

/// A clone serves a different table, so it starts without an address.
impl<T> Clone for TrackingAllocator<T> {
    fn clone(&self) -> Self {
        Self::default()
    }
}

// SAFETY: all allocations and deallocations are forwarded to the global allocator.
unsafe impl<T> Allocator for TrackingAllocator<T> {
    fn allocate(&self, layout: Layout) -> Result<NonNull<[u8]>, AllocError> {
        let memory = Global.allocate(layout)?;
        let start = memory.cast::<u8>().as_ptr();
        let controls = start.wrapping_add(controls_offset::<T>(layout.size()));
        self.controls.store(controls, Ordering::Relaxed);
        Ok(memory)
    }

    unsafe fn deallocate(&self, pointer: NonNull<u8>, layout: Layout) {
        // SAFETY: the caller guarantees that `allocate` returned the pointer for this layout.
        unsafe { Global.deallocate(pointer, layout) };
    }
}

#[cfg(test)]
mod tests {
    use hashbrown::HashTable;

    use super::*;

    fn check_element_addresses<T: From<u8>>() {
        for capacity in [1, 3, 5, 7, 14, 20, 100, 400, 1000] {
            let mut table =
                HashTable::with_capacity_in(capacity, TrackingAllocator::<T>::default());
            let buckets = table.num_buckets();
            for bucket in [0, buckets / 2, buckets - 1] {
                let entry = table.insert_unique(bucket as u64, T::from(1), |_| 0);
                let address = std::ptr::from_ref(entry.get()).cast::<u8>();
                let controls = entry.into_table().allocator().controls();
                let lines = lines_of::<T>(controls, buckets, bucket as u64);
                assert_eq!(lines[2].wrapping_add(1), address.wrapping_add(size_of::<T>()));
                table.clear();
            }
        }
    }

    #[test]
    fn element_addresses_are_predicted_for_any_size() {
        check_element_addresses::<u8>();
        check_element_addresses::<u32>();
        check_element_addresses::<u64>();
        check_element_addresses::<u128>();
    }
}
