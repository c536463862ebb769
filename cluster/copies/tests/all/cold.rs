//! Tests full nodes with cold files: they keep what fits, and stay within their memory whatever a replica's disk does.

use ringlane_base::Shard;
use ringlane_cluster_core::Step;
use ringlane_store::{ColdOptions, Expiry, FetchFor, NewValue, Policy};

use crate::world::{DATABASE, Storage, World, shard_of};

const POOL: usize = 8 << 20;
const VALUE_BYTES: usize = 4000;
/// The values of this many keys are as large as a node's memory.
const KEYS: usize = POOL / VALUE_BYTES;
const TAGS: usize = 12;
const WRITES_PER_TURN: usize = 8;
const AMPLE: Option<usize> = Some(16 * POOL);

struct Cluster {
    world: World,
    written: usize,
    refused: usize,
}

fn name(key: usize) -> String {
    format!("{{{}}}{key}", key % TAGS)
}

fn value(key: usize) -> String {
    format!("{key:v>8}").repeat(VALUE_BYTES / 8)
}

fn shards() -> impl Iterator<Item = Shard> {
    (0..TAGS).map(|tag| shard_of(&name(tag)))
}

impl Cluster {
    /// Each node has a file of the given size and a copy of every shard. The first two are the primaries.
    fn new(files: [Option<usize>; 3], policy: Policy) -> Self {
        let mut world = World::new(3);
        for (node, file) in world.nodes.iter_mut().zip(files) {
            let cold =
                file.map(|it| ColdOptions { memory_bytes: POOL, ..ColdOptions::new(it as u64) });
            node.set_storage(Storage { cold, limit: Some((POOL, policy)) });
        }
        for (at, shard) in shards().enumerate() {
            world.change(shard, Step::Begin(world.member(at % 2)));
        }
        world.upgrade();
        let mut cluster = Self { world, written: 0, refused: 0 };
        cluster.replicate();
        cluster
    }

    /// Waits until every node has every shard.
    fn replicate(&mut self) {
        for _ in 0..1000 {
            for (shard, at) in shards().flat_map(|shard| (0..3).map(move |at| (shard, at))) {
                self.world.try_change(shard, Step::Add(self.world.member(at)));
            }
            (0..50).for_each(|_| self.world.turns(2));
            let equals = |shard| {
                Some(
                    self.world.nodes[self.world.primary(shard)?]
                        .replicas
                        .replica(shard)?
                        .equals()
                        .count(),
                )
            };
            if shards().all(|shard| {
                equals(shard) == Some(2) && self.world.row(shard).in_sync().count() == 3
            }) {
                return;
            }
        }
        panic!("the replicas do not catch up");
    }

    /// Writes new keys, and waits where a lane would.
    fn write(&mut self, count: usize) {
        for key in self.written..self.written + count {
            let name = name(key);
            let at = self.world.primary(shard_of(&name)).unwrap();
            let mut waits = key % WRITES_PER_TURN == 0;
            for turns in 0.. {
                let node = &self.world.nodes[at];
                if !(std::mem::take(&mut waits)
                    || node.memory.pacer.must_wait()
                    || node.lane.store.write_waits_for_disk(VALUE_BYTES))
                {
                    break;
                }
                assert!(turns < 2000, "the write of {name} stalls");
                self.world.turns(1);
            }
            let node = &mut self.world.nodes[at];
            let (store, pacer) = (&mut node.lane.store, &mut node.memory.pacer);
            let is_refused = pacer.refused().has(shard_of(&name))
                || store
                    .set(
                        &store.key(DATABASE, name.as_bytes()),
                        NewValue::Text(value(key).as_bytes()),
                        Expiry::Never,
                    )
                    .is_err();
            self.refused += usize::from(is_refused);
            pacer.look(store);
        }
        self.written += count;
        self.replicate();
    }

    /// Reads a key at a node, checks its value, and returns whether it exists.
    fn read(&mut self, at: usize, key: usize) -> bool {
        let (node, name) = (&mut self.world.nodes[at], name(key));
        let ticket = node.fetch(&[&name], FetchFor::Client);
        let store = &mut node.lane.store;
        let found = store.get(&store.key(DATABASE, name.as_bytes()));
        let exists = found
            .inspect(|it| {
                assert!(*it == ringlane_store::Value::Text(value(key).as_bytes()), "{name}");
            })
            .is_some();
        store.release_ticket(ticket);
        exists
    }

    /// Reads keys at their primaries, and returns how many exist.
    fn count(&mut self, keys: std::ops::Range<usize>) -> usize {
        keys.filter(|key| {
            if key % WRITES_PER_TURN == 0 {
                self.world.turns(1);
            }
            self.read(self.world.primary(shard_of(&name(*key))).unwrap(), *key)
        })
        .count()
    }

    /// Checks that all nodes have equally many keys and have stayed within their memory. Returns the number of keys.
    #[track_caller]
    fn check(&self) -> usize {
        let keys = |at: usize| {
            shards().map(|it| self.world.nodes[at].lane.store.shard_counts(it).keys).sum::<usize>()
        };
        for (at, node) in self.world.nodes.iter().enumerate() {
            assert_eq!(keys(at), keys(0));
            assert!(node.memory.peak < POOL + POOL / 8, "node {at} took {}", node.memory.peak);
        }
        keys(0)
    }
}

#[test]
fn every_key_survives_a_failover_a_full_sync_to_a_slow_disk_and_reads() {
    for (policy, keys) in [(Policy::Adaptive, 4 * KEYS), (Policy::NoEviction, KEYS)] {
        let mut cluster = Cluster::new([AMPLE; 3], policy);
        cluster.write(keys);
        assert_eq!(cluster.check(), keys);
        cluster.world.restart(0);
        cluster.world.nodes[0].disk.faults.delay_steps_max = 20;
        cluster.replicate();
        shards()
            .for_each(|shard| cluster.world.change(shard, Step::Prefer(cluster.world.member(0))));
        cluster.replicate();
        assert_eq!((cluster.count(0..keys), cluster.check()), (keys, keys));
        let outlook = cluster.world.nodes[1].memory.pacer.outlook();
        assert!(outlook.data.abs_diff(keys * VALUE_BYTES) < POOL / 2, "{outlook:?}");
        assert_eq!(outlook.data_max / POOL, if policy == Policy::Adaptive { 12 } else { 15 });
        assert_eq!(outlook.can_evict, policy == Policy::Adaptive);
    }
}

#[test]
fn the_smallest_file_bounds_the_cache_and_the_oldest_keys_go() {
    for (files, least) in [
        ([AMPLE, AMPLE, None], KEYS / 2),
        ([AMPLE, AMPLE, Some(POOL)], KEYS),
        ([Some(POOL), AMPLE, AMPLE], KEYS),
        ([None, AMPLE, AMPLE], KEYS / 2),
    ] {
        let mut cluster = Cluster::new(files, Policy::AllkeysLru);
        cluster.write(3 * KEYS);
        cluster.world.settle();
        let keys = cluster.check();
        assert!(keys > least && cluster.refused == 0, "{files:?}: {keys}");
        let own = [0, 1].map(|at| cluster.world.nodes[at].lane.store.total_len());
        assert!(own[0].abs_diff(own[1]) < keys / 8, "{files:?}: {own:?}");
        assert!(cluster.count(0..KEYS) < KEYS / 10, "{files:?}");
        assert_eq!(cluster.count(3 * KEYS - 100..3 * KEYS), 100, "{files:?}");
        assert_eq!(cluster.count(0..3 * KEYS), keys, "{files:?}");
    }
}

#[test]
fn cold_keys_go_first_for_a_large_replica_without_a_file() {
    let mut cluster = Cluster::new([AMPLE, AMPLE, None], Policy::Adaptive);
    cluster.world.nodes[2].storage.limit = Some((2 * POOL, Policy::Adaptive));
    cluster.write(3 * KEYS);
    let stats = cluster.world.nodes[0].lane.store.stats();
    assert!(stats.evicted > 0 && stats.cold.evicted_for_space == stats.evicted, "{stats:?}");
    assert!(cluster.world.nodes[2].memory.peak < 2 * POOL + POOL / 8);
}

#[test]
fn noeviction_refuses_what_a_replica_cannot_hold() {
    for (file, write_errors, least) in
        [(None, 0.0, KEYS / 2), (Some(POOL), 0.0, KEYS), (AMPLE, 1.0, KEYS / 2)]
    {
        let mut cluster = Cluster::new([AMPLE, AMPLE, file], Policy::NoEviction);
        cluster.world.nodes[2].disk.faults.write_errors = write_errors;
        cluster.write(2 * KEYS);
        let keys = cluster.check();
        assert!(keys > least && cluster.refused > 0, "{file:?}: {keys}");
        assert_eq!(keys + cluster.refused, cluster.written);
    }
}

#[test]
fn a_slow_disk_of_a_replica_delays_writes_under_noeviction() {
    let mut cluster = Cluster::new([AMPLE; 3], Policy::NoEviction);
    cluster.world.nodes[2].disk.faults.delay_steps_max = 200;
    cluster.write(2 * KEYS);
    assert_eq!(cluster.check(), 2 * KEYS);
}

#[test]
fn a_replica_whose_disk_fails_or_stalls_costs_keys_until_it_recovers() {
    for (write_errors, is_stalled) in [(1.0, false), (0.0, true)] {
        let mut cluster = Cluster::new([AMPLE; 3], Policy::Adaptive);
        cluster.write(2 * KEYS);
        let (faults, began) = (&mut cluster.world.nodes[2].disk.faults, cluster.world.now.steady);
        (faults.write_errors, faults.is_stalled) = (write_errors, is_stalled);
        cluster.write(KEYS);
        assert!(cluster.world.now.steady.since(began) < 2000, "writes have waited");
        let keys = cluster.check();
        assert!(keys.abs_diff(2 * KEYS) < KEYS / 4, "{keys}");
        cluster.world.nodes[2].disk.faults = ringlane_store::DiskFaults::default();
        cluster.world.settle();
        cluster.write(KEYS);
        assert_eq!((cluster.check(), cluster.refused), (keys + KEYS, 0));
    }
}

#[test]
fn a_replica_that_loses_values_takes_new_copies_and_then_stops_using_its_disk() {
    let mut cluster = Cluster::new([AMPLE; 3], Policy::Adaptive);
    cluster.world.nodes[2].storage.limit = Some((2 * POOL, Policy::Adaptive));
    cluster.write(KEYS);
    cluster.world.misfits = 2;
    cluster.world.nodes[2].disk.faults.corruptions = 1.0;
    let has_lost = [(); 3].map(|()| {
        cluster.world.settle();
        let has_all = (0..KEYS).step_by(TAGS).all(|key| cluster.read(2, key));
        cluster.world.settle();
        cluster.replicate();
        !has_all
    });
    assert_eq!(has_lost, [true, true, false]);
    assert_eq!(cluster.count(0..KEYS), KEYS);
    let before = cluster.world.nodes[2].lane.store.cold().usage().keys;
    (0..700).for_each(|_| cluster.world.turns(100));
    assert!(cluster.world.nodes[2].lane.store.cold().usage().keys > before);
}

#[test]
fn shadow_copies_do_not_pile_up_in_memory() {
    let mut world = World::new(2);
    world.upgrade();
    let storage = Storage { cold: None, limit: Some((16 * POOL, Policy::Adaptive)) };
    world.nodes.iter_mut().for_each(|node| node.set_storage(storage));
    let shards: Vec<Shard> = (0..60).map(|tag| shard_of(&tag.to_string())).collect();
    for step in [Step::Begin(world.member(0)), Step::Add(world.member(1))] {
        for shard in &shards {
            world.try_change(*shard, step);
        }
        world.settle();
    }
    // The replica misses more than the log holds, and cannot be dropped.
    world.cut(0, 1, 1000);
    for key in 0..60 * 40 {
        world.nodes[0].lane.check(&format!("SET {{{}}}{key} {}", key % 60, value(key)), "+OK");
    }
    for _ in 0..1000 {
        world.turns(5);
        let waiting = shards.iter().filter(|it| world.nodes[1].replicas.is_moving(**it)).count();
        assert!(waiting <= 10, "{waiting}");
    }
    assert!(world.nodes[1].replicas.stats().replaced > 40);
}
