//! This module tracks how far a replica lags behind the evictions that its primary has made for it.
//!
//! Evictions reach a replica in order with the writes, while memory messages do not wait for them. If a report overtook
//! its evictions, the replica would still be full and would ask for them again.

use std::ops::Range;

use ringlane_base::{Millis, Shard, ShardSet};
use ringlane_store::Laps;

/// The shards of a nearly full replica are checked for unsent changes at most this often.
const CHECK_INTERVAL_MS: u64 = 20;

/// A replica lags once every check over this time has found unsent changes.
const LAG_MS_MIN: u64 = 100;

/// Returns the last group of a shard that the replica was sent and the last that exists, unless they are the same.
pub trait Unsent: Fn(Shard) -> Option<Range<u64>> {}

impl<F: Fn(Shard) -> Option<Range<u64>>> Unsent for F {}

#[derive(Default)]
pub struct Delivery {
    /// The part of the replica's demand whose evictions have been sent.
    sent: Option<Laps>,
    /// The part whose evictions will have been sent with these groups.
    next: Laps,
    awaited: Vec<(Shard, u64)>,
    checked_at: Millis,
    behind_since: Option<Millis>,
}

impl Delivery {
    /// Takes the part of the demand that has been met, and returns the part that may be reported.
    pub fn reportable(&mut self, done: Laps, shards: &ShardSet, unsent: impl Unsent) -> Laps {
        let sent = self.sent.get_or_insert(done);
        while let Some(&(shard, number)) = self.awaited.last() {
            if unsent(shard).is_some_and(|groups| groups.start < number) {
                return *sent;
            }
            self.awaited.pop();
            if self.awaited.is_empty() {
                *sent = self.next;
            }
        }
        if *sent != done {
            self.next = done;
            self.awaited.extend(shards.iter().filter_map(|it| Some((it, unsent(it)?.end))));
            if self.awaited.is_empty() {
                *sent = done;
            }
        }
        *sent
    }

    /// Whether something may change with any turn of the lane, even if no message arrives.
    pub fn is_pending(&self) -> bool {
        !self.awaited.is_empty() || self.behind_since.is_some()
    }

    /// Checks for unsent changes if that is due. Returns whether `is_lagging` has changed.
    pub fn check_lag(&mut self, shards: &ShardSet, unsent: impl Unsent, now: Millis) -> bool {
        if now.since(self.checked_at) < CHECK_INTERVAL_MS {
            return false;
        }
        let was_lagging = self.is_lagging();
        let is_behind = shards.iter().any(|shard| unsent(shard).is_some());
        self.behind_since = is_behind.then(|| self.behind_since.unwrap_or(now));
        self.checked_at = now;
        self.is_lagging() != was_lagging
    }

    pub fn is_lagging(&self) -> bool {
        self.behind_since.is_some_and(|since| self.checked_at.since(since) >= LAG_MS_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_waits_for_its_own_evictions_but_not_for_later_changes() {
        let mut delivery = Delivery::default();
        for (done, groups, reportable) in [
            (1, Some(0..5), 1),
            (2, Some(0..5), 1),
            (3, Some(4..9), 1),
            (3, Some(5..9), 2),
            (3, Some(9..20), 3),
            (4, None, 4),
        ] {
            let found = delivery.reportable([done; 3], &ShardSet::ALL, |_| groups.clone());
            assert_eq!((found, delivery.is_pending()), ([reportable; 3], reportable != done));
        }
    }

    #[test]
    fn only_an_uninterrupted_backlog_counts_as_lag() {
        let mut delivery = Delivery::default();
        for (at, is_behind, is_lagging) in [
            (1000, true, false),
            (1050, false, false),
            (1100, true, false),
            (1100 + LAG_MS_MIN, true, true),
            (2000, false, false),
        ] {
            delivery.check_lag(&ShardSet::ALL, |_| is_behind.then_some(0..1), Millis(at));
            assert_eq!(delivery.is_lagging(), is_lagging, "at {at} ms");
        }
    }
}
