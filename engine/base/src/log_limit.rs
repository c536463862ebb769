//! Limits how often one kind of line is logged, so that a repeated failure cannot flood the log.

use std::ops::Add;
use std::time::Duration;

/// Admits `LINES_MAX` lines in a period, which begins with its first line. `Time` is the type of the caller's clock.
#[derive(Clone, Debug)]
pub struct LogLimit<Time, const LINES_MAX: usize, const PERIOD_MS: u64> {
    period_ends_at: Option<Time>,
    lines: usize,
}

impl<Time, const LINES_MAX: usize, const PERIOD_MS: u64> LogLimit<Time, LINES_MAX, PERIOD_MS> {
    pub const fn new() -> Self {
        Self { period_ends_at: None, lines: 0 }
    }

    /// Whether a line may be logged now. If so, it is counted.
    pub fn admits(&mut self, now: Time) -> bool
    where
        Time: Copy + Ord + Add<Duration, Output = Time>,
    {
        if self.period_ends_at.is_none_or(|end| now >= end) {
            (self.period_ends_at, self.lines) = (Some(now + Duration::from_millis(PERIOD_MS)), 0);
        }
        let has_room = self.lines < LINES_MAX;
        self.lines += usize::from(has_room);
        has_room
    }
}

impl<Time, const LINES_MAX: usize, const PERIOD_MS: u64> Default
    for LogLimit<Time, LINES_MAX, PERIOD_MS>
{
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Millis;

    #[test]
    fn lines_are_spaced_out() {
        let mut limit = LogLimit::<Millis, 1, 10>::new();
        assert_eq!([0, 5, 10].map(|at| limit.admits(Millis(at))), [true, false, true]);
    }
}
