//! This module passes a connection's output to the kernel. A send is first *tried*: it does not wait, and has no
//! completion if it succeeds. Any bytes that are left go in a send that waits for space in the socket.

use ringlane_io::ring::ConnectionId;

use super::{Lane, shortcuts};
use crate::clients::connection::{Connection, Phase, SEND_BYTES_MAX, SEND_PIECES_MAX};
use crate::clients::replies::SendState;

/// The non-blocking sends that the kernel attempts at the next entry into the ring.
#[derive(Default)]
pub(super) struct Tried {
    pub(super) connections: Vec<ConnectionId>,
    /// The kernel has not yet reported the outcome of all these sends.
    pub(super) unsettled: bool,
    /// The lane must enter the ring again before it sleeps, because the rest of a reply, a command or a close waits for
    /// a tried send. A successful tried send has no completion that would wake the lane.
    pub(super) is_awaited: bool,
}

/// Whether a command, a fetch, a relay, a move or the end of the connection must learn at once that a send has succeeded.
#[inline]
pub(super) fn awaits_send(connection: &Connection) -> bool {
    !connection.input.is_empty()
        || connection.offered.is_some()
        || connection.phase == Phase::Draining
        || connection.has_paused_upstream()
        || connection.leaving_for.is_some()
}

impl Lane {
    /// Submits a connection's pending send from its first unsent byte, either as a try or as a send that waits for
    /// space.
    pub(super) fn launch(&mut self, id: ConnectionId, send_state: SendState) {
        let Some(connection) = self.state.clients.connections.get(id) else { return };
        if connection.is_encoded() {
            return self.launch_encoded(id, send_state);
        }
        if let Some(taken) = shortcuts::reply(connection, self.state.lane, &mut self.couriers) {
            return self.completed(id, taken, send_state);
        }
        let socket = connection.socket();
        let waits = awaits_send(connection);
        let pending_send = &mut connection.pending_send;
        pending_send.send_state = send_state;
        if pending_send.buffer.has_blobs() {
            pending_send.send_state = SendState::Waiting;
            let mut pieces = std::mem::take(&mut pending_send.pieces);
            pending_send.buffer.pieces(
                pending_send.sent,
                SEND_PIECES_MAX,
                SEND_BYTES_MAX.get(),
                &mut pieces,
            );
            pending_send.pieces = pieces;
            // SAFETY: all zeroes is a valid message header without name and control data.
            let mut header: Box<libc::msghdr> = Box::new(unsafe { std::mem::zeroed() });
            header.msg_iov = pending_send.pieces.as_mut_ptr();
            header.msg_iovlen = pending_send.pieces.len();
            let address = &raw const *header;
            pending_send.header = Some(header);
            // SAFETY: the header, the list and the buffers belong to the pending send, which nothing changes while it
            // is active. A connection is dropped only after its send has completed.
            unsafe { self.ring.send_pieces(id, socket, address) };
        } else {
            let bytes = &pending_send.buffer.bytes[pending_send.sent..];
            let length = bytes.len().min(SEND_BYTES_MAX.get());
            if send_state == SendState::Tried {
                self.tried.connections.push(id);
                self.tried.is_awaited |= waits || length < bytes.len();
                // SAFETY: as above.
                unsafe { self.ring.try_send(id, socket, bytes.as_ptr(), length) };
            } else {
                // SAFETY: as above.
                unsafe { self.ring.send(id, socket, bytes.as_ptr(), length) };
            }
        }
    }

    /// Completes a tried send for which the kernel reported nothing, which means that all its bytes were sent.
    pub(super) fn completed_whole(&mut self, id: ConnectionId) {
        let Some(connection) = self.state.clients.connections.get(id) else {
            if let Some(client) = id.relayed_client() {
                self.upstream_sent_whole(client);
            }
            return;
        };
        if connection.pending_send.send_state == SendState::Tried {
            let plain = connection.pending_send.waiting().min(SEND_BYTES_MAX.get());
            let taken = connection.socket.as_ref().map_or(plain, |it| it.sending_bytes(plain));
            self.completed(id, taken, SendState::Tried);
        }
    }

    /// Handles the completion of a send that waited for space, or of a tried send that left bytes unsent.
    pub(super) fn sent(&mut self, id: ConnectionId, result: i32) {
        let Some(connection) = self.state.clients.connections.get(id) else {
            return match id.relayed_client() {
                Some(client) => self.upstream_sent(client, result),
                None => self.link_sent(id, result),
            };
        };
        if connection.pending_send.send_state == SendState::Tried && self.tried.unsettled {
            self.tried.connections.retain(|other| *other != id);
        }
        let next = match connection.pending_send.send_state {
            SendState::Tried => SendState::Waiting,
            SendState::Waiting
            | SendState::Completed
            | SendState::Unconfirmed
            | SendState::Queued
            | SendState::Given => SendState::Tried,
        };
        match result {
            taken @ 0.. => self.completed(id, taken as usize, next),
            error if matches!(-error, libc::EINTR | libc::EAGAIN) => {
                self.completed(id, 0, SendState::Waiting);
            }
            _ => {
                connection.pending_send.send_state = SendState::Completed;
                match connection.phase {
                    Phase::Closing => self.state.clients.closing.push(id),
                    Phase::Open | Phase::Draining => self.state.close(id),
                }
            }
        }
    }

    /// Records that the kernel has finished a send and taken `taken` bytes. Any remaining bytes are submitted in the
    /// state `next`.
    pub(super) fn completed(&mut self, id: ConnectionId, taken: usize, next: SendState) {
        let Some(connection) = self.state.clients.connections.get(id) else { return };
        let taken = connection.socket.as_mut().map_or(taken, |it| it.on_sent(taken));
        let pending_send = &mut connection.pending_send;
        pending_send.send_state = SendState::Completed;
        pending_send.sent += taken;
        connection.session.bytes_out += taken as u64;
        self.state.metrics.stats.bytes_out += taken as u64;
        self.state.metrics.stats.writes += 1;
        if connection.phase == Phase::Closing {
            return self.state.clients.closing.push(id);
        }
        if pending_send.sent < pending_send.buffer.len() {
            return self.launch(id, next);
        }
        self.state.clients.output_has_left(id);
        let Some(connection) = self.state.clients.connections.get(id) else { return };
        if connection.replies.has_output() || connection.phase == Phase::Draining {
            connection.mark_dirty(&mut self.state.clients.dirty);
        }
        if connection.has_paused_upstream() {
            self.relays.due.push(id);
        }
        let may_resume = connection.output_len() <= connection.output_pause_bytes() / 2;
        if may_resume && (!connection.input.is_empty() || !connection.receiving) {
            self.state.mark_ready(id);
            self.state.clients.resume.push(id);
        }
    }
}
