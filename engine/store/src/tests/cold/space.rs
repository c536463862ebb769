//! These tests check the use of the file's space, and compaction.

use ringlane_base::Shard;
use ringlane_cold::Extents;
use ringlane_cold::{BUFFERS_MAX, IDLE_MS};

use super::*;
use crate::{
    COLD_FILE_BYTES_MAX, COLD_FILE_BYTES_MIN, DatabaseChange, Removal, Role, ShardWalk, SpillRoom,
};

#[test]
fn extents_suit_the_size_of_the_file() {
    for (file_bytes, extent_bytes) in [
        (COLD_FILE_BYTES_MIN, MIB / 16),
        (32 << 20, 2 * MIB),
        (512 << 20, 8 * MIB),
        (128 << 30, 8 * MIB),
        (u64::MAX, 512 * MIB),
    ] {
        let extents = Extents::new(file_bytes);
        assert_eq!(
            (extents.extent_bytes(), extents.capacity_bytes()),
            (extent_bytes, file_bytes.min(COLD_FILE_BYTES_MAX))
        );
    }
}

#[test]
fn an_idle_buffer_is_written_and_then_nothing_is_due() {
    let mut lane = Lane::new(MIB);
    lane.fill(0..1, VALUE_BYTES);
    lane.spill(0);
    lane.turn(0);
    assert!(lane.store.is_readable(&lane.key(0).as_key()));
    assert_eq!(lane.store.cold_due_ms(), Some(IDLE_MS));
    lane.turn(IDLE_MS);
    assert!(!lane.store.is_readable(&lane.key(0).as_key()));
    assert_eq!((lane.stats().written_bytes, lane.store.cold_due_ms()), (4096, None));
}

#[test]
fn a_full_file_evicts_its_oldest_keys() {
    let mut lane = Lane::new(MIB);
    lane.fill_cold(0..600);
    assert_eq!((lane.existing(0..350), lane.read(FetchFor::Background, 400..600)), (0, 200));
    assert_eq!(lane.stats().rewritten_bytes, 0);
    assert_eq!(lane.stats().evicted_for_space as usize, 600 - lane.existing(0..600));
}

#[test]
fn dead_extents_are_reused_without_reading_them() {
    let mut lane = Lane::new(MIB);
    for round in 0..4 {
        lane.fill_cold(0..150);
        if round == 1 {
            lane.store.flush(None);
        }
        lane.check_accounts();
    }
    assert_eq!((lane.stats().reads, lane.existing(0..150)), (0, 150));
}

#[test]
fn a_file_with_room_rewrites_its_live_values() {
    let (mut lane, mut rng) = (Lane::new(MIB), fastrand::Rng::with_seed(1));
    lane.fill_cold(0..180);
    for number in std::iter::repeat_with(|| rng.usize(..180)).take(300) {
        lane.fill_cold(number..number + 1);
    }
    assert!(lane.stats().rewritten_bytes > 0);
    assert_eq!(lane.read(FetchFor::Background, 0..180), 180);
}

#[test]
fn noeviction_refuses_writes_when_the_file_is_full_until_keys_are_deleted() {
    let mut lane = Lane::new(MIB).limited(MIB, Policy::NoEviction);
    let written =
        (0..1000).take_while(|it| lane.set(*it, VALUE_BYTES, Expiry::Never).is_ok()).count();
    assert_eq!(lane.store.cold().spill_room(), SpillRoom::Full);
    assert!(
        lane.store.cold().usage().live_bytes > MIB as u64 * 9 / 10
            && !lane.store.write_waits_for_disk(VALUE_BYTES)
    );
    assert_eq!(lane.read(FetchFor::Client, 0..written), written);
    for number in (0..written).step_by(2) {
        lane.store.remove(&lane.key(number).as_key(), Removal::Deleted);
    }
    lane.fill(1000..1000 + written * 2 / 5, VALUE_BYTES);
    assert_eq!(lane.store.stats().evicted, 0);
}

#[test]
fn compaction_keeps_protected_keys() {
    let mut lane = Lane::new(MIB);
    lane.store.keep_shards();
    lane.store.set_limits(Limits { policy: Policy::VolatileLru, ..Limits::default() });
    let write = |lane: &mut Lane, number| {
        lane.set(number, VALUE_BYTES, Expiry::At(lane.expiry_in(60_000))).unwrap();
        assert_eq!(lane.spill(number), Spill::Done);
    };
    (0..6).for_each(|number| write(&mut lane, number));
    lane.store.set_expiry(&lane.key(0).as_key(), None);
    let class = crate::Class::parse(&["kept", "{01}", "evict", "no"]).unwrap();
    lane.store.set_classes(&crate::Classes::default().with(class).unwrap());
    lane.store.pin(lane.key(2).slot);
    lane.store.set_role(Shard::of(lane.key(3).slot), Role::Replica);
    let ticket = lane.ticket(FetchFor::Background, 4..5);
    (0..600).for_each(|number| write(&mut lane, 100 * number + 50));
    assert_eq!(lane.get(4), Some(value(4, VALUE_BYTES)));
    lane.store.release_ticket(ticket);
    assert_eq!((lane.read(FetchFor::Background, 0..5), lane.existing(5..6)), (5, 0));
    lane.store.set_role(Shard::of(lane.key(3).slot), Role::Absent);
    lane.check_accounts();
}

#[test]
fn compaction_rests_when_it_gains_nothing() {
    let mut lane = Lane::new(MIB);
    lane.fill_cold(0..220);
    (0..99).for_each(|number| lane.store.pin(lane.key(number).slot));
    for number in (3..40).map(|it| 100 * it + 99) {
        lane.fill(number..number + 1, VALUE_BYTES);
        lane.spill(number);
    }
    lane.pass(2000);
    assert!(lane.stats().rewritten_bytes > 0);
    assert_eq!((lane.store.cold_due_ms(), lane.store.next_due_ms()), (None, None));
}

#[test]
fn entries_that_a_load_has_moved_to_another_database_are_still_compacted() {
    let mut lane = Lane::new(MIB);
    lane.fill_cold(0..20);
    let mut walk = ShardWalk::new(
        DatabaseChange::Swap(Database(0), Database(1)),
        ringlane_base::ShardSet::ALL,
    );
    while lane.store.change_shards(&mut walk, 1000).unwrap() {}
    assert_eq!(lane.store.len(Database(1)), 20);
    lane.fill_cold(0..300);
    assert_eq!((lane.store.len(Database(1)), lane.stats().lost), (0, 0));
    lane.check_accounts();
}

#[test]
fn an_extent_is_not_reused_while_it_is_read() {
    let mut lane = Lane::new(MIB);
    lane.fill_cold(0..1);
    let ticket = lane.ticket(FetchFor::Client, 0..1);
    let mut job = lane.store.next_cold_job().unwrap();
    lane.fill_cold(0..400);
    lane.disk.run(&mut job);
    lane.store.finish_cold_job(job);
    lane.store.release_ticket(ticket);
    assert_eq!(lane.stats().checksum_failures, 0);
}

#[test]
fn the_number_of_write_buffers_is_bounded() {
    let mut lane = Lane::new(MIB);
    lane.fill(0..40, VALUE_BYTES);
    for number in 0..40 {
        lane.store.set_cold_memory(MIB << number.min(20));
        lane.store.spill(&lane.key(number).as_key());
        lane.store.flush_cold();
    }
    assert_eq!(
        (lane.cold(0..40), lane.store.cold().spill_room()),
        (BUFFERS_MAX, SpillRoom::Lagging)
    );
}

#[test]
fn evictions_beside_a_full_file_are_not_blamed_on_the_disk() {
    let mut lane = Lane::new(MIB).limited(8 * MIB, Policy::NoEviction);
    lane.fill(0..400, VALUE_BYTES);
    for number in 0..400 {
        lane.spill(number);
    }
    let victim = lane.store.find(&lane.key(399).as_key()).unwrap();
    lane.store.set_limits(Limits { policy: Policy::Adaptive, ..*lane.store.limits() });
    lane.store.free_victim(victim, true);
    assert_eq!((lane.stats().evicted_for_space, lane.stats().evicted_unspilled), (1, 0));
}
