//! Derives rates, ratios and percentiles from two readings of the metrics.

use std::collections::HashMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use ringlane_serve::metrics::report::{Latencies, merged_latencies, percentile};
use ringlane_serve::metrics::table::Facts;

/// The number of latency buckets per power of two, as a logarithm. The resolution is 6%.
const STEPS_LOG: u32 = 4;

/// A quantity over a time interval. The names are those of rows in the table of metrics.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Measure {
    /// The value at the end.
    Now(&'static str),
    /// The seconds until the first TLS certificate expires, if the server has any.
    CertificateExpiry,
    /// The growth per second.
    Rate(&'static str),
    /// The total growth.
    Growth(&'static str),
    /// The first value divided by the second, at the end.
    Ratio(&'static str, &'static str),
    /// The growth of the first metric divided by the total growth of the others, if that reaches the given minimum.
    Share(&'static str, &'static [&'static str], u64),
    /// A percentile of command latency in microseconds, if at least the given number of commands ran.
    Latency(f64, u64),
}

impl Measure {
    /// The rows that it needs.
    fn names(self) -> Vec<&'static str> {
        match self {
            Self::Now(name) | Self::Rate(name) | Self::Growth(name) => {
                vec![name]
            }
            Self::Ratio(part, whole) => vec![part, whole],
            Self::Share(part, whole, _) => whole.iter().copied().chain([part]).collect(),
            Self::CertificateExpiry | Self::Latency(..) => Vec::new(),
        }
    }
}

/// When numbers were read.
#[derive(Clone, Copy, Debug, Default)]
pub struct Moment {
    pub steady_ms: u64,
    pub unix_ms: u64,
}

/// The metrics at one moment.
#[derive(Clone, Debug, Default)]
pub struct Reading {
    pub at: Moment,
    numbers: HashMap<&'static str, f64>,
    /// A histogram that maps a latency in nanoseconds to a number of commands.
    latencies: HashMap<u64, u64>,
    certificate_expiry: Option<SystemTime>,
}

impl Reading {
    /// Reads the metrics that these measures need.
    pub fn take(facts: &Facts<'_>, measures: Vec<Measure>) -> Self {
        let names = measures.into_iter().flat_map(Measure::names);
        let mut latencies = HashMap::new();
        for (ns, count) in merged_latencies(facts.told).into_values().flatten() {
            *latencies.entry(coarse(ns)).or_default() += count;
        }
        Self {
            at: Moment { steady_ms: facts.now.steady.0, unix_ms: facts.now.wall.0 },
            numbers: names.map(|name| (name, facts.number(name))).collect(),
            latencies,
            certificate_expiry: facts.settings.tls().map(|it| it.expiry().earliest()),
        }
    }

    /// A reading of zeroes.
    #[cfg(test)]
    pub fn at(ms: u64) -> Self {
        Self { at: Moment { steady_ms: ms, unix_ms: ms }, ..Self::default() }
    }

    /// A reading of zeroes except for one metric.
    #[cfg(test)]
    pub fn with(ms: u64, name: &'static str, number: f64) -> Self {
        Self { numbers: HashMap::from([(name, number)]), ..Self::at(ms) }
    }

    /// A later reading in which only this metric has changed.
    pub fn later(&self, passed: Duration, name: &'static str, number: f64) -> Self {
        let mut later = self.clone();
        later.at.steady_ms += passed.as_millis() as u64;
        later.at.unix_ms += passed.as_millis() as u64;
        later.numbers.insert(name, number);
        later
    }

    pub fn ms_since(&self, before: &Self) -> u64 {
        self.at.steady_ms.saturating_sub(before.at.steady_ms)
    }

    fn number(&self, name: &str) -> f64 {
        self.numbers.get(name).copied().unwrap_or(0.0)
    }

    /// The value of a measure since an earlier reading, or `None` if there was nothing to measure.
    pub fn since(&self, before: Option<&Self>, measure: Measure) -> Option<f64> {
        match measure {
            Measure::Now(name) => return Some(self.number(name)),
            Measure::CertificateExpiry => {
                let expiry =
                    self.certificate_expiry?.duration_since(UNIX_EPOCH).unwrap_or_default();
                return Some(expiry.as_secs() as f64 - (self.at.unix_ms / 1000) as f64);
            }
            Measure::Ratio(part, whole) => {
                let whole = self.number(whole);
                return (whole > 0.0).then(|| self.number(part) / whole);
            }
            Measure::Rate(_) | Measure::Growth(_) | Measure::Share(..) | Measure::Latency(..) => {}
        }
        let before = before.filter(|before| self.ms_since(before) > 0)?;
        let growth = |name: &str| {
            let (from, to) = (before.number(name), self.number(name));
            // CONFIG RESETSTAT restarts the counters at zero.
            if to < from { to } else { to - from }
        };
        match measure {
            Measure::Now(_) | Measure::CertificateExpiry | Measure::Ratio(..) => None,
            Measure::Growth(name) => Some(growth(name)),
            Measure::Rate(name) => Some(growth(name) * 1000.0 / self.ms_since(before) as f64),
            Measure::Share(part, whole, least) => {
                let whole: f64 = whole.iter().map(|name| growth(name)).sum();
                (whole >= least as f64).then(|| growth(part) / whole)
            }
            Measure::Latency(percent, least) => {
                let from = |ns| before.latencies.get(ns).copied().unwrap_or(0);
                let is_reset = before
                    .latencies
                    .iter()
                    .any(|(ns, count)| self.latencies.get(ns).is_none_or(|now| now < count));
                let counts = self
                    .latencies
                    .iter()
                    .map(|(ns, count)| (*ns, if is_reset { *count } else { count - from(ns) }));
                let counts: Latencies = counts.filter(|(_, count)| *count > 0).collect();
                let is_enough = counts.values().sum::<u64>() >= least;
                is_enough.then(|| percentile(&counts, percent) as f64 / 1000.0)
            }
        }
    }
}

/// The upper bound of the bucket that holds this latency.
fn coarse(ns: u64) -> u64 {
    let shift = ns.max(1).ilog2().saturating_sub(STEPS_LOG);
    ns | ((1 << shift) - 1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(at_ms: u64, numbers: &[(&'static str, f64)], latencies: &[(u64, u64)]) -> Reading {
        Reading {
            at: Moment { steady_ms: at_ms, unix_ms: at_ms },
            numbers: numbers.iter().copied().collect(),
            latencies: latencies.iter().copied().collect(),
            certificate_expiry: None,
        }
    }

    #[test]
    fn measures_are_about_the_time_between() {
        let one = reading(1000, &[("hits", 10.0), ("misses", 10.0)], &[(1000, 5), (9000, 1)]);
        let two = reading(3000, &[("hits", 40.0), ("misses", 20.0)], &[(1000, 6), (9000, 4)]);
        let idle = reading(5000, &[("hits", 40.0), ("misses", 20.0)], &[(1000, 6), (9000, 4)]);
        let reset = reading(7000, &[("hits", 4.0), ("misses", 0.0)], &[(1000, 1)]);
        let hit_ratio = Measure::Share("hits", &["hits", "misses"], 40);
        for (now, before, measure, expected) in [
            (&two, Some(&one), Measure::Now("hits"), Some(40.0)),
            (&two, Some(&one), Measure::Rate("hits"), Some(15.0)),
            (&two, Some(&one), hit_ratio, Some(0.75)),
            (&two, Some(&one), Measure::Latency(25.0, 1), Some(1.0)),
            (&two, Some(&one), Measure::Latency(50.0, 1), Some(9.0)),
            (&two, Some(&one), Measure::Growth("hits"), Some(30.0)),
            (&two, None, Measure::Ratio("hits", "misses"), Some(2.0)),
            (&two, None, Measure::Now("hits"), Some(40.0)),
            (&two, None, Measure::Rate("hits"), None),
            (&idle, Some(&two), Measure::Rate("hits"), Some(0.0)),
            (&idle, Some(&two), hit_ratio, None),
            (&two, Some(&one), Measure::Latency(50.0, 5), None),
            (&idle, Some(&two), Measure::Latency(50.0, 1), None),
            (&reset, Some(&idle), Measure::Rate("hits"), Some(2.0)),
            (&reset, Some(&idle), Measure::Latency(99.0, 1), Some(1.0)),
        ] {
            assert_eq!(now.since(before, measure), expected, "{measure:?}");
        }
    }

    #[test]
    fn latencies_keep_their_first_digits() {
        for ns in [1, 31, 32, 1000, 123_456, 1 << 40] {
            let same = coarse(ns);
            assert!(same >= ns && same - ns <= ns / 16, "{ns} counts as {same}");
            assert_eq!(coarse(same), same);
        }
    }
}
