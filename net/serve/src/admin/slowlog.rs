//! This module implements SLOWLOG, which merges the slow commands of all lanes, newest first.

use ringlane_base::number;
use ringlane_command::spec::REDACTED;
use ringlane_command::{Args, CommandError, Reply};
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answer, Answers, Question};
use ringlane_metrics::slowlog::merged;
use ringlane_session::reply::RespReply;

use crate::execute::served::{Served, Step, Subcommand, finish_ok, sum};
use crate::lane::state::LaneState;

pub const SUBCOMMANDS: &[Subcommand] = &[
    ("get", get),
    ("len", |_, _, _| Ok(Step::Ask(Question::SlowlogLength, finish_len))),
    ("reset", |_, _, _| Ok(Step::Ask(Question::SlowlogReset, finish_ok))),
];

/// Entries of `SLOWLOG GET` without a count.
const ENTRIES_DEFAULT: usize = 10;

/// `SLOWLOG GET [count]`.
fn get(_: &mut LaneState, _: ConnectionId, args: Args<'_>) -> Served {
    if args.len() > 3 {
        return Err(CommandError::Fixed(
            "ERR unknown subcommand or wrong number of arguments for 'GET'. Try SLOWLOG HELP.",
        ));
    }
    Ok(Step::Ask(Question::Slowlog(wanted(args.get(2))?), finish_get))
}

/// The number of entries wanted; all for -1.
fn wanted(count: Option<&[u8]>) -> Result<usize, CommandError> {
    let Some(count) = count else { return Ok(ENTRIES_DEFAULT) };
    match number::parse_integer(count) {
        Some(-1) => Ok(usize::MAX),
        Some(count @ 0..) => Ok(count as usize),
        Some(_) | None => {
            Err(CommandError::Fixed("ERR count should be greater than or equal to -1"))
        }
    }
}

fn finish_get(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let wanted = wanted(answers.args.get(2).map(Vec::as_slice)).expect("read before");
    let lanes = answers.by_lane.into_iter().map(Answer::slow_commands);
    let mut entries = merged(lanes, wanted.min(state.config.live.slowlog_max_len));
    let user = state
        .clients
        .connections
        .get(answers.connection)
        .and_then(|it| it.session.restricted_user());
    if user.is_some_and(|user| !user.reads_all_keys()) {
        for entry in entries.iter_mut().filter(|entry| entry.args.len() > 1) {
            entry.args.truncate(1);
            entry.args.push(REDACTED.into());
        }
    }
    reply.array(entries.len());
    for entry in &entries {
        reply.array(6);
        reply.integer(entry.id as i64);
        reply.integer(entry.seconds as i64);
        reply.integer(entry.microseconds as i64);
        reply.array(entry.args.len());
        for arg in &entry.args {
            reply.bulk(arg);
        }
        reply.bulk(entry.client.as_bytes());
        reply.bulk(&entry.name);
    }
}

/// `SLOWLOG LEN`: the number of entries that GET can show.
fn finish_len(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let length = sum(answers.by_lane).min(state.config.live.slowlog_max_len as u64);
    reply.integer(length as i64);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counts_are_read_as_in_redis() {
        assert_eq!(wanted(None), Ok(10));
        assert_eq!(wanted(Some(b"0")), Ok(0));
        assert_eq!(wanted(Some(b"-1")), Ok(usize::MAX));
        for bad in [&b"-2"[..], b"a"] {
            let error = wanted(Some(bad)).expect_err("refused").to_string();
            assert_eq!(error, "ERR count should be greater than or equal to -1");
        }
    }
}
