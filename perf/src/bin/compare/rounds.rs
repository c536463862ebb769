//! This module gives a ratio its range, and decides how many rounds to measure. It measures nothing itself.

use std::f64::consts::LN_2;

use ringlane_perf::table::median;
use serde::Serialize;

use crate::Options;

/// The explanation that accompanies the tables.
pub const LEGEND: &str = "A range is the 90% confidence interval of the median ratio. \
    It is marked with `*` if it is not within 10% of the ratio, or has fewer than five rounds.";

const CONFIDENCE: f64 = 0.9;
/// How far each end of a range may be from its ratio, as a share of the ratio.
const TOLERANCE: f64 = 0.1;

/// The median of the rounds' own ratios, with its range.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Ratio {
    pub median: f64,
    low: f64,
    high: f64,
    /// Whether there are enough rounds for an interval. If not, the range is that of all rounds.
    is_interval: bool,
}

impl Ratio {
    /// Takes the figures of the same rounds for two sides. Returns `None` if either has none.
    pub fn new(own: &[f64], base: &[f64]) -> Option<Self> {
        let mut each: Vec<f64> = own.iter().zip(base).map(|(own, base)| own / base).collect();
        each.sort_by(f64::total_cmp);
        let (median, outside) = (median(&each)?, rounds_outside(each.len()));
        let skipped = outside.unwrap_or(0);
        let (low, high) = (each[skipped], each[each.len() - 1 - skipped]);
        Some(Self { median, low, high, is_interval: outside.is_some() })
    }

    /// Formats a ratio and its range, or two empty cells.
    pub fn cells(ratio: Option<Self>, digits: usize) -> [String; 2] {
        ratio.map_or_else(Default::default, |ratio| {
            let Self { median, low, high, .. } = ratio;
            let mark = if ratio.is_within(TOLERANCE) { "" } else { " *" };
            [format!("{median:.digits$}"), format!("{low:.digits$} to {high:.digits$}{mark}")]
        })
    }

    fn is_within(self, tolerance: f64) -> bool {
        let distance = (self.median - self.low).max(self.high - self.median);
        self.is_interval && distance <= tolerance * self.median
    }
}

/// The stopping rule for one start of the servers.
#[derive(Clone, Copy)]
pub struct Rounds {
    min: usize,
    max: usize,
    starts: usize,
}

impl Rounds {
    pub fn new(options: &Options) -> Self {
        let max = options.rounds_max.unwrap_or(options.rounds);
        Self { min: options.rounds, max, starts: options.starts }
    }

    /// Whether to measure another round, given the rounds of each start so far and the ratios over all of them.
    pub fn wants_another(self, done: &[usize], ratios: impl IntoIterator<Item = Ratio>) -> bool {
        // A range narrows with the square root of the rounds. Earlier starts may leave it that much wider, so that all
        // starts contribute a similar number of rounds.
        let tolerance = TOLERANCE * (self.starts as f64 / done.len() as f64).sqrt();
        let rounds = done.last().copied().unwrap_or(0);
        rounds < self.min
            || (rounds < self.max && !ratios.into_iter().all(|it| it.is_within(tolerance)))
    }
}

/// Returns the positions of a round's sides. Every other round is reversed, so that no side always follows the same one.
pub fn order(sides: usize, round: usize) -> impl Iterator<Item = usize> {
    (0..sides).map(move |at| if round.is_multiple_of(2) { at } else { sides - 1 - at })
}

/// Returns how many rounds at each end lie outside the confidence interval, or `None` if there are too few for one.
///
/// This is the interval of the sign test: whatever the distribution, the number of rounds below the true median is
/// binomial with a probability of one half.
fn rounds_outside(rounds: usize) -> Option<usize> {
    // The logarithm does not underflow when there are many rounds.
    let (mut ln_probability, mut tail) = (-(rounds as f64) * LN_2, 0.0);
    let is_unlikely = |&below: &usize| {
        tail += ln_probability.exp();
        ln_probability += ((rounds - below) as f64 / (below + 1) as f64).ln();
        2.0 * tail <= 1.0 - CONFIDENCE
    };
    (0..rounds).take_while(is_unlikely).last()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ratio(each: &[f64]) -> Option<Ratio> {
        Ratio::new(each, &vec![1.0; each.len()])
    }

    #[test]
    fn the_interval_is_that_of_the_sign_test() {
        let expected = [(5, 0), (7, 0), (8, 1), (10, 1), (11, 2), (20, 5), (100, 41), (2000, 962)];
        for (rounds, outside) in expected {
            assert_eq!(rounds_outside(rounds), Some(outside), "{rounds} rounds");
        }
        assert_eq!(rounds_outside(4), None);
    }

    #[test]
    fn a_range_is_marked_if_it_is_wide_or_has_few_rounds() {
        for (each, expected) in [
            (&[][..], ["", ""]),
            (&[2.0; 4], ["2.00", "2.00 to 2.00 *"]),
            (&[2.19, 2.0, 1.81, 2.0, 2.0], ["2.00", "1.81 to 2.19"]),
            (&[2.21, 2.0, 2.0, 2.0, 2.0], ["2.00", "2.00 to 2.21 *"]),
            (&[1.79, 2.0, 2.0, 2.0, 2.0], ["2.00", "1.79 to 2.00 *"]),
            (&[9.0, 2.1, 2.0, 2.0, 0.1, 2.0, 2.0, 1.9], ["2.00", "1.90 to 2.10"]),
        ] {
            assert_eq!(Ratio::cells(ratio(each), 2), expected, "{each:?}");
        }
    }

    #[test]
    fn a_slow_round_cancels_out() {
        let ratio = Ratio::new(&[1.0, 5.0, 1.0, 1.0, 3.0], &[2.0, 10.0, 2.0, 2.0, 6.0]);
        assert_eq!(Ratio::cells(ratio, 1), ["0.5", "0.5 to 0.5"]);
    }

    #[test]
    fn rounds_are_added_until_every_range_is_narrow_or_the_limit_is_reached() {
        let steady = [1.0; 20];
        let mut one_outlier = steady;
        one_outlier[0] = 2.0;
        let unsteady = std::array::from_fn(|round| 1.0 + (round % 2) as f64);
        for (min, max, other, expected) in [
            (3, 3, unsteady, 3),
            (3, 20, steady, 5),
            (7, 20, steady, 7),
            (3, 20, one_outlier, 8),
            (3, 12, unsteady, 12),
        ] {
            let rounds = Rounds { min, max, starts: 1 };
            let stops = |&done: &usize| {
                let ratios = [&steady, &other].into_iter().filter_map(|it| ratio(&it[..done]));
                !rounds.wants_another(&[done], ratios)
            };
            assert_eq!((0..=20).find(stops), Some(expected), "{min} to {max}: {other:?}");
        }
    }

    #[test]
    fn only_the_last_start_has_to_reach_the_tolerance() {
        let (rounds, ratio) =
            (Rounds { min: 5, max: 9, starts: 4 }, ratio(&[1.15, 1.0, 1.0, 1.0, 1.0]));
        assert!(!rounds.wants_another(&[5], ratio));
        assert!(rounds.wants_another(&[5, 5, 5, 5], ratio));
        assert!(!rounds.wants_another(&[5, 5, 5, 9], ratio));
    }
}
