//! Simulates operations on a cluster with many shards: nodes start, stop or die together, or their stores fill up. Each
//! run performs one operation, and must end fully replicated within a time limit.

use std::collections::VecDeque;

use ringlane_base::{SLOTS_PER_SHARD, Shard, Slot};
use ringlane_cluster_core::census::Census;
use ringlane_cluster_core::voters::VOTERS_KEPT;
use ringlane_cluster_core::{Entry, NodeFacts, Standing};
use ringlane_store::Policy;

use crate::Report;
use crate::clock::{MS, SECOND};
use crate::node::Node;
use crate::plan::Operation;
use crate::world::World;

/// How long a cluster may take until it is fully replicated: after nodes came or left, and after one died.
pub(crate) const SETTLING_MAX: u64 = 15 * SECOND;
pub(crate) const RECOVERY_MAX: u64 = 35 * SECOND;

/// How long a node that shuts down waits to lose its vote, unless three others stay.
const VOTE_MAX: u64 = 2 * SECOND;

/// The keys that are written every `WRITE_STEP`, and the newest ones, which a full cache must still have.
const WRITES: usize = 20;
const WRITE_STEP: u64 = 10 * MS;
const RECENT: usize = 200;

/// By how much a store may pass its pool: a twentieth, and some pages, which weigh much in so small a store.
const OVER_PART: usize = 20;
const OVER_BYTES: usize = 256 << 10;

impl World {
    pub(crate) fn operate(mut self, operation: Operation) -> Result<Report, String> {
        self.heals = true;
        self.settle("the start", SETTLING_MAX)?;
        let began = self.at;
        match operation {
            Operation::Join => self.join()?,
            Operation::ScaleDown => self.scale_down()?,
            Operation::PowerLoss => self.lose_power()?,
            Operation::LoseVoters => self.lose_voters()?,
            Operation::Fill(policy) => self.fill(policy)?,
        }
        if operation == Operation::Join && self.book.unconfirmed > 0 {
            return Err(format!(
                "handovers have left {} requests unconfirmed",
                self.book.unconfirmed
            ));
        }
        let healed_ms = (self.at - began) / MS;
        self.finish(healed_ms)
    }

    pub(crate) fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| self.nodes[*node].up).collect()
    }

    /// Whether `ringlane cluster status --wait` would succeed.
    pub(crate) fn is_reported_settled(&self) -> bool {
        let leader = self.log.leader().and_then(|leader| self.find(leader));
        let Some(control) = leader.filter(|at| self.runs(*at)).map(|at| &self.nodes[at].control)
        else {
            return false;
        };
        let has_lease = |node| control.grants().is_some_and(|grants| grants.has_lease(node));
        let shards = Census::of(control.table(), has_lease).shards;
        control.is_settled() && shards.whole == shards.total && shards.moving == 0
    }

    /// Waits until the cluster is reported as settled, and checks that this is true.
    pub(crate) fn settle(&mut self, after: &str, longest: u64) -> Result<(), String> {
        let deadline = self.at + longest;
        while !self.is_reported_settled() {
            if self.at > deadline {
                let shards = Census::of(self.log.table(), |_| true).shards;
                return Err(format!(
                    "not settled {} s after {after}: {shards:?}",
                    longest / SECOND
                ));
            }
            self.run_until(self.at + 50 * MS)?;
        }
        if self.log.table().nodes().count() < self.plan.listed {
            return Err("reported as settled before all founders have joined".to_owned());
        }
        let is_down = |voter| self.find(voter).is_none_or(|at| !self.nodes[at].up);
        if self.log.voters.iter().copied().any(is_down)
            && self.running().len() >= self.log.voters.len().min(3)
        {
            return Err(format!("reported as settled after {after} with a dead voter"));
        }
        Ok(())
    }

    /// Lets the cluster notice that something has changed, and then settle.
    pub(crate) fn recover(&mut self, after: &str, longest: u64) -> Result<(), String> {
        self.run_until(self.at + 4 * SECOND)?;
        self.settle(after, longest)
    }

    fn join(&mut self) -> Result<(), String> {
        self.recover("the start", SETTLING_MAX)?;
        let (before, added) = (self.running(), self.checks.replicas_added());
        let new = self.nodes.len() - 1;
        self.start(new);
        self.recover("a join", SETTLING_MAX)?;
        let census = Census::of(self.log.table(), |_| true);
        let needed = census.nodes[&self.nodes[new].identity.node].replicas;
        let added = self.checks.replicas_added() - added;
        if added != needed || needed == 0 {
            return Err(format!(
                "{added} replicas were copied for a node that takes {needed} beside {before:?}"
            ));
        }
        Ok(())
    }

    /// All nodes but three are told to stop at once. Afterwards one more may die.
    fn scale_down(&mut self) -> Result<(), String> {
        self.recover("the start", SETTLING_MAX)?;
        let mut leaving = self.running();
        self.rng.shuffle(&mut leaving);
        let staying = leaving.split_off(leaving.len() - 3);
        for node in &leaving {
            self.begin_shutdown(*node);
        }
        self.await_exits(&leaving)?;
        self.recover("scaling down", RECOVERY_MAX)?;
        self.nodes[staying[0]].up = false;
        self.run_until(self.at + 8 * SECOND)?;
        let is_served = |shard| {
            staying[1..]
                .iter()
                .any(|at| self.nodes[*at].takes_writes(shard, self.nodes[*at].clock.now(self.at)))
        };
        match self.log.table().rows().find(|(shard, _)| !is_served(*shard)) {
            Some((shard, _)) => Err(format!("{shard:?} is down after one more node has died")),
            None => Ok(()),
        }
    }

    /// Lets each of these stopping nodes exit as soon as a server would.
    pub(crate) fn await_exits(&mut self, leaving: &[usize]) -> Result<(), String> {
        let (deadline, mut spare_at) = (self.at + SETTLING_MAX, vec![None; self.nodes.len()]);
        let is_vote_needed =
            self.nodes.iter().filter(|it| it.up && !it.resigns).count() >= VOTERS_KEPT;
        while leaving.iter().any(|node| self.nodes[*node].up) {
            if self.at > deadline {
                return Err("the nodes that shut down are not relieved in time".to_owned());
            }
            self.run_until(self.at + 20 * MS)?;
            for &at in leaving {
                let id = self.identity_of(at);
                let node = &mut self.nodes[at];
                node.has_stepped_down |= node.control.table().can_spare(id);
                if node.has_stepped_down && self.log.leader() == Some(id) {
                    self.log.unseat();
                } else if node.has_stepped_down && self.log.leader().is_some() {
                    let since = *spare_at[at].get_or_insert(self.at);
                    node.up &= self.log.voters.contains(&id)
                        && (is_vote_needed || self.at < since + VOTE_MAX);
                }
            }
        }
        Ok(())
    }

    /// All nodes end at once, and one does not come back.
    fn lose_power(&mut self) -> Result<(), String> {
        self.recover("the start", SETTLING_MAX)?;
        let nodes = self.running();
        for node in &nodes {
            self.nodes[*node].up = false;
        }
        self.log.unseat();
        self.run_until(self.at + SECOND)?;
        nodes[1..].iter().for_each(|node| self.start(*node));
        self.run_until(self.at + self.plan.pause)?;
        let node = self.identity_of(nodes[0]);
        let facts = self.log.table().node(node).ok_or("the missing node is not in the table")?;
        let facts = NodeFacts { standing: Standing::Removed, ..facts.clone() };
        self.log
            .propose(self.log.leader().ok_or("no leader is elected")?, Entry::Node { node, facts });
        self.recover("a power loss", SETTLING_MAX)
    }

    /// Two of five voters die, one after the replicas of the other are replaced.
    fn lose_voters(&mut self) -> Result<(), String> {
        self.recover("the start", SETTLING_MAX)?;
        for node in 0..2 {
            self.nodes[node].up = false;
            self.recover("a death", RECOVERY_MAX)?;
        }
        // Now too few nodes are left to replace a voter.
        let id = self.identity_of(2);
        let facts = self.log.table().node(id).ok_or("the node is not in the table")?.clone();
        if self.log.leader() != Some(id) {
            self.nodes[2].up = false;
            self.run_until(self.at + 4 * SECOND)?;
            let leader = self.log.leader().and_then(|leader| self.find(leader));
            if leader.is_some_and(|at| self.nodes[at].control.is_settled()) {
                return Err(format!("settled although the voter {facts:?} is dead"));
            }
        }
        Ok(())
    }

    /// Writes several times what fits while a node dies and another joins.
    fn fill(&mut self, policy: Policy) -> Result<(), String> {
        self.recover("the start", SETTLING_MAX)?;
        let mut writer = Writer::new(self.plan.shards);
        self.write_for(&mut writer, 12 * SECOND)?;
        if policy != Policy::NoEviction {
            let kept = writer.recent.iter().filter(|key| self.has_key(key)).count();
            let held = self.nodes.iter().map(Node::key_count).sum();
            if RECENT - kept > recent_lost_max(policy, held) {
                return Err(format!("{kept} of the last {RECENT} keys are among the {held} there"));
            }
        }
        let dead = self.rng.usize(..self.running().len());
        self.nodes[dead].up = false;
        self.write_for(&mut writer, 17 * SECOND)?;
        self.start(self.nodes.len() - 1);
        self.write_for(&mut writer, 3 * SECOND)?;
        if policy != Policy::NoEviction {
            self.settle("a death and a join", RECOVERY_MAX)?;
            if writer.refused > 0 {
                return Err(format!("{} writes were refused", writer.refused));
            }
        }
        for memory in self.nodes.iter().filter_map(|node| node.memory.as_ref()) {
            if memory.peak > memory.limit.pool + memory.limit.pool / OVER_PART + OVER_BYTES {
                return Err(format!("a store took {} bytes of {}", memory.peak, memory.limit.pool));
            }
        }
        Ok(())
    }

    pub(crate) fn write_for(&mut self, writer: &mut Writer, time: u64) -> Result<(), String> {
        for _ in 0..time / WRITE_STEP {
            for _ in 0..WRITES {
                let key = writer.next_key(&mut self.rng);
                let Some(at) = self.primary_of(&key) else { continue };
                match self.nodes[at].write_filler(&key) {
                    Some(true) => writer.note(key),
                    Some(false) => writer.refused += 1,
                    None => {}
                }
            }
            self.run_until(self.at + WRITE_STEP)?;
        }
        Ok(())
    }

    fn primary_of(&self, key: &str) -> Option<usize> {
        let shard = Shard::of(Slot::of(key.as_bytes()));
        let primary = self.find(self.log.table().row(shard)?.primary?.node)?;
        let node = &self.nodes[primary];
        (node.up && node.takes_writes(shard, node.clock.now(self.at))).then_some(primary)
    }

    fn has_key(&self, key: &str) -> bool {
        self.primary_of(key).is_some_and(|at| self.nodes[at].has(key))
    }
}

/// How many of the newest keys a cluster that holds `held` keys may have evicted.
///
/// Under ideal random eviction each write evicts a given key with probability `1 / held`, and the newest keys have seen
/// `RECENT / 2` writes on average. Their loss is close to a Poisson variable, which exceeds twice its mean by more than
/// ten in fewer than one of 100,000 runs.
fn recent_lost_max(policy: Policy, held: usize) -> usize {
    let is_random = matches!(policy, Policy::AllkeysRandom | Policy::VolatileRandom);
    // The cap keeps a nearly empty cluster from passing.
    let twice_the_mean = (RECENT * RECENT / held.max(1)).min(RECENT / 10);
    RECENT / 20 + if is_random { twice_the_mean } else { 0 }
}

/// Makes up new keys, spread over the shards of a run.
pub(crate) struct Writer {
    tags: Vec<u32>,
    count: u64,
    recent: VecDeque<String>,
    refused: usize,
}

impl Writer {
    pub(crate) fn new(shards: u16) -> Self {
        let slots = usize::from(shards) * SLOTS_PER_SHARD;
        let fits = |tag: &u32| Slot::of(tag.to_string().as_bytes()).index() < slots;
        Self {
            tags: (0..).filter(fits).take(slots).collect(),
            count: 0,
            recent: VecDeque::new(),
            refused: 0,
        }
    }

    fn next_key(&mut self, rng: &mut fastrand::Rng) -> String {
        self.count += 1;
        format!("{{{}}}{}", self.tags[rng.usize(..self.tags.len())], self.count)
    }

    fn note(&mut self, key: String) {
        self.recent.push_back(key);
        if self.recent.len() > RECENT {
            self.recent.pop_front();
        }
    }
}
