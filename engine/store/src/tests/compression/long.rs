//! These tests cover the values that have several blocks.

use ringlane_base::Shard;
use ringlane_compression::LONG_BACKLOG_BYTES_MAX;
use ringlane_compression::TURN_UNITS;
use ringlane_compression::decompression_units;

use super::*;
use crate::{
    COMPRESSED_BLOCK_BYTES as BLOCK, COMPRESSED_VALUE_BYTES_MAX, ColdOptions, Removal, Spill,
    TestDisk,
};

const MIB: usize = 1 << 20;

fn lane_with(name: &str, text: &[u8]) -> Store {
    let mut store = trained_lane();
    set(&mut store, name, text);
    settle(&mut store);
    store
}

/// Runs a slice in a turn of its own, and returns its work.
fn units_of(store: &mut Store, slice: impl FnOnce(&mut Store)) -> usize {
    store.begin_turn(store.now());
    slice(store);
    store.compression.turn_units()
}

#[test]
fn long_values_are_compressed_and_read_in_slices() {
    let mut store = trained_lane();
    for bytes in [BLOCK + 1, 2 * BLOCK, MIB, COMPRESSED_VALUE_BYTES_MAX] {
        let text = value(1, 0, bytes);
        assert_eq!(units_of(&mut store, |it| set(it, "a:x", &text)), 0);
        while store.has_compression_work() {
            assert!(units_of(&mut store, |it| it.work_on_compression(SLICE)) < TURN_UNITS * 5 / 4);
            assert!(units_of(&mut store, |it| _ = it.end_compression_turn()) < TURN_UNITS * 5 / 4);
        }
        let (key, before) = (key(&store, "a:x"), store.compression().bytes());
        let tickets = [FetchFor::Client, FetchFor::Background].map(|it| store.open_ticket(it));
        assert!(tickets.iter().all(|it| !store.fetch(it, &key)));
        while store.has_decompression_work() {
            assert!(!store.is_readable(&key) && !store.cold().has_fetched());
            assert!(
                units_of(&mut store, Store::decompress_fetched) <= 2 * decompression_units(BLOCK)
            );
        }
        assert_eq!(store.compression().bytes(), before + bytes);
        for ticket in tickets {
            assert_eq!(store.next_fetched(), Some(ticket.id()));
            assert_eq!(units_of(&mut store, |it| assert!(get(it, "a:x").unwrap() == text)), 0);
            store.release_ticket(ticket);
        }
        assert_eq!(store.compression().bytes(), before);
    }
}

#[test]
fn a_value_that_is_too_long_or_begins_with_noise_stays_plain() {
    let mut store = trained_lane();
    let noisy = [value(0, 0, BLOCK), value(1, 0, MIB)].concat();
    for text in [value(1, 0, COMPRESSED_VALUE_BYTES_MAX + 1), noisy] {
        set(&mut store, "a:x", &text);
        store.work_on_compression(SLICE);
        assert!(!store.has_compression_work() && !is_compressed(&store, "a:x"));
    }
}

#[test]
fn a_value_outside_the_slab_wastes_little() {
    let mut store = trained_lane();
    for bytes in (60_000..MIB).step_by(99_999) {
        let before = store.compression().stats().stored_bytes;
        set(&mut store, "a:x", &value(1, 0, bytes));
        settle(&mut store);
        let stored = (store.compression().stats().stored_bytes - before) as usize;
        let key = key(&store, "a:x");
        let weight = store.weight(store.find(&key).unwrap());
        assert!((stored..stored + stored / 50 + 100).contains(&weight), "{weight} for {stored}");
        store.remove(&key, Removal::Deleted);
    }
}

#[test]
fn long_writes_wait_for_the_backlog_of_any_lane() {
    let shared = Arc::new(Dictionaries::new(2));
    let (mut busy, idle) = (lane_of(&shared), lane_of(&shared));
    fill(&mut busy, 1, 0..2000);
    let waiting = |store: &Store| {
        [BLOCK, BLOCK + 1].map(|it| store.compression().do_writes_outrun_compression(it))
    };
    for name in ["a:x", "a:y"] {
        assert_eq!(waiting(&idle), [false, false]);
        set(&mut busy, name, &value(1, 0, LONG_BACKLOG_BYTES_MAX));
    }
    assert_eq!([waiting(&idle), waiting(&busy)], [[false, true]; 2]);
    (0..9).for_each(|_| set(&mut busy, "a:z", &value(1, 0, MIB)));
    assert!(busy.compression().is_swamped() && !busy.compression().has_room_for_long_writes());
    assert_eq!([waiting(&idle), waiting(&busy)], [[false, true], [true, true]]);
    settle(&mut busy);
    assert!(busy.take_room_for_long_writes());
    assert_eq!([waiting(&idle), waiting(&busy)], [[false, false]; 2]);
}

#[test]
fn existing_long_values_are_compressed_under_a_flood_of_new_ones() {
    let (mut store, text) = (trained_lane(), value(1, 0, 2 * BLOCK));
    set(&mut store, "old", &text);
    store.set_classes(&classes(&["a a: compression yes", "old old compression yes"]));
    for _ in 0..10_000 {
        if is_compressed(&store, "old") {
            return;
        }
        while !store.compression().do_writes_outrun_compression(text.len()) {
            set(&mut store, "a:x", &text);
        }
        store.work_on_compression(SLICE);
        turn(&mut store, 100);
    }
    panic!("the walk has not had its turn");
}

#[test]
fn a_long_value_moves_to_a_new_dictionary() {
    let text = value(1, 0, MIB);
    let mut store = lane_with("a:x", &text);
    fill(&mut store, 2, 0..6100);
    assert_eq!(counts(&store), (6101, 1, 2));
    assert!(get(&mut store, "a:x").unwrap() == text);
}

#[test]
fn a_value_that_comes_back_patched_stays_plain_and_an_unchanged_one_compressed() {
    for is_patched in [false, true] {
        let mut store = lane_with("a:x", &value(1, 0, MIB));
        let (mut scratch, key, ticket) =
            (store.another(), key(&store, "a:x"), fetch(&mut store, "a:x"));
        scratch.set_scratch(true);
        store.pin(key.slot);
        scratch.give_back(&key, store.check_out(&key));
        if is_patched {
            scratch.append(&key, b"more").unwrap();
        }
        store.give_back(&key, scratch.check_out(&key));
        store.unpin(key.slot);
        store.release_ticket(ticket);
        assert!(!store.has_compression_work());
        assert_eq!(is_compressed(&store, "a:x"), !is_patched);
    }
}

#[test]
fn a_replica_renames_and_copies_without_decompressing() {
    let text = value(1, 0, MIB);
    let mut store = lane_with("a:x", &text);
    let [x, y, z] = ["a:x", "a:y", "a:z"].map(|it| key(&store, it).into());
    for effect in [Effect::Rename { from: x, key: y }, Effect::Copy { from: y, key: z }] {
        assert_eq!(units_of(&mut store, |it| it.apply(&effect).unwrap()), 0);
    }
    for name in ["a:y", "a:z"] {
        assert!(is_compressed(&store, name) && get(&mut store, name).unwrap() == text);
    }
}

#[test]
fn a_full_sync_sends_a_long_value_in_parts_and_the_replica_compresses_it() {
    let text = value(1, 0, MIB);
    let (mut source, mut target) = (lane_with("a:x", &text), trained_lane());
    let sync = source.begin_sync(Shard::of(key(&source, "a:x").slot));
    let mut part = Some(0);
    while let Some(bytes) = part {
        let arrived = target.peek_shape(&key(&source, "a:x")).and_then(|it| it.text_len);
        assert!(bytes < 2 * BLOCK);
        assert_eq!(is_compressed(&target, "a:x"), arrived == Some(MIB));
        let units = units_of(&mut source, |it| part = copy_part(it, sync, &mut target));
        assert!(units <= 2 * decompression_units(BLOCK));
        settle(&mut target);
    }
    assert!(is_compressed(&target, "a:x") && get(&mut target, "a:x").unwrap() == text);
    assert_eq!(source.compression.reads().bytes(), 0);
}

#[test]
fn a_cold_long_value_is_read_and_then_decompressed_for_one_ticket() {
    let (mut store, mut disk) = (lane(), TestDisk::new(1));
    let text = value(1, 0, COMPRESSED_VALUE_BYTES_MAX);
    store.enable_cold(ColdOptions::new(256 << 20));
    fill(&mut store, 1, 0..2000);
    set(&mut store, "a:x", &text);
    settle(&mut store);
    let key = key(&store, "a:x");
    for is_removed in [false, true] {
        assert_eq!(store.spill(&key), Spill::Done);
        disk.settle(&mut store);
        let ticket = store.open_ticket(FetchFor::Client);
        assert!(!store.fetch(&ticket, &key) && store.fetch_len(&key) == Some(text.len()));
        if is_removed {
            store.remove(&key, Removal::Deleted);
        }
        disk.settle(&mut store);
        while !store.cold().is_fetched(&ticket) {
            assert!(store.has_decompression_work());
            store.decompress_fetched();
        }
        assert!(
            get(&mut store, "a:x").as_ref() == (!is_removed).then_some(&text),
            "the value differs"
        );
        store.release_ticket(ticket);
        assert!(!store.is_cold(&key) && is_compressed(&store, "a:x") != is_removed);
        assert_eq!(store.compression.reads().bytes(), 0);
    }
}

#[test]
fn a_replica_compresses_a_long_value_before_it_spills_it() {
    let (mut store, text) = (lane(), value(1, 0, MIB));
    store.enable_cold(ColdOptions::new(256 << 20));
    store.keep_shards();
    store.begin_whole(|_| true);
    let name = key(&store, "a:x");
    let write = Effect::Text { key: name.into(), text: &text, expiry: None };
    store.apply(&write).unwrap();
    wait(&mut store);
    store.apply(&write).unwrap();
    store.apply(&Effect::Spill { key: name.into() }).unwrap();
    while store.has_compression_work() {
        store.work(SLICE);
        store.work_on_compression(SLICE);
    }
    for _ in 0..100 {
        store.work(SLICE);
    }
    assert!(store.is_cold(&name) && is_compressed(&store, "a:x"));
}
