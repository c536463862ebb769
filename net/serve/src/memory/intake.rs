//! This module counts the commands that are still arriving, and reads one buffer at a time while more could overrun the
//! client budget. Commands are refused here only when the node's account is exhausted.

use ringlane_io::ring::{Brings, ConnectionId, RECEIVE_BUFFER_BYTES, Ring};
use ringlane_resp::BLOB_BYTES_MIN;

use crate::clients::connection::Connection;
use crate::lane::state::{LaneClients, LaneState};
use crate::memory::connections::{NEXT_BYTES, SMALL_BYTES};

/// After this many consecutive receives that did not fill a buffer, a connection is assumed to send little.
const CALM_RECEIVES: u8 = 16;

/// The most connections that one call of `discard_long_commands` checks.
const DISCARD_CHECKS_MAX: usize = 256;

/// Bytes of an unfinished command beyond which its connection counts as one that sends long values.
const LONG_BYTES_MIN: usize = 64 << 10;

/// Frees the long commands that are still arriving on some of the lane's connections. The rest of their bytes is skipped,
/// and they are answered with OOM.
#[cold]
pub fn discard_long_commands(state: &mut LaneState) {
    let places = state.clients.connections.places();
    for _ in 0..places.min(DISCARD_CHECKS_MAX) {
        state.clients.intake.next_check = (state.clients.intake.next_check + 1) % places;
        let Some(id) =
            state.clients.connections.at(state.clients.intake.next_check).map(|it| it.id)
        else {
            continue;
        };
        let Some(Connection { input, .. }) = state.clients.connections.get(id) else { continue };
        // A short command may lie in a large buffer. Without a MULTI or SELECT, the next commands would run wrongly.
        if input.unfinished_command_bytes() >= BLOB_BYTES_MIN && input.parser.discard() {
            input.seen = input.start;
            state.clients.count_input(id);
            state.mark_ready(id);
        }
    }
}

impl LaneClients {
    /// Recounts a connection's input after bytes have arrived or commands have run.
    #[inline]
    pub fn count_input(&mut self, id: ConnectionId) {
        let Some(connection) = self.connections.get(id) else { return };
        if connection.input.bytes.capacity() > 0 && self.client_memory.is_frugal() {
            connection.release_spare_input();
        }
        let now = connection.input.unexecuted_bytes();
        if connection.output_len() > SMALL_BYTES {
            self.client_memory.count(connection);
        }
        if now == 0 && connection.input.arriving == 0 {
            // The connection may have queued or freed much memory without a reply that would have caused a recount.
            if connection.counted.total() + connection.forwarded > SMALL_BYTES {
                self.client_memory.count(connection);
            }
            return;
        }
        self.client_memory.count(connection);
        let before = std::mem::replace(&mut connection.input.arriving, now);
        self.intake.changed(before, now);
        self.client_memory.note_progress(connection, false);
        let owed = connection.replies.places_waiting() > 0;
        let forwarded = if owed { 0 } else { std::mem::take(&mut connection.forwarded) };
        self.intake.answered(forwarded);
    }

    /// Keeps counting the bytes of a command that has left its connection, until no reply is owed.
    #[inline]
    pub fn note_forwarded(&mut self, id: ConnectionId, bytes: usize) {
        if let Some(connection) =
            self.connections.get(id).filter(|it| it.replies.places_waiting() > 0)
        {
            connection.forwarded += bytes;
            self.intake.forward(bytes);
        }
    }

    /// Stops counting those bytes if no reply is owed.
    #[inline]
    pub fn settle_forwarded(&mut self, id: ConnectionId) {
        if let Some(connection) = self.connections.get(id)
            && connection.forwarded > 0
            && connection.replies.places_waiting() == 0
        {
            self.intake.answered(std::mem::take(&mut connection.forwarded));
            self.client_memory.count(connection);
        }
    }

    /// Stops counting a connection that leaves this lane.
    pub fn forget_input(&mut self, connection: &Connection) {
        self.client_memory.forget(connection);
        self.intake.changed(connection.input.arriving, 0);
        self.intake.answered(connection.forwarded);
    }

    /// Whether the connections of the lane or of the node together could receive more at once than the limit allows.
    pub fn is_crowded(&self) -> bool {
        self.intake.is_node_crowded
            || self.connections.len().saturating_mul(NEXT_BYTES) > self.intake.limit
    }

    /// Starts a connection's receive: multishot normally, or for a single buffer while memory is short. If memory could
    /// run out before connections can be paused, those that have recently sent much also get a single buffer.
    pub fn receive(&mut self, id: ConnectionId, ring: &mut Ring) {
        let crowded = self.is_crowded();
        let Some(connection) = self.connections.get(id) else { return };
        let socket = connection.socket();
        let is_long = connection.input.arriving >= LONG_BYTES_MIN;
        let brings = if is_long { Brings::LongValues } else { Brings::Usual };
        let might_be_much = crowded && connection.input.short_receives < CALM_RECEIVES;
        let is_single = connection.input.single_receives > 0;
        connection.input.single_receives -= u8::from(is_single);
        if is_single || might_be_much || self.intake.is_tight() || self.client_memory.is_frugal() {
            ring.receive_one(id, socket, brings);
        } else {
            ring.receive(id, socket, brings);
        }
    }

    /// Called when a connection has received bytes; `more` is true if its receive continues. Stops that receive if the
    /// connection has sent little so far, and the lane would exceed the limit if all others sent as much.
    #[inline]
    pub fn note_received(&mut self, id: ConnectionId, length: usize, more: bool, ring: &mut Ring) {
        let Some(connection) = self.connections.get(id) else { return };
        if length < RECEIVE_BUFFER_BYTES {
            connection.input.short_receives = connection.input.short_receives.saturating_add(1);
            return;
        }
        let was_calm = std::mem::take(&mut connection.input.short_receives) >= CALM_RECEIVES;
        if was_calm && more && self.is_crowded() {
            ring.cancel_receive(id);
        }
    }
}
