//! These tests cover when dictionaries are trained and dropped.

use super::*;

#[test]
fn lanes_train_one_dictionary_together() {
    let shared = Arc::new(Dictionaries::new(2));
    let (mut first, mut second) = (lane_of(&shared), lane_of(&shared));
    settle(&mut first);
    fill(&mut first, 1, 0..1999);
    assert_eq!(counts(&first), (0, 0, 0));
    fill(&mut second, 1, 1999..2000);
    settle(&mut first);
    assert_eq!([counts(&first), counts(&second)], [(1999, 1, 1), (1, 1, 1)]);
    assert!(first.class_compression(0).ratio() > 4.0);
    assert_eq!(shared.sample_bytes(), 0);
    check(&mut first, 1, 0..1999);
}

#[test]
fn a_small_class_gets_provisional_dictionaries() {
    let mut store = lane();
    settle(&mut store);
    for (end, trainings) in [(1, 1), (3, 2), (100, 3), (110, 3), (3000, 4), (5000, 4)] {
        fill(&mut store, 1, 0..end);
        wait(&mut store);
        assert_eq!(counts(&store), (end, 1, trainings));
        check(&mut store, 1, 0..end);
    }
}

#[test]
fn existing_values_are_compressed_and_keep_their_dictionary_without_the_option() {
    let mut store = lane();
    store.set_classes(&Classes::default());
    fill(&mut store, 1, 0..3000);
    let before = store.memory().slab_live;
    store.set_classes(&classes(&["a a: compression yes"]));
    settle(&mut store);
    assert_eq!(store.class_compression(0).plain_bytes, 3000 * 256);
    assert!(store.memory().slab_live < before / 2 && store.compression.bytes() > 32 << 10);
    store.set_classes(&classes(&["a a: compression no"]));
    fill(&mut store, 1, 1..3000);
    assert_eq!(counts(&store), (1, 1, 1));
    check(&mut store, 1, 0..3000);
    store.flush(None);
    settle(&mut store);
    assert_eq!((counts(&store), store.compression.bytes()), ((0, 0, 1), 0));
}

#[test]
fn a_fallen_ratio_causes_a_training_and_old_values_do_not_grow() {
    let mut store = trained_lane();
    fill(&mut store, 2, 2000..6100);
    assert_eq!(counts(&store), (6100, 2, 2));
    assert!(store.class_compression(0).ratio() > 4.0);
    check(&mut store, 1, 0..2000);
    fill(&mut store, 2, 0..2000);
    assert_eq!(counts(&store), (6100, 1, 2));
    check(&mut store, 2, 0..6100);
}

#[test]
fn values_move_to_a_new_dictionary_that_suits_them() {
    let mut store = trained_lane();
    for number in 2000..6100 {
        set(&mut store, &format!("a:{number}"), &value(1 + number % 2, number, 256));
        turn(&mut store, 0);
    }
    settle(&mut store);
    assert_eq!(counts(&store), (6100, 1, 2));
    check(&mut store, 1, 0..2000);
}

#[test]
fn a_class_keeps_two_former_dictionaries() {
    let mut store = trained_lane();
    for kind in 2..=4 {
        turn(&mut store, 60_000);
        fill(&mut store, kind, kind * 5000..kind * 5000 + 4100);
    }
    assert_eq!(counts(&store), (3 * 4100, 3, 4));
    check(&mut store, 1, 0..2000);
}

#[test]
fn incompressible_values_cost_little_until_the_values_change() {
    let (mut store, mut tries) = (lane(), 0);
    for number in 0..40_000 {
        set(&mut store, "a:0", &value(0, number, 64));
        tries += usize::from(store.compression.turn_units() > 0);
        turn(&mut store, u64::from(number % 10 == 0));
    }
    assert!(tries < 40_000 / 20, "{tries}");
    assert_eq!(counts(&store), (0, 1, 3));
    turn(&mut store, 60_000);
    fill(&mut store, 1, 0..4100);
    assert_eq!(counts(&store), (4100, 1, 4));
}
