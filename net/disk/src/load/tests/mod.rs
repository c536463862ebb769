//! These tests load journals and RDB files into real stores, and check them.

mod cold;
mod emptied;
mod host;
mod memory;
mod writer;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

use fastrand::Rng;
use ringlane_base::wire::bytes_of;
use ringlane_base::{Database, Due, LaneId, Owners, Shard, Slot};
use ringlane_command::dump::file::Flavour;
use ringlane_journal::Record;
use ringlane_store::types::{Hash, List};
use ringlane_store::{Annotations, Effect, End, Event, Expiry, Name, NewValue, Removal, Value};

use super::{LoadError, Options, check};
use crate::journal::Chain;
use crate::{Host, snapshot};
use host::{DATABASES, LOADED, Threads, WRITTEN};
use writer::{STANDALONE, Writer, classes};

fn random_owners(rng: &mut Rng) -> Owners {
    if rng.u8(..4) == 0 { Owners::in_stripes(2) } else { Owners::in_runs(rng.u16(1..4)) }
}

fn change_at_random(writer: &mut Writer, rng: &mut Rng) {
    let (tag, other) = (rng.u8(..8), Database(rng.u8(..DATABASES)));
    let [name, target] =
        [(); 2].map(|()| format!("{}{{{tag}}}{}", ["", "kept:"][rng.usize(..2)], rng.u8(..2)));
    let (store, key) = writer.key(rng.u8(..DATABASES), &name);
    let (target, text) = (store.key(other, target.as_bytes()), [rng.alphabetic() as u8]);
    let ms = [3000, 50_000][rng.usize(..2)];
    let due = if rng.bool() { Due::after(ms, WRITTEN) } else { Due::at(WRITTEN.wall.plus(ms)) };
    match rng.u8(..60) {
        0..8 => store.set(&key, NewValue::Text(&text), Expiry::Never).unwrap(),
        8..12 if !matches!(store.peek(&key), Some(Value::Collection(_))) => {
            store.append(&key, &text).unwrap();
        }
        12..20 => drop(store.edit::<List, _>(&key, 0, |it| it.push(End::Front, &text))),
        20 => drop(store.edit::<List, _>(&key, 0, |it| {
            (0..9).for_each(|_| it.push(End::Back, &text.repeat(20_000)));
        })),
        21..28 => drop(
            store.edit::<Hash, _>(&key, 0, |it| it.set(&text, b"v") && it.expire(&text, Some(due))),
        ),
        28..36 => drop(store.set_expiry(&key, rng.bool().then_some(due))),
        36..40 if key != target => drop(store.rename(&key, &target)),
        40..44 if key != target => drop(store.copy(&key, &target)),
        44..51 => drop(store.annotate(
            &key,
            Annotations {
                tags: &[b"tag"],
                sliding_ms: None,
                is_versioned: rng.bool(),
                flags: None,
            },
        )),
        51 => drop(store.invalidate(b"tag")),
        52 => store.flush((rng.u8(..5) > 0).then_some(other)),
        53 => store.swap(key.database, other),
        _ => drop(store.remove(&key, Removal::Deleted)),
    }
}

#[test]
fn any_lanes_load_the_state_at_which_a_journal_was_cut() {
    for seed in 0..10 {
        let mut rng = Rng::with_seed(seed);
        let mut writer = Writer::new(random_owners(&mut rng));
        (0..200).for_each(|_| change_at_random(&mut writer, &mut rng));
        writer.copy(30, |writer| (0..3).for_each(|_| change_at_random(writer, &mut rng)));
        writer.complete();
        if seed % 2 == 0 {
            // The slices of an unfinished rewrite do not count.
            writer.copy(30, |writer| change_at_random(writer, &mut rng));
            writer.append(&Record::Slice { lane: None, effects: &set(0, "stray") });
        }
        let mut states = Vec::new();
        for _ in 0..3 {
            (0..rng.u8(..80)).for_each(|_| change_at_random(&mut writer, &mut rng));
            writer.commit();
            states.push((writer.journal.bytes(), writer.expected()));
        }
        for (end, expected) in states.into_iter().rev() {
            File::options()
                .write(true)
                .open(writer.last_file())
                .unwrap()
                .set_len(end + rng.u64(..20))
                .unwrap();
            let host = Threads::new(random_owners(&mut rng));
            assert_eq!(writer.load(&host).unwrap().keys, host.keys() as u64);
            assert!(host.contents() == expected, "seed {seed}");
            host.stores().for_each(|mut store| store.end_loading());
            for ms in [100, 60_000] {
                host.work_after(ms);
                let left = host.contents();
                assert_eq!(host.keys(), left.len(), "seed {seed}: everything that is due has gone");
                let in_class: usize = host.stores().map(|store| store.class_stats(0).1.keys).sum();
                assert_eq!(in_class, left.keys().filter(|it| it.1.starts_with("kept:")).count());
            }
        }
    }
}

fn set(database: u8, name: &str) -> Vec<u8> {
    let key = Name { database: Database(database), bytes: name.as_bytes() };
    bytes_of(&Effect::Integer { key, integer: 1, expiry: None })
}

/// A journal with a library, a key that expires before the load, and a write that waits for its origin.
fn sample() -> Writer {
    let mut writer = Writer::new(Owners::in_runs(2));
    let (store, key) = writer.key(2, "due");
    store.set(&key, NewValue::Integer(1), Expiry::At(Due::after(5000, WRITTEN))).unwrap();
    let (store, key) = writer.key(1, "list");
    store.edit::<List, _>(&key, 0, |it| it.push(End::Back, b"element")).unwrap();
    let (store, key) = writer.key(0, "sent:1");
    store.set(&key, NewValue::Integer(1), Expiry::Never).unwrap();
    store.queue_for_origin(&key, Some(NewValue::Integer(1)));
    writer.rewrite();
    writer.append(&Record::Library { update: b"library" });
    writer
}

/// Writes the same keys as an RDB file.
fn save(writer: &mut Writer) -> PathBuf {
    let (path, host) =
        (writer.path().join("dump.rdb"), Threads::new(Owners::in_runs(writer.stores.len() as u16)));
    let mut exchange =
        || host.stores().zip(&mut writer.stores).for_each(|(mut a, b)| std::mem::swap(&mut *a, b));
    exchange();
    save_host(&host, &path);
    exchange();
    path
}

fn save_host(host: &Threads, path: &Path) -> u64 {
    let libraries = vec![b"library".to_vec()];
    let options = snapshot::Options {
        flavour: Flavour::Valkey,
        compresses: false,
        libraries,
        classes: classes(),
        now: WRITTEN,
        lineage: "sample".to_owned(),
        capacity_bytes: 0,
    };
    snapshot::write_stores(host, &File::create(path).unwrap(), &options).unwrap()
}

#[test]
fn nothing_expires_or_is_delivered_until_loading_is_ended() {
    let mut writer = sample();
    let clock = writer.stores.iter().map(|it| it.clock()).max().unwrap();
    for is_journal in [true, false] {
        let host = Threads::new(Owners::in_runs(3));
        let loaded = if is_journal {
            writer.load(&host)
        } else {
            super::rdb(&save(&mut writer), &host, STANDALONE)
        }
        .unwrap();
        assert_eq!(
            (loaded.keys, loaded.expired_keys, loaded.flavour),
            if is_journal { (4, 0, None) } else { (3, 1, Some(Flavour::Valkey)) }
        );
        assert_eq!(host.contents(), writer.expected());
        assert_eq!(*host.libraries.lock().unwrap(), [b"library"]);
        host.work_after(1000);
        assert_eq!(host.keys() as u64, loaded.keys);
        assert!(host.stores().all(|it| !it.caching().has_events()
            && it.next_due_ms().is_none()
            && it.clock() == clock));
        host.stores().for_each(|mut store| store.end_loading());
        host.work_after(1000);
        let events: Vec<Event> = host.stores().filter_map(|mut store| store.take_event()).collect();
        assert!(matches!(&events[..], [Event::Queued(key)] if *key.bytes == *b"sent:1"));
        assert_eq!(host.keys(), 3);
    }
}

#[test]
fn a_journal_that_cannot_be_loaded_leaves_nothing_behind() {
    let (beyond, flush) = (set(7, "key"), bytes_of(&Effect::Flush { database: Some(Database(7)) }));
    for (effects, lanes) in
        [(&beyond[..], 1), (&beyond, 2), (&flush, 3), (&beyond[..4], 1), (&beyond[..4], 2)]
    {
        let (mut writer, host) = (sample(), Threads::new(Owners::in_runs(lanes)));
        let place =
            format!("{} at offset {}", writer.last_file().display(), writer.journal.bytes());
        writer.append(&Record::Changes { lane: Some(LaneId(1)), ahead_ms: 0, effects });
        match writer.load(&host).unwrap_err() {
            LoadError::Unusable(text) => {
                assert!(text.contains("database 7") && text.contains(&place), "{text}");
            }
            LoadError::Damaged(text) => {
                assert!(effects.len() == 4 && text.contains(&place), "{text}");
            }
            LoadError::Stopped => panic!("no lane has ended"),
        }
        assert!(host.keys() == 0 && host.libraries.lock().unwrap().is_empty());
    }
}

#[test]
fn every_damaged_byte_of_an_rdb_file_is_reported() {
    let (mut writer, host) = (sample(), Threads::new(Owners::in_runs(2)));
    let path = save(&mut writer);
    let report = check(&path, false, LOADED).unwrap().to_string();
    for line in [
        "RDB version 10",
        "by: Ringlane",
        "0m 10s",
        "keys: 4 (1 with",
        "database 1: 1 (list 1)",
        "libraries: 1",
        "kept, sent",
        "sound",
    ] {
        assert!(report.contains(line), "{line} in {report}");
    }
    assert!(check(&path, true, LOADED).is_err());
    assert!(matches!(
        super::rdb(&path, &host, Options { databases: 1, ..STANDALONE }),
        Err(LoadError::Unusable(_))
    ));
    assert!(matches!(
        super::rdb(&path.join("missing"), &host, STANDALONE),
        Err(LoadError::Unusable(_))
    ));
    let sound = fs::read(&path).unwrap();
    for offset in 0..sound.len() {
        let (mut bytes, path) = (sound.clone(), path.with_extension(offset.to_string()));
        bytes[offset] ^= 0x10;
        fs::write(&path, bytes).unwrap();
        assert!(
            matches!(super::rdb(&path, &host, STANDALONE), Err(LoadError::Damaged(_))),
            "{offset}"
        );
        assert!(host.keys() == 0 && check(&path, false, LOADED).unwrap().damage.is_some());
    }
}

#[test]
fn a_load_ends_when_its_lanes_do() {
    let writer = sample();
    for tasks in 0..12 {
        let host = Threads::new(Owners::in_runs(2));
        host.tasks_left.store(tasks, Relaxed);
        assert!(matches!(writer.load(&host), Err(LoadError::Stopped)));
    }
}

#[test]
fn a_node_loads_its_shards_and_the_states_of_its_replicas() {
    let [a, b, c] = [b"a", b"b", b"c"].map(|it| Shard::of(Slot::of(it)));
    // A key in a second database makes the store empty its shards key by key.
    for database in [0, 1] {
        let mut writer = Writer::new(Owners::in_runs(1));
        writer.rewrite();
        let (keys, flush) = (
            [set(0, "a"), set(database, "b"), set(0, "c")].concat(),
            bytes_of(&Effect::Flush { database: None }),
        );
        let expire = Effect::Expire {
            key: Name { database: Database(0), bytes: b"c" },
            expiry: Some(Due::after(5000, WRITTEN)),
        };
        for record in [
            Record::Cluster { id: b"old" },
            Record::Replica { layout: 1, row: c, state: b"void" },
            Record::Changes { lane: None, ahead_ms: 0, effects: &set(0, "d") },
            Record::Empty { shard: None },
            Record::Cluster { id: b"new" },
            Record::Advance { row: c, number: 1 },
            Record::Changes { lane: None, ahead_ms: 0, effects: &keys },
            Record::Replica { layout: 1, row: a, state: b"first" },
            Record::Replica { layout: 2, row: a, state: b"second" },
            Record::Advance { row: a, number: 9 },
            Record::Group { shard: a, ahead_ms: 0, effects: &[flush, set(0, "{a}2")].concat() },
            Record::Group { shard: c, ahead_ms: 6000, effects: &bytes_of(&expire) },
            Record::Empty { shard: Some(b) },
            Record::Cluster { id: b"new" },
        ] {
            writer.append(&record);
        }
        let host = Threads::limited(Owners::in_stripes(2), 1, ringlane_store::Policy::Adaptive);
        for (lane, mut store) in (0..).map(LaneId).zip(host.stores()) {
            store.keep_shards();
            store.begin_whole(|shard| host.owners().lane_of_shard(shard) == lane);
        }
        let chain = Chain::scan(writer.path()).unwrap().unwrap();
        let loaded =
            super::journal(&chain, &host, Options { is_cluster: true, ..STANDALONE }).unwrap();
        let left: Vec<_> =
            host.contents().into_iter().map(|(key, state)| (key.1, state.1)).collect();
        assert_eq!(left, [("c".into(), Some(1000)), ("{a}2".into(), None)]);
        assert_eq!((loaded.keys, &loaded.cluster[..]), (2, &b"new"[..]));
        assert_eq!(
            loaded.replicas,
            [((1, a), (b"first".to_vec(), None)), ((2, a), (b"second".to_vec(), Some(9)))].into()
        );
    }
}

#[test]
fn a_damaged_journal_is_truncated_only_when_no_server_uses_it() {
    let mut writer = sample();
    for path in [writer.path(), &writer.last_file()] {
        let report = check(path, false, LOADED).unwrap().to_string();
        assert!(
            report.contains("function libraries 1") && report.ends_with("status: sound\n"),
            "{report}"
        );
        assert!(check(path, true, LOADED).unwrap_err().contains("in use"));
    }
    let offset = writer.journal.bytes();
    writer.append(&Record::Changes { lane: None, ahead_ms: 0, effects: &[255] });
    let (file, Writer { journal, directory, .. }) = (writer.last_file(), writer);
    drop(journal);
    assert!(
        check(directory.path(), false, LOADED)
            .unwrap()
            .damage
            .unwrap()
            .contains(&format!("offset {offset}"))
    );
    assert_eq!(check(directory.path(), true, LOADED).unwrap().damage, None);
    assert_eq!(file.metadata().unwrap().len(), offset);
    fs::remove_file(file).unwrap();
    assert!(check(directory.path(), false, LOADED).unwrap_err().contains("no journal"));
}
