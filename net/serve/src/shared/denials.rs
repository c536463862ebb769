//! This file holds a node's ACL LOG and its counters of denials. All threads write to them.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringlane_access::{AclLog, LogEvent, Reason};
use ringlane_io::clock;

#[derive(Default)]
pub struct Denials {
    log: Mutex<AclLog>,
    counts: Mutex<BTreeMap<Reason, u64>>,
}

impl Denials {
    /// Counts and logs a denial. `entries_max` is `acllog-max-len`.
    pub fn record(&self, event: LogEvent, entries_max: usize) {
        *self.counts().entry(event.denial.reason()).or_default() += 1;
        self.log().record(event, clock::now().wall.0, entries_max);
    }

    pub fn log(&self) -> MutexGuard<'_, AclLog> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn count(&self, reason: Reason) -> u64 {
        self.counts().get(&reason).copied().unwrap_or(0)
    }

    pub fn reset_counts(&self) {
        self.counts().clear();
    }

    fn counts(&self) -> MutexGuard<'_, BTreeMap<Reason, u64>> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
