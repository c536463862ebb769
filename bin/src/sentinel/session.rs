//! Parses and answers the commands of one connection to the Sentinel port, and writes its events. It has no socket or
//! clock.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringlane_base::glob;
use ringlane_resp::{Limits, Parser, Step, Version, Writer};
use ringlane_serve::REDIS_VERSION;

use super::commands::{self, Row, Topic, Verb};
use super::events::{self, Event};
use super::replies::{self, Query};
use super::view::{Contact, View};

/// A longer command is a protocol error, which closes the connection.
const COMMAND_BYTES_MAX: usize = 4096;

/// The channels and patterns of one connection, and the length of each. Further or longer ones are refused.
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

/// A known command with an allowed number of arguments.
pub struct Command {
    row: &'static Row,
    args: Vec<Vec<u8>>,
}

/// What the input holds next.
pub enum Next {
    Command(Command),
    /// An empty line, or an error whose reply has been written.
    Nothing,
    Incomplete,
}

#[derive(Default)]
pub struct Session<'a> {
    id: i64,
    /// The names of the primary.
    names: &'a [String],
    parser: Parser,
    input: Vec<u8>,
    version: Version,
    client_name: Option<Vec<u8>>,
    subscriptions: BTreeSet<(Topic, Vec<u8>)>,
    /// The view of the client's last events or, before it subscribes, the one from which it has the primary. It thus
    /// misses no change between its question and its subscription.
    told: Option<Arc<View>>,
    has_ended: bool,
}

impl Command {
    pub fn query(&self) -> Option<Query> {
        Query::of(&self.args).filter(|_| self.row.verb == Verb::Sentinel)
    }
}

impl<'a> Session<'a> {
    pub fn new(id: i64, names: &'a [String]) -> Self {
        Self { id, names, ..Self::default() }
    }

    /// Whether the connection is to be closed after its last reply.
    pub fn has_ended(&self) -> bool {
        self.has_ended
    }

    pub fn receive(&mut self, bytes: &[u8]) {
        self.input.extend_from_slice(bytes);
    }

    pub fn parse_next(&mut self, output: &mut Vec<u8>) -> Next {
        if self.input.is_empty() {
            return Next::Incomplete;
        }
        let (mut args, mut blobs) = (Vec::new(), Vec::new());
        let out = &mut Writer::new(output, self.version);
        let (consumed, next) = match self.parser.parse(&self.input, &LIMITS, &mut args, &mut blobs)
        {
            Ok(Step::Command { consumed }) => {
                let words = args.iter().map(|arg| arg.resolve(&self.input, &blobs).to_vec());
                (consumed, look_up(words.collect(), out))
            }
            Ok(Step::Empty { consumed } | Step::Discarded { consumed }) => {
                (consumed, Next::Nothing)
            }
            Ok(Step::Incomplete { consumed }) => (consumed, Next::Incomplete),
            Err(error) => {
                out.error(format!("ERR Protocol error: {error}").as_bytes());
                self.has_ended = true;
                return Next::Nothing;
            }
        };
        self.input.drain(..consumed);
        next
    }

    /// Writes the reply, after the events that have led to this view.
    pub fn answer(&mut self, command: &Command, view: &Arc<View>, output: &mut Vec<u8>) {
        self.follow(view, output);
        self.run(command, view, &mut Writer::new(output, self.version));
        if command.query().is_some_and(Query::names_primary) {
            self.told = Some(Arc::clone(view));
        }
        self.follow(view, output);
    }

    /// Writes the events that have led to this view, for each name and each matching subscription.
    pub fn follow(&mut self, view: &Arc<View>, output: &mut Vec<u8>) {
        if self.subscriptions.is_empty() {
            return;
        }
        let Some(old) = self.told.replace(Arc::clone(view)) else { return };
        let out = &mut Writer::new(output, self.version);
        for name in self.names {
            for event in events::between(&old, view, name) {
                self.publish(&event, out);
            }
        }
        // This node will not hear of a failover, and some clients ask another one only if their subscription ends.
        self.has_ended |= view.contact == Contact::CutOff && old.contact != Contact::CutOff;
    }

    fn publish(&self, Event { channel, text }: &Event, out: &mut Writer<'_>) {
        let (channel, text) = (channel.as_bytes(), text.as_bytes());
        for (kind, topic) in &self.subscriptions {
            match kind {
                Topic::Channel if topic == channel => push(&[b"message", channel, text], out),
                Topic::Pattern if glob::matches(topic, channel) => {
                    push(&[b"pmessage", topic, channel, text], out);
                }
                Topic::Channel | Topic::Pattern => {}
            }
        }
    }

    fn run(&mut self, command: &Command, view: &View, out: &mut Writer<'_>) {
        let args = &command.args[..];
        let is_subscriber = self.version == Version::Resp2 && !self.subscriptions.is_empty();
        match command.row.verb {
            Verb::Sentinel => replies::sentinel(args, self.names, view, out),
            Verb::Info => replies::info(args, self.names, view, out),
            Verb::Role => {
                out.array(2);
                out.bulk(b"sentinel");
                out.array(self.names.len());
                self.names.iter().for_each(|name| out.bulk(name.as_bytes()));
            }
            Verb::Subscribe(kind) => self.subscribe(kind, command, out),
            Verb::Unsubscribe(kind) => self.unsubscribe(kind, command, out),
            Verb::Hello => self.hello(args, out),
            // The port has no password, but many clients are configured to send one.
            Verb::Auth => out.simple("OK"),
            Verb::Client => self.client(args, out),
            Verb::Command => commands::describe(args, out),
            Verb::Config if args[0].eq_ignore_ascii_case(b"get") => out.map(0),
            Verb::Config => {
                out.error(b"ERR unknown subcommand: change settings at a node's main port");
            }
            Verb::Ping if is_subscriber => {
                push(&[b"pong", args.first().map_or_default(Vec::as_slice)], out);
            }
            Verb::Ping if args.is_empty() => out.simple("PONG"),
            Verb::Ping | Verb::Echo => out.bulk(&args[0]),
            Verb::Quit => {
                out.simple("OK");
                self.has_ended = true;
            }
        }
    }

    fn client(&mut self, args: &[Vec<u8>], out: &mut Writer<'_>) {
        match (&args[0].to_ascii_lowercase()[..], &args[1..]) {
            (b"id", []) => out.integer(self.id),
            (b"getname", []) => match &self.client_name {
                Some(name) => out.bulk(name),
                None => out.null(),
            },
            (b"setname", [name]) => {
                self.client_name = Some(name.clone()).filter(|it| !it.is_empty());
                out.simple("OK");
            }
            // Clients set these on all their connections. They have no effect where there are no keys.
            (b"setinfo", [_, _]) | (b"tracking" | b"capa", [_, ..]) | (b"no-evict" | b"no-touch", [_]) => {
                out.simple("OK");
            }
            _ => out.error(
                b"ERR unknown subcommand or wrong number of arguments: the Sentinel port supports CLIENT ID, GETNAME, \
                  SETNAME, SETINFO, TRACKING, CAPA, NO-EVICT and NO-TOUCH",
            ),
        }
    }

    fn hello(&mut self, args: &[Vec<u8>], out: &mut Writer<'_>) {
        self.version = match args.first().map(Vec::as_slice) {
            None => self.version,
            Some(b"2") => Version::Resp2,
            Some(b"3") => Version::Resp3,
            Some(_) => return out.error(b"NOPROTO unsupported protocol version"),
        };
        if let [_, .., option, name] = args
            && option.eq_ignore_ascii_case(b"setname")
        {
            self.client_name = Some(name.clone());
        }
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

    fn subscribe(&mut self, kind: Topic, Command { row, args }: &Command, out: &mut Writer<'_>) {
        let is_new = |topic: &&Vec<u8>| !self.subscriptions.contains(&(kind, (*topic).clone()));
        if self.subscriptions.len() + args.iter().filter(is_new).count() > SUBSCRIPTIONS_MAX
            || args.iter().any(|it| it.len() > CHANNEL_BYTES_MAX)
        {
            let error = format!(
                "ERR the Sentinel port allows {SUBSCRIPTIONS_MAX} subscriptions of up to {CHANNEL_BYTES_MAX} bytes"
            );
            return out.error(error.as_bytes());
        }
        for topic in args {
            self.subscriptions.insert((kind, topic.clone()));
            self.confirm(row, Some(topic), out);
        }
    }

    fn unsubscribe(&mut self, kind: Topic, Command { row, args }: &Command, out: &mut Writer<'_>) {
        let ending: Vec<_> = if args.is_empty() {
            self.subscriptions.iter().filter(|it| it.0 == kind).cloned().collect()
        } else {
            args.iter().map(|topic| (kind, topic.clone())).collect()
        };
        if ending.is_empty() {
            self.confirm(row, None, out);
        }
        for subscription in ending {
            if self.subscriptions.remove(&subscription) && self.subscriptions.is_empty() {
                self.told = None;
            }
            self.confirm(row, Some(&subscription.1), out);
        }
    }

    fn confirm(&self, row: &Row, topic: Option<&[u8]>, out: &mut Writer<'_>) {
        out.push(3);
        out.bulk(row.name.as_bytes());
        match topic {
            Some(topic) => out.bulk(topic),
            None => out.null(),
        }
        out.integer(self.subscriptions.len() as i64);
    }
}

fn look_up(mut words: Vec<Vec<u8>>, out: &mut Writer<'_>) -> Next {
    let name = words.remove(0).to_ascii_lowercase();
    if let Some(row) = commands::find(&name, words.len()) {
        return Next::Command(Command { row, args: words });
    }
    let error = format!(
        "ERR unknown command '{}' or wrong number of arguments: the Sentinel port only tells where the primary is",
        String::from_utf8_lossy(&name)
    );
    out.error(error.as_bytes());
    Next::Nothing
}

fn push(words: &[&[u8]], out: &mut Writer<'_>) {
    out.push(words.len());
    for word in words {
        out.bulk(word);
    }
}
