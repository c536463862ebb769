//! Runs the control plane of a large cluster in three zones, with all shards, through a join and the loss of a node and
//! of a zone. Times are simulated, and the shards are nearly empty, so they show what the protocols take.

use ringlane_cluster_core::SHARD_COUNT;

use crate::HEALING_MAX;
use crate::clock::{MS, SECOND};
use crate::plan::Plan;
use crate::world::World;
use crate::zones::zone;

/// What the cluster did after one event.
#[derive(Clone, Copy, Debug)]
pub struct Phase {
    pub event: &'static str,
    /// The time until every shard took `strong` writes, and until the last change of the table.
    pub served_ms: u64,
    pub settled_ms: u64,
    pub log_entries: u64,
    pub replicas_synced: usize,
    /// The messages between control planes, not counting those of Raft.
    pub messages_per_second: u64,
}

pub fn run(nodes: usize, seed: u64) -> Result<[Phase; 6], String> {
    let mut rng = fastrand::Rng::with_seed(seed);
    let zones = ('a'..='c').cycle().take(nodes).map(zone).collect();
    let plan = Plan::in_zones(zones, SHARD_COUNT as u16, &mut rng);
    let mut world = World::with_plan(plan, rng, false)?;
    let phases = [
        world.observe("the start", |it| it.heals = true)?,
        world.observe("a join", |it| it.start(nodes - 1))?,
        world.observe("nothing", |_| {})?,
        world.observe("the loss of a node", |it| it.nodes[nodes - 1].up = false)?,
        world.observe("the loss of a zone", |it| it.kill_zone('a'))?,
        world.observe("their return", World::heal)?,
    ];
    world.finish(0)?;
    world.check_placement()?;
    Ok(phases)
}

impl World {
    fn observe(
        &mut self,
        event: &'static str,
        cause: impl FnOnce(&mut Self),
    ) -> Result<Phase, String> {
        let (began, entries) = (self.at, self.log.last().0);
        let (copied, messages) = (self.checks.replicas_added(), self.control_messages);
        let (mut served_at, mut changed_at) = (began, began);
        cause(self);
        while self.at < changed_at + 4 * SECOND || !self.is_reported_settled() {
            if self.at > began + HEALING_MAX {
                return Err(format!("not settled in time after {event}"));
            }
            let (last, serves) = (self.log.last(), self.serves_strong_writes());
            self.run_until(self.at + 50 * MS)?;
            if !serves {
                served_at = self.at;
            }
            if self.log.last() != last {
                changed_at = self.at;
            }
        }
        Ok(Phase {
            event,
            served_ms: (served_at - began) / MS,
            settled_ms: (changed_at - began) / MS,
            log_entries: self.log.last().0 - entries,
            replicas_synced: self.checks.replicas_added() - copied,
            messages_per_second: (self.control_messages - messages) * SECOND / (self.at - began),
        })
    }
}
