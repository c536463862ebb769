//! Provides current Valkey and Redis servers to compare with, their clocks, and the seeds of random runs.

use std::collections::HashMap;
use std::time::{SystemTime, UNIX_EPOCH};

use ringlane_base::{Millis, Now};
use ringlane_command::forks::{Differs, Origin, differences};
use ringlane_command::{CommandSpec, table};
use ringlane_testing::{Client, Peer};

/// A server of its own and a connection to it.
pub struct Server {
    pub origin: Origin,
    client: Client,
    /// The commands that were asked for, and whether it has them.
    known: HashMap<&'static str, bool>,
    /// Runs as long as this is held.
    _process: Peer,
}

impl Server {
    /// One of each origin that is installed, one after the other.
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

    /// The bytes that it answers.
    pub fn run(&mut self, args: &[&[u8]]) -> Vec<u8> {
        self.client.send_command(args);
        self.client.reply_bytes()
    }

    /// Whether it has the command.
    pub fn knows(&mut self, name: &'static str) -> bool {
        if let Some(known) = self.known.get(name) {
            return *known;
        }
        // One null, or a long row.
        let known = self.run(&[b"COMMAND", b"INFO", name.as_bytes()]).len() > 16;
        self.known.insert(name, known);
        known
    }

    /// Whether it is to answer as ours does: it has the command, and we follow it.
    pub fn is_replica(&mut self, args: &[&[u8]]) -> bool {
        let Some(spec) = row_of(args) else { return true };
        self.knows(spec.name)
            && differences(self.origin, spec.name, args).all(|it| it != Differs::Answer)
    }

    /// A readable answer without what this server is known to say otherwise.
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

/// The row of the command, or of its container if the subcommand is unknown.
fn row_of(args: &[&[u8]]) -> Option<&'static CommandSpec> {
    let row = table::lookup(args.first()?)?;
    Some(args.get(1).and_then(|name| row.subcommand(name)).unwrap_or(row))
}

/// A readable map, or several, without a field, which is neither the first nor the last.
fn without_field(answer: &str, field: &str) -> String {
    let name = format!("\"{field}\"");
    let words: Vec<&str> = answer.split(' ').collect();
    let is_kept = |at: &usize| words[*at] != name && (*at == 0 || words[at - 1] != name);
    (0..words.len()).filter(is_kept).map(|at| words[at]).collect::<Vec<_>>().join(" ")
}

/// A readable map, or several, without the values of a field.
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

/// The time, as the server has it too, on both clocks.
pub fn wall_clock() -> Now {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
    Now::both(Millis(since.as_millis() as u64))
}

/// The seeds of random runs: some, as many as `RINGLANE_SEEDS` says, or the one of `RINGLANE_SEED`.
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
