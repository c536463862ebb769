//! Orders the items that the lanes of a node have for its disk.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlane_base::wire::{Reader, Wire, bytes_of};
use ringlane_base::{Charge, LaneId, SHARD_COUNT, Shard, ShardSet};
use ringlane_cluster_core::interface::Published;
use ringlane_journal::Record;

use crate::stream::{Changes, Counter, Number, Sequencer, StreamTicket};

/// The slices that wait for the disk may take this part of `maxmemory`, within these bounds.
const SLICES_PART: usize = 1024;
const SLICES_BYTES_MIN: usize = 2 * SLICE_BYTES_EXPECTED;
const SLICES_BYTES_MAX: usize = 2 << 20;
/// A slice counts for this size until it has been read.
const SLICE_BYTES_EXPECTED: usize = 64 << 10;

#[derive(Debug)]
pub enum Item {
    /// The changes of one lane of a standalone server.
    Changes {
        lane: LaneId,
        changes: Changes,
    },
    /// Encoded records. With them, the disk has the stream of the layout `single` up to this number.
    Records {
        bytes: Vec<u8>,
        stream: Number,
    },
    Slice(Box<Slice>),
}

/// A part of a copy of all keys. It shows them as they are after the items before it.
#[derive(Debug)]
pub struct Slice {
    pub copy: u64,
    pub lane: LaneId,
    pub changes: Changes,
    pub end: Option<CopyEnd>,
    /// Counts the slice from before it is read until it has been written.
    pub charge: Option<Charge>,
}

/// How a lane's part of a copy has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyEnd {
    /// The copy is complete once all lanes have ended.
    Whole,
    /// These shards are complete now, whatever other lanes do.
    Shards(ShardSet),
    /// The node has no complete data to save.
    Nothing,
    /// The copy has to begin again.
    Lost,
    /// The save has failed, because the disk with the cold values is stalled.
    Stalled,
}

impl Item {
    /// An item that only takes up its number.
    pub fn empty() -> Self {
        Self::Records { bytes: Vec::new(), stream: Number::default() }
    }

    pub fn bytes(&self) -> usize {
        size_of::<Self>()
            + match self {
                Self::Changes { changes, .. } => changes.len(),
                Self::Records { bytes, .. } => bytes.len(),
                Self::Slice(slice) => slice.changes.len(),
            }
    }
}

/// The lane of a cluster node that has made an item, its table, and the shards that the item concerns in `spread`.
#[derive(Clone, Copy)]
pub(crate) struct Source<'a> {
    pub lane: LaneId,
    pub table: &'a Arc<Published>,
    pub shards: ShardSet,
}

#[derive(Default)]
pub struct DiskQueue {
    counter: Arc<Counter>,
    queue: Mutex<Queue>,
    bytes: AtomicUsize,
    slice_bytes: Arc<AtomicUsize>,
    /// `maxmemory`, or 0 if there is none.
    memory_bytes: AtomicUsize,
}

#[derive(Default)]
struct Queue {
    sequencer: Sequencer<Item>,
    /// The newest table of any lane.
    table: Option<Arc<Published>>,
    /// The lane of this node to which each shard was last assigned.
    holders: Vec<Option<LaneId>>,
}

impl DiskQueue {
    #[inline]
    pub fn counter(&self) -> &Arc<Counter> {
        &self.counter
    }

    /// The size of the items that have not been written. Lanes hold writes back while it is large.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Sets `maxmemory`, from which the limits of everything that waits for the disk follow.
    pub fn set_memory(&self, bytes: Option<u64>) {
        let bytes = bytes.map_or(0, |it| usize::try_from(it).unwrap_or(usize::MAX));
        // Every lane reads this cache line in each turn.
        if self.memory_bytes.load(Ordering::Relaxed) != bytes {
            self.memory_bytes.store(bytes, Ordering::Relaxed);
        }
    }

    /// One of this many parts of `maxmemory`, within these bounds.
    #[inline]
    pub fn memory_part(&self, parts: usize, (bytes_min, bytes_max): (usize, usize)) -> usize {
        match self.memory_bytes.load(Ordering::Relaxed) {
            0 => bytes_max,
            bytes => (bytes / parts).clamp(bytes_min, bytes_max),
        }
    }

    fn slice_bytes_max(&self) -> usize {
        self.memory_part(SLICES_PART, (SLICES_BYTES_MIN, SLICES_BYTES_MAX))
    }

    /// How many further slices the lanes may read now.
    pub(crate) fn room_for_slices(&self) -> usize {
        let taken = self.slice_bytes.load(Ordering::SeqCst);
        self.slice_bytes_max().saturating_sub(taken) / SLICE_BYTES_EXPECTED
    }

    /// Counts a slice that is about to be read. Unless it `is_due`, there has to be room for it.
    pub(crate) fn charge_slice(&self, is_due: bool) -> Option<Charge> {
        let bytes_max = if is_due { usize::MAX } else { self.slice_bytes_max() };
        Charge::within(&self.slice_bytes, SLICE_BYTES_EXPECTED, bytes_max)
    }

    /// Moves whole numbers into `items` until they have about this size, and returns the last number that has left.
    pub fn take(&self, bytes_max: usize, items: &mut Vec<Item>) -> Number {
        let (mut queue, mut bytes) = (self.lock(), 0);
        while bytes < bytes_max
            && let Some(parts) = queue.sequencer.pop()
        {
            bytes += parts.iter().map(Item::bytes).sum::<usize>();
            items.extend(parts);
        }
        queue.sequencer.done()
    }

    /// Frees items that `take` has returned.
    pub fn release(&self, items: &mut Vec<Item>) {
        self.bytes.fetch_sub(items.drain(..).map(|item| item.bytes()).sum(), Ordering::Relaxed);
    }

    /// Every number up to this one has been taken.
    pub fn taken(&self) -> Number {
        self.lock().sequencer.done()
    }

    /// Adds an item behind all that have been numbered.
    pub fn append(&self, item: Item) {
        self.push(self.counter.draw(1), item);
    }

    pub(crate) fn push(&self, ticket: StreamTicket, item: Item) {
        self.bytes.fetch_add(item.bytes(), Ordering::Relaxed);
        self.lock().sequencer.push(ticket, item);
    }

    /// Appends an item of a cluster node. Lanes adopt a table at different times, so this leaves out whatever concerns
    /// shards that another lane has taken over.
    pub(crate) fn append_from(&self, source: &Source<'_>, mut item: Item) -> Number {
        let mut queue = self.lock();
        if queue
            .table
            .as_ref()
            .is_some_and(|it| it.version < source.table.version && it.me != source.table.me)
        {
            // The node has dropped its keys for a new identity, so the replicas in its journal are void.
            let void = Item::Records {
                bytes: bytes_of(&Record::Cluster { id: &[] }),
                stream: Number::default(),
            };
            self.bytes.fetch_add(void.bytes(), Ordering::Relaxed);
            queue.sequencer.push(self.counter.draw(1), void);
        }
        let is_outdated = !queue.adopt(source.table);
        let is_foreign =
            |shard: Shard| queue.holders[shard.index()].is_some_and(|it| it != source.lane);
        if is_outdated || source.shards.iter().any(is_foreign) {
            match &mut item {
                Item::Records { bytes, .. } if is_outdated => bytes.clear(),
                Item::Records { bytes, .. } => *bytes = without_shards(bytes, is_foreign),
                Item::Slice(slice) => {
                    (slice.changes, slice.end) = (Changes::default(), Some(CopyEnd::Lost));
                }
                Item::Changes { .. } => unreachable!("only a standalone server makes these"),
            }
        }
        let ticket = self.counter.draw(1);
        self.bytes.fetch_add(item.bytes(), Ordering::Relaxed);
        queue.sequencer.push(ticket, item);
        ticket.number()
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Queue {
    /// Notes a lane's table. Returns false if another lane has a newer one with another identity, cluster or layout.
    fn adopt(&mut self, new: &Arc<Published>) -> bool {
        let term_of = |it: &Published| (it.me.node, it.me.start, it.table.layout().since());
        let is_same_term = self.table.as_ref().is_some_and(|known| {
            term_of(known) == term_of(new) && known.cluster_id == new.cluster_id
        });
        if self.table.as_ref().is_some_and(|known| known.version >= new.version) {
            return is_same_term;
        }
        if !is_same_term {
            self.holders = vec![None; SHARD_COUNT];
        }
        for (shard, row) in new.table.rows() {
            let mut members = row.assignments.iter().map(|assignment| assignment.member);
            if let Some(member) =
                members.find(|it| (it.node, it.start) == (new.me.node, new.me.start))
            {
                self.holders[shard.index()] = Some(member.lane);
            }
        }
        self.table = Some(Arc::clone(new));
        true
    }
}

#[cold]
fn without_shards(records: &[u8], is_left_out: impl Fn(Shard) -> bool) -> Vec<u8> {
    let (mut reader, mut kept) = (Reader::new(records), Vec::new());
    while !reader.is_empty() {
        let record = Record::read(&mut reader).expect("the lane has encoded them");
        if let Record::Group { shard, .. }
        | Record::Empty { shard: Some(shard) }
        | Record::Replica { row: shard, .. }
        | Record::Advance { row: shard, .. } = record
            && is_left_out(shard)
        {
            continue;
        }
        record.write(&mut kept);
    }
    kept
}
