//! This module defines the report in which a lane sends its counters, and adds up the reports of several lanes.

use std::collections::BTreeMap;

use ringlane_base::LaneId;
use ringlane_cluster_core::NodeId;
use ringlane_command::{CommandCounts, ErrorCodes};
use ringlane_io::clock;
use ringlane_io::listeners::PortKind;
use ringlane_store::{ColdHealth, Memory};

use crate::consumers::Breakdown;
use crate::latency_events::LatencyEvents;
use crate::names::command_name;
use crate::value::Value;

/// One database of one lane.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatabaseCounts {
    pub keys: u64,
    pub expires: u64,
    /// Milliseconds, over the keys that expire.
    pub average_ttl_ms: u64,
    /// Hashes with fields that have a time to live.
    pub fielded: u64,
}

/// A recorded latency in nanoseconds (the highest that its bucket stands for), and how often.
pub type Latencies = BTreeMap<u64, u64>;

/// The changes that a lane has made as a primary, one for each command or transaction that changed something. These
/// numbers depend on input from other nodes, so sums saturate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// The changes since the start, including those to shards that now have another primary. It never falls.
    pub made: u64,
    /// How many changes each other node lacks of this lane's primary shards. A replica without a full sync lacks all.
    pub lacking: BTreeMap<NodeId, u64>,
    /// The time since the last message from each other node; 0 if it is reachable.
    pub silent_ms: BTreeMap<NodeId, u64>,
    /// In the layout `single`, the number of the stream's last group, if this lane has the complete stream.
    pub stream: Option<u64>,
    /// In that layout, the time since the last message from the primary, if this lane has a link to it.
    pub primary_silent_ms: Option<u64>,
}

impl Changes {
    /// Over several lanes.
    pub fn of(reports: &[LaneReport]) -> Self {
        let mut sum = Self::default();
        for report in reports {
            let Self { made, lacking, silent_ms, stream, primary_silent_ms } = &report.changes;
            sum.stream = sum.stream.or(*stream);
            sum.primary_silent_ms = sum.primary_silent_ms.or(*primary_silent_ms);
            sum.made = sum.made.saturating_add(*made);
            for (node, count) in lacking {
                sum.lacks(*node, *count);
            }
            for (node, ms) in silent_ms {
                sum.is_silent(*node, *ms);
            }
        }
        sum
    }

    /// A node lacks so many more.
    pub fn lacks(&mut self, node: NodeId, count: u64) {
        let lacking = self.lacking.entry(node).or_default();
        *lacking = lacking.saturating_add(count);
    }

    /// Notes the time since the last message from one lane of a node. The most recent message counts for the node.
    pub fn is_silent(&mut self, node: NodeId, ms: u64) {
        let silent_ms = self.silent_ms.entry(node).or_insert(ms);
        *silent_ms = ms.min(*silent_ms);
    }

    /// For how long a node has been silent.
    pub fn silent_seconds(&self, node: NodeId) -> u64 {
        self.silent_ms.get(&node).map_or(0, |ms| ms / 1000)
    }

    /// Whether the lanes can reach the node.
    pub fn reaches(&self, node: NodeId) -> bool {
        self.silent_ms.get(&node) == Some(&0)
    }

    /// The state in the terms of Redis. Redis drops an unreachable replica, so `offline` is an addition.
    pub fn state_of(&self, node: NodeId, in_sync: bool) -> &'static str {
        match (self.reaches(node), in_sync) {
            (false, _) => "offline",
            (true, true) => "online",
            (true, false) => "send_bulk",
        }
    }

    /// The offset of a replica node: all changes made, minus those that it lacks.
    pub fn at(&self, node: NodeId) -> u64 {
        self.behind(self.made, node)
    }

    /// The offset of a replica node whose primary has this one.
    pub fn behind(&self, offset: u64, node: NodeId) -> u64 {
        offset.saturating_sub(self.lacking.get(&node).copied().unwrap_or(0))
    }
}

/// An activity that a lane does in slices.
#[derive(Clone, Copy, Debug)]
pub struct Activity {
    pub name: &'static str,
    /// The bound of one slice, and its unit.
    pub most: u64,
    pub unit: &'static str,
}

/// The slices of one activity.
#[derive(Clone, Copy, Debug)]
pub struct SliceCounts {
    pub activity: Activity,
    pub slices: u64,
    /// Microseconds that all slices have taken, and those of the longest, by the wall clock.
    pub us: u64,
    pub longest_us: u64,
}

impl SliceCounts {
    /// The counts of an activity that has had no slice yet.
    pub fn new(activity: Activity) -> Self {
        Self { activity, slices: 0, us: 0, longest_us: 0 }
    }
}

/// All numbers of one lane.
#[derive(Clone, Debug, Default)]
pub struct LaneReport {
    pub lane: u16,
    /// The lane's value for each row of the table of metrics.
    pub values: Vec<Value>,
    /// Counts of each command, by the id of its row.
    pub commands: Vec<CommandCounts>,
    /// Latencies of the commands that have run, by the id of the row; empty unless asked for. Those of a
    /// command ascend, and one may stand twice: the reader adds them up, so that the lane has less to do.
    pub latencies: Vec<(u16, Vec<(u64, u64)>)>,
    /// By the number of the database.
    pub databases: Vec<DatabaseCounts>,
    pub memory: Memory,
    /// All memory that the lane can attribute to a consumer, including that of its store.
    pub breakdown: Breakdown,
    /// It keeps a scratch store for commands over several lanes.
    pub has_scratch_store: bool,
    /// None if the lane has no cold file.
    pub cold_health: Option<ColdHealth>,
    pub refused_writes: u64,
    pub longest_turn_us: u64,
    pub longest_turn_wall_us: u64,
    pub error_codes: ErrorCodes,
    pub events: LatencyEvents,
    pub changes: Changes,
    pub classes: Vec<(String, ClassNumbers)>,
    /// Slices of background work, by the names of the activities.
    pub activities: BTreeMap<&'static str, SliceCounts>,
    /// Id and microseconds of the newest entry of the slow log.
    pub last_slow: Option<(u64, u64)>,
}

impl LaneReport {
    pub fn keys(&self) -> u64 {
        self.databases.iter().map(|database| database.keys).sum()
    }
}

/// The lanes whose numbers a client sees: all on the main port, or one on its lane port.
pub fn scope(reports: &[LaneReport], port_kind: PortKind, lane: LaneId) -> &[LaneReport] {
    match port_kind {
        PortKind::Main => reports,
        PortKind::Lane => &reports[lane.index()..=lane.index()],
    }
}

/// The counts of every command over several lanes, by name. Commands never called are left out.
pub fn commands(reports: &[LaneReport]) -> Vec<(&'static str, CommandCounts)> {
    let count = reports.first().map_or(0, |report| report.commands.len());
    (0..count)
        .filter_map(|id| {
            let mut sum = CommandCounts::default();
            for report in reports {
                sum += report.commands[id];
            }
            let used = sum.calls + sum.failed + sum.rejected > 0;
            used.then(|| (command_name(id as u16), sum))
        })
        .collect()
}

/// The latencies of every command that has run, over several lanes.
pub fn merged_latencies(reports: &[LaneReport]) -> BTreeMap<u16, Latencies> {
    let mut merged: BTreeMap<u16, Latencies> = BTreeMap::new();
    for (id, latencies) in reports.iter().flat_map(|report| &report.latencies) {
        let of_command = merged.entry(*id).or_default();
        for (value, count) in latencies {
            *of_command.entry(*value).or_default() += count;
        }
    }
    merged
}

/// Buckets that a histogram has at `/metrics`; the last one ends at 1.08 s.
const BUCKETS: u32 = 21;

/// The longest latency in nanoseconds of a histogram's bucket. The bounds are those of Redis: 1024 ns doubled,
/// and the rest of the step there (its precision is 128 steps a doubling).
pub fn bucket_end_ns(bucket: u32) -> u64 {
    let bound = 1024u64 << bucket;
    bound + bound / 128 - 1
}

/// A histogram with the same buckets whatever has happened: their bounds in microseconds, and how many calls took
/// at most that long.
pub fn buckets(latencies: &Latencies) -> impl Iterator<Item = (u64, u64)> {
    let mut counted = 0;
    let mut rest = latencies.iter().peekable();
    (0..BUCKETS).map(move |bucket| {
        let end = bucket_end_ns(bucket);
        while let Some((_, count)) = rest.next_if(|(value, _)| **value <= end) {
            counted += count;
        }
        (end / 1000, counted)
    })
}

/// The latency in nanoseconds that this percentage of calls did not pass.
pub fn percentile(latencies: &Latencies, percent: f64) -> u64 {
    let total: u64 = latencies.values().sum();
    let wanted = ((total as f64 * percent / 100.0).ceil() as u64).clamp(1, total.max(1));
    let mut counted = 0;
    for (value, count) in latencies {
        counted += count;
        if counted >= wanted {
            return *value;
        }
    }
    0
}

/// Microseconds of so many ticks.
#[inline]
pub fn ticks_to_us(ticks: u64) -> u64 {
    ticks / clock::ticks_per_us()
}

/// Databases over several lanes; the mean time to live is weighted by the keys that expire.
pub fn databases(reports: &[LaneReport]) -> Vec<DatabaseCounts> {
    let count = reports.iter().map(|report| report.databases.len()).max().unwrap_or(0);
    let mut sums = vec![DatabaseCounts::default(); count];
    for report in reports {
        for (sum, database) in sums.iter_mut().zip(&report.databases) {
            sum.keys += database.keys;
            sum.expires += database.expires;
            sum.fielded += database.fielded;
            let weighted = database.average_ttl_ms.saturating_mul(database.expires);
            sum.average_ttl_ms = sum.average_ttl_ms.saturating_add(weighted);
        }
    }
    for sum in &mut sums {
        sum.average_ttl_ms = sum.average_ttl_ms.checked_div(sum.expires).unwrap_or(0);
    }
    sums
}

/// Background work over several lanes, by its names.
pub fn activities(reports: &[LaneReport]) -> BTreeMap<&'static str, SliceCounts> {
    let mut sums: BTreeMap<&'static str, SliceCounts> = BTreeMap::new();
    for (name, counts) in reports.iter().flat_map(|report| &report.activities) {
        let sum = sums.entry(*name).or_insert_with(|| SliceCounts::new(counts.activity));
        sum.slices += counts.slices;
        sum.us += counts.us;
        sum.longest_us = sum.longest_us.max(counts.longest_us);
    }
    sums
}

/// The names of a class's numbers, in `CLASS STATS` and in the table of metrics.
pub const CLASS_FIELDS: [&str; 12] = [
    "keys",
    "bytes",
    "hits",
    "misses",
    "stale_hits",
    "evictions",
    "leases",
    "loads",
    "undelivered",
    "compressed_keys",
    "plain_bytes",
    "stored_bytes",
];

pub type ClassNumbers = [u64; CLASS_FIELDS.len()];

/// The numbers of each class over several lanes.
pub fn classes(reports: &[LaneReport]) -> BTreeMap<String, ClassNumbers> {
    let mut sums: BTreeMap<String, ClassNumbers> = BTreeMap::new();
    for (name, numbers) in reports.iter().flat_map(|report| &report.classes) {
        for (sum, number) in sums.entry(name.clone()).or_default().iter_mut().zip(numbers) {
            *sum += number;
        }
    }
    sums
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn databases_are_added_up_over_lanes() {
        let lane = |keys, expires, average_ttl_ms| LaneReport {
            databases: vec![
                DatabaseCounts { keys, expires, average_ttl_ms, fielded: 2 },
                DatabaseCounts::default(),
            ],
            ..LaneReport::default()
        };
        let sums = databases(&[lane(10, 1, 4000), lane(5, 3, 8000)]);
        let expected = DatabaseCounts { keys: 15, expires: 4, average_ttl_ms: 7000, fielded: 4 };
        assert_eq!(sums, [expected, DatabaseCounts::default()]);
    }

    #[test]
    fn lanes_are_added_up() {
        let lane = |lane: u16, calls: u64, at: u64| LaneReport {
            lane,
            commands: vec![CommandCounts { calls, ticks: 1, failed: 1, rejected: 2 }],
            latencies: vec![(0, vec![(at, calls), (9_000, 1)])],
            ..LaneReport::default()
        };
        let both = [lane(0, 3, 1_000), lane(1, 4, 2_000)];
        let (_, sum) = commands(&both)[0];
        assert_eq!(sum, CommandCounts { calls: 7, ticks: 2, failed: 2, rejected: 4 });
        assert_eq!(scope(&both, PortKind::Lane, LaneId(1))[0].commands[0].calls, 4);
        assert_eq!(scope(&both, PortKind::Main, LaneId(1)).len(), 2);
        let merged = merged_latencies(&both);
        assert_eq!(merged[&0], Latencies::from([(1_000, 3), (2_000, 4), (9_000, 2)]));
        for (percent, value) in [(1.0, 1_000), (33.0, 1_000), (50.0, 2_000), (99.9, 9_000)] {
            assert_eq!(percentile(&merged[&0], percent), value, "{percent}");
        }
        assert_eq!(percentile(&Latencies::new(), 50.0), 0);
    }
}
