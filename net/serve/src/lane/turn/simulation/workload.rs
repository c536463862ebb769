//! This module generates the pipelines of the simulated clients. Each seed has a few keys of its own and favours
//! certain kinds of requests, since a fault often needs many requests of one kind.

use fastrand::Rng;
use ringlane_base::Slot;

use super::contention::{Contention, Scenario};
use super::model::{Call, Request, Word, Words};

/// The seeds with this bit use `Workload::favour_reads`.
pub const FIRST_READING_SEED: u64 = 1 << 32;
/// The seeds with this bit use `Workload::favour_one_slot`.
pub const ONE_SLOT_SEED: u64 = 1 << 34;

/// The seeds with this bit use `Workload::favour_order`.
pub const ORDER_SEED: u64 = 1 << 31;
/// The seeds with this bit use `Workload::favour_ranges`.
pub const RANGES_SEED: u64 = 1 << 28;

pub const CHANNELS: [&str; 3] = ["foo", "bar", "baz"];
/// The limits on one client's requests in a round, and on the keys of a request. `history` supports at most 128 steps.
const REQUESTS_MAX: usize = 8;
const KEYS_MAX: usize = 3;
/// The limit on the keys of a single-slot request, which is one step. It is high enough for the command to be split
/// into parts.
const ONE_SLOT_KEYS_MAX: usize = 7;
/// More than a socket of the simulation holds.
const FILLER_BYTES: usize = 12_000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Get,
    StringKey,
    ListKey,
    Range,
    Push,
    ManyKeys,
    SetMany,
    TwoKeys,
    Blocking,
    Sort,
    Flush,
    Publish,
    Filler,
    Script,
    Transaction,
    Watch,
}

/// The relative frequency of each kind in the seeds that include it.
const WEIGHTS: [(Kind, usize); 14] = [
    (Kind::StringKey, 6),
    (Kind::ListKey, 4),
    (Kind::Push, 8),
    (Kind::ManyKeys, 4),
    (Kind::SetMany, 6),
    (Kind::TwoKeys, 5),
    (Kind::Blocking, 4),
    (Kind::Sort, 2),
    (Kind::Flush, 1),
    (Kind::Publish, 4),
    (Kind::Filler, 2),
    (Kind::Script, 5),
    (Kind::Transaction, 5),
    (Kind::Watch, 3),
];

/// Where a command is called.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Within {
    Pipeline,
    Transaction,
    Script,
}

pub struct Workload {
    random: Rng,
    strings: Vec<Word>,
    lists: Vec<Word>,
    /// A list of the names of strings, for SORT.
    names: Word,
    kinds: Vec<Kind>,
    /// A counter that gives each value a unique, increasing number.
    values: usize,
    has_long_commands: bool,
    /// Generates the pipelines in the seeds with a `Scenario`.
    contention: Option<Contention>,
}

pub fn words(line: &str) -> Words {
    line.split(' ').map(Word::from).collect()
}

impl Workload {
    pub fn new(mut random: Rng) -> Self {
        let tags: Vec<char> = (0..random.usize(1..=4)).map(|_| random.lowercase()).collect();
        let (strings, lists) = (random.usize(2..=4), random.usize(2..=3));
        let mut key =
            |name: String| Word::from(format!("{{{}}}{name}", tags[random.usize(..tags.len())]));
        let strings = (0..strings).map(|number| key(format!("s{number}"))).collect();
        let lists = (0..lists).map(|number| key(format!("l{number}"))).collect();
        let names = key("names".to_owned());
        let chosen = WEIGHTS.iter().filter(|(kind, _)| *kind == Kind::Push || random.bool());
        let kinds = chosen.flat_map(|(kind, weight)| vec![*kind; *weight]).collect();
        Self {
            random,
            strings,
            lists,
            names,
            kinds,
            values: 0,
            has_long_commands: false,
            contention: None,
        }
    }

    /// In seeds with `FIRST_READING_SEED`, makes half of the requests GETs, so that several GETs of a key often share
    /// one request to its lane.
    pub fn favour_reads(mut self, seed: u64) -> Self {
        if seed & FIRST_READING_SEED != 0 {
            self.kinds.extend([Kind::StringKey; 8]);
            self.kinds.resize(2 * self.kinds.len(), Kind::Get);
        }
        self
    }

    /// In seeds with `ONE_SLOT_SEED`, makes half of the requests multi-key commands, and lengthens those within one
    /// slot.
    pub fn favour_one_slot(mut self, seed: u64) -> Self {
        if seed & ONE_SLOT_SEED != 0 {
            let count = self.kinds.len();
            self.kinds.extend([Kind::ManyKeys, Kind::SetMany].into_iter().cycle().take(count));
            self.has_long_commands = true;
        }
        self
    }

    /// In seeds with `ORDER_SEED`, uses one of five small sets of requests, each chosen to expose one kind of ordering
    /// bug.
    pub fn favour_order(mut self, seed: u64) -> Self {
        use Kind::{
            Blocking, Get, ListKey, ManyKeys, Publish, Push, Script, SetMany, StringKey,
            Transaction, TwoKeys,
        };
        if seed & ORDER_SEED != 0 {
            self.kinds = match seed % 5 {
                0 => vec![Get, StringKey, StringKey, ManyKeys],
                1 => vec![StringKey, StringKey, ManyKeys, SetMany, Transaction],
                2 => vec![
                    Blocking,
                    Blocking,
                    Push,
                    Push,
                    ListKey,
                    ListKey,
                    ListKey,
                    TwoKeys,
                    Transaction,
                ],
                3 => vec![Transaction, Transaction, Publish, Publish, Push],
                _ => vec![Script, Script, SetMany, ManyKeys, ManyKeys],
            };
        }
        self
    }

    /// In seeds with `RANGES_SEED`, makes most requests reads of one list, so that they get its old value.
    pub fn favour_ranges(mut self, seed: u64) -> Self {
        if seed & RANGES_SEED != 0 {
            self.kinds.resize(4 * self.kinds.len(), Kind::Range);
        }
        self
    }

    /// In seeds with a `Scenario`, makes multi-lane commands contend for a few slots.
    pub fn contend(mut self, seed: u64) -> Self {
        if let Some(scenario) = Scenario::of(seed) {
            let contention = Contention::new(scenario, self.random.fork());
            (self.strings, self.lists) = contention.keys();
            self.contention = Some(contention);
        }
        self
    }

    pub fn strings(&self) -> &[Word] {
        &self.strings
    }

    /// A transaction that reads every key.
    pub fn snapshot(&self) -> Request {
        let strings = self.strings.iter().map(|key| format!("GET {key}"));
        let lists = self.lists.iter().chain([&self.names]).map(|key| format!("LRANGE {key} 0 -1"));
        Request::Transaction(strings.chain(lists).map(|line| Call::Command(words(&line))).collect())
    }

    pub fn pipeline(&mut self) -> Vec<Request> {
        if let Some(contention) = &mut self.contention {
            if !self.kinds.contains(&Kind::Get) || self.random.bool() {
                return contention.pipeline();
            }
            // Repeated GETs of one key test that they can share one request to the key's lane.
            let (key, _) = two_of(&mut self.random, &self.strings);
            let get = Request::Single(Call::Command(words(&format!("GET {key}"))));
            return vec![get; REQUESTS_MAX];
        }
        let length = self.random.usize(2..=REQUESTS_MAX);
        let (mut requests, mut is_watching) = (Vec::new(), false);
        for left in (0..length).rev() {
            let kind = if is_watching && left == 0 { Kind::Transaction } else { self.kind() };
            requests.push(if kind == Kind::Transaction {
                is_watching = false;
                let calls = (0..self.random.usize(1..=4)).map(|_| self.call(Within::Transaction));
                Request::Transaction(calls.collect())
            } else if kind == Kind::Watch && left > 0 {
                is_watching = true;
                Request::Single(Call::Command(self.with_any_keys("WATCH")))
            } else {
                Request::Single(self.call_of(kind, Within::Pipeline))
            });
        }
        requests
    }

    fn kind(&mut self) -> Kind {
        self.kinds[self.random.usize(..self.kinds.len())]
    }

    fn call(&mut self, within: Within) -> Call {
        let kind = self.kind();
        self.call_of(kind, within)
    }

    fn call_of(&mut self, kind: Kind, within: Within) -> Call {
        if kind != Kind::Script {
            return Call::Command(self.command(kind, within));
        }
        let kinds: Vec<Kind> = (0..self.random.usize(1..=4)).map(|_| self.kind()).collect();
        let commands = kinds.into_iter().map(|kind| self.command(kind, Within::Script)).collect();
        let declared = [0, 1, usize::MAX, usize::MAX][self.random.usize(..4)];
        Call::Script { commands, declared, spins: self.random.u8(..6) == 0 }
    }

    fn command(&mut self, kind: Kind, within: Within) -> Words {
        let (string, other_string) = two_of(&mut self.random, &self.strings);
        let (list, other_list) = two_of(&mut self.random, &self.lists);
        let (names, value) = (self.names.clone(), self.value());
        let timeout = if self.random.u8(..4) == 0 { "0.1" } else { "0" };
        words(&match (kind, self.random.u8(..4)) {
            (Kind::StringKey, 0) | (Kind::Get, _) => format!("GET {string}"),
            (Kind::StringKey, 1) => format!("SET {string} {value}"),
            (Kind::StringKey, 2) => format!("GETSET {string} {value}"),
            (Kind::StringKey, _) => format!("APPEND {string} {value}"),
            (Kind::ListKey, 0) => format!("LPOP {list}"),
            (Kind::ListKey, _) => format!("LRANGE {list} 0 -1"),
            (Kind::Range, _) => format!("LRANGE {} 0 -1", self.lists[0]),
            (Kind::ManyKeys, 0) => return self.with_any_keys("DEL"),
            (Kind::ManyKeys, 1) => return self.with_any_keys("EXISTS"),
            (Kind::ManyKeys, _) => format!("MGET {}", self.some_strings().join(" ")),
            (Kind::SetMany, choice) => {
                let pairs =
                    self.some_strings().into_iter().map(|key| format!("{key} {}", self.value()));
                let pairs = pairs.collect::<Vec<_>>().join(" ");
                format!("{} {pairs}", if choice == 0 { "MSETNX" } else { "MSET" })
            }
            (Kind::TwoKeys, 0) => format!("COPY {string} {other_string} REPLACE"),
            (Kind::TwoKeys, _) => format!("LMOVE {list} {other_list} LEFT RIGHT"),
            (Kind::Blocking, 0) => format!("BLMOVE {list} {other_list} LEFT RIGHT {timeout}"),
            (Kind::Blocking, 1) => format!("BLPOP {list} {timeout}"),
            (Kind::Blocking, _) => format!("BLPOP {list} {other_list} {timeout}"),
            (Kind::Sort, 0 | 1) => format!("RPUSH {names} {string} {other_string}"),
            (Kind::Sort, _) => format!("SORT {names} BY nosort GET *"),
            // Outside a transaction or script, DBSIZE is not atomic across lanes.
            (Kind::Flush, 0) if within != Within::Pipeline => "DBSIZE".to_owned(),
            (Kind::Flush, _) => "FLUSHDB".to_owned(),
            (Kind::Publish, choice) if within != Within::Script => {
                format!("PUBLISH {} {value}", CHANNELS[usize::from(choice) % CHANNELS.len()])
            }
            (Kind::Filler, _) if within == Within::Pipeline => {
                format!("ECHO {}", "x".repeat(FILLER_BYTES))
            }
            (_, 0) => format!("RPUSH {list} {value} {} {}", self.value(), self.value()),
            _ => format!("RPUSH {list} {value}"),
        })
    }

    /// Returns a new value. Some are long and contain PING lines, which would run if the value were wrongly parsed as
    /// commands.
    fn value(&mut self) -> String {
        self.values += 1;
        let repeats = if self.random.u8(..5) == 0 { self.random.usize(1..12) } else { 0 };
        format!("{};{}", self.values, "\r\nPING".repeat(repeats))
    }

    fn some_strings(&mut self) -> Words {
        let count = self.random.usize(2..=KEYS_MAX);
        let keys = (0..count).map(|_| two_of(&mut self.random, &self.strings).0).collect();
        self.lengthen(keys)
    }

    fn with_any_keys(&mut self, name: &str) -> Words {
        let (all, count) =
            ([&self.strings[..], &self.lists].concat(), self.random.usize(1..=KEYS_MAX));
        let keys = (0..count).map(|_| two_of(&mut self.random, &all).0).collect();
        [Word::from(name)].into_iter().chain(self.lengthen(keys)).collect()
    }

    /// Repeats keys that are in one slot, so that their command runs in several parts.
    fn lengthen(&mut self, keys: Words) -> Words {
        let slot = Slot::of(keys[0].as_bytes());
        if !self.has_long_commands || keys.iter().any(|key| Slot::of(key.as_bytes()) != slot) {
            return keys;
        }
        let count = self.random.usize(keys.len()..=ONE_SLOT_KEYS_MAX);
        keys.iter().cycle().take(count).cloned().collect()
    }
}

/// Two different keys.
fn two_of(random: &mut Rng, keys: &[Word]) -> (Word, Word) {
    let first = random.usize(..keys.len());
    let second = (first + random.usize(1..keys.len())) % keys.len();
    (keys[first].clone(), keys[second].clone())
}
