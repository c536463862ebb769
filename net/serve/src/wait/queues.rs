//! This module holds the blocked commands of a lane, and a queue for each key that they wait for.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::ops::Range;

use ringlane_base::{ClientId, LaneId, Millis, Slot};
use ringlane_command::Wait;
use ringlane_command::blocking::Condition;
use ringlane_command::{CommandSpec, Keys};
use ringlane_hooks::rule::{self, Rule};
use ringlane_io::clock;
use ringlane_io::ring::ConnectionId;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_message::waits::{Number, Unblock};
use ringlane_store::{OwnedKey, Stamp};

use crate::nodes::sent::RequestId;
use crate::nodes::wire::id_of;
use crate::wait::key_queues::{KeyQueues, Position};
use crate::wait::lease_tasks::LeaseTasks;
use crate::wait::map::Map;
use crate::wait::wakes::Wakes;

/// The number of low bits in a `Number` that identify the lane that issued it.
const LANE_BITS: u32 = 10;

/// A command that waits for keys of this lane.
pub struct Waiter {
    pub(super) runner: Runner,
    pub keys: Vec<OwnedKey>,
    pub(super) times: Times,
    /// The position of each key among the arguments, and what the command needs of it. The destination of a move is the
    /// last key, and has no condition.
    pub(super) conditions: Vec<(usize, Condition)>,
    /// The command has been told to try again, and has not done so yet.
    pub(super) is_called: bool,
    /// Its next attempt is the last.
    pub(super) is_expired: bool,
    /// The store's latest stamp when the command began to wait. A lease or a load with a greater token began later.
    pub(super) since: Stamp,
}

impl Waiter {
    pub(super) fn new(
        runner: Runner,
        keys: Vec<OwnedKey>,
        conditions: Vec<(usize, Condition)>,
        times: Times,
        since: Stamp,
    ) -> Self {
        Self { runner, keys, times, conditions, is_called: false, is_expired: false, since }
    }

    /// The keys that the command waits for.
    pub(super) fn sources(&self) -> &[OwnedKey] {
        &self.keys[..self.conditions.len()]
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
    /// How the command ends unless its running attempt finds something.
    pub(super) ending: Option<Unblock>,
}

impl Coordinated {
    fn return_to(&self) -> ReturnTo {
        ReturnTo::Place { connection: self.connection, sequence: self.sequence }
    }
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
    pub(super) waiters: BTreeMap<Number, Waiter>,
    pub(super) coordinated: BTreeMap<Number, Coordinated>,
    /// The commands that this lane runs or coordinates, by the lane and the place to which their replies go.
    places: Map<(LaneId, ReturnTo), Number>,
    pub(super) wakes: Wakes,
    /// Unblock requests for commands that were still waiting for a locked slot, and so had not blocked yet.
    pub(super) ended_early: HashMap<(LaneId, ReturnTo), Unblock>,
    /// The connections of this lane whose blocked commands are being interrupted. `cancel::repeat` repeats the request
    /// on each tick.
    pub(super) unblocking: Vec<ConnectionId>,
    /// The clients that have disconnected while their reads may still wait here. Those reads take no leases.
    departed: HashSet<(LaneId, Departed)>,
    /// The clients whose leases have been released, each with the newest command that was waiting then. A later one is
    /// from the next connection with that number.
    released: BTreeMap<ClientId, Number>,
    /// The queue of each key.
    pub(super) queues: KeyQueues,
    /// The next timeout or scheduled retry of each command, in time order.
    pub(super) timeouts: BTreeSet<(Millis, Number)>,
    /// Clients of this lane whose command may be waiting, here or elsewhere, by their ids.
    pub(super) clients: BTreeMap<u64, ConnectionId>,
    /// The commands whose rights `revoked` has yet to recheck after a change of the users. `reviewed_epoch` is the
    /// version of the users (`Logins::epoch`) for which that check began.
    unreviewed: Range<Number>,
    reviewed_epoch: u64,
    last: Number,
    pub(super) lease_tasks: LeaseTasks,
}

impl Blocked {
    #[inline]
    pub fn wakes(&self) -> &Wakes {
        &self.wakes
    }

    pub fn lease_tasks(&mut self) -> &mut LeaseTasks {
        &mut self.lease_tasks
    }

    /// Returns the earliest timeout, by the steady clock.
    pub fn next_timeout(&self) -> Option<Millis> {
        self.timeouts.first().map(|(at, _)| *at).into_iter().chain(self.queues.next_alarm()).min()
    }

    /// The number of blocked commands whose keys are all here or that this lane coordinates. Each command counts once
    /// over all lanes.
    pub fn commands(&self) -> usize {
        self.places.len()
    }

    pub fn note_departed(&mut self, from: LaneId, departed: Departed) {
        if self.waiters.is_empty() || self.departed.len() == DEPARTED_MAX {
            self.departed = HashSet::new();
        }
        self.departed.insert((from, departed));
    }

    /// Records that a client has left, even if its last reads had not begun when its input ended.
    pub(super) fn note_released(&mut self, client: ClientId) {
        if self.waiters.is_empty() || self.released.len() == DEPARTED_MAX {
            self.released.clear();
        }
        self.released.insert(client, self.newest());
    }

    pub(super) fn has_departed(&self, from: LaneId, request: &Request, number: Number) -> bool {
        let ReturnTo::Place { connection, .. } = request.return_to else { return false };
        self.released.get(&request.client_at(from)).is_some_and(|newest| number <= *newest)
            || [Departed::Connection(connection), Departed::Request(id_of(request.return_to))]
                .into_iter()
                .any(|it| self.departed.contains(&(from, it)))
    }

    /// Returns the next command that has not been checked against the users of this `Logins::epoch`.
    pub(super) fn next_to_review(&mut self, epoch: u64) -> Option<Number> {
        if self.unreviewed.is_empty() && std::mem::replace(&mut self.reviewed_epoch, epoch) != epoch
        {
            self.unreviewed = 0..self.newest() + 1;
        }
        let next = self.waiters.range(self.unreviewed.clone()).next_back().map(|(it, _)| *it);
        self.unreviewed.end = next.unwrap_or(0);
        next
    }

    /// Returns the number of keys that blocked commands wait for.
    pub fn keys(&self) -> usize {
        self.queues.keys()
    }

    /// The number of keys with a blocked command that must also be notified when the key is removed.
    pub fn keys_needed(&self) -> usize {
        self.queues.keys_needed()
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
        self.places.get(&(from, place)).copied()
    }

    /// The greatest number of any command that waits for keys of this lane.
    pub(super) fn newest(&self) -> Number {
        self.waiters.last_key_value().map_or(0, |(number, _)| *number)
    }

    pub(super) fn add(&mut self, number: Number, mut waiter: Waiter) {
        // A pending entry that becomes claimable is for the oldest reader, so its key keeps that time.
        let is_of_group = matches!(waiter.conditions.first(), Some((_, Condition::Group(_))));
        let alarm = waiter.times.again.take_if(|_| is_of_group);
        for (key, (_, condition)) in waiter.keys.iter().zip(&waiter.conditions) {
            self.queues.add(key, Position { condition: condition.clone(), number });
            if let Some(at) = alarm {
                self.queues.set_alarm(key, at);
            }
        }
        if let Runner::Here(from, parcel) = &waiter.runner {
            *self.places.get_or_default(&(*from, parcel.requests[0].return_to)) = number;
        }
        self.set_timer(waiter.times, number);
        self.waiters.insert(number, waiter);
    }

    /// Removes a command, and passes each key for which no other waits to `forget`.
    pub(super) fn remove(
        &mut self,
        number: Number,
        mut forget: impl FnMut(&OwnedKey),
    ) -> Option<Waiter> {
        let waiter = self.waiters.remove(&number)?;
        for (key, (_, condition)) in waiter.keys.iter().zip(&waiter.conditions) {
            if self.queues.remove(key, &Position { condition: condition.clone(), number }) {
                forget(key);
            }
        }
        if let Runner::Here(from, parcel) = &waiter.runner {
            self.places.remove(&(*from, parcel.requests[0].return_to));
        }
        self.end_timer(waiter.times, number);
        self.wakes.review(waiter.sources());
        Some(waiter)
    }

    pub(super) fn add_coordinated(&mut self, lane: LaneId, number: Number, command: Coordinated) {
        *self.places.get_or_default(&(lane, command.return_to())) = number;
        self.set_timer(command.times, number);
        self.coordinated.insert(number, command);
    }

    /// Removes a command that `lane`, which is this one, has coordinated. Returns the lanes at which it has waited.
    pub fn remove_coordinated(&mut self, lane: LaneId, number: Number) -> Vec<LaneId> {
        let Some(command) = self.coordinated.remove(&number) else { return Vec::new() };
        self.places.remove(&(lane, command.return_to()));
        self.end_timer(command.times, number);
        command.lanes
    }

    /// Notes that a command has had its slots, and goes on waiting.
    pub(super) fn end_call(&mut self, number: Number) {
        if let Some(waiter) = self.waiters.get_mut(&number) {
            waiter.is_called = false;
            self.wakes.review(waiter.sources());
        }
    }

    /// Returns, in ascending order, the slots at which a command may overtake the requests that a reservation holds back.
    pub fn woken_slots(&self, number: Number) -> Vec<Slot> {
        let waiter = self.waiters.get(&number).filter(|it| it.may_pass_requests());
        let keys = waiter.into_iter().flat_map(Waiter::sources);
        let mut slots: Vec<Slot> = keys.filter(|it| self.wakes.has(it)).map(|it| it.slot).collect();
        slots.sort_unstable();
        slots
    }
}
