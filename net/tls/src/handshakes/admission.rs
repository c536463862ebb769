//! This module bounds the number of open handshakes. The one that has been silent longest makes room for a new one.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::{Notify, Semaphore};

#[derive(Debug)]
pub struct Admission {
    room: Semaphore,
    queue: Mutex<Queue>,
}

/// The eviction signals of the open handshakes, in the order in which their clients last sent something.
#[derive(Debug, Default)]
struct Queue {
    signals: BTreeMap<u64, Arc<Notify>>,
    last_position: u64,
}

/// The right to keep one handshake open.
pub struct Permit {
    admission: Arc<Admission>,
    position: AtomicU64,
    signal: Arc<Notify>,
}

impl Admission {
    pub fn new(open_max: usize) -> Self {
        Self { room: Semaphore::new(open_max), queue: Mutex::default() }
    }

    /// If there is no room, this evicts a handshake and waits until its thread has closed it.
    pub async fn admit(self: &Arc<Self>) -> Permit {
        if let Ok(room) = self.room.try_acquire() {
            room.forget();
        } else {
            self.evict();
            self.room.acquire().await.expect("the semaphore is never closed").forget();
        }
        let signal = Arc::new(Notify::new());
        let position = self.queue().push(Arc::clone(&signal)).into();
        Permit { admission: Arc::clone(self), position, signal }
    }

    pub fn evict(&self) {
        if let Some((_, signal)) = self.queue().signals.pop_first() {
            signal.notify_one();
        }
    }

    pub fn room(&self) -> usize {
        self.room.available_permits()
    }

    fn queue(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    fn push(&mut self, signal: Arc<Notify>) -> u64 {
        self.last_position += 1;
        self.signals.insert(self.last_position, signal);
        self.last_position
    }
}

impl Permit {
    /// Records that the client has sent something.
    pub fn renew(&self) {
        let mut queue = self.admission.queue();
        if let Some(signal) = queue.signals.remove(&self.position.load(Ordering::Relaxed)) {
            self.position.store(queue.push(signal), Ordering::Relaxed);
        }
    }

    pub async fn evicted(&self) {
        self.signal.notified().await;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.admission.queue().signals.remove(self.position.get_mut());
        self.admission.room.add_permits(1);
    }
}
