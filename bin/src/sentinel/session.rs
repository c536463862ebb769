//! Answers the commands of one connection to the Sentinel port. It has no socket or clock.

use std::collections::BTreeSet;
use std::fmt::Write;

use ringlane_base::glob;
use ringlane_cluster_control::{Endpoint, Referral};
use ringlane_resp::{Limits, Parser, Step, Version, Writer};
use ringlane_serve::REDIS_VERSION;

const COMMAND_BYTES_MAX: usize = 4096;

/// The channels and patterns of one connection, and the length of each.
const SUBSCRIPTIONS_MAX: usize = 64;
const CHANNEL_BYTES_MAX: usize = 128;

const LIMITS: Limits = Limits {
    args_max: SUBSCRIPTIONS_MAX + 1,
    bulk_bytes_max: COMMAND_BYTES_MAX,
    inline_bytes_max: COMMAND_BYTES_MAX,
    command_bytes_max: COMMAND_BYTES_MAX,
    authenticated: true,
    ..Limits::unauthenticated()
};

const SWITCH_CHANNEL: &[u8] = b"+switch-master";

/// Some clients compare this text.
const NO_SUCH_NAME: &[u8] = b"ERR No such master with that name";
const UNKNOWN_SUBCOMMAND: &[u8] = b"ERR unknown subcommand or wrong number of arguments: SENTINEL supports \
    GET-MASTER-ADDR-BY-NAME, MASTER, MASTERS, REPLICAS, SLAVES and SENTINELS. Use `ringlane cluster` to manage the \
    cluster";

/// What the node knows at the moment.
pub struct View<'a> {
    pub names: &'a [String],
    pub referral: Referral,
    /// The distance from a node's main port to its Sentinel port, modulo 65536.
    pub port_offset: u16,
}

/// A change of the primary.
pub struct Switch {
    pub from: Endpoint,
    pub to: Endpoint,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Channel,
    Pattern,
}

#[derive(Default)]
pub struct Session {
    id: i64,
    parser: Parser,
    input: Vec<u8>,
    version: Version,
    subscriptions: BTreeSet<(Kind, Vec<u8>)>,
    has_ended: bool,
}

impl Session {
    pub fn new(id: i64) -> Self {
        Self { id, ..Self::default() }
    }

    /// Whether the connection is to be closed after its last reply.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    pub fn receive(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    /// Answers one command. Returns false if more input is needed.
    pub fn answer_next(&mut self, view: &View<'_>, output: &mut Vec<u8>) -> bool {
        if self.input.is_empty() {
            return false;
        }
        let (mut input, mut args, mut blobs) =
            (std::mem::take(&mut self.input), Vec::new(), Vec::new());
        let out = &mut Writer::new(output, self.version);
        let (consumed, is_complete) =
            match self.parser.parse(&input, &LIMITS, &mut args, &mut blobs) {
                Ok(Step::Command { consumed }) => {
                    let words: Vec<&[u8]> =
                        args.iter().map(|arg| arg.resolve(&input, &blobs)).collect();
                    self.run(&words[0].to_ascii_lowercase(), &words[1..], view, out);
                    (consumed, true)
                }
                Ok(Step::Empty { consumed }) => (consumed, true),
                Ok(Step::Incomplete { consumed }) => (consumed, false),
                Err(error) => {
                    out.error(format!("ERR Protocol error: {error}").as_bytes());
                    self.has_ended = true;
                    return true;
                }
            };
        input.drain(..consumed);
        self.input = input;
        is_complete
    }

    /// Writes `+switch-master` for each name and each matching subscription.
    pub fn announce(&self, Switch { from, to }: &Switch, names: &[String], output: &mut Vec<u8>) {
        let out = &mut Writer::new(output, self.version);
        for name in names {
            let text = format!("{name} {} {} {} {}", from.host, from.port, to.host, to.port);
            for (kind, topic) in &self.subscriptions {
                match kind {
                    Kind::Channel if topic == SWITCH_CHANNEL => {
                        push(&[b"message", topic, text.as_bytes()], out);
                    }
                    Kind::Pattern if glob::matches(topic, SWITCH_CHANNEL) => {
                        push(&[b"pmessage", topic, SWITCH_CHANNEL, text.as_bytes()], out);
                    }
                    Kind::Channel | Kind::Pattern => {}
                }
            }
        }
    }

    fn run(&mut self, command: &[u8], args: &[&[u8]], view: &View<'_>, out: &mut Writer<'_>) {
        let is_subscriber = self.version == Version::Resp2 && !self.subscriptions.is_empty();
        match (command, args) {
            (b"sentinel", [subcommand, args @ ..]) => view.answer(&subcommand.to_ascii_lowercase(), args, out),
            (b"subscribe", [_, ..]) => self.subscribe(Kind::Channel, command, args, out),
            (b"psubscribe", [_, ..]) => self.subscribe(Kind::Pattern, command, args, out),
            (b"unsubscribe", _) => self.unsubscribe(Kind::Channel, command, args, out),
            (b"punsubscribe", _) => self.unsubscribe(Kind::Pattern, command, args, out),
            (b"ping", [] | [_]) if is_subscriber => push(&[b"pong", args.first().copied().unwrap_or_default()], out),
            (b"ping", []) => out.simple("PONG"),
            (b"ping", [text]) => out.bulk(text),
            (b"hello", _) => self.hello(args.first().copied(), out),
            // The port has no password, but many clients are configured to send one.
            (b"auth", [_] | [_, _]) => out.simple("OK"),
            (b"client", [subcommand, args @ ..]) => match (&subcommand.to_ascii_lowercase()[..], args) {
                (b"setname", [_]) | (b"setinfo", [_, _]) => out.simple("OK"),
                (b"id", []) => out.integer(self.id),
                _ => out.error(b"ERR unknown subcommand: the Sentinel port supports CLIENT ID, SETINFO and SETNAME"),
            },
            (b"info", _) => out.verbatim(&view.info()),
            (b"role", []) => {
                out.array(2);
                out.bulk(b"sentinel");
                out.array(view.names.len());
                view.names.iter().for_each(|name| out.bulk(name.as_bytes()));
            }
            (b"quit", _) => {
                out.simple("OK");
                self.has_ended = true;
            }
            _ => {
                let error = format!(
                    "ERR unknown command '{}' or wrong number of arguments: the Sentinel port only tells where the \
                     primary is",
                    String::from_utf8_lossy(command)
                );
                out.error(error.as_bytes());
            }
        }
    }

    fn hello(&mut self, version: Option<&[u8]>, out: &mut Writer<'_>) {
        self.version = match version {
            None => self.version,
            Some(b"2") => Version::Resp2,
            Some(b"3") => Version::Resp3,
            Some(_) => return out.error(b"NOPROTO unsupported protocol version"),
        };
        out.version = self.version;
        out.map(6);
        for word in ["server", "redis", "version", REDIS_VERSION, "proto"] {
            out.bulk(word.as_bytes());
        }
        out.integer(if self.version == Version::Resp3 { 3 } else { 2 });
        out.bulk(b"id");
        out.integer(self.id);
        for word in ["mode", "sentinel", "modules"] {
            out.bulk(word.as_bytes());
        }
        out.array(0);
    }

    fn subscribe(&mut self, kind: Kind, command: &[u8], topics: &[&[u8]], out: &mut Writer<'_>) {
        let new =
            topics.iter().filter(|it| !self.subscriptions.contains(&(kind, it.to_vec()))).count();
        if self.subscriptions.len() + new > SUBSCRIPTIONS_MAX
            || topics.iter().any(|it| it.len() > CHANNEL_BYTES_MAX)
        {
            let error = format!(
                "ERR the Sentinel port allows {SUBSCRIPTIONS_MAX} subscriptions of up to {CHANNEL_BYTES_MAX} bytes"
            );
            return out.error(error.as_bytes());
        }
        for topic in topics {
            self.subscriptions.insert((kind, topic.to_vec()));
            self.confirm(command, Some(topic), out);
        }
    }

    fn unsubscribe(&mut self, kind: Kind, command: &[u8], topics: &[&[u8]], out: &mut Writer<'_>) {
        let ending: Vec<_> = if topics.is_empty() {
            self.subscriptions.iter().filter(|it| it.0 == kind).cloned().collect()
        } else {
            topics.iter().map(|topic| (kind, topic.to_vec())).collect()
        };
        if ending.is_empty() {
            self.confirm(command, None, out);
        }
        for subscription in ending {
            self.subscriptions.remove(&subscription);
            self.confirm(command, Some(&subscription.1), out);
        }
    }

    fn confirm(&self, command: &[u8], topic: Option<&[u8]>, out: &mut Writer<'_>) {
        out.push(3);
        out.bulk(command);
        match topic {
            Some(topic) => out.bulk(topic),
            None => out.null(),
        }
        out.integer(self.subscriptions.len() as i64);
    }
}

impl View<'_> {
    /// Answers a subcommand of SENTINEL.
    fn answer(&self, subcommand: &[u8], args: &[&[u8]], out: &mut Writer<'_>) {
        let name = self.names.iter().find(|name| args.first() == Some(&name.as_bytes()));
        match (subcommand, args.len(), name, &self.referral.primary) {
            (b"get-master-addr-by-name", 1, Some(_), Some(primary)) => {
                out.array(2);
                out.bulk(primary.host.as_bytes());
                out.bulk(primary.port.to_string().as_bytes());
            }
            (b"get-master-addr-by-name", 1, ..) => out.null_array(),
            (b"masters", 0, _, Some(primary)) => {
                out.array(self.names.len());
                self.names.iter().for_each(|name| self.describe_primary(name, primary, out));
            }
            (b"master", 1, Some(name), Some(primary)) => self.describe_primary(name, primary, out),
            (b"masters", 0, ..) | (b"replicas" | b"slaves", 1, Some(_), _) => out.array(0),
            (b"sentinels", 1, Some(_), _) => {
                out.array(self.referral.others.len());
                for Endpoint { id, host, port, .. } in &self.referral.others {
                    let port = port.wrapping_add(self.port_offset).to_string();
                    map(
                        &[
                            ("name", id),
                            ("ip", host),
                            ("port", &port),
                            ("runid", id),
                            ("flags", "sentinel"),
                        ],
                        out,
                    );
                }
            }
            (b"master" | b"replicas" | b"slaves" | b"sentinels", 1, ..) => out.error(NO_SUCH_NAME),
            _ => out.error(UNKNOWN_SUBCOMMAND),
        }
    }

    fn describe_primary(&self, name: &str, primary: &Endpoint, out: &mut Writer<'_>) {
        let others = self.referral.others.len();
        map(
            &[
                ("name", name),
                ("ip", &primary.host),
                ("port", &primary.port.to_string()),
                ("runid", &primary.id),
                ("flags", "master"),
                ("role-reported", "master"),
                ("config-epoch", &self.referral.epoch.to_string()),
                ("num-slaves", "0"),
                ("num-other-sentinels", &others.to_string()),
                ("quorum", &(others.div_ceil(2) + 1).to_string()),
            ],
            out,
        );
    }

    fn info(&self) -> String {
        let (names, nodes) = (self.names.len(), self.referral.others.len() + 1);
        let mut text = format!(
            "# Server\r\nredis_version:{REDIS_VERSION}\r\nredis_mode:sentinel\r\n\r\n\
             # Sentinel\r\nsentinel_masters:{names}\r\n"
        );
        let state = match &self.referral.primary {
            Some(Endpoint { host, port, .. }) => format!("ok,address={host}:{port}"),
            None => "odown".to_owned(),
        };
        for (number, name) in self.names.iter().enumerate() {
            write!(
                text,
                "master{number}:name={name},status={state},slaves=0,sentinels={nodes}\r\n"
            )
            .expect("writing to a String cannot fail");
        }
        text
    }
}

fn push(words: &[&[u8]], out: &mut Writer<'_>) {
    out.push(words.len());
    for word in words {
        out.bulk(word);
    }
}

fn map(fields: &[(&str, &str)], out: &mut Writer<'_>) {
    out.map(fields.len());
    for (name, value) in fields {
        out.bulk(name.as_bytes());
        out.bulk(value.as_bytes());
    }
}
