//! Simulates a node's memory limit and its part in the cluster's common pace of eviction, as a lane of the server has
//! them.

use ringlane_base::Millis;
use ringlane_cluster_copies::{Outputs, Replicas};
use ringlane_cluster_core::usage::{NodeMemory, Usage};
use ringlane_store::{Budget, Ledger, Limits, Pacer, Policy, Store};

const BUDGET: Budget = Budget { units: 1000 };

/// The memory limit of a node with one lane.
pub struct Limit {
    pub pool: usize,
    policy: Policy,
    ledger: Ledger,
}

impl Limit {
    pub fn new(pool: usize, policy: Policy) -> Self {
        Self { pool, policy, ledger: Ledger::new(1) }
    }

    /// Runs after the replication of a turn.
    pub fn apply(
        &mut self,
        pacer: &mut Pacer,
        replicas: &Replicas,
        store: &mut Store,
        now: Millis,
    ) {
        pacer.look(store);
        pacer.settle(store, &mut self.ledger, 0, self.pool, 0, replicas.supplies(now));
        let bytes_max = Some(pacer.store_bytes_max());
        store.set_limits(Limits { bytes_max, entries_max: None, policy: self.policy });
    }
}

/// Does the eviction and the upkeep of one turn.
pub fn evict(pacer: &mut Pacer, replicas: &mut Replicas, store: &mut Store) {
    if pacer.is_due(store) {
        pacer.work(store, BUDGET);
        replicas.note_eviction();
    }
    store.work(BUDGET);
}

pub struct Memory {
    pub limit: Limit,
    pub pacer: Pacer,
    /// The most that the store has taken.
    pub peak: usize,
}

impl Memory {
    pub fn new(pool: usize, policy: Policy) -> Self {
        Self { limit: Limit::new(pool, policy), pacer: Pacer::default(), peak: 0 }
    }

    /// The part of a turn that concerns memory.
    pub fn turn(
        &mut self,
        replicas: &mut Replicas,
        store: &mut Store,
        now: Millis,
        outputs: &mut Outputs,
    ) {
        self.peak = self.peak.max(store.memory().total());
        evict(&mut self.pacer, replicas, store);
        replicas.turn(store, now, outputs);
        self.limit.apply(&mut self.pacer, replicas, store, now);
        replicas.exchange_demands(&mut self.pacer, store, now, outputs);
        outputs.more |= self.pacer.is_due(store);
    }

    pub fn usage(&self) -> Usage {
        let outlook = self.pacer.outlook();
        let memory = NodeMemory {
            maxmemory: self.limit.pool as u64,
            data: outlook.data as u64,
            data_max: outlook.data_max as u64,
            room: outlook.replica_room as u64,
            evicts: outlook.can_evict,
            ..NodeMemory::default()
        };
        Usage { memory, unreached: Vec::new() }
    }
}
