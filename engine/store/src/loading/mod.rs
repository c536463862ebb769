//! This module holds what a store does while it is loaded from a file. The file's later effects may depend on any key, so
//! nothing expires, upkeep changes no key, and only the loader evicts.
//!
//! | File | Contents |
//! |---|---|
//! | `adapter.rs` | the beginning and the end of loading, and the replay of a journal's effects |
//! | `spilling.rs` | moving the least used values to the cold file when memory is short |
//! | `fetching.rs` | reading them back for the effects that need them |
//! | `shedding.rs` | leaving out the least used keys when that is not enough |
//! | `skipped.rs` | the memory of those keys, which prevents partial values |
//! | `overflow.rs` | exceeding the limit and evicting on request, while Redis's log is replayed |
//! | `shards.rs` | flushing and swapping databases in only some shards |

pub mod adapter;
mod fetching;
mod overflow;
pub mod shards;
pub mod shedding;
mod skipped;
pub mod spilling;

use ringlane_entries::cursor::Cursor;
use ringlane_entries::eviction::LEVEL;
use ringlane_entries::read_ahead::ReadAhead;
use skipped::Skipped;

/// The heat of a key says how much it deserves to stay in memory.
const HEAT_MAX: u8 = 1 + LEVEL;

#[derive(Default)]

pub(crate) struct Loading {
    /// No write is refused for lack of memory.
    overflows: bool,
    /// The file may change a key after it has created it.
    has_edits: bool,
    skipped_keys: u64,
    /// The average number of keys in a slot, if the file has announced it.
    slot_keys: usize,
    /// A skipped key must not be evicted.
    lacks_protected_key: bool,
    skipped: Option<Box<Skipped>>,
    /// All evictable keys of less than this heat have been removed.
    lowest_heat: u8,
    /// The place of the search for keys of that heat.
    hand: (usize, Cursor),
    /// It is set while memory is short.
    ceiling: Option<Ceiling>,
    search: SpillSearch,
    ahead: ReadAhead,
}

/// The search for values to spill.
#[derive(Default)]
struct SpillSearch {
    /// A value has been spilled that the file does not mark as cold.
    has_spilled: bool,
    /// For each heat, the bytes that may be left to spill. They include values that have been replaced or removed.
    bytes: [usize; HEAT_MAX as usize + 1],
    hand: (usize, Cursor),
    /// The hand has passed this many slots without a value of at most `heat`.
    fruitless_slots: usize,
    heat: u8,
}

impl SpillSearch {
    fn note_spilled(&mut self, heat: u8, bytes: usize) {
        let left = &mut self.bytes[usize::from(heat)];
        (*left, self.fruitless_slots) = (left.saturating_sub(bytes), 0);
    }

    /// Moves the hand. Returns false once it has passed all slots in vain.
    fn advance(&mut self, to: (usize, Cursor), slots: usize) -> bool {
        self.hand = to;
        self.fruitless_slots += usize::from(to.1.is_at_start());
        if self.fruitless_slots > slots {
            self.bytes[..=usize::from(self.heat)].fill(0);
        }
        self.fruitless_slots <= slots
    }
}

/// Keys of at most this heat are left out while the entries take more than these bytes.
#[derive(Clone, Copy)]
struct Ceiling {
    heat: u8,
    bytes: usize,
}

impl Loading {
    pub fn overflows(&self) -> bool {
        self.overflows
    }
}
