//! These tests cover eviction at a common pace.

use ringlane_base::{Database, Due, HashSeed, Millis, Now, Shard, ShardSet};

use super::pacer::{HolderId, Lag, Pacer, WAIT_MS_MAX};
use super::*;
use crate::{Budget, ColdOptions, Expiry, Limits, NewValue, Options, Policy, Store, TestDisk};

const POOL: usize = 16 << 20;
const VALUE: [u8; 500] = [b'v'; 500];
const LANES: usize = 3;

/// The lanes of one node, which take their turns one after the other.
struct Node {
    lanes: Vec<(Store, Pacer)>,
    ledger: Ledger,
    policy: Policy,
    now: Millis,
    peak: usize,
    disks: Vec<TestDisk>,
    value: Vec<u8>,
}

fn store(seed: u64) -> Store {
    Store::new(Options {
        hash_seed: HashSeed(1),
        random_seed: seed,
        databases: 1,
        slots: 0..16_384,
    })
}

impl Node {
    fn new(lanes: usize, policy: Policy) -> Self {
        let ledger = Ledger::new(lanes);
        let lanes = (0..lanes).map(|lane| (store(lane as u64), Pacer::default())).collect();
        let mut node = Self {
            lanes,
            ledger,
            policy,
            now: Millis(1),
            peak: 0,
            disks: Vec::new(),
            value: VALUE.into(),
        };
        node.turn();
        node
    }

    /// Two lanes with ample cold files, to which values of this length are written.
    fn with_files(policy: Policy, value_bytes: usize) -> Self {
        let mut node = Self { value: vec![b'v'; value_bytes], ..Self::new(2, policy) };
        for (store, _) in &mut node.lanes {
            store.enable_cold(ColdOptions {
                memory_bytes: POOL / 2,
                ..ColdOptions::new(4 * POOL as u64)
            });
            node.disks.push(TestDisk::new(1));
        }
        node
    }

    fn sum(&self, of: impl Fn(&Store) -> usize) -> usize {
        self.lanes.iter().map(|(store, _)| of(store)).sum()
    }

    fn turn(&mut self) {
        self.now = self.now.plus(1);
        for (lane, (store, pacer)) in self.lanes.iter_mut().enumerate() {
            store.begin_turn(Now::both(self.now));
            pacer.settle(store, &mut self.ledger, lane, POOL, 0, std::iter::empty());
            let bytes_max = Some(pacer.store_bytes_max());
            store.set_limits(Limits { bytes_max, entries_max: None, policy: self.policy });
            if pacer.is_due(store) {
                pacer.work(store, Budget { units: 1000 });
            }
            store.work(Budget { units: 400 });
            if let Some(disk) = self.disks.get_mut(lane) {
                disk.step(store);
            }
        }
        self.peak = self.peak.max(self.lanes.iter().map(|(it, _)| it.memory().total()).sum());
    }

    fn has(&mut self, lane: usize, key: &str) -> bool {
        let store = &mut self.lanes[lane].0;
        store.get(&store.key(Database(0), key.as_bytes())).is_some()
    }

    fn set(&mut self, lane: usize, key: &str, expires: bool) -> bool {
        let (store, pacer) = &mut self.lanes[lane];
        let at = Due::at(self.now.plus(1_000_000));
        let expiry = if expires { Expiry::At(at) } else { Expiry::Never };
        let is_set =
            store.set(&store.key(Database(0), key.as_bytes()), NewValue::Text(&self.value), expiry);
        pacer.look(store);
        if pacer.needs_settling(store, 0) {
            self.turn();
        }
        while self.lanes[lane].1.must_wait() {
            self.turn();
        }
        is_set.is_ok()
    }
}

#[test]
fn fresh_keys_of_one_lane_displace_the_old_keys_of_all() {
    for policy in [Policy::Adaptive, Policy::AllkeysLru, Policy::AllkeysFifo, Policy::VolatileLru] {
        let mut node = Node::new(LANES, policy);
        for key in 0..60_000 {
            assert!(node.set(key % LANES, &format!("old:{key}"), true), "{policy:?}");
        }
        let fresh = 9000;
        for key in 0..fresh {
            assert!(node.set(0, &format!("fresh:{key}"), true), "{policy:?}");
        }
        let kept = (0..fresh).filter(|key| node.has(0, &format!("fresh:{key}"))).count();
        assert!(kept > fresh * 95 / 100, "{policy:?} kept {kept}");
        assert!(
            (POOL * 98 / 100..POOL * 105 / 100).contains(&node.peak),
            "{policy:?}: {}",
            node.peak
        );
    }
}

#[test]
fn a_lane_without_evictable_keys_is_refused_only_when_no_lane_has_any() {
    for policy in
        [Policy::VolatileLru, Policy::VolatileTtl, Policy::VolatileRandom, Policy::NoEviction]
    {
        let mut node = Node::new(LANES, policy);
        for key in 0..10_000 {
            assert!(node.set(1 + key % 2, &format!("page:{key}"), true));
        }
        let stored =
            (0..100_000).take_while(|key| node.set(0, &format!("job:{key}"), false)).count();
        let pages: usize = node.lanes.iter().map(|(store, _)| store.expires(Database(0))).sum();
        // The last few would not free the page that a write needs.
        let left = if policy == Policy::NoEviction { 10_000..10_001 } else { 0..100 };
        assert!(left.contains(&pages), "{policy:?}: {pages}");
        assert!((stored + pages) * VALUE.len() > POOL * 6 / 10, "{policy:?}: {stored}");
        // The spare tables of a lane come all at once, and weigh much in so small a pool.
        assert!(node.peak < POOL + (2 << 20), "{policy:?}: {}", node.peak);
    }
}

/// A store of a cluster with 20,000 keys, and the shards in the lower half of its slots.
fn sharded() -> (Store, ShardSet) {
    let mut store = store(1);
    store.keep_shards();
    store.set_limits(Limits { bytes_max: None, entries_max: None, policy: Policy::AllkeysRandom });
    for key in 0..20_000 {
        let name = key.to_string();
        let key = store.key(Database(0), name.as_bytes());
        store.set(&key, NewValue::Text(&VALUE), Expiry::Never).unwrap();
    }
    let mut lower = ShardSet::default();
    lower.extend(Shard::all().take(512));
    (store, lower)
}

#[test]
fn a_shard_moves_at_the_greatest_pace_of_its_holders_and_others_stand_still() {
    let ((mut store, lower), mut pacer) = (sharded(), Pacer::default());
    let keys = |store: &Store, half: usize| -> usize {
        Shard::all().skip(512 * half).take(512).map(|shard| store.shard_counts(shard).keys).sum()
    };
    let before = [keys(&store, 0), keys(&store, 1)];
    for (holder, laps) in [(1, 0), (2, 0), (1, LAP / 10), (2, LAP / 5)] {
        let demand = Demand { laps: [laps, 0, 0], room: u64::MAX, ..Demand::default() };
        pacer.hear(HolderId(holder), Some(lower), demand, Lag::None, &store);
    }
    while pacer.is_due(&store) {
        pacer.work(&mut store, Budget { units: 100 });
    }
    assert!(keys(&store, 0).abs_diff(before[0] * 4 / 5) < 50, "{}", keys(&store, 0));
    assert_eq!(keys(&store, 1), before[1]);
    assert_eq!(pacer.done(HolderId(1)), Some([LAP / 10, 0, 0]));
}

#[test]
fn a_lane_evicts_ahead_for_a_full_holder_within_bounds_and_waits_for_a_limited_time() {
    let ((mut store, lower), mut pacer) = (sharded(), Pacer::default());
    let full = Demand { is_nearly_full: true, ..Demand::default() };
    pacer.hear(HolderId(1), Some(lower), full, Lag::None, &store);
    for (keys, waits) in [(0..500, false), (500..10_000, true)] {
        for key in keys {
            let name = format!("new:{key}");
            let key = store.key(Database(0), name.as_bytes());
            store.set(&key, NewValue::Text(&VALUE), Expiry::Never).unwrap();
        }
        pacer.look(&store);
        assert!(pacer.must_wait());
        while pacer.is_due(&store) {
            pacer.work(&mut store, Budget { units: 100 });
        }
        assert_eq!(pacer.must_wait(), waits);
    }
    assert!(store.stats().evicted < 2000, "an eighth of a lap, not {}", store.stats().evicted);
    store.begin_turn(Now::both(Millis(WAIT_MS_MAX)));
    pacer.look(&store);
    assert!(!pacer.must_wait());

    pacer.hear(
        HolderId(1),
        Some(lower),
        Demand { refuses_writes: true, ..full },
        Lag::None,
        &store,
    );
    assert_eq!(*pacer.refused(), lower);
    pacer.forget(HolderId(1), &store);
    assert!(pacer.refused().is_empty());
}

#[test]
fn a_flush_makes_room_at_every_lane_before_its_memory_is_freed() {
    let mut node = Node::new(2, Policy::NoEviction);
    let stored = (0..100_000).take_while(|key| node.set(0, &format!("job:{key}"), false)).count();
    assert!(stored < 100_000);
    let stored = (0..100_000).take_while(|key| node.set(1, &format!("job:{key}"), false)).count();
    assert!(stored < 1000, "{stored}");
    let (store, pacer) = &mut node.lanes[0];
    store.flush(None);
    assert!(pacer.needs_settling(store, 0));
    for (lane, (store, pacer)) in node.lanes.iter_mut().enumerate() {
        pacer.settle(store, &mut node.ledger, lane, POOL, 0, std::iter::empty());
        let bytes_max = Some(pacer.store_bytes_max());
        store.set_limits(Limits { bytes_max, entries_max: None, policy: Policy::NoEviction });
    }
    let store = &mut node.lanes[1].0;
    let large = vec![b'v'; 1 << 20];
    let large = NewValue::Text(&large);
    assert!(store.set(&store.key(Database(0), b"large"), large, Expiry::Never).is_ok());
    assert!(!store.refuses_writes());
}

#[test]
fn lanes_with_cold_files_keep_every_key_under_each_policy() {
    for policy in [
        Policy::Adaptive,
        Policy::NoEviction,
        Policy::AllkeysRandom,
        Policy::VolatileLru,
        Policy::VolatileTtl,
    ] {
        let mut node = Node::with_files(policy, 8000);
        for key in 0..5000 {
            assert!(node.set(key % 2, &format!("key:{key}"), true), "{policy:?}");
        }
        assert_eq!(node.sum(|store| store.total_len()), 5000, "{policy:?}");
        assert!(node.peak < POOL * 105 / 100, "{policy:?}: {}", node.peak);
    }
}

#[test]
fn cold_keys_take_at_most_half_of_the_memory_of_a_node() {
    let mut node = Node::with_files(Policy::Adaptive, 2000);
    for key in 0..12_000 {
        assert!(node.set(key % 2, &format!("{key:1000}"), false));
    }
    let cold = node.sum(|store| store.eviction().queues().cold().bytes);
    let memory = POOL - node.sum(|store| store.memory().fixed);
    assert!((memory * 45 / 100..memory * 51 / 100).contains(&cold), "{cold} of {memory}");
}

#[test]
fn a_file_adds_no_capacity_for_values_that_cannot_be_spilled() {
    let mut node = Node::with_files(Policy::NoEviction, 400);
    let stored =
        (0..100_000).take_while(|key| node.set(key % 2, &format!("key:{key}"), false)).count();
    assert!((20_000..40_000).contains(&stored), "{stored}");
    assert!(node.peak < POOL * 105 / 100 && node.ledger.outlook().data_max < POOL);
}

#[test]
fn the_pace_does_not_depend_on_how_well_a_primary_compresses() {
    let (mut store, _) = sharded();
    let bytes = store.primary_bytes();
    Shard::all().for_each(|shard| store.set_role(shard, crate::Role::Replica));
    let pool = store.memory().total() - store.reclaimable_bytes() - (16 << 10);
    let [equal, smaller, larger] = [bytes, bytes / 4, bytes * 4].map(|it| {
        let supply = Supply {
            lap_bytes: [it, it, 0],
            lap_bytes_max: [it, it, 0],
            evictable_bytes: it,
            key_bytes: it,
            ..Supply::default()
        };
        let mut ledger = Ledger::new(1);
        Pacer::default().settle(&mut store, &mut ledger, 0, pool, 0, [supply].into_iter());
        ledger.outlook().demand
    });
    for demand in [smaller, larger] {
        assert!(
            demand.laps[MAIN].abs_diff(equal.laps[MAIN]) < equal.laps[MAIN] / 10,
            "{demand:?} {equal:?}"
        );
    }
    assert!(smaller.room < equal.room / 3);
}

#[test]
fn writes_are_refused_when_they_have_outrun_a_lagging_disk_for_too_long() {
    let mut node = Node::with_files(Policy::NoEviction, 8000);
    node.disks.clear();
    let stored =
        (0..5000).take_while(|key| node.set(key % 2, &format!("key:{key}"), false)).count();
    assert_eq!(node.sum(|store| store.total_len()), stored);
    assert!((POOL..POOL * 115 / 100).contains(&node.peak), "{}", node.peak);
}

#[test]
fn imports_under_way_evict_nothing_up_to_a_limit() {
    let mut node = Node::with_files(Policy::Adaptive, 4000);
    node.disks.iter_mut().for_each(|disk| disk.faults.is_stalled = true);
    let mut keys = 0..;
    let mut import = |node: &mut Node| {
        node.lanes[0].1.note_import();
        assert!(node.set(0, &format!("key:{}", keys.next().unwrap()), false));
        node.sum(|store| store.stats().evicted as usize)
    };
    node.lanes[0].0.set_cold_read_timeout(60_000);
    let mut has_warned = false;
    while node.ledger.outlook().demand.room > 0 {
        has_warned |= node.lanes[0].0.import_waits_for_disk(4000);
        assert_eq!(import(&mut node), 0);
    }
    assert!(has_warned);
    let admitted = (0..1000).take_while(|_| import(&mut node) == 0).count();
    assert!((POOL / 256..POOL / 64).contains(&(admitted * 4000)), "{admitted}");
}

#[test]
fn a_store_keeps_to_its_own_limit_once_its_pacer_has_stopped() {
    let mut node = Node::new(1, Policy::Adaptive);
    let (store, pacer) = &mut node.lanes[0];
    assert!(store.shared_limit().is_some());
    pacer.stop(store);
    assert_eq!(store.shared_limit(), None);
}
