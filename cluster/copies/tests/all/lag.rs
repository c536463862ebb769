//! Tests a full replica that has less memory than its primary and falls behind it.

use ringlane_cluster_core::Step;
use ringlane_store::{Expiry, NewValue, Policy};

use crate::world::{DATABASE, Storage, World, shard_of};

const POOL: usize = 32 << 20;
const VALUE: [u8; 4000] = [b'v'; 4000];
/// A lane runs one batch of writes before it checks whether it has to wait.
const BATCH_KEYS: usize = 32;
const BATCH_BYTES: usize = BATCH_KEYS * VALUE.len();
/// This is longer than a lane waits, so waiting does not let the replica catch up.
const BATCH_MS: u64 = 30;
const PRIMARY: usize = 0;
const REPLICA: usize = 1;

struct Cluster {
    world: World,
    tags: usize,
    written: usize,
}

impl Cluster {
    fn new(nodes: usize, tags: usize, policy: Policy) -> Self {
        let mut world = World::new(nodes as u64);
        world.set_backlog_bytes(PRIMARY, POOL / 3);
        for (node, pool) in world.nodes.iter_mut().zip([16 * POOL, POOL, 16 * POOL]) {
            node.set_storage(Storage { cold: None, limit: Some((pool, policy)) });
        }
        world.upgrade();
        for shard in (0..tags).map(|tag| shard_of(&tag.to_string())) {
            world.change(shard, Step::Begin(world.member(PRIMARY)));
            (REPLICA..nodes).for_each(|at| world.change(shard, Step::Add(world.member(at))));
        }
        world.settle();
        Self { world, tags, written: 0 }
    }

    /// Writes new keys while the replica reads this percentage of their size.
    fn write(&mut self, bytes: usize, percent: usize) {
        self.world.nodes[REPLICA].receivable_bytes = 0;
        for _ in 0..bytes / BATCH_BYTES {
            let node = &mut self.world.nodes[PRIMARY];
            assert!(node.memory.pacer.refused().is_empty(), "key {} is refused", self.written);
            for key in self.written..self.written + BATCH_KEYS {
                let (store, name) = (&mut node.lane.store, format!("{{{}}}{key}", key % self.tags));
                let key = store.key(DATABASE, name.as_bytes());
                store.set(&key, NewValue::Text(&VALUE), Expiry::Never).unwrap();
            }
            node.memory.pacer.look(&node.lane.store);
            self.written += BATCH_KEYS;
            self.world.nodes[REPLICA].receivable_bytes += (BATCH_BYTES * percent / 100) as isize;
            (0..BATCH_MS).for_each(|_| self.world.turns(1));
        }
    }

    fn value_bytes(&self, at: usize) -> usize {
        let shards = (0..self.tags).map(|tag| shard_of(&tag.to_string()));
        shards.map(|it| self.world.nodes[at].lane.store.shard_counts(it).keys * VALUE.len()).sum()
    }
}

#[test]
fn a_lagging_replica_stays_within_its_memory_and_costs_neither_writes_nor_keys() {
    for (tags, policy) in [(1, Policy::Adaptive), (12, Policy::Adaptive), (12, Policy::AllkeysLru)]
    {
        let mut cluster = Cluster::new(2, tags, policy);
        cluster.write(2 * POOL, 1000);
        let full = cluster.value_bytes(PRIMARY);
        cluster.write(POOL / 4, 50);
        for _ in 0..16 {
            cluster.write(POOL / 8, 100);
            let sizes = [PRIMARY, REPLICA].map(|at| cluster.value_bytes(at));
            assert!(sizes.iter().all(|it| *it > full - full / 8), "{tags}: {sizes:?} of {full}");
        }
        cluster.write(POOL / 4, 1000);
        assert_eq!(cluster.value_bytes(PRIMARY), cluster.value_bytes(REPLICA));
        let peak = cluster.world.nodes[REPLICA].memory.peak;
        assert!(peak < POOL + POOL / 16, "{tags}: the replica took {peak}");
    }
}

#[test]
fn a_replica_that_is_full_of_outdated_data_gets_its_full_sync() {
    for (nodes, tags) in [(3, 1), (3, 24), (2, 1)] {
        let mut cluster = Cluster::new(nodes, tags, Policy::Adaptive);
        cluster.write(POOL, 1000);
        cluster.world.cut(PRIMARY, REPLICA, 1_000_000);
        cluster.write(POOL / 2, 1000);
        let replica = &mut cluster.world.nodes[REPLICA];
        replica.storage.limit = Some((POOL / 2, Policy::Adaptive));
        replica.receivable_bytes = isize::MAX;
        (0..10).for_each(|_| cluster.world.settle());
        let kept = cluster.value_bytes(PRIMARY);
        assert_eq!(cluster.value_bytes(REPLICA), kept, "{nodes} nodes, {tags} tags");
        // The last replica keeps its old data during the sync, so there is no room for the new data.
        assert!(nodes == 2 || kept > POOL / 3, "{tags} tags: {kept} bytes are left");
        cluster.write(POOL / 8, 1000);
    }
}

#[test]
fn an_idle_primary_is_not_taken_for_one_that_cannot_evict() {
    for idle_ticks in [0, 20] {
        let mut cluster = Cluster::new(2, 1, Policy::Adaptive);
        cluster.write(POOL, 1000);
        cluster.world.settle();
        (0..idle_ticks).for_each(|_| cluster.world.turns(50));
        let replica = &mut cluster.world.nodes[REPLICA];
        replica.storage.limit = Some((POOL - POOL / 8, Policy::Adaptive));
        replica.receivable_bytes = 0;
        for (ticks, is_refused) in [(10, false), (20, true)] {
            (0..ticks).for_each(|_| cluster.world.turns(50));
            let demand = cluster.world.nodes[REPLICA].memory.pacer.outlook().demand;
            assert_eq!(demand.refuses_writes, is_refused, "after {idle_ticks} idle ticks");
        }
    }
}

#[test]
fn a_lagging_replica_reaches_a_lower_limit_within_a_few_round_trips() {
    let mut cluster = Cluster::new(2, 1, Policy::AllkeysLru);
    cluster.write(2 * POOL, 1000);
    cluster.write(POOL / 4, 50);
    cluster.world.nodes[REPLICA].storage.limit = Some((POOL / 2, Policy::AllkeysLru));
    // The replica is an eighth of its former memory behind.
    cluster.write(4 * POOL / 8, 100);
    let fixed = cluster.world.nodes[REPLICA].lane.store.memory().fixed;
    for bytes in [PRIMARY, REPLICA].map(|at| cluster.value_bytes(at)) {
        assert!(bytes >= POOL / 3 && bytes + fixed < POOL / 2 + POOL / 32, "{bytes} and {fixed}");
    }
}
