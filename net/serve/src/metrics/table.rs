//! This module defines the rows of the table of metrics, and how they are read. A row describes a number or text that
//! the server shows: its name, meaning and unit, and how the lanes' values are combined. INFO, `/metrics`
//! (`prometheus.rs`) and `docs/metrics.md` are generated from the rows (`rows/`). `Facts::lines` iterates over them on
//! any thread, because it needs only the lanes' reports.

use std::borrow::Cow;
use std::cell::OnceCell;
use std::fmt;

use ringlane_base::Now;
use ringlane_cluster_regions::LinkStatus;
use ringlane_command::{CommandCounts, ErrorCodes};
use ringlane_io::clock;
use ringlane_metrics::latency_events::{Event, LatencyEvents, Series};
use ringlane_metrics::names::command_name;
use ringlane_metrics::report::{self, Changes, DatabaseCounts, LaneReport, Latencies, SliceCounts};
use ringlane_metrics::value::Value;
use ringlane_persistence::ImportStatus;
use ringlane_settings::{LiveSettings, Settings};

use crate::lane::state::LaneState;
use crate::memory::figures::Figures;
use crate::metrics::rows::SECTIONS;
use crate::shared::alerts::AlertState;
use crate::shared::directory::{Counts, ReplicaNode};
use crate::shared::origins::OriginQueue;
use crate::shared::state::Shared;

/// How a metric changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Grows, from the start or from `CONFIG RESETSTAT` on.
    Counter,
    /// Goes up and down.
    Gauge,
    /// Not a number.
    Text,
}

/// The unit of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unit {
    /// A number of the things that the row names.
    Count,
    Bytes,
    /// Bytes that INFO also shows in a short form, with `_human` behind the name.
    Size,
    Kibibytes,
    Percent,
    Ratio,
    Microseconds,
    Milliseconds,
    Seconds,
    Days,
}

/// Where a metric's value comes from, and how the lanes' values make one.
#[derive(Clone, Copy)]
pub(crate) enum Source {
    /// The lanes' numbers are added up.
    Sum(fn(&LaneState) -> u64),
    /// The greatest of the lanes' numbers: for a number that all lanes know, or that cannot be
    /// added up.
    Greatest(fn(&LaneState) -> u64),
    /// Bytes of all lanes, shown in KiB.
    Kibibytes(fn(&LaneState) -> u64),
    /// A value of each lane by itself; together they would say nothing.
    Lane(fn(&LaneState) -> Value),
    /// A value of the process, not of its lanes.
    Process(fn(&Facts<'_>) -> Value),
    /// A number derived from the shard table. A standalone server does not show it.
    Cluster(fn(&Counts) -> usize),
    /// A value that is shown only under `replicaof`.
    Import(fn(&ImportStatus) -> Value),
    /// A value that is shown only if the server has the certificate that it is about.
    Tls(fn(&Facts<'_>) -> Option<Value>),
    /// A field for each node that holds replicas of this node's primary shards.
    ReplicaNodes(fn(&Facts<'_>, &ReplicaNode) -> Value),
    /// A fixed value: this server has nothing of the kind, but readers look for the field.
    Always(&'static str),
    /// A value for each command, from its counts over all lanes. The following ones do the same for
    /// what they name.
    Command(fn(&CommandCounts) -> Value),
    Error(fn(u64) -> Value),
    /// A field for each of `latency-tracking-info-percentiles`.
    Percentiles,
    /// Like `Percentiles`, for `/metrics`, with `sum` and `count`.
    Summary,
    /// A field for each bucket of a histogram, named by its bound in microseconds; with `sum` and `count`.
    Histogram,
    Database(fn(&DatabaseCounts) -> Value),
    Activity(fn(&SliceCounts) -> Value),
    /// A value for each event of LATENCY that has happened.
    Event(fn(&Series) -> Value),
    Alert(fn(&AlertState) -> Value),
    /// The number of each class that has this name in `report::CLASS_FIELDS`.
    Class(&'static str),
    /// The compression ratio of each class.
    ClassCompression,
    Origin(fn(&OriginQueue) -> u64),
    RegionLink(fn(&LinkStatus) -> Value),
    /// A value for each node that holds replicas of this node's primary shards.
    ReplicaNode(fn(&Facts<'_>, &ReplicaNode) -> Value),
}

impl Source {
    /// This lane's value.
    fn of_lane(self, state: &LaneState) -> Value {
        match self {
            Self::Sum(of) | Self::Greatest(of) | Self::Kibibytes(of) => of(state).into(),
            Self::Lane(of) => of(state),
            Self::Process(_)
            | Self::Cluster(_)
            | Self::Import(_)
            | Self::Tls(_)
            | Self::ReplicaNodes(_)
            | Self::Always(_)
            | Self::Command(_)
            | Self::Error(_)
            | Self::Percentiles
            | Self::Summary
            | Self::Histogram
            | Self::Database(_)
            | Self::Activity(_)
            | Self::Event(_)
            | Self::Alert(_)
            | Self::Class(_)
            | Self::ClassCompression
            | Self::Origin(_)
            | Self::RegionLink(_)
            | Self::ReplicaNode(_) => Value::Whole(0),
        }
    }
}

/// This lane's value for each row of the table.
pub(crate) fn values_of(state: &LaneState) -> Vec<Value> {
    let rows = SECTIONS.iter().flat_map(|section| section.metrics);
    rows.map(|metric| metric.source.of_lane(state)).collect()
}

/// One row.
pub struct Metric {
    /// The field's name in INFO; for `Source::ReplicaNodes` without its number.
    pub name: &'static str,
    pub kind: Kind,
    pub unit: Unit,
    pub(crate) source: Source,
    /// Its meaning, in one sentence.
    pub help: &'static str,
    /// The names that its row gives it at `/metrics`. Without an inner slice they follow from the row
    /// (`prometheus::families`).
    pub named: &'static [&'static [Named]],
}

impl Metric {
    /// Whether only a server under `replicaof` has it.
    pub fn is_of_import(&self) -> bool {
        matches!(self.source, Source::Import(_))
    }

    /// Whether only a node of a cluster, or a server with `replicaof` or TLS, has it.
    pub fn is_conditional(&self) -> bool {
        matches!(
            self.source,
            Source::Cluster(_) | Source::Import(_) | Source::Tls(_) | Source::ReplicaNodes(_)
        )
    }
}

/// A name at `/metrics`.
pub struct Named {
    pub name: &'static str,
    /// The type there; empty: as the row's kind says.
    pub family: &'static [Family],
}

/// What Prometheus calls the type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Family {
    Counter,
    Gauge,
    Summary,
    Histogram,
    /// The value is a label of a metric that has one for each row with this name, and is always 1.
    Info,
}

/// Rows: `"name" Kind Unit Source(function), "its meaning";`. Behind `=>` stand its names at `/metrics`,
/// each with a type if the row's kind is another; none: it is not there.
macro_rules! metrics {
    ($(
        $name:literal $kind:ident $unit:ident $source:expr, $help:literal
        $(=> $($exported:literal $($family:ident)?),*)?;
    )*) => {
        &[$($crate::metrics::table::Metric {
            name: $name,
            kind: $crate::metrics::table::Kind::$kind,
            unit: $crate::metrics::table::Unit::$unit,
            source: $source,
            help: $help,
            named: &[$(&[$($crate::metrics::table::Named {
                name: $exported,
                family: &[$($crate::metrics::table::Family::$family)?],
            }),*])?],
        }),*]
    };
}

pub(super) use metrics;

/// The things for each of which a section has a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Each {
    /// The server: one value a metric.
    Server,
    /// Each command that was called.
    Command,
    /// Each kind of error that was answered.
    Error,
    /// Each command whose durations are known.
    Duration,
    Lane,
    /// Each database that has keys.
    Database,
    /// Each kind of background work.
    Activity,
    /// Each event of LATENCY that has happened.
    Event,
    /// Each alert.
    Alert,
    Class,
    Origin,
    RegionLink,
    /// Each node that holds replicas of this node's primary shards.
    ReplicaNode,
}

impl Each {
    /// The text that INFO writes in front of the name of each.
    pub fn prefix(self) -> &'static str {
        match self {
            Self::Server => "",
            Self::Command => "cmdstat_",
            Self::Error => "errorstat_",
            Self::Duration => "latency_percentiles_usec_",
            Self::Lane => "lane",
            Self::Database => "db",
            Self::Activity => "work_",
            Self::Event => "event_",
            Self::Alert => "alert_",
            Self::Class => "class_",
            Self::Origin => "origin_",
            Self::RegionLink => "link_",
            Self::ReplicaNode => "slave_",
        }
    }

    /// The labels that `/metrics` has for the words in the name of each.
    pub fn labels(self) -> &'static [&'static str] {
        match self {
            Self::Server => &[],
            Self::Command | Self::Duration => &["cmd"],
            Self::Error => &["err"],
            Self::Lane => &["lane"],
            Self::Database => &["db"],
            Self::Activity => &["work"],
            Self::Event => &["event_name"],
            Self::Alert => &["alert"],
            Self::Class => &["class"],
            Self::Origin => &["origin"],
            Self::RegionLink => &["link"],
            Self::ReplicaNode => &["slave_ip", "slave_port", "slave_state"],
        }
    }
}

/// Where a section is shown, and for which arguments of INFO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shown {
    /// Shown without an argument, too.
    Default,
    /// Shown for `all` and `everything`, or the section's own name.
    All,
    /// Like `All`, but never on a standalone server.
    AllInCluster,
    /// Shown at `/metrics` alone.
    Scraped,
}

/// A section of INFO.
pub struct Section {
    pub name: &'static str,
    pub title: &'static str,
    pub shown: Shown,
    pub each: Each,
    pub metrics: &'static [Metric],
}

/// A metric and its value.
pub struct Field {
    pub metric: &'static Metric,
    /// The metric's name; for `Source::Percentiles` with the percentile, for `Source::ReplicaNodes` with a
    /// number.
    pub name: Cow<'static, str>,
    pub value: Value,
}

impl fmt::Display for Field {
    /// Writes the value as INFO shows it.
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let is_part = matches!(self.value, Value::Fraction(..));
        let sign = if is_part && self.metric.unit == Unit::Percent { "%" } else { "" };
        write!(formatter, "{}{sign}", self.value)
    }
}

/// The metrics of a section for one of the things that it has lines for.
pub struct Line {
    /// The name of that thing; empty for the server.
    pub of: Cow<'static, str>,
    pub fields: Vec<Field>,
}

/// The data that values are read from.
pub struct Facts<'a> {
    pub shared: &'a Shared,
    pub settings: &'a Settings,
    pub live: &'a LiveSettings,
    pub now: Now,
    /// The reader sees a cluster here, not a single server.
    pub is_cluster: bool,
    /// The reports of all lanes, in order.
    pub lanes: &'a [LaneReport],
    /// Reports of the lanes whose keys and requests the reader is shown.
    pub told: &'a [LaneReport],
    /// The counts from the shard table. None if the node has not found its cluster yet, or is standalone.
    cluster: Option<Counts>,
    figures: OnceCell<Figures>,
}

impl<'a> Facts<'a> {
    pub fn new(
        shared: &'a Shared,
        settings: &'a Settings,
        live: &'a LiveSettings,
        now: Now,
        is_cluster: bool,
        lanes: &'a [LaneReport],
        told: &'a [LaneReport],
    ) -> Self {
        let cluster = shared.cluster_state.as_ref().and_then(|cluster_state| {
            let has_majority = clock::since_boot() < cluster_state.writes_until();
            let directory = cluster_state.directory()?;
            let mut counts = directory.counts().given_majority(has_majority);
            if has_majority {
                counts.wanted = cluster_state.nodes_wanted().into();
                let unreached = cluster_state.usage().unreached;
                counts.unreached = directory.primaries_on(&unreached);
                counts.broken_links = directory.holders_among(&unreached);
                counts.shards.moving = directory.moving_without(&unreached);
                counts.slow_ms = cluster_state.slow_ms() as usize;
            }
            Some(counts)
        });
        let figures = OnceCell::new();
        Self { shared, settings, live, now, is_cluster, lanes, told, cluster, figures }
    }

    /// The counts from the shard table, if there is one.
    pub fn cluster(&self) -> Option<&Counts> {
        self.cluster.as_ref()
    }

    /// The nodes that hold replicas of this node's primary shards. Unreachable ones come last, because readers may look
    /// only at the first `connected_slaves`.
    pub fn replica_nodes(&self) -> Vec<&ReplicaNode> {
        let changes = Changes::of(self.lanes);
        let mut all: Vec<&ReplicaNode> =
            self.cluster().map_or(&[][..], |it| &it.replica_nodes).iter().collect();
        all.sort_by_key(|replica_node| !changes.reaches(replica_node.node));
        all
    }

    /// The memory of the process, read once.
    pub fn figures(&self) -> &Figures {
        self.figures.get_or_init(|| Figures::new(self.shared, self.live, self.lanes))
    }

    /// A number of the whole server: the first row of this name, over all lanes.
    pub fn number(&self, name: &str) -> f64 {
        let rows = SECTIONS.iter().flat_map(|section| section.metrics);
        let mut rows = rows.enumerate().filter(|(_, metric)| metric.name == name);
        let (at, metric) = rows.next().expect("the name is that of a row");
        self.value(at, metric.source, &Item::Server).number().unwrap_or(0.0)
    }

    /// The lines of the section at this place of `SECTIONS`.
    pub fn lines(&self, section: usize) -> Vec<Line> {
        let first: usize = SECTIONS[..section].iter().map(|section| section.metrics.len()).sum();
        let Section { each, metrics, .. } = SECTIONS[section];
        let line = |(of, item): (Cow<'static, str>, Item<'_>)| {
            let rows = metrics.iter().enumerate();
            let fields = rows.flat_map(|(at, metric)| self.fields(first + at, metric, &item));
            Line { of, fields: fields.collect() }
        };
        match each {
            Each::Server => vec![line((Cow::Borrowed(""), Item::Server))],
            Each::Command => {
                let all = report::commands(self.told);
                all.iter().map(|(name, it)| line(((*name).into(), Item::Command(it)))).collect()
            }
            Each::Error => {
                let mut codes = ErrorCodes::default();
                self.told.iter().for_each(|lane| codes.merge(&lane.error_codes));
                let all = codes.sorted().into_iter();
                all.map(|(code, count)| line((code.into(), Item::Error(count)))).collect()
            }
            Each::Duration => {
                let all = report::merged_latencies(self.told).into_iter();
                all.map(|(id, it)| line((command_name(id).into(), Item::Durations(&it)))).collect()
            }
            Each::Lane => {
                let all = self.lanes.iter();
                all.map(|it| line((it.lane.to_string().into(), Item::Lane(it)))).collect()
            }
            Each::Database => {
                let all = report::databases(self.told);
                let filled = all.iter().enumerate().filter(|(_, counts)| counts.keys > 0);
                filled.map(|(at, it)| line((at.to_string().into(), Item::Database(it)))).collect()
            }
            Each::Activity => {
                let all = report::activities(self.told);
                all.iter().map(|(name, it)| line(((*name).into(), Item::Activity(it)))).collect()
            }
            Each::Event => {
                let events = LatencyEvents::merged(self.told.iter().map(|lane| &lane.events));
                let line =
                    |(event, series): (Event, _)| line((event.name().into(), Item::Event(series)));
                events.kept().map(line).collect()
            }
            Each::Alert => {
                let all = self.shared.alerts.read();
                all.iter().map(|it| line((it.name.into(), Item::Alert(it)))).collect()
            }
            Each::Class => {
                let all = report::classes(self.told).into_iter();
                all.map(|(name, it)| line((name.into(), Item::Class(&it)))).collect()
            }
            Each::Origin => {
                let all = self.shared.origins.iter();
                all.map(|it| line((it.name.to_string().into(), Item::Origin(it)))).collect()
            }
            Each::RegionLink => {
                let all = self.shared.region_status.of_node(&self.live.regions).links;
                all.iter()
                    .map(|it| line((it.region.clone().into(), Item::RegionLink(it))))
                    .collect()
            }
            Each::ReplicaNode => {
                let changes = Changes::of(self.lanes);
                let name = |it: &ReplicaNode| {
                    let state = changes.state_of(it.node, it.in_sync);
                    format!("{} {} {state}", it.host, it.port)
                };
                let all = self.replica_nodes().into_iter();
                all.map(|it| line((name(it).into(), Item::ReplicaNode(it)))).collect()
            }
        }
    }

    /// The fields of a metric: one, but for those that are there once for each of something. `at`: the
    /// row's place in the table.
    fn fields(&self, at: usize, metric: &'static Metric, item: &Item<'_>) -> Vec<Field> {
        let field = |value| Field { metric, name: Cow::Borrowed(metric.name), value };
        let numbered = |number: &dyn fmt::Display, value| {
            let name = Cow::Owned(format!("{}{number}", metric.name));
            Field { metric, name, value }
        };
        match (metric.source, item) {
            (Source::Percentiles, Item::Durations(durations)) => {
                let field = |percent: &String| {
                    let number = percent.parse().expect("the setting's kind takes numbers alone");
                    let us = report::percentile(durations, number) as f64 / 1000.0;
                    numbered(percent, Value::Fraction(us, 3))
                };
                self.live.latency_percentiles.iter().map(field).collect()
            }
            (Source::Summary, Item::Durations(durations)) => {
                let quantile = |percent: &String| {
                    let number = percent.parse().expect("the setting's kind takes numbers alone");
                    (percent.clone(), report::percentile(durations, number) as f64 / 1000.0)
                };
                let quantiles = self.live.latency_percentiles.iter().map(quantile);
                distribution(metric, quantiles, durations)
            }
            (Source::Histogram, Item::Durations(durations)) => {
                let buckets = report::buckets(durations);
                let buckets = buckets.map(|(us, count)| (us.to_string(), count as f64));
                let all = durations.values().sum::<u64>() as f64;
                let buckets = buckets.chain(std::iter::once(("+Inf".to_owned(), all)));
                distribution(metric, buckets, durations)
            }
            (Source::ReplicaNodes(of), _) => {
                let all = self.replica_nodes().into_iter().enumerate();
                all.map(|(number, replica_node)| numbered(&number, of(self, replica_node)))
                    .collect()
            }
            (Source::Cluster(_), _) if self.shared.cluster_state.is_none() => Vec::new(),
            (Source::Import(of), _) => self.import().iter().map(of).map(field).collect(),
            (Source::Tls(of), _) => of(self).into_iter().map(field).collect(),
            (source, _) => vec![field(self.value(at, source, item))],
        }
    }

    pub(crate) fn import(&self) -> Option<ImportStatus> {
        self.shared.disk.import(self.live.replica_of.as_ref())
    }

    fn value(&self, at: usize, source: Source, item: &Item<'_>) -> Value {
        let of_lanes = || self.told.iter().map(|lane| lane.values[at].whole());
        match (source, item) {
            (Source::Process(of), _) => of(self),
            (Source::Tls(of), _) => of(self).unwrap_or(Value::Whole(0)),
            (Source::Always(text), _) => text.into(),
            (Source::Cluster(of), _) => self.cluster().map_or(0, of).into(),
            (_, Item::Lane(lane)) => lane.values[at].clone(),
            (Source::Sum(_), _) => of_lanes().sum::<u64>().into(),
            (Source::Greatest(_), _) => of_lanes().max().unwrap_or(0).into(),
            (Source::Kibibytes(_), _) => Value::fraction(of_lanes().sum::<u64>() as f64 / 1024.0),
            (Source::Command(of), Item::Command(counts)) => of(counts),
            (Source::Error(of), Item::Error(count)) => of(*count),
            (Source::Database(of), Item::Database(counts)) => of(counts),
            (Source::Activity(of), Item::Activity(counts)) => of(counts),
            (Source::Event(of), Item::Event(series)) => of(series),
            (Source::Alert(of), Item::Alert(alert)) => of(alert),
            (Source::Class(field), Item::Class(numbers)) => {
                let named = report::CLASS_FIELDS.iter().position(|name| *name == field);
                numbers[named.expect("the row names a field")].into()
            }
            (Source::ClassCompression, Item::Class(_)) => {
                let bytes = |field| self.value(at, Source::Class(field), item).whole() as f64;
                Value::compression_ratio(bytes("plain_bytes"), bytes("stored_bytes"))
            }
            (Source::Origin(of), Item::Origin(origin)) => of(origin).into(),
            (Source::RegionLink(of), Item::RegionLink(link)) => of(link),
            (Source::ReplicaNode(of), Item::ReplicaNode(replica_node)) => of(self, replica_node),
            (
                Source::Lane(_)
                | Source::Import(_)
                | Source::Command(_)
                | Source::Error(_)
                | Source::Percentiles
                | Source::Summary
                | Source::Histogram
                | Source::ReplicaNodes(_)
                | Source::Database(_)
                | Source::Activity(_)
                | Source::Event(_)
                | Source::Alert(_)
                | Source::Class(_)
                | Source::ClassCompression
                | Source::Origin(_)
                | Source::RegionLink(_)
                | Source::ReplicaNode(_),
                _,
            ) => unreachable!("a test holds the rows to their sections"),
        }
    }
}

/// The fields of a summary or a histogram: its parts, then `sum` in microseconds and `count`.
fn distribution(
    metric: &'static Metric,
    parts: impl Iterator<Item = (String, f64)>,
    durations: &Latencies,
) -> Vec<Field> {
    let count: u64 = durations.values().sum();
    let sum = durations.iter().map(|(ns, count)| *ns as f64 * *count as f64).sum::<f64>() / 1000.0;
    let whole = [("sum".to_owned(), sum), ("count".to_owned(), count as f64)];
    let field =
        |(name, value)| Field { metric, name: Cow::Owned(name), value: Value::Fraction(value, 3) };
    parts.chain(whole).map(field).collect()
}

/// The thing that a line is for, with its counts.
enum Item<'a> {
    Server,
    Command(&'a CommandCounts),
    Error(u64),
    Durations(&'a Latencies),
    Lane(&'a LaneReport),
    Database(&'a DatabaseCounts),
    Activity(&'a SliceCounts),
    Event(&'a Series),
    Alert(&'a AlertState),
    ReplicaNode(&'a ReplicaNode),
    Class(&'a report::ClassNumbers),
    Origin(&'a OriginQueue),
    RegionLink(&'a LinkStatus),
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[test]
    fn rows_are_of_their_section_and_say_something() {
        for section in SECTIONS {
            let mut names = HashSet::new();
            for metric in section.metrics {
                let name = metric.name;
                let fits = match metric.source {
                    Source::Process(_)
                    | Source::Cluster(_)
                    | Source::Import(_)
                    | Source::Tls(_)
                    | Source::ReplicaNodes(_)
                    | Source::Always(_)
                    | Source::Kibibytes(_) => section.each == Each::Server,
                    Source::Sum(_) | Source::Greatest(_) => {
                        matches!(section.each, Each::Server | Each::Lane)
                    }
                    Source::Lane(_) => section.each == Each::Lane,
                    Source::Command(_) => section.each == Each::Command,
                    Source::Error(_) => section.each == Each::Error,
                    Source::Percentiles | Source::Summary | Source::Histogram => {
                        section.each == Each::Duration
                    }
                    Source::Database(_) => section.each == Each::Database,
                    Source::Activity(_) => section.each == Each::Activity,
                    Source::Event(_) => section.each == Each::Event,
                    Source::Alert(_) => section.each == Each::Alert,
                    Source::Class(field) => {
                        section.each == Each::Class && report::CLASS_FIELDS.contains(&field)
                    }
                    Source::ClassCompression => section.each == Each::Class,
                    Source::Origin(_) => section.each == Each::Origin,
                    Source::RegionLink(_) => section.each == Each::RegionLink,
                    Source::ReplicaNode(_) => section.each == Each::ReplicaNode,
                };
                assert!(fits, "{name} does not belong into {}", section.name);
                assert!(names.insert(name), "{name} stands twice in {}", section.name);
                assert!(metric.help.ends_with('.') && !metric.help.contains('|'), "{name}");
            }
        }
    }
}
