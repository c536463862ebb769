//! Tests the patterns of a store against exact counts.

use std::collections::BTreeMap;

use ringlane_base::{Database, HashSeed, SLOT_COUNT, glob};

use super::shape::{glob_of, shape_of};
use super::table::ROWS_MAX;
use super::*;
use crate::{Expiry, NewValue, Options, Removal, Store};

fn store() -> Store {
    let slots = 0..SLOT_COUNT as u16;
    Store::new(Options { hash_seed: HashSeed(7), random_seed: 7, databases: 16, slots })
}

fn set(store: &mut Store, database: u8, name: &str, bytes: usize) -> u64 {
    let key = store.key(Database(database), name.as_bytes());
    store.set(&key, NewValue::Text(&vec![b'v'; bytes]), Expiry::Never).unwrap();
    store.object(&key).unwrap().bytes as u64
}

fn read(store: &mut Store, name: &str) {
    store.get(&store.key(Database(0), name.as_bytes()));
}

fn report(store: &mut Store, samples: usize) -> PatternReport {
    let (mut census, mut report) =
        (PatternCensus::with_samples(store, samples), PatternReport::default());
    while !census.step(store) {}
    report.add_encoded(&census.into_report().encode()).unwrap();
    report
}

fn by_glob(report: &mut PatternReport) -> BTreeMap<String, Figures> {
    report.take_patterns().into_iter().map(|it| (String::from_utf8(it.1).unwrap(), it.2)).collect()
}

fn word(rng: &mut fastrand::Rng) -> String {
    (0..10).map(|_| rng.lowercase()).collect()
}

#[track_caller]
fn assert_close(estimate: u64, truth: u64) {
    assert!(estimate.abs_diff(truth) * 10 <= truth, "{estimate} for {truth}");
}

#[test]
fn identifiers_become_wildcards() {
    for (key, pattern) in [
        (":1:product:7", ":1:product:*"),
        ("user:7:cart", "user:*:cart"),
        ("user123", "user*"),
        ("{user:7}:9:2026-01-02", "{user:*}:*"),
        ("celery", "celery"),
        ("celery-task-meta-fa12bc34-abcd-4bad-9c1e-0123456789ab", "celery-task-meta-*"),
        ("/straße/7?page=2", "/straße/*"),
        ("a*b[c]:7", "a\\*b\\[c]:*"),
        ("id:\0\x01", "id:*"),
        ("", ""),
    ] {
        assert_eq!(String::from_utf8(glob_of(&shape_of(key.as_bytes()))).unwrap(), pattern);
    }
}

#[test]
fn any_keys_match_a_bounded_number_of_patterns_that_keep_their_sum() {
    for seed in 0..60 {
        let (mut rng, mut report) = (fastrand::Rng::with_seed(seed), PatternReport::default());
        let alphabet = &b"x:y/z-7ghijk.}*[\\\0\x01\xff"[..rng.usize(2..=20)];
        let (longest, databases) = ([6, 20, 400][rng.usize(..3)], [1, 3, 128][rng.usize(..3)]);
        let mut keys = Vec::new();
        for _ in 0..1000 {
            let key: Vec<u8> =
                (0..rng.usize(..longest)).map(|_| *rng.choice(alphabet).unwrap()).collect();
            let database = Database(rng.u8(..databases));
            report.add_sample(database, &shape_of(&key), Figures { keys: 1, ..Figures::default() });
            keys.push((database, key));
        }
        let patterns = report.take_patterns();
        assert!(patterns.len() <= ROWS_MAX / 2, "seed {seed}");
        assert_eq!(patterns.iter().map(|it| it.2.keys).sum::<u64>(), 1000, "seed {seed}");
        for (database, key) in keys.iter().filter(|it| !it.1.is_empty()) {
            let matches = patterns.iter().any(|it| it.0 == *database && glob::matches(&it.1, key));
            assert!(matches, "seed {seed}: {}", key.escape_ascii());
        }
    }
}

#[test]
fn a_sample_finds_rare_large_keys_and_small_databases() {
    let (mut store, mut rng) = (store(), fastrand::Rng::with_seed(1));
    let mut keys = Vec::new();
    for number in 0..200_000 {
        let (database, pattern, bytes) = match number {
            ..5 => (0, "{queue}:report:*", 1 << 20),
            5..15 => (3, "query:*", 10),
            15 => (0, "settings", 10),
            _ if number % 100 == 0 => (0, "page:*", 1 << rng.usize(6..15)),
            _ if number % 3 == 0 => (0, "{queue}:*", 20),
            _ => (0, "user:*:cart", 10),
        };
        let id = if pattern.starts_with("user") { word(&mut rng) } else { number.to_string() };
        let name = pattern.replace('*', &id);
        set(&mut store, database, &name, bytes);
        keys.push((pattern, database, name));
    }
    let mut truth = BTreeMap::<&str, (u64, u64)>::new();
    for (pattern, database, name) in keys {
        let object = store.object(&store.key(Database(database), name.as_bytes())).unwrap();
        let sums = truth.entry(pattern).or_default();
        *sums = (sums.0 + 1, sums.1 + object.bytes as u64);
    }
    read(&mut store, "settings");
    let mut report = report(&mut store, 1 << 15);
    assert!(report.largest_keys()[..5].iter().all(|it| it.name.starts_with(b"{queue}:report:")));
    let found = by_glob(&mut report);
    assert!(found.keys().eq(truth.keys()), "{found:?}");
    for (pattern, (keys, bytes)) in truth {
        assert_close(found[pattern].keys, keys);
        assert_close(found[pattern].bytes, bytes);
    }
}

#[test]
fn reads_in_a_loop_are_told_apart_among_random_keys() {
    let (mut store, mut rng) = (store(), fastrand::Rng::with_seed(1));
    set(&mut store, 0, "product:1", 1);
    for number in 0..400_000 {
        match number % 16 {
            0 => read(&mut store, "product:1"),
            1..4 if number >= 240_000 => read(&mut store, &format!("late:{}", word(&mut rng))),
            _ => read(&mut store, &word(&mut rng)),
        }
    }
    store.repeating(|store| read(store, "product:1"));
    store.remove(&store.key(Database(0), b"product:1"), Removal::Evicted);
    let found = by_glob(&mut report(&mut store, 100));
    assert_eq!(found["product:*"], Figures { hits: 25_000, evictions: 1, ..Figures::default() });
    assert_close(found["late:*"].misses, 30_000);
    assert_close(found["*"].misses, 345_000);
}

#[test]
fn format_version_1_opens_and_damage_is_refused() {
    let mut store = store();
    let bytes = set(&mut store, 2, "k:1", 1).to_le_bytes();
    let one = 1u64.to_le_bytes();
    let parts: [&[u8]; 7] =
        [b"\x01\x01\0\x02\x03k:\0", &one, &one, &bytes, &[0; 24], b"\x01\0\x02\x03k:1\0", &bytes];
    let sample = parts.concat();
    assert_eq!(report(&mut store, 100).encode(), sample);
    for length in 0..sample.len() {
        assert!(PatternReport::default().add_encoded(&sample[..length]).is_err());
    }
}
