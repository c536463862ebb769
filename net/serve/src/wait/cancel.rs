//! This module ends the blocked command of a connection that is about to close. Another lane or node may already have
//! popped an element for it, so the connection waits for the answer: either that element, or an error that is not sent.
//!
//! The command is ended by `Unblock::Error`, because the last attempt of a timeout could pop for a client that has left.

use ringlane_hooks::rule::{Rule, holds};
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;
use ringlane_message::waits::Unblock;
use ringlane_session::reply::RespReply;

use crate::clients::connection::{Connection, Phase};
use crate::lane::state::LaneState;

/// Closes a connection that has a blocked command, without losing an element that the command has already popped.
pub fn close_blocked(state: &mut LaneState, id: ConnectionId) {
    if state.clients.connections.get(id).is_some_and(|it| waits_for_keys(it)) {
        state.drain(id);
    } else {
        state.close(id);
    }
}

impl LaneState {
    /// Cancels the blocked command of a connection that has just begun to drain, if there is one.
    pub fn cancel_blocked(&mut self, id: ConnectionId) {
        if let Some(connection) = self.clients.connections.get(id).filter(|it| waits_for_keys(it)) {
            // Restart the time limit for draining, which counts from the connection's last activity.
            connection.session.active_ms = self.store.now().steady.0;
            self.interrupt_blocked(id);
        }
    }

    /// Ends a blocked command that is cancelled, or that its user may no longer run.
    pub fn interrupt_blocked(&mut self, id: ConnectionId) {
        if self.unblock_connection(id, Unblock::Error) {
            self.watchers.blocked.unblocking.push(id);
        }
    }
}

impl Connection {
    /// How CLIENT UNBLOCK has asked the present blocked command to end, if it has.
    pub(super) fn requested_ending(&self) -> Option<Unblock> {
        let ((place, _), (meant, how)) = (self.blocked?, self.unblocked?);
        (place == meant).then_some(how)
    }

    /// Returns the replacement for an UNBLOCKED error that `interrupt_blocked` has caused: an empty reply if the
    /// connection is closing, or else the error for the rights that its user has lost.
    #[cold]
    pub fn reply_for_unblocked(&self, reply: &[u8]) -> Option<ReplyBuffer> {
        if !reply.starts_with(b"-UNBLOCKED") {
            return None;
        }
        let mut replacement = ReplyBuffer::default();
        if !is_cancelled(self) {
            let error = self.session.blocked_refusal()?;
            RespReply::new(&mut replacement, self.session.version).error_line(error);
        }
        Some(replacement)
    }
}

/// Repeats `interrupt_blocked` and CLIENT UNBLOCK on each tick, because a request to unblock misses a command that still
/// waits for its slots or is in transit between two nodes.
pub fn repeat(state: &mut LaneState) {
    for id in std::mem::take(&mut state.watchers.blocked.unblocking) {
        let Some(connection) = state.clients.connections.get(id) else { continue };
        if is_cancelled(connection) || connection.session.blocked_refusal().is_some() {
            state.interrupt_blocked(id);
        } else if connection.phase == Phase::Open
            && let Some(how) = connection.requested_ending()
        {
            state.unblock_connection(id, how);
            state.watchers.blocked.unblocking.push(id);
        }
    }
}

pub(super) fn is_cancelled(connection: &Connection) -> bool {
    connection.phase == Phase::Draining && waits_for_keys(connection)
}

/// Whether the connection is blocked in a command that consumes elements. Others, such as WAIT, have nothing to lose.
fn waits_for_keys(connection: &Connection) -> bool {
    connection.blocked.is_some()
        && connection.session.blocked_command.as_ref().is_some_and(|it| it.takes_from_keys())
        && holds(Rule::CancelBeforeClosing)
}
