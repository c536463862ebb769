//! This module holds the state of a lane's offloaded commands and transactions: their locked slots and their progress.

use std::collections::VecDeque;

use ringlane_base::{LaneId, Now, Slot};
use ringlane_command::{Flags, Lookups};
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_io::ring::ConnectionId;
use ringlane_message::ask::RunningFunction;
use ringlane_message::lane_message::RemoteTransaction;
use ringlane_message::moment::Moment;
use ringlane_message::parcel::{Named, Parcel, Request, ReturnTo, SlotTurn};
use ringlane_message::returns::CommandOwner;
use ringlane_message::slots::keys::Need;
use ringlane_message::slots::{Returned, SlotSet};
use ringlane_message::under_way::UnderWay;
use ringlane_script::PausedScript;
use ringlane_store::Store;

use crate::cold::grant_holds::export;
use crate::cold::hold::Hold;
use crate::offload::helpers::{OffloadHelpers, Order, Surroundings};
use crate::offload::scripts::{ScriptOffload, tape_of};

/// The source of an offloaded command, which determines where its reply is sent.
pub(super) enum Origin {
    /// A single request, whose reply is sent to its `return_to`.
    Request,
    /// The rest of a transaction of this lane's connection, whose first replies are written.
    Rest { connection: ConnectionId, sequence: u32 },
    /// A transaction that a lane has sent here as a whole.
    RemoteTransaction(Box<RemoteTransaction>),
}

/// An offloaded command or transaction. From its first slice to its last it holds the slots of all
/// its keys.
pub struct Offload {
    pub(super) origin: Origin,
    /// The lane of the client.
    pub(super) from: LaneId,
    pub(super) commands: Box<Parcel>,
    /// The position of the next command.
    pub(super) next: usize,
    pub(super) slots: Vec<Slot>,
    pub(super) replies: ReplyBuffer,
    pub(super) answers: Vec<(ReturnTo, Stretch)>,
    /// The connection of this lane that waits for the end.
    pub(super) waits: Option<ConnectionId>,
    /// Set if the next command is a script, and paused.
    pub(super) script: Option<ScriptOffload>,
    /// The progress of the pattern lookups of the next command, or of the command that a script has called.
    pub(super) lookups: Option<Box<Lookups>>,
    /// The cold values of the next commands.
    pub(super) hold: Hold,
    /// The time at which it began to run, by which its keys expire.
    pub now: Now,
    /// Its position in the order of commands.
    pub(super) moment: Option<Moment>,
}

impl Offload {
    /// Offloads the only request in a parcel, from a client of lane `from`. `waits` is the connection to resume after
    /// the reply.
    pub fn of_request(from: LaneId, alone: Box<Parcel>, waits: Option<ConnectionId>) -> Self {
        Self::new(Origin::Request, from, alone, waits)
    }

    /// Offloads the rest of a transaction of this lane's connection, from command `next` on. `sequence` is the position
    /// reserved for its replies.
    pub fn of_rest(
        lane: LaneId,
        connection: ConnectionId,
        sequence: u32,
        commands: Box<Parcel>,
        next: usize,
    ) -> Self {
        let origin = Origin::Rest { connection, sequence };
        Self { next, ..Self::new(origin, lane, commands, Some(connection)) }
    }

    /// A transaction from lane `from`, from command `next` on. The answers to the earlier ones are
    /// in its parcel.
    pub fn of_remote_transaction(
        from: LaneId,
        mut remote_transaction: Box<RemoteTransaction>,
        next: usize,
    ) -> Self {
        let mut commands = std::mem::take(&mut remote_transaction.commands);
        let replies = std::mem::take(&mut commands.replies);
        let answers = std::mem::take(&mut commands.answers);
        let offload =
            Self::new(Origin::RemoteTransaction(remote_transaction), from, commands, None);
        Self { next, replies, answers, ..offload }
    }

    /// Makes a transaction lock the slots of its watched keys too. A later write to one of them could otherwise reach
    /// the replicas before the transaction.
    pub fn watching(self, watched: &[Slot]) -> Self {
        Self { slots: watched.to_vec(), ..self }
    }

    fn new(
        origin: Origin,
        from: LaneId,
        commands: Box<Parcel>,
        waits: Option<ConnectionId>,
    ) -> Self {
        Self {
            origin,
            from,
            commands,
            next: 0,
            slots: Vec::new(),
            replies: ReplyBuffer::default(),
            answers: Vec::new(),
            waits,
            script: None,
            lookups: None,
            hold: Hold::default(),
            now: Now::default(),
            moment: None,
        }
    }

    /// The slots of all its keys, ascending.
    pub(super) fn find_slots(&self, databases: u8) -> Vec<Slot> {
        let mut set = SlotSet::default();
        for slot in &self.slots {
            set.add(*slot);
        }
        for request in &self.commands.requests {
            match request.only_slot() {
                Some(slot) => set.add(slot),
                None => self.commands.visit_keys(request, databases, &mut |_, key| {
                    set.add(Slot::of(key));
                }),
            }
        }
        set.iter().collect()
    }

    pub(super) fn is_request(&self) -> bool {
        matches!(self.origin, Origin::Request)
    }

    /// The lane of the client.
    pub fn from(&self) -> LaneId {
        self.from
    }

    /// Takes out the script with its commands and slots, to continue on a scratch store.
    pub fn take_to_scratch(&mut self) -> (ScriptOffload, Box<Parcel>, Vec<Slot>) {
        let script = self.script.take().expect("a script wants to go there");
        (script, std::mem::take(&mut self.commands), std::mem::take(&mut self.slots))
    }

    /// Takes the commands back from the scratch store, with the reply.
    pub fn return_from_scratch(&mut self, commands: Box<Parcel>, reply: &ReplyBuffer) {
        self.push_reply(commands.requests[0].return_to, reply);
        self.commands = commands;
    }

    /// Takes the undeclared slots that the script has touched since it was last paused.
    pub(super) fn take_touched(&mut self, of_lane: impl Iterator<Item = Slot>) -> Vec<Slot> {
        let Some(script) = &mut self.script else { return Vec::new() };
        script.paused.take_touched().unwrap_or_else(|| of_lane.collect())
    }

    pub(super) fn push_reply(&mut self, return_to: ReturnTo, reply: &ReplyBuffer) {
        let from = self.replies.mark();
        self.replies.append(reply, reply.whole());
        self.answers.push((return_to, Stretch { from, to: self.replies.mark() }));
    }
}

/// Puts checked-out values back into the store.
pub fn give_back(store: &mut Store, values: Vec<Returned>) {
    for (named, state) in values {
        let key = store.key(named.0, &named.1);
        store.give_back(&key, state);
    }
}

/// A command that goes to the helpers.
pub struct Ordered {
    pub whose: CommandOwner,
    pub request: Request,
    pub position: usize,
    pub may_wait: bool,
    /// A script has called the command.
    pub called: bool,
    /// The keys of the command, each once.
    pub keys: Vec<Named>,
    /// The progress of the command's pattern lookups, if it has begun any.
    pub lookups: Option<Box<Lookups>>,
}

impl Ordered {
    /// Builds the order with the values of its keys in this store. They are checked out if the command may change them,
    /// and shared otherwise. The result goes to `lane`.
    pub fn with_values(
        self,
        lane: LaneId,
        commands: Box<Parcel>,
        surroundings: Surroundings,
        store: &mut Store,
    ) -> Box<Order> {
        let Self { whose, request, position, may_wait, called, keys, lookups } = self;
        let writes = request.spec.may_change_keys();
        // The values that the command reads are readable. SORT comes back after its lookups, and only replaces a string then.
        let need = if request.spec.flags.contains(Flags::NO_VALUE) || lookups.is_some() {
            Need::Entry
        } else {
            Need::Value
        };
        let mut entries = Vec::with_capacity(keys.len());
        for named in &keys {
            let key = store.key(named.0, &named.1);
            let entry = export(store, &key, writes, need);
            entries.extend(entry.map(|entry| (named.clone(), entry)));
        }
        let checked_out = if writes { keys } else { Vec::new() };
        Box::new(Order {
            lane,
            whose,
            returns_copy: commands.turn == Some(SlotTurn::Copying),
            commands,
            position,
            may_wait,
            called,
            again: lookups.as_ref().is_some_and(|lookups| lookups.has_begun()),
            lookups: lookups.or_else(|| request.spec.formed_keys.map(|_| Box::default())),
            surroundings,
            entries,
            checked_out,
        })
    }
}

/// The offloaded commands and transactions of a lane.
pub struct Offloads {
    pub(super) under_way: UnderWay<Box<Offload>>,
    /// The indexes of the offloads whose next slice is due.
    pub(super) due: VecDeque<u32>,
    pub(super) helpers: Option<OffloadHelpers>,
    /// Orders that could not be sent to the helpers yet, at most one for each offloaded command.
    pub(super) waiting: VecDeque<Box<Order>>,
}

impl Offloads {
    /// Without helpers every command runs on its lane.
    pub fn new(helpers: Option<OffloadHelpers>) -> Self {
        Self {
            under_way: UnderWay::default(),
            due: VecDeque::new(),
            helpers,
            waiting: VecDeque::new(),
        }
    }

    pub fn has_helpers(&self) -> bool {
        self.helpers.is_some()
    }

    pub fn is_due(&self) -> bool {
        !self.due.is_empty()
    }

    /// How many commands and transactions are under way.
    pub fn len(&self) -> usize {
        self.under_way.len()
    }

    /// Schedules the next slice of an offload, for example after its cold values have arrived.
    pub fn resume(&mut self, index: u32) {
        self.due.push_back(index);
    }

    /// Resumes a script with the reply to its call.
    pub fn answer_call(&mut self, index: u32, reply: &ReplyBuffer, stretch: Stretch) {
        let script = self.under_way.get(index).script.as_mut().expect("it waits for this");
        script.on_answer(Ok(tape_of(reply, stretch)), 0);
        self.resume(index);
    }

    pub fn has_fetching_script(&self) -> bool {
        self.under_way.iter().any(|it| it.script.is_some() && it.hold.ticket().is_some())
    }

    /// The scripts that are paused.
    pub fn scripts(&mut self) -> impl Iterator<Item = &mut PausedScript> {
        self.under_way.iter_mut().filter_map(|it| Some(&mut *it.script.as_mut()?.paused))
    }

    /// The functions among the paused scripts.
    pub fn functions(&self, ticks_per_us: u64) -> impl Iterator<Item = RunningFunction> {
        self.under_way.iter().filter_map(move |it| {
            let request = it.commands.requests.get(it.next)?;
            it.script.as_ref()?.function(&it.commands, request, ticks_per_us)
        })
    }

    /// Commands of all lanes that wait for a helper.
    pub fn queued(&self) -> usize {
        self.helpers.as_ref().map_or(0, OffloadHelpers::waiting)
    }

    /// Returns the number of this lane's orders that are not in the helpers' queue yet.
    pub fn kept(&self) -> usize {
        self.waiting.len()
    }
}
