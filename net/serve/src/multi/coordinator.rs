//! This module runs commands and transactions whose keys belong to several lanes, with strict serializability. One lane
//! is the coordinator. It claims the keys or locks their slots (`slot_acquire`) and fetches the entries, which are
//! checked out if they may be changed. The commands run on a scratch store that holds nothing else, and the changed
//! entries go back whole in the *releases*, the messages that unlock the keys. MSET needs no entries (`pairs`). A
//! command that would hold the lane for too long goes to a helper thread with its values. Commands on whole databases
//! run on the lanes themselves, with all their slots locked.

pub mod coordinators;
mod direct_calls;
pub mod grants;
mod groups;
mod lookups;
mod overwritten;
mod pairs;
mod reads;
mod scratch;
mod shares;
pub mod slots;
mod undeclared_keys;

use ringlane_base::LaneId;
use ringlane_command::{Args, CommandError, Flags, Merge, Reply};
use ringlane_hooks::rule::{self, Rule};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::clock;
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_locks::Next;
use ringlane_message::exec_options::{ExecOptions, Outcome, Slices};
use ringlane_message::gather::Recipient;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::parcel::{Request, ReturnTo};
use ringlane_message::scan;
use ringlane_message::slots::{Ask, Holder, LockRequest, Release};
use ringlane_message::waits::Attempted;
use ringlane_session::Watched;
use ringlane_session::reply::RespReply;

use self::groups::Group;
use self::scratch::Segment;
use crate::access::waiting;
use crate::clients::parked::Reason;
use crate::execute::call::{Call, Dispatched, Target};
use crate::execute::run::run_here;
use crate::execute::visit::Visit;
use crate::lane::state::LaneState;
use crate::multi::coordinator::coordinators::Coordinator;
use crate::multi::transaction::discarded;

/// A command with more keys than this, including the watched ones, locks whole slots instead of claiming keys.
const CLAIMED_KEYS_MAX: Threshold = Threshold::new(255, 12);

impl LaneState {
    /// Starts a single command whose keys live on several lanes, or that changes whole databases.
    pub fn begin_coordinator(
        &mut self,
        call: &Call<'_>,
        options: ExecOptions,
        lane_alone: bool,
    ) -> Dispatched {
        let id = call.connection;
        let connection = self.clients.connections.running(id);
        connection.parked.add(Reason::Command);
        let sequence = connection.replies.reserve_place();
        let return_to = ReturnTo::Place { connection: id, sequence };
        let request = Request::new(return_to, call.spec, None, options);
        let mut commands = self.exchange.mailer.fresh();
        commands.push(request.named(&call.args[0]), call.args.from(1), call.args.blobs());
        let mut coordinator = Coordinator::new(id, sequence, commands);
        if !lane_alone
            && call.args.len() / 2 <= CLAIMED_KEYS_MAX.get()
            && pairs::can_travel(call.spec, call.args, &self.store)
        {
            let (owners, lanes) = (&*self.cluster.owners, self.shared.lanes());
            coordinator.groups =
                groups::of_pairs(call.args, options.database, owners, lanes, &self.store);
            coordinator.writes_pairs = true;
        }
        coordinator.checked_in = Some(self.clients.logins.epoch());
        if self.tasks.allows_undeclared_keys(call.spec, call.args) {
            coordinator.allow_undeclared_keys();
        }
        let may_wait = coordinator.may_wait();
        self.lock_and_run(coordinator, &Watched::default(), lane_alone);
        if may_wait { Dispatched::Done } else { Dispatched::CountedLater }
    }

    /// Locks the commands' keys and the `watched` keys, and then runs the commands. With `lane_alone`, commands on
    /// whole databases affect only this lane.
    pub fn lock_and_run(
        &mut self,
        mut coordinator: Coordinator,
        watched: &Watched,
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
        let index = self.tasks.coordinators.under_way.insert(coordinator);
        self.advance_coordinator(index);
    }

    /// Creates a group for each affected lane, with all of that lane's slots.
    fn group_all(&self, coordinator: &mut Coordinator) {
        for lane in self.lanes_concerned(coordinator.lane_alone) {
            coordinator.groups.push(Group::new(lane, self.cluster.owners.slots_of(lane).collect()));
        }
    }

    /// Groups a command's keys and the watched keys by lane. The groups either claim these keys, or lock their slots
    /// together with the known slots of the keys that the command's patterns name.
    fn make_groups(&self, coordinator: &mut Coordinator, watched: &Watched) {
        if coordinator.locks_all(self.shared.lanes()) {
            return self.group_all(coordinator);
        }
        if !coordinator.writes_pairs {
            coordinator.list_keys(&self.cluster.owners, &self.store, self.config.live.databases);
        }
        let keys: usize = coordinator.groups.iter().map(|group| group.keys.len()).sum();
        coordinator.claims =
            keys + watched.len() <= CLAIMED_KEYS_MAX.get() && coordinator.may_claim();
        let mut groups = std::mem::take(&mut coordinator.groups);
        if coordinator.claims {
            groups::add_watched(&mut groups, &self.cluster.owners, watched);
        }
        if coordinator.writes_pairs || !watched.is_empty() {
            for group in &mut groups {
                group.keys.sort();
            }
        }
        if !coordinator.claims {
            let others = watched.slots().iter().copied().chain(coordinator.widened_slots());
            groups::add_slots(&mut groups, &self.cluster.owners, others);
        }
        groups.sort_unstable_by_key(|group| group.lane);
        coordinator.groups = groups;
    }

    /// Advances a command until it has to wait or has finished.
    pub fn advance_coordinator(&mut self, index: u32) {
        // A transaction may contain PUBLISH. To keep messages in order, the commands that wait for its keys on this
        // lane resume only after it has published.
        let defers = self.tasks.coordinators.under_way.get(index).serves
            && rule::holds(Rule::PublishWithRelease)
            && self.tasks.locks.begin_resuming();
        self.take_steps(index);
        if defers {
            self.tasks.locks.end_resuming();
            self.resume_lock_waiters();
        }
    }

    fn take_steps(&mut self, index: u32) {
        let begun = clock::ticks();
        loop {
            let coordinator = self.tasks.coordinators.under_way.get(index);
            let next = coordinator.slot_acquire.next();
            if next == Next::Permit {
                if !self.shared.permit.take_or_wait((self.lane, Holder::Coordinator(index))) {
                    return;
                }
                coordinator.slot_acquire.permit();
                continue;
            }
            if let Next::Ask(ask) = next {
                return ask_lanes(self, index, ask);
            }
            match self.fetch_next_keys(index) {
                Some(true) if clock::ticks().wrapping_sub(begun) > self.config.slice_ticks() => {
                    // A script may access thousands of undeclared keys in sequence, so it has to yield.
                    return self.tasks.coordinators.due.push_back(index);
                }
                Some(true) => continue,
                Some(false) => return,
                None => {}
            }
            let coordinator = self.tasks.coordinators.under_way.get(index);
            if let Some(group) = coordinator.to_fetch.next() {
                if fetch_entries(self, index, group) {
                    continue;
                }
                return;
            }
            let mut coordinator = self.tasks.coordinators.under_way.take(index);
            match self.step(index, &mut coordinator) {
                Progress::On => self.tasks.coordinators.under_way.put(index, coordinator),
                Progress::Waits => {
                    return self.tasks.coordinators.under_way.put(index, coordinator);
                }
                Progress::Ended => {
                    self.tasks.coordinators.under_way.end(index);
                    if let Some(number) = coordinator.number {
                        self.watchers.blocked.remove_coordinated(self.lane, number);
                    }
                    return self.answer_coordinator(coordinator);
                }
                Progress::Blocked => {
                    self.tasks.coordinators.under_way.end(index);
                    return self.block_coordinated(coordinator);
                }
            }
        }
    }

    /// Runs the next commands, whose slots are locked.
    fn step(&mut self, index: u32, coordinator: &mut Coordinator) -> Progress {
        if coordinator.touched
            || refuse_if_forbidden(self, coordinator)
            || refuse_if_full(self, coordinator)
        {
            self.release(coordinator);
            return Progress::Ended;
        }
        if !coordinator.choose_keys() {
            return Progress::Blocked;
        }
        if coordinator.writes_pairs {
            write_pairs(self, coordinator);
            return Progress::Ended;
        }
        coordinator.note_time(self.store.now());
        coordinator.has_begun = coordinator.heavy.as_ref().is_none_or(|it| it.survey.ended);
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
        if !coordinator.fetched {
            coordinator.list_keys(&self.cluster.owners, &self.store, self.config.live.databases);
            coordinator.to_fetch = 0..coordinator.groups.len();
            return Progress::On;
        }
        let end = match self.run_on_scratch(index, coordinator) {
            Segment::Waits => return Progress::Waits,
            Segment::NeedsKeys => return Progress::On,
            Segment::NeedsSlots => {
                self.widen(coordinator);
                return Progress::On;
            }
            Segment::Ended(end) => end,
        };
        coordinator.fetched = false;
        coordinator.is_refused = false;
        if coordinator.heavy.is_some() {
            // For client tracking, record only the reads made on the scratch store. The transaction's other commands
            // ran on their keys' lanes, which have recorded theirs.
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
        self.send_changes(coordinator);
        Progress::On
    }

    /// Returns the values and changes so far to their lanes, whose slots stay locked.
    fn send_changes(&mut self, coordinator: &mut Coordinator) {
        let writer = self.writer_of(coordinator);
        for group in &mut coordinator.groups {
            self.post_release(group.lane, Release { writer, ..group.take_changes() });
        }
    }

    /// Unwatches the client's keys. When the lanes granted the locks, they only checked these keys for changes.
    fn end_watch(&mut self, coordinator: &Coordinator) {
        let Some(watch) = coordinator.watch else { return };
        for group in &coordinator.groups {
            self.post_unwatch(group.lane, watch);
        }
    }

    /// Releases all slots of a finished command, and sends its final changes.
    fn release(&mut self, coordinator: &mut Coordinator) {
        if coordinator.heavy.is_none() {
            let run = 0..coordinator.next;
            self.remember_coordinator(coordinator, run);
        }
        self.end_watch(coordinator);
        let ended = coordinator.number;
        self.release_groups(coordinator, |_| ended.map(Attempted::Ended));
    }

    /// Sends each lane its remaining changes and unlocks its keys, all under one position in the replication stream.
    /// Passes the permit on if the command has it.
    pub fn release_groups(
        &mut self,
        coordinator: &mut Coordinator,
        mut attempted: impl FnMut(LaneId) -> Option<Attempted>,
    ) {
        if !coordinator.serves {
            // Once its keys are free, their lanes send the notifications of later commands.
            self.publish_notices();
            coordinator.published.drain(..).for_each(|(_, it)| self.publish_for_script(it));
        }
        let (writer, ends_claims) = (self.writer_of(coordinator), coordinator.claims);
        let has_written = coordinator.writes_pairs && coordinator.next > 0;
        let writes_pairs = has_written.then(|| coordinator.commands.requests[0].access_options);
        let groups = std::mem::take(&mut coordinator.groups);
        let parts = if rule::holds(Rule::OneTicket) { groups.len() } else { 0 };
        let ticket = self.cluster.stream.draw(parts, &mut self.store);
        // If the script used a sleeping lane's store directly, a multi-key read may have run there before it, and may
        // still have a part queued here. This lane's release then waits for its sequence number, so that this part
        // finds the slots locked and the read is repeated.
        let numbers_own = coordinator.undeclared_keys.as_ref().is_some_and(|it| it.has_borrowed)
            && self.exchange.mailer.is_ordered();
        let moment = coordinator.moment.unwrap_or_else(|| self.tasks.locks.moments.issue(None));
        for Group { lane, slots, keys, effects, .. } in groups {
            let attempted = attempted(lane);
            let release = Release {
                slots,
                keys,
                ends_claims,
                writes_pairs,
                effects,
                writer,
                attempted,
                moment: Some(moment),
                ticket,
            };
            self.send_release(lane, release, numbers_own);
        }
        self.end_permit(&mut coordinator.slot_acquire);
    }

    /// Sends a lane the changes to its keys, and the slots that it may free.
    pub fn post_release(&mut self, lane: LaneId, release: Release) {
        self.send_release(lane, release, false);
    }

    /// Sends a release. With `numbers_own`, a release for this lane waits for its sequence number like those for other
    /// lanes.
    fn send_release(&mut self, lane: LaneId, release: Release, numbers_own: bool) {
        let has_pairs = release.writes_pairs.is_some() && rule::holds(Rule::PushesFromPairs);
        if self.watchers.tracking.prefixes() > 0 {
            for key in release.effects.iter().flat_map(|effect| effect.keys()) {
                self.watchers.tracking.notify_prefixes(key.database, key.bytes, release.writer);
            }
            for (key, _) in release.keys.pairs().filter(|_| has_pairs) {
                self.watchers.tracking.notify_prefixes(key.database, key.bytes, release.writer);
            }
        }
        if lane == self.lane && !numbers_own {
            self.on_release(release);
        } else if !release.slots.is_empty()
            || !release.keys.is_empty()
            || !release.effects.is_empty()
            || release.ticket.is_some()
        {
            // Only the keys' lane knows which tracking clients have read them, so it may have invalidations to send.
            let tells = (has_pairs || !release.effects.is_empty()) && self.shared.tracking.any();
            self.exchange.mailer.post(lane, LaneMessage::Release(Box::new(release)));
            if tells && lane != self.lane {
                self.exchange.mailer.post_relay(lane, &self.shared.relays);
            }
        }
    }

    /// Runs a command on whole databases. All slots of the affected lanes are locked.
    fn run_on_databases(&mut self, index: u32, coordinator: &mut Coordinator) -> Progress {
        let begun = clock::ticks();
        let request = coordinator.commands.requests[coordinator.next];
        let spec = request.spec;
        coordinator.next += 1;
        let mut slices = Slices::new();
        coordinator.commands.slices(&request, &mut slices);
        let args = Args::new(&slices, &coordinator.commands.blobs);
        let options = request.options(self.config.handler_limits);
        let alone = coordinator.groups.len() == 1;
        let here = match spec.merge {
            Merge::BroadcastJoin => false, // KEYS always runs in slices.
            Merge::Cursor => alone && !scan::is_long(args),
            Merge::BroadcastSum | Merge::BroadcastOk | Merge::Pick => alone,
            Merge::Single | Merge::Ordered | Merge::Sum | Merge::Together => {
                unreachable!("it is on databases")
            }
        };
        if here {
            let counted = coordinator.counted(&request);
            let visit = Visit { depth: 0, from: self.lane, spec, args, options, counted };
            let from = coordinator.replies.mark();
            let out = &mut coordinator.replies;
            self.visit_store(&visit, out, &mut clock::ticks(), |store, host, out| {
                run_here(store, spec, args, None, &options, Some(host), out)
            });
            coordinator.stretches.push(Stretch { from, to: coordinator.replies.mark() });
            return Progress::On;
        }
        let to = Recipient::Step { coordinator: index };
        // The reply cannot be complete before this returns, because another lane takes part or the command scans all
        // keys (KEYS, SCAN).
        match spec.merge {
            Merge::Cursor => self.begin_scan(to, spec, options, args, alone),
            Merge::BroadcastJoin
            | Merge::BroadcastSum
            | Merge::BroadcastOk
            | Merge::Pick
            | Merge::Single
            | Merge::Ordered
            | Merge::Sum
            | Merge::Together => {
                self.broadcast(to, spec, options, args, self.lanes_concerned(alone));
            }
        }
        let ticks = clock::ticks().wrapping_sub(begun);
        self.observe(coordinator.connection, spec, ticks, &slices);
        Progress::Waits
    }

    /// Handles the lanes' merged reply to a command on whole databases.
    pub fn on_step(&mut self, index: u32, reply: &ReplyBuffer, stretch: Stretch) {
        if self.tasks.on_call_answer(index, reply, stretch) {
            return self.advance_coordinator(index);
        }
        let coordinator = self.tasks.coordinators.under_way.get(index);
        let from = coordinator.replies.mark();
        coordinator.replies.append(reply, stretch);
        coordinator.stretches.push(Stretch { from, to: coordinator.replies.mark() });
        self.advance_coordinator(index);
    }
}

/// The outcome of a step.
enum Progress {
    On,
    Waits,
    Ended,
    /// A blocking command found no data. Any changes that it has made anyway, such as creating a consumer in a group,
    /// are sent with the release of its slots.
    Blocked,
}

/// Asks all lanes of a command for their slots or keys.
fn ask_lanes(state: &mut LaneState, index: u32, ask: Ask) {
    for group in 0..state.tasks.coordinators.under_way.get(index).groups.len() {
        let (lane, request) =
            state.tasks.coordinators.under_way.get(index).lock_request(index, group, ask);
        slots::ask(state, lane, request);
    }
}

/// Fetches the entries of a group whose slots are locked. Returns false if they will arrive later, in a `Grant` from
/// the group's lane.
fn fetch_entries(state: &mut LaneState, index: u32, group: usize) -> bool {
    let coordinator = state.tasks.coordinators.under_way.get(index);
    let (now, Group { lane, keys, .. }) =
        (coordinator.fixed_time(), &mut coordinator.groups[group]);
    if keys.is_empty() {
        return true;
    }
    let (lane, mut keys) = (*lane, std::mem::take(keys));
    if lane == state.lane && !grants::needs_disk(state, &keys, now) {
        grants::export_entries(state, &mut keys, now);
        let coordinator = state.tasks.coordinators.under_way.get(index);
        coordinator.groups[group].keys = keys;
        coordinator.listens |= state.store.listening();
        return true;
    }
    let request = LockRequest::of_entries(Holder::Coordinator(index), keys);
    slots::ask(state, lane, Box::new(LockRequest { group, now, ..request }));
    false
}

/// Runs an MSET once all its keys are locked. The pairs travel in the messages that unlock the keys, and each lane
/// writes its own on arrival.
fn write_pairs(state: &mut LaneState, coordinator: &mut Coordinator) {
    let (begun, from) = (clock::ticks(), coordinator.replies.mark());
    coordinator.next = 1;
    state.release(coordinator);
    let Coordinator { commands, replies, .. } = coordinator;
    let request = &commands.requests[0];
    RespReply::new(replies, request.version).simple("OK");
    let mut words = Slices::with_capacity(request.arguments() + 1);
    commands.slices(request, &mut words);
    let visit = Visit::of(
        state.lane,
        request,
        Args::new(&words, &commands.blobs),
        state.config.handler_limits,
    );
    state.count_run(&visit, Outcome::Fine, replies, from, clock::ticks().wrapping_sub(begun));
}

/// Writes the error of a single command whose user has lost the right to it while it waited for its slots.
fn refuse_if_forbidden(state: &mut LaneState, coordinator: &mut Coordinator) -> bool {
    let is_outdated =
        coordinator.checked_in.take().is_some_and(|it| it != state.clients.logins.epoch());
    if is_outdated
        && let [request] = &coordinator.commands.requests[..]
        && let Err(error) = waiting::check(state, state.lane, &coordinator.commands, request)
    {
        state.metrics.stats.note_error(&error.text());
        RespReply::new(&mut coordinator.replies, request.version).error_line(&error);
        return true;
    }
    false
}

/// Writes an OOM error and returns true if the memory filled up while a command or transaction waited for its slots. A
/// scratch store refuses nothing, so all waiting commands would otherwise exceed the limit together. An MSET whose
/// pairs go straight to their lanes is not checked again, because they are in memory already.
fn refuse_if_full(state: &mut LaneState, coordinator: &mut Coordinator) -> bool {
    let seeks_slots = coordinator.heavy.as_ref().is_some_and(|it| !it.survey.ended);
    if seeks_slots
        || coordinator.writes_pairs
        || std::mem::replace(&mut coordinator.is_admitted, true)
    {
        return false;
    }
    let mut requests = coordinator.commands.requests.iter();
    let Some(request) = requests.find(|it| it.spec.flags.contains(Flags::DENYOOM)) else {
        return false;
    };
    if coordinator.may_wait() || !state.lacks_memory(Target::Several, false) {
        return false;
    }
    let mut error = CommandError::OutOfMemory;
    if std::mem::take(&mut coordinator.is_transaction) {
        error = discarded(&error);
    }
    state.store.note_refused();
    state.metrics.stats.note_error(&error.text());
    RespReply::new(&mut coordinator.replies, request.version).error_line(&error);
    true
}
