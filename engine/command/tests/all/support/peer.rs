//! Provides current Valkey and Redis servers to compare with, their clocks, and the seeds of random runs.

use std::collections::HashMap;
use std::time::{SystemTime, UNIX_EPOCH};

use ringlane_base::{Millis, Now};
use ringlane_command::forks::{Differs, Origin, differences};
use ringlane_command::{CommandSpec, table};
use ringlane_testing::{Client, Peer};

/// A Redis or Valkey process for one test, and a connection to it.
pub struct Server {
    pub origin: Origin,
    client: Client,
    /// The cached results of `knows`.
    known: HashMap<&'static str, bool>,
    /// The server stops when this is dropped.
    _process: Peer,
}

impl Server {
    /// Starts each installed server in turn.
    pub fn all() -> impl Iterator<Item = Self> {
        Peer::all().map(|process| Self {
            origin: match process.origin {
                ringlane_testing::Origin::Valkey => Origin::Valkey,
                ringlane_testing::Origin::Redis => Origin::Redis,
            },
            client: process.client(),
            known: HashMap::new(),
            _process: process,
        })
    }

    /// Runs a command and returns its encoded reply.
    pub fn run(&mut self, args: &[&[u8]]) -> Vec<u8> {
        self.client.send_command(args);
        self.client.reply_bytes()
    }

    /// Whether the server implements the command.
    pub fn knows(&mut self, name: &'static str) -> bool {
        if let Some(known) = self.known.get(name) {
            return *known;
        }
        // The reply is a single null for an unknown command, and much longer otherwise.
        let known = self.run(&[b"COMMAND", b"INFO", name.as_bytes()]).len() > 16;
        self.known.insert(name, known);
        known
    }

    /// Whether the server should reply as Ringlane does, because it has the command and is not known to differ for this
    /// call.
    pub fn should_match(&mut self, args: &[&[u8]]) -> bool {
        let Some(spec) = row_of(args) else { return true };
        self.knows(spec.name)
            && differences(self.origin, spec.name, args).all(|it| it != Differs::Answer)
    }

    /// Masks the parts of a formatted reply in which this server is known to differ.
    pub fn comparable(&self, args: &[&[u8]], answer: String) -> String {
        let Some(spec) = row_of(args) else { return answer };
        let mut kept = answer;
        for difference in differences(self.origin, spec.name, args) {
            match difference {
                Differs::Refusal if kept.starts_with('-') => "a refusal".clone_into(&mut kept),
                Differs::Refusal | Differs::Answer | Differs::Digits | Differs::Notice => {}
                Differs::Fields(fields) => {
                    for field in fields {
                        kept = without_value(&kept, field);
                    }
                }
                Differs::Lacks(fields) => {
                    for field in fields {
                        kept = without_field(&kept, field);
                    }
                }
            }
        }
        kept
    }
}

/// Returns the row of the command or subcommand, or that of the parent command if the subcommand is unknown.
fn row_of(args: &[&[u8]]) -> Option<&'static CommandSpec> {
    let row = table::lookup(args.first()?)?;
    Some(args.get(1).and_then(|name| row.subcommand(name)).unwrap_or(row))
}

/// Removes a field from the maps in a formatted reply. It must be neither the first nor the last field.
fn without_field(answer: &str, field: &str) -> String {
    let name = format!("\"{field}\"");
    let words: Vec<&str> = answer.split(' ').collect();
    let is_kept = |at: &usize| words[*at] != name && (*at == 0 || words[at - 1] != name);
    (0..words.len()).filter(is_kept).map(|at| words[at]).collect::<Vec<_>>().join(" ")
}

/// Masks the value of a field in the maps of a formatted reply.
fn without_value(answer: &str, field: &str) -> String {
    let mut words: Vec<String> = answer.split(' ').map(str::to_owned).collect();
    for at in 1..words.len() {
        if words[at - 1].trim_start_matches('[') == format!("\"{field}\"") {
            let closing = words[at].trim_start_matches(|letter| letter != ']').to_owned();
            words[at] = format!("any{closing}");
        }
    }
    words.join(" ")
}

/// Returns the system time as both the wall clock and the steady clock, so that the lane agrees with the real server.
pub fn wall_clock() -> Now {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    Now::both(Millis(since.as_millis() as u64))
}

/// Returns the seeds of random runs: `RINGLANE_SEED` if it is set, and otherwise 1 to `RINGLANE_SEEDS` (by default 2).
pub fn seeds() -> std::ops::RangeInclusive<u64> {
    let variable = |name| -> Option<u64> {
        let text = std::env::var(name).ok()?;
        Some(text.parse().expect("the variable is a number"))
    };
    match variable("RINGLANE_SEED") {
        Some(seed) => seed..=seed,
        None => 1..=variable("RINGLANE_SEEDS").unwrap_or(2),
    }
}
