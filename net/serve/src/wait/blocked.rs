//! This module runs blocking commands, such as BLPOP and XREAD BLOCK. A command that finds nothing waits at the lane of
//! its keys, until `wake_order` picks it or its time is up. `coordinated` has those whose keys are on several lanes.

use ringlane_base::{LaneId, Slot};
use ringlane_command::blocking::conditions;
use ringlane_command::{Args, CommandError, Flags, Wait};
use ringlane_io::reply_buffer::{Mark, Stretch};
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::{ExecOptions, Outcome, Slices};
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_message::waits::{Number, UNBLOCKED, Unblock};
use ringlane_session::reply::RespReply;
use ringlane_store::{OwnedKey, Store};

use crate::access::waiting;
use crate::clients::parked::Reason;
use crate::execute::counted::Counted;
use crate::execute::visit::Visit;
use crate::lane::state::LaneState;
use crate::offload::offloads::Offload;
use crate::wait::attempt::{Attempt, for_retries, run_waiting};
use crate::wait::key_watchers::Watcher;
use crate::wait::lease_tasks::{has_outwaited_lease, lease_update, queued_update};
use crate::wait::queues::{Runner, Times, Waiter};

/// The maximum number of blocked commands that time out in one slice.
pub const ENDED_PER_SLICE: usize = 64;
/// The maximum number of unblock requests that are remembered for commands that have not blocked yet, because they
/// still wait for a locked slot or a cold value.
const ENDED_EARLY_MAX: usize = 4096;

/// With this many blocked commands, further reads do not wait for leases or origins.
const FILL_WAITERS_MAX: usize = 65_536;

/// A command that waits for a lock or a lease is postponed by this time while the lane does not serve its key. One
/// that waits for a lock is also postponed during CLIENT PAUSE, because taking the lock is a write.
const POSTPONED_MS: u64 = 20;

/// The outcome of an attempt.
enum Tried {
    /// The command is answered.
    Ended,
    /// No data was available, so the command keeps waiting.
    Waits(Box<Parcel>, Box<Wait>),
    /// The command runs on a helper thread.
    Offload,
}

impl LaneState {
    /// Records the lane on which a blocking command will wait, and parks its connection.
    pub fn begin_blocking(&mut self, id: ConnectionId, lane: LaneId) {
        let connection = self.clients.connections.running(id);
        connection.parked.add(Reason::Command);
        connection.blocked = Some((connection.replies.next_place(), lane));
        self.watchers.blocked.clients.insert(connection.session.id, id);
    }

    /// Unparks the connection if `sequence` identifies the reply of its blocked command.
    pub fn end_blocking(&mut self, id: ConnectionId, sequence: u32) {
        let Some(connection) = self.clients.connections.get(id) else { return };
        if connection.blocked.is_some_and(|(place, _)| place == sequence) {
            connection.blocked = None;
            if let Some(command) = &mut connection.session.blocked_command {
                command.end();
            }
            connection.parked.remove(Reason::Command);
            let client = connection.session.id;
            self.watchers.blocked.clients.remove(&client);
        }
    }

    /// Ends the client's blocked command. Returns false if the client is on another lane or is not blocked.
    pub fn unblock_client(&mut self, client: u64, how: Unblock) -> bool {
        let id = self.watchers.blocked.clients.get(&client).copied();
        let Some(connection) = id.and_then(|id| self.clients.connections.get(id)) else {
            return false;
        };
        let id = connection.id;
        if connection.requested_ending().is_none() {
            self.watchers.blocked.unblocking.push(id);
        }
        connection.unblocked = connection.blocked.map(|(place, _)| (place, how));
        self.unblock_connection(id, how)
    }

    /// Runs a blocking command from another lane's parcel or from a local client. Returns true if it is offloaded
    /// instead. `left_ms` is its remaining timeout, if it has already waited elsewhere.
    pub fn run_blocking(
        &mut self,
        from: LaneId,
        request: &Request,
        args: Args<'_>,
        left_ms: Option<u64>,
    ) -> bool {
        if request.spec.flags.contains(Flags::QUORUM) {
            // The command takes a lock. If that lock has expired, it is removed now, so that the commands that already
            // wait for it get it first.
            let key = self.store.key(request.database, &args[1]);
            self.store.peek_shape(&key);
            self.notify_key_changes();
        }
        let alone = Parcel::of_one(*request, args);
        match self.attempt(from, alone, Attempt::First) {
            Tried::Ended => false,
            Tried::Offload => true,
            Tried::Waits(parcel, mut wait) => {
                let left = left_ms.map(|left| self.store.now().steady.plus(left));
                wait.until = wait.until.into_iter().chain(left).min();
                self.block(from, parcel, &wait);
                self.notify_key_changes(); // Some keys may have been found to have expired.
                false
            }
        }
    }

    /// Runs the only command of a parcel, and sends its reply unless it has to wait.
    fn attempt(&mut self, from: LaneId, mut parcel: Box<Parcel>, attempt: Attempt) -> Tried {
        let request = parcel.requests[0];
        if attempt != Attempt::First
            && let Err(error) = waiting::check(self, from, &parcel, &request)
        {
            self.answer_error(from, parcel, &error);
            return Tried::Ended;
        }
        let mut replies = std::mem::take(&mut parcel.replies);
        let start = replies.mark();
        let mut slices = Slices::new();
        parcel.slices(&request, &mut slices);
        let args = Args::new(&slices, &parcel.blobs);
        // The duration is recorded where the command was dispatched, because it may run many times.
        let counted = Counted::Error;
        let visit =
            Visit { counted, ..Visit::of(from, &request, args, self.config.handler_limits) };
        let options = ExecOptions { client: request.client_at(from), ..visit.options };
        let mut waits = None;
        let ran = self.visit_store(&visit, &mut replies, &mut 0, |store, _, out| {
            let mut run =
                |store: &mut Store| run_waiting(store, &request, args, options, attempt, out);
            let is_counted =
                attempt != Attempt::First && request.spec.flags.contains(Flags::AWAITS_FILL);
            let result = if is_counted { store.repeating(run) } else { run(store) };
            result.unwrap_or_else(|wait| {
                waits = Some(wait);
                Outcome::Offload
            })
        });
        drop(slices);
        parcel.replies = replies;
        match (ran, waits) {
            (_, Some(wait)) => Tried::Waits(parcel, wait),
            (Outcome::Offload, None) => {
                self.begin_offload(Offload::of_request(from, parcel, None));
                Tried::Offload
            }
            (Outcome::Fine | Outcome::Failed, None) => {
                if let Some(note) = lease_update(&self.store, from, &parcel, None) {
                    self.watchers.blocked.lease_tasks.send(
                        self.lane,
                        from,
                        note,
                        &mut self.exchange.mailer,
                    );
                }
                // One write can wake many readers, and their replies cannot wait for their clients.
                if attempt == Attempt::Again
                    && !request.spec.may_replicate()
                    && start == Mark::default()
                {
                    self.clients.client_memory.budget().equal_outputs().share(&mut parcel.replies);
                }
                let to = parcel.replies.mark();
                parcel.answers.push((request.return_to, Stretch { from: start, to }));
                parcel.clear_requests();
                self.deliver(from, parcel);
                Tried::Ended
            }
        }
    }

    /// Puts a command into the queues of its keys.
    fn block(&mut self, from: LaneId, parcel: Box<Parcel>, wait: &Wait) {
        let now = self.store.now().steady;
        let is_crowded = self.watchers.blocked.waiters.len() >= FILL_WAITERS_MAX
            && parcel.requests[0].spec.flags.contains(Flags::AWAITS_FILL);
        if is_crowded || wait.until.is_some_and(|until| until <= now) {
            self.attempt(from, parcel, Attempt::Last);
            return;
        }
        let parcel = for_retries(parcel, wait);
        let request = parcel.requests[0];
        let mut slices = Slices::new();
        parcel.slices(&request, &mut slices);
        let keys = request.spec.key_positions(slices.len(), |index| slices[index]);
        let keys = keys.map(|index| self.store.key(request.database, slices[index]).into());
        let keys: Vec<OwnedKey> = keys.collect();
        let conditions = conditions(request.spec, Args::new(&slices, &[]));
        drop(slices);
        match self.watchers.blocked.ended_early.remove(&(from, request.return_to)) {
            Some(Unblock::Gone) => return,
            Some(Unblock::Error) => return self.answer_error(from, parcel, &UNBLOCKED),
            Some(Unblock::Timeout) | None => {}
        }
        let number = self.watchers.blocked.number(self.lane);
        let runner = Runner::Here(from, parcel);
        let waiter = Waiter::new(runner, keys, conditions, Times::of(wait), self.store.clock());
        self.enqueue(number, waiter);
    }

    pub(super) fn enqueue(&mut self, number: Number, waiter: Waiter) {
        if let Runner::Here(from, parcel) = &waiter.runner
            && let Some(note) =
                lease_update(&self.store, *from, parcel, Some(number)).or_else(|| {
                    queued_update(&self.store, parcel)
                        .filter(|_| self.cluster.nodes.as_ref().is_none_or(|it| it.speaks(4)))
                })
        {
            self.watchers.blocked.lease_tasks.send(
                self.lane,
                *from,
                note,
                &mut self.exchange.mailer,
            );
        }
        for key in waiter.sources() {
            self.watchers.key_watchers.want(&mut self.store, Watcher::Blocked, &key.as_key());
        }
        self.watchers.blocked.add(number, waiter);
    }

    pub fn dequeue(&mut self, number: Number) -> Option<Waiter> {
        self.watchers.blocked.remove(number, |key| {
            self.watchers.key_watchers.forget(&mut self.store, Watcher::Blocked, &key.as_key());
        })
    }

    /// Retries a blocked command of this lane whose slots are free, with the `narrowed` arguments if there are any.
    /// Returns false if it keeps waiting.
    pub(super) fn try_again(&mut self, number: Number, narrowed: Option<Box<Parcel>>) -> bool {
        let Some(waiter) = self.dequeue(number) else { return true };
        let Waiter { runner, keys, conditions, times, since, is_expired, .. } = waiter;
        let Runner::Here(from, mut parcel) = runner else {
            unreachable!("the coordinating lane runs this command");
        };
        let original = narrowed.map(|narrowed| std::mem::replace(&mut parcel, narrowed));
        let is_served =
            self.cluster.role_check.admits_all() && keys.iter().all(|key| self.owns(key.slot));
        let flags = parcel.requests[0].spec.flags;
        let tried = if is_expired {
            self.attempt(from, parcel, Attempt::Last)
        } else if (!is_served && flags.intersects(Flags::QUORUM | Flags::AWAITS_FILL))
            || (self.clients.pause.is_some() && flags.contains(Flags::QUORUM))
        {
            let again = Some(self.store.now().steady.plus(POSTPONED_MS));
            Tried::Waits(parcel, Box::new(Wait { again, ..Wait::default() }))
        } else if flags.contains(Flags::AWAITS_FILL)
            && (self.watchers.blocked.has_departed(from, &parcel.requests[0], number)
                || has_outwaited_lease(&self.store, &parcel, since))
        {
            self.attempt(from, parcel, Attempt::Last)
        } else {
            self.attempt(from, parcel, Attempt::Again)
        };
        let Tried::Waits(parcel, wait) = tried else { return true };
        // The timeout counts from the first attempt. It can only be shortened, when a lease passes to the same
        // connection.
        let until = times.until.into_iter().chain(wait.until).min();
        let runner = Runner::Here(from, original.unwrap_or(parcel));
        let times = Times { until, again: wait.again };
        self.enqueue(number, Waiter::new(runner, keys, conditions, times, since));
        false
    }

    /// Handles a batch of the timers that have expired. Returns true if there may be more.
    pub fn expire_blocked(&mut self) -> bool {
        let now = self.store.now().steady;
        for _ in 0..ENDED_PER_SLICE {
            let blocked = &mut self.watchers.blocked;
            // An alarm lets a consumer claim idle entries, which is a write.
            if self.clients.pause.is_none()
                && let Some(key) = blocked.queues.take_alarm(&self.store)
            {
                self.serve_blocked(&key);
            } else if blocked.timeouts.first().is_some_and(|(at, _)| *at <= now)
                && let Some((_, number)) = blocked.timeouts.pop_first()
            {
                self.on_blocked_timer(number);
            } else {
                return false;
            }
        }
        true
    }

    /// Handles the timer of a blocked command, which is either its timeout or a scheduled retry.
    fn on_blocked_timer(&mut self, number: Number) {
        let waiter = self.watchers.blocked.waiters.get(&number);
        let Some(waiter) = waiter.filter(|it| it.times.tries_first()) else {
            return self.unblock(number, Unblock::Timeout);
        };
        // Expiring the keys first wakes their commands in arrival order, which may differ from the order of their
        // timers.
        for key in waiter.keys.iter().filter(|key| self.tasks.locks.lets_expire(key.slot)) {
            self.store.peek_shape(&key.as_key());
        }
        self.notify_key_changes();
        if self.watchers.blocked.waiters.contains_key(&number) {
            self.try_soon(number);
        }
    }

    fn try_soon(&mut self, number: Number) {
        if self.may_retry_at_once(number, None) {
            self.try_again(number, None);
        } else {
            self.call_blocked(number);
        }
    }

    /// Ends a blocked command that this lane runs or coordinates.
    pub fn unblock(&mut self, number: Number, how: Unblock) {
        if self.watchers.blocked.coordinated.contains_key(&number) {
            return self.unblock_coordinated(number, how);
        }
        if how == Unblock::Timeout {
            if let Some(waiter) = self.watchers.blocked.waiters.get_mut(&number) {
                waiter.is_expired = true;
                self.try_soon(number);
            }
        } else if let Some(Runner::Here(from, parcel)) = self.dequeue(number).map(|it| it.runner) {
            if how == Unblock::Error {
                self.answer_error(from, parcel, &UNBLOCKED);
            } else {
                self.exchange.mailer.recycle(parcel);
            }
        }
    }

    /// Answers a dequeued command with an error.
    pub(super) fn answer_error(
        &mut self,
        from: LaneId,
        mut parcel: Box<Parcel>,
        error: &CommandError,
    ) {
        let request = parcel.requests[0];
        let start = parcel.replies.mark();
        RespReply::new(&mut parcel.replies, request.version).error_line(error);
        self.metrics.stats.failed(request.spec.id, &parcel.replies.bytes[start.bytes_before()..]);
        let to = parcel.replies.mark();
        parcel.answers.push((request.return_to, Stretch { from: start, to }));
        parcel.clear_requests();
        self.deliver(from, parcel);
    }

    /// Removes the blocked commands for which `is_wanted` accepts the sending lane and the slot of a key. Returns each
    /// with that lane, and with its remaining timeout in the parcel.
    pub fn take_waiting(
        &mut self,
        is_wanted: impl Fn(LaneId, Slot) -> bool,
    ) -> Vec<(LaneId, Box<Parcel>)> {
        let now = self.store.now().steady;
        let is_match = |waiter: &Waiter| match waiter.runner {
            Runner::Here(from, _) => waiter.keys.iter().any(|key| is_wanted(from, key.slot)),
            Runner::Coordinated { .. } => false,
        };
        let waiters = self.watchers.blocked.waiters.iter().filter(|(_, waiter)| is_match(waiter));
        let numbers: Vec<Number> = waiters.map(|(number, _)| *number).collect();
        let taken = numbers.into_iter().filter_map(|number| self.dequeue(number));
        let taken = taken.filter_map(|waiter| match waiter.runner {
            Runner::Here(from, mut parcel) => {
                let until = if waiter.is_expired { Some(now) } else { waiter.times.until };
                parcel.left_ms = until.map(|until| until.since(now));
                Some((from, parcel))
            }
            Runner::Coordinated { .. } => None,
        });
        taken.collect()
    }

    /// Ends all blocked commands that were sent by `gone`, a lane of another node that has been lost.
    pub fn end_waiting_of(&mut self, gone: LaneId) {
        let is_its =
            |waiter: &Waiter| matches!(waiter.runner, Runner::Here(from, _) if from == gone);
        let waiters = self.watchers.blocked.waiters.iter().filter(|(_, waiter)| is_its(waiter));
        let numbers: Vec<Number> = waiters.map(|(number, _)| *number).collect();
        for number in numbers {
            self.unblock(number, Unblock::Gone);
        }
    }

    /// Handles a request from the lane `from` to unblock the command of one of its connections.
    pub fn on_unblock(
        &mut self,
        from: LaneId,
        connection: ConnectionId,
        sequence: u32,
        how: Unblock,
    ) {
        let place = ReturnTo::Place { connection, sequence };
        let has_parked = self.tasks.locks.any() || !self.storage.fetches.queues().is_empty();
        match self.watchers.blocked.find(from, place) {
            Some(number) => self.unblock(number, how),
            None if from == self.lane
                && (self.end_wait(place) || self.storage.disk.waits().cut_short(connection)) => {}
            // The command has been answered meanwhile, or is still parked behind a held slot or a fetch.
            None if how != Unblock::Timeout && has_parked => {
                if self.watchers.blocked.ended_early.len() < ENDED_EARLY_MAX {
                    self.watchers.blocked.ended_early.insert((from, place), how);
                }
            }
            None if has_parked => {}
            None => self.watchers.blocked.ended_early.clear(),
        }
    }

    /// Ends the blocked command of a local connection. Returns false if it has none.
    pub fn unblock_connection(&mut self, id: ConnectionId, how: Unblock) -> bool {
        let Some(connection) = self.clients.connections.get(id) else { return false };
        let Some((sequence, lane)) = connection.blocked else { return false };
        if how == Unblock::Gone {
            let client = connection.session.id;
            self.watchers.blocked.clients.remove(&client);
        }
        if lane == LaneId::NOBODY {
            self.on_unblock_held(ReturnTo::Place { connection: id, sequence }, how);
        } else if lane == self.lane && !self.exchange.mailer.is_behind() {
            self.on_unblock(lane, id, sequence, how);
        } else {
            self.exchange.mailer.post(lane, LaneMessage::Unblock { connection: id, sequence, how });
        }
        true
    }
}
