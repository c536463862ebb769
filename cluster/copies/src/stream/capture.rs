//! Passes one lane's changes, and its slices of a copy of all keys, to the node's `DiskQueue`.
//!
//! A slice has to stand exactly behind the changes that its lane has made. So on a standalone server and on the primary
//! of `single` it is an item of the stream, and in `spread` it follows the lane's records. On a replica of `single`, the
//! first lane draws its number, and asks for it behind the groups that it has distributed.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use ringlane_base::{LaneId, Owners, Shard, ShardSet, Slot};
use ringlane_cluster_core::durable::{Checkpoint, Durability};
use ringlane_cluster_core::interface::Published;
use ringlane_cluster_core::lane::LaneInput;
use ringlane_cluster_core::layout::{STREAM_LANE, STREAM_ROW};
use ringlane_store::{Detail, Listener, Role, Store, SyncProgress};

use super::message::{Item, Term};
use super::recorder::Recorder;
use super::slices::ShardWalk;
use super::{Changes, Context, Number, Stream, StreamTicket};
use crate::Replicas;
use crate::disk::{self, CopyEnd, DiskQueue, Slice, Source};

/// The most checkpoints that wait for a sync. Later changes are covered by the next one.
const CHECKPOINTS_MAX: usize = 64;

/// The interval of checkpoints while nothing waits for them.
const CHECKPOINT_MS: u64 = 100;

/// What the disk thread wants from the lanes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskOrders {
    pub records: bool,
    pub durability: Durability,
    /// It is ordered only after all lanes have begun to record.
    pub copy: Option<CopyOrder>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyOrder {
    pub id: u64,
    /// False for a snapshot, which in `spread` has only the shards of which the node is the primary.
    pub is_for_journal: bool,
}

#[derive(Default)]
pub(super) struct Capture {
    disk_queue: Arc<DiskQueue>,
    orders: DiskOrders,
    copy: Option<LaneCopy>,
    /// In a cluster, the lane's table.
    table: Option<Arc<Published>>,
    /// The term for which the journal has the states of all replicas.
    stated: Term,
    /// How far the stream of `single` has been passed on, and the number of this lane's last records.
    passed: Number,
    last: Number,
    /// The last number that was drawn for a slice of another lane.
    asked: Number,
    /// The lane that is asked for a slice next.
    next_lane: u16,
    checkpoints: VecDeque<(Number, Checkpoint)>,
    next_checkpoint_ms: u64,
}

/// This lane's part of a copy, until it has ended.
struct LaneCopy {
    order: CopyOrder,
    /// The slots that have been locked since the copy was ordered. Their commands may predate the recording.
    locked: BTreeSet<Slot>,
    /// None until the lane knows its shards.
    walk: Option<(Term, ShardWalk)>,
    end: CopyEnd,
    /// The remaining keys were locked at the last try.
    is_blocked: bool,
}

impl Capture {
    #[inline]
    pub fn is_blocked(&self) -> bool {
        self.copy.as_ref().is_some_and(|copy| copy.is_blocked)
    }

    #[inline]
    pub fn note_released(&mut self, slots: &[Slot]) {
        if let Some(copy) = &mut self.copy {
            for slot in slots {
                copy.locked.remove(slot);
            }
        }
    }

    fn end_copy(&mut self, store: &mut Store) {
        if let Some((_, walk)) = self.copy.take().and_then(|copy| copy.walk) {
            walk.end(store);
        }
    }

    /// Passes on the records of the lane's replicas, which cover the stream up to this number.
    pub fn flush(
        &mut self,
        term: Term,
        stream: Number,
        replicas: &mut Replicas,
        store: &mut Store,
    ) {
        let Some(table) = self.table.as_ref().filter(|_| replicas.records.is_on()) else { return };
        let repeats = std::mem::replace(&mut self.stated, term) != term;
        let (bytes, shards) = replicas.take_records(repeats.then_some(&table.cluster_id), store);
        let emptied = replicas.records.take_emptied();
        if let Some(LaneCopy { end: CopyEnd::Shards(complete), .. }) = &mut self.copy {
            emptied.iter().for_each(|shard| complete.remove(shard));
        }
        if !bytes.is_empty() || stream > self.passed {
            self.passed = self.passed.max(stream);
            let source = Source { lane: replicas.lane.me().lane, table, shards };
            self.last = self.disk_queue.append_from(&source, disk::Item::Records { bytes, stream });
        }
    }

    /// Passes on a slice of a cluster node, behind the lane's records.
    pub fn pass_slice(
        &mut self,
        slice: Box<Slice>,
        term: Term,
        replicas: &mut Replicas,
        store: &mut Store,
    ) {
        self.flush(term, Number::default(), replicas, store);
        let Some(table) = &self.table else { return };
        let mut shards = ShardSet::default();
        shards.extend(
            Shard::all().filter(|it| !table.table.is_single() && store.role(*it) != Role::Absent),
        );
        self.disk_queue
            .append_from(&Source { lane: slice.lane, table, shards }, disk::Item::Slice(slice));
    }

    /// Reports a slice that the first lane could not place, because its layout has ended.
    pub fn lose_slice(&self, mut slice: Box<Slice>) {
        (slice.changes, slice.end) = (Changes::default(), Some(CopyEnd::Lost));
        self.disk_queue.append(disk::Item::Slice(slice));
    }

    fn tend_checkpoints(&mut self, synced: Number, context: &mut Context<'_>) {
        let wants_sync = context.replicas.wants_sync();
        let (durability, Replicas { lane, records, .. }) =
            (self.orders.durability, &mut *context.replicas);
        let is_due = durability == Durability::Always
            || context.now.0 >= self.next_checkpoint_ms
            || wants_sync;
        if durability == Durability::Memory {
            self.checkpoints.clear();
        } else if is_due
            && self.checkpoints.len() < CHECKPOINTS_MAX
            && !records.withholds_states()
            && let Some(checkpoint) = lane.checkpoint()
        {
            self.checkpoints.push_back((self.last, checkpoint));
            self.next_checkpoint_ms = context.now.0 + CHECKPOINT_MS;
        }
        let count = self.checkpoints.partition_point(|(number, _)| *number <= synced);
        self.checkpoints.drain(..count).for_each(|(_, it)| context.step(LaneInput::Synced(it)));
    }
}

impl Stream {
    /// Creates the stream of a standalone server, which only the disk reads.
    pub fn standalone(lane: LaneId, lanes: u16, disk_queue: Arc<DiskQueue>) -> Self {
        let mut stream = Self::new(lane, lanes, Arc::clone(disk_queue.counter()));
        stream.outgoing.disk_queue = Some(Arc::clone(&disk_queue));
        stream.with_disk_queue(disk_queue)
    }

    #[must_use]
    pub fn with_disk_queue(mut self, disk_queue: Arc<DiskQueue>) -> Self {
        self.capture.disk_queue = disk_queue;
        self
    }

    /// Whether the changes of commands over several lanes are kept together.
    #[inline]
    pub fn is_recording(&self) -> bool {
        self.recorder.is_some()
    }

    /// Takes the table that the lane is about to read, for the replicas that will read it.
    pub fn note_table(
        &mut self,
        table: Arc<Published>,
        replicas: &mut Replicas,
        store: &mut Store,
    ) {
        if self.ends_with(&table.table, replicas.lane.me()) {
            self.capture.checkpoints.clear();
        }
        // A node learns the id of its cluster only when it joins.
        if self.capture.table.as_ref().is_some_and(|old| old.cluster_id != table.cluster_id) {
            self.capture.stated = None;
        }
        self.capture.table = Some(table);
        self.apply_orders(replicas, store);
    }

    fn apply_orders(&self, replicas: &mut Replicas, store: &mut Store) {
        replicas.set_recording(self.capture.orders.records, store);
        replicas.lane.set_durability(self.capture.orders.durability);
    }

    /// Takes new orders. `locked` are the slots that commands hold at present.
    pub fn apply_disk_orders(
        &mut self,
        orders: DiskOrders,
        owners: &Owners,
        locked: impl Iterator<Item = Slot>,
        replicas: Option<&mut Replicas>,
        store: &mut Store,
    ) {
        let (before, lane) =
            (std::mem::replace(&mut self.capture.orders, orders), self.outgoing.lane);
        if before.copy != orders.copy {
            self.capture.end_copy(store);
            let locked = locked.collect();
            self.capture.copy = orders.copy.map(|order| LaneCopy {
                order,
                locked,
                walk: None,
                end: CopyEnd::Whole,
                is_blocked: false,
            });
        }
        if before != orders {
            self.capture.stated = None;
        }
        if let Some(replicas) = replicas {
            self.apply_orders(replicas, store);
        } else if self.outgoing.disk_queue.is_some() {
            if before.records != orders.records {
                self.recorder =
                    orders.records.then(|| Box::new(Recorder::new(owners.slots_of(lane).count())));
                store.listen(
                    Listener::Replicas,
                    if orders.records { Detail::Changes } else { Detail::Nothing },
                );
            }
            if let Some(copy) = &mut self.capture.copy {
                copy.walk.get_or_insert_with(|| {
                    (None, ShardWalk::new(|it| owners.lane_of_shard(it) == lane))
                });
            }
        } else if let Some(copy) = self.capture.copy.take_if(|copy| !copy.order.is_for_journal) {
            let slice = Slice {
                copy: copy.order.id,
                lane,
                changes: Changes::default(),
                end: Some(CopyEnd::Nothing),
                charge: None,
            };
            self.capture.disk_queue.append(disk::Item::Slice(Box::new(slice)));
        }
    }

    /// Forgets the slots that a copy waits for, as far as they are no longer locked.
    pub fn check_locks(&mut self, is_locked: impl Fn(Slot) -> bool) {
        while let Some(copy) = &mut self.capture.copy
            && copy.locked.first().is_some_and(|slot| !is_locked(*slot))
        {
            copy.locked.pop_first();
        }
    }

    /// Ends a turn of a standalone server, before any of its replies or messages leaves.
    pub fn capture_standalone(&mut self, store: &mut Store) {
        self.number_finished(store);
        if self.capture.is_blocked() {
            self.copy_in_stream(store);
        }
    }

    /// Ends a turn of a cluster node, after `turn`. The disk has synced the disk queue up to this number.
    pub fn capture_replicas(&mut self, synced: Number, context: &mut Context<'_>) {
        if let Some(hub) = &mut self.hub {
            hub.end_group(context);
        }
        self.capture.flush(
            self.outgoing.term,
            self.sequencer.done(),
            context.replicas,
            context.store,
        );
        self.begin_cluster_copy(context);
        if self.capture.is_blocked() {
            self.copy_slice(Some(context.replicas), context.store);
        }
        if self.hub.as_ref().is_some_and(|hub| hub.is_passive())
            && self.capture.orders.copy.is_some()
            && self.capture.disk_queue.taken() >= self.capture.asked
        {
            for _ in
                0..self.capture.disk_queue.room_for_slices().clamp(1, self.outgoing.lanes.into())
            {
                let lane = LaneId(self.capture.next_lane);
                self.capture.next_lane = (lane.0 + 1) % self.outgoing.lanes;
                let ticket = self.capture.disk_queue.counter().draw(1);
                self.capture.asked = ticket.number();
                self.outgoing.ask_for_slice(lane, ticket);
            }
        }
        self.capture.tend_checkpoints(synced, context);
    }

    fn begin_cluster_copy(&mut self, Context { store, replicas, .. }: &Context<'_>) {
        let is_single = self.is_on();
        let Some(copy) = self.capture.copy.as_mut().filter(|copy| copy.walk.is_none()) else {
            return;
        };
        let is_for_journal = copy.order.is_for_journal;
        let is_copied =
            |it| store.role(it) == Role::Own || (is_for_journal && store.role(it) == Role::Replica);
        if !is_for_journal && !is_single {
            let mut shards = ShardSet::default();
            shards.extend(Shard::all().filter(|shard| is_copied(*shard)));
            copy.end = CopyEnd::Shards(shards);
        } else if !is_for_journal
            && self.outgoing.lane == STREAM_LANE
            && replicas.lane.state_of(STREAM_ROW).is_none()
        {
            copy.end = CopyEnd::Nothing;
        }
        copy.walk = Some((
            self.outgoing.term,
            ShardWalk::new(|it| copy.end != CopyEnd::Nothing && is_copied(it)),
        ));
    }

    /// Whether `copy_slice` has work.
    #[inline]
    pub fn is_copy_due(&self, store: &Store) -> bool {
        self.capture.copy.as_ref().is_some_and(|copy| {
            copy.walk.is_some()
                && !copy.is_blocked
                && !store.is_passive()
                && self.capture.disk_queue.room_for_slices() > 0
        })
    }

    /// Copies the next keys.
    pub fn copy_slice(&mut self, replicas: Option<&mut Replicas>, store: &mut Store) {
        let Some(replicas) = replicas.filter(|_| !self.is_on()) else {
            return self.copy_in_stream(store);
        };
        self.capture.flush(self.outgoing.term, Number::default(), replicas, store);
        if replicas.long_groups.is_empty()
            && let Some(slice) = self.read_disk_slice(store)
        {
            self.capture.pass_slice(slice, self.outgoing.term, replicas, store);
        }
    }

    pub(super) fn copy_in_stream(&mut self, store: &mut Store) {
        if self.recorder.is_some() && !store.is_passive() {
            self.number_finished(store);
            if let Some(slice) = self.read_disk_slice(store) {
                self.send_numbered(Item::ForDisk(slice));
            }
        }
    }

    /// Answers the first lane's request for a slice. Its number has to be used in any case.
    pub(super) fn answer_with_slice(
        &mut self,
        ticket: StreamTicket,
        is_current: bool,
        store: &mut Store,
    ) {
        let slice = if is_current { self.read_disk_slice(store) } else { None };
        self.capture
            .disk_queue
            .push(ticket, slice.map_or_else(disk::Item::empty, disk::Item::Slice));
    }

    fn read_disk_slice(&mut self, store: &mut Store) -> Option<Box<Slice>> {
        let copy = self.capture.copy.as_mut().filter(|_| self.long_groups.is_empty())?;
        let (term, walk) = copy.walk.as_mut()?;
        // The first lane asks for as many slices of a passive store as there is room for.
        let Some(mut charge) = self.capture.disk_queue.charge_slice(store.is_passive()) else {
            // From now on it waits for room, and the disk thread wakes the lane when there is some.
            copy.is_blocked = false;
            return None;
        };
        let (changes, copied) = if *term != self.outgoing.term {
            (Changes::default(), SyncProgress::Lost)
        } else if copy.locked.is_empty() {
            walk.read(self.slices.slice_bytes, self.recorder.as_deref(), store)
        } else {
            (Changes::default(), SyncProgress::Waits)
        };
        copy.is_blocked = copied == SyncProgress::Waits;
        let end = match copied {
            SyncProgress::Waits if !copy.order.is_for_journal && store.is_too_stalled_to_save() => {
                Some(CopyEnd::Stalled)
            }
            SyncProgress::Some | SyncProgress::Waits if changes.is_empty() => return None,
            SyncProgress::Some | SyncProgress::Waits => None,
            SyncProgress::All => Some(copy.end),
            SyncProgress::Lost => Some(CopyEnd::Lost),
        };
        charge.set(changes.len());
        let (lane, charge) = (self.outgoing.lane, Some(charge));
        let slice = Slice { copy: copy.order.id, lane, changes, end, charge };
        if end.is_some() {
            self.capture.end_copy(store);
        }
        Some(Box::new(slice))
    }

    /// The number in the disk queue of the last records of this lane's replicas.
    pub fn last_records(&self) -> Number {
        self.capture.last
    }

    /// The last number of the stream that any lane has drawn, if the layout is `single`.
    #[inline]
    pub fn last_drawn(&self) -> Number {
        if self.is_on() { self.counter.last() } else { Number::default() }
    }

    /// Whether replicas wait to learn that the disk has been synced.
    pub fn has_checkpoints(&self) -> bool {
        !self.capture.checkpoints.is_empty()
    }
}
