//! Keeps the replicas in a lane's store in step with the shard table. It applies the decisions of `cluster/core` to the
//! store, and turns the store's changes into replication messages. It has no sockets, threads, clocks or async code.
//! The lane carries the messages, and checks `takes_writes` before it runs a command.
//!
//! ```text
//! commands ─▶ store ── groups ──▶ Lane<Group> ── batches ──▶ remote lanes
//!             store ◀── apply ─── Lane<Group> ◀── batches ── remote lanes
//! ```
//!
//! | file | owns |
//! |---|---|
//! | `group.rs` | an effect group in transit |
//! | `links.rs` | batching and flow control for each remote lane |
//! | `steady.rs` | the short path of writes to replicas that are in sync |
//! | `outgoing.rs` | full syncs that this lane sends |
//! | `shadow.rs` | full syncs that this lane receives while its old data stays in sync |
//! | `long_groups.rs` | groups that a replica applies over many turns |
//! | `stream/` | the layout `single`, in which all lanes of a node share one ordered stream |
//! | `disk/` | what the journal and snapshots get of a node's changes |
//! | `fresh/` | when a replica may answer a read |
//! | `memory.rs` | what full replicas ask their primaries to evict |
//! | `delivery.rs` | how far such a replica lags behind those evictions |
//! | `losses.rs` | replicas that have lost cold values |
//! | `pending_ack.rs` | consistency levels, and replies that wait for replicas |

mod delivery;
pub mod disk;
pub mod fresh;
mod group;
mod links;
mod long_groups;
mod losses;
mod memory;
mod outgoing;
mod pending_ack;
mod shadow;
mod steady;
pub mod stream;

pub use group::{GROUP_BYTES_MAX, Group};
pub use links::MESSAGE_BYTES_MAX;
pub use outgoing::SLICE_BYTES;
pub use pending_ack::{ACK_MS_MAX, Kept, Level, PendingAck};
pub use ringlane_cluster_core::lane::{CALM_TURN_MS_MAX, TURN_MS_MAX};
pub use steady::{DELAY_MS, SPREAD_DELAY_MS};

use std::collections::VecDeque;

use ringlane_base::{Millis, Shard, ShardSet};
use ringlane_cluster_core::batch::{Batch, ReplicationMessage};
use ringlane_cluster_core::behind::Behind;
use ringlane_cluster_core::durable::ReplicaState;
use ringlane_cluster_core::interface::Report;
use ringlane_cluster_core::lane::{Lane, LaneInput, LaneLimits, LaneOutputs, Ping};
use ringlane_cluster_core::replication::{BorrowedGroup, Output, Replica};
use ringlane_cluster_core::wire::Malformed;
use ringlane_cluster_core::{Member, Topology, Version};
use ringlane_store::{Detail, GroupCursor, Listener, Pacer, Role, Store, Supply};

use fresh::Rounds;
use links::{LINK_BYTES_MAX, Links};
use long_groups::{Due, LongGroups, Task};
use losses::Losses;
use memory::{Evictor, MemoryLinks, OneLane};
use outgoing::{OutgoingSyncs, SyncJob};
use shadow::ShadowReplicas;

/// The replicas that one lane keeps in its store.
pub struct Replicas {
    lane: Lane<Group>,
    /// The shards for which it takes writes.
    serves: ShardSet,
    /// The shards that it has just stopped serving, and that work in progress may still change.
    ending: Vec<Shard>,
    links: Links,
    outgoing: OutgoingSyncs,
    shadow: ShadowReplicas,
    /// In `single`, the stream has them instead.
    long_groups: LongGroups<Output<Group>>,
    memory: MemoryLinks,
    losses: Losses,
    rounds: Rounds,
    /// The pending outputs of the replication protocol.
    out: LaneOutputs<Group>,
    /// In the layout `single`, the outputs that concern the store. `stream` carries them out on all lanes.
    for_stream: Option<VecDeque<Output<Group>>>,
    /// See `LayoutState::since`.
    layout_since: Version,
    /// This lane's share of the node's replication logs.
    log_bytes_max: usize,
    stats: Stats,
    /// Grows with each message about shards that arrives.
    heard: u64,
    /// The time of the latest turn or batch.
    now: Millis,
    records: disk::Records,
    /// The replicas of the node's journal, until the first table.
    found: Vec<(Shard, ReplicaState)>,
}

/// What a step asks of the lane.
#[derive(Default, Debug)]
pub struct Outputs {
    /// Encoded messages for remote lanes, in order for each.
    pub sends: Vec<(Member, Vec<u8>)>,
    /// Requests for the control plane.
    pub reports: Vec<Report>,
    /// `takes_writes` may have changed.
    pub changed: bool,
    /// There is more to do at once: the lane should have another turn before it sleeps.
    pub more: bool,
}

/// Counted since the start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    /// The effect groups that this lane has produced for replication.
    pub written: u64,
    /// The groups that its replicas have taken as appends.
    pub appended: u64,
    /// The groups that could not be applied to a complete replica, which then needs a full sync.
    pub misfits: u64,
    /// The shadow replicas that have replaced a replica's old data.
    pub replaced: u64,
}

impl Replicas {
    /// `store` must be empty, and have room for all slots. It tracks shards from now on, and starts with none.
    pub fn new(me: Member, log_bytes_max: usize, store: &mut Store) -> Self {
        store.keep_shards();
        for shard in Shard::all() {
            if store.role(shard) == Role::Own {
                store.set_role(shard, Role::Absent);
            }
        }
        Self::with_found(me, log_bytes_max, Vec::new())
    }

    fn with_found(me: Member, log_bytes_max: usize, found: Vec<(Shard, ReplicaState)>) -> Self {
        Self {
            lane: Lane::new(
                me,
                LaneLimits { log_bytes: log_bytes_max, link_bytes: LINK_BYTES_MAX },
            ),
            serves: ShardSet::default(),
            ending: Vec::new(),
            links: Links::default(),
            outgoing: OutgoingSyncs::default(),
            shadow: ShadowReplicas::default(),
            long_groups: LongGroups::default(),
            memory: MemoryLinks::default(),
            losses: Losses::default(),
            rounds: Rounds::new(me.lane),
            out: LaneOutputs::default(),
            for_stream: None,
            layout_since: Version::default(),
            log_bytes_max,
            stats: Stats::default(),
            heard: 0,
            now: Millis(0),
            records: disk::Records::default(),
            found,
        }
    }

    /// Sets the approximate size of the slices of a full sync. With tiny slices, a test can make a small shard take as
    /// many steps as a large one.
    pub fn set_slice_bytes(&mut self, bytes: usize) {
        self.outgoing.slice_bytes = bytes;
        self.long_groups.set_slice_bytes(bytes);
    }

    /// Changes this lane's share of the replication logs of a node with so many lanes.
    pub fn set_log_bytes_max(&mut self, bytes: usize, lanes: u16) {
        self.log_bytes_max = bytes;
        self.lane.set_log_bytes_max(self.log_bytes_in_layout(lanes));
    }

    /// In `single`, one lane keeps the log of the whole node.
    fn log_bytes_in_layout(&self, lanes: u16) -> usize {
        self.log_bytes_max.saturating_mul(if self.for_stream.is_some() { lanes.into() } else { 1 })
    }

    /// See `Lane::wait_for_replicas`.
    pub fn wait_for_replicas(&mut self) {
        self.lane.wait_for_replicas();
    }

    /// See `Lane::is_backed_up`.
    #[inline]
    pub fn is_backed_up(&self) -> bool {
        self.lane.is_backed_up()
    }

    /// See `Lane::is_lagging`.
    #[inline]
    pub fn is_lagging(&self) -> bool {
        self.lane.is_lagging()
    }

    /// See `Lane::lagging_rows`.
    pub fn lagging_rows(&self) -> &ShardSet {
        self.lane.lagging_rows()
    }

    /// The replicas that are far behind this lane's primaries.
    pub fn behind(&self, now: Millis) -> Behind {
        self.lane.behind(now)
    }

    /// See `Lane::waits`.
    pub fn waits(&self, now: Millis) -> impl Iterator<Item = (Member, u64)> {
        self.lane.waits(now)
    }

    /// See `Lane::lag_ms`.
    pub fn lag_ms(&self, now: Millis) -> u64 {
        self.lane.lag_ms(now)
    }

    /// The memory of the changes that are kept for replicas, are arriving in parts, or wait to be applied.
    pub fn backlog_bytes(&self) -> usize {
        self.lane.log_bytes() + self.links.part_bytes() + self.long_groups.bytes()
    }

    /// The memory of full syncs: the slices on their way, and the shadow replicas.
    pub fn sync_bytes(&self) -> usize {
        self.shadow.bytes() + self.replicas().map(|(_, it)| it.slice_bytes()).sum::<usize>()
    }

    /// The table has changed.
    pub fn read_table(
        &mut self,
        table: &Topology,
        store: &mut Store,
        now: Millis,
        outputs: &mut Outputs,
    ) {
        // The writes so far were made under the old table.
        self.note(store);
        self.report_losses(store, now);
        self.lane.step(LaneInput::Table(table), now, &mut self.out);
        self.act(store, now, outputs);
        self.listen(store);
        self.memory.read_rows(&self.lane);
        self.find_primaries();
    }

    /// Drops the replicas of the previous layout, if the table has another. The store keeps the data that they hand on.
    fn begin_layout(&mut self, table: &Topology, lanes: u16, store: &mut Store, now: Millis) {
        let since = table.layout().since();
        if std::mem::replace(&mut self.layout_since, since) == since {
            return;
        }
        self.note(store);
        while self.shadow.moves() {
            for (shard, output) in self.shadow.move_slice(store, &mut self.records) {
                self.do_one(shard, output, store, now, &mut Outputs::default());
            }
        }
        self.long_groups.allow_all();
        self.apply_long_groups(store, now, &mut Outputs::default());
        self.outgoing.keep(&|_| false, store);
        self.rounds.restart();
        (self.serves, self.ending, self.shadow, self.memory, self.out) = Default::default();
        self.for_stream = table.is_single().then(VecDeque::new);
        self.links.set_single(table.is_single());
        let log_bytes = self.log_bytes_in_layout(lanes);
        self.lane.restart(LaneLimits { log_bytes, link_bytes: LINK_BYTES_MAX });
        let mut found = ShardSet::default();
        found.extend(self.found.iter().map(|(shard, _)| *shard));
        for shard in Shard::all().filter(|_| !table.is_single()) {
            let inherits = found.has(shard) || table.inherits(shard, self.lane.me());
            store.set_role(shard, if inherits { Role::Replica } else { Role::Absent });
        }
    }

    /// Makes the store record its effects if any shard has another member. A member that is added later gets the
    /// unrecorded changes in its full sync, in which checked-out slots come last, once they are back.
    fn listen(&self, store: &mut Store) {
        let has_others = |(_, replica): (_, &Replica<Group>)| replica.row().assignments.len() > 1;
        let is_heard = self.for_stream.is_some()
            || self.records.is_on()
            || self.lane.must_log()
            || self.lane.replicas().any(has_others);
        let detail = if is_heard { Detail::Changes } else { Detail::Nothing };
        store.listen(Listener::Replicas, detail);
    }

    /// Handles a batch from a remote lane.
    ///
    /// # Errors
    /// A message is malformed, and the link must be closed. The messages before it have been handled.
    pub fn hear(
        &mut self,
        from: Member,
        message: &[u8],
        store: &mut Store,
        now: Millis,
        outputs: &mut Outputs,
    ) -> Result<(), Malformed> {
        let mut batch = Batch::open(message)?;
        let ahead_ms = (store.now().steady.0 as i64).wrapping_sub(batch.steady.0 as i64);
        let heard_before = self.heard;
        self.report_losses(store, now);
        self.now = now;
        loop {
            self.hear_steady(from, ahead_ms, &mut batch, store, now, outputs)?;
            let Some(replication_message) = batch.take() else { break };
            let input = match replication_message? {
                ReplicationMessage::Ask(sent) => {
                    self.links.asked(from, sent);
                    self.memory.note_probe(from);
                    LaneInput::Ping { from, ping: Ping::Ask }
                }
                ReplicationMessage::Answer(taken) => {
                    let bytes = self.links.answered(from, taken);
                    self.lane.step(LaneInput::Room { to: from, bytes }, now, &mut self.out);
                    LaneInput::Ping { from, ping: Ping::Answer }
                }
                ReplicationMessage::Shard { shard, mut message } => {
                    self.heard += 1;
                    group::set_clock(&mut message, ahead_ms)?;
                    LaneInput::Message { from, shard, message }
                }
                ReplicationMessage::Rest { number, shard, mut message } => {
                    self.heard += 1;
                    if !self.links.complete(from, number, &mut message) {
                        continue; // It is said again.
                    }
                    group::set_clock(&mut message, ahead_ms)?;
                    LaneInput::Message { from, shard, message }
                }
                ReplicationMessage::Memory(note) => {
                    self.memory.hear(from, &note)?;
                    continue;
                }
                ReplicationMessage::AskLast(moment) => {
                    self.rounds.hear_question(from, moment);
                    continue;
                }
                ReplicationMessage::Last { moment, groups } => {
                    self.rounds.hear_answer(from, moment, groups, now);
                    continue;
                }
                ReplicationMessage::Part(part) => {
                    self.heard += 1;
                    self.links.take_part(from, &part)?;
                    continue;
                }
            };
            self.lane.step(input, now, &mut self.out);
            self.act(store, now, outputs);
        }
        self.memory.heard_from(from, self.heard != heard_before, now);
        Ok(())
    }

    /// The connection to a remote lane has closed.
    pub fn link_broke(
        &mut self,
        to: Member,
        store: &mut Store,
        now: Millis,
        outputs: &mut Outputs,
    ) {
        self.links.broke(to);
        self.memory.broke(to);
        self.lane.step(LaneInput::Broken(to), now, &mut self.out);
        self.act(store, now, outputs);
    }

    /// This node is shutting down, so its primaries should be handed over.
    pub fn resign(&mut self, store: &mut Store, now: Millis, outputs: &mut Outputs) {
        self.lane.step(LaneInput::Resign, now, &mut self.out);
        self.act(store, now, outputs);
    }

    /// Ends a turn: takes the store's new effect groups and sends what is due. It is cheap if there is nothing to do.
    /// An idle lane wakes up for it every `TURN_MS_MAX`, or every `CALM_TURN_MS_MAX` while `is_calm` holds.
    pub fn turn(&mut self, store: &mut Store, now: Millis, outputs: &mut Outputs) {
        self.now = now;
        self.note(store);
        self.report_losses(store, now);
        self.lane.step(LaneInput::Turn, now, &mut self.out);
        outputs.more |= self.lane.has_more();
        self.act(store, now, outputs);
        if !self.outgoing.is_idle() {
            self.outgoing.follow_links(|member| self.lane.works(member));
            self.send_slices(store, now, outputs);
        }
        if self.shadow.is_needed() {
            for (shard, output) in self.shadow.move_slice(store, &mut self.records) {
                self.do_one(shard, output, store, now, outputs);
            }
            self.act(store, now, outputs);
            outputs.more |= self.shadow.moves();
        }
        if !self.long_groups.is_empty() {
            self.long_groups.allow_turn();
            self.apply_long_groups(store, now, outputs);
            self.act(store, now, outputs);
            outputs.more = true;
        }
        self.advance_rounds(store, now, outputs);
        for (to, shard) in self.links.send_next_parts(store.now().steady, outputs) {
            self.lane.step(LaneInput::Gone { to, shard }, now, &mut self.out);
        }
        let ack_of = |shard| self.lane.replica(shard)?.ack();
        self.links.send_delayed(ack_of, store.now().steady, now, outputs);
    }

    /// Whether nothing waits for a time or a reply after this turn.
    pub fn is_calm(&self) -> bool {
        self.lane.is_calm()
            && self.ending.is_empty()
            && self.outgoing.is_idle()
            && !self.shadow.is_needed()
            && self.long_groups.is_empty()
            && self.links.is_calm()
            && self.rounds.is_calm(self.now)
            && self.memory.is_calm()
    }

    /// A number that changes with all traffic about shards, but not with pings or notes about memory.
    pub fn activity(&self) -> u64 {
        self.stats.written + self.heard
    }

    /// Gives the pacer the demands of replicas, and sends this node's demand and this lane's supplies where they are
    /// due.
    pub fn exchange_demands(
        &mut self,
        pacer: &mut Pacer,
        store: &Store,
        now: Millis,
        outputs: &mut Outputs,
    ) {
        self.exchange_with(&mut OneLane { pacer, store }, store.now().steady, now, outputs);
    }

    fn exchange_with(
        &mut self,
        evictor: &mut impl Evictor,
        steady: Millis,
        now: Millis,
        outputs: &mut Outputs,
    ) {
        self.memory.tell_pacer(evictor, &self.lane);
        let (messages, has_more) =
            self.memory.messages(evictor, &self.lane, self.shadow.is_crowded(), now);
        for (to, note) in messages {
            self.links.note(to, note, steady, outputs);
        }
        outputs.more |= has_more;
    }

    /// The hands have moved, so replicas may have to be told.
    pub fn note_eviction(&mut self) {
        self.memory.note_eviction();
    }

    /// What the primaries of this lane's replicas can evict.
    pub fn supplies(&self, now: Millis) -> impl Iterator<Item = Supply> {
        self.memory.supplies(now)
    }

    /// Whether another lane is a member of one of this lane's shards.
    pub fn shares_with(&self, member: Member) -> bool {
        self.lane.shares_with(member)
    }

    /// Whether this lane is the shard's primary and takes writes. The lane checks the lease itself.
    #[inline]
    pub fn takes_writes(&self, shard: Shard) -> bool {
        self.serves.has(shard)
    }

    /// For levels of consistency and for status.
    pub fn replica(&self, shard: Shard) -> Option<&Replica<Group>> {
        self.lane.replica(shard)
    }

    /// Returns a shard's replica mutably, to mark a read that has just run.
    pub fn replica_mut(&mut self, shard: Shard) -> Option<&mut Replica<Group>> {
        self.lane.replica_mut(shard)
    }

    pub fn replicas(&self) -> impl Iterator<Item = (Shard, &Replica<Group>)> {
        self.lane.replicas()
    }

    /// Whether a shadow replica or a long group of the shard is still moving into the main store.
    pub fn is_moving(&self, shard: Shard) -> bool {
        self.shadow.is_moving(shard) || self.long_groups.holds(shard)
    }

    /// Whether a join, a seal, a report or WAITAOF waits for the journal to be synced.
    pub fn wants_sync(&self) -> bool {
        self.lane.wants_sync() || self.links.is_sync_awaited()
    }

    pub fn stats(&self) -> Stats {
        self.stats
    }

    /// Continues from the statistics of an earlier instance.
    pub fn count_from(&mut self, stats: Stats) {
        self.stats = stats;
    }

    /// The peers of this lane's primaries, each with how long it has been silent, or 0 if its link works.
    pub fn silences(&self, now: Millis) -> impl Iterator<Item = (Member, u64)> {
        self.lane.silences(now)
    }

    /// Moves the store's new effect groups into the replication logs.
    pub fn note(&mut self, store: &mut Store) {
        if !store.has_groups() || self.for_stream.is_some() {
            return;
        }
        let made_at = store.now().steady;

        store.take_groups(&mut |shard, bytes| {
            self.stats.written += 1;
            self.records.group(Some(shard), bytes, made_at);
            if self.append(shard, BorrowedGroup { bytes, made_at }, self.now) {
                return;
            }
            let Some(replica) = self.lane.replica_mut(shard) else { return };
            // If the group is not recorded, the whole shard is about to be deleted.
            let is_too_long = bytes.len() > GROUP_BYTES_MAX;
            replica.write(Group::take(bytes, made_at));
            if is_too_long {
                replica.trim(0); // It is too long to send, so the replicas get a full sync.
            }
        });
    }

    /// Asks for full syncs of the replicas that have lost a cold value. In `single`, the stream does that.
    #[inline]
    fn report_losses(&mut self, store: &mut Store, now: Millis) {
        if self.for_stream.is_none()
            && let Some(shards) = self.losses.take(store, |shard| shard)
        {
            for shard in shards.iter() {
                self.note_misfit(shard, false, now);
            }
        }
    }

    /// Carries out the protocol's outputs, and those that follow from them.
    fn act(&mut self, store: &mut Store, now: Millis, outputs: &mut Outputs) {
        loop {
            let mut out = std::mem::take(&mut self.out);
            for (to, ping) in out.pings.drain(..) {
                self.links.ping(to, ping, store.now().steady, outputs);
            }
            let mut misfits = Vec::new();
            for (shard, output) in out.shards.drain(..) {
                // A handover waits for the replicas.
                if matches!(output, Output::Rest) {
                    self.hurry(shard);
                }
                // This progress report was made before a group failed to apply, so it is wrong.
                if matches!(output, Output::Send { .. }) && misfits.contains(&shard) {
                    continue;
                }
                if let Some(queue) = self.for_stream.as_mut().filter(|_| changes_store(&output)) {
                    self.records.output(None, &output);
                    queue.push_back(output);
                } else if self.shadow.moves()
                    && changes_store(&output)
                    && let Some(waits) = self.shadow.waits(shard)
                {
                    waits.push_back(output);
                } else if !self.do_one(shard, output, store, now, outputs) {
                    misfits.push(shard);
                }
            }
            self.let_rest(store, now);
            if self.out.shards.is_empty() && self.out.pings.is_empty() {
                self.out = out; // For its memory.
                return;
            }
        }
    }

    /// Records an output, and carries it out unless it must wait. Returns false if a group could not be applied.
    fn do_one(
        &mut self,
        shard: Shard,
        output: Output<Group>,
        store: &mut Store,
        now: Millis,
        outputs: &mut Outputs,
    ) -> bool {
        self.records.output(Some(shard), &output);
        let must_wait = self.long_groups.holds(shard) && changes_store(&output);
        let bytes =
            if let Output::Apply { payload, .. } = &output { payload.bytes.len() } else { 0 };
        let task = match output {
            Output::Apply { payload, shadow: false, may_lack }
                if self.long_groups.is_long(&payload) =>
            {
                let cursor = GroupCursor::of_shard(shard, &payload.bytes);
                self.rounds.note_change(shard);
                Task::Long { group: payload, cursor, may_lack }
            }
            // The journal gets a shadow replica as it moves, so the move cannot wait.
            Output::Adopt if must_wait => {
                self.long_groups.allow_all();
                self.apply_long_groups(store, now, outputs);
                return self.carry_out(shard, output, store, now, outputs);
            }
            output if must_wait => Task::Other(output),
            output => return self.carry_out(shard, output, store, now, outputs),
        };
        self.rounds.withdraw(shard);
        self.long_groups.push(shard, task, bytes, self.log_bytes_max);
        outputs.more = true;
        true
    }

    fn apply_long_groups(&mut self, store: &mut Store, now: Millis, outputs: &mut Outputs) {
        while let Some((shard, due)) = self.long_groups.next(store) {
            match due {
                Due::Misfit => self.note_misfit(shard, false, now),
                Due::Other(output) => _ = self.carry_out(shard, output, store, now, outputs),
            }
        }
    }

    fn note_misfit(&mut self, shard: Shard, shadow: bool, now: Millis) {
        self.stats.misfits += 1;
        self.rounds.withdraw(shard);
        self.lane.step(LaneInput::Misfit { shard, shadow }, now, &mut self.out);
    }

    /// Returns false if a group could not be applied.
    fn carry_out(
        &mut self,
        shard: Shard,
        output: Output<Group>,
        store: &mut Store,
        now: Millis,
        outputs: &mut Outputs,
    ) -> bool {
        match output {
            Output::Serve { has_every_write } => {
                self.ending.retain(|ending| *ending != shard);
                store.set_role(shard, Role::Own);
                settle_incarnation(store, shard, has_every_write);
                self.serves.insert(shard);
                outputs.changed = true;
            }
            Output::Rest => {
                self.ending.push(shard);
                self.serves.remove(shard);
                outputs.changed = true;
            }
            Output::Send { to, message } => {
                self.links.send(to, shard, message, store.now().steady, outputs);
            }
            Output::Apply { payload, shadow, may_lack } => {
                let fits = if shadow {
                    self.shadow.follow(shard, &payload)
                } else {
                    self.rounds.note_change(shard);
                    store.follow(shard, &payload.bytes, payload.made_at)
                };
                if fits.is_err() && !may_lack {
                    self.note_misfit(shard, shadow, now);
                    return false;
                }
            }
            Output::Empty { shadow: false } => {
                self.losses.note_replaced(shard);
                self.rounds.withdraw(shard);
                store.set_role(shard, Role::Replica);
                store.empty_shard(shard);
            }
            Output::Empty { shadow: true } => self.shadow.begin(shard, store),
            Output::Adopt => {
                self.losses.note_replaced(shard);
                self.rounds.withdraw(shard);
                self.shadow.adopt(shard, store);
                self.stats.replaced += 1;
            }
            Output::Discard => self.shadow.discard(shard),
            Output::Read { to, sync, from } => {
                let assignment = self.lane.replica(shard).and_then(|it| it.row().assignment(to));
                let discards = from == 0 && assignment.is_some_and(|it| !it.in_sync);
                self.outgoing.want(SyncJob { shard, to, sync }, discards);
            }
            Output::Report(report) => outputs.reports.push(report),
            Output::Ask(change) => outputs.reports.push(Report::Ask(change)),
            Output::Tell { epoch, last } => {
                let member = self.lane.me();
                outputs.reports.push(Report::Told { shard, member, epoch, last });
            }
            Output::Forget => {
                self.rounds.withdraw(shard);
                store.set_role(shard, Role::Absent);
            }
        }
        true
    }

    /// Turns shards that are no longer served into passive replicas, once their work in progress has finished.
    fn let_rest(&mut self, store: &mut Store, now: Millis) {
        if self.ending.is_empty() {
            return;
        }
        self.note(store);
        // A handover also waits for the changes of this work.
        for at in 0..self.ending.len() {
            self.hurry(self.ending[at]);
        }
        let Self { lane, out, .. } = self;
        self.ending.retain(|shard| {
            let has_pinned_slot = store.has_pinned_slot(*shard);
            if !has_pinned_slot {
                store.set_role(*shard, Role::Replica);
                lane.step(LaneInput::Rests(*shard), now, out);
            }
            has_pinned_slot
        });
    }

    /// Reads the next slice of an outgoing full sync.
    fn send_slices(&mut self, store: &mut Store, now: Millis, outputs: &mut Outputs) {
        let lane = &self.lane;
        let is_wanted = |job: SyncJob| {
            lane.replica(job.shard).is_some_and(|replica| replica.gives(job.to, job.sync))
        };
        self.outgoing.keep(&is_wanted, store);
        self.note(store);
        if let Some((SyncJob { shard, to, sync }, read)) = self.outgoing.read(store, &self.memory) {
            self.lane.step(LaneInput::Read { shard, to, sync, read }, now, &mut self.out);
        }
        self.lane.step(LaneInput::Turn, now, &mut self.out);
        self.act(store, now, outputs);
        outputs.more |= self.outgoing.is_due(store, &self.memory);
    }
}

/// Runs at each promotion. Other regions may have writes that this primary lacks, and it gets those back only if it
/// writes under a new incarnation.
fn settle_incarnation(store: &mut Store, shard: Shard, has_every_write: bool) {
    if has_every_write {
        store.continue_incarnation(shard);
    } else {
        store.end_incarnation(shard);
    }
}

/// Whether an output concerns the shard's data rather than a message.
fn changes_store(output: &Output<Group>) -> bool {
    match output {
        Output::Send { .. } | Output::Ask(_) | Output::Tell { .. } | Output::Report(_) => false,
        Output::Serve { .. }
        | Output::Rest
        | Output::Apply { .. }
        | Output::Empty { .. }
        | Output::Adopt
        | Output::Discard
        | Output::Read { .. }
        | Output::Forget => true,
    }
}
