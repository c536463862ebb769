//! This module remembers the keys that were evicted while Redis's log is replayed, and decides which later commands may run.
//! A command on such a key would fail or build a partial value, and one that reads it would pass that on to other keys.

use std::collections::{BTreeMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use ringlane_base::Database;
use ringlane_command::{Args, CommandSpec, Flags, FormedKeys, table};
use ringlane_store::{Classes, DATABASES_MAX};

/// One evicted key is remembered for every so many bytes of `maxmemory`, so that the hashes take about half of it at most.
const LIMIT_BYTES_PER_KEY: u64 = 32;
/// A smaller `maxmemory` counts as this one.
const LIMIT_BYTES_MIN: u64 = 32 << 20;

/// The commands whose result does not depend on what their keys held. SET has options that do.
const REPLACING: [&str; 6] = ["del", "unlink", "mset", "setex", "psetex", "restore"];
const EXPIRY_OPTIONS: [&str; 4] = ["ex", "px", "exat", "pxat"];
const EXPIRING: [&str; 4] = ["expire", "pexpire", "expireat", "pexpireat"];

/// What to do with a command.
#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Run,
    /// It is left out. These keys would lack its change, so they have to be deleted.
    Skip(Vec<(Database, Vec<u8>)>),
    /// Leaving it out could lose a key that must not be evicted, so the log has to be loaded without evicting.
    NeedsAllKeys,
}

pub struct Evicted {
    /// The policy protects the keys without an expiry.
    is_volatile: bool,
    classes: Classes,
    hasher: RandomState,
    /// The 64-bit hashes of the keys in each database.
    hashes: BTreeMap<Database, HashSet<u64>>,
    selected: Database,
}

impl Evicted {
    pub fn new(is_volatile: bool, classes: Classes) -> Self {
        let (hasher, selected) = (RandomState::new(), Database(0));
        Self { is_volatile, classes, hasher, hashes: BTreeMap::new(), selected }
    }

    /// The number of keys that the log has at this point, and the stores lack.
    pub fn count(&self) -> usize {
        self.hashes.values().map(HashSet::len).sum()
    }

    pub fn insert(&mut self, database: Database, key: &[u8]) {
        self.hashes.entry(database).or_default().insert(self.hasher.hash_one(key));
    }

    /// Fails if there are too many keys to remember under this `maxmemory`.
    pub fn check_size(&self, limit_bytes: u64) -> Result<(), String> {
        let keys_max = limit_bytes.max(LIMIT_BYTES_MIN) / LIMIT_BYTES_PER_KEY;
        if self.count() as u64 > keys_max {
            return Err(format!(
                "more than {keys_max} of its keys do not fit into memory, so maxmemory has to be raised"
            ));
        }
        Ok(())
    }

    /// The database of the next command.
    pub fn selected(&self) -> Database {
        self.selected
    }

    /// Takes the next command of the log, which is not empty.
    pub fn judge(&mut self, words: &[&[u8]]) -> Verdict {
        self.follow_databases(words);
        if self.hashes.is_empty() {
            return Verdict::Run;
        }
        let Ok(spec) = table::resolve_own(words) else {
            // Any of its arguments may be a key.
            let needs_key = words[1..].iter().any(|word| self.has(self.selected, word));
            return if needs_key { Verdict::NeedsAllKeys } else { Verdict::Run };
        };
        if spec.runs_script() || spec.formed_keys(words.len(), |at| words[at]) != FormedKeys::None {
            return Verdict::NeedsAllKeys;
        }
        let (args, mut keys) = (Args::new(words, &[]), Vec::new());
        spec.visit_keys(args, self.selected, DATABASES_MAX, &mut |database, key| {
            keys.push((database, key.to_vec()));
        });
        if !keys.iter().any(|(database, key)| self.has(*database, key)) {
            return Verdict::Run;
        }
        if is_replacing(spec, words) {
            for (database, key) in keys {
                self.hashes.entry(database).or_default().remove(&self.hasher.hash_one(&key[..]));
            }
            return Verdict::Run;
        }
        if self.is_volatile && !(keys.len() == 1 && leaves_an_expiry(spec)) {
            return Verdict::NeedsAllKeys;
        }
        let changed = keys.into_iter().enumerate().filter(|(index, (database, key))| {
            !spec.flags_of_key(args, *index).starts_with("RO") && !self.has(*database, key)
        });
        let changed: Vec<_> = changed.map(|(_, name)| name).collect();
        if changed.iter().any(|(_, key)| self.classes.find(key).is_some_and(|it| it.1.is_kept)) {
            return Verdict::NeedsAllKeys;
        }
        for (database, key) in &changed {
            self.insert(*database, key);
        }
        Verdict::Skip(changed)
    }

    fn has(&self, database: Database, key: &[u8]) -> bool {
        self.hashes.get(&database).is_some_and(|it| it.contains(&self.hasher.hash_one(key)))
    }

    /// A malformed command changes nothing here, and fails when it runs.
    fn follow_databases(&mut self, words: &[&[u8]]) {
        let is = |name: &[u8]| words[0].eq_ignore_ascii_case(name);
        let database = |at: usize| str::from_utf8(words.get(at)?).ok()?.parse().ok().map(Database);
        if is(b"select") {
            self.selected = database(1).unwrap_or(self.selected);
        } else if is(b"flushall") {
            self.hashes.clear();
        } else if is(b"flushdb") {
            self.hashes.remove(&self.selected);
        } else if is(b"swapdb")
            && let (Some(a), Some(b)) = (database(1), database(2))
        {
            let moved = [(a, b), (b, a)].map(|(from, to)| Some((to, self.hashes.remove(&from)?)));
            self.hashes.extend(moved.into_iter().flatten());
        }
    }
}

fn is_replacing(spec: &CommandSpec, words: &[&[u8]]) -> bool {
    let is_expiry =
        |word: &[u8]| EXPIRY_OPTIONS.iter().any(|it| word.eq_ignore_ascii_case(it.as_bytes()));
    REPLACING.contains(&spec.name)
        || (spec.name == "set" && (words.len() == 3 || (words.len() == 5 && is_expiry(words[3]))))
}

/// Whether a key with an expiry still has one after the command. One that is emptied may come back without it.
fn leaves_an_expiry(spec: &CommandSpec) -> bool {
    let sets = spec.name == "set" || spec.flags.intersects(Flags::SETS_NEXT | Flags::SETS_LAST);
    EXPIRING.contains(&spec.name) || (spec.flags.contains(Flags::DENYOOM) && !sets)
}

#[cfg(test)]
mod tests {
    use ringlane_store::Class;

    use super::*;

    /// Judges the commands after the key `e` has been evicted, and describes the verdict on the last one.
    fn verdict(is_volatile: bool, commands: &str) -> String {
        let kept = Class::parse(&["jobs", "job:", "evict", "no"]).unwrap();
        let mut evicted = Evicted::new(is_volatile, Classes::default().with(kept).unwrap());
        evicted.insert(Database(0), b"e");
        let verdicts = commands.split("; ").map(|command| {
            evicted.judge(&command.split(' ').map(str::as_bytes).collect::<Vec<_>>())
        });
        match verdicts.collect::<Vec<_>>().pop().unwrap() {
            Verdict::Run => "run".to_owned(),
            Verdict::NeedsAllKeys => "all".to_owned(),
            Verdict::Skip(keys) => keys.iter().fold("skip".to_owned(), |text, (database, key)| {
                format!("{text} {}/{}", database.0, key.escape_ascii())
            }),
        }
    }

    #[test]
    fn no_command_runs_that_depends_on_an_evicted_key() {
        for (commands, expected) in [
            ("APPEND a 1", "run"),
            ("APPEND e 1", "skip"),
            ("SET e 1 PXAT 5; INCR e", "run"),
            ("SET e 1 XX; INCR e", "skip"),
            ("SET e 1 KEEPTTL; INCR e", "skip"),
            ("DEL a e; HSET e f v", "run"),
            ("SUNIONSTORE to a e", "skip 0/to"),
            ("LMOVE a e LEFT LEFT", "skip 0/a"),
            ("RENAME e a; INCR a", "skip"),
            ("MOVE e 2", "skip 2/e"),
            ("COPY e a DB 3", "skip 3/a"),
            ("SELECT 1; INCR e", "run"),
            ("SELECT 1; DEL e; FLUSHDB; SELECT 0; INCR e", "skip"),
            ("SWAPDB 0 1; INCR e", "run"),
            ("SWAPDB 0 1; SELECT 1; INCR e", "skip"),
            ("FLUSHALL; INCR e", "run"),
            ("LMOVE e job:1 LEFT LEFT", "all"),
            ("SORT a BY * STORE to", "all"),
            ("EVAL return 0", "all"),
            ("UNKNOWN a e", "all"),
        ] {
            assert_eq!(verdict(false, commands), expected, "{commands}");
        }
    }

    #[test]
    fn the_number_of_keys_is_limited() {
        let mut evicted = Evicted::new(false, Classes::default());
        evicted.hashes.insert(Database(0), (0..1 << 20).collect());
        assert_eq!(evicted.check_size(1), Ok(()));
        evicted.insert(Database(1), b"key");
        assert!(evicted.check_size(1).unwrap_err().contains("maxmemory"));
        assert_eq!(evicted.check_size(2 * LIMIT_BYTES_MIN), Ok(()));
    }

    #[test]
    fn a_volatile_policy_loses_no_key_that_may_end_without_an_expiry() {
        for (commands, expected) in [
            ("SET e 1", "run"),
            ("INCR e", "skip"),
            ("PEXPIREAT e 5", "skip"),
            ("PERSIST e", "all"),
            ("GETSET e 1", "all"),
            ("SET e 1 XX", "all"),
            ("LPOP e", "all"),
            ("COPY e a", "all"),
        ] {
            assert_eq!(verdict(true, commands), expected, "{commands}");
        }
    }
}
