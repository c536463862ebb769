//! This file holds output back until the journal has the changes that it reports.
//!
//! A lane passes its changes to the disk thread before any reply or message of that turn leaves. A reply then waits
//! until the journal has them (`docs/decisions/persistence.md`).

use ringlane_io::ring::ConnectionId;
use ringlane_persistence::Position;
use ringlane_session::DataUse;

use super::Lane;
use crate::clients::connection::Phase;
use crate::clients::replies::SendState;
use crate::disk::adapter;

impl Lane {
    /// Starts the connection's pending send. If the journal or the replicas must have its writes first, holds it until
    /// they do.
    #[inline]
    pub(super) fn launch_when_safe(&mut self, id: ConnectionId) {
        let state = &mut self.state;
        let Some(connection) = state.clients.connections.get(id) else { return };
        let required_acks = connection.replies.take_required_acks();
        let mut data_use = connection.replies.take_data_use();
        if state.storage.disk.holds_replies() && connection.is_bound() {
            // Pushes reveal changes too, so the output of a client that receives them waits like the reply to a read.
            data_use = data_use.max(DataUse::Reads);
        }
        if data_use != DataUse::None
            && let Some(safe) = state.storage.disk.safe_position(data_use, &state.shared.disk)
        {
            connection.pending_send.send_state = SendState::Unconfirmed;
            let position = adapter::position(state);
            if state.storage.disk.is_broken() {
                return state.close(id);
            } else if !safe.covers(position) {
                let held = &mut state.storage.disk.waits().outputs;
                held.buffer().push((id, required_acks));
                return held.seal(position);
            }
        }
        self.launch_when_confirmed(id, required_acks);
    }

    /// Holds back this turn's replies to other nodes until the journal has their changes, and releases the earlier ones
    /// whose changes it now has.
    pub(super) fn hold_link_output(&mut self) {
        let state = &mut self.state;
        let Some(nodes) = &mut state.cluster.nodes else { return };
        let safe = state.storage.disk.safe_position(DataUse::Writes, &state.shared.disk);
        let position =
            Position { disk_queue: state.cluster.stream.last_records(), ..Position::default() };
        state.storage.disk.waits().has_held_links =
            nodes.all_links_mut().hold_replies(position, safe);
    }

    /// Sends the held output whose changes have reached the journal. If the journal has failed, the remaining
    /// connections are closed, which tells their clients that the outcome is unknown.
    pub(super) fn end_disk_turn(&mut self) {
        let safe = self.state.storage.disk.safe_position(DataUse::Writes, &self.state.shared.disk);
        let mut released = std::mem::take(&mut self.released);
        let is_safe = |position| safe.is_none_or(|safe| safe.covers(position));
        self.state.storage.disk.waits().outputs.release(is_safe, &mut released);
        for (id, required_acks) in released.drain(..) {
            if let Some(connection) =
                self.state.clients.connections.get(id).filter(|it| it.phase != Phase::Closing)
            {
                // A successful send has no completion that would wake the lane, so it must not sleep while more replies
                // wait behind this one.
                self.tried.is_awaited |= connection.replies.has_output();
                self.launch_when_confirmed(id, required_acks);
            }
        }
        if self.state.storage.disk.is_broken() {
            self.state.storage.disk.waits().outputs.release(|_| true, &mut released);
            for (id, _) in released.drain(..) {
                self.state.close(id);
            }
        }
        self.released = released;
        if self.state.storage.disk.waits().has_held_calls {
            // Writes to origins wait for the journal too. If it has failed, they are sent without waiting.
            let safe = safe.filter(|_| !self.state.storage.disk.is_broken());
            let position = adapter::position(&self.state);
            self.state.storage.disk.waits().has_held_calls =
                self.state.storage.caching.on_journal(position, safe);
        }
        adapter::end_turn(&mut self.state);
    }
}
