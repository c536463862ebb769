//! This module defines every kind of message that one lane may post to another. Messages own their contents and never
//! refer to another lane's memory.

use bytes::Bytes;
use ringlane_base::{LaneId, Shard};
use ringlane_cluster_core::Epoch;
use ringlane_cluster_core::documents::Document;
use ringlane_command::slow::SlowCommand;
use ringlane_io::ring::ConnectionId;
use ringlane_io::socket::Socket;
use ringlane_resp::Parser;
use ringlane_session::Session;

use crate::ask::{Answer, Question};
use crate::carried::Carried;
use crate::notes::Note;
use crate::parcel::{Parcel, ReturnTo};
use crate::slots::{Grant, Holder, LockRequest, LookUp, Release};
use crate::waits::{LeaseNote, Number, Unblock, WatchId, WatchRequest};

/// A connection that moves to another lane.
pub struct Migrant {
    pub socket: Socket,
    pub session: Session,
    /// The input that has not run, and how far it has been parsed.
    pub input: (Vec<u8>, Parser),
    /// Whether the connection has not been served by any lane yet.
    pub is_new: bool,
}

/// A transaction whose keys all belong to one lane, or one lane's share of a larger transaction. It is sent to that
/// lane, and returned with the replies.
pub struct RemoteTransaction {
    /// The index of the command or transaction in the sending lane's table of coordinators.
    pub coordinator: u32,
    /// The commands of the transaction. The receiver answers the data commands in order.
    pub commands: Box<Parcel>,
    /// The client's WATCH, which this transaction ends on the receiving lane. The transaction runs only if no watched
    /// key was touched.
    pub watch: Option<WatchId>,
    pub touched: bool,
    /// The transaction has run, but it is unknown whether its changes will survive a failover.
    pub is_unknown: bool,
    /// Nothing has run, because a lane of the same node had no memory left.
    pub is_refused: bool,
    /// Nothing has run, because a reply of about this length would exceed the allowance.
    pub offered_bytes: Option<usize>,
    /// The index of this share, if the transaction is split across lanes. Such a transaction already holds all its
    /// slots.
    pub share: Option<usize>,
}

/// The outstanding work of a client that has disconnected. The indices refer to the tables of the client's lane.
#[derive(Clone, Debug)]
pub struct Abandoned {
    pub connection: ConnectionId,
    pub gathers: Vec<u32>,
    pub remote_transaction: Option<u32>,
}

impl Abandoned {
    pub fn includes(&self, return_to: ReturnTo) -> bool {
        match return_to {
            ReturnTo::Place { connection, .. } => connection == self.connection,
            ReturnTo::Part { gather, .. } => self.gathers.contains(&gather),
            ReturnTo::Slice { .. } => false,
        }
    }
}

impl RemoteTransaction {
    /// Creates a transaction whose keys all belong to one lane.
    pub fn new(coordinator: u32, watch: Option<WatchId>, commands: Box<Parcel>) -> Self {
        Self {
            coordinator,
            commands,
            watch,
            touched: false,
            is_unknown: false,
            is_refused: false,
            offered_bytes: None,
            share: None,
        }
    }
}

/// The reason why a request or transaction was returned to its sender unexecuted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Returned {
    /// The version of the shard table according to which the returning lane does not own the keys.
    pub version: u64,
    /// Whether the work has already waited at the returning lane for the maximum time.
    pub is_late: bool,
}

/// Announces that these shards have a new primary or epoch in this version of the shard table. The receiver must return
/// the sender's waiting requests for them unexecuted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settle {
    pub version: u64,
    pub shards: Vec<Shard>,
}

/// A request to wait until this many other replicas have all changes made so far to these shards, or until the timeout.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Await {
    pub gather: u32,
    pub shards: Vec<Shard>,
    pub replicas: u32,
    /// The timeout, or `None` to wait indefinitely.
    pub timeout_ms: Option<u64>,
    /// `None` for WAIT. For WAITAOF, it says whether the primary's own journal must be synced. The answer to WAITAOF is
    /// twice the number of replicas, plus 1 if that journal is synced.
    pub journals: Option<bool>,
    /// The sum of the shards' epochs in the sender's table. If the receiver's epochs differ, the answer is 0. This
    /// requires node protocol 4.
    pub epochs: Option<Epoch>,
}

/// A message between two lanes. Large payloads are boxed to keep the enum small.
pub enum LaneMessage {
    /// A client has disconnected while it waited for these requests.
    Abandoned(Box<Abandoned>),
    Requests(Box<Parcel>),
    Answers(Box<Parcel>),
    Adopt(Box<Migrant>),
    Lock(Box<LockRequest>),
    Grant(Box<Grant>),
    Release(Box<Release>),
    /// Requests the values of keys whose slots the sender's command has locked.
    LookUp(Box<LookUp>),
    LookedUp(Box<LookUp>),
    RemoteTransaction(Box<RemoteTransaction>),
    RemoteTransactionDone(Box<RemoteTransaction>),
    /// Returns a request of the receiver, alone in its parcel. It has not run, because the sender does not own its
    /// keys.
    NotHome(Box<Parcel>, Returned),
    /// Returns a transaction that has not run, because the sender does not own its keys.
    RemoteTransactionNotHome(Box<RemoteTransaction>, Returned),
    /// The sender no longer regards the receiver as the owner of these shards.
    Settle(Box<Settle>),
    /// Confirms that everything the receiver sent before its `Settle` of this version has run or has been returned.
    Settled(u64),
    Watch(Box<WatchRequest>),
    /// Confirms that the keys of a `Watch` are now watched. `gather` collects the confirmations of all lanes.
    Watched {
        gather: u32,
    },
    /// A key that this connection of the receiver watches was touched.
    Touched {
        connection: ConnectionId,
        watch: WatchId,
    },
    /// Stops watching a client's keys.
    Unwatch(WatchId),
    Ask {
        gather: u32,
        part: u32,
        question: Box<Question>,
    },
    Answer {
        gather: u32,
        part: u32,
        answer: Box<Answer>,
    },
    /// A client of the sender waits until replicas have its writes to the receiver's shards.
    Await(Box<Await>),
    /// The reply for this address exceeds its allowance, and waits at the sender.
    Offer(Box<(ReturnTo, Offer)>),
    /// Fetches or declines an offered reply.
    Fetch {
        ticket: ReturnTo,
        is_wanted: bool,
    },
    /// Cancels an `Await`, because its client has stopped waiting.
    CancelAwait {
        gather: u32,
    },
    /// Answers an `Await` with the number of replicas that have the writes so far. It also answers `AwaitDocument`.
    Awaited {
        gather: u32,
        replicas: u32,
    },
    /// Changes to scripts and functions, for a lane of another node.
    ScriptUpdate(Bytes),
    /// A client has set `notify-keyspace-events` to this value in the layout `single`.
    KeyspaceEvents(Box<[u8]>),
    /// Requests an `Awaited` once the receiving node enforces this version of a document.
    AwaitDocument {
        gather: u32,
        document: Document,
        version: u64,
    },
    /// Announces that the reply to this request of the receiver will be delayed.
    Late(ReturnTo),
    Lease(Box<LeaseNote>),
    /// Reports commands of one of the receiver's connections that ran slowly on the sender.
    Slow {
        connection: ConnectionId,
        commands: Vec<SlowCommand>,
    },
    /// The receiver's blocked command with this number is to try again.
    Ready(Number),
    /// The sender's blocked command with this number has stopped waiting.
    Forget(Number),
    /// A connection of the sender no longer waits for the command that it has sent here.
    Unblock {
        connection: ConnectionId,
        sequence: u32,
        how: Unblock,
    },
    /// Grants the permit, which allows locking slots out of order, to this command of the receiver.
    Permit(Holder),
    /// The script with the permit waits for a further slot. To avoid a deadlock, the commands that wait for the
    /// script's slots must release their other slots.
    MakeWay,
    /// A script with the permit may have run between two parts of the receiver's multi-key read, which may therefore
    /// have to be repeated. The value is the index of the read's `Gather`, or `None` for all such reads.
    MetPermit(Option<u32>),
    /// Notes about Pub/Sub, MONITOR and tracking.
    Notes(Vec<Note>),
    /// Data or a control message of a lane channel, between the lane that uses the channel and its carrier.
    Carried(Box<Carried>),
}

/// A reply that waits at its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offer {
    pub owner: LaneId,
    /// The address by which the owner knows the request.
    pub ticket: ReturnTo,
    pub bytes: usize,
}

impl LaneMessage {
    /// Returns whether a guest may handle the message, because it concerns only the receiver's keys and not its
    /// connections or scripts.
    pub fn suits_guest(&self) -> bool {
        matches!(self, Self::Requests(parcel) if !parcel.has_script())
            || matches!(self, Self::Notes(notes) if matches!(notes[..], [Note::Relay(_)]))
            || matches!(self, Self::RemoteTransaction(it) if !it.commands.has_script())
            || matches!(
                self,
                Self::Lock(_)
                    | Self::Release(_)
                    | Self::LookUp(_)
                    | Self::Watch(_)
                    | Self::Unwatch(_)
                    | Self::Forget(_)
                    | Self::Unblock { .. }
                    | Self::MakeWay
            )
    }
}

/// A message and the lane that sent it.
pub struct Envelope {
    pub from: LaneId,
    pub message: LaneMessage,
}
