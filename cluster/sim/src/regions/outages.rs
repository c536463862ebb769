//! Tests what long outages cost, in simulated time.

use std::ops::Range;

use ringlane_base::{Database, Shard};
use ringlane_cluster_regions::LinkState;
use ringlane_store::regions::{Rule, leave_out};
use ringlane_store::{Expiry, NewValue, Removal};

use super::region::Succession;
use super::trace::keys;
use super::world::World;

const ROOM_BYTES: usize = 64 << 10;
/// The tombstones of `churn` that fit into a room.
const ROOM_TOMBSTONES: usize = ROOM_BYTES / 112;

impl World {
    /// Regions with one shard and small rooms.
    fn crowded(regions: usize) -> Self {
        let mut world = Self::linked(&vec![1; regions], 1);
        (0..regions).for_each(|it| {
            world.on_stores(it, |store| store.set_region_memory(Some(16 * ROOM_BYTES)));
        });
        world
    }

    /// Writes and evicts pages.
    fn churn(&mut self, region: usize, numbers: Range<usize>) {
        self.on_stores(region, |store| {
            for number in numbers.clone() {
                let name = format!("copy:{{06S}}:{region}:{number:019}");
                let key = store.key(Database(0), name.as_bytes());
                store.set(&key, NewValue::Integer(1), Expiry::Never).unwrap();
                store.remove(&key, Removal::Evicted);
            }
        });
        self.run_for(100);
    }

    fn write_all(&mut self, region: usize, prefix: &str, count: usize) -> Vec<String> {
        let keys: Vec<_> = (0..count).map(|it| format!("{prefix}:{{06S}}:{it}")).collect();
        for key in &keys {
            self.set(region, key, 1);
        }
        self.run_for(1000);
        keys
    }

    fn heal(&mut self) {
        self.stalled.clear();
        self.settle();
    }

    fn summaries(&self, region: usize) -> usize {
        self.regions[region].lanes[0].store.region_stats().summaries
    }
}

#[test]
fn a_room_lasts_fifty_times_its_tombstones_and_then_loses_only_pages_gradually() {
    for (rooms, least, most) in [(50, 990, 1000), (130, 800, 950), (400, 20, 400)] {
        let mut world = World::crowded(2);
        let (common, deleted) =
            (world.write_all(0, "copy:common", 200), world.write_all(0, "copy:deleted", 20));
        world.partition();
        let pages = world.write_all(1, "copy:new", 1000);
        let protected = ["kept", "sum", "invalidate"].map(|it| world.write_all(1, it, 50)).concat();
        for key in &deleted {
            world.delete(0, key);
        }
        for region in [0, 1] {
            world.churn(region, 0..rooms * ROOM_TOMBSTONES);
            assert!(
                world.regions[region].lanes[0].store.region_stats().tombstone_bytes <= ROOM_BYTES
            );
            // A summary goes to a replica, which continues it.
            world.regions[region].move_shard(Shard::FIRST, 0, Succession::Handover, world.at);
        }
        world.heal();
        for region in [0, 1] {
            let counts = [&common, &deleted, &protected].map(|it| world.count(region, it));
            assert_eq!(counts, [200, 0, 100 + 50 * region], "{rooms} rooms");
            let left = world.count(region, &pages);
            assert!((least..=most).contains(&left), "{left} pages after {rooms} rooms");
        }
        world.run_until(60_000, |it| it.summaries(0) + it.summaries(1) == 0);
    }
}

#[test]
fn a_region_keeps_the_values_that_another_has_evicted_from_both() {
    let mut world = World::crowded(2);
    let pages =
        [0, 1].map(|region| world.write_all(region, &format!("copy:{region}"), 1000)).concat();
    world.run_for(15_000);
    world.partition();
    for key in &pages {
        world.regions[0].on_key(key, world.at, |store, key| store.remove(key, Removal::Evicted));
        world.run_for(5);
    }
    world.churn(0, 0..2 * ROOM_TOMBSTONES);
    world.heal();
    assert_eq!(world.count(1, &pages), pages.len());
}

#[test]
fn a_summary_that_a_small_region_has_shrunk_waits_for_the_original() {
    let mut world = World::crowded(3);
    world.on_stores(2, |store| store.set_region_memory(Some(ROOM_BYTES / 2)));
    world.stalled.extend([(1, 0), (2, 0), (0, 1), (0, 2)]);
    let pages = world.write_all(1, "copy:new", 1000);
    for key in &pages {
        world.regions[2].on_key(key, world.at, |store, key| store.remove(key, Removal::Evicted));
    }
    world.churn(0, 0..30 * ROOM_TOMBSTONES);
    // Region 1 is still catching up when it asks region 2 for the writes of region 0.
    world.stalled.remove(&(2, 0));
    world.run_for(9500);
    world.stalled.remove(&(1, 0));
    world.run_until(5000, |it| it.status(1).state == LinkState::Syncing);
    world.stalled.insert((1, 0));
    world.run_for(4000);
    world.heal();
    assert!(world.count(1, &pages) >= 990, "{}", world.count(1, &pages));
}

#[test]
fn summaries_are_replaced_while_the_links_work() {
    let mut world = World::crowded(2);
    for second in 0..120 {
        world.churn(0, second * ROOM_TOMBSTONES..(second + 1) * ROOM_TOMBSTONES);
        world.run_for(900);
        assert!(world.summaries(0) <= 3);
    }
    world.partition();
    let pages = world.write_all(1, "copy:new", 1000);
    world.churn(0, 1_000_000..1_000_000 + 30 * ROOM_TOMBSTONES);
    world.heal();
    assert!(world.count(1, &pages) >= 990);
}

#[test]
fn too_many_deletions_of_counters_cost_no_other_keys() {
    let mut world = World::crowded(2);
    let deleted = world.write_all(0, "sum:deleted", 2 * ROOM_TOMBSTONES);
    world.partition();
    let others = ["kept", "sum", "copy"].map(|it| world.write_all(1, it, 50)).concat();
    for key in &deleted {
        world.delete(0, key);
    }
    world.heal();
    assert!(world.summaries(0) > 0);
    for region in [0, 1] {
        assert_eq!((world.count(region, &deleted), world.count(region, &others)), (0, 150));
    }
}

#[test]
fn catching_up_displaces_no_tombstone_that_a_scan_is_about_to_send() {
    for without in [None, Some(Rule::RoomWhileSyncing)] {
        leave_out(without);
        let mut world = World::crowded(2);
        world.partition();
        (0..2).for_each(|region| world.churn(region, 0..ROOM_TOMBSTONES * 9 / 10));
        world.regions[0].lanes[0].protocol.set_slice_units(4);
        world.stalled.clear();
        let mut was_displaced = false;
        world.run_until(60_000, |it| {
            let is_sent = it.status(1).shards_behind == 0;
            was_displaced |=
                it.status(1).counts.keys_received < 400 && it.summaries(0) + it.summaries(1) > 0;
            is_sent
        });
        assert_eq!(was_displaced, without.is_some());
    }
    leave_out(None);
}

#[test]
fn regions_that_reset_each_other_keep_what_both_hold() {
    let mut world = World::linked(&[1, 1], 1);
    let common = ["kept", "sum", "copy"].map(|it| world.write_all(0, it, 50)).concat();
    let deleted: Vec<_> = keys("copy", 1).take(2).inspect(|key| world.set(0, key, 1)).collect();
    world.run_for(1000);
    world.partition();
    for (region, key) in deleted.iter().enumerate() {
        world.delete(region, key);
        world.on_stores(region, |store| {
            store.forget_up_to(Shard::FIRST, &store.regions().seen(Shard::FIRST).clone());
        });
    }
    world.heal();
    for region in [0, 1] {
        assert_eq!(world.status(region).counts.resets, 1);
        assert_eq!((world.count(region, &common), world.count(region, &deleted)), (150, 0));
    }
}
