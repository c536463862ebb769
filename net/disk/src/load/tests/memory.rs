//! These tests load files into less memory than their keys need.

use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use fastrand::Rng;
use ringlane_base::{Database, Due, LaneId, Owners};
use ringlane_store::types::List;
use ringlane_store::{End, Expiry, NewValue, Policy, Removal, TaskStatus};

use super::host::{Threads, WRITTEN, stores};
use super::save;
use super::writer::{STANDALONE, Writer};
use crate::load::Loaded;
use crate::load::lanes::{BATCH_BYTES_MAX, Lanes, TASKS_MAX};

const POOL: usize = 12 << 20;
const KEYS: usize = 24_000;
const VALUE: [u8; 900] = [b'v'; 900];

/// A tenth of the keys each are hot, kept, and without an expiry. The others are cold.
fn name(number: usize) -> String {
    format!(
        "{}:{{{}}}{number}",
        ["hot", "kept", "lasting"].get(number % 10).unwrap_or(&"cold"),
        number / 10
    )
}

fn crowded() -> Writer {
    let mut writer = Writer::new(Owners::in_runs(2));
    for number in 0..KEYS {
        let name = name(number);
        let (store, key) = writer.key(0, &name);
        if number % 3 == 0 {
            store.edit::<List, _>(&key, 0, |it| it.push(End::Back, &VALUE)).unwrap();
        } else {
            store.set(&key, NewValue::Text(&VALUE), Expiry::Never).unwrap();
        }
        store.set_expiry(&key, (number % 10 != 2).then(|| Due::after(100_000, WRITTEN)));
        assert!(number % 10 != 0 || (0..3).all(|_| store.touch(&key)));
    }
    writer.rewrite();
    writer
}

#[test]
fn the_hottest_keys_of_all_lanes_are_loaded_within_the_limit() {
    let mut writer = crowded();
    let path = save(&mut writer);
    for (lanes, is_journal) in [(1, true), (3, true), (2, false)] {
        let host = Threads::limited(Owners::in_runs(lanes), POOL, Policy::Adaptive);
        let loaded = if is_journal {
            writer.load(&host)
        } else {
            crate::load::rdb(&path, &host, STANDALONE)
        }
        .unwrap();
        let contents = host.contents();
        assert_eq!(loaded.keys + loaded.skipped_keys, KEYS as u64);
        assert!(
            (0..KEYS)
                .filter(|it| it % 10 < 2)
                .all(|it| contents.contains_key(&(Database(0), name(it))))
        );
        let (bytes, peak): (usize, _) =
            (host.stores().map(|it| it.memory().total()).sum(), host.peak_bytes.load(Relaxed));
        assert!(
            (POOL / 8 * 7..=POOL).contains(&bytes) && loaded.keys > 8000,
            "{bytes} bytes, {loaded:?}"
        );
        assert!(peak <= POOL + 2 * usize::from(lanes) * TASKS_MAX * BATCH_BYTES_MAX, "{peak}");
        assert!(host.most_tasks.load(Relaxed) <= TASKS_MAX);
    }
    let host = Threads::limited(Owners::in_runs(2), POOL, Policy::NoEviction);
    assert_eq!(writer.load(&host).unwrap().keys, KEYS as u64);
}

#[test]
fn a_lane_with_a_full_queue_gets_no_task_of_any_kind() {
    let host = Threads::new(Owners::in_runs(1));
    let fill_queue = |lanes: &Lanes<'_>| {
        let (_open_on_return, gate) = flume::bounded::<()>(0);
        for _ in 0..TASKS_MAX {
            let gate = gate.clone();
            lanes.run(LaneId(0), 0, move |_| {
                gate.recv().unwrap_err();
                // Meanwhile, the loader tries to queue the tasks that finish the load.
                std::thread::sleep(Duration::from_millis(20));
                Ok(TaskStatus::Done)
            })?;
        }
        Ok(Loaded::default())
    };
    Lanes::load(&host, STANDALONE, false, fill_queue).unwrap();
    assert_eq!(host.most_tasks.load(Relaxed), TASKS_MAX);
}

#[test]
fn changes_of_skipped_keys_make_no_partial_values_and_cost_no_protected_key() {
    let (mut writer, mut rng) = (crowded(), Rng::with_seed(1));
    for round in 1..=40 {
        for _ in 0..400 {
            let number = rng.usize(..KEYS + KEYS / 4);
            let (name, target) = (name(number), name(number / 10 * 10 + 9));
            let (store, key) = writer.key((round - 1) / 20, &name);
            match rng.u8(..8) {
                0 => drop(store.remove(&key, Removal::Deleted)),
                1 if name != target => {
                    store.rename(&key, &store.key(key.database, target.as_bytes())).unwrap();
                }
                _ if store.edit::<List, _>(&key, 0, |it| it.push(End::Back, b"more")).is_ok() => {}
                _ => drop(store.append(&key, b"more")),
            }
        }
        if round == 20 {
            writer.stores.iter_mut().for_each(|it| it.swap(Database(0), Database(1)));
        }
        writer.commit();
    }
    let expected = writer.expected();
    for (lanes, pool, policy) in [
        (2, POOL, Policy::Adaptive),
        (3, POOL, Policy::VolatileLru),
        (2, 1, Policy::VolatileTtl),
        (1, 1, Policy::AllkeysLfu),
    ] {
        let host = Threads::limited(Owners::in_runs(lanes), pool, policy);
        assert!(writer.load(&host).unwrap().skipped_keys > 0);
        let contents = host.contents();
        for (key, state) in &contents {
            assert!(expected.get(key) == Some(state), "{key:?} under {policy:?}");
        }
        for (key, state) in &expected {
            let is_protected =
                key.1.starts_with("kept") || (policy.is_volatile() && state.1.is_none());
            assert!(!is_protected || contents.contains_key(key), "{key:?} under {policy:?}");
        }
    }
}

#[test]
fn memory_that_a_flush_has_freed_is_used_again() {
    let mut writer = crowded();
    writer.stores.iter_mut().for_each(|it| it.flush(None));
    for name in (0..1000).map(name) {
        let (store, key) = writer.key(0, &name);
        store.edit::<List, _>(&key, 0, |it| it.push(End::Back, b"new")).unwrap();
    }
    writer.commit();
    let host = Threads::limited(Owners::in_runs(2), POOL, Policy::Adaptive);
    assert_eq!(writer.load(&host).unwrap().keys, 1000);
}

#[test]
fn a_key_that_loses_its_expiry_later_is_loaded_under_a_volatile_policy() {
    let mut writer = crowded();
    for name in (0..KEYS).map(name) {
        let (store, key) = writer.key(0, &name);
        store.set_expiry(&key, None);
    }
    writer.commit();
    let host = Threads::limited(Owners::in_runs(2), POOL, Policy::VolatileLru);
    assert_eq!(writer.load(&host).unwrap().keys, KEYS as u64);
}

#[test]
fn tables_grow_ahead_only_for_announced_keys_that_begin_to_arrive() {
    let bytes_after = |announced, keys: usize| {
        let mut store = stores(&Owners::in_runs(1), WRITTEN).remove(0);
        store.begin_loading(false);
        store.expect_keys(announced);
        for number in 0..keys * 200 {
            let name = format!("{{{}}}{number}", number % 200);
            let key = store.key(Database(0), name.as_bytes());
            store.set(&key, NewValue::Text(b"value"), Expiry::Never).unwrap();
        }
        assert_eq!(store.total_len(), keys * 200);
        store.memory().total()
    };
    assert_eq!(bytes_after(u64::MAX, 50), bytes_after(0, 50));
    assert!(bytes_after(u64::MAX, 150) > bytes_after(0, 150));
}
