//! Defines the exchange that follows the handshake. The client states who it is, which node it wants and why, and the
//! server accepts or refuses it.

use std::fmt;

use ringlane_base::LaneId;
use ringlane_cluster_core::bootstrap::ClusterId;
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::interface::Carries;
use ringlane_cluster_core::topology::Address;
use ringlane_cluster_core::wire::{Malformed, Reader, Wire, choices, fields};
use ringlane_cluster_core::{Member, NodeId};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    pub identity: Identity,
    /// The address that it announces.
    pub address: Address,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// To send requests that need only the password: about the bootstrap, the Raft leader or the status.
    Ask,
    /// To exchange control messages with this particular node of the same cluster.
    Speak { to: NodeId },
    /// To connect a lane of the calling node to a lane of the called one.
    Lane { from: LaneId, to: Member, carries: Carries },
    /// To relay a client to the primary of the layout `single`.
    Relay { to: Member },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Introduction {
    /// `None` for the command line.
    pub from: Option<Peer>,
    pub cluster: Option<ClusterId>,
    pub purpose: Purpose,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Welcome {
    pub identity: Identity,
    pub cluster: Option<ClusterId>,
}

/// Why a peer with the right password is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// One of the two nodes has no cluster yet.
    NoCluster,
    /// The refusing node belongs to this other cluster.
    OtherCluster(ClusterId),
    /// One of the two nodes has missed a takeover.
    OtherGeneration(ClusterId),
    /// The refusing node has this id, and the caller expected another.
    NotMe(NodeId),
    /// This live node has announced the same address as the caller.
    SameAddress(NodeId),
    Removed,
    /// One of the two nodes has restarted in the meantime.
    OtherStart,
    /// The caller does not speak the protocol that the cluster was raised to.
    OldProtocol,
    /// The connection is plain, and the refusing node requires TLS.
    Plain,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Welcome(Welcome),
    Refused(Refusal),
}

/// A node's id as operators see it.
pub fn name(node: NodeId) -> String {
    format!("{:016x}", node.0)
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoCluster => f.write_str("one of the two nodes has not joined a cluster yet"),
            Self::OtherCluster(ClusterId { cluster, .. }) => write!(
                f,
                "the two nodes belong to different clusters (the called node to {cluster:016x}): \
                 correct --join, or start the misplaced node with an empty directory"
            ),
            Self::OtherGeneration(_) => {
                f.write_str("one of the two nodes has missed a takeover of the cluster")
            }
            Self::NotMe(node) => write!(
                f,
                "the address belongs to node {}, not to the expected node: if the node there has \
                 lost its directory, remove its old id with `ringlane cluster remove`; otherwise \
                 give each node its own announce-host or port",
                name(*node)
            ),
            Self::SameAddress(node) => write!(
                f,
                "the calling node announces the address of node {}: give each node its own \
                 announce-host or port",
                name(*node)
            ),
            Self::Removed => f.write_str(
                "the node was removed from the cluster: stop it, or restart it to let it join \
                     again",
            ),
            Self::OtherStart => f.write_str("one of the two nodes has restarted"),
            Self::OldProtocol => f.write_str(
                "the calling node runs an older version of Ringlane, whose protocol this cluster \
                 no longer supports: upgrade it",
            ),
            Self::Plain => f.write_str(
                "the called node requires TLS, and the caller did not offer it: use the same version of Ringlane \
                 as that node",
            ),
        }
    }
}

impl Refusal {
    /// Whether an operator has to act.
    pub fn lasts(&self) -> bool {
        match self {
            Self::NoCluster | Self::OtherGeneration(_) | Self::OtherStart => false,
            Self::OtherCluster(_)
            | Self::NotMe(_)
            | Self::SameAddress(_)
            | Self::Removed
            | Self::OldProtocol
            | Self::Plain => true,
        }
    }
}

fields! {
    Peer { identity, address }
    Introduction { from, cluster, purpose }
    Welcome { identity, cluster }
}

choices! {
    Purpose { 0 Ask 1 Speak { to } 2 Lane { from, to, carries } 3 Relay { to } }
    Refusal {
        1 NoCluster
        2 OtherCluster(cluster)
        3 OtherGeneration(cluster)
        4 NotMe(node)
        5 SameAddress(node)
        6 Removed
        7 OtherStart
        8 OldProtocol
        9 Plain
    }
}

/// The tag of a refusal takes the place of the tag 0 of a welcome.
impl Wire<'_> for Verdict {
    fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Welcome(welcome) => {
                out.push(0);
                welcome.write(out);
            }
            Self::Refused(refusal) => refusal.write(out),
        }
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        if from.passes(0) {
            Wire::read(from).map(Self::Welcome)
        } else {
            Wire::read(from).map(Self::Refused)
        }
    }
}
