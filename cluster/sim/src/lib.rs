//! Simulates a cluster in one thread. It runs the server's own protocol code (`cluster/core`,
//! `cluster/copies`) and store over a network, disks and clocks that fail. A seed always gives the same run.
//!
//! | file | owns |
//! |---|---|
//! | `world.rs` | the events, the network, and the routing of requests |
//! | `plan.rs`, `faults.rs` | the size of a run and its faults |
//! | `operations.rs` | runs with many shards, in which nodes join, leave or fill up |
//! | `restarts.rs` | runs in which nodes of a full cache with two copies stop |
//! | `healing.rs` | runs in which failures come in pairs, or nodes are slow, and no operator helps |
//! | `zones.rs` | runs in which zones fail and `copies` changes |
//! | `hot_shards.rs` | runs in which primaries are handed over to even out the load |
//! | `large.rs` | a run with 100 nodes and all shards |
//! | `access.rs` | runs in which users and `node-tls` change |
//! | `bootstrap.rs`, `elections.rs` | the bootstrap and Raft elections |
//! | `node.rs`, `clock.rs`, `memory.rs` | a node, its clock and its memory limit |
//! | `registers.rs` | the data, in the server's own store |
//! | `log.rs` | a model of the Raft log |
//! | `clients.rs`, `linear.rs` | the clients' history, and whether it is linearizable |
//! | `stream/` | a separate simulation of the stream of the layout `single`, with several lanes on each node |
//! | `stalls/` | a separate simulation of slow and frozen replicas, in both layouts |
//! | `recovery/` | a separate simulation of nodes with journals, in both layouts |
//! | `reads/` | a separate simulation of reads from replicas, in both layouts |
//! | `regions/` | a separate simulation of three linked regions |
//! | `checks.rs` | the invariants that are checked after every step |

pub mod access;
pub mod healing;
pub mod hot_shards;
pub mod large;
pub mod linear;
pub mod reads;
pub mod recovery;
pub mod regions;
pub mod restarts;
pub mod stalls;
pub mod stream;
pub mod zones;

mod bootstrap;
mod checks;
mod clients;
mod clock;
mod elections;
mod faults;
mod log;
mod memory;
mod node;
mod operations;
mod plan;
mod registers;
mod world;

pub use ringlane_cluster_copies::Level;
pub use ringlane_cluster_core::rules::Rule;

use ringlane_cluster_core::Shard;
use ringlane_cluster_core::rules::leave_out;

use clock::SECOND;
use plan::Operation;
use registers::Register;
use world::World;

/// How long faults are injected.
const FAULT_TIME: u64 = 30 * SECOND;

/// How long a cluster may take to become fully replicated after the last fault.
const HEALING_MAX: u64 = 40 * SECOND;

/// How long the last requests may take.
const ANSWER_MAX: u64 = 5 * SECOND;

/// Statistics of a run, which show that it exercised the cluster.
#[derive(Clone, Copy, Debug, Default)]
pub struct Report {
    pub answered: usize,
    pub unknown: usize,
    pub failovers: usize,
    /// The milliseconds until all replicas were in sync again.
    pub healed_ms: u64,
}

/// Runs a seed, without one of the rules if one is named. The error says what went wrong.
pub fn run(seed: u64, without: Option<Rule>, trace: bool) -> Result<Report, String> {
    run_without(without, || World::new(seed, None, trace)?.run())
}

/// Like `run`, for a seed's operation on a cluster with many shards.
pub fn operate(seed: u64, without: Option<Rule>, trace: bool) -> Result<Report, String> {
    let operation = Operation::of(seed);
    run_without(without, || World::new(seed, Some(operation), trace)?.operate(operation))
        .map_err(|fault| format!("{operation:?}: {fault}"))
}

impl World {
    fn run(&mut self) -> Result<Report, String> {
        self.run_until(FAULT_TIME)?;
        self.heal();
        while !self.is_whole() {
            if self.at > FAULT_TIME + HEALING_MAX {
                let rows: Vec<_> = self.log.table().rows().collect();
                let (leader, voters) = (self.log.leader(), &self.log.voters);
                return Err(format!(
                    "not fully replicated in time: Raft leader {leader:?}, voters {voters:?}, \
                     {rows:?}"
                ));
            }
            self.remove_lost();
            self.run_until(self.at + SECOND / 10)?;
        }
        let healed_ms = (self.at - FAULT_TIME) / 1000;
        self.finish(healed_ms)
    }

    /// Lets the clients read everything once more, and checks what they have seen.
    fn finish(&mut self, healed_ms: u64) -> Result<Report, String> {
        self.ends = true;
        self.run_until(self.at + ANSWER_MAX)?;
        for register in
            (0..self.plan.registers).filter(|_| self.plan.clients > 0).collect::<Vec<_>>()
        {
            self.call_at(
                (register as usize) % self.clients.len(),
                Register(register),
                Level::Strong,
            );
        }
        self.run_until(self.at + ANSWER_MAX)?;
        if let Some(open) = self.clients.iter().flat_map(|client| &client.open).next() {
            return Err(format!("no answer: {open:?}"));
        }
        self.compare()?;
        if let Some(fault) = self.book.fault(self.plan.registers) {
            return Err(fault);
        }
        let failovers = self.checks.primaries() - usize::from(self.plan.shards);
        let (answered, unknown) = (self.book.answered, self.book.unknown);
        Ok(Report { answered, unknown, failovers, healed_ms })
    }

    /// Whether each shard has a primary and is fully replicated.
    fn is_whole(&self) -> bool {
        let replicas = self.nodes.len().min(self.log.table().copies().count());
        let table = self.log.table();
        table.rows().all(|(_, row)| {
            let living = row.in_sync().filter(|member| !table.is_gone(*member)).count();
            row.primary.is_some() && living >= replicas && row.assignments.len() == living
        })
    }

    /// Checks that all in-sync replicas of each shard are equal.
    fn compare(&mut self) -> Result<(), String> {
        let rows: Vec<(Shard, Vec<_>)> =
            self.log.table().rows().map(|(shard, row)| (shard, row.in_sync().collect())).collect();
        for (shard, members) in rows {
            let mut first = None;
            for member in members {
                let is_running = |at: &usize| self.nodes[*at].up && self.nodes[*at].me == member;
                let Some(at) = self.find(member.node).filter(is_running) else { continue };
                let held = self.nodes[at].all(shard);
                let first = first.get_or_insert_with(|| (member, held.clone()));
                if first.1 != held {
                    return Err(format!("{shard:?} differs: {first:?}, {member:?} has {held:?}"));
                }
            }
        }
        Ok(())
    }
}

/// Runs a simulation without one of the rules, if one is named.
fn run_without<T>(rule: Option<Rule>, simulate: impl FnOnce() -> T) -> T {
    leave_out(rule);
    let result = simulate();
    leave_out(None);
    result
}
