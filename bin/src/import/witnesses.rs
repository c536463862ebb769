//! This module keeps a sample of the keys that a target must have, judging by the commands that it was sent. They show a
//! loss at the target if the source may not be read.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

const KEYS_MAX: usize = 1024;
const KEY_BYTES_MAX: usize = 512;

/// In a replication stream, the first key of these commands exists afterwards.
const CREATING: [&str; 12] = [
    "SET", "RESTORE", "MSET", "HSET", "HMSET", "SADD", "ZADD", "LPUSH", "RPUSH", "XADD", "INCR",
    "INCRBY",
];

/// These can remove keys that they do not name.
const SWEEPING: [&str; 6] = ["FLUSHALL", "FLUSHDB", "SWAPDB", "EVAL", "EVALSHA", "FCALL"];

#[derive(Default)]
pub struct Witnesses {
    /// Each with its database.
    keys: HashMap<Vec<u8>, i64>,
    /// A key is in the sample if its hash ends with so many zero bits.
    zero_bits: u32,
    hasher: RandomState,
    /// A key has been written, so an empty sample does not stand for an empty source.
    has_seen_key: bool,
}

impl Witnesses {
    pub fn note(&mut self, database: i64, words: &[&[u8]]) {
        let [name, arguments @ ..] = words else { return };
        let is = |other: &str| name.eq_ignore_ascii_case(other.as_bytes());
        if let Some(key) = arguments.first().filter(|_| CREATING.into_iter().any(is)) {
            self.has_seen_key = true;
            self.add(database, key);
        } else if SWEEPING.into_iter().any(is) {
            self.clear();
        } else if !is("PEXPIREAT") {
            for word in arguments.iter().filter(|word| word.len() <= KEY_BYTES_MAX) {
                self.keys.remove(*word);
            }
            if self.keys.is_empty() {
                self.clear();
            }
        }
    }

    pub fn clear(&mut self) {
        self.keys.clear();
        self.zero_bits = 0;
    }

    pub fn are_all_lost(&self) -> bool {
        self.has_seen_key && self.keys.is_empty()
    }

    /// The keys with their databases, ordered by those.
    pub fn into_keys(self) -> Vec<(i64, Vec<u8>)> {
        let mut keys: Vec<_> =
            self.keys.into_iter().map(|(key, database)| (database, key)).collect();
        keys.sort_unstable();
        keys
    }

    fn add(&mut self, database: i64, key: &[u8]) {
        let zero_bits = |key: &[u8]| self.hasher.hash_one(key).trailing_zeros();
        if key.len() <= KEY_BYTES_MAX && zero_bits(key) >= self.zero_bits {
            self.keys.insert(key.to_vec(), database);
        }
        if self.keys.len() > KEYS_MAX {
            self.zero_bits += 1;
            self.keys.retain(|key, _| zero_bits(key) >= self.zero_bits);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn after(commands: impl IntoIterator<Item = String>) -> Vec<String> {
        let mut witnesses = Witnesses::default();
        for command in commands {
            witnesses.note(0, &command.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        witnesses.into_keys().into_iter().map(|it| String::from_utf8(it.1).unwrap()).collect()
    }

    #[test]
    fn a_key_that_a_command_may_have_removed_is_no_witness() {
        for (commands, keys) in [
            ("set a 1,HSET b f v,PEXPIREAT b 5", "a b"),
            ("RPUSH a x,SET b 1,LPOP a", "b"),
            ("SET a 1,SET b 1,SET c 1,DEL a b", "c"),
            ("SET a 1,flushdb,SET b 1", "b"),
        ] {
            assert_eq!(after(commands.split(',').map(str::to_owned)).join(" "), keys);
        }
    }

    #[test]
    fn a_sweep_leaves_nothing_to_check() {
        let mut witnesses = Witnesses::default();
        for (name, are_lost) in [("PING", false), ("SET", false), ("SWAPDB", true)] {
            witnesses.note(0, &[name.as_bytes(), b"0", b"1"]);
            assert_eq!(witnesses.are_all_lost(), are_lost, "{name}");
        }
    }

    #[test]
    fn the_sample_is_bounded() {
        let count = after((0..20 * KEYS_MAX).map(|it| format!("SET {it} 1"))).len();
        assert!((KEYS_MAX / 4..=KEYS_MAX).contains(&count), "{count}");
    }
}
