//! This file routes the reads of one lane's connections to the replicas on this node (see `cluster/copies/src/fresh`). It
//! keeps the connections that wait for a replica, and tells primaries which keys are read.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlane_base::{Database, LaneId, Millis, SHARD_COUNT, Shard, Slot};
use ringlane_cluster_copies::fresh::{Board, Moment, Reader, Route, Source};
use ringlane_cluster_core::layout::{STREAM_LANE, STREAM_ROW};
use ringlane_cluster_core::{Member, Topology};
use ringlane_store::OwnedKey;

use crate::io::ring::ConnectionId;
use crate::message::notes::Note;
use crate::message::outbox::Outbox;
use crate::message::shared::Shared;

/// One read in this many counts as a use at the primary, which would otherwise evict the keys that are read most.
const READS_A_USE: u8 = 16;
/// Uses are sent once there are this many, or after this time.
const USES_MAX: usize = 256;
const USES_MS_MAX: u64 = 50;

pub struct ReplicaReads {
    lane: LaneId,
    board: Arc<Board>,
    /// The lane that has this node's in-sync replica of each shard, unless this node is the primary.
    holders: Vec<Option<LaneId>>,
    is_single: bool,
    /// The time of this turn.
    now: Millis,
    /// At most one for each connection.
    waiters: Vec<Waiter>,
    uses: Vec<(Database, Vec<u8>)>,
    uses_sent_at: Millis,
    random: fastrand::Rng,
    counts: ReadCounts,
}

struct Waiter {
    connection: ConnectionId,
    source: Source,
    floor: Moment,
    deadline: Millis,
}

/// Counters since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadCounts {
    pub keys: u64,
    pub waits: u64,
    pub timeouts: u64,
}

impl ReplicaReads {
    pub fn new(lane: LaneId, shared: &Shared) -> Self {
        let board = shared
            .cluster_state
            .as_ref()
            .map_or_else(Arc::default, |it| Arc::clone(it.freshness()));
        let (is_single, now, waiters, uses, uses_sent_at, counts) = Default::default();
        let (holders, random) = (vec![None; SHARD_COUNT], fastrand::Rng::with_seed(lane.0.into()));
        Self { lane, board, holders, is_single, now, waiters, uses, uses_sent_at, random, counts }
    }

    pub fn read_table(&mut self, table: &Topology, me: Member, lanes: u16) {
        self.is_single = table.is_single();
        let is_here = |member: &Member| (member.node, member.start) == (me.node, me.start);
        let holder = |shard| {
            let row = table
                .row_of(shard)
                .filter(|row| table.is_upgraded() && !row.primary.iter().any(is_here))?;
            let member = row.in_sync().find(is_here)?;
            Some(if table.is_single() {
                table.layout().lane_of(me, lanes, shard)
            } else {
                member.lane
            })
        };
        self.holders = Shard::all().map(holder).collect();
    }

    #[inline]
    pub fn begin_turn(&mut self, now: Millis) {
        self.now = now;
    }

    pub fn board(&self) -> &Arc<Board> {
        &self.board
    }

    pub fn counts(&self) -> ReadCounts {
        self.counts
    }

    #[inline]
    pub fn holder(&self, slot: Slot) -> Option<LaneId> {
        self.holders[Shard::of(slot).index()]
    }

    /// Whether this lane still has the data for a read that was routed to its replica.
    pub fn is_readable(&self, slot: Slot) -> bool {
        self.board.is_readable(self.source(self.lane, slot))
    }

    /// Routes a read of keys in these slots. Without any, it goes to the primary.
    #[inline]
    pub fn route(
        &self,
        reader: &mut Reader,
        slots: impl Iterator<Item = Slot>,
        is_owed: bool,
    ) -> Route {
        let sources = slots.map(|slot| {
            let lane = self.holder(slot)?;
            self.board.note_read(self.asker(lane));
            Some(self.source(lane, slot))
        });
        reader.route_read(sources, is_owed, &self.board, self.now)
    }

    /// Counts a key that is read at a replica.
    #[inline]
    pub fn note_read(&mut self, database: Database, key: &[u8], is_use: bool) {
        self.counts.keys += 1;
        if is_use && self.random.u8(..READS_A_USE) == 0 {
            self.uses.push((database, key.to_vec()));
        }
    }

    /// Has the primary extend the expiry of a sliding key, with the next `send_uses`.
    pub fn note_renewal(&mut self, key: OwnedKey) {
        self.uses.push((key.database, key.bytes.into()));
        self.uses_sent_at = Millis(0);
    }

    /// Begins the wait of `Route::AwaitFresh`.
    pub fn wait(
        &mut self,
        connection: ConnectionId,
        (source, floor, deadline): (Source, Moment, Millis),
        outbox: &mut Outbox,
    ) {
        self.counts.waits += 1;
        self.waiters.push(Waiter { connection, source, floor, deadline });
        self.board.set_waiting(self.lane, true);
        let asker = self.asker(source.lane);
        if self.board.want(asker, floor) && asker != self.lane {
            outbox.post_note(asker, Note::Wake);
        }
    }

    /// Wakes the other lanes whose reads wait, because a replica of this lane has become fresher.
    pub fn wake_lanes(&self, outbox: &mut Outbox) {
        for lane in self.board.waiting_lanes().filter(|lane| *lane != self.lane) {
            outbox.post_note(lane, Note::Wake);
        }
    }

    /// Returns the connections whose waits are over.
    #[inline]
    pub fn take_resumed(&mut self) -> Vec<ConnectionId> {
        if self.waiters.is_empty() {
            return Vec::new();
        }
        let over = self.waiters.extract_if(.., |waiter| {
            let is_fresh = self.board.is_fresh(waiter.source, waiter.floor);
            self.counts.timeouts += u64::from(!is_fresh && self.now >= waiter.deadline);
            is_fresh || self.now >= waiter.deadline
        });
        let resumed = over.map(|waiter| waiter.connection).collect();
        self.board.set_waiting(self.lane, !self.waiters.is_empty());
        resumed
    }

    /// Sends the uses that are due. Those of unreachable primaries are dropped.
    #[inline]
    pub fn send_uses(&mut self, primary_of: impl Fn(Shard) -> Option<LaneId>, outbox: &mut Outbox) {
        if self.uses.is_empty()
            || (self.uses.len() < USES_MAX && self.now < self.uses_sent_at.plus(USES_MS_MAX))
        {
            return;
        }
        self.uses_sent_at = self.now;
        let mut by_lane: BTreeMap<LaneId, Vec<_>> = BTreeMap::new();
        for (database, key) in self.uses.drain(..) {
            let primary = primary_of(Shard::of(Slot::of(&key)));
            if let Some(lane) = primary.filter(|lane| ![LaneId::NOBODY, self.lane].contains(lane)) {
                by_lane.entry(lane).or_default().push((database, key));
            }
        }
        for (lane, keys) in by_lane {
            outbox.post_note(lane, Note::Used(keys));
        }
    }

    #[inline]
    fn source(&self, lane: LaneId, slot: Slot) -> Source {
        Source { lane, row: if self.is_single { STREAM_ROW } else { Shard::of(slot) } }
    }

    /// The lane that asks the primary on behalf of a lane's replicas.
    #[inline]
    fn asker(&self, holder: LaneId) -> LaneId {
        if self.is_single { STREAM_LANE } else { holder }
    }
}
