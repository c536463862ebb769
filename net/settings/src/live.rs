//! Provides typed views of the values: those that lanes read while they serve, and those that are read once at
//! startup.

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;

use ringlane_access::{PubsubDefault, Users};
use ringlane_store::{Classes, NoticeClasses, PackLimits, Policy};
use ringlane_tls::TlsOptions;

use crate::cold::{ColdSettings, TestValues};
use crate::defaults::{Defaults, are_lane_ports_local};
use crate::kind::{AUTO, BindAddress, BufferLimits, Value};
use crate::origin::OriginSettings;
use crate::persistence::{self, DamagedFiles, Fsync, RdbFlavour};
use crate::regions::Regions;
use crate::renames::RenameRules;
use crate::settings::Values;
use crate::table::{Id, Machine};
use crate::tls;
use crate::web_address::WebAddress;

/// A password. It is compared in constant time and never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(pub(crate) String);

impl Secret {
    /// `requirepass`, if there is one.
    fn of(values: &Values) -> Option<Self> {
        let password = values.text(Id::Requirepass);
        (!password.is_empty()).then(|| Self(password.to_owned()))
    }

    /// Whether `given` is this password. Takes the same time wherever they differ.
    pub fn matches(&self, given: &[u8]) -> bool {
        let expected = self.0.as_bytes();
        let mut difference = expected.len() ^ given.len();
        for (index, byte) in given.iter().enumerate() {
            difference |= usize::from(byte ^ expected[index % expected.len()]);
        }
        difference == 0
    }

    /// The password itself, for a client that must authenticate.
    pub fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("(secret)")
    }
}

/// What cluster clients are told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advertise {
    /// Like `Lanes` for clients that are configured for a cluster. Other clients see a standalone server at the
    /// main port.
    Auto,
    /// The node as one primary.
    Node,
    /// Each lane as a primary with its own port.
    Lanes,
    /// No cluster.
    Off,
}

/// How lanes reach the kernel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Io {
    /// `Uring` where it is allowed, else `Epoll`.
    Auto,
    Uring,
    Epoll,
}

/// Redis's names of severities.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    Debug,
    Verbose,
    Notice,
    Warning,
    Nothing,
}

/// The values that may change while the server runs, as one consistent set.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct LiveSettings {
    /// Bytes of resident memory. None: no limit.
    pub maxmemory: Option<u64>,
    pub policy: Policy,
    /// How long the disk may make no progress before fetches fail.
    pub cold_read_timeout_ms: u32,
    /// What all clients' buffers may take; see `clients_bytes_max`.
    pub maxmemory_clients: Bound,
    pub maxclients: usize,
    pub memcached_item_bytes_max: usize,
    pub memcached_class: Option<String>,
    /// Seconds. None: idle connections stay.
    pub timeout_seconds: Option<u32>,
    /// Seconds. None: no probes.
    pub tcp_keepalive_seconds: Option<u32>,
    /// The setting itself, for the node port and `ringlane ping`. Clients are checked against `users`.
    pub requirepass: Option<Secret>,
    /// The users in force, with `requirepass` applied to `default`. Every change replaces the `Arc`. In a cluster,
    /// the table has the version of the users in the Raft log, which a change of `requirepass` on one node keeps.
    pub users: Arc<Users>,
    pub acl_log_entries_max: usize,
    pub acl_pubsub_default: PubsubDefault,
    /// Whether the Raft log holds the user `default`, so that `requirepass` applies to the whole cluster.
    pub shares_default_user: bool,
    pub tls: TlsOptions,
    /// With None, certificates are read again only on request.
    pub tls_reload_seconds: Option<u64>,
    /// Whether this node offers TLS to other nodes.
    pub node_tls: bool,
    /// Whether nodes verify each other's certificates. It is false without `tls-port`.
    pub tls_cluster: bool,
    /// Whether `replicaof` connects with TLS. It is false without `tls-port`.
    pub tls_replication: bool,
    /// At most two. With none, the node port takes `requirepass`.
    pub cluster_passwords: Vec<Secret>,
    pub failure_timeout_ms: u32,
    /// Whether a node that has lost the majority answers reads from its own replicas.
    pub allows_reads_when_down: bool,
    /// Whether a main port in the layout `single` closes a connection instead of answering CLUSTERDOWN.
    pub closes_when_down: bool,
    /// Whether data for other nodes and regions is compressed.
    pub link_compression: bool,
    /// 0 means never.
    pub forget_after_seconds: u32,
    pub balances_load: bool,
    pub splits_transactions: bool,
    pub evicts_on_shutdown: bool,
    pub relieves_slow_nodes: bool,
    /// 0 means never.
    pub abandon_shards_after_seconds: u32,
    /// None means as long as a failover takes.
    pub primary_timeout_ms: Option<u64>,
    pub scale_hit_percent: u8,
    pub scale_window_seconds: u32,
    pub copies: u8,
    /// Empty if the node has no zone.
    pub availability_zone: String,
    pub protected_mode: bool,
    /// Microseconds. None: nothing is logged.
    pub slowlog_log_slower_than_us: Option<u64>,
    pub slowlog_max_len: usize,
    pub latency_tracking: bool,
    /// Percentiles of latencies as INFO names them: each a number.
    pub latency_percentiles: Vec<String>,
    /// Milliseconds. None: no events are kept.
    pub latency_monitor_threshold_ms: Option<u64>,
    /// Whether keys are sampled for MRC.
    pub miss_ratio_curve: bool,
    pub notify_keyspace_events: NoticeClasses,
    /// Over all lanes. None: no bound.
    pub tracking_table_keys_max: Option<usize>,
    pub output_limits: BufferLimits,
    pub proto_max_bulk_bytes: usize,
    /// CPU time of one script, in milliseconds. 0: no limit.
    pub script_time_ms: u64,
    /// Lua instructions of one script. 0: no limit.
    pub script_instructions: u64,
    /// Bytes of a lane's Lua values.
    pub script_memory_bytes: usize,
    /// That limit has been configured.
    pub is_script_memory_strict: bool,
    pub script_allow_undeclared_keys: bool,
    pub client_query_buffer_bytes: usize,
    /// None: every command runs on its lane.
    pub offload_elements_max: Option<usize>,
    pub transaction_commands_max: usize,
    pub transaction_bytes_max: usize,
    pub databases: u8,
    /// Every key keeps when it was last written, not only what comes over HTTP.
    pub keep_last_updated: bool,
    pub evicts_by_size: bool,
    /// The classes in force.
    pub classes: Classes,
    /// The region's name and links in force. In a cluster they are those of the Raft log.
    pub regions: Regions,
    pub region_ready_timeout_seconds: u64,
    /// The limit for undelivered writes. With None, it follows from `maxmemory`.
    pub outbox_bytes_max: Option<u64>,
    /// Whether lanes keep copies of the hot keys of other lanes.
    pub hot_copies: bool,
    pub consolidates_lanes: bool,
    /// When small collections become large ones.
    pub pack_limits: PackLimits,
    /// `hll-sparse-max-bytes`.
    pub hll_sparse_max_bytes: usize,
    pub advertise: Advertise,
    /// The argument of `CLIENT READS` with which a connection starts.
    pub default_reads: String,
    pub reads_lag_ms_max: u32,
    pub log_level: LogLevel,
    /// How long a node that is told to stop may take to hand over its shards.
    pub shutdown_timeout_seconds: u32,
    /// Pairs of seconds and changes, any of which starts a save.
    pub save_points: Vec<(u64, u64)>,
    /// Whether the journal is written.
    pub append_only: bool,
    pub append_fsync: Fsync,
    /// The growth of the journal that starts a rewrite. 0 means never.
    pub rewrite_percentage: u64,
    pub rewrite_bytes_min: u64,
    pub stops_writes_on_save_error: bool,
    pub rdb_compression: bool,
    pub rdb_flavour: RdbFlavour,
    /// Whether expiry and eviction are suspended for an import.
    pub import_mode: bool,
    /// `replicaof` skips the keys of types that Ringlane lacks.
    pub skips_unsupported: bool,
    /// The host and port of the Redis or Valkey that this server replicates.
    pub replica_of: Option<(String, u16)>,
    pub primary_user: Option<String>,
    /// This must not be logged.
    pub primary_password: Option<String>,
    pub http: HttpSettings,
    pub alerts: AlertSettings,
}

/// What HTTP allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpSettings {
    /// Names of this server, `announce-host` included.
    pub hosts: Vec<String>,
    /// Origins of pages that may use it; `*` is all.
    pub origins: Vec<String>,
    pub connections_max: usize,
    pub streams_max: usize,
    pub head_bytes_max: usize,
    pub body_bytes_max: usize,
    /// Of bodies and answers together.
    pub memory_bytes_max: usize,
    pub timeout_seconds: u32,
}

/// The values that are read once.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct StartSettings {
    /// The addresses of the main port and the lane ports. Empty if the server listens only on a Unix socket.
    pub bind: Vec<BindAddress>,
    /// The main port, which identifies the node and from which other ports derive. Unless `has_plain_ports`, it
    /// is the TLS port.
    pub port: u16,
    /// Whether the main port and the lane ports are opened without TLS. It is false for `port 0` with `tls-port`.
    pub has_plain_ports: bool,
    pub tls_port: Option<u16>,
    /// With None, the system chooses the TLS ports of the lanes.
    pub tls_lane_port_base: Option<u16>,
    /// Whether these ports were configured explicitly.
    pub tls_lane_ports_are_given: bool,
    pub http_tls: bool,
    pub acl_file: Option<PathBuf>,
    pub unix_socket: Option<UnixSocket>,
    pub memcached_socket: Option<UnixSocket>,
    pub tcp_backlog: u32,
    /// None: no HTTP.
    pub http: Option<HttpPort>,
    pub lanes: usize,
    pub io: Io,
    /// CPUs to pin lanes to; with more lanes than cores they are shared in turn. None: the kernel
    /// places the lanes.
    pub cores: Vec<usize>,
    /// None: ports that the system chooses.
    pub lane_port_base: Option<u16>,
    /// Whether these ports were configured explicitly.
    pub lane_ports_are_given: bool,
    /// Whether the lane ports, with and without TLS, listen only on loopback, whatever `bind` says.
    pub lane_ports_are_local: bool,
    pub databases: u8,
    /// None: the node serves alone.
    pub cluster: Option<ClusterSettings>,
    /// It speaks TLS unless `has_plain_ports`.
    pub role_port: Option<u16>,
    /// These are 0 if the system is to choose them.
    pub memcached_port: Option<u16>,
    pub memcached_tls_port: Option<u16>,
    pub sentinel: Option<SentinelSettings>,
    /// Where relative paths begin.
    pub directory: PathBuf,
    /// The name of the snapshot. Like the next two names, it is a single path component.
    pub rdb_file_name: String,
    /// The name of Redis's append-only file, which is only read.
    pub append_file_name: String,
    /// The name of Redis's directory of append-only files, which is only read.
    pub append_directory_name: String,
    pub damaged_files: DamagedFiles,
    /// A node that bootstraps a cluster keeps the keys of its standalone files.
    pub adopts_keys: bool,
    /// With None, no value is spilled to disk.
    pub cold: Option<ColdSettings>,
    pub test_values: TestValues,
    /// None: standard error.
    pub logfile: Option<PathBuf>,
    pub defaults: Defaults,
    pub daemonize: bool,
    pub pidfile: Option<PathBuf>,
    pub renames: RenameRules,
    pub origins: Vec<OriginSettings>,
}

/// How a node finds others, and others find it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterSettings {
    /// The main ports of the nodes, as `host` or `host:port`. It is empty if `join` has only separators.
    pub join: Vec<String>,
    /// None: as far above `port` as on the other nodes.
    pub node_port: Option<u16>,
    pub announce_host: Option<String>,
    /// Its part of the data, against the others'.
    pub weight: u64,
    /// The name of the layout.
    pub layout: &'static str,
}

/// The listener for Sentinel clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentinelSettings {
    pub port: u16,
    /// The names under which clients ask for the primary.
    pub names: Vec<String>,
}

impl SentinelSettings {
    fn of(values: &Values) -> Option<Self> {
        let port = values.integer(Id::SentinelPort) as u16;
        let names =
            values.text(Id::SentinelNames).split([',', ' ', '\t']).filter(|name| !name.is_empty());
        (port > 0).then(|| Self { port, names: names.map(str::to_owned).collect() })
    }
}

/// A socket in the file system.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnixSocket {
    pub path: PathBuf,
    /// None: as the umask leaves them.
    pub permissions: Option<u32>,
    /// By name or number. None: the process's own.
    pub group: Option<String>,
}

/// The HTTP listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HttpPort {
    pub bind: Vec<BindAddress>,
    /// 0: one that the system chooses.
    pub port: u16,
    /// Whether this port was configured explicitly.
    pub port_is_given: bool,
}

impl HttpPort {
    fn of(values: &Values, port: u16) -> Option<Self> {
        let Value::Addresses(bind) = values.value(Id::HttpBind) else {
            unreachable!("the kind of the table");
        };
        let (port, port_is_given) = match values.text(Id::HttpPort) {
            AUTO if !listens_on_tcp(values) => return None,
            AUTO if port == 0 => (0, false),
            AUTO => (port.checked_add(HTTP_PORT_OFFSET).unwrap_or(0), false),
            given => (given.parse().expect("the kind allows ports alone"), true),
        };
        (port > 0 || !port_is_given).then(|| Self { bind: bind.clone(), port, port_is_given })
    }
}

/// A port that is None if it is disabled, and 0 if the system is to choose it.
pub(crate) fn optional_port(values: &Values, id: Id) -> Option<u16> {
    match values.text(id) {
        AUTO => Some(0),
        given => given.parse().ok().filter(|port| *port > 0),
    }
}

/// The default offset of the HTTP port from `port`.
const HTTP_PORT_OFFSET: u16 = 2000;

/// The default offset of the first lane port from `port`.
const LANE_PORT_OFFSET: u16 = 1000;

fn pack_limits(values: &Values) -> PackLimits {
    let entries = |id| values.integer(id) as usize;
    let bytes = |id| values.bytes(id) as usize;
    PackLimits {
        hash_max_listpack_entries: entries(Id::HashMaxListpackEntries),
        hash_max_listpack_value: bytes(Id::HashMaxListpackValue),
        set_max_intset_entries: entries(Id::SetMaxIntsetEntries),
        set_max_listpack_entries: entries(Id::SetMaxListpackEntries),
        set_max_listpack_value: bytes(Id::SetMaxListpackValue),
        zset_max_listpack_entries: entries(Id::ZsetMaxListpackEntries),
        zset_max_listpack_value: bytes(Id::ZsetMaxListpackValue),
        list_max_listpack_size: values.integer(Id::ListMaxListpackSize) as i32,
        stream_node_max_bytes: bytes(Id::StreamNodeMaxBytes),
        stream_node_max_entries: entries(Id::StreamNodeMaxEntries),
    }
}

/// As in Redis, port 0 together with a Unix socket disables TCP.
fn listens_on_tcp(values: &Values) -> bool {
    main_port(values) != 0
        || [Id::Unixsocket, Id::MemcachedUnixsocket].iter().all(|id| values.text(*id).is_empty())
}

fn main_port(values: &Values) -> u16 {
    match values.integer(Id::Port) as u16 {
        0 => tls::port(values).unwrap_or(0),
        port => port,
    }
}

/// The first of the lanes' ports, if all of them fit at `offset` above `port`.
fn lane_ports_above(values: &Values, port: u16, offset: u16) -> Option<u16> {
    let lanes = values.integer(Id::Lanes) as u16;
    port.checked_add(offset).filter(|base| base.checked_add(lanes - 1).is_some())
}

fn lane_port_base(values: &Values) -> Option<u16> {
    match (values.integer(Id::LanePortBase) as u16, main_port(values)) {
        (0, 0) => None,
        (0, port) => lane_ports_above(values, port, LANE_PORT_OFFSET),
        (base, _) => Some(base),
    }
}

fn tls_lane_port_base(values: &Values) -> Option<u16> {
    tls::port(values)?;
    match (values.integer(Id::TlsLanePortBase) as u16, values.integer(Id::Port)) {
        (0, 0) => lane_port_base(values),
        (0, _) => {
            lane_ports_above(values, lane_port_base(values)?, values.integer(Id::Lanes) as u16)
        }
        (base, _) => Some(base),
    }
}

/// From where on a number is out of the ordinary; 0: never.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertSettings {
    pub latency_us: u64,
    pub hit_percent: u64,
    pub memory_percent: u64,
    pub refused_writes: u64,
    pub evictions_percent: u64,
    pub rejected_connections: u64,
    pub stalls: u64,
    pub hangs: u64,
    pub shards: u64,
    pub copies: u64,
    pub links: u64,
    pub zones: u64,
    pub lost_shards: u64,
    pub lag_ms: u64,
    pub slow_ms: u64,
    pub nodes: u64,
    pub persistence: u64,
    pub cold_disk: u64,
    pub cold_evictions: u64,
    pub cold_latency_us: u64,
    pub certificate_days: u64,
    pub origins: u64,
    pub outbox_seconds: u64,
    pub origin_refusals: u64,
    pub dropped_writes: u64,
    pub region_links: u64,
    pub region_lag_ms: u64,
    pub region_conflicts: u64,
    pub region_resets: u64,
    pub region_tombstones_percent: u64,
    pub region_clock_ms: u64,
    /// The webhook for alerts. Without one, alerts are only logged.
    pub webhook: Option<WebAddress>,
}

impl AlertSettings {
    fn of(values: &Values) -> Self {
        let number = |id| values.integer(id) as u64;
        Self {
            latency_us: number(Id::AlertLatency),
            hit_percent: number(Id::AlertHitRatio),
            memory_percent: number(Id::AlertMemory),
            refused_writes: number(Id::AlertRefusedWrites),
            evictions_percent: number(Id::AlertEvictions),
            rejected_connections: number(Id::AlertRejectedConnections),
            stalls: number(Id::AlertStalls),
            hangs: number(Id::AlertHangs),
            shards: number(Id::AlertShards),
            copies: number(Id::AlertCopies),
            links: number(Id::AlertLinks),
            zones: number(Id::AlertZones),
            lost_shards: number(Id::AlertLostShards),
            lag_ms: number(Id::AlertLagMs),
            slow_ms: number(Id::AlertSlowMs),
            nodes: number(Id::AlertNodes),
            persistence: number(Id::AlertPersistence),
            cold_disk: number(Id::AlertColdDisk),
            cold_evictions: number(Id::AlertColdEvictions),
            cold_latency_us: number(Id::AlertColdLatency),
            certificate_days: number(Id::AlertCertificate),
            origins: number(Id::AlertOrigins),
            outbox_seconds: number(Id::AlertOutbox),
            origin_refusals: number(Id::AlertOriginRefusals),
            dropped_writes: number(Id::AlertDroppedWrites),
            region_links: number(Id::AlertRegionLinks),
            region_lag_ms: number(Id::AlertRegionLag),
            region_conflicts: number(Id::AlertRegionConflicts),
            region_resets: number(Id::AlertRegionResets),
            region_tombstones_percent: number(Id::AlertRegionTombstones),
            region_clock_ms: number(Id::AlertRegionClock),
            webhook: WebAddress::parse(values.text(Id::AlertWebhook)),
        }
    }
}

impl HttpSettings {
    fn of(values: &Values) -> Self {
        let words = |id| values.text(id).split_whitespace().map(str::to_ascii_lowercase);
        let bytes = |id| usize::try_from(values.bytes(id)).unwrap_or(usize::MAX);
        Self {
            hosts: words(Id::HttpHosts).chain(words(Id::AnnounceHost)).collect(),
            origins: words(Id::HttpOrigins).collect(),
            connections_max: values.integer(Id::HttpConnectionsMax) as usize,
            streams_max: values.integer(Id::HttpStreamsMax) as usize,
            head_bytes_max: bytes(Id::HttpHeadMax),
            body_bytes_max: bytes(Id::HttpBodyMax),
            memory_bytes_max: bytes(Id::HttpMemoryMax),
            timeout_seconds: values.integer(Id::HttpTimeout) as u32,
        }
    }
}

impl ClusterSettings {
    fn of(values: &Values) -> Option<Self> {
        let join = values.text(Id::Join);
        let names = join.split([',', ' ', '\t']).filter(|name| !name.is_empty());
        let host = values.text(Id::AnnounceHost);
        let weight = values.integer(Id::NodeWeight) as u64;
        (!join.is_empty()).then(|| Self {
            join: names.map(str::to_owned).collect(),
            node_port: Some(values.integer(Id::NodePort) as u16).filter(|port| *port > 0),
            announce_host: (!host.is_empty()).then(|| host.to_owned()),
            weight: if weight > 0 { weight } else { values.bytes(Id::Maxmemory).max(1) },
            layout: values.choice(Id::Layout),
        })
    }
}

/// Bytes, or a share of something.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    Bytes(u64),
    /// Of `maxmemory`.
    Percent(u64),
}

impl LiveSettings {
    /// What all clients' buffers together may take. None: no bound, as for a share of no limit.
    pub fn clients_bytes_max(&self) -> Option<u64> {
        match self.maxmemory_clients {
            Bound::Bytes(bytes) => Some(bytes).filter(|bytes| *bytes > 0),
            Bound::Percent(percent) => {
                self.maxmemory.map(|limit| (u128::from(limit) * u128::from(percent) / 100) as u64)
            }
        }
    }

    #[allow(clippy::too_many_lines, reason = "it has one entry for each setting")]
    pub(crate) fn of(values: &Values) -> Self {
        let text = |id| Some(values.text(id).to_owned()).filter(|text| !text.is_empty());
        let seconds = |id| u32::try_from(values.integer(id)).ok().filter(|seconds| *seconds > 0);
        Self {
            maxmemory: Some(values.bytes(Id::Maxmemory)).filter(|bytes| *bytes > 0),
            policy: Policy::parse(values.choice(Id::MaxmemoryPolicy)).expect("a choice of Policy"),
            cold_read_timeout_ms: values.integer(Id::ColdReadTimeout) as u32,
            maxmemory_clients: values.bound(Id::MaxmemoryClients),
            maxclients: values.integer(Id::Maxclients) as usize,
            memcached_item_bytes_max: values.bytes(Id::MemcachedItemMax) as usize,
            memcached_class: text(Id::MemcachedClass),
            timeout_seconds: seconds(Id::Timeout),
            tcp_keepalive_seconds: seconds(Id::TcpKeepalive),
            requirepass: Secret::of(values),
            users: Arc::clone(values.users.current()),
            acl_log_entries_max: values.integer(Id::AcllogMaxLen) as usize,
            acl_pubsub_default: crate::users::pubsub_default(values),
            shares_default_user: values.users.shares_default(),
            tls: tls::options(values),
            tls_reload_seconds: Some(values.integer(Id::TlsAutoReloadInterval) as u64)
                .filter(|seconds| *seconds > 0),
            node_tls: values.flag(Id::NodeTls),
            tls_cluster: values.flag(Id::TlsCluster) && tls::port(values).is_some(),
            tls_replication: values.flag(Id::TlsReplication) && tls::port(values).is_some(),
            cluster_passwords: crate::conf::words(values.text(Id::ClusterPassword).as_bytes())
                .expect("the kind has read it")
                .into_iter()
                .map(Secret)
                .collect(),
            failure_timeout_ms: values.integer(Id::FailureTimeout) as u32,
            allows_reads_when_down: values.flag(Id::ClusterAllowReadsWhenDown),
            closes_when_down: values.flag(Id::ClusterCloseWhenDown),
            link_compression: values.flag(Id::LinkCompression),
            forget_after_seconds: values.integer(Id::ForgetAfter) as u32,
            splits_transactions: values.flag(Id::SplitTransactions),
            balances_load: values.flag(Id::BalanceLoad),
            evicts_on_shutdown: values.flag(Id::EvictOnShutdown),
            relieves_slow_nodes: values.flag(Id::RelieveSlowNodes),
            abandon_shards_after_seconds: values.integer(Id::AbandonShardsAfter) as u32,
            primary_timeout_ms: values.integer(Id::PrimaryTimeout).try_into().ok(),
            scale_hit_percent: values.integer(Id::ScaleHitRatio) as u8,
            scale_window_seconds: values.integer(Id::ScaleWindow) as u32,
            copies: values.choice(Id::Copies).parse().expect("every choice is a number"),
            availability_zone: values.text(Id::AvailabilityZone).to_owned(),
            protected_mode: values.flag(Id::ProtectedMode),
            slowlog_log_slower_than_us: u64::try_from(values.integer(Id::SlowlogLogSlowerThan))
                .ok(),
            slowlog_max_len: values.integer(Id::SlowlogMaxLen) as usize,
            latency_tracking: values.flag(Id::LatencyTracking),
            latency_percentiles: values
                .text(Id::LatencyTrackingInfoPercentiles)
                .split_whitespace()
                .map(str::to_owned)
                .collect(),
            latency_monitor_threshold_ms: u64::try_from(
                values.integer(Id::LatencyMonitorThreshold),
            )
            .ok()
            .filter(|threshold| *threshold > 0),
            miss_ratio_curve: values.flag(Id::MissRatioCurve),
            notify_keyspace_events: values.notices(Id::NotifyKeyspaceEvents),
            tracking_table_keys_max: Some(values.integer(Id::TrackingTableMaxKeys) as usize)
                .filter(|keys| *keys > 0),
            output_limits: values.buffer_limits(Id::ClientOutputBufferLimit),
            script_time_ms: values.integer(Id::ScriptTimeLimit) as u64,
            script_instructions: values.integer(Id::ScriptInstructionLimit) as u64,
            script_memory_bytes: usize::try_from(values.bytes(Id::ScriptMemoryLimit))
                .unwrap_or(usize::MAX),
            is_script_memory_strict: values.is_script_memory_given,
            script_allow_undeclared_keys: values.flag(Id::ScriptAllowUndeclaredKeys),
            proto_max_bulk_bytes: values.bytes(Id::ProtoMaxBulkLen) as usize,
            client_query_buffer_bytes: values.bytes(Id::ClientQueryBufferLimit) as usize,
            offload_elements_max: Some(values.integer(Id::OffloadElements) as usize)
                .filter(|elements| *elements > 0),
            transaction_commands_max: values.integer(Id::TransactionCommandsMax) as usize,
            transaction_bytes_max: values.bytes(Id::TransactionBytesMax) as usize,
            databases: values.integer(Id::Databases) as u8,
            keep_last_updated: values.flag(Id::KeepLastUpdated),
            evicts_by_size: values.flag(Id::EvictBySize),
            classes: values.definitions.classes.clone(),
            regions: values.definitions.regions.clone(),
            region_ready_timeout_seconds: values.integer(Id::RegionReadyTimeout) as u64,
            outbox_bytes_max: Some(values.bytes(Id::OutboxMax)).filter(|bytes| *bytes > 0),
            hot_copies: values.flag(Id::HotCopies),
            consolidates_lanes: values.flag(Id::ConsolidateLanes),
            pack_limits: pack_limits(values),
            hll_sparse_max_bytes: values.bytes(Id::HllSparseMaxBytes) as usize,
            default_reads: values.choice(Id::DefaultReads).to_owned(),
            reads_lag_ms_max: values.integer(Id::ReadsMaxLag) as u32,
            advertise: match values.choice(Id::Advertise) {
                // There are no lane ports to redirect clients to.
                _ if !listens_on_tcp(values) => Advertise::Off,
                "auto" if are_lane_ports_local(values) => Advertise::Off,
                "auto" => Advertise::Auto,
                "node" => Advertise::Node,
                "lanes" => Advertise::Lanes,
                _ => Advertise::Off,
            },
            log_level: match values.choice(Id::Loglevel) {
                "debug" => LogLevel::Debug,
                "verbose" => LogLevel::Verbose,
                "notice" => LogLevel::Notice,
                "warning" => LogLevel::Warning,
                _ => LogLevel::Nothing,
            },
            shutdown_timeout_seconds: seconds(Id::ShutdownTimeout).unwrap_or(0),
            save_points: persistence::save_points(values),
            append_only: values.flag(Id::Appendonly),
            append_fsync: Fsync::of(values),
            rewrite_percentage: values.integer(Id::AutoAofRewritePercentage) as u64,
            rewrite_bytes_min: values.bytes(Id::AutoAofRewriteMinSize),
            stops_writes_on_save_error: values.flag(Id::StopWritesOnBgsaveError),
            rdb_compression: values.flag(Id::Rdbcompression),
            rdb_flavour: RdbFlavour::of(values),
            import_mode: values.flag(Id::ImportMode),
            skips_unsupported: values.flag(Id::SkipUnsupported),
            replica_of: persistence::primary(values),
            primary_user: text(Id::Primaryuser),
            primary_password: text(Id::Primaryauth),
            http: HttpSettings::of(values),
            alerts: AlertSettings::of(values),
        }
    }
}

impl StartSettings {
    pub(crate) fn of(values: &Values, machine: &Machine) -> Self {
        let port = main_port(values);
        let has_plain_ports = i64::from(port) == values.integer(Id::Port);
        let lanes = values.integer(Id::Lanes) as u16;
        let text = |id| Some(values.text(id)).filter(|text| !text.is_empty());
        let path = |id| values.path(id);
        let permissions = u32::from_str_radix(values.text(Id::Unixsocketperm), 8);
        let permissions = permissions.ok().filter(|permissions| *permissions > 0);
        let group = || text(Id::Unixsocketgroup).map(str::to_owned);
        let socket = |id| path(id).map(|path| UnixSocket { path, permissions, group: group() });
        let (Value::Addresses(bind), Value::Cores(cores)) =
            (values.value(Id::Bind), values.value(Id::Cores))
        else {
            unreachable!("kinds of the table");
        };
        let chosen = !cores.is_empty();
        let cores = if chosen || !machine.is_filled_by(usize::from(lanes)) {
            cores
        } else {
            &machine.cores
        };
        Self {
            bind: if listens_on_tcp(values) { bind.clone() } else { Vec::new() },
            port,
            has_plain_ports,
            tls_port: tls::port(values),
            tls_lane_port_base: tls_lane_port_base(values),
            tls_lane_ports_are_given: values.integer(Id::TlsLanePortBase) != 0
                || values.integer(Id::LanePortBase) != 0,
            http_tls: values.flag(Id::HttpTls),
            acl_file: path(Id::Aclfile),
            unix_socket: socket(Id::Unixsocket),
            memcached_socket: socket(Id::MemcachedUnixsocket),
            tcp_backlog: values.integer(Id::TcpBacklog) as u32,
            http: HttpPort::of(values, port),
            lanes: values.integer(Id::Lanes) as usize,
            io: match values.choice(Id::Io) {
                "uring" => Io::Uring,
                "epoll" => Io::Epoll,
                _ => Io::Auto,
            },
            cores: cores.clone(),
            lane_port_base: lane_port_base(values),
            lane_ports_are_given: values.integer(Id::LanePortBase) != 0,
            lane_ports_are_local: are_lane_ports_local(values),
            databases: values.integer(Id::Databases) as u8,
            rdb_file_name: persistence::file_name(values, Id::Dbfilename),
            append_file_name: persistence::file_name(values, Id::Appendfilename),
            append_directory_name: persistence::file_name(values, Id::Appenddirname),
            damaged_files: DamagedFiles::of(values),
            adopts_keys: values.flag(Id::AdoptKeys),
            cold: ColdSettings::of(values),
            test_values: values.test_switch,
            cluster: ClusterSettings::of(values),
            role_port: Some(values.integer(Id::RolePort) as u16).filter(|port| *port > 0),
            memcached_port: optional_port(values, Id::MemcachedPort),
            memcached_tls_port: optional_port(values, Id::MemcachedTlsPort),
            sentinel: SentinelSettings::of(values),
            directory: values.text(Id::Dir).into(),
            logfile: path(Id::Logfile),
            defaults: Defaults::of(values),
            daemonize: values.flag(Id::Daemonize),
            pidfile: path(Id::Pidfile),
            origins: values.definitions.origins.clone(),
            renames: RenameRules::parse(values.text(Id::RenameCommand))
                .expect("the kind has read it"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_matches_itself_alone_and_is_never_printed() {
        let secret = Secret("abab".to_owned());
        for (given, expected) in
            [("abab", true), ("ab", false), ("", false), ("ababab", false), ("abac", false)]
        {
            assert_eq!(secret.matches(given.as_bytes()), expected, "{given:?}");
        }
        assert_eq!(format!("{secret:?}"), "(secret)");
    }
}
