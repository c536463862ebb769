//! This module lists the figures with their goals, collects their values, and formats the table.

use ringlane_perf::table::{Table, median};
use serde::Serialize;

/// The bound on the ratio of Ringlane's value to the baseline.
#[derive(Clone, Copy, Serialize)]
#[serde(rename_all = "snake_case")]
enum Goal {
    AtMost(f64),
    AtLeast(f64),
    None,
}

use Goal::{AtLeast, AtMost};

#[derive(Clone, Copy)]
pub struct Figure(&'static str, Goal);

/// The figures of `--persistence`.
impl Figure {
    pub const LOAD: Self = Self("loading the same RDB, s", AtMost(0.5));
    pub const LOAD_TWO_LANES: Self = Self("loading the same RDB with two lanes, s", AtMost(0.35));
    pub const SAVE_CPU: Self = Self("BGSAVE, CPU s", AtMost(1.0));
    pub const SAVE_MEMORY: Self = Self("BGSAVE under writes, extra MiB", AtMost(0.1));
    pub const SAVE_LATENCY: Self = Self("BGSAVE under writes, p99.9 in µs", AtMost(1.0));
    pub const SAVE_TURN: Self =
        Self("BGSAVE under writes, longest turn against its limit, µs", AtMost(1.0));
    pub const SHUTDOWN: Self = Self("SHUTDOWN SAVE, s", AtMost(0.5));
    pub const EVERYSEC: Self = Self("SET with everysec, 16 deep, CPU ns", AtMost(0.5));
    pub const ALWAYS: Self = Self("SETs a second with always, 50 connections", AtLeast(1.0));
    pub const JOURNAL_LOAD: Self = Self("loading the journal or AOF, s", AtMost(0.5));
    pub const REPLICA: Self = Self("full sync from Valkey, s", AtMost(1.5));
    pub const WARM: Self =
        Self("hit ratio after loading into half the memory, against later, %", AtLeast(0.9));
    pub const PLAIN_GET: Self =
        Self("GET without persistence, against the earlier build, CPU ns", AtMost(1.02));
    pub const PLAIN_SET: Self =
        Self("SET without persistence, against the earlier build, CPU ns", AtMost(1.02));
}

/// The figures of `--security`.
impl Figure {
    pub const TLS: [Self; 4] = [
        Self("GET with TLS, no pipeline, CPU ns", AtMost(0.7)),
        Self("SET with TLS, no pipeline, CPU ns", AtMost(0.7)),
        Self("GET with TLS, 16 deep, CPU ns", AtMost(0.7)),
        Self("SET with TLS, 16 deep, CPU ns", AtMost(0.7)),
    ];
    pub const USER: [Self; 4] = [
        Self("GET of a user with one pattern, no pipeline, CPU ns", AtMost(0.7)),
        Self("SET of a user with one pattern, no pipeline, CPU ns", AtMost(0.7)),
        Self("GET of a user with one pattern, 16 deep, CPU ns", AtMost(0.7)),
        Self("SET of a user with one pattern, 16 deep, CPU ns", AtMost(0.7)),
    ];
    pub const UNRESTRICTED: [Self; 4] = [
        Self(
            "GET without TLS or users, against the earlier build, no pipeline, CPU ns",
            AtMost(1.01),
        ),
        Self(
            "SET without TLS or users, against the earlier build, no pipeline, CPU ns",
            AtMost(1.01),
        ),
        Self("GET without TLS or users, against the earlier build, 16 deep, CPU ns", AtMost(1.01)),
        Self("SET without TLS or users, against the earlier build, 16 deep, CPU ns", AtMost(1.01)),
    ];
    pub const CONNECTION: Self = Self("a new TLS connection, CPU µs", AtMost(0.5));
    pub const STORM: Self = Self("p99 during handshakes, µs", AtMost(0.5));
    pub const STORM_AGAINST_QUIET: Self =
        Self("p99 during handshakes, against Ringlane without them, µs", AtMost(2.0));
    pub const STORM_RATE: Self =
        Self("handshakes a second at the slower server, against the plan", AtLeast(0.95));
    pub const NODES_SINGLE: Self =
        Self("replicated SET in `single`, against `node-tls no`, CPU ns", AtMost(1.15));
    pub const NODES_SPREAD: Self =
        Self("replicated SET in `spread`, against `node-tls no`, CPU ns", AtMost(1.15));
}

/// The figures of `--capacity`.
impl Figure {
    pub const SESSION_MEMORY: Self = Self("a compressed session, resident bytes", AtMost(0.4));
    pub const SESSION_GET: Self = Self("GET of a session, 16 deep, CPU ns", AtMost(1.0));
    pub const SESSION_SET: Self = Self("SET of a session, 16 deep, CPU ns", AtMost(1.5));
    pub const COLD_MEMORY: Self = Self("a cold key, bytes of memory", AtMost(0.7));
    pub const COLD_GET: [Self; 3] = [
        Self("cold GETs a second, no pipeline", AtLeast(0.8)),
        Self("cold GET, no pipeline, p99 in µs", AtMost(1.2)),
        Self("cold GET, no pipeline, bytes read from the disk", Goal::None),
    ];
    pub const COLD_PIPELINE: [Self; 3] = [
        Self("cold GETs a second, 16 deep", AtLeast(0.8)),
        Self("cold GET, 16 deep, p99 in µs", AtMost(1.2)),
        Self("cold GET, 16 deep, bytes read from the disk", Goal::None),
    ];
    pub const HOT_GET: Self =
        Self("GET from memory, against Ringlane without `cold-size`, CPU ns", AtMost(1.1));
}

/// The figures of `--memcached`.
impl Figure {
    pub const ITEM_MEMORY: Self =
        Self("an item with an expiry and flags, bytes beyond key and value", AtMost(0.7));
    pub const ITEM_GET: Self = Self("get, no pipeline, CPU ns", AtMost(0.8));
    pub const ITEM_SET: Self = Self("set, no pipeline, CPU ns", AtMost(0.8));
    pub const ITEM_GET_PIPELINE: Self = Self("get, 16 deep, CPU ns", AtMost(0.7));
    pub const ITEM_SET_PIPELINE: Self = Self("set, 16 deep, CPU ns", AtMost(0.7));
    pub const ITEM_GET_MANY: Self = Self("get of 100 keys, CPU ns", AtMost(1.0));
    pub const LIGHT_LOAD: [Self; 3] = [
        Self("eight lanes or threads at light load, CPU ns", Goal::None),
        Self("eight lanes or threads at light load, p50 in µs", Goal::None),
        Self("eight lanes or threads at light load, p99 in µs", Goal::None),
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
    goal: Goal,
    baseline: Vec<f64>,
    ringlane: Vec<f64>,
}

impl Row {
    fn cells(&self) -> [String; 5] {
        let middle = |values: &[f64]| median(values).unwrap_or(f64::NAN);
        let ratios: Vec<f64> =
            self.ringlane.iter().zip(&self.baseline).map(|(own, base)| own / base).collect();
        let ratio = middle(&ratios);
        let verdict = |is_met| if is_met { "met" } else { "missed" };
        let goal = match self.goal {
            AtMost(bound) => format!("at most {bound:.2}, {}", verdict(ratio <= bound)),
            AtLeast(bound) => format!("at least {bound:.2}, {}", verdict(ratio >= bound)),
            Goal::None => String::new(),
        };
        [
            self.title.to_owned(),
            format!("{:.2}", middle(&self.baseline)),
            format!("{:.2}", middle(&self.ringlane)),
            format!("{ratio:.2}"),
            goal,
        ]
    }
}

#[derive(Default, Serialize)]
pub struct Figures(Vec<Row>);

impl Figures {
    /// Records a value, and prints it as progress.
    pub fn add(&mut self, Figure(title, goal): Figure, side: Side, value: f64) {
        let index = self.0.iter().position(|row| row.title == title).unwrap_or_else(|| {
            self.0.push(Row { title, goal, baseline: Vec::new(), ringlane: Vec::new() });
            self.0.len() - 1
        });
        let (name, values) = match side {
            Side::Baseline => ("baseline", &mut self.0[index].baseline),
            Side::Ringlane => ("ringlane", &mut self.0[index].ringlane),
        };
        values.push(value);
        eprintln!("{name}: {title}: {value:.2}");
    }

    pub fn markdown(&self) -> String {
        let mut table = Table::new(["measurement", "baseline", "ringlane", "ratio", "goal"]);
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
    fn a_time_must_stay_below_its_goal_and_a_rate_above() {
        for (figure, verdict) in
            [(Figure::LOAD, "at most 0.50, met"), (Figure::ALWAYS, "at least 1.00, missed")]
        {
            let mut figures = Figures::default();
            for (baseline, own) in [(10.0, 4.0), (20.0, 6.0), (1.0, 9.0)] {
                figures.add(figure, Side::Baseline, baseline);
                figures.add(figure, Side::Ringlane, own);
            }
            assert_eq!(figures.0[0].cells()[1..], ["10.00", "6.00", "0.40", verdict]);
        }
    }
}
