//! Lists the settings of Redis 8.8 and Valkey 9.1 that have no effect in Ringlane. Configuration files, command
//! lines and `CONFIG SET` may contain them, and a valid value is kept for `CONFIG GET`. If silently ignoring a
//! value would mislead the user, the row's kind refuses it and explains what to do instead.

use crate::kind::Kind;
use crate::table::{Group, Preset, ROWS, Row, When};

macro_rules! inert {
    ($($name:literal $when:ident $kind:expr, $default:literal, $meaning:literal;)*) => {
        /// The settings without effect, by topic. `meaning` describes what Ringlane does instead.
        pub static INERT: &[Row] = &numbered([$(Row {
            position: 0,
            name: $name,
            group: Group::Inert,
            when: When::$when,
            kind: $kind,
            default: Preset::Fixed($default),
            meaning: $meaning,
        }),*]);
    };
}

/// Gives each row its position: they follow the rows of `table.rs`.
const fn numbered<const COUNT: usize>(mut rows: [Row; COUNT]) -> [Row; COUNT] {
    let mut index = 0;
    while index < COUNT {
        rows[index].position = ROWS.len() + index;
        index += 1;
    }
    rows
}

use Kind::{Choice, Flag, Integer, Memory, Only, Text, Words};

inert! {
    // Snapshots and the append-only file.
    "rdbchecksum" Start Flag, "yes", "A snapshot is always written with a checksum";
    "rdb-del-sync-files" Live Flag, "no", "Replication uses only unnamed temporary files";
    "rdb-save-incremental-fsync" Live Flag, "yes", "How a snapshot is synced is not configurable";
    "rdb-version-check" Live Choice(|| vec!["strict", "relaxed"]), "strict", "`damaged-files` decides what happens with a file of an unknown version";
    "sanitize-dump-payload" Live Choice(|| vec!["no", "yes", "clients"]), "no", "RESTORE checks every payload in full";
    "no-appendfsync-on-rewrite" Live Flag, "no", "`appendfsync` also applies during a rewrite";
    "aof-load-truncated" Live Flag, "yes", "An incomplete end of the journal is always dropped";
    "aof-load-corrupt-tail-max-size" Live Integer { min: 0, max: i64::MAX }, "0", "An incomplete end of the journal is always dropped";
    "aof-use-rdb-preamble" Live Flag, "yes", "The journal has its own format";
    "aof-timestamp-enabled" Live Flag, "no", "The journal has its own format";
    "aof-rewrite-incremental-fsync" Live Flag, "yes", "`appendfsync` also applies during a rewrite";
    "aof-rewrite-cpulist" Start Text, "", "A rewrite does not fork a process";
    "bgsave-cpulist" Start Text, "", "A save does not fork a process";

    // Replicas.
    "min-replicas-to-write" Live Only { value: "0", refusal: "only 0 is supported; to make writes wait for replicas in a cluster, use CLIENT CONSISTENCY quorum" }, "0",
        "In a cluster, `CLIENT CONSISTENCY` and `WAIT` make writes wait for replicas";
    "min-replicas-max-lag" Live Integer { min: 0, max: i64::MAX }, "10", "In a cluster, `CLIENT CONSISTENCY` and `WAIT` make writes wait for replicas";
    "replica-serve-stale-data" Live Flag, "yes", "A server with `replicaof` keeps serving reads when its link is down";
    "replica-read-only" Live Flag, "yes", "A server with `replicaof` always refuses writes";
    "replica-ignore-maxmemory" Live Flag, "yes", "`maxmemory` covers all the replicas on a node, and only primaries evict";
    "replica-ignore-disk-write-errors" Live Flag, "no", "A cluster node whose disk fails keeps serving from memory";
    "replica-lazy-flush" Live Flag, "yes", "Memory is always freed incrementally";
    "replica-priority" Live Integer { min: 0, max: i64::MAX }, "100", "A failover always promotes the most up-to-date in-sync replica";
    "replica-announced" Live Flag, "yes", "The Sentinel port lists all replicas that have a `role-port`";
    "replica-announce-ip" Live Text, "", "`announce-host` sets the address that a node announces";
    "replica-announce-port" Live Integer { min: 0, max: 65535 }, "0", "A node announces the ports on which it listens";
    "replica-full-sync-buffer-limit" Live Memory { min: 0, max: u64::MAX }, "0", "A cluster uses its own replication protocol, not Redis's";
    "propagation-error-behavior" Live Choice(|| vec!["ignore", "panic", "panic-on-replicas"]), "ignore", "A cluster uses its own replication protocol, not Redis's";
    "repl-backlog-size" Live Memory { min: 0, max: u64::MAX }, "10mb", "A cluster uses its own replication protocol, not Redis's";
    "repl-backlog-ttl" Live Integer { min: 0, max: i64::MAX }, "3600", "A cluster uses its own replication protocol, not Redis's";
    "repl-disable-tcp-nodelay" Live Flag, "no", "A cluster uses its own replication protocol, not Redis's";
    "repl-diskless-load" Live Choice(|| vec!["disabled", "on-empty-db", "swapdb", "flush-before-load"]), "disabled", "A cluster uses its own replication protocol, not Redis's";
    "repl-diskless-sync" Live Flag, "yes", "A cluster uses its own replication protocol, not Redis's";
    "repl-diskless-sync-delay" Live Integer { min: 0, max: i64::MAX }, "5", "A cluster uses its own replication protocol, not Redis's";
    "repl-diskless-sync-max-replicas" Live Integer { min: 0, max: i64::MAX }, "0", "A cluster uses its own replication protocol, not Redis's";
    "repl-mptcp" Start Flag, "no", "A cluster uses its own replication protocol, not Redis's";
    "repl-ping-replica-period" Live Integer { min: 1, max: i64::MAX }, "10", "A cluster uses its own replication protocol, not Redis's";
    "repl-timeout" Live Integer { min: 1, max: i64::MAX }, "60", "A cluster uses its own replication protocol, not Redis's";
    "dual-channel-replication-enabled" Live Flag, "no", "A cluster uses its own replication protocol, not Redis's";

    // The cluster.
    "cluster-enabled" Start Only { value: "no", refusal: "Ringlane does not use this setting. Remove cluster-enabled, and start every node with `--join HOST1,HOST2,HOST3` to form a cluster. Cluster clients also work with a standalone server" }, "no",
        "`join` forms a cluster, and cluster clients work without this setting (see `advertise`)";
    "cluster-config-file" Start Text, "nodes.conf", "A node stores its cluster state in `dir`";
    "cluster-config-save-behavior" Live Choice(|| vec!["sync", "best-effort"]), "sync", "A node stores its cluster state in `dir`";
    "cluster-port" Start Integer { min: 0, max: 65535 }, "0", "Nodes connect to each other at `node-port`";
    "cluster-databases" Start Integer { min: 1, max: i64::MAX }, "1", "The layout `spread` has one database. A standalone server and the layout `single` have `databases` on all their ports";
    "cluster-node-timeout" Live Integer { min: 0, max: i64::MAX }, "15000", "`failure-timeout` sets when a node counts as failed";
    "cluster-manual-failover-timeout" Live Integer { min: 0, max: i64::MAX }, "5000", "CLUSTER FAILOVER is not supported";
    "cluster-blacklist-ttl" Live Integer { min: 0, max: i64::MAX }, "60", "CLUSTER FORGET is not supported. Remove nodes with `ringlane cluster`";
    "cluster-announce-ip" Live Text, "", "A cluster node announces `announce-host`, and a standalone server the address that the client connected to";
    "cluster-announce-client-ipv4" Live Text, "", "A cluster node announces `announce-host`, and a standalone server the address that the client connected to";
    "cluster-announce-client-ipv6" Live Text, "", "A cluster node announces `announce-host`, and a standalone server the address that the client connected to";
    "cluster-announce-hostname" Live Text, "", "A cluster node announces `announce-host`, and a standalone server the address that the client connected to";
    "cluster-announce-human-nodename" Live Text, "", "Nodes are identified by their id and address";
    "cluster-announce-port" Live Integer { min: 0, max: 65535 }, "0", "`lane-port-base` sets the ports that cluster clients use";
    "cluster-announce-client-port" Live Integer { min: 0, max: 65535 }, "0", "`lane-port-base` sets the ports that cluster clients use";
    "cluster-announce-client-tls-port" Live Integer { min: 0, max: 65535 }, "0", "`tls-lane-port-base` sets the ports that TLS cluster clients use";
    "cluster-announce-tls-port" Live Integer { min: 0, max: 65535 }, "0", "`tls-lane-port-base` sets the ports that TLS cluster clients use";
    "cluster-announce-bus-port" Live Integer { min: 0, max: 65535 }, "0", "Nodes connect to each other at `node-port`";
    "cluster-preferred-endpoint-type" Live Choice(|| vec!["ip", "hostname", "unknown-endpoint"]), "ip", "A cluster node announces `announce-host`, and a standalone server the address that the client connected to";
    "cluster-require-full-coverage" Live Flag, "yes", "A shard without a primary does not stop the other shards from serving";
    "cluster-allow-pubsubshard-when-down" Live Flag, "yes", "What a node serves while the cluster is down is not configurable";
    "cluster-allow-replica-migration" Live Flag, "yes", "The cluster places replicas automatically";
    "cluster-migration-barrier" Live Integer { min: 0, max: i64::MAX }, "1", "The cluster places replicas automatically";
    "cluster-replica-no-failover" Live Flag, "no", "A failover always promotes the most up-to-date in-sync replica";
    "cluster-replica-validity-factor" Live Integer { min: 0, max: i64::MAX }, "10", "A failover always promotes the most up-to-date in-sync replica";
    "cluster-link-sendbuf-limit" Live Memory { min: 0, max: u64::MAX }, "0", "Nodes do not use Redis's cluster bus";
    "cluster-slot-stats-enabled" Live Flag, "no", "The requests and CPU time of each slot are always counted";
    "cluster-slot-migration-log-max-len" Live Integer { min: 0, max: i64::MAX }, "1000", "A cluster moves shards automatically, without Redis's slot migration";
    "cluster-slot-migration-handoff-max-lag-bytes" Live Memory { min: 0, max: u64::MAX }, "1mb", "A cluster moves shards automatically, without Redis's slot migration";
    "cluster-slot-migration-write-pause-timeout" Live Integer { min: 0, max: i64::MAX }, "10000", "A cluster moves shards automatically, without Redis's slot migration";
    "cluster-compatibility-sample-ratio" Live Integer { min: 0, max: 100 }, "0", "Commands are not sampled for cluster compatibility";
    "slot-migration-max-failover-repl-bytes" Live Integer { min: -1, max: i64::MAX }, "0", "A cluster moves shards automatically, without Redis's slot migration";

    // TLS and other transports.
    "tls-ciphers" Live Text, "", "TLS 1.2 always uses ECDHE with AES-GCM or ChaCha20-Poly1305";
    "tls-dh-params-file" Live Text, "", "Keys are always exchanged with elliptic curves";
    "tls-key-file-pass" Live Text, "", "Encrypted keys are not supported";
    "tls-client-key-file-pass" Live Text, "", "Encrypted keys are not supported";
    "tls-session-cache-size" Live Integer { min: 0, max: i64::MAX }, "20480", "Sessions are resumed with tickets";
    "tls-session-cache-timeout" Live Integer { min: 0, max: i64::MAX }, "300", "Sessions are resumed with tickets";
    "max-new-tls-connections-per-cycle" Live Integer { min: 1, max: i64::MAX }, "1", "Handshakes run on their own threads";
    "rdma-port" Start Only { value: "0", refusal: "RDMA is not supported. Remove rdma-port" }, "0",
        "RDMA is not supported";
    "rdma-bind" Start Text, "", "RDMA is not supported";
    "rdma-completion-vector" Start Integer { min: -1, max: i64::MAX }, "-1", "RDMA is not supported";
    "rdma-rx-size" Start Memory { min: 0, max: u64::MAX }, "1mb", "RDMA is not supported";
    "mptcp" Start Flag, "no", "Connections are plain TCP";
    "socket-mark-id" Start Integer { min: 0, max: i64::MAX }, "0", "Sockets are not marked";
    "tcp-keepalive-probes" Live Integer { min: 1, max: i64::MAX }, "3", "A connection is closed after three unanswered probes";
    "bind-source-addr" Live Text, "", "The system chooses the source address of outgoing connections";
    "max-new-connections-per-cycle" Live Integer { min: 1, max: i64::MAX }, "10", "Connections are accepted as they arrive";

    // Access.
    "enable-debug-command" Start Choice(|| vec!["no", "yes", "local"]), "no", "DEBUG is not supported";
    "enable-module-command" Start Choice(|| vec!["no", "yes", "local"]), "no", "Modules are not supported";
    "enable-protected-configs" Start Choice(|| vec!["no", "yes", "local"]), "no", "No setting lets a client write files of its choice";
    "loadmodule" Load Only { value: "", refusal: "modules are not supported. Remove loadmodule" }, "",
        "Modules are not supported";
    "sentinel" Load Only { value: "no", refusal: "Ringlane does not run as a Sentinel process. Remove sentinel; a cluster that is formed with `--join` fails over by itself, and answers Sentinel clients at sentinel-port" }, "no",
        "A cluster (`join`) fails over by itself, and answers Sentinel clients at `sentinel-port`";

    // Threads and timing.
    "io-threads" Start Integer { min: 1, max: 1024 }, "1", "`lanes` sets the number of threads that serve clients";
    "io-threads-do-reads" Load Flag, "no", "`lanes` sets the number of threads that serve clients";
    "prefetch-batch-max-size" Live Integer { min: 0, max: i64::MAX }, "16", "The keys of each batch of commands are always prefetched";
    "lookahead" Live Integer { min: 1, max: i64::MAX }, "16", "The keys of each batch of commands are always prefetched";
    "server-cpulist" Start Text, "", "`cores` sets the CPUs on which the lanes run";
    "bio-cpulist" Start Text, "", "`cores` sets the CPUs on which the lanes run";
    "hz" Live Integer { min: 0, max: i64::MAX }, "10", "Background work runs when it is due, not at a fixed rate";
    "dynamic-hz" Live Flag, "yes", "Background work runs when it is due, not at a fixed rate";
    "busy-reply-threshold" Live Integer { min: 0, max: i64::MAX }, "5000", "Other slots are served while a script runs, and `script-time-limit` aborts a long script";
    "lua-replicate-commands" Load Flag, "yes", "Scripts are always replicated by their effects";
    "vset-force-single-threaded-execution" Live Flag, "no", "Vector sets are not supported";

    // Memory.
    "maxmemory-samples" Live Integer { min: 1, max: i64::MAX }, "5", "Eviction sweeps all keys instead of sampling them";
    "maxmemory-eviction-tenacity" Live Integer { min: 0, max: 100 }, "10", "Eviction frees as much memory as a command needs";
    "lfu-log-factor" Live Integer { min: 0, max: i64::MAX }, "10", "Eviction does not use Redis's LFU counter";
    "lfu-decay-time" Live Integer { min: 0, max: i64::MAX }, "1", "Eviction does not use Redis's LFU counter";
    "lazyfree-lazy-eviction" Live Flag, "yes", "Memory is always freed incrementally";
    "lazyfree-lazy-expire" Live Flag, "yes", "Memory is always freed incrementally";
    "lazyfree-lazy-server-del" Live Flag, "yes", "Memory is always freed incrementally";
    "lazyfree-lazy-user-del" Live Flag, "yes", "Memory is always freed incrementally";
    "lazyfree-lazy-user-flush" Live Flag, "yes", "Memory is always freed incrementally";
    "active-expire-effort" Live Integer { min: 1, max: 10 }, "1", "Keys are removed when they expire";
    "activerehashing" Live Flag, "yes", "Hash tables always grow incrementally";
    "activedefrag" Live Flag, "no", "Memory is always defragmented near the memory limit";
    "active-defrag-cycle-min" Live Integer { min: 1, max: 99 }, "1", "Memory is always defragmented near the memory limit";
    "active-defrag-cycle-max" Live Integer { min: 1, max: 99 }, "25", "Memory is always defragmented near the memory limit";
    "active-defrag-cycle-us" Live Integer { min: 0, max: i64::MAX }, "500", "Memory is always defragmented near the memory limit";
    "active-defrag-ignore-bytes" Live Memory { min: 0, max: u64::MAX }, "100mb", "Memory is always defragmented near the memory limit";
    "active-defrag-max-scan-fields" Live Integer { min: 1, max: i64::MAX }, "1000", "Memory is always defragmented near the memory limit";
    "active-defrag-threshold-lower" Live Integer { min: 0, max: 1000 }, "10", "Memory is always defragmented near the memory limit";
    "active-defrag-threshold-upper" Live Integer { min: 0, max: 1000 }, "100", "Memory is always defragmented near the memory limit";
    "jemalloc-bg-thread" Live Flag, "yes", "A background thread always returns freed memory to the system";
    "disable-thp" Start Flag, "yes", "Ringlane always keeps transparent huge pages to the keys of large lanes";
    "list-max-ziplist-entries" Load Integer { min: 0, max: i64::MAX }, "512", "`list-max-listpack-size` replaces it";
    "list-max-ziplist-value" Load Integer { min: 0, max: i64::MAX }, "64", "`list-max-listpack-size` replaces it";
    "array-slice-size" Live Integer { min: 256, max: 65536 }, "4096", "Arrays are not supported";
    "array-sparse-kmax" Live Integer { min: 0, max: 256 }, "10", "Arrays are not supported";
    "array-sparse-kmin" Live Integer { min: 0, max: 256 }, "5", "Arrays are not supported";
    "stream-idmp-duration" Live Integer { min: 1, max: 86400 }, "100", "XADD does not support IDMP";
    "stream-idmp-maxsize" Live Integer { min: 1, max: 10000 }, "100", "XADD does not support IDMP";
    "hash-seed" Start Text, "", "The hash seed is random, and the nodes of a cluster share it";

    // The process, logging and reporting.
    "supervised" Start Choice(|| vec!["no", "systemd", "upstart", "auto"]), "no", "systemd is always notified if it expects a notification";
    "syslog-enabled" Start Flag, "no", "Logs go to `logfile` or standard error";
    "syslog-facility" Start Text, "local0", "Logs go to `logfile` or standard error";
    "syslog-ident" Start Text, "redis", "Logs go to `logfile` or standard error";
    "log-format" Live Choice(|| vec!["legacy", "logfmt"]), "legacy", "Logs are text on a terminal and JSON elsewhere";
    "log-timestamp-format" Live Choice(|| vec!["legacy", "iso8601", "milliseconds"]), "legacy", "Log timestamps are in RFC 3339 format";
    "hide-user-data-from-log" Live Flag, "yes", "Logs never show keys or values";
    "crash-log-enabled" Live Flag, "yes", "The cause of a crash is always logged";
    "crash-memcheck-enabled" Live Flag, "yes", "Memory is not tested after a crash";
    "always-show-logo" Start Flag, "no", "There is no logo";
    "set-proc-title" Start Flag, "yes", "The process keeps its name";
    "proc-title-template" Live Text, "{title} {listen-addr} {server-mode}", "The process keeps its name";
    "locale-collate" Live Text, "", "SORT compares bytes";
    "oom-score-adj" Live Choice(|| vec!["no", "yes", "relative", "absolute"]), "no", "The OOM score is never changed";
    "oom-score-adj-values" Live Words, "0 200 800", "The OOM score is never changed";
    "shutdown-on-sigint" Live Words, "default", "The signal always starts a graceful shutdown, which saves if `save` is set";
    "shutdown-on-sigterm" Live Words, "default", "The signal always starts a graceful shutdown, which saves if `save` is set";
    "ignore-warnings" Live Words, "", "No warning keeps the server from starting";
    "extended-redis-compatibility" Live Flag, "no", "HELLO and INFO are always compatible with Redis clients";
    "key-memory-histograms" Start Flag, "no", "INFO has no section `keysizes`";
    "slowlog-entry-max-argc" Live Integer { min: 2, max: i64::MAX }, "32", "The slow log shows 32 arguments";
    "slowlog-entry-max-string-len" Live Integer { min: 1, max: i64::MAX }, "128", "The slow log shows 128 bytes of an argument";
    "commandlog-reply-larger-than" Live Integer { min: -1, max: i64::MAX }, "1048576", "Only slow commands are logged, not large requests or replies";
    "commandlog-request-larger-than" Live Integer { min: -1, max: i64::MAX }, "1048576", "Only slow commands are logged, not large requests or replies";
    "commandlog-large-reply-max-len" Live Integer { min: 0, max: i64::MAX }, "128", "Only slow commands are logged, not large requests or replies";
    "commandlog-large-request-max-len" Live Integer { min: 0, max: i64::MAX }, "128", "Only slow commands are logged, not large requests or replies";
}
