//! Notes are messages between lanes on behalf of clients that use Pub/Sub, MONITOR or client-side caching, or
//! that read from replicas.

use std::sync::Arc;

use bytes::Bytes;
use ringlane_base::{Database, LaneId};
use ringlane_io::ring::ConnectionId;
use ringlane_script::Rights;
use ringlane_store::{HotCopy, OwnedKey};

use crate::exec_options::Mark;
use crate::parcel::ReturnTo;
use crate::relays::Relay;

/// The most notes that one message carries.
pub(crate) const NOTES_PER_MESSAGE_MAX: usize = 64;

/// The three spaces of names that clients can subscribe to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Channel,
    /// A pattern over the names of channels.
    Pattern,
    /// SSUBSCRIBE's: a space of its own, without patterns.
    Shard,
}

impl Kind {
    pub const COUNT: usize = 3;
}

/// A published message.
#[derive(Clone, Debug)]
pub struct Message {
    /// `Channel` or `Shard`: a pattern receives nothing itself.
    pub kind: Kind,
    pub channel: Bytes,
    pub payload: Bytes,
}

impl Message {
    /// Bytes that count as under way between two lanes.
    pub fn cost(&self) -> usize {
        size_of::<Self>() + self.channel.len() + self.payload.len()
    }
}

/// A connection of the sending lane has begun or ceased to listen to a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub kind: Kind,
    pub name: Bytes,
    pub comes: bool,
}

/// A message between lanes on behalf of a client that subscribes, monitors or tracks keys.
pub enum Note {
    /// Subscriptions that have begun or ended. `ticket`: set if an answer is wanted, which carries
    /// it.
    Register {
        changes: Vec<Change>,
        ticket: Option<u32>,
    },
    Registered {
        ticket: u32,
    },
    /// A message on its way to the channel's sequencer.
    Publish {
        message: Message,
        return_to: ReturnTo,
    },
    /// A script's message on its way to the channel's sequencer: no reply waits for the number
    /// of receivers.
    Announce(Message),
    /// The receiver must notify clients of other lanes of the changes in the preceding messages; see `relays`.
    Relay(Relay),
    Published {
        return_to: ReturnTo,
        receivers: u32,
    },
    /// A message on its way to a lane that has subscribers.
    Deliver(Message),
    /// Messages of so many bytes have been written to all their connections.
    Delivered {
        cost: usize,
    },
    /// A line for the lane's monitors.
    Show(Bytes),
    /// Prefixes of keys that the sending lane's clients have begun or ceased to track.
    Prefixes(Vec<(Bytes, bool)>),
    /// The sender has read these keys for a client that tracks them; the receiver owns them.
    Remember {
        client_lane: LaneId,
        mark: Mark,
        keys: Vec<(Database, Vec<u8>)>,
    },
    /// A tracking connection of the sender has closed.
    TrackerGone(ConnectionId),
    /// Keys have changed that clients of the lane have read, or whose prefixes they track.
    Invalidate(Invalid),
    /// The lane's clients must invalidate all their cached keys.
    InvalidateAll(Option<Sweep>),
    /// Invalidations for the connection `to`, which the connection `of` has chosen as its redirect.
    /// No keys: all.
    Redirect {
        to: ConnectionId,
        of: ConnectionId,
        keys: Option<Vec<Bytes>>,
    },
    /// These keys of the receiver were read at replicas.
    Used(Vec<(Database, Vec<u8>)>),
    /// Calls of a script of this connection were denied.
    Denied(ConnectionId, Box<Rights>),
    /// The sender asks for a copy of a hot key.
    Borrow(OwnedKey),
    Lent(Arc<HotCopy>),
    /// Gives the receiver a turn, because a read waits for a replica or can stop waiting.
    Wake,
    /// Messages that were published on another node may not have arrived.
    MessagesLost,
    /// The redirect of this connection has gone.
    RedirectBroken {
        of: ConnectionId,
    },
}

/// The connection whose command has made a change, if it tracks.
pub type Writer = Option<(LaneId, ConnectionId)>;

/// A key that has changed, and the client that changed it, if it was one alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Changed {
    pub key: Bytes,
    pub writer: Writer,
    /// None if keys of this name have changed in several databases, or if it does not matter in which.
    pub database: Option<Database>,
}

/// Invalidations for the clients of one lane.
#[derive(Debug)]
pub enum Invalid {
    /// A key that these connections have read has changed, or is not remembered any more.
    Read { key: Bytes, by: Vec<ConnectionId> },
    /// Keys have changed, each named once, for clients that track prefixes.
    Changed(Vec<Changed>),
}

impl Invalid {
    /// Bytes that count as under way between two lanes.
    pub fn cost(&self) -> usize {
        let beside = match self {
            Self::Read { key, by } => key.len() + by.len() * size_of::<ConnectionId>(),
            Self::Changed(keys) => cost_of_keys(keys.iter().map(|changed| &changed.key)),
        };
        size_of::<Self>() + beside
    }
}

fn cost_of_keys<'a>(keys: impl Iterator<Item = &'a Bytes>) -> usize {
    keys.map(|key| size_of::<Changed>() + key.len()).sum()
}

/// `cost` of keys on their way to the client that another has chosen as its redirect.
pub fn cost_of_redirected(keys: &[Bytes]) -> usize {
    cost_of_keys(keys.iter())
}

/// A change of whole databases that all lanes make while all slots are held. Such changes come in
/// the same order on each lane, so that this number is the same on all, and no client reads
/// anything between the first lane's change and the last's.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sweep(pub u64);
