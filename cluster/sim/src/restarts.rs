//! Simulates planned restarts of a full cache with `copies 2` under `evict-on-shutdown no`.

use ringlane_cluster_core::control::LeaderOptions;
use ringlane_cluster_core::settings::{Copies, Setting};
use ringlane_store::Policy;

use crate::clock::{MS, SECOND};
use crate::operations::{RECOVERY_MAX, SETTLING_MAX, Writer};
use crate::plan::{Operation, Plan};
use crate::world::World;
use crate::{Rule, run_without};

/// Restarts one node and lets another crash for half a minute, each of which must keep 99% of the keys. Then stops both holders of a shard, together in even seeds and
/// otherwise one shortly after the other, which must lose no shard.
pub fn run(seed: u64, without: Option<Rule>) -> Result<(), String> {
    run_without(without, || {
        let mut rng = fastrand::Rng::with_seed(seed);
        let plan = Plan::for_operation(Operation::Fill(Policy::Adaptive), &mut rng);
        let options = LeaderOptions { evicts_on_shutdown: false, ..plan.options };
        let plan = Plan { nodes: 5, spare: 0, weights: vec![8; 5], options, ..plan };
        let mut world = World::with_plan(plan, rng, false)?;
        world.heals = true;
        world.recover("the start", SETTLING_MAX)?;
        world.set(Setting::Copies(Copies::ALL[1]));
        world.recover("a change of `copies`", SETTLING_MAX)?;
        world.write_for(&mut Writer::new(world.plan.shards), 24 * SECOND)?;
        world.recover("the writes", SETTLING_MAX)?;
        world.restart_one()?;
        world.crash_one()?;
        let pause = seed % 2 * world.rng.u64(..1500 * MS);
        world.stop_both_holders(pause)
    })
}

impl World {
    fn key_count(&self) -> usize {
        self.running().into_iter().map(|at| self.nodes[at].key_count()).sum()
    }

    fn restart_one(&mut self) -> Result<(), String> {
        let (before, node) = (self.key_count(), self.rng.usize(..self.nodes.len()));
        self.begin_shutdown(node);
        self.await_exits(&[node])?;
        self.run_until(self.at + SECOND)?;
        self.start(node);
        self.recover("a restart", SETTLING_MAX)?;
        match self.key_count() {
            after if 100 * after < 99 * before => {
                Err(format!("a restart has kept {after} of {before} keys"))
            }
            _ => Ok(()),
        }
    }

    fn crash_one(&mut self) -> Result<(), String> {
        let (before, node) = (self.key_count(), self.rng.usize(..self.nodes.len()));
        self.nodes[node].up = false;
        self.run_until(self.at + 30 * SECOND)?;
        self.start(node);
        self.recover("a crash", SETTLING_MAX)?;
        match self.key_count() {
            after if 100 * after < 99 * before => {
                Err(format!("a crash has kept {after} of {before} keys"))
            }
            _ => Ok(()),
        }
    }

    fn stop_both_holders(&mut self, pause: u64) -> Result<(), String> {
        let members = self.log.table().rows().take(1).flat_map(|(_, row)| row.in_sync());
        let mut holders: Vec<usize> = members.filter_map(|it| self.find(it.node)).collect();
        self.rng.shuffle(&mut holders);
        self.begin_shutdown(holders[0]);
        self.run_until(self.at + pause)?;
        self.begin_shutdown(holders[1]);
        self.await_exits(&holders)?;
        self.recover("two shutdowns", RECOVERY_MAX)?;
        match self.log.table().lost_shards().len() {
            0 => Ok(()),
            lost => Err(format!("two shutdowns have lost {lost} shards")),
        }
    }
}
