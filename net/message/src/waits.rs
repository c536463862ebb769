//! This module defines the messages about clients that wait for keys (blocked commands, leases and WATCH) or for replicas.

use ringlane_base::{Database, LaneId, Millis, Slot};
use ringlane_command::CommandError;
use ringlane_command::blocking::Condition;
use ringlane_io::ring::ConnectionId;
use ringlane_store::OwnedKey;

use crate::moment::Moment;
use crate::parcel::{ReturnTo, client_tag};

/// The id of a blocked command: its arrival time in microseconds, with the issuing lane in the lowest bits. All lanes
/// therefore agree on the arrival order of blocked commands.
pub type Number = u64;

/// How a blocked command ends before its keys become ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unblock {
    /// The command replies as if it had timed out.
    Timeout,
    /// `CLIENT UNBLOCK … ERROR`.
    Error,
    /// The client has disconnected, so no reply is needed.
    Gone,
}

/// The answer to a command that `CLIENT UNBLOCK … ERROR` has ended.
pub const UNBLOCKED: CommandError =
    CommandError::Fixed("UNBLOCKED client unblocked via CLIENT UNBLOCK");

/// The error for a command that needs replica acknowledgements and does not get them in time.
pub const UNCONFIRMED: CommandError = CommandError::Fixed(
    "UNKNOWN The command has run, but the replicas did not acknowledge it in time.",
);

/// Identifies a lease, and orders the leases of all lanes by age. Two lanes can issue the same token, but not for the
/// same slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseId {
    pub token: u64,
    pub slot: u16,
}

/// A notification about a lease, which the key's lane sends to the client's lane before the reply to a GET. A "plain
/// GET" is an ordinary GET, as opposed to `LEASE.GET`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseEvent {
    /// The GET's connection holds the lease.
    Held { lease: LeaseId, left_ms: u64 },
    /// The GET waits for the lease's holder to store the value. `is_own` means that its own connection is the holder.
    Awaited { lease: LeaseId, number: Number, is_own: bool },
    /// The read waits for a lease, but `Awaited` does not apply: the read is a `LEASE.GET`, or the lease was taken
    /// explicitly with a token rather than by a plain GET.
    Queued,
}

/// A request from a connection's lane to the lane of a lease. Clients are identified by their `client_tag`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseOrder {
    /// This waiting GET is to be answered now.
    StopWaiting(Number),
    /// The client has left, so its leases end.
    Release { client: u16 },
    /// The connection is shared by many clients, so it must not count as the lease's owner.
    Disown { client: u16, token: u64 },
}

/// A message about the leases that an ordinary GET takes or waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseNote {
    Event(ReturnTo, LeaseEvent),
    Order(LeaseOrder),
}

/// Identifies everything that one client watches until it sends EXEC, DISCARD or UNWATCH.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WatchId {
    /// The session's id.
    pub client: u64,
    /// The number of the client's earlier WATCH rounds. It prevents a delayed message about one round from affecting a
    /// later one.
    pub round: u32,
}

/// The outcome of an attempt of a command that waits for keys of several lanes.
pub enum Attempted {
    /// The command is answered.
    Ended(Number),
    /// The first attempt has found nothing, so the command joins the queues of these keys.
    Blocked(Box<Waits>),
    /// The command keeps its places in the queues.
    StillBlocked(Number),
}

/// Keys of one lane that a command over several lanes waits for.
pub struct Waits {
    /// The lane that coordinates the command.
    pub coordinator_lane: LaneId,
    pub number: Number,
    /// Whether the command takes from one of its keys, and leaves the others alone.
    pub is_pop: bool,
    /// When a condition may be met although no key has changed.
    pub again: Option<Millis>,
    pub keys: Vec<OwnedKey>,
    /// The position of each key among the arguments, and what the command needs of it.
    pub conditions: Vec<(usize, Condition)>,
}

/// A key that satisfies a blocked command.
pub struct ReadyKey {
    /// Its position among the arguments.
    pub position: usize,
    pub written: Moment,
    /// An older blocked command would take the same element.
    pub has_older_taker: bool,
}

/// Keys of one lane that a client watches from now on.
pub struct WatchRequest {
    pub gather: u32,
    pub connection: ConnectionId,
    pub id: WatchId,
    pub database: Database,
    pub keys: Vec<Box<[u8]>>,
}

/// Identifies a queue of requests that wait for cold values and have to run in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct QueueId {
    pub from: LaneId,
    number: u16,
}

impl QueueId {
    /// The queue for a `Request::client` of this node.
    #[inline]
    pub fn of_client(from: LaneId, client: u16) -> Self {
        Self { from, number: client }
    }

    #[inline]
    pub fn of_connection(lane: LaneId, connection: ConnectionId) -> Self {
        Self::of_client(lane, client_tag(connection))
    }

    /// Returns the queue for a request from another node. Such a request may not identify its client, so there is one
    /// queue for each slot.
    #[inline]
    pub fn of_peer(from: LaneId, slot: Slot) -> Self {
        Self { from, number: slot.number() }
    }
}
