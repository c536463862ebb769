//! This module limits the buffers of a lane's connections, which hold waiting input and unread replies. If they take
//! much of `maxmemory`, connections use smaller buffers. If they exceed `maxmemory-clients`, connections are closed.
//! `intake` bounds commands that are still arriving, and `client-output-buffer-limit` bounds the output of one
//! connection.

use ringlane_command::CommandError;
use ringlane_io::ring::ConnectionId;
use ringlane_memory::Reservation;
use tracing::warn;

use crate::clients::connection::{Connection, Phase};
use crate::lane::state::{LaneClients, LaneState};
use crate::memory::connections::SMALL_BYTES;

/// The number of connections that are sampled at once to find the largest.
pub const CLIENTS_LOOKED_AT: usize = 4096;
/// A connection may always have subscriptions or prefixes of so many bytes, so that clients work with a full server.
const UNRESERVED_BYTES_MAX: usize = 16 << 10;

/// Reserves a part of `maxmemory` for more subscriptions or prefixes of a connection, which has `held_bytes` of them.
pub fn reserve_for_client(
    state: &LaneState,
    bytes: usize,
    held_bytes: usize,
) -> Result<Option<Reservation>, CommandError> {
    let live = &state.config.live;
    let Some(maxmemory) = live.maxmemory else { return Ok(None) };
    match Reservation::new(&state.shared.memory, maxmemory, live.policy, bytes) {
        None if bytes + held_bytes > UNRESERVED_BYTES_MAX => Err(CommandError::OutOfMemory),
        reservation => Ok(reservation),
    }
}

impl LaneState {
    /// Closes connections of this lane, the largest first, if those of all lanes exceed `maxmemory-clients`. Each lane
    /// frees its share of the excess, choosing from a sample of its connections. Connections with `CLIENT NO-EVICT` are
    /// exempt.
    pub fn keep_clients_within_bound(&mut self) {
        let Some(bound) = self.config.live.clients_bytes_max() else { return };
        let all = self.shared.memory.client_bytes();
        let bound = usize::try_from(bound).unwrap_or(usize::MAX);
        if all <= bound {
            return;
        }
        let own = self.clients.client_memory.sum().total();
        let mut excess = (all - bound).min(own) as u128 * own as u128 / all as u128;
        let evictable = |it: &&Connection| it.phase != Phase::Closing && !it.session.no_evict;
        let from = self.clients.client_memory.next_look;
        let until = from + CLIENTS_LOOKED_AT;
        self.clients.client_memory.next_look =
            if until < self.clients.connections.places() { until } else { 0 };
        let mut largest: Vec<(usize, ConnectionId)> = (from..until
            .min(self.clients.connections.places()))
            .filter_map(|place| self.clients.connections.at(place))
            .filter(evictable)
            .map(|connection| (connection.counted.total(), connection.id))
            .filter(|(bytes, _)| *bytes > 0)
            .collect();
        largest.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        for (bytes, id) in largest {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(bytes as u128);
            self.metrics.stats.clients_evicted += 1;
            if let Some(connection) = self.clients.connections.get(id) {
                let peer = connection.session.client();
                warn!(%peer, bytes, "closed a client because client buffers exceed maxmemory-clients");
            }
            self.close(id);
        }
    }
}

impl LaneClients {
    /// Decides after each command of a batch whether the connection's next command must wait. It waits if the client
    /// has enough unread output, or if buffers take too much memory and this connection has its share of it. Replies
    /// can be long, so their memory is counted during the batch, to within a few kilobytes per connection.
    #[inline]
    pub fn must_pause(&mut self, id: ConnectionId) -> bool {
        if !self.client_memory.is_bounded() {
            return false;
        }
        let Some(connection) = self.connections.get(id) else { return false };
        if connection.output_len() >= connection.counted.total() + SMALL_BYTES {
            self.client_memory.count(connection);
        } else {
            self.client_memory.tell(connection);
        }
        if connection.is_memory_constrained {
            connection.has_reply_backpressure()
        } else {
            connection.waits_for_client_read() || connection.has_full_window()
        }
    }

    /// Called when all output of a connection has been sent.
    pub fn output_has_left(&mut self, id: ConnectionId) {
        let frugal = self.client_memory.is_frugal();
        let Some(connection) = self.connections.get(id) else { return };
        connection.clear_pending_send(frugal);
        if connection.counted.total() > SMALL_BYTES {
            self.client_memory.count(connection);
        }
    }
}
