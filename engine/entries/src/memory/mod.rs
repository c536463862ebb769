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

/// Keys of which one step asks for each part. A key has five or six lines in all, and a processor drops requests beyond
/// two dozen or so.
pub const KEYS_TOGETHER: usize = 4;
/// Traces that go a step together. No command runs meanwhile, so they are more than keys are.
pub const TRACES_TOGETHER: usize = 2 * KEYS_TOGETHER;
/// Prefetches the cache lines of at most `TRACES_TOGETHER` items, computing all addresses first. A prefetch stalls
/// later instructions while its address is translated, but adjacent prefetches are translated in parallel.
#[inline(always)]
pub fn ask_together<T, const N: usize>(
    items: impl IntoIterator<Item = T>,
    lines_of: impl Fn(T) -> Option<[*const u8; N]>,
) {
    let mut asked = ArrayVec::<_, TRACES_TOGETHER>::new();
    for item in items {
        if let Some(lines) = lines_of(item) {
            asked.push(lines);
        }
    }
    // One line of each page first: an item's other lines are, as a rule, on the same.
    for lines in &asked {
        prefetch(lines[0]);
    }
    for lines in &asked {
        lines[1..].iter().copied().for_each(prefetch);
    }
}
