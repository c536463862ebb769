//! Defines the events that the control plane receives in addition to Raft log entries.

use std::collections::BTreeSet;

use ringlane_base::Millis;
use ringlane_cluster_core::NodeId;
use ringlane_cluster_core::bootstrap::{ClusterId, Known};
use ringlane_cluster_core::control::ControlMessage;
use ringlane_cluster_core::election::Part;
use ringlane_cluster_core::lease::{LogIndex, Round};
use tokio::sync::oneshot;

use crate::transport::{Answer, Guest, Introduction, Leader, Request, Terms, Verdict};

#[derive(Debug)]
pub enum Event {
    /// An authenticated peer introduces itself.
    Introduced(Box<Introduction>, Terms, oneshot::Sender<Verdict>),
    ControlMessage(Guest, ControlMessage),
    Asked(Request, oneshot::Sender<Answer>),
    /// Another node has refused this one because it was removed.
    Removed,
    /// A peer belongs to this generation of a cluster.
    OtherGeneration(ClusterId),
    /// The addresses that the names in `--join` currently resolve to.
    Addresses(BTreeSet<String>),
    /// What an address knows of a cluster.
    Heard {
        address: String,
        asked_at: Millis,
        known: Known,
    },
    /// An operator has requested a bootstrap with the reachable nodes, and every address has been asked about its
    /// cluster.
    AllAsked(oneshot::Sender<Answer>),
    /// An operator has requested a takeover at this node, which has no keys, and no node that answered has any.
    NoSurvivorHasKeys(oneshot::Sender<Answer>),
    /// A node of this cluster is at this address, and reports this Raft leader.
    Met {
        node: NodeId,
        address: String,
        leader: Option<Leader>,
    },
    /// A majority of the voters has no contact with a Raft leader. The pre-vote began in this term.
    PreVoteWon(u64),
    /// A voter has refused this candidate because its own Raft log is longer.
    MetLongerLog(Part),
    /// A round that confirms this node as the Raft leader has ended. It began in this epoch of its leadership.
    Confirmed {
        round: Round,
        epoch: u64,
        last: Option<Last>,
    },
    /// A change of the Raft membership has ended, successfully or not.
    MembersChanged,
    /// The lanes have something to report.
    Bell,
}

/// The last entry of the Raft log after this many proposals by this node.
#[derive(Clone, Copy, Debug)]
pub struct Last {
    pub index: LogIndex,
    pub proposals: u64,
}
