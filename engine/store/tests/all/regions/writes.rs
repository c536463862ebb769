//! These tests check which of a store's own changes reach another region.

use ringlane_store::types::Hash;
use ringlane_store::{Annotations, Holder, Intent, LeaseEnd, LeaseTerms, Lookup, Stamp};

use super::*;

type Command = fn(&mut Store, &str);

const TAGGED: Annotations<'_> =
    Annotations { tags: &[b"t"], sliding_ms: None, is_versioned: false, flags: None };

const CHANGES: [(&str, Command); 13] = [
    ("set in place", |store, name| set(store, name, "2")),
    ("set", |store, name| set(store, name, "a longer value")),
    ("append", |store, name| _ = store.append(&key(name), b"x")),
    ("patch in place", |store, name| _ = store.set_range(&key(name), 0, b"x")),
    ("count", |store, name| _ = store.set_counted(&key(name), |_| Ok::<_, ()>(5))),
    ("expire", |store, name| _ = store.set_expiry(&key(name), Some(after(store, 500)))),
    ("expire at once", |store, name| _ = store.set_expiry(&key(name), Some(Due::at(START)))),
    ("set expired", |store, name| {
        _ = store.set(&key(name), NewValue::Integer(2), Expiry::At(Due::at(START)));
    }),
    ("tag", |store, name| _ = store.annotate(&key(name), TAGGED)),
    ("shorten", |store, name| {
        store.set_expiry(&key(name), Some(after(store, 500)));
        store.set_expiry(&key(name), Some(after(store, 100)));
    }),
    ("delete", delete),
    ("rename away", |store, name| _ = store.rename(&key(name), &key(LOCAL))),
    ("copy onto", |store, name| _ = store.copy(&key(LOCAL), &key(name))),
];

#[test]
fn each_change_is_copied_or_invalidates() {
    for (case, command) in CHANGES {
        let invalidates = !["expire", "tag"].contains(&case);
        for variant in (0..8).filter(|it| invalidates || it & 1 == 0) {
            let (name, case) =
                (if variant & 1 == 0 { COPIED } else { CACHED }, format!("{case} {variant}"));
            let (mut pair, mut other) = (Pair::new("a"), region("b"));
            let store = &mut pair.primary;
            set(store, LOCAL, "local");
            set(store, name, "1");
            set(&mut other, CACHED, "1");
            pull(&mut other, store);
            assert_eq!(get(&mut other, name).unwrap(), "1", "{case}");
            if variant & 2 == 0 {
                command(store, name);
            } else {
                elsewhere(store, &[name, LOCAL], |it| command(it, name));
            }
            if variant & 4 == 0 {
                pull_recent(&mut other, store);
            } else {
                pull(&mut other, store);
            }
            let state = store.export(&key(name));
            assert_eq!(
                other.export(&key(name)),
                state.clone().filter(|_| name == COPIED),
                "{case}"
            );
            assert_eq!(
                (other.regions().seen(shard()), other.exists(&key(LOCAL))),
                (store.regions().seen(shard()), false),
                "{case}"
            );
            assert_eq!(store.dot(&key(LOCAL)), None, "{case}");
            pair.replicate();
            assert_eq!(pair.replica.export(&key(name)), state, "{case}");
        }
    }
}

#[test]
fn deleting_an_absent_key_removes_it_elsewhere() {
    for name in [COPIED, CACHED] {
        let [mut a, mut b] = ["a", "b"].map(region);
        set(&mut b, name, "old");
        wait(&mut a, 1);
        elsewhere(&mut a, &[name], |it| delete(it, name));
        pull_recent(&mut b, &mut a);
        assert_eq!(get(&mut b, name), None, "{name}");
    }
}

#[test]
fn some_changes_are_no_writes() {
    let rows: [(&str, Command, Command); 5] = [
        ("idle edit", |store, name| add(store, name, "m"), |store, name| add(store, name, "m")),
        (
            "eviction",
            |store, name| set(store, name, "v"),
            |store, name| assert!(store.remove(&key(name), Removal::Evicted)),
        ),
        (
            "lock",
            |_, _| {},
            |store, name| {
                store
                    .set_with(
                        &key(name),
                        NewValue::Integer(1),
                        Expiry::Never,
                        Intent::Lock(Stamp(1)),
                    )
                    .unwrap();
                store.set_expiry(&key(name), Some(after(store, 50)));
                delete(store, name);
            },
        ),
        (
            "expiry in a scratch store",
            |store, name| {
                _ = store.set(&key(name), NewValue::Integer(1), Expiry::At(after(store, 5)));
            },
            |store, name| elsewhere(store, &[name], |it| wait(it, 10)),
        ),
        (
            "expiry of fields",
            |store, name| {
                for (field, ms) in [(b"f", 10), (b"g", 1500)] {
                    let at = Some(after(store, ms));
                    store
                        .edit::<Hash, _>(&key(name), 8, |it| {
                            it.set(field, b"v") && it.expire(field, at)
                        })
                        .unwrap();
                }
            },
            |store, name| {
                for exists in [true, false] {
                    wait(store, 1000);
                    work(store);
                    assert_eq!(store.exists(&key(name)), exists);
                }
            },
        ),
    ];
    for (case, prepare, command) in rows {
        for name in [COPIED, CACHED] {
            let mut store = region("a");
            prepare(&mut store, name);
            let (seen, dot) = (store.regions().seen(shard()).clone(), store.dot(&key(name)));
            command(&mut store, name);
            assert_eq!(*store.regions().seen(shard()), seen, "{case} {name}");
            if name == COPIED {
                assert_eq!(store.dot(&key(name)).or(tombstones(&mut store).pop()), dot, "{case}");
            }
        }
    }
}

#[test]
fn a_fill_in_several_commands_and_a_keep_alive_invalidate_nothing() {
    let fill = |store: &mut Store| {
        add(store, CACHED, "m");
        store.annotate(&key(CACHED), TAGGED);
        for ms in [Some(500), Some(500), Some(900), None] {
            assert!(store.set_expiry(&key(CACHED), ms.map(|it| after(store, it))));
        }
    };
    for class in ["i i regions invalidate", "i i regions invalidate stale 5s jitter 20%"] {
        let mut store = region("a");
        store.set_classes(&classes(&[class]));
        fill(&mut store);
        store.remove(&key(CACHED), Removal::Evicted);
        elsewhere(&mut store, &[CACHED], fill);
        assert!(store.regions().seen(shard()).is_empty(), "{class}");
    }
}

#[test]
fn refreshing_a_stale_value_invalidates_nothing() {
    let ends: [fn(&mut Store, Stamp); 3] = [
        |store, token| {
            assert_eq!(
                store.fill(&key(CACHED), token, NewValue::Integer(2), Expiry::Never, TAGGED),
                Ok(true)
            );
        },
        |store, token| assert!(store.end_lease(&key(CACHED), token, LeaseEnd::Absent(5))),
        |store, _| set(store, CACHED, "2"),
    ];
    for end in ends {
        let mut store = region("a");
        store.set(&key(CACHED), NewValue::Integer(1), Expiry::At(after(&store, 5))).unwrap();
        let terms = LeaseTerms {
            holder: Holder::PlainClient(ringlane_base::ClientId::NOBODY),
            lease_ms: 50,
            stale_ms: 9,
            only_looks: false,
        };
        let Lookup::Stale(Some(token)) = store.lease(&key(CACHED), terms) else {
            panic!("it is stale")
        };
        end(&mut store, token);
        assert!(store.regions().seen(shard()).is_empty());
    }
}

#[test]
fn a_write_to_an_origin_invalidates_although_the_key_was_absent() {
    let mut store = region("a");
    store.set_classes(&classes(&["i i regions invalidate origin db write behind"]));
    set(&mut store, CACHED, "new");
    assert_eq!(tombstones(&mut store).len(), 1);
}

#[test]
fn the_version_from_a_scratch_store_stays_unless_the_shard_has_moved_on() {
    for has_moved_on in [false, true] {
        let (mut store, key) = (region("a"), key(COPIED));
        let mut scratch = store.another();
        scratch.set_scratch(true);
        scratch.listen(Listener::Replicas, store.listening());
        set(&mut scratch, COPIED, "v");
        if has_moved_on {
            wait(&mut store, 1);
            set(&mut store, &neighbour(), "later");
        }
        let seen = store.regions().seen(shard()).clone();
        store.give_back(&key, scratch.check_out(&key));
        store.record_effects(&scratch.take_effects());
        assert!(!seen.covers(store.dot(&key).unwrap()));
        assert_eq!(store.stamp(&key) != scratch.stamp(&key), has_moved_on);
    }
}

#[test]
fn existing_keys_follow_their_class_and_the_name_of_the_region() {
    let [mut a, mut b] = ["a", "b"].map(region);
    a.set_region(None);
    set(&mut a, COPIED, "early");
    set(&mut a, LOCAL, "local");
    a.set_region(Some("a"));
    work(&mut a);
    pull_recent(&mut b, &mut a);
    assert_eq!(get(&mut b, COPIED).unwrap(), "early");
    for store in [&mut a, &mut b] {
        store.set_classes(&classes(&["c c", "i i regions invalidate", "l l regions copy"]));
        work(store);
    }
    pull(&mut b, &mut a);
    work(&mut a);
    assert_eq!((a.dot(&key(COPIED)), get(&mut b, LOCAL)), (None, Some("local".into())));
}

#[test]
fn a_write_travels_although_its_scratch_store_had_older_classes() {
    let [mut a, mut b] = ["a", "b"].map(region);
    elsewhere(&mut a, &[COPIED], |scratch| {
        scratch.set_classes(&classes(&["c c"]));
        set(scratch, COPIED, "v");
    });
    work(&mut a);
    pull_recent(&mut b, &mut a);
    assert_eq!(get(&mut b, COPIED).unwrap(), "v");
}

#[test]
fn a_flush_spares_the_local_keys_and_other_databases_of_other_regions() {
    let first = Some(Database(0));
    for (database, summarizes) in [(None, true), (first, true), (None, false), (first, false)] {
        let [mut a, mut b] = ["a", "b"].map(region);
        a.set_summarizes(summarizes);
        let second = Key { database: Database(1), ..key(COPIED) };
        a.set(&second, NewValue::Integer(1), Expiry::Never).unwrap();
        for name in [COPIED, CACHED, LOCAL] {
            set(&mut b, name, "v");
        }
        pull(&mut b, &mut a);
        wait(&mut a, 1);
        a.flush(database);
        assert_eq!(recent(&mut a, &b).is_some(), summarizes);
        pull(&mut b, &mut a);
        let exists = [key(COPIED), key(CACHED), key(LOCAL), second].map(|it| b.exists(&it));
        assert_eq!(
            (exists, b.region_stats().resets),
            ([false, false, true, database.is_some()], u64::from(!summarizes))
        );
    }
}

#[test]
fn sending_waits_for_a_pinned_slot_and_is_no_use() {
    let [mut a, b] = ["a", "b"].map(region);
    set(&mut a, COPIED, "v");
    let before = (a.object(&key(COPIED)), a.reads());
    a.pin(key(COPIED).slot);
    assert_eq!(
        a.send_scan(&mut Scan::new(shard()), |_| true, &mut { SLICE }, &mut Vec::new()),
        Sent::Waits
    );
    assert_eq!(recent(&mut a, &b).map(|it| (it.0.len(), it.1.stamp)), Some((0, Stamp(0))));
    a.unpin(key(COPIED).slot);
    assert_eq!(recent(&mut a, &b).unwrap().0, scan(&mut a, |_| true));
    assert_eq!((a.object(&key(COPIED)), a.reads()), before);
}

#[test]
fn a_scan_misses_no_key_while_the_table_changes() {
    let (mut store, name) = (region("a"), |number: usize| format!("{COPIED}{number}"));
    (0..1500).for_each(|it| set(&mut store, &name(it), "v"));
    let (mut scan, mut out, mut rng) =
        (Scan::new(shard()), Vec::new(), fastrand::Rng::with_seed(1));
    while store.send_scan(&mut scan, |_| true, &mut { SLICE }, &mut out) == Sent::More {
        for _ in 0..20 {
            store.remove(&key(&name(rng.usize(..1500))), Removal::Evicted);
            set(&mut store, &name(rng.usize(..4000)), "w");
        }
    }
    let sent: std::collections::HashSet<_> =
        states(Reader::new(&out)).iter().map(|it| it.key.bytes).collect();
    assert!((0..1500).all(|it| sent.contains(name(it).as_bytes())));
}
