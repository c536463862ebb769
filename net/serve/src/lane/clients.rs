//! This module manages the lifecycle of connections. It admits them, pauses them when too
//! much input or output is pending, and closes them when they exceed a limit or are idle.

use std::sync::atomic::Ordering;

use ringlane_command::Flags;
use ringlane_io::address::Address;
use ringlane_io::listeners::{self, PortKind};
use ringlane_io::ring::{ConnectionId, Ring};
use ringlane_io::socket::Socket;
use ringlane_memory::SHORT_BYTES;
use ringlane_memory::STALL_MS_MAX;
use ringlane_session::Session;
use ringlane_settings::LiveSettings;
use tracing::{debug, warn};

use crate::access::login;
use crate::admin::reads::default_reader;
use crate::clients::connection::{
    Connection, Connections, Phase, UNAUTHENTICATED_OUTPUT_BYTES_MAX,
};
use crate::clients::parked::Reason;
use crate::clients::parked::Wait;
use crate::clients::replies::SendState;
use crate::lane::state::{LaneClients, LaneState};
use crate::memory::connections::SMALL_BYTES;

/// The number of connections that each tick checks for idleness.
pub const IDLE_CHECKS_PER_TICK: usize = 256;
/// The idle time after which a connection's buffers are freed.
pub const BUFFERS_KEPT_MS: u64 = 1000;
/// The longest time that a draining connection may wait for its last replies to be sent.
const DRAINING_MS_MAX: u64 = 10_000;
/// A client that reads nothing for this long is disconnected if its replies wait at their owners, because they keep slots
/// set aside and old values alive.
const UNREAD_OFFERS_MS_MAX: u64 = 60_000;

const PROTECTED: &str = "-DENIED Ringlane is running in protected mode because no password is set. \
    In this mode connections are only accepted from the loopback interface. To accept others: set \
    a password with CONFIG SET requirepass, or turn this off with CONFIG SET protected-mode no.\r\n";
const FULL_FOR_MEMCACHED: &str = "ERROR Too many open connections\r\n";
const FULL: &str = "-ERR max number of clients reached\r\n";

/// Whether a connection waits for replies to long polls, with which another region pulls changes. They may take
/// minutes, and that region retries if they are lost.
fn is_long_polling(connection: &Connection) -> bool {
    connection.replies.places_waiting() > 0
        && connection.last_command().is_some_and(|spec| spec.flags.contains(Flags::LONG_POLL))
}

/// Returns the earliest time on the steady (monotonic) clock at which `check_idle` may have to close a connection that
/// stays silent. 0 means at any tick, and `u64::MAX` never.
pub fn idle_deadline_ms(connection: &Connection, timeout_seconds: Option<u32>) -> u64 {
    let holds_transaction =
        connection.transaction.is_some() && connection.private_bytes() > SHORT_BYTES;
    if connection.has_nothing_pending()
        && !connection.parked.has_other_than(Reason::Primary)
        && !holds_transaction
    {
        let is_exempt = connection.is_restricted() || connection.session.is_own_import;
        let seconds = timeout_seconds.filter(|_| !is_exempt);
        return seconds.map_or(u64::MAX, |it| connection.session.active_ms + u64::from(it) * 1000);
    }
    // The timeout of a blocked command is tracked by the lane on which it waits.
    let only_blocks = connection.blocked.is_some()
        && connection.phase == Phase::Open
        && connection.caller.is_none()
        && connection.output_len() == 0
        && connection.replies.places_waiting() == 1
        && connection.parked.has(Reason::Command)
        && !connection.parked.has_other_than(Reason::Command)
        && connection.session.blocked_refusal().is_none();
    if only_blocks { u64::MAX } else { 0 }
}

impl LaneState {
    /// Creates the session of a client that has just connected, or returns `None` if the client is rejected.
    pub fn open_session(
        &mut self,
        port_kind: PortKind,
        peer: Address,
        local: Address,
        socket: &mut Socket,
        certificate_name: Option<&[u8]>,
    ) -> Option<Session> {
        let open = login::is_open(&self.config.live);
        let refusal = if self.shared.clients.load(Ordering::Relaxed) >= self.config.live.maxclients
        {
            self.shared.rejected_clients.fetch_add(1, Ordering::Relaxed);
            Some(FULL)
        } else if open && self.config.live.protected_mode && !listeners::is_loopback(peer.ip()) {
            Some(PROTECTED)
        } else {
            None
        };
        if let Some(text) = refusal {
            debug!(%peer, "Rejected a connection because of maxclients or protected mode.");
            match text {
                _ if !socket.speaks_memcached() => socket.refuse(text),
                FULL => socket.refuse(FULL_FOR_MEMCACHED),
                _ => socket.refuse(&text.replacen('-', "SERVER_ERROR ", 1)),
            }
            return None;
        }
        self.shared.clients.fetch_add(1, Ordering::Relaxed);
        if let Some(seconds) = self.config.live.tcp_keepalive_seconds {
            listeners::keep_alive(socket, seconds);
        }
        let id = self.shared.next_client_id();
        let mut session = Session::new(id, port_kind, peer, local, self.store.now().steady.0);
        login::begin(&mut session, certificate_name);
        session.reader = default_reader(&self.config.live);
        Some(session)
    }

    /// Whether a connection's output exceeds `client-output-buffer-limit`, or the small limit for unauthenticated
    /// clients. A violation is counted and logged.
    pub fn output_limit_reached(&mut self, id: ConnectionId) -> bool {
        let now = self.store.now().steady.0;
        let Some(connection) = self.clients.connections.get(id) else { return false };
        let classes = &self.config.live.output_limits;
        // MONITOR lines are pushes too, so the limits for subscribers apply.
        let listens = connection.listening.is_some() || connection.monitor;
        let limits = if listens { classes.pubsub } else { classes.normal };
        if connection.phase == Phase::Closing {
            return false; // A connection that is already closing is not counted again.
        }
        if connection.upstream.is_some() {
            return false; // The primary applies its limits.
        }
        let waiting = connection.output_len() + connection.held_messages_len();
        if !connection.session.authenticated && waiting > UNAUTHENTICATED_OUTPUT_BYTES_MAX {
            self.metrics.stats.unauthenticated_closed += 1;
            warn!(peer = %connection.session.client(), waiting, "Closed an unauthenticated client that had too much pending output.");
            return true;
        }
        let waiting = waiting.saturating_sub(connection.early_bytes);
        if waiting as u64 > limits.soft_bytes && limits.soft_bytes > 0 {
            connection.above_soft_since_ms.get_or_insert(now);
        } else {
            connection.above_soft_since_ms = None;
        }
        let soft = connection
            .above_soft_since_ms
            .is_some_and(|since| now.saturating_sub(since) > limits.soft_seconds * 1000);
        let hard = limits.hard_bytes > 0
            && waiting as u64 > limits.hard_bytes
            && connection.output_len_without_largest_value().saturating_sub(connection.early_bytes)
                as u64
                > limits.hard_bytes;
        if hard || soft {
            self.metrics.stats.output_limit_closed += 1;
            warn!(
                peer = %connection.session.client(),
                waiting,
                hard = limits.hard_bytes,
                soft = limits.soft_bytes,
                "Closed a client whose pending output exceeded client-output-buffer-limit. Raise the \
                 limit, or set it to 0 for no limit."
            );
        }
        hard || soft
    }

    /// Checks a batch of connections starting at index `from`, and returns the index at which to resume. It closes
    /// those that are idle beyond `timeout`, those whose output has been pending too long, and those whose calling
    /// thread no longer waits for a reply. It also frees the buffers of idle ones.
    pub fn check_idle(&mut self, from: usize) -> usize {
        let places = self.clients.connections.places();
        let until = (from + IDLE_CHECKS_PER_TICK).min(places);
        let kept_ms = if self.clients.client_memory.is_frugal() { 0 } else { BUFFERS_KEPT_MS };
        let now = self.store.now().steady.0;
        for index in from..until {
            let Some(connection) = self.clients.connections.at(index) else { continue };
            let id = connection.id;
            let idle_ms = now.saturating_sub(connection.session.active_ms);
            let caller_has_gone =
                connection.caller.as_ref().is_some_and(flume::Sender::is_disconnected);
            let drains = connection.phase == Phase::Draining;
            if connection.lingers_until.is_some() {
                self.clients.closing.push(id);
            } else if caller_has_gone
                || (drains && (idle_ms > DRAINING_MS_MAX || is_long_polling(connection)))
            {
                self.close(id);
            } else if is_overdue(&mut self.clients.connections, &self.config.live, id, idle_ms) {
                self.metrics.stats.timeouts += 1;
                self.close(id);
            } else if self.has_stalled_too_long(id, now) || self.output_limit_reached(id) {
                self.close(id);
            } else if idle_ms > kept_ms
                && let Some(connection) = self.clients.connections.get(id)
            {
                connection.release_buffers();
                self.clients.client_memory.count(connection);
                if connection.parked.has(Reason::InputFull) {
                    // The memory that the connection waits for may have been freed without any event that would wake
                    // it.
                    self.mark_ready(id);
                    self.clients.resume.push(id);
                }
            }
        }
        if until == places { 0 } else { until }
    }

    /// Follows a client that keeps the server waiting, and returns whether it has to be closed. That is counted and logged.
    /// Once it has stalled for `STALL_MS_MAX`, its `early_bytes` are no longer exempt from the output limit.
    fn has_stalled_too_long(&mut self, id: ConnectionId, now_ms: u64) -> bool {
        let LaneClients { connections, client_memory, parked, .. } = &mut self.clients;
        let Some(connection) = connections.get(id).filter(|it| it.phase == Phase::Open) else {
            return false;
        };
        if connection.parked.has(Reason::Budget) {
            connection.waits_since_ms.get_or_insert(now_ms);
        } else if connection.has_nothing_pending() && connection.transaction.is_none() {
            connection.waits_since_ms = None;
        }
        if connection.counted.total() <= SMALL_BYTES
            && connection.offered.is_none()
            && connection.budgeted_bytes == 0
        {
            connection.forget_stall();
            return false;
        }
        // The store may have dropped values that the replies shared with it.
        client_memory.count(connection);
        let stalled_ms = connection.stalled_ms(now_ms);
        // The client may not read before it has written all its commands.
        let is_deadlocked = connection.pending_send.send_state == SendState::Waiting
            && connection.lacks_memory()
            && connection.has_unread_input();
        if is_deadlocked
            && client_memory.must_wait(connection)
            && stalled_ms > client_memory.unread_wait_ms(connection)
        {
            parked.park_once(connection, Wait::Budget);
        }
        if stalled_ms <= STALL_MS_MAX {
            return false;
        }
        connection.early_bytes = 0;
        let reason = if is_deadlocked && !connection.parked.has(Reason::Budget) {
            "kept sending commands without reading its replies while client buffers took a quarter of maxmemory. Use \
                 shorter pipelines or raise maxmemory"
        } else if connection.offered.is_some() && stalled_ms > UNREAD_OFFERS_MS_MAX {
            "read nothing for a minute while long replies waited for it"
        } else {
            return false;
        };
        self.metrics.stats.output_limit_closed += 1;
        warn!(peer = %connection.session.client(), "Closed a client that {reason}.");
        true
    }

    /// Publishes this lane's key count and, without `maxmemory`, its memory usage for the other lanes.
    pub fn publish(&self) {
        let line = &self.shared.lines[self.lane.index()];
        let keys: usize = (0..self.config.live.databases)
            .map(|database| self.store.len(ringlane_base::Database(database)))
            .sum();
        line.keys.store(keys, Ordering::Relaxed);
        if self.config.live.maxmemory.is_none() {
            self.shared.memory.lane(self.lane).publish_store_total(self.store.memory().total());
        }
    }
}

impl LaneClients {
    /// Stops reading from a connection whose input piles up unexecuted.
    pub fn pause_reading_if_full(&mut self, id: ConnectionId, ring: &mut Ring) {
        let Some(connection) = self.connections.get(id) else { return };
        if connection.parked.has(Reason::InputFull) || !connection.input_is_full() {
            return;
        }
        connection.parked.add(Reason::InputFull);
        if connection.receiving {
            ring.cancel_receive(id);
        }
    }
}

fn is_overdue(
    connections: &mut Connections,
    live: &LiveSettings,
    id: ConnectionId,
    idle_ms: u64,
) -> bool {
    let Some(seconds) = live.timeout_seconds else { return false };
    let waits = |connection: &mut Connection| {
        connection.phase == Phase::Open
            && !connection.parked.suspends_timeout()
            && connection.replies.places_waiting() == 0
            && !connection.is_restricted()
            && !connection.session.is_own_import
    };
    idle_ms > u64::from(seconds) * 1000 && connections.get(id).is_some_and(waits)
}
