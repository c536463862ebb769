//! This file lists what the parts of `nodes` can ask the lane to do. `adapter/mod.rs` applies the outputs in order.

use ringlane_base::LaneId;
use ringlane_cluster_core::Member;
use ringlane_command::CommandError;
use ringlane_command::slow::SlowCommand;
use ringlane_io::ring::ConnectionId;
use ringlane_message::gather::Broadcast;
use ringlane_message::lane_message::{LaneMessage, RemoteTransaction};
use ringlane_message::parcel::{Parcel, ReturnTo};
use ringlane_message::waits::UNBLOCKED;

use crate::nodes::work::Work;

/// One thing that the lane has to do.
pub enum Output {
    /// Run a request that the lane `from` wants answered.
    RunRequest { from: LaneId, parcel: Box<Parcel> },
    /// Run a transaction that the lane `from` wants answered.
    RunTransaction { from: LaneId, transaction: Box<RemoteTransaction> },
    /// Start a command on all shards again.
    RunEverywhere(Box<Broadcast>),
    /// Continue a SCAN at the lane that owns the slot of its cursor now.
    RestartScan { gather: u32 },
    /// Post a message to another lane.
    Post { to: LaneId, message: LaneMessage },
    /// Route work of this lane's clients again that was meant for a peer, ahead of later work for its shard.
    Hold(Work),
    /// Record that a client's blocking command is held, and so waits at no lane.
    BlockedNowhere(ReturnTo),
    /// Answer work of this lane's clients with an error.
    Fail(Work, Failure),
    /// Answer a blocking command whose timeout expired while it was held.
    TimeOut(Work),
    /// Deliver replies to the lane that waits for them.
    Deliver { to: LaneId, parcel: Box<Parcel> },
    /// Return a finished transaction to the lane that sent it.
    DeliverTransaction { to: LaneId, transaction: Box<RemoteTransaction> },
    /// Count one lane's part of a WATCH as done.
    Watched { gather: u32 },
    /// Count one lane's part of a WAIT as done, with this number of replicas.
    Awaited { gather: u32, replicas: u32 },
    /// Ask the control plane for a request link to a peer.
    Connect(Member),
    /// Add a peer's commands to this node's slow log.
    LogSlow(Vec<SlowCommand>),
}

/// What a carrier's message means for the lane.
pub enum ChannelEvent {
    /// This channel has received bytes, or has ended.
    Input(ConnectionId),
    /// This channel is to be used from now on.
    Opened(ConnectionId),
    /// This lane of another node needs a request link.
    Invited(Member),
}

/// What is lost with a channel.
pub enum ChannelLoss {
    Peer(LaneId),
    /// The link from which it was to take over, because the peer may have gone on with the channel already.
    DirectLink(ConnectionId),
}

/// Why work is answered with an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// Its shard has had no owner for as long as a client can be expected to wait. It has not run.
    Down,
    /// It was sent, and may or may not have run.
    Unknown,
    /// It has run in some shards at most, and may be repeated.
    Incomplete,
    /// CLIENT UNBLOCK ended it. It has not run.
    Unblocked,
    /// It carries a user whom other nodes do not know. It has not run there.
    UsersNotShared,
}

impl Failure {
    pub fn error(self) -> CommandError {
        match self {
            Self::Down => CommandError::Fixed(
                "CLUSTERDOWN Hash slot not served: its shard has no reachable primary. The command has not run.",
            ),
            Self::Unknown => CommandError::Fixed(
                "UNKNOWN The command was forwarded to a node that is now unreachable. It may or may not have run.",
            ),
            Self::Incomplete => CommandError::Fixed(
                "UNKNOWN Some shards have not confirmed the command. It is safe to repeat it.",
            ),
            Self::UsersNotShared => CommandError::Fixed(
                "TRYAGAIN A restricted user cannot run this command on other nodes until the cluster shares its users, \
                 which needs all nodes to be upgraded: see `ringlane cluster status`",
            ),
            Self::Unblocked => UNBLOCKED,
        }
    }
}
