//! Allocates the memory blocks of a Lua state from the global allocator, with a cache of small blocks that Lua has
//! freed. The cache helps because each run of a script creates a few tables and strings, and the collector frees
//! hundreds at a time.

use std::alloc::{self, Layout};
use std::ptr;

/// The greatest alignment that Lua's blocks need. Sizes are rounded up to it.
const ALIGNMENT: usize = 16;
/// The largest block size that is cached for reuse.
const SMALL_BYTES_MAX: usize = 128;
/// The most bytes of freed blocks that are kept for reuse. Further ones are released. Sanitizer builds keep none, so
/// that a use after free is detected.
const CACHED_BYTES_MAX: usize =
    if cfg!(all(feature = "sanitizer", not(test))) { 0 } else { 128 << 10 };

pub struct Blocks {
    /// A free list for each small size, linked through the first word of its blocks.
    free_lists: [*mut u8; SMALL_BYTES_MAX / ALIGNMENT],
    cached_bytes: usize,
}

/// Returns the layout of a block, or `None` if the size is too large to allocate.
#[inline]
fn layout(bytes: usize) -> Option<Layout> {
    Layout::from_size_align(bytes, ALIGNMENT).ok().map(|layout| layout.pad_to_align())
}

/// Returns the index of the free list for this size. It is out of range for large blocks.
#[inline]
fn list_of(bytes: usize) -> usize {
    (bytes - 1) / ALIGNMENT
}

#[allow(clippy::cast_ptr_alignment, reason = "blocks have `ALIGNMENT`")]
impl Blocks {
    pub fn new() -> Self {
        Self { free_lists: [ptr::null_mut(); SMALL_BYTES_MAX / ALIGNMENT], cached_bytes: 0 }
    }

    /// Allocates a block. Returns null if there is no memory.
    ///
    /// # Safety
    /// `bytes` must not be 0.
    #[inline]
    pub unsafe fn allocate(&mut self, bytes: usize) -> *mut u8 {
        let Some(layout) = layout(bytes) else { return ptr::null_mut() };
        match self.free_lists.get_mut(list_of(bytes)) {
            Some(first) if !first.is_null() => {
                self.cached_bytes -= layout.size();
                // SAFETY: a block in a free list begins with the address of the next.
                std::mem::replace(first, unsafe { first.cast::<*mut u8>().read() })
            }
            // SAFETY: the caller guarantees that the size is not 0.
            Some(_) | None => unsafe { alloc::alloc(layout) },
        }
    }

    /// Resizes a block. Returns null and leaves the block unchanged if there is no memory.
    ///
    /// # Safety
    /// The block must come from this allocator with the size `old`, and `new` must not be 0.
    pub unsafe fn resize(block: *mut u8, old: usize, new: usize) -> *mut u8 {
        let (Some(old), Some(new)) = (layout(old), layout(new)) else { return ptr::null_mut() };
        // SAFETY: the caller guarantees that the block was allocated with the layout `old`, and that `new` is not 0.
        unsafe { alloc::realloc(block, old, new.size()) }
    }

    /// # Safety
    /// The block must come from this allocator with the size `bytes`, and must not be used again.
    #[inline]
    pub unsafe fn free(&mut self, block: *mut u8, bytes: usize) {
        let Some(layout) = layout(bytes) else { return };
        match self.free_lists.get_mut(list_of(bytes)) {
            Some(first) if self.cached_bytes + layout.size() <= CACHED_BYTES_MAX => {
                self.cached_bytes += layout.size();
                // SAFETY: the block is no longer in use, and has room for a pointer.
                unsafe { block.cast::<*mut u8>().write(std::mem::replace(first, block)) };
            }
            // SAFETY: the caller guarantees that the block was allocated with this layout.
            Some(_) | None => unsafe { alloc::dealloc(block, layout) },
        }
    }
}

impl Drop for Blocks {
    fn drop(&mut self) {
        for layout in (ALIGNMENT..=SMALL_BYTES_MAX).step_by(ALIGNMENT).filter_map(layout) {
            while !self.free_lists[list_of(layout.size())].is_null() {
                // SAFETY: the block is taken from the free list for this layout.
                unsafe { alloc::dealloc(self.allocate(layout.size()), layout) };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freed_blocks_are_reused_and_the_cache_is_bounded() {
        let mut blocks = Blocks::new();
        for _ in 0..2 {
            let sizes = (1..2 * SMALL_BYTES_MAX).cycle().take(10_000);
            // SAFETY: each block is accessed within its bounds, and freed once with its current size.
            unsafe {
                let made: Vec<_> = sizes.map(|bytes| (blocks.allocate(bytes), bytes)).collect();
                assert_eq!(blocks.cached_bytes, 0);
                for (number, (block, bytes)) in made.iter().enumerate() {
                    block.write_bytes(number as u8, *bytes);
                }
                for (number, (block, bytes)) in made.into_iter().enumerate() {
                    let block = Blocks::resize(block, bytes, bytes + 1);
                    assert_eq!(std::slice::from_raw_parts(block, bytes), vec![number as u8; bytes]);
                    blocks.free(block, bytes + 1);
                }
            }
            assert_eq!(blocks.cached_bytes, CACHED_BYTES_MAX);
        }
    }
}
