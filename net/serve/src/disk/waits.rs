//! This file lists what waits for the disk on one lane. Each connection is in each list at most once.

use bytes::Bytes;
use ringlane_base::Millis;
use ringlane_io::ring::ConnectionId;
use ringlane_persistence::Position;

use crate::held_output::HeldOutput;

/// A connection whose output is ready to be sent, with the result of its `Replies::take_required_acks`.
pub type HeldSend = (ConnectionId, Option<bool>);

/// A blocked command, with the place of its reply.
pub struct WaitingCommand {
    pub connection: ConnectionId,
    pub sequence: u32,
    pub awaited: Awaited,
    pub deadline: Option<Millis>,
}

#[derive(Clone, Copy)]
pub enum Awaited {
    /// WAITAOF on a standalone server.
    Sync(Position),
    /// REPLICAOF NO ONE.
    EndOfImport,
}

#[derive(Default)]
pub struct DiskWaits {
    pub outputs: HeldOutput<Position, HeldSend>,
    pub(super) commands: Vec<WaitingCommand>,
    pub(super) downloads: Vec<(ConnectionId, flume::Receiver<Bytes>)>,
    /// Some link holds replies for another node.
    pub has_held_links: bool,
    /// Some write waits to be sent to its origin.
    pub has_held_calls: bool,
}

impl DiskWaits {
    pub fn is_empty(&self) -> bool {
        self.outputs.is_empty()
            && self.commands.is_empty()
            && self.downloads.is_empty()
            && !self.has_held_links
            && !self.has_held_calls
    }

    pub fn add_command(&mut self, command: WaitingCommand) {
        self.commands.push(command);
    }

    pub fn add_download(&mut self, connection: ConnectionId, parts: flume::Receiver<Bytes>) {
        self.downloads.push((connection, parts));
    }

    /// Has the blocked command of a connection time out. Returns false if it has none here.
    pub fn cut_short(&mut self, connection: ConnectionId) -> bool {
        let command = self.commands.iter_mut().find(|it| it.connection == connection);
        command.map(|it| it.deadline = Some(Millis(0))).is_some()
    }
}
