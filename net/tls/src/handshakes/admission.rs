//! This module bounds the number of connections in one stage of their handshakes. Further ones wait in their order of
//! arrival, and while any waits, those that have overstayed a grace period must leave.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};

/// The size of a stage.
#[derive(Clone, Copy, Debug)]
pub struct Stage {
    pub places: usize,
    /// How long a client may keep its place although others wait.
    pub grace: Duration,
}

#[derive(Debug)]
pub struct Admission {
    stage: Stage,
    room: Arc<Semaphore>,
    waiting: watch::Sender<usize>,
}

/// Counts as one waiting connection until it is dropped.
pub struct Demand<'a>(&'a Admission);

impl Admission {
    pub fn new(stage: Stage) -> Self {
        Self { stage, room: Arc::new(Semaphore::new(stage.places)), waiting: watch::Sender::new(0) }
    }

    /// Waits for a place.
    pub async fn admit(&self) -> OwnedSemaphorePermit {
        if let Ok(place) = Arc::clone(&self.room).try_acquire_owned() {
            return place;
        }
        let _demand = self.demand();
        Arc::clone(&self.room).acquire_owned().await.expect("the semaphore is never closed")
    }

    pub fn demand(&self) -> Demand<'_> {
        self.waiting.send_modify(|count| *count += 1);
        Demand(self)
    }

    /// Completes when a connection that has just been admitted must make room.
    pub async fn eviction(&self) {
        tokio::time::sleep(self.stage.grace).await;
        // This cannot fail, because `self` has the sender.
        let _ = self.waiting.subscribe().wait_for(|count| *count > 0).await;
    }

    pub fn taken(&self) -> usize {
        self.stage.places - self.room.available_permits()
    }
}

impl Drop for Demand<'_> {
    fn drop(&mut self) {
        self.0.waiting.send_modify(|count| *count -= 1);
    }
}
