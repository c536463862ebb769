//! This file sends the long reply of a bulk command in pieces, as fast as the client reads them. The command pauses
//! after each piece.

use ringlane_hooks::threshold::Threshold;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::ring::ConnectionId;

use crate::clients::connection::{Connections, Phase};
use crate::clients::replies::SendState;
use crate::lane::state::LaneState;
use crate::multi::bulk_commands::BulkCommands;

/// The minimum length of a piece of a streamed reply.
const PIECE_BYTES_MIN: Threshold = Threshold::new(256 << 10, 20);
/// A reply of plain values is sent in one piece, unless this many bytes have been copied into it.
const WHOLE_BYTES_MAX: usize = 8 << 20;

/// Whether the reply so far should be sent. An error can no longer replace a reply that is partly sent, so streaming
/// starts late unless `is_eager`.
pub(super) fn has_piece(reply: &ReplyBuffer, is_eager: bool) -> bool {
    if is_eager {
        reply.len() >= PIECE_BYTES_MIN.get()
    } else {
        reply.len() - reply.blob_bytes() >= WHOLE_BYTES_MAX
    }
}

#[inline]
pub fn can_resume(connections: &Connections, bulk_commands: &BulkCommands) -> bool {
    bulk_commands.paused().any(|id| !has_full_socket(connections, id))
}

/// Whether a connection's output waits for its client to read, so that a send completion will wake the lane. A send
/// that succeeds immediately does not wake it.
fn has_full_socket(connections: &Connections, id: ConnectionId) -> bool {
    connections.at(id.index as usize).is_some_and(|it| {
        it.id == id
            && it.phase == Phase::Open
            && it.waits_for_client_read()
            && it.pending_send.send_state != SendState::Tried
    })
}

/// Resumes the commands whose clients have read the previous piece.
#[inline]
pub fn resume(state: &mut LaneState) {
    if state.tasks.bulk_commands.paused().next().is_none() {
        return;
    }
    if state.cluster.stream.is_draining() {
        // A handover must not wait for a client that does not read, so these connections are closed.
        for id in state.tasks.bulk_commands.paused().collect::<Vec<_>>() {
            state.close(id);
        }
    }
    state.tasks.bulk_commands.resume(|id| {
        state
            .clients
            .connections
            .get(id)
            .is_none_or(|it| it.phase != Phase::Open || !it.waits_for_client_read())
    });
}
