//! This module holds the blocked commands of a lane, and a queue for each key that they wait for.

use std::collections::{BTreeSet, HashMap, HashSet};

use ringlane_base::{LaneId, Millis, Slot};
use ringlane_command::Wait;
use ringlane_command::{CommandSpec, Keys};
use ringlane_hooks::rule::{self, Rule};
use ringlane_io::clock;
use ringlane_io::ring::ConnectionId;
use ringlane_message::parcel::{Parcel, ReturnTo};
use ringlane_message::waits::{Number, Unblock};
use ringlane_store::{OwnedKey, Stamp};

use crate::nodes::sent::RequestId;
use crate::nodes::wire::id_of;
use crate::wait::lease_tasks::LeaseTasks;

/// The number of low bits in a `Number` that identify the lane that issued it.
const LANE_BITS: u32 = 10;

/// A command that waits for keys of this lane.
pub struct Waiter {
    pub(super) runner: Runner,
    pub keys: Vec<OwnedKey>,
    pub(super) times: Times,
    /// The command is also woken, so that it can fail, when one of its keys is removed or changes its type.
    pub(super) needs_keys: bool,
    /// The store's latest stamp when the command began to wait. A lease or a load with a greater token began later.
    pub(super) since: Stamp,
}

impl Waiter {
    /// Returns the coordinating lane, if the command's keys are on several lanes.
    pub fn coordinator_lane(&self) -> Option<LaneId> {
        match self.runner {
            Runner::Here(..) => None,
            Runner::Coordinated { lane, .. } => Some(lane),
        }
    }

    /// Whether this command, once woken, may run ahead of the requests that wait for its changed key. Their
    /// connections' later commands for other slots may have run already, so this is safe only if it affects no other
    /// slot.
    pub(super) fn may_pass_requests(&self) -> bool {
        !rule::holds(Rule::MoveKeepsOrder)
            || match &self.runner {
                Runner::Here(_, parcel) => is_pop(parcel.requests[0].spec) || self.has_one_slot(),
                Runner::Coordinated { is_pop, .. } => *is_pop,
            }
    }

    pub(super) fn has_one_slot(&self) -> bool {
        self.keys.iter().all(|key| key.slot == self.keys[0].slot)
    }
}

/// Whether a blocking command takes from one of its keys and leaves the others alone. The remaining blocking commands
/// move an element, or read several streams.
pub(super) fn is_pop(spec: &CommandSpec) -> bool {
    !matches!(spec.keys, Keys::FirstTwo | Keys::Streams)
}

/// Times at which a blocked command runs though no key has changed, by the steady clock.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Times {
    /// The timeout, at which the command gets an empty reply.
    pub(super) until: Option<Millis>,
    /// The time of the next attempt, though no key has changed.
    pub(super) again: Option<Millis>,
}

impl Times {
    pub(super) fn of(wait: &Wait) -> Self {
        Self { until: wait.until, again: wait.again }
    }

    pub(super) fn next(self) -> Option<Millis> {
        self.until.into_iter().chain(self.again).min()
    }

    pub(super) fn is_over(self, now: Millis) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    /// Whether an attempt is due no later than the timeout.
    pub(super) fn tries_first(self) -> bool {
        self.again.is_some() && self.again == self.next()
    }
}

pub(super) enum Runner {
    /// This lane owns all keys and runs the command. The fields are the client's lane and a parcel with only this
    /// command.
    Here(LaneId, Box<Parcel>),
    /// The keys are on several lanes. `lane` coordinates the command, and must be notified of changes.
    Coordinated { lane: LaneId, is_pop: bool },
}

/// A blocked command over several lanes that this lane coordinates. It runs again when one of the lanes reports a
/// changed key.
pub(super) struct Coordinated {
    pub(super) connection: ConnectionId,
    pub(super) sequence: u32,
    /// None while the command is running.
    pub(super) commands: Option<Box<Parcel>>,
    pub(super) lanes: Vec<LaneId>,
    pub(super) times: Times,
    pub(super) needs_keys: bool,
    /// The timeout expired while the command was running.
    pub(super) expired: bool,
}

/// The maximum number of disconnected clients that are remembered. Forgetting one delays other readers by the duration
/// of one lease.
const DEPARTED_MAX: usize = 65_536;

/// Identifies the reads of a disconnected client: by connection within this node, or by request for another node.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Departed {
    Connection(ConnectionId),
    Request(RequestId),
}

/// The waiting commands of a lane.
#[derive(Default)]
pub struct Blocked {
    pub(super) waiters: HashMap<Number, Waiter>,
    pub(super) coordinated: HashMap<Number, Coordinated>,
    /// The changed keys for which waking the blocked commands is paused, each with the position that it has reached.
    pub(super) wake_orders: HashMap<OwnedKey, WakeOrder>,
    /// Unblock requests for commands that were still waiting for a locked slot, and so had not blocked yet.
    pub(super) ended_early: HashMap<(LaneId, ReturnTo), Unblock>,
    /// The connections of this lane whose blocked commands are being interrupted. `cancel::repeat` repeats the request
    /// on each tick.
    pub(super) unblocking: Vec<ConnectionId>,
    /// The clients that have disconnected while their reads may still wait here. Those reads take no leases.
    departed: HashSet<(LaneId, Departed)>,
    /// The queue of each key.
    pub(super) queues: HashMap<OwnedKey, Queue>,
    /// The next timeout or scheduled retry of each command, in time order.
    pub(super) timeouts: BTreeSet<(Millis, Number)>,
    /// Clients of this lane whose command may be waiting, here or elsewhere, by their ids.
    pub(super) clients: HashMap<u64, ConnectionId>,
    /// The keys for which waking is paused at a command of this lane, because that command's slots are locked.
    pub(super) deferred: Vec<OwnedKey>,
    /// The commands whose rights `revoked` has yet to recheck after a change of the users. `reviewed_epoch` is the
    /// version of the users (`Logins::epoch`) for which that check began.
    unreviewed: Vec<Number>,
    reviewed_epoch: u64,
    last: Number,
    pub(super) lease_tasks: LeaseTasks,
}

impl Blocked {
    pub fn lease_tasks(&mut self) -> &mut LeaseTasks {
        &mut self.lease_tasks
    }

    /// Returns the earliest timeout, by the steady clock.
    pub fn next_timeout(&self) -> Option<Millis> {
        self.timeouts.first().map(|(at, _)| *at)
    }

    /// The number of blocked commands whose keys are all here or that this lane coordinates. Each command counts once
    /// over all lanes.
    pub fn commands(&self) -> usize {
        let here = |waiter: &&Waiter| matches!(waiter.runner, Runner::Here(..));
        self.waiters.values().filter(here).count() + self.coordinated.len()
    }

    pub fn note_departed(&mut self, from: LaneId, departed: Departed) {
        if self.waiters.is_empty() || self.departed.len() == DEPARTED_MAX {
            self.departed = HashSet::new();
        }
        self.departed.insert((from, departed));
    }

    pub(super) fn has_departed(&self, from: LaneId, return_to: ReturnTo) -> bool {
        let ReturnTo::Place { connection, .. } = return_to else { return false };
        [Departed::Connection(connection), Departed::Request(id_of(return_to))]
            .into_iter()
            .any(|it| self.departed.contains(&(from, it)))
    }

    /// Returns the next command that has not been checked against the users of this `Logins::epoch`.
    pub(super) fn next_to_review(&mut self, epoch: u64) -> Option<Number> {
        if self.unreviewed.is_empty() && std::mem::replace(&mut self.reviewed_epoch, epoch) != epoch
        {
            self.unreviewed = self.waiters.keys().copied().collect();
        }
        self.unreviewed.pop()
    }

    /// Returns the number of keys that blocked commands wait for.
    pub fn keys(&self) -> usize {
        self.queues.len()
    }

    /// The number of keys with a blocked command that must also be notified when the key is removed.
    pub fn keys_needed(&self) -> usize {
        self.queues.values().filter(|queue| !queue.needing.is_empty()).count()
    }

    /// Returns the number for a newly blocked command, which is greater than all earlier ones and orders commands by
    /// arrival across lanes. It reads the clock, because the lane's cached time is stale after the thread was
    /// descheduled, and a command that reached another lane earlier must sort first.
    pub(super) fn number(&mut self, lane: LaneId) -> Number {
        self.last = (self.last + 1).max(clock::boot_us());
        self.last << LANE_BITS | u64::from(lane.0)
    }

    /// Schedules a command for the earlier of its `times`.
    pub(super) fn set_timer(&mut self, times: Times, number: Number) {
        if let Some(next) = times.next() {
            self.timeouts.insert((next, number));
        }
    }

    pub(super) fn end_timer(&mut self, times: Times, number: Number) {
        if let Some(next) = times.next() {
            self.timeouts.remove(&(next, number));
        }
    }

    /// Finds the blocked command of the lane `from` whose reply is addressed to `place`.
    pub(super) fn find(&self, from: LaneId, place: ReturnTo) -> Option<Number> {
        let is_it = |waiter: &Waiter| match &waiter.runner {
            Runner::Here(lane, parcel) => *lane == from && parcel.requests[0].return_to == place,
            Runner::Coordinated { .. } => false,
        };
        let is_at_place = |command: &Coordinated| {
            let Coordinated { connection, sequence, .. } = *command;
            place == ReturnTo::Place { connection, sequence }
        };
        let here = self.waiters.iter().find(|(_, waiter)| is_it(waiter)).map(|(number, _)| *number);
        // Commands that this lane coordinates come from its own connections.
        here.or_else(|| {
            self.coordinated
                .iter()
                .find(|(_, command)| is_at_place(command))
                .map(|(number, _)| *number)
        })
    }
}

/// The blocked commands of a key, the oldest first.
#[derive(Default)]
pub struct Queue {
    pub all: BTreeSet<Number>,
    /// The commands of `all` that must also be notified when the key is removed.
    pub needing: BTreeSet<Number>,
}

/// The progress of waking a changed key's blocked commands, which are retried one at a time, oldest first.
#[derive(Clone, Copy, Debug, Default)]
pub struct WakeOrder {
    /// The command that is being retried, or was retried last. Waking pauses while another lane runs that command, and
    /// while its slots are locked.
    pub(super) current: Number,
    pub(super) restarts: usize,
    /// The key has changed again, so waking restarts after it reaches the end of the queue.
    pub(super) changed: bool,
}

impl Blocked {
    /// Whether an older command must try first for one of the keys that this one waits for.
    pub fn is_behind(&self, number: Number) -> bool {
        let keys = self.waiters.get(&number).map_or(&[][..], |waiter| &waiter.keys);
        keys.iter().any(|key| self.wake_orders.get(key).is_some_and(|walk| walk.current < number))
    }

    /// Whether this command may overtake the requests for a slot, because the commands that are blocked on a changed
    /// key in that slot are being woken, and it has not finished its retry yet.
    pub fn is_woken_at(&self, number: Number, slot: Slot) -> bool {
        let is_woken = |key: &OwnedKey| {
            key.slot == slot && self.wake_orders.get(key).is_some_and(|it| it.current <= number)
        };
        self.waiters
            .get(&number)
            .is_some_and(|it| it.may_pass_requests() && it.keys.iter().any(is_woken))
    }

    /// Removes and returns the keys for which waking is paused at this command, each with its position.
    pub fn take_wake_orders(&mut self, number: Number) -> Vec<(OwnedKey, WakeOrder)> {
        self.wake_orders.extract_if(|_, walk| walk.current == number).collect()
    }
}
