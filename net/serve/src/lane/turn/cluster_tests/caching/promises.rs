//! This file generates the clients' random commands, and checks their replies against what `docs/caching.md` promises.
//! Each written value is a new number.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use ringlane_base::Millis;
use ringlane_io::clock;
use ringlane_resp::Value;

use super::cluster::HASH_TAGS;
use super::origin::Origin;

pub const STALE_READ: &str = "a read is stale";
pub const TWO_HOLDERS: &str = "a lock has two holders";
pub const LOST_WRITE: &str = "the origin lacks a write";
pub const OLDER_THAN_ORIGIN: &str = "a read is older than a delivered write";

const TAGS: [&str; 3] = ["red", "green", "blue"];
const LOCK_MS: u64 = 4000;
/// The errors that a failover may cause.
const FAILOVER_ERRORS: [&str; 3] = ["UNKNOWN", "CLUSTERDOWN", "NOREPLICAS"];

/// A key with one of its values. None stands for a row that has never been written.
type Fact = (String, Option<u64>);

/// A command, and what its reply means.
pub type Command = (String, Meaning);

pub enum Meaning {
    Nothing,
    /// The reply must be none of these.
    Read {
        outdated: Vec<Option<u64>>,
    },
    /// The reply must be none of the values that the origin had already replaced when the read began.
    ReadDelivered {
        replaced: Vec<Option<u64>>,
    },
    Change {
        adds: Option<Fact>,
        outdates: Vec<Fact>,
    },
    Lock {
        key: String,
        until: Millis,
        above: u64,
    },
    Class {
        exists: bool,
    },
}

#[derive(Clone, Copy, Default)]
struct Lock {
    greatest_token: u64,
    held_until: Option<Millis>,
}

#[derive(Default)]
pub struct Promises {
    last_value: u64,
    /// The acknowledged writes that a read may still return.
    current: BTreeSet<Fact>,
    outdated: BTreeMap<String, Vec<Option<u64>>>,
    locks: BTreeMap<String, Lock>,
    /// The class of the keys that begin with `item:` certainly exists.
    has_class: bool,
}

/// The keys with tags. Each ends with its tag.
pub fn items() -> Vec<String> {
    HASH_TAGS.iter().flat_map(|slot| TAGS.map(|tag| format!("item:{slot}:{tag}"))).collect()
}

/// The keys with an origin.
pub fn rows() -> [String; HASH_TAGS.len()] {
    HASH_TAGS.map(|slot| format!("row:{slot}"))
}

/// The keys that are written through at the level `async`, and never expire.
pub fn users() -> [String; HASH_TAGS.len()] {
    HASH_TAGS.map(|slot| format!("user:{slot}"))
}

pub fn read_delivered(key: &str, origin: &Origin) -> Command {
    let replaced = origin.replaced(key.as_bytes()).into_iter().map(|it| it.map(number)).collect();
    (format!("GET {key}"), Meaning::ReadDelivered { replaced })
}

fn number(digits: &[u8]) -> u64 {
    str::from_utf8(digits).unwrap().parse().unwrap()
}

impl Promises {
    pub fn draw(&mut self, random: &mut Rng, origin: &Origin) -> Command {
        let (item, row) = (random.choice(items()).unwrap(), random.choice(rows()).unwrap());
        let tag = random.choice(TAGS).unwrap();
        match random.u8(..36) {
            0..7 => self.read(&item),
            7..12 => self.write_item(item),
            12..14 => (format!("DEL {item}"), Meaning::Nothing),
            14..18 => self.invalidate(&format!("TAGS unused {tag}"), tag),
            18 => self.invalidate(&format!("MATCH item:*{tag}"), tag),
            19 => self.invalidate(&format!("KEYS {item}"), &item),
            20..22 => self.read(&row),
            22..25 => self.write_row(row, random.choice(["", " PX 200"]).unwrap()),
            25..28 => self.write_user(&random.choice(users()).unwrap()),
            28 => read_delivered(&random.choice([users(), rows()].concat()).unwrap(), origin),
            _ => self.use_lock(random),
        }
    }

    /// Returns a random command that creates, invalidates or deletes the class. Only one client may send these.
    pub fn draw_for_class(&mut self, random: &mut Rng) -> Command {
        if !self.has_class {
            ("CLASS SET items item:".to_owned(), Meaning::Class { exists: true })
        } else if random.bool() {
            self.invalidate("CLASS items", "item:")
        } else {
            self.has_class = false;
            ("CLASS DEL items".to_owned(), Meaning::Class { exists: false })
        }
    }

    pub fn read(&self, key: &str) -> Command {
        let outdated = self.outdated.get(key).cloned().unwrap_or_default();
        (format!("GET {key}"), Meaning::Read { outdated })
    }

    /// The write is `async`, so a failover may bring the previous value back.
    pub fn write_item(&mut self, key: String) -> Command {
        self.last_value += 1;
        let line =
            format!("SET {key} {} TAGS 1 {}", self.last_value, key.rsplit(':').next().unwrap());
        (line, Meaning::Change { adds: Some((key, Some(self.last_value))), outdates: Vec::new() })
    }

    fn write_row(&mut self, key: String, options: &str) -> Command {
        self.last_value += 1;
        let line = format!("SET {key} {}{options}", self.last_value);
        let outdates = self.current_of(&key).into_iter().chain([(key.clone(), None)]).collect();
        (line, Meaning::Change { adds: Some((key, Some(self.last_value))), outdates })
    }

    pub fn write_user(&mut self, key: &str) -> Command {
        self.last_value += 1;
        (format!("SET {key} {}", self.last_value), Meaning::Nothing)
    }

    fn invalidate(&self, arguments: &str, part_of_keys: &str) -> Command {
        let outdates = self.current_of(part_of_keys);
        (format!("INVALIDATE {arguments}"), Meaning::Change { adds: None, outdates })
    }

    fn current_of(&self, part_of_keys: &str) -> Vec<Fact> {
        self.current.iter().filter(|(key, _)| key.contains(part_of_keys)).cloned().collect()
    }

    fn use_lock(&mut self, random: &mut Rng) -> Command {
        let key = format!("lock:{}", random.choice(HASH_TAGS).unwrap());
        let lock = self.locks.entry(key.clone()).or_default();
        if random.bool() && lock.held_until.take().is_some() {
            return (format!("UNLOCK {key} {}", lock.greatest_token), Meaning::Nothing);
        }
        let line = format!("LOCK {key} {LOCK_MS}{}", random.choice(["", "", " WAIT 200"]).unwrap());
        let until = clock::now().steady.plus(LOCK_MS);
        (line, Meaning::Lock { key, until, above: lock.greatest_token })
    }

    pub fn check(&mut self, meaning: Meaning, reply: &Value) -> Result<(), &'static str> {
        if let Value::Error(text) = reply {
            let is_excused = FAILOVER_ERRORS.iter().any(|code| text.starts_with(code.as_bytes()));
            return is_excused.then_some(()).ok_or("an error is unexpected");
        }
        let value = if let Value::Bulk(digits) = reply { Some(number(digits)) } else { None };
        match meaning {
            Meaning::Read { outdated } if outdated.contains(&value) => return Err(STALE_READ),
            Meaning::ReadDelivered { replaced } if replaced.contains(&value) => {
                return Err(OLDER_THAN_ORIGIN);
            }
            Meaning::Read { .. } | Meaning::ReadDelivered { .. } | Meaning::Nothing => {}
            Meaning::Change { adds, outdates } => {
                self.current.extend(adds);
                for fact in outdates {
                    self.current.remove(&fact);
                    self.outdated.entry(fact.0).or_default().push(fact.1);
                }
            }
            Meaning::Lock { key, until, above } => {
                let Some(token) = value else { return Ok(()) };
                let (lock, now) = (self.locks.entry(key).or_default(), clock::now().steady);
                if token <= above {
                    return Err("a fencing token goes back");
                }
                lock.greatest_token = lock.greatest_token.max(token);
                if now < until && lock.held_until.replace(until).is_some_and(|other| now < other) {
                    return Err(TWO_HOLDERS);
                }
            }
            Meaning::Class { exists } => self.has_class = exists,
        }
        Ok(())
    }

    pub fn is_outdated(&self, key: &str, value: Option<&[u8]>) -> bool {
        self.outdated.get(key).is_some_and(|values| values.contains(&value.map(number)))
    }
}
