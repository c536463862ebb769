//! `LaneState` combines the parts of a lane's state that the other modules own. It makes no system calls for
//! connections: `dirty`, `closing` and its other lists record what the turn has to ask of the kernel.
//!
//! Only the thread that currently runs a lane, its owner or a guest, touches its entries. `Store` is not `Sync`, its
//! functions are never `async`, and no borrow of a lane lives across an `.await`.

use std::collections::VecDeque;
use std::ops::Range;
use std::rc::Rc;
use std::sync::Arc;

use ringlane_base::{LaneId, Now, Owners, SLOT_COUNT, Shard, Slot};
use ringlane_cluster_copies::stream::Stream;
use ringlane_command::{CommandError, HandlerLimits};
use ringlane_hooks::rule::{self, Rule};
use ringlane_hooks::threshold::Threshold;
use ringlane_io::clock;
use ringlane_io::reply_buffer::{ReplyBuffer, Stretch};
use ringlane_io::ring::ConnectionId;
use ringlane_locks::Locks;
use ringlane_memory::{Credit, Throttle};
use ringlane_message::gather::Gathers;
use ringlane_message::loan::Lent;
use ringlane_message::mailer::Mailer;
use ringlane_message::parcel::Parcel;
use ringlane_message::relays::Taken;
use ringlane_metrics::consumers::Breakdown;
use ringlane_metrics::hotkeys::HotKeys;
use ringlane_metrics::sampling::Sampler;
use ringlane_pubsub::PubSub;
use ringlane_pubsub::monitor::Monitors;
use ringlane_resp::{BLOB_BYTES_MIN, Limits};
use ringlane_script::{CallMetricsOptions, Clocks, LaneScripts, ScriptLimits, TimeLimits};
use ringlane_session::proxy::SpeaksFor;
use ringlane_session::reply::RespReply;
use ringlane_settings::{LiveSettings, OriginKind, OriginSettings, Settings};
use ringlane_store::{ColdOptions, DATABASES_MAX, Options, Store, UrlPath};
use ringlane_tracking::Trackings;

use crate::access::logins::Logins;
use crate::caching::state::Caching;
use crate::clients::connection::{Connections, Lists, Phase};
use crate::clients::parked::{Parked, Reason};
use crate::clients::role_check::{self, RoleCheck};
use crate::cold::fetches::Fetches;
use crate::cold::replies::cold_bytes_max;
use crate::cold::writers::Writers;
use crate::disk::state::LaneDisk;
use crate::documents::waits::DocumentWaits;
use crate::execute::openings::Openings;
use crate::lane::command_time::CommandTime;
use crate::lane::light_load::LightLoad;
use crate::memory::connections::{ClientMemory, Intake};
use crate::metrics::stats::LaneStats;
use crate::multi::bulk_commands::BulkCommands;
use crate::multi::coordinator::coordinators::Coordinators;
use crate::multi::slot_access::LaneSlotAccess;
use crate::multi::split::progress::SplitTransactions;
use crate::nodes::reads::ReplicaReads;
use crate::nodes::replication::log_bytes_max;
use crate::nodes::role::Role;
use crate::nodes::shard_moves::ShardMoves;
use crate::nodes::state::Nodes;
use crate::nodes::state::args_max;
use crate::offload::disk_jobs::DiskJobs;
use crate::offload::offloads::Offloads;
use crate::offload::prefaulter::Prefaulter;
use crate::offload::script_queue::ScriptQueue;
use crate::pubsub::waits::Backpressure;
use crate::regions::state::LaneRegions;
use crate::replies::deferred::Deferred;
use crate::replies::offers::Offers;
use crate::replies::returned::ReturnedTransactions;
use crate::replies::wide_reads::WideReads;
use crate::shared::lag::LaneLag;
use crate::shared::pause::PauseMode;
use crate::shared::state::Shared;
use crate::tracking::waits::LateWrites;
use crate::wait::key_watchers::KeyWatchers;
use crate::wait::marks::Watches;

const NS_PER_MS: u64 = 1_000_000;
/// Microseconds that one slice of a transaction or script should take.
pub const SLICE_US: u64 = 150;

/// The time budget of a batch. Once it is spent, each connection runs at most one more command, and the rest of its
/// pipeline is planned again in the next turn.
const BATCH_BUDGET_US: u64 = 150;
/// An argument of this many bytes gets an allocation of its own as it arrives.
const LARGE_ARGUMENT_BYTES: Threshold = Threshold::new(BLOB_BYTES_MIN, 64);

/// Writes a line of `redis.log` to the log.
fn write_script_log(level: u8, words: &[u8]) {
    let words = String::from_utf8_lossy(words);
    match level {
        0 => tracing::debug!("script: {words}"),
        1 | 2 => tracing::info!("script: {words}"),
        _ => tracing::warn!("script: {words}"),
    }
}

/// All state of a lane except its ring. A function takes the whole struct only if it needs many parts, for example to
/// run a command.
// Not `pub`, or all its functions would be exported: compiled even where they are inlined, and inlined less.
pub(crate) struct LaneState {
    pub lane: LaneId,
    pub shared: Arc<Shared>,
    pub store: Store,
    pub config: LaneConfig,
    pub clients: LaneClients,
    pub exchange: LaneExchange,
    pub tasks: LaneTasks,
    pub watchers: LaneWatchers,
    pub cluster: LaneCluster,
    pub storage: LaneStorage,
    pub budget: LaneBudget,
    pub metrics: LaneMetrics,
    pub light_load: LightLoad,
}

/// The settings as this lane has last read them, and what it derives from them.
pub(crate) struct LaneConfig {
    pub settings: Arc<Settings>,
    pub live: Arc<LiveSettings>,
    pub live_version: u64,
    /// The settings that handlers obey.
    pub handler_limits: HandlerLimits,
    /// Limits of requests of an authenticated client.
    pub limits: Limits,
    /// Commands that take at least this many clock ticks go into the slow log.
    pub slow_ticks: u64,
    /// The duration, in clock ticks, from which a command is considered for the slow log or LATENCY events. It is 0
    /// while HOTKEYS is counting, so that every command is inspected.
    pub watch_ticks: u64,
    pub ticks_per_us: u64,
    /// `BATCH_BUDGET_US` in clock ticks.
    pub batch_ticks: u64,
}

/// The connections, and what the turn has to do for them.
pub(crate) struct LaneClients {
    pub connections: Connections,
    pub parked: Parked,
    pub logins: Logins,
    /// Connections with input to parse, each with the turn in which it became ready.
    pub ready: VecDeque<(ConnectionId, u64)>,
    /// Connections with output to send.
    pub dirty: Vec<ConnectionId>,
    /// Connections that are to be closed.
    pub closing: Vec<ConnectionId>,
    /// Connections on which receiving may resume.
    pub resume: Vec<ConnectionId>,
    /// Connections to move to another lane once they have no I/O in progress.
    pub leaving: Vec<ConnectionId>,
    /// The node's `CLIENT PAUSE`, as this lane has last read it.
    pub pause: Option<PauseMode>,
    /// The number of connections, at the front of the queue for `Reason::Pause`, whose pause has ended.
    pub unpaused: usize,
    /// A cache of the first bytes of recent commands, which speeds up their parsing and lookup.
    pub openings: Openings,
    /// Counts the memory of commands that are still arriving.
    pub intake: Intake,
    /// Memory of the connections' buffers.
    pub client_memory: ClientMemory,
    pub offers: Offers,
    pub wide_reads: WideReads,
}

/// The requests and answers on their way between this lane and others.
pub(crate) struct LaneExchange {
    pub mailer: Mailer,
    pub gathers: Gathers<LaneState>,
    /// Parcels that were interrupted because their time ran out, each with its sender and the index of its next
    /// request. There is at most one for each sender.
    pub cut_parcels: Vec<(LaneId, Box<Parcel>, usize)>,
    /// Queries that this lane has sent to all lanes and still has to answer itself, in slices.
    pub own_questions: VecDeque<(u32, Box<ringlane_message::ask::Question>)>,
    /// The SCANs whose next slice runs on this lane, by their numbers in `gathers`.
    pub own_scans: VecDeque<u32>,
    /// A reusable prefetch buffer for this lane's keys of a multi-key command.
    pub own_lookahead: crate::execute::lookahead::Lookahead,
    /// The pushes that this lane has forwarded for other lanes since it last sent its blocks. They count as in flight
    /// until then (`net/message/src/relays.rs`).
    pub relayed: Taken,
    /// The lane has run only part of the blocks of one sequence number, so a command may be half done.
    pub is_half_run: bool,
    pub command_time: CommandTime,
    /// Returns the state of another, sleeping lane that this thread has borrowed, if a script may use its store now.
    pub open_lent_lane: fn(&mut Lent) -> Option<&mut LaneState>,
}

/// The commands that take more than one step, and the slots that they hold.
pub(crate) struct LaneTasks {
    pub locks: Locks,
    pub deferred: Deferred,
    pub returned_transactions: ReturnedTransactions,
    /// Slots held by other commands, as scripts see them.
    pub(super) slot_access: Rc<LaneSlotAccess>,
    pub coordinators: Coordinators,
    pub bulk_commands: BulkCommands,
    pub split_transactions: SplitTransactions,
    /// Commands that are offloaded because they would block the lane for too long.
    pub offloads: Offloads,
    pub script_queue: ScriptQueue,
    /// Work on the whole keyspace, done in slices.
    pub jobs: VecDeque<crate::offload::job::Job>,
    /// Work that waits for a disk.
    pub disk_jobs: DiskJobs,
    /// Scripts and functions that this lane has compiled.
    pub scripts: LaneScripts,
    pub random: fastrand::Rng,
}

/// The clients that are notified of key changes and messages.
pub(crate) struct LaneWatchers {
    /// Blocked commands, such as BLPOP.
    pub long_watches: crate::wait::long_watch::LongWatches,
    pub blocked: crate::wait::queues::Blocked,
    /// Keys that some client waits for, and their changes.
    pub key_watchers: KeyWatchers,
    pub watches: Watches,
    pub pubsub: PubSub,
    pub backpressure: Backpressure,
    pub monitors: Monitors,
    pub tracking: Trackings,
    pub late_writes: LateWrites,
}

/// Who owns which keys, and replication to other nodes and regions.
pub(crate) struct LaneCluster {
    /// The owner of each slot. It changes only between two turns.
    pub owners: Arc<Owners>,
    /// None on a standalone server.
    pub nodes: Option<Box<Nodes>>,
    /// Whether other nodes are the primaries of some keys. A node counts as such until it knows its cluster's layout.
    pub is_spread: bool,
    pub role_check: RoleCheck,
    pub lag: LaneLag,
    /// See `nodes/doubt.rs`.
    pub is_in_doubt: bool,
    pub shard_moves: ShardMoves,
    pub stream: Stream,
    pub replica_reads: ReplicaReads,
    pub regions: LaneRegions,
    pub document_waits: DocumentWaits,
}

/// The backing storage of the store: the journal, the cold file and the origins.
pub(crate) struct LaneStorage {
    pub disk: LaneDisk,
    pub fetches: Fetches,
    pub cold_writers: Writers,
    pub caching: Caching,
}

/// The lane's state for enforcing `maxmemory`.
pub(crate) struct LaneBudget {
    /// The limits that were last applied to the store, or `None` if they must be applied again.
    pub limits_set: Option<ringlane_store::Limits>,
    /// The bytes that the store would get if all lanes were equally full.
    pub store_share: Option<usize>,
    pub pacer: ringlane_store::Pacer,
    /// The version of the node's ledger (the record of all lanes' memory) that `pacer` has last seen.
    pub ledger_version: u64,
    /// Whether some lane of the node refuses writes. It changes only between batches.
    pub is_node_full: bool,
    pub credit: Credit,
    pub throttle: Throttle,
    /// The memory of the ring's receive buffers, trunks and channels at the last tick.
    pub ring_bytes: Breakdown,
    /// The thread that prefaults the store's pages. The store also works without it.
    pub prefaulter: Option<Prefaulter>,
}

/// The lane's counters and samplers.
pub(crate) struct LaneMetrics {
    pub stats: LaneStats,
    /// The counts of HOTKEYS. They grow only while `counts_hot_keys` is set.
    pub hot_keys: Option<Box<HotKeys>>,
    pub counts_hot_keys: bool,
    /// Limits the cost of sampling keys.
    pub sampler: Sampler,
}

pub const SCRIPT_CLOCKS: Clocks = Clocks {
    cpu_ns: clock::thread_cpu_ns,
    wall_us: clock::wall_us,
    ticks: clock::ticks,
    log: write_script_log,
};

/// Creates the lane's script interpreter, with access to the subscriber counts of channels.
fn scripts_of(shared: &Shared, pubsub: &PubSub) -> LaneScripts {
    let mut scripts = LaneScripts::new(Arc::clone(&shared.scripts), SCRIPT_CLOCKS);
    scripts.set_listeners(pubsub.listeners());
    if shared.cluster_state.is_some() {
        scripts.enable_updates();
    }
    scripts
}

/// Returns the initial slot owners and the range of slots that the lane's store covers. In a cluster the owners come
/// from the shard table later.
fn owners_of(shared: &Shared, lane: LaneId) -> (Arc<Owners>, Range<u16>) {
    if shared.cluster_state.is_some() {
        (Nodes::no_owners(), 0..SLOT_COUNT as u16)
    } else {
        (Arc::clone(&shared.owners), shared.owners.room_of(lane))
    }
}

fn store_of(shared: &Shared, databases: u8, slots: Range<u16>, now: Now) -> Store {
    // A replica takes all databases of its primary, whatever its own setting is.
    let databases = if shared.cluster_state.is_some() { DATABASES_MAX } else { databases };
    let options =
        Options { hash_seed: shared.hash_seed, random_seed: fastrand::u64(..), databases, slots };
    let mut store = Store::new(options);
    store.begin_turn(now);
    store.enable_compression(Arc::clone(&shared.dictionaries));
    store
}

fn url_path_of(origin: &OriginSettings) -> Option<(String, UrlPath)> {
    match &origin.kind {
        OriginKind::Http { url, .. } => Some((origin.name.clone(), UrlPath::of(url))),
        OriginKind::Postgres { .. } => None,
    }
}

impl LaneState {
    #[allow(clippy::too_many_lines, reason = "it has one line for each field")]
    pub fn new(lane: LaneId, shared: Arc<Shared>, settings: Arc<Settings>, now: Now) -> Self {
        let live = settings.live();
        let lanes = shared.lanes();
        let nodes = shared.cluster_state.is_some().then(|| Box::new(Nodes::new(lane, lanes)));
        let (owners, slots) = owners_of(&shared, lane);
        let mut store = store_of(&shared, live.databases, slots, now);
        let url_paths = settings.start().origins.iter().filter_map(url_path_of).collect();
        store.set_write_policy(store.write_policy().with_url_paths(url_paths));
        if settings.start().test_values.compressed {
            store.compress_everything();
        }
        if nodes.is_none() {
            store.set_region_shards(
                Shard::all().filter(|it| owners.lane_of_shard(*it) == lane).collect(),
            );
        }
        if let Some(file) = shared.lines[lane.index()].cold_file.get() {
            store.enable_cold(ColdOptions {
                file_bytes: file.bytes(),
                block_bytes: file.alignment(),
                memory_bytes: lane_memory(&live, lanes),
                read_timeout_ms: live.cold_read_timeout_ms.into(),
                spills_all: settings.start().test_values.cold,
            });
        }
        let (queues, registries) = (Arc::clone(&shared.message_queues), shared.registries.clone());
        let pubsub = PubSub::new(lane, queues, registries, shared.tracking.clients());
        let mut scripts = scripts_of(&shared, &pubsub);
        let locks = Locks::default();
        let slot_access = Rc::new(LaneSlotAccess::new(lane, locks.held(), Arc::clone(&shared)));
        scripts.set_slot_access(slot_access.clone());
        let disk_queue = Arc::clone(&shared.disk.disk_queue);
        let stream = match &shared.cluster_state {
            Some(it) => Stream::new(lane, lanes as u16, it.stream_queues().counter())
                .with_disk_queue(disk_queue),
            None => Stream::standalone(lane, lanes as u16, disk_queue),
        };
        Self {
            config: LaneConfig {
                settings,
                live_version: u64::MAX,
                limits: limits_of(&live),
                live,
                handler_limits: HandlerLimits::default(),
                slow_ticks: u64::MAX,
                watch_ticks: u64::MAX,
                ticks_per_us: clock::ticks_per_us(),
                batch_ticks: BATCH_BUDGET_US * clock::ticks_per_us(),
            },
            clients: LaneClients {
                logins: Logins::new(lane),
                intake: Intake::default(),
                client_memory: ClientMemory::new(Arc::clone(shared.memory.client_budget())),
                offers: Offers::default(),
                wide_reads: WideReads::default(),
                connections: Connections::default(),
                parked: Parked::default(),
                openings: Openings::default(),
                ready: VecDeque::new(),
                dirty: Vec::new(),
                closing: Vec::new(),
                resume: Vec::new(),
                leaving: Vec::new(),
                pause: None,
                unpaused: 0,
            },
            exchange: LaneExchange {
                mailer: Mailer::new(lane, lanes),
                gathers: Gathers::default(),
                own_questions: VecDeque::new(),
                own_scans: VecDeque::new(),
                cut_parcels: Vec::new(),
                own_lookahead: crate::execute::lookahead::Lookahead::default(),
                relayed: Taken::default(),
                is_half_run: false,
                command_time: CommandTime::default(),
                open_lent_lane: |_| None,
            },
            tasks: LaneTasks {
                coordinators: Coordinators::default(),
                bulk_commands: BulkCommands::default(),
                split_transactions: SplitTransactions::default(),
                script_queue: ScriptQueue::default(),
                offloads: Offloads::new(None),
                disk_jobs: DiskJobs::new(None),
                locks,
                deferred: Deferred::default(),
                returned_transactions: ReturnedTransactions::default(),
                scripts,
                slot_access,
                jobs: VecDeque::new(),
                random: fastrand::Rng::new(),
            },
            watchers: LaneWatchers {
                long_watches: crate::wait::long_watch::LongWatches::default(),
                blocked: crate::wait::queues::Blocked::default(),
                key_watchers: KeyWatchers::default(),
                watches: Watches::default(),
                pubsub,
                backpressure: Backpressure::default(),
                monitors: Monitors::new(lane),
                tracking: Trackings::new(lane, lanes),
                late_writes: LateWrites::default(),
            },
            cluster: LaneCluster {
                owners,
                is_spread: nodes.is_some(),
                role_check: RoleCheck::new(if nodes.is_some() {
                    Role::Unknown
                } else {
                    Role::Unrestricted
                }),
                stream,
                nodes,
                lag: LaneLag::default(),
                is_in_doubt: false,
                shard_moves: ShardMoves::default(),
                replica_reads: ReplicaReads::new(lane, &shared),
                document_waits: DocumentWaits::default(),
                regions: LaneRegions::new(lane, &shared),
            },
            storage: LaneStorage {
                disk: LaneDisk::default(),
                fetches: Fetches::default(),
                cold_writers: Writers::default(),
                caching: Caching::default(),
            },
            budget: LaneBudget {
                limits_set: None,
                pacer: ringlane_store::Pacer::default(),
                ledger_version: 0,
                is_node_full: false,
                store_share: None,
                credit: Credit::default(),
                throttle: Throttle::default(),
                ring_bytes: Breakdown::default(),
                prefaulter: None,
            },
            metrics: LaneMetrics {
                stats: LaneStats::new(),
                hot_keys: None,
                counts_hot_keys: false,
                sampler: Sampler::default(),
            },
            light_load: LightLoad::default(),
            lane,
            store,
            shared,
        }
    }

    /// Whether this lane owns the slot.
    #[inline]
    pub fn owns(&self, slot: Slot) -> bool {
        self.cluster.owners.lane_of(slot) == self.lane
    }

    /// Replaces the slot owners. Call this only between two turns.
    pub fn set_owners(&mut self, owners: Arc<Owners>) {
        self.tasks.slot_access.set_owners(Arc::clone(&owners));
        self.store.revoke_hot_copies();
        self.cluster.owners = owners;
    }

    /// Whether this lane owns the whole keyspace.
    #[inline]
    pub fn is_alone(&self) -> bool {
        self.shared.lanes() == 1 && !self.cluster.is_spread
    }

    /// Runs `work` with the store's clock set to `now`, if given, so that a transaction or script always sees its start
    /// time.
    #[inline]
    pub fn at_time<T>(&mut self, now: Option<Now>, work: impl FnOnce(&mut Self) -> T) -> T {
        let now = now.filter(|_| rule::holds(Rule::OneTime)).unwrap_or(self.store.now());
        let present = self.store.replace_now(now);
        let result = work(self);
        self.store.replace_now(present);
        result
    }

    /// Whether work for `lane` may run at once instead of being posted as a message. That requires `lane` to be this
    /// lane, with no earlier blocks left to run. It applies only to a connection without outstanding replies.
    #[inline]
    pub fn may_begin_at(&self, lane: LaneId) -> bool {
        lane == self.lane && self.exchange.mailer.owed_limit() > 0
    }

    /// Applies any changes to the settings and the layout, and the memory budget that the controller allows.
    pub fn refresh_settings(&mut self) {
        // Read this before the settings. If it allows logins, the ACL users loaded below are then at least as new as
        // that permission.
        self.clients.logins.set_may_authenticate(self.shared.may_authenticate());
        let version = self.config.settings.version();
        let is_spread = self.cluster.nodes.as_ref().is_some_and(|nodes| !nodes.is_single());
        if version != self.config.live_version || is_spread != self.cluster.is_spread {
            self.cluster.is_spread = is_spread;
            self.store.set_every_slot(self.is_alone());
            self.tasks.slot_access.set_alone(self.is_alone());
            self.exchange.mailer.set_ordered(self.shared.lanes() > 1 && !is_spread);
            self.config.live_version = version;
            let before = std::mem::replace(&mut self.config.live, self.config.settings.live());
            if !Arc::ptr_eq(&before.users, &self.config.live.users) {
                self.clients.logins.note_new_users();
            }
            self.cluster.role_check.set_users_version(self.config.live.users.version());
            if let Some(replicas) = self.cluster.nodes.as_mut().and_then(|it| it.replicas_mut()) {
                let (maxmemory, lanes) = (self.config.live.maxmemory, self.shared.lanes());
                replicas.set_log_bytes_max(log_bytes_max(maxmemory, lanes), lanes as u16);
            }
            self.config.limits = limits_of(&self.config.live);
            self.config.limits.args_max = args_max(self.cluster.nodes.as_deref());
            self.config.handler_limits = HandlerLimits {
                value_bytes_max: self.config.live.proto_max_bulk_bytes,
                databases: if is_spread { 1 } else { self.config.live.databases },
                picks_max: HandlerLimits::picks_within(self.config.live.maxmemory),
                hll_sparse_bytes_max: self.config.live.hll_sparse_max_bytes,
                cold_bytes_max: cold_bytes_max(
                    self.config.live.maxmemory,
                    self.shared.lanes(),
                    self.store.cold().is_on(),
                ),
                elements_at_once_max: self
                    .config
                    .live
                    .offload_elements_max
                    .filter(|_| self.tasks.offloads.has_helpers())
                    .unwrap_or(usize::MAX),
            };
            self.tasks.scripts.set_limits(self.config.script_limits(is_spread));
            self.store.set_pack_limits(self.config.live.pack_limits);
            self.store.set_cold_memory(lane_memory(&self.config.live, self.shared.lanes()));
            self.store.set_cold_read_timeout(self.config.live.cold_read_timeout_ms.into());
            self.store.set_sampling(self.config.live.miss_ratio_curve);
            self.store.set_weighs_sizes(self.config.live.evicts_by_size);
            self.store.set_keeps_updated(self.config.live.keep_last_updated);
            self.cluster.regions.configure(&self.config.live.regions, &mut self.store);
            self.cluster.regions.set_compression(self.config.live.link_compression);
            match &mut self.cluster.nodes {
                Some(nodes) => {
                    nodes.set_compression(self.config.live.link_compression);
                    nodes.set_primary_timeout(self.config.live.primary_timeout_ms);
                }
                None => self.store.set_classes(&self.config.live.classes),
            }
            self.config.slow_ticks = self
                .config
                .live
                .slowlog_log_slower_than_us
                .map_or(u64::MAX, |slower| slower.saturating_mul(self.config.ticks_per_us));
            self.set_watch_ticks();
            self.watchers.pubsub.queues_mut().set_maxmemory(self.config.live.maxmemory);
            self.store.set_notice_mask(self.config.live.notify_keyspace_events);
            self.watchers.tracking.set_limit(self.config.live.tracking_table_keys_max);
        }
        self.light_load.configure(&self.config.live, self.exchange.mailer.is_ordered());
        self.refresh_monitors();
        self.budget.limits_set = None;
        self.apply_budget();
    }

    /// Recomputes `watch_ticks`, the duration from which a command is inspected for the slow log, LATENCY and HOTKEYS.
    pub fn set_watch_ticks(&mut self) {
        let threshold =
            self.config.live.latency_monitor_threshold_ms.map_or(u64::MAX, |threshold| {
                threshold.saturating_mul(1000).saturating_mul(self.config.ticks_per_us)
            });
        let slow = self.config.slow_ticks.min(threshold);
        self.tasks.scripts.set_call_metrics_options(CallMetricsOptions {
            latencies: self.config.live.latency_tracking,
            slow_ticks: slow,
            slow_max: self.config.live.slowlog_max_len,
        });
        self.config.watch_ticks = if self.metrics.counts_hot_keys { 0 } else { slow };
    }

    /// Grants the permit that a script has released to the next waiting command.
    #[inline]
    pub fn pass_permit_on(&mut self) {
        if let Some(next) = self.tasks.slot_access.take_next() {
            self.grant_permit(next);
        }
    }

    /// Puts a connection that has input into the list of those to parse.
    pub fn mark_ready(&mut self, id: ConnectionId) {
        if let Some(connection) = self.clients.connections.get(id)
            && !connection.lists.contains(Lists::READY)
            && !connection.input.is_empty()
        {
            connection.lists.insert(Lists::READY);
            self.clients.ready.push_back((id, self.metrics.stats.turns));
        }
    }

    /// Unparks the connections that wait for this reason. Their commands run, and their sockets are read again.
    pub fn unpark_all(&mut self, reason: Reason) {
        while let Some((id, _)) =
            self.clients.parked.unpark_next(reason, &mut self.clients.connections)
        {
            self.mark_ready(id);
            self.clients.resume.push(id);
        }
    }

    /// Answers with an error.
    pub fn refuse(&mut self, id: ConnectionId, error: &CommandError) {
        let text = error.to_string();
        self.metrics.stats.note_error(text.as_bytes());
        self.clients.reply(id, |reply| reply.error_line(error));
    }

    /// Stops reading from a connection, and closes it once its output has been sent. A blocked command is cancelled.
    pub fn drain(&mut self, id: ConnectionId) {
        if let Some(connection) = self.clients.connections.get(id)
            && connection.phase == Phase::Open
        {
            if connection.session.speaks_for.is_some()
                && connection.upstream.is_none()
                && !connection.is_bound()
                && !self.cluster.role_check.admits_all()
                && self.cluster.nodes.as_ref().is_some_and(|it| it.is_single() && it.speaks(4))
            {
                let target = connection.replies.reply_target();
                let from = target.mark();
                target.bytes.extend_from_slice(SpeaksFor::END_MARK);
                connection.replies.reply_written(from);
            }
            connection.phase = Phase::Draining;
            connection.mark_dirty(&mut self.clients.dirty);
            self.cancel_blocked(id);
        }
    }

    /// Closes a connection at once, discarding its pending output.
    pub fn close(&mut self, id: ConnectionId) {
        if let Some(connection) = self.clients.connections.get(id)
            && connection.phase != Phase::Closing
        {
            connection.phase = Phase::Closing;
            if let Some(speaks_for) = &connection.session.speaks_for {
                speaks_for.mark_closed();
            }
            self.clients.client_memory.count(connection);
            self.clients.closing.push(id);
            self.unblock_connection(id, ringlane_message::waits::Unblock::Gone);
            self.stop_pushes(id);
        }
    }

    /// Ends the subscriptions, MONITOR and tracking of a connection that is reset or closed.
    pub fn stop_pushes(&mut self, id: ConnectionId) {
        self.end_subscriptions(id);
        self.stop_monitoring(id);
        self.stop_tracking(id);
    }

    /// Writes a reply into the position `sequence`, which the connection reserved in its output to keep the replies in
    /// request order.
    pub fn fill_place(
        &mut self,
        id: ConnectionId,
        sequence: u32,
        reply: &ReplyBuffer,
        stretch: Stretch,
    ) {
        if !self.cluster.role_check.admits_all()
            && role_check::is_outage_error(reply.plain(stretch))
            && let Some(connection) = self.clients.connections.get(id)
            && role_check::closes_when_down(
                connection,
                &self.config.live,
                self.cluster.nodes.as_deref(),
            )
        {
            self.close(id);
        }
        let Some(connection) = self.clients.connections.get(id) else { return };
        if reply.has_blobs() && connection.waits_for_client_read() {
            connection.early_bytes += reply.len_of(stretch) - reply.plain(stretch).len();
        }
        let waited = connection.blocked.is_some();
        if waited && let Some(other) = connection.reply_for_unblocked(reply.plain(stretch)) {
            connection.replies.fill_place(sequence, &other, other.whole());
        } else {
            connection.replies.fill_place(sequence, reply, stretch);
        }
        if let Some((blocked, _)) = connection.blocked {
            connection.replies.release_pushes(blocked);
        }
        connection.note_answered();
        connection.note_replies(1, reply.len_of(stretch));
        if connection.offered.is_some() {
            connection.offered.take_if(|it| it.note_complete(sequence));
            self.clients.client_memory.count(connection);
            self.clients.offers.review(id);
        }
        let waits_for_room = !connection.input.is_empty();
        connection.mark_dirty(&mut self.clients.dirty);
        if connection.forwarded > 0 {
            self.clients.settle_forwarded(id);
        }
        if waited {
            self.end_blocking(id, sequence);
        }
        if waits_for_room {
            self.mark_ready(id);
        }
    }

    /// Lets a connection's later commands run, now that the command that held them up has finished.
    pub fn lift_barrier(&mut self, id: ConnectionId) {
        if let Some(connection) = self.clients.connections.get(id) {
            connection.parked.remove(Reason::Command);
        }
        self.mark_ready(id);
    }
}

impl LaneTasks {
    /// Whether a script has released the permit, and the next waiting command has yet to be notified.
    #[inline]
    pub fn has_permit_to_pass(&self) -> bool {
        self.slot_access.has_next()
    }
}

impl LaneBudget {
    /// Asks the prefaulter to fault in pages that the store will need soon.
    pub fn request_prefault(&self, stats: &mut LaneStats, store: &mut Store) {
        if let Some(arena) = store.take_short_arena()
            && let Some(prefaulter) = &self.prefaulter
        {
            stats.page_requests_dropped += u64::from(!prefaulter.back(arena));
        }
    }
}

impl LaneClients {
    /// Writes one reply to a connection, in request order.
    pub fn reply(&mut self, id: ConnectionId, write: impl FnOnce(&mut RespReply<'_>)) {
        let Some(connection) = self.connections.get(id) else { return };
        let version = connection.session.version;
        let target = connection.replies.reply_target();
        let from = target.mark();
        write(&mut RespReply::new(target, version));
        connection.replies.answer_written(from);
        connection.mark_dirty(&mut self.dirty);
    }

    /// Whether a connection is still being served.
    pub fn is_open(&mut self, id: ConnectionId) -> bool {
        self.connections.get(id).is_some_and(|connection| connection.phase == Phase::Open)
    }
}

impl LaneConfig {
    fn script_limits(&self, is_spread: bool) -> ScriptLimits {
        ScriptLimits {
            time: TimeLimits {
                cpu_ns: self.live.script_time_ms * NS_PER_MS,
                instructions: self.live.script_instructions,
                slice_ticks: self.slice_ticks(),
            },
            memory_bytes_max: self.live.script_memory_bytes,
            may_borrow: !self.live.is_script_memory_strict,
            undeclared: self.live.script_allow_undeclared_keys && !is_spread,
        }
    }

    /// `SLICE_US` in clock ticks.
    pub fn slice_ticks(&self) -> u64 {
        SLICE_US * self.ticks_per_us
    }
}

impl LaneWatchers {
    /// Whether a connection of this lane receives Pub/Sub messages or invalidations.
    #[inline]
    pub fn has_push_clients(&self) -> bool {
        self.pubsub.connections() > 0 || self.tracking.clients() > 0
    }
}

/// The request limits of an authenticated client.
fn limits_of(live: &LiveSettings) -> Limits {
    Limits {
        command_bytes_max: live.client_query_buffer_bytes,
        blob_bytes_min: LARGE_ARGUMENT_BYTES.get(),
        ..Limits::authenticated(live.proto_max_bulk_bytes)
    }
}

/// A lane's even share of `maxmemory`, or 0 if there is no limit.
fn lane_memory(live: &LiveSettings, lanes: usize) -> usize {
    live.maxmemory.map_or(0, |bytes| bytes as usize / lanes)
}
