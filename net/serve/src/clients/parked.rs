//! This file answers the question why a command waits. A connection is *parked* while its next commands do not run, or its
//! next bytes are not read. `Reason` lists the causes, each with what ends it and with its deadline. The command stays in
//! the connection's input, and passes the checks of `execute/admission.rs` again when the connection is unparked.
//!
//! A command can also wait without its connection being parked:
//!
//! | What waits | For what | Where |
//! |---|---|---|
//! | all requests of a lane | eviction, an overdrawn account, or replicas whose backlog is full | `engine/store/src/pace/pacer.rs`, `net/memory/src/throttle.rs` |
//! | | another lane to catch up with the replication stream | `Lane::is_stream_congested` |
//! | the input of a connection | the client to read, or fewer outstanding replies | `Connection::has_reply_backpressure` |
//! | | earlier pushes | `lane/turn/push_barrier.rs` |
//! | a request that has begun | a locked slot | `net/locks` |
//! | | room for its long reply | `replies/deferred.rs` |
//! | | room for its notifications, if it has very many keys | `pubsub/backpressure.rs` |
//! | | a cold or long compressed value | `cold/queues.rs` |
//! | | a primary for its shard, in the layout `spread` | `nodes/held.rs` |
//! | | a link to another node | `nodes/connectivity.rs` |
//! | | the other node to read that link, which it does not while its journal or compression is behind | `lane/turn/links.rs` |
//! | | the lagging replicas of its shard, if it comes from another node | `nodes/delays.rs` |
//! | | the other node to learn this node's ACL users | `nodes/users.rs` |
//! | | the answer of another node, or the loss of that node | `nodes/in_flight.rs` |
//! | | a change of a key, a lease or a load from an origin | `wait/blocked.rs` |
//! | its reply | the journal, or the replicas in the layout `single` | `held_output.rs` |
//! | | the replicas in the layout `spread` | `nodes/required_acks.rs` |
//! | | the origin of a write-through | `caching/write_waits.rs` |

use std::collections::VecDeque;

use ringlane_base::Millis;
use ringlane_io::ring::ConnectionId;

use crate::clients::connection::{Connection, Connections};
use crate::nodes::reads::FreshnessWait;
use crate::pubsub::waits::RoomWait;
use crate::shared::starting::Missing;

/// Why a connection is parked. Several reasons can hold at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    // An event outside the connection ends each of the following reasons, so the connection waits in a queue of
    // `Parked`.
    /// Its next command is a write, and the disk thread is behind. `disk/adapter.rs` unparks it. Writes are refused
    /// once the backlog has been full for `BACKLOG_WAIT_MS_MAX`.
    Journal,
    /// Its next command is a write of a memcached client, and the server is loading. Such a client may never see `LOADING`.
    /// `disk/adapter.rs` unparks it when the data is loaded.
    Loading,
    /// Its next command is a write, and the cold file or compression is behind. `cold/adapter.rs` unparks it, at the
    /// latest `WRITE_DELAY_MS_MAX` after the first such write.
    ColdFile,
    /// Its next command is a write, and the replicas of its shard lag. `nodes/adapter/lag.rs` unparks it, at the latest after `LAG_WAIT_MS_MAX`.
    Lag,
    /// Its next command may cause messages, and their queue to a lane or node is full. `pubsub/backpressure.rs` unparks
    /// it once there is room, or the link to that node has failed.
    Messages,
    /// Its next command needs a primary, or something that a starting node lacks. `lane/turn/role_check.rs` unparks it, at the
    /// latest after `Nodes::primary_wait_ms_max`. A connection that is relayed leaves the queue, and keeps this reason.
    Primary,
    /// Its next command is a read whose replica is not fresh enough. `nodes/adapter/replication.rs` unparks it, at the
    /// latest at `FreshnessWait::deadline`.
    FreshReplica,
    /// CLIENT PAUSE holds its next command. `execute/pause.rs` unparks it, at the latest after the timeout of the pause.
    Pause,
    /// Its next command is an MGET of many keys, and too many others are under way. `replies/wide_reads.rs` unparks it in its
    /// turn. While none of them finishes, it unparks one connection at a time.
    WideReads,
    /// It is not read and fetches no long reply, because the client budget is spent. `memory/waiting.rs` unparks it when
    /// there is room, or when its turn for the overdraft has come.
    Budget,
    /// It is not read until the lane can reserve memory from the node's account again. `lane/turn/sources.rs` unparks
    /// it. There is no deadline.
    MemoryCredit,

    // The connection's own commands end the following reasons, so they need neither a queue nor a deadline.
    /// A command is under way that later ones must not overtake, such as BLPOP or one over several lanes.
    Command,
    /// Its next command could overtake requests that have not been answered. The last of their replies unparks it.
    Replies,
    /// It is not read, because much of its input has not run yet.
    InputFull,
}

const QUEUES: usize = Reason::Command as usize;

/// The reasons for which one connection is parked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Reasons(u16);

impl Reasons {
    const STOP_COMMANDS: Self = Self::of(&[
        Reason::Journal,
        Reason::Loading,
        Reason::ColdFile,
        Reason::Lag,
        Reason::Messages,
        Reason::Primary,
        Reason::Pause,
        Reason::WideReads,
        Reason::FreshReplica,
        Reason::Command,
        Reason::Replies,
    ]);
    const SUSPEND_TIMEOUT: Self = Self::of(&[
        Reason::Journal,
        Reason::Loading,
        Reason::ColdFile,
        Reason::Lag,
        Reason::Messages,
        Reason::Primary,
        Reason::Pause,
        Reason::WideReads,
        Reason::Budget,
        Reason::Command,
    ]);

    const fn of(reasons: &[Reason]) -> Self {
        match reasons {
            [] => Self(0),
            [first, rest @ ..] => Self(bit(*first) | Self::of(rest).0),
        }
    }

    #[inline]
    pub fn has(self, reason: Reason) -> bool {
        self.0 & bit(reason) != 0
    }

    pub fn has_other_than(self, reason: Reason) -> bool {
        self.0 & !bit(reason) != 0
    }

    #[inline]
    pub fn stops_commands(self) -> bool {
        self.0 & Self::STOP_COMMANDS.0 != 0
    }

    /// Whether the connection is in one of the queues of `Parked`.
    pub fn is_queued(self) -> bool {
        self.0.trailing_zeros() < QUEUES as u32
    }

    /// Whether the client waits for the server, so that the setting `timeout` does not close it.
    pub fn suspends_timeout(self) -> bool {
        self.0 & Self::SUSPEND_TIMEOUT.0 != 0
    }

    /// Adds a reason that needs no queue.
    #[inline]
    pub fn add(&mut self, reason: Reason) {
        debug_assert!(reason as usize >= QUEUES, "only `Parked::park` adds {reason:?}");
        self.0 |= bit(reason);
    }

    #[inline]
    pub fn remove(&mut self, reason: Reason) {
        self.0 &= !bit(reason);
    }

    #[inline]
    pub fn set(&mut self, reason: Reason, holds: bool) {
        if holds { self.add(reason) } else { self.remove(reason) }
    }
}

#[inline]
const fn bit(reason: Reason) -> u16 {
    1 << reason as u16
}

/// An entry in a queue of `Parked`. Only `Messages`, `Primary` and `FreshReplica` have a condition or a deadline for each
/// connection. For the other reasons, these apply to the whole queue.
#[derive(Clone, Copy)]
pub enum Wait {
    Journal,
    Loading,
    ColdFile,
    Lag,
    Messages(RoomWait),
    Primary(PrimaryWait),
    FreshReplica(FreshnessWait),
    Pause,
    WideRead { bytes: usize },
    Budget,
    MemoryCredit,
}

impl Wait {
    fn reason(self) -> Reason {
        match self {
            Self::Journal => Reason::Journal,
            Self::Loading => Reason::Loading,
            Self::ColdFile => Reason::ColdFile,
            Self::Lag => Reason::Lag,
            Self::Messages(_) => Reason::Messages,
            Self::Primary(_) => Reason::Primary,
            Self::FreshReplica(_) => Reason::FreshReplica,
            Self::Pause => Reason::Pause,
            Self::WideRead { .. } => Reason::WideReads,
            Self::Budget => Reason::Budget,
            Self::MemoryCredit => Reason::MemoryCredit,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct PrimaryWait {
    /// The start of the wait. The deadline is computed from it at each check, because the time limit can change.
    pub since: Millis,
    /// There has been no reachable primary at some time during the wait.
    pub has_stalled: bool,
    /// Set if the command waits for data that this starting node lacks, and not for a primary. It is then not relayed.
    pub missing: Option<Missing>,
}

/// The parked connections of a lane, by reason and in the order of their arrival. Some may have closed since.
#[derive(Default)]
pub struct Parked([VecDeque<(ConnectionId, Wait)>; QUEUES]);

impl Parked {
    pub fn park(&mut self, connection: &mut Connection, wait: Wait) {
        connection.parked.0 |= bit(wait.reason());
        self.put_back(connection.id, wait);
    }

    /// Parks a connection unless it is parked for that reason already.
    pub fn park_once(&mut self, connection: &mut Connection, wait: Wait) {
        if !connection.parked.has(wait.reason()) {
            self.park(connection, wait);
        }
    }

    #[inline]
    pub fn count(&self, reason: Reason) -> usize {
        self.0[reason as usize].len()
    }

    /// Returns the connection that has waited longest.
    pub fn first(&self, reason: Reason) -> Option<ConnectionId> {
        self.0[reason as usize].front().map(|(id, _)| *id)
    }

    /// Returns up to `count` connections from the end of a queue, in their order.
    pub fn latest(&self, reason: Reason, count: usize) -> impl Iterator<Item = ConnectionId> {
        let queue = &self.0[reason as usize];
        queue.range(queue.len().saturating_sub(count)..).map(|(id, _)| *id)
    }

    /// Takes a connection out of a queue. The search begins at the end.
    pub fn forget(&mut self, reason: Reason, id: ConnectionId) {
        let queue = &mut self.0[reason as usize];
        queue.iter().rposition(|(other, _)| *other == id).and_then(|at| queue.remove(at));
    }

    /// Takes the first connection out of a queue. It stays parked until `put_back` continues its wait.
    pub fn skip_first(&mut self, reason: Reason) {
        self.0[reason as usize].pop_front();
    }

    /// Unparks the connection that has waited longest.
    #[inline]
    pub fn unpark_next(
        &mut self,
        reason: Reason,
        connections: &mut Connections,
    ) -> Option<(ConnectionId, Wait)> {
        self.0[reason as usize].pop_front().inspect(|(id, _)| unpark(*id, reason, connections))
    }

    /// Unparks the connection that has waited least.
    pub fn unpark_last(
        &mut self,
        reason: Reason,
        connections: &mut Connections,
    ) -> Option<(ConnectionId, Wait)> {
        self.0[reason as usize].pop_back().inspect(|(id, _)| unpark(*id, reason, connections))
    }

    /// Unparks the connections whose waits are over.
    pub fn unpark_if(
        &mut self,
        reason: Reason,
        connections: &mut Connections,
        mut is_over: impl FnMut(Wait) -> bool,
    ) -> Vec<ConnectionId> {
        let mut unparked = Vec::new();
        self.0[reason as usize].retain(|&(id, wait)| {
            let is_over = is_over(wait);
            if is_over {
                unpark(id, reason, connections);
                unparked.push(id);
            }
            !is_over
        });
        unparked
    }

    /// Takes out a queue, so that the caller can check its waits while borrowing the whole lane. Its connections stay
    /// parked.
    pub fn take(&mut self, reason: Reason) -> VecDeque<(ConnectionId, Wait)> {
        std::mem::take(&mut self.0[reason as usize])
    }

    /// Continues a wait that `take` has returned.
    pub fn put_back(&mut self, id: ConnectionId, wait: Wait) {
        self.0[wait.reason() as usize].push_back((id, wait));
    }

    pub fn forget_closed(&mut self, reason: Reason, connections: &mut Connections) {
        self.0[reason as usize].retain(|(id, _)| connections.get(*id).is_some());
    }
}

fn unpark(id: ConnectionId, reason: Reason, connections: &mut Connections) {
    if let Some(connection) = connections.get(id) {
        connection.parked.remove(reason);
    }
}
