//! Lists the commands of the Sentinel port, and answers COMMAND from that list.

use ringlane_resp::Writer;

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    Sentinel,
    Info,
    Role,
    Subscribe(Topic),
    Unsubscribe(Topic),
    Hello,
    Auth,
    Client,
    Command,
    Config,
    Echo,
    Ping,
    Quit,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Topic {
    Channel,
    Pattern,
}

pub struct Row {
    pub name: &'static str,
    pub verb: Verb,
    /// The least and the greatest number of arguments.
    args: (usize, usize),
    summary: &'static str,
}

const ANY: usize = usize::MAX;

#[rustfmt::skip]
const ROWS: &[Row] = &[
    row("sentinel", Verb::Sentinel, (1, ANY), "Describes the primary, its replicas or the other Sentinel ports."),
    row("info", Verb::Info, (0, ANY), "Returns the version and the state of the primary."),
    row("role", Verb::Role, (0, 0), "Returns the names of the primary."),
    row("subscribe", Verb::Subscribe(Topic::Channel), (1, ANY), "Listens for these events."),
    row("psubscribe", Verb::Subscribe(Topic::Pattern), (1, ANY), "Listens for the events that match these patterns."),
    row("unsubscribe", Verb::Unsubscribe(Topic::Channel), (0, ANY), "Stops listening for these events."),
    row("punsubscribe", Verb::Unsubscribe(Topic::Pattern), (0, ANY), "Stops listening to these patterns."),
    row("hello", Verb::Hello, (0, ANY), "Selects the version of the protocol."),
    row("auth", Verb::Auth, (1, 2), "Accepts any password."),
    row("client", Verb::Client, (1, ANY), "Accepts the options that clients set when they connect."),
    row("command", Verb::Command, (0, ANY), "Describes the commands of this port."),
    row("config", Verb::Config, (2, ANY), "Returns no settings."),
    row("echo", Verb::Echo, (1, 1), "Returns its argument."),
    row("ping", Verb::Ping, (0, 1), "Checks the connection."),
    row("quit", Verb::Quit, (0, ANY), "Closes the connection."),
];

const fn row(name: &'static str, verb: Verb, args: (usize, usize), summary: &'static str) -> Row {
    Row { name, verb, args, summary }
}

/// The row of a command, if it has an allowed number of arguments.
pub fn find(name: &[u8], args: usize) -> Option<&'static Row> {
    named(name).filter(|row| (row.args.0..=row.args.1).contains(&args))
}

/// Answers COMMAND.
pub fn describe(args: &[Vec<u8>], out: &mut Writer<'_>) {
    let subcommand = args.first().map_or(b"info".to_vec(), |it| it.to_ascii_lowercase());
    let names = args.get(1..).unwrap_or_default();
    let rows: Vec<Option<&Row>> = if names.is_empty() {
        ROWS.iter().map(Some).collect()
    } else {
        names.iter().map(|name| named(name)).collect()
    };
    match (&subcommand[..], names) {
        (b"count", []) => out.integer(ROWS.len() as i64),
        (b"list", []) => {
            out.array(ROWS.len());
            for row in ROWS { out.bulk(row.name.as_bytes()); }
        }
        (b"info", _) => {
            out.array(rows.len());
            for row in rows {
                match row {
                    Some(row) => row.write_info(out),
                    None => out.null(),
                }
            }
        }
        (b"docs", _) => {
            out.map(rows.iter().flatten().count());
            for row in rows.into_iter().flatten() {
                out.bulk(row.name.as_bytes());
                out.map(2);
                for word in ["summary", row.summary, "group", "sentinel"] {
                    out.bulk(word.as_bytes());
                }
            }
        }
        _ => out.error(
            b"ERR unknown subcommand: the Sentinel port supports COMMAND COUNT, DOCS, INFO and LIST",
        ),
    }
}

fn named(name: &[u8]) -> Option<&'static Row> {
    ROWS.iter().find(|row| name.eq_ignore_ascii_case(row.name.as_bytes()))
}

impl Row {
    /// No command has flags, keys, categories, tips or listed subcommands.
    fn write_info(&self, out: &mut Writer<'_>) {
        let words = self.args.0 as i64 + 1;
        out.array(10);
        out.bulk(self.name.as_bytes());
        out.integer(if self.args.0 == self.args.1 { words } else { -words });
        out.set(0);
        (0..3).for_each(|_| out.integer(0));
        (0..4).for_each(|_| out.set(0));
    }
}
