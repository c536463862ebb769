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

/// Control bytes that hashbrown looks at together.
const GROUP_BYTES: usize = 16;

/// Buckets of a group, from its first on, in one of which an element nearly always stands.
const BUCKETS_LIKELY: usize = 4;

/// Where the control bytes stand in a table of so many bytes with elements `T`.
pub fn controls_offset<T>(table_bytes: usize) -> usize {
    let buckets = (table_bytes - GROUP_BYTES) / (size_of::<T>() + 1);
    let buckets = 1 << buckets.ilog2();
    (buckets * size_of::<T>()).next_multiple_of(GROUP_BYTES)
}

/// What a search for this hash looks at first in a table with these control bytes: the ends of a group of them, and of
/// the buckets that are most likely, since either may reach into a second line. Only hints: where there is no table
/// they point nowhere.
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

/// The global allocator for one table with elements `T`, whose control bytes it remembers.
pub struct Located<T> {
    controls: AtomicPtr<u8>,
    elements: PhantomData<fn() -> T>,
}

impl<T> Located<T> {
    /// Of the table that was allocated last.
    #[inline]
    pub fn controls(&self) -> *const u8 {
        self.controls.load(Ordering::Relaxed)
    }
}

impl<T> Default for Located<T> {
    fn default() -> Self {
        Self { controls: AtomicPtr::default(), elements: PhantomData }
    }
}

/// For another table.
impl<T> Clone for Located<T> {
    fn clone(&self) -> Self {
        Self::default()
    }
}

// SAFETY: everything comes from the global allocator and goes back to it.
unsafe impl<T> Allocator for Located<T> {
    fn allocate(&self, layout: Layout) -> Result<NonNull<[u8]>, AllocError> {
        let memory = Global.allocate(layout)?;
        let start = memory.cast::<u8>().as_ptr();
        let controls = start.wrapping_add(controls_offset::<T>(layout.size()));
        self.controls.store(controls, Ordering::Relaxed);
        Ok(memory)
    }

    unsafe fn deallocate(&self, pointer: NonNull<u8>, layout: Layout) {
        // SAFETY: the caller's word that this came from `allocate` with this layout.
        unsafe { Global.deallocate(pointer, layout) };
    }
}

#[cfg(test)]
mod tests {
    use hashbrown::HashTable;

    use super::*;

    fn elements_stand_where_they_are_expected<T: From<u8>>() {
        for capacity in [1, 3, 5, 7, 14, 20, 100, 400, 1000] {
            let mut table = HashTable::with_capacity_in(capacity, Located::<T>::default());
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
    fn elements_of_any_size_stand_where_they_are_expected() {
        elements_stand_where_they_are_expected::<u8>();
        elements_stand_where_they_are_expected::<u32>();
        elements_stand_where_they_are_expected::<u64>();
        elements_stand_where_they_are_expected::<u128>();
    }
}
