//! This file keeps count of the commands that a node has refused because its layout is `spread`. Some programs ignore
//! these errors, so the log and the status report them.

use std::sync::{Mutex, MutexGuard, PoisonError};

use ringlane_base::{LogLimit, Millis};

/// The count begins again after this long without a refusal.
const REMEMBERED_MS: u64 = 60 * 60 * 1000;

#[derive(Default)]
pub struct LayoutRefusals(Mutex<Recent>);

#[derive(Default)]
struct Recent {
    count: u64,
    last_at: Millis,
    log: LogLimit<Millis, 1, 600_000>,
}

impl LayoutRefusals {
    /// Adds so many refusals, one of which had this error.
    pub fn add(&self, count: u64, error: &[u8], now: Millis) {
        let mut recent = self.lock(now);
        (recent.count, recent.last_at) = (recent.count + count, now);
        if recent.log.admits(now) {
            let error = String::from_utf8_lossy(error);
            tracing::warn!(
                error = error.trim_start_matches('-').trim_end(),
                "The layout spread has refused a command, and some programs ignore that. `split-transactions yes` \
                 allows transactions that are only batches. For anything else, run `ringlane cluster layout single`."
            );
        }
    }

    pub fn recent(&self, now: Millis) -> u64 {
        self.lock(now).count
    }

    pub fn reset(&self) {
        self.lock(Millis::default()).count = 0;
    }

    fn lock(&self, now: Millis) -> MutexGuard<'_, Recent> {
        let mut recent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if now.since(recent.last_at) >= REMEMBERED_MS {
            recent.count = 0;
        }
        recent
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_forgotten_an_hour_after_the_last() {
        let refusals = LayoutRefusals::default();
        refusals.add(2, b"", Millis(0));
        refusals.add(1, b"", Millis(5));
        assert_eq!([4, 5].map(|ms| refusals.recent(Millis(REMEMBERED_MS + ms))), [3, 0]);
    }
}
