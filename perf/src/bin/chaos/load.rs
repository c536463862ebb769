//! This module runs clients at the main port of every node, each with its own connection and thread. A client retries
//! until its operation succeeds, as an application would, and records what it saw.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context, Result, anyhow, bail};
use ringlane_cluster_sim::linear::Operation;
use ringlane_perf::{
    client::{Client, ErrorReply, Reply},
    cpu::try_realtime,
    protocol::push_command,
    signals,
    zipf::Random,
};

use crate::{
    history::{History, Key, LAST_LOOK, Level, Seen, Wait},
    locks::LockClient,
    nodes::PASSWORD,
};

/// A node answers within 5 s, whatever happens to the others.
pub const PATIENCE: Duration = Duration::from_secs(6);
const RETRY: Duration = Duration::from_millis(10);
/// Shorter waits are not remembered.
const WAIT_MIN: Duration = Duration::from_millis(5);

/// Strong clients share keys: a few that all want, and many.
const HOT_KEYS: u64 = 12;
const WIDE_KEYS: u64 = 8000;
/// Other clients have keys of their own, and write them one after the other.
const OWN_KEYS: u32 = 20_000;
/// Commands of a client that are under way at once, on one key.
const BURST_MAX: u64 = 3;
const VALUE_BYTES_MAX: u64 = 600;
/// Keys that are asked for at once at the end.
const LAST_LOOK_KEYS: usize = 64;

/// How a client selects its consistency level.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LevelChoice {
    /// Once, for its connection.
    Once,
    /// `WITH level` before each command.
    Each,
}

/// One client.
#[derive(Clone, Copy, Debug)]
pub struct Part {
    pub endpoint: usize,
    pub level: Level,
    pub level_choice: LevelChoice,
}

#[derive(Clone, Debug)]
pub struct Plan {
    pub endpoints: Vec<SocketAddr>,
    pub parts: Vec<Part>,
    /// This many of the first endpoints also get a client that takes locks.
    pub lock_clients: usize,
    pub round: u32,
    /// Between two bursts of a client.
    pub pause: Duration,
    /// Whether clients go before all else on this machine.
    pub realtime: bool,
    pub seed: u64,
}

impl Plan {
    /// Starts this many clients of each kind at each node.
    pub fn parts(endpoints: usize, kinds: &[(Level, LevelChoice)]) -> Vec<Part> {
        let at = |endpoint| {
            kinds.iter().map(move |&(level, level_choice)| Part { endpoint, level, level_choice })
        };
        (0..endpoints).flat_map(at).collect()
    }
}

/// Values are numbers that no two writes share.
static LAST_VALUE: AtomicU64 = AtomicU64::new(0);

/// When the run began, for all times that are told.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Clock {
    pub fn start() -> Self {
        Self(Instant::now())
    }

    /// Nanoseconds, from 1 on.
    pub fn now(self) -> u64 {
        self.0.elapsed().as_nanos() as u64 + 1
    }
}

/// Clients that are at work.
pub struct Load {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<History>>,
}

impl Load {
    pub fn start(plan: &Plan, clock: Clock) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let start = |(number, part): (usize, &Part)| {
            let mut worker = Worker {
                number,
                part: *part,
                address: plan.endpoints[part.endpoint],
                client: None,
                clock,
                round: plan.round,
                next_own: 0,
                random: Random::new(plan.seed.wrapping_add(number as u64)),
                history: History::default(),
            };
            let (stop, pause, realtime) = (Arc::clone(&stop), plan.pause, plan.realtime);
            thread::spawn(move || {
                let _ = realtime && try_realtime();
                while !stop.load(Ordering::Relaxed) && !signals::stopping() {
                    worker.burst(&stop);
                    thread::sleep(pause);
                }
                worker.history
            })
        };
        let mut threads: Vec<_> = plan.parts.iter().enumerate().map(start).collect();
        for address in plan.endpoints.iter().take(plan.lock_clients) {
            let random = Random::new(plan.seed.wrapping_add(threads.len() as u64));
            let (client, stop) = (LockClient::new(*address, clock, random), Arc::clone(&stop));
            threads.push(thread::spawn(move || {
                client.run(|| stop.load(Ordering::Relaxed) || signals::stopping())
            }));
        }
        Self { stop, threads }
    }

    /// Waits for the last answers.
    pub fn stop(self) -> Result<History> {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = History::default();
        for thread in self.threads {
            all.add(thread.join().map_err(|_| anyhow!("a client panicked"))?);
        }
        Ok(all)
    }
}

struct Worker {
    number: usize,
    part: Part,
    address: SocketAddr,
    client: Option<Client>,
    clock: Clock,
    round: u32,
    /// How many of its own keys it has written.
    next_own: u32,
    random: Random,
    history: History,
}

impl Worker {
    /// Some commands on one key, sent at once and again until all are answered.
    fn burst(&mut self, stop: &AtomicBool) {
        let key = self.draw_key();
        let count = 1 + self.random.below(BURST_MAX);
        let kinds: Vec<bool> = match key.level {
            Level::Strong => (0..count).map(|_| self.random.below(2) == 0).collect(),
            Level::Async | Level::Quorum => vec![true],
        };
        let began_at = self.clock.now();
        while !self.attempt(key, &kinds) {
            if stop.load(Ordering::Relaxed) || signals::stopping() {
                return;
            }
            thread::sleep(RETRY);
        }
        let ended_at = self.clock.now();
        if ended_at - began_at >= WAIT_MIN.as_nanos() as u64 {
            self.history.waits.push(Wait { endpoint: self.part.endpoint, began_at, ended_at });
        }
    }

    fn draw_key(&mut self) -> Key {
        let Part { level, .. } = self.part;
        let number = match level {
            Level::Strong if self.random.below(2) == 0 => self.random.below(HOT_KEYS) as u32,
            Level::Strong => (HOT_KEYS + self.random.below(WIDE_KEYS)) as u32,
            Level::Async | Level::Quorum => {
                let own = self.next_own % OWN_KEYS;
                self.next_own += 1;
                self.number as u32 * OWN_KEYS + own
            }
        };
        Key { level, round: self.round, number }
    }

    /// Returns whether all of it was done.
    fn attempt(&mut self, key: Key, kinds: &[bool]) -> bool {
        if self.client.is_none() {
            match connect(self.address, self.part) {
                Ok(client) => self.client = Some(client),
                Err(error) => {
                    self.fail("no connection", &error);
                    return false;
                }
            }
        }
        let mut request = Vec::new();
        let called_at = self.clock.now();
        let mut operations: Vec<Operation> = Vec::new();
        for &writes in kinds {
            let value = writes.then(|| LAST_VALUE.fetch_add(1, Ordering::Relaxed) + 1);
            operations.push(Operation { called_at, answered_at: None, value, writes });
            self.push(key, value, &mut request);
        }
        let mut done = true;
        let mut broken = self.client().send(&request).err();
        for mut operation in operations {
            if broken.is_none() {
                match self.client().read() {
                    Ok(reply) => {
                        operation.answered_at = Some(self.clock.now());
                        self.answered(key, operation, &reply);
                        continue;
                    }
                    Err(error) => match error.downcast_ref::<ErrorReply>() {
                        Some(reply) => {
                            let kind = reply.kind().to_owned();
                            self.count(&kind);
                            done = false;
                            if !may_have_run(&kind) {
                                continue;
                            }
                        }
                        None => broken = Some(error),
                    },
                }
            }
            // A read without an answer says nothing.
            if operation.writes {
                self.history.seen.push(Seen { client: self.number, key, operation });
            }
        }
        if let Some(error) = broken {
            self.client = None;
            self.fail("connection lost", &error);
            return false;
        }
        done
    }

    fn client(&mut self) -> &mut Client {
        self.client.as_mut().expect("an attempt begins with a connection")
    }

    fn push(&mut self, key: Key, value: Option<u64>, request: &mut Vec<u8>) {
        let name = key.to_string();
        let text = value.map(|value| {
            let rest = self.random.below(VALUE_BYTES_MAX) as usize;
            format!("{name}={value}={}", "x".repeat(rest))
        });
        let mut words: Vec<&[u8]> = Vec::new();
        if self.part.level_choice == LevelChoice::Each {
            words.extend([b"WITH", key.level.name().as_bytes()]);
        }
        match &text {
            Some(text) => words.extend([b"SET", name.as_bytes(), text.as_bytes()]),
            None => words.extend([&b"GET"[..], name.as_bytes()]),
        }
        push_command(&words, request);
    }

    fn answered(&mut self, key: Key, mut operation: Operation, reply: &Reply) {
        if operation.writes {
            if *reply != Reply::Text(b"OK".to_vec()) {
                self.history.nonsense.push(format!("SET {key} was answered {reply:?}"));
            }
        } else {
            match value_in(key, reply) {
                Ok(value) => operation.value = value,
                Err(error) => return self.history.nonsense.push(error.to_string()),
            }
        }
        self.history.seen.push(Seen { client: self.number, key, operation });
    }

    fn count(&mut self, kind: &str) {
        *self.history.errors.entry((self.part.level, kind.to_owned())).or_default() += 1;
    }

    fn fail(&mut self, kind: &str, error: &anyhow::Error) {
        let io = error.downcast_ref::<std::io::Error>().map(std::io::Error::kind);
        let is_late =
            matches!(io, Some(std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut));
        self.count(if is_late { "no answer" } else { kind });
    }
}

/// Whether a command that failed with this error code may still have taken effect.
fn may_have_run(kind: &str) -> bool {
    !["NOREPLICAS", "CLUSTERDOWN", "LOADING"].contains(&kind)
}

pub fn authenticated(address: SocketAddr) -> Result<Client> {
    let mut client = Client::connect(address, PATIENCE)?;
    client.call(&[b"AUTH", PASSWORD.as_bytes()])?;
    Ok(client)
}

fn connect(address: SocketAddr, part: Part) -> Result<Client> {
    let mut client = authenticated(address)?;
    if part.level_choice == LevelChoice::Once && part.level != Level::Async {
        client.command(&format!("CLIENT CONSISTENCY {}", part.level.name()))?;
    }
    Ok(client)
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
    address: SocketAddr,
    keys: impl Iterator<Item = Key>,
    clock: Clock,
    history: &mut History,
) -> Result<BTreeMap<Key, Option<u64>>> {
    let part = Part { endpoint: 0, level: Level::Strong, level_choice: LevelChoice::Once };
    let mut client = connect(address, part)?;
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
        let replies: Vec<_> = keys.iter().map(|_| client.read()).collect();
        for (&key, mut reply) in keys.iter().zip(replies) {
            // After a join, a shard may get a new primary while a strong read waits for the replicas.
            let error = reply.as_ref().err().and_then(|it| it.downcast_ref::<ErrorReply>());
            if error.is_some_and(|it| it.0.starts_with("UNKNOWN")) {
                reply = client.command(&format!("GET {key}"));
            }
            let value = value_in(key, &reply.context("reading what is left")?)?;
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
