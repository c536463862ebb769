//! Simulates clusters with `balance-load`, whose load is all on the shards of one node. The nodes report that load
//! without running it, while the usual clients check that no handover loses a write.

use ringlane_cluster_core::control::ControlInput;
use ringlane_cluster_core::hot_shards::Cost;
use ringlane_cluster_core::settings::Setting;
use ringlane_cluster_core::usage::Usage;
use ringlane_cluster_core::{Epoch, NodeId, Shard};

use crate::clock::{MS, SECOND};
use crate::plan::{Operation, Plan};
use crate::world::{Event, World};
use crate::{FAULT_TIME, HEALING_MAX, Rule, run_without};

const SHARDS: u16 = 48;
const REPORT_STEP: u64 = 250 * MS;

/// What a loaded shard takes between two reports.
const COST: Cost = Cost { requests: 100, cpu_ns: 50_000 };

/// The busiest node must be within this multiple of the mean after this time.
const PEAK_MAX: f64 = 1.3;
const BALANCING_MAX: u64 = 120 * SECOND;

/// Runs a seed, without one of the rules if one is named. With odd seeds, faults strike while primaries are handed over.
pub fn run(seed: u64, without: Option<Rule>) -> Result<(), String> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let nodes = rng.usize(3..=4);
    let usual = Plan::for_operation(Operation::Join, &mut rng);
    let plan = Plan { nodes, spare: 0, weights: vec![1; nodes], shards: SHARDS, ..usual };
    let result = run_without(without, || {
        let mut run = Run::new(World::with_plan(plan, rng, false)?)?;
        if seed.is_multiple_of(2) { run.balance_calmly() } else { run.balance_despite_faults() }?;
        run.change_leaders()?;
        run.switch_off()?;
        run.world.finish(0).map(drop)
    });
    result.map_err(|fault| format!("{fault} (seed {seed})"))
}

struct Run {
    world: World,
    loaded: Vec<Shard>,
}

impl Run {
    fn new(mut world: World) -> Result<Self, String> {
        world.heals = true;
        world.recover("the start", HEALING_MAX)?;
        world.set(Setting::BalanceLoad(true));
        let mut run = Self { world, loaded: Vec::new() };
        let first = run.primary(Shard::FIRST);
        run.loaded = run.shards().filter(|shard| run.primary(*shard) == first).collect();
        Ok(run)
    }

    fn shards(&self) -> impl Iterator<Item = Shard> {
        self.world.log.table().rows().map(|(shard, _)| shard)
    }

    fn primary(&self, shard: Shard) -> Option<NodeId> {
        self.world.log.table().primary(shard).map(|member| member.node)
    }

    fn epochs(&self) -> Vec<Epoch> {
        self.world.log.table().rows().map(|(_, row)| row.epoch).collect()
    }

    /// For each node, how many of these shards it is the primary of.
    fn counts(&self, shards: &[Shard]) -> Vec<usize> {
        let count = |node| shards.iter().filter(|it| self.primary(**it) == Some(node)).count();
        self.world.nodes.iter().map(|node| count(node.identity.node)).collect()
    }

    /// Lets time pass, in which each node reports the load of the shards that it serves.
    fn run_for(&mut self, time: u64) -> Result<(), String> {
        let Self { world, loaded } = self;
        for _ in 0..time / REPORT_STEP {
            world.run_until(world.at + REPORT_STEP)?;
            for at in 0..world.nodes.len() {
                if !world.runs(at) {
                    continue;
                }
                let (node, mut outputs) = (&mut world.nodes[at], Vec::new());
                let now = node.clock.now(world.at);
                let served = loaded.iter().filter(|shard| node.takes_writes(**shard, now));
                let shards = served.map(|shard| (*shard, COST)).collect();
                let report = node.control.usage_report(Usage::default(), shards, now);
                node.tell(ControlInput::Lane(report), now, &mut outputs);
                world.grant(at, outputs);
            }
        }
        Ok(())
    }

    fn balance(&mut self) -> Result<(), String> {
        self.run_for(BALANCING_MAX)?;
        let counts = self.counts(&self.loaded);
        let mean = self.loaded.len() as f64 / counts.len() as f64;
        // The shards are so few that one more or less matters.
        if counts.iter().any(|count| *count as f64 > (PEAK_MAX * mean).ceil()) {
            return Err(format!("the load is uneven: {counts:?}"));
        }
        Ok(())
    }

    fn balance_calmly(&mut self) -> Result<(), String> {
        let (before, added) = (self.epochs(), self.world.checks.replicas_added());
        self.balance()?;
        let after = self.epochs();
        if after[0] != before[0] || after.iter().zip(before).any(|(now, then)| *now > then.next()) {
            return Err("the first shard has moved, or another has moved twice".to_owned());
        }
        if self.world.checks.replicas_added() != added || self.world.book.unconfirmed > 0 {
            return Err("handovers have copied data or left requests unconfirmed".to_owned());
        }
        Ok(())
    }

    fn balance_despite_faults(&mut self) -> Result<(), String> {
        let deadline = self.world.at + BALANCING_MAX;
        while self.world.log.table().shifts().iter().next().is_none() {
            if self.world.at > deadline {
                return Err("no shard was shifted".to_owned());
            }
            self.run_for(REPORT_STEP)?;
        }
        let world = &mut self.world;
        (world.heals, world.plan.loss, world.plan.doubled) =
            (false, world.rng.u8(..20), world.rng.u8(..10));
        world.schedule(0, Event::Fault);
        self.run_for(FAULT_TIME)?;
        self.world.heal();
        for _ in 0..20 {
            self.world.remove_lost();
            self.run_for(SECOND)?;
        }
        self.world.recover("the faults", HEALING_MAX)?;
        self.balance()
    }

    fn change_leaders(&mut self) -> Result<(), String> {
        let before = self.epochs();
        for time in [10 * SECOND, 45 * SECOND] {
            let old = self.world.log.leader().and_then(|it| self.world.find(it));
            let old = old.ok_or("there is no Raft leader")?;
            self.world.nodes[old].has_stepped_down = true;
            self.world.log.unseat();
            self.run_for(time)?;
            self.world.nodes[old].has_stepped_down = false;
        }
        if self.epochs() != before {
            return Err("a new Raft leader has moved primaries".to_owned());
        }
        Ok(())
    }

    fn switch_off(&mut self) -> Result<(), String> {
        self.world.set(Setting::BalanceLoad(false));
        self.run_for(20 * SECOND)?;
        let counts = self.counts(&self.shards().collect::<Vec<_>>());
        let shifts = self.world.log.table().shifts();
        if shifts.iter().next().is_some() || counts.iter().any(|count| *count != counts[0]) {
            return Err(format!("the primaries have not returned: {counts:?}, {shifts:?}"));
        }
        Ok(())
    }
}
