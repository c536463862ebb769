//! This is the small amount of state that all lanes share: a line of counters for each lane, and counters for the whole
//! server.

use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use ringlane_base::{HashSeed, LaneId, Now, Owners, Slot};
use ringlane_disk::cold::ColdFile;
use ringlane_io::ring::Waker;
use ringlane_locks::Permit;
use ringlane_memcached::Statistics;
use ringlane_memory::NodeMemory;
use ringlane_message::loan::Loan;
use ringlane_message::mailbox::SleepFlag;
use ringlane_message::relays::Relays;
use ringlane_message::sequence::Counter;
use ringlane_metrics::hotkeys::Session;
use ringlane_metrics::slot_costs::SlotCosts;
use ringlane_persistence::SharedDisk;
use ringlane_pubsub::Registries;
use ringlane_pubsub::monitor::MonitorCounts;
use ringlane_pubsub::queues::SharedQueues;
use ringlane_store::{ClassSet, ClassUses, Classes, Dictionaries, Ledger, Store};
use ringlane_tracking::TrackingCounts;

use crate::shared::alerts::SharedAlerts;
use crate::shared::census::ConnectionCensus;
use crate::shared::cluster_state::SharedClusterState;
use crate::shared::consolidation::Consolidation;
use crate::shared::delayed_flush::DelayedFlush;
use crate::shared::denials::Denials;
use crate::shared::free_cores::FreeCores;
use crate::shared::http_numbers::HttpNumbers;
use crate::shared::inbox::{Inbox, Message};
use crate::shared::layout_refusals::LayoutRefusals;
use crate::shared::origins::OriginQueue;
use crate::shared::pause::NodePause;
use crate::shared::region_sessions::NewSessions;
use crate::shared::region_status::SharedRegionStatus;

/// One lane's line. On cache lines of its own.
#[repr(align(128))]
#[derive(Default)]
pub struct LaneLine {
    /// For waking the lane, as soon as it runs.
    pub waker: OnceLock<Waker>,
    pub doze: SleepFlag,
    /// Offers the lane to guests while it sleeps.
    pub loan: Loan,
    /// An eventfd by which other threads wake this lane. It is set once the lane runs.
    pub doorbell: OnceLock<Arc<OwnedFd>>,
    pub inbox: Inbox,
    /// With `cold-size`, it is set before the lane starts.
    pub cold_file: OnceLock<ColdFile>,
    /// Connections on the main port.
    pub main_connections: AtomicUsize,
    pub connections: AtomicUsize,
    pub keys: AtomicUsize,
    /// The classes in which the lane refuses writes, as the bits of a `ClassSet`.
    pub full_classes: AtomicU64,
    /// The lane has had no traffic for a while. It wakes the keeper and the disk thread when that ends.
    pub is_resting: AtomicBool,
    pub drained: AtomicBool,
    /// The writes to this lane's keys that origins have not taken yet.
    pub undelivered: AtomicUsize,
    /// Whether the lane is the primary of shard 0.
    pub leads_first_shard: AtomicBool,
}

/// The classes in which one of these lanes refuses writes because its part of `outbox-max` is full.
#[inline]
pub fn full_classes(lanes: &[LaneLine], store: &Store) -> ClassSet {
    let lanes = if store.classes().uses(ClassUses::ORIGIN_WRITES) { lanes } else { &[] };
    ClassSet(lanes.iter().fold(0, |all, it| all | it.full_classes.load(Ordering::Relaxed)))
}

/// Why a doorbell was rung, from the count of its eventfd: 1 is added for messages, and `LOOK` if
/// the lane is to look at everything that waits for a tick.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rung(pub u64);

impl Rung {
    const MESSAGE: Self = Self(1);
    const LOOK: Self = Self(1 << 32);

    pub fn for_messages(self) -> bool {
        !self.0.is_multiple_of(Self::LOOK.0)
    }

    pub fn for_a_look(self) -> bool {
        self.0 >= Self::LOOK.0
    }
}

/// Whether the server runs, drains or has stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Running {
    Serving = 0,
    /// No new connections and commands; what is owed is sent.
    Draining = 1,
    Stopped = 2,
}

/// State that all lanes share.
pub struct Shared {
    pub lines: Vec<LaneLine>,
    /// The owner of each slot on a standalone server.
    pub owners: Arc<Owners>,
    pub hash_seed: HashSeed,
    pub started: Now,
    /// 40 hexadecimal digits, new with each start.
    pub run_id: String,
    /// 40 hexadecimal digits for each lane: its name in `CLUSTER` replies.
    pub lane_ids: Vec<String>,
    /// Scripts and functions that clients have loaded.
    pub scripts: Arc<ringlane_script::Registry>,
    /// None on a standalone server.
    pub cluster_state: Option<SharedClusterState>,
    /// The absolute path of the directory with the snapshot. None in a simulation.
    pub data_directory: Option<PathBuf>,
    /// The permit to keep slots while waiting for others. One command has it at a time.
    pub permit: Permit,
    /// Numbers the blocks that the lanes send.
    pub sequence: Counter,
    pub consolidation: Consolidation,
    pub free_cores: FreeCores,
    pub census: ConnectionCensus,
    /// The I/O backend, as INFO reports it.
    pub io_backend: &'static str,
    /// Why the server has fallen back to epoll, if it has.
    pub uring_error: String,
    pub main_port: u16,
    pub lane_ports: Vec<u16>,
    /// The ports for TLS clients. A port that is not open is 0.
    pub tls_port: u16,
    pub tls_lane_ports: Vec<u16>,
    /// None unless `tls-port` or `http-tls` is set.
    pub handshakes: Option<ringlane_tls::Handshakes>,
    next_client: AtomicU64,
    /// Connections of all lanes, those on their way to another lane included.
    pub clients: AtomicUsize,
    pub rejected_clients: AtomicU64,
    pub http: Arc<HttpNumbers>,
    pub alerts: SharedAlerts,
    pub denials: Denials,
    pub layout_refusals: LayoutRefusals,
    pub memcached_counts: Statistics,
    pub delayed_flush: DelayedFlush,
    pub region_status: SharedRegionStatus,
    pub disk: SharedDisk,
    pub origins: Vec<OriginQueue>,
    pub region_sessions: NewSessions,
    /// The bytes of each class on each lane, as of its last tick. They are kept only while some class has a share.
    pub class_bytes: Mutex<Vec<(Classes, Vec<u64>)>>,
    pub tracking: TrackingCounts,
    /// Messages for clients that travel by way of another lane.
    pub relays: Relays,
    pub monitors: MonitorCounts,
    pub message_queues: Arc<SharedQueues>,
    /// The numbers of subscribers, by channel and lane.
    pub registries: Registries,
    /// What HOTKEYS counts; None before START and after RESET. Locked by that command alone.
    pub hotkeys: Mutex<Option<Session>>,
    /// The requests and the CPU time of each slot.
    pub slot_costs: SlotCosts,
    pub pause: NodePause,
    running: AtomicU8,
    /// The number of lanes whose cold files take no value until the disk has caught up.
    pub lagging_cold_files: AtomicUsize,
    /// The thread that waits for the server's end, once there is one.
    waiter: OnceLock<std::thread::Thread>,
    /// The samples and dictionaries for compression, and the queue that wakes the thread which trains them.
    pub dictionaries: Arc<Dictionaries>,
    pub trainer: OnceLock<flume::Sender<()>>,
    pub memory: NodeMemory,
    /// The memory of all lanes. A lane locks it between commands, when its own has changed by a step.
    pub ledger: Mutex<Ledger>,
    /// `Ledger::version`, so that a lane sees without the lock that nothing has changed.
    pub ledger_version: AtomicU64,
    /// Bytes in use before the first client came.
    startup_bytes: OnceLock<usize>,
}

impl Shared {
    /// It is false from the start of a node whose cluster has users until its first lease.
    pub fn may_authenticate(&self) -> bool {
        self.cluster_state.as_ref().is_none_or(|it| it.documents().may_authenticate())
    }

    /// The version of the cluster's users that this node found at its start.
    pub fn users_version_at_start(&self) -> u64 {
        self.cluster_state.as_ref().map_or(0, |it| it.documents().users_version_at_start())
    }

    /// The shared state of a server that is about to start.
    pub fn new(
        lane_ids: Vec<String>,
        run_id: String,
        hash_seed: HashSeed,
        started: Now,
        main_port: u16,
        lane_ports: Vec<u16>,
    ) -> Self {
        Self {
            lines: (0..lane_ids.len()).map(|_| LaneLine::default()).collect(),
            owners: Arc::new(Owners::in_runs(lane_ids.len() as u16)),
            consolidation: Consolidation::new(lane_ids.len()),
            ledger: Mutex::new(Ledger::new(lane_ids.len())),
            ledger_version: AtomicU64::new(0),
            memory: NodeMemory::new(lane_ids.len()),
            dictionaries: Arc::new(Dictionaries::new(lane_ids.len())),
            region_status: SharedRegionStatus::new(lane_ids.len()),
            disk: SharedDisk::new(lane_ids.len()),
            monitors: MonitorCounts::new(lane_ids.len()),
            message_queues: SharedQueues::new(lane_ids.len()),
            registries: Registries::new(lane_ids.len()),
            memcached_counts: Statistics::new(lane_ids.len()),
            layout_refusals: LayoutRefusals::default(),
            delayed_flush: DelayedFlush::default(),
            class_bytes: Mutex::new(vec![Default::default(); lane_ids.len()]),
            hash_seed,
            started,
            run_id,
            lane_ids,
            scripts: Arc::new(ringlane_script::Registry::new(fastrand::u64(..))),
            cluster_state: None,
            data_directory: None,
            permit: Permit::default(),
            sequence: Counter::default(),
            free_cores: FreeCores::default(),
            census: ConnectionCensus::default(),
            io_backend: "",
            uring_error: String::new(),
            main_port,
            tls_port: 0,
            tls_lane_ports: vec![0; lane_ports.len()],
            handshakes: None,
            lane_ports,
            next_client: AtomicU64::new(1),
            clients: AtomicUsize::new(0),
            rejected_clients: AtomicU64::new(0),
            http: Arc::default(),
            alerts: SharedAlerts::default(),
            denials: Denials::default(),
            origins: Vec::new(),
            region_sessions: NewSessions::default(),
            tracking: TrackingCounts::default(),
            relays: Relays::default(),
            hotkeys: Mutex::new(None),
            slot_costs: SlotCosts::default(),
            pause: NodePause::default(),
            running: AtomicU8::new(Running::Serving as u8),
            lagging_cold_files: AtomicUsize::new(0),
            waiter: OnceLock::new(),
            trainer: OnceLock::new(),
            startup_bytes: OnceLock::new(),
        }
    }

    pub fn lanes(&self) -> usize {
        self.lines.len()
    }

    /// The lanes of this node except one.
    pub fn lanes_except(&self, lane: LaneId) -> impl Iterator<Item = LaneId> + use<> {
        (0..self.lanes() as u16).map(LaneId).filter(move |other| *other != lane)
    }

    /// The lane that owns a slot.
    #[inline]
    pub fn lane_of(&self, slot: Slot) -> LaneId {
        self.owners.lane_of(slot)
    }

    /// The position of an origin in `origins`, or their number if there is no such origin.
    pub fn origin_position(&self, name: &str) -> usize {
        self.origins.iter().take_while(|it| *it.name != *name).count()
    }

    /// A number that tells this region from another of the same name. All nodes of a cluster have the same.
    pub fn region_identity(&self) -> u64 {
        let directory = self.cluster_state.as_ref().and_then(SharedClusterState::directory);
        let id = directory.as_ref().map_or(self.run_id.as_bytes(), |it| &it.published.cluster_id);
        id.iter().fold(0, |sum: u64, byte| sum.wrapping_mul(257).wrapping_add((*byte).into()))
    }

    pub fn next_client_id(&self) -> u64 {
        self.next_client.fetch_add(1, Ordering::Relaxed)
    }

    pub fn running(&self) -> Running {
        match self.running.load(Ordering::Acquire) {
            0 => Running::Serving,
            1 => Running::Draining,
            _ => Running::Stopped,
        }
    }

    pub fn set_running(&self, running: Running) {
        self.running.store(running as u8, Ordering::Release);
        if let Some(waiter) = self.waiter.get() {
            waiter.unpark();
        }
        self.memory.account().wake_keeper();
    }

    /// Sets the number of bytes in use before the first client comes.
    pub fn set_startup_bytes(&self, bytes: usize) {
        // The server starts only once.
        let _ = self.startup_bytes.set(bytes);
    }

    /// Bytes in use before the first client came; 0 while the server starts.
    pub fn startup_bytes(&self) -> usize {
        self.startup_bytes.get().copied().unwrap_or(0)
    }

    /// Whether no lane has had traffic for a while.
    pub fn is_at_rest(&self) -> bool {
        self.lines.iter().all(|line| line.is_resting.load(Ordering::Acquire))
    }

    /// Puts the calling thread to sleep until the server is told to end.
    pub fn wait_for_end(&self) {
        self.waiter.get_or_init(std::thread::current);
        while self.running() == Running::Serving {
            std::thread::park();
        }
    }

    /// Makes every lane run its tick activities. Threads other than lanes call this.
    pub fn ring_doorbells(&self) {
        for lane in 0..self.lines.len() {
            self.ring_doorbell(LaneId(lane as u16));
        }
    }

    /// Makes one lane run its tick activities. Threads other than lanes call this.
    pub fn ring_doorbell(&self, lane: LaneId) {
        self.ring(lane, Rung::LOOK);
    }

    /// Has a lane take a turn.
    pub fn wake(&self, lane: LaneId) {
        self.ring(lane, Rung::MESSAGE);
    }

    /// Wakes a lane after something was queued for it that it checks before it sleeps.
    pub fn wake_if_asleep(&self, lane: LaneId) {
        if self.lines[lane.index()].doze.sender_should_wake() {
            self.wake(lane);
        }
    }

    /// Wakes the lanes that wait for the disk thread.
    pub fn wake_disk_waiters(&self) {
        for (lane, line) in (0..).map(LaneId).zip(&self.disk.lines) {
            if line.waits.swap(false, Ordering::SeqCst) {
                self.wake_if_asleep(lane);
            }
        }
    }

    /// Posts a message to a lane's inbox and wakes the lane. Threads other than lanes call this.
    ///
    /// # Errors
    /// The message, if the lane has no room for it or has ended.
    pub fn post(&self, lane: LaneId, message: Message) -> Result<(), Message> {
        if self.lines[lane.index()].inbox.push(message)? {
            self.ring(lane, Rung::MESSAGE);
        }
        Ok(())
    }

    /// Brings a lane the result of work that a thread has done for it; waits for room. A lane that
    /// has ended needs it no more.
    pub fn send_back(&self, lane: LaneId, message: Message) {
        if self.lines[lane.index()].inbox.push_when_free(message) {
            self.ring(lane, Rung::MESSAGE);
        }
    }

    fn ring(&self, lane: LaneId, why: Rung) {
        if let Some(doorbell) = self.lines[lane.index()].doorbell.get() {
            // Fails only if the counter is full: then the lane has been rung for both reasons
            // already.
            let _ = rustix::io::write(doorbell, &why.0.to_ne_bytes());
        }
    }
}

impl ringlane_memory::controller::Node for Shared {
    fn memory(&self) -> &NodeMemory {
        &self.memory
    }

    fn is_cluster(&self) -> bool {
        self.cluster_state.is_some()
    }

    fn is_loading(&self) -> bool {
        self.disk.is_loading()
    }

    fn is_saving(&self) -> bool {
        self.disk.is_saving()
    }

    fn is_at_rest(&self) -> bool {
        self.is_at_rest()
    }

    fn lent_to_scripts(&self) -> usize {
        self.scripts.allowance.lent()
    }

    fn set_unused_memory(&self, bytes: usize) {
        self.scripts.allowance.set_unused_memory(bytes);
    }

    fn measure_cores(&self) {
        self.free_cores.measure(ringlane_io::clock::boot_us());
    }

    fn has_stopped(&self) -> bool {
        self.running() == Running::Stopped
    }

    fn wake(&self, lane: LaneId) {
        self.wake(lane);
    }
}
