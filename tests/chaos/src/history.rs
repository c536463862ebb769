//! This module records what clients sent and received, and checks that history for lost writes and linearizability.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

pub use ringlane_cluster_sim::Level;
use ringlane_cluster_sim::linear::{self, Operation};

use crate::{failures::Failure, locks::LockHistory, outages::Wait, queues::QueueHistory};

/// A key of the recorded workload. All writes to it use the consistency level `level`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key {
    pub level: Level,
    pub round: u32,
    pub number: u32,
}

impl fmt::Display for Key {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}:{}:{}", self.level.name(), self.round, self.number)
    }
}

/// The client number of the final read of all keys.
pub const LAST_LOOK: usize = usize::MAX;

/// A read or write that was answered, or a write that may have run. Times are nanoseconds since the run began.
#[derive(Clone, Copy, Debug)]
pub struct Seen {
    pub client: usize,
    pub key: Key,
    pub operation: Operation,
}

/// The history of one client.
#[derive(Debug, Default)]
pub struct History {
    pub seen: Vec<Seen>,
    /// The requests that took at least `WAIT_MIN` to be served, including retries.
    pub waits: Vec<Wait>,
    pub failures: Vec<Failure>,
    /// Descriptions of replies that a correct server never gives.
    pub nonsense: Vec<String>,
    pub locks: LockHistory,
    pub queues: QueueHistory,
}

impl History {
    pub fn add(&mut self, other: Self) {
        self.seen.extend(other.seen);
        self.waits.extend(other.waits);
        self.nonsense.extend(other.nonsense);
        self.locks.add(other.locks);
        self.queues.add(other.queues);
        self.failures.extend(other.failures);
    }

    fn writes(&self, level: Level) -> impl Iterator<Item = &Seen> {
        self.seen.iter().filter(move |seen| seen.key.level == level && seen.operation.writes)
    }

    /// How many writes of a level were answered.
    pub fn answered(&self, level: Level) -> usize {
        self.writes(level).filter(|seen| seen.operation.answered_at.is_some()).count()
    }

    /// Returns the distinct keys that were written.
    pub fn written(&self) -> BTreeSet<Key> {
        self.seen.iter().filter(|seen| seen.operation.writes).map(|seen| seen.key).collect()
    }

    /// Returns the acknowledged writes at `level` that were lost, given the final value of each key in `left`. A write
    /// is lost if its key ends up absent, or with the value of a write that was acknowledged before it began.
    pub fn lost(&self, level: Level, left: &BTreeMap<Key, Option<u64>>) -> Vec<Seen> {
        let mut writes: BTreeMap<Key, Vec<Seen>> = BTreeMap::new();
        for seen in self.writes(level) {
            writes.entry(seen.key).or_default().push(*seen);
        }
        let mut lost = Vec::new();
        for (key, writes) in writes {
            let Some(&held) = left.get(&key) else { continue };
            let held = writes.iter().find(|write| write.operation.value == held);
            // An unacknowledged write may have taken effect last, so its value proves no loss.
            let until = held.map_or(Some(0), |write| write.operation.answered_at);
            let Some(until) = until else { continue };
            let later = |write: &&Seen| {
                write.operation.answered_at.is_some() && write.operation.called_at > until
            };
            lost.extend(writes.iter().filter(later));
        }
        lost
    }

    /// Describes a consistency violation on the keys of strong clients, if there is one.
    pub fn fault(&self) -> Option<String> {
        let mut keys: BTreeMap<Key, Vec<&Seen>> = BTreeMap::new();
        for seen in self.seen.iter().filter(|seen| seen.key.level == Level::Strong) {
            keys.entry(seen.key).or_default().push(seen);
        }
        keys.into_iter().find_map(|(key, mut seen)| {
            let operations: Vec<Operation> = seen.iter().map(|seen| seen.operation).collect();
            let fault = linear::fault(&operations).or_else(|| disorder(&seen))?;
            seen.sort_by_key(|seen| seen.operation.called_at);
            let lines: Vec<String> = seen.iter().map(|seen| line(seen)).collect();
            Some(format!("{key} is not linearizable: {fault}\n{}", lines.join("\n")))
        })
    }
}

/// Describes a case in which a client's pipelined commands on one key took effect out of order, if there is one. `seen`
/// holds each client's operations in the order in which it sent them.
fn disorder(seen: &[&Seen]) -> Option<String> {
    let writes: BTreeMap<u64, (usize, &Seen)> = seen
        .iter()
        .enumerate()
        .filter(|(_, seen)| seen.operation.writes)
        .filter_map(|(at, seen)| Some((seen.operation.value?, (at, *seen))))
        .collect();
    let mut own_writes: BTreeMap<usize, &Seen> = BTreeMap::new();
    for (at, seen) in seen.iter().enumerate() {
        let Operation { value, writes: is_write, answered_at, .. } = seen.operation;
        if is_write {
            if answered_at.is_some() {
                own_writes.insert(seen.client, seen);
            }
            continue;
        }
        let written = value.and_then(|value| writes.get(&value));
        if written.is_some_and(|&(later, write)| write.client == seen.client && later > at) {
            return Some(format!("{value:?} was read before its own client wrote it"));
        }
        let ended_at = written.map_or(Some(0), |(_, write)| write.operation.answered_at);
        let own = own_writes.get(&seen.client);
        if own.is_some_and(|own| ended_at.is_some_and(|at| at < own.operation.called_at)) {
            return Some(format!("{value:?} was read by a client that had replaced it"));
        }
    }
    None
}

/// Formats one operation for a report, with times in milliseconds since the run began.
pub fn line(seen: &Seen) -> String {
    let ms = |at: u64| format!("{:.3}", at as f64 / 1e6);
    let Operation { called_at, answered_at, value, writes } = seen.operation;
    format!(
        "  {} to {} ms: {} {} {}",
        ms(called_at),
        answered_at.map_or("?".to_owned(), ms),
        if seen.client == LAST_LOOK {
            "the final read".to_owned()
        } else {
            format!("client {}", seen.client)
        },
        if writes { "writes" } else { "reads" },
        value.map_or("nothing".to_owned(), |value| value.to_string())
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(key: Key, value: u64, called_at: u64, answered_at: Option<u64>) -> Seen {
        let operation = Operation { called_at, answered_at, value: Some(value), writes: true };
        Seen { client: 0, key, operation }
    }

    #[test]
    fn a_write_is_lost_when_less_is_left_than_was_answered() {
        let key = Key { level: Level::Async, round: 0, number: 1 };
        let seen = vec![
            write(key, 1, 10, Some(11)),
            write(key, 2, 20, None),
            write(key, 3, 30, Some(31)),
            write(key, 4, 40, Some(41)),
        ];
        let history = History { seen, ..History::default() };
        for (held, expected) in [(Some(4), 0), (Some(3), 1), (Some(2), 0), (Some(1), 2), (None, 3)]
        {
            let lost = history.lost(Level::Async, &BTreeMap::from([(key, held)]));
            assert_eq!(lost.len(), expected, "{held:?} is left: {lost:?}");
        }
        assert_eq!(history.answered(Level::Async), 3);
        assert!(history.lost(Level::Strong, &BTreeMap::new()).is_empty());
    }

    #[test]
    fn commands_of_one_client_that_are_under_way_at_once_keep_their_order() {
        let key = Key { level: Level::Strong, round: 0, number: 1 };
        let read = |value: Option<u64>| {
            let operation =
                Operation { called_at: 20, answered_at: Some(30), value, writes: false };
            Seen { client: 0, key, operation }
        };
        let (old, new) = (write(key, 1, 10, Some(11)), write(key, 2, 20, Some(30)));
        for (name, seen, sound) in [
            ("in order", vec![old, read(Some(1)), new, read(Some(2))], true),
            ("what comes behind it", vec![old, read(Some(2)), new], false),
            ("what it has replaced", vec![old, new, read(Some(1))], false),
            ("nothing, though it wrote", vec![old, new, read(None)], false),
        ] {
            let fault = disorder(&seen.iter().collect::<Vec<_>>());
            assert_eq!(fault.is_none(), sound, "{name}: {fault:?}");
        }
    }

    #[test]
    fn a_stale_read_is_reported_with_the_history_of_its_key() {
        let key = Key { level: Level::Strong, round: 0, number: 1 };
        let mut seen = vec![write(key, 1, 10, Some(11)), write(key, 2, 20, Some(21))];
        let history = |seen: &[Seen]| History { seen: seen.to_vec(), ..History::default() };
        assert_eq!(history(&seen).fault(), None);
        seen.push(write(key, 1, 30, Some(31)));
        seen[2].operation.writes = false;
        let fault = history(&seen).fault().unwrap();
        assert!(fault.starts_with("strong:0:1 is not linearizable"), "{fault}");
        assert_eq!(fault.lines().count(), 4, "{fault}");
    }
}
