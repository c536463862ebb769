//! Shows all lanes of a node how fresh each lane's replicas are, so that a read is routed at its connection's lane.

use std::sync::atomic::Ordering::{Relaxed, Release, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};

use ringlane_base::{LaneId, Millis, Shard};

/// The low bits of a moment, which order the questions of one millisecond.
const SEQUENCE_BITS: u32 = 20;

/// A point in one node's time. Each question gets a later moment than everything that has happened before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Moment(pub(super) u64);

impl Moment {
    /// A replica that is fresh as of this moment has all its data, which may be of any age. That satisfies no floor.
    pub(super) const COMPLETE: Self = Self(1);

    #[inline]
    pub(super) fn at(time: Millis) -> Self {
        Self(time.0 << SEQUENCE_BITS)
    }
}

/// What one lane of this node holds of one row of the shard table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Source {
    pub lane: LaneId,
    pub row: Shard,
}

/// The default has no lanes, and ignores changes.
#[derive(Default)]
pub struct FreshnessTable {
    /// The moment of the newest question.
    clock: AtomicU64,
    /// How often a replica has stopped being complete.
    losses: AtomicU64,
    /// The shards of which the node answers stale reads whenever it has no lease.
    stale_shards: AtomicUsize,
    lanes: Vec<LaneFreshness>,
}

#[derive(Default)]
struct LaneFreshness {
    /// For each row, the moment as of which it is fresh, or 0 if it may not be read.
    fresh: Vec<AtomicU64>,
    /// For each row, the moment of its last change.
    changed: Vec<AtomicU64>,
    /// Reads wait for a question of this lane at this moment or later.
    wanted: AtomicU64,
    is_read: AtomicBool,
    has_waiters: AtomicBool,
}

/// The side of the lanes that route reads.
impl FreshnessTable {
    pub fn new(lanes: usize) -> Self {
        let rows = || Shard::all().map(|_| AtomicU64::new(0)).collect();
        let lane = |_| LaneFreshness { fresh: rows(), changed: rows(), ..LaneFreshness::default() };
        Self { lanes: (0..lanes).map(lane).collect(), ..Self::default() }
    }

    #[inline]
    pub fn is_fresh(&self, source: Source, floor: Moment) -> bool {
        self.fresh_as_of(source) > floor.max(Moment::COMPLETE)
    }

    /// Whether a replica or a primary is known to have all data of its row. See `Replicas::survey`.
    #[inline]
    pub fn is_complete(&self, source: Source) -> bool {
        self.fresh_as_of(source) >= Moment::COMPLETE
    }

    /// A number that changes before a complete replica loses any data.
    pub fn losses(&self) -> u64 {
        self.losses.load(SeqCst)
    }

    pub fn stale_shards(&self) -> usize {
        self.stale_shards.load(Relaxed)
    }

    pub fn set_stale_shards(&self, shards: usize) {
        self.stale_shards.store(shards, Relaxed);
    }

    #[inline]
    fn fresh_as_of(&self, source: Source) -> Moment {
        let lane = self.lanes.get(source.lane.index());
        Moment(lane.map_or(0, |lane| lane.fresh[source.row.index()].load(SeqCst)))
    }

    /// Whether a replica that was fresh still has its data.
    #[inline]
    pub fn is_readable(&self, source: Source) -> bool {
        self.is_fresh(source, Moment::default())
    }

    /// Keeps a lane asking its primaries at intervals.
    pub fn note_read(&self, asker: LaneId) {
        if let Some(lane) = self.lanes.get(asker.index()).filter(|it| !it.is_read.load(Relaxed)) {
            lane.is_read.store(true, Relaxed);
        }
    }

    /// Has a lane ask in its next turn, unless it has asked since `floor`. Returns whether it has to be woken.
    pub fn want(&self, asker: LaneId, floor: Moment) -> bool {
        let lane = self.lanes.get(asker.index());
        lane.is_some_and(|lane| lane.wanted.fetch_max(floor.0 + 1, SeqCst) <= floor.0)
    }

    /// A lane sets this before it checks its waiting reads for the last time in a turn.
    pub fn set_waiting(&self, lane: LaneId, has_waiters: bool) {
        self.lanes[lane.index()].has_waiters.store(has_waiters, SeqCst);
    }

    /// The lanes that have to be woken when a replica has become fresher.
    pub fn waiting_lanes(&self) -> impl Iterator<Item = LaneId> {
        let lanes = (0..).map(LaneId).zip(&self.lanes);
        lanes.filter(|(_, it)| it.has_waiters.load(SeqCst)).map(|(lane, _)| lane)
    }

    #[inline]
    pub(super) fn now(&self) -> Moment {
        Moment(self.clock.load(SeqCst))
    }

    /// A moment by which everything that was read from this source had been written.
    pub(super) fn changed_at(&self, source: Source) -> Moment {
        if !self.is_readable(source) {
            return self.now(); // The read may have gone on to the primary.
        }
        Moment(self.lanes[source.lane.index()].changed[source.row.index()].load(SeqCst))
    }
}

/// The side of the lanes that hold replicas.
impl FreshnessTable {
    /// Returns the moment of a new question.
    pub(super) fn advance(&self, now: Millis) -> Moment {
        self.clock.fetch_max(Moment::at(now).0, SeqCst);
        Moment(self.clock.fetch_add(1, SeqCst) + 1)
    }

    /// Returns the moment that waiting reads need, and whether there were reads since the last call.
    #[inline]
    pub(super) fn take_demand(&self, asker: LaneId) -> (Moment, bool) {
        let Some(lane) = self.lanes.get(asker.index()) else { return Default::default() };
        let is_read = lane.is_read.load(Relaxed) && lane.is_read.swap(false, Relaxed);
        (Moment(lane.wanted.load(SeqCst)), is_read)
    }

    pub(super) fn publish(&self, source: Source, moment: Moment) {
        if let Some(lane) = self.lanes.get(source.lane.index()) {
            lane.fresh[source.row.index()].fetch_max(moment.0, SeqCst);
        }
    }

    pub(super) fn withdraw(&self, source: Source) {
        if let Some(lane) = self.lanes.get(source.lane.index())
            && lane.fresh[source.row.index()].swap(0, SeqCst) > 0
        {
            self.losses.fetch_add(1, SeqCst);
        }
    }

    #[inline]
    pub(super) fn note_change(&self, source: Source) {
        if let Some(lane) = self.lanes.get(source.lane.index()) {
            lane.changed[source.row.index()].store(self.now().0, Release);
        }
    }
}
