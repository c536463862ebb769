//! Defines the table of settings, with one row for each. The command line, the variables, the file, CONFIG, the
//! help and `docs/settings.md` derive from it, and no other code compares a setting's name. The settings of Redis
//! that have no effect are in `inert.rs`.

use ringlane_store::Policy;

use crate::defaults::Defaults;
use crate::inert::INERT;
use crate::kind::{AUTO, Kind};

/// What the host gives this process, after affinity masks and control groups.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    /// CPUs this process may run on, ascending.
    pub cores: Vec<usize>,
    /// How many of them the CPU quota really gives, at least 1.
    pub cpus: usize,
    /// The smaller of the host's memory and the control group's limit.
    pub memory_bytes: u64,
}

impl Machine {
    /// `percent` of the memory, in bytes.
    pub fn share(&self, percent: u64) -> u64 {
        let bytes = u128::from(self.memory_bytes) * u128::from(percent) / 100;
        u64::try_from(bytes).unwrap_or(u64::MAX)
    }

    /// Whether this many lanes use every CPU, so that they can be pinned. With spare CPUs or a CPU quota,
    /// the pinned lanes of several servers could compete for the same CPUs while others are idle.
    pub fn is_filled_by(&self, lanes: usize) -> bool {
        self.cpus == self.cores.len() && lanes >= self.cores.len()
    }
}

/// The share of the memory that `maxmemory` takes by default, in percent.
const MEMORY_SHARE: u64 = 80;

/// Whether a running server takes a new value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum When {
    /// `CONFIG SET` changes it.
    Live,
    /// Read once at the start.
    Start,
    /// As `Start`, and `CONFIG` does not know it: it can only be given at the start.
    Load,
}

/// Headings of the help and of the reference page.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Group {
    Network,
    Http,
    Lanes,
    Cluster,
    Regions,
    Memory,
    Types,
    Limits,
    Scripts,
    Access,
    Tls,
    Observing,
    Alerts,
    Process,
    Persistence,
    Migration,
    /// What has no effect: the rows of `inert.rs`.
    Inert,
}

impl Group {
    /// Those of settings that have an effect.
    pub const ALL: [Self; 16] = [
        Self::Network,
        Self::Http,
        Self::Lanes,
        Self::Cluster,
        Self::Regions,
        Self::Memory,
        Self::Types,
        Self::Limits,
        Self::Scripts,
        Self::Access,
        Self::Tls,
        Self::Observing,
        Self::Alerts,
        Self::Process,
        Self::Persistence,
        Self::Migration,
    ];

    pub fn title(self) -> &'static str {
        match self {
            Self::Network => "Network",
            Self::Http => "HTTP",
            Self::Lanes => "Lanes",
            Self::Cluster => "Cluster",
            Self::Regions => "Regions",
            Self::Memory => "Memory",
            Self::Types => "Encoding of collections",
            Self::Limits => "Limits",
            Self::Scripts => "Scripts and functions",
            Self::Access => "Security",
            Self::Tls => "TLS",
            Self::Observing => "Monitoring and logging",
            Self::Alerts => "Alerts",
            Self::Process => "Process",
            Self::Persistence => "Persistence",
            Self::Migration => "Migration from Redis or Valkey",
            Self::Inert => "Redis and Valkey settings that have no effect",
        }
    }
}

/// The default value of a setting.
#[derive(Clone, Copy)]
pub enum Preset {
    Fixed(&'static str),
    /// The default depends on the host. `words` describes it in the help.
    Machine {
        value: fn(&Machine) -> String,
        words: &'static str,
    },
}

impl Preset {
    /// As a text that the row's kind reads.
    pub fn text(self, machine: &Machine) -> String {
        match self {
            Self::Fixed(text) => text.to_owned(),
            Self::Machine { value, .. } => value(machine),
        }
    }

    /// The default as the help shows it.
    pub fn words(self) -> &'static str {
        match self {
            Self::Fixed(text) => text,
            Self::Machine { words, .. } => words,
        }
    }
}

/// One setting.
#[derive(Clone, Copy)]
pub struct Row {
    /// Where its value stands among all values.
    pub position: usize,
    pub name: &'static str,
    pub group: Group,
    pub when: When,
    pub kind: Kind,
    pub default: Preset,
    /// The description for `--help` and the reference page, without its final full stop.
    pub meaning: &'static str,
}

impl Row {
    pub fn is(&self, id: Id) -> bool {
        self.position == id as usize
    }

    /// Whether an environment variable can set it. Installations use `RINGLANE_USER` for the account of the process.
    pub fn has_variable(&self) -> bool {
        !self.is(Id::User) && (self.when != When::Load || self.group != Group::Inert)
    }
}

macro_rules! settings {
    ($($id:ident $name:literal $group:ident $when:ident $kind:expr, $default:expr, $meaning:literal;)*) => {
        /// Which setting: its position in the table.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        pub enum Id { $($id),* }

        /// All settings that have an effect, by group.
        pub const ROWS: &[Row] = &[$(Row {
            position: Id::$id as usize,
            name: $name,
            group: Group::$group,
            when: When::$when,
            kind: $kind,
            default: $default,
            meaning: $meaning,
        }),*];
    };
}

use Kind::{
    Addresses, BufferLimits, CappedInteger, CappedMemory, Choice, ClampedInteger, ClampedMemory,
    Cores, Flag, Host, Integer, Memory, MemoryOrPercent, MemoryOrShare, Notices, Passwords,
    Percentiles, Permissions, Port, SavePoints, Text, WebPage, Words,
};
use Preset::{Fixed, Machine as OfMachine};

/// Longest time in seconds that a setting takes: 10 years.
const SECONDS_MAX: i64 = 315_360_000;
/// The greatest lag that a connection can allow its reads from replicas.
pub const READS_LAG_MS_MAX: i64 = 3_600_000;
const MB: u64 = 1 << 20;
const LANES_MAX: usize = 256;
/// The most elements that a setting may allow in one packed block. A block never exceeds 16 KiB regardless.
const PACKED_MAX: i64 = 1_000_000;

settings! {
    Bind "bind" Network Start Addresses, Fixed("127.0.0.1 -::1"),
        "Sets the addresses to listen on. `*` means every IPv4 address and `::*` every IPv6 address. An address with a leading `-` is skipped if the host does not have it. With `join` and a password, the default is every address";
    Port "port" Network Start Integer { min: 0, max: 65535 }, Fixed("6379"),
        "Sets the main port, which accepts any key. With 0 the system chooses a port and the server prints it, or no port is opened if `unixsocket`, `memcached-unixsocket` or `tls-port` is set";
    Unixsocket "unixsocket" Network Start Text, Fixed(""),
        "Sets the path of a Unix socket that accepts any key, like the main port. If it is empty, no socket is opened";
    Unixsocketperm "unixsocketperm" Network Start Permissions, Fixed("0"),
        "Sets the permissions of the Unix sockets in octal, such as 770. With 0 the umask decides";
    Unixsocketgroup "unixsocketgroup" Network Start Text, Fixed(""),
        "Sets the group that owns the Unix sockets, by name or number. If it is empty, the group of the process owns them";
    MemcachedPort "memcached-port" Network Start Port, Fixed("0"),
        "Sets the port for memcached's protocols, usually 11211, at the addresses of the main port. 0 disables it, and `auto` lets the system choose";
    MemcachedTlsPort "memcached-tls-port" Network Start Port, Fixed("0"),
        "Sets the port for memcached's protocols with TLS. 0 disables it, and `auto` lets the system choose";
    MemcachedUnixsocket "memcached-unixsocket" Network Start Text, Fixed(""),
        "Sets the path of a Unix socket for memcached's protocols. If it is empty, no socket is opened";
    MemcachedItemMax "memcached-item-max" Network Live Memory { min: 1024, max: 512 * MB }, Fixed("1mb"),
        "Limits the size of a value that is written through a memcached port";
    MemcachedClass "memcached-class" Network Live Text, Fixed(""),
        "Names the class whose prefix the keys of the memcached ports get, and which `flush_all` invalidates. If it is empty, these ports use and flush all of database 0";
    TcpBacklog "tcp-backlog" Network Start Integer { min: 0, max: i32::MAX as i64 }, Fixed("511"),
        "Limits the connections that may wait to be accepted on each listening socket. The kernel caps it at net.core.somaxconn";
    TcpKeepalive "tcp-keepalive" Network Live ClampedInteger { min: 0, max: SECONDS_MAX }, Fixed("300"),
        "Sends TCP keepalive probes after a connection has been silent for this many seconds. 0 disables them";
    Timeout "timeout" Network Live ClampedInteger { min: 0, max: SECONDS_MAX }, Fixed("0"),
        "Closes a connection after it has been idle for this many seconds. 0 disables the timeout";
    Maxclients "maxclients" Network Live CappedInteger { min: 1, max: 1_000_000 }, Fixed("10000"),
        "Limits the number of client connections, across all lanes. The server lowers it and logs a warning if the open file limit is too small";

    HttpPort "http-port" Http Start Port, Fixed(AUTO),
        "Sets the HTTP port, and 0 disables HTTP. `auto` uses `port` + 2000, or lets the system choose if `port` is 0 or that port is unavailable. `auto` opens no port if the server listens only on a Unix socket";
    HttpBind "http-bind" Http Start Addresses, Fixed("127.0.0.1 -::1"),
        "Sets the addresses to listen on for HTTP, in the syntax of `bind`. Set `requirepass` as well if other hosts can reach them";
    HttpHosts "http-hosts" Http Live Words, Fixed(""),
        "Lists the host names that HTTP requests may use while no password is set, in addition to localhost, IP addresses and `announce-host`. Other names are refused, to prevent DNS rebinding attacks";
    HttpOrigins "http-origins" Http Live Words, Fixed(""),
        "Lists the origins whose web pages may use the HTTP API (CORS), such as https://app.example.com. `*` allows every origin, and an empty value allows none";
    HttpConnectionsMax "http-connections-max" Http Live Integer { min: 1, max: 100_000 }, Fixed("4096"),
        "Limits the number of HTTP connections. Further connections get status 503 and are closed";
    HttpStreamsMax "http-streams-max" Http Live Integer { min: 0, max: 100_000 }, Fixed("1000"),
        "Limits the number of open event streams, such as SUBSCRIBE over HTTP. Each stream also counts towards `maxclients`";
    HttpHeadMax "http-head-max" Http Live Memory { min: 8192, max: MB }, Fixed("80kb"),
        "Limits the combined size of the request line and the headers of an HTTP request";
    HttpBodyMax "http-body-max" Http Live Memory { min: 1024, max: 1024 * MB }, Fixed("32mb"),
        "Limits the size of the body of an HTTP request";
    HttpMemoryMax "http-memory-max" Http Live Memory { min: MB, max: u64::MAX }, Fixed("256mb"),
        "Limits the total memory for HTTP request bodies and responses. A request that would exceed it gets status 503";
    HttpTimeout "http-timeout" Http Live Integer { min: 1, max: 3600 }, Fixed("30"),
        "Sets the seconds that an HTTP client has to send its headers, to send its body, and to read each part of the response. A command that takes longer to reply, such as BLPOP, is cancelled";

    Lanes "lanes" Lanes Start Integer { min: 1, max: LANES_MAX as i64 },
        OfMachine { value: |machine| machine.cpus.min(LANES_MAX).to_string(), words: "one per CPU that the affinity mask and the CPU quota allow, up to 256" },
        "Sets the number of lanes. A lane is a thread that serves clients and owns a part of the keyspace";
    Io "io" Lanes Start Choice(|| vec!["auto", "uring", "epoll"]), Fixed(AUTO),
        "Selects the I/O interface of the lanes. `uring` uses io_uring. `epoll` works with any kernel and container, but costs a system call for each read and each send. `auto` uses io_uring if it is permitted, and epoll otherwise";
    Cores "cores" Lanes Start Cores, Fixed(AUTO),
        "Lists the CPUs to which the lanes are pinned, in order. `auto` pins them only if there is no CPU quota and there are at least as many lanes as CPUs in the affinity mask";
    LanePortBase "lane-port-base" Lanes Start Integer { min: 0, max: 65535 }, Fixed("0"),
        "Sets the port of the first lane, and the other lanes use the ports that follow. 0 starts at `port` + 1000, or chooses free ports if `port` is 0 or one of those ports is unavailable";
    HotCopies "hot-copies" Lanes Live Flag, Fixed("yes"),
        "Lets the reads of a frequently read string share lookups, or in the layout `spread` use short-lived copies on other lanes, so that one hot key does not overload its lane";
    ConsolidateLanes "consolidate-lanes" Lanes Live Flag, Fixed("yes"),
        "At light load, consolidates the connections on few lanes and lets those do the work of sleeping lanes, which saves waking their threads. It has no effect in the layout `spread`";
    Advertise "advertise" Lanes Live Choice(|| vec!["auto", "lanes", "node", "off"]), Fixed("auto"),
        "Selects how the server presents itself at the main port. With `auto` it appears as a standalone server, but gives cluster clients each lane as a primary with its own port. With `lanes` every client sees that cluster. With `node` clients see a cluster in which each node is one primary. With `off` the CLUSTER commands are refused";

    Join "join" Cluster Start Text, Fixed(""),
        "Lists the nodes of the cluster as host or host:port, with their main ports, separated by commas or spaces. A name may resolve to several nodes. Use the same list on every node. If it is empty, the server runs standalone";
    Layout "layout" Cluster Start Choice(|| vec!["spread", "single"]), Fixed("spread"),
        "Selects the layout of a new cluster. With `spread` every node is the primary of some shards. With `single` one node is the primary of all keys and behaves like a standalone server. A node that joins a cluster adopts its layout, which `ringlane cluster layout` changes";
    SplitTransactions "split-transactions" Cluster Live Flag, Fixed("no"),
        "Lets the main port of the layout `spread` run a transaction over several slots if it has no WATCH. The transaction is then atomic only within each slot. Give all nodes the same value";
    RolePort "role-port" Cluster Start Integer { min: 0, max: 65535 }, Fixed("0"),
        "Sets a port that behaves as a Redis primary or replica does, for the layout `single`. A replica answers writes there with READONLY, and the Sentinel port names this port instead of the main port. It speaks TLS if the server has only TLS ports. 0 disables it";
    SentinelPort "sentinel-port" Cluster Start Integer { min: 0, max: 65535 }, Fixed("0"),
        "Sets the port at which Sentinel clients can ask for the primary, usually 26379. It needs no password and gives no access to keys. 0 disables it";
    SentinelNames "sentinel-names" Cluster Start Words, Fixed("mymaster"),
        "Lists the names under which Sentinel clients find the primary, separated by commas or spaces";
    NodePort "node-port" Cluster Start Integer { min: 0, max: 65535 }, Fixed("0"),
        "Sets the port for other nodes and for `ringlane cluster`. 0 uses `port` + 10000";
    AnnounceHost "announce-host" Cluster Start Host, Fixed(""),
        "Sets the name or address at which other nodes and clients reach this node. If it is empty, the node announces the local address from which it reaches the other nodes";
    NodeWeight "node-weight" Cluster Start Integer { min: 0, max: i64::MAX }, Fixed("0"),
        "Sets this node's share of the shards, relative to the weights of the other nodes. 0 uses `maxmemory` as the weight";
    AvailabilityZone "availability-zone" Cluster Live Text, Fixed(""),
        "Names this node's zone, which is a group of nodes that may fail together. A cluster spreads the replicas of each shard and its voters over the zones, and clients can prefer replicas in their own. The first 255 bytes count";
    Copies "copies" Cluster Live Choice(|| vec!["1", "2", "3", "5"]), Fixed("3"),
        "Sets the number of replicas of each shard, including its primary. With 1, the keys of a node that fails are lost. Like `failure-timeout`, it applies to the whole cluster";
    ClusterPassword "cluster-password" Cluster Live Passwords, Fixed(""),
        "Sets the password of the node port, which other nodes and `ringlane cluster` must give. If it is empty, `requirepass` is used. To rotate it, give two passwords: the node accepts either, and tries them in order when it connects to other nodes";
    FailureTimeout "failure-timeout" Cluster Live Integer { min: 1000, max: 60_000 }, Fixed("2500"),
        "Sets the milliseconds without contact after which a node stops serving and its shards fail over. CONFIG SET at any node changes it for the whole cluster. A value given at startup applies only if the cluster has none yet";
    ClusterAllowReadsWhenDown "cluster-allow-reads-when-down" Cluster Live Flag, Fixed("no"),
        "Lets a node that has lost the majority answer `async` reads from its own replicas, and refuse writes at once. Such reads may be stale, even after an invalidation";
    ClusterCloseWhenDown "cluster-close-when-down" Cluster Live Flag, Fixed("no"),
        "Makes the main port close a connection instead of answering CLUSTERDOWN in the layout `single`, as `role-port` always does. Programs for one Redis server reconnect after that, but many treat CLUSTERDOWN as fatal";
    LinkCompression "link-compression" Cluster Live Flag, Fixed("no"),
        "Compresses the data that this server replicates to other nodes and regions. It costs CPU time, and is worthwhile where bandwidth is scarce or billed, such as between zones";
    DefaultReads "default-reads" Cluster Live Choice(|| vec!["primary", "fallback", "replica", "causal"]), Fixed("primary"),
        "Selects how new connections to this node's main port and HTTP port read, as `CLIENT READS` does. With `fallback`, a replica answers once the primary has been silent for 100 ms. With `replica` or `causal`, a read may miss recent writes of other connections, including those of the same connection pool";
    PrimaryTimeout "primary-timeout" Cluster Live Integer { min: -1, max: 600_000 }, Fixed("-1"),
        "Sets the milliseconds for which a command waits for a primary that is down or silent, before it gets CLUSTERDOWN or UNKNOWN. -1 waits for as long as a failover takes. A silent primary always gets 150 ms, and a planned handover 200 ms";
    ReadsMaxLag "reads-max-lag" Cluster Live Integer { min: 1, max: READS_LAG_MS_MAX }, Fixed("1000"),
        "Sets how many milliseconds a replica may lag and still answer a read, for connections that give no `MAXLAG`";
    ScaleHitRatio "scale-hit-ratio" Cluster Live Integer { min: 1, max: 100 }, Fixed("95"),
        "Sets the hit ratio, as a percentage, for which the gauge `cluster_nodes_wanted` sizes the cluster's memory. With 100, the gauge never falls so far that keys must be evicted. The Raft leader's value applies, so give all nodes the same one";
    ScaleWindow "scale-window" Cluster Live Integer { min: 1, max: 86_400 }, Fixed("60"),
        "Sets the seconds over which the load is averaged for each update of `cluster_nodes_wanted`. The Raft leader's value applies";
    ForgetAfter "forget-after" Cluster Live Integer { min: 0, max: SECONDS_MAX }, Fixed("600"),
        "Removes a node from the cluster after it has been down for this many seconds, if at least three other nodes remain and it does not hold the last replica of a shard. 0 disables this. Like `failure-timeout`, it applies to the whole cluster";
    EvictOnShutdown "evict-on-shutdown" Cluster Live Flag, Fixed("yes"),
        "With `copies 2` in the layout `spread`, lets the other nodes evict keys to make room for the replicas of a node that shuts down or fails. With `no`, replicas that do not fit are not copied for five minutes, so `quorum`, `strong`, locks and invalidations fail for their shards until the node is back. Give all nodes the same value";
    AbandonShardsAfter "abandon-shards-after" Cluster Live Integer { min: 0, max: SECONDS_MAX }, Fixed("0"),
        "Restarts a shard empty once all nodes with its replicas have been down for this many seconds. Until then its commands fail. 0 waits until a node returns or is removed, as a cluster with journals always does. Give all nodes the same value";
    RelieveSlowNodes "relieve-slow-nodes" Cluster Live Flag, Fixed("yes"),
        "Hands the primaries of a node that has been slow for 30 seconds to their replicas, until it has been well for five minutes. Give all nodes the same value";
    BalanceLoad "balance-load" Cluster Live Flag, Fixed("no"),
        "Lets the Raft leader hand primaries to in-sync replicas in the layout `spread`, to even out a lasting imbalance of load. No data is copied, but each handover flushes client-side caches. Turning it off hands these primaries back. Like `failure-timeout`, it applies to the whole cluster";

    Region "region" Regions Live Text, Fixed(""),
        "Names the region that this server or cluster forms, so that it can be linked with others. It can change only while there is no link. CONFIG SET at any node changes it for the whole cluster. A value given at startup applies only if the cluster has none yet";
    RegionUser "region-user" Regions Live Text, Fixed(""),
        "Sets the ACL user as which this server logs in to other regions. If it is empty, the user is `default`";
    RegionPassword "region-password" Regions Live Text, Fixed(""),
        "Sets the password with which this server logs in to other regions";
    RegionCaCertFile "region-ca-cert-file" Regions Live Text, Fixed(""),
        "Sets the PEM file with the certificate authorities against which other regions are verified. If it is empty, those of the system are used";
    RegionReadyTimeout "region-ready-timeout" Regions Live Integer { min: 1, max: SECONDS_MAX }, Fixed("30"),
        "Sets the seconds after which a new region reports that it is ready if it cannot sync with the others. A sync in progress has no time limit";

    Maxmemory "maxmemory" Memory Live MemoryOrPercent,
        OfMachine { value: |machine| machine.share(MEMORY_SHARE).to_string(), words: "80% of the memory of the host or the control group" },
        "Limits the resident memory of the process, which evicts keys to stay within it. In a cluster it covers all the replicas on the node. 0 means no limit";
    MaxmemoryPolicy "maxmemory-policy" Memory Live Choice(|| Policy::ALL.iter().map(|policy| policy.name()).collect()), Fixed("adaptive"),
        "Selects which keys are evicted when `maxmemory` is reached. `noeviction` refuses writes instead, and is the default with `defaults redis` or a configuration file in Redis's format. Symfony's tag-aware cache needs `noeviction` or a volatile policy such as `volatile-lru`";
    EvictBySize "evict-by-size" Memory Live Flag, Fixed("yes"),
        "Makes the policy `adaptive` evict large keys sooner than small ones that are used as often, which saves misses. Set `no` if a miss costs in proportion to its size, as when bandwidth is the limit";
    MaxmemoryClients "maxmemory-clients" Memory Live MemoryOrShare, Fixed("0"),
        "Limits the total memory of all client buffers, as a size or a percentage of `maxmemory`. Above the limit, the clients that use the most are disconnected. 0 means no limit";
    ColdSize "cold-size" Memory Start Memory { min: 0, max: u64::MAX }, Fixed("0"),
        "Sets the disk space for cold values, which is divided equally among the lanes. A string that would be evicted then moves to `cold-dir`, and its key stays in memory. 0 disables this";
    ColdDir "cold-dir" Memory Start Text, Fixed(""),
        "Sets the directory for cold values, which should be on an SSD and must support direct I/O. The files have no names and vanish when the server exits. A relative path begins at `dir`, which is also the default";
    ColdReadTimeout "cold-read-timeout" Memory Live Integer { min: 10, max: 600_000 }, Fixed("1000"),
        "Sets how many milliseconds the disk may make no progress before a read of a cold value fails. Its key is then evicted, and the client sees a miss";
    OutboxMax "outbox-max" Memory Live Memory { min: 0, max: u64::MAX }, Fixed("0"),
        "Limits the memory of writes that have not yet reached their origin. The limit is divided equally among origins and lanes, and writes above it get an OOM error. 0 means one eighth of `maxmemory`, or 256mb if `maxmemory` is 0";
    KeepLastUpdated "keep-last-updated" Memory Live Flag, Fixed("no"),
        "Records when each key was last written, for OBJECT LASTUPDATED and HTTP, at a cost of 8 bytes per key. With `no`, only keys with a version record it";
    Databases "databases" Memory Start CappedInteger { min: 1, max: 128 }, Fixed("16"),
        "Sets the number of databases that SELECT can choose from. A cluster with the layout `spread` has one";

    HashMaxListpackEntries "hash-max-listpack-entries" Types Live ClampedInteger { min: 0, max: PACKED_MAX }, Fixed("128"),
        "Sets the maximum number of fields of a hash in the compact encoding";
    HashMaxListpackValue "hash-max-listpack-value" Types Live ClampedMemory { max: MB }, Fixed("64"),
        "Sets the maximum size of a field or value of a hash in the compact encoding";
    SetMaxIntsetEntries "set-max-intset-entries" Types Live ClampedInteger { min: 0, max: PACKED_MAX }, Fixed("512"),
        "Sets the maximum number of members of a set of integers in the compact encoding";
    SetMaxListpackEntries "set-max-listpack-entries" Types Live ClampedInteger { min: 0, max: PACKED_MAX }, Fixed("128"),
        "Sets the maximum number of members of any other set in the compact encoding";
    SetMaxListpackValue "set-max-listpack-value" Types Live ClampedMemory { max: MB }, Fixed("64"),
        "Sets the maximum size of a member of a set in the compact encoding";
    ZsetMaxListpackEntries "zset-max-listpack-entries" Types Live ClampedInteger { min: 0, max: PACKED_MAX }, Fixed("128"),
        "Sets the maximum number of members of a sorted set in the compact encoding";
    ZsetMaxListpackValue "zset-max-listpack-value" Types Live ClampedMemory { max: MB }, Fixed("64"),
        "Sets the maximum size of a member of a sorted set in the compact encoding";
    ListMaxListpackSize "list-max-listpack-size" Types Live ClampedInteger { min: -5, max: PACKED_MAX }, Fixed("-2"),
        "Sets the maximum number of elements in one block of a list. The values -1 to -5 limit a block to 4, 8, 16, 32 or 64 KiB instead";
    ListCompressDepth "list-compress-depth" Types Live ClampedInteger { min: 0, max: PACKED_MAX }, Fixed("0"),
        "Has no effect, because lists are never compressed. In Redis it sets how many blocks at each end of a list stay uncompressed";
    StreamNodeMaxBytes "stream-node-max-bytes" Types Live ClampedMemory { max: MB }, Fixed("4096"),
        "Sets the maximum size of one block of a stream, counted as in Redis. 0 means no limit";
    StreamNodeMaxEntries "stream-node-max-entries" Types Live ClampedInteger { min: 0, max: PACKED_MAX }, Fixed("100"),
        "Sets the maximum number of entries in one block of a stream. 0 means no limit";
    HllSparseMaxBytes "hll-sparse-max-bytes" Types Live ClampedMemory { max: 16_000 }, Fixed("3000"),
        "Sets the maximum size of a HyperLogLog in the sparse encoding. A larger one is converted to the dense encoding";

    ProtoMaxBulkLen "proto-max-bulk-len" Limits Live CappedMemory { min: MB, max: 512 * MB }, Fixed("512mb"),
        "Limits the size of one argument of a command";
    ClientQueryBufferLimit "client-query-buffer-limit" Limits Live CappedMemory { min: MB, max: 4095 * MB }, Fixed("1gb"),
        "Limits the size of one command with all its arguments";
    TransactionCommandsMax "transaction-commands-max" Limits Live Integer { min: 1, max: 1 << 30 }, Fixed("1048576"),
        "Limits the number of commands that a client may queue between MULTI and EXEC";
    TransactionBytesMax "transaction-bytes-max" Limits Live Memory { min: 1024, max: u64::MAX }, Fixed("256mb"),
        "Limits the total size of the arguments that a client may queue between MULTI and EXEC";
    OffloadElements "aside-elements" Limits Live Integer { min: 0, max: 1 << 30 }, Fixed("1024"),
        "Sets how many elements a command may process on its lane. A command that needs more is offloaded to a helper thread, while the lane serves other slots. 0 disables offloading";
    ClientOutputBufferLimit "client-output-buffer-limit" Limits Live BufferLimits,
        Fixed("normal 256mb 0 0 replica 256mb 64mb 60 pubsub 32mb 8mb 60"),
        "Limits the unsent replies of a slow client, for each class of client (normal, replica, pubsub). The client is disconnected as soon as it exceeds the hard limit, or after it has exceeded the soft limit for the given seconds. 0 means no limit";

    TrackingTableMaxKeys "tracking-table-max-keys" Limits Live ClampedInteger { min: 0, max: 1_000_000_000 }, Fixed("1000000"),
        "Limits the number of keys that are tracked for client-side caching, across all lanes. Above the limit, the server invalidates a tracked key to make space. 0 means no limit";

    ScriptTimeLimit "script-time-limit" Scripts Live Integer { min: 0, max: 3_600_000 }, Fixed("5000"),
        "Aborts a script or function with an error after this many milliseconds of CPU time, unless it has written. One that has written runs to its end, because its writes cannot be undone. Time in offloaded commands does not count. Other slots are served while a script runs, and SCRIPT KILL aborts one that has not written. 0 means no limit";
    ScriptInstructionLimit "script-instruction-limit" Scripts Live Integer { min: 0, max: i64::MAX }, Fixed("0"),
        "Aborts a script or function with an error after this many Lua instructions, counted in steps of 10000. 0 means no limit";
    ScriptMemoryLimit "script-memory-limit" Scripts Live Memory { min: MB, max: u64::MAX }, Fixed("64mb"),
        "Limits the memory of one Lua interpreter, including its compiled scripts. If it is set, a script that needs more fails. Otherwise scripts may together borrow half of the memory that the server leaves of its machine or container, and an eighth before they write. Each lane has one interpreter, plus one for each paused script";
    ScriptAllowUndeclaredKeys "script-allow-undeclared-keys" Scripts Live Flag, Fixed("yes"),
        "Allows scripts to use any key and to call commands on whole databases, as in Redis. With `no`, and always in the layout `spread`, a script may use only the keys in KEYS and other keys of their slots";

    Requirepass "requirepass" Access Live Text, Fixed(""),
        "Sets the password of the user `default`, which clients give with AUTH or HELLO. If it is empty, no password is required. In a cluster it applies to one node until an ACL command has changed `default`, and from then on CONFIG SET changes it on all nodes";
    User "user" Access Load Kind::User, Fixed(""),
        "Defines a user with the rules of ACL SETUSER, such as `app on >password ~app:* +@all`. It may be repeated, and a later definition replaces an earlier one of the same name. In TOML, use a table `[user]` with the rules of each name as a string. CONFIG REWRITE writes the current users, with hashed passwords";
    Aclfile "aclfile" Access Start Text, Fixed(""),
        "Sets the file of users, with one `user` line for each. It is read at startup and by ACL LOAD, and written by ACL SAVE. It cannot be combined with `user`. In a cluster, the file is used at startup only if the cluster has no users yet";
    AclPubsubDefault "acl-pubsub-default" Access Live Choice(|| vec!["allchannels", "resetchannels"]), Fixed("resetchannels"),
        "Selects whether a new user may use all channels or none";
    AcllogMaxLen "acllog-max-len" Access Live Integer { min: 0, max: i64::MAX }, Fixed("128"),
        "Limits the number of entries in ACL LOG, which never holds more than 1024";
    ProtectedMode "protected-mode" Access Live Flag, Fixed("yes"),
        "Refuses connections from other hosts while no password is set";
    RenameCommand "rename-command" Access Load Kind::Renames, Fixed(""),
        "Gives a command a new name, or disables it if the new name is \"\". It may be repeated, and the renames from all sources are combined. CONFIG neither shows nor changes it";

    TlsPort "tls-port" Tls Start Integer { min: 0, max: 65535 }, Fixed("0"),
        "Sets the main port for TLS clients, and 0 disables it. Together with `port 0` the server opens no unencrypted main or lane port, and `tls-port` takes the place of `port` in `join`, in the ports that derive from it, and in the name of the node's directory";
    TlsLanePortBase "tls-lane-port-base" Tls Start Integer { min: 0, max: 65535 }, Fixed("0"),
        "Sets the TLS port of the first lane, and the other lanes use the ports that follow. With 0 they follow the unencrypted lane ports, or take their place if `port` is 0";
    TlsCertFile "tls-cert-file" Tls Live Text, Fixed(""),
        "Sets the PEM file with the server's certificate, followed by any intermediate certificates. Like the other TLS files, it is read only with `tls-port`, `memcached-tls-port` or `http-tls`, and is read again on CONFIG SET and SIGHUP";
    TlsKeyFile "tls-key-file" Tls Live Text, Fixed(""),
        "Sets the PEM file with the private key of `tls-cert-file`. The key must not be encrypted";
    TlsClientCertFile "tls-client-cert-file" Tls Live Text, Fixed(""),
        "Sets the PEM file with the certificate that the server presents when it is a client. If it is empty, `tls-cert-file` is used";
    TlsClientKeyFile "tls-client-key-file" Tls Live Text, Fixed(""),
        "Sets the PEM file with the private key of `tls-client-cert-file`";
    TlsCaCertFile "tls-ca-cert-file" Tls Live Text, Fixed(""),
        "Sets the PEM file with the certificate authorities against which peers are verified";
    TlsCaCertDir "tls-ca-cert-dir" Tls Live Text, Fixed(""),
        "Sets a directory of PEM files with further certificate authorities";
    TlsAuthClients "tls-auth-clients" Tls Live Choice(|| vec!["yes", "no", "optional"]), Fixed("yes"),
        "Selects whether a TLS client must present a valid certificate. With `optional`, a certificate is verified only if the client presents one";
    TlsAuthClientsUser "tls-auth-clients-user" Tls Live Text, Fixed("off"),
        "Selects the field of a client's certificate that names the user as which it is authenticated: `CN`, `URI` or `off`";
    TlsProtocols "tls-protocols" Tls Live Text, Fixed(""),
        "Lists the allowed versions, `TLSv1.2` and `TLSv1.3`, separated by a space. If it is empty, both are allowed";
    TlsCiphersuites "tls-ciphersuites" Tls Live Text, Fixed(""),
        "Lists the allowed cipher suites of TLS 1.3, separated by colons. If it is empty, all are allowed";
    TlsPreferServerCiphers "tls-prefer-server-ciphers" Tls Live Flag, Fixed("no"),
        "Chooses the cipher suite by the server's order of preference instead of the client's";
    TlsSessionCaching "tls-session-caching" Tls Live Flag, Fixed("yes"),
        "Gives clients tickets with which they can resume their sessions";
    TlsAutoReloadInterval "tls-auto-reload-interval" Tls Live Integer { min: 0, max: i64::MAX }, Fixed("0"),
        "Reads the certificates and keys again at this interval, in seconds. If the files are not valid, the previous ones stay in use. 0 disables this";
    HttpTls "http-tls" Tls Start Flag, Fixed("no"),
        "Makes the HTTP port speak HTTPS, with the certificate in `tls-cert-file`";
    NodeTls "node-tls" Tls Live Flag, Fixed("yes"),
        "Encrypts the traffic between nodes, which needs no certificate files. Once all nodes offer it, the cluster refuses unencrypted links";
    TlsCluster "tls-cluster" Tls Live Flag, Fixed("no"),
        "Makes nodes verify each other's certificates against the certificate authorities, in addition to the cluster's password. It applies only with `tls-port`";
    TlsReplication "tls-replication" Tls Live Flag, Fixed("no"),
        "Makes `replicaof` connect with TLS. It applies only with `tls-port`";

    SlowlogLogSlowerThan "slowlog-log-slower-than" Observing Live Integer { min: -1, max: i64::MAX }, Fixed("10000"),
        "Adds a command to the slow log if it takes at least this many microseconds. -1 logs no command, and 0 logs every command";
    SlowlogMaxLen "slowlog-max-len" Observing Live ClampedInteger { min: 0, max: 1_000_000 }, Fixed("128"),
        "Limits the number of entries in the slow log";
    LatencyTracking "latency-tracking" Observing Live Flag, Fixed("yes"),
        "Keeps a latency histogram for each command, for LATENCY HISTOGRAM";
    LatencyTrackingInfoPercentiles "latency-tracking-info-percentiles" Observing Live Percentiles, Fixed("50 99 99.9"),
        "Lists the latency percentiles that INFO latencystats shows";
    LatencyMonitorThreshold "latency-monitor-threshold" Observing Live Integer { min: 0, max: i64::MAX }, Fixed("0"),
        "Records a LATENCY event when a command or a slice of background work takes at least this many milliseconds. 0 disables this";
    MissRatioCurve "miss-ratio-curve" Observing Live Flag, Fixed("yes"),
        "Samples keys to estimate the hit ratio at other memory sizes, for the MRC command";
    NotifyKeyspaceEvents "notify-keyspace-events" Observing Live Notices, Fixed(""),
        "Selects the keyspace notifications that are published, with the letters that Redis uses. K enables the keyspace channels, E the keyevent channels, and A all event classes except m and n";
    Loglevel "loglevel" Observing Live Choice(|| vec!["debug", "verbose", "notice", "warning", "nothing"]), Fixed("notice"),
        "Sets the lowest severity that is logged";
    Logfile "logfile" Observing Start Text, Fixed(""),
        "Sets the file to which the log is appended. If it is empty, the log goes to standard error";

    AlertLatency "alert-latency" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("10000"),
        "Raises an alert when the 99th percentile of command latency over five minutes reaches this many microseconds. 0 disables the alert";
    AlertHitRatio "alert-hit-ratio" Alerts Live Integer { min: 0, max: 100 }, Fixed("20"),
        "Raises an alert when the hit ratio over five minutes falls below this percentage. 0 disables the alert";
    AlertMemory "alert-memory" Alerts Live Integer { min: 0, max: 100 }, Fixed("95"),
        "Raises an alert when the process uses this percentage of the machine's memory. 0 disables the alert";
    AlertRefusedWrites "alert-refused-writes" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when this many writes were refused for lack of memory within five minutes. 0 disables the alert";
    AlertEvictions "alert-evictions" Alerts Live Integer { min: 0, max: 100 }, Fixed("10"),
        "Raises an alert when this percentage of the reads over five minutes missed a recently evicted key. 0 disables the alert";
    AlertRejectedConnections "alert-rejected-connections" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when this many connections were rejected because of `maxclients` within five minutes. 0 disables the alert";
    AlertStalls "alert-stalls" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1000"),
        "Raises an alert when lanes kept their clients waiting for more than 500 microseconds this many times within five minutes. 0 disables the alert";
    AlertHangs "alert-hangs" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when a lane did not respond for 4 seconds this many times within five minutes. 0 disables the alert";
    AlertShards "alert-shards" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when this many shards have no primary. 0 disables the alert";
    AlertCopies "alert-copies" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when this many shards are under-replicated. 0 disables the alert";
    AlertLinks "alert-links" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when this node cannot reach this many other nodes that still hold in-sync replicas. 0 disables the alert";
    AlertZones "alert-zones" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when this many shards have all their in-sync replicas in one of several zones. 0 disables the alert";
    AlertLostShards "alert-lost-shards" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when this many shards have lost their keys or gone back in time, until `ringlane cluster clear-losses` is run. 0 disables the alert";
    AlertLagMs "alert-lag-ms" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1000"),
        "Raises an alert when an in-sync replica has not acknowledged a write for this many milliseconds. 0 disables the alert";
    AlertSlowMs "alert-slow-ms" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("100"),
        "Raises an alert when the cluster has found this node slow, and other nodes wait this many milliseconds for it. 0 disables the alert";
    AlertNodes "alert-nodes" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when this many nodes are missing, which means that they should hold replicas but have none in sync. 0 disables the alert";
    AlertPersistence "alert-persistence" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when persistence has this many problems, such as a failed save, a journal that cannot be written or a damaged file. 0 disables the alert";
    AlertColdDisk "alert-cold-disk" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when this many lanes find the disk for cold values full, failing or stalled. 0 disables the alert";
    AlertColdEvictions "alert-cold-evictions" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1000"),
        "Raises an alert when this many keys were evicted within five minutes because the disk could not take their values. 0 disables the alert";
    AlertColdLatency "alert-cold-latency" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("10000"),
        "Raises an alert when the mean latency of reading cold values over five minutes reaches this many microseconds. 0 disables the alert";
    AlertCertificate "alert-certificate-days" Alerts Live Integer { min: 0, max: 3650 }, Fixed("14"),
        "Raises an alert when a TLS certificate of this server expires within this many days. 0 disables the alert";
    AlertOrigins "alert-origins" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when this many origins are failing. 0 disables the alert";
    AlertOutbox "alert-outbox" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("30"),
        "Raises an alert when a write has waited for its origin for this many seconds. 0 disables the alert";
    AlertOriginRefusals "alert-origin-refusals" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when this many writes are in the list of those that origins have refused. 0 disables the alert";
    AlertDroppedWrites "alert-dropped-writes" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when this many acknowledged writes were dropped within five minutes without reaching their origins. 0 disables the alert";
    AlertRegionLinks "alert-region-links" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when this many links to other regions are down. 0 disables the alert";
    AlertRegionLag "alert-region-lag" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("30000"),
        "Raises an alert when this region lags behind another by this many milliseconds. 0 disables the alert";
    AlertRegionConflicts "alert-region-conflicts" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1000"),
        "Raises an alert when this many values from other regions met a concurrent write within five minutes. 0 disables the alert";
    AlertRegionResets "alert-region-resets" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1"),
        "Raises an alert when other regions have reset this many shards within five minutes. 0 disables the alert";
    AlertRegionTombstones "alert-region-tombstones" Alerts Live Integer { min: 0, max: 100 }, Fixed("50"),
        "Raises an alert when the tombstones of a lane fill this percentage of their room. 0 disables the alert";
    AlertRegionClock "alert-region-clock" Alerts Live Integer { min: 0, max: i64::MAX }, Fixed("1000"),
        "Raises an alert when the clock of another region differs from this server's by this many milliseconds. 0 disables the alert";
    AlertWebhook "alert-webhook" Alerts Live WebPage, Fixed(""),
        "Sets the URL, as http://host:port/path or with https://, that is notified in Alertmanager's format when an alert fires or resolves. If it is empty, no notification is sent";

    Defaults "defaults" Process Load Choice(|| Defaults::ALL.map(Defaults::name).into()), Fixed("ringlane"),
        "Selects the defaults of the settings that are not given. With `redis`, they are `maxmemory-policy noeviction` and `save 3600 1 300 100 60 10000`, and the server refuses to start if it has save points or a journal but cannot write to `dir`. `redis-image` adds `bind * -::*` and `protected-mode no`, so that other hosts need no password, as with Redis's container image. Its lane ports listen only on loopback, and `advertise auto` acts as `off`, unless `join`, `lane-port-base` or `tls-lane-port-base` is set";
    Daemonize "daemonize" Process Start Flag, Fixed("no"),
        "Runs the server in the background. The command returns once all ports are open, or prints why the server could not start. It has no effect under systemd with Type=notify";
    Pidfile "pidfile" Process Start Text, Fixed(""),
        "Sets the file that holds the process id while the server runs. If it is empty, no file is written";
    Dir "dir" Process Start Text, Fixed("./"),
        "Sets the directory for snapshots and the journal, and for relative paths in `cold-dir`, `logfile`, `pidfile`, `unixsocket`, `memcached-unixsocket`, `aclfile` and the TLS settings. With `join`, the node stores its snapshots, journal and cluster state in the subdirectory `cluster-PORT`";
    ShutdownTimeout "shutdown-timeout" Process Live ClampedInteger { min: 0, max: SECONDS_MAX }, Fixed("10"),
        "Sets how many seconds a cluster node may take at shutdown to hand over its primaries and to make sure that other nodes have all its data. With 0 it stops at once";

    Save "save" Persistence Live SavePoints, Fixed(""),
        "Lists save points as pairs of seconds and changes. A snapshot is written when, for any pair, that much time has passed and that many changes were made since the last one. With any save point, a shutdown and FLUSHALL also save. If it is empty, snapshots are written only on request";
    Dbfilename "dbfilename" Persistence Start Text, Fixed("dump.rdb"),
        "Sets the name of the snapshot in `dir`. A standalone server loads this file at startup, even without `save`. Only the last component of a path is used, and an empty name means the default";
    Rdbcompression "rdbcompression" Persistence Live Flag, Fixed("yes"),
        "Compresses the strings in a snapshot with LZF, and the large frames of the journal with zstd";
    RdbFlavour "rdb-flavour" Persistence Live Choice(|| vec!["auto", "redis", "valkey"]), Fixed(AUTO),
        "Selects whether Redis or Valkey can load a snapshot that has hashes with expiring fields. Both load any other snapshot. `auto` follows `import-flavour`, or else the file that was loaded at startup, and otherwise means `redis`";
    StopWritesOnBgsaveError "stop-writes-on-bgsave-error" Persistence Live Flag, Fixed("no"),
        "Refuses writes with MISCONF from a failed save until the next successful one. It applies only after one save has succeeded";
    Appendonly "appendonly" Persistence Live Flag, Fixed("no"),
        "Records every change in a journal under `dir`, and loads the journal at startup";
    Appendfsync "appendfsync" Persistence Live Choice(|| vec!["everysec", "always", "no"]), Fixed("everysec"),
        "Selects when the journal is synced to the disk: every second, before each reply, or every 30 seconds with `no`. This decides how many writes a power failure can undo";
    AutoAofRewritePercentage "auto-aof-rewrite-percentage" Persistence Live Integer { min: 0, max: i64::MAX }, Fixed("100"),
        "Rewrites the journal when it has grown by this percentage since the last rewrite. 0 disables this";
    AutoAofRewriteMinSize "auto-aof-rewrite-min-size" Persistence Live Memory { min: 0, max: u64::MAX }, Fixed("64mb"),
        "Sets the size below which growth does not cause a rewrite of the journal";
    Appendfilename "appendfilename" Persistence Start Text, Fixed("appendonly.aof"),
        "Names the append-only file of Redis or Valkey in `dir`. With `appendonly`, a standalone server that has no journal yet loads it. Ringlane never writes to it";
    Appenddirname "appenddirname" Persistence Start Text, Fixed("appendonlydir"),
        "Names the directory in `dir` that holds the append-only files of Redis 7 or later, or of Valkey. It is loaded like `appendfilename`";
    DamagedFiles "damaged-files" Persistence Start Choice(|| vec!["auto", "set-aside", "stop"]), Fixed(AUTO),
        "Selects what happens at startup if a file is damaged, unreadable or too new. With `set-aside` the server keeps the file, raises an alert and starts empty. With `stop` it refuses to start. `auto` means `stop` for the journal of a standalone server, and `set-aside` otherwise, but a cluster node leaves an unreadable or too new journal in place while a shard lists it as in sync";

    Replicaof "replicaof" Migration Start Kind::Primary, Fixed(""),
        "Makes a standalone server a read-only replica of the Redis or Valkey at this host and port, which replaces all its keys. The command REPLICAOF changes it while the server runs. It cannot be combined with `join`";
    Primaryuser "primaryuser" Migration Live Text, Fixed(""),
        "Sets the user with which `replicaof` authenticates. If it is empty, the default user is used";
    Primaryauth "primaryauth" Migration Live Text, Fixed(""),
        "Sets the password with which `replicaof` authenticates";
    SkipUnsupported "skip-unsupported" Migration Live Flag, Fixed("no"),
        "Makes `replicaof`, and the loading of Redis's append-only log, skip and count the keys of types that Ringlane lacks, such as those of modules, instead of stopping";
    AdoptKeys "adopt-keys" Migration Start Flag, Fixed("no"),
        "Makes a node that bootstraps a new cluster keep the keys of the snapshot or journal that it wrote as a standalone server. Set it on one node only";
    ImportMode "import-mode" Migration Live Flag, Fixed("no"),
        "Suspends expiry and eviction, and allows 1/16 more memory than `maxmemory`, while a tool replicates another server into this one. Only connections that have sent CLIENT IMPORT-SOURCE ON see keys whose expiry time has passed. CONFIG REWRITE never saves it as on";
    ImportFlavour "import-flavour" Migration Live Choice(|| vec!["none", "redis", "valkey"]), Fixed("none"),
        "Names the kind of server that was last followed, for `rdb-flavour auto`. REPLICAOF and `ringlane import --follow` set it, and CONFIG REWRITE does not save it";
}

/// The aliases that Redis and Valkey have, each with the name in the table. Both names refer to one value.
pub const ALIASES: &[(&str, &str)] = &[
    ("hash-max-ziplist-entries", "hash-max-listpack-entries"),
    ("hash-max-ziplist-value", "hash-max-listpack-value"),
    ("zset-max-ziplist-entries", "zset-max-listpack-entries"),
    ("zset-max-ziplist-value", "zset-max-listpack-value"),
    ("list-max-ziplist-size", "list-max-listpack-size"),
    ("commandlog-execution-slower-than", "slowlog-log-slower-than"),
    ("commandlog-slow-execution-max-len", "slowlog-max-len"),
    ("lua-time-limit", "busy-reply-threshold"),
    ("slaveof", "replicaof"),
    ("masterauth", "primaryauth"),
    ("masteruser", "primaryuser"),
    ("min-slaves-to-write", "min-replicas-to-write"),
    ("min-slaves-max-lag", "min-replicas-max-lag"),
    ("repl-ping-slave-period", "repl-ping-replica-period"),
    ("slave-announce-ip", "replica-announce-ip"),
    ("slave-announce-port", "replica-announce-port"),
    ("slave-ignore-maxmemory", "replica-ignore-maxmemory"),
    ("slave-lazy-flush", "replica-lazy-flush"),
    ("slave-priority", "replica-priority"),
    ("slave-read-only", "replica-read-only"),
    ("slave-serve-stale-data", "replica-serve-stale-data"),
    ("cluster-slave-no-failover", "cluster-replica-no-failover"),
    ("cluster-slave-validity-factor", "cluster-replica-validity-factor"),
    ("aof_rewrite_cpulist", "aof-rewrite-cpulist"),
    ("bgsave_cpulist", "bgsave-cpulist"),
    ("bio_cpulist", "bio-cpulist"),
    ("server_cpulist", "server-cpulist"),
];

/// Aliases in standard terms for Ringlane's own settings, each with the name in the table. They are accepted
/// wherever that name is. Unlike [`ALIASES`], they do not match the wildcards of `CONFIG GET`, so a listing has
/// each of these settings once, under a name that every release accepts.
const OWN_ALIASES: &[(&str, &str)] =
    &[("offload-elements", "aside-elements"), ("alert-replicas", "alert-copies")];

fn aliases() -> impl Iterator<Item = &'static (&'static str, &'static str)> {
    ALIASES.iter().chain(OWN_ALIASES)
}

/// Whether `CONFIG GET` returns this name only when it is requested exactly.
pub(crate) fn is_unlisted(name: &str) -> bool {
    OWN_ALIASES.iter().any(|(alias, _)| *alias == name)
}

/// Every setting: those that have an effect, then those that have none.
pub fn all_rows() -> impl Iterator<Item = &'static Row> {
    ROWS.iter().chain(INERT)
}

/// The row of this name or alias, case ignored.
pub fn row_named(name: &str) -> Option<&'static Row> {
    let own = |name: &str| all_rows().find(|row| row.name.eq_ignore_ascii_case(name));
    own(name).or_else(|| {
        let (_, name) = aliases().find(|(alias, _)| alias.eq_ignore_ascii_case(name))?;
        own(name)
    })
}

/// All names of a setting, its own first.
pub fn names_of(row: &Row) -> impl Iterator<Item = &'static str> {
    let own = row.name;
    let others = aliases().filter(move |(_, name)| *name == own).map(|&(alias, _)| alias);
    std::iter::once(own).chain(others)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Settings, Sources};

    #[test]
    fn every_row_is_sound() {
        let machine = Machine { cores: vec![0, 1, 2, 3], cpus: 2, memory_bytes: 1 << 30 };
        for (position, row) in all_rows().enumerate() {
            assert_eq!(row.position, position, "{}", row.name);
            for name in names_of(row) {
                let found = row_named(name).map(|found| found.position);
                assert_eq!(found, Some(position), "{name} is named twice");
            }
            let default = row.default.text(&machine);
            let value = row.kind.parse(&default, &machine, None).expect(row.name);
            let shown = value.to_string();
            assert_eq!(row.kind.parse(&shown, &machine, None), Ok(value), "{} {shown}", row.name);
            assert!(!row.meaning.ends_with('.') && row.meaning.len() > 10, "{}", row.name);
        }
    }

    #[test]
    fn every_default_is_valid_on_every_machine() {
        for cpus in [1, 2, LANES_MAX, LANES_MAX + 1, 384, 8192] {
            for memory_bytes in [0, 1, 16 * MB, 1 << 46, i64::MAX as u64, u64::MAX] {
                let machine = Machine { cores: (0..cpus).collect(), cpus, memory_bytes };
                let settings = Settings::load(machine, &Sources::default()).expect("valid");
                assert_eq!(settings.start().lanes, cpus.min(LANES_MAX));
                assert!(settings.live().maxmemory.unwrap_or(0) <= memory_bytes);
            }
        }
    }

    #[test]
    fn groups_stand_together() {
        assert!(INERT.iter().all(|row| row.group == Group::Inert));
        let order: Vec<usize> = ROWS
            .iter()
            .map(|row| Group::ALL.iter().position(|group| *group == row.group).expect("listed"))
            .collect();
        assert!(order.is_sorted());
    }
}
