//! This thread faults in the pages of the lanes' arenas before they are needed, because a page fault may take a
//! millisecond. It serves the lanes in order, and never touches the contents of the pages.

use std::sync::Arc;

use ringlane_store::Arena;

/// The queue's capacity per lane. If the queue is full, an arena asks again when it takes its next page, and faults in
/// its own pages until then.
const WAITING_PER_LANE_MAX: usize = 2;

/// A lane's handle to the thread, which ends when the last lane has dropped it.
#[derive(Clone)]
pub struct Prefaulter(flume::Sender<Arc<Arena>>);

impl Prefaulter {
    /// Starts the thread.
    ///
    /// # Errors
    /// A thread could not be spawned.
    pub fn start(lanes: usize) -> std::io::Result<Self> {
        let (sender, short) = flume::bounded::<Arc<Arena>>(lanes * WAITING_PER_LANE_MAX);
        std::thread::Builder::new().name("backer".to_owned()).spawn(move || {
            for arena in short {
                while arena.back_next() {}
            }
        })?;
        Ok(Self(sender))
    }

    /// Asks the thread to prefault the next pages of an arena. Returns false without blocking if the queue is full (see
    /// `WAITING_PER_LANE_MAX`).
    pub fn back(&self, arena: Arc<Arena>) -> bool {
        self.0.try_send(arena).is_ok()
    }
}
