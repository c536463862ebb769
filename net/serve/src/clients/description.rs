//! This module describes a connection in one line, for CLIENT LIST, CLIENT INFO and ACL LOG.

use std::net::SocketAddr;

use ringlane_base::{LaneId, Millis};
use ringlane_io::address::Address;
use ringlane_message::notes::Kind as Space;
use ringlane_metrics::names::command_name;
use ringlane_resp::Version;

use crate::clients::connection::{Connection, Phase};
use crate::clients::parked::Reason;

/// Writes `name=value` pairs, separated by spaces.
struct Fields<'a>(&'a mut String);

impl Fields<'_> {
    fn text(&mut self, name: &str, value: &str) {
        self.name(name);
        self.0.push_str(value);
    }

    /// Writes the name of a field, followed by `=`.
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

/// Writes the CLIENT LIST line of a connection: the fields of Redis, followed by the connection's lane. It takes about
/// 0.3 µs.
pub fn write_line(out: &mut String, connection: &Connection, lane: LaneId, now: Millis) {
    let (mut fields, session) = (Fields(out), &connection.session);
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
    fields.bytes("user", session.user_name());
    let redirect = connection
        .tracking
        .as_ref()
        .map_or(-1, |it| it.redirect().map_or(0, |to| to.client as i64));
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

pub fn line(connection: &Connection, lane: LaneId, now: Millis) -> String {
    let mut text = String::new();
    write_line(&mut text, connection, lane, now);
    text
}

/// Returns the connection's flag letters as in Redis, or `N` if none applies.
pub fn flags(connection: &Connection) -> String {
    let session = &connection.session;
    let letters: String = [
        (connection.monitor, 'O'),
        (connection.is_subscribed(), 'P'),
        (connection.transaction.is_some(), 'x'),
        (connection.blocked.is_some() || connection.parked.has(Reason::Pause), 'b'),
        (session.watch_touched, 'd'),
        (connection.tracking.is_some(), 't'),
        (connection.tracking.as_ref().is_some_and(|it| it.is_redirect_broken()), 'R'),
        (connection.tracking.as_ref().is_some_and(|it| it.is_broadcast()), 'B'),
        (session.peer.is_unix(), 'U'),
        (session.read_only, 'r'),
        (connection.phase == Phase::Draining, 'c'),
        (session.no_evict, 'e'),
        (!session.access_options.marks_used, 'T'),
    ]
    .iter()
    .filter_map(|(holds, letter)| holds.then_some(*letter))
    .collect();
    if letters.is_empty() { "N".to_owned() } else { letters }
}

#[cfg(test)]
mod tests {
    use ringlane_command::table;
    use ringlane_io::listeners::PortKind;
    use ringlane_session::Session;

    use super::*;
    use crate::clients::connection::Connections;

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
        session.access_options.marks_used = false;
        session.last_command = table::lookup(b"get").map(|row| row.id);
        let id = connections.insert(Some(socket.into()), session);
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
}
