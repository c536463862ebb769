//! Allocates the memory blocks of a Lua state from the global allocator, with a cache of small blocks that Lua has
//! freed. Each run of a script creates a few tables and strings, and the collector frees hundreds at a time.

use std::alloc::{self, Layout};
use std::ptr;

/// The greatest alignment that Lua's blocks need. Sizes are rounded up to it.
const ALIGNMENT: usize = 16;
/// Larger blocks are not kept.
const SMALL_BYTES_MAX: usize = 128;
/// The most bytes of freed blocks that are kept for reuse. Further ones are released. A sanitizer has to see each block
/// freed.
const STOCK_BYTES_MAX: usize =
    if cfg!(all(feature = "sanitizer", not(test))) { 0 } else { 128 << 10 };

pub struct Blocks {
    /// A list for each small size, linked through the first word of its blocks.
    stock: [*mut u8; SMALL_BYTES_MAX / ALIGNMENT],
    stock_bytes: usize,
}

/// None: no allocation is so large.
#[inline]
fn layout(bytes: usize) -> Option<Layout> {
    Layout::from_size_align(bytes, ALIGNMENT).ok().map(|layout| layout.pad_to_align())
}

/// The list for blocks of so many bytes, if they are small.
#[inline]
fn list_of(bytes: usize) -> usize {
    (bytes - 1) / ALIGNMENT
}

#[allow(clippy::cast_ptr_alignment, reason = "blocks have `ALIGNMENT`")]
impl Blocks {
    pub fn new() -> Self {
        Self { stock: [ptr::null_mut(); SMALL_BYTES_MAX / ALIGNMENT], stock_bytes: 0 }
    }

    /// A block of so many bytes; null if there is no memory.
    ///
    /// # Safety
    /// The size is not 0.
    #[inline]
    pub unsafe fn make(&mut self, bytes: usize) -> *mut u8 {
        let Some(layout) = layout(bytes) else { return ptr::null_mut() };
        match self.stock.get_mut(list_of(bytes)) {
            Some(first) if !first.is_null() => {
                self.stock_bytes -= layout.size();
                // SAFETY: a block of the stock begins with the address of the next.
                std::mem::replace(first, unsafe { first.cast::<*mut u8>().read() })
            }
            // SAFETY: the caller's word.
            Some(_) | None => unsafe { alloc::alloc(layout) },
        }
    }

    /// The block with another size; null, and it stays as it is, if there is no memory.
    ///
    /// # Safety
    /// The block was made here with `old` bytes, and `new` is not 0.
    pub unsafe fn resize(block: *mut u8, old: usize, new: usize) -> *mut u8 {
        let (Some(old), Some(new)) = (layout(old), layout(new)) else { return ptr::null_mut() };
        // SAFETY: the caller's word; each block is an allocation of its layout.
        unsafe { alloc::realloc(block, old, new.size()) }
    }

    /// # Safety
    /// The block was made here with so many bytes, and is not used again.
    #[inline]
    pub unsafe fn free(&mut self, block: *mut u8, bytes: usize) {
        let Some(layout) = layout(bytes) else { return };
        match self.stock.get_mut(list_of(bytes)) {
            Some(first) if self.stock_bytes + layout.size() <= STOCK_BYTES_MAX => {
                self.stock_bytes += layout.size();
                // SAFETY: the block is ours again, and has room for an address.
                unsafe { block.cast::<*mut u8>().write(std::mem::replace(first, block)) };
            }
            // SAFETY: the caller's word.
            Some(_) | None => unsafe { alloc::dealloc(block, layout) },
        }
    }
}

impl Drop for Blocks {
    fn drop(&mut self) {
        for layout in (ALIGNMENT..=SMALL_BYTES_MAX).step_by(ALIGNMENT).filter_map(layout) {
            while !self.stock[list_of(layout.size())].is_null() {
                // SAFETY: the block comes off the list of this layout.
                unsafe { alloc::dealloc(self.make(layout.size()), layout) };
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn freed_blocks_are_used_again_and_the_stock_keeps_its_bound() {
        let mut blocks = Blocks::new();
        for _ in 0..2 {
            let sizes = (1..2 * SMALL_BYTES_MAX).cycle().take(10_000);
            // SAFETY: each block is used within its size, and freed once with it.
            unsafe {
                let made: Vec<_> = sizes.map(|bytes| (blocks.make(bytes), bytes)).collect();
                assert_eq!(blocks.stock_bytes, 0);
                for (number, (block, bytes)) in made.iter().enumerate() {
                    block.write_bytes(number as u8, *bytes);
                }
                for (number, (block, bytes)) in made.into_iter().enumerate() {
                    let block = Blocks::resize(block, bytes, bytes + 1);
                    assert_eq!(std::slice::from_raw_parts(block, bytes), vec![number as u8; bytes]);
                    blocks.free(block, bytes + 1);
                }
            }
            assert_eq!(blocks.stock_bytes, STOCK_BYTES_MAX);
        }
    }
}
