//! This module implements INFO, which prints the table of metrics (`metrics/rows`) as text. On the main port it covers
//! the whole process. On a lane port the sections about requests and keys (clients, stats, command and latency
//! statistics, keyspace) cover only that lane, as for a node of a cluster, while those about the process (server,
//! memory, cpu) still cover the process.

use std::fmt::Write;

use ringlane_command::{Args, Reply};
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answers, Finish, Question, reports};
use ringlane_metrics::report::{self, LaneReport};
use ringlane_metrics::value::Value;
use ringlane_session::reply::RespReply;
use ringlane_settings::Advertise;

use super::role_port::RoleReport;
use super::{cluster, symfony};
use crate::execute::served::{Served, Step, session};
use crate::lane::state::LaneState;
use crate::metrics::rows::SECTIONS;
use crate::metrics::table::{Each, Facts, Line, Section, Shown, Unit};

/// `INFO [section …]`; unknown sections are left out, as in Redis.
#[allow(clippy::unnecessary_wraps, reason = "the form of commands")]
pub fn info(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    symfony::warn_if_policy_is_refused(args, state.config.live.policy);
    let advertise = state.config.live.advertise;
    let session = session(state, id);
    // The next command on a connection that HTTP requests share may come from another client.
    session.knows_single =
        session.speaks_for.is_none() && !cluster::is_found(advertise, session.port_kind);
    Ok(Step::Ask(question(args.from(1)), finish))
}

pub(super) fn question_of_script(words: &[&[u8]]) -> (Question, Finish<LaneState>) {
    (question(&words[1..]), |state, answers, reply| {
        let lanes = reports(answers.by_lane);
        reply.verbatim(&text_of(
            state,
            &lanes,
            PortKind::Main,
            state.config.live.advertise,
            None,
            answers.args,
        ));
    })
}

fn question(asked: &[&[u8]]) -> Question {
    Question::Report {
        histograms: sections(asked).any(|(_, section)| section.each == Each::Duration),
    }
}

/// The sections with these names, each once, in the table's order, with their places in the table.
fn sections<N: AsRef<[u8]>>(asked: &[N]) -> impl Iterator<Item = (usize, &'static Section)> + '_ {
    let named =
        |word: &str| asked.iter().any(|name| name.as_ref().eq_ignore_ascii_case(word.as_bytes()));
    let all = named("all") || named("everything");
    let default = all || asked.is_empty() || named("default");
    SECTIONS.iter().enumerate().filter(move |(_, section)| match section.shown {
        Shown::Default => default || named(section.name),
        Shown::All | Shown::AllInCluster => all || named(section.name),
        Shown::Scraped => false,
    })
}

fn finish(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let Some(connection) = state.clients.connections.get(answers.connection) else { return };
    let (port_kind, advertise) =
        (connection.session.port_kind, connection.session.advertise(state.config.live.advertise));
    let lanes = reports(answers.by_lane);
    let role = RoleReport::tell(state, answers.connection, &lanes);
    reply.verbatim(&text_of(state, &lanes, port_kind, advertise, role.as_ref(), answers.args));
}

fn text_of(
    state: &LaneState,
    lanes: &[LaneReport],
    port_kind: PortKind,
    advertise: Advertise,
    role: Option<&RoleReport>,
    args: &[Vec<u8>],
) -> String {
    let told = report::scope(lanes, port_kind, state.lane);
    let is_cluster = cluster::is_found(advertise, port_kind);
    let (settings, live) = (&state.config.settings, &state.config.live);
    let facts =
        Facts::new(&state.shared, settings, live, state.store.now(), is_cluster, lanes, told);
    let mut text = String::new();
    let alone = state.shared.cluster_state.is_none();
    for (at, section) in sections(args.get(1..).unwrap_or_default()) {
        if alone && section.shown == Shown::AllInCluster {
            continue;
        }
        let empty = if text.is_empty() { "" } else { "\r\n" };
        write!(text, "{empty}# {}\r\n", section.title).expect("writing to a string");
        for line in facts.lines(at) {
            match section.each {
                Each::Server => write_fields(&mut text, &line, role),
                each => write_line(&mut text, each, &line),
            }
        }
    }
    text
}

/// A line for each field: `used_memory:916200`.
fn write_fields(text: &mut String, line: &Line, role: Option<&RoleReport>) {
    for field in &line.fields {
        if role.is_some_and(|role| role.write_field(field.metric.name, text)) {
            continue;
        }
        let name = &field.name;
        write!(text, "{name}:{field}\r\n").expect("writing to a string");
        if let (Unit::Size, Value::Whole(bytes)) = (field.metric.unit, &field.value) {
            write!(text, "{name}_human:{}\r\n", human(*bytes)).expect("writing to a string");
        }
    }
}

/// All fields in one line: `db0:keys=2,expires=0`.
fn write_line(text: &mut String, each: Each, line: &Line) {
    write!(text, "{}{}:", each.prefix(), line.of).expect("writing to a string");
    for (at, field) in line.fields.iter().enumerate() {
        let comma = if at == 0 { "" } else { "," };
        write!(text, "{comma}{}={field}", field.name).expect("writing to a string");
    }
    text.push_str("\r\n");
}

/// `894.73K`, with the letters and the digits of Redis.
fn human(bytes: u64) -> String {
    const UNITS: [(u64, &str); 5] =
        [(1 << 50, "P"), (1 << 40, "T"), (1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K")];
    match UNITS.iter().find(|(size, _)| bytes >= *size) {
        Some((size, letter)) => format!("{:.2}{letter}", bytes as f64 / *size as f64),
        None => format!("{bytes}B"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sections_are_chosen_by_name() {
        let chosen = |names: &[&str]| -> Vec<&str> {
            sections(names).map(|(_, section)| section.name).collect()
        };
        let usual = chosen(&[]);
        assert!(usual.contains(&"keyspace") && !usual.contains(&"commandstats"));
        assert_eq!(chosen(&["default"]), usual);
        let shown = SECTIONS.iter().filter(|section| section.shown != Shown::Scraped).count();
        assert_eq!(chosen(&["ALL"]).len(), shown);
        assert_eq!(chosen(&["everything"]).len(), shown);
        assert_eq!(chosen(&["keyspace", "CPU", "cpu", "nope"]), ["cpu", "keyspace"]);
        assert_eq!(chosen(&["nope"]), [""; 0]);
        assert_eq!(chosen(&["default", "commandstats"]).len(), usual.len() + 1);
    }

    #[test]
    fn sizes_read_as_in_redis() {
        for (bytes, text) in [
            (0, "0B"),
            (1023, "1023B"),
            (916_200, "894.73K"),
            (12_156_928, "11.59M"),
            (25_276_510_208, "23.54G"),
        ] {
            assert_eq!(human(bytes), text);
        }
    }
}
