//! This module handles messages from threads other than lanes. A thread's command runs as that of a client without a
//! socket, so it can be forwarded, blocked or offloaded like any other. Its reply goes to the thread, and the client is
//! then closed.

use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering;

use ringlane_command::CommandError;
use ringlane_io::clock;
use ringlane_io::listeners::{self, PortKind};
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_io::socket::Socket;
use ringlane_session::reply::RespReply;
use ringlane_session::{Claim, Session};

use super::Lane;
use crate::access::login;
use crate::clients::connection::Phase;
use crate::clients::parked::Reason;
use crate::clients::replies::SendState;
use crate::lane::state::LaneState;
use crate::metrics::collect;
use crate::shared::inbox::{Call, Message};

/// The number of messages handled in one slice. Each request in a message counts as one more.
pub(super) const MESSAGES_PER_SLICE: usize = 64;

const FULL: CommandError = CommandError::Fixed("ERR max number of clients reached");
const NO_DATABASE: CommandError = CommandError::Fixed("ERR DB index is out of range");

impl Lane {
    /// Handles a slice of messages. Returns true if there may be more.
    pub(super) fn read_inbox(&mut self) -> bool {
        self.state.shared.lines[self.state.lane.index()].inbox.begin_look();
        let mut taken = 0;
        while taken < MESSAGES_PER_SLICE {
            let Ok(message) = self.inbox.try_recv() else { return false };
            taken += 1;
            match message {
                Message::Requests(requests) => {
                    taken += requests.len();
                    for request in requests {
                        self.take_request(request);
                    }
                }
                Message::Outcome(done) => self.state.finish_order(*done),
                Message::Written(written) => self.state.on_disk_job_done(*written),
                // New clients are dropped during shutdown.
                Message::Run(_)
                | Message::Serve(..)
                | Message::ServeUser(..)
                | Message::Import(_)
                | Message::Tls(_)
                | Message::Relayed(..)
                    if self.is_draining() => {}
                Message::Tls(client) => self.admit_tls(*client),
                Message::Relayed(socket, session) => self.adopt_relayed(socket, &session),
                Message::RelayOpened(to, socket) => {
                    let socket = socket.filter(|it| it.is_encrypted() || !self.requires_tls());
                    self.dials.on_answer(to, socket, clock::since_boot());
                }
                Message::Origin(answer) => self.state.storage.caching.on_origin_answer(answer),
                Message::Invited(by) => self.state.on_invited(by),
                Message::Linked(link) => self.linked(link),
                Message::Report(asked) => {
                    // The requester may have gone.
                    let _ = asked.answer.try_send(collect::report(&self.state, asked.histograms));
                }
                Message::Run(call) => self.state.begin_call(*call),
                Message::Serve(socket, speaks_for) => self.serve_socket(socket, |session| {
                    if let Some(speaks_for) = speaks_for {
                        login::as_proxy(session, speaks_for);
                    }
                }),
                Message::ServeUser(socket, id) => self.serve_socket(socket, |session| {
                    session.set_claim(Claim::User { id, version: None });
                }),
                Message::Import(socket) => self.serve_socket(socket, |session| {
                    login::as_server(session);
                    session.is_own_import = true;
                    (session.access_options.is_importing, session.no_evict) = (true, true);
                }),
            }
        }
        true
    }

    /// Serves a thread's socket as a client of the main port.
    fn serve_socket(&mut self, socket: OwnedFd, prepare: impl FnOnce(&mut Session)) {
        self.state.metrics.stats.connections_received += 1;
        // The peer may already have disconnected.
        let Ok((peer, local)) = listeners::take_over(&socket) else { return };
        let mut socket = Socket::from(socket);
        let Some(mut session) =
            self.state.open_session(PortKind::Main, peer, local, &mut socket, None)
        else {
            return;
        };
        prepare(&mut session);
        let line = &self.state.shared.lines[self.state.lane.index()];
        line.main_connections.fetch_add(1, Ordering::Relaxed);
        self.adopt(socket, session);
    }
}

impl LaneState {
    /// Creates a client without a socket for a thread's command, and queues the command to run.
    fn begin_call(&mut self, call: Call) {
        let Call { port_kind, caller, input, answer } = call;
        let refusal = if caller.database.0 >= self.config.handler_limits.databases {
            Some(NO_DATABASE)
        } else if self.shared.clients.load(Ordering::Relaxed) >= self.config.live.maxclients {
            self.shared.rejected_clients.fetch_add(1, Ordering::Relaxed);
            Some(FULL)
        } else {
            None
        };
        if let Some(refusal) = refusal {
            let mut reply = ReplyBuffer::default();
            RespReply::new(&mut reply, caller.version).error_line(&refusal);
            // This fails only if the calling thread no longer waits for the reply.
            let _ = answer.try_send(reply);
            return;
        }
        let line = &self.shared.lines[self.lane.index()];
        line.connections.fetch_add(1, Ordering::Relaxed);
        if port_kind == PortKind::Main {
            line.main_connections.fetch_add(1, Ordering::Relaxed);
        }
        self.shared.clients.fetch_add(1, Ordering::Relaxed);
        let (id, now) = (self.shared.next_client_id(), self.store.now().steady.0);
        let mut session = Session::new(id, port_kind, caller.peer, caller.peer, now);
        login::as_server(&mut session);
        session.database = caller.database;
        session.version = caller.version;
        let id = self.clients.connections.insert(None, session);
        let connection = self.clients.connections.get(id).expect("just inserted");
        connection.caller = Some(answer);
        connection.pending_send.send_state = SendState::Given;
        connection.input.bytes = input;
        // This makes `answer_caller` run after the command, even if the command writes no reply.
        connection.mark_dirty(&mut self.clients.dirty);
        self.mark_ready(id);
    }

    /// Sends the reply to the calling thread and closes the client, if its command has finished.
    #[cold]
    pub(super) fn answer_caller(&mut self, id: ConnectionId) {
        let Some(connection) = self.clients.connections.get(id) else { return };
        // Input behind a protocol error is never run.
        let waits = connection.phase == Phase::Open
            && (!connection.input.is_empty() || connection.parked.has(Reason::Command));
        if waits || connection.replies.places_waiting() > 0 {
            return;
        }
        let reply = std::mem::take(&mut connection.replies.output);
        let is_cancelled = reply.is_empty() && connection.phase != Phase::Open;
        if let Some(caller) = connection.caller.take().filter(|_| !is_cancelled) {
            // The channel has room, so this fails only if the calling thread no longer waits for the reply.
            let _ = caller.try_send(reply);
        }
        self.close(id);
    }
}
