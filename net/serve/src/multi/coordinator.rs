//! This module runs commands and transactions whose keys belong to several lanes, with strict serializability. One lane
//! is the coordinator. It locks the slots in the order that all commands use (`order`) and fetches the entries, which
//! are checked out if they may be changed. The commands run on a scratch store that holds nothing else, and the changed
//! entries go back whole when the slots are released. A command that would hold the lane for too long goes to a helper
//! thread with its values. Commands on whole databases run on the lanes themselves, with all their slots locked.

pub mod coordinators;
mod lookups;
mod reads;
mod scratch;
mod shares;
pub mod slots;
mod undeclared_keys;

use std::collections::HashSet;
use std::sync::atomic::Ordering;

use ringlane_base::{LaneId, Slot};
use ringlane_command::{Args, Merge};
use ringlane_store::Effects;

use self::scratch::Segment;
use crate::access::waiting;
use crate::clients::waits::WaitsFor;
use crate::cold::loans::Loan;
use crate::execute::call::Call;
use crate::execute::run::run_here;
use crate::execute::visit::Visit;
use crate::io::clock;
use crate::io::reply::RespReply;
use crate::io::reply_buffer::{ReplyBuffer, Stretch};
use crate::lane::state::LaneState;
use crate::message::exec_options::{ExecOptions, Slices};
use crate::message::gather::Recipient;
use crate::message::lane_message::LaneMessage;
use crate::message::parcel::{Named, Parcel, Request, ReturnTo};
use crate::message::scan;
use crate::message::slots::{Holder, LockRequest, Release, Returned, Wanted};
use crate::message::waits::{Attempted, Number, Waits};
use crate::multi::coordinator::coordinators::{Coordinator, Group};
use crate::multi::order::by_lane;
use crate::multi::slot_acquire::Next;

impl LaneState {
    /// Starts a single command whose keys live on several lanes, or that changes whole databases.
    pub fn begin_coordinator(&mut self, call: &Call<'_>, options: ExecOptions, lane_alone: bool) {
        let id = call.connection;
        let connection = self.connections.get(id).expect("looked up by the caller");
        connection.waits_for.insert(WaitsFor::COMMAND);
        let sequence = connection.replies.reserve_place();
        let return_to = ReturnTo::Place { connection: id, sequence };
        let request = Request::new(return_to, call.spec, None, options);
        let commands = Parcel::of_one(request, call.args);
        let mut coordinator = Coordinator::new(id, sequence, commands);
        coordinator.checked_in = Some(self.logins.epoch());
        if self.allows_undeclared_keys(call.spec, call.args) {
            coordinator.allow_undeclared_keys();
        }
        self.coordinators.counts_later = !coordinator.may_wait();
        self.lock_and_run(coordinator, &[], lane_alone);
    }

    /// Locks the slots of all keys of the commands, and the `watched` ones; then runs the commands.
    /// With `lane_alone`, commands on whole databases concern this lane only.
    pub fn lock_and_run(
        &mut self,
        mut coordinator: Coordinator,
        watched: &[Slot],
        lane_alone: bool,
    ) {
        coordinator.lane_alone = lane_alone;
        let mut all = 0..coordinator.commands.requests.len();
        let on_databases = match &coordinator.heavy {
            Some(heavy) => heavy.on_databases,
            None => all.any(|position| coordinator.is_on_databases(position)),
        };
        if on_databases {
            self.group_all(&mut coordinator);
            if let Some(heavy) = &mut coordinator.heavy {
                heavy.end_survey();
            }
        } else if coordinator.heavy.is_none() {
            self.make_groups(&mut coordinator, watched);
        }
        coordinator.begin_slot_acquire();
        let index = self.coordinators.under_way.insert(coordinator);
        self.go_on(index);
    }

    /// Makes groups of all slots of the lanes concerned.
    fn group_all(&self, coordinator: &mut Coordinator) {
        for lane in self.lanes_concerned(coordinator.lane_alone) {
            let slots = self.owners.slots_of(lane).collect();
            coordinator.groups.push(Group { lane, slots, keys: Vec::new() });
        }
    }

    /// Makes the groups out of slots, which may come several times, each with a key or without.
    fn group(&self, coordinator: &mut Coordinator, keys: Vec<(Slot, Option<Wanted>)>) {
        let begin = |lane| Group { lane, slots: Vec::new(), keys: Vec::new() };
        coordinator.groups = by_lane(&self.owners, keys, begin, |group, slot, key| {
            if group.slots.last() != Some(&slot) {
                group.slots.push(slot);
            }
            group.keys.extend(key);
        });
    }

    /// Takes step after step, until the command must wait or has ended.
    fn go_on(&mut self, index: u32) {
        let begun = clock::ticks();
        loop {
            let coordinator = self.coordinators.under_way.get(index);
            let next =
                if coordinator.touched { Next::Taken } else { coordinator.slot_acquire.next() };
            if next == Next::Permit {
                if !self.shared.permit.take_or_wait((self.lane, Holder::Coordinator(index))) {
                    return;
                }
                coordinator.slot_acquire.permit();
                continue;
            }
            if let Next::Ask(group, ask) = next {
                let (lane, request) = coordinator.lock_request(index, group, ask);
                if lane == self.lane {
                    // `on_grant` follows, at once or when the slots have become free.
                    return self.on_lock_request(lane, Box::new(request), 0);
                }
                return self.outbox.post(lane, LaneMessage::Lock(Box::new(request)));
            }
            match self.take_turn(index) {
                Some(true) if clock::ticks().wrapping_sub(begun) > self.slice_ticks() => {
                    // A script may turn to thousands of keys, one after the other.
                    return self.coordinators.due.push_back(index);
                }
                Some(true) => continue,
                Some(false) => return,
                None => {}
            }
            let coordinator = self.coordinators.under_way.get(index);
            if let Some((lane, keys)) = coordinator.to_fetch.pop_front() {
                if lane != self.lane {
                    let request = LockRequest::of_entries(Holder::Coordinator(index), keys);
                    return self.outbox.post(lane, LaneMessage::Lock(Box::new(request)));
                }
                if Loan::is_needed(&mut self.store, &keys) {
                    let request = LockRequest::of_entries(Holder::Coordinator(index), keys);
                    return self.on_lock_request(lane, Box::new(request), 0);
                }
                let entries = self.export(keys);
                let listens = self.store.listening();
                let coordinator = self.coordinators.under_way.get(index);
                coordinator.entries.extend(entries);
                coordinator.listens |= listens;
                continue;
            }
            let mut coordinator = self.coordinators.under_way.take(index);
            match self.step(index, &mut coordinator) {
                Progress::On => self.coordinators.under_way.put(index, coordinator),
                Progress::Waits => return self.coordinators.under_way.put(index, coordinator),
                Progress::Ended => {
                    self.coordinators.under_way.end(index);
                    if let Some(number) = coordinator.number {
                        self.finish_coordinated(number);
                    }
                    return self.answer_coordinator(coordinator);
                }
                Progress::Blocked => {
                    self.coordinators.under_way.end(index);
                    return self.block_coordinated(coordinator);
                }
            }
        }
    }

    /// Runs the next commands, whose slots are locked.
    fn step(&mut self, index: u32, coordinator: &mut Coordinator) -> Progress {
        if coordinator.touched || refuse_if_forbidden(self, coordinator) {
            self.give_up(coordinator);
            return Progress::Ended;
        }
        if let Some(number) = coordinator.number.filter(|_| coordinator.steps_back()) {
            coordinator.wait = Some(Box::new(self.wait_as_before(number, coordinator.needs_keys)));
            self.put_back(coordinator);
            return Progress::Blocked;
        }
        if let Some(progress) = self.step_shares(index, coordinator) {
            return progress;
        }
        if coordinator.next == coordinator.commands.requests.len() {
            self.release(coordinator);
            return Progress::Ended;
        }
        if coordinator.is_on_databases(coordinator.next) {
            return self.run_on_databases(index, coordinator);
        }
        let segment = coordinator.segment();
        if !coordinator.fetched {
            coordinator.fetched = true;
            let wanted = coordinator.wanted(segment, self.live.databases);
            let begin = |lane| (lane, Vec::new());
            let to_fetch = by_lane(&self.owners, wanted, begin, |(_, keys), _, key| keys.push(key));
            coordinator.to_fetch = to_fetch.into();
            return Progress::On;
        }
        let end = match self.run_on_scratch(index, coordinator) {
            Segment::Waits => return Progress::Waits,
            Segment::Turns => return Progress::On,
            Segment::Elsewhere => {
                self.widen(coordinator);
                return Progress::On;
            }
            Segment::Ended(end) => end,
        };
        coordinator.fetched = false;
        coordinator.is_refused = false;
        if coordinator.heavy.is_some() {
            // Keys that a share has read are remembered on the lane that ran it.
            self.remember_coordinator(coordinator, coordinator.next..end);
        }
        coordinator.next = end;
        if coordinator.wait.is_some() {
            return Progress::Blocked;
        }
        if coordinator.next == coordinator.commands.requests.len() {
            self.release(coordinator);
            return Progress::Ended;
        }
        let writer = self.writer_of(coordinator);
        let changes = self.by_group(coordinator);
        for (group, (values, effects)) in coordinator.groups.iter().zip(changes) {
            let release = Release { values, effects, writer, ..Release::default() };
            self.post_release(group.lane, release);
        }
        Progress::On
    }

    /// Gives up because a watched key was touched or a right was lost: locked slots become free, unchanged, and lanes
    /// that were not asked yet forget their marks.
    fn give_up(&mut self, coordinator: &mut Coordinator) {
        let rest = coordinator.groups.split_off(coordinator.slot_acquire.taken().end);
        self.put_back(coordinator);
        self.release(coordinator);
        let Some(watch) = coordinator.watch else { return };
        for group in rest {
            self.post_unwatch(group.lane, watch);
        }
    }

    /// Ends the client's marks, which the lanes have only looked at so far.
    fn end_watch(&mut self, coordinator: &Coordinator) {
        let Some(watch) = coordinator.watch else { return };
        for group in &coordinator.groups {
            self.post_unwatch(group.lane, watch);
        }
    }

    /// Returns checked-out entries unchanged, since nothing runs.
    fn put_back(&self, coordinator: &mut Coordinator) {
        if coordinator.entries.is_empty() {
            return;
        }
        let all = 0..coordinator.commands.requests.len();
        let checked_out = coordinator.wanted(all, self.live.databases).into_iter();
        let checked_out: HashSet<Named> =
            checked_out.filter(|(_, key)| key.check_out).map(|(_, key)| key.named).collect();
        let entries =
            coordinator.entries.drain(..).filter(|(named, _)| checked_out.contains(named));
        coordinator.values = entries.map(|(named, entry)| (named, Some(entry))).collect();
    }

    /// Takes the values and effects, sorted by the lanes that they are for.
    fn by_group(&self, coordinator: &mut Coordinator) -> Vec<(Vec<Returned>, Effects)> {
        let values = std::mem::take(&mut coordinator.values);
        let effects = std::mem::take(&mut coordinator.effects);
        let group_of = |slot| {
            let lane = self.owners.lane_of(slot);
            let group = coordinator.groups.iter().position(|group| group.lane == lane);
            group.expect("a command changes only its own keys")
        };
        let mut by_group: Vec<(Vec<Returned>, Effects)> =
            coordinator.groups.iter().map(|_| Default::default()).collect();
        for value in values {
            by_group[group_of(Slot::of(&value.0.1))].0.push(value);
        }
        for effect in &effects {
            // Two keys of one effect are of one slot.
            let key = effect.first_key().expect("a command over keys changes keys");
            by_group[group_of(Slot::of(key.bytes))].1.push(&effect);
        }
        by_group
    }

    /// Frees all slots, with the last changes. The command has ended.
    fn release(&mut self, coordinator: &mut Coordinator) {
        let changes = self.by_group(coordinator);
        let writer = self.writer_of(coordinator);
        if coordinator.heavy.is_none() {
            let run = 0..coordinator.next;
            self.remember_coordinator(coordinator, run);
        }
        self.end_watch(coordinator);
        let groups = std::mem::take(&mut coordinator.groups);
        let ticket = self.stream.draw(groups.len(), &mut self.store);
        for (group, (values, effects)) in groups.into_iter().zip(changes) {
            let attempted = coordinator.number.map(Attempted::Ended);
            let release =
                Release { slots: group.slots, values, effects, writer, attempted, ticket };
            self.post_release(group.lane, release);
        }
        self.end_permit(&mut coordinator.slot_acquire);
    }

    /// Frees all slots, with the changes so far. Each lane is to tell this one when one of these
    /// keys changes.
    pub fn release_to_wait(
        &mut self,
        coordinator: &mut Coordinator,
        (number, needs_keys): (Number, bool),
        keys: &[(Slot, Named)],
    ) {
        let coordinator_lane = self.lane;
        let changes = self.by_group(coordinator);
        let writer = self.writer_of(coordinator);
        let groups = std::mem::take(&mut coordinator.groups);
        let ticket = self.stream.draw(groups.len(), &mut self.store);
        for (group, (values, effects)) in groups.into_iter().zip(changes) {
            let here = keys.iter().filter(|(slot, _)| self.owners.lane_of(*slot) == group.lane);
            let keys = here.map(|(_, key)| key.clone()).collect();
            let waits = Waits { coordinator_lane, number, needs_keys, keys };
            let attempted = Some(if coordinator.steps_back() {
                Attempted::SteppedBack(waits)
            } else {
                Attempted::FoundNothing(waits)
            });
            let release =
                Release { slots: group.slots, values, effects, writer, attempted, ticket };
            self.post_release(group.lane, release);
        }
        self.end_permit(&mut coordinator.slot_acquire);
    }

    /// Sends a lane the changes to its keys, and the slots that it may free.
    pub fn post_release(&mut self, lane: LaneId, release: Release) {
        for key in release.effects.iter().flat_map(|effect| effect.keys()) {
            self.tracking.notify_prefixes(key.database, key.bytes, release.writer);
        }
        if lane == self.lane {
            self.on_release(release);
        } else if !release.slots.is_empty()
            || !release.values.is_empty()
            || !release.effects.is_empty()
            || release.ticket.is_some()
        {
            // The lane of the keys knows which clients have read them.
            let tells =
                !release.effects.is_empty() && self.shared.trackings.load(Ordering::Acquire) > 0;
            self.outbox.post(lane, LaneMessage::Release(Box::new(release)));
            if tells {
                self.outbox.post_relay(lane, &self.shared.relays);
            }
        }
    }

    /// Runs one command on the databases of all lanes concerned, whose slots are all locked.
    fn run_on_databases(&mut self, index: u32, coordinator: &mut Coordinator) -> Progress {
        let begun = clock::ticks();
        let request = coordinator.commands.requests[coordinator.next];
        let spec = request.spec;
        coordinator.next += 1;
        let mut slices = Slices::new();
        coordinator.commands.slices(&request, &mut slices);
        let args = Args::new(&slices, &coordinator.commands.blobs);
        let options = request.options(self.handler_limits);
        let alone = coordinator.groups.len() == 1;
        let here = match spec.merge {
            Merge::SpreadJoin => false, // A walk over all keys, in slices.
            Merge::Cursor => alone && !scan::is_long(args),
            Merge::SpreadSum | Merge::SpreadOk | Merge::Pick => alone,
            Merge::Single | Merge::Ordered | Merge::Sum | Merge::Together => {
                unreachable!("it is on databases")
            }
        };
        if here {
            let counted = coordinator.counted(&request);
            let visit = Visit { from: self.lane, spec, args, options, counted };
            let from = coordinator.replies.mark();
            let out = (&mut coordinator.replies, &mut clock::ticks());
            self.visit_store(&visit, out, |store, host, out| {
                run_here(store, spec, args, None, &options, Some(host), out)
            });
            coordinator.stretches.push(Stretch { from, to: coordinator.replies.mark() });
            return Progress::On;
        }
        let to = Recipient::Step { coordinator: index };
        // No lane answers before this returns: another lane takes part, or the command walks over
        // all keys (KEYS, SCAN).
        match spec.merge {
            Merge::Cursor => self.begin_scan(to, spec, options, args, alone),
            Merge::SpreadJoin
            | Merge::SpreadSum
            | Merge::SpreadOk
            | Merge::Pick
            | Merge::Single
            | Merge::Ordered
            | Merge::Sum
            | Merge::Together => {
                self.spread(to, spec, options, args, self.lanes_concerned(alone));
            }
        }
        let ticks = clock::ticks().wrapping_sub(begun);
        self.observe(coordinator.connection, spec, ticks, &slices);
        Progress::Waits
    }

    /// The lanes have answered a command on whole databases.
    pub fn on_step(&mut self, index: u32, reply: &ReplyBuffer, stretch: Stretch) {
        if self.on_call_answer(index, reply, stretch) {
            return self.go_on(index);
        }
        let coordinator = self.coordinators.under_way.get(index);
        let from = coordinator.replies.mark();
        coordinator.replies.append(reply, stretch);
        coordinator.stretches.push(Stretch { from, to: coordinator.replies.mark() });
        self.go_on(index);
    }
}

/// The outcome of a step.
enum Progress {
    On,
    Waits,
    Ended,
    /// The command found nothing to take. Whatever it has changed all the same, such as a new
    /// consumer of a group, goes back with its slots.
    Blocked,
}

/// Writes the error of a single command whose user has lost the right to it while it waited for its slots.
fn refuse_if_forbidden(state: &mut LaneState, coordinator: &mut Coordinator) -> bool {
    let is_outdated = coordinator.checked_in.take().is_some_and(|it| it != state.logins.epoch());
    if is_outdated
        && let [request] = &coordinator.commands.requests[..]
        && let Err(error) = waiting::check(state, state.lane, &coordinator.commands, request)
    {
        state.stats.note_error(&error.text());
        RespReply::new(&mut coordinator.replies, request.version).error_line(&error);
        return true;
    }
    false
}
