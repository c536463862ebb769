//! This module holds the output of clients that receive invalidations, until those of all earlier writes have arrived.
//! A write counts as a push that is under way from the moment when it is sent to its lane (`docs/decisions/pushes.md`).

use ringlane_io::ring::ConnectionId;
use ringlane_tracking::Unsent;

use super::Lane;
use super::push_barrier::PushWait;
use crate::clients::connection::Phase;
use crate::clients::replies::SendState;

/// The connections whose sends are held. Each has at most one.
#[derive(Default)]
pub(super) struct HeldSends {
    connections: Vec<ConnectionId>,
    /// How many of them were held before the current wait began.
    covered: usize,
    wait: Option<PushWait>,
    /// A redirected invalidation passes one more lane, so it needs a second wait.
    needs_second_wait: bool,
    /// `Lane::input_count` when the wait was last checked.
    input_count: u64,
}

impl HeldSends {
    #[inline]
    pub(super) fn any(&self) -> bool {
        !self.connections.is_empty()
    }
}

impl Lane {
    /// Starts the send that a connection has just loaded, or holds it if invalidations may have to precede it.
    #[inline]
    pub(super) fn launch_after_invalidations(&mut self, id: ConnectionId) {
        let connection = self.state.clients.connections.running(id);
        if !connection.replies.orders_invalidations() {
            return self.launch_when_safe(id);
        }
        connection.replies.with_unsent(Unsent::note_loaded);
        connection.pending_send.send_state = SendState::Unconfirmed;
        if connection.pending_send.buffer.is_empty() {
            self.launch_merged(id);
        } else {
            self.held_sends.connections.push(id);
        }
    }

    #[inline(never)]
    pub(super) fn release_held_sends(&mut self) {
        let mut held = std::mem::take(&mut self.held_sends);
        while held.any() {
            if held.covered == 0 {
                held.covered = held.connections.len();
                held.needs_second_wait = self.state.shared.tracking.has_redirects();
            }
            if !self.have_pushes_arrived(&mut held.wait) {
                if std::mem::replace(&mut held.input_count, self.input_count()) == held.input_count
                {
                    // This lane only polls, and the awaited one may need its core.
                    std::thread::yield_now();
                }
                break;
            }
            if !std::mem::take(&mut held.needs_second_wait) {
                held.connections
                    .drain(..std::mem::take(&mut held.covered))
                    .for_each(|id| self.launch_merged(id));
            }
        }
        self.held_sends = held;
    }

    #[inline(never)]
    fn launch_merged(&mut self, id: ConnectionId) {
        let clients = &mut self.state.clients;
        let Some(connection) = clients.connections.get(id).filter(|it| it.phase != Phase::Closing)
        else {
            return;
        };
        connection.replies.with_unsent(|unsent| unsent.merge(&mut connection.pending_send.buffer));
        // There is room again for the commands that could not be told apart.
        connection.replies.end_command(None);
        if connection.tracking.is_none() && !connection.is_redirect_target {
            connection.replies.stop_ordering_invalidations();
        }
        if connection.pending_send.buffer.is_empty() {
            connection.pending_send.send_state = SendState::Completed;
            return connection.mark_dirty(&mut clients.dirty);
        }
        // A successful send has no completion that would wake the lane for the output behind it.
        self.tried.is_awaited |= connection.replies.has_output();
        self.launch_when_safe(id);
    }
}
