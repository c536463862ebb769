//! This module holds what a store does while it is loaded from a file. The file's later effects may depend on any key, so
//! nothing expires, upkeep changes no key, and only the loader evicts.
//!
//! | File | Contents |
//! |---|---|
//! | `adapter.rs` | the beginning and the end of loading, and the replay of a journal's effects |
//! | `shedding.rs` | leaving out the coldest keys when memory is short |
//! | `skipped.rs` | the memory of those keys, which prevents partial values |
//! | `shards.rs` | flushing and swapping databases in only some shards |

pub mod adapter;
pub mod shards;
pub mod shedding;
mod skipped;

use crate::table::slot_table::Position;
use skipped::Skipped;

#[derive(Default)]
pub(crate) struct Loading {
    is_on: bool,
    /// The file may change a key after it has created it.
    has_edits: bool,
    skipped_keys: u64,
    /// The average number of keys in a slot, if the file has announced it.
    slot_keys: usize,
    /// A later effect has protected a skipped key from eviction.
    lacks_protected_key: bool,
    skipped: Option<Box<Skipped>>,
    /// All evictable keys of less than this heat have been removed.
    coldest: u8,
    /// The place of the search for keys of that heat.
    hand: (usize, Position),
    /// It is set while memory is short.
    ceiling: Option<Ceiling>,
}

/// Keys of at most this heat are left out while the entries take more than these bytes.
#[derive(Clone, Copy)]
struct Ceiling {
    heat: u8,
    bytes: usize,
}

impl Loading {
    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on
    }
}
