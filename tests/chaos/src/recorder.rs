//! This module has the clients whose reads and writes are recorded, for the checks of `history.rs`.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

use anyhow::{Context, Result, bail};
use ringlane_cluster_sim::linear::Operation;
use ringlane_perf::{
    client::{Client, Reply},
    protocol::push_command,
    signals,
    zipf::Random,
};

use crate::{
    connection::{Command, Connection, Outcome, command},
    history::{History, Key, LAST_LOOK, Level, Seen},
    load::Clock,
};

/// Strong clients share their keys: a few heavily contended ones, and many that are rarely used.
const HOT_KEYS: u64 = 12;
const WIDE_KEYS: u64 = 8000;
/// Each `async` or `quorum` client has this many keys of its own, which it writes in turn.
const OWN_KEYS: u32 = 20_000;
/// The maximum number of commands that a client pipelines on one key.
const BURST_MAX: u64 = 3;
const VALUE_BYTES_MAX: u64 = 600;
/// The number of keys in one pipeline of the final read.
const LAST_LOOK_KEYS: usize = 64;

/// The counter that gives every write a unique value.
static LAST_VALUE: AtomicU64 = AtomicU64::new(0);

pub struct Recorder {
    level: Level,
    round: u32,
    /// How many of its own keys it has written.
    next_own: u32,
    random: Random,
}

impl Recorder {
    pub fn new(level: Level, round: u32, random: Random) -> Self {
        Self { level, round, next_own: 0, random }
    }

    /// Sends a pipeline of commands on one key, and retries it until all of them are answered.
    pub fn burst(&mut self, connection: &mut Connection) {
        let key = self.draw_key(connection.caller.number);
        let count = 1 + self.random.below(BURST_MAX);
        let kinds: Vec<bool> = match key.level {
            Level::Strong => (0..count).map(|_| self.random.below(2) == 0).collect(),
            Level::Async | Level::Quorum => vec![true],
        };
        connection.until_served(key.level, |connection| self.attempt(connection, key, &kinds));
    }

    fn draw_key(&mut self, client: usize) -> Key {
        let number = match self.level {
            Level::Strong if self.random.below(2) == 0 => self.random.below(HOT_KEYS) as u32,
            Level::Strong => (HOT_KEYS + self.random.below(WIDE_KEYS)) as u32,
            Level::Async | Level::Quorum => {
                let own = self.next_own % OWN_KEYS;
                self.next_own += 1;
                client as u32 * OWN_KEYS + own
            }
        };
        Key { level: self.level, round: self.round, number }
    }

    /// Sends one pipeline, with a write for each `true` in `kinds` and a read for each `false`, and records the
    /// outcomes. Returns whether every command was answered.
    fn attempt(&mut self, connection: &mut Connection, key: Key, kinds: &[bool]) -> bool {
        let next_value =
            |writes: &bool| writes.then(|| LAST_VALUE.fetch_add(1, Ordering::Relaxed) + 1);
        let values: Vec<Option<u64>> = kinds.iter().map(next_value).collect();
        let commands: Vec<Command> = values.iter().map(|value| self.command(key, *value)).collect();
        let called_at = connection.clock.now();
        let outcomes = connection.exchange(key.level, &commands);
        let is_done = outcomes.iter().all(|outcome| matches!(outcome, Outcome::Answered { .. }));
        for (value, outcome) in values.into_iter().zip(outcomes) {
            let operation =
                Operation { called_at, answered_at: None, value, writes: value.is_some() };
            let seen = Seen { client: connection.caller.number, key, operation };
            record(&mut connection.history, seen, outcome);
        }
        is_done
    }

    fn command(&mut self, key: Key, value: Option<u64>) -> Command {
        let Some(value) = value else { return command(&format!("GET {key}")) };
        let rest = "x".repeat(self.random.below(VALUE_BYTES_MAX) as usize);
        command(&format!("SET {key} {key}={value}={rest}"))
    }
}

fn record(history: &mut History, mut seen: Seen, outcome: Outcome) {
    let Seen { key, operation, .. } = &mut seen;
    match outcome {
        Outcome::Answered { reply, at } => {
            operation.answered_at = Some(at);
            if !operation.writes {
                match value_in(*key, &reply) {
                    Ok(value) => operation.value = value,
                    Err(error) => return history.nonsense.push(error.to_string()),
                }
            } else if reply != Reply::Text(b"OK".to_vec()) {
                history.nonsense.push(format!("SET {key} was answered {reply:?}"));
            }
        }
        Outcome::MayHaveRun if operation.writes => {}
        // A read without an answer says nothing.
        Outcome::MayHaveRun | Outcome::NotRun => return,
    }
    history.seen.push(seen);
}

/// The number that a key holds. A value that was never written to this key is an error.
fn value_in(key: Key, reply: &Reply) -> Result<Option<u64>> {
    let text = match reply {
        Reply::Nil => return Ok(None),
        Reply::Text(text) => String::from_utf8_lossy(text),
        Reply::Integer(_) | Reply::Array(_) => bail!("GET {key} was answered {reply:?}"),
    };
    let number = text.strip_prefix(&format!("{key}=")).and_then(|rest| rest.split('=').next());
    let number = number.and_then(|number| number.parse().ok());
    let shown = || text.chars().take(60).collect::<String>();
    Ok(Some(number.with_context(|| format!("{key} holds {}", shown()))?))
}

/// Reads these keys after the cluster has recovered, and records the reads in the history.
pub fn final_read(
    mut client: Client,
    keys: impl Iterator<Item = Key>,
    clock: Clock,
    history: &mut History,
) -> Result<BTreeMap<Key, Option<u64>>> {
    client.command("CLIENT CONSISTENCY strong")?;
    let keys: Vec<Key> = keys.collect();
    let mut held = BTreeMap::new();
    for keys in keys.chunks(LAST_LOOK_KEYS) {
        signals::check()?;
        let mut request = Vec::new();
        for key in keys {
            push_command(&[b"GET", key.to_string().as_bytes()], &mut request);
        }
        let called_at = clock.now();
        client.send(&request)?;
        for &key in keys {
            let value = value_in(key, &client.read().context("reading what is left")?)?;
            let answered_at = Some(clock.now());
            let operation = Operation { called_at, answered_at, value, writes: false };
            history.seen.push(Seen { client: LAST_LOOK, key, operation });
            held.insert(key, value);
        }
    }
    Ok(held)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_says_which_write_it_is_and_that_of_another_key_is_found() {
        let key = Key { level: Level::Strong, round: 2, number: 7 };
        let held = |text: &str| value_in(key, &Reply::Text(text.as_bytes().to_vec()));
        assert_eq!(held("strong:2:7=19=xxx").unwrap(), Some(19));
        assert_eq!(value_in(key, &Reply::Nil).unwrap(), None);
        for wrong in ["strong:2:71=19=x", "strong:2:7=", "strong:1:7=19=", ""] {
            assert!(held(wrong).is_err(), "{wrong}");
        }
        assert!(value_in(key, &Reply::Integer(1)).is_err());
    }
}
