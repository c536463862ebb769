//! This module allocates the memory of a store. It knows nothing about keys or values.
//!
//! | File | Contents |
//! |---|---|
//! | `arena.rs` | the address range that a lane's slab reserves |
//! | `huge_pages.rs` | how the rest of the process is kept from using huge pages |
//! | `scarce.rs` | how an arena is mapped where the system limits mappings |
//! | `classes.rs` | the cell sizes of the slab |
//! | `slab.rs` | the allocator for entries and small tables |

use arrayvec::ArrayVec;
use ringlane_values::memory::prefetch;

pub mod arena;
pub mod classes;
pub mod huge_pages;
mod scarce;
pub mod slab;

/// The number of keys that each prefetch stage handles per step. A key needs five or six cache lines in total, and a
/// CPU drops prefetches beyond about two dozen.
pub const KEYS_PER_PREFETCH: usize = 4;
/// The number of lookups that are prefetched together when no command runs in between, which allows more than
/// `KEYS_PER_PREFETCH`.
pub const LOOKUPS_PER_PREFETCH: usize = 2 * KEYS_PER_PREFETCH;
/// Prefetches the cache lines of at most `LOOKUPS_PER_PREFETCH` items, computing all addresses first. A prefetch stalls
/// later instructions while its address is translated, but adjacent prefetches are translated in parallel.
#[inline(always)]
pub fn prefetch_together<T, const N: usize>(
    items: impl IntoIterator<Item = T>,
    lines_of: impl Fn(T) -> Option<[*const u8; N]>,
) {
    let mut asked = ArrayVec::<_, LOOKUPS_PER_PREFETCH>::new();
    for item in items {
        if let Some(lines) = lines_of(item) {
            asked.push(lines);
        }
    }
    // Prefetch the first line of every item first, because its other lines are usually on the same page.
    for lines in &asked {
        prefetch(lines[0]);
    }
    for lines in &asked {
        lines[1..].iter().copied().for_each(prefetch);
    }
}
