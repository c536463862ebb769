//! These tests load files that are much larger than memory into stores with cold files, and save those stores.

use std::sync::atomic::Ordering::Relaxed;

use fastrand::Rng;
use ringlane_base::{Database, Owners};
use ringlane_store::{DiskFaults, Expiry, NewValue, Policy, Removal};

use super::host::{Contents, Threads};
use super::writer::{STANDALONE, Writer};
use super::{save, save_host};
use crate::journal::Chain;
use crate::load::{self, LoadError, Options};

const POOL: usize = 8 << 20;
const KEYS: usize = 10_000;
const VALUE_BYTES: usize = 8000;
const FILE_BYTES: u64 = 128 << 20;

fn name(number: usize) -> String {
    format!("{{{}}}{number}", number / 4)
}

/// Every hundredth key is hot.
fn filled(keys: usize) -> Writer {
    let mut writer = Writer::new(Owners::in_runs(2));
    for number in 0..keys {
        let (name, text) = (name(number), number.to_le_bytes().repeat(VALUE_BYTES / 8));
        let (store, key) = writer.key(0, &name);
        store.set(&key, NewValue::Text(&text), Expiry::Never).unwrap();
        assert!(number % 100 != 0 || (0..3).all(|_| store.touch(&key)));
    }
    writer.rewrite();
    writer
}

fn edited(seed: u64) -> Writer {
    let (mut writer, mut rng) = (filled(KEYS / 4), Rng::with_seed(seed));
    for round in 0..4000 {
        let number = rng.usize(..KEYS / 4);
        let (name, target) = (name(number), name(number ^ rng.usize(1..4)));
        let (store, key) = writer.key(u8::from(round > 2000), &name);
        let target = store.key(key.database, target.as_bytes());
        match rng.u8(..8) {
            0 => drop(store.remove(&key, Removal::Deleted)),
            1 => drop(store.rename(&key, &target)),
            2 | 3 => drop(store.copy(&key, &target)),
            4 => drop(store.set_range(&key, 100, b"patch")),
            _ => drop(store.append(&key, b"more")),
        }
        if round == 2000 {
            writer.stores.iter_mut().for_each(|it| it.swap(Database(0), Database(1)));
        } else if rng.u8(..10) == 0 {
            writer.commit();
        }
    }
    writer.commit();
    writer
}

fn host(lanes: u16, policy: Policy, file_bytes: u64) -> Threads {
    let host = Threads::limited(Owners::in_runs(lanes), POOL, policy);
    host.enable_cold(file_bytes, POOL);
    host.set_faults(DiskFaults { delay_steps_max: 8, ..DiskFaults::default() });
    host
}

/// Saves the stores, and returns what stores without cold files load from that.
fn saved_contents(host: &Threads) -> Contents {
    let (file, plain) = (tempfile::NamedTempFile::new().unwrap(), Threads::new(Owners::in_runs(1)));
    let keys = save_host(host, file.path());
    assert_eq!(load::rdb(file.path(), &plain, STANDALONE).unwrap().keys, keys);
    plain.contents()
}

fn assert_within_limit(host: &Threads) {
    let peak = host.peak_bytes.load(Relaxed);
    assert!(peak <= POOL + POOL / 16, "{peak}");
}

#[test]
fn ten_times_the_memory_is_loaded_and_hot_keys_stay_in_memory() {
    let mut writer = filled(KEYS);
    let (path, chain) = (save(&mut writer), Chain::scan(writer.path()).unwrap().unwrap());
    for (lanes, policy, is_cluster) in
        [(2, Policy::Adaptive, false), (1, Policy::NoEviction, false), (1, Policy::Adaptive, true)]
    {
        let (host, options) =
            (host(lanes, policy, FILE_BYTES), Options { is_cluster, ..STANDALONE });
        if is_cluster {
            load::journal(&chain, &host, options)
        } else {
            load::rdb(&path, &host, options)
        }
        .unwrap();
        assert_within_limit(&host);
        if lanes == 1 {
            let store = host.stores().next().unwrap();
            assert!(
                (0..KEYS)
                    .step_by(100)
                    .all(|it| !store.is_cold(&store.key(Database(0), name(it).as_bytes())))
            );
        }
        assert!(saved_contents(&host) == writer.expected(), "the contents differ");
    }
}

#[test]
fn effects_on_values_that_the_load_has_spilled_give_the_right_values() {
    for seed in 0..std::env::var("RINGLANE_SEEDS").map_or(2, |it| it.parse().unwrap()) {
        let (mut writer, host) =
            (edited(seed), host(1 + seed as u16 % 2, Policy::Adaptive, 32 << 20));
        assert_eq!(writer.load(&host).unwrap().skipped_keys, 0, "seed {seed}");
        assert!(host.stores().all(|it| it.stats().cold.reads > 100), "seed {seed}");
        assert_within_limit(&host);
        assert!(saved_contents(&host) == writer.expected(), "seed {seed}");
    }
}

#[test]
fn a_full_or_failing_file_costs_keys_but_makes_no_partial_value() {
    let mut writer = edited(0);
    let expected = writer.expected();
    for (file_bytes, read_errors) in [(8 << 20, 0.0), (FILE_BYTES, 0.1)] {
        let host = host(2, Policy::Adaptive, file_bytes);
        host.set_faults(DiskFaults { read_errors, ..DiskFaults::default() });
        assert!(writer.load(&host).unwrap().skipped_keys > 0);
        let contents = saved_contents(&host);
        assert!(contents.values().any(|it| it.0[0].len() > VALUE_BYTES));
        assert!(contents.iter().all(|(key, state)| expected.get(key) == Some(state)));
    }
}

#[test]
fn keys_are_left_out_only_once_memory_and_file_are_full() {
    let host = host(1, Policy::Adaptive, 8 << 20);
    assert!(filled(KEYS / 4).load(&host).unwrap().skipped_keys > 0);
    let store = host.stores().next().unwrap();
    assert!(store.cold().usage().live_bytes > (8 << 20) / 5 * 4, "{:?}", store.cold().usage());
    assert!((POOL / 8 * 7..=POOL).contains(&store.memory().total()), "{:?}", store.memory());
}

#[test]
fn no_key_is_left_out_under_noeviction() {
    let (mut writer, small) = (edited(0), host(1, Policy::NoEviction, 4 << 20));
    writer.load(&small).unwrap();
    assert!(saved_contents(&small) == writer.expected(), "the contents differ");
    let failing = host(1, Policy::NoEviction, FILE_BYTES);
    failing.set_faults(DiskFaults { read_errors: 0.1, ..DiskFaults::default() });
    assert!(
        matches!(writer.load(&failing), Err(LoadError::Unusable(it)) if it.contains("cold-dir"))
    );
}
