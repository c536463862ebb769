//! This module defines the messages about clients that wait for keys (blocked commands, leases and WATCH) or for replicas.

use ringlane_base::{Database, LaneId, Slot};
use ringlane_command::CommandError;
use ringlane_io::ring::ConnectionId;

use crate::parcel::{Named, ReturnTo, client_tag};

/// The number of a blocked command: when it came, in microseconds, and in the lowest bits the lane
/// that gave the number. So commands that wait at several lanes have one order, that of their
/// coming.
pub type Number = u64;

/// How a blocked command ends before there is something to take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unblock {
    /// Answered as at its timeout.
    Timeout,
    /// `CLIENT UNBLOCK … ERROR`.
    Error,
    /// The client has gone: no answer is wanted.
    Gone,
}

/// The answer to a command that `CLIENT UNBLOCK … ERROR` has ended.
pub const UNBLOCKED: CommandError =
    CommandError::Fixed("UNBLOCKED client unblocked via CLIENT UNBLOCK");

/// The error for a command that needs replica acknowledgements and does not get them in time.
pub const UNCONFIRMED: CommandError = CommandError::Fixed(
    "UNKNOWN The command has run, but the replicas did not acknowledge it in time.",
);

/// Orders the leases of all lanes by their age. Two lanes can issue the same token, but not for the same slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaseId {
    pub token: u64,
    pub slot: u16,
}

/// What the lane of a key tells the lane of a plain GET, ahead of the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseEvent {
    /// The GET's connection holds the lease.
    Held { lease: LeaseId, left_ms: u64 },
    /// The GET waits for the lease, which may be that of its own connection.
    Awaited { lease: LeaseId, number: Number, is_own: bool },
    /// The read waits for a lease, and it is a `LEASE.GET` or the lease has a token.
    Queued,
}

/// What the lane of a connection asks of the lane of a lease. A client is named by its `client_tag`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseOrder {
    /// This waiting GET is to be answered now.
    StopWaiting(Number),
    /// The client has left, so its leases end.
    Release { client: u16 },
    /// The connection speaks for many clients, so the lease is not its own.
    Disown { client: u16, token: u64 },
}

/// A message about the leases of plain GET.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseNote {
    Event(ReturnTo, LeaseEvent),
    Order(LeaseOrder),
}

/// Identifies everything that one client watches until it sends EXEC, DISCARD or UNWATCH.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct WatchId {
    /// The session's id.
    pub client: u64,
    /// How often this client has ended watching before: a late message about an earlier round must
    /// not meet a later one.
    pub round: u32,
}

/// The outcome of an attempt of a command that waits for keys of several lanes.
pub enum Attempted {
    /// The command is answered.
    Ended(Number),
    /// No element was available. The command must be notified when one of these keys changes.
    FoundNothing(Waits),
    /// An older command must try first, so this one did not look. It waits as before.
    SteppedBack(Waits),
}

/// Keys of one lane that a command over several lanes waits for.
pub struct Waits {
    /// The lane that coordinates the command.
    pub coordinator_lane: LaneId,
    pub number: Number,
    /// Whether that lane must also be notified when one of the keys is removed.
    pub needs_keys: bool,
    /// Whether the command takes from one of its keys, and leaves the others alone.
    pub is_pop: bool,
    pub keys: Vec<Named>,
}

/// Keys of one lane that a client watches from now on.
pub struct WatchRequest {
    pub gather: u32,
    pub connection: ConnectionId,
    pub id: WatchId,
    pub database: Database,
    pub keys: Vec<Box<[u8]>>,
}

/// Identifies requests that wait for cold values and have to run in order.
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

    /// Another node does not say whose a part of a command is, so its requests keep their order by slot.
    #[inline]
    pub fn of_peer(from: LaneId, slot: Slot) -> Self {
        Self { from, number: slot.number() }
    }
}
