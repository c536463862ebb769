//! These tests check what a disk causes that is slow, full, failing or corrupt.

use ringlane_base::Shard;
use ringlane_cold::{FAULT_SHOWN_MS, GROWTH_PAUSE_MS, WRITE_PAUSE_MS};
use ringlane_cold::{Parsed, Place, Record};

use super::*;
use crate::{
    BACKGROUND_STALL_TIMEOUTS_MAX, COLD_JOBS_MAX, ColdHealth, DiskFaults, Role, SpillRoom,
};

#[test]
fn the_stored_record_is_valid_only_unchanged_and_in_its_place() {
    let stored = include_bytes!("../../../../../fuzz/seeds/cold/record");
    let (record, place) =
        (Record { physical: 3, key: b"key", value_len: 5 }, Place { offset: 0, sequence: 1 });
    assert_eq!(Record::parse(stored, place), Parsed::Record(record));
    for other in [Place { offset: 4096, ..place }, Place { sequence: 2, ..place }] {
        assert_eq!(Record::parse(stored, other), Parsed::Damaged);
    }
    for bit in 0..8 * record.value_start() {
        let mut bytes = *stored;
        bytes[bit / 8] ^= 1 << (bit % 8);
        assert!(!matches!(Record::parse(&bytes, place), Parsed::Record(_)), "{bit}");
    }
}

#[test]
fn a_bad_read_is_a_counted_miss_and_health_recovers() {
    let mut lane = Lane::new(MIB);
    lane.fill_cold(0..3);
    lane.disk.file_mut()[100] ^= 1;
    assert_eq!(lane.read(FetchFor::Client, 0..2), 1);
    lane.disk.faults.read_errors = 1.0;
    assert_eq!(lane.read(FetchFor::Client, 2..3), 0);
    let ColdStats { checksum_failures, read_errors, lost, .. } = lane.stats();
    assert_eq!((checksum_failures, read_errors, lost, lane.store.stats().evicted), (1, 1, 2, 2));
    assert_eq!(
        (lane.store.cold().health(), lane.store.cold_due_ms()),
        (ColdHealth::Failing, Some(FAULT_SHOWN_MS))
    );
    lane.turn(FAULT_SHOWN_MS);
    assert_eq!(lane.store.cold().health(), ColdHealth::Healthy);
}

#[test]
fn what_an_extent_held_before_is_not_accepted() {
    let mut lane = Lane::new(MIB);
    lane.fill_cold(0..100);
    lane.disk.faults.lost_writes = 1.0;
    lane.fill_cold(0..100);
    assert_eq!((lane.read(FetchFor::Client, 0..100), lane.stats().checksum_failures), (0, 100));
}

#[test]
fn a_replica_reports_a_lost_value_instead_of_evicting() {
    let mut lane = Lane::new(MIB);
    lane.store.keep_shards();
    lane.fill_cold(0..1);
    let shard = Shard::of(lane.key(0).slot);
    lane.store.set_role(shard, Role::Replica);
    assert_eq!((lane.read(FetchFor::Client, 0..1), lane.cold(0..1)), (1, 1));
    lane.disk.faults.corruptions = 1.0;
    assert_eq!((lane.read(FetchFor::Client, 0..1), lane.store.stats().evicted), (0, 0));
    assert!(lane.store.take_lost_shards().iter().eq([shard]));
}

#[test]
fn the_keys_of_an_unreadable_extent_are_still_evicted() {
    for faults in [
        DiskFaults { read_errors: 1.0, ..DiskFaults::default() },
        DiskFaults { corruptions: 1.0, ..DiskFaults::default() },
    ] {
        let mut lane = Lane::new(MIB);
        lane.disk.faults = faults;
        lane.fill_cold(0..300);
        assert_eq!((lane.existing(0..50), lane.existing(100..300)), (0, 200));
    }
}

#[test]
fn a_damaged_header_costs_no_value() {
    let mut lane = Lane::new(MIB).limited(64 * MIB, Policy::NoEviction);
    lane.fill_cold(0..200);
    lane.disk.file_mut()[5] ^= 1;
    lane.fill_cold(4..12);
    lane.fill_cold(200..230);
    assert_eq!((lane.stats().checksum_failures, lane.stats().compactions), (1, 1));
    assert_eq!(lane.read(FetchFor::Background, 0..230), 230);
}

#[test]
fn a_failed_write_returns_its_values_to_memory_and_pauses_spills() {
    let mut lane = Lane::new(MIB).limited(MIB, Policy::Adaptive);
    lane.disk.faults.write_errors = 1.0;
    lane.fill_cold(0..5);
    assert_eq!((lane.cold(0..5), lane.read(FetchFor::Client, 0..5)), (0, 5));
    assert_eq!(lane.store.cold().spill_room(), SpillRoom::Failing);
    lane.fill(5..400, VALUE_BYTES);
    assert!(lane.stats().evicted_unspilled > 100 && lane.stats().write_errors == 1);
    lane.disk.faults.write_errors = 0.0;
    lane.pass(WRITE_PAUSE_MS);
    lane.fill_cold(0..5);
    assert_eq!(lane.cold(0..5), 5);
}

#[test]
fn a_full_file_system_leaves_a_smaller_file_that_grows_again() {
    let mut lane = Lane::new(2 * MIB).limited(MIB, Policy::Adaptive);
    lane.disk.faults.bytes_max = Some(MIB as u64 + 70_000);
    lane.fill(0..800, VALUE_BYTES);
    assert_eq!(
        (lane.store.cold().health(), lane.store.cold().usage().capacity_bytes),
        (ColdHealth::OutOfSpace, MIB as u64)
    );
    assert!(lane.stats().spills > 550 && lane.stats().write_errors <= 4, "{:?}", lane.stats());
    assert_eq!(lane.existing(0..800), lane.read(FetchFor::Background, 0..800));
    lane.disk.faults.bytes_max = None;
    lane.turn(GROWTH_PAUSE_MS);
    lane.fill(800..1200, VALUE_BYTES);
    assert_eq!(lane.store.cold().usage().capacity_bytes, 2 * MIB as u64);
}

#[test]
fn a_stall_ends_the_fetches_of_clients_first_and_those_of_copies_later() {
    for timeouts in [2, BACKGROUND_STALL_TIMEOUTS_MAX] {
        let mut lane = Lane::new(2 * MIB);
        lane.fill_cold(0..300);
        lane.disk.faults.is_stalled = true;
        let (copy, client) =
            (lane.ticket(FetchFor::Background, 0..10), lane.ticket(FetchFor::Client, 10..200));
        lane.pass(TIMEOUT_MS - 50);
        assert_eq!(lane.existing(0..300), 300);
        lane.pass(100);
        assert!(
            lane.store.cold().is_fetched(&client)
                && lane.store.fetch(&client, &lane.key(200).as_key())
        );
        assert_eq!((lane.store.cold().health(), lane.stats().timeouts), (ColdHealth::Stalled, 191));
        lane.pass(timeouts * TIMEOUT_MS);
        assert_eq!(lane.store.cold().is_fetched(&copy), timeouts == BACKGROUND_STALL_TIMEOUTS_MAX);
        lane.disk.faults.is_stalled = false;
        lane.settle();
        assert_eq!(lane.read(FetchFor::Client, 0..300), if timeouts == 2 { 109 } else { 99 });
        lane.store.release_ticket(copy);
        lane.store.release_ticket(client);
    }
}

#[test]
fn reads_that_hang_for_ever_cost_only_their_keys_until_too_many_do() {
    let mut lane = Lane::new(MIB);
    lane.fill_cold(0..200);
    let mut hanging = Vec::new();
    for number in 0..COLD_JOBS_MAX {
        let ticket = lane.ticket(FetchFor::Client, number..number + 1);
        hanging.extend(lane.store.next_cold_job());
        (0..6).for_each(|_| lane.turn(TIMEOUT_MS / 4));
        assert!(lane.store.cold().is_fetched(&ticket));
        lane.store.release_ticket(ticket);
        if number < 50 {
            assert_eq!(lane.read(FetchFor::Background, 199..200), 1);
        }
    }
    assert!(hanging.len() < COLD_JOBS_MAX && lane.store.cold().health() == ColdHealth::Stalled);
}

#[test]
fn neither_a_long_queue_nor_a_paused_process_is_a_timeout() {
    let mut lane = Lane::new(MIB);
    lane.fill_cold(0..20);
    let ticket = lane.ticket(FetchFor::Client, 0..20);
    let jobs: Vec<_> = std::iter::from_fn(|| lane.store.next_cold_job()).collect();
    lane.turn(100 * TIMEOUT_MS);
    for mut job in jobs {
        lane.pass(TIMEOUT_MS / 2);
        lane.disk.run(&mut job);
        lane.store.finish_cold_job(job);
    }
    lane.store.release_ticket(ticket);
    assert_eq!(
        (lane.stats().reads, lane.existing(0..20), lane.store.cold().health()),
        (20, 20, ColdHealth::Healthy)
    );
}
