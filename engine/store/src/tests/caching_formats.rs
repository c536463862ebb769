//! Classes and outboxes are read from other nodes and from files. These tests damage their encodings, which must then be
//! refused or decode to something that a store can use.

use fastrand::Rng;
use ringlane_base::wire::{bytes_of, read_whole};
use ringlane_base::{Database, Slot};
use ringlane_caching::{Undelivered, outbox_name};
use ringlane_entries::classes::CLASSES_MAX;
use ringlane_values::types::Hash;

use super::caching::{TERMS, node};
use crate::{Class, Classes, Expiry, NewValue, Removal, Role, Stamp};

const SEEDS: u64 = 20_000;

fn mutate(original: &[u8], seed: u64) -> Vec<u8> {
    let (mut random, mut bytes) = (Rng::with_seed(seed), original.to_vec());
    for _ in 0..random.u8(1..4) {
        let Some(at) = random.choice(0..bytes.len()) else { break };
        let end = random.usize(at..=bytes.len().min(at + 12));
        match random.u8(..7) {
            0 => bytes[at] ^= 1 << random.u8(..8),
            1 => bytes[at] = random.choice(*b"\x0009{}:, %").unwrap(),
            2 => bytes[at..end].fill(0xff),
            3 => bytes.insert(at, random.u8(..)),
            4 => drop(bytes.drain(at..end)),
            5 => bytes.extend_from_within(at..),
            _ => bytes.truncate(at),
        }
    }
    bytes
}

fn encode(line: &str) -> Vec<u8> {
    let class = Class::parse(&line.split(' ').collect::<Vec<_>>()).unwrap();
    Classes::default().with(class).unwrap().encode()
}

#[test]
fn damaged_classes_are_refused_or_usable() {
    let mut original =
        encode("a a: ttl 90s ttl-max 2h jitter 100% stale 15ms lease 2s tags x,u:{1},{key}");
    for line in [
        "b a:b sliding yes ttl 49d versions yes share 5% evict no consistency strong",
        "c é origin db write behind absent-ttl 0 stale 3650d stale-on-error 1d",
    ] {
        original.extend(&encode(line)[1..]);
    }
    let (mut store, mut accepted) = (node(Role::Own, 1), 0);
    for seed in 0..SEEDS {
        let Ok(classes) = Classes::decode(&mutate(&original, seed)) else { continue };
        accepted += 1;
        assert_eq!(Classes::decode(&classes.encode()).as_ref(), Ok(&classes), "seed {seed}");
        store.set_classes(&classes);
        for class in classes.all() {
            assert_eq!(classes.find(class.prefix().as_bytes()).unwrap().1, class, "seed {seed}");
            let name = format!("{}1:{{s}}", class.prefix());
            let key = store.key(Database(0), name.as_bytes());
            if key.slot == Slot::of(b"s") {
                store.set(&key, NewValue::Integer(1), Expiry::Never).unwrap();
                store.remove(&key, Removal::Deleted);
            }
        }
    }
    assert!((100..SEEDS / 2).contains(&accepted), "{accepted}");
}

#[test]
fn an_encoding_with_too_many_classes_is_refused() {
    let mut bytes = Classes::default().encode();
    for count in 1..=CLASSES_MAX + 1 {
        bytes.extend(&encode(&format!("c{count} {count}"))[1..]);
        assert_eq!(Classes::decode(&bytes).is_ok(), count <= CLASSES_MAX);
    }
}

#[test]
fn a_damaged_write_in_an_outbox_is_ignored_or_can_be_delivered() {
    let (mut store, mut accepted) = (node(Role::Own, 1), 0);
    let key = store.key(Database(0), b"behind:{s}");
    let name = outbox_name(key.slot);
    let outbox = store.key(Database(0), &name);
    for seed in 0..SEEDS {
        let value = seed.is_multiple_of(2).then_some(&b"a value"[..]);
        let original = Undelivered { stamp: Stamp(9), prefix_bytes: 7, origin: "db", value };
        let field = mutate(&bytes_of(&original), seed);
        store.edit::<Hash, _>(&outbox, 0, |hash| hash.set(key.bytes, &field)).unwrap();
        store.remove(&key, Removal::Deleted);
        _ = store.lease(&key, TERMS);
        let Some(write) = store.undelivered(&key) else { continue };
        accepted += 1;
        assert_eq!(read_whole(&bytes_of(&write)), Ok(write), "seed {seed}");
        assert!(usize::from(write.prefix_bytes) <= key.bytes.len(), "seed {seed}");
        let stamp = write.stamp;
        assert!(store.clear_undelivered(&key, stamp) && !store.exists(&outbox), "seed {seed}");
    }
    assert!((100..SEEDS / 2).contains(&accepted), "{accepted}");
}
