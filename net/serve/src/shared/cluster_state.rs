//! This is the state that the lanes of a cluster node share with its control plane: the shard table, the lease, and the
//! lanes' reports. Neither side waits for the other.

use std::collections::BTreeMap;
use std::mem;
use std::sync::atomic::{AtomicBool, AtomicU16, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_copies::fresh::FreshnessTable;
use ringlane_cluster_core::NodeId;
use ringlane_cluster_core::behind::Behind;
use ringlane_cluster_core::capacity::load::Work;
use ringlane_cluster_core::documents::DocumentChange;
use ringlane_cluster_core::interface::{Published, REPORTS_MAX, Report};
use ringlane_io::clock;

use crate::shared::directory::Directory;
use crate::shared::documents::SharedDocuments;
use crate::shared::lag::SharedLag;
use crate::shared::stream_queues::StreamQueues;

/// A lane that has had no turn for so long is taken for stuck.
const TURN_MS_MAX: u64 = 1000;

/// The buffers of a handover are freed within this time of its last change of the shard table.
const HANDOVER_LINGERS_MS: u64 = 5000;

type Bell = Arc<dyn Fn() + Send + Sync>;

/// The state of one lane, for the control plane.
#[derive(Default)]
struct LaneStatus {
    /// The version of the shard table that the lane has adopted.
    adopted: AtomicU64,
    /// When it last had a turn, by the clock that counts from the start of the machine.
    turn_at: AtomicU64,
    usage: Mutex<LaneUsage>,
    /// Its peers know that the node is about to stop.
    has_left: AtomicBool,
}

/// What a lane holds and has read, and which nodes it cannot reach.
#[derive(Clone, Debug, Default)]
pub struct LaneUsage {
    pub maxmemory: u64,
    pub primary_keys: u64,
    pub replica_keys: u64,
    /// The keys in databases other than 0.
    pub other_database_keys: u64,
    pub primary_bytes: u64,
    pub unevictable_bytes: u64,
    /// See `Replicas::lag_ms`.
    pub lag_ms: u64,
    pub behind: Behind,
    /// Its longest recent wait for each other node, in milliseconds.
    pub waits: BTreeMap<NodeId, u64>,
    /// Its reads. The times are left to the node.
    pub work: Work,
    pub unreached: Vec<NodeId>,
    /// The primary of some shard is among the lanes that it cannot reach.
    pub misses_primary: bool,
}

pub struct SharedClusterState {
    newest: Mutex<Option<Arc<Directory>>>,
    /// Of the published table, so that lanes need not lock to see that there is none.
    version: AtomicU64,
    /// When it was published, by the clock that counts from the start of the machine.
    published_at: AtomicU64,
    writes_until: AtomicU64,
    lanes: Vec<LaneStatus>,
    /// The value of `notify-keyspace-events`, if a client has set it for all nodes.
    keyspace_events: Mutex<Option<Box<[u8]>>>,
    reports: Mutex<Vec<Report>>,
    /// Reports for which there was no room. Their lanes make them again.
    reports_dropped: AtomicU64,
    bell: OnceLock<Bell>,
    /// Ends the node once others have taken over.
    end: OnceLock<Bell>,
    /// The node is about to stop, so its lanes hand over their primary roles.
    resigns: AtomicBool,
    /// They have done so, and the node has given up its lease for good.
    is_leaving: AtomicBool,
    nodes_wanted: AtomicU16,
    slow_ms: AtomicU64,
    stream_queues: StreamQueues,
    lag: SharedLag,
    freshness: Arc<FreshnessTable>,
    documents: SharedDocuments,
}

fn lock<T>(what: &Mutex<T>) -> MutexGuard<'_, T> {
    what.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The control plane's side.
impl SharedClusterState {
    pub fn new(lanes: usize) -> Self {
        Self {
            newest: Mutex::default(),
            version: AtomicU64::new(0),
            published_at: AtomicU64::new(0),
            writes_until: AtomicU64::new(0),
            lanes: (0..lanes).map(|_| LaneStatus::default()).collect(),
            keyspace_events: Mutex::default(),
            reports: Mutex::default(),
            reports_dropped: AtomicU64::new(0),
            bell: OnceLock::new(),
            end: OnceLock::new(),
            resigns: AtomicBool::new(false),
            is_leaving: AtomicBool::new(false),
            nodes_wanted: AtomicU16::new(0),
            slow_ms: AtomicU64::new(0),
            stream_queues: StreamQueues::new(lanes),
            lag: SharedLag::default(),
            freshness: Arc::new(FreshnessTable::new(lanes)),
            documents: SharedDocuments::new(lanes),
        }
    }

    /// Sets the function that wakes the control plane.
    pub fn attach(&self, bell: Bell) {
        // There is only one control plane.
        let _ = self.bell.set(bell);
    }

    /// Sets the function that stops the node when a client asks for it.
    pub fn end_by(&self, end: Bell) {
        // It is set only once.
        let _ = self.end.set(end);
    }

    pub fn publish(&self, table: Arc<Published>) {
        let version = table.version;
        self.published_at.store(clock::since_boot().0, Ordering::Relaxed);
        self.documents.follow(&table);
        self.confirm_users(self.writes_until());
        *lock(&self.newest) = Some(Arc::new(Directory::new(table)));
        // The version is stored after the table, so a reader that sees it finds at least this table.
        self.version.store(version, Ordering::Release);
    }

    pub fn allow_writes(&self, until: Millis) {
        self.confirm_users(until);
        self.writes_until.store(until.0, Ordering::Release);
    }

    fn confirm_users(&self, lease_until: Millis) {
        if clock::since_boot() < lease_until {
            self.documents.confirm();
        }
    }

    /// The version that every lane has; None if one has had no turn for too long.
    pub fn adopted(&self, now: Millis) -> Option<u64> {
        let adopted = self.lanes.iter().map(|lane| {
            let turn_at = Millis(lane.turn_at.load(Ordering::Acquire));
            let turns = turn_at >= now || now.since(turn_at) < TURN_MS_MAX;
            turns.then(|| lane.adopted.load(Ordering::Acquire))
        });
        adopted.min().flatten().filter(|version| *version > 0)
    }

    /// The usage of all lanes together.
    pub fn usage(&self) -> LaneUsage {
        let mut all = LaneUsage::default();
        for lane in &self.lanes {
            let usage = lock(&lane.usage);
            all.maxmemory = usage.maxmemory;
            all.primary_keys += usage.primary_keys;
            all.replica_keys += usage.replica_keys;
            all.other_database_keys += usage.other_database_keys;
            all.primary_bytes += usage.primary_bytes;
            all.unevictable_bytes += usage.unevictable_bytes;
            all.lag_ms = all.lag_ms.max(usage.lag_ms);
            all.behind.extend(usage.behind.iter());
            for (node, ms) in &usage.waits {
                all.waits.entry(*node).and_modify(|it| *it = (*it).max(*ms)).or_insert(*ms);
            }
            all.work = all.work + usage.work;
            all.unreached.extend(&usage.unreached);
            all.misses_primary |= usage.misses_primary;
        }
        all.unreached.sort_unstable();
        all.unreached.dedup();
        all
    }

    pub fn nodes_wanted(&self) -> u16 {
        self.nodes_wanted.load(Ordering::Relaxed)
    }

    pub fn set_nodes_wanted(&self, nodes: u16) {
        self.nodes_wanted.store(nodes, Ordering::Relaxed);
    }

    pub fn slow_ms(&self) -> u64 {
        self.slow_ms.load(Ordering::Relaxed)
    }

    pub fn set_slow_ms(&self, ms: u64) {
        self.slow_ms.store(ms, Ordering::Relaxed);
    }

    /// The reports include the settings that the Raft log lacks, so that those need neither a client nor a lane.
    pub fn take_reports(&self) -> Vec<Report> {
        let mut reports = mem::take(&mut *lock(&self.reports));
        let pending = self.documents.pending_settings().filter(|_| reports.len() < REPORTS_MAX);
        reports.extend(pending.map(|update| Report::Propose(DocumentChange::Settings(update))));
        reports
    }

    /// Makes the lanes hand over all shards of which they are the primary.
    pub fn resign(&self) {
        self.resigns.store(true, Ordering::Release);
    }

    /// Ends the lease, and makes the lanes tell their peers. Returns whether all of those know.
    pub fn try_to_leave(&self) -> bool {
        self.is_leaving.store(true, Ordering::Release);
        self.lanes.iter().all(|lane| lane.has_left.load(Ordering::Acquire))
    }
}

/// The lanes' side.
impl SharedClusterState {
    /// The table, if it is another than that of this version.
    #[inline]
    pub fn newer_than(&self, version: u64) -> Option<Arc<Published>> {
        if self.version.load(Ordering::Acquire) == version {
            return None;
        }
        self.directory().map(|directory| Arc::clone(&directory.published))
    }

    /// The newest table with its views for clients, or None if the node has not found a cluster yet.
    pub fn directory(&self) -> Option<Arc<Directory>> {
        lock(&self.newest).clone()
    }

    #[inline]
    pub fn stream_queues(&self) -> &StreamQueues {
        &self.stream_queues
    }

    /// Whether this node is about to stop, or the shard table has just changed.
    pub fn may_be_in_handover(&self) -> bool {
        let published_at = Millis(self.published_at.load(Ordering::Relaxed));
        self.resigns() || clock::since_boot().since(published_at) < HANDOVER_LINGERS_MS
    }

    #[inline]
    pub fn lag(&self) -> &SharedLag {
        &self.lag
    }

    pub fn documents(&self) -> &SharedDocuments {
        &self.documents
    }

    pub fn freshness(&self) -> &Arc<FreshnessTable> {
        &self.freshness
    }

    /// Until when primaries may take writes.
    #[inline]
    pub fn writes_until(&self) -> Millis {
        Millis(if self.is_leaving() { 0 } else { self.writes_until.load(Ordering::Acquire) })
    }

    /// Makes the node stop once other nodes have taken over. Returns false if `end_by` has not been called.
    pub fn end(&self) -> bool {
        self.end.get().is_some_and(|end| {
            end();
            true
        })
    }

    pub fn resigns(&self) -> bool {
        self.resigns.load(Ordering::Acquire)
    }

    #[inline]
    pub fn is_leaving(&self) -> bool {
        self.is_leaving.load(Ordering::Acquire)
    }

    pub fn note_left(&self, lane: LaneId) {
        self.lanes[lane.index()].has_left.store(true, Ordering::Release);
    }

    /// Records that a lane has adopted the table of this version.
    pub fn adopt(&self, lane: LaneId, version: u64) {
        self.lanes[lane.index()].adopted.store(version, Ordering::Release);
        self.ring();
    }

    /// A lane has a turn.
    pub fn note_turn(&self, lane: LaneId, now: Millis) {
        self.lanes[lane.index()].turn_at.store(now.0, Ordering::Release);
    }

    /// When a lane last had a turn. While it rests, this is the time until which it means to sleep.
    pub fn last_turn(&self, lane: LaneId) -> Millis {
        Millis(self.lanes[lane.index()].turn_at.load(Ordering::Acquire))
    }

    pub fn note_usage(&self, lane: LaneId, usage: LaneUsage) {
        *lock(&self.lanes[lane.index()].usage) = usage;
    }

    /// Passes a lane's reports to the control plane.
    pub fn report(&self, reports: impl IntoIterator<Item = Report>) {
        let mut waiting = lock(&self.reports);
        let before = waiting.len();
        for report in reports {
            if waiting.len() < REPORTS_MAX {
                waiting.push(report);
            } else {
                self.reports_dropped.fetch_add(1, Ordering::Relaxed);
            }
        }
        let any = waiting.len() > before;
        drop(waiting);
        if any {
            self.ring();
        }
    }

    pub fn keyspace_events(&self) -> Option<Box<[u8]>> {
        lock(&self.keyspace_events).clone()
    }

    pub fn set_keyspace_events(&self, value: &[u8]) {
        *lock(&self.keyspace_events) = Some(value.into());
    }

    pub fn reports_dropped(&self) -> u64 {
        self.reports_dropped.load(Ordering::Relaxed)
    }

    fn ring(&self) {
        if let Some(bell) = self.bell.get() {
            bell();
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlane_cluster_core::Member;
    use ringlane_cluster_core::identity::Identity;
    use ringlane_cluster_core::interface::Carries;
    use ringlane_cluster_core::{NodeId, Start, Topology};

    use super::*;

    #[test]
    fn a_table_counts_once_every_lane_has_it_and_has_turns() {
        let cluster_state = SharedClusterState::new(2);
        let me = Identity { node: NodeId(1), start: Start(1) };
        cluster_state.publish(Arc::new(Published {
            version: 7,
            me,
            table: Topology::default(),
            cluster_id: Vec::new(),
        }));
        let now = Millis(10_000);
        cluster_state.note_turn(LaneId(0), now);
        cluster_state.note_turn(LaneId(1), now);
        assert_eq!(cluster_state.adopted(now), None, "they have not looked");
        let table = cluster_state.newer_than(0).expect("there is one");
        cluster_state.adopt(LaneId(0), table.version);
        assert_eq!(cluster_state.adopted(now), None);
        cluster_state.adopt(LaneId(1), table.version);
        assert_eq!(cluster_state.adopted(now), Some(7));
        assert!(cluster_state.newer_than(7).is_none());
        assert_eq!(cluster_state.adopted(Millis(now.0 + TURN_MS_MAX)), None, "they are stuck");
    }

    #[test]
    fn reports_are_bounded_and_made_again() {
        let cluster_state = SharedClusterState::new(1);
        let to = Member { node: NodeId(1), start: Start(1), lane: LaneId(0) };
        let report = Report::Connect { lane: LaneId(0), to, carries: Carries::Requests };
        cluster_state.report((0..REPORTS_MAX + 3).map(|_| report.clone()));
        assert_eq!(
            (cluster_state.take_reports().len(), cluster_state.reports_dropped()),
            (REPORTS_MAX, 3)
        );
        cluster_state.report([report.clone()]);
        assert_eq!(cluster_state.take_reports(), [report]);
    }
}
