//! This module runs scripts that touch undeclared keys of any lane. Such a script runs on the scratch store and holds
//! the permit. When it calls a command whose keys are not there, it is paused until their slots are locked, in any
//! order. A command on whole databases runs on the lanes, after the values on the scratch store have been returned and
//! all slots locked. The script reports which keys it needs (`ringlane_script::Needs`).

use ringlane_base::{LaneId, Owners, Slot};
use ringlane_command::cold::{TOO_MUCH_COLD_DATA, ValueUse, uses_stub, value_use};
use ringlane_command::{Args, CommandSpec, Merge};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_io::ring::ConnectionId;
use ringlane_locks::{SlotAcquire, by_lane};
use ringlane_message::exec_options::{ExecOptions, Slices, user_for};
use ringlane_message::gather::Recipient;
use ringlane_message::parcel::{Named, Parcel, Request, ReturnTo};
use ringlane_message::scan;
use ringlane_message::slots::keys::{KeyList, Need};
use ringlane_message::slots::{Ask, Grant, Holder, LockRequest, Release};
use ringlane_script::{HeavyCall, LaneScripts, Needs};
use ringlane_session::Watched;
use ringlane_store::{Detail, Listener, Store};

use crate::execute::counted::Counted;
use crate::execute::run::run_here;
use crate::execute::visit::Visit;
use crate::lane::state::{LaneState, LaneTasks};
use crate::multi::coordinator::coordinators::{Coordinator, Coordinators, KeyFetch, Scratch};
use crate::multi::coordinator::direct_calls;
use crate::multi::coordinator::grants::{export_entries, needs_disk};
use crate::multi::coordinator::groups::{Group, group_of_lane};
use crate::multi::coordinator::slots::ask;
use crate::offload::offloads::Offload;

/// Beyond this many keys, the scratch store returns all of them before it takes more. Returning this many to their
/// lanes fits into one turn.
const KEYS_ON_SCRATCH_MAX: Threshold = Threshold::new(512, 3);

/// The default COUNT of a script's SCAN. Each call pauses the script and may wait for another lane, which costs far
/// more than scanning the usual ten keys.
const SCAN_COUNT_DEFAULT: &[u8] = b"256";

impl LaneState {
    /// Moves an offloaded script that needs more than this lane's store to a scratch store, where it continues with the
    /// slots that it holds. If another command has the permit, the script instead restarts there once it has the
    /// permit.
    pub fn move_to_scratch_store(&mut self, mut offload: Box<Offload>) {
        let (mut script, commands, slots) = offload.take_to_scratch();
        let ReturnTo::Place { connection, sequence } = commands.requests[0].return_to else {
            unreachable!("a script is never split into parts");
        };
        let mut coordinator = Coordinator::new(connection, sequence, commands);
        coordinator.allow_undeclared_keys();
        if script.paused.heavy().is_some_and(|call| call.needs == Needs::Permit) {
            self.tasks.scripts.abandon(script.paused, &mut self.store, self.config.handler_limits);
            coordinator.undeclared_keys.as_mut().expect("undeclared keys are allowed").origin =
                Some(offload);
            self.on_release(Release { slots, ..Release::default() });
            return self.lock_and_run(coordinator, &Watched::default(), false);
        }
        script.paused.move_to_scratch();
        self.tasks.locks.keep(&slots);
        coordinator.groups.push(Group::new(self.lane, slots));
        coordinator.slot_acquire = SlotAcquire::all_taken();
        (coordinator.now, coordinator.has_begun) = (offload.now, true);
        coordinator.fetched = true;
        coordinator.listens = self.store.listening();
        coordinator.note_keys_on_scratch(std::iter::empty());
        coordinator.undeclared_keys.as_mut().expect("undeclared keys are allowed").origin =
            Some(offload);
        let mut scratch = self.empty_scratch(&coordinator);
        scratch.take_script(script);
        coordinator.scratch = Some(scratch);
        let index = self.tasks.coordinators.under_way.insert(coordinator);
        self.resume_lock_waiters();
        self.advance_coordinator(index);
    }

    /// Arranges for the keys or slots that the paused script's call needs. Returns false if the lanes are running that
    /// call, so that the script must wait.
    pub(super) fn prepare_script_call(
        &mut self,
        index: u32,
        coordinator: &mut Coordinator,
        scratch: &mut Scratch,
    ) -> bool {
        let call = scratch
            .paused_script()
            .and_then(|script| script.heavy())
            .expect("the script is paused in a call");
        let undeclared_keys =
            coordinator.undeclared_keys.as_mut().expect("undeclared keys are allowed");
        let on_databases = call.spec.is_on_databases();
        match &call.needs {
            Needs::Time | Needs::Permit | Needs::Values => {
                unreachable!("a script on a scratch store never waits for these here")
            }
            Needs::Keys(_)
                if !undeclared_keys.has_tried_directly && direct_calls::are_possible(self) =>
            {
                undeclared_keys.ready = true;
            }
            Needs::Keys(keys) => {
                let on_scratch = &undeclared_keys.on_scratch;
                let mut missing: Vec<Named> = keys
                    .iter()
                    .filter(|key| !on_scratch.contains(key.0, &key.1))
                    .cloned()
                    .collect();
                let has_stub = on_scratch.has_stubs
                    && uses_stub(
                        &scratch.store,
                        call.spec,
                        Args::new(&call.words(), &[]),
                        call.database,
                    );
                if missing.is_empty() && !has_stub {
                    undeclared_keys.ready = true;
                    return true;
                }
                let is_full = on_scratch.len() + missing.len() > KEYS_ON_SCRATCH_MAX.get()
                    || undeclared_keys.cold_bytes > self.config.handler_limits.cold_bytes_max;
                let read = if self.store.may_fetch() {
                    keys_read_by(call, self.config.live.databases)
                } else {
                    Vec::new()
                };
                if has_stub || (is_full && !on_scratch.is_empty()) {
                    missing.clone_from(keys);
                    self.return_all_values(coordinator, scratch);
                }
                plan_key_fetches(&self.cluster.owners, &self.store, coordinator, missing, &read);
            }
            Needs::Everything if !undeclared_keys.on_scratch.has_all_slots => {
                self.plan_all_slots(coordinator);
            }
            Needs::Everything if on_databases => {
                self.return_all_values(coordinator, scratch);
                return self.call_on_lanes(index, coordinator, scratch);
            }
            Needs::Everything => undeclared_keys.ready = true,
        }
        true
    }

    /// Sends all values on the scratch store back to their lanes, whose slots stay locked. The commands after the
    /// script fetch their keys again.
    fn return_all_values(&mut self, coordinator: &mut Coordinator, scratch: &mut Scratch) {
        coordinator.undeclared_keys.as_mut().expect("undeclared keys are allowed").cold_bytes = 0;
        self.clear_scratch(coordinator, &mut scratch.store);
        scratch.store.set_notice_mask(self.store.notice_mask());
        scratch.store.listen(Listener::Replicas, coordinator.listens);
        scratch.end = scratch.position + 1;
        self.send_changes(coordinator);
    }

    fn plan_all_slots(&self, coordinator: &mut Coordinator) {
        let undeclared_keys =
            coordinator.undeclared_keys.as_mut().expect("undeclared keys are allowed");
        for lane in (0..self.shared.lanes() as u16).map(LaneId) {
            let slots = self.cluster.owners.slots_of(lane);
            let slots: Vec<Slot> =
                slots.filter(|slot| !undeclared_keys.held.contains(*slot)).collect();
            if !slots.is_empty() {
                undeclared_keys.key_fetches.push_back(KeyFetch {
                    lane,
                    slots,
                    keys: KeyList::default(),
                });
            }
        }
    }

    /// Asks the next lane for keys and slots that the script needs. Returns whether they were available immediately, or
    /// None if nothing is needed.
    pub(super) fn fetch_next_keys(&mut self, index: u32) -> Option<bool> {
        let coordinator = self.tasks.coordinators.under_way.get(index);
        let (now, undeclared_keys) =
            (coordinator.fixed_time(), coordinator.undeclared_keys.as_mut()?);
        let mut key_fetch = undeclared_keys.key_fetches.pop_front()?;
        let (lane, slots, mut keys) =
            (key_fetch.lane, key_fetch.slots.clone(), std::mem::take(&mut key_fetch.keys));
        undeclared_keys.asked = Some(key_fetch);
        if lane == self.lane
            && !needs_disk(self, &keys, now)
            && direct_calls::take_late(
                &slots,
                &mut self.store,
                &mut self.tasks.locks,
                &mut self.cluster.stream,
            )
        {
            // This avoids the round trip of a grant, because a script may access thousands of keys in sequence.

            export_entries(self, &mut keys, now);
            arrive(&mut self.tasks.coordinators, index, keys, self.store.listening(), 0);
            return Some(true);
        }
        let request = LockRequest::of_entries(Holder::Coordinator(index), keys);
        ask(
            self,
            lane,
            Box::new(LockRequest { ask: Ask::TakeLate, slots, has_permit: true, now, ..request }),
        );
        Some(false)
    }

    /// Runs a command on whole databases that the script has called, with all slots locked. Returns true if the reply
    /// is already available.
    fn call_on_lanes(
        &mut self,
        index: u32,
        coordinator: &mut Coordinator,
        scratch: &mut Scratch,
    ) -> bool {
        let own = coordinator.commands.requests[scratch.position];
        let call = scratch
            .paused_script()
            .and_then(|script| script.heavy())
            .expect("the script is paused in a call");
        let (spec, args) = (call.spec, call.args.clone());
        let options = own.options(self.config.handler_limits);
        let user = options.user.and_then(|user| user_for(spec, user));
        let options = ExecOptions { database: call.database, mark: None, user, ..options };
        let mut words: Slices<'_> = args.iter().map(|arg| &arg[..]).collect();
        if spec.merge == Merge::Cursor {
            // The default is inserted right after the cursor, so that a later COUNT of the script overrides it.
            words.insert_from_slice_copy(2, &[b"COUNT", SCAN_COUNT_DEFAULT]);
        }
        let words = Args::new(&words, &args);
        let lanes = self.shared.lanes();
        let to = Recipient::Step { coordinator: index };
        let here = match spec.merge {
            Merge::Cursor => lanes == 1 && !scan::is_long(words),
            Merge::BroadcastSum | Merge::BroadcastOk | Merge::Pick => lanes == 1,
            Merge::BroadcastJoin
            | Merge::Single
            | Merge::Ordered
            | Merge::Sum
            | Merge::Together => false,
        };
        if here {
            let mut reply = ReplyBuffer::default();
            let counted = Counted::Nothing;
            let visit = Visit { depth: 0, from: self.lane, spec, args: words, options, counted };
            self.visit_store(&visit, &mut reply, &mut 0, |store, host, out| {
                run_here(store, spec, words, None, &options, Some(host), out)
            });
            scratch.answer_call(&reply, reply.whole());
            return true;
        }
        coordinator.undeclared_keys.as_mut().expect("undeclared keys are allowed").on_lanes = true;
        if spec.merge == Merge::Cursor {
            self.begin_scan(to, spec, options, words, lanes == 1);
        } else {
            self.broadcast(to, spec, options, words, self.lanes_concerned(false));
        }
        false
    }

    /// Answers a script that has moved to the scratch store, like any other offloaded request.
    pub fn answer_origin(&mut self, mut offload: Box<Offload>, coordinator: Coordinator) {
        offload.return_from_scratch(coordinator.commands, &coordinator.replies);
        self.end_offload(*offload);
    }

    /// Returns the client that sent these commands, if it uses tracking.
    pub(super) fn writer_of(&self, coordinator: &Coordinator) -> Option<(LaneId, ConnectionId)> {
        coordinator.commands.writer(coordinator.client_lane(self.lane))
    }
}

impl LaneTasks {
    /// Whether the script of this command may touch keys that it does not name.
    pub fn allows_undeclared_keys(&self, spec: &CommandSpec, args: Args<'_>) -> bool {
        spec.runs_script()
            && args.get(1).is_some_and(|source| self.scripts.allows_undeclared_keys(source))
    }

    /// Whether this command runs a script that may publish messages.
    pub fn may_publish(&self, spec: &CommandSpec, args: Args<'_>) -> bool {
        spec.runs_script() && args.get(1).is_some_and(|source| self.scripts.may_publish(source))
    }

    /// Delivers the lanes' reply to a script's call. Returns false if no script is waiting for it.
    pub(super) fn on_call_answer(
        &mut self,
        index: u32,
        reply: &ReplyBuffer,
        stretch: Stretch,
    ) -> bool {
        let coordinator = self.coordinators.under_way.get(index);
        let undeclared_keys = coordinator.undeclared_keys.as_mut();
        let called = undeclared_keys
            .is_some_and(|undeclared_keys| std::mem::take(&mut undeclared_keys.on_lanes));
        if called {
            coordinator.scratch.as_mut().expect("its script waits").answer_call(reply, stretch);
        }
        called
    }

    /// Whether a script of any of these commands may access undeclared keys.
    pub fn any_allows_undeclared_keys(&self, commands: &Parcel) -> bool {
        commands
            .requests
            .iter()
            .any(|request| request_allows_undeclared_keys(&self.scripts, commands, request))
    }

    /// Handles a lane's grant of a script's undeclared keys. Returns false if the grant was requested for another
    /// reason.
    pub(super) fn on_key_fetch_grant(&mut self, index: u32, grant: &mut Grant) -> bool {
        let Coordinator { undeclared_keys, scratch, .. } = self.coordinators.under_way.get(index);
        let Some(undeclared_keys) = undeclared_keys.as_mut().filter(|it| it.asked.is_some()) else {
            return false;
        };
        undeclared_keys.cold_bytes += grant.cold_bytes;
        if grant.is_refused {
            scratch.as_mut().expect("its script waits").refuse_call(TOO_MUCH_COLD_DATA);
        }
        arrive(
            &mut self.coordinators,
            index,
            std::mem::take(&mut grant.keys),
            grant.listens,
            grant.cold_values,
        );
        true
    }
}

fn arrive(
    coordinators: &mut Coordinators,
    index: u32,
    keys: KeyList,
    listens: Detail,
    cold_values: u64,
) {
    let coordinator = coordinators.under_way.get(index);
    let undeclared_keys =
        coordinator.undeclared_keys.as_mut().expect("undeclared keys are allowed");
    let KeyFetch { lane, slots, .. } = undeclared_keys.asked.take().expect("it was asked");
    undeclared_keys.hold(&slots);
    for (key, _) in keys.iter() {
        undeclared_keys.on_scratch.add((key.database, key.bytes.into()));
    }
    let group = group_of_lane(&mut coordinator.groups, lane);
    debug_assert!(group.keys.is_empty(), "its earlier entries are on the scratch store");
    group.slots.extend(slots);
    group.keys = keys;
    group.cold_values += cold_values;
    coordinator.listens |= listens;
}

/// Queues one request per lane for `keys` and their slots. `read` lists the keys whose values the current call uses, in
/// ascending order.
fn plan_key_fetches(
    owners: &Owners,
    store: &Store,
    coordinator: &mut Coordinator,
    keys: Vec<Named>,
    read: &[Named],
) {
    let undeclared_keys =
        coordinator.undeclared_keys.as_mut().expect("undeclared keys are allowed");
    let keys = keys.into_iter().map(|key| (Slot::of(&key.1), key)).collect();
    let begin = |lane| KeyFetch { lane, slots: Vec::new(), keys: KeyList::default() };
    let key_fetches = by_lane(owners, keys, begin, |key_fetch, slot, key| {
        if !undeclared_keys.held.contains(slot) && key_fetch.slots.last() != Some(&slot) {
            key_fetch.slots.push(slot);
        }
        let need = match read.binary_search(&key) {
            Ok(_) => Need::Value,
            Err(_) if read.is_empty() => Need::Entry,
            Err(_) => Need::ReadAhead,
        };
        key_fetch.keys.push(&store.key(key.0, &key.1), need, true);
    });
    undeclared_keys.key_fetches.extend(key_fetches);
}

fn request_allows_undeclared_keys(
    scripts: &LaneScripts,
    commands: &Parcel,
    request: &Request,
) -> bool {
    request.spec.runs_script()
        && request.arguments() > 0
        && scripts.allows_undeclared_keys(commands.argument(request, 0))
}

/// Returns the keys whose values a call uses, in ascending order.
fn keys_read_by(call: &HeavyCall, databases: u8) -> Vec<Named> {
    let (words, mut keys) = (call.words(), Vec::<Named>::new());
    let args = Args::new(&words, &[]);
    if value_use(call.spec, args) != ValueUse::Nothing {
        call.spec.visit_keys(args, call.database, databases, &mut |database, key| {
            keys.push((database, key.into()));
        });
    }
    keys.sort_unstable();
    keys
}
