//! This file defines what the ring reports, and the ids by which it names the sockets of a lane.

use ringlane_base::wire::fields;

/// The request that a completion belongs to. Packed into the 64 bits of user data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Token {
    /// A listening socket, by its position among the lane's listeners.
    Accept(u32),
    /// Bytes arrived on a connection, or its reading ended.
    Receive(ConnectionId),
    /// A send of a connection ended.
    Send(ConnectionId),
    /// Another lane has put something into a mailbox.
    Wake,
    /// The kernel could not deliver a `Wake` of this lane to another, for example for lack of memory.
    WakeFailed,
    /// A thread other than a lane has rung the doorbell; see `Rung`.
    Doorbell,
    /// The clock's tick.
    Tick,
    /// The report that `set_alarm` has asked for.
    Alarm,
    /// A completion that needs no handling, such as that of a cancellation.
    Ignore,
}

/// Identifies a connection of this lane by its index in the table and the generation of that index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId {
    pub index: u32,
    /// Counts the reuses of the index (24 bits), so that a late completion matches no connection.
    pub generation: u32,
}

fields! {
    ConnectionId { index, generation }
}

/// The first index of links to other nodes, above that of any client. Clients and links are each numbered densely.
pub const LINKS_FROM: u32 = 1 << 31;

/// The offset from a relayed client's index to that of its upstream.
const UPSTREAMS_FROM: u32 = 1 << 30;

/// The first index of trunks. Their completions never leave the ring.
const TRUNKS_FROM: u32 = 3 << 29;

impl ConnectionId {
    /// The id of this client's connection to the primary.
    #[must_use]
    pub fn upstream(self) -> Self {
        Self { index: self.index + UPSTREAMS_FROM, ..self }
    }

    /// The client, if this is the id of an upstream.
    #[inline]
    pub fn relayed_client(self) -> Option<Self> {
        (UPSTREAMS_FROM..TRUNKS_FROM)
            .contains(&self.index)
            .then(|| Self { index: self.index - UPSTREAMS_FROM, ..self })
    }

    /// A trunk needs no generation, because it keeps its index until its last completion.
    pub(super) fn of_trunk(place: usize) -> Self {
        Self { index: TRUNKS_FROM + place as u32, generation: 0 }
    }

    /// Returns the trunk's index, if this is the id of a trunk.
    pub(super) fn trunk(self) -> Option<usize> {
        (TRUNKS_FROM..LINKS_FROM).contains(&self.index).then(|| (self.index - TRUNKS_FROM) as usize)
    }
}

/// The bits of a generation. The remaining 8 bits of a packed token's upper half hold its kind.
pub const GENERATION_MASK: u32 = 0x00FF_FFFF;

impl Token {
    pub(super) fn pack(self) -> u64 {
        let of = |kind: u64, id: ConnectionId| {
            kind << 56 | u64::from(id.generation & GENERATION_MASK) << 32 | u64::from(id.index)
        };
        match self {
            Self::Ignore => 0,
            Self::Accept(listener_index) => 1 << 56 | u64::from(listener_index),
            Self::Receive(id) => of(2, id),
            Self::Send(id) => of(3, id),
            Self::Wake => 4 << 56,
            Self::Doorbell => 5 << 56,
            Self::Tick => 6 << 56,
            Self::Alarm => 7 << 56,
            Self::WakeFailed => 8 << 56,
        }
    }

    pub(super) fn unpack(bits: u64) -> Self {
        let id =
            ConnectionId { index: bits as u32, generation: (bits >> 32) as u32 & GENERATION_MASK };
        match bits >> 56 {
            1 => Self::Accept(id.index),
            2 => Self::Receive(id),
            3 => Self::Send(id),
            4 => Self::Wake,
            5 => Self::Doorbell,
            6 => Self::Tick,
            7 => Self::Alarm,
            8 => Self::WakeFailed,
            _ => Self::Ignore,
        }
    }
}

/// The result of a request to the ring.
#[derive(Clone, Copy, Debug)]
pub struct Completion {
    pub token: Token,
    /// A count or descriptor, or a negated `errno`.
    pub result: i32,
    /// The receive buffer that holds the bytes, if one was used; give it back with `recycle`.
    pub buffer: Option<u16>,
    /// Whether the multishot request stays active.
    pub more: bool,
}
