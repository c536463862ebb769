//! This module generates the reference page of all metrics (`docs/metrics.md`) from the table.

use std::fmt::Write;

use crate::metrics::prometheus::families;
use crate::metrics::rows::SECTIONS;
use crate::metrics::table::{Each, Kind, Metric, Section, Shown, Source, Unit};

const HEAD: &str = "# Metrics

This page is generated from the table of metrics (`net/serve/src/metrics/rows`), and a test keeps it up to date.

`INFO` shows these sections in this order. Sections marked *all* appear only with `INFO all` or when requested by name.
On a lane port, the sections about clients, commands and keys cover that lane alone.

- A *counter* grows from the start of the server, or from the last `CONFIG RESETSTAT`. A *gauge* goes up and down.
- The column *lanes* shows how the values of the lanes are combined: as their *sum*, as the *greatest*, or by counting
  over all of them *together*. *Process* marks a value of the whole process. *Cluster* marks a value that only cluster
  nodes show, which are those started with `join`.
- The last column is the name of the Prometheus metric ([monitoring.md](monitoring.md)).
";

/// The page, in Markdown.
pub fn page() -> String {
    let mut page = HEAD.to_owned();
    for section in SECTIONS.iter().filter(|section| !section.metrics.is_empty()) {
        let all = match section.shown {
            Shown::Default | Shown::Scraped => "",
            Shown::All => " (all)",
            Shown::AllInCluster => " (all, in a cluster)",
        };
        write!(page, "\n## {}{all}\n\n{}", section.title, introduction(section))
            .expect("a string takes all");
        page.push_str("| field | description | kind | unit | lanes | at `/metrics` |\n|---|---|---|---|---|---|\n");
        section.metrics.iter().for_each(|metric| write_row(&mut page, section, metric));
    }
    page
}

/// The text in front of a section's table: for sections with several lines, how those lines look.
fn introduction(section: &Section) -> String {
    let of = match section.each {
        Each::Server => return String::new(),
        Each::Command => "command that was called",
        Each::Error => "error code that has been returned",
        Each::Duration => "command that has run with `latency-tracking`",
        Each::Lane => "lane",
        Each::Database => "database that has keys",
        Each::Activity => "kind of background work",
        Each::Event => "LATENCY event that has occurred",
        Each::Alert => "alert",
        Each::Class => "class",
        Each::Origin => "origin",
        Each::RegionLink => "link to another region",
        Each::ReplicaNode => "node that holds replicas of this node's primary shards",
    };
    if section.shown == Shown::Scraped {
        return format!("There is one sample for each {of}.\n\n");
    }
    let prefix = section.each.prefix();
    format!("There is one line for each {of}: `{prefix}…:field=value,…`.\n\n")
}

fn write_row(page: &mut String, section: &Section, metric: &Metric) {
    let Metric { name, kind, unit, source, help, named: _ } = metric;
    let kind = match kind {
        Kind::Counter => "counter",
        Kind::Gauge => "gauge",
        Kind::Text => "text",
    };
    let human = if *unit == Unit::Size { format!(", `{name}_human`") } else { String::new() };
    let unit = match unit {
        Unit::Count => "",
        Unit::Bytes | Unit::Size => "bytes",
        Unit::Kibibytes => "KiB",
        Unit::Percent => "%",
        Unit::Ratio => "ratio",
        Unit::Microseconds => "µs",
        Unit::Milliseconds => "ms",
        Unit::Seconds => "s",
        Unit::Days => "days",
    };
    let lanes = match source {
        Source::Sum(_) | Source::Kibibytes(_) => "sum",
        Source::Command(_)
        | Source::Error(_)
        | Source::Percentiles
        | Source::Summary
        | Source::Histogram
        | Source::Database(_)
        | Source::Class(_)
        | Source::ClassCompression
        | Source::Event(_)
        | Source::Alert(_)
        | Source::Origin(_)
        | Source::RegionLink(_)
        | Source::Activity(_) => "together",
        Source::Greatest(_) => "greatest",
        Source::Lane(_) => "per lane",
        Source::Process(_) => "process",
        Source::Tls(_) => "with TLS",
        Source::Import(_) => "with `replicaof`",
        Source::Cluster(_) | Source::ReplicaNodes(_) | Source::ReplicaNode(_) => "cluster",
        Source::Always(_) => "",
    };
    let families = families(section, metric);
    let exported: Vec<String> = families.iter().map(|(name, _)| format!("`{name}`")).collect();
    let exported = exported.join(", ");
    writeln!(page, "| `{name}`{human} | {help} | {kind} | {unit} | {lanes} | {exported} |")
        .expect("a string takes all");
}
