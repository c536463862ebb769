//! These tests check what a state from another region does to a store.

use ringlane_store::regions::{CLOCK_AHEAD_MS_MAX, Refusal, VALUE_BYTES_MAX};
use ringlane_store::types::Hash;
use ringlane_store::{
    Annotations, Detail, Holder, Intent, LeaseTerms, Limits, Lookup, NoticeClasses, Policy, Stamp,
};

use super::*;

#[test]
fn the_later_of_two_concurrent_writes_wins_and_counts_as_a_conflict() {
    let [mut a, mut b] = ["a", "b"].map(region);
    a.set_notice_mask(NoticeClasses::parse("Eg").unwrap());
    wait(&mut b, 3_600_000);
    set(&mut b, COPIED, "b");
    set(&mut a, COPIED, "a");
    pull(&mut b, &mut a);
    assert_eq!((get(&mut b, COPIED).unwrap(), b.region_stats().conflicts), ("b".into(), 1));
    set(&mut a, COPIED, "again");
    pull(&mut a, &mut b);
    assert_eq!((get(&mut a, COPIED).unwrap(), a.take_notices()[0].event), ("b".into(), "conflict"));
    // A write that follows another wins although its clock is behind, and is no conflict.
    set(&mut a, COPIED, "last");
    pull(&mut b, &mut a);
    assert_eq!((get(&mut b, COPIED).unwrap(), b.region_stats().conflicts), ("last".into(), 1));
}

#[test]
fn an_eviction_removes_only_older_values_elsewhere() {
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(region);
    set(&mut a, COPIED, "old");
    pull(&mut c, &mut a);
    set(&mut a, COPIED, "new");
    pull(&mut b, &mut a);
    a.remove(&key(COPIED), Removal::Evicted);
    let all = scan(&mut a, |_| true);
    assert!(merge(&mut b, &a, &all) && merge(&mut c, &a, &all));
    assert_eq!((get(&mut b, COPIED), get(&mut c, COPIED)), (Some("new".into()), None));
}

#[test]
fn an_invalidation_ignores_clocks_voids_a_lease_and_acts_once() {
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(region);
    wait(&mut b, 3_600_000);
    let terms = LeaseTerms { holder: Holder::Origin, lease_ms: 50, stale_ms: 0, only_looks: false };
    let Lookup::Miss(token) = c.lease(&key(CACHED), terms) else { panic!("it is absent") };
    delete(&mut b, CACHED);
    pull(&mut c, &mut b);
    assert_eq!(
        c.fill(&key(CACHED), token, NewValue::Integer(1), Expiry::Never, Annotations::default()),
        Ok(false)
    );
    delete(&mut a, CACHED);
    let all = scan(&mut a, |_| true);
    for stays in [false, true] {
        set(&mut c, CACHED, "filled");
        merge(&mut c, &a, &all);
        assert_eq!(c.exists(&key(CACHED)), stays);
    }
}

#[test]
fn watchers_and_hot_copies_hear_of_a_merge_but_no_outbox_does() {
    let [mut a, mut b] = ["a", "b"].map(region);
    b.set_classes(&classes(&["c c regions copy origin db write behind"]));
    set(&mut a, COPIED, "old");
    pull(&mut b, &mut a);
    let copy = b.lend(&key(COPIED)).unwrap();
    b.listen(Listener::Waiters, Detail::Keys);
    set(&mut a, COPIED, "new");
    pull(&mut b, &mut a);
    assert!(b.unread_effects(Listener::Waiters).flat_map(|it| it.keys()).eq([key(COPIED).into()]));
    assert!(!copy.is_valid(START));
    assert_eq!((b.total_len(), b.regions().incarnation(shard())), (1, None));
}

#[test]
fn a_value_brings_its_tags_its_sliding_span_and_the_time_left() {
    let (mut a, mut b, hash) = (region("a"), Pair::new("b"), key("c{a}hash"));
    wait(&mut b.primary, 3_600_000);
    let intent = Intent::Annotated(Annotations {
        tags: &[b"t", b"u"],
        sliding_ms: Some(500),
        is_versioned: false,
        flags: None,
    });
    let at = after(&a, 500);
    a.set_with(&key(COPIED), NewValue::Integer(1), Expiry::At(at), intent).unwrap();
    a.edit::<Hash, _>(&hash, 8, |it| it.set(b"f", b"v") && it.expire(b"f", Some(at))).unwrap();
    wait(&mut a, 100);
    pull(&mut b.primary, &mut a);
    b.replicate();
    for store in [&mut b.primary, &mut b.replica] {
        assert_eq!(store.metadata(&key(COPIED)), a.metadata(&key(COPIED)));
        assert_eq!(store.expiry(&key(COPIED)), Some(Some(after(store, 400))));
        assert!(store.peek_collection::<Hash>(&hash).unwrap().unwrap().contains(b"f"));
    }
    wait(&mut b.primary, 1000);
    work(&mut b.primary);
    assert!(b.primary.is_empty());
}

#[test]
fn a_value_that_is_too_large_or_does_not_fit_removes_the_old_one() {
    for (bytes, is_full, counts) in [
        (VALUE_BYTES_MAX, false, (0, 0)),
        (VALUE_BYTES_MAX + 1, false, (1, 0)),
        (VALUE_BYTES_MAX, true, (0, 1)),
    ] {
        let [mut a, mut b, mut c] = ["a", "b", "c"].map(region);
        set(&mut a, COPIED, "old");
        pull(&mut b, &mut a);
        pull(&mut c, &mut a);
        let bytes_max = is_full.then(|| b.memory().total());
        b.set_limits(Limits { bytes_max, entries_max: None, policy: Policy::NoEviction });
        set(&mut a, COPIED, &"x".repeat(bytes));
        pull(&mut b, &mut a);
        pull(&mut c, &mut b);
        assert_eq!((a.region_stats().oversized, b.region_stats().dropped), counts);
        let expected = (counts == (0, 0)).then_some(bytes);
        assert_eq!([&mut b, &mut c].map(|it| get(it, COPIED).map(|it| it.len())), [expected; 2]);
    }
}

#[test]
fn a_state_waits_or_is_refused_and_then_changes_nothing() {
    type Case = (fn(&mut Store), Result<Merged, Refusal>);
    let rows: [Case; 4] = [
        (|store| store.pin(key(COPIED).slot), Ok(Merged::Waits)),
        (
            |store| {
                store.begin_reset(
                    Comparison::new(shard()),
                    Stamp(1),
                    &store.regions().seen(shard()).clone(),
                );
            },
            Ok(Merged::Waits),
        ),
        (|store| store.set_role(shard(), Role::Replica), Err(Refusal::NotPrimary)),
        (
            |store| store.begin_turn(Now::both(Millis(START.0 - CLOCK_AHEAD_MS_MAX))),
            Err(Refusal::ClockAhead),
        ),
    ];
    let mut a = region("a");
    wait(&mut a, 1);
    set(&mut a, COPIED, "v");
    let encoded = scan(&mut a, |_| true);
    for (prepare, expected) in rows {
        let mut b = Pair::new("b").primary;
        prepare(&mut b);
        assert_eq!(
            b.merge_above(
                None,
                &states(Reader::new(&encoded))[0],
                a.regions().seen(shard()),
                &mut { SLICE }
            ),
            expected
        );
        assert!(!b.exists(&key(COPIED)) && b.clock() < a.clock());
    }
}

#[test]
fn locks_local_keys_and_missing_databases_get_only_tombstones() {
    let (mut a, mut b) = (region("a"), Pair::new("b"));
    a.set_classes(&classes(&["c c regions copy", "l l regions copy"]));
    b.primary
        .set_with(&key(COPIED), NewValue::Text(b"own"), Expiry::Never, Intent::Lock(Stamp(1)))
        .unwrap();
    set(&mut b.primary, LOCAL, "own");
    for key in [key(COPIED), key(LOCAL), Key { database: Database(1), ..key(COPIED) }] {
        a.set(&key, NewValue::Integer(1), Expiry::Never).unwrap();
    }
    pull(&mut b.primary, &mut a);
    b.replicate();
    assert_eq!([COPIED, LOCAL].map(|it| get(&mut b.primary, it).unwrap()), ["own"; 2]);
    assert_eq!((b.primary.total_len(), b.replica.region_stats().tombstones), (2, 3));
}
