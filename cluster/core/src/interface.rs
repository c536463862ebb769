//! Defines the interface between a node's lanes and its control plane. The control plane makes the calls, which return
//! immediately, so lanes never wait for it. This file has only types: the socket in `Link` is handed over, not used.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::Arc;

use ringlane_base::{LaneId, Millis};

use crate::behind::Behind;
use crate::capacity::load::Load;
use crate::documents::DocumentChange;
use crate::durable::{Inventory, Loading};
use crate::hot_shards::Cost;
use crate::identity::Identity;
use crate::ids::{Epoch, Member, NodeId, Shard};
use crate::replication::GroupId;
use crate::topology::{RowChange, Topology};
use crate::usage::Usage;
use crate::users::ClusterUsers;
use crate::wire::choices;

/// The shard table as it is given to the lanes, which adopt a new one between two turns.
#[derive(Clone, Debug)]
pub struct Published {
    /// Grows with each table.
    pub version: u64,
    /// This node's identity. If its start number changes, the lanes discard all keys.
    pub me: Identity,
    pub table: Topology,
    /// Names the cluster and the generation in which this node's data originates. A journal with another id must be
    /// discarded. It is empty until the node has joined a cluster, and does not change when this node takes over.
    pub cluster_id: Vec<u8>,
}

impl Published {
    /// The cluster's users, once the table records this start of the node. Before that, the node is replaying the Raft
    /// log, and the table may lack users or hold revoked passwords. A takeover by another node can lower the version or
    /// use one again.
    pub fn current_users(&self) -> Option<&ClusterUsers> {
        let has_caught_up =
            self.table.node(self.me.node).is_some_and(|it| it.start == self.me.start);
        has_caught_up.then(|| self.table.users())
    }
}

/// The state of TLS on a connection between nodes, after the handshake. It does no I/O. After an error, the connection
/// must be closed.
pub trait Cipher: Debug + Send {
    /// Consumes all of `received`, and appends the content of every complete record to `plain`. Data may have arrived
    /// with the handshake, so the new owner of a connection first calls this with no bytes.
    fn decrypt(&mut self, received: &[u8], plain: &mut Vec<u8>) -> io::Result<()>;

    /// Appends the records for all of `plain` to `out`.
    fn encrypt(&mut self, plain: &[u8], out: &mut Vec<u8>) -> io::Result<()>;

    /// An estimate of the memory that it holds.
    fn memory_bytes(&self) -> usize;
}

/// The purpose of a connection between two lanes. Requests have their own, so they never queue behind bulk data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Carries {
    Requests,
    /// Replication frames and full syncs.
    Shards,
    /// The requests of several pairs of lanes, each in a channel. Only under protocol 4.
    Channels,
}

choices! { Carries { 0 Requests 1 Shards 2 Channels } }

/// An authenticated connection to a lane of another node. All data for the lane is still in the socket or the cipher.
#[derive(Debug)]
pub struct Link {
    /// The local lane.
    pub lane: LaneId,
    pub peer: Member,
    pub carries: Carries,
    pub socket: OwnedFd,
    /// `None` on a plain link, which the lane closes once `Topology::must_encrypt` says so.
    pub cipher: Option<Box<dyn Cipher>>,
}

/// A request from the lanes. They repeat it until it has taken effect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// A primary wants its row to change, because a replica has caught up, has fallen behind, or should take over.
    Ask(RowChange),
    /// The shard has no primary, and this is the last group of a member's replica.
    Told { shard: Shard, member: Member, epoch: Epoch, last: GroupId },
    /// What a lane can contribute to the recovery of shards.
    Inventory { member: Member, inventory: Box<Inventory> },
    /// A lane needs a connection to a remote one. Only the smaller member of the two connects, so the greater one sends
    /// it an invitation.
    Connect { lane: LaneId, to: Member, carries: Carries },
    /// A lane needs one more connection to the primary, to relay a client over it.
    Relay { lane: LaneId, to: Member },
    /// A document is to change, if it still has the version that the change is based on.
    Propose(DocumentChange),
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
    fn relay_opened(
        &self,
        lane: LaneId,
        to: Member,
        socket: Option<OwnedFd>,
        cipher: Option<Box<dyn Cipher>>,
    );

    /// Another node relays a client with this encoded session. The client's bytes are still in the socket or the cipher.
    fn serve_relayed(&self, socket: OwnedFd, cipher: Option<Box<dyn Cipher>>, session: Vec<u8>);

    /// A lane of another node needs a connection for requests, which this lane is to make.
    fn invited(&self, lane: LaneId, by: Member);

    /// The node's memory and links, for the Raft leader.
    fn usage(&self) -> Usage;

    /// What the lanes have run for each shard since the last call.
    fn take_traffic(&self) -> Vec<(Shard, Cost)> {
        Vec::new()
    }

    /// The node's memory, and its work since it started.
    fn load(&self) -> Load {
        Load::default()
    }

    /// The gauge `cluster_nodes_wanted` as it was last set, or 0.
    fn nodes_wanted(&self) -> u16 {
        0
    }

    fn set_nodes_wanted(&self, _: u16) {}

    /// Why the node cannot write the journal that its settings ask for.
    fn journal_problem(&self) -> Option<String> {
        None
    }

    /// Whether the node is shutting down.
    fn resigns(&self) -> bool;

    /// The shards of which the node answers stale reads now, because it has no lease.
    fn shards_read_when_down(&self) -> usize {
        0
    }

    /// How far the node has come with its journal.
    fn loading(&self) -> Loading {
        Loading::Done
    }

    /// The age of the oldest write of this node that an in-sync replica has not acknowledged.
    fn lag_ms(&self) -> u64 {
        0
    }

    /// The replicas that are behind this node's primaries.
    fn behind(&self) -> Behind {
        Behind::default()
    }

    /// The longest recent wait for each other node, in milliseconds.
    fn waits(&self) -> BTreeMap<NodeId, u64> {
        BTreeMap::new()
    }

    /// Sets the gauge `cluster_slow_ms`.
    fn set_slow_ms(&self, _: u64) {}
}

/// The keys and files of the standalone server that this node was. Only the control plane's thread makes these calls.
pub trait StandaloneKeys: Debug + Send + Sync {
    /// Whether this node loads the keys in order to bootstrap a cluster with them. It is false after a restart.
    fn is_donor(&self) -> bool;

    /// The encoded classes of the files and of the configuration, if there are any.
    fn classes(&self) -> Option<Arc<[u8]>>;

    /// Gives up all that was loaded, because the node is about to join an existing cluster.
    fn discard(&self);

    /// Has the keys written to the node's journal, if it keeps one. Returns true once that is done. The lanes must have
    /// become the primaries before the first call.
    fn write_journal(&self) -> bool;

    /// Renames the files, so that no start loads them again. The error is one line.
    fn set_files_aside(&self) -> Result<(), String>;
}
