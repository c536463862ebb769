//! This file is a lane's end of the shortcuts, which carry an HTTP thread's requests and replies through memory instead
//! of its socket (`net/io/src/shortcut.rs`). Their bytes are treated as if they had passed through that socket.

use std::sync::Arc;

use ringlane_base::LaneId;
use ringlane_io::shortcut::{Courier, Request};

use super::Lane;
use crate::clients::connection::{Connection, Phase};

impl Lane {
    /// Makes a request the input of its connection, or refuses it.
    pub(super) fn take_request(&mut self, request: Request) {
        let (state, id) = (&mut self.state, request.connection);
        let Some(connection) = state.clients.connections.get(id).filter(|it| takes_requests(it))
        else {
            return;
        };
        let Connection { session, input, .. } = connection;
        let Some(speaks_for) = &session.speaks_for else { return };
        request.deliver(speaks_for.shortcut(), |bytes| {
            input.push(bytes);
            input.received_turn = state.metrics.stats.turns;
            session.active_ms = state.store.now().steady.0;
            session.bytes_in += bytes.len() as u64;
            state.metrics.stats.bytes_in += bytes.len() as u64;
            state.metrics.stats.reads += 1;
        });
        state.clients.count_input(id);
        state.mark_ready(id);
    }

    /// Wakes the threads that have got replies in this turn.
    #[inline]
    pub(super) fn wake_couriers(&mut self) {
        while let Some(courier) = self.couriers.pop() {
            courier.wake();
        }
    }
}

/// Passes the pending send of an HTTP thread's connection through its shortcut. Returns the number of bytes, or `None`
/// if they must go through the socket.
#[inline]
pub(super) fn reply(
    connection: &Connection,
    lane: LaneId,
    couriers: &mut Vec<Arc<Courier>>,
) -> Option<usize> {
    let shortcut = connection.session.speaks_for.as_ref()?.shortcut();
    let send = &connection.pending_send;
    // A client that receives pushes may have unread ones in its socket, which a reply must not overtake.
    let is_plain = send.sent == 0 && !send.buffer.has_blobs() && !connection.is_bound();
    let output = is_plain.then_some(&send.buffer.bytes[..]);
    shortcut.reply(lane, connection.id, output, couriers).then_some(send.buffer.bytes.len())
}

/// Whether bytes that arrived at the socket now would go straight into the connection's input.
fn takes_requests(connection: &Connection) -> bool {
    connection.phase == Phase::Open
        && connection.receiving
        && connection.leaving_for.is_none()
        && !connection.input.ended
        && !connection.receives_pushes()
}
