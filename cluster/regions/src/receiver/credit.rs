//! This module decides how many requests a session keeps unanswered, and measures the round trip and the clocks.
//!
//! The credit grows while the sender uses it up, and shrinks when answers queue in the network or at the lane. A scan
//! therefore fills the link, but puts little delay in front of new writes.

use std::collections::VecDeque;

use ringlane_base::{Millis, Now};

use crate::format::{AnswerHead, CREDIT_MAX, CREDIT_MIN, PULLS_MAX};

/// The credit shrinks when an answer takes this much longer than one and a quarter of the shortest round trip.
const QUEUEING_MS_MAX: u64 = 25;
/// The bytes that may be on their way, judged by the size of the last answer.
const CREDIT_BYTES_MAX: usize = 8 << 20;
/// The clock offset may be wrong by half of the round trip, so slower answers do not measure it.
const CLOCK_ROUND_TRIP_MS_MAX: u64 = 1000;

#[derive(Default)]
pub struct Credit {
    /// When the requests were sent whose answers have not been applied yet.
    sent_at: VecDeque<Millis>,
    /// The number of answers that have been applied.
    applied: u64,
    /// It is 0 until the first answer has been applied.
    window: usize,
    shortest_ms: Option<u64>,
    pub round_trip_ms: u64,
    pub clock_offset_ms: i64,
}

/// How far the sender's clock was ahead of the local one at the arrival of its answer.
pub fn clock_difference_ms(head: &AnswerHead, arrived: Now) -> i64 {
    let signed = |time: Millis| i64::try_from(time.0).unwrap_or(i64::MAX);
    signed(head.wall) - signed(arrived.wall)
}

impl Credit {
    pub fn is_low(&self) -> bool {
        self.sent_at.len() < self.window
    }

    pub fn may_send(&self) -> bool {
        self.sent_at.len() < PULLS_MAX
    }

    /// Notes a request and returns its number.
    pub fn send(&mut self, now: Millis) -> u64 {
        self.sent_at.push_back(now);
        self.applied + self.sent_at.len() as u64 - 1
    }

    /// The number of the next answer, if one is expected behind the `queued` ones.
    pub fn expected(&self, queued: usize) -> Option<u64> {
        (queued < self.sent_at.len()).then_some(self.applied + queued as u64)
    }

    /// Notes that the oldest answer has been applied. `item_bytes` is 0 for a heartbeat.
    pub fn complete(&mut self, head: &AnswerHead, item_bytes: usize, arrived: Now, now: Millis) {
        let sent_at = self.sent_at.pop_front().expect("only expected answers are queued");
        self.applied += 1;
        self.round_trip_ms = arrived.steady.since(sent_at.plus(head.held_ms.into()));
        // With the least credit and none wanted there is no queue, so a longer round trip means a longer route.
        let is_unloaded = self.window <= CREDIT_MIN && !head.wants_credit;
        let shortest_ms =
            self.shortest_ms.filter(|_| !is_unloaded).unwrap_or(u64::MAX).min(self.round_trip_ms);
        self.shortest_ms = Some(shortest_ms);
        let delay_ms = self.round_trip_ms + now.since(arrived.steady);
        let is_queueing = delay_ms > shortest_ms + shortest_ms / 4 + QUEUEING_MS_MAX;
        // The first round trip includes the opening of the connection.
        if self.applied > 1 && !is_queueing && self.round_trip_ms <= CLOCK_ROUND_TRIP_MS_MAX {
            self.clock_offset_ms =
                clock_difference_ms(head, arrived).saturating_add_unsigned(self.round_trip_ms / 2);
        }
        let window = if is_queueing {
            self.window.saturating_sub(1)
        } else {
            self.window + usize::from(head.wants_credit)
        };
        let fitting = CREDIT_BYTES_MAX.checked_div(item_bytes).unwrap_or(0);
        self.window = window.min(fitting).clamp(CREDIT_MIN, CREDIT_MAX);
    }

    /// Keeps the answers on their way within `bytes_max`, if they are as large as the last one.
    pub fn limit(&mut self, bytes_max: usize, item_bytes: usize) {
        self.window = self.window.min(bytes_max / item_bytes.max(1)).max(CREDIT_MIN);
    }

    pub fn halve(&mut self) {
        self.window = (self.window / 2).max(CREDIT_MIN);
    }
}
