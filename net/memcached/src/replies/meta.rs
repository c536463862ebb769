//! Writes the replies to meta commands.

use super::Sink;
use super::report::{Lease, Outcome, Report};
use super::text::NOT_A_NUMBER;
use crate::pending::{Meta, Verb};
use crate::{put_all, put_number};

pub fn put_reply(meta: Meta, echo: &[u8], report: &Report, out: &mut Vec<u8>) -> Sink {
    let mut line = |code: &[u8]| {
        out.extend_from_slice(code);
        put_flags(meta.verb, echo, report, out);
    };
    match (meta.verb, report.outcome) {
        (Verb::Examine, Outcome::Done) => put_examination(echo, report, out),
        (Verb::Examine, _) => out.extend_from_slice(b"EN\r\n"),
        (Verb::Get { known_cas }, Outcome::Done) => {
            if meta.wants_value && report.has_value && !report.has_cas(known_cas) {
                out.extend_from_slice(b"VA ");
                put_number(out, report.value_bytes);
                put_flags(meta.verb, echo, report, out);
                return Sink::Client(b"\r\n");
            }
            line(b"HD");
        }
        (Verb::Get { .. }, _) | (_, Outcome::Done) if meta.is_quiet => {}
        (Verb::Get { .. }, _) => line(b"EN"),
        (Verb::Count, Outcome::Done) if meta.wants_value => {
            let mut buffer = itoa::Buffer::new();
            let digits = buffer.format(report.counter).as_bytes();
            out.extend_from_slice(b"VA ");
            put_number(out, digits.len() as u64);
            put_flags(meta.verb, echo, report, out);
            put_all(out, [digits, b"\r\n"]);
        }
        (_, Outcome::Done) => line(b"HD"),
        (_, Outcome::Missing) => line(b"NF"),
        (_, Outcome::NotStored | Outcome::OutOfMemory | Outcome::Failed) => line(b"NS"),
        (_, Outcome::OtherCas) => line(b"EX"),
        (_, Outcome::NotANumber) => out.extend_from_slice(NOT_A_NUMBER),
    }
    Sink::Nowhere
}

/// Writes the flags in the order of the request, and ends the line. Only `ms` returns numbers after a failure.
fn put_flags(verb: Verb, echo: &[u8], report: &Report, out: &mut Vec<u8>) {
    let value_bytes = match verb {
        _ if report.outcome == Outcome::Done => Some(report.value_bytes),
        Verb::Set { value_bytes } => Some(value_bytes.into()),
        Verb::Get { .. } | Verb::Delete | Verb::Count | Verb::Examine => None,
    };
    for word in echo.split(|byte| *byte == b' ').skip(1) {
        let number = match word {
            b"c" => Some(report.short_cas()),
            b"f" => Some(report.flags.into()),
            b"h" => Some(report.was_read.into()),
            b"l" => Some(report.idle_seconds),
            b"s" => value_bytes,
            b"t" => report.ttl_seconds,
            _ => {
                put_all(out, [b" ", word]);
                continue;
            }
        };
        if value_bytes.is_some() {
            out.push(b' ');
            put_field(word, number, out);
        }
    }
    for (is_set, flag) in [
        (report.lease == Some(Lease::Busy), b" Z"),
        (report.is_stale, b" X"),
        (report.lease == Some(Lease::Won), b" W"),
    ] {
        if is_set {
            out.extend_from_slice(flag);
        }
    }
    out.extend_from_slice(b"\r\n");
}

fn put_examination(key: &[u8], report: &Report, out: &mut Vec<u8>) {
    put_all(out, [b"ME ", key]);
    put_field(b" exp=", report.ttl_seconds, out);
    put_field(b" la=", Some(report.idle_seconds), out);
    put_field(b" cas=", Some(report.short_cas()), out);
    put_all(out, [b" fetch=", if report.was_read { b"yes" } else { b"no" }]);
    put_field(b" cls=1 size=", Some(report.memory_bytes), out);
    out.extend_from_slice(b"\r\n");
}

pub fn put_field(name: &[u8], number: Option<u64>, out: &mut Vec<u8>) {
    out.extend_from_slice(name);
    match number {
        Some(number) => put_number(out, number),
        None => out.extend_from_slice(b"-1"),
    }
}
