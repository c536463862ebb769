//! This file routes the reads of one lane's connections to the replicas on this node or in its zone (see
//! `cluster/copies/src/fresh`). It decides how long a read waits for a replica, and tells primaries which keys are read.
//! `outage.rs` and `diversion.rs` add the stale reads of a node without a lease.

pub mod diversion;
pub mod outage;

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlane_base::{Database, LaneId, Millis, Owners, SHARD_COUNT, Shard, Slot};
use ringlane_cluster_copies::fresh::{
    FloorAge, FreshnessTable, Moment, Reader, Reads, Route, Source,
};
use ringlane_cluster_core::layout::{STREAM_LANE, STREAM_ROW};
use ringlane_cluster_core::{Member, Standing, Topology};
use ringlane_command::{CommandSpec, Flags, Keys, RoutedKey, Run};
use ringlane_io::clock;
use ringlane_message::mailer::Mailer;
use ringlane_message::notes::Note;
use ringlane_message::parcel::Request;
use ringlane_store::OwnedKey;

use crate::nodes::peers::Peers;
use crate::nodes::reads::outage::Outage;
use crate::nodes::table::Table;
use crate::shared::state::Shared;

/// One read in this many counts as a use at the primary, which would otherwise evict the keys that are read most.
const READS_PER_USE: u8 = 16;
/// Uses are sent once there are this many, or after this time.
const USES_MAX: usize = 256;
const USES_MS_MAX: u64 = 50;

pub struct ReplicaReads {
    lane: LaneId,
    freshness: Arc<FreshnessTable>,
    /// The lane that has this node's in-sync replica of each shard, unless this node is the primary.
    holders: Vec<Option<LaneId>>,
    /// The peer that has an in-sync replica of each shard in this node's zone, unless the primary is in this zone.
    in_zone: Vec<Option<LaneId>>,
    /// The lane that has each shard on this node, whether it is the primary, in sync or neither.
    stale_holders: Arc<Owners>,
    outage: Outage,
    lanes: u16,
    is_single: bool,
    /// The time of this turn.
    now: Millis,
    uses: Vec<(Database, Vec<u8>)>,
    uses_sent_at: Millis,
    random: fastrand::Rng,
    counts: ReadCounts,
}

/// What a read waits for after `Route::AwaitFresh`.
#[derive(Clone, Copy)]
pub struct FreshnessWait {
    pub source: Source,
    pub floor: Moment,
    pub deadline: Millis,
}

/// Counters since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReadCounts {
    pub keys: u64,
    pub for_peers: u64,
    pub waits: u64,
    pub timeouts: u64,
    pub stale: u64,
    /// The held work that was given up and then answered by a replica.
    pub diverted: u64,
}

impl ReplicaReads {
    pub fn new(lane: LaneId, shared: &Shared) -> Self {
        let freshness = shared
            .cluster_state
            .as_ref()
            .map_or_else(Arc::default, |it| Arc::clone(it.freshness()));
        let (is_single, now, uses, uses_sent_at, counts) = Default::default();
        let (holders, random) = (vec![None; SHARD_COUNT], fastrand::Rng::with_seed(lane.0.into()));
        let in_zone = holders.clone();
        Self {
            lane,
            freshness,
            holders,
            in_zone,
            stale_holders: Arc::new(Owners::from_fn(|_| LaneId::NOBODY)),
            outage: Outage::default(),
            lanes: shared.lanes() as u16,
            is_single,
            now,
            uses,
            uses_sent_at,
            random,
            counts,
        }
    }

    pub fn read_table(&mut self, table: &Topology, me: Member, lanes: u16) {
        self.is_single = table.is_single();
        let is_here = |member: &Member| (member.node, member.start) == (me.node, me.start);
        let holder = |shard| {
            let row = table.row_of(shard).filter(|row| !row.primary.iter().any(is_here))?;
            let member = row.in_sync().find(is_here)?;
            // In `single`, a read that is under way when its replica is removed cannot go to the primary instead.
            let leaves = row.assignment(member).is_some_and(|it| it.leaves)
                || table.node(me.node).is_some_and(|it| it.standing != Standing::Serves);
            if leaves && table.is_single() {
                return None;
            }
            Some(if table.is_single() {
                table.layout().lane_of(me, lanes, shard)
            } else {
                member.lane
            })
        };
        self.holders = Shard::all().map(holder).collect();
        self.stale_holders = Arc::new(Owners::from_fn(|shard| {
            if table.is_single() {
                return table.layout().lane_of(me, lanes, shard);
            }
            let assignments = table.row(shard).into_iter().flat_map(|row| &row.assignments);
            assignments.map(|it| it.member).find(is_here).map_or(LaneId::NOBODY, |it| it.lane)
        }));
    }

    /// Chooses among the reachable replicas in this node's zone. In the layout `single`, no request leaves its node.
    pub fn choose_peers(&mut self, table: &Table, peers: &Peers) {
        self.in_zone.fill(None);
        let (Some(topology), Some(me)) = (table.topology(), table.me()) else { return };
        let Some(zone) = topology.zone_of(me.node).filter(|_| !topology.is_single()) else {
            return;
        };
        let is_in_zone = |member: &Member| topology.zone_of(member.node) == Some(zone);
        for (shard, row) in topology.rows().filter(|(_, row)| !row.primary.iter().any(is_in_zone)) {
            let others = row.in_sync().filter(|it| it.node != me.node && is_in_zone(it));
            self.in_zone[shard.index()] =
                others.map(|it| table.number_of(it, peers)).find(|lane| *lane != LaneId::NOBODY);
        }
    }

    #[inline]
    pub fn begin_turn(&mut self, now: Millis) {
        self.now = now;
    }

    pub fn freshness(&self) -> &Arc<FreshnessTable> {
        &self.freshness
    }

    pub fn counts(&self) -> ReadCounts {
        self.counts
    }

    #[inline]
    pub fn outage(&self) -> &Outage {
        &self.outage
    }

    pub fn outage_mut(&mut self) -> &mut Outage {
        &mut self.outage
    }

    pub fn note_stale_read(&mut self) {
        self.counts.stale += 1;
    }

    pub fn note_diverted(&mut self) {
        self.counts.diverted += 1;
    }

    /// Whether a read at the role port of a replica is answered although the primary is silent, as Redis's replicas do.
    /// Unless `cluster-allow-reads-when-down` takes over, that ends when the node has had no lease for long.
    pub fn bridges_failover(&self, reader: &Reader) -> bool {
        reader.reads() == Reads::Replica
            && reader.has_given_up(self.now)
            && reader.accepts_stale()
            && !self.outage.has_lasted()
            && self.complete_shards() == SHARD_COUNT
    }

    /// The lane that has all keys of a slot, however old they may be.
    pub fn complete_holder(&self, slot: Slot) -> Option<LaneId> {
        let lane = self.stale_holders.lane_of(slot);
        self.freshness.is_complete(self.source(lane, slot)).then_some(lane)
    }

    /// Counts the shards that this node has completely. In `single`, it has all or none.
    pub fn complete_shards(&self) -> usize {
        let is_complete = |lane, row| self.freshness.is_complete(Source { lane, row });
        if !self.is_single {
            let holder = |shard| self.stale_holders.lane_of_shard(shard);
            return Shard::all().filter(|shard| is_complete(holder(*shard), *shard)).count();
        }
        if (0..self.lanes).all(|lane| is_complete(LaneId(lane), STREAM_ROW)) {
            SHARD_COUNT
        } else {
            0
        }
    }

    #[inline]
    pub fn holder(&self, slot: Slot) -> Option<LaneId> {
        self.holders[Shard::of(slot).index()]
    }

    /// The lane whose replica answers a read with a floor of this age.
    #[inline]
    pub fn nearest(&self, slot: Slot, age: FloorAge) -> Option<LaneId> {
        if age == FloorAge::STALE {
            return Some(self.stale_holders.lane_of(slot)).filter(|lane| *lane != LaneId::NOBODY);
        }
        self.holder(slot)
            .or_else(|| self.in_zone[Shard::of(slot).index()].filter(|_| age.allows_other_nodes()))
    }

    /// Whether this lane can answer a read that was routed to its replica. A peer's read never waits for the replica,
    /// since that would take as long as asking the primary.
    pub fn accepts(&mut self, request: &Request, is_from_peer: bool) -> bool {
        if request.at_replica == Some(FloorAge::STALE) {
            // A request without a key is a part of a guarded read.
            let is_here = |key: RoutedKey| self.complete_holder(key.slot) == Some(self.lane);
            return !is_from_peer && request.routed.is_none_or(is_here);
        }
        let Request { spec, routed: Some(key), at_replica: Some(age), .. } = *request else {
            return false;
        };
        let source = self.source(self.lane, key.slot);
        if !is_from_peer {
            return self.freshness.is_readable(source);
        }
        self.freshness.note_read(self.lane);
        let is_accepted = !self.is_single
            && self.holder(key.slot) == Some(self.lane)
            && runs_at_replicas(spec)
            && !(spec.may_replicate() || spec.runs_script())
            && self.freshness.is_fresh(source, age.floor(clock::since_boot()));
        self.counts.for_peers += u64::from(is_accepted);
        is_accepted
    }

    /// Routes a read of keys in these slots. Without any, it goes to the primary.
    #[inline]
    pub fn route(
        &self,
        reader: &mut Reader,
        slots: impl Iterator<Item = Slot>,
        is_owed: bool,
    ) -> (Route, FloorAge) {
        let (mut is_any_here, mut is_any_in_zone) = (false, false);
        let sources = slots.map(|slot| {
            let Some(lane) = self.holder(slot) else {
                is_any_in_zone |= self.in_zone[Shard::of(slot).index()].is_some();
                return None;
            };
            is_any_here = true;
            self.freshness.note_read(self.asker(lane));
            Some(self.source(lane, slot))
        });
        let route = reader.route_read(sources, is_owed, &self.freshness, self.now);
        if !is_any_in_zone || (is_any_here && route != Route::Replica) {
            return (route, FloorAge::default());
        }
        let age = reader.route_to_other_node(self.now, clock::since_boot);
        (if age.allows_other_nodes() { Route::Replica } else { route }, age)
    }

    /// Counts a key that is read at a replica.
    #[inline]
    pub fn note_read(&mut self, database: Database, key: &[u8], is_use: bool) {
        self.counts.keys += 1;
        if is_use && self.random.u8(..READS_PER_USE) == 0 {
            self.uses.push((database, key.to_vec()));
        }
    }

    /// Has the primary extend the expiry of a sliding key, with the next `send_uses`.
    pub fn note_renewal(&mut self, key: OwnedKey) {
        self.uses.push((key.database, key.bytes.into()));
        self.uses_sent_at = Millis(0);
    }

    /// Begins the wait of `Route::AwaitFresh`.
    pub fn begin_wait(
        &mut self,
        FreshnessWait { source, floor, .. }: FreshnessWait,
        mailer: &mut Mailer,
    ) {
        self.counts.waits += 1;
        self.freshness.set_waiting(self.lane, true);
        let asker = self.asker(source.lane);
        if self.freshness.want(asker, floor) && asker != self.lane {
            mailer.post_note(asker, Note::Wake);
        }
    }

    /// Wakes the other lanes whose reads wait, because a replica of this lane has become fresher.
    pub fn wake_lanes(&self, mailer: &mut Mailer) {
        for lane in self.freshness.waiting_lanes().filter(|lane| *lane != self.lane) {
            mailer.post_note(lane, Note::Wake);
        }
    }

    /// Returns whether a wait is over, and counts it if it has timed out.
    pub fn try_end_wait(&mut self, wait: FreshnessWait) -> bool {
        let is_fresh = self.freshness.is_fresh(wait.source, wait.floor);
        self.counts.timeouts += u64::from(!is_fresh && self.now >= wait.deadline);
        is_fresh || self.now >= wait.deadline
    }

    /// Sends the uses that are due. Those of unreachable primaries are dropped.
    #[inline]
    pub fn send_uses(&mut self, primary_of: impl Fn(Shard) -> Option<LaneId>, mailer: &mut Mailer) {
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
            mailer.post_note(lane, Note::Used(keys));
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

/// Whether a replica can answer this command, provided that it does not write.
#[inline]
pub fn runs_at_replicas(spec: &CommandSpec) -> bool {
    matches!(spec.run, Run::Store(_))
        && spec.keys != Keys::None
        && spec.formed_keys.is_none()
        && !spec.flags.intersects(Flags::BLOCKING | Flags::PRIMARY_ONLY)
}
