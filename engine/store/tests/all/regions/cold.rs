//! These tests send cold values to another region, and merge states into cold keys.

use ringlane_store::{ColdOptions, Limits, Policy, Spill, TestDisk};

use super::*;

const KEYS: usize = 300;

fn names() -> impl Iterator<Item = String> {
    (0..KEYS).map(|it| format!("{COPIED}{it}"))
}

fn cold_region() -> (Store, TestDisk) {
    let (mut store, mut disk) = (region("us"), TestDisk::new(1));
    store.enable_cold(ColdOptions::new(16 << 20));
    for name in names() {
        set(&mut store, &name, &name.repeat(150));
        assert_eq!(store.spill(&key(&name)), Spill::Done);
    }
    disk.settle(&mut store);
    (store, disk)
}

/// Sends what the receiver lacks, and returns how often the sender has waited for its disk.
fn transfer(receiver: &mut Store, sender: &mut Store, disk: &mut TestDisk, by_scan: bool) -> usize {
    let incarnation = sender.regions().incarnation(shard()).unwrap();
    let mut cursor = RecentCursor::after(Dot {
        stamp: receiver.regions().seen(shard()).get(incarnation),
        incarnation,
    });
    let (mut scan, mut out, mut waits) = (Scan::new(shard()), Vec::new(), 0);
    while waits < KEYS {
        let sent = if by_scan {
            sender.send_scan(&mut scan, |_| true, &mut { SLICE }, &mut out)
        } else {
            sender.send_recent(shard(), &mut cursor, &mut { SLICE }, &mut out).unwrap()
        };
        match sent {
            Sent::All => break,
            Sent::More => {}
            Sent::Waits => {
                waits += 1;
                disk.step(sender);
            }
        }
    }
    assert!(merge(receiver, sender, &out));
    sender.regions().seen(shard()).iter().for_each(|dot| receiver.raise_seen(shard(), dot));
    waits
}

fn held_values(store: &Store) -> usize {
    names().filter(|name| store.is_readable(&key(name))).count()
}

#[test]
fn cold_values_are_read_ahead_and_sent_again_after_a_new_expiry() {
    for by_scan in [false, true] {
        let ((mut us, mut disk), mut eu) = (cold_region(), region("eu"));
        for expiry in [None, Some(after(&us, 5000))] {
            assert!(names().all(|name| us.set_expiry(&key(&name), expiry)));
            assert!((3..10).contains(&transfer(&mut eu, &mut us, &mut disk, by_scan)));
            for name in names() {
                assert_eq!(get(&mut eu, &name), Some(name.repeat(150)));
                assert_eq!(eu.expiry(&key(&name)), Some(expiry));
            }
            assert_eq!(held_values(&us), 0);
        }
    }
}

#[test]
fn a_value_that_cannot_be_read_is_sent_as_an_eviction() {
    for by_scan in [false, true] {
        let ((mut us, mut disk), mut eu) = (cold_region(), region("eu"));
        disk.faults.read_errors = 0.3;
        transfer(&mut eu, &mut us, &mut disk, by_scan);
        assert!((1..KEYS).contains(&us.total_len()) && eu.total_len() == us.total_len());
        assert_eq!(tombstones(&mut eu).len(), KEYS - us.total_len());
    }
}

#[test]
fn the_fetches_of_a_link_that_has_ended_are_released() {
    let (mut us, mut disk) = cold_region();
    us.send_scan(&mut Scan::new(shard()), |_| true, &mut { SLICE }, &mut Vec::new());
    disk.settle(&mut us);
    assert!((2..=128).contains(&held_values(&us)));
    wait(&mut us, 1001);
    work(&mut us);
    assert_eq!(held_values(&us), 0);
}

#[test]
fn a_merge_replaces_a_cold_value_without_reading_it() {
    let ((mut us, _), mut eu) = (cold_region(), region("eu"));
    wait(&mut eu, 1000);
    set(&mut eu, "c{a}0", "newer");
    delete(&mut eu, "c{a}1");
    pull(&mut us, &mut eu);
    assert_eq!([get(&mut us, "c{a}0"), get(&mut us, "c{a}1")], [Some("newer".into()), None]);
    assert_eq!((us.cold().usage().keys, us.stats().cold.reads), (KEYS as u64 - 2, 0));
}

#[test]
fn a_received_value_waits_for_a_disk_that_lags() {
    for (policy, later) in
        [(Policy::Adaptive, Merged::Applied), (Policy::NoEviction, Merged::Waits)]
    {
        let ((mut us, _), mut eu) = (cold_region(), region("eu"));
        us.set_limits(Limits { policy, ..Limits::default() });
        assert!(names().any(|name| {
            set(&mut us, &name, &name.repeat(10_000));
            us.spill(&key(&name)) == Spill::Lagging
        }));
        set(&mut eu, COPIED, "new");
        let encoded = scan(&mut eu, |_| true);
        for expected in [Merged::Waits, later] {
            let state = states(Reader::new(&encoded))[0];
            assert_eq!(
                us.merge_above(None, &state, eu.regions().seen(shard()), &mut { SLICE }),
                Ok(expected)
            );
            wait(&mut us, 100);
        }
    }
}
