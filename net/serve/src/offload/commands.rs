//! This module runs offloaded commands and transactions, which would otherwise hold the lane for longer than a turn.
//! They lock their slots, and other slots are still served. A command that needs more time than is left
//! (`CommandError::Offload`) runs on a helper thread, with the values of its keys checked out to it; they come back
//! whole. A transaction of very many commands continues on the lane, one slice at a time.

use ringlane_base::{LaneId, Now};
use ringlane_command::cold::{Availability, TOO_MUCH_COLD_DATA};
use ringlane_command::{Args, CommandError, Flags, FormedKeys, Lookups, Run};
use ringlane_io::clock;
use ringlane_io::reply_buffer::Stretch;
use ringlane_message::exec_options::{ExecOptions, Outcome, Slices};
use ringlane_message::lane_message::RemoteTransaction;
use ringlane_message::parcel::{Named, Parcel, Request, SlotTurn};
use ringlane_message::returns::{CommandOwner, Done};
use ringlane_message::slots::Release;
use ringlane_script::{Needs, PausedScript};
use ringlane_session::reply::RespReply;
use ringlane_store::{Detail, NoticeClasses};

use crate::cold::fetches::Fetcher;
use crate::cold::hold::{cold_bytes, is_on_disk};
use crate::execute::visit::Visit;
use crate::lane::state::{LaneState, LaneTasks};
use crate::multi::one_slot::exceeds_reply_limit;
use crate::offload::helpers::{Order, Surroundings};
use crate::offload::offloads::{Offload, Ordered, Origin};
use crate::offload::scripts::ScriptOffload;
use crate::replies::forced::OldValue;
use crate::replies::owner;

const CHANGED: CommandError =
    CommandError::Fixed("ERR the script was replaced while its transaction began");

/// The outcome of a slice.
enum Slice {
    /// All commands have been answered.
    Ended,
    /// The time of the slice is over.
    More,
    /// Cold values are being fetched.
    Fetches,
    /// The script's call waits for replies from the lanes.
    Asks,
    /// The next command is a script, and no interpreter is free.
    LacksInterpreter,
    /// The next command goes to the helpers.
    CheckedOut(Box<Order>),
    /// The script accesses keys of other lanes, or needs the permit.
    UsesUndeclaredKeys,
}

impl LaneState {
    /// Locks the slots of all keys, which have just been checked to be free. Then continues with the command that has
    /// asked for more time, or with the commands that did not fit into a slice.
    #[cold]
    pub fn begin_offload(&mut self, offload: Offload) {
        let mut offload = Box::new(offload);
        offload.now = self.store.now();
        let return_to = offload.commands.requests.first().map(|it| it.return_to);
        offload.moment = Some(self.tasks.locks.moments.issue(return_to));
        offload.script = self.tasks.scripts.take_paused().map(ScriptOffload::new);
        let commands = &offload.commands;
        let all = commands.requests.iter().any(|it| commands.formed_keys(it) == FormedKeys::Any);
        offload.slots = if all {
            self.cluster.owners.slots_of(self.lane).collect()
        } else {
            offload.find_slots(self.config.live.databases)
        };
        let has_begun = offload.script.is_some() || !offload.is_request();
        self.cluster.stream.hold(&offload.slots, has_begun, &mut self.store);
        for slot in &offload.slots {
            self.tasks.locks.take(*slot);
            self.store.pin(*slot);
            self.store.revoke_hot_copies_in(*slot);
        }
        self.hold_touched(&mut offload);
        self.notify_key_changes_of(offload.commands.writer(offload.from));
        if offload.is_request() && offload.waits.is_none() {
            self.note_late_writes(offload.from, &offload.commands);
        }
        let index = self.tasks.offloads.under_way.reserve();
        let slice = match offload.origin {
            _ if offload.script.is_some() => self.after_pause(index, &mut offload),
            Origin::Request if offload.commands.has_script() => Slice::LacksInterpreter,
            Origin::Request => Slice::CheckedOut(self.check_out(index, &mut offload)),
            Origin::Rest { .. } | Origin::RemoteTransaction(_) => Slice::More,
        };
        self.continue_offload(index, offload, slice);
    }

    /// Has a helper run a read with an old value. That takes no lock, and changes nothing in the lane's store.
    #[cold]
    pub fn read_old_value(&mut self, from: LaneId, read: Box<Parcel>, old: &OldValue) {
        let index = self.tasks.offloads.under_way.reserve();
        let surroundings = Surroundings {
            notices: NoticeClasses::empty(),
            listens: Detail::Nothing,
            ..self.surroundings(old.now)
        };
        let order = Box::new(Order {
            lane: self.lane,
            whose: CommandOwner::Offload(index),
            commands: read,
            position: 0,
            may_wait: false,
            called: false,
            lookups: None,
            again: false,
            returns_copy: false,
            surroundings,
            entries: vec![(old.key.clone(), old.value.clone())],
            checked_out: Vec::new(),
        });
        let offload = Box::new(Offload::of_request(from, Box::default(), None));
        self.continue_offload(index, offload, Slice::CheckedOut(order));
    }

    /// Runs one slice of the command or transaction whose turn it is.
    pub fn work_on_offloads(&mut self) {
        let Some(index) = self.tasks.offloads.due.pop_front() else { return };
        let offload = self.tasks.offloads.under_way.take(index);
        self.run_slice(index, offload);
    }

    fn continue_offload(&mut self, index: u32, offload: Box<Offload>, slice: Slice) {
        if self.tasks.has_notices(&self.store)
            && self.shared.tracking.any()
            && !matches!(slice, Slice::Ended)
        {
            // The messages of this slice leave before the command ends, and invalidations must precede them.
            self.notify_key_changes_of(offload.commands.writer(offload.from));
        }
        match slice {
            Slice::Ended => {
                self.tasks.offloads.under_way.end(index);
                self.end_offload(*offload);
            }
            Slice::More => {
                self.tasks.offloads.under_way.put(index, offload);
                self.tasks.offloads.due.push_back(index);
            }
            Slice::Asks => self.tasks.offloads.under_way.put(index, offload),
            Slice::LacksInterpreter => {
                self.tasks.offloads.under_way.put(index, offload);
                self.tasks.script_queue.push(CommandOwner::Offload(index), &mut self.tasks.scripts);
            }
            Slice::Fetches => {
                self.storage
                    .fetches
                    .wait(offload.hold.awaited(&self.store), Fetcher::Offload(index));
                self.tasks.offloads.under_way.put(index, offload);
            }
            Slice::CheckedOut(order) => {
                self.tasks.offloads.under_way.put(index, offload);
                self.order(order);
            }
            Slice::UsesUndeclaredKeys => {
                self.tasks.offloads.under_way.end(index);
                self.move_to_scratch_store(offload);
            }
        }
    }

    /// Runs the next commands on this lane.
    pub(super) fn run_slice(&mut self, index: u32, mut offload: Box<Offload>) {
        self.metrics.stats.transaction_slices += u64::from(!offload.is_request());
        let writer = offload.commands.writer(offload.from);
        // EXEC has already checked the memory limit for the whole transaction.
        let slice = self.visit_as_one(writer, !offload.is_request(), |state| {
            state.at_time(Some(offload.now), |state| state.run_until(index, &mut offload))
        });
        self.continue_offload(index, offload, slice);
    }

    /// Runs commands until one must go to the helpers or the time is over.
    fn run_until(&mut self, index: u32, offload: &mut Offload) -> Slice {
        let mut ticks = clock::ticks();
        let begun = ticks;
        loop {
            let Some(request) = offload.commands.requests.get(offload.next).copied() else {
                // A script's last slice may have changed slots that it does not hold. No piece may end in between.
                self.cluster.stream.release(&offload.slots, None, &mut self.store);
                return Slice::Ended;
            };
            if ticks.wrapping_sub(begun) > self.config.slice_ticks() {
                return Slice::More;
            }
            if offload.lookups.is_some() {
                return self.look_up_for_offload(index, offload);
            }
            let start = offload.replies.mark();
            if let Some(script) = offload.script.take() {
                if self.run_script(offload, script, &request) == Outcome::Offload {
                    return self.after_pause(index, offload);
                }
                offload
                    .answers
                    .push((request.return_to, Stretch { from: start, to: offload.replies.mark() }));
                offload.next += 1;
                ticks = clock::ticks();
                continue;
            }
            let availability = if exceeds_reply_limit(&request, offload.replies.len(), &self.store)
            {
                Availability::TooLarge
            } else if self.store.has_values_to_fetch() {
                offload.fetch_next(&mut self.store, self.config.handler_limits)
            } else {
                Availability::Readable
            };
            let Offload { commands, replies, from, .. } = offload;
            let ran = match request.spec.run {
                Run::Store(_) if availability == Availability::OnDisk => return Slice::Fetches,
                Run::Store(_) if availability == Availability::TooLarge => {
                    RespReply::new(replies, request.version).error_line(&TOO_MUCH_COLD_DATA);
                    // A bulk command is retried key by key instead of failing.
                    if !request.is_part_in_slot() {
                        self.metrics
                            .stats
                            .failed(request.spec.id, &replies.bytes[start.bytes_before()..]);
                    }
                    Some(Outcome::Failed)
                }
                Run::Serve(_) => None, // It runs when the others have been answered.
                Run::Store(_) => {
                    let mut slices = Slices::new();
                    commands.slices(&request, &mut slices);
                    let args = Args::new(&slices, &commands.blobs);
                    Some(self.run_request(*from, &request, args, replies, &mut ticks))
                }
            };
            let to = offload.replies.mark();
            match ran {
                None => {}
                Some(Outcome::Fine | Outcome::Failed) => {
                    offload.answers.push((request.return_to, Stretch { from: start, to }));
                }
                Some(Outcome::Offload) => match self.tasks.scripts.take_paused() {
                    Some(paused) => {
                        offload.script = Some(ScriptOffload::new(paused));
                        return self.after_pause(index, offload);
                    }
                    None if request.spec.runs_script() => return Slice::LacksInterpreter,
                    None => return Slice::CheckedOut(self.check_out(index, offload)),
                },
            }
            offload.next += 1;
        }
    }

    /// Runs the next slice of a script. If the script pauses again, it is stored back in `offload`.
    fn run_script(
        &mut self,
        offload: &mut Offload,
        script: ScriptOffload,
        request: &Request,
    ) -> Outcome {
        let Offload { from, commands, replies, script: paused, .. } = offload;
        // A script may have thousands of slices, so until its end only its first key is listed, which names its shard.
        let has_keys = commands.argument(request, 1) != b"0";
        let key = if has_keys { commands.argument(request, 2) } else { b"" };
        let first = [*request.name, b"", if has_keys { b"1" } else { b"0" }, key];
        let visit = Visit::of(*from, request, Args::new(&first, &[]), self.config.handler_limits);
        let ExecOptions { version, limits, .. } = visit.options;
        let (begun, start) = (script.begun_unpaused(), replies.mark());
        self.enter(&visit);
        let ran =
            script.resume(&mut self.tasks.scripts, &mut self.store, limits, None, version, replies);
        let ran = ran.unwrap_or_else(|script| {
            *paused = Some(script);
            Outcome::Offload
        });
        let mut slices = Slices::new();
        if ran != Outcome::Offload {
            commands.slices(request, &mut slices);
        }
        let visit = Visit { args: Args::new(&slices, &commands.blobs), ..visit };
        self.end_visit(&visit, ran, replies, start, clock::ticks().wrapping_sub(begun));
        ran
    }

    /// Locks the slots that the script has touched since it was last paused.
    fn hold_touched(&mut self, offload: &mut Offload) {
        let mut touched = offload.take_touched(self.cluster.owners.slots_of(self.lane));
        // A script touches no slot of another command, so those that are held are its own.
        touched.retain(|slot| !self.tasks.locks.holds(*slot));
        if touched.is_empty() {
            return;
        }
        self.cluster.stream.hold(&touched, true, &mut self.store);
        for slot in &touched {
            self.tasks.locks.take(*slot);
            self.store.pin(*slot);
            self.store.revoke_hot_copies_in(*slot);
        }
        offload.slots.extend(touched);
    }

    /// Decides how a paused script continues: with its next slice, or after its pending call has been served.
    fn after_pause(&mut self, index: u32, offload: &mut Offload) -> Slice {
        self.hold_touched(offload);
        let is_request = offload.is_request();
        let script = offload.script.as_mut().expect("it was just paused");
        if script.paused.heavy().is_some_and(|call| call.needs == Needs::Values) {
            offload.fetch_call(&mut self.store, self.config.handler_limits);
            return Slice::Fetches;
        }
        if script.paused.heavy().is_some_and(|call| call.needs != Needs::Time) {
            if is_request {
                return Slice::UsesUndeclaredKeys;
            }
            // The transaction has already begun, and the name now refers to a different script than the one that EXEC
            // checked.
            script.on_answer(Err(CHANGED), 0);
            return Slice::More;
        }
        if self.ask_for_script(CommandOwner::Offload(index), script) {
            return Slice::Asks;
        }
        let own = offload.commands.requests[offload.next];
        let Some((mut order, commands)) =
            script.order(CommandOwner::Offload(index), &own, self.config.live.databases)
        else {
            return Slice::More;
        };
        order.lookups = offload.lookups.take();
        let surroundings = self.surroundings(self.store.now());
        Slice::CheckedOut(order.with_values(self.lane, commands, surroundings, &mut self.store))
    }

    /// Builds the order for a helper to run the next command, with the values of its keys.
    fn check_out(&mut self, index: u32, offload: &mut Offload) -> Box<Order> {
        let request = offload.commands.requests[offload.next];
        let mut keys: Vec<Named> = Vec::new();
        offload.commands.visit_keys(&request, self.config.live.databases, &mut |database, key| {
            keys.push((database, key.into()));
        });
        keys.sort_unstable();
        keys.dedup();
        let surroundings = self.surroundings(self.store.now());
        let commands = std::mem::take(&mut offload.commands);
        let may_wait = offload.is_request() && request.spec.flags.contains(Flags::BLOCKING);
        let whose = CommandOwner::Offload(index);
        let position = offload.next;
        let lookups = offload.lookups.take();
        let order = Ordered { whose, request, position, may_wait, called: false, keys, lookups };
        order.with_values(self.lane, commands, surroundings, &mut self.store)
    }

    /// Looks up the keys that the next command's patterns name. They all belong to this lane, and their slots are
    /// locked. The command continues after the last lookup.
    fn look_up_for_offload(&mut self, index: u32, offload: &mut Offload) -> Slice {
        let request = offload.commands.requests[offload.next];
        let lookups = offload.lookups.as_mut().expect("looked by the caller");
        let call = offload.script.as_ref().map(|script| &*script.paused);
        match self.look_up_here(&request, call, lookups) {
            Ok(false)
                if self.store.has_values_to_fetch()
                    && offload.fetch_lookups(&mut self.store, |slot| {
                        self.cluster.owners.lane_of(slot) == self.lane
                    }) =>
            {
                Slice::Fetches
            }
            Ok(false) => Slice::More,
            Ok(true) if offload.script.is_some() => self.after_pause(index, offload),
            Ok(true) => Slice::CheckedOut(self.check_out(index, offload)),
            Err(refusal) => {
                offload.lookups = None;
                let script = offload.script.as_mut().expect("only a script's keys are refused");
                script.on_answer(Err(refusal), 0);
                Slice::More
            }
        }
    }

    /// Looks up the next keys of this lane for a command, or for the call of a script, until the
    /// time is over. True if all are known.
    ///
    /// # Errors
    /// The script may not touch one of the keys.
    fn look_up_here(
        &mut self,
        request: &Request,
        script: Option<&PausedScript>,
        lookups: &mut Lookups,
    ) -> Result<bool, CommandError> {
        let begun = clock::ticks();
        let call = script.and_then(PausedScript::heavy);
        let database = call.map_or(request.database, |call| call.database);
        let mut name = Vec::new();
        while let Some(index) = lookups.next() {
            if clock::ticks().wrapping_sub(begun) > self.config.slice_ticks() {
                return Ok(false);
            }
            let field = lookups.name(index, &mut name);
            let key = self.store.key(database, &name);
            script.map_or(Ok(()), |script| script.check_key_access(&key))?;
            if is_on_disk(&mut self.store, &key) {
                return Ok(false);
            }
            let bytes = cold_bytes(&mut self.store, &key);
            let found = self.look_up_pattern_key(
                request.access_options,
                None,
                &key,
                field.map(|field| &field[..]),
            );
            lookups.push(found);
            lookups.count_cold(bytes, self.config.handler_limits);
        }
        Ok(true)
    }

    /// The settings and state of this lane that a helper needs.
    pub fn surroundings(&self, now: Now) -> Surroundings {
        Surroundings {
            now,
            limits: self.config.handler_limits,
            pack_limits: *self.store.pack_limits(),
            policy: self.store.write_policy().clone(),
            import_mode: self.store.import_mode(),
            notices: self.store.notice_mask(),
            listens: self.store.listening(),
        }
    }

    /// Sends an order to the helpers, or keeps it until their queue has room and the lane has memory credit.
    pub fn order(&mut self, order: Box<Order>) {
        self.metrics.stats.commands_offloaded += u64::from(!order.again);
        let helpers =
            self.tasks.offloads.helpers.as_ref().expect("without them nothing is offloaded");
        if !self.tasks.offloads.waiting.is_empty() || self.budget.credit.is_closed() {
            self.tasks.offloads.waiting.push_back(order);
        } else if let Err(order) = helpers.send(order) {
            self.metrics.stats.offload_waits += 1;
            self.tasks.offloads.waiting.push_back(order);
        }
    }

    /// Handles a helper's result, and sends waiting orders if the queue has room.
    pub fn finish_order(&mut self, done: Done) {
        match done.whose {
            CommandOwner::Offload(index) => self.take_back(index, done),
            CommandOwner::Coordinator(index) => self.on_done_for_scratch(index, done),
        }
        self.send_waiting_orders();
    }

    /// Sends the helpers the orders that have waited.
    pub fn send_waiting_orders(&mut self) {
        while !self.budget.credit.is_closed()
            && let Some(order) = self.tasks.offloads.waiting.pop_front()
        {
            let helpers =
                self.tasks.offloads.helpers.as_ref().expect("without them nothing is offloaded");
            if let Err(order) = helpers.send(order) {
                return self.tasks.offloads.waiting.push_front(order);
            }
        }
    }

    fn take_back(&mut self, index: u32, done: Done) {
        let mut offload = self.tasks.offloads.under_way.take(index);
        let commands = if offload.script.is_some() { &offload.commands } else { &done.commands };
        let writer = commands.writer(offload.from);
        self.take_values(done.back, &done.effects);
        self.notify_key_changes_of(writer);
        self.store.add_notices(done.notices);
        self.store.add_reads(done.reads);
        self.store.add_pattern_reads(&done.pattern_reads);
        if done.lookups.is_some() {
            offload.lookups = done.lookups;
            if offload.script.is_none() {
                offload.commands = done.commands;
            }
            return self.continue_offload(index, offload, Slice::More);
        }
        if let Some(answer) = done.called {
            offload.script.as_mut().expect("it waits for this").on_answer(answer, done.ticks);
            return self.continue_offload(index, offload, Slice::More);
        }
        offload.commands = done.commands;
        let request = offload.commands.requests[offload.next];
        if let Some(((key, value), routed)) = done.copy.zip(request.routed) {
            owner::detach_reads(self, routed, OldValue { key, value, now: offload.now });
        }
        let mut slices = Slices::new();
        offload.commands.slices(&request, &mut slices);
        let args = Args::new(&slices, &offload.commands.blobs);
        let visit = Visit::of(offload.from, &request, args, self.config.handler_limits);
        self.count_run(&visit, done.ran, &done.reply, done.reply.whole().from, done.ticks);
        if let Some(mark) = request.mark {
            self.remember_reads(offload.from, mark, request.database, request.spec, args);
        }
        drop(slices);
        offload.push_reply(request.return_to, &done.reply);
        offload.next += 1;
        let ended = offload.next == offload.commands.requests.len();
        self.continue_offload(index, offload, if ended { Slice::Ended } else { Slice::More });
    }

    /// Replies to an offloaded command or transaction, unlocks its slots, and resumes the connection.
    pub fn end_offload(&mut self, offload: Offload) {
        let writer = offload.commands.writer(offload.from);
        let Offload {
            origin,
            from,
            mut commands,
            slots,
            replies,
            answers,
            waits,
            mut hold,
            moment,
            ..
        } = offload;
        // This precedes the replies, so that the acknowledgements that they wait for cover all changes.
        for slot in &slots {
            self.store.end_work(*slot);
        }
        match origin {
            Origin::Request => {
                (commands.replies, commands.answers) = (replies, answers);
                if let Some(SlotTurn::Forced(slot)) = commands.turn.take() {
                    let request = &commands.requests[0];
                    self.tasks.deferred.share_forced_reply(slot, request, &mut commands.replies);
                    commands.answers[0].1 = commands.replies.whole();
                }
                if let Some(request) = commands.requests.first().filter(|it| it.is_unwanted()) {
                    owner::drop_reply(request, &mut commands.replies, &mut commands.answers);
                }
                commands.clear_requests();
                self.deliver(from, commands);
            }
            Origin::Rest { connection, sequence } => {
                self.fill_place(connection, sequence, &replies, replies.whole());
            }
            Origin::RemoteTransaction(mut remote_transaction) => {
                (commands.replies, commands.answers) = (replies, answers);
                remote_transaction.commands = commands;
                self.return_remote_transaction(from, remote_transaction);
            }
        }
        if !slots.is_empty() {
            self.on_release(Release { slots, writer, moment, ..Release::default() });
        }
        hold.release(&mut self.store);
        if let Some(id) = waits {
            self.lift_barrier(id);
        }
    }
}

impl LaneTasks {
    /// Begins this lane's share of a transaction, which holds all the slots itself.
    pub fn begin_share(&mut self, from: LaneId, remote_transaction: Box<RemoteTransaction>) {
        let mut offload = Box::new(Offload::of_remote_transaction(from, remote_transaction, 0));
        offload.now = offload.commands.now.take().expect("its transaction has begun");
        let index = self.offloads.under_way.insert(offload);
        self.offloads.due.push_back(index);
    }
}

/// Runs the first slice of the oldest waiting script, if an interpreter is free.
pub fn begin_queued_script(state: &mut LaneState) {
    if !state.tasks.script_queue.is_due(&state.tasks.scripts) {
        return;
    }
    state.tasks.scripts.set_has_queue(false);
    match state.tasks.script_queue.0.pop_front().expect("one is due") {
        CommandOwner::Offload(index) => {
            let mut offload = state.tasks.offloads.under_way.take(index);
            if offload.is_request() {
                offload.now = state.store.now();
            }
            state.run_slice(index, offload);
        }
        CommandOwner::Coordinator(index) => state.advance_coordinator(index),
    }
    state.tasks.scripts.set_has_queue(!state.tasks.script_queue.0.is_empty());
}
