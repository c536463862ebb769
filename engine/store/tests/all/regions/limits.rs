//! These tests reach the limits of memory and of the work in one slice.

use ringlane_store::Stamp;
use ringlane_store::regions::{INCARNATIONS_MAX, Incarnation, Subject, VersionVector};

use super::*;

#[test]
fn only_a_copied_key_takes_more_bytes() {
    let bytes = |name, length| {
        let mut store = region("a");
        for letter in ["x", "y"] {
            set(&mut store, name, &letter.repeat(length));
            store.append(&key(name), b"z").unwrap();
            wait(&mut store, 5);
        }
        assert_eq!(store.region_stats().recent_bytes == 0, name == LOCAL);
        store.object(&key(name)).unwrap().bytes
    };
    for length in 1..=8 {
        assert_eq!(
            [bytes(COPIED, length), bytes(CACHED, length + 12)],
            [bytes(LOCAL, length + 12); 2]
        );
    }
}

#[test]
fn without_summaries_the_oldest_tombstones_are_forgotten_when_they_lack_room() {
    let (mut pair, mut dots) = (Pair::new("a"), Vec::new());
    let store = &mut pair.primary;
    store.set_summarizes(false);
    assert_eq!(store.region_stats().tombstone_bytes_max, 256 << 20);
    store.set_region_memory(Some(16 * 100_000));
    for number in 0..5000 {
        delete(store, &format!("{COPIED}{number}"));
        dots.extend(store.regions().seen(shard()).iter());
        // This holds even without upkeep.
        assert!(store.region_stats().tombstone_bytes < 120_000);
    }
    work(store);
    let (stats, mut kept) = (store.region_stats(), tombstones(store));
    assert!((70_000..=100_000).contains(&stats.tombstone_bytes), "{stats:?}");
    assert_eq!(stats.tombstones + stats.displaced as usize, dots.len());
    kept.sort();
    dots.retain(|it| !store.regions().forgotten(shard()).covers(*it));
    assert_eq!(kept, dots);
    pair.replicate();
    work(&mut pair.replica);
    assert_eq!(pair.replica.region_stats().tombstones, stats.tombstones);
}

#[test]
fn summaries_stay_within_their_room_when_it_shrinks_and_lose_no_tombstone() {
    let mut store = region("a");
    store.set_region_memory(Some(16 * 100_000));
    let names: Vec<_> = (0..5000).map(|it| format!("{COPIED}{it}")).collect();
    for name in &names {
        delete(&mut store, name);
        // This holds even without upkeep. A new summary stands beside the tombstones that are being folded into it.
        assert!(store.region_stats().tombstone_bytes < 200_000);
    }
    for bytes in [100_000, 10_000] {
        store.set_region_memory(Some(16 * bytes));
        work(&mut store);
        let (stats, summaries) = (store.region_stats(), store.regions().summaries(shard()));
        assert!(
            stats.tombstone_bytes <= bytes + bytes / 8
                && store.regions().forgotten(shard()).is_empty(),
            "{stats:?}"
        );
        let mut folded = names[..names.len() - stats.tombstones].iter();
        assert!(
            folded.all(|it| summaries.horizon(Subject::Key, key(it).into(), |_| false).is_some())
        );
    }
    store.forget_up_to(shard(), &store.regions().seen(shard()).clone());
    work(&mut store);
    assert_eq!(store.region_stats().tombstone_bytes, 0);
}

#[test]
fn tombstones_of_scans_that_never_end_are_bounded_by_a_reset() {
    let mut store = region("a");
    store.set_summarizes(false);
    store.set_region_memory(Some(16 * 10_000));
    for number in 1..1000 {
        let (name, dot) = (
            format!("{COPIED}{number}"),
            Dot { stamp: Stamp(number), incarnation: Incarnation(1) },
        );
        store
            .merge_above(
                None,
                &State::tombstone(Subject::Key, key(&name).into(), dot),
                &VersionVector::default(),
                &mut { SLICE },
            )
            .unwrap();
        work(&mut store);
        let stats = store.region_stats();
        assert!(stats.tombstone_bytes < 22_000);
        assert_eq!(stats.resets > 0, !store.regions().forgotten(shard()).is_empty());
    }
}

#[test]
fn tombstones_are_charged_until_they_are_forgotten_or_their_shard_is_dropped() {
    let mut pair = Pair::new("a");
    (0..2000).for_each(|it| delete(&mut pair.primary, &format!("{COPIED}{it}")));
    pair.replicate();
    let charged = |store: &Store| store.memory().blobs - store.region_stats().recent_bytes;
    pair.primary.forget_up_to(shard(), pair.replica.regions().seen(shard()));
    pair.replica.set_role(shard(), Role::Absent);
    for store in [&mut pair.primary, &mut pair.replica] {
        assert!(store.work(Budget { units: 100 }).more && charged(store) > 1500 * 56);
        work(store);
        assert!(
            charged(store) < 1000 && store.region_stats().tombstones == 0,
            "{}",
            charged(store)
        );
    }
}

#[test]
fn the_recent_list_is_bounded_and_serves_a_reader_that_keeps_up() {
    let [mut a, mut b, late] = ["a", "b", "c"].map(region);
    a.set_region_memory(Some(64 * 100_000));
    for number in 0..5000 {
        let padding = "x".repeat(if number % 500 == 0 { 20_000 } else { 0 });
        set(&mut a, &format!("{COPIED}{number}{padding}"), "v");
        assert!(a.region_stats().recent_bytes < 150_000);
        if number % 100 == 99 {
            pull_recent(&mut b, &mut a);
        }
    }
    assert_eq!((b.total_len(), recent(&mut a, &late)), (5000, None));
}

#[test]
fn a_hot_key_is_sent_once_in_a_slice() {
    let [mut a, b] = ["a", "b"].map(region);
    (0..20).for_each(|it| set(&mut a, COPIED, &it.to_string()));
    assert_eq!(states(Reader::new(&recent(&mut a, &b).unwrap().0)).len(), 1);
}

#[test]
fn a_large_collection_travels_in_slices_even_if_it_keeps_changing() {
    for keeps_changing in [false, true] {
        let [mut a, mut b] = ["a", "b"].map(region);
        (0..3000).for_each(|it| add(&mut a, COPIED, &format!("member{it}")));
        let (mut scan, mut out, mut slices) = (Scan::new(shard()), Vec::new(), 0);
        while out.is_empty() && slices < 100 {
            add(&mut a, COPIED, &format!("new{}", slices * usize::from(keeps_changing)));
            a.send_scan(&mut scan, |_| true, &mut { SLICE }, &mut out);
            slices += 1;
        }
        assert!(if keeps_changing { slices == 2 } else { slices > 4 }, "{slices}");
        // Each buffer stands for a link. The ninth finds no room to pause, unless the others have been abandoned.
        let buffers = vec![out; 17];
        for (index, buffer) in buffers.iter().enumerate() {
            wait(&mut b, if index == 8 { 11_000 } else { 0 });
            work(&mut b);
            assert!(b.is_empty());
            let merged = b.merge_above(
                None,
                &states(Reader::new(buffer))[0],
                a.regions().seen(shard()),
                &mut { SLICE },
            );
            assert_eq!(merged, Ok(if index < 16 { Merged::More } else { Merged::Applied }));
        }
        let mut c = region("c");
        pull(&mut c, &mut b);
        assert_eq!(get(&mut c, COPIED), get(&mut a, COPIED));
    }
}

#[test]
fn a_full_vector_still_covers_what_it_has_dropped() {
    let dot = |number: usize| Dot {
        stamp: Stamp(number as u64),
        incarnation: Incarnation(number as u32),
    };
    let older: VersionVector = (1..=INCARNATIONS_MAX).map(dot).collect();
    let mut vector: VersionVector = (1..INCARNATIONS_MAX + 50).map(dot).collect();
    assert_eq!((vector.len(), older.horizon(&vector)), (INCARNATIONS_MAX, None));
    assert!(!vector.raise(dot(3)) && !vector.covers(dot(5000)) && !older.covers_all(&vector));
}
