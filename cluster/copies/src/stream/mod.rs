//! Replicates a whole node as one ordered stream, for the layout `single`. Each lane has a `Stream`, and drives its
//! `Replicas` through it. In `spread` it only passes those calls on.
//!
//! ```text
//! primary  each lane's store ─▶ Recorder ── numbered items ──▶ Sequencer ─▶ Hub ─▶ Replicas ─▶ links
//! replica  links ─▶ Replicas ─▶ Hub ── the effects on its shards ──▶ each lane's store
//! ```
//!
//! | file | owns |
//! |---|---|
//! | `order.rs`, `changes.rs` | the numbers of items, their order, and how their parts are merged |
//! | `recorder.rs` | one lane's changes, of which those to locked slots wait |
//! | `hub.rs`, `context.rs` | the work of the first lane, which has the replica of the only row |
//! | `message.rs` | the messages between that lane and all lanes |
//! | `roles.rs` | promotion and demotion of all lanes together |
//! | `slices.rs` | one lane's part of a full sync |
//! | `capture.rs` | the changes and copies that go to the disk, in any layout and on a standalone server |
//! | `eviction.rs` | eviction on behalf of a full replica |
//!
//! The reasons are in `docs/decisions/single-layout.md`.
//!
//! Code that locks slots calls `Stream::hold`, and `Stream::release` when it frees them, so that the changes in between
//! reach the replicas together. For claims, both calls are made at the release, around its writes.

mod capture;
mod changes;
mod context;
mod eviction;
mod hub;
mod message;
mod order;
mod recorder;
mod roles;
mod slices;

pub use capture::{CopyOrder, DiskOrders};
pub use changes::Changes;
pub use context::Context;
pub use message::StreamMessage;
pub(crate) use order::Sequencer;
pub use order::{Counter, Number, StreamTicket};

use std::sync::Arc;

use ringlane_base::{Database, LaneId, Owners, Shard, Slot};
use ringlane_cluster_core::layout::{STREAM_LANE, STREAM_ROW};
use ringlane_cluster_core::rules::{Rule, holds};
use ringlane_cluster_core::wire::Malformed;
use ringlane_cluster_core::{Member, Topology};
use ringlane_store::{GroupCursor, Listener, Store};

use crate::Replicas;
use crate::long_groups::{Due, LongGroups, Task};
use capture::Capture;
use eviction::SupplyReports;
use hub::Hub;
use message::{Body, Confirmation, Item, Outgoing, RoleStep, Term, ToHub, ToLane};
use recorder::Recorder;
use slices::SliceReader;

/// One lane's part in the stream of its node.
pub struct Stream {
    counter: Arc<Counter>,
    outgoing: Outgoing,
    /// Only the first lane's is used. It outlives a layout, because every number that was drawn has to pass it.
    sequencer: Sequencer<Item>,
    sequencer_bytes: usize,
    /// `None` unless the layout is `single`, or a standalone server records for its disk.
    recorder: Option<Box<Recorder>>,
    hub: Option<Box<Hub>>,
    is_open: bool,
    /// A group did not fit this lane's data, which the first lane may not know yet.
    has_diverged: bool,
    /// The round of draining that this lane answers when it is idle.
    draining: Option<u64>,
    slices: SliceReader,
    long_groups: LongGroups<ToLane>,
    supply_reports: SupplyReports,
    confirmed: Vec<(u64, bool)>,
    capture: Capture,
}

/// What commands tell the stream. All of it does nothing without a recorder.
impl Stream {
    /// Notes that a command has locked these slots. `has_begun` means that it has made the changes since
    /// `Store::begin_command`.
    #[inline]
    pub fn hold(&mut self, slots: &[Slot], has_begun: bool, store: &mut Store) {
        if let Some(recorder) = &mut self.recorder {
            recorder.hold(slots, has_begun, store);
        }
    }

    /// Draws the number of a command that has run and still holds all its locks. Exactly `parts` calls of `release`
    /// must follow with it, on any lanes.
    #[inline]
    pub fn draw(&mut self, parts: usize, store: &mut Store) -> Option<StreamTicket> {
        (self.is_recording() && parts > 0 && holds(Rule::NumberUnderLocks)).then(|| {
            self.number_finished(store);
            self.counter.draw(parts)
        })
    }

    /// Hands over the changes to these slots, before any other command uses them. A command that has changed only this
    /// lane, and replies from it, needs no ticket.
    #[inline]
    pub fn release(&mut self, slots: &[Slot], ticket: Option<StreamTicket>, store: &mut Store) {
        self.release_part(slots, slots, ticket, store);
    }

    /// Does what `release` does for a command that may share its slots with others. Only the `freed` ones have no holder
    /// left. The command must have called `hold` just before it made its changes.
    #[inline]
    pub fn release_part(
        &mut self,
        slots: &[Slot],
        freed: &[Slot],
        ticket: Option<StreamTicket>,
        store: &mut Store,
    ) {
        self.capture.note_released(freed);
        match (&mut self.recorder, ticket) {
            (None, None) => return,
            (Some(recorder), None) => recorder.finish(slots, store),
            (recorder, Some(ticket)) => {
                let changes = recorder.as_mut().map(|it| it.release(slots, store));
                self.outgoing.send_item(ticket, Item::Changes(changes.unwrap_or_default()));
            }
        }
        // A contended slot is free only at this moment.
        self.read_slices(store);
        if self.capture.is_blocked() {
            self.copy_in_stream(store);
        }
    }

    /// Asks whether the replicas have everything that this lane has replied or is about to reply. The answer comes from
    /// `take_confirmed` with this id, unless the layout or the node's identity changes first.
    pub fn confirm(&mut self, id: u64, by_majority: bool, store: &mut Store) {
        self.number_finished(store);
        self.send_numbered(Item::Confirm(Confirmation {
            lane: self.outgoing.lane,
            id,
            by_majority,
        }));
    }

    #[inline]
    pub fn has_confirmed(&self) -> bool {
        !self.confirmed.is_empty()
    }

    /// Returns the id of a `confirm`, and whether it has succeeded.
    pub fn take_confirmed(&mut self) -> Option<(u64, bool)> {
        self.confirmed.pop()
    }

    /// A number that covers every write of this node whose reply has left, and those that have finished on this lane.
    pub fn last_number(&mut self, store: &mut Store) -> Number {
        self.number_finished(store);
        self.counter.last()
    }

    /// On the first lane after `turn`, whether the replication log has all changes up to this number.
    pub fn has_logged(&self, number: Number) -> bool {
        self.sequencer.done() >= number
    }

    /// Whether the layout is `single`.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.recorder.is_some() && self.outgoing.disk_queue.is_none()
    }

    /// Whether this node is the primary and may begin commands. The lane checks the lease itself.
    #[inline]
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    fn number_finished(&mut self, store: &mut Store) {
        let finished = self.recorder.as_mut().map(|recorder| recorder.take_finished(store));
        if let Some(changes) = finished.filter(|changes| !changes.is_empty()) {
            self.send_numbered(Item::Changes(changes));
        }
    }

    fn send_numbered(&mut self, item: Item) {
        self.outgoing.send_item(self.counter.draw(1), item);
    }

    fn read_slices(&mut self, store: &mut Store) {
        while self.slices.is_wanted() {
            self.number_finished(store);
            let Some(recorder) = &self.recorder else { return };
            let Some(item) = self.slices.read(self.outgoing.lane, recorder, store) else { return };
            self.send_numbered(item);
        }
    }
}

/// The steps of a lane. After each, the messages of `take_messages` have to be sent before those of `Outputs`.
impl Stream {
    pub fn new(lane: LaneId, lanes: u16, counter: Arc<Counter>) -> Self {
        let (term, local, remote) = Default::default();
        Self {
            counter,
            outgoing: Outgoing { lane, lanes, term, local, remote, disk_queue: None },
            sequencer: Sequencer::default(),
            sequencer_bytes: 0,
            recorder: None,
            hub: None,
            is_open: false,
            has_diverged: false,
            draining: None,
            slices: SliceReader::default(),
            long_groups: LongGroups::default(),
            supply_reports: SupplyReports::default(),
            confirmed: Vec::new(),
            capture: Capture::default(),
        }
    }

    /// See `Replicas::set_slice_bytes`.
    pub fn set_slice_bytes(&mut self, bytes: usize) {
        self.slices.slice_bytes = bytes;
        self.long_groups.set_slice_bytes(bytes);
    }

    /// Whether this table gives the node another identity or the cluster another layout. The lane must then `receive`
    /// the waiting messages for which `is_current` holds before it reads the table.
    pub fn ends_with(&self, table: &Topology, me: Member) -> bool {
        self.outgoing.term != term_of(table, me)
    }

    /// Whether a message was sent under the identity and the layout that this lane knows.
    pub fn is_current(&self, message: &StreamMessage) -> bool {
        message.term == self.outgoing.term
    }

    /// The table has changed. A message must not be received before the table under which it was sent.
    pub fn read_table(&mut self, table: &Topology, context: &mut Context<'_>) {
        let me = context.replicas.lane.me();
        if self.ends_with(table, me) {
            self.long_groups.allow_all();
            self.apply_long_groups(context);
            self.stop(context.store);
            if self.outgoing.term.is_some() {
                context.pacer.stop(context.store);
            }
            self.outgoing.term = term_of(table, me);
            context.replicas.begin_layout(table, self.outgoing.lanes, context.store, context.now);
            if table.is_single() {
                self.start(table, me, context);
            }
            let mut found = std::mem::take(&mut context.replicas.found);
            found.retain(|_| !table.is_single() || me.lane == STREAM_LANE);
            context.replicas.lane.set_found(found);
        }
        if let Some(hub) = &mut self.hub {
            hub.end_group(context);
            hub.read_table(table);
        }
        context.replicas.read_table(table, context.store, context.now, context.outputs);
        self.advance(context);
    }

    /// Leaves the layout `single`, if the lane is in it. The store keeps database 0.
    pub fn stop(&mut self, store: &mut Store) {
        if self.recorder.take().is_some() {
            self.slices.end(|_| true, store);
            store.mark_effects_read(Listener::Replicas);
            self.long_groups.clear();
            store.end_whole();
            self.has_diverged = false;
            (self.hub, self.is_open, self.draining, self.supply_reports) = Default::default();
        }
    }

    fn start(
        &mut self,
        table: &Topology,
        me: Member,
        Context { store, replicas, .. }: &mut Context<'_>,
    ) {
        let owners =
            Owners::from_fn(|shard| table.layout().lane_of(me, self.outgoing.lanes, shard));
        store.begin_whole(|shard| owners.lane_of_shard(shard) == me.lane);
        if replicas.found.is_empty()
            && !table.inherits(STREAM_ROW, Member { lane: STREAM_LANE, ..me })
        {
            store.empty_whole();
        }
        self.recorder = Some(Box::new(Recorder::new(owners.slots_of(me.lane).count())));
        self.hub = (me.lane == STREAM_LANE).then(|| Box::new(Hub::new(owners)));
    }

    /// See `Replicas::hear`.
    pub fn hear(
        &mut self,
        from: Member,
        batch: &[u8],
        context: &mut Context<'_>,
    ) -> Result<(), Malformed> {
        let result =
            context.replicas.hear(from, batch, context.store, context.now, context.outputs);
        self.advance(context);
        result
    }

    /// Handles a message from another lane of this node.
    pub fn receive(&mut self, message: StreamMessage, context: &mut Context<'_>) {
        self.outgoing.local.push_back(message);
        self.advance(context);
    }

    /// Whether the lane has to call `note_idle` once it is idle.
    #[inline]
    pub fn is_draining(&self) -> bool {
        self.draining.is_some()
    }

    /// Notes that no command is in progress on this lane, and that no request or reply waits to be sent to or read from
    /// another. `received` counts all those that it has read.
    pub fn note_idle(&mut self, received: u64) {
        if let Some(round) = self.draining.take() {
            self.outgoing.send_to_hub(ToHub::RoleDone { round, count: received });
        }
    }

    /// Ends a turn, before any of its replies or messages leaves. See `Replicas::turn`.
    pub fn turn(&mut self, context: &mut Context<'_>) {
        if self.is_applying() {
            self.long_groups.allow_turn();
            self.apply_long_groups(context);
        }
        self.number_finished(context.store);
        self.read_slices(context.store);
        self.order_questions(context);
        while let Some((holder, supply)) =
            self.supply_reports.next_due(context.pacer, context.store, context.now)
        {
            self.send_numbered(Item::Supply { holder, lane: self.outgoing.lane, supply });
        }
        self.advance(context);
        if let Some(hub) = &mut self.hub {
            hub.end_group(context);
        }
        context.replicas.turn(context.store, context.now, context.outputs);
        if let Some(hub) = &mut self.hub {
            hub.act(false, context, &mut self.outgoing);
            hub.advance_syncs(context, &mut self.outgoing);
            hub.confirm(context, &mut self.outgoing);
            for (_, moment) in context.replicas.take_reached() {
                self.outgoing.send_to_all(&ToLane::Fresh(moment));
            }
            self.handle_local(context);
        }
    }

    /// See `Replicas::exchange_demands`.
    pub fn exchange_demands(&mut self, context: &mut Context<'_>) {
        if let Some(hub) = &mut self.hub {
            hub.exchange_demands(context, &mut self.outgoing);
            self.handle_local(context);
        } else if !self.is_on() {
            context.replicas.exchange_demands(
                context.pacer,
                context.store,
                context.now,
                context.outputs,
            );
        }
    }

    /// Takes the messages for the other lanes of this node.
    pub fn take_messages(&mut self) -> impl Iterator<Item = (LaneId, StreamMessage)> {
        self.outgoing.remote.drain(..)
    }

    /// Whether the lane should have another turn before it sleeps.
    #[inline]
    pub fn is_due(&self, store: &Store) -> bool {
        self.recorder.as_ref().is_some_and(|recorder| {
            recorder.has_finished()
                || self.is_applying()
                || store.has_unread_effects(Listener::Replicas)
                || !(self.outgoing.local.is_empty() && self.outgoing.remote.is_empty())
        })
    }

    /// Whether the lane has received changes that are not in its store yet.
    pub fn is_applying(&self) -> bool {
        !self.long_groups.is_empty()
    }

    /// The size of the items that wait for an earlier number.
    pub fn waiting_bytes(&self) -> usize {
        self.sequencer_bytes
    }

    /// Gives the questions of replicas a place behind every write whose reply has left.
    fn order_questions(&mut self, context: &mut Context<'_>) {
        while self.is_on()
            && let Some(question) = context.replicas.rounds.next_question()
        {
            if holds(Rule::AnswerInOrder) {
                self.send_numbered(Item::Question(question));
            } else {
                context.replicas.answer(question, context.store, context.outputs);
            }
        }
    }

    /// Does everything that needs no other lane.
    fn advance(&mut self, context: &mut Context<'_>) {
        loop {
            self.handle_local(context);
            while let Some(mut items) = self.sequencer.pop() {
                self.sequencer_bytes -= items.iter().map(Item::bytes).sum::<usize>();
                match (items.pop_if(|it| matches!(it, Item::ForDisk(_))), &mut self.hub) {
                    (Some(Item::ForDisk(slice)), Some(hub)) => {
                        hub.end_group(context);
                        self.capture.pass_slice(
                            slice,
                            self.outgoing.term,
                            context.replicas,
                            context.store,
                        );
                    }
                    (Some(Item::ForDisk(slice)), None) => self.capture.lose_slice(slice),
                    (_, Some(hub)) => hub.take_ordered(items, context, self.outgoing.lanes),
                    (_, None) => {}
                }
            }
            let Some(hub) = &mut self.hub else { return };
            hub.act(self.sequencer.done() == self.counter.last(), context, &mut self.outgoing);
            if self.outgoing.local.is_empty() {
                return;
            }
        }
    }

    /// Notes that this lane's data differs from the primary's.
    fn diverge(&mut self, replicas: &mut Replicas) {
        self.has_diverged = true;
        replicas.rounds.withdraw(STREAM_ROW);
        self.outgoing.send_to_hub(ToHub::Misfit);
    }

    fn handle_local(&mut self, context: &mut Context<'_>) {
        if self.is_on() && context.replicas.losses.take(context.store, |_| STREAM_ROW).is_some() {
            self.diverge(context.replicas);
        }
        while let Some(StreamMessage { term, body }) = self.outgoing.local.pop_front() {
            let is_current = term == self.outgoing.term;
            match (body, &mut self.hub) {
                (Body::DiskSlice(ticket), _) => {
                    self.answer_with_slice(ticket, is_current, context.store);
                }
                (Body::Item(ticket, Item::ForDisk(slice)), _) if !is_current => {
                    self.capture.lose_slice(slice);
                    self.outgoing.send_item(ticket, Item::Changes(Changes::default()));
                }
                (Body::Item(ticket, item), _) => {
                    let item = if is_current { item } else { Item::Changes(Changes::default()) };
                    self.sequencer_bytes += item.bytes();
                    self.sequencer.push(ticket, item);
                }
                (Body::ToHub(message), Some(hub)) if is_current => {
                    hub.receive(message, context, &mut self.outgoing);
                }
                (Body::ToLane(message), _) if is_current => {
                    self.handle_in_order(message, context);
                }
                (Body::ToHub(_) | Body::ToLane(_), _) => {}
            }
        }
    }

    /// Handles a message now, unless it is a long group or must wait for one.
    fn handle_in_order(&mut self, message: ToLane, context: &mut Context<'_>) {
        let is_long =
            matches!(&message, ToLane::Apply { group, .. } if self.long_groups.is_long(group));
        if !is_long && self.long_groups.is_empty() {
            return self.handle_lane_message(message, context);
        }
        let (bytes, replicas) = (message.effect_bytes(), &mut *context.replicas);
        let task = match message {
            ToLane::Apply { group, positions, may_lack } if is_long => {
                replicas.heard += 1;
                replicas.rounds.note_change(STREAM_ROW);
                replicas.rounds.withdraw(STREAM_ROW);
                Task::Long { group, cursor: GroupCursor::of_whole(positions), may_lack }
            }
            message => Task::Other(message),
        };
        self.long_groups.push(STREAM_ROW, task, bytes, replicas.log_bytes_max);
    }

    fn apply_long_groups(&mut self, context: &mut Context<'_>) {
        while let Some((_, due)) = self.long_groups.next(context.store) {
            match due {
                Due::Misfit => self.diverge(context.replicas),
                Due::Other(message) => self.handle_lane_message(message, context),
            }
        }
        // The lane may have been declared fresh between two long groups.
        if self.is_applying() {
            context.replicas.rounds.withdraw(STREAM_ROW);
        }
    }

    fn handle_lane_message(&mut self, message: ToLane, context: &mut Context<'_>) {
        let Context { store, pacer, outputs, replicas, .. } = context;
        match message {
            ToLane::Apply { group, positions, may_lack } => {
                replicas.heard += 1;
                replicas.rounds.note_change(STREAM_ROW);
                if store.follow_whole(&group.bytes, &positions, group.made_at).is_err() && !may_lack
                {
                    self.diverge(replicas);
                }
            }
            ToLane::Empty => {
                replicas.losses.note_replaced(STREAM_ROW);
                self.has_diverged = false;
                replicas.rounds.withdraw(STREAM_ROW);
                store.empty_whole();
            }
            ToLane::Fresh(_) if self.has_diverged => {}
            ToLane::Fresh(moment) => replicas.rounds.publish(STREAM_ROW, moment),
            ToLane::Role { round, step } => {
                self.change_role(round, step, store);
                pacer.request_settling();
                outputs.more = true;
            }
            ToLane::ReadSlice(job) => {
                self.slices.want(job, store);
                outputs.more = true;
            }
            ToLane::EndSync(job) => self.slices.end(|other| other == job, store),
            ToLane::Demand { holder, demand: Some(demand), lag } => {
                pacer.hear(holder, None, demand, lag, store);
                self.supply_reports.add(holder);
            }
            ToLane::Demand { holder, demand: None, .. } => {
                pacer.forget(holder, store);
                self.supply_reports.remove(holder);
            }
            ToLane::Confirmed { id, is_kept } => self.confirmed.push((id, is_kept)),
        }
    }

    fn change_role(&mut self, round: u64, step: RoleStep, store: &mut Store) {
        (self.is_open, self.draining) =
            (step == RoleStep::Open, (step == RoleStep::Drain).then_some(round));
        if matches!(step, RoleStep::Promote { .. } | RoleStep::Demote) {
            store.set_passive(step == RoleStep::Demote);
            if let RoleStep::Promote { has_every_write } = step {
                for shard in Shard::all() {
                    if store.is_primary_of(shard) {
                        crate::settle_incarnation(
                            store,
                            shard,
                            has_every_write && !self.has_diverged,
                        );
                    }
                }
            }
            self.has_diverged = false;
            self.number_finished(store);
            let count = (store.total_len() - store.len(Database(0))) as u64;
            self.outgoing.send_to_hub(ToHub::RoleDone { round, count });
        }
    }
}

#[allow(clippy::unnecessary_wraps, reason = "a term is `None` only before the first table")]
fn term_of(table: &Topology, me: Member) -> Term {
    Some((Member { lane: STREAM_LANE, ..me }, table.layout().since()))
}
