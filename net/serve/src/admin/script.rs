//! This module implements SCRIPT KILL, FUNCTION KILL and FUNCTION STATS. Scripts run in slices on any lane, so these
//! commands ask every lane.

use ringlane_command::{Args, CommandError, Reply as _};
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answer, Answers, Kills, Question, RunningFunction};
use ringlane_session::reply::RespReply;

use crate::execute::rights::reads_all_keys;
use crate::execute::served::{Served, Step, Subcommand};
use crate::lane::state::{LaneConfig, LaneState, LaneTasks};
use crate::metrics::stats::LaneStats;

pub const SCRIPT_SUBCOMMANDS: &[Subcommand] = &[("kill", kill_scripts)];
pub const FUNCTION_SUBCOMMANDS: &[Subcommand] = &[
    ("kill", kill_functions),
    ("stats", |_, _, _| Ok(Step::Ask(Question::RunningFunction, finish_stats))),
];

const NOT_BUSY: &str = "NOTBUSY No scripts in execution right now.";
const UNKILLABLE: &str = "UNKILLABLE Sorry the script already executed write commands against the \
    dataset. You can either wait the script termination or kill the server in a hard way using the \
    SHUTDOWN NOSAVE command.";
const A_SCRIPT_RUNS: &str =
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";
const A_FUNCTION_RUNS: &str =
    "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.";

/// `SCRIPT KILL`
#[allow(clippy::unnecessary_wraps, reason = "the shape of all commands")]
fn kill_scripts(_: &mut LaneState, _: ConnectionId, _: Args<'_>) -> Served {
    Ok(Step::Ask(Question::KillScripts { functions: false }, |state, answers, reply| {
        finish(&mut state.metrics.stats, answers, reply, A_FUNCTION_RUNS);
    }))
}

/// `FUNCTION KILL`
#[allow(clippy::unnecessary_wraps, reason = "the shape of all commands")]
fn kill_functions(_: &mut LaneState, _: ConnectionId, _: Args<'_>) -> Served {
    Ok(Step::Ask(Question::KillScripts { functions: true }, |state, answers, reply| {
        finish(&mut state.metrics.stats, answers, reply, A_SCRIPT_RUNS);
    }))
}

/// `FUNCTION STATS`: the function that has run longest over all lanes, and how many libraries and
/// functions there are.
fn finish_stats(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let shows_arguments = reads_all_keys(&mut state.clients.connections, answers.connection);
    let running = answers.by_lane.into_iter().filter_map(Answer::function);
    let counts = state.shared.scripts.library_counts();
    let (libraries, functions) = (counts.libraries, counts.functions);
    reply.map(2);
    reply.bulk(b"running_script");
    match running.max_by_key(|function| function.milliseconds) {
        None => reply.null(),
        Some(mut function) => {
            if !shows_arguments {
                // The names of the command and the function remain.
                function.command.truncate(2);
            }
            reply.map(3);
            reply.bulk(b"name");
            reply.bulk(function.name.as_bytes());
            reply.bulk(b"command");
            reply.array(function.command.len());
            for word in &function.command {
                reply.bulk(word);
            }
            reply.bulk(b"duration_ms");
            reply.integer(function.milliseconds as i64);
        }
    }
    reply.bulk(b"engines");
    reply.map(1);
    reply.bulk(b"LUA");
    reply.map(2);
    reply.bulk(b"libraries_count");
    reply.integer(libraries as i64);
    reply.bulk(b"functions_count");
    reply.integer(functions as i64);
}

/// `others`: the error if only scripts of the other kind are running.
fn finish(
    stats: &mut LaneStats,
    answers: Answers<'_>,
    reply: &mut RespReply<'_>,
    others: &'static str,
) {
    let mut all = Kills::default();
    for kills in answers.by_lane.into_iter().map(Answer::kills) {
        all.killed += kills.killed;
        all.wrote += kills.wrote;
        all.others += kills.others;
    }
    let text = match all {
        Kills { killed: 1.., .. } => return reply.simple("OK"),
        Kills { wrote: 1.., .. } => UNKILLABLE,
        Kills { others: 1.., .. } => others,
        Kills { .. } => NOT_BUSY,
    };
    stats.note_error(text.as_bytes());
    reply.error(&CommandError::Fixed(text));
}

impl LaneTasks {
    /// The function of this lane that has run longest.
    pub fn running_function(&self, config: &LaneConfig) -> Option<RunningFunction> {
        let per_us = config.ticks_per_us;
        let all = self.offloads.functions(per_us).chain(self.coordinators.functions(per_us));
        all.max_by_key(|function| function.milliseconds)
    }

    /// Ends the scripts of this lane that have not written; with `functions`, its functions.
    pub fn kill_scripts(&mut self, functions: bool) -> Kills {
        let mut kills = Kills::default();
        let scripts = self.offloads.scripts().chain(self.coordinators.scripts());
        for script in scripts {
            if script.is_function() != functions {
                kills.others += 1;
            } else if script.wrote() {
                kills.wrote += 1;
            } else {
                script.kill();
                kills.killed += 1;
            }
        }
        kills
    }
}
