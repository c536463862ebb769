//! These tests check which values are spilled, and which keys are evicted.

use super::*;
use crate::{
    COLD_KEY_BYTES_MAX, COLD_VALUE_BYTES_MAX, COLD_VALUE_BYTES_MIN, Class, ClassSet, Classes,
};

#[test]
fn every_policy_spills_instead_of_evicting_and_cold_keys_expire() {
    for policy in Policy::ALL {
        let mut lane = Lane::new(4 * MIB).limited(MIB, policy);
        for number in 0..400 {
            lane.set(number, VALUE_BYTES, Expiry::At(lane.expiry_in(60_000))).unwrap();
        }
        lane.settle();
        assert_eq!(lane.existing(0..400), 400, "{policy:?}");
        assert!((150..380).contains(&lane.cold(0..400)), "{policy:?}: {}", lane.cold(0..400));
        assert!(lane.store.memory().total() <= lane.store.limits().bytes_max.unwrap());
        lane.check_accounts();
        lane.turn(70_000);
        lane.settle();
        assert_eq!(
            (lane.store.stats().expired, lane.store.cold().usage().live_bytes),
            (400, 0),
            "{policy:?}"
        );
    }
}

#[test]
fn only_strings_within_the_limits_are_spilled() {
    let mut lane = Lane::new(32 * MIB);
    for (len, expected) in [
        (COLD_VALUE_BYTES_MIN - 1, Spill::Unfit),
        (COLD_VALUE_BYTES_MIN, Spill::Done),
        (COLD_VALUE_BYTES_MAX, Spill::Done),
        (COLD_VALUE_BYTES_MAX + 1, Spill::Unfit),
    ] {
        lane.fill(0..1, len);
        assert_eq!(lane.spill(0), expected, "{len}");
        lane.settle();
        assert_eq!(lane.read(FetchFor::Client, 0..1), 1);
    }
    for (len, expected) in
        [(COLD_KEY_BYTES_MAX, Spill::Done), (COLD_KEY_BYTES_MAX + 1, Spill::Unfit)]
    {
        let name = value(0, len);
        let key = lane.store.key(Database(0), &name);
        lane.store.set(&key, NewValue::Text(&name), Expiry::Never).unwrap();
        assert_eq!(lane.store.spill(&key), expected);
    }
    let mut small = Lane::new(MIB);
    small.fill(0..1, MIB / 16);
    assert_eq!(small.spill(0), Spill::Unfit, "a record must fit into an extent");
}

#[test]
fn long_values_are_spilled_in_the_place_of_small_ones() {
    for policy in [Policy::Adaptive, Policy::AllkeysLru, Policy::VolatileTtl, Policy::NoEviction] {
        let mut lane = Lane::new(4 * MIB).limited(MIB, policy);
        for number in 0..1400 {
            let len = if number < 1000 { 200 } else { VALUE_BYTES };
            lane.set(number, len, Expiry::At(lane.expiry_in(60_000))).unwrap();
        }
        assert_eq!(lane.existing(0..1400), 1400, "{policy:?}");
    }
}

#[test]
fn unused_small_keys_do_not_keep_hot_values_on_disk() {
    let mut lane = Lane::new(4 * MIB).limited(MIB, Policy::Adaptive);
    lane.fill(0..4, VALUE_BYTES);
    for round in 1..1000 {
        lane.fill(4 * round..4 * round + 4, 400);
        assert_eq!(lane.read(FetchFor::Client, 0..4), 4);
    }
    assert!(lane.store.stats().evicted > 1000);
    assert!(lane.stats().hits < 200, "{:?}", lane.stats());
}

#[test]
fn a_search_among_small_keys_is_bounded_and_not_repeated() {
    let mut lane = Lane::new(4 * MIB);
    lane.fill(0..9000, 10);
    lane.store.set_limits(Limits { policy: Policy::AllkeysLru, ..Limits::default() });
    let mut calls = 0;
    while lane.store.cold().has_spillable() {
        lane.store.free_next_victim(false);
        assert!(lane.store.cold.take_spill_units() < 1100);
        calls += 1;
    }
    assert_eq!((calls, lane.store.stats().evicted), (3, 1));
    lane.fill(0..1, VALUE_BYTES);
    assert_eq!(ringlane_cold::spill_any(&mut lane.store), Some(Spill::Done));
    assert!(lane.store.cold.take_spill_units() < 100, "only one slot is searched");
}

#[test]
fn imports_and_substitutions_also_search_in_slices() {
    let mut lane = Lane::new(4 * MIB);
    lane.fill(0..9000, 10);
    lane.store.set_limits(Limits { policy: Policy::AllkeysLru, ..Limits::default() });
    assert!(lane.store.cold.spillable_victim(&mut lane.store.entries).is_none());
    assert!(lane.store.cold.take_spill_units() < 1100);
    assert_eq!(ringlane_cold::spill_any(&mut lane.store), None);
    assert!(lane.store.cold.take_spill_units() < 1100);
    assert_eq!(ringlane_cold::spill_any(&mut lane.store), Some(Spill::Unfit));
}

#[test]
fn cold_keys_are_small_and_take_half_of_the_memory_at_most() {
    let mut lane = Lane::new(16 * MIB).limited(MIB, Policy::Adaptive);
    lane.fill(0..13_000, COLD_VALUE_BYTES_MIN);
    let (cold, memory) = (lane.store.eviction().queues().cold(), lane.store.memory());
    let bytes = cold.bytes + memory.tables + memory.ghosts;
    assert!(bytes / cold.entries <= 56, "{cold:?} {memory:?}");
    assert!((MIB * 45 / 100..MIB * 55 / 100).contains(&bytes), "{bytes}");
    assert_eq!(lane.stats().evicted_for_space, lane.store.stats().evicted);
    assert!(
        lane.existing(0..1000) < 500 && lane.existing(10_000..13_000) > 2990,
        "old keys go first"
    );
}

#[test]
fn kept_pinned_and_persistent_keys_stay_in_memory_under_a_volatile_policy() {
    let mut lane = Lane::new(4 * MIB).limited(MIB, Policy::VolatileLru);
    let class = Class::parse(&["kept", "{01}", "evict", "no"]).unwrap();
    lane.store.set_classes(&Classes::default().with(class).unwrap());
    lane.store.pin(lane.key(2).slot);
    lane.fill(0..1, VALUE_BYTES);
    for number in 1..800 {
        lane.set(number, VALUE_BYTES, Expiry::At(lane.expiry_in(60_000))).unwrap();
    }
    assert_eq!((lane.existing(0..800), lane.cold(0..3), lane.cold(3..20)), (800, 0, 17));
}

#[test]
fn a_class_over_its_share_gives_up_small_and_cold_keys() {
    let mut lane = Lane::new(4 * MIB);
    let class = Class::parse(&["greedy", "{0", "share", "5%"]).unwrap();
    lane.store.set_classes(&Classes::default().with(class).unwrap());
    lane.fill_cold(0..5);
    lane.fill(5..10, 10);
    lane.fill(10..30, VALUE_BYTES);
    lane.store.set_class_limits(ClassSet(1), ClassSet(0));
    (0..10).for_each(|_| _ = lane.store.free_next_victim(false));
    assert_eq!((lane.existing(0..10), lane.existing(10..30), lane.cold(10..30)), (0, 20, 0));
}

#[test]
fn a_lagging_disk_costs_keys_or_delays_writes() {
    for policy in [Policy::Adaptive, Policy::NoEviction] {
        let mut lane = Lane::new(4 * MIB).limited(MIB, policy);
        let text = value(0, VALUE_BYTES);
        let set = |it: &usize| {
            lane.store.set(&lane.key(*it).as_key(), NewValue::Text(&text), Expiry::Never).is_ok()
        };
        let written = (0..500).take_while(set).count();
        assert!(lane.store.cold().is_lagging() && !lane.store.refuses_writes());
        assert!(
            lane.store.cold().usage().live_bytes
                <= lane.store.cold.options().write_bytes_max() as u64
        );
        assert!(lane.store.memory().total() <= lane.store.limits().bytes_max.unwrap() / 32 * 33);
        assert_eq!(lane.stats().evicted_unspilled as usize, written - lane.existing(0..500));
        assert_eq!(written == 500, policy == Policy::Adaptive);
        assert_eq!(lane.store.write_waits_for_disk(VALUE_BYTES), policy == Policy::NoEviction);
        lane.disk.faults.is_stalled = true;
        lane.pass(100);
        assert_ne!(lane.store.next_due_ms(), Some(0), "upkeep does not spin while it waits");
        lane.disk.faults.is_stalled = false;
        lane.settle();
        let free_pages =
            lane.store.slab().pool_pages() * ringlane_entries::memory::classes::PAGE_BYTES;
        assert!(lane.store.memory().total() - free_pages <= lane.store.limits().bytes_max.unwrap());
    }
}

#[test]
fn an_import_spills_and_never_evicts() {
    let mut lane = Lane::new(MIB).limited(MIB, Policy::Adaptive);
    lane.store.set_import_mode(true);
    let written =
        (0..1000).take_while(|it| lane.set(*it, VALUE_BYTES, Expiry::Never).is_ok()).count();
    assert!(lane.cold(0..written) > 200 && written < 1000);
    assert_eq!(lane.existing(0..written), written);
}

#[test]
fn a_random_key_may_be_cold() {
    let mut lane = Lane::new(MIB);
    lane.fill_cold(0..1);
    assert_eq!(lane.store.random_key(Database(0)).as_deref(), Some(&*lane.key(0).bytes));
}

#[test]
fn after_the_limit_falls_a_write_evicts_only_twice_its_size() {
    let mut lane = Lane::new(4 * MIB);
    lane.fill(0..500, VALUE_BYTES);
    let mut lane = lane.limited(MIB, Policy::Adaptive);
    for number in 500..510 {
        let (key, text) = (lane.key(number), value(number, VALUE_BYTES));
        lane.store.set(&key.as_key(), NewValue::Text(&text), Expiry::Never).unwrap();
    }
    lane.settle();
    // One of the writes needs a new page, and frees a whole page of 16 values for it.
    assert!(
        lane.store.stats().evicted <= 2 * 10 + 16 && lane.cold(0..510) > 240,
        "{:?}",
        lane.stats()
    );
}

#[test]
fn the_replay_of_a_log_is_not_refused_when_the_last_value_has_been_spilled() {
    let mut lane = Lane::new(4 * MIB);
    lane.fill(0..20_000, 20);
    lane = lane.limited(MIB / 4, Policy::Adaptive);
    lane.store.set_import_mode(true);
    lane.store.allow_overflow(true);
    let (key, text) = (lane.key(20_000), value(0, VALUE_BYTES));
    lane.store.set(&key.as_key(), NewValue::Text(&text), Expiry::Never).unwrap();
    assert!(lane.store.cold().has_spillable());
    assert!(!lane.store.refuses_writes());
}
