//! This module holds the state of the commands and transactions that this lane coordinates.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use ringlane_base::{Database, KeyHash, LaneId, Now, Owners, SLOT_COUNT, Slot};
use ringlane_command::cold::{ValueUse, value_use};
use ringlane_command::{Args, CommandError, Flags, FormedKeys, Lookups, Run, Wait};
use ringlane_hooks::rule::{self, Rule};
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_io::ring::ConnectionId;
use ringlane_locks::SlotAcquire;
use ringlane_message::ask::RunningFunction;
use ringlane_message::exec_options::{Mark, Slices};
use ringlane_message::merge::Merged;
use ringlane_message::moment::Moment;
use ringlane_message::parcel::{Named, Parcel, Request};
use ringlane_message::slots::keys::{KeyList, Need};
use ringlane_message::slots::{Ask, Holder, LockRequest, SlotSet};
use ringlane_message::under_way::UnderWay;
use ringlane_message::waits::{Number, ReadyKey, WatchId};
use ringlane_script::{Needs, OnScratch, PausedScript, Published};
use ringlane_store::{Detail, Store};

use crate::execute::counted::Counted;
use crate::multi::coordinator::groups::{Group, group_of};
use crate::multi::split::progress::PartId;
use crate::offload::offloads::Offload;
use crate::offload::scripts::{ScriptOffload, tape_of};
use crate::wait::choice::{Choice, choose};

/// One command or transaction that is coordinated here. Its commands are answered in order.
#[allow(clippy::struct_excessive_bools, reason = "independent facts about it")]
pub struct Coordinator {
    pub connection: ConnectionId,
    pub sequence: u32,
    pub commands: Box<Parcel>,
    /// The commands are a transaction, so the reply is an array.
    pub is_transaction: bool,
    /// Some of the commands are about the connection or the server.
    pub serves: bool,
    /// The command repeats a read that has already run in parts, and was counted then.
    pub is_repetition: bool,
    /// The time against which expiry is checked. It advances to the time of each lane that grants its locks, and is
    /// fixed once the commands begin to run.
    pub(super) now: Now,
    pub(super) has_begun: bool,
    /// The messages that its scripts have published, each with the position of its command. They are kept only with
    /// `holds_messages`, until its changes are sent to their lanes.
    pub published: Vec<(usize, Published)>,
    pub holds_messages: bool,
    pub watch: Option<WatchId>,
    /// A watched key has changed, so no command runs.
    pub touched: bool,
    /// For a single command that has not begun, the version of the users (`Logins::epoch`) against which its rights
    /// were checked, or 0 if that is unknown.
    pub(super) checked_in: Option<u64>,
    /// The memory limit has been checked since all slots were locked.
    pub(super) is_admitted: bool,
    /// Commands on whole databases concern this lane only.
    pub(super) lane_alone: bool,
    /// The extra slots to lock for the keys that SORT's BY and GET patterns name. Set once these slots have been found,
    /// or all slots are locked instead.
    pub(super) widened: Option<Box<Widened>>,
    /// The position of the last offloaded command. A command that looks up keys may be offloaded several times.
    pub(super) offloaded: Option<usize>,
    /// One group per lane, in ascending order. Empty if the whole transaction runs on another lane.
    pub(super) groups: Vec<Group>,
    /// The state of acquiring the groups' locks.
    pub(super) slot_acquire: SlotAcquire,
    /// The command claims its keys, instead of locking whole slots.
    pub(super) claims: bool,
    /// The command is an MSET that needs no scratch store. Its pairs travel in the messages that unlock its keys.
    pub(super) writes_pairs: bool,
    /// The groups whose entries are still to be fetched, now that all slots are locked.
    pub(super) to_fetch: Range<usize>,
    /// The keys of the next commands have been added to `groups`, so that their entries can be fetched.
    pub(super) fetched: bool,
    /// The next commands need too much cold data, and are answered with an error.
    pub(super) is_refused: bool,
    /// The total length of the cold values that lanes have sent for commands after the first `segment`, or have changed
    /// while running their `Share`.
    pub(super) cold_bytes: usize,
    /// The position of the next command. While several commands run on the scratch store, it is that of the first.
    pub(super) next: usize,
    /// The scratch store on which the current commands run, with the position of the next one.
    pub(super) scratch: Option<Scratch>,
    /// How much detail the scratch store must record about changes, for the readers of the lanes' effect logs.
    pub(super) listens: Detail,
    /// The keys that the scripts have read for a tracking client.
    pub(super) script_reads: Vec<(Mark, Database, Bytes)>,
    pub replies: ReplyBuffer,
    /// The replies of the commands on data, in order.
    pub stretches: Vec<Stretch>,
    /// The identifier of the blocked command, if this is a retry.
    pub number: Option<Number>,
    /// The timeout has expired, so the command replies even if no data is available.
    pub expired: bool,
    /// The keys that satisfy the blocked command, as their lanes have reported.
    pub(super) ready: Vec<ReadyKey>,
    /// The blocked command with all its keys, if this attempt ignores some.
    pub original: Option<Box<Parcel>>,
    /// When its lock requests reached their lanes.
    pub(super) moment: Option<Moment>,
    /// Set once the command has found no data and has to block.
    pub wait: Option<Box<Wait>>,
    /// Set for a transaction with very many keys.
    pub heavy: Option<Box<Heavy>>,
    /// If this transaction consists of the parts of a single-slot bulk command, the index of that command.
    pub bulk: Option<u32>,
    /// Set if this transaction is a part of one that is split by slot.
    pub split: Option<PartId>,
    /// Set if the scripts may touch keys that they do not name.
    pub(super) undeclared_keys: Option<Box<UndeclaredKeys>>,
}

impl Coordinator {
    /// Adds the hits and misses of the scratch store to the lane's. For each cold value that the lanes have sent, one
    /// of the hits is counted as a cold hit.
    pub(super) fn count_reads(&mut self, scratch: &mut Store, store: &mut Store) {
        let pattern_reads = scratch.take_pattern_reads();
        if self.is_repetition {
            return;
        }
        store.add_reads(scratch.reads());
        store.add_pattern_reads(&pattern_reads);
        let lent: u64 = self.groups.iter_mut().map(|it| std::mem::take(&mut it.cold_values)).sum();
        store.add_cold_hits(lent.min(scratch.reads().hits));
    }

    pub fn new(connection: ConnectionId, sequence: u32, commands: Box<Parcel>) -> Self {
        Self {
            connection,
            sequence,
            commands,
            is_transaction: false,
            serves: false,
            is_repetition: false,
            now: Now::default(),
            has_begun: false,
            published: Vec::new(),
            holds_messages: false,
            watch: None,
            touched: false,
            checked_in: None,
            is_admitted: false,
            lane_alone: false,
            widened: None,
            offloaded: None,
            groups: Vec::new(),
            slot_acquire: SlotAcquire::new(0, 0),
            claims: false,
            writes_pairs: false,
            to_fetch: 0..0,
            fetched: false,
            is_refused: false,
            cold_bytes: 0,
            next: 0,
            scratch: None,
            listens: Detail::Nothing,
            script_reads: Vec::new(),
            replies: ReplyBuffer::default(),
            stretches: Vec::new(),
            number: None,
            expired: false,
            ready: Vec::new(),
            original: None,
            moment: None,
            wait: None,
            heavy: None,
            bulk: None,
            split: None,
            undeclared_keys: None,
        }
    }

    /// Creates the coordinator for a retry of the blocked command `number`.
    pub fn of_blocked(
        number: Number,
        connection: ConnectionId,
        sequence: u32,
        commands: Box<Parcel>,
    ) -> Self {
        Self {
            number: Some(number),
            checked_in: Some(0),
            ..Self::new(connection, sequence, commands)
        }
    }

    /// Chooses the keys of a woken command that has just got its slots. Returns false if it has to go on waiting.
    pub(super) fn choose_keys(&mut self) -> bool {
        if self.number.is_none() || self.has_begun {
            return true;
        }
        match choose(&self.commands, std::mem::take(&mut self.ready)) {
            Choice::Wait => self.expired,
            Choice::Run(narrowed) => {
                self.original = narrowed.map(|it| std::mem::replace(&mut self.commands, it));
                true
            }
        }
    }

    /// Whether this is a blocking command outside a transaction.
    pub fn may_wait(&self) -> bool {
        !self.is_transaction && self.commands.requests[0].spec.flags.contains(Flags::BLOCKING)
    }

    pub(super) fn is_on_databases(&self, position: usize) -> bool {
        let spec = self.commands.requests[position].spec;
        matches!(spec.run, Run::Store(_)) && spec.is_on_databases()
    }

    /// Returns the positions of the next commands on keys, up to the first command on whole databases.
    pub(super) fn segment(&self) -> Range<usize> {
        if self.heavy.is_some() {
            return self.next..self.next + 1; // Other commands of a large transaction run on their keys' lanes.
        }
        let mut rest = self.next..self.commands.requests.len();
        let end = rest.find(|&position| self.is_on_databases(position));
        self.next..end.unwrap_or(self.commands.requests.len())
    }

    /// Whether the commands need nothing but the keys that they name, and never wait for them to change.
    pub(super) fn may_claim(&self) -> bool {
        let names_all = |request| self.commands.formed_keys(request) == FormedKeys::None;
        !self.lane_alone
            && self.undeclared_keys.is_none()
            && !self.may_wait()
            && self.commands.requests.iter().all(names_all)
    }

    /// Prepares to lock the slots, once the groups are known.
    pub(super) fn begin_slot_acquire(&mut self) {
        if self.undeclared_keys.is_some() {
            let has_permit = self.slot_acquire.has_permit();
            self.slot_acquire = SlotAcquire::with_permit(self.groups.len());
            if has_permit {
                self.slot_acquire.permit(); // It took the permit before its slots were known.
            }
            return;
        }
        let slots = self.groups.iter().map(|group| group.slots.len()).sum();
        self.slot_acquire = SlotAcquire::new(self.groups.len(), slots);
    }

    /// Advances the command's time to that of a lane that owns some of its keys. No such lane may have seen a later
    /// time than the command uses.
    pub(super) fn note_time(&mut self, now: Now) {
        if (!self.has_begun || !rule::holds(Rule::OneTime)) && now.steady >= self.now.steady {
            self.now = now;
        }
    }

    /// Returns the time against which all lanes must check expiry, or None if the commands have not begun to run.
    pub(super) fn fixed_time(&self) -> Option<Now> {
        self.has_begun.then_some(self.now)
    }

    /// Returns the lane of a group, and the request for its slots.
    pub(super) fn lock_request(
        &mut self,
        index: u32,
        group: usize,
        ask: Ask,
    ) -> (LaneId, Box<LockRequest>) {
        let Self { watch, number: waiter, claims, .. } = *self;
        let Group { lane, slots, keys, .. } = &mut self.groups[group];
        let (slots, keys) = (slots.clone(), std::mem::take(keys));
        let (holder, has_permit) = (Holder::Coordinator(index), self.slot_acquire.has_permit());
        let request = LockRequest {
            holder,
            group,
            ask,
            slots,
            keys,
            claims,
            watch,
            waiter,
            has_permit,
            now: None,
            moment: Moment::default(),
        };
        (*lane, Box::new(request))
    }

    /// Returns the keys of these commands with their slots, sorted and deduplicated.
    pub fn keys(&self, positions: Range<usize>, databases: u8) -> Vec<(Slot, Named)> {
        let mut keys: Vec<(Slot, Named)> = Vec::new();
        for request in &self.commands.requests[positions] {
            self.commands.visit_keys(request, databases, &mut |database, key| {
                keys.push((Slot::of(key), (database, key.into())));
            });
        }
        keys.sort_unstable();
        keys.dedup();
        keys
    }

    /// Adds the keys of the next commands (`segment`) to the groups of their lanes, noting whether each value is needed
    /// and may change.
    pub(super) fn list_keys(&mut self, owners: &Owners, store: &Store, databases: u8) {
        let requests = &self.commands.requests[self.segment()];
        // A script can read its keys in any database.
        let has_script = requests.iter().any(|it| it.spec.runs_script());
        for request in requests {
            let writes = request.spec.may_change_keys() || self.undeclared_keys.is_some();
            let mut words = Slices::new();
            self.commands.slices(request, &mut words);
            let args = Args::new(&words, &self.commands.blobs);
            let need = if has_script || value_use(request.spec, args) != ValueUse::Nothing {
                Need::Value
            } else {
                Need::Entry
            };
            request.spec.visit_keys(args, request.database, databases, &mut |database, key| {
                let key = store.key(database, key);
                group_of(&mut self.groups, owners, key.slot).keys.push(&key, need, writes);
            });
        }
        self.groups.iter_mut().for_each(|group| group.keys.sort());
        self.fetched = true;
    }

    /// Returns the statistics to record for one of the commands. A blocking command was counted when it was dispatched,
    /// since it may run many times.
    pub(super) fn counted<'a>(&self, request: &'a Request) -> Counted<'a> {
        if self.may_wait() || self.is_repetition { Counted::Error } else { Counted::Whole(request) }
    }

    /// Returns the client's lane, which may differ from `own` if a script began as an offloaded request.
    pub(super) fn client_lane(&self, own: LaneId) -> LaneId {
        self.origin().map_or(own, Offload::from)
    }
}

/// The commands and transactions that this lane coordinates.
#[derive(Default)]
pub struct Coordinators {
    pub(in crate::multi) under_way: UnderWay<Coordinator>,
    /// The indices of the coordinators that are ready for their next slice.
    pub(super) due: VecDeque<u32>,
    /// A command of this lane that has just been granted the permit, and has not been resumed yet.
    pub(super) permitted: Option<Holder>,
    /// An empty scratch store, kept for the next command.
    pub(super) store: Option<Box<Store>>,
    /// The number of keys that were removed individually from scratch stores since the last flush.
    pub(super) keys_removed: usize,

    /// The lock requests of other lanes that have their slots but have not been answered. `granted_keys` lists their
    /// keys.
    pub(super) granted: Vec<(LaneId, Box<LockRequest>)>,
    pub(super) granted_keys: Vec<(Slot, KeyHash)>,
    /// The keys of this lane that other lanes have locked without reading them, as MSET does. They are prefetched
    /// before they are overwritten.
    pub(super) overwritten: super::overwritten::Overwritten,
}

impl Coordinators {
    pub fn has_scratch_store(&self) -> bool {
        self.store.is_some()
    }

    /// Frees the memory of the scratch store that is kept for the next command.
    pub fn return_memory(&mut self) {
        if let Some(store) = &mut self.store {
            store.return_all_memory();
        }
    }

    pub fn is_due(&self) -> bool {
        !self.due.is_empty() || self.permitted.is_some()
    }

    /// Whether lock requests of other lanes have their slots, but have not been answered yet.
    #[inline]
    pub fn has_grants(&self) -> bool {
        !self.granted.is_empty()
    }

    /// Returns the number of commands and transactions in progress.
    pub fn len(&self) -> usize {
        self.under_way.len()
    }

    /// Returns the index of the client's command or transaction in progress.
    pub fn number_of_client(&self, id: ConnectionId) -> Option<u32> {
        self.under_way.number_of(|coordinator| coordinator.connection == id)
    }

    pub fn client_of(&mut self, number: u32) -> Option<ConnectionId> {
        self.under_way.find(number).map(|coordinator| coordinator.connection)
    }

    /// Gives a script the reply to its call, and schedules it to resume.
    pub fn answer_call(&mut self, index: u32, reply: &ReplyBuffer, stretch: Stretch) {
        self.under_way
            .get(index)
            .scratch
            .as_mut()
            .expect("its script waits")
            .answer_call(reply, stretch);
        self.due.push_back(index);
    }

    /// Returns the paused scripts.
    pub fn scripts(&mut self) -> impl Iterator<Item = &mut PausedScript> {
        self.under_way.iter_mut().filter_map(|it| it.scratch.as_mut()?.script())
    }

    /// Returns the paused scripts that are functions.
    pub fn functions(&self, ticks_per_us: u64) -> impl Iterator<Item = RunningFunction> {
        self.under_way
            .iter()
            .filter_map(move |it| it.scratch.as_ref()?.function(&it.commands, ticks_per_us))
    }
}

/// Slots that a command locks besides those of the keys that its arguments name.
#[derive(Default)]
pub struct Widened {
    pub(super) slots: Box<SlotSet>,
    pub(super) rounds: usize,
    pub(super) all: bool,
}

impl Coordinator {
    /// Whether the command at `position` may read keys of any slot.
    pub(super) fn forms_any(&self, position: usize, lanes: usize) -> bool {
        let request = &self.commands.requests[position];
        // On a lane port of a node with several lanes, the command is refused when it runs, so it reads no keys.
        (lanes == 1 || !self.lane_alone) && self.commands.formed_keys(request) == FormedKeys::Any
    }

    /// Whether the command at `position` must look up the keys that its patterns name.
    pub(super) fn looks_up(&self, position: usize, lanes: usize) -> bool {
        let request = &self.commands.requests[position];
        request.spec.formed_keys.is_some()
            && (self.commands.formed_keys(request) != FormedKeys::Any
                || self.forms_any(position, lanes))
    }

    /// Whether to lock every slot, because patterns (SORT's BY and GET) may name keys in any of them.
    pub(super) fn locks_all(&self, lanes: usize) -> bool {
        match &self.widened {
            Some(widened) => widened.all,
            None => {
                self.is_transaction
                    && (0..self.commands.requests.len()).any(|at| self.forms_any(at, lanes))
            }
        }
    }

    /// Returns the slots to lock in addition to those of the explicit keys.
    pub(super) fn widened_slots(&self) -> impl Iterator<Item = Slot> {
        self.widened.iter().flat_map(|widened| widened.slots.iter())
    }
}

/// State of a command or transaction whose scripts may touch any key.
#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts about the script")]
pub struct UndeclaredKeys {
    /// The keys on the scratch store, while no command runs there.
    pub(super) on_scratch: OnScratch,
    /// The slots that are locked.
    pub(super) held: Box<SlotSet>,
    held_count: usize,
    /// The length of the cold values on the scratch store.
    pub(super) cold_bytes: usize,
    /// Requests to lanes that are still to be made for the script.
    pub(super) key_fetches: VecDeque<KeyFetch>,
    /// The request that a lane has not answered yet.
    pub(super) asked: Option<KeyFetch>,
    /// Everything that the script needs is on the scratch store.
    pub(super) ready: bool,
    /// The script has already been resumed with direct access to the lanes' stores. If it still lacks keys, they must
    /// be fetched into the scratch store.
    pub(super) has_tried_directly: bool,
    /// The script has used the store of another lane.
    pub(super) has_borrowed: bool,
    /// The script is waiting for a command on whole databases that it has called, which runs on the lanes.
    pub(super) on_lanes: bool,
    /// The offloaded request that started the script, and through which it is answered.
    pub(super) origin: Option<Box<Offload>>,
}

impl UndeclaredKeys {
    pub(super) fn hold(&mut self, slots: &[Slot]) {
        for slot in slots {
            self.held_count += usize::from(!self.held.contains(*slot));
            self.held.add(*slot);
        }
        self.on_scratch.has_all_slots = self.held_count == SLOT_COUNT;
    }
}

/// A script's request to one lane for slots to lock and entries to fetch. The keys may be in slots that are locked
/// already.
pub(super) struct KeyFetch {
    pub(super) lane: LaneId,
    pub(super) slots: Vec<Slot>,
    pub(super) keys: KeyList,
}

impl Coordinator {
    /// Lets the scripts access any key. The command takes the permit first, and never yields a slot that it has locked.
    pub fn allow_undeclared_keys(&mut self) {
        self.undeclared_keys = Some(Box::default());
    }

    /// Takes the offloaded request that started the script. A transaction has none.
    pub fn take_origin(&mut self) -> Option<Box<Offload>> {
        self.undeclared_keys.as_mut()?.origin.take()
    }

    pub(super) fn origin(&self) -> Option<&Offload> {
        self.undeclared_keys.as_ref()?.origin.as_deref()
    }

    /// Records the keys of the next commands, which are about to be loaded into an empty scratch store. All their slots
    /// are locked.
    pub(super) fn note_keys_on_scratch(&mut self, keys: impl Iterator<Item = Named>) {
        let Some(undeclared_keys) = &mut self.undeclared_keys else { return };
        if undeclared_keys.held_count == 0 {
            for group in &self.groups {
                undeclared_keys.hold(&group.slots);
            }
        }
        keys.for_each(|key| undeclared_keys.on_scratch.add(key));
    }
}

/// Additional state of a transaction with very many keys.
#[derive(Default)]
pub struct Heavy {
    pub(super) survey: Survey,
    /// The index of the next key to distribute, if the current command is split by key.
    pub(super) key: usize,
    /// A key exceeds the length limit. MSET must then not be split, so that its handler refuses it as a whole.
    pub(super) has_overlong_key: bool,
    /// One of the commands is on whole databases.
    pub(super) on_databases: bool,
    /// The commands are distributed a few at a time, because one of them must be split by key or is on whole databases.
    /// Otherwise, if one lane owns all keys, it gets all commands at once.
    pub(super) in_pieces: bool,
    /// Commands that each lane has been sent, or has answered.
    pub(super) shares: Vec<Share>,
    /// The initial `Parcel::cold_bytes` of each `Share`. It is subtracted from the returned value to find what the lane
    /// has added.
    pub(super) cold_bytes: usize,
    /// The number of shares that have not been answered.
    pub(super) awaited: usize,
    /// The replies expected from the shares, in command order. Empty if all commands form one share.
    pub(super) pieces: Vec<ShareAnswer>,
    /// The partial reply of the command that is being split.
    pub(super) partial: Option<Partial>,
}

impl Heavy {
    /// `wide` means that a command has very many keys, and `on_databases` that one is on whole databases. The `watched`
    /// slots are locked too.
    pub fn new(wide: bool, on_databases: bool, watched: &[Slot]) -> Self {
        let in_pieces = wide || on_databases;
        let mut heavy = Self { on_databases, in_pieces, ..Self::default() };
        for slot in watched {
            heavy.survey.found.add(*slot);
        }
        heavy
    }

    /// Skips the search for the keys' slots, because all slots will be locked anyway.
    pub(super) fn end_survey(&mut self) {
        self.survey.ended = true;
    }
}

/// The progress of the search for the keys' slots.
#[derive(Default)]
pub(super) struct Survey {
    pub(super) found: Box<SlotSet>,
    /// The next command, and the next key of that command.
    pub(super) command: usize,
    pub(super) key: usize,
    pub(super) ended: bool,
}

/// The commands of a large transaction that one lane runs on its own keys.
pub(super) struct Share {
    pub(super) lane: LaneId,
    pub(super) commands: Box<Parcel>,
}

/// Identifies the reply to one command, or to one key of a split command, in a `Share`.
pub(super) struct ShareAnswer {
    pub(super) share: usize,
    pub(super) command: usize,
    /// The index of the key, if the command is split by key.
    pub(super) key: Option<usize>,
}

pub(super) struct Partial {
    pub(super) merged: Merged,
    pub(super) ticks: u64,
}

/// A scratch store, with the state of the commands that run on it.
pub(super) struct Scratch {
    pub(super) store: Box<Store>,
    /// The position of the next command. The commands before `end` run on this store.
    pub(super) position: usize,
    pub(super) end: usize,
    /// Set while the current command is a paused script.
    pub(super) script: Option<ScriptOffload>,
    /// The progress of looking up the keys that the current command's patterns name, once that has begun.
    pub(super) lookups: Option<Box<Lookups>>,
    /// The lookups of keys that the current command is waiting for.
    pub(super) looks_up: Option<LookingUp>,
}

impl Scratch {
    /// Returns the paused script for modification.
    pub(super) fn script(&mut self) -> Option<&mut PausedScript> {
        Some(&mut *self.script.as_mut()?.paused)
    }

    pub(super) fn paused_script(&self) -> Option<&PausedScript> {
        Some(&*self.script.as_ref()?.paused)
    }

    /// Adopts a script that began on a lane's store and continues on this one.
    pub(super) fn take_script(&mut self, script: ScriptOffload) {
        self.script = Some(script);
    }

    /// Whether the script has received the reply to its call.
    pub(super) fn is_answered(&self) -> bool {
        self.script.as_ref().is_some_and(ScriptOffload::is_answered)
    }

    /// Gives the script the lanes' answer to the command that it has called.
    pub(super) fn answer_call(&mut self, reply: &ReplyBuffer, stretch: Stretch) {
        let script = self.script.as_mut().expect("the command is waiting for this result");
        script.on_answer(Ok(tape_of(reply, stretch)), 0);
    }

    pub(super) fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    /// Hands the completed lookups to the current command.
    pub(super) fn take_found(&mut self) {
        self.lookups = self.looks_up.take().map(|looks_up| looks_up.lookups);
    }

    /// Refuses the script's call.
    pub(super) fn refuse_call(&mut self, error: CommandError) {
        self.looks_up = None;
        self.script.as_mut().expect("only a script's keys are refused").on_answer(Err(error), 0);
    }

    /// The paused script, if it is a function that one of the commands has called.
    pub(super) fn function(&self, commands: &Parcel, ticks_per_us: u64) -> Option<RunningFunction> {
        // The list of requests is empty while a helper thread runs one of them.
        let request = commands.requests.get(self.position)?;
        self.script.as_ref()?.function(commands, request, ticks_per_us)
    }
}

impl Scratch {
    /// Whether the script waits for keys or slots that it does not have.
    pub(super) fn wants_more(&self, coordinator: &Coordinator) -> bool {
        coordinator.undeclared_keys.as_ref().is_some_and(|undeclared_keys| !undeclared_keys.ready)
            && !self.is_answered()
            && self
                .paused_script()
                .and_then(|script| script.heavy())
                .is_some_and(|call| call.needs != Needs::Time)
    }
}

/// The lookups in progress for a command on the scratch store.
pub(super) struct LookingUp {
    pub(super) lookups: Box<Lookups>,
    /// The keys that are on the scratch store, in ascending order.
    pub(super) named: Vec<Named>,
    /// The number of lanes that have not answered yet.
    pub(super) awaited: usize,
    /// All slots of the keys are known to be locked.
    pub(super) locked: bool,
}
