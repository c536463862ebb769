//! This module opens the listeners, starts the lanes, and stops them.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use std::{fmt, io};

use ringlane_base::{HashSeed, Owners};
use ringlane_disk::cold;
use ringlane_disk::load::{LogLoad, LogReplay};
use ringlane_io::clock;
use ringlane_io::listeners::{Listener, Listeners, PortKind, SpecialPort};
use ringlane_io::ring::{Depth, IoBackend};
use ringlane_memory::controller;
use ringlane_message::block::Block;
use ringlane_message::mailbox;
use ringlane_message::mailer::{MAILBOX_BLOCKS_MAX, Peer};
use ringlane_metrics::process::allocator;
use ringlane_persistence::{Adoption, Paths, Stage};
use ringlane_settings::{Io, LiveSettings, Settings, StartSettings, UnixSocket};
use ringlane_tls::{Handshakes, Listening};
use tracing::{info, warn};

use crate::lane::thread::{self, Failure, LaneThread, Plan};
use crate::lanes::Lanes;
use crate::memory::trainer;
use crate::offload::disk_jobs::DiskThread;
use crate::offload::helpers::OffloadHelpers;
use crate::offload::prefaulter::Prefaulter;
use crate::ports::Ports;
use crate::shared::cluster_state::SharedClusterState;
use crate::shared::origins::OriginQueue;
use crate::shared::state::{Running, Shared};

// The alarm of a ring is what sends delayed replication messages.
const _: () = assert!(ringlane_io::ring::ALARM_MS_MAX >= ringlane_cluster_copies::SPREAD_DELAY_MS);

/// Time for draining, after which the lanes stop regardless.
const DRAIN_MAX: Duration = Duration::from_millis(800);

/// How long a standalone server that stops waits for its origins.
const OUTBOX_WAIT_MAX: Duration = Duration::from_secs(10);
/// Memory that the rings of a lane and its executor lock, with some room.
pub const LOCKED_BYTES_PER_LANE: u64 = 512 << 10;

/// Numbers that a port can have, 0 included.
pub(crate) const PORTS: usize = 1 << 16;

/// Has slots assigned to lanes in stripes. Set by tests alone, to find code that takes the slots
/// of a lane for adjacent.
const STRIPES_VARIABLE: &str = "RINGLANE_TEST_STRIPES";

/// Why the server did not start. Nothing is left behind.
#[derive(Debug)]
pub enum StartError {
    /// The port that this setting chooses could not be opened at this address.
    Listen { setting: &'static str, port_kind: PortKind, address: SocketAddr, source: io::Error },
    /// The Unix socket that this setting names could not be opened.
    Socket { setting: &'static str, path: PathBuf, source: io::Error },
    /// The lane ports would exceed 65535.
    LanePorts { setting: &'static str, base: u16, lanes: usize },
    /// A ring of a lane or of its executor could not be made.
    Ring(io::Error),
    /// A lane could not get its resources with any I/O backend.
    Lane(io::Error),
    /// The system gave no further thread.
    Thread(io::Error),
    /// The data could not be loaded.
    Load(String),
    /// `cold-dir` or `cold-size` cannot be used.
    Cold(cold::OpenError),
}

impl fmt::Display for StartError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Listen { setting, port_kind, address, source } => match source.kind() {
                io::ErrorKind::AddrInUse => write!(
                    formatter,
                    "{address} is in use: stop the process that listens there, or choose {}",
                    match port_kind {
                        PortKind::Main => format!("another with --{setting}"),
                        PortKind::Lane => format!(
                            "other lane ports with --{setting}, which sets the first of them"
                        ),
                    }
                ),
                io::ErrorKind::PermissionDenied => write!(
                    formatter,
                    "no permission to listen on {address}: choose a port of 1024 or more with --{setting}"
                ),
                io::ErrorKind::AddrNotAvailable => write!(
                    formatter,
                    "{address} is not an address of this host: choose another with --bind"
                ),
                _ => write!(formatter, "cannot listen on {address}: {source}"),
            },
            Self::Socket { setting, path, source } => write!(
                formatter,
                "cannot listen on the Unix socket {}: {source}; choose another with --{setting}",
                path.display()
            ),
            Self::LanePorts { setting, base, lanes } => {
                let (last, highest) = (usize::from(*base) + lanes - 1, PORTS - lanes);
                write!(
                    formatter,
                    "{lanes} lanes from port {base} on would need ports up to {last}, but the highest \
                     port is 65535: choose {highest} or less with --{setting}"
                )
            }
            Self::Ring(source) => match source.raw_os_error() {
                Some(libc::EPERM | libc::EACCES) => write!(
                    formatter,
                    "io_uring is forbidden here: set sysctl kernel.io_uring_disabled=0, or allow \
                     io_uring_setup, io_uring_enter and io_uring_register in the container's seccomp profile"
                ),
                Some(libc::ENOMEM) => write!(
                    formatter,
                    "io_uring could not lock enough memory: raise the locked-memory limit (ulimit -l unlimited, \
                     or LimitMEMLOCK=infinity in the unit file), or use fewer --lanes"
                ),
                // Some containers return this for every system call that they forbid.
                Some(libc::ENOSYS) => write!(
                    formatter,
                    "io_uring is not available: use Linux 6.1 or newer, or allow io_uring_setup, io_uring_enter \
                     and io_uring_register in the container's seccomp profile"
                ),
                Some(libc::EINVAL) => write!(
                    formatter,
                    "this kernel's io_uring lacks features that Ringlane needs: use Linux 6.1 or newer"
                ),
                _ => write!(formatter, "io_uring could not be set up: {source}"),
            },
            Self::Load(reason) => formatter.write_str(reason),
            Self::Cold(error) => error.fmt(formatter),
            Self::Lane(source) => write!(formatter, "a lane could not be started: {source}"),
            Self::Thread(source) if source.raw_os_error() == Some(libc::EAGAIN) => write!(
                formatter,
                "a thread could not be started: raise the thread limit (ulimit -u, \
                 TasksMax= in the unit file, or the container's limit of pids), or use fewer --lanes"
            ),
            Self::Thread(source) => write!(formatter, "a thread could not be started: {source}"),
        }
    }
}

impl std::error::Error for StartError {}

/// A server that is running.
pub struct Server {
    shared: Arc<Shared>,
    lanes: Vec<LaneThread>,
    addresses: Vec<SocketAddr>,
    tls_addresses: Vec<SocketAddr>,
    memcached_ports: [Option<u16>; 2],
    tls_listeners: Vec<Listening>,
    unix_socket: Option<PathBuf>,
    settings: Arc<Settings>,
    paths: Paths,
    disk_thread: OnceLock<JoinHandle<Result<(), String>>>,
}

/// Stops a server from any thread.
#[derive(Clone)]
pub struct Stopper(Arc<Shared>);

impl Stopper {
    /// How much longer than usual the server may take to stop, because writes have not reached their origins.
    pub fn outbox_wait(&self) -> Duration {
        if self.0.cluster_state.is_none() && !self.0.origins.is_empty() {
            OUTBOX_WAIT_MAX
        } else {
            Duration::ZERO
        }
    }

    /// Has a cluster node make its last save. Returns whether that is over, so that its shards may be handed over.
    pub fn save_before_handover(&self) -> bool {
        let disk = &self.0.disk;
        disk.is_leaving.store(true, Ordering::SeqCst);
        disk.wake_thread();
        disk.is_loading() || disk.has_left.load(Ordering::SeqCst)
    }

    /// Whether stopping includes a save or a sync, which take as long as the disk needs.
    pub fn waits_for_disk(&self, live: &LiveSettings) -> bool {
        live.append_only || self.0.disk.saves_at_end(live)
    }

    /// Drains and stops the server.
    pub fn stop(&self) {
        self.0.set_running(Running::Draining);
        self.0.ring_doorbells();
    }
}

/// Starts a server with these settings. It answers when this returns.
///
/// # Errors
/// See `StartError`; nothing listens and no lane runs then.
pub fn start(settings: &Arc<Settings>) -> Result<Server, StartError> {
    start_with_hash_seed(settings, HashSeed(fastrand::u64(..)))
}

/// Starts a server with the caller's seed for the hash of keys. Others may know such a seed, and
/// choose keys that collide.
///
/// # Errors
/// As `start`.
pub fn start_with_hash_seed(
    settings: &Arc<Settings>,
    hash_seed: HashSeed,
) -> Result<Server, StartError> {
    let server = start_unloaded(settings, Some(hash_seed), settings.start().directory)?;
    let no_replay = |_: &LogLoad<'_>| Err("only the program ringlane can replay it".to_owned());
    if let Err(reason) = server.load(&no_replay) {
        server.stopper().stop();
        server.wait();
        return Err(StartError::Load(reason));
    }
    Ok(server)
}

/// Starts a server on which `Server::load` has to be called. If it has anything to load, it answers LOADING
/// until then. A cluster node keeps its files in `directory`, and a standalone server in `dir`.
///
/// # Errors
/// As `start`.
pub fn start_unloaded(
    settings: &Arc<Settings>,
    hash_seed: Option<HashSeed>,
    directory: PathBuf,
) -> Result<Server, StartError> {
    let hash_seed = hash_seed.unwrap_or_else(|| HashSeed(fastrand::u64(..)));
    let start = settings.start();
    let (plain, tls) = Ports::open(&start)?;
    let cold_files = open_cold_files(&start)?;
    let unix = open_unix_sockets(&start)?;
    let Backend { io, threads, uring_error } = start_threads(&start, settings.live().maxmemory)?;
    let mut shared = new_shared(&start, hash_seed, &plain, &tls, io);
    shared.uring_error = uring_error;
    let handshakes = settings.tls().map(|it| Handshakes::start(it, start.lanes));
    shared.handshakes = handshakes.transpose().map_err(StartError::Thread)?;
    let paths = choose_paths(&start, directory, &mut shared);
    let shared = Arc::new(shared);
    if let Some(files) = cold_files {
        start_cold_threads(files, &shared).map_err(StartError::Thread)?;
    }
    if settings.live().append_only || start.adopts_keys || paths.has_files() {
        shared.disk.status().orders.stage = Stage::Loading;
    }
    let mut boxes = mailboxes(start.lanes);
    let disk_thread =
        DiskThread::start(Arc::clone(&shared), Arc::clone(settings)).map_err(StartError::Thread)?;
    let offloads = OffloadHelpers::start(&shared, start.databases).map_err(StartError::Thread)?;
    let prefaulter = Prefaulter::start(start.lanes).map_err(StartError::Thread)?;
    trainer::start(&shared).map_err(StartError::Thread)?;
    controller::start(Arc::clone(&shared)).map_err(StartError::Thread)?;
    let (begun, begins) = flume::bounded(start.lanes);
    for (lane, thread) in threads.iter().enumerate() {
        let listeners = plain.listeners_of(lane).chain(&unix).cloned().collect();
        thread.serve(Plan {
            listeners: Listeners { listeners },
            peers: std::mem::take(&mut boxes[lane]),
            shared: Arc::clone(&shared),
            settings: Arc::clone(settings),
            disk_thread: disk_thread.clone(),
            offloads: offloads.clone(),
            prefaulter: prefaulter.clone(),
            begun: begun.clone(),
        });
    }
    drop(begun);
    let tls_listeners = match begins.iter().find_map(Result::err) {
        Some(error) => Err(StartError::Lane(error)),
        None => tls.accept_tls(&shared),
    };
    let tls_listeners = match tls_listeners {
        Ok(listeners) => listeners,
        Err(error) => {
            shared.set_running(Running::Stopped);
            shared.ring_doorbells();
            for thread in threads {
                // It has its ring, so it has begun.
                let _ = thread.join();
            }
            return Err(error);
        }
    };
    shared.set_startup_bytes(allocator().map_or(0, |allocator| (allocator.usage)().allocated));
    controller::measure_empty(&shared.memory, settings.machine().memory_bytes);
    follow_settings(&shared, settings);

    Ok(Server {
        shared,
        lanes: threads,
        addresses: plain.addresses(),
        tls_addresses: tls.addresses(),
        memcached_ports: [&plain, &tls].map(Ports::memcached_port),
        tls_listeners,
        unix_socket: start.unix_socket.map(|socket| socket.path),
        settings: Arc::clone(settings),
        paths,
        disk_thread: OnceLock::new(),
    })
}

/// Returns the paths of the server's files, and records their directory for `CONFIG GET dir`. Those of a cluster node
/// are in `directory`.
fn choose_paths(start: &StartSettings, directory: PathBuf, shared: &mut Shared) -> Paths {
    let paths = if start.cluster.is_some() {
        Paths::of_node(directory, start)
    } else {
        Paths::of_standalone(start)
    };
    shared.data_directory =
        Some(std::path::absolute(&paths.directory).unwrap_or_else(|_| paths.directory.clone()));
    paths
}

/// Applies the memory limit, and passes later changes of the settings on to all threads.
fn follow_settings(shared: &Arc<Shared>, settings: &Settings) {
    let shared = Arc::clone(shared);
    let limit_before = Mutex::new(None);
    settings.follow(move |live| {
        let for_mode = |it| if live.import_mode { controller::limit_for_import(it) } else { it };
        shared.memory.set_policy(live.policy);
        controller::set_limit(&shared.memory, live.maxmemory.map(for_mode));
        // Every lane has to settle its account under that limit.
        shared.ledger_version.store(u64::MAX, Ordering::Release);
        let mut before = limit_before.lock().unwrap_or_else(PoisonError::into_inner);
        if std::mem::replace(&mut *before, live.maxmemory) != live.maxmemory {
            controller::warn_if_too_small(&shared.memory, live.maxmemory);
        }
        shared.memory.account().wake_keeper();
        shared.disk.wake_thread();
        shared.ring_doorbells();
    });
}

impl Server {
    /// The addresses of the main port, with the port numbers that were actually bound.
    pub fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// The addresses of the main port for TLS.
    pub fn tls_addresses(&self) -> &[SocketAddr] {
        &self.tls_addresses
    }

    /// The addresses of the plain main port, or of the one for TLS if there is no other.
    pub fn client_addresses(&self) -> &[SocketAddr] {
        if self.addresses.is_empty() { &self.tls_addresses } else { &self.addresses }
    }

    /// The lane ports for TLS, in the order of the lanes. They are 0 without `tls-port`.
    pub fn tls_lane_ports(&self) -> &[u16] {
        &self.shared.tls_lane_ports
    }

    /// The plain memcached port and the one for TLS, where they are open.
    pub fn memcached_ports(&self) -> [Option<u16>; 2] {
        self.memcached_ports
    }

    /// The path of the Unix socket, if there is one.
    pub fn unix_socket(&self) -> Option<&Path> {
        self.unix_socket.as_deref()
    }

    /// Which lane owns which slots.
    pub fn owners(&self) -> &Owners {
        &self.shared.owners
    }

    /// The lane ports, in the order of the lanes.
    pub fn lane_ports(&self) -> &[u16] {
        &self.shared.lane_ports
    }

    /// The lanes, for threads that have something for them to do.
    pub fn lanes(&self) -> Lanes {
        Lanes::new(Arc::clone(&self.shared))
    }

    /// Something that can stop the server from another thread.
    pub fn stopper(&self) -> Stopper {
        Stopper(Arc::clone(&self.shared))
    }

    /// This node's part in `adopt-keys yes`.
    pub fn adoption(&self, knows_cluster: bool) -> Adoption {
        Adoption::new(self.shared.clone(), Arc::clone(&self.settings), knows_cluster)
    }

    /// Loads the files, and begins to keep them. Returns false if the server was told to stop meanwhile.
    ///
    /// # Errors
    /// The server must be stopped, for this reason.
    pub fn load(&self, replay: LogReplay<'_>) -> Result<bool, String> {
        let (node, settings) = (Arc::clone(&self.shared), Arc::clone(&self.settings));
        if let Some(loaded) =
            ringlane_persistence::load(node, settings, self.paths.clone(), replay)?
        {
            let thread = loaded.start_thread();
            let thread = thread.map_err(|error| StartError::Thread(error).to_string())?;
            self.disk_thread.set(thread).expect("a server loads once");
        }
        Ok(self.shared.running() == Running::Serving)
    }

    /// Waits until the server has been told to stop, drains it, saves, and ends the lanes. Returns the reason if data could
    /// not be written.
    pub fn wait(mut self) -> Option<String> {
        self.shared.wait_for_end();
        self.tls_listeners.clear();
        info!("draining");
        if self.shared.delayed_flush.cancel() {
            tracing::warn!("A delayed flush_all will not run, because the server stops.");
        }
        let since = Instant::now();
        while since.elapsed() < DRAIN_MAX {
            if self.shared.lines.iter().all(|line| line.drained.load(Ordering::Acquire)) {
                break;
            }
            std::thread::sleep(Duration::from_millis(2));
        }
        if self.shared.cluster_state.is_none() {
            wait_for_outboxes(&self.shared, self.stopper().waits_for_disk(&self.settings.live()));
        }
        self.shared.disk.is_drained.store(true, Ordering::SeqCst);
        self.stopper().save_before_handover();
        let failure = self
            .disk_thread
            .into_inner()
            .and_then(|thread| thread.join().expect("a thread that panics ends the process").err());
        self.shared.set_running(Running::Stopped);
        self.shared.ring_doorbells();
        for lane in self.lanes {
            if let Err(failure) = lane.join() {
                warn!(?failure, "a lane did not end cleanly");
            }
        }
        self.shared.disk.status().last_client = None;
        info!("stopped");
        failure
    }
}

/// Gives the origins time to take the writes that no replica would keep.
fn wait_for_outboxes(shared: &Shared, is_saved: bool) {
    let count =
        || shared.lines.iter().map(|line| line.undelivered.load(Ordering::Relaxed)).sum::<usize>();
    let since = Instant::now();
    while count() > 0 {
        if since.elapsed() >= OUTBOX_WAIT_MAX {
            let fate = if is_saved { "are kept on disk" } else { "are lost" };
            return warn!("{} writes have not reached their origins, and {fate}.", count());
        }
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn open_cold_files(start: &StartSettings) -> Result<Option<cold::Files>, StartError> {
    let Some(settings) = &start.cold else { return Ok(None) };
    let options = cold::Options {
        directory: &settings.directory,
        bytes: settings.bytes,
        lanes: start.lanes,
        is_sparse: start.test_values.cold,
    };
    cold::Files::open(options).map(Some).map_err(StartError::Cold)
}

fn start_cold_threads(files: cold::Files, shared: &Arc<Shared>) -> io::Result<()> {
    // The threads end when `Shared` is dropped, so they must not keep it alive.
    let weak = Arc::downgrade(shared);
    let files = cold::start(files, move |lane| {
        if let Some(shared) = weak.upgrade() {
            shared.wake_if_asleep(lane);
        }
    })?;
    for (line, file) in shared.lines.iter().zip(files) {
        line.cold_file.get_or_init(|| file);
    }
    Ok(())
}

fn open_unix_sockets(start: &StartSettings) -> Result<Vec<Listener>, StartError> {
    let mut listeners = Vec::new();
    for (setting, socket, special) in [
        ("unixsocket", &start.unix_socket, None),
        ("memcached-unixsocket", &start.memcached_socket, Some(SpecialPort::Memcached)),
    ] {
        let Some(UnixSocket { path, permissions, group }) = socket else { continue };
        let opened = if special.is_some() && start.unix_socket == start.memcached_socket {
            Err(io::Error::other("unixsocket has the same path"))
        } else {
            Listener::open_unix(path, group.as_deref(), *permissions, start.tcp_backlog)
        };
        let mut listener =
            opened.map_err(|source| StartError::Socket { setting, path: path.clone(), source })?;
        listener.special = special;
        listeners.push(listener);
    }
    Ok(listeners)
}

/// The I/O backend, and the lanes' threads that use it.
struct Backend {
    io: IoBackend,
    threads: Vec<LaneThread>,
    /// Why `io auto` could not use `io_uring`. It is empty otherwise.
    uring_error: String,
}

/// Starts the lanes' threads, all with the same I/O backend: `io_uring`, unless the setting `io` or the kernel requires
/// epoll.
fn start_threads(start: &StartSettings, maxmemory: Option<u64>) -> Result<Backend, StartError> {
    let start_by = |io| {
        let threads = thread::start(io, start.lanes, &start.cores);
        let started = threads.map(|threads| Backend { io, threads, uring_error: String::new() });
        started.map_err(|failure| match (failure, io) {
            (Failure::Ring(source), IoBackend::Uring(_)) => StartError::Ring(source),
            (Failure::Ring(source), IoBackend::Epoll) => StartError::Lane(source),
            (Failure::Thread(source), _) => StartError::Thread(source),
        })
    };
    let by_uring = || {
        // Before any executor: glommio panics where io_uring is forbidden.
        ringlane_io::ring::probe_uring().map_err(StartError::Ring)?;
        start_by(IoBackend::Uring(ring_depth(start.lanes).within(maxmemory, start.lanes)))
    };
    match start.io {
        Io::Epoll => start_by(IoBackend::Epoll),
        Io::Uring => by_uring(),
        Io::Auto => match by_uring() {
            Err(reason @ StartError::Ring(_)) => {
                info!(
                    "serving by epoll, which costs a system call for each read and each send; {reason}"
                );
                Ok(Backend { uring_error: reason.to_string(), ..start_by(IoBackend::Epoll)? })
            }
            other => other,
        },
    }
}

/// The depth of rings that the limit of locked memory allows for all lanes.
fn ring_depth(lanes: usize) -> Depth {
    let limit = rustix::process::getrlimit(rustix::process::Resource::Memlock).current;
    let is_short = limit.is_some_and(|bytes| bytes < LOCKED_BYTES_PER_LANE * lanes as u64);
    if is_short { Depth::SHORT } else { Depth::FULL }
}

fn new_shared(
    start: &StartSettings,
    hash_seed: HashSeed,
    plain: &Ports,
    tls: &Ports,
    io: IoBackend,
) -> Shared {
    let hex = || -> String {
        (0..40).map(|_| char::from_digit(fastrand::u32(..16), 16).expect("below 16")).collect()
    };
    let mut shared = Shared::new(
        (0..start.lanes).map(|_| hex()).collect(),
        hex(),
        hash_seed,
        clock::now(),
        plain.main_port(),
        plain.lane_ports(),
    );
    (shared.tls_port, shared.tls_lane_ports) = (tls.main_port(), tls.lane_ports());
    shared.io_backend = io.name();
    shared.origins = start
        .origins
        .iter()
        .map(|it| OriginQueue::new(&it.name, it.timeout_ms, it.connections))
        .collect();
    shared.cluster_state = start.cluster.is_some().then(|| SharedClusterState::new(start.lanes));
    if std::env::var_os(STRIPES_VARIABLE).is_some() {
        shared.owners = Arc::new(Owners::in_stripes(start.lanes as u16));
    }
    shared
}

/// A mailbox for every ordered pair of lanes; each lane's ends, by peer.
pub(crate) fn mailboxes(lanes: usize) -> Vec<Vec<Option<Peer>>> {
    // Receiving ends by receiver, filled in the order of the senders.
    let mut receivers: Vec<VecDeque<Option<mailbox::Receiver<Block>>>> =
        (0..lanes).map(|_| VecDeque::new()).collect();
    let mut senders: Vec<Vec<Option<mailbox::Sender<Block>>>> = Vec::new();
    for from in 0..lanes {
        let mut ends = Vec::new();
        for (to, inbox) in receivers.iter_mut().enumerate() {
            let (sender, receiver) =
                (from != to).then(|| mailbox::channel(MAILBOX_BLOCKS_MAX)).unzip();
            ends.push(sender);
            inbox.push_back(receiver);
        }
        senders.push(ends);
    }
    let pair = |(sender, receiver): (Option<_>, Option<_>)| {
        Some(Peer { sender: sender?, receiver: receiver? })
    };
    senders
        .into_iter()
        .zip(receivers)
        .map(|(senders, inbox)| senders.into_iter().zip(inbox).map(pair).collect())
        .collect()
}
