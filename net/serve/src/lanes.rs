//! This is the interface to the lanes for other threads of the process. They can run a command, hand over a client's
//! socket, or read the lanes' metrics. No call waits for a lane.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

use ringlane_base::{LaneId, Millis, Shard, Slot};
use ringlane_cluster_core::behind::Behind;
use ringlane_cluster_core::capacity::load::{Load, Work};
use ringlane_cluster_core::durable::Loading;
use ringlane_cluster_core::hot_shards::Cost;
use ringlane_cluster_core::interface::{self, Cipher, Link, Published, Report};
use ringlane_cluster_core::referral::Referral;
use ringlane_cluster_core::usage::{NodeMemory, Usage};
use ringlane_cluster_core::{Member, NodeId};
use ringlane_command::table;
use ringlane_io::clock;
use ringlane_io::listeners::PortKind;
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_io::shortcut::Courier;
use ringlane_io::socket::Socket;
use ringlane_memory::Account;
use ringlane_memory::ClientBudget;
use ringlane_memory::controller::resident_bytes;
use ringlane_metrics::process::CpuTime;
use ringlane_metrics::report::LaneReport;
use ringlane_persistence::{ImportLink, ImportStatus};
use ringlane_resp::write_command;
use ringlane_session::proxy::SpeaksFor;
use ringlane_settings::{LiveSettings, Settings};
use ringlane_tls::Handshakes;

use crate::admin::cluster;
use crate::metrics::table::Facts;
use crate::shared::alerts::{AlertState, OriginsSample};
use crate::shared::cluster_state::{LaneUsage, SharedClusterState};
use crate::shared::http_numbers::HttpNumbers;
use crate::shared::inbox::{Asked, Call, Caller, MESSAGES_MAX, Message};
use crate::shared::origins::{OriginAnswer, OriginJob, OriginState, failing};
use crate::shared::region_sessions::RegionSession;
use crate::shared::region_status::SharedRegionStatus;
use crate::shared::state::{Running, Shared};

/// The lanes of a server.
#[derive(Clone)]
pub struct Lanes(Arc<Shared>);

/// A lane has no room for a further message, or has ended. Nothing was done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused;

/// Brings the reply to one command once there is one, which may be late: the command may wait for a
/// key. Drop it, and the reply is not wanted any more. It is disconnected without a reply if the
/// command's client was (CLIENT KILL, a limit, the end of the server).
pub type Pending = flume::Receiver<ReplyBuffer>;

/// The reports of all lanes, on their way.
pub struct PendingReports {
    reports: flume::Receiver<LaneReport>,
    lanes: usize,
}

impl PendingReports {
    /// All reports, in the order of the lanes. None: the server ends.
    pub async fn all(self) -> Option<Vec<LaneReport>> {
        let mut all = Vec::new();
        while all.len() < self.lanes {
            all.push(self.reports.recv_async().await.ok()?);
        }
        all.sort_unstable_by_key(|report| report.lane);
        Some(all)
    }
}

impl Lanes {
    pub(crate) fn new(shared: Arc<Shared>) -> Self {
        Self(shared)
    }

    pub(crate) fn shared(&self) -> &Shared {
        &self.0
    }

    pub fn count(&self) -> usize {
        self.0.lanes()
    }

    /// Runs a command on any keys, as the main port would.
    ///
    /// # Errors
    /// The lane of its first key has no room for it.
    pub fn run(&self, caller: Caller, words: &[&[u8]]) -> Result<Pending, Refused> {
        let key = table::resolve(words)
            .ok()
            .and_then(|spec| spec.key_positions(words.len(), |index| words[index]).next());
        let lane = match key {
            Some(index) => self.0.lane_of(Slot::of(words[index])),
            // Without a key any lane will do: each has its turn.
            None => LaneId((self.0.next_client_id() % self.count() as u64) as u16),
        };
        self.call(lane, PortKind::Main, caller, words)
    }

    /// Runs a command on the store of one lane, as its lane port would. Keys of other lanes are answered with MOVED.
    ///
    /// # Errors
    /// The lane has no room for it.
    pub fn run_on(
        &self,
        lane: LaneId,
        caller: Caller,
        words: &[&[u8]],
    ) -> Result<Pending, Refused> {
        self.call(lane, PortKind::Lane, caller, words)
    }

    /// Serves the client on this socket as if it had connected to the main port. With `speaks_for` it is a proxy for
    /// HTTP clients, and its writes record their time.
    ///
    /// # Errors
    /// The socket, if the lane has no room for it. That is the lane which the proxy prefers, or the one with the fewest
    /// clients.
    pub fn serve(&self, socket: OwnedFd, speaks_for: Option<SpeaksFor>) -> Result<(), OwnedFd> {
        let preferred = speaks_for.as_ref().and_then(|it| it.shortcut().lane());
        let lane = preferred.unwrap_or_else(|| self.emptiest());
        self.post_socket(lane, Message::Serve(socket, speaks_for))
    }

    /// Like `serve`, for the server's own import, which needs no password and may write while other clients may not.
    pub fn serve_import(&self, socket: OwnedFd) -> Result<(), OwnedFd> {
        self.post_socket(self.emptiest(), Message::Import(socket))
    }

    /// Carries requests and wake-ups between the lanes and the proxies of the calling thread. It never ends.
    pub async fn run_courier(&self, courier: &Courier) {
        // Half of an inbox is left to other messages. Requests that are dropped go through their sockets instead.
        let post = |lane: LaneId, requests| {
            if self.0.lines[lane.index()].inbox.waiting() < MESSAGES_MAX / 2 {
                drop(self.0.post(lane, Message::Requests(requests)));
            }
        };
        courier.run(post).await;
    }

    /// Publishes the state of `replicaof`. The server stays read-only until this is None.
    pub fn set_import(&self, import: Option<ImportStatus>) {
        let is_importing = import.is_some();
        let mut status = self.0.disk.status();
        status.has_partial_copy = match import.as_ref().map(|it| it.link) {
            Some(ImportLink::Syncing) => true,
            Some(ImportLink::Up) | None if self.serve_on() => false,
            Some(_) | None => status.has_partial_copy,
        };
        let before = std::mem::replace(&mut status.import, import);
        drop(status);
        if before.is_some() != is_importing {
            self.0.disk.raise_version();
            self.0.ring_doorbells();
        }
    }

    fn post_socket(&self, lane: LaneId, message: Message) -> Result<(), OwnedFd> {
        self.0.post(lane, message).map_err(|message| match message {
            Message::Serve(socket, _) | Message::ServeUser(socket, _) | Message::Import(socket) => {
                socket
            }
            Message::Run(_)
            | Message::Requests(_)
            | Message::Tls(_)
            | Message::Linked(_)
            | Message::RelayOpened(..)
            | Message::Relayed(..)
            | Message::Invited(_)
            | Message::Outcome(_)
            | Message::Written(_)
            | Message::Origin(_)
            | Message::Report(_) => unreachable!("a socket was posted"),
        })
    }

    /// Makes the lanes hand over all their primary roles, because this node is about to stop.
    pub fn resign(&self) {
        if let Some(cluster_state) = &self.0.cluster_state {
            cluster_state.resign();
            self.0.ring_doorbells();
        }
    }

    /// Sets the function by which SHUTDOWN stops a cluster node after other nodes have taken over.
    pub fn end_by(&self, end: impl Fn() + Send + Sync + 'static) {
        if let Some(cluster_state) = &self.0.cluster_state {
            cluster_state.end_by(Arc::new(end));
        }
    }

    /// The sessions for which the lanes need connections to other regions.
    pub fn region_sessions(&self) -> flume::Receiver<RegionSession> {
        self.0.region_sessions.receiver()
    }

    /// What the lanes report about the links to other regions.
    pub fn region_status(&self) -> &SharedRegionStatus {
        &self.0.region_status
    }

    /// The account from which other threads reserve the memory that they take for clients.
    pub fn account(&self) -> Arc<Account> {
        Arc::clone(self.0.memory.account())
    }

    /// The budget in which other threads count that memory.
    pub fn client_budget(&self) -> Arc<ClientBudget> {
        Arc::clone(self.0.memory.client_budget())
    }

    /// Where the threads for HTTP count what they do.
    pub fn http_numbers(&self) -> Arc<HttpNumbers> {
        Arc::clone(&self.0.http)
    }

    /// Asks all lanes for their numbers; with `histograms`, those of commands' latencies come along.
    ///
    /// # Errors
    /// A lane has no room for the question.
    pub fn ask_for_reports(&self, histograms: bool) -> Result<PendingReports, Refused> {
        let (answer, reports) = flume::bounded(self.count());
        for lane in 0..self.count() {
            let asked = Asked { histograms, answer: answer.clone() };
            self.0.post(LaneId(lane as u16), Message::Report(asked)).map_err(|_| Refused)?;
        }
        Ok(PendingReports { reports, lanes: self.count() })
    }

    /// The data that metrics are read from, as seen from the main port.
    pub fn facts<'a>(
        &'a self,
        settings: &'a Settings,
        live: &'a LiveSettings,
        reports: &'a [LaneReport],
    ) -> Facts<'a> {
        let is_cluster = cluster::is_found(live.advertise, PortKind::Main);
        Facts::new(&self.0, settings, live, clock::now(), is_cluster, reports, reports)
    }

    /// The alerts as they were last published.
    pub fn alerts(&self) -> Arc<[AlertState]> {
        self.0.alerts.read()
    }

    /// Has INFO and `/metrics` tell of these alerts.
    pub fn publish_alerts(&self, alerts: &[AlertState]) {
        self.0.alerts.publish(alerts);
    }

    /// The numbers and alerts about origins as they were last published.
    pub fn origins_sample(&self) -> Arc<OriginsSample> {
        self.0.alerts.read_origins()
    }

    pub fn publish_origins_sample(&self, sample: OriginsSample) {
        self.0.alerts.publish_origins(sample);
    }

    /// The names of the origins that are failing, and have shown that lately.
    pub fn failing_origins(&self) -> Vec<String> {
        failing(&self.0.origins).map(str::to_owned).collect()
    }

    /// How many commands the layout `spread` has refused lately.
    pub fn layout_refusals(&self) -> u64 {
        self.0.layout_refusals.recent(clock::now().steady)
    }

    /// Whether the server has not been told to end.
    pub fn serve_on(&self) -> bool {
        self.0.running() == Running::Serving
    }

    /// The main port; 0 if there is none.
    pub fn main_port(&self) -> u16 {
        self.0.main_port
    }

    /// The main port for TLS; 0 if there is none.
    pub fn tls_port(&self) -> u16 {
        self.0.tls_port
    }

    /// The threads for TLS handshakes. They run if `tls-port` or `http-tls` is set.
    pub fn handshakes(&self) -> Option<&Handshakes> {
        self.0.handshakes.as_ref()
    }

    /// Whether this node can stop now without losing data, according to the lanes' newest table: other nodes hold the
    /// primaries and replicas of all shards.
    pub fn are_spare(&self) -> bool {
        let table =
            self.0.cluster_state.as_ref().and_then(|cluster_state| cluster_state.newer_than(0));
        table.is_none_or(|published| published.table.can_spare(published.me.node))
    }

    /// Where this node of a cluster sends Sentinel clients. None for a standalone server.
    pub fn referral(&self) -> Option<Referral> {
        let cluster_state = self.0.cluster_state.as_ref()?;
        let has_lease = clock::since_boot() < cluster_state.writes_until();
        let published = cluster_state.newer_than(0);
        Some(published.map_or_default(|it| Referral::of(&it, has_lease)))
    }

    /// Whether this node of a cluster has any key, as a primary or as a replica.
    pub fn holds_keys(&self) -> bool {
        let usage = self.0.cluster_state.as_ref().map_or_default(SharedClusterState::usage);
        usage.primary_keys + usage.replica_keys > 0
    }

    /// Whether the next start will find this node's keys in its journal.
    pub fn has_journal(&self) -> bool {
        self.0.disk.status().has_journal
    }

    /// Whether this node holds no replicas, because it cannot load its journal.
    pub fn has_load_failed(&self) -> bool {
        interface::Lanes::loading(self) == Loading::Failed
    }

    /// The lane with the fewest main-port clients.
    pub(crate) fn emptiest(&self) -> LaneId {
        let clients = self.0.lines.iter().map(|line| line.main_connections.load(Ordering::Relaxed));
        let fewest = clients.enumerate().min_by_key(|(_, clients)| *clients);
        LaneId(fewest.map_or(0, |(lane, _)| lane) as u16)
    }

    fn call(
        &self,
        lane: LaneId,
        port_kind: PortKind,
        caller: Caller,
        words: &[&[u8]],
    ) -> Result<Pending, Refused> {
        let mut input = Vec::new();
        write_command(&mut input, words);
        let (answer, pending) = flume::bounded(1);
        let call = Box::new(Call { port_kind, caller, input, answer });
        self.0.post(lane, Message::Run(call)).map_err(|_| Refused)?;
        Ok(pending)
    }
}

/// The interface for the control plane. A standalone server never calls it.
impl interface::Lanes for Lanes {
    fn attach(&self, bell: Arc<dyn Fn() + Send + Sync>) {
        if let Some(cluster_state) = &self.0.cluster_state {
            cluster_state.attach(bell);
        }
    }

    fn publish(&self, table: Arc<Published>) {
        if let Some(cluster_state) = &self.0.cluster_state {
            cluster_state.publish(table);
            self.0.ring_doorbells();
        }
    }

    fn allow_writes(&self, until: Millis) {
        if let Some(cluster_state) = &self.0.cluster_state {
            cluster_state.allow_writes(until);
        }
    }

    fn adopted(&self) -> Option<u64> {
        self.0.cluster_state.as_ref()?.adopted(clock::since_boot())
    }

    fn reports(&self) -> Vec<Report> {
        self.0.cluster_state.as_ref().map_or_else(Vec::new, SharedClusterState::take_reports)
    }

    fn shards_read_when_down(&self) -> usize {
        let without_lease =
            self.0.cluster_state.as_ref().filter(|it| clock::since_boot() >= it.writes_until());
        without_lease.map_or(0, |it| it.freshness().stale_shards())
    }

    fn loading(&self) -> Loading {
        match (self.0.disk.is_loading(), self.0.disk.has_load_failed.load(Ordering::SeqCst)) {
            (false, _) => Loading::Done,
            (true, false) => Loading::InProgress,
            (true, true) => Loading::Failed,
        }
    }

    fn lag_ms(&self) -> u64 {
        self.0.cluster_state.as_ref().map_or(0, |it| it.usage().lag_ms)
    }

    fn behind(&self) -> Behind {
        self.0.cluster_state.as_ref().map_or_default(|it| it.usage().behind)
    }

    fn waits(&self) -> BTreeMap<NodeId, u64> {
        self.0.cluster_state.as_ref().map_or_default(|it| it.usage().waits)
    }

    fn set_slow_ms(&self, ms: u64) {
        if let Some(cluster_state) = &self.0.cluster_state {
            cluster_state.set_slow_ms(ms);
        }
    }

    fn journal_problem(&self) -> Option<String> {
        self.0.disk.status().problems.get(&ringlane_persistence::Problem::Journal).cloned()
    }

    fn resigns(&self) -> bool {
        self.0.cluster_state.as_ref().is_some_and(SharedClusterState::resigns)
    }

    fn invited(&self, lane: LaneId, by: Member) {
        if lane.index() < self.count() {
            // Without room for it, the other lane asks again.
            let _ = self.0.post(lane, Message::Invited(by));
        }
    }

    fn usage(&self) -> Usage {
        let LaneUsage {
            maxmemory, primary_keys, replica_keys, other_database_keys, unreached, ..
        } = self.0.cluster_state.as_ref().map_or_default(SharedClusterState::usage);
        let outlook = self.0.ledger.lock().unwrap_or_else(PoisonError::into_inner).outlook();
        let memory = NodeMemory {
            maxmemory,
            resident: resident_bytes().unwrap_or(0) as u64,
            data: outlook.data as u64,
            data_max: outlook.data_max as u64,
            room: outlook.replica_room as u64,
            evicts: outlook.can_evict,
            primary_keys,
            replica_keys,
            other_database_keys,
        };
        Usage { memory, unreached }
    }

    fn take_traffic(&self) -> Vec<(Shard, Cost)> {
        self.0.slot_costs.take_shards()
    }

    fn load(&self) -> Load {
        let LaneUsage { primary_bytes, unevictable_bytes, work, .. } =
            self.0.cluster_state.as_ref().map_or_default(SharedClusterState::usage);
        let outlook = self.0.ledger.lock().unwrap_or_else(PoisonError::into_inner).outlook();
        let (cpu, seconds) = (CpuTime::of_process(), clock::since_boot().0 as f64 / 1000.0);
        Load {
            work: Work { seconds, cpu_seconds: cpu.user + cpu.system, ..work },
            data: outlook.data as u64,
            data_max: outlook.data_max as u64,
            primary_bytes,
            unevictable_bytes,
        }
    }

    fn nodes_wanted(&self) -> u16 {
        self.0.cluster_state.as_ref().map_or(0, SharedClusterState::nodes_wanted)
    }

    fn set_nodes_wanted(&self, nodes: u16) {
        if let Some(cluster_state) = &self.0.cluster_state {
            cluster_state.set_nodes_wanted(nodes);
        }
    }

    fn relay_opened(
        &self,
        lane: LaneId,
        to: Member,
        socket: Option<OwnedFd>,
        cipher: Option<Box<dyn Cipher>>,
    ) {
        let socket = socket.map(|socket| Socket::of_node(socket, cipher));
        // Without room the socket closes, and the lane asks for another.
        let _ = self.0.post(lane, Message::RelayOpened(to, socket));
    }

    fn serve_relayed(&self, socket: OwnedFd, cipher: Option<Box<dyn Cipher>>, session: Vec<u8>) {
        let socket = Socket::of_node(socket, cipher);
        // Without room the socket closes, and with it the client's connection.
        let _ = self.0.post(self.emptiest(), Message::Relayed(socket, session));
    }

    fn connected(&self, link: Link) {
        // Without room the socket closes, and the lane asks for another.
        let _ = self.0.post(link.lane, Message::Linked(link));
    }
}

/// The interface of the thread that calls origins.
impl Lanes {
    /// The jobs for the origin at this position in the settings.
    pub fn origin_jobs(&self, origin: usize) -> flume::Receiver<OriginJob> {
        self.0.origins[origin].jobs().clone()
    }

    /// Returns a job to its lane. This blocks while the lane's inbox is full. The result is the origin's new state.
    pub fn finish_origin_job(&self, job: OriginJob, answer: OriginAnswer) -> OriginState {
        let state = self.0.origins[job.origin].count(&job.action, &answer);
        self.0.send_back(job.lane, Message::Origin(Box::new((job, answer))));
        state
    }

    /// A number that tells this cluster or standalone server from others.
    pub fn identity(&self) -> u64 {
        self.0.region_identity()
    }

    /// Whether this node is the primary of shard 0, as a standalone server always is.
    pub fn leads_first_shard(&self) -> bool {
        self.0.lines.iter().any(|line| line.leads_first_shard.load(Ordering::Relaxed))
    }
}
