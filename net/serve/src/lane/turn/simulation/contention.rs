//! This module defines the seeds in which commands over several lanes contend for a few slots. Nearly every request has
//! keys on two or three lanes, and each slot has several keys, so that commands both share slots and wait for each
//! other.

use fastrand::Rng;

use super::model::{Call, Request, Word, Words};

/// The bit position of the `Scenario` in a seed.
const SCENARIO_SHIFT: u32 = 35;
/// Hash tags whose slots are on two or more lanes if there are that many, and on three lanes of four.
const TAGS: [&str; 3] = ["b", "a", "c"];
/// A pipeline ends once it has this many requests. All clients overlap, so longer ones are often too hard to check.
const REQUESTS_MIN: usize = 5;

/// What happens besides the contention.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// Nothing else happens.
    Plain = 1,
    /// Most transactions watch a key.
    Watching,
    /// Other commands lock whole slots, take the permit or block.
    WholeSlots,
    /// Lanes evict every key that they may.
    Eviction,
    /// Clients invalidate keys.
    Invalidation,
    /// Lanes are out of memory for a turn.
    Full,
    /// A client caches what it reads.
    Tracking,
}

impl Scenario {
    pub const ALL: [Self; 7] = [
        Self::Plain,
        Self::Watching,
        Self::WholeSlots,
        Self::Eviction,
        Self::Invalidation,
        Self::Full,
        Self::Tracking,
    ];

    pub fn of(seed: u64) -> Option<Self> {
        Self::ALL.into_iter().find(|it| *it as u64 == seed >> SCENARIO_SHIFT)
    }

    pub fn seed(self, seed: u64) -> u64 {
        (self as u64) << SCENARIO_SHIFT | seed
    }

    /// Whether the seed has tiny thresholds. They make most commands too large for claims.
    pub fn has_tiny_thresholds(self, seed: u64) -> bool {
        seed % 4 == 3 && self != Self::Full
    }
}

pub struct Contention {
    scenario: Scenario,
    random: Rng,
    /// The string keys of each slot.
    slots: Vec<Words>,
    /// The key of a list in the first slot.
    list: Word,
    values: usize,
}

impl Contention {
    pub fn new(scenario: Scenario, mut random: Rng) -> Self {
        let (tags, each) = (random.usize(2..=TAGS.len()), random.usize(2..=4));
        let strings = |tag| (0..each).map(|it| Word::from(format!("{{{tag}}}s{it}"))).collect();
        let slots = TAGS[..tags].iter().map(strings).collect();
        Self { scenario, random, slots, list: format!("{{{}}}l", TAGS[0]).into(), values: 0 }
    }

    /// Returns the string keys and the list keys.
    pub fn keys(&self) -> (Words, Words) {
        (self.slots.concat(), vec![self.list.clone()])
    }

    pub fn pipeline(&mut self) -> Vec<Request> {
        let mut requests = Vec::new();
        while requests.len() < REQUESTS_MIN {
            if self.scenario == Scenario::Watching && self.random.u8(..3) > 0 {
                let key = self.key();
                requests.push(single(&format!("WATCH {key}")));
                requests.push(transaction(self.commands()));
            } else {
                requests.push(self.request());
            }
        }
        requests
    }

    fn request(&mut self) -> Request {
        let (key, value, list) = (self.key(), self.value(), self.list.clone());
        match (self.scenario, self.random.u8(..16)) {
            (Scenario::WholeSlots, 0) => single("FLUSHDB"),
            (Scenario::WholeSlots, 1..4) => script(self.commands(), self.random.usize(..2)),
            (Scenario::WholeSlots, 4) => single(&format!("BLPOP {list} 0")),
            (Scenario::WholeSlots, 5) => {
                let push = words(&format!("RPUSH {list} {value}"));
                transaction([self.commands(), vec![push]].concat())
            }
            (Scenario::Invalidation, 0..4) => single(&format!("INVALIDATE MATCH {key}")),
            (Scenario::Full, 0..3) => single(&format!("DEL {key}")),
            (Scenario::Full, 3..8) | (_, 6) => single(&format!("GET {key}")),
            (Scenario::Full, _) | (_, 0 | 1 | 8..11) => {
                let pairs =
                    self.spread_keys().into_iter().map(|it| format!("{it} {}", self.value()));
                single(&format!("MSET {}", pairs.collect::<Vec<_>>().join(" ")))
            }
            (_, 2 | 7) => single(&format!("APPEND {key} {value}")),
            (_, 11 | 12) => script(self.commands(), usize::MAX),
            _ => transaction(self.commands()),
        }
    }

    /// One command for each of `spread_keys`.
    fn commands(&mut self) -> Vec<Words> {
        let keys = self.spread_keys();
        let command = |key: &Word| {
            words(&match (self.random.u8(..4), self.value()) {
                (0, _) => format!("GET {key}"),
                (1, value) => format!("GETSET {key} {value}"),
                (_, value) => format!("APPEND {key} {value}"),
            })
        };
        keys.iter().map(command).collect()
    }

    /// A key of each of two or more slots, in any order.
    fn spread_keys(&mut self) -> Words {
        let Self { slots, random, .. } = self;
        let mut keys: Words = slots.iter().map(|it| it[random.usize(..it.len())].clone()).collect();
        random.shuffle(&mut keys);
        keys.truncate(random.usize(2..=keys.len()));
        keys
    }

    fn key(&mut self) -> Word {
        self.spread_keys().swap_remove(0)
    }

    /// Returns a unique value. The lengths vary, so that a write often needs a new allocation.
    fn value(&mut self) -> String {
        self.values += 1;
        format!("{};{}", self.values, "x".repeat(self.random.usize(..3) * 20))
    }
}

fn words(line: &str) -> Words {
    line.split(' ').map(Word::from).collect()
}

fn single(line: &str) -> Request {
    Request::Single(Call::Command(words(line)))
}

fn transaction(commands: Vec<Words>) -> Request {
    Request::Transaction(commands.into_iter().map(Call::Command).collect())
}

fn script(commands: Vec<Words>, declared: usize) -> Request {
    Request::Single(Call::Script { commands, declared, spins: false })
}
