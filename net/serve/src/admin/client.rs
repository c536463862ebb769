//! This module implements CLIENT, which configures, lists, kills and pauses connections.

use bytes::Bytes;
use ringlane_base::{Millis, number};
use ringlane_command::{Args, CommandError, Reply, parse};
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::{Answer, Answers, Question, Settling};
use ringlane_message::waits::Unblock;
use ringlane_session::ReplyMode;
use ringlane_session::client_filter::{Asking, Filter, Kind};
use ringlane_session::reply::{RespReply, quoted};
use ringlane_settings::LiveSettings;

use crate::admin::{consistency, reads};
use crate::clients::connection::{Connection, Phase};
use crate::clients::description::{flags, line, write_line};
use crate::clients::settling::{self, Progress, Purpose, may_be_writing};
use crate::execute::served::{Served, Step, Subcommand, done, finish_ok, ok, session, sum};
use crate::lane::state::LaneState;
use crate::shared::pause::PauseMode;
use crate::tracking::commands as tracking;

pub const SUBCOMMANDS: &[Subcommand] = &[
    ("after", reads::after),
    ("caching", tracking::caching),
    ("capa", |state, id, _| ok(state, id)),
    ("consistency", consistency::consistency),
    ("getname", get_name),
    ("getredir", tracking::get_redirect),
    ("id", client_id),
    ("import-source", super::replica::import_source),
    ("info", info),
    ("kill", kill),
    ("list", list),
    ("no-evict", no_evict),
    ("no-touch", no_touch),
    ("pause", pause),
    ("reads", reads::reads),
    ("reply", reply_mode),
    ("setinfo", set_info),
    ("setname", set_name),
    ("unblock", unblock),
    ("token", reads::token),
    ("tracking", tracking::tracking),
    ("trackinginfo", tracking::info),
    ("unpause", |state, _, _| {
        state.shared.pause.lift();
        Ok(Step::Ask(Question::Later(Box::new(Question::Pause(None))), finish_ok))
    }),
];

/// The longest name of a client, name of a library, or version of one: every connection keeps all
/// three.
const NAME_BYTES_MAX: usize = 1024;
/// Connections that a slice looks at before other requests have their turn: some 0.1 ms.
pub const CONNECTIONS_PER_SLICE: usize = 256;
/// The longest time for which CLIENT PAUSE and CLIENT KILL wait for earlier commands. Redis answers BUSY after as long.
pub const SETTLING_MS_MAX: u64 = 5000;
const PAUSED_BUT_BUSY: CommandError = CommandError::Fixed(
    "BUSY Clients are paused, but a command that began earlier is still running and may write.",
);
const KILLED_BUT_BUSY: CommandError = CommandError::Fixed(
    "BUSY The clients are disconnected, but one of their commands is still running and may write.",
);
pub const NAME_REFUSED: &str =
    "ERR Client names cannot contain spaces, newlines or special characters.";

/// Whether a text may stand as a value in a line of `CLIENT LIST`.
pub fn is_printable_name(name: &[u8]) -> bool {
    name.len() <= NAME_BYTES_MAX && name.iter().all(|byte| (b'!'..=b'~').contains(byte))
}

/// The lines of `CLIENT LIST` for a slice of this lane's connections, from place `from` on.
pub fn lines(state: &LaneState, filter: &Filter, from: usize) -> Answer {
    let (now, places) = (state.store.now().steady, state.clients.connections.places());
    let until = places.min(from + CONNECTIONS_PER_SLICE);
    let mut lines = String::new();
    for index in from..until {
        if let Some(connection) = meant(state, filter, index, now) {
            write_line(&mut lines, connection, state.lane, now);
        }
    }
    let rest = || Box::new(Question::Clients(filter.clone(), until));
    Answer::Lines { lines: Bytes::from(lines), rest: (until < places).then(rest) }
}

/// Closes the matching ones among a slice of this lane's connections, from place `from` on. The
/// connection that asks is counted; it closes after its reply.
pub fn kill_matching(state: &mut LaneState, filter: &Filter, from: usize) -> Answer {
    let (now, places) = (state.store.now().steady, state.clients.connections.places());
    let until = places.min(from + CONNECTIONS_PER_SLICE);
    let (mut count, mut has_busy) = (0, false);
    for index in from..until {
        let Some(connection) = meant(state, filter, index, now) else { continue };
        count += 1;
        let id = connection.id;
        if connection.session.id == filter.asking {
            continue;
        }
        if may_be_writing(connection, Purpose::Kill) {
            let connection = state.clients.connections.running(id);
            (connection.is_killed, connection.session.active_ms) = (true, now.0);
            state.drain(id);
            has_busy = true;
        } else {
            state.close(id);
        }
    }
    let rest = if until < places {
        Some(Question::KillClients(filter.clone(), until))
    } else {
        // An earlier slice may have left a connection too.
        (has_busy || from > 0)
            .then(|| Question::CloseKilled(Settling::until(now.plus(SETTLING_MS_MAX))))
    };
    Answer::Killed { count, rest: rest.map(Box::new) }
}

pub fn close_killed(state: &mut LaneState, settling: Settling) -> Answer {
    settle(state, settling, Purpose::Kill, Question::CloseKilled)
}

pub fn apply_pause(state: &mut LaneState, settling: Option<Settling>) -> Answer {
    crate::execute::pause::refresh(state);
    settling.map_or(Answer::Done, |it| {
        settle(state, it, Purpose::Pause, |it| Question::Pause(Some(it)))
    })
}

fn settle(
    state: &mut LaneState,
    mut settling: Settling,
    purpose: Purpose,
    again: fn(Settling) -> Question,
) -> Answer {
    match settling::advance(state, &mut settling, purpose) {
        Progress::More | Progress::Waits => Answer::AskAgain(Box::new(again(settling))),
        Progress::Done if settling.has_timed_out => Answer::Busy,
        Progress::Done => Answer::Count(0),
    }
}

fn is_busy(answers: &Answers<'_>) -> bool {
    answers.by_lane.iter().any(|it| matches!(it, Answer::Busy))
}

/// The connection at a place of this lane's table, if it matches.
fn meant<'a>(
    state: &'a LaneState,
    filter: &Filter,
    index: usize,
    now: Millis,
) -> Option<&'a Connection> {
    state
        .clients
        .connections
        .at(index)
        .filter(|it| it.phase != Phase::Closing && is_meant(filter, it, now))
}

fn is_meant(filter: &Filter, connection: &Connection, now: Millis) -> bool {
    let kind = if connection.is_subscribed() { Kind::Pubsub } else { Kind::Normal };
    filter.matches(&connection.session, kind, || flags(connection), now)
}

/// `CLIENT UNBLOCK id [TIMEOUT | ERROR]`
fn unblock(_: &mut LaneState, _: ConnectionId, args: Args<'_>) -> Served {
    let how = match args.from(3) {
        [] => Unblock::Timeout,
        [how] if parse::is(how, "timeout") => Unblock::Timeout,
        [how] if parse::is(how, "error") => Unblock::Error,
        _ => {
            let text = "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR";
            return Err(CommandError::Fixed(text));
        }
    };
    // A number that no client can have matches none.
    let client = u64::try_from(parse::integer(&args[2])?).unwrap_or(0);
    Ok(Step::Ask(Question::Unblock(client, how), |_, answers, reply| {
        reply.integer(sum(answers.by_lane) as i64);
    }))
}

/// `CLIENT ID`.
fn client_id(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let client = session(state, id).id;
    done(state, id, |reply| reply.integer(client as i64))
}

/// `CLIENT GETNAME`.
fn get_name(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let name = session(state, id).name.clone();
    done(state, id, |reply| if name.is_empty() { reply.null() } else { reply.bulk(&name) })
}

/// `CLIENT SETNAME connection-name`; an empty one removes it.
fn set_name(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    if !is_printable_name(&args[2]) {
        return Err(CommandError::Fixed(NAME_REFUSED));
    }
    session(state, id).name = args[2].to_vec();
    ok(state, id)
}

/// `CLIENT SETINFO LIB-NAME name` or `LIB-VER version`.
fn set_info(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let (option, value) = (&args[2], &args[3]);
    let session = session(state, id);
    let place = if parse::is(option, "lib-name") {
        &mut session.library_name
    } else if parse::is(option, "lib-ver") {
        &mut session.library_version
    } else {
        let option = quoted(option);
        return Err(CommandError::Text(format!("ERR Unrecognized option '{option}'")));
    };
    if !is_printable_name(value) {
        let option = quoted(option);
        return Err(CommandError::Text(format!(
            "ERR {option} cannot contain spaces, newlines or special characters."
        )));
    }
    *place = value.to_vec();
    ok(state, id)
}

/// `CLIENT INFO`.
fn info(state: &mut LaneState, id: ConnectionId, _: Args<'_>) -> Served {
    let (lane, now) = (state.lane, state.store.now().steady);
    let connection = state.clients.connections.get(id).expect("its command is running");
    let text = line(connection, lane, now);
    done(state, id, |reply| reply.verbatim(&text))
}

fn asking(live: &LiveSettings, client: u64) -> Asking {
    Asking { client, databases: live.databases }
}

/// `CLIENT LIST [condition …]`, as `client_filter` reads them.
fn list(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let client = session(state, id).id;
    let asking = asking(&state.config.live, client);
    let filter = Filter::of_list(args, asking)?.check_users(&state.config.live.users)?;
    Ok(Step::Ask(Question::Clients(filter, 0), finish_list))
}

/// Lists the clients lane by lane; within a lane in the order of its table.
fn finish_list(_: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let lines: Vec<Bytes> = answers.by_lane.into_iter().map(Answer::lines).collect();
    reply.verbatim_pieces(&lines);
}

/// `CLIENT KILL ip:port`, or `CLIENT KILL condition value …`.
fn kill(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let client = session(state, id).id;
    let filter = Filter::of_kill(args, asking(&state.config.live, client))?
        .check_users(&state.config.live.users)?;
    let finish = if args.len() == 3 { finish_kill_one } else { finish_kill };
    Ok(Step::Ask(Question::KillClients(filter, 0), finish))
}

fn finish_kill_one(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    end_myself_if_meant(state, &answers);
    if is_busy(&answers) {
        reply.error(&KILLED_BUT_BUSY);
    } else if sum(answers.by_lane) == 0 {
        reply.error(&CommandError::Fixed("ERR No such client"));
    } else {
        reply.simple("OK");
    }
}

fn finish_kill(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    end_myself_if_meant(state, &answers);
    if is_busy(&answers) {
        reply.error(&KILLED_BUT_BUSY);
    } else {
        reply.integer(sum(answers.by_lane) as i64);
    }
}

/// Closes the client that has killed itself, after its reply.
fn end_myself_if_meant(state: &mut LaneState, answers: &Answers<'_>) {
    let now = state.store.now().steady;
    let databases = state.config.live.databases;
    let Some(connection) = state.clients.connections.get(answers.connection) else { return };
    let slices: Vec<&[u8]> = answers.args.iter().map(Vec::as_slice).collect();
    let asking = Asking { client: connection.session.id, databases };
    let filter = Filter::of_kill(Args::new(&slices, &[]), asking);
    if is_meant(&filter.expect("read before"), connection, now) {
        state.drain(answers.connection);
    }
}

/// `CLIENT PAUSE timeout [WRITE|ALL]`. It is answered, and its timeout begins, once every lane holds its clients back
/// and their earlier writes are finished.
fn pause(state: &mut LaneState, _: ConnectionId, args: Args<'_>) -> Served {
    pause_timeout_ms(&args[2])?;
    let mode = match args.from(3) {
        [] => PauseMode::All,
        [mode] if parse::is(mode, "all") => PauseMode::All,
        [mode] if parse::is(mode, "write") => PauseMode::Writes,
        [_] => {
            return Err(CommandError::Fixed("ERR CLIENT PAUSE mode must be WRITE or ALL"));
        }
        _ => return Err(CommandError::Syntax),
    };
    let now = state.store.now().steady;
    state.shared.pause.begin(mode, now);
    let question = Question::Pause(Some(Settling::until(now.plus(SETTLING_MS_MAX))));
    Ok(Step::Ask(Question::Later(Box::new(question)), |state, answers, reply| {
        let timeout_ms = pause_timeout_ms(&answers.args[2]).expect("it was read before");
        state.shared.pause.set_end(state.store.now().steady.plus(timeout_ms));
        if is_busy(&answers) { reply.error(&PAUSED_BUT_BUSY) } else { reply.simple("OK") }
    }))
}

fn pause_timeout_ms(word: &[u8]) -> Result<u64, CommandError> {
    match number::parse_integer(word) {
        Some(milliseconds @ 0..) => Ok(milliseconds as u64),
        Some(_) => Err(CommandError::Fixed("ERR timeout is negative")),
        None => Err(CommandError::Fixed("ERR timeout is not an integer or out of range")),
    }
}

/// `CLIENT REPLY ON|OFF|SKIP`.
fn reply_mode(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let connection = state.clients.connections.get(id).expect("its command is running");
    let mode = &mut connection.session.reply_mode;
    if parse::is(&args[2], "on") {
        *mode = ReplyMode::On;
        connection.replies.muted = false;
        return ok(state, id);
    }
    if parse::is(&args[2], "off") {
        *mode = ReplyMode::Off;
    } else if !parse::is(&args[2], "skip") {
        return Err(CommandError::Syntax);
    } else if *mode == ReplyMode::On {
        *mode = ReplyMode::Skip;
    }
    // OFF and SKIP have no answer, but the array of EXEC must have its element all the same.
    if connection.replies.is_in_group() { ok(state, id) } else { Ok(Step::Done) }
}

/// `CLIENT NO-EVICT ON|OFF`.
fn no_evict(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    session(state, id).no_evict = on_or_off(&args[2])?;
    ok(state, id)
}

/// `CLIENT NO-TOUCH ON|OFF`.
fn no_touch(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    session(state, id).access_options.marks_used = !on_or_off(&args[2])?;
    ok(state, id)
}

fn on_or_off(word: &[u8]) -> Result<bool, CommandError> {
    if parse::is(word, "on") {
        Ok(true)
    } else if parse::is(word, "off") {
        Ok(false)
    } else {
        Err(CommandError::Syntax)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_would_break_a_line_are_refused() {
        let long = [b'x'; NAME_BYTES_MAX + 1];
        for (name, fine) in [
            (&b""[..], true),
            (b"a-b:c", true),
            (b"a b", false),
            (b"a\n", false),
            ("ü".as_bytes(), false),
            (&long[1..], true),
            (&long[..], false),
        ] {
            assert_eq!(is_printable_name(name), fine, "{}", String::from_utf8_lossy(name));
        }
    }
}
