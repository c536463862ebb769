//! Notes are messages between lanes on behalf of clients that use Pub/Sub, MONITOR or client-side caching, or
//! that read from replicas.

use std::sync::Arc;

use bytes::Bytes;
use ringlane_base::{Database, LaneId};
use ringlane_io::ring::ConnectionId;
use ringlane_script::Rights;
use ringlane_store::{HotCopy, Notice, NoticeClasses, OwnedKey};

use crate::exec_options::{CommandNumber, Mark};
use crate::parcel::ReturnTo;
use crate::relays::Relay;

/// The most notes that one message carries.
pub(crate) const NOTES_PER_MESSAGE_MAX: usize = 64;

/// The three namespaces that clients can subscribe to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Kind {
    Channel,
    /// A pattern over the names of channels.
    Pattern,
    /// A shard channel of SSUBSCRIBE. Patterns do not match these.
    Shard,
}

impl Kind {
    pub const COUNT: usize = 3;
}

/// What has caused messages, and therefore waits when too many of them are under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// PUBLISH and SPUBLISH of a client, and all messages from other nodes.
    Clients,
    Scripts,
    /// Notifications on the channels of keys.
    Keyspace,
    /// Notifications on the channels of events.
    Keyevent,
    /// Notifications of expired keys and fields, on both kinds of channel.
    Expiry,
    /// Notifications that travel as a `Burst`.
    Bursts,
    Monitor,
    /// Messages of clients and scripts that are on their way to other nodes.
    Links,
}

impl Source {
    pub const COUNT: usize = Self::Links as usize + 1;
}

/// A published message.
#[derive(Clone, Debug)]
pub struct Message {
    /// `Channel` or `Shard`, because messages are never published to a pattern.
    pub kind: Kind,
    pub channel: Bytes,
    pub payload: Bytes,
    pub source: Source,
    /// For a keyspace notification, the lane that owns its key. No other lane port reports it.
    pub owner: Option<LaneId>,
}

impl Message {
    /// Returns the message's size for flow control between lanes.
    pub fn cost(&self) -> usize {
        size_of::<Self>() + self.channel.len() + self.payload.len()
    }

    pub fn channels(&self) -> Channels {
        Channels { kind: self.kind, name: self.channel.clone(), is_prefix: false }
    }
}

/// One channel, or all that start with a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Channels {
    pub kind: Kind,
    pub name: Bytes,
    pub is_prefix: bool,
}

/// A part of more notifications than a lane can route in a turn. Each lane looks for its own subscribers.
pub struct Burst {
    /// Each comes with the lane that owns its key.
    pub notices: Vec<(Notice, LaneId)>,
    pub classes: NoticeClasses,
    /// The size for flow control between lanes.
    pub cost: usize,
}

/// Flow control for messages and notifications between the lanes of two nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// Asks for `Passed`. `is_idle` says that the sender has stopped publishing.
    Mark {
        is_idle: bool,
    },
    /// The messages before the mark have arrived, and there is room for more.
    Passed,
    /// The receiver is to forward no more of this load until `Resume`.
    Pause(Load),
    Resume(Load),
}

/// The forwarded commands that can cause messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// Scripts and functions that publish.
    Scripts,
    Writes,
}

/// A connection of the sending lane has subscribed to or unsubscribed from a channel or pattern.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Change {
    pub kind: Kind,
    pub name: Bytes,
    pub is_added: bool,
    /// The connection has come through the lane's own port.
    pub is_of_lane_port: bool,
}

/// The subscribers that PUBSUB counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Audience {
    All,
    Nobody,
    /// Those that this lane serves, through any port.
    Lane(LaneId),
    /// Those that have connected through this lane's port.
    LanePort(LaneId),
    /// Those that have not connected through a lane port.
    MainPort,
}

/// A message between lanes on behalf of a client that subscribes, monitors or tracks keys.
pub enum Note {
    /// Reports added and removed subscriptions. The receiver returns the ticket in `Registered`.
    Register {
        changes: Vec<Change>,
        ticket: u32,
    },
    Registered {
        ticket: u32,
    },
    /// A published message on its way to the channel's sequencer, the lane that orders its messages for all
    /// subscribers.
    Publish {
        message: Message,
        return_to: ReturnTo,
    },
    /// Like `Publish`, for a script's message. No reply waits for the number of receivers.
    Announce(Message),
    /// The preceding messages make the receiver send pushes to clients of other lanes. It ends this `Relay` once it has
    /// forwarded them; see `relays`.
    Relay(Relay),
    Published {
        return_to: ReturnTo,
        receivers: u32,
    },
    /// A message on its way to a lane that has subscribers.
    Deliver(Message),
    Burst(Arc<Burst>),
    Signal(Signal),
    /// Acknowledges that invalidations of this total size (see `Invalid::cost`) have been written to all their connections.
    Delivered {
        cost: usize,
    },
    /// A line for the receiving lane's MONITOR clients, and the only lane whose port shows it.
    Show(Bytes, LaneId),
    /// Key prefixes that the sending lane's clients have started or stopped tracking.
    Prefixes(Vec<(Bytes, bool)>),
    /// The sender has read these keys of the receiver for a tracking client. The receiver must remember that client, to
    /// notify it when they change.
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
    /// Invalidations that connection `of` redirects to connection `to`. If `keys` is `None`, all keys are invalidated.
    Redirect {
        to: ConnectionId,
        of: ConnectionId,
        keys: Option<Vec<Bytes>>,
    },
    /// These keys of the receiver were read at replicas, so it must count them as recently used.
    Used(Vec<(Database, Vec<u8>)>),
    /// Reports commands that the ACL denied to a script of this connection.
    Denied(ConnectionId, Box<Rights>),
    /// The sender asks for a copy of a hot key.
    Borrow(OwnedKey),
    Lent(Arc<HotCopy>),
    /// Only makes the receiver run a turn, because a read has begun to wait for a fresher replica or may now stop
    /// waiting.
    Wake,
    /// The write of a tracked key for this reply is late. The receiver stops its connection, and answers with `Overtaken`.
    LateWrite(ConnectionId, u32),
    /// Says whether a later command of the connection had already begun.
    Overtaken(ConnectionId, u32, bool),
    /// Messages that were published on another node may not have arrived. None stands for all channels.
    MessagesLost(Option<Channels>),
    /// The target of this connection's redirected invalidations has disconnected.
    RedirectBroken {
        of: ConnectionId,
    },
}

/// The connection whose command made a change, if that connection uses tracking.
pub type Writer = Option<(LaneId, ConnectionId)>;

/// A changed key, and the client that changed it if there was only one.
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
    /// A key that these connections have read has changed, or is no longer tracked.
    Read { key: Bytes, by: Vec<Reader>, writer: Writer },
    /// Keys have changed, each named once, for clients that track prefixes.
    Changed(Vec<Changed>),
}

/// A connection that is to get an invalidation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reader {
    pub connection: ConnectionId,
    /// Its last read of the key before the change, if that is known.
    pub last_read: CommandNumber,
}

impl From<ConnectionId> for Reader {
    fn from(connection: ConnectionId) -> Self {
        Self { connection, last_read: None }
    }
}

impl Invalid {
    /// Returns the size of the invalidations for flow control between lanes.
    pub fn cost(&self) -> usize {
        let beside = match self {
            Self::Read { key, by, .. } => key.len() + by.len() * size_of::<Reader>(),
            Self::Changed(keys) => cost_of_keys(keys.iter().map(|changed| &changed.key)),
        };
        size_of::<Self>() + beside
    }
}

fn cost_of_keys<'a>(keys: impl Iterator<Item = &'a Bytes>) -> usize {
    keys.map(|key| size_of::<Changed>() + key.len()).sum()
}

/// Returns the size of redirected invalidations for flow control between lanes.
pub fn cost_of_redirected(keys: &[Bytes]) -> usize {
    cost_of_keys(keys.iter())
}

/// The serial number of a change to whole databases, such as FLUSHALL, which all lanes apply while all slots are
/// locked. Every lane sees these changes in the same order, so the number is the same everywhere. No client can read
/// while only some lanes have applied the change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Sweep(pub u64);
