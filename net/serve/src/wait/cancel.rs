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

/// Closes a connection that has a blocked command, without losing what that has taken.
pub fn close_blocked(state: &mut LaneState, id: ConnectionId) {
    if state.clients.connections.get(id).is_some_and(|it| waits_for_keys(it)) {
        state.drain(id);
    } else {
        state.close(id);
    }
}

/// Cancels the blocked command of a connection that has just begun to drain, if there is one.
pub fn begin(state: &mut LaneState, id: ConnectionId) {
    if let Some(connection) = state.clients.connections.get(id).filter(|it| waits_for_keys(it)) {
        // The time limit of draining counts from the last activity.
        connection.session.active_ms = state.store.now().steady.0;
        unblock(state, id);
    }
}

/// Ends a blocked command that is cancelled, or that its user may no longer run.
pub fn unblock(state: &mut LaneState, id: ConnectionId) {
    if state.unblock_connection(id, Unblock::Error) {
        state.watchers.blocked.unblocking.push(id);
    }
}

/// Repeats that on each tick, because the first request misses a command that is between two nodes.
pub fn repeat(state: &mut LaneState) {
    for id in std::mem::take(&mut state.watchers.blocked.unblocking) {
        let connection = state.clients.connections.get(id);
        if connection.is_some_and(|it| is_cancelled(it) || it.session.blocked_refusal().is_some()) {
            unblock(state, id);
        }
    }
}

/// What the client gets instead of the error UNBLOCKED, if `unblock` has caused that.
#[cold]
pub fn replacement(connection: &Connection, reply: &[u8]) -> Option<ReplyBuffer> {
    if !reply.starts_with(b"-UNBLOCKED") {
        return None;
    }
    let mut replacement = ReplyBuffer::default();
    if !is_cancelled(connection) {
        let error = connection.session.blocked_refusal()?;
        RespReply::new(&mut replacement, connection.session.version).error_line(error);
    }
    Some(replacement)
}

pub(super) fn is_cancelled(connection: &Connection) -> bool {
    connection.phase == Phase::Draining && waits_for_keys(connection)
}

/// Other commands that block, such as WAIT, take nothing.
fn waits_for_keys(connection: &Connection) -> bool {
    connection.blocked.is_some()
        && connection.session.blocked_command.as_ref().is_some_and(|it| it.takes_from_keys())
        && holds(Rule::CancelBeforeClosing)
}
