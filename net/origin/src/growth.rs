//! This module decides when a database gets one more connection. A connection costs the database a process, and one that
//! is in use is usually free again sooner than another could be opened.

use std::cell::Cell;
use std::time::{Duration, Instant};

use tokio::sync::Notify;
use tokio::time::timeout;

/// Before one more connection is opened, a call waits this long for each that is open, but at most `DELAY_MAX`.
const DELAY_STEP: Duration = Duration::from_millis(10);
const DELAY_MAX: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
pub struct Usage {
    /// The calls in progress.
    pub calls: usize,
    pub open: usize,
    pub opening: usize,
}

#[derive(Default)]
pub struct Growth {
    /// When a connection was last being opened. Only the time since then shows that there are too few.
    opening_at: Cell<Option<Instant>>,
    call_ended: Notify,
}

impl Growth {
    /// Waits until a call finds an idle connection, or may open one.
    pub async fn wait(&self, usage: impl Fn() -> Usage, waited: impl Fn() -> Duration) {
        while let Some(pause) = self.pause(usage(), waited(), Instant::now()) {
            // Either event is a reason to look again.
            let _ = timeout(pause, self.call_ended.notified()).await;
        }
    }

    pub fn note_end_of_call(&self) {
        self.call_ended.notify_one();
    }

    /// Returns None if the call may begin.
    fn pause(&self, usage: Usage, waited: Duration, now: Instant) -> Option<Duration> {
        let Usage { calls, open, opening } = usage;
        if calls == 0 || calls < open + opening {
            return None;
        }
        if calls > open {
            self.opening_at.set(Some(now));
            return Some(DELAY_STEP);
        }
        let waited = self.opening_at.get().map_or(waited, |at| waited.min(now - at));
        let pause = (DELAY_STEP * open as u32).min(DELAY_MAX).saturating_sub(waited);
        if pause.is_zero() {
            self.opening_at.set(Some(now));
            return None;
        }
        Some(pause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn connections_open_one_at_a_time_and_only_after_a_wait() {
        let (growth, start, ms) = (Growth::default(), Instant::now(), Duration::from_millis);
        for (at_ms, waited_ms, (calls, open, opening), pause_ms) in [
            (0, 0, (0, 0, 0), None),
            (500, 500, (1, 0, 1), Some(10)),
            (504, 504, (1, 1, 0), Some(6)),
            (510, 510, (1, 1, 0), None),
            (511, 0, (1, 1, 1), None),
            (900, 5, (2, 2, 0), Some(15)),
            (900, 0, (500, 500, 0), Some(100)),
        ] {
            let usage = Usage { calls, open, opening };
            let pause = growth.pause(usage, ms(waited_ms), start + ms(at_ms));
            assert_eq!(pause, pause_ms.map(ms), "at {at_ms} ms");
        }
    }
}
