//! Records what each region has applied, and judges the regions once their links have worked for a while.
//!
//! | verdict | meaning |
//! |---|---|
//! | differs | Two regions hold different values of a key. |
//! | stale | A region holds a value although some region has applied a later write or delete of it. |
//! | order | A write got a smaller version than one that its region had applied before. |
//! | count | A counter lacks an increment that some region has. |
//! | lost | A region lacks a value that all regions held, and that nobody has touched since. |
//! | missing | A region lacks a value that it had no reason to lose. |

use std::collections::{BTreeMap, BTreeSet};

use ringlane_base::Shard;
use ringlane_base::wire::{Reader, Wire};
use ringlane_store::regions::{Allowance, Content, Dot, Scan, State};
use ringlane_store::{Key, Store, Value};

/// The keys with this prefix only fill summaries, and are not judged.
pub const FLOOD_PREFIX: &str = "copy:flood";

/// What a run may do besides writes, failovers and faults of the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    Calm,
    /// The first region evicts.
    Evicting,
    /// All regions evict far more than their summaries can hold. That must cost no session and no increment.
    Crowded,
    /// They also forget tombstones too early, which must cost nothing that all hold.
    Forgetful,
    /// All regions evict, expire, flush, run out of room for tombstones and start from old disks.
    Rough,
}

impl Severity {
    /// Whether the run begins with keys that all regions hold.
    pub fn has_idle_keys(self) -> bool {
        matches!(self, Self::Crowded | Self::Forgetful)
    }
}

/// What a region knows about a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fact {
    Held(Dot),
    /// Nothing older is valid.
    Tombstone(Dot),
    /// A flush has removed the value that this operation wrote.
    Flushed(i64),
    /// A counter had this total. Each increment adds a bit of its own.
    Counted(i64),
}

/// The facts of one region, with the times at which it learned them. It loses them together with its data.
#[derive(Default)]
pub struct Knowledge(BTreeMap<(Shard, Vec<u8>), BTreeMap<Fact, u64>>);

impl Knowledge {
    pub fn learn(&mut self, shard: Shard, key: &[u8], fact: Fact, at: u64) {
        self.0.entry((shard, key.to_vec())).or_default().entry(fact).or_insert(at);
    }

    /// Learns all that a shard holds.
    pub fn observe(&mut self, store: &mut Store, shard: Shard, at: u64) {
        let (mut states, mut allowance) = (Vec::new(), Allowance::UNLIMITED);
        store.send_scan(&mut Scan::new(shard), |_| true, &mut allowance, &mut states);
        let mut reader = Reader::new(&states);
        while !reader.is_empty() {
            let State { key, dot, content, .. } =
                State::read(&mut reader).expect("the store wrote it");
            if key.bytes.starts_with(FLOOD_PREFIX.as_bytes()) {
                continue;
            }
            let fact = if key.bytes.starts_with(b"sum") {
                Fact::Counted(read(store, &store.key(key.database, key.bytes)).unwrap_or(0))
            } else if matches!(content, Content::Tombstone) {
                Fact::Tombstone(dot)
            } else {
                Fact::Held(dot)
            };
            self.learn(shard, key.bytes, fact, at);
        }
    }

    pub fn lose(&mut self, shard: Shard, since: u64) {
        for (_, facts) in self.0.iter_mut().filter(|((of, _), _)| *of == shard) {
            facts.retain(|_, at| *at < since);
        }
    }

    pub fn about(&self, shard: Shard, key: &str) -> BTreeSet<Fact> {
        self.0.get(&(shard, key.into())).into_iter().flat_map(BTreeMap::keys).copied().collect()
    }
}

impl Fact {
    pub fn dot(self) -> Option<Dot> {
        match self {
            Self::Held(dot) | Self::Tombstone(dot) => Some(dot),
            Self::Flushed(_) | Self::Counted(_) => None,
        }
    }
}

/// Every value is the number of the operation that wrote it, or the total of a counter.
pub fn read(store: &mut Store, key: &Key<'_>) -> Option<i64> {
    match store.peek(key)? {
        Value::Integer(value) => Some(value),
        other => panic!("a key holds {other:?}"),
    }
}

/// The state of one key at the end of a run.
pub struct Evidence {
    pub severity: Severity,
    /// The dots of the clients' writes and deletes of the key, by the number of the operation.
    pub written: BTreeMap<i64, Dot>,
    /// The value and the facts of each region.
    pub values: Vec<Option<i64>>,
    pub facts: Vec<BTreeSet<Fact>>,
}

impl Evidence {
    pub fn judge_copy(&self) -> Result<(), &'static str> {
        self.judge_value(self.severity)
    }

    /// Judges a key of a class with `evict no`.
    pub fn judge_kept(&self) -> Result<(), &'static str> {
        self.judge_value(if self.severity <= Severity::Crowded {
            Severity::Calm
        } else {
            self.severity
        })
    }

    pub fn judge_idle(&self) -> Result<(), &'static str> {
        if self.severity.has_idle_keys() && self.values.iter().any(|it| *it != Some(1)) {
            Err("lost")
        } else {
            Ok(())
        }
    }

    fn judge_value(&self, severity: Severity) -> Result<(), &'static str> {
        let newest = self.known_writes().map(|(_, dot)| dot).max();
        if self.held().min() != self.held().max() {
            return Err("differs");
        }
        if self.holds_flushed()
            || self.held().any(|value| self.written.get(&value).copied() < newest)
        {
            return Err("stale");
        }
        let had_newest =
            |facts: &BTreeSet<Fact>| newest.is_some_and(|dot| facts.contains(&Fact::Held(dot)));
        let must_hold = |region: usize| match severity {
            Severity::Calm => self.facts.iter().any(had_newest),
            Severity::Evicting => region > 0 && had_newest(&self.facts[region]),
            Severity::Crowded | Severity::Forgetful | Severity::Rough => false,
        };
        let is_missing =
            self.values.iter().enumerate().any(|(region, it)| it.is_none() && must_hold(region));
        if is_missing { Err("missing") } else { Ok(()) }
    }

    pub fn judge_invalidate(&self) -> Result<(), &'static str> {
        let last = self.known_writes().map(|(operation, _)| operation).max();
        if self.held().any(|filled| Some(filled) < last) { Err("stale") } else { Ok(()) }
    }

    pub fn judge_sum(&self) -> Result<(), &'static str> {
        let add =
            |all, fact: &Fact| if let Fact::Counted(total) = fact { all | total } else { all };
        let total = self.facts.iter().flatten().fold(0, add);
        if self.severity <= Severity::Crowded
            && self.values.iter().any(|it| it.unwrap_or(0) != total)
        {
            return Err("count");
        }
        if self.held().min() == self.held().max() { Ok(()) } else { Err("differs") }
    }

    fn held(&self) -> impl Iterator<Item = i64> {
        self.values.iter().flatten().copied()
    }

    fn holds_flushed(&self) -> bool {
        self.held()
            .any(|value| self.facts.iter().any(|facts| facts.contains(&Fact::Flushed(value))))
    }

    /// The writes and deletes that some region has applied and not lost.
    fn known_writes(&self) -> impl Iterator<Item = (i64, Dot)> {
        let writes = self.written.iter().map(|(operation, dot)| (*operation, *dot));
        writes.filter(|(_, dot)| self.facts.iter().flatten().any(|fact| fact.dot() == Some(*dot)))
    }
}
