//! This module runs blocking commands whose keys belong to several lanes. Such a command waits at its connection's lane,
//! and is listed in the queues of its keys. When one of those calls it, it locks all its slots and tries again.

use ringlane_base::{LaneId, Slot};
use ringlane_command::Args;
use ringlane_command::blocking::conditions;
use ringlane_message::exec_options::Slices;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::parcel::ReturnTo;
use ringlane_message::waits::{Attempted, Number, UNBLOCKED, Unblock, Waits};
use ringlane_session::Watched;
use ringlane_store::OwnedKey;

use crate::clients::connection::Phase;
use crate::lane::state::LaneState;
use crate::multi::coordinator::coordinators::Coordinator;
use crate::wait::attempt::for_retries;
use crate::wait::cancel::is_cancelled;
use crate::wait::queues::{Coordinated, Runner, Times, Waiter, is_pop};

impl LaneState {
    /// Blocks a command over several lanes that has found no data. Its slots are released, and it waits on this lane.
    pub fn block_coordinated(&mut self, mut coordinator: Coordinator) {
        let (number, mut waits) = match coordinator.number {
            Some(number) => (number, Vec::new()),
            None => register(self, &mut coordinator),
        };
        let commands = std::mem::take(&mut coordinator.commands);
        let commands = coordinator.original.take().unwrap_or(commands);
        let connection = self.clients.connections.get(coordinator.connection).filter(|it| {
            it.phase != Phase::Closing
                && it.blocked.is_some_and(|(place, _)| place == coordinator.sequence)
        });
        let mut ending = connection.map_or(Some(Unblock::Gone), |it| {
            is_cancelled(it).then_some(Unblock::Error).or(it.requested_ending())
        });
        // The command is put back before its slots are freed, because a key may then call it at once.
        if let Some(command) = self.watchers.blocked.coordinated.get_mut(&number) {
            let is_over = command.times.is_over(self.store.now().steady);
            ending = ending.or(command.ending).or(is_over.then_some(Unblock::Timeout));
            (command.commands, command.ending) = (Some(commands), ending);
        }
        self.release_groups(&mut coordinator, |lane| {
            Some(match waits.iter().position(|(of, _)| *of == lane) {
                Some(at) => Attempted::Blocked(Box::new(waits.swap_remove(at).1)),
                None => Attempted::StillBlocked(number),
            })
        });
        if let Some(how) = ending {
            self.unblock_coordinated(number, how);
        }
    }

    /// Handles the outcome of an attempt, on a lane whose slots the command is releasing.
    pub fn end_attempt(&mut self, attempted: Attempted) {
        match attempted {
            Attempted::Ended(number) => drop(self.dequeue(number)),
            Attempted::StillBlocked(number) => self.watchers.blocked.end_call(number),
            Attempted::Blocked(waits) => {
                let Waits { coordinator_lane: lane, number, is_pop, again, keys, conditions } =
                    *waits;
                let runner = Runner::Coordinated { lane, is_pop };
                let times = Times { until: None, again };
                let waiter = Waiter::new(runner, keys, conditions, times, self.store.clock());
                self.enqueue(number, waiter);
            }
        }
    }

    /// Runs a command over several lanes again, unless it is ending or already running. In the latter case, its keys
    /// call it again if they still have something for it afterwards.
    pub(super) fn retry_coordinated(&mut self, number: Number) {
        let Some(command) = self.watchers.blocked.coordinated.get_mut(&number) else { return };
        if command.ending.is_none_or(|how| how == Unblock::Timeout)
            && let Some(commands) = command.commands.take()
        {
            let mut coordinator =
                Coordinator::of_blocked(number, command.connection, command.sequence, commands);
            coordinator.expired = command.ending.is_some();
            self.lock_and_run(coordinator, &Watched::default(), false);
        }
    }

    /// Ends a command over several lanes. If it is running, that takes effect once it has found nothing.
    pub(super) fn unblock_coordinated(&mut self, number: Number, how: Unblock) {
        let Some(command) = self.watchers.blocked.coordinated.get_mut(&number) else { return };
        command.ending = Some(how);
        let Coordinated { connection, sequence, times, .. } = *command;
        match how {
            Unblock::Timeout => self.retry_coordinated(number),
            Unblock::Error => {
                if let Some(mut parcel) = command.commands.take() {
                    withdraw(self, number);
                    parcel.requests[0].return_to = ReturnTo::Place { connection, sequence };
                    self.answer_error(self.lane, parcel, &UNBLOCKED);
                }
            }
            Unblock::Gone => withdraw(self, number),
        }
        self.watchers.blocked.end_timer(times, number);
    }
}

/// Records a command that blocks for the first time. Returns its number, and what it waits for on each lane.
fn register(
    state: &mut LaneState,
    coordinator: &mut Coordinator,
) -> (Number, Vec<(LaneId, Waits)>) {
    let wait = coordinator.wait.take().expect("it waits");
    coordinator.commands = for_retries(std::mem::take(&mut coordinator.commands), &wait);
    let (request, mut words) = (coordinator.commands.requests[0], Slices::new());
    coordinator.commands.slices(&request, &mut words);
    let number = state.watchers.blocked.number(state.lane);
    let sources = conditions(request.spec, Args::new(&words, &[]));
    let sources = sources.into_iter().map(|it| (Slot::of(words[it.0]), it)).collect();
    let begin = |lane| {
        let (coordinator_lane, is_pop, again) = (state.lane, is_pop(request.spec), wait.again);
        let (keys, conditions) = Default::default();
        (lane, Waits { coordinator_lane, number, is_pop, again, keys, conditions })
    };
    let waits = ringlane_locks::by_lane(&state.cluster.owners, sources, begin, |group, _, it| {
        group.1.keys.push(OwnedKey::from(state.store.key(request.database, words[it.0])));
        group.1.conditions.push(it);
    });
    let command = Coordinated {
        connection: coordinator.connection,
        sequence: coordinator.sequence,
        commands: None,
        lanes: waits.iter().map(|(lane, _)| *lane).collect(),
        times: Times { until: wait.until, again: None },
        ending: None,
    };
    state.watchers.blocked.add_coordinated(state.lane, number, command);
    (number, waits)
}

/// Removes a command that ends without an attempt, here and from the queues of its keys.
fn withdraw(state: &mut LaneState, number: Number) {
    for lane in state.watchers.blocked.remove_coordinated(state.lane, number) {
        if lane == state.lane {
            state.dequeue(number);
        } else {
            state.exchange.mailer.post(lane, LaneMessage::Forget(number));
        }
    }
}
