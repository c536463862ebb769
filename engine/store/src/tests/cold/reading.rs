//! These tests check tickets, fetches and promotions.

use ringlane_cold::BUDGET_BYTES_MAX;
use ringlane_cold::READS_MAX;
use ringlane_entries::Sharing;

use super::*;
use crate::Removal;

#[test]
fn tickets_share_one_read_of_few_blocks_and_only_clients_promote() {
    let mut lane = Lane::new(MIB);
    lane.fill_cold(0..4);
    let [first, second] = [FetchFor::Client, FetchFor::Background].map(|it| lane.ticket(it, 2..3));
    assert!(!lane.store.cold().is_fetched(&first) && !lane.store.cold().has_fetched());
    lane.turn(1);
    assert_eq!(
        [(); 3].map(|()| lane.store.next_fetched()),
        [Some(first.id()), Some(second.id()), None]
    );
    lane.store.release_ticket(second);
    assert_eq!(lane.get(2), Some(value(2, VALUE_BYTES)));
    lane.store.release_ticket(first);
    assert_eq!((lane.stats().reads, lane.stats().read_bytes, lane.stats().hits), (1, 4608, 1));
    lane.read(FetchFor::Background, 0..4);
    assert_eq!((lane.cold(0..4), lane.cold(2..3), lane.store.cold.fetch_bytes()), (3, 0, 0));
}

#[test]
fn a_background_reader_that_outlasts_a_client_neither_promotes_nor_spills() {
    let mut lane = Lane::new(4 * MIB).limited(8 * MIB, Policy::Adaptive);
    lane.fill_cold(0..1);
    lane.fill(1..10, VALUE_BYTES);
    let sharing = Sharing { room: 4 * MIB, free_bytes_max: MIB, ..Sharing::default() };
    lane.store.entries.set_shared_limit(Some(sharing));
    let tickets = [FetchFor::Client, FetchFor::Background].map(|it| lane.ticket(it, 0..1));
    lane.settle();
    for ticket in tickets {
        assert!(lane.store.cold().is_fetched(&ticket));
        lane.store.release_ticket(ticket);
    }
    assert_eq!((lane.cold(0..1), lane.cold(1..10)), (1, 0));
}

#[test]
fn operations_on_the_key_alone_need_no_read() {
    let mut lane = Lane::new(MIB);
    lane.fill_cold(0..2);
    let (name, expiry) = (lane.key(0), lane.expiry_in(5000));
    let (key, store) = (name.as_key(), &mut lane.store);
    assert!(store.contains(&key) && store.touch(&key) && store.set_expiry(&key, Some(expiry)));
    assert_eq!(store.peek_shape(&key).unwrap().text_len, Some(VALUE_BYTES));
    assert_eq!(store.object(&key).unwrap().encoding, "raw");
    let ticket = lane.ticket(FetchFor::Client, 0..2);
    assert!(lane.store.remove(&key, Removal::Deleted));
    lane.store.set(&lane.key(1).as_key(), NewValue::Integer(1), Expiry::Never).unwrap();
    assert_eq!(lane.store.next_fetched(), Some(ticket.id()));
    assert!(lane.store.next_cold_job().is_none() && !lane.store.cold().has_values());
    lane.store.release_ticket(ticket);
}

#[test]
fn a_value_that_is_checked_out_and_unchanged_stays_cold() {
    let mut lane = Lane::new(MIB);
    lane.fill(0..1, 20_000);
    lane.spill(0);
    let (name, ticket) = (lane.key(0), lane.ticket(FetchFor::Client, 0..1));
    lane.store.pin(name.slot);
    lane.settle();
    let exported = lane.store.check_out(&name.as_key());
    lane.store.give_back(&name.as_key(), exported);
    lane.store.release_ticket(ticket);
    assert_eq!((lane.cold(0..1), lane.read(FetchFor::Background, 0..1)), (1, 1));
}

#[test]
fn reads_in_flight_are_bounded_by_memory_and_by_number() {
    for (memory_bytes, expected) in [(MIB, 25..=28), (64 * MIB, READS_MAX..=READS_MAX)] {
        let mut lane = Lane::new(MIB);
        lane.store.set_cold_memory(memory_bytes);
        lane.fill_cold(0..150);
        let ticket = lane.ticket(FetchFor::Background, 0..150);
        assert_eq!(lane.store.has_fetch_room(), memory_bytes > MIB);

        lane.turn(1);
        assert!(expected.contains(&(lane.stats().reads as usize)), "{:?}", lane.stats());
        lane.run_until(|store| store.cold().is_fetched(&ticket));
        assert!((0..150).all(|it| lane.get(it) == Some(value(it, VALUE_BYTES))));
        lane.store.release_ticket(ticket);
        assert!(lane.store.has_fetch_room());
    }
}

#[test]
fn reading_loses_no_key_even_if_memory_and_file_are_full_and_the_disk_is_slow() {
    let mut lane = Lane::new(2 * MIB).limited(MIB, Policy::Adaptive);
    lane.fill(1000..1500, 100);
    lane.fill(0..800, VALUE_BYTES);
    lane.pass(1000);
    let keys = lane.store.total_len();
    assert!(keys < 1300);
    lane.disk.faults.delay_steps_max = 4;
    for number in 0..1500 {
        // The second read asks for a promotion beyond the budget.
        (0..2).for_each(|_| _ = lane.read(FetchFor::Client, number..number + 1));
    }
    lane.pass(1000);
    assert_eq!(lane.store.total_len(), keys);
    assert!(lane.stats().promotions > 100, "{:?}", lane.stats());
}

#[test]
fn beyond_the_budget_only_values_that_are_read_again_are_promoted() {
    let mut lane = Lane::new(4 * MIB).limited(MIB, Policy::Adaptive);
    lane.fill_cold(0..2);
    lane.fill(2..400, VALUE_BYTES);
    lane.settle();
    assert_eq!((lane.read(FetchFor::Client, 0..1), lane.cold(0..1)), (1, 0));
    lane.pass(100);
    for cold in [1, 0] {
        let ticket = lane.ticket(FetchFor::Client, 1..2);
        lane.settle();
        lane.store.cold.spend_on_promotions(BUDGET_BYTES_MAX as usize);
        lane.store.release_ticket(ticket);
        assert_eq!(lane.cold(1..2), cold);
    }
}

#[test]
fn the_test_switch_sends_every_read_to_the_file() {
    let mut lane = Lane::with(1, ColdOptions { spills_all: true, ..Lane::options(MIB) });
    lane.fill(0..10, 1);
    lane.store.spill_all();
    assert!(!lane.store.is_readable(&lane.key(0).as_key()));
    assert_eq!(
        (lane.read(FetchFor::Client, 0..10), lane.stats().reads, lane.cold(0..10)),
        (10, 10, 10)
    );
}

#[test]
fn a_lane_of_a_full_node_makes_room_for_its_promotions_itself() {
    let mut lane = Lane::new(4 * MIB).limited(8 * MIB, Policy::Adaptive);
    lane.fill_cold(0..1);
    lane.fill(1..10, VALUE_BYTES);
    lane.store.entries.set_shared_limit(Some(Sharing {
        room: 4 * MIB,
        free_bytes_max: MIB,
        ..Sharing::default()
    }));
    assert_eq!((lane.read(FetchFor::Client, 0..1), lane.cold(0..1), lane.cold(1..10)), (1, 0, 1));
}
