//! This module computes the per-second rates of some totals.

use std::collections::VecDeque;

/// The numbers whose change per second INFO shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub operations: u64,
    pub bytes_in: u64,
    pub bytes_out: u64,
    pub turns: u64,
    pub turns_us: u64,
}

/// Recent samples of the totals. As in Redis the rates are those of the last 1.6 seconds.
#[derive(Clone, Debug, Default)]
pub struct Rates {
    /// Unix milliseconds, and the totals at that time.
    samples: VecDeque<(u64, Totals)>,
}

impl Rates {
    /// Samples closer together than this are left out, in milliseconds.
    const INTERVAL_MS: u64 = 100;
    const SAMPLES_MAX: usize = 17;

    /// Takes a sample. If the clock has jumped, the rates begin anew.
    pub fn sample(&mut self, now_ms: u64, totals: Totals) {
        if let Some((last, _)) = self.samples.back() {
            if now_ms < *last {
                self.samples.clear();
            } else if now_ms - last < Self::INTERVAL_MS {
                return;
            }
        }
        // A lane at rest takes fewer samples, which must not make the period longer.
        let is_old =
            |(at, _): &(u64, Totals)| now_ms - at > Self::INTERVAL_MS * Self::SAMPLES_MAX as u64;
        while self.samples.len() == Self::SAMPLES_MAX
            || (self.samples.len() > 1 && is_old(&self.samples[0]))
        {
            self.samples.pop_front();
        }
        self.samples.push_back((now_ms, totals));
    }

    /// By how much each total grows in a second.
    pub fn per_second(&self) -> Totals {
        let (Some((from, first)), Some((to, last))) = (self.samples.front(), self.samples.back())
        else {
            return Totals::default();
        };
        let rate = |first: u64, last: u64| {
            last.saturating_sub(first) * 1000 / to.saturating_sub(*from).max(1)
        };
        Totals {
            operations: rate(first.operations, last.operations),
            bytes_in: rate(first.bytes_in, last.bytes_in),
            bytes_out: rate(first.bytes_out, last.bytes_out),
            turns: rate(first.turns, last.turns),
            turns_us: rate(first.turns_us, last.turns_us),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_are_those_of_the_last_samples() {
        let mut rates = Rates::default();
        assert_eq!(rates.per_second(), Totals::default());
        for step in 0..40 {
            let totals = Totals { operations: step * 50, bytes_in: step * 10, ..Totals::default() };
            rates.sample(1_000_000 + step * 100, totals);
            // Too soon after the last one: ignored.
            rates.sample(1_000_000 + step * 100 + 1, Totals::default());
        }
        let expected = Totals { operations: 500, bytes_in: 100, ..Totals::default() };
        assert_eq!(rates.per_second(), expected);
        assert_eq!(rates.samples.len(), Rates::SAMPLES_MAX);
        for step in 8..13 {
            rates.sample(1_000_000 + step * 500, Totals { operations: 2000, ..Totals::default() });
        }
        assert_eq!(rates.per_second(), Totals::default(), "rare samples cover the same period");
        rates.sample(5, Totals { operations: 9, ..Totals::default() });
        assert_eq!(rates.per_second(), Totals::default());
    }
}
