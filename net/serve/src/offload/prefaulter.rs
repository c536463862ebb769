//! This thread backs the lanes' arenas with memory before they need it, because the system may take a millisecond to
//! find some. It serves the lanes in order and knows nothing about what they store.
//!
//! Background threads fault in a store's pages and unmap large allocations, without touching their contents.

use std::sync::Arc;

use ringlane_store::Arena;

/// Arenas of each lane that may wait for the thread. One that finds no place asks again with the
/// next page that it takes, and until then backs its pages itself.
const WAITING_PER_LANE_MAX: usize = 2;

/// A lane's handle to the thread, which ends when the last lane has gone.
#[derive(Clone)]
pub struct Prefaulter(flume::Sender<Arc<Arena>>);

impl Prefaulter {
    /// Starts the thread.
    ///
    /// # Errors
    /// The system gives no further thread.
    pub fn start(lanes: usize) -> std::io::Result<Self> {
        let (sender, short) = flume::bounded::<Arc<Arena>>(lanes * WAITING_PER_LANE_MAX);
        std::thread::Builder::new().name("backer".to_owned()).spawn(move || {
            for arena in short {
                while arena.back_next() {}
            }
        })?;
        Ok(Self(sender))
    }

    /// Has the next pages of an arena backed. Never waits: false if there is no place for it (see
    /// `WAITING_PER_LANE_MAX`).
    pub fn back(&self, arena: Arc<Arena>) -> bool {
        self.0.try_send(arena).is_ok()
    }
}
