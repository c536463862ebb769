//! Defines the interface between a node's lanes and its control plane. The control plane makes the calls, which return
//! immediately, so lanes never wait for it. This file has only types: the socket in `Link` is handed over, not used.

use std::os::fd::OwnedFd;
use std::sync::Arc;

use ringlane_base::{LaneId, Millis};

use crate::durable::Inventory;
use crate::identity::Identity;
use crate::ids::{Epoch, Member, Shard};
use crate::replication::GroupId;
use crate::topology::{RowChange, Topology};
use crate::usage::Usage;
use crate::wire::choices;

/// The shard table as it is given to the lanes, which adopt a new one between two turns.
#[derive(Clone, Debug)]
pub struct Published {
    /// Grows with each table.
    pub version: u64,
    /// This node's identity. If its start number changes, the lanes discard all keys.
    pub me: Identity,
    pub table: Topology,
    /// The addresses of the nodes that keep the cluster at protocol 2.
    pub old_nodes: Vec<String>,
    /// Names the cluster and the generation in which this node's data originates. A journal with another id must be
    /// discarded. It is empty until the node has joined a cluster, and does not change when this node takes over.
    pub cluster_id: Vec<u8>,
}

/// The purpose of a connection between two lanes. Requests have their own, so they never queue behind bulk data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Carries {
    Requests,
    /// Replication frames and full syncs.
    Shards,
}

choices! { Carries { 0 Requests 1 Shards } }

/// An authenticated connection to a lane of another node. None of the data for the lane has been read yet.
#[derive(Debug)]
pub struct Link {
    /// The local lane.
    pub lane: LaneId,
    pub peer: Member,
    pub carries: Carries,
    pub socket: OwnedFd,
}

/// A request from the lanes. They repeat it until it has taken effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// A primary wants its row to change, because a replica has caught up, has fallen behind, or should take over.
    Ask(RowChange),
    /// The shard has no primary, and this is the last group of a member's replica.
    Told { shard: Shard, member: Member, epoch: Epoch, last: GroupId },
    /// What a lane can contribute to the recovery of shards. Only under protocol 3.
    Inventory { member: Member, inventory: Box<Inventory> },
    /// A lane needs a connection to a remote one. Only the smaller member of the two connects, so the greater one sends
    /// it an invitation.
    Connect { lane: LaneId, to: Member, carries: Carries },
    /// A lane needs one more connection to the primary, to relay a client over it.
    Relay { lane: LaneId, to: Member },
    /// These encoded cache classes are to replace the cluster's, if those still have the version `based_on`.
    SetClasses { based_on: u64, classes: Arc<[u8]> },
}

/// How many reports are taken at a time.
pub const REPORTS_MAX: usize = 4096;

/// This node's lanes, as the control plane sees them.
pub trait Lanes: Send + Sync {
    /// Provides the function that wakes the control plane. It is given once, first, and may be called on any thread.
    fn attach(&self, bell: Arc<dyn Fn() + Send + Sync>);

    fn publish(&self, table: Arc<Published>);

    /// Primaries may take writes until this time on the boot clock.
    fn allow_writes(&self, until: Millis);

    /// The version that every lane has. None if one of them has had no turn for a second.
    fn adopted(&self) -> Option<u64>;

    /// The lanes' requests since the last call, at most `REPORTS_MAX`.
    fn reports(&self) -> Vec<Report>;

    fn connected(&self, link: Link);

    /// Answers `Report::Relay` with an authenticated connection, or with `None` if there is none.
    fn relay_opened(&self, lane: LaneId, to: Member, socket: Option<OwnedFd>);

    /// Another node relays a client with this encoded session. None of the client's bytes has been read yet.
    fn serve_relayed(&self, socket: OwnedFd, session: Vec<u8>);

    /// A lane of another node needs a connection for requests, which this lane is to make.
    fn invited(&self, lane: LaneId, by: Member);

    /// The node's memory and links, for the Raft leader.
    fn usage(&self) -> Usage;

    /// Whether the node is shutting down.
    fn resigns(&self) -> bool;

    /// Whether the node is still loading its journal.
    fn is_loading(&self) -> bool {
        false
    }
}
