//! Keeps the last hour of the main metrics for the console's charts.

use std::collections::{BTreeMap, VecDeque};

use serde::Serialize;

use crate::observe::INTERVAL;
use crate::observe::measure::{Measure, Reading};

/// The number of samples in one hour.
const LOOKS_MAX: usize = 720;
const _: () = assert!(LOOKS_MAX as u64 * INTERVAL.as_secs() == 3600);

/// The series that each sample contributes to.
pub const SERIES: [(&str, Measure); 13] = [
    ("commands_per_second", Measure::Rate("total_commands_processed")),
    ("errors_per_second", Measure::Rate("total_error_replies")),
    ("latency_p50_us", Measure::Latency(50.0, 1)),
    ("latency_p95_us", Measure::Latency(95.0, 1)),
    ("latency_p99_us", Measure::Latency(99.0, 1)),
    ("hit_ratio", Measure::Share("keyspace_hits", &["keyspace_hits", "keyspace_misses"], 1)),
    ("used_memory", Measure::Now("used_memory")),
    ("used_memory_rss", Measure::Now("used_memory_rss")),
    ("evicted_per_second", Measure::Rate("evicted_keys")),
    ("expired_per_second", Measure::Rate("expired_keys")),
    ("connected_clients", Measure::Now("connected_clients")),
    ("input_bytes_per_second", Measure::Rate("total_net_input_bytes")),
    ("output_bytes_per_second", Measure::Rate("total_net_output_bytes")),
];

/// One sample, with a value for each of `SERIES`.
type Look = [Option<f64>; SERIES.len()];

#[derive(Default)]
pub struct History {
    /// The newest at the end.
    looks: VecDeque<Look>,
    end_unix_ms: u64,
}

impl History {
    /// Adds a sample. Samples that were missed since the previous one have no values.
    pub fn note(&mut self, before: Option<&Reading>, now: &Reading) {
        let passed = before.map_or(0, |before| now.ms_since(before));
        let due = (passed + INTERVAL.as_millis() as u64 / 2) / INTERVAL.as_millis() as u64;
        for _ in 1..due.min(LOOKS_MAX as u64) {
            self.push(Look::default());
        }
        self.push(SERIES.map(|(_, measure)| now.since(before, measure)));
        self.end_unix_ms = now.at.unix_ms;
    }

    fn push(&mut self, look: Look) {
        if self.looks.len() == LOOKS_MAX {
            self.looks.pop_front();
        }
        self.looks.push_back(look);
    }

    pub fn page(&self) -> Page {
        let short = |value: f64| (value * 10_000.0).round() / 10_000.0;
        let of = |at: usize| self.looks.iter().map(|look| look[at].map(short)).collect();
        let series = SERIES.iter().enumerate().map(|(at, (name, _))| ((*name).to_owned(), of(at)));
        Page {
            interval_ms: INTERVAL.as_millis() as u64,
            end_unix_ms: self.end_unix_ms,
            series: series.collect(),
        }
    }
}

/// The metrics of the last hour, or since the start if the server has run for less than that
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(as = History))]
pub struct Page {
    /// The time between two samples.
    interval_ms: u64,
    /// When the last sample was taken, or 0 if there is none yet.
    end_unix_ms: u64,
    /// The samples of each metric, oldest first. A sample is null if there was nothing to measure.
    series: BTreeMap<String, Vec<Option<f64>>>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_hour_is_kept_with_its_gaps() {
        let mut history = History::default();
        let mut before = None;
        // The third sample is ten seconds late.
        for at in [0, 5_010, 20_000, 25_000] {
            let now = Reading::at(at);
            history.note(before.as_ref(), &now);
            before = Some(now);
        }
        let values = |history: &History, name: &str| history.page().series[name].clone();
        let clients = [Some(0.0), Some(0.0), None, None, Some(0.0), Some(0.0)];
        assert_eq!(values(&history, "connected_clients"), clients);
        assert_eq!(values(&history, "commands_per_second")[..2], [None, Some(0.0)]);
        assert_eq!(history.page().end_unix_ms, 25_000);
        history.note(before.as_ref(), &Reading::at(1 << 40));
        assert_eq!(values(&history, "used_memory").len(), LOOKS_MAX);
    }
}
