//! This module runs bulk commands, such as `MGET`, `DEL` or `MSET` with thousands of keys. Each slice handles a few
//! hundred keys, and other connections are served between slices. A command whose keys are in one slot is atomic
//! (`one_slot`). Over several slots, commands that read or remove keys see no single snapshot. Commands that overwrite
//! key-value pairs (MSET) stay atomic, because they hold the slots of all their keys from the first slice to the last.
//! In `spread` each pair is written on its own instead, because slots are never locked across nodes. The module has no
//! code for particular commands; it relies on the command table.

use ringlane_access::LogContext;
use ringlane_base::{LaneId, Slot};
use ringlane_cluster_copies::stream::StreamTicket;
use ringlane_command::caching::{check_write_across_lanes, may_refuse};
use ringlane_command::slow::FIRST_ARGS;
use ringlane_command::{Access, Args, CommandError, Flags, Merge, RoutedKey};
use ringlane_hooks::rule::{self, Rule};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::clock;
use ringlane_io::listeners::PortKind;
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_locks::{Next, SlotAcquire, slots_by_lane};
use ringlane_message::lane_message::RemoteTransaction;
use ringlane_message::merge::Merged;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_message::slots::keys::KeyList;
use ringlane_message::slots::{Answer, Holder, LockRequest, Release, SlotSet};
use ringlane_session::reply::RespReply;
use ringlane_store::KEY_BYTES_MAX;

use crate::access::check;
use crate::caching::policy::is_scattered;
use crate::cold::replies::slice_keys_max;
use crate::execute::batch::OwnedCommand;
use crate::execute::call::BulkCall;
use crate::execute::call::Target;
use crate::execute::refusals::CROSS_SLOT;
use crate::lane::state::LaneState;
use crate::multi::bulk_check::BulkCheck;
use crate::multi::bulk_commands::{BulkCommand, SLICE_BYTES_MAX, Stage, Survey, step_of};
use crate::multi::bulk_replies::has_piece;
use crate::multi::coordinator::coordinators::Coordinator;
use crate::multi::coordinator::slots;
use crate::shared::state::full_classes;

/// The number of keys in the first slice. Later slices are sized to take about `SLICE_US`.
const SLICE_KEYS_FIRST: Threshold = Threshold::new(64, 2);
const SLICE_KEYS_MIN: usize = 8;
pub const SLICE_KEYS_MAX: usize = 512;
/// The target duration of a slice on this lane, in microseconds.
const SLICE_US: u64 = 100;
/// The number of keys whose slots are computed per slice.
const SURVEY_KEYS: Threshold = Threshold::new(2048, 3);
/// The number of slots that are released per slice.
const RELEASE_SLOTS: Threshold = Threshold::new(1024, 2);

impl LaneState {
    /// Registers a bulk command and schedules its first slice.
    pub fn start_bulk(&mut self, begun: BulkCall, command: OwnedCommand) {
        let BulkCall { connection, sequence, spec, options } = begun;
        let session = self.clients.connections.get(connection).map(|it| &it.session);
        let port_kind = session.map_or(PortKind::Main, |it| it.port_kind);
        let user = session.and_then(|it| it.restricted_user()).cloned();
        let keys = (command.args.len() - 1) / step_of(spec);
        let mut reply = ReplyBuffer::default();
        let merged = Merged::begin(spec.merge, keys, options.version, &mut reply);
        let bulk = Box::new(BulkCommand {
            connection,
            sequence,
            spec,
            options,
            port_kind,
            command,
            stage: user.map_or_else(
                || Stage::Survey(Box::default()),
                |user| Stage::Check(Box::new(BulkCheck::new(user))),
            ),
            next: 0,
            survey: Survey::default(),
            slice_keys: SLICE_KEYS_FIRST.get(),
            groups: Vec::new(),
            granted: Vec::new(),
            slot_acquire: SlotAcquire::new(0, 0),
            parts: ReplyBuffer::default(),
            stretches: Vec::new(),
            remaining: 0,
            reply,
            merged,
            is_streamed: false,
            has_waited_for_room: false,
            ticks: 0,
        });
        let index = self.tasks.bulk_commands.under_way.insert(bulk);
        self.tasks.bulk_commands.due.push_back(index);
    }

    /// Runs one slice of the next scheduled bulk command.
    pub fn work_on_bulk_commands(&mut self) {
        let Some(index) = self.tasks.bulk_commands.due.pop_front() else { return };
        let begun = clock::ticks();
        let mut bulk = self.tasks.bulk_commands.under_way.take(index);
        self.metrics.stats.long_slices += 1;
        let reads = bulk.spec.access == Access::Read;
        if reads && !self.clients.is_open(bulk.connection) {
            // The client has disconnected, and the command only reads.
            return self.end_bulk(index, bulk);
        }
        match std::mem::replace(&mut bulk.stage, Stage::Running) {
            Stage::Check(mut check) => {
                let until = begun + SLICE_US * self.config.ticks_per_us;
                bulk.stage =
                    match check.slice(bulk.spec, &bulk.command, bulk.options.database, until) {
                        None => Stage::Check(check),
                        Some(Ok(())) => Stage::Survey(Box::default()),
                        Some(Err(denial)) => {
                            let error =
                                check::deny(self, bulk.connection, denial, LogContext::TopLevel);
                            return self.refuse_bulk(index, bulk, &error);
                        }
                    };
                return self.tasks.bulk_commands.reschedule(index, bulk);
            }
            Stage::Survey(set) => return self.survey(index, bulk, set),
            Stage::Waiting => unreachable!("it waits for other lanes"),
            Stage::Packing(parts) => return pack(self, index, bulk, parts),
            Stage::Merging(parts) => {
                if bulk.merge(&parts) {
                    return self.end_bulk(index, bulk);
                }
                bulk.stage = Stage::Merging(parts);
                return self.tasks.bulk_commands.reschedule(index, bulk);
            }
            Stage::Answered => return self.end_bulk(index, bulk),
            // While it waited for its locks, other commands may have filled the memory.
            Stage::Locked if self.lacks_memory(Target::Several, false) => {
                self.store.note_refused();
                return self.refuse_bulk(index, bulk, &CommandError::OutOfMemory);
            }
            Stage::Locked | Stage::Running => {}
            Stage::Releasing(group, from, ticket) => {
                return self.release_some(index, bulk, group, from, ticket);
            }
        }
        if !std::mem::take(&mut bulk.has_waited_for_room)
            && self.hold_bulk_command(index, bulk.spec)
        {
            return self.tasks.bulk_commands.under_way.put(index, bulk);
        }
        if bulk.spec.merge == Merge::Ordered && self.store.may_fetch() {
            bulk.slice_keys = bulk.slice_keys.min(slice_keys_max(self.config.handler_limits));
        }
        let slice = bulk.slice();
        bulk.next = slice.end;
        if bulk.groups.is_empty() {
            self.run_keys(index, bulk, slice);
        } else {
            self.run_pairs(index, bulk, slice);
        }
        // If the command continues, the duration of this slice determines the size of the next.
        let taken = clock::ticks().wrapping_sub(begun);
        if let Some(bulk) = self.tasks.bulk_commands.under_way.find(index) {
            bulk.ticks += taken;
            let microseconds = taken / self.config.ticks_per_us;
            if microseconds > SLICE_US {
                bulk.slice_keys = (bulk.slice_keys / 2).max(SLICE_KEYS_MIN);
            } else if microseconds < SLICE_US / 2 {
                bulk.slice_keys = (bulk.slice_keys * 2).min(SLICE_KEYS_MAX);
            }
        }
    }

    /// Finds the slots of some keys, and refuses keys that the port, the store or a class would not accept. After the
    /// last key, it decides how the command runs.
    fn survey(&mut self, index: u32, mut bulk: Box<BulkCommand>, mut set: Box<SlotSet>) {
        match survey_keys(self, &mut bulk, &mut set) {
            Ok(true) => bulk.next = 0,
            Ok(false) => {
                bulk.stage = Stage::Survey(set);
                return self.tasks.bulk_commands.reschedule(index, bulk);
            }
            Err(error) => return self.refuse_bulk(index, bulk, &error),
        }
        let first = Slot::of(bulk.key(0));
        if bulk.port_kind == PortKind::Lane
            && !self.owns(first)
            && let Some(error) = self.moved(bulk.connection, first)
        {
            return self.refuse_bulk(index, bulk, &error);
        }
        let Survey { has_several_slots, needs_origin, bytes } = bulk.survey;
        let overwrites = bulk.spec.overwrites_pairs();
        let is_atomic = if has_several_slots {
            overwrites && !self.cluster.is_spread
        } else {
            // Nodes older than protocol 4 accept a part with several keys only for MSET, so other commands run key by
            // key.
            let has_old_nodes = self.cluster.is_spread
                && self.cluster.nodes.as_ref().is_some_and(|it| !it.speaks(4));
            (overwrites || !has_old_nodes) && rule::holds(Rule::OneSlotRunsWhole)
        };
        // An atomic write is never refused halfway, and its keys cannot be evicted before it ends, so all of it has to
        // fit into `maxmemory`.
        if is_atomic
            && bulk.spec.flags.contains(Flags::DENYOOM)
            && self.config.live.maxmemory.is_some_and(|limit| bytes as u64 > limit)
        {
            self.store.note_refused();
            return self.refuse_bulk(index, bulk, &CommandError::OutOfMemory);
        }
        if !is_atomic || needs_origin || bulk.options.at_replica.is_some() {
            return self.tasks.bulk_commands.reschedule(index, bulk);
        }
        if !has_several_slots {
            bulk.stage = Stage::Packing(Box::default());
            return self.tasks.bulk_commands.reschedule(index, bulk);
        }
        bulk.groups = slots_by_lane(&self.cluster.owners, set.iter());
        let slots: usize = bulk.groups.iter().map(|(_, slots)| slots.len()).sum();
        bulk.slot_acquire = SlotAcquire::new(bulk.groups.len(), slots);
        bulk.stage = Stage::Waiting;
        self.tasks.bulk_commands.under_way.put(index, bulk);
        self.lock_for_bulk(index);
    }

    fn refuse_bulk(&mut self, index: u32, mut bulk: Box<BulkCommand>, error: &CommandError) {
        self.metrics.stats.rejected(bulk.spec.id);
        self.metrics.stats.note_error(error.to_string().as_bytes());
        bulk.reply.clear();
        RespReply::new(&mut bulk.reply, bulk.options.version).error_line(error);
        release_or_end(self, index, bulk);
    }

    /// Asks the lanes to lock the command's slots. Once all have done so, the command is scheduled to write its pairs.
    fn lock_for_bulk(&mut self, index: u32) {
        let bulk = self.tasks.bulk_commands.under_way.get(index);
        let ask = match bulk.slot_acquire.next() {
            Next::Ask(ask) => ask,
            Next::Permit
                if self.shared.permit.take_or_wait((self.lane, Holder::BulkCommand(index))) =>
            {
                return self.permit_bulk(index);
            }
            Next::Permit => return,
            Next::Taken => {
                bulk.stage = Stage::Locked;
                return self.tasks.bulk_commands.due.push_back(index);
            }
        };
        let has_permit = bulk.slot_acquire.has_permit();
        for (group, (lane, slots)) in bulk.groups.clone().into_iter().enumerate() {
            let request = LockRequest::of_entries(Holder::BulkCommand(index), KeyList::default());
            slots::ask(
                self,
                lane,
                Box::new(LockRequest { group, ask, slots, has_permit, ..request }),
            );
        }
    }

    /// Requests the slots of a bulk command that has just received the permit.
    pub fn permit_bulk(&mut self, index: u32) {
        self.tasks.bulk_commands.under_way.get(index).slot_acquire.permit();
        self.lock_for_bulk(index);
    }

    /// Handles a lane's response to a bulk command's lock request.
    pub fn on_bulk_grant(&mut self, index: u32, group: usize, answer: Answer) {
        let bulk = self.tasks.bulk_commands.under_way.get(index);
        bulk.granted.extend((answer == Answer::Taken).then_some(group));
        let (gives_way, awaits_answers) =
            (bulk.slot_acquire.answered(answer), bulk.slot_acquire.awaits_answers());
        if gives_way {
            let back = bulk.granted.drain(..).map(|group| bulk.groups[group].clone()).collect();
            self.give_back(back);
        }
        if !awaits_answers {
            self.lock_for_bulk(index);
        }
    }

    /// Sends one request per key, with the key's value if it has one, to the lane that owns the key.
    fn run_keys(&mut self, index: u32, mut bulk: Box<BulkCommand>, slice: std::ops::Range<usize>) {
        bulk.remaining = slice.len();
        bulk.stretches.resize(slice.len(), None);
        let slots = slice.clone().map(|number| Slot::of(bulk.key(number)));
        self.note_written(bulk.connection, bulk.spec, slots);
        let is_ordered = self.exchange.mailer.is_ordered() && bulk.options.at_replica.is_none();
        let mut local = Box::<Parcel>::default();
        for (part, number) in slice.enumerate() {
            let key = bulk.key(number);
            let key_of = self.store.key(bulk.options.database, key);
            let routed = RoutedKey::new(1, key_of.slot, key_of.hash);
            let return_to = ReturnTo::Slice { bulk: index, part: part as u32, holds: false };
            let request = Request::new(return_to, bulk.spec, Some(routed), bulk.options)
                .sent_by(bulk.connection);
            let lane = self.cluster.owners.lane_of(key_of.slot);
            let (mut args, mut blobs) = (Vec::new(), Vec::new());
            bulk.add_arguments(number, &mut args, &mut blobs);
            if lane == self.lane && !is_ordered {
                local.push(request, &args, &blobs);
            } else {
                self.request(lane, request, &args, &blobs);
            }
        }
        self.tasks.bulk_commands.under_way.put(index, bulk);
        if !local.is_empty() {
            self.run_parcel(self.lane, local);
        }
    }

    /// Sends one request per lane, with all of that lane's pairs in the slice. The command holds the slots.
    fn run_pairs(&mut self, index: u32, mut bulk: Box<BulkCommand>, slice: std::ops::Range<usize>) {
        let mut lanes: Vec<(LaneId, Vec<usize>)> = Vec::new();
        for number in slice {
            let lane = self.cluster.owners.lane_of(Slot::of(bulk.key(number)));
            match lanes.iter_mut().find(|(of, _)| *of == lane) {
                Some((_, numbers)) => numbers.push(number),
                None => lanes.push((lane, vec![number])),
            }
        }
        bulk.remaining = lanes.len();
        bulk.stretches.resize(lanes.len(), None);
        let mut local = Box::<Parcel>::default();
        for (part, (lane, numbers)) in lanes.iter().enumerate() {
            let return_to = ReturnTo::Slice { bulk: index, part: part as u32, holds: true };
            let request = Request::new(return_to, bulk.spec, None, bulk.options);
            let (mut args, mut blobs) = (Vec::new(), Vec::new());
            for &number in numbers {
                bulk.add_arguments(number, &mut args, &mut blobs);
            }
            if *lane == self.lane {
                local.push(request, &args, &blobs);
            } else {
                self.request(*lane, request, &args, &blobs);
            }
        }
        self.tasks.bulk_commands.under_way.put(index, bulk);
        if !local.is_empty() {
            self.run_parcel(self.lane, local);
        }
    }

    /// Handles the reply to one part of a slice. After the last part, it schedules the next slice.
    pub fn on_slice_answer(
        &mut self,
        index: u32,
        part: u32,
        replies: &ReplyBuffer,
        stretch: Stretch,
    ) {
        let bulk = self.tasks.bulk_commands.under_way.get(index);
        let from = bulk.parts.mark();
        bulk.parts.append(replies, stretch);
        bulk.stretches[part as usize] = Some(Stretch { from, to: bulk.parts.mark() });
        bulk.remaining -= 1;
        if bulk.remaining > 0 {
            return;
        }
        bulk.take_parts();
        if bulk.next < bulk.keys() && !bulk.merged.is_refused() {
            // The reply is sent in pieces sooner if clients are short of memory, or if values may be cold or compressed,
            // because those may expand to far more than fits into memory.
            let is_eager = bulk.is_streamed
                || self.store.encodes_values()
                || self.clients.client_memory.is_frugal();
            if has_piece(&bulk.reply, is_eager)
                && let Some(connection) =
                    self.clients.connections.get(bulk.connection).filter(|it| it.socket.is_some())
            {
                connection.replies.write_partial_reply(bulk.sequence, &mut bulk.reply);
                bulk.is_streamed |= bulk.reply.is_empty();
                connection.mark_dirty(&mut self.clients.dirty);
                return self.tasks.bulk_commands.paused.push((index, bulk.connection));
            }
            return self.tasks.bulk_commands.due.push_back(index);
        }
        bulk.merged.finish(&mut bulk.reply);
        let bulk = self.tasks.bulk_commands.under_way.take(index);
        release_or_end(self, index, bulk);
    }

    /// Frees some of the command's slots, once all pairs are written.
    fn release_some(
        &mut self,
        index: u32,
        mut bulk: Box<BulkCommand>,
        group: usize,
        from: usize,
        ticket: Option<StreamTicket>,
    ) {
        let (lane, slots) = &bulk.groups[group];
        let to = (from + RELEASE_SLOTS.get()).min(slots.len());
        let release = Release { slots: slots[from..to].to_vec(), ticket, ..Release::default() };
        let (lane, all) = (*lane, to == slots.len());
        self.post_release(lane, release);
        if all && group + 1 == bulk.groups.len() {
            return self.end_bulk(index, bulk);
        }
        bulk.stage = if all {
            Stage::Releasing(group + 1, 0, ticket)
        } else {
            Stage::Releasing(group, to, ticket)
        };
        self.tasks.bulk_commands.reschedule(index, bulk);
    }

    /// Sends the command's reply, and resumes its connection.
    fn end_bulk(&mut self, index: u32, mut bulk: Box<BulkCommand>) {
        self.tasks.bulk_commands.under_way.end(index);
        if bulk.is_streamed && bulk.merged.is_refused() {
            // Part of the reply has been sent, so the error can no longer replace it.
            self.close(bulk.connection);
        }
        self.end_permit(&mut bulk.slot_acquire);
        let first = 0..FIRST_ARGS.min(bulk.command.args.len());
        let first: Vec<&[u8]> = first.map(|at| bulk.command.arg(at)).collect();
        let arguments = bulk.command.args.len();
        self.observe_bulk(bulk.connection, bulk.spec, bulk.ticks, &first, arguments);
        if let Some(connection) = self.clients.connections.get(bulk.connection) {
            connection.replies.give_place(bulk.sequence, &mut bulk.reply);
            connection.note_answered();
            connection.mark_dirty(&mut self.clients.dirty);
        }
        self.lift_barrier(bulk.connection);
    }
}

/// Ends a command whose reply is complete. If it holds slots, they are freed first.
fn release_or_end(state: &mut LaneState, index: u32, mut bulk: Box<BulkCommand>) {
    if bulk.groups.is_empty() {
        return state.end_bulk(index, bulk);
    }
    let releases = bulk.groups.iter().map(|(_, slots)| slots.len().div_ceil(RELEASE_SLOTS.get()));
    bulk.stage =
        Stage::Releasing(0, 0, state.cluster.stream.draw(releases.sum(), &mut state.store));
    state.tasks.bulk_commands.reschedule(index, bulk);
}

/// Checks the next keys and records their slots. Returns true once no more keys need to be examined.
fn survey_keys(
    state: &mut LaneState,
    bulk: &mut BulkCommand,
    set: &mut SlotSet,
) -> Result<bool, CommandError> {
    let (spec, database) = (bulk.spec, bulk.options.database);
    let (end, first) = ((bulk.next + SURVEY_KEYS.get()).min(bulk.keys()), Slot::of(bulk.key(0)));
    let lanes = if state.cluster.is_spread { &[][..] } else { &state.shared.lines };
    let (full, mut key_bytes) = (full_classes(lanes, &state.store), 0);
    while bulk.next < end && key_bytes < SLICE_BYTES_MAX.get() {
        let words = bulk.arguments_for_key(bulk.next);
        let (args, slot) = (Args::new(&words, &[]), Slot::of(words[1]));
        if bulk.port_kind == PortKind::Lane && slot != first {
            state.metrics.stats.cross_slots += 1;
            return Err(CommandError::Fixed(CROSS_SLOT));
        }
        if words[1].len() > KEY_BYTES_MAX && bulk.needs_full_survey() {
            return Err(CommandError::KeyTooLong);
        }
        check_write_across_lanes(&state.store, full, spec, args, database)?;
        let needs_origin = is_scattered(state.store.classes(), spec, args, database);
        let bytes: usize = words[1..].iter().map(|word| word.len()).sum();
        key_bytes += words[1].len();
        drop(words);
        set.add(slot);
        bulk.survey.needs_origin |= needs_origin;
        bulk.survey.has_several_slots |= slot != first;
        bulk.survey.bytes += bytes;
        bulk.next += 1;
        if slot != first && !bulk.needs_full_survey() && !may_refuse(&state.store, spec) {
            return Ok(true);
        }
    }
    Ok(bulk.next == bulk.keys())
}

/// Splits some more keys of a single-slot command into small requests. After the last key, it sends them all to the
/// slot's owner as one transaction.
fn pack(state: &mut LaneState, index: u32, mut bulk: Box<BulkCommand>, mut parts: Box<Parcel>) {
    if !bulk.pack(&mut parts, &state.store) {
        bulk.stage = Stage::Packing(parts);
        return state.tasks.bulk_commands.reschedule(index, bulk);
    }
    let slot = Slot::of(bulk.key(0));
    state.note_written(bulk.connection, bulk.spec, std::iter::once(slot));
    let mut coordinator = Coordinator::new(bulk.connection, bulk.sequence, Box::default());
    coordinator.bulk = Some(index);
    let coordinator = state.tasks.coordinators.under_way.insert(coordinator);
    bulk.stage = Stage::Waiting;
    state.tasks.bulk_commands.under_way.put(index, bulk);
    let transaction = Box::new(RemoteTransaction::new(coordinator, None, parts));
    state.send_to_owner(state.cluster.owners.lane_of(slot), transaction);
}
