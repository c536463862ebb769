//! This file decides for how long messages wait for a subscriber that reads more slowly than they are published.

use ringlane_io::ring::ConnectionId;
use ringlane_memory::STALL_MS_MAX;

/// The longest wait for one subscriber. Its lane then waits for none during `STALL_MS_MAX`.
pub const CATCH_UP_MS_MAX: u64 = 1000;

/// A lane's wait for a subscriber. Its times are by the steady clock.
#[derive(Default)]
pub struct CatchUp {
    /// The subscriber, and the start of the wait.
    awaited: Option<(ConnectionId, u64)>,
    next_wait_ms: u64,
}

impl CatchUp {
    #[inline]
    pub fn is_on(&self) -> bool {
        self.awaited.is_some()
    }

    pub fn may_begin(&self, now_ms: u64) -> bool {
        !self.is_on() && now_ms >= self.next_wait_ms
    }

    pub fn begin(&mut self, subscriber: ConnectionId, now_ms: u64) {
        self.awaited = Some((subscriber, now_ms));
    }

    /// Returns true if the wait has ended now, because it is no longer `worth_waiting` or has taken too long.
    pub fn ends(&mut self, now_ms: u64, worth_waiting: impl FnOnce(ConnectionId) -> bool) -> bool {
        let Some((subscriber, since_ms)) = self.awaited else { return false };
        if worth_waiting(subscriber) {
            if now_ms.saturating_sub(since_ms) < CATCH_UP_MS_MAX {
                return false;
            }
            self.next_wait_ms = now_ms + STALL_MS_MAX;
        }
        self.awaited = None;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subscriber_that_does_not_catch_up_in_time_suspends_the_waits() {
        let (mut wait, id) = (CatchUp::default(), ConnectionId { index: 1, generation: 0 });
        wait.begin(id, 0);
        assert!(!wait.may_begin(0) && !wait.ends(CATCH_UP_MS_MAX - 1, |_| true));
        assert!(wait.ends(CATCH_UP_MS_MAX, |_| false) && wait.may_begin(CATCH_UP_MS_MAX));
        wait.begin(id, 5000);
        let end = 5000 + CATCH_UP_MS_MAX;
        assert!(wait.ends(end, |_| true) && !wait.is_on());
        assert!(!wait.may_begin(end + STALL_MS_MAX - 1) && wait.may_begin(end + STALL_MS_MAX));
    }
}
