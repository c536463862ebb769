//! Simulates failures that come in pairs, and slow nodes. No operator acts, and each run must end fully replicated
//! within a time limit.

use ringlane_cluster_core::census::Census;
use ringlane_cluster_core::control::LeaderOptions;
use ringlane_cluster_core::settings::{Copies, Setting};
use ringlane_cluster_core::slow_nodes::{RELIEVED_AFTER_MS, WELL_MS_MIN};
use ringlane_store::Policy;

use crate::clock::{MS, SECOND};
use crate::operations::{RECOVERY_MAX, SETTLING_MAX, Writer};
use crate::plan::{Operation, Plan};
use crate::world::{Event, World};
use crate::{Rule, run_without};

/// The setting `abandon-shards-after`.
const ABANDON_SECONDS: u32 = 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scenario {
    /// A node of a full cache dies while it receives the replicas of another that has died.
    SecondDeath,
    /// Half of the nodes shut down while one or two of the others stall.
    StallDuringScaleDown,
    SlowNode,
    /// Both holders of a shard die under `abandon-shards-after`.
    BothHoldersDie,
}

impl Scenario {
    pub const ALL: [Self; 4] =
        [Self::SecondDeath, Self::StallDuringScaleDown, Self::SlowNode, Self::BothHoldersDie];
}

pub fn run(scenario: Scenario, seed: u64, without: Option<Rule>) -> Result<(), String> {
    run_without(without, || {
        let mut rng = fastrand::Rng::with_seed(seed);
        let operation = match scenario {
            Scenario::SecondDeath => Operation::Fill(Policy::Adaptive),
            _ => Operation::LoseVoters,
        };
        let nodes = if scenario == Scenario::SlowNode { 3 } else { 6 };
        let plan = Plan::for_operation(operation, &mut rng);
        let options = LeaderOptions { abandon_after_seconds: ABANDON_SECONDS, ..plan.options };
        let plan = Plan { nodes, spare: 0, weights: vec![4; nodes], options, ..plan };
        // Each primary then has more syncs to one receiver than it runs at a time.
        let plan = if scenario == Scenario::SecondDeath {
            Plan { shards: 256, slice_bytes: 512, ..plan }
        } else {
            plan
        };
        let mut world = World::with_plan(plan, rng, false)?;
        world.heals = true;
        world.recover("the start", SETTLING_MAX)?;
        let mut nodes = world.running();
        world.rng.shuffle(&mut nodes);
        match scenario {
            Scenario::SecondDeath => world.lose_second_node(nodes[0]),
            Scenario::StallDuringScaleDown => world.stall_during_scale_down(&nodes),
            Scenario::SlowNode => world.slow_down(nodes[0]),
            Scenario::BothHoldersDie => world.lose_both_holders(),
        }
    })
}

/// Like `crate::run`, with voters that tell each new Raft leader when they last answered the old one.
pub fn run_with_contacts(seed: u64) -> Result<(), String> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let plan = Plan { reports_contacts: true, upgrades: true, ..Plan::draw(&mut rng) };
    let mut world = World::with_plan(plan, rng, false)?;
    world.schedule(8 * SECOND, Event::Fault);
    world.run().map(drop)
}

impl World {
    fn lose_second_node(&mut self, first: usize) -> Result<(), String> {
        self.write_for(&mut Writer::new(self.plan.shards), 12 * SECOND)?;
        self.nodes[first].up = false;
        let deadline = self.at + RECOVERY_MAX;
        let second = loop {
            self.run_until(self.at + MS)?;
            let census = Census::of(self.log.table(), |_| true);
            let takes = |at: &usize| census.nodes[&self.identity_of(*at)].takes;
            match self.running().into_iter().max_by_key(takes).filter(|at| takes(at) > 0) {
                Some(second) => break second,
                None if self.at > deadline => return Err("no repair has begun".to_owned()),
                None => {}
            }
        };
        let syncing = self.rng.u64(30 * MS..80 * MS);
        self.run_until(self.at + syncing)?;
        self.nodes[second].up = false;
        self.recover("a second death", RECOVERY_MAX)
    }

    fn stall_during_scale_down(&mut self, nodes: &[usize]) -> Result<(), String> {
        let (staying, leaving) = nodes.split_at(3);
        for node in &staying[..self.rng.usize(1..=2)] {
            self.nodes[*node].paused_until = self.at + self.rng.u64(3 * SECOND..6 * SECOND);
        }
        for node in leaving {
            self.begin_shutdown(*node);
        }
        self.await_exits(leaving)?;
        self.recover("scaling down", RECOVERY_MAX)
    }

    fn slow_down(&mut self, node: usize) -> Result<(), String> {
        let id = self.identity_of(node);
        let primaries = |world: &Self| Census::of(world.log.table(), |_| true).nodes[&id].primaries;
        let share = primaries(self);
        self.nodes[node].slow_until = self.at + RELIEVED_AFTER_MS * MS + SETTLING_MAX;
        // Clocks may run a twentieth fast or slow.
        for (after, expected) in [
            (RELIEVED_AFTER_MS * MS * 9 / 10, share),
            (RELIEVED_AFTER_MS * MS / 10 + SETTLING_MAX, 0),
            (WELL_MS_MIN * MS * 9 / 10, 0),
            (WELL_MS_MIN * MS / 5 + SETTLING_MAX, share),
        ] {
            self.run_until(self.at + after)?;
            if primaries(self) != expected {
                return Err(format!(
                    "the slow node has {} primaries instead of {expected}",
                    primaries(self)
                ));
            }
        }
        self.settle("a slow time", SETTLING_MAX)
    }

    fn lose_both_holders(&mut self) -> Result<(), String> {
        self.set(Setting::Copies(Copies::ALL[1]));
        self.recover("a change of `copies`", SETTLING_MAX)?;
        let members = self.log.table().rows().take(1).flat_map(|(_, row)| row.in_sync());
        for at in members.filter_map(|it| self.find(it.node)).collect::<Vec<_>>() {
            self.nodes[at].up = false;
        }
        self.run_until(self.at + u64::from(ABANDON_SECONDS) * SECOND)?;
        if !self.log.table().lost_shards().is_empty() {
            return Err("shards were abandoned too early".to_owned());
        }
        self.recover("two deaths", RECOVERY_MAX)?;
        if self.log.table().lost_shards().is_empty() {
            Err("no loss is reported".to_owned())
        } else {
            Ok(())
        }
    }
}
