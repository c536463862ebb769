//! Each lane has an inbox: a bounded queue of messages from threads other than lanes, from which it takes some on each
//! turn. The lane never waits for a sender. Only threads that work for the lane wait for space in the queue.
//!
//! ```text
//! sender:  push ─▶ no sender has rung since the lane last looked? ─▶ ring its doorbell
//! lane:    doorbell ─▶ clear the `rung` flag ─▶ pop until the queue is empty, some on each turn
//! ```
//! A message that the lane does not find was pushed after the flag was cleared, so its sender rings again.

use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringlane_base::Database;
use ringlane_cluster_core::interface::Link;
use ringlane_io::address::Address;
use ringlane_io::listeners::PortKind;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::shortcut::Request;
use ringlane_io::socket::Socket;
use ringlane_message::returns::{Done, Written};
use ringlane_metrics::report::LaneReport;
use ringlane_resp::Version;
use ringlane_session::proxy::SpeaksFor;

use crate::shared::origins::{OriginAnswer, OriginJob};

/// Messages that wait for one lane; further ones are refused.
pub const MESSAGES_MAX: usize = 1024;

/// The client in whose name a thread has a command run. The thread has checked its password, if one
/// is needed.
#[derive(Clone, Copy, Debug)]
pub struct Caller {
    /// The address that CLIENT LIST, SLOWLOG and MONITOR show.
    pub peer: Address,
    pub database: Database,
    /// The protocol version of the reply.
    pub version: Version,
}

impl Default for Caller {
    fn default() -> Self {
        Self { peer: Address::NOWHERE, database: Database(0), version: Version::Resp2 }
    }
}

/// A command to run as if a client had sent it to this kind of port.
pub struct Call {
    pub port_kind: PortKind,
    pub caller: Caller,
    /// The command as a client would send it.
    pub input: Vec<u8>,
    /// Has room for the one reply.
    pub answer: flume::Sender<ReplyBuffer>,
}

/// A client that has finished its TLS handshake.
pub struct TlsClient {
    pub port_kind: PortKind,
    pub is_role_port: bool,
    pub socket: Socket,
    /// The peer's address and the local address.
    pub ends: (Address, Address),
    /// The user that its certificate names.
    pub certificate_name: Option<Box<[u8]>>,
    /// The host name that it has asked for (SNI).
    pub server_name: Option<Box<str>>,
}

/// A message to a lane.
pub enum Message {
    Run(Box<Call>),
    /// A socket to serve as a main-port client, and the client on whose behalf it acts.
    Serve(OwnedFd, Option<SpeaksFor>),
    /// Requests of such clients that bypass their sockets.
    Requests(Vec<Request>),
    Tls(Box<TlsClient>),
    /// A socket on which a thread sends commands as this user.
    ServeUser(OwnedFd, ringlane_access::UserId),
    /// A socket of the server's own import.
    Import(OwnedFd),
    /// A lane of another node asks for a connection.
    Invited(ringlane_cluster_core::Member),
    /// A connection to a lane of another node.
    Linked(Link),
    /// The answer to a request for a connection to this primary, which is None if it has failed.
    RelayOpened(ringlane_cluster_core::Member, Option<Socket>),
    /// A client that another node relays, with its encoded session.
    Relayed(Socket, Vec<u8>),
    /// A helper has run a command of the lane.
    Outcome(Box<Done>),
    Written(Box<Written>),
    Origin(Box<(OriginJob, OriginAnswer)>),
    /// A thread wants the lane's numbers.
    Report(Asked),
}

/// A request for the report of a lane.
pub struct Asked {
    /// The latencies of commands are to come along.
    pub histograms: bool,
    /// Has room for the reports of all lanes.
    pub answer: flume::Sender<LaneReport>,
}

/// The inbox of one lane, as others see it.
#[derive(Default)]
pub struct Inbox {
    /// From the lane's beginning to its end.
    sender: Mutex<Option<flume::Sender<Message>>>,
    /// A sender has rung since the lane last looked.
    rung: AtomicBool,
    refused: AtomicU64,
}

impl Inbox {
    /// Opens the inbox at the lane's beginning, and returns the lane's end of the queue.
    pub fn open(&self) -> flume::Receiver<Message> {
        let (sender, receiver) = flume::bounded(MESSAGES_MAX);
        *self.lock() = Some(sender);
        receiver
    }

    /// Closes the inbox at the lane's end. Nothing finds room any more, and waiting messages are
    /// dropped with the lane's end of the queue.
    pub fn close(&self) {
        *self.lock() = None;
    }

    fn lock(&self) -> MutexGuard<'_, Option<flume::Sender<Message>>> {
        self.sender.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The lane is about to look: the next sender has to ring again.
    pub fn begin_look(&self) {
        self.rung.swap(false, Ordering::AcqRel);
    }

    /// Adds a message. True if the caller has to ring the doorbell.
    ///
    /// # Errors
    /// The message, for which there is no room.
    pub fn push(&self, message: Message) -> Result<bool, Message> {
        let Some(sender) = self.lock().clone() else { return Err(message) };
        match sender.try_send(message) {
            Ok(()) => Ok(!self.rung.swap(true, Ordering::AcqRel)),
            Err(error) => {
                self.refused.fetch_add(1, Ordering::Relaxed);
                Err(error.into_inner())
            }
        }
    }

    /// As `push`, for a thread that works for the lane: waits for room, unless the lane has ended.
    pub fn push_when_free(&self, message: Message) -> bool {
        let sender = self.lock().clone();
        let sent = sender.is_some_and(|sender| sender.send(message).is_ok());
        sent && !self.rung.swap(true, Ordering::AcqRel)
    }

    /// Messages that wait.
    pub fn waiting(&self) -> usize {
        self.lock().as_ref().map_or(0, flume::Sender::len)
    }

    /// Messages that found no room, since the start or the last `reset`.
    pub fn refused(&self) -> u64 {
        self.refused.load(Ordering::Relaxed)
    }

    pub fn reset(&self) {
        self.refused.store(0, Ordering::Relaxed);
    }
}
