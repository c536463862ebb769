//! Gives a simulated node a cold file and a memory limit.

use ringlane_base::Millis;
use ringlane_cluster_copies::Outputs;
use ringlane_store::{Budget, ColdOptions, FetchFor, FetchTicket, Ledger, Limits, Pacer, Policy};

use super::{DATABASE, Node};

const BUDGET: Budget = Budget { units: 1000 };

/// What a node is started with.
#[derive(Clone, Copy, Default)]
pub struct Storage {
    pub cold: Option<ColdOptions>,
    pub limit: Option<(usize, Policy)>,
}

pub struct Memory {
    ledger: Ledger,
    pub pacer: Pacer,
    pub peak: usize,
}

impl Default for Memory {
    fn default() -> Self {
        Self { ledger: Ledger::new(1), pacer: Pacer::default(), peak: 0 }
    }
}

impl Node {
    pub fn set_storage(&mut self, storage: Storage) {
        self.storage = storage;
        if let Some(options) = storage.cold {
            self.lane.store.enable_cold(options);
        }
    }

    /// The part of a turn that concerns the memory limit.
    pub(super) fn keep_limit(&mut self, now: Millis, outputs: &mut Outputs) {
        let Some((pool, policy)) = self.storage.limit else { return };
        let (store, Memory { ledger, pacer, peak }) = (&mut self.lane.store, &mut self.memory);
        *peak = store.memory().total().max(*peak);
        if pacer.is_due(store) {
            pacer.work(store, BUDGET);
            self.replicas.note_eviction();
        }
        store.work(BUDGET);
        self.replicas.turn(store, now, outputs);
        pacer.look(store);
        pacer.settle(store, ledger, 0, pool, 0, self.replicas.supplies(now));
        store.set_limits(Limits {
            bytes_max: Some(pacer.store_bytes_max()),
            entries_max: None,
            policy,
        });
        self.replicas.exchange_demands(pacer, store, now, outputs);
    }

    /// Makes the values of these keys readable until the ticket is released.
    pub fn fetch(&mut self, names: &[impl AsRef<str>], purpose: FetchFor) -> FetchTicket {
        let store = &mut self.lane.store;
        let ticket = store.open_ticket(purpose);
        for name in names {
            let mut idle_steps = 0;
            while !store.fetch(&ticket, &store.key(DATABASE, name.as_ref().as_bytes())) {
                idle_steps = if self.disk.step(store) { 0 } else { idle_steps + 1 };
                if idle_steps == 10 {
                    // A store above its limit paces its reads, and no time passes here.
                    store.set_limits(Limits::default());
                }
            }
        }
        ticket
    }

    /// Runs a client's command on some of these keys.
    pub fn say(&mut self, names: &[&str], line: &str) -> String {
        let ticket = self.fetch(names, FetchFor::Client);
        let reply = self.lane.say(line);
        self.lane.store.release_ticket(ticket);
        reply
    }
}
