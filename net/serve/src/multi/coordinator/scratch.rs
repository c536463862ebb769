//! This module runs commands over several lanes on their scratch store. It loads the values of their keys, runs the
//! commands in order, in slices or on a helper thread, and clears the store for reuse. `coordinator` locks the slots
//! and fetches the entries.

use std::collections::HashSet;
use std::ops::Range;

use bytes::Bytes;
use ringlane_base::{Database, SLOT_COUNT};
use ringlane_command::cold::TOO_MUCH_COLD_DATA;
use ringlane_command::{Args, Lookups, Run};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::clock;
use ringlane_io::reply_buffer::Stretch;
use ringlane_message::exec_options::{Mark, Outcome, Slices};
use ringlane_message::parcel::{Named, Request};
use ringlane_message::returns::{CommandOwner, Done};
use ringlane_message::slots::keys::{KeyList, Need};
use ringlane_script::{READS_MAX, StoreKind};
use ringlane_session::reply::RespReply;
use ringlane_store::{
    Asked, Budget, ClassUses, Detail, Listener, NoticeClasses, Options, Reads, Removal, Store,
};
use smallvec::SmallVec;

use super::direct_calls::{self, Caller};
use super::groups::{add_effects, group_of};
use super::lookups::LookupProgress;
use crate::execute::rights::{carried_user, report_denials};
use crate::execute::run::{Host, run_here, run_looking_up};
use crate::execute::visit::Visit;
use crate::lane::state::LaneState;
use crate::multi::coordinator::coordinators::{Coordinator, Scratch};
use crate::offload::helpers::Surroundings;
use crate::offload::offloads::{Ordered, give_back};
use crate::offload::scripts::ScriptOffload;
use crate::wait::attempt::{Attempt, run_waiting};

/// A transaction holds back this many messages of its scripts, to keep them in order with its PUBLISH commands.
const HELD_MESSAGES_MAX: usize = 10_000;

/// The factor by which SORT with BY or GET patterns may exceed the element limit for offloading, since it reads, sorts
/// and replies in separate turns. A SORT that locks only some slots (`NARROW_KEYS_MAX`) then never has to hold them
/// while it waits for a busy helper thread. One that locks all slots finds all helpers idle.
const LOOKUP_LIMIT_FACTOR: usize = 2;

/// Removing a few keys from a scratch store is cheaper than flushing it, but leaves their timers behind. So it is flushed
/// after this many, long before the store would search all its slots to rebuild the timers.
const KEYS_BETWEEN_FLUSHES: Threshold = Threshold::new(512, 6);

/// The progress of the commands on a scratch store.
pub(super) enum Segment {
    /// The commands before this position have run.
    Ended(usize),
    Waits,
    /// A script needs keys that must first be fetched into the scratch store.
    NeedsKeys,
    /// The current command reads keys whose slots are not locked. It has had no effect.
    NeedsSlots,
}

/// The outcome of the current command.
enum OnScratch {
    Outcome(Outcome),
    LooksUp(Box<Lookups>),
}

impl LaneState {
    /// Returns an empty scratch store that is configured like the lane's store.
    pub(super) fn empty_scratch(&mut self, coordinator: &Coordinator) -> Scratch {
        let mut store = self.tasks.coordinators.store.take().unwrap_or_else(|| {
            Box::new(Store::new(Options {
                hash_seed: self.shared.hash_seed,
                random_seed: self.tasks.random.u64(..),
                databases: self.config.live.databases,
                slots: 0..SLOT_COUNT as u16,
            }))
        });
        store.set_scratch(true);
        store.set_import_mode(self.store.import_mode());
        store.set_pack_limits(*self.store.pack_limits());
        store.set_write_policy(self.store.write_policy().clone());
        store.begin_turn(self.store.now());
        store.replace_now(coordinator.now);
        store.listen(Listener::Replicas, coordinator.listens);
        store.set_notice_mask(self.store.notice_mask());
        let Range { start, end } = coordinator.segment();
        Scratch { store, position: start, end, script: None, lookups: None, looks_up: None }
    }

    /// Runs the next commands on keys until they are done, the time slice ends, or one of them must be offloaded.
    pub(super) fn run_on_scratch(&mut self, index: u32, coordinator: &mut Coordinator) -> Segment {
        let mut scratch = if let Some(scratch) = coordinator.scratch.take() {
            scratch
        } else {
            if coordinator.undeclared_keys.is_some() {
                let keys = coordinator.keys(coordinator.segment(), self.config.live.databases);
                coordinator.note_keys_on_scratch(keys.into_iter().map(|(_, named)| named));
            }
            self.empty_scratch(coordinator)
        };
        scratch.store.raise_clock(self.store.clock());
        // While any client caches keys, a script's messages must not precede the invalidations for its writes.
        coordinator.holds_messages |= coordinator.serves || self.shared.tracking.any();
        if coordinator.holds_messages {
            self.publish_notices(); // Earlier notifications must not be held back with this transaction's messages.
        }
        load_entries(coordinator, &mut scratch);
        let segment = if scratch.wants_more(coordinator) {
            Segment::NeedsKeys
        } else {
            self.run_on_set_scratch(index, coordinator, &mut scratch)
        };
        match segment {
            Segment::Waits => coordinator.scratch = Some(scratch),
            Segment::NeedsKeys => {
                let on = self.prepare_script_call(index, coordinator, &mut scratch);
                coordinator.scratch = Some(scratch);
                return if on { Segment::NeedsKeys } else { Segment::Waits };
            }
            Segment::Ended(_) | Segment::NeedsSlots => {
                self.clear_scratch(coordinator, &mut scratch.store);
                self.tasks.coordinators.store = Some(scratch.store);
            }
        }
        segment
    }

    fn run_on_set_scratch(
        &mut self,
        index: u32,
        coordinator: &mut Coordinator,
        scratch: &mut Scratch,
    ) -> Segment {
        let begun = clock::ticks();
        self.tasks.scripts.set_store_kind(StoreKind::Scratch);
        // Only a lone script is told that memory is full. A transaction has passed the memory check as a whole.
        let is_script =
            !coordinator.is_transaction && coordinator.commands.requests[0].spec.runs_script();
        self.tasks.scripts.set_full(is_script && self.shared.memory.is_full());
        if let Some(undeclared_keys) = &mut coordinator.undeclared_keys {
            self.tasks.scripts.set_scratch(std::mem::take(&mut undeclared_keys.on_scratch));
        }
        let segment = loop {
            if scratch.position == scratch.end {
                break Segment::Ended(scratch.end);
            }
            if clock::ticks().wrapping_sub(begun) > self.config.slice_ticks() {
                self.metrics.stats.transaction_slices += 1;
                self.tasks.coordinators.due.push_back(index);
                break Segment::Waits;
            }
            if scratch.looks_up.is_some() {
                match self.look_up_on_scratch(index, coordinator, scratch) {
                    LookupProgress::All => {
                        scratch.take_found();
                        continue; // The time limit is checked again first.
                    }
                    LookupProgress::Waits => break Segment::Waits,
                    LookupProgress::NeedsSlots => break Segment::NeedsSlots,
                    LookupProgress::Refused(error) => scratch.refuse_call(error),
                }
            }
            if scratch.script.is_some() && scratch.lookups.is_some() {
                // The lookups belong to a command that the script has called, so that command resumes first.
                self.leave_scratch(index, coordinator, scratch);
                break Segment::Waits;
            }
            let ran = self.run_next_on_scratch(coordinator, scratch);
            if coordinator.holds_messages {
                let published = self.tasks.scripts.take_published().into_iter();
                coordinator.published.extend(published.map(|it| (scratch.position, it)));
                if coordinator.published.len() >= HELD_MESSAGES_MAX {
                    // These messages overtake the transaction's own PUBLISH commands, so that they do not pile up.
                    coordinator.published.drain(..).for_each(|(_, it)| self.publish_for_script(it));
                }
            }
            match ran {
                OnScratch::Outcome(Outcome::Offload) => {
                    if let Some(paused) = self.tasks.scripts.take_paused() {
                        scratch.script = Some(ScriptOffload::new(paused));
                    }
                    if scratch.wants_more(coordinator) {
                        break Segment::NeedsKeys;
                    }
                    self.leave_scratch(index, coordinator, scratch);
                    break Segment::Waits;
                }
                OnScratch::Outcome(Outcome::Fine | Outcome::Failed) => scratch.position += 1,
                OnScratch::LooksUp(lookups) => {
                    self.tasks.begin_look_up(&self.config.live, coordinator, scratch, lookups);
                }
            }
        };
        self.tasks.scripts.set_store_kind(StoreKind::Lane);
        if let (Some(undeclared_keys), Some(on_scratch)) =
            (&mut coordinator.undeclared_keys, self.tasks.scripts.take_scratch())
        {
            undeclared_keys.on_scratch = on_scratch;
            // Calls that ran directly on the lanes' stores may have locked the last free slots, and changed keys of
            // this lane. `hold` updates `has_all_slots`.
            undeclared_keys.hold(&[]);
            self.notify_key_changes();
        }
        segment
    }

    /// Runs the current command.
    fn run_next_on_scratch(
        &mut self,
        coordinator: &mut Coordinator,
        scratch: &mut Scratch,
    ) -> OnScratch {
        let request = coordinator.commands.requests[scratch.position];
        if !matches!(request.spec.run, Run::Store(_)) {
            return OnScratch::Outcome(Outcome::Fine);
        }
        let mut begun = clock::ticks();
        let from = coordinator.replies.mark();
        scratch.store.set_access_options(request.access_options);
        // A script may be paused thousands of times, so its arguments are listed only at its beginning and its end.
        let mut resumed = None;
        if let Some(script) = scratch.script.take_if(|_| !coordinator.is_refused) {
            begun = script.begun_unpaused();
            resumed = self.resume_on_scratch(coordinator, scratch, script);
            if resumed.is_none() {
                return OnScratch::Outcome(Outcome::Offload);
            }
        }
        let looks_up = coordinator.looks_up(scratch.position, self.shared.lanes());
        let mut slices = Slices::new();
        coordinator.commands.slices(&request, &mut slices);
        let args = Args::new(&slices, &coordinator.commands.blobs);
        let mut options = request.options(self.config.handler_limits);
        let may_wait = coordinator.may_wait();
        let client_lane = coordinator.client_lane(self.lane);
        let user = carried_user(self, client_lane, request.user());
        let mut host = Host { scripts: &mut self.tasks.scripts, user };
        let (store, out) = (&mut scratch.store, &mut coordinator.replies);

        let spec = request.spec;
        let ran = if coordinator.is_refused {
            RespReply::new(out, request.version).error_line(&TOO_MUCH_COLD_DATA);
            Outcome::Failed
        } else if let Some(ran) = resumed {
            ran
        } else if may_wait {
            let attempt = match coordinator.number {
                _ if coordinator.expired => Attempt::Last,
                Some(_) => Attempt::Again,
                None => Attempt::First,
            };
            run_waiting(store, &request, args, options, attempt, out).unwrap_or_else(|wait| {
                coordinator.wait = Some(wait);
                Outcome::Fine
            })
        } else if looks_up {
            let mut lookups = scratch.lookups.take().unwrap_or_default();
            let most = &mut options.limits.elements_at_once_max;
            *most = most.saturating_mul(LOOKUP_LIMIT_FACTOR);
            match run_looking_up(store, spec, args, &options, Some(&host), &mut lookups, out) {
                None => return OnScratch::LooksUp(lookups),
                Some(Outcome::Offload) => {
                    scratch.lookups = Some(lookups);
                    Outcome::Offload
                }
                Some(ran @ (Outcome::Fine | Outcome::Failed)) => ran,
            }
        } else {
            run_here(store, spec, args, None, &options, Some(&mut host), out)
        };
        if ran == Outcome::Offload {
            return OnScratch::Outcome(ran);
        }
        report_denials(self, client_lane, request.return_to.connection());
        let counted = coordinator.counted(&request);
        let visit = Visit { depth: 0, from: client_lane, spec, args, options, counted };
        let ticks = clock::ticks().wrapping_sub(begun);
        self.count_run(&visit, ran, &coordinator.replies, from, ticks);
        coordinator.script_reads.extend(self.reads_of_script(&request));
        coordinator.stretches.push(Stretch { from, to: coordinator.replies.mark() });
        OnScratch::Outcome(ran)
    }

    /// Runs the next slice of a script. Returns None if it is paused again.
    fn resume_on_scratch(
        &mut self,
        coordinator: &mut Coordinator,
        scratch: &mut Scratch,
        script: ScriptOffload,
    ) -> Option<Outcome> {
        if let Some(undeclared_keys) = &mut coordinator.undeclared_keys {
            undeclared_keys.ready = false;
        }
        let Request { version, access_options, .. } =
            coordinator.commands.requests[scratch.position];
        let Coordinator { undeclared_keys, groups, replies, now, .. } = coordinator;
        let (store, limits) = (scratch.store.as_mut(), self.config.handler_limits);
        let ran = match undeclared_keys.as_deref_mut().filter(|_| direct_calls::are_possible(self))
        {
            Some(keys) => {
                keys.has_tried_directly = true;
                direct_calls::run(
                    self,
                    Caller { groups, keys, now: *now, access_options },
                    |scripts, stores| {
                        script.resume(scripts, store, limits, Some(stores), version, replies)
                    },
                )
            }
            None => script.resume(&mut self.tasks.scripts, store, limits, None, version, replies),
        };
        ran.map_err(|script| scratch.script = Some(script)).ok()
    }

    /// Takes the keys that a script has read for a tracking client.
    fn reads_of_script(
        &mut self,
        script: &Request,
    ) -> impl Iterator<Item = (Mark, Database, Bytes)> + use<> {
        let remembers = |mark: &Mark| mark.remember && script.spec.runs_script();
        let mark = script.mark.filter(remembers);
        let mut reads =
            if mark.is_some() { self.tasks.scripts.take_reads() } else { HashSet::new() };
        if reads.len() >= READS_MAX {
            self.watchers.tracking.flush_lane(self.lane);
            reads.clear();
        }
        let told = move |(database, key)| mark.map(|mark| (mark, database, key));
        reads.into_iter().filter_map(told)
    }

    /// Defers the current command. A script waits for its next slice, or for the command that it has called. Any other
    /// command is offloaded.
    fn leave_scratch(&mut self, index: u32, coordinator: &mut Coordinator, scratch: &mut Scratch) {
        let own = coordinator.commands.requests[scratch.position];
        let whose = CommandOwner::Coordinator(index);
        let Some(script) = &mut scratch.script else {
            if own.spec.runs_script() {
                return self.tasks.script_queue.push(whose, &mut self.tasks.scripts);
            }
            return self.offload_from_scratch(index, coordinator, scratch);
        };
        if self.ask_for_script(whose, script) {
            return;
        }
        let Some((mut order, commands)) = script.order(whose, &own, self.config.live.databases)
        else {
            return self.tasks.coordinators.due.push_back(index);
        };
        order.lookups = scratch.lookups.take();
        let surroundings =
            Surroundings { listens: coordinator.listens, ..self.surroundings(scratch.store.now()) };
        self.order(order.with_values(self.lane, commands, surroundings, &mut scratch.store));
    }

    /// Sends the current command to a helper thread, with the values of its keys.
    fn offload_from_scratch(
        &mut self,
        index: u32,
        coordinator: &mut Coordinator,
        scratch: &mut Scratch,
    ) {
        let (position, databases) = (scratch.position, self.config.live.databases);
        let request = coordinator.commands.requests[position];
        let keys = coordinator.keys(position..position + 1, databases);
        let keys: Vec<Named> = keys.into_iter().map(|(_, named)| named).collect();
        let surroundings =
            Surroundings { listens: coordinator.listens, ..self.surroundings(scratch.store.now()) };
        let may_wait = coordinator.may_wait();
        let commands = std::mem::take(&mut coordinator.commands);
        let whose = CommandOwner::Coordinator(index);
        let lookups = scratch.lookups.take();
        let order = Ordered { whose, request, position, may_wait, called: false, keys, lookups };
        let mut order = order.with_values(self.lane, commands, surroundings, &mut scratch.store);
        order.again = coordinator.offloaded.replace(position) == Some(position);
        self.order(order);
    }

    /// Handles the result of a command that a helper thread has run.
    pub fn on_done_for_scratch(&mut self, index: u32, done: Done) {
        let mut coordinator = self.tasks.coordinators.under_way.take(index);
        let mut scratch =
            coordinator.scratch.take().expect("the command is waiting for this result");
        give_back(&mut scratch.store, done.back);
        scratch.store.record_effects(&done.effects);
        self.store.add_notices(done.notices);
        self.store.add_reads(done.reads);
        self.store.add_pattern_reads(&done.pattern_reads);
        if let Some(lookups) = done.lookups {
            if scratch.script.is_none() {
                coordinator.commands = done.commands;
            }
            self.tasks.begin_look_up(&self.config.live, &coordinator, &mut scratch, lookups);
            coordinator.scratch = Some(scratch);
            self.tasks.coordinators.under_way.put(index, coordinator);
            return self.advance_coordinator(index);
        }
        if let Some(answer) = done.called {
            scratch
                .script
                .as_mut()
                .expect("the command is waiting for this result")
                .on_answer(answer, done.ticks);
            coordinator.scratch = Some(scratch);
            self.tasks.coordinators.under_way.put(index, coordinator);
            return self.advance_coordinator(index);
        }
        coordinator.commands = done.commands;
        let request = coordinator.commands.requests[scratch.position];
        scratch.position += 1;
        let mut slices = Slices::new();
        coordinator.commands.slices(&request, &mut slices);
        let args = Args::new(&slices, &coordinator.commands.blobs);
        let counted = coordinator.counted(&request);
        let visit =
            Visit { counted, ..Visit::of(self.lane, &request, args, self.config.handler_limits) };
        self.count_run(&visit, done.ran, &done.reply, done.reply.whole().from, done.ticks);
        drop(slices);
        let from = coordinator.replies.mark();
        coordinator.replies.append(&done.reply, done.reply.whole());
        coordinator.stretches.push(Stretch { from, to: coordinator.replies.mark() });
        coordinator.scratch = Some(scratch);
        self.tasks.coordinators.under_way.put(index, coordinator);
        self.advance_coordinator(index);
    }

    /// Runs one slice of the next scheduled command or transaction.
    pub fn work_on_coordinators(&mut self) {
        if let Some(holder) = self.tasks.coordinators.permitted.take() {
            self.take_permit(holder);
        }
        if let Some(index) = self.tasks.coordinators.due.pop_front() {
            self.advance_coordinator(index);
        }
    }

    /// Moves the values and changes from the scratch store into the groups of their lanes, and empties the store.
    pub(super) fn clear_scratch(&mut self, coordinator: &mut Coordinator, store: &mut Store) {
        add_effects(&mut coordinator.groups, &self.cluster.owners, &store.take_effects());
        store.listen(Listener::Replicas, Detail::Nothing);
        store.set_notice_mask(NoticeClasses::empty());
        if let Some(undeclared_keys) = &mut coordinator.undeclared_keys {
            for (database, name) in undeclared_keys.on_scratch.take() {
                let key = store.key(database, &name);
                let group = group_of(&mut coordinator.groups, &self.cluster.owners, key.slot);
                group.keys.push(&key, Need::Entry, true);
            }
        }
        let removed = &mut self.tasks.coordinators.keys_removed;
        *removed += coordinator.groups.iter().map(|group| group.keys.len()).sum::<usize>();
        // Removing a key that is replicated between regions would leave a tombstone, so the store is flushed instead.
        let removes_keys =
            *removed < KEYS_BETWEEN_FLUSHES.get() && !store.classes().uses(ClassUses::REGIONS);
        for (key, listed) in coordinator.groups.iter_mut().flat_map(|group| group.keys.iter_mut()) {
            if listed.check_out {
                listed.set_outcome(store.check_out(&key));
            }
            if removes_keys {
                store.remove(&key, Removal::Expired);
            }
        }
        if !removes_keys && !store.is_empty() {
            *removed = 0;
        }
        self.store.add_notices(store.take_notices());
        coordinator.count_reads(store, &mut self.store);
        self.store.take_class_counts(store);
        self.store.raise_clock(store.clock());
        store.set_reads(Reads::default());
        store.flush(None);
        while store.work(Budget { units: 1000 }).more {}
    }
}

/// Puts the entries that have arrived into the scratch store.
fn load_entries(coordinator: &mut Coordinator, scratch: &mut Scratch) {
    let listed = coordinator.groups.iter().flat_map(|group| group.keys.listed());
    let arrived: SmallVec<_, 8> =
        listed.filter(|it| it.has_entry()).map(|it| (it.slot, it.hash)).collect();
    scratch.store.fetch_rest(&mut Asked::default(), &arrived, |key| *key);
    for group in &mut coordinator.groups {
        for (key, listed) in group.keys.iter_mut() {
            let Some(entry) = listed.take_entry() else { continue };
            if let Some(undeclared_keys) = &mut coordinator.undeclared_keys
                && scratch.script.is_some()
                && entry.is_stub()
            {
                undeclared_keys.on_scratch.has_stubs = true;
                // A stub is an entry without its cold value. The commands after the script cannot handle one, so they
                // fetch their keys again.
                scratch.end = scratch.position + 1;
            }
            scratch.store.give_back(&key, Some(entry)); // This is not a change, so no watcher is notified.
        }
        if coordinator.undeclared_keys.is_some() {
            // The list is no longer needed, because `UndeclaredKeys::on_scratch` tracks these keys from here on.
            group.keys = KeyList::default();
        }
    }
    scratch.store.listen(Listener::Replicas, coordinator.listens);
}
