//! This is the state that the lanes share with the disk thread: its orders, its progress, and what INFO shows of it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::thread::Thread;

use bytes::Bytes;
use ringlane_base::{LaneId, Millis, Share};
use ringlane_cluster_copies::disk::{DiskQueue, Found};
use ringlane_cluster_copies::stream::{DiskOrders, Number};
use ringlane_codec::Totals;
use ringlane_disk::Task;
use ringlane_disk::snapshot::Control;
use ringlane_io::socket::Socket;
use ringlane_message::returns::ReplyPlace;
use ringlane_settings::LiveSettings;

/// The most tasks of loading that wait for one lane.
const TASKS_MAX: usize = 16;

/// The writes of clients wait while this part of `maxmemory` waits for the disk thread, within these bounds. During a save or a
/// rewrite it is the second part, because a full cache evicts keys for that memory.
const BACKLOG_PARTS: [usize; 2] = [2 * Share::DiskQueue.part(), 512];
const BACKLOG_BYTES: (usize, usize) = (512 << 10, 32 << 20);
/// Like `BACKLOG_PARTS`, for the messages of other nodes. They stop later, because a replica falls behind meanwhile.
const LINK_BACKLOG_PARTS: [usize; 2] = [Share::DiskQueue.part(), 256];
const LINK_BACKLOG_BYTES: (usize, usize) = (1 << 20, 32 << 20);

/// A place in a node's changes: a number of the disk queue and, in the layout `single`, one of the stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    pub disk_queue: Number,
    pub stream: Number,
}

impl Position {
    #[inline]
    pub fn covers(self, other: Self) -> bool {
        self.disk_queue >= other.disk_queue && self.stream >= other.stream
    }
}

/// A position that only grows.
#[derive(Default)]
pub struct Progress([AtomicU64; 2]);

impl Progress {
    #[inline]
    pub fn get(&self) -> Position {
        let [disk_queue, stream] = self.0.each_ref().map(|it| Number(it.load(Ordering::SeqCst)));
        Position { disk_queue, stream }
    }

    pub fn raise(&self, to: Position) {
        self.0[0].fetch_max(to.disk_queue.0, Ordering::SeqCst);
        self.0[1].fetch_max(to.stream.0, Ordering::SeqCst);
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    Loading,
    /// The keys are loaded, and clients wait until the journal has them.
    Preparing,
    #[default]
    Serving,
    /// The clients have gone, and the server is about to stop.
    Ending,
}

/// What replies wait for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Promise {
    #[default]
    Nothing,
    /// Replies to writes wait until the journal is written.
    Written,
    /// Replies to reads and writes wait until it is synced.
    Synced,
    /// The journal has failed, so writes are refused.
    Broken,
}

/// What the disk thread asks of all lanes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Orders {
    pub stage: Stage,
    /// Redis's append-only file is being replayed, during which nothing may expire.
    pub is_replaying_log: bool,
    pub capture: DiskOrders,
    pub promise: Promise,
    /// A save has failed under `stop-writes-on-bgsave-error`.
    pub refuses_writes: bool,
    /// The lanes publish `DiskLine::changes`.
    pub counts_changes: bool,
    /// The copy of the last successful save.
    pub saved: u64,
    /// This copy for a snapshot is complete. From now on, a write waits for its connection's earlier replies, and each
    /// lane reports when its earlier writes are finished. The stream then has a prefix of every pipeline at any point.
    pub ending_snapshot: Option<u64>,
}

/// A lane's answer to `Orders::ending_snapshot`.
#[derive(Clone, Copy, Debug)]
pub struct Settled {
    pub copy: u64,
    /// A position that covers the lane's earlier writes, or `None` if one of them has not finished in time.
    pub position: Option<Position>,
}

#[repr(align(128))]
pub struct DiskLine {
    pub tasks: (flume::Sender<Task>, flume::Receiver<Task>),
    /// The version of the orders with which the lane has ended a turn.
    pub applied_orders: AtomicU64,
    /// The lane wants to be woken at the next progress, which clears this.
    pub waits: AtomicBool,
    /// In `Stage::Ending`, no command is in progress on the lane or for its clients.
    pub is_idle: AtomicBool,
    /// The lane's changes since the start, and since the last save.
    pub changes: AtomicU64,
    pub unsaved: AtomicU64,
}

/// Who gets a snapshot.
pub enum Snapshot {
    /// The RDB file. These clients wait for it.
    File(Vec<(LaneId, ReplyPlace)>),
    /// A client that has sent SYNC. It gets its reply in parts.
    Download(LaneId, flume::Sender<Bytes>),
}

/// The figures of saves or of rewrites. Times are on the steady clock.
#[derive(Clone, Copy, Debug, Default)]
pub struct Runs {
    /// When the one in progress was asked for.
    pub since: Option<Millis>,
    pub count: u64,
    pub consecutive_failures: u64,
    pub last_ms: Option<u64>,
}

impl Runs {
    pub fn end(&mut self, has_succeeded: bool, now: Millis) {
        self.last_ms = self.since.take().map(|since| now.since(since)).or(self.last_ms);
        self.count += u64::from(has_succeeded);
        self.consecutive_failures = if has_succeeded { 0 } else { self.consecutive_failures + 1 };
    }
}

/// The lane ports that have asked for a save or a rewrite. A cluster client asks at each, and they share one node's files.
#[derive(Debug, Default)]
pub struct LanePorts {
    since: Option<Millis>,
    lanes: Vec<LaneId>,
}

impl LanePorts {
    /// Whether a request begins a run, or repeats that of another lane port. `since` is that of the run in progress.
    pub fn admit(&mut self, lane: LaneId, since: Option<Millis>, now: Millis) -> bool {
        if since.is_none() {
            *self = Self { since: Some(now), lanes: Vec::new() };
        } else if since != self.since || self.lanes.contains(&lane) {
            return false;
        }
        self.lanes.push(lane);
        true
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Problem {
    /// No file takes the changes.
    Journal,
    /// The last rewrite has failed, and the journal is still in use.
    Rewrite,
    Save,
    Load,
}

/// The state of `replicaof`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImportStatus {
    pub host: String,
    pub port: u16,
    pub link: ImportLink,
    pub offset: i64,
    pub error: Option<String>,
    /// The keys of types that Ringlane lacks.
    pub skipped_keys: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportLink {
    Connecting,
    Syncing,
    Up,
    Failed,
}

/// No thread does I/O while it has this locked.
#[derive(Default)]
pub struct Status {
    pub orders: Orders,
    /// The snapshots that have not begun.
    pub snapshots: VecDeque<Snapshot>,
    pub settled: Vec<Settled>,
    /// A client has sent BGSAVE CANCEL.
    pub cancels_save: bool,
    pub downloads: usize,
    pub saves: Runs,
    /// Setting `since` asks for a rewrite.
    pub rewrites: Runs,
    pub save_askers: LanePorts,
    pub rewrite_askers: LanePorts,
    /// When the last save ended, by the wall clock.
    pub saved_at: Option<Millis>,
    /// Whether to save before stopping. None: as the setting `save` says.
    pub saves_at_end: Option<bool>,
    /// A start would load the journal.
    pub has_journal: bool,
    pub journal_bytes: u64,
    pub base_bytes: u64,
    /// The free space for the journal and the snapshot. It is measured only while the settings ask for either.
    pub free_bytes: Option<u64>,
    /// It covers the compressed frames of the journal.
    pub compression: Totals,
    pub late_syncs: u64,
    pub loaded_bytes: u64,
    pub total_bytes: u64,
    pub loaded_keys: u64,
    pub expired_keys: u64,
    pub skipped_keys: u64,
    pub problems: BTreeMap<Problem, String>,
    pub import: Option<ImportStatus>,
    /// The import has begun a full copy and not finished it, so the keys must not replace the last snapshot.
    pub has_partial_copy: bool,
    /// The socket of the client that has sent SHUTDOWN, which learns from its closing that the data is on disk.
    pub last_client: Option<Socket>,
}

impl Status {
    /// Asks for a save. Returns false if one is in progress.
    pub fn ask_for_save(&mut self, waiter: Option<(LaneId, ReplyPlace)>, now: Millis) -> bool {
        let is_free = self.saves.since.is_none();
        if is_free {
            self.saves.since = Some(now);
            self.cancels_save = false;
            self.snapshots.push_back(Snapshot::File(Vec::from_iter(waiter)));
        }
        is_free
    }

    /// Asks for a save at a lane port. Another lane port's request is joined if it has not begun, and otherwise followed by
    /// a second save, which has the writes since then. Returns false if any other save is in progress.
    pub fn ask_for_save_at(
        &mut self,
        lane: LaneId,
        waiter: Option<(LaneId, ReplyPlace)>,
        now: Millis,
    ) -> bool {
        if !self.save_askers.admit(lane, self.saves.since, now) {
            return false;
        }
        if !self.ask_for_save(waiter, now) {
            match self.waiting_save() {
                Some(waiters) => waiters.extend(waiter),
                None => self.snapshots.push_back(Snapshot::File(Vec::from_iter(waiter))),
            }
        }
        true
    }

    /// Notes the end of a save. The outcome is None if it was abandoned.
    pub(crate) fn end_save(&mut self, has_succeeded: Option<bool>, now: Millis) {
        let since = self.saves.since;
        if let Some(has_succeeded) = has_succeeded {
            self.saves.end(has_succeeded, now);
        }
        self.saves.since = self.waiting_save().and(since);
    }

    fn waiting_save(&mut self) -> Option<&mut Vec<(LaneId, ReplyPlace)>> {
        self.snapshots.iter_mut().find_map(|it| match it {
            Snapshot::File(waiters) => Some(waiters),
            Snapshot::Download(..) => None,
        })
    }
}

#[derive(Default)]
pub struct SharedDisk {
    pub disk_queue: Arc<DiskQueue>,
    pub lines: Vec<DiskLine>,
    pub written: Progress,
    pub synced: Progress,
    /// Something waits for this position to be synced, whatever `appendfsync` says.
    pub wanted: Progress,
    /// The steady time from which the sync in progress is late, or 0.
    pub late_from_ms: AtomicU64,
    /// FLUSHALL has run since the last save began.
    pub was_flushed: AtomicBool,
    /// The server will stop, so the last save is due.
    pub is_leaving: AtomicBool,
    /// The connections are drained.
    pub is_drained: AtomicBool,
    /// A cluster node has made its last save, and may hand its shards over.
    pub has_left: AtomicBool,
    pub spool: Arc<Control>,
    /// The memory of the frames that the journal has yet to write.
    pub frame_bytes: Arc<AtomicUsize>,
    /// A cluster node could not load its journal, and waits in `Stage::Loading` while the cluster may need that.
    pub has_load_failed: AtomicBool,
    /// Set before `Stage::Loading` ends, if a cluster node has read a journal.
    pub found: OnceLock<Found>,
    pub thread: OnceLock<Thread>,
    status: Mutex<Status>,
    version: AtomicU64,
}

impl SharedDisk {
    pub fn new(lanes: usize) -> Self {
        let line = |_| {
            let (applied_orders, waits, is_idle, changes, unsaved) = Default::default();
            DiskLine {
                tasks: flume::bounded(TASKS_MAX),
                applied_orders,
                waits,
                is_idle,
                changes,
                unsaved,
            }
        };
        Self { lines: (0..lanes).map(line).collect(), ..Self::default() }
    }

    pub fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The memory of the journal, saves and loads.
    pub fn memory_bytes(&self) -> usize {
        self.disk_queue.bytes()
            + self.frame_bytes.load(Ordering::Relaxed)
            + self.spool.scratch_bytes.load(Ordering::Relaxed)
    }

    /// The bytes of the disk queue beyond which the writes of clients wait.
    #[inline]
    pub fn backlog_bytes_max(&self, is_copying: bool) -> usize {
        self.disk_queue.memory_part(BACKLOG_PARTS[usize::from(is_copying)], BACKLOG_BYTES)
    }

    /// The bytes of the disk queue beyond which the messages of other nodes wait.
    #[inline]
    pub fn link_backlog_bytes_max(&self, is_copying: bool) -> usize {
        self.disk_queue.memory_part(LINK_BACKLOG_PARTS[usize::from(is_copying)], LINK_BACKLOG_BYTES)
    }

    /// Changes with the orders, and when an import begins or ends.
    #[inline]
    pub fn version(&self) -> u64 {
        self.version.load(Ordering::SeqCst)
    }

    /// Has the lanes read the status in their next turn.
    pub fn raise_version(&self) {
        self.version.fetch_add(1, Ordering::SeqCst);
    }

    /// Whether all lanes have ended a turn under the present orders.
    pub(crate) fn is_applied(&self) -> bool {
        let version = self.version();
        self.lines.iter().all(|line| line.applied_orders.load(Ordering::SeqCst) == version)
    }

    /// The state of the import, also if the setting `replicaof` has only just asked for it.
    pub fn import(&self, wanted: Option<&(String, u16)>) -> Option<ImportStatus> {
        let current =
            self.status().import.clone().filter(|it| {
                wanted.is_none_or(|(host, port)| (host, port) == (&it.host, &it.port))
            });
        current.or_else(|| {
            wanted.cloned().map(|(host, port)| ImportStatus {
                host,
                port,
                link: ImportLink::Connecting,
                offset: -1,
                error: None,
                skipped_keys: 0,
            })
        })
    }

    pub fn saves_at_end(&self, live: &LiveSettings) -> bool {
        let status = self.status();
        status.saves_at_end.unwrap_or(!live.save_points.is_empty() && !status.has_partial_copy)
    }

    /// Whether a snapshot or a rewrite of the journal is being made or has been asked for.
    pub fn is_saving(&self) -> bool {
        let status = self.status();
        status.saves.since.or(status.rewrites.since).is_some() || status.downloads > 0
    }

    pub fn is_loading(&self) -> bool {
        self.status().orders.stage < Stage::Serving
    }

    #[inline]
    pub fn wake_thread(&self) {
        if let Some(thread) = self.thread.get() {
            thread.unpark();
        }
    }

    /// Logs a problem unless it is known, and shows it in INFO.
    pub fn report(&self, problem: Problem, text: &str) {
        let known = self.status().problems.insert(problem, text.replace(['\r', '\n'], " "));
        if known.as_deref() != Some(text) {
            tracing::warn!("{text}");
        }
    }
}
