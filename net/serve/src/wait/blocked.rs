//! This module runs blocking commands, such as BLPOP and XREAD BLOCK. A blocked command is queued in arrival order on
//! the lane that owns its keys, and runs again when one of them changes. If its keys belong to several lanes, its
//! connection's lane coordinates it, and those lanes report changes there. The module runs handlers and knows nothing
//! about the elements that they take.
//!
//! A blocked command waits at the lane of its keys, behind those that came earlier. If its keys are on several lanes,
//! it waits at its connection's lane and is also listed in the key queues of the other lanes. `wake_order` decides
//! which runs next.

use ringlane_base::{Database, LaneId, Millis, Slot};
use ringlane_command::{Args, CommandError, Flags, HandlerLimits, Wait};
use ringlane_io::reply_buffer::Stretch;
use ringlane_io::ring::ConnectionId;
use ringlane_locks::Locks;
use ringlane_message::exec_options::{ExecOptions, Outcome, Slices};
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_message::waits::{Number, UNBLOCKED, Unblock, Waits};
use ringlane_session::reply::RespReply;
use ringlane_store::{OwnedKey, Store};

use crate::access::waiting;
use crate::clients::connection::Phase;
use crate::clients::parked::Reason;
use crate::cold::fetches::Fetches;
use crate::execute::counted::Counted;
use crate::execute::visit::Visit;
use crate::lane::state::{LaneState, LaneWatchers};
use crate::multi::coordinator::coordinators::Coordinator;
use crate::offload::offloads::Offload;
use crate::wait::attempt::{Attempt, run_waiting};
use crate::wait::cancel::is_cancelled;
use crate::wait::key_watchers::Watcher;
use crate::wait::lease_tasks::{has_outwaited_lease, lease_update, queued_update};
use crate::wait::queues::{Coordinated, Runner, Times, Waiter, is_pop};

/// The maximum number of blocked commands that time out in one slice.
pub const ENDED_PER_SLICE: usize = 256;
/// The maximum number of unblock requests that are remembered for commands that have not blocked yet, because they
/// still wait for a locked slot or a cold value.
const ENDED_EARLY_MAX: usize = 4096;

/// With this many blocked commands, further reads do not wait for leases or origins.
const FILL_WAITERS_MAX: usize = 65_536;

/// A command that waits for a lock or a lease is postponed by this time while the lane does not serve its key.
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
        id.is_some_and(|id| self.unblock_connection(id, how))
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
        let parcel = match &wait.arguments {
            None => parcel,
            Some(arguments) => {
                let slices: Slices<'_> = arguments.iter().map(|argument| &argument[..]).collect();
                Parcel::of_one(parcel.requests[0], Args::new(&slices, &[]))
            }
        };
        let request = parcel.requests[0];
        let mut slices = Slices::new();
        parcel.slices(&request, &mut slices);
        let keys = request.spec.key_positions(slices.len(), |index| slices[index]);
        let keys = keys.map(|index| self.store.key(request.database, slices[index]).into());
        let keys: Vec<OwnedKey> = keys.collect();
        drop(slices);
        match self.watchers.blocked.ended_early.remove(&(from, request.return_to)) {
            Some(Unblock::Gone) => return,
            Some(Unblock::Error) => return self.answer_error(from, parcel, &UNBLOCKED),
            Some(Unblock::Timeout) | None => {}
        }
        let number = self.watchers.blocked.number(self.lane);
        let runner = Runner::Here(from, parcel);
        let (times, needs_keys, since) = (Times::of(wait), wait.needs_keys, self.store.clock());
        self.enqueue(number, Waiter { runner, keys, times, needs_keys, since });
    }

    fn enqueue(&mut self, number: Number, waiter: Waiter) {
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
        for key in &waiter.keys {
            let queue = self.watchers.blocked.queues.entry(key.clone()).or_default();
            queue.all.insert(number);
            if waiter.needs_keys {
                queue.needing.insert(number);
            }
            self.watchers.key_watchers.want(&mut self.store, Watcher::Blocked, &key.as_key());
        }
        self.watchers.blocked.set_timer(waiter.times, number);
        self.watchers.blocked.waiters.insert(number, waiter);
    }

    pub fn dequeue(&mut self, number: Number) -> Option<Waiter> {
        let waiter = self.watchers.blocked.waiters.remove(&number)?;
        for key in &waiter.keys {
            // A key may be named twice.
            let Some(queue) = self.watchers.blocked.queues.get_mut(key) else { continue };
            queue.all.remove(&number);
            queue.needing.remove(&number);
            if queue.all.is_empty() {
                self.watchers.blocked.queues.remove(key);
                self.watchers.key_watchers.forget(&mut self.store, Watcher::Blocked, &key.as_key());
            }
        }
        self.watchers.blocked.end_timer(waiter.times, number);
        Some(waiter)
    }

    /// Retries a blocked command of this lane. It keeps waiting if there is still no data.
    pub fn try_again(&mut self, number: Number) {
        let Some(waiter) = self.dequeue(number) else { return };
        let Waiter { runner, keys, times, needs_keys, since } = waiter;
        let Runner::Here(from, parcel) = runner else {
            unreachable!("the coordinating lane runs this command");
        };
        let is_served =
            self.cluster.role_check.admits_all() && keys.iter().all(|key| self.owns(key.slot));
        let tried = if !is_served
            && parcel.requests[0].spec.flags.intersects(Flags::QUORUM | Flags::AWAITS_FILL)
        {
            let again = Some(self.store.now().steady.plus(POSTPONED_MS));
            Tried::Waits(parcel, Box::new(Wait { again, ..Wait::default() }))
        } else if parcel.requests[0].spec.flags.contains(Flags::AWAITS_FILL)
            && (self.watchers.blocked.has_departed(from, parcel.requests[0].return_to)
                || has_outwaited_lease(&self.store, &parcel, since))
        {
            self.attempt(from, parcel, Attempt::Last)
        } else {
            self.attempt(from, parcel, Attempt::Again { needs_keys })
        };
        if let Tried::Waits(parcel, wait) = tried {
            // The timeout counts from the first attempt. It can only be shortened, when a lease passes to the same
            // connection.
            let until = times.until.into_iter().chain(wait.until).min();
            let (runner, times) = (Runner::Here(from, parcel), Times { until, again: wait.again });
            self.enqueue(number, Waiter { runner, keys, times, needs_keys, since });
        }
    }

    /// Whether a blocked command cannot be retried now, because the slot of one of its keys is locked or a value has to
    /// be fetched first.
    pub fn is_held(&mut self, number: Number) -> bool {
        (self.tasks.locks.any() || self.store.has_values_to_fetch())
            && self.watchers.blocked.waiters.get(&number).is_some_and(|waiter| {
                is_held(
                    number,
                    waiter,
                    &self.tasks.locks,
                    &mut self.storage.fetches,
                    &mut self.store,
                    self.config.handler_limits,
                )
            })
    }

    pub fn notify_coordinator(&mut self, lane: LaneId, number: Number) {
        if lane == self.lane {
            self.retry_coordinated(number);
        } else {
            self.exchange.mailer.post(lane, LaneMessage::Ready(number));
        }
    }

    /// Adds a blocked command over several lanes to the queues of its keys on this lane.
    pub fn watch_for(&mut self, waits: &Waits) -> Number {
        let own =
            |(database, bytes): &(Database, Box<[u8]>)| self.store.key(*database, bytes).into();
        let keys: Vec<OwnedKey> = waits.keys.iter().map(own).collect();
        // The command may still be queued from its previous attempt.
        self.dequeue(waits.number);
        let runner = Runner::Coordinated { lane: waits.coordinator_lane, is_pop: waits.is_pop };
        let (times, needs_keys) = (Times::default(), waits.needs_keys);
        let since = self.store.clock();
        self.enqueue(waits.number, Waiter { runner, keys, times, needs_keys, since });
        waits.number
    }

    /// Removes a finished command over several lanes from this lane's queues.
    pub fn forget_waiter(&mut self, number: Number) {
        if self.dequeue(number).is_some() {
            let wake_orders = self.watchers.blocked.take_wake_orders(number);
            self.resume_wake_orders(wake_orders);
            self.resume_lock_waiters();
        }
    }

    /// Blocks a command over several lanes that has found no data. Its slots are released, and it waits on this lane.
    pub fn block_coordinated(&mut self, mut coordinator: Coordinator) {
        let wait = coordinator.wait.take().expect("it waits");
        let (now, lane) = (self.store.now().steady, self.lane);
        let number = coordinator.number.unwrap_or_else(|| self.watchers.blocked.number(lane));
        let (connection, sequence) = (coordinator.connection, coordinator.sequence);
        let here = self.clients.connections.get(connection).is_some_and(|connection| {
            connection.phase != Phase::Closing
                && connection.blocked.is_some_and(|(place, _)| place == sequence)
        });
        let keys = coordinator.keys(0..1, self.config.live.databases);
        let lanes = self.cluster.owners.lanes_of(keys.iter().map(|(slot, _)| slot));
        let mut commands = std::mem::take(&mut coordinator.commands);
        let (mut times, needs_keys) = (Times::of(&wait), wait.needs_keys);
        if let Some(arguments) = wait.arguments {
            let slices: Slices<'_> = arguments.iter().map(|argument| &argument[..]).collect();
            commands = Parcel::of_one(commands.requests[0], Args::new(&slices, &[]));
        }
        let before = self.watchers.blocked.coordinated.remove(&number);
        let expired = before.is_some_and(|command| {
            // The timeout counts from the first attempt.
            times.until = command.times.until;
            self.watchers.blocked.end_timer(command.times, number);
            command.expired
        });
        self.watchers.blocked.set_timer(times, number);
        let is_pop = is_pop(commands.requests[0].spec);
        let commands = Some(commands);
        let command =
            Coordinated { connection, sequence, commands, lanes, times, needs_keys, expired };
        // The command is registered before its slots are freed, because a lane may then report a changed key at once.
        self.watchers.blocked.coordinated.insert(number, command);
        self.release_to_wait(&mut coordinator, number, needs_keys, is_pop, &keys);
        if !here {
            self.unblock(number, Unblock::Gone);
        } else if self.clients.connections.get(connection).is_some_and(|it| is_cancelled(it)) {
            self.unblock(number, Unblock::Error);
        } else if expired || times.is_over(now) {
            self.unblock(number, Unblock::Timeout);
        }
    }

    /// Runs a command over several lanes again after a lane has reported a change to one of its keys.
    pub fn retry_coordinated(&mut self, number: Number) {
        let command = self.watchers.blocked.coordinated.get_mut(&number);
        // The command has ended, and its lanes are being told.
        let Some(command) = command else { return };
        let (connection, sequence) = (command.connection, command.sequence);
        // The command is already running. It will see the change, because it locks the slots before it reads.
        let Some(commands) = command.commands.take() else { return };
        let needs_keys = command.needs_keys;
        let mut coordinator = Coordinator::of_blocked(number, connection, sequence, commands);
        coordinator.needs_keys = needs_keys;
        self.lock_and_run(coordinator, &[], false);
    }

    /// Removes an answered command over several lanes, and tells its lanes to stop watching its keys.
    pub fn finish_coordinated(&mut self, number: Number) {
        let Some(command) = self.watchers.blocked.coordinated.remove(&number) else { return };
        self.watchers.blocked.end_timer(command.times, number);
        for lane in command.lanes {
            if lane == self.lane {
                self.forget_waiter(number);
            } else {
                self.exchange.mailer.post(lane, LaneMessage::Forget(number));
            }
        }
    }

    /// Handles a batch of blocked commands whose timers have expired. Returns true if there may be more.
    pub fn expire_blocked(&mut self) -> bool {
        let now = self.store.now().steady;
        let due: Vec<Number> = self
            .watchers
            .blocked
            .timeouts
            .range(..=(now, Number::MAX))
            .map(|(_, number)| *number)
            // A command whose keys are locked is checked again on the next tick.
            .filter(|number| {
                self.watchers.blocked.waiters.get(number).is_none_or(|waiter| {
                    !is_held(
                        *number,
                        waiter,
                        &self.tasks.locks,
                        &mut self.storage.fetches,
                        &mut self.store,
                        self.config.handler_limits,
                    )
                })
            })
            .take(ENDED_PER_SLICE)
            .collect();
        for number in &due {
            self.on_blocked_timer(*number, now);
        }
        due.len() == ENDED_PER_SLICE
    }

    /// Handles the timer of a blocked command, which is either its timeout or a scheduled retry.
    fn on_blocked_timer(&mut self, number: Number, now: Millis) {
        let times = match (
            self.watchers.blocked.coordinated.get(&number),
            self.watchers.blocked.waiters.get(&number),
        ) {
            (Some(command), _) => command.times,
            (None, Some(waiter)) => waiter.times,
            (None, None) => return,
        };
        if times.is_over(now) && !times.tries_first() {
            return self.unblock(number, Unblock::Timeout);
        }
        let Some(command) = self.watchers.blocked.coordinated.get_mut(&number) else {
            // Expiring the keys first wakes their commands in arrival order, which may differ from the order of their
            // timers.
            if let Some(waiter) = self.watchers.blocked.waiters.get(&number) {
                for key in waiter.keys.iter().filter(|key| self.tasks.locks.lets_expire(key.slot)) {
                    self.store.peek_shape(&key.as_key());
                }
            }
            self.notify_key_changes();
            if !self.is_held(number) {
                self.try_again(number);
            }
            return;
        };
        if let Some(again) = command.times.again.take() {
            self.watchers.blocked.timeouts.remove(&(again, number));
            if let Some(until) = command.times.until {
                self.watchers.blocked.timeouts.insert((until, number));
            }
        }
        self.retry_coordinated(number);
    }

    /// Ends a blocked command.
    pub fn unblock(&mut self, number: Number, how: Unblock) {
        if self.watchers.blocked.coordinated.contains_key(&number) {
            return self.unblock_coordinated(number, how);
        }
        if how == Unblock::Timeout
            && self.is_held(number)
            && let Some(waiter) = self.dequeue(number)
        {
            // Its keys cannot be used yet, so it is queued again with an expired timeout. The timer makes the last
            // attempt once they can.
            let times = Times { until: Some(self.store.now().steady), again: None };
            return self.enqueue(number, Waiter { times, ..waiter });
        }
        let Some(Waiter { runner: Runner::Here(from, parcel), .. }) = self.dequeue(number) else {
            return;
        };
        match how {
            Unblock::Timeout => {
                self.attempt(from, parcel, Attempt::Last);
            }
            Unblock::Error => self.answer_error(from, parcel, &UNBLOCKED),
            Unblock::Gone => self.exchange.mailer.recycle(parcel),
        }
    }

    fn unblock_coordinated(&mut self, number: Number, how: Unblock) {
        let command =
            self.watchers.blocked.coordinated.get_mut(&number).expect("looked up by the caller");
        if let Some(next) = std::mem::take(&mut command.times).next() {
            self.watchers.blocked.timeouts.remove(&(next, number));
        }
        let (connection, sequence) = (command.connection, command.sequence);
        match (how, command.commands.take()) {
            (Unblock::Timeout | Unblock::Error, None) => command.expired = true,
            (Unblock::Timeout, Some(commands)) => {
                let mut coordinator =
                    Coordinator::of_blocked(number, connection, sequence, commands);
                coordinator.expired = true;
                self.lock_and_run(coordinator, &[], false);
            }
            (Unblock::Error, Some(commands)) => {
                self.finish_coordinated(number);
                let mut parcel = commands;
                parcel.requests[0].return_to = ReturnTo::Place { connection, sequence };
                self.answer_error(self.lane, parcel, &UNBLOCKED);
            }
            (Unblock::Gone, _) => self.finish_coordinated(number),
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
        // Sorting by number restores the arrival order.
        let mut numbers: Vec<Number> = waiters.map(|(number, _)| *number).collect();
        numbers.sort_unstable();
        let taken = numbers.into_iter().filter_map(|number| self.dequeue(number));
        let taken = taken.filter_map(|waiter| match waiter.runner {
            Runner::Here(from, mut parcel) => {
                parcel.left_ms = waiter.times.until.map(|until| until.since(now));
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

impl LaneWatchers {
    /// Returns the `Wait` with which a command over several lanes blocks again after it has yielded to an older one.
    /// Its timers stay as they were.
    pub fn wait_as_before(&self, number: Number, needs_keys: bool) -> Wait {
        let times =
            self.blocked.coordinated.get(&number).map(|command| command.times).unwrap_or_default();
        let Times { until, again } = times;
        Wait { until, again, needs_keys, arguments: None }
    }
}

/// Whether a command of this lane cannot be retried now, because one of its slots is locked or a value has to be
/// fetched first.
fn is_held(
    number: Number,
    waiter: &Waiter,
    locks: &Locks,
    fetches: &mut Fetches,
    store: &mut Store,
    limits: HandlerLimits,
) -> bool {
    matches!(waiter.runner, Runner::Here(..))
        && (waiter.keys.iter().any(|key| locks.holds(key.slot))
            || fetches.delays_blocked(number, &waiter.keys, store, limits))
}
