//! Checks that a replica which lacks keys never counts as complete, so that it answers no stale read. One node gets its
//! replicas and loses them again several times, while its lanes survey them at random moments.

use std::collections::BTreeMap;

use ringlane_cluster_core::Step;

use super::{KEYS, NODES, SETTLING_MOVES_MAX, World};

/// The node whose replicas come and go.
const READER: usize = 1;
const ROUNDS: usize = 3;
/// Every key has this many writes before the first full sync.
const WRITES: usize = 8;

/// Runs a seed. Returns how often a key was found missing at the node.
pub fn run(seed: u64) -> Result<usize, String> {
    let mut world = World::new(seed);
    let rows: BTreeMap<_, _> = (0..KEYS.len()).map(|key| (world.source(0, key).row, key)).collect();
    let change_rows = |world: &mut World, node, step: fn(_) -> Step| {
        for key in rows.values() {
            world.change(*key, step(world.member(node, *key)));
        }
    };
    let mut check = Check::default();
    change_rows(&mut world, 0, Step::Begin);
    check.until(&mut world, |world, key| world.primary(key).is_some())?;
    for write in 0..WRITES * KEYS.len() {
        world.write(0, write % KEYS.len(), write);
    }
    change_rows(&mut world, 2, Step::Add);
    for _ in 0..ROUNDS {
        change_rows(&mut world, READER, Step::Add);
        check.until(&mut world, |world, key| {
            world.row(key).in_sync().count() == NODES && is_complete(world, key)
        })?;
        change_rows(&mut world, READER, Step::Leave);
        check.until(&mut world, |world, key| {
            world.row(key).assignments.len() < NODES && !is_complete(world, key)
        })?;
    }
    Ok(check.misses)
}

fn is_complete(world: &World, key: usize) -> bool {
    world.freshness_tables[READER].is_complete(world.source(READER, key))
}

#[derive(Default)]
struct Check {
    misses: usize,
    /// For each key, `FreshnessTable::losses` when its replica was last found complete.
    complete_at: [Option<u64>; KEYS.len()],
}

impl Check {
    /// Moves on until `is_over` holds for every key.
    fn until(
        &mut self,
        world: &mut World,
        is_over: fn(&World, usize) -> bool,
    ) -> Result<(), String> {
        for _ in 0..SETTLING_MOVES_MAX {
            if (0..KEYS.len()).all(|key| is_over(world, key)) {
                return Ok(());
            }
            for lane in &mut world.nodes[READER].lanes {
                if world.rng.bool() {
                    lane.replicas.survey();
                }
            }
            world.advance();
            (0..KEYS.len()).try_for_each(|key| self.read(world, key))?;
        }
        Err("the replicas never settle".into())
    }

    fn read(&mut self, world: &mut World, key: usize) -> Result<(), String> {
        let losses = world.freshness_tables[READER].losses();
        if is_complete(world, key) {
            self.complete_at[key] = Some(losses);
        }
        if world.read(READER, key).len() == WRITES {
            return Ok(());
        }
        self.misses += 1;
        if self.complete_at[key] == Some(losses) {
            return Err(format!(
                "a read finds key {key} missing, and no replica was reported as lost"
            ));
        }
        Ok(())
    }
}
