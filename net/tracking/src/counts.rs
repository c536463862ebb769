//! This module counts the tracking clients of a whole node. It is the only state of this crate that lanes share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

#[derive(Default)]
pub struct TrackingCounts {
    pub(crate) clients: Arc<AtomicUsize>,
    /// The clients that have their invalidations sent to a client of another lane.
    pub(crate) redirects: AtomicUsize,
}

impl TrackingCounts {
    /// Whether a client of any lane uses client-side caching.
    #[inline]
    pub fn any(&self) -> bool {
        self.clients.load(Ordering::Acquire) > 0
    }

    /// Whether any invalidations take a detour through the lane of a client that redirects them.
    pub fn has_redirects(&self) -> bool {
        self.redirects.load(Ordering::Acquire) > 0
    }

    /// The number of tracking clients, for a running script to read.
    pub fn clients(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.clients)
    }
}
