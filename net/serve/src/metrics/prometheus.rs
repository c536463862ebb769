//! This module prints the table of metrics for `/metrics`, in the text format of Prometheus
//! (<https://prometheus.io/docs/instrumenting/exposition_formats/>). Metrics that `redis_exporter` also has use its
//! names, types and labels, as their rows specify, so that dashboards and rules written for it work. The other names
//! begin with `ringlane_` and are derived from their rows.

use std::borrow::Cow;
use std::fmt::Write;

use crate::metrics::rows::SECTIONS;
use crate::metrics::table::{
    Each, Facts, Family, Field, Kind, Line, Metric, Named, Section, Shown, Source, Unit,
};

/// The `Content-Type` of the page.
pub const CONTENT: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Ends of names that tell a unit. A unit is written out instead.
const UNIT_WORDS: [&str; 6] = ["us", "usec", "ms", "bytes", "perc", "ratio"];

/// The names and types that a row has at `/metrics`. By itself it has one, unless it is a text, or there is nothing of
/// the kind here.
pub fn families(section: &Section, metric: &Metric) -> Vec<(Cow<'static, str>, Family)> {
    let usual = match metric.kind {
        Kind::Counter => Family::Counter,
        Kind::Gauge | Kind::Text => Family::Gauge,
    };
    if let Some(named) = metric.named.first() {
        let family = |named: &Named| named.family.first().copied().unwrap_or(usual);
        return named.iter().map(|it| (it.name.into(), family(it))).collect();
    }
    let is_there = metric.kind != Kind::Text && !matches!(metric.source, Source::Always(_));
    is_there.then(|| (name(section, metric).into(), usual)).into_iter().collect()
}

fn name(section: &Section, metric: &Metric) -> String {
    let singular =
        if section.each == Each::Class { "class" } else { section.name.trim_end_matches('s') };
    let noun = (section.each != Each::Server).then_some(singular);
    let unit = match metric.unit {
        Unit::Count => None,
        Unit::Bytes | Unit::Size | Unit::Kibibytes => Some("bytes"),
        Unit::Percent | Unit::Ratio => Some("ratio"),
        Unit::Microseconds | Unit::Milliseconds | Unit::Seconds | Unit::Days => Some("seconds"),
    };
    let words = metric.name.split('_').filter(|word| unit.is_none() || !UNIT_WORDS.contains(word));
    let total = (metric.kind == Kind::Counter).then_some("total");
    let all = std::iter::once("ringlane").chain(noun).chain(words).chain(unit).chain(total);
    all.collect::<Vec<_>>().join("_")
}

/// The first name of a row of the whole server or of the lanes, and whether it has a sample for each lane.
pub fn name_of(row: &str) -> Option<(Cow<'static, str>, bool)> {
    SECTIONS.iter().find_map(|section| {
        let metric = section.metrics.iter().find(|metric| metric.name == row)?;
        let (name, _) = families(section, metric).into_iter().next()?;
        Some((name, section.each == Each::Lane))
    })
}

/// A metric whose rows are labels, with those.
type Info = (Cow<'static, str>, Vec<(&'static str, String)>);

/// The page.
pub fn page(facts: &Facts<'_>) -> String {
    let mut page = String::new();
    let mut infos: Vec<Info> = Vec::new();
    let alone = facts.shared.cluster_state.is_none();
    for (at, section) in SECTIONS.iter().enumerate() {
        if alone && section.shown == Shown::AllInCluster {
            continue;
        }
        let lines = facts.lines(at);
        for metric in section.metrics {
            for (name, family) in families(section, metric) {
                if family != Family::Info {
                    write_family(&mut page, &name, family, section.each, metric, &lines);
                    continue;
                }
                let label = (metric.name, value_of(metric, &lines));
                match infos.iter_mut().find(|(known, _)| *known == name) {
                    Some((_, labels)) => labels.push(label),
                    None => infos.push((name, vec![label])),
                }
            }
        }
    }
    for (name, labels) in infos {
        write_head(&mut page, &name, Family::Info, "Information about this server, in the labels.");
        write_sample(&mut page, &name, &labels, 1.0);
    }
    page
}

/// The value of a row that has one.
fn value_of(metric: &Metric, lines: &[Line]) -> String {
    let mut fields = lines.iter().flat_map(|line| &line.fields);
    let found = fields.find(|field| std::ptr::eq(field.metric, metric));
    found.map_or_default(|field| field.value.to_string())
}

/// One metric: its head, and a sample for each of what its section has lines for.
fn write_family(
    page: &mut String,
    name: &str,
    family: Family,
    each: Each,
    metric: &Metric,
    lines: &[Line],
) {
    let mut is_first = true;
    for line in lines {
        let mut labels = labels(each, line);
        for field in line.fields.iter().filter(|field| std::ptr::eq(field.metric, metric)) {
            let Some(number) = field.value.number() else { continue };
            if std::mem::take(&mut is_first) {
                write_head(page, name, family, metric.help);
            }
            let (end, part) = part(family, field);
            let without = labels.len();
            labels.extend(part.map(|label| (label, field.name.to_string())));
            let number = scaled(name, metric.unit, number);
            write_sample(page, &format!("{name}{end}"), &labels, number);
            labels.truncate(without);
        }
    }
}

/// What a part of a summary or a histogram adds to the name, and the label that tells which part it is.
fn part(family: Family, field: &Field) -> (&'static str, Option<&'static str>) {
    match (family, &*field.name) {
        (Family::Counter | Family::Gauge | Family::Info, _) => ("", None),
        (Family::Summary | Family::Histogram, "sum") => ("_sum", None),
        (Family::Summary | Family::Histogram, "count") => ("_count", None),
        (Family::Summary, _) => ("", Some("quantile")),
        (Family::Histogram, _) => ("_bucket", Some("le")),
    }
}

fn labels(each: Each, line: &Line) -> Vec<(&'static str, String)> {
    let names = each.labels();
    // A database is named as INFO names it.
    let prefix = if each == Each::Database { each.prefix() } else { "" };
    let words = line.of.splitn(names.len().max(1), ' ').map(|word| format!("{prefix}{word}"));
    names.iter().copied().zip(words).collect()
}

/// The number in the unit that the name tells.
fn scaled(name: &str, unit: Unit, number: f64) -> f64 {
    let ends = |word: &str| name.trim_end_matches("_total").ends_with(word);
    match unit {
        // Divided, since a thousandth has no exact number.
        Unit::Microseconds if ends("_seconds") => number / 1e6,
        Unit::Milliseconds if ends("_seconds") => number / 1e3,
        Unit::Percent if ends("_ratio") => number / 100.0,
        Unit::Kibibytes if ends("_bytes") => number * 1024.0,
        Unit::Days if ends("_seconds") => number * 86_400.0,
        Unit::Count
        | Unit::Bytes
        | Unit::Size
        | Unit::Kibibytes
        | Unit::Percent
        | Unit::Ratio
        | Unit::Microseconds
        | Unit::Milliseconds
        | Unit::Seconds
        | Unit::Days => number,
    }
}

fn write_head(page: &mut String, name: &str, family: Family, help: &str) {
    let family = match family {
        Family::Counter => "counter",
        Family::Gauge | Family::Info => "gauge",
        Family::Summary => "summary",
        Family::Histogram => "histogram",
    };
    let help = help.replace('\\', "\\\\").replace('\n', "\\n");
    writeln!(page, "# HELP {name} {help}\n# TYPE {name} {family}").expect("writing to a string");
}

fn write_sample(page: &mut String, name: &str, labels: &[(&str, String)], number: f64) {
    page.push_str(name);
    for (at, (label, text)) in labels.iter().enumerate() {
        let before = if at == 0 { '{' } else { ',' };
        let text = text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
        write!(page, "{before}{label}=\"{text}\"").expect("writing to a string");
    }
    let end = if labels.is_empty() { "" } else { "}" };
    writeln!(page, "{end} {number}").expect("writing to a string");
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    #[test]
    fn names_are_those_of_one_metric_and_fit_the_format() {
        let mut seen = HashMap::new();
        for section in SECTIONS {
            for metric in section.metrics {
                for (name, family) in families(section, metric) {
                    let is_allowed =
                        |it: char| it.is_ascii_lowercase() || it.is_ascii_digit() || it == '_';
                    assert!(name.chars().all(is_allowed), "{name}");
                    assert!(name.starts_with("redis_") || name.starts_with("ringlane_"), "{name}");
                    let before = seen.insert(name.clone(), family);
                    let is_shared = family == Family::Info && before == Some(family);
                    assert!(before.is_none() || is_shared, "{name} is in two rows");
                }
            }
        }
        for (name, family) in [
            ("redis_memory_used_bytes", Family::Gauge),
            ("redis_rdb_saves_total", Family::Gauge),
            ("redis_commands_latencies_usec", Family::Histogram),
            ("ringlane_lane_turns_total", Family::Counter),
            ("ringlane_lane_longest_turn_seconds", Family::Gauge),
            ("ringlane_node_link_bytes", Family::Gauge),
            ("ringlane_work_seconds_total", Family::Counter),
        ] {
            assert_eq!(seen.get(name), Some(&family), "{name}");
        }
    }

    #[test]
    fn labels_are_escaped_and_numbers_plain() {
        let mut page = String::new();
        write_sample(&mut page, "x", &[("err", "a\"b\\c\nd".to_owned())], 0.25);
        write_sample(&mut page, "y", &[], 1e15);
        assert_eq!(page, "x{err=\"a\\\"b\\\\c\\nd\"} 0.25\ny 1000000000000000\n");
        assert_eq!(scaled("a_seconds_total", Unit::Microseconds, 123.0).to_string(), "0.000123");
        assert_eq!(scaled("a_usec_total", Unit::Microseconds, 123.0).to_string(), "123");
    }
}
