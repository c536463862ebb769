//! Finds out how the class of a key affects its operations. Nothing waits for a lease or an origin in a transaction, so
//! commands that may have to wait are sent outside one.

use ringlane_store::WriteMode;

use crate::state::State;

#[derive(Clone, Copy, Debug, Default)]
pub struct Backing {
    /// A GET may take a lease, or wait for a value.
    pub fills_misses: bool,
    pub has_origin: bool,
    pub write: WriteMode,
}

impl Backing {
    pub fn of(state: &State, key: &[u8]) -> Self {
        state.live().classes.find(key).map_or_else(Self::default, |(_, class)| Self {
            fills_misses: class.fills_misses(),
            has_origin: class.origin.is_some(),
            write: class.write,
        })
    }

    pub fn writes_through(self) -> bool {
        self.write == WriteMode::Through
    }

    pub fn writes_to_origin(self) -> bool {
        self.write != WriteMode::No
    }
}
