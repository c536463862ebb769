//! These tests open stored samples of the formats, and feed damaged ones to a store.

use ringlane_store::Stamp;
use ringlane_store::regions::{Incarnation, Refusal, VersionVector};
use ringlane_store::types::{End, Hash, List, SortedSet};
use ringlane_store::wire::{bytes_of, read_whole};

use super::*;

const DOT: Dot = Dot { stamp: Stamp(9), incarnation: Incarnation(7) };
/// The head of a state of `COPIED` with that dot.
const HEAD: &[u8] = b"\0\0\x04c{a}\x09\0\0\0\0\0\0\0\x07\0\0\0";

#[test]
fn stored_effects_open() {
    let effects = b"\x01\0\x04c{a}\x01v\0\
        \x0f\0\x04c{a}\0\x01\x09\0\0\0\0\0\0\0\x20\0\0\x07\0\0\0\x07class:c\
        \x16\0\x04i{a}\x01\x08\0\0\0\0\0\0\0\x07\0\0\0\0\
        \x17\xc8\x03\0\x09\0\0\0\0\0\0\0\x07\0\0\0\
        \x17\xc8\x03\x01\x02\0\0\0\0\0\0\0\x07\0\0\0\
        \x17\xc8\x03\x02\x01\x07\0\0\0";
    let mut store = region("a");
    store.replay_encoded(effects, 0).unwrap();
    store.continue_incarnation(shard());
    assert_eq!(
        (store.dot(&key(COPIED)), store.regions().incarnation(shard())),
        (Some(DOT), Some(DOT.incarnation))
    );
    assert_eq!(tombstones(&mut store), [Dot { stamp: Stamp(8), ..DOT }]);
    assert_eq!(
        [store.regions().seen(shard()), store.regions().forgotten(shard())]
            .map(VersionVector::newest),
        [Stamp(9), Stamp(2)]
    );
}

#[test]
fn stored_states_open_and_invalid_ones_change_nothing() {
    let rows: [(&[u8], Option<&str>); 8] = [
        (b"\x01\0\x01v\0\0\x03t,u", Some("v")),
        (b"\x01\x02\x02\x06\0\x01m\0\x01n\0\0\0", Some("m n")),
        // The tags are not those that a client may give.
        (b"\x01\0\x01v\0\0\x03t u", None),
        (b"\x01\0\x01v\0\0\x07class:l", None),
        // The collection is empty, is a string, or is cut short.
        (b"\x01\x02\x02\0\0\0\0", None),
        (b"\x01\x02\0\x03\0\x01m\0\0\0", None),
        (b"\x01\x02\x02\x05\0\x01m\0\x01\0\0\0", None),
        // A copied key is no counter.
        (b"\x02\x01x", None),
    ];
    for (content, expected) in rows {
        let (mut store, encoded) = (region("a"), [HEAD, content].concat());
        let merged = store.merge_above(
            None,
            &read_whole(&encoded).unwrap(),
            &VersionVector::default(),
            &mut { SLICE },
        );
        assert_eq!(
            merged,
            expected.map(|_| Merged::Applied).ok_or(Refusal::Malformed),
            "{content:?}"
        );
        assert_eq!(get(&mut store, COPIED).as_deref(), expected);
        assert_eq!(scan(&mut store, |_| true), expected.map_or(Vec::new(), |_| encoded));
    }
}

#[test]
fn a_vector_must_be_sorted_and_within_its_limit() {
    let other = Dot { incarnation: Incarnation(8), ..DOT };
    for (length, dots, is_valid) in [
        (2_u16, (DOT, other), true),
        (2, (other, DOT), false),
        (2, (DOT, DOT), false),
        (2000, (DOT, other), false),
    ] {
        assert_eq!(read_whole::<VersionVector>(&bytes_of(&(length, dots))).is_ok(), is_valid);
    }
}

#[test]
fn damaged_states_leave_a_store_and_its_replica_usable() {
    let (mut a, mut b) = (region("a"), Pair::new("b"));
    let at = Some(after(&a, 50));
    a.set(&key(COPIED), NewValue::Integer(1), Expiry::At(after(&a, 50))).unwrap();
    delete(&mut a, CACHED);
    for member in [b"1", b"m"] {
        a.edit::<Set, _>(&key("c{a}s"), 8, |it| it.insert(member)).unwrap();
        a.edit::<List, _>(&key("c{a}l"), 8, |it| it.push(End::Back, member)).unwrap();
        a.edit::<SortedSet, _>(&key("c{a}z"), 8, |it| it.put(member, f64::INFINITY)).unwrap();
        a.edit::<Hash, _>(&key("c{a}h"), 8, |it| it.set(member, b"v") && it.expire(member, at))
            .unwrap();
    }
    let (original, mut rng) = (scan(&mut a, |_| true), fastrand::Rng::with_seed(1));
    for round in 1..5000 {
        let mut damaged = original.clone();
        for _ in 0..3 {
            damaged[rng.usize(..original.len())] =
                if rng.bool() { rng.u8(..6) } else { rng.u8(..) };
        }
        let mut reader = Reader::new(&damaged);
        while let Ok(mut state) = State::read(&mut reader) {
            state.dot.stamp = Stamp(round);
            b.primary.prefetch_states(&[state]);
            _ = b.primary.merge_above(None, &state, a.regions().seen(shard()), &mut {
                Allowance::UNLIMITED
            });
        }
        b.replicate();
    }
    assert!(b.primary.region_stats().merged > 5000);
    assert_eq!(b.primary.shard_counts(shard()).keys, b.replica.shard_counts(shard()).keys);
}
