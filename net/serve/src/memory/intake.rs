//! This module bounds the memory of commands that are still arriving: those that are incomplete, that wait to run, or
//! whose large arguments are on their way to other lanes. When these exceed their share of `maxmemory`, only one
//! connection at a time is read from, so that thousands of partial values cannot exhaust the memory. Every connection
//! gets its turn, however large its value. Commands are refused here only when the node's account is exhausted.

use ringlane_io::ring::{Brings, ConnectionId, RECEIVE_BUFFER_BYTES, Ring};
use ringlane_resp::BLOB_BYTES_MIN;
use ringlane_store::Store;

use crate::clients::connection::{Connection, Phase};
use crate::clients::parked::{Reason, Wait};
use crate::lane::state::{LaneClients, LaneState};
use crate::memory::connections::{Admitted, SMALL_BYTES};

/// While others wait, the one connection that may exceed the limit must receive this many bytes per `WINDOW_MS`.
const PROGRESS_BYTES: usize = 64 << 10;
/// The time in which the admitted connection must make progress, so that a slow client cannot block the rest.
const WINDOW_MS: u64 = 100;
/// The longest time for which one connection stays admitted while others wait.
const TURN_MS_MAX: u64 = 2000;
/// The bytes that a connection may receive before it can be paused again. The kernel takes up to 32 buffers from a
/// socket at once.
const NEXT_BYTES: usize = 32 * RECEIVE_BUFFER_BYTES;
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
            if connection.counted.total() > SMALL_BYTES {
                self.client_memory.count(connection);
            }
            return;
        }
        self.client_memory.count(connection);
        let before = std::mem::replace(&mut connection.input.arriving, now);
        self.intake.changed(before, now);
        if let Some(admitted) = &mut self.intake.admitted {
            admitted.done |= admitted.id == id && now < before;
        }
        let owed = connection.replies.places_waiting() > 0;
        let forwarded = if owed { 0 } else { std::mem::take(&mut connection.forwarded) };
        self.intake.answered(forwarded);
    }

    /// Stops counting a connection that leaves this lane.
    pub fn forget_input(&mut self, connection: &Connection) {
        self.client_memory.forget(connection);
        self.intake.changed(connection.input.arriving, 0);
        self.intake.answered(connection.forwarded);
    }

    /// Whether the lane's connections together could receive more at once than the limit allows.
    pub fn is_crowded(&self) -> bool {
        self.connections.len().saturating_mul(NEXT_BYTES) > self.intake.limit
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
        if is_single || might_be_much || self.intake.is_tight() || self.client_memory.is_over() {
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

    /// Stops reading from a connection with waiting input, if arriving commands have passed the
    /// limit and it is not this connection's turn.
    #[inline]
    pub fn park_if_intake_is_full(&mut self, id: ConnectionId, ring: &mut Ring) {
        if self.intake.bytes <= self.intake.limit || self.intake.is_admitted(id) {
            return;
        }
        let Some(connection) = self.connections.get(id) else { return };
        // A connection whose unexecuted input is full is paused anyway; it needs no place in this queue.
        if connection.parked.has(Reason::Intake)
            || connection.input.arriving == 0
            || connection.input_is_full()
        {
            return;
        }
        self.parked.park(connection, Wait::Intake);
        connection.parked.add(Reason::InputFull);
        if connection.receiving {
            ring.cancel_receive(id);
        }
    }

    /// Returns whether another connection may be admitted to exceed the limit now.
    fn next_is_due(&mut self, now: u64) -> bool {
        if self.intake.forwarded > self.intake.limit {
            // Forwarded arguments are freed when the other lanes reply, which does not depend on any client.
            return false;
        }
        let Some(admitted) = &mut self.intake.admitted else { return true };
        let Some(connection) = self.connections.get(admitted.id) else { return true };
        let rests = connection.phase != Phase::Open || connection.input_is_full();
        if admitted.done || connection.input.arriving == 0 || rests {
            return true;
        }
        if connection.input.arriving >= admitted.brought + PROGRESS_BYTES {
            admitted.seen = now;
            admitted.brought = connection.input.arriving;
        }
        now.saturating_sub(admitted.seen) >= WINDOW_MS
            || now.saturating_sub(admitted.since) >= TURN_MS_MAX
    }

    /// Resumes the connections that now fit within the limit, or whose turn has come.
    pub fn unpark_for_intake(&mut self, store: &Store) {
        let now = store.now().steady.0;
        let mut room = self.intake.limit.saturating_sub(self.intake.bytes);
        while self.parked.count(Reason::Intake) > 0 {
            let is_full = room < NEXT_BYTES;
            if is_full && !self.next_is_due(now) {
                return;
            }
            let Some(id) = self.parked.unpark_next(Reason::Intake, &mut self.connections) else {
                return;
            };
            let Some(connection) = self.connections.get(id) else { continue };
            self.resume.push(id);
            if connection.input_is_full() {
                continue; // It is not read from anyway, so its turn would be lost.
            }
            if is_full {
                let brought = connection.input.arriving;
                self.intake.admitted =
                    Some(Admitted { id, since: now, seen: now, brought, done: false });
                return;
            }
            room -= NEXT_BYTES;
        }
        self.intake.admitted = None;
    }
}
