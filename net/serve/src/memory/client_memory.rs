//! This module disconnects clients for their memory: beyond `maxmemory-clients`, and when waiting cannot keep them within
//! the client budget. `client-output-buffer-limit` bounds the output of one connection (`lane/clients.rs`).

use ringlane_command::CommandError;
use ringlane_io::ring::ConnectionId;
use ringlane_memory::{LATE_STALL_MS_MAX, Reservation, STALL_MS_MAX, Standing};
use tracing::warn;

use crate::clients::connection::{Connection, Phase};
use crate::clients::parked::Reason;
use crate::lane::state::{LaneClients, LaneState};
use crate::memory::connections::{SMALL_BYTES, Which};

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
        for (bytes, id) in self.clients.largest(|it| !it.session.no_evict && it.counted.total() > 0)
        {
            if excess == 0 {
                break;
            }
            excess = excess.saturating_sub(bytes as u128);
            self.disconnect_for_memory(id, "client buffers exceed maxmemory-clients");
        }
    }

    /// While others wait for memory, closes the connections that have stalled for `STALL_MS_MAX`, the largest first. They
    /// wait for the client budget, or for the account once replies that could not wait have taken the process beyond its limit.
    pub fn disconnect_stalled_clients(&mut self) {
        let (now, memory) = (self.store.now().steady.0, &self.clients.client_memory);
        let is_overdrawn = self.shared.memory.account().standing() >= Standing::Overdrawn;
        if !memory.budget().is_awaited() && !is_overdrawn {
            return;
        }
        let overdrafts = [Which::Main, Which::Spare].map(|it| memory.overdraft(it));
        let stall_ms_max = |it: &Connection| {
            let has_waited =
                it.waits_since_ms.is_some_and(|since| now.saturating_sub(since) > STALL_MS_MAX);
            if has_waited && overdrafts.contains(&Some(it.id)) && it.sendable_len() == 0 {
                LATE_STALL_MS_MAX
            } else {
                STALL_MS_MAX
            }
        };
        let is_stalled = |it: &Connection| {
            // An HTTP thread leaves a reply unread while its own client waits for memory.
            (it.budgeted_bytes > 0 || overdrafts.contains(&Some(it.id)))
                && it.has_stalled_before(now.saturating_sub(stall_ms_max(it)))
                && it.session.speaks_for.is_none()
        };
        for (_, id) in self.clients.largest(is_stalled) {
            let connection = self.clients.connections.running(id);
            if connection.stalled_ms(now) > stall_ms_max(connection)
                && (self.clients.client_memory.is_spent()
                    || (is_overdrawn && overdrafts.contains(&Some(id))))
            {
                self.disconnect_for_memory(
                    id,
                    "it has made no progress for ten seconds while other clients waited for memory",
                );
            }
        }
    }

    pub(super) fn disconnect_for_memory(&mut self, id: ConnectionId, reason: &str) {
        let connection = self.clients.connections.running(id);
        let (peer, bytes) = (connection.session.client(), connection.counted.total());
        warn!(%peer, bytes, "closed a client because {reason}");
        self.metrics.stats.clients_evicted += 1;
        self.close(id);
    }
}

impl LaneClients {
    /// Returns the chosen connections among the next `CLIENTS_LOOKED_AT`, with their bytes, the largest first.
    pub(super) fn largest(
        &mut self,
        is_chosen: impl Fn(&Connection) -> bool,
    ) -> Vec<(usize, ConnectionId)> {
        let (from, places) = (self.client_memory.next_look, self.connections.places());
        let until = from + CLIENTS_LOOKED_AT;
        self.client_memory.next_look = if until < places { until } else { 0 };
        let mut largest: Vec<(usize, ConnectionId)> = (from..until.min(places))
            .filter_map(|place| self.connections.at(place))
            .filter(|it| it.phase != Phase::Closing && is_chosen(it))
            .map(|connection| (connection.counted.total(), connection.id))
            .collect();
        largest.sort_unstable_by_key(|(bytes, _)| std::cmp::Reverse(*bytes));
        largest
    }

    /// Decides after each command of a batch whether the connection's next command must wait. It waits if the client
    /// has enough unread output, or if buffers take too much memory and this connection has its share of it. Replies
    /// can be long, so their memory is counted during the batch, to within a few kilobytes per connection. Call it
    /// even if the batch's time is over, because each of its other connections still runs one command.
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
        self.client_memory.note_progress(connection, true);
        if connection.offered.is_some() {
            self.offers.review(id);
        } else if connection.waits_since_ms.is_some()
            && connection.has_nothing_pending()
            && connection.transaction.is_none()
        {
            connection.waits_since_ms = None;
        }
        if connection.counted.total() > SMALL_BYTES
            || connection.budgeted_bytes > 0
            || connection.parked.has(Reason::Budget)
        {
            self.recount(id);
        }
    }
}
