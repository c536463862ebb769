//! These tests cover the bounds on sizes, memory and time.

use ringlane_compression::Dictionary;
use ringlane_compression::Numbers;
use ringlane_compression::QUEUE_BYTES_MAX;
use ringlane_compression::stored_bytes;
use ringlane_compression::{FIRST_SAMPLE_BYTES, SAMPLE_BYTES_MAX};
use ringlane_compression::{TURN_UNITS, compression_units};

use super::*;
use crate::{CLASSES_MAX, Detail, Ledger, Listener, Pacer};

#[test]
fn only_strings_within_the_limits_that_save_an_eighth_are_compressed() {
    let mut store = trained_lane();
    for (kind, bytes, expected) in
        [(1, 63, false), (1, 64, true), (1, 65_536, true), (0, 65_536, false), (0, 500, false)]
    {
        turn(&mut store, 0);
        set(&mut store, "a:x", &value(kind, 0, bytes));
        assert_eq!(is_compressed(&store, "a:x"), expected, "{bytes}");
        assert_eq!(get(&mut store, "a:x"), Some(value(kind, 0, bytes)));
    }
    assert_eq!([stored_bytes(800, 697), stored_bytes(800, 698)], [Some(700), None]);
    store.append(&key(&store, "a:1"), b"more").unwrap();
    store.rename(&key(&store, "a:2"), &key(&store, "other")).unwrap();
    store.copy(&key(&store, "other"), &key(&store, "a:2")).unwrap();
    assert_eq!(["a:1", "other", "a:2"].map(|it| is_compressed(&store, it)), [false, false, true]);
}

#[test]
fn any_samples_make_a_dictionary_for_any_text() {
    let magic = [0x37, 0xA4, 0x30, 0xEC].repeat(16);
    let sets =
        [vec![magic], vec![vec![0; 64]; 300], vec![value(0, 0, 65_536)], vec![value(1, 0, 500); 5]];
    for samples in sets {
        let dictionary =
            Dictionary::train(&samples.into_iter().map(Into::into).collect::<Vec<_>>());
        for bytes in (1..70).chain([255, 256, 1024, 8192, 8193, 65_536]) {
            for text in [value(0, 1, bytes), value(1, 1, bytes), vec![0; bytes]] {
                let (mut block, mut back) = (Vec::new(), Vec::with_capacity(bytes));
                dictionary.compress(&text, &mut block);
                dictionary.decompress(&block, &mut back);
                assert!(back == text, "{bytes}");
                back.clear();
                dictionary.decompress(&block[..block.len() / 2], &mut back);
                assert!(back != text, "{bytes}");
            }
        }
    }
}

#[test]
fn a_store_numbers_255_dictionaries() {
    let (mut numbers, new) = (Numbers::default(), || Arc::new(Dictionary::of_text(b"")));
    let held: Vec<_> = std::iter::from_fn(|| numbers.hold(&new())).collect();
    assert_eq!(held.len(), 255);
    numbers.release(held[7]);
    assert_eq!(numbers.hold(&new()), Some(held[7]));
}

#[test]
fn the_samples_of_many_classes_are_bounded_and_each_class_is_trained() {
    let mut store = lane();
    store.set_classes(&classes(
        &(0..CLASSES_MAX).map(|it| format!("{it} {it}: compression yes")).collect::<Vec<_>>(),
    ));
    let (shared, text) = (dictionaries(&store), value(1, 0, 65_536));
    for class in 0..CLASSES_MAX {
        (0..5).for_each(|_| set(&mut store, &format!("{class}:"), &text));
        let _ = store.end_compression_turn();
    }
    assert!(
        (SAMPLE_BYTES_MAX..SAMPLE_BYTES_MAX + CLASSES_MAX * FIRST_SAMPLE_BYTES)
            .contains(&shared.sample_bytes())
    );
    assert!(shared.train_next());
    wait(&mut store);
    assert_eq!(counts(&store).0, CLASSES_MAX as u64);
    store.set_classes(&Classes::default());
    assert_eq!(shared.sample_bytes(), 0);
}

#[test]
fn what_a_turn_has_no_time_for_is_compressed_in_slices() {
    for (keys, bytes) in [(20, 65_536), (2500, 256)] {
        let mut store = trained_lane();
        for number in 0..keys {
            set(&mut store, &format!("a:{{slot}}{number:200}"), &value(1, number, bytes));
        }
        assert!(store.compression.turn_units() <= TURN_UNITS);
        assert!(store.compression.queue_bytes() <= QUEUE_BYTES_MAX);
        assert_eq!(store.compression().do_writes_outrun_compression(0), keys == 20);
        assert_eq!(store.compression.walk().is_finished(), keys == 20);
        while store.has_compression_work() {
            store.begin_turn(store.now());
            store.work_on_compression(SLICE);
            assert!(
                store.compression.turn_units()
                    <= SLICE.units as usize + compression_units(bytes) * 3 / 2
            );
        }
        assert_eq!(counts(&store).0, 2000 + keys);
    }
}

#[test]
fn neither_an_effect_nor_a_check_out_decompresses() {
    let (mut store, text) = (trained_lane(), value(1, 0, 20_000));
    store.listen(Listener::Replicas, Detail::Changes);
    set(&mut store, "a:x", &text);
    let (mut scratch, key) = (store.another(), key(&store, "a:x"));
    assert!(
        matches!(store.take_effects().iter().next(), Some(Effect::Text { text: it, .. }) if it == text)
    );
    scratch.set_scratch(true);
    store.pin(key.slot);
    scratch.import(&key, &store.check_out(&key).unwrap()).unwrap();
    assert_eq!((counts(&scratch), get(&mut scratch, "a:x")), ((1, 1, 0), Some(text)));
    store.give_back(&key, scratch.check_out(&key));
    assert_eq!(store.compression.turn_units(), compression_units(20_000));
}

#[test]
fn a_replica_refuses_full_syncs_until_it_has_compressed_its_first_values() {
    let (mut store, mut pacer, mut ledger) = (lane(), Pacer::default(), Ledger::new(1));
    store.keep_shards();
    store.begin_whole(|_| true);
    let mut refuses = |store: &mut Store| {
        pacer.settle(store, &mut ledger, 0, 1 << 30, 0, std::iter::empty());
        pacer.outlook().demand.refuses_syncs
    };
    for number in 0..256 {
        assert!(!refuses(&mut store));
        let (name, text) = (format!("a:{number}"), value(1, number, 4096));
        store
            .apply(&Effect::Text { key: key(&store, &name).into(), text: &text, expiry: None })
            .unwrap();
        turn(&mut store, 0);
    }
    assert!(refuses(&mut store));
    settle(&mut store);
    assert_eq!((refuses(&mut store), counts(&store)), (false, (256, 1, 1)));
}

#[test]
fn writes_wait_for_a_long_backlog_of_copied_values() {
    let (mut store, text) = (trained_lane(), value(1, 0, 65_536));
    store.begin_loading(false);
    for (numbers, waits) in [(0..60, false), (60..70, true)] {
        numbers.for_each(|number| set(&mut store, &format!("a:{number}"), &text));
        assert_eq!(store.compression().do_writes_outrun_compression(0), waits);
    }
}
