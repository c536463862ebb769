//! This file does the I/O of relayed connections in the layout `single`, and adopts them at the primary.
//!
//! ```text
//! client ─▶ input  ─▶ upstream ══ node port ══▶ an ordinary connection of the primary
//! client ◀─ output ◀─ upstream ◀═══════════════
//! ```
//! Completions only record what has happened. All sends and receives of upstreams begin in `drive_relays`. Under
//! protocol 4 the upstreams of a lane are channels on one trunk (`net/io/src/ring/channels.rs`).

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::Member;
use ringlane_io::address::Address;
use ringlane_io::clock;
use ringlane_io::listeners::{self, PortKind};
use ringlane_io::ring::channels::{Opening, Room};
use ringlane_io::ring::{Completion, ConnectionId};
use ringlane_io::socket::Socket;
use ringlane_session::{Session, relayed_session};

use super::Lane;
use crate::access;
use crate::clients::connection::{CONSTRAINED_OUTPUT_PAUSE_BYTES, Connection, Phase};
use crate::clients::departure::{expects_no_reply, has_closed_long_ago};
use crate::clients::parked::Reason;
use crate::clients::upstream::Upstream;
use crate::shared::inbox::Message;

/// The primary is not read while a client has this much pending output. The rest stays at the primary, whose output
/// limits apply.
const OUTPUT_PAUSE_BYTES: usize = 256 << 10;
/// How long a relay that is to end waits for the primary's last replies. Its connection is then closed.
const RETIRING_MS_MAX: u64 = 500;

const FULL: &str = "-ERR max number of clients reached\r\n";

/// The relayed connections that need attention.
#[derive(Default)]
pub(super) struct Relays {
    /// The clients whose connections to the primary (upstreams) may have to send or to receive.
    pub(super) due: Vec<ConnectionId>,
    /// The connections that are waiting for their last replies, each with the time when it began to wait.
    retiring: Vec<(ConnectionId, Millis)>,
    /// The cluster required TLS at the last tick, so no plain relay is open.
    requires_tls: bool,
}

impl Lane {
    /// Starts relaying a connection that has waited for the primary, over `socket` or else over a new relay channel.
    /// Its input begins with a whole command.
    pub(super) fn begin_relay(
        &mut self,
        id: ConnectionId,
        socket: Option<Socket>,
        primary: Member,
    ) {
        let Some(bytes) = access::relay::begin(&mut self.state, id) else { return };
        let (socket, preamble) = if let Some(socket) = socket {
            self.keep_alive(&socket);
            (socket, bytes)
        } else {
            let (session, rest) = relayed_session::split(&bytes);
            let Some(socket) = self.ring.channels_mut().open(session) else {
                return self.state.drain(id);
            };
            (socket, rest.to_vec())
        };
        let upstream = Box::new(Upstream::new(id, socket, primary, preamble, &mut self.ring));
        self.state.clients.connections.get(id).expect("it has just waited").upstream =
            Some(upstream);
        self.state.cluster.role_check.note_relay_begun();
        self.relays.due.push(id);
    }

    /// Whether relayed clients share a trunk.
    fn uses_trunk(&self) -> bool {
        self.state.cluster.nodes.as_ref().is_some_and(|nodes| nodes.speaks(4))
    }

    /// Adopts a newly opened connection as the trunk, and abandons a trunk that does not answer. It runs before the
    /// waiting clients are relayed.
    pub(super) fn renew_trunk(&mut self, now: Millis) {
        if self.ring.channels().is_probe_overdue(now) {
            self.ring.channels_mut().abandon_trunk();
            self.dials.note_failure(now);
        }
        if self.uses_trunk()
            && let Some(socket) = self.dials.take_opened()
        {
            self.keep_alive(&socket);
            let hello = relayed_session::trunk_frame(self.state.lane);
            self.ring.channels_mut().add_own_trunk(socket, hello);
        }
    }

    /// Returns how many new connections to the primary are needed for `clients` waiting clients. If a trunk exists,
    /// none is, and the primary is pinged over that trunk instead.
    pub(super) fn connections_needed(&mut self, clients: usize, now: Millis) -> usize {
        self.ring.channels_mut().forget_ended_probe();
        if clients == 0 || !self.uses_trunk() {
            return clients;
        }
        usize::from(!self.ring.channels_mut().probe(now))
    }

    fn keep_alive(&self, socket: &Socket) {
        if let Some(seconds) = self.state.config.live.tcp_keepalive_seconds {
            listeners::keep_alive(socket, seconds);
        }
    }

    /// Takes a connection over which another node relays one client, or a trunk. `encoded` is its first frame.
    pub(super) fn adopt_relayed(&mut self, mut socket: Socket, encoded: &[u8]) {
        // The peer may already have disconnected.
        let Ok((peer, local)) = listeners::take_over(&socket) else { return };
        if let Some(lane) = relayed_session::trunk_lane(encoded) {
            // A trunk's clients cannot move to another lane later, so spread the trunks of the other node over the
            // lanes now.
            let to = LaneId(lane.0 % self.state.shared.lanes() as u16);
            if to == self.state.lane {
                self.keep_alive(&socket);
                self.ring.channels_mut().add_peers_trunk(socket);
            } else {
                // If the inbox is full, the socket closes, and with it the connections of its clients.
                let _ = self.state.shared.post(to, Message::Relayed(socket, encoded.to_vec()));
            }
            return;
        }
        let is_encrypted = socket.is_encrypted();
        match self.restore_session(&mut socket, encoded, peer, local, is_encrypted) {
            Ok(session) => self.place_connection(socket, session),
            Err(Some(line)) => socket.refuse(&line),
            Err(None) => {}
        }
    }

    /// Serves a client that another node relays over a trunk.
    fn adopt_channel(&mut self, opening: Opening) {
        let Opening { mut socket, session, ends: (peer, local), is_encrypted } = opening;
        if self.is_draining() {
            return self.ring.channels_mut().refuse(&socket, "");
        }
        match self.restore_session(&mut socket, &session, peer, local, is_encrypted) {
            Ok(session) => {
                let line = &self.state.shared.lines[self.state.lane.index()];
                line.main_connections.fetch_add(1, Ordering::Relaxed);
                self.adopt(socket, session);
            }
            Err(line) => self.ring.channels_mut().refuse(&socket, line.as_deref().unwrap_or(FULL)),
        }
    }

    /// Opens the session of a relayed client. The error holds the error reply to send. It is `None` if the node has too
    /// many clients, in which case a client with its own socket has already been told.
    fn restore_session(
        &mut self,
        socket: &mut Socket,
        encoded: &[u8],
        peer: Address,
        local: Address,
        is_encrypted: bool,
    ) -> Result<Session, Option<String>> {
        self.state.metrics.stats.connections_received += 1;
        // The relaying node has already applied protected mode, so pass a loopback address to skip that check.
        let session = self.state.open_session(PortKind::Main, Address::LOCAL, local, socket, None);
        let mut session = session.ok_or(None)?;
        session.peer = peer;
        let refusal = match relayed_session::restore(encoded, &mut session) {
            Err(error) => error.to_string(),
            Ok(()) if session.database.0 >= self.state.config.live.databases => {
                "its DB index is out of range. Give all nodes the same number of databases"
                    .to_owned()
            }
            Ok(()) if self.requires_tls() && !is_encrypted => {
                "the cluster requires TLS between nodes".to_owned()
            }
            Ok(()) => return Ok(session),
        };
        self.state.shared.clients.fetch_sub(1, Ordering::Relaxed);
        Err(Some(format!("-ERR The primary cannot take over this connection: {refusal}\r\n")))
    }

    /// Ends the plain relays when the cluster begins to require TLS.
    pub(super) fn end_plain_relays(&mut self) {
        let requires_tls = self.requires_tls();
        if !std::mem::replace(&mut self.relays.requires_tls, requires_tls) && requires_tls {
            self.ring.channels_mut().abandon_trunk();
            let plain: HashSet<ConnectionId> =
                self.ring.channels().plain().map(|id| id.relayed_client().unwrap_or(id)).collect();
            self.end_connections(|it| it.has_plain_relay() || plain.contains(&it.id));
        }
    }

    /// Ends a relay once the primary has answered what it was sent.
    pub(super) fn retire_relay(&mut self, id: ConnectionId) {
        if let Some(upstream) = self.upstream(id) {
            upstream.end_forwarding();
            self.relays.due.push(id);
            self.relays.retiring.push((id, clock::since_boot()));
        }
    }

    pub(super) fn close_retired_relays(&mut self, now: Millis) {
        for (id, _) in self.relays.retiring.extract_if(.., |it| now.since(it.1) >= RETIRING_MS_MAX)
        {
            self.state.drain(id);
        }
    }

    #[inline]
    pub(super) fn drive_relays(&mut self) {
        if self.ring.channels().is_active() {
            self.tend_channels();
        }
        while let Some(id) = self.relays.due.pop() {
            self.drive_relay(id);
        }
    }

    #[inline(never)]
    fn tend_channels(&mut self) {
        while let Some(opening) = self.ring.channels_mut().take_opening() {
            self.adopt_channel(opening);
        }
        let room = if self.state.clients.intake.is_tight()
            || self.state.clients.client_memory.is_frugal()
        {
            Room::Short
        } else if self.state.clients.is_crowded() {
            Room::Crowded
        } else {
            Room::Ample
        };
        self.ring.channels_mut().set_room(room);
    }

    #[inline(never)]
    fn drive_relay(&mut self, id: ConnectionId) {
        let has_ended = self
            .state
            .clients
            .connections
            .get(id)
            .is_some_and(|it| it.input.ended && !it.has_untranslated_requests())
            && !self.has_arrivals_of(id);
        let Some(connection) = self.state.clients.connections.get(id) else { return };
        let is_outdated = self.state.cluster.is_in_doubt
            && connection.phase == Phase::Open
            && !connection.input.is_empty()
            && has_closed_long_ago(connection)
            && !expects_no_reply(connection, true);
        if is_outdated {
            return self.state.close(id);
        }
        let has_room = has_room(connection);
        let Some(upstream) = &mut connection.upstream else { return };
        match connection.phase {
            Phase::Open => {}
            Phase::Draining => return upstream.stop_receiving(&mut self.ring),
            Phase::Closing => return self.state.clients.closing.push(id),
        }
        if has_room {
            upstream.receive(connection.is_memory_constrained, &mut self.ring);
        }
        let waiting = connection.input.len();
        if has_ended && waiting == 0 {
            upstream.end_forwarding();
        }
        if waiting > 0 && upstream.wants_input() {
            let Some(preamble) =
                access::relay::preamble(&connection.session, &self.state.config.settings)
            else {
                return self.state.close(id);
            };
            upstream.load(preamble, &mut connection.input);
        }
        if upstream.send(&mut self.ring) {
            self.tried.connections.push(id.upstream());
        }
        self.tried.is_awaited |= upstream.is_trying() && upstream.has_more(&connection.input);
        if connection.input.len() < waiting && connection.parked.has(Reason::InputFull) {
            self.state.clients.resume.push(id);
        }
        self.state.clients.count_input(id);
    }

    /// Handles the completion of a receive on this client's upstream, which is its connection to the primary.
    pub(super) fn upstream_received(&mut self, id: ConnectionId, completion: Completion) {
        let state = &mut self.state;
        let (mut is_full, mut is_broken) = (true, false);
        if let Some(buffer) = completion.buffer {
            if let Some(connection) =
                state.clients.connections.get(id).filter(|it| it.phase == Phase::Open)
                && let Some(upstream) = &mut connection.upstream
            {
                let length = usize::try_from(completion.result).unwrap_or(0);
                let output = &mut connection.replies.output.bytes;
                is_broken = upstream.take_in(self.ring.received(buffer, length), output).is_err();
                connection.session.active_ms = state.store.now().steady.0;
                connection.mark_dirty(&mut state.clients.dirty);
                is_full = !has_room(connection);
                state.metrics.stats.reads += 1;
            }
            self.ring.recycle(buffer);
        }
        let Some(upstream) = state.clients.connections.get(id).and_then(|it| it.upstream.as_mut())
        else {
            return;
        };
        if !completion.more {
            upstream.on_receive_ended();
            self.relays.due.push(id);
        } else if is_full {
            upstream.stop_receiving(&mut self.ring);
        }
        let is_transient = matches!(
            -completion.result,
            libc::ENOBUFS | libc::ECANCELED | libc::EINTR | libc::EAGAIN
        );
        if is_broken || (completion.result <= 0 && !is_transient) {
            state.drain(id);
        }
    }

    /// Handles the completion of a send on this client's upstream, which is its connection to the primary.
    pub(super) fn upstream_sent(&mut self, id: ConnectionId, result: i32) {
        if self.tried.unsettled {
            self.tried.connections.retain(|other| *other != id.upstream());
        }
        if let Some(upstream) = self.upstream(id) {
            upstream.on_sent(result);
            self.relays.due.push(id);
        }
    }

    /// Completes a non-blocking send to the primary for this client, after the kernel has taken all its bytes.
    pub(super) fn upstream_sent_whole(&mut self, id: ConnectionId) {
        let Some(connection) = self.state.clients.connections.get(id) else { return };
        let Some(upstream) = &mut connection.upstream else { return };
        upstream.on_sent_whole();
        if upstream.has_more(&connection.input) || connection.phase == Phase::Closing {
            self.relays.due.push(id);
        }
    }

    fn upstream(&mut self, id: ConnectionId) -> Option<&mut Upstream> {
        self.state.clients.connections.get(id)?.upstream.as_deref_mut()
    }
}

fn has_room(connection: &Connection) -> bool {
    connection.output_len()
        < if connection.is_memory_constrained {
            CONSTRAINED_OUTPUT_PAUSE_BYTES
        } else {
            OUTPUT_PAUSE_BYTES
        }
}
