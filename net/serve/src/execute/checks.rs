//! This module decides which checks a command needs before it runs. `admission` performs them, and the fast path in
//! `plain` is taken only while none is needed. A field that is added here therefore applies to both paths.
//!
//! The checks of a client are separate from those of the lane, because the fast path caches the former. Both are
//! always inlined, so that a caller computes only the fields that it reads.
//!
//! For a session that lacks full rights, both paths check each command with `access::check`.

use ringlane_cluster_copies::Level;
use ringlane_session::ReplyMode;

use crate::clients::connection::Connection;
use crate::lane::state::LaneState;

/// The checks that the state of a client requires. No command of the fast path can turn one of them on.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "the conditions are independent")]
pub(super) struct ClientChecks {
    /// The client has sent MULTI, so most commands are queued.
    pub in_transaction: bool,
    /// The client's reads may have to be recorded for client-side caching.
    pub is_tracking: bool,
    /// The client is a subscriber or a monitor, and may not run every command.
    pub is_restricted: bool,
    /// The client's replies wait for acknowledgements from replicas.
    pub needs_acks: bool,
    /// `CLIENT REPLY` suppresses the next reply.
    pub is_muted: bool,
}

impl ClientChecks {
    #[inline(always)]
    pub fn of(connection: &Connection) -> Self {
        let session = &connection.session;
        Self {
            in_transaction: connection.transaction.is_some(),
            is_tracking: connection.tracking.is_some(),
            is_restricted: connection.is_restricted(),
            needs_acks: session.level != Level::Async,
            is_muted: session.reply_mode != ReplyMode::On,
        }
    }

    #[inline(always)]
    pub fn any(self) -> bool {
        self != Self::default()
    }
}

/// The checks that the state of the lane requires for all of its clients.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "the conditions are independent")]
pub(super) struct LaneChecks {
    /// Some slots are locked, and commands for them must wait.
    pub has_locks: bool,
    /// The node is not the primary, or has to hold commands back.
    pub needs_role_check: bool,
    /// `CLIENT PAUSE` may hold the command back.
    pub has_pause: bool,
    /// The command must be shown to the clients that have sent MONITOR.
    pub has_monitors: bool,
    /// A replica is out of memory, so writes to its shards are refused.
    pub has_full_replica: bool,
    /// Replicas lag, so some writes wait.
    pub has_lag: bool,
    /// The writes of closed connections are refused.
    pub is_in_doubt: bool,
    /// A queue of messages is full, so the commands that would add to it wait.
    pub has_backpressure: bool,
    /// The server is loading or read-only, or its disk has failed or fallen behind.
    pub has_disk_restriction: bool,
}

impl LaneChecks {
    #[inline(always)]
    pub fn of(lane: &LaneState) -> Self {
        Self {
            has_locks: lane.tasks.locks.any(),
            needs_role_check: !lane.cluster.role_check.admits_all(),
            has_pause: lane.clients.pause.is_some(),
            has_disk_restriction: lane.storage.disk.restricts(),
            has_lag: lane.cluster.lag.do_writes_wait(),
            is_in_doubt: lane.cluster.is_in_doubt,
            has_backpressure: lane.watchers.backpressure.is_on(),
            has_monitors: lane.watchers.monitors.any(),
            has_full_replica: lane.cluster.nodes.is_some()
                && !lane.budget.pacer.refused().is_empty(),
        }
    }

    #[inline(always)]
    pub fn any(self) -> bool {
        self != Self::default()
    }
}
