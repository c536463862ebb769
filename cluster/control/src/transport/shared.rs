//! Holds the state of a node that its connections share.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlane_base::Millis;
use ringlane_cluster_core::NodeId;
use ringlane_cluster_core::bootstrap::ClusterId;
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::interface::Lanes;
use ringlane_cluster_core::succession::LeaderContacts;
use ringlane_cluster_core::topology::Address;
use tokio::sync::{Semaphore, mpsc};

use super::{Caller, Introduction, Peer, Purpose};
use crate::event::Event;
use crate::raft::Raft;
use crate::warnings::Warnings;

/// The limit on requests that Raft has not answered. While the disk is full, Raft answers none and queues all of them.
const RAFT_QUESTIONS_MAX: usize = 64;

pub struct Shared {
    pub caller: Caller,
    pub warnings: Arc<Warnings>,
    pub lanes: Arc<dyn Lanes>,
    pub events: mpsc::Sender<Event>,
    /// The main port, which is named in the error for clients that connect to the node port.
    pub port: u16,
    pub raft_questions: Semaphore,
    now: Mutex<Now>,
}

/// The part of that state that changes.
#[derive(Clone)]
pub struct Now {
    pub me: Identity,
    pub address: Address,
    pub cluster: Option<ClusterId>,
    /// Raft for the current generation of the cluster.
    pub raft: Option<Raft>,
    /// When the last message from a Raft leader arrived.
    pub leader_spoke_at: Option<Millis>,
    pub contacts: LeaderContacts,
}

/// A peer node, with the generation of the cluster in which it connected.
#[derive(Clone, Copy, Debug)]
pub struct Guest {
    pub node: NodeId,
    pub cluster: ClusterId,
}

impl Shared {
    pub fn new(
        caller: Caller,
        lanes: Arc<dyn Lanes>,
        events: mpsc::Sender<Event>,
        port: u16,
        now: Now,
    ) -> Self {
        let raft_questions = Semaphore::new(RAFT_QUESTIONS_MAX);
        let now = Mutex::new(now);
        Self { caller, warnings: Arc::default(), lanes, events, port, raft_questions, now }
    }

    /// This node's introduction to other nodes.
    pub fn introduction(&self, purpose: Purpose) -> Introduction {
        let now = self.now();
        let from = Some(Peer { identity: now.me, address: now.address.clone() });
        Introduction { from, cluster: now.cluster, purpose }
    }

    /// The guard must not be held across an `await`.
    pub fn now(&self) -> MutexGuard<'_, Now> {
        self.now.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Shared {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Shared").field("port", &self.port).finish_non_exhaustive()
    }
}
