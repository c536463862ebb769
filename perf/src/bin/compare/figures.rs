//! This module lists the figures, collects their values, and formats the table.

use anyhow::Result;
use ringlane_perf::{
    machine::Saved,
    table::{Table, median},
};
use serde::Serialize;

use crate::Options;

/// The title of a row, which ends with its unit.
#[derive(Clone, Copy)]
pub struct Figure(pub &'static str);

/// The figures of `--persistence`.
impl Figure {
    pub const LOAD: Self = Self("loading the same RDB, s");
    pub const LOAD_TWO_LANES: Self = Self("loading the same RDB with two lanes, s");
    pub const SAVE_CPU: Self = Self("BGSAVE, CPU s");
    pub const SAVE_MEMORY: Self = Self("BGSAVE under writes, extra MiB");
    pub const SAVE_TIME: Self = Self("BGSAVE under writes, s");
    pub const SAVE_RATE: Self = Self("BGSAVE under writes, SETs a second");
    pub const SAVE_LATENCY: Self = Self("BGSAVE under writes, p99.9 in µs");
    pub const SAVE_TURN: Self = Self("BGSAVE under writes, longest turn, µs");
    pub const SHUTDOWN: Self = Self("SHUTDOWN SAVE, s");
    pub const EVERYSEC: Self = Self("SET with everysec, 16 deep, CPU ns");
    pub const ALWAYS: Self = Self("SETs a second with always, 50 connections");
    pub const JOURNAL_LOAD: Self = Self("loading the journal or AOF, s");
    pub const REPLICA: Self = Self("full sync from Valkey, s");
    pub const WARM: Self = Self("hit ratio after loading into half the memory, against later, %");
    pub const PLAIN_GET: Self = Self("GET without persistence, against the earlier build, CPU ns");
    pub const PLAIN_SET: Self = Self("SET without persistence, against the earlier build, CPU ns");
}

/// The figures of `--security`.
impl Figure {
    pub const TLS: [Self; 4] = [
        Self("GET with TLS, no pipeline, CPU ns"),
        Self("SET with TLS, no pipeline, CPU ns"),
        Self("GET with TLS, 16 deep, CPU ns"),
        Self("SET with TLS, 16 deep, CPU ns"),
    ];
    pub const USER: [Self; 4] = [
        Self("GET of a user with one pattern, no pipeline, CPU ns"),
        Self("SET of a user with one pattern, no pipeline, CPU ns"),
        Self("GET of a user with one pattern, 16 deep, CPU ns"),
        Self("SET of a user with one pattern, 16 deep, CPU ns"),
    ];
    pub const UNRESTRICTED: [Self; 4] = [
        Self("GET without TLS or users, against the earlier build, no pipeline, CPU ns"),
        Self("SET without TLS or users, against the earlier build, no pipeline, CPU ns"),
        Self("GET without TLS or users, against the earlier build, 16 deep, CPU ns"),
        Self("SET without TLS or users, against the earlier build, 16 deep, CPU ns"),
    ];
    pub const CONNECTION: Self = Self("a new TLS connection, CPU µs");
    pub const STORM: Self = Self("p99 during handshakes, µs");
    pub const STORM_AGAINST_QUIET: Self =
        Self("p99 during handshakes, against Ringlane without them, µs");
    pub const STORM_RATE: Self = Self("handshakes a second at the slower server, against the plan");
    pub const NODES_SINGLE: Self =
        Self("replicated SET in `single`, against `node-tls no`, CPU ns");
    pub const NODES_SPREAD: Self =
        Self("replicated SET in `spread`, against `node-tls no`, CPU ns");
}

/// The figures of `--capacity`.
impl Figure {
    pub const SESSION_MEMORY: Self = Self("a compressed session, resident bytes");
    pub const SESSION_GET: Self = Self("GET of a session, 16 deep, CPU ns");
    pub const SESSION_SET: Self = Self("SET of a session, 16 deep, CPU ns");
    pub const COLD_MEMORY: Self = Self("a cold key, bytes of memory");
    pub const COLD_GET: [Self; 3] = [
        Self("cold GETs a second, no pipeline"),
        Self("cold GET, no pipeline, p99 in µs"),
        Self("cold GET, no pipeline, bytes read from the disk"),
    ];
    pub const COLD_PIPELINE: [Self; 3] = [
        Self("cold GETs a second, 16 deep"),
        Self("cold GET, 16 deep, p99 in µs"),
        Self("cold GET, 16 deep, bytes read from the disk"),
    ];
    pub const HOT_GET: Self = Self("GET from memory, against Ringlane without `cold-size`, CPU ns");
}

/// The figures of `--memcached`.
impl Figure {
    pub const ITEM_MEMORY: Self =
        Self("an item with an expiry and flags, bytes beyond key and value");
    pub const ITEM_GET: Self = Self("get, no pipeline, CPU ns");
    pub const ITEM_SET: Self = Self("set, no pipeline, CPU ns");
    pub const ITEM_GET_PIPELINE: Self = Self("get, 16 deep, CPU ns");
    pub const ITEM_SET_PIPELINE: Self = Self("set, 16 deep, CPU ns");
    pub const ITEM_GET_MANY: Self = Self("get of 100 keys, CPU ns");
    pub const LIGHT_LOAD: [Self; 3] = [
        Self("eight lanes or threads at light load, CPU ns"),
        Self("eight lanes or threads at light load, p50 in µs"),
        Self("eight lanes or threads at light load, p99 in µs"),
    ];
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Side {
    Baseline,
    Ringlane,
}

/// The values of one figure, in the order of the rounds.
#[derive(Serialize)]
struct Row {
    title: &'static str,
    baseline: Vec<f64>,
    ringlane: Vec<f64>,
}

impl Row {
    fn cells(&self) -> [String; 4] {
        let cell = |values: &[f64]| match median(values) {
            Some(value) if value < 10.0 => format!("{value:.2}"),
            Some(value) => format!("{value:.0}"),
            None => String::new(),
        };
        let ratios: Vec<f64> =
            self.ringlane.iter().zip(&self.baseline).map(|(own, base)| own / base).collect();
        [self.title.to_owned(), cell(&self.baseline), cell(&self.ringlane), cell(&ratios)]
    }
}

#[derive(Default, Serialize)]
pub struct Figures(Vec<Row>);

impl Figures {
    /// Records a value, and prints it as progress.
    pub fn add(&mut self, Figure(title): Figure, side: Side, value: f64) {
        let index = self.0.iter().position(|row| row.title == title).unwrap_or_else(|| {
            self.0.push(Row { title, baseline: Vec::new(), ringlane: Vec::new() });
            self.0.len() - 1
        });
        let (name, values) = match side {
            Side::Baseline => ("baseline", &mut self.0[index].baseline),
            Side::Ringlane => ("ringlane", &mut self.0[index].ringlane),
        };
        values.push(value);
        eprintln!("{name}: {title}: {value:.2}");
    }

    /// Records the baseline and Ringlane's value of each round.
    pub fn add_pairs(&mut self, title: &'static str, rounds: Vec<[f64; 2]>) {
        for [baseline, own] in rounds {
            self.add(Figure(title), Side::Baseline, baseline);
            self.add(Figure(title), Side::Ringlane, own);
        }
    }

    /// Prints the table, and saves it under this name if the options ask for that.
    pub fn finish(&self, name: &str, options: &Options) -> Result<()> {
        let markdown = format!("Medians of {} rounds.\n\n{}", options.rounds, self.markdown());
        println!("{markdown}");
        let Some(path) = &options.json else { return Ok(()) };
        Saved::new(name, markdown, &self.paired_rounds())?.write(path)
    }

    /// Returns the JSON of `--caching` and `--regions`. A round is its baseline or null, and then Ringlane's value.
    fn paired_rounds(&self) -> serde_json::Value {
        let paired = |row: &Row| {
            let rounds =
                row.ringlane.iter().enumerate().map(|(at, own)| (row.baseline.get(at), own));
            serde_json::json!({ "title": row.title, "rounds": rounds.collect::<Vec<_>>() })
        };
        self.0.iter().map(paired).collect()
    }

    pub fn markdown(&self) -> String {
        let mut table = Table::new(["measurement", "baseline", "ringlane", "ratio"]);
        for row in &self.0 {
            table.row(row.cells());
        }
        table.markdown()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ratio_is_the_median_of_the_rounds_and_needs_a_baseline() {
        let mut figures = Figures::default();
        figures.add_pairs("pairs", vec![[10.0, 4.0], [20.0, 6.0], [1.0, 9.0]]);
        figures.add(Figure("alone"), Side::Ringlane, 50.0);
        assert_eq!(figures.0[0].cells(), ["pairs", "10", "6.00", "0.40"]);
        assert_eq!(figures.0[1].cells(), ["alone", "", "50", ""]);
    }

    #[test]
    fn saved_rounds_are_pairs() {
        let mut figures = Figures::default();
        figures.add_pairs("pairs", vec![[10.0, 4.0]]);
        figures.add(Figure("alone"), Side::Ringlane, 50.0);
        let expected = serde_json::json!([
            { "title": "pairs", "rounds": [[10.0, 4.0]] },
            { "title": "alone", "rounds": [[null, 50.0]] },
        ]);
        assert_eq!(figures.paired_rounds(), expected);
    }
}
