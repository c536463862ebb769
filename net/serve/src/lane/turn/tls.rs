//! This file admits TLS clients, decrypts their input and encrypts their output, within the time of a turn. The same
//! code serves clients that another node relays over TLS, and memcached's clients (`memcached.rs`).
//!
//! Input is decrypted when its batch is planned. Until then it stays in the ring's buffers, where it waits at the push
//! barrier or for memory like plain input. Every complete TLS record is decrypted at once, because no later completion
//! would remind the lane of it.
//!
//! No lane performs a handshake. TLS lies above the ring's backends, so it is the same for `io_uring` and epoll.

use std::collections::VecDeque;

use ringlane_command::CommandError;
use ringlane_io::ring::ConnectionId;
use ringlane_io::socket::Socket;
use ringlane_session::PortRole;
use tracing::debug;

use super::Lane;
use super::sends::awaits_send;
use super::sources::Arrival;
use crate::clients::connection::Phase;
use crate::clients::replies::SendState;
use crate::shared::inbox::TlsClient;

/// A batch decrypts no further input after this many bytes.
const BATCH_DECRYPTED_BYTES_MAX: usize = 128 << 10;
/// The most output that is encrypted for one send.
const SEND_ENCRYPTED_BYTES_MAX: usize = 64 << 10;
/// Output of at least this size is queued for encryption. Smaller output is encrypted at once, which costs less than
/// its send.
const QUEUED_BYTES_MIN: usize = 4 << 10;
/// A turn encrypts no further queued output after this many bytes.
const TURN_ENCRYPTED_BYTES_MAX: usize = 256 << 10;

const NOT_TLS: CommandError = CommandError::Fixed("ERR This port does not speak TLS");

/// The state that a lane keeps for all its encrypted connections.
#[derive(Default)]
pub(super) struct TlsWork {
    /// Holds plaintext during one call of the cipher.
    scratch: Vec<u8>,
    /// The bytes that the current batch has decrypted.
    decrypted_bytes: usize,
    /// The connections in the state `SendState::Queued`.
    queued: VecDeque<ConnectionId>,
}

impl TlsWork {
    pub(super) fn begin_batch(&mut self) {
        self.decrypted_bytes = 0;
    }

    pub(super) fn may_decrypt(&self) -> bool {
        self.decrypted_bytes < BATCH_DECRYPTED_BYTES_MAX
    }

    pub(super) fn has_queued_sends(&self) -> bool {
        !self.queued.is_empty()
    }
}

impl Lane {
    /// Serves a client that has finished its handshake.
    pub(super) fn admit_tls(&mut self, client: TlsClient) {
        let TlsClient {
            port_kind,
            is_role_port,
            mut socket,
            ends: (peer, local),
            certificate_name,
            server_name,
        } = client;
        self.state.metrics.stats.connections_received += 1;
        let session = self.state.open_session(
            port_kind,
            peer,
            local,
            &mut socket,
            certificate_name.as_deref(),
        );
        if let Some(mut session) = session {
            (session.is_tls, session.server_name) = (true, server_name);
            session.port_role = is_role_port.then_some(PortRole::Undecided);
            self.place_connection(socket, session);
        }
    }

    /// Takes the input that arrived together with the end of the handshake, and counts the cipher's memory.
    pub(super) fn take_early_input(&mut self, id: ConnectionId) {
        if let Some(connection) =
            self.state.clients.connections.get(id).filter(|it| it.is_encoded())
        {
            self.state.clients.client_memory.count(connection);
            self.decode(id, None);
            self.state.clients.count_input(id);
            self.state.mark_ready(id);
        }
    }

    /// Decrypts received bytes, translates them if the client speaks memcached, and appends them to the connection's
    /// input. The connection must not be in the current batch. Returns the number of bytes to charge to the turn's
    /// budget.
    #[inline(never)]
    pub(super) fn decode(&mut self, id: ConnectionId, arrival: Option<&Arrival>) -> usize {
        let Some(connection) = self.state.clients.connections.get(id) else { return 0 };
        let is_open = connection.phase == Phase::Open;
        let Some(tls) = connection.tls().filter(|_| is_open) else { return 0 };
        let received = arrival.map_or(&[][..], |it| self.ring.received(it.buffer, it.length));
        let plaintext = &mut self.tls.scratch;
        plaintext.clear();
        let is_closed = match tls.decrypt(received, plaintext) {
            Ok(is_closed) => is_closed,
            Err(error) => {
                debug!(peer = %connection.session.client(), %error, "Closed a connection after a TLS error.");
                self.state.metrics.stats.tls_errors += 1;
                self.state.note_client_left(id);
                self.state.close(id);
                return 0;
            }
        };
        connection.session.bytes_in += plaintext.len() as u64;
        self.state.metrics.stats.bytes_in += plaintext.len() as u64;
        let (mut input, mut bytes) = (&plaintext[..], received.len().max(plaintext.len()));
        if let Some(translator) = &mut connection.session.translator {
            let kept_bytes = translator.waiting_bytes();
            self.translation.follow(
                &self.state.config.live,
                self.state.store.classes(),
                self.state.cluster.nodes.as_deref(),
            );
            input = self.translation.requests(translator, input);
            bytes =
                bytes.max(input.len()).max(kept_bytes.saturating_sub(translator.waiting_bytes()));
            if translator.can_resume() {
                self.state.clients.resume.push(id);
            }
        }
        self.tls.decrypted_bytes += bytes;
        if input.is_empty() {
            // Nothing is complete yet. The cipher or the translator buffers the bytes, so count their memory.
            self.state.clients.client_memory.count(connection);
        } else {
            connection.input.push(input);
        }
        if is_closed || connection.input.ended {
            self.state.clients.resume.push(id);
        }
        // `close_notify` has the same effect as shutting down the sending side of the socket.
        if is_closed && !std::mem::replace(&mut connection.input.ended, true) {
            if connection.receiving {
                self.ring.cancel_receive(id);
            }
            self.state.note_client_left(id);
        }
        bytes
    }

    /// Like `launch`, for an encrypted or translated connection.
    #[inline(never)]
    pub(super) fn launch_encoded(&mut self, id: ConnectionId, send_state: SendState) {
        let Some(connection) = self.state.clients.connections.get(id) else { return };
        if connection.pending_send.waiting() >= QUEUED_BYTES_MIN
            && connection.tls().is_some_and(|tls| tls.unsent().is_empty())
        {
            connection.pending_send.send_state = SendState::Queued;
            return self.tls.queued.push_back(id);
        }
        self.send_records(id, send_state);
    }

    /// Encrypts and sends one part of each queued output, up to the limit of a turn.
    #[inline(never)]
    pub(super) fn launch_queued(&mut self) {
        let mut bytes = 0;
        while bytes < TURN_ENCRYPTED_BYTES_MAX
            && let Some(id) = self.tls.queued.pop_front()
        {
            if let Some(connection) =
                self.state.clients.connections.get(id).filter(|it| it.phase != Phase::Closing)
            {
                bytes += connection.pending_send.waiting().min(SEND_ENCRYPTED_BYTES_MAX);
                self.send_records(id, SendState::Tried);
            }
            if let Some(connection) = self.state.clients.connections.get(id) {
                self.state.clients.client_memory.count(connection);
            }
        }
    }

    /// Submits the TLS records that a partial send has left, or else encrypts and submits the next part of the output.
    fn send_records(&mut self, id: ConnectionId, send_state: SendState) {
        let Some(connection) = self.state.clients.connections.get(id) else { return };
        let (socket, mut waits) = (connection.socket(), awaits_send(connection));
        let Some(tls) = connection.socket.as_mut().and_then(Socket::tls) else { return };
        let pending = &mut connection.pending_send;
        if tls.unsent().is_empty() {
            let part =
                pending.buffer.part(pending.sent, SEND_ENCRYPTED_BYTES_MAX, &mut self.tls.scratch);
            let is_encrypted = if connection.session.translator.is_some() {
                let (shared, store) = (&self.state.shared, &self.state.store);
                self.translation.follow(
                    &self.state.config.live,
                    store.classes(),
                    self.state.cluster.nodes.as_deref(),
                );
                let session = &mut connection.session;
                let replies =
                    self.translation.replies(session, part, shared, store, self.state.lane);
                tls.encrypt_translated(replies, part.len())
            } else {
                tls.encrypt(part)
            };
            if !is_encrypted {
                self.state.metrics.stats.tls_errors += 1;
                return self.state.close(id);
            }
        }
        if let Some(translator) = &mut connection.session.translator {
            let failed_reads = translator.take_failed_reads();
            if failed_reads > 0 {
                self.state.metrics.stats.memcached_failed_reads += failed_reads;
                self.translation.log_failed_reads(self.state.store.now().steady);
            }
            if translator.is_finished() && connection.phase == Phase::Open {
                // The connection closes when this send completes.
                (connection.phase, waits) = (Phase::Draining, true);
            }
            if translator.waiting_bytes() > 0 || translator.can_resume() {
                self.state.clients.resume.push(id);
            }
            if tls.unsent().is_empty() {
                return self.completed(id, 0, SendState::Tried);
            }
        }
        pending.send_state = send_state;
        let records = tls.unsent();
        if send_state == SendState::Tried {
            self.tried.connections.push(id);
            // Staying awake for the send's outcome frees a large value promptly, and lets a SYNC download continue with
            // its next part.
            self.tried.is_awaited |=
                waits || pending.waiting() > SEND_ENCRYPTED_BYTES_MAX || pending.buffer.has_blobs();
            // SAFETY: the records do not change until the send has completed, and a connection is dropped only then.
            unsafe { self.ring.try_send(id, socket, records.as_ptr(), records.len()) };
        } else {
            // SAFETY: as above.
            unsafe { self.ring.send(id, socket, records.as_ptr(), records.len()) };
        }
    }

    /// Closes a client that has begun a TLS handshake at a plain port. Otherwise each side could wait for the other.
    #[cold]
    pub(super) fn refuse_tls_at_plain_port(&mut self, id: ConnectionId) {
        let Some(connection) = self.state.clients.connections.get(id) else { return };
        ringlane_tls::log_tls_at_plain_port(&connection.session.client());
        self.state.clients.reply(id, |reply| reply.error_line(&NOT_TLS));
        self.state.drain(id);
    }
}
