//! This module holds the counters of the HTTP threads. Lanes only read them, for the metrics.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

#[derive(Default)]
pub struct HttpNumbers {
    pub connections: AtomicUsize,
    /// Event streams that are open.
    pub streams: AtomicUsize,
    /// Bytes of bodies and answers.
    pub held_bytes: AtomicUsize,
    pub requests: AtomicU64,
    /// Requests and connections that were rejected because a limit was reached.
    pub turned_away: AtomicU64,
    /// Notices of alerts that `alert-webhook` has taken, and those that it has not.
    pub notices_sent: AtomicU64,
    pub notices_dropped: AtomicU64,
    /// How often a lane has not told its numbers in time.
    pub reports_missed: AtomicU64,
}

impl HttpNumbers {
    /// `CONFIG RESETSTAT`.
    pub fn reset(&self) {
        self.requests.store(0, Ordering::Relaxed);
        self.turned_away.store(0, Ordering::Relaxed);
        self.notices_sent.store(0, Ordering::Relaxed);
        self.notices_dropped.store(0, Ordering::Relaxed);
        self.reports_missed.store(0, Ordering::Relaxed);
    }
}
