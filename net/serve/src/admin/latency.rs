//! This module implements LATENCY. It reports a latency histogram for each command, the longest turns of the lanes, and
//! the events of the latency monitor (`latency_events`).

use std::collections::HashSet;
use std::iter;

use ringlane_command::{Args, CommandError, Reply, table};
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answer, Answers, Question, reports};
use ringlane_metrics::latency_events::{Event, LatencyEvents, Sample};
use ringlane_metrics::names::command_name;
use ringlane_metrics::report::{self, LaneReport, Latencies};
use ringlane_session::reply::{RespReply, quoted};

use crate::execute::served::{Served, Step, Subcommand};
use crate::lane::state::LaneState;
use crate::metrics::stats::{LaneStats, TURN_US_MAX};

pub const SUBCOMMANDS: &[Subcommand] = &[
    ("doctor", |_, _, _| Ok(Step::Ask(Question::Report { histograms: false }, finish_doctor))),
    ("graph", graph),
    ("histogram", |_, _, _| Ok(Step::Ask(Question::Report { histograms: true }, finish_histogram))),
    ("history", |_, _, _| Ok(Step::Ask(Question::LatencyEvents, finish_history))),
    ("latest", |_, _, _| Ok(Step::Ask(Question::LatencyEvents, finish_latest))),
    ("reset", |_, _, args| Ok(Step::Ask(Question::LatencyReset(of_reset(args)), finish_reset))),
];

/// Rows of a graph.
const GRAPH_ROWS: u64 = 4;
/// Columns of a graph, one a sample.
const GRAPH_COLUMNS: usize = 80;
/// The marks of a sample, by its height within the row, from low to high.
const GRAPH_MARKS: [char; 3] = ['_', 'o', '#'];

/// The events of all lanes, merged.
fn events(answers: Vec<Answer>) -> LatencyEvents {
    let lanes: Vec<_> = answers.into_iter().map(Answer::latency_events).collect();
    LatencyEvents::merged(lanes.iter())
}

/// `LATENCY LATEST`.
fn finish_latest(_: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let events = events(answers.by_lane);
    reply.array(events.kept().count());
    for (event, series) in events.kept() {
        let latest = series.samples.back().expect("those that are kept have samples");
        reply.array(4);
        reply.bulk(event.name().as_bytes());
        reply.integer(latest.seconds as i64);
        reply.integer(latest.milliseconds as i64);
        reply.integer(series.longest_ms as i64);
    }
}

/// `LATENCY HISTORY event`. An unknown event has no history.
fn finish_history(_: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let events = events(answers.by_lane);
    let series = Event::named(&answers.args[2]).map(|event| events.of(event));
    let samples = series.into_iter().flat_map(|series| &series.samples);
    reply.array(samples.clone().count());
    for sample in samples {
        reply.array(2);
        reply.integer(sample.seconds as i64);
        reply.integer(sample.milliseconds as i64);
    }
}

/// `LATENCY GRAPH event`.
fn graph(_: &mut LaneState, _: ConnectionId, args: Args<'_>) -> Served {
    match Event::named(&args[2]) {
        Some(_) => Ok(Step::Ask(Question::LatencyEvents, finish_graph)),
        None => Err(no_samples(&args[2])),
    }
}

fn no_samples(event: &[u8]) -> CommandError {
    let event = quoted(event);
    CommandError::Text(format!("ERR No samples available for event '{event}'"))
}

fn finish_graph(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let events = events(answers.by_lane);
    let event = Event::named(&answers.args[2]).expect("looked up before the lanes were asked");
    let series = events.of(event);
    if series.samples.is_empty() {
        return reply.error(&no_samples(&answers.args[2]));
    }
    let skipped = series.samples.len().saturating_sub(GRAPH_COLUMNS);
    let samples: Vec<Sample> = series.samples.iter().skip(skipped).copied().collect();
    let name = event.name();
    reply.verbatim(&drawn(name, series.longest_ms, &samples, state.store.now().wall.seconds()));
}

/// The graph: a column for each sample, with its age below it from top to bottom. `now`: Unix
/// seconds.
fn drawn(name: &str, longest_ms: u64, samples: &[Sample], now: u64) -> String {
    let all = samples.iter().map(|sample| sample.milliseconds);
    let (low, high) = (all.clone().min().unwrap_or(0), all.max().unwrap_or(0));
    let mut text =
        format!("{name} - high {high} ms, low {low} ms (all time high {longest_ms} ms)\n");
    text.extend(std::iter::repeat_n('-', GRAPH_COLUMNS));
    text.push('\n');
    let marks = GRAPH_MARKS.len() as u64;
    let steps = GRAPH_ROWS * marks - 1;
    for row in (0..GRAPH_ROWS).rev() {
        text.extend(samples.iter().map(|sample| {
            let above = (sample.milliseconds - low).saturating_mul(steps);
            let step = above.checked_div(high - low).unwrap_or(0);
            match (step / marks).cmp(&row) {
                std::cmp::Ordering::Less => ' ',
                std::cmp::Ordering::Equal => GRAPH_MARKS[(step % marks) as usize],
                std::cmp::Ordering::Greater => '|',
            }
        }));
        text.push('\n');
    }
    text.push('\n');
    let ages: Vec<String> =
        samples.iter().map(|sample| age(now.saturating_sub(sample.seconds))).collect();
    for line in 0..ages.iter().map(String::len).max().unwrap_or(0) {
        text.extend(ages.iter().map(|age| char::from(*age.as_bytes().get(line).unwrap_or(&b' '))));
        text.push('\n');
    }
    text
}

/// An age in the largest unit that it fills.
fn age(seconds: u64) -> String {
    match seconds {
        0..60 => format!("{seconds}s"),
        60..3_600 => format!("{}m", seconds / 60),
        3_600..86_400 => format!("{}h", seconds / 3_600),
        _ => format!("{}d", seconds / 86_400),
    }
}

/// The events of `LATENCY RESET [event …]`. Without names the longest turns are forgotten too.
fn of_reset(args: Args<'_>) -> Option<Box<[Event]>> {
    let names = args.from(2);
    let events = names.iter().filter_map(|name| Event::named(name)).collect();
    (!names.is_empty()).then_some(events)
}

/// Forgets these events of this lane; without any, all events and the longest turns. Answers with
/// the forgotten ones.
pub fn reset(stats: &mut LaneStats, events: Option<&[Event]>) -> Answer {
    let before = stats.reset_events(events.unwrap_or(&Event::ALL));
    if events.is_none() {
        stats.longest_turn_us = 0;
        stats.longest_turn_wall_us = 0;
        stats.long_turns = 0;
    }
    Answer::LatencyEvents(Box::new(before))
}

/// How many events were forgotten.
fn finish_reset(_: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let names = &answers.args[2..];
    let asked_for = |event: Event| names.iter().any(|name| Event::named(name) == Some(event));
    let before = events(answers.by_lane);
    let forgotten = before.kept().filter(|(event, _)| names.is_empty() || asked_for(*event));
    reply.integer(forgotten.count() as i64);
}

fn finish_doctor(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let reports = reports(answers.by_lane);
    let threshold = state.config.live.latency_monitor_threshold_ms;
    reply.verbatim(&(diagnosis(&reports) + &monitored(&reports, threshold)));
}

/// The findings of the latency monitor, or how to turn it on.
fn monitored(reports: &[LaneReport], threshold_ms: Option<u64>) -> String {
    use std::fmt::Write;
    let mut text = match threshold_ms {
        Some(threshold) => {
            format!("The latency monitor records events of {threshold} ms or longer.\n")
        }
        None => "The latency monitor is off. Turn it on with CONFIG SET \
                 latency-monitor-threshold <milliseconds>.\n"
            .to_owned(),
    };
    let events = LatencyEvents::merged(reports.iter().map(|report| &report.events));
    for (event, series) in events.kept() {
        let latest = series.samples.back().expect("those that are kept have samples");
        writeln!(
            text,
            "event {}: latest {} ms, longest {} ms, {} samples",
            event.name(),
            latest.milliseconds,
            series.longest_ms,
            series.samples.len()
        )
        .expect("writing to a string");
    }
    text
}

/// Explains the lanes' longest turns.
fn diagnosis(reports: &[LaneReport]) -> String {
    use std::fmt::Write;
    let mut text = String::new();
    let mut late = false;
    for report in reports {
        let (cpu, wall) = (report.longest_turn_us, report.longest_turn_wall_us);
        writeln!(
            text,
            "lane {}: longest turn {cpu} us of CPU time, {wall} us of wall-clock time",
            report.lane
        )
        .expect("writing to a string");
        late |= cpu > TURN_US_MAX;
        if wall > 10 * cpu.max(TURN_US_MAX) {
            writeln!(
                text,
                "  The lane was waiting for its CPU. Look for other busy threads on that core, or \
                 for a CPU quota."
            )
            .expect("writing to a string");
        }
    }
    text.push_str(if late {
        "At least one turn has exceeded the target of 500 us. Use SLOWLOG GET and LATENCY HISTOGRAM \
         to find the slow commands, and LATENCY RESET to start a new measurement.\n"
    } else {
        "No turn has exceeded the target of 500 us.\n"
    });
    text
}

/// `LATENCY HISTOGRAM [command …]`. A container stands for all its subcommands.
fn finish_histogram(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let Some(connection) = state.clients.connections.get(answers.connection) else { return };
    let port_kind = connection.session.port_kind;
    let reports = reports(answers.by_lane);
    let merged = report::merged_latencies(report::scope(&reports, port_kind, state.lane));
    let wanted = wanted(answers.args.get(2..).unwrap_or_default());
    let found: Vec<(u16, &Latencies)> = merged
        .iter()
        .map(|(id, latencies)| (*id, latencies))
        .filter(|(id, _)| wanted.as_ref().is_none_or(|wanted| wanted.contains(id)))
        .collect();
    reply.map(found.len());
    for (id, latencies) in found {
        reply.bulk(command_name(id).as_bytes());
        reply.map(2);
        reply.bulk(b"calls");
        reply.integer(latencies.values().sum::<u64>() as i64);
        reply.bulk(b"histogram_usec");
        let steps = steps(latencies);
        reply.map(steps.len());
        for (microseconds, calls) in steps {
            reply.integer(microseconds as i64);
            reply.integer(calls as i64);
        }
    }
}

/// The ids of these commands and their subcommands, unknown names left out. None: all.
fn wanted(names: &[Vec<u8>]) -> Option<HashSet<u16>> {
    if names.is_empty() {
        return None;
    }
    let found = names.iter().filter_map(|name| table::find_current(name));
    Some(found.flat_map(|row| iter::once(row).chain(row.subcommands)).map(|row| row.id).collect())
}

/// The steps of a histogram: microseconds, and how many calls took at most that long. One for every
/// power of two that adds calls.
fn steps(latencies: &Latencies) -> Vec<(u64, u64)> {
    let mut steps = Vec::new();
    let (mut bucket, mut counted) = (0, 0);
    let mut rest = latencies.iter().peekable();
    while rest.peek().is_some() {
        let highest = report::bucket_end_ns(bucket);
        let before = counted;
        while let Some((_, count)) = rest.next_if(|(value, _)| **value <= highest) {
            counted += count;
        }
        if counted > before {
            steps.push((highest / 1000, counted));
        }
        bucket += 1;
    }
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_graph_has_a_column_for_each_sample() {
        let samples: Vec<Sample> = [(1, 10), (30, 21), (91, 15), (3_991, 11)]
            .map(|(seconds, milliseconds)| Sample { seconds, milliseconds })
            .to_vec();
        let graph = drawn("command", 40, &samples, 4_000);
        let columns = [" #  ", " |  ", " |# ", "_||o", "", "1119", "hhhs", ""].join("\n");
        let line = "-".repeat(80);
        let expected =
            format!("command - high 21 ms, low 10 ms (all time high 40 ms)\n{line}\n{columns}");
        assert_eq!(graph, expected);
        assert!(drawn("command", 5, &samples[..1], 4_000).contains("\n_\n\n1\nh\n"));
        assert_eq!([age(59), age(60), age(3_600), age(90_000)], ["59s", "1m", "1h", "1d"]);
    }

    #[test]
    fn histograms_are_cumulative_over_powers_of_two() {
        let latencies =
            Latencies::from([(300, 2), (1_031, 1), (1_500, 4), (33_000, 1), (40_000, 1)]);
        assert_eq!(steps(&latencies), [(1, 3), (2, 7), (33, 8), (66, 9)]);
        assert_eq!(steps(&Latencies::new()), []);
    }

    #[test]
    fn a_container_stands_for_its_subcommands() {
        let ids = wanted(&[b"CONFIG".to_vec(), b"nope".to_vec(), b"get".to_vec()]).expect("some");
        let names: Vec<&str> = ids.into_iter().map(command_name).collect();
        assert!(["config|get", "config|set", "get"].iter().all(|name| names.contains(name)));
        assert!(!names.contains(&"set"), "{names:?}");
        assert_eq!(wanted(&[]), None);
    }

    #[test]
    fn the_doctor_names_long_turns() {
        let lane = |cpu, wall| LaneReport {
            longest_turn_us: cpu,
            longest_turn_wall_us: wall,
            ..LaneReport::default()
        };
        assert!(diagnosis(&[lane(300, 400)]).contains("No turn has"));
        assert!(diagnosis(&[lane(300, 400), lane(501, 600)]).contains("At least one turn"));
        assert!(diagnosis(&[lane(300, 40_000)]).contains("waiting for its CPU"));
    }
}
