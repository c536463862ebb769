//! This module implements CLIENT, which configures, lists, kills and pauses connections.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use ringlane_base::{LaneId, Millis, number};
use ringlane_command::{Args, CommandError, Reply, parse};
use ringlane_resp::Version;

use crate::admin::{consistency, reads};
use crate::clients::connection::{Connection, Phase};
use crate::clients::waits::WaitsFor;
use crate::execute::served::{Served, Step, Subcommand, done, finish_ok, ok, session, sum};
use crate::io::address::Address;
use crate::io::reply::{RespReply, quoted};
use crate::io::ring::ConnectionId;
use crate::io::session::ReplyMode;
use crate::lane::state::LaneState;
use crate::message::ask::{Answer, Answers, Question};
use crate::message::client_filter::{Asking, Filter, Kind};
use crate::message::notes::Kind as Space;
use crate::message::waits::Unblock;
use crate::metrics::names::command_name;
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
        state.shared.pause_until_ms.store(0, Ordering::Release);
        Ok(Step::Ask(Question::Refresh, finish_ok))
    }),
];

/// The longest name of a client, name of a library, or version of one: every connection keeps all
/// three.
const NAME_BYTES_MAX: usize = 1024;
/// Connections that a slice looks at before other requests have their turn: some 0.1 ms.
pub const CONNECTIONS_A_SLICE: usize = 256;
pub const NAME_REFUSED: &str =
    "ERR Client names cannot contain spaces, newlines or special characters.";

/// Whether a text may stand as a value in a line of `CLIENT LIST`.
pub fn is_printable_name(name: &[u8]) -> bool {
    name.len() <= NAME_BYTES_MAX && name.iter().all(|byte| (b'!'..=b'~').contains(byte))
}

/// The lines of `CLIENT LIST` for a slice of this lane's connections, from place `from` on. A
/// connection that moves to another lane meanwhile may be listed twice or not at all.
pub fn lines(state: &LaneState, filter: &Filter, from: usize) -> Answer {
    let (now, places) = (state.store.now().steady, state.connections.places());
    let until = places.min(from + CONNECTIONS_A_SLICE);
    let mut fields = Fields(String::new());
    for index in from..until {
        if let Some(connection) = meant(state, filter, index, now) {
            write_line(&mut fields, connection, state.lane, now);
        }
    }
    let rest = || Box::new(Question::Clients(filter.clone(), until));
    Answer::Lines { lines: Bytes::from(fields.0), rest: (until < places).then(rest) }
}

/// Closes the matching ones among a slice of this lane's connections, from place `from` on. The
/// connection that asks is counted; it closes after its reply.
pub fn kill_matching(state: &mut LaneState, filter: &Filter, from: usize) -> Answer {
    let (now, places) = (state.store.now().steady, state.connections.places());
    let until = places.min(from + CONNECTIONS_A_SLICE);
    let mut count = 0;
    for index in from..until {
        let Some(connection) = meant(state, filter, index, now) else { continue };
        count += 1;
        if connection.session.id != filter.asking {
            state.close(connection.id);
        }
    }
    let rest = || Box::new(Question::KillClients(filter.clone(), until));
    Answer::Killed { count, rest: (until < places).then(rest) }
}

/// The connection at a place of this lane's table, if it matches.
fn meant<'a>(
    state: &'a LaneState,
    filter: &Filter,
    index: usize,
    now: Millis,
) -> Option<&'a Connection> {
    state.connections.at(index).filter(|it| it.phase != Phase::Closing && is_meant(filter, it, now))
}

fn is_meant(filter: &Filter, connection: &Connection, now: Millis) -> bool {
    let kind = if connection.listening.is_some() { Kind::Pubsub } else { Kind::Normal };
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

/// Writes `name=value` pairs, separated by spaces.
struct Fields(String);

impl Fields {
    fn text(&mut self, name: &str, value: &str) {
        self.name(name);
        self.0.push_str(value);
    }

    /// Writes the name of a field, and the sign before its value.
    fn name(&mut self, name: &str) {
        if !self.0.is_empty() && !self.0.ends_with('\n') {
            self.0.push(' ');
        }
        self.0.push_str(name);
        self.0.push('=');
    }

    /// Writes an address like its `Display`, but faster for IPv4.
    fn address(&mut self, name: &str, address: Address) {
        self.name(name);
        match address {
            Address::Ip(SocketAddr::V4(address)) => {
                let ip = address.ip();
                for (index, octet) in ip.octets().iter().enumerate() {
                    self.0.push_str(if index > 0 { "." } else { "" });
                    self.0.push_str(itoa::Buffer::new().format(*octet));
                }
                self.0.push(':');
                self.0.push_str(itoa::Buffer::new().format(address.port()));
            }
            Address::Ip(SocketAddr::V6(_)) | Address::Unix(_) => {
                self.0.push_str(&address.to_string());
            }
        }
    }

    fn number(&mut self, name: &str, value: u64) {
        self.text(name, itoa::Buffer::new().format(value));
    }

    fn bytes(&mut self, name: &str, value: &[u8]) {
        self.text(name, &String::from_utf8_lossy(value));
    }
}

/// Writes everything about one connection in a line, with the fields of Redis and, last, the lane
/// that holds it. Some 0.3 µs.
fn write_line(fields: &mut Fields, connection: &Connection, lane: LaneId, now: Millis) {
    let session = &connection.session;
    let input = connection.input.len();
    let output = connection.output_len();
    fields.number("id", session.id);
    fields.address("addr", session.client());
    fields.address("laddr", session.local);
    fields.number("fd", u64::try_from(connection.socket()).unwrap_or_default());
    fields.bytes("name", &session.name);
    fields.number("age", now.since(Millis(session.connected_ms)) / 1000);
    fields.number("idle", now.since(Millis(session.active_ms)) / 1000);
    fields.text("flags", &flags(connection));
    fields.number("db", u64::from(session.database.0));
    for (name, kind) in [("sub", Space::Channel), ("psub", Space::Pattern), ("ssub", Space::Shard)]
    {
        let count = connection.listening.as_ref().map_or(0, |it| it.of(kind).len());
        fields.number(name, count as u64);
    }
    match &connection.transaction {
        Some(transaction) => fields.number("multi", transaction.len() as u64),
        None => fields.text("multi", "-1"),
    }
    fields.number("watch", session.watched.len() as u64);
    fields.number("qbuf", input as u64);
    fields.number("qbuf-free", (connection.input.capacity() - input) as u64);
    fields.number("argv-mem", connection.input.parser.pending_bytes() as u64);
    let queued = connection.transaction.as_ref().map_or(0, |transaction| transaction.bytes());
    fields.number("multi-mem", queued as u64);
    fields.number("tot-net-in", session.bytes_in);
    fields.number("tot-net-out", session.bytes_out);
    fields.number("rbs", connection.replies.output.bytes.capacity() as u64);
    fields.number("rbp", connection.pending_send.buffer.bytes.capacity() as u64);
    fields.number("obl", connection.replies.output.len() as u64);
    fields.number("oll", connection.replies.places_waiting() as u64);
    fields.number("omem", output as u64);
    fields.number("tot-mem", connection.memory() as u64);
    fields.text("events", if output > 0 { "rw" } else { "r" });
    fields.text("cmd", session.last_command.map_or("NULL", command_name));
    fields.text("user", "default");
    let redirect = tracking::redirect_id(connection.tracking.as_deref());
    fields.text("redir", itoa::Buffer::new().format(redirect));
    fields.text(
        "resp",
        match session.version {
            Version::Resp2 => "2",
            Version::Resp3 => "3",
        },
    );
    fields.bytes("lib-name", &session.library_name);
    fields.bytes("lib-ver", &session.library_version);
    fields.number("tot-cmds", session.commands);
    fields.number("lane", u64::from(lane.0));
    fields.0.push('\n');
}

fn line(connection: &Connection, lane: LaneId, now: Millis) -> String {
    let mut fields = Fields(String::new());
    write_line(&mut fields, connection, lane, now);
    fields.0
}

/// The letters of Redis that apply; N if none does.
fn flags(connection: &Connection) -> String {
    let session = &connection.session;
    let letters: String = [
        (connection.monitor, 'O'),
        (connection.listening.is_some(), 'P'),
        (connection.transaction.is_some(), 'x'),
        (connection.blocked.is_some() || connection.waits_for.contains(WaitsFor::PAUSE), 'b'),
        (session.watch_touched, 'd'),
        (connection.tracking.is_some(), 't'),
        (connection.tracking.as_ref().is_some_and(|it| it.is_redirect_broken()), 'R'),
        (connection.tracking.as_ref().is_some_and(|it| it.is_broadcast()), 'B'),
        (session.peer.is_unix(), 'U'),
        (session.read_only, 'r'),
        (connection.phase == Phase::Draining, 'c'),
        (session.no_evict, 'e'),
        (!session.traces.used, 'T'),
    ]
    .iter()
    .filter_map(|(holds, letter)| holds.then_some(*letter))
    .collect();
    if letters.is_empty() { "N".to_owned() } else { letters }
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
    let connection = state.connections.get(id).expect("its command is running");
    let text = line(connection, lane, now);
    done(state, id, |reply| reply.verbatim(&text))
}

fn asking(state: &LaneState, client: u64) -> Asking {
    Asking { client, databases: state.live.databases }
}

/// `CLIENT LIST [condition …]`, as `client_filter` reads them.
fn list(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let client = session(state, id).id;
    let asking = asking(state, client);
    Ok(Step::Ask(Question::Clients(Filter::of_list(args, asking)?, 0), finish_list))
}

/// Lists the clients lane by lane; within a lane in the order of its table.
fn finish_list(_: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    let lines: Vec<Bytes> = answers.by_lane.into_iter().map(Answer::lines).collect();
    reply.verbatim_pieces(&lines);
}

/// `CLIENT KILL ip:port`, or `CLIENT KILL condition value …`.
fn kill(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let client = session(state, id).id;
    let filter = Filter::of_kill(args, asking(state, client))?;
    let finish = if args.len() == 3 { finish_kill_one } else { finish_kill };
    Ok(Step::Ask(Question::KillClients(filter, 0), finish))
}

fn finish_kill_one(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    end_myself_if_meant(state, &answers);
    if sum(answers.by_lane) == 0 {
        reply.error(&CommandError::Fixed("ERR No such client"));
    } else {
        reply.simple("OK");
    }
}

fn finish_kill(state: &mut LaneState, answers: Answers<'_>, reply: &mut RespReply<'_>) {
    end_myself_if_meant(state, &answers);
    reply.integer(sum(answers.by_lane) as i64);
}

/// Closes the client that has killed itself, after its reply.
fn end_myself_if_meant(state: &mut LaneState, answers: &Answers<'_>) {
    let now = state.store.now().steady;
    let databases = state.live.databases;
    let Some(connection) = state.connections.get(answers.connection) else { return };
    let slices: Vec<&[u8]> = answers.args.iter().map(Vec::as_slice).collect();
    let asking = Asking { client: connection.session.id, databases };
    let filter = Filter::of_kill(Args::new(&slices, &[]), asking);
    if is_meant(&filter.expect("read before"), connection, now) {
        state.drain(answers.connection);
    }
}

/// `CLIENT PAUSE timeout [WRITE|ALL]`. While another pause lasts the longer time and the wider
/// kind win. Answered once every lane holds its clients back.
fn pause(state: &mut LaneState, _: ConnectionId, args: Args<'_>) -> Served {
    let milliseconds = match number::parse_integer(&args[2]) {
        Some(milliseconds @ 0..) => milliseconds as u64,
        Some(_) => return Err(CommandError::Fixed("ERR timeout is negative")),
        None => {
            return Err(CommandError::Fixed("ERR timeout is not an integer or out of range"));
        }
    };
    let writes_only = match args.from(3) {
        [] => false,
        [mode] if parse::is(mode, "all") => false,
        [mode] if parse::is(mode, "write") => true,
        [_] => {
            return Err(CommandError::Fixed("ERR CLIENT PAUSE mode must be WRITE or ALL"));
        }
        _ => return Err(CommandError::Syntax),
    };
    let now = state.store.now().steady;
    let shared = &state.shared;
    let until = shared.pause_until_ms.load(Ordering::Acquire);
    let lasts = until > now.0;
    let narrower = !lasts || shared.pause_writes_only.load(Ordering::Acquire);
    shared.pause_writes_only.store(writes_only && narrower, Ordering::Release);
    let wanted = now.plus(milliseconds).0;
    shared.pause_until_ms.store(if lasts { until.max(wanted) } else { wanted }, Ordering::Release);
    Ok(Step::Ask(Question::Refresh, finish_ok))
}

/// `CLIENT REPLY ON|OFF|SKIP`.
fn reply_mode(state: &mut LaneState, id: ConnectionId, args: Args<'_>) -> Served {
    let connection = state.connections.get(id).expect("its command is running");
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
    session(state, id).traces.used = !on_or_off(&args[2])?;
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
    use std::os::fd::OwnedFd;

    use ringlane_command::table;

    use super::*;
    use crate::clients::connection::Connections;
    use crate::io::session::{PortKind, Session};

    fn a_session(id: u64, peer: &str, connected_ms: u64) -> Session {
        let local = "127.0.0.1:6379".parse().expect("an address");
        Session::new(id, PortKind::Main, peer.parse().expect("an address"), local, connected_ms)
    }

    #[test]
    fn a_line_holds_the_fields_of_redis() {
        let mut connections = Connections::default();
        let (socket, _peer) = std::os::unix::net::UnixStream::pair().expect("two sockets");
        let mut session = a_session(7, "10.0.0.1:99", 1_000);
        session.name = b"worker".to_vec();
        session.traces.used = false;
        session.last_command = table::lookup(b"get").map(|row| row.id);
        let id = connections.insert(OwnedFd::from(socket), session);
        let connection = connections.get(id).expect("just inserted");
        let text = line(connection, LaneId(1), Millis(5_500));
        for field in [
            "id=7 ",
            " addr=10.0.0.1:99 ",
            " laddr=127.0.0.1:6379 ",
            " name=worker ",
            " age=4 idle=4 flags=T db=0 ",
            " multi=-1 ",
            " events=r cmd=get user=default redir=-1 resp=2 lib-name= lib-ver= ",
            " lane=1\n",
        ] {
            assert!(text.contains(field), "{field:?} in {text:?}");
        }
    }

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
