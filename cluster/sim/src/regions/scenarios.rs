//! Tests the delays, the traffic, the forgetting and the resets of links, in simulated time.

use ringlane_base::{Due, SHARD_COUNT, Shard};
use ringlane_cluster_regions::{LinkState, LinkStatus};
use ringlane_store::{Expiry, NewValue, Removal, Store};

use super::judge::read;
use super::region::Succession;
use super::trace::keys;
use super::world::World;

/// Twice the round trip, and 50 ms.
const DELETE_MS_MAX: u64 = 210;

impl World {
    pub(super) fn linked(lanes: &[usize], shards: usize) -> Self {
        let mut world = Self::new(1, lanes, shards);
        world.link_all();
        world.settle();
        world
    }

    pub(super) fn settle(&mut self) {
        self.run_until(60_000, |it| {
            (0..it.regions.len()).all(|region| it.status(region).state == LinkState::Up)
        });
    }

    #[track_caller]
    pub(super) fn run_until(&mut self, limit_ms: u64, mut is_done: impl FnMut(&mut Self) -> bool) {
        let end = self.at + limit_ms;
        while !is_done(self) {
            assert!(self.at < end, "{:?}", self.status(1));
            self.run_for(10);
        }
    }

    pub(super) fn status(&self, region: usize) -> LinkStatus {
        self.regions[region].status(self.at)
    }

    pub(super) fn set(&mut self, region: usize, key: &str, value: i64) {
        self.regions[region].on_key(key, self.at, |store, key| {
            store.set(key, NewValue::Integer(value), Expiry::Never).unwrap();
        });
    }

    /// Writes this many keys of a `copy` class, and returns them.
    fn fill(&mut self, region: usize, count: usize) -> Vec<String> {
        let prefix = format!("copy:{region}");
        let keys = keys(&prefix, self.regions[region].owners.len()).take(count);
        keys.inspect(|key| self.set(region, key, 1)).collect()
    }

    pub(super) fn delete(&mut self, region: usize, key: &str) {
        self.regions[region].on_key(key, self.at, |store, key| store.remove(key, Removal::Deleted));
    }

    fn get(&mut self, region: usize, key: &str) -> Option<i64> {
        self.regions[region].on_key(key, self.at, read)
    }

    pub(super) fn count(&mut self, region: usize, keys: &[String]) -> usize {
        keys.iter().filter(|key| self.get(region, key).is_some()).count()
    }

    fn tombstones(&self, region: usize) -> usize {
        self.regions[region].lanes.iter().map(|lane| lane.store.region_stats().tombstones).sum()
    }

    pub(super) fn on_stores(&mut self, region: usize, run: impl Fn(&mut Store)) {
        for lane in 0..self.regions[region].lanes.len() {
            self.regions[region].on_lane(lane, self.at, |lane| run(&mut lane.store));
        }
    }

    /// Cuts the first two regions off from each other, until their sessions have ended.
    pub(super) fn partition(&mut self) {
        self.stalled.extend([(0, 1), (1, 0)]);
        self.run_for(60_000);
    }
}

#[test]
fn each_pair_of_lanes_has_one_session_also_after_moves() {
    let mut world = World::linked(&[3, 2], 128);
    assert_eq!([0, 1].map(|region| world.status(region).sessions), [6, 6]);
    for shard in Shard::all().take(128) {
        world.regions[0].move_shard(shard, 0, Succession::Handover, world.at);
        world.run_for(20);
    }
    world.run_for(3000);
    for status in [world.status(0), world.status(1)] {
        assert_eq!((status.state, status.sessions, status.counts.failures), (LinkState::Up, 2, 0));
    }
}

#[test]
fn an_idle_link_carries_less_than_20_kb_a_second() {
    for lanes in [1, 10] {
        let mut world = World::new(1, &[lanes, lanes], SHARD_COUNT);
        world.regions[1].set_links(&["us".to_owned()], 0);
        world.fill(0, 2000);
        world.settle();
        world.run_for(5000);
        world.bytes = 0;
        world.run_for(15_000);
        assert!(world.bytes < 15 * 20_000, "{} bytes with {lanes} lanes", world.bytes);
        assert_eq!((world.status(1).state, world.status(1).counts.failures), (LinkState::Up, 0));
    }
}

#[test]
fn deletes_overtake_a_long_scan() {
    let mut world = World::new(1, &[1, 1], 64);
    let values = world.fill(0, 6000);
    for shard in Shard::all().take(64) {
        world.regions[0].move_shard(shard, 0, Succession::Handover, 0);
    }
    // The receiver is the bottleneck, so answers queue there.
    world.regions[0].lanes[0].protocol.set_slice_units(20);
    world.regions[1].lanes[0].protocol.set_slice_units(20);
    world.link_all();
    world.run_until(5000, |it| it.status(1).state == LinkState::Syncing);
    for key in keys("invalidate", 64).take(15) {
        world.set(1, &key, 1);
        world.delete(0, &key);
        world.run_until(DELETE_MS_MAX, |it| it.get(1, &key).is_none());
    }
    assert!(!world.status(1).is_synced() && world.status(1).lag_ms > 500);
    world.settle();
    assert_eq!(world.count(1, &values), values.len());
}

#[test]
fn a_steady_flow_of_deletes_is_batched_and_arrives_in_time() {
    let mut world = World::linked(&[2, 1], 64);
    let keys = world.fill(0, 1500);
    world.run_for(5000);
    let scans = world.status(1).counts.scans;
    world.bytes = 0;
    for (index, key) in keys.iter().enumerate() {
        assert_eq!(world.get(1, key), Some(1));
        world.delete(0, key);
        world.run_for(1);
        if let Some(earlier) = index.checked_sub(DELETE_MS_MAX as usize) {
            assert_eq!(world.get(1, &keys[earlier]), None);
        }
    }
    assert!(world.bytes < 150 * keys.len(), "{} bytes", world.bytes);
    assert_eq!(world.status(1).counts.scans, scans);
}

#[test]
fn a_link_catches_up_with_a_sender_that_keeps_writing_and_forgetting() {
    for summarizes in [true, false] {
        let mut world = World::new(1, &[1, 1], 16);
        world.on_stores(0, |store| store.set_summarizes(summarizes));
        world.on_stores(0, |store| store.set_region_memory(Some(1 << 20)));
        let (values, mut deleted) = (world.fill(0, 500), keys("copy", 16));
        deleted.by_ref().take(3000).for_each(|key| world.delete(0, &key));
        world.link_all();
        world.run_until(10_000, |world| {
            deleted.by_ref().take(20).for_each(|key| world.delete(0, &key));
            world.status(1).state == LinkState::Up
        });
        assert_eq!(world.status(1).counts.resets == 0, summarizes);
        assert_eq!(world.count(1, &values), values.len());
    }
}

#[test]
fn writes_go_around_a_broken_link() {
    let mut world = World::linked(&[1, 2, 1], 64);
    world.partition();
    let keys = world.fill(0, 100);
    world.run_for(9000);
    assert_eq!([1, 2].map(|region| world.count(region, &keys)), [0, 100]);
    world.run_for(4000);
    assert_eq!(world.count(1, &keys), 100);
    let status = world.status(1);
    assert_eq!(status.error.unwrap(), "the region us does not answer; check the network");
    assert!(status.lag_ms >= 73_000, "{}", status.lag_ms);
}

#[test]
fn every_shard_is_scanned_every_ten_minutes() {
    let mut world = World::linked(&[1, 1], 8);
    world.run_for(590_000);
    assert_eq!(world.status(1).counts.scans, 8);
    world.run_for(15_000);
    assert_eq!(world.status(1).counts.scans, 16);
}

#[test]
fn tombstones_wait_ten_seconds_for_all_links_that_are_not_removed() {
    let mut world = World::linked(&[1, 1, 1], 64);
    let keys = world.fill(0, 3);
    world.delete(0, &keys[0]);
    world.run_for(10_000);
    assert_eq!([0, 1, 2].map(|region| world.tombstones(region)), [1; 3]);
    world.run_for(5000);
    assert_eq!([0, 1, 2].map(|region| world.tombstones(region)), [0; 3]);
    for key in &keys[1..] {
        world.lose_region();
        world.delete(0, key);
        world.run_for(60_000);
        assert_eq!(world.tombstones(0), 1);
        world.link_all();
        world.run_for(15_000);
        assert_eq!(world.tombstones(0), 0);
    }
    assert_eq!(world.regions[0].due(0), None, "a region without links has nothing to do");
}

#[test]
fn a_report_that_a_failover_takes_back_during_a_partition_causes_no_reset() {
    let mut world = World::linked(&[1, 1], 1);
    let (key, since) = (&world.fill(0, 1)[0], world.at);
    world.delete(0, key);
    world.run_for(3000);
    world.regions[1].move_shard(Shard::FIRST, 0, Succession::Failover { since }, world.at);
    world.partition();
    assert_eq!(world.tombstones(0), 1);
    assert_eq!(super::run(616, None, false).err(), None);
}

#[test]
fn regions_with_data_lose_nothing_when_they_are_linked_one_way_and_then_both_ways() {
    let mut world = World::new(1, &[2, 1], 8);
    let keys = [0, 1].map(|region| world.fill(region, 100));
    for (region, keys) in keys.iter().enumerate() {
        keys[..20].iter().for_each(|key| world.delete(region, key));
    }
    world.run_for(60_000);
    world.regions[1].set_links(&["us".to_owned()], world.at);
    world.run_for(60_000);
    assert_eq!([0, 1].map(|region| world.tombstones(region)), [0, 20]);
    world.link_all();
    world.settle();
    assert_eq!([0, 1].map(|region| world.count(region, &keys.concat())), [160; 2]);
}

#[test]
fn a_one_way_link_carries_new_values_after_a_flush_of_the_receiver() {
    let mut world = World::new(1, &[1, 1], 8);
    let keys = world.fill(0, 10);
    world.run_for(100);
    world.on_stores(1, |store| store.flush(None));
    world.regions[1].set_links(&["us".to_owned()], world.at);
    world.settle();
    world.set(0, &keys[0], 2);
    world.run_for(DELETE_MS_MAX);
    assert_eq!((world.count(1, &keys), world.get(1, &keys[0])), (1, Some(2)));
}

#[test]
fn resets_take_a_few_shards_at_a_time_but_a_flush_takes_all() {
    let mut world = World::linked(&[1, 1], 64);
    let keys = world.fill(0, 640);
    world.run_for(1000);
    world.partition();
    let (deleted, kept) = keys.split_at(320);
    for key in deleted {
        world.delete(0, key);
    }
    world.on_stores(0, |store| {
        Shard::all()
            .take(64)
            .for_each(|shard| store.forget_up_to(shard, &store.regions().seen(shard).clone()));
    });
    world.run_for(1000);
    world.stalled.clear();
    world.run_until(20_000, |world| {
        assert!(world.count(1, kept) >= 290);
        world.status(1).state == LinkState::Up
    });
    assert_eq!((world.count(1, deleted), world.count(1, kept)), (0, 320));
    assert!(world.status(1).counts.resets > 50);
    world.on_stores(0, |store| store.flush(None));
    world.run_for(DELETE_MS_MAX);
    assert_eq!(world.count(1, kept), 0);
}

#[test]
fn a_wrong_clock_is_measured_and_does_not_change_a_time_to_live() {
    let mut world = World::linked(&[1, 1], 64);
    world.regions[0].skew_ms = 3_600_000;
    let key = &world.fill(0, 1)[0];
    world.regions[0].on_key(key, world.at, |store, key| {
        store.set_expiry(key, Some(Due::after(5000, store.now())))
    });
    world.run_for(4900);
    assert_eq!(world.get(1, key), Some(1));
    world.run_for(200);
    assert_eq!(world.get(1, key), None);
    let status = world.status(1);
    assert_eq!((status.round_trip_ms, status.clock_offset_ms, status.lag_ms), (80, 3_600_000, 40));
}
