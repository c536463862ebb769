//! This thread trains the dictionaries of classes with the option `compression`, which takes too long for a lane.

use std::sync::Arc;

use ringlane_base::LaneId;

use crate::shared::state::Shared;

/// Starts the thread, which sleeps until `wake` and ends with the server.
///
/// # Errors
/// The thread could not be started.
pub fn start(shared: &Arc<Shared>) -> std::io::Result<()> {
    let (sender, calls) = flume::bounded(1);
    shared.trainer.get_or_init(|| sender);
    let shared = Arc::downgrade(shared);
    std::thread::Builder::new().name("trainer".to_owned()).spawn(move || {
        for shared in calls.iter().map_while(|()| shared.upgrade()) {
            while shared.dictionaries.train_next() {
                (0..shared.lanes() as u16).for_each(|lane| shared.wake(LaneId(lane)));
            }
        }
    })?;
    Ok(())
}

/// Wakes the thread to train the dictionaries that are due.
pub fn wake(shared: &Shared) {
    if let Some(trainer) = shared.trainer.get() {
        // If the queue is full, a wake-up is already pending.
        let _ = trainer.try_send(());
    }
}
