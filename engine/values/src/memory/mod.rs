//! This module counts, moves and prefetches the memory of the global allocator.
//!
//! | File | Contents |
//! |---|---|
//! | `account.rs` | the memory figures of a store, and the allocator that counts bytes per thread |
//! | `relocation.rs` | how allocations of the global allocator are moved out of sparse pages |
//! | `table_layout.rs` | where hashbrown puts the parts of a table, for prefetching |

pub mod account;
pub mod relocation;
pub mod table_layout;

/// The capacity that a reusable buffer keeps when it is empty.
pub const RETAINED_BYTES_MAX: usize = 64 << 10;
/// Asks the processor to load all cache lines of a value.
#[inline]
pub fn prefetch_value<T>(value: &T) {
    for offset in (0..size_of::<T>()).step_by(64) {
        prefetch(std::ptr::from_ref(value).cast::<u8>().wrapping_add(offset));
    }
}

/// Asks the processor to load a cache line in exclusive state, ready for a write.
#[inline]
pub fn prefetch_for_writing(address: *const u8) {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    // SAFETY: a hint; any address is allowed, and a processor without the instruction ignores it.
    unsafe {
        std::arch::asm!("prefetchw [{}]", in(reg) address, options(nostack, preserves_flags, readonly));
    }
    #[cfg(all(target_arch = "aarch64", not(miri)))]
    // SAFETY: a hint; any address is allowed.
    unsafe {
        std::arch::asm!("prfm pstl1keep, [{}]", in(reg) address, options(nostack, preserves_flags, readonly));
    }
    let _ = address;
}

/// Asks the processor to load a cache line.
#[inline]
pub fn prefetch(address: *const u8) {
    #[cfg(target_arch = "x86_64")]
    // SAFETY: a hint; any address is allowed.
    unsafe {
        use std::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(address.cast());
    }
    #[cfg(all(target_arch = "aarch64", not(miri)))]
    // SAFETY: a hint; any address is allowed.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, preserves_flags, readonly));
    }
    let _ = address;
}
