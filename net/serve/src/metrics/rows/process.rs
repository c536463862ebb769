//! These rows describe the process: the INFO sections `server`, `replication`, `cpu` and `cluster`.

use std::sync::OnceLock;

use ringlane_command::REDIS_VERSION;
use ringlane_io::clock;
use ringlane_metrics::process::{self, CpuTime};
use ringlane_metrics::report::Changes;
use ringlane_metrics::value::Value;
use ringlane_persistence::ImportLink;

use crate::metrics::readiness;
use crate::metrics::table::Source::{Always, Cluster, Greatest, Import, Process, ReplicaNodes};
use crate::metrics::table::{Facts, Metric, metrics};
use crate::shared::directory::ReplicaNode;

static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Names the commit of the program. The program brings it, so that a new commit does not rebuild this crate.
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// Clients split a line of INFO at a colon, and take a value with `=` for a list of fields.
fn without_separators(message: &str) -> String {
    message.replace(':', ";").replace('=', " ")
}

pub const SERVER: &[Metric] = metrics! {
    "redis_version" Text Count Process(|_| REDIS_VERSION.into()),
        "The Redis version whose commands this server implements."
        => "redis_instance_info" Info;
    "ringlane_version" Text Count Process(|_| env!("CARGO_PKG_VERSION").into()), "The Ringlane version.";
    "ringlane_commit" Text Count Process(|_| COMMIT.get().copied().unwrap_or("unknown").into()),
        "The first 8 digits of the commit that the server was built from, or `unknown`.";
    "server_name" Text Count Always("ringlane"), "Always `ringlane`.";
    "redis_mode" Text Count Process(|it| if it.is_cluster { "cluster" } else { "standalone" }.into()),
        "The mode that clients see on this port: `cluster` or `standalone`."
        => "redis_instance_info" Info;
    "os" Text Count Process(|_| process::system_name().into()),
        "The operating system with its version and architecture."
        => "redis_instance_info" Info;
    "arch_bits" Gauge Count Process(|_| u64::from(usize::BITS).into()), "Width of a memory address in bits." => ;
    "multiplexing_api" Text Count Process(|it| it.shared.io_backend.into()),
        "The I/O backend: `io_uring` or `epoll`. See the setting `io`.";
    "io_uring_error" Text Count Process(|it| without_separators(&it.shared.uring_error).into()),
        "Why `io auto` has fallen back to epoll, and what would allow io_uring; otherwise empty.";
    "monotonic_clock" Text Count Process(|_| clock::name().into()), "The clock that is used to measure durations.";
    "process_id" Gauge Count Process(|_| u64::from(std::process::id()).into()), "The process ID."
        => "redis_process_id", "redis_instance_info" Info;
    "process_supervised" Text Count Process(|_| std::env::var_os("NOTIFY_SOCKET").map_or("no", |_| "systemd").into()),
        "The supervisor that the server notifies of its state: `systemd`, or `no` if there is none.";
    "run_id" Text Count Process(|it| it.shared.run_id.clone().into()),
        "A random ID of 40 hexadecimal digits that changes with each start."
        => "redis_instance_info" Info;
    "tcp_port" Gauge Count Process(|it| u64::from(it.shared.main_port).into()),
        "The main port; 0 if there is none. The role port reports itself."
        => "redis_instance_info" Info;
    "server_time_usec" Gauge Microseconds Process(|it| it.now.wall.0.saturating_mul(1000).into()),
        "The current Unix time.";
    "uptime_in_seconds" Gauge Seconds Process(|it| uptime(it).into()), "Time since the server started."
        => "redis_uptime_in_seconds";
    "uptime_in_days" Gauge Days Process(|it| (uptime(it) / 86_400).into()),
        "Time since the server started, in whole days." => ;
    "executable" Text Count Process(|_| program().into()), "Path of the server's executable.";
    "config_file" Text Count Process(|it| file(it).into()),
        "Path of the configuration file; empty if there is none.";
    "io_threads_active" Gauge Count Always("0"), "Always 0: each lane reads and writes its own sockets."
        => "redis_io_threads_active";
    "availability_zone" Text Count Process(|it| it.live.availability_zone.clone().into()),
        "The setting `availability-zone`; empty if the node has no zone.";
    "lanes" Gauge Count Process(|it| it.shared.lanes().into()),
        "Number of lanes, the threads that serve clients. Each owns a part of the keyspace.";
    "readiness" Text Count Process(|it| readiness::of(it).into()),
        "`ready` if the server is serving clients and, in a cluster, can reach a primary for every shard. It begins \
         with `ready for reads only` if a node without a lease answers reads. Otherwise it is the reason why the \
         server is not ready.";
};

fn uptime(facts: &Facts<'_>) -> u64 {
    facts.now.steady.since(facts.shared.started.steady) / 1000
}

fn program() -> String {
    std::env::current_exe().map_or_default(|path| path.display().to_string())
}

fn file(facts: &Facts<'_>) -> String {
    facts.settings.path().map_or_default(|path| path.display().to_string())
}

pub const REPLICATION: &[Metric] = metrics! {
    "role" Text Count Process(|it| if it.import().is_some() { "slave" } else { "master" }.into()),
        "`slave` under `replicaof`, and otherwise `master`: every node accepts writes for any key. At the role \
         port, this section is that of a Redis primary or replica instead."
        => "redis_instance_info" Info;
    "master_host" Text Count Import(|it| it.host.clone().into()), "The host of the Redis or Valkey that is followed.";
    "master_port" Gauge Count Import(|it| u64::from(it.port).into()), "Its port.";
    "master_link_status" Text Count Import(|it| if it.link == ImportLink::Up { "up" } else { "down" }.into()),
        "`up` once its keys are copied and its changes are followed, and otherwise `down`."
        => "redis_master_link_up" Gauge;
    "master_sync_in_progress" Gauge Count Import(|it| u64::from(it.link == ImportLink::Syncing).into()),
        "1 while its keys are copied."
        => "redis_master_sync_in_progress";
    "slave_repl_offset" Gauge Count Import(|it| Value::Signed(it.offset)),
        "The offset of its replication stream that has been applied."
        => "redis_slave_repl_offset";
    "import_error" Text Count Import(|it| it.error.as_deref().unwrap_or_default().replace(['\r', '\n'], " ").into()),
        "Why the link is down, or why the import makes no progress or has stopped.";
    "import_skipped_keys" Gauge Count Import(|it| it.skipped_keys.into()),
        "Keys of types that Ringlane lacks, which `skip-unsupported` has skipped since the last full copy began.";
    "connected_slaves" Gauge Count Process(|it| replica_nodes(it).into()),
        "Reachable nodes that hold replicas of shards whose primary is this node."
        => "redis_connected_slaves";
    "slave" Text Count ReplicaNodes(replica_node),
        "One numbered field for each node that holds replicas of shards whose primary is this node. It shows the \
         node's address and main port, its state (`online` once a replica is in sync, `send_bulk` before that, \
         `offline` while it is unreachable), its offset, and the seconds since its last message.";
    "lag_ms" Gauge Milliseconds Greatest(|lane| lane.cluster.nodes.as_ref().map_or(0, |it| it.lag_ms())),
        "The age of the oldest write of this node that an in-sync replica has not acknowledged. A failover would lose no \
         older write.";
    "master_failover_state" Text Count Always("no-failover"),
        "Always `no-failover`: failover is automatic, and the FAILOVER command is not supported.";
    "master_replid" Text Count Process(|it| it.shared.run_id.clone().into()), "The same as `run_id`."
        => "redis_instance_info" Info;
    "master_replid2" Text Count Always("0000000000000000000000000000000000000000"),
        "Always zeroes: no Redis replica can follow this server.";
    "master_repl_offset" Counter Count Process(|it| Changes::of(it.lanes).made.into()),
        "Changes that this cluster node has made as a primary since it started. Another node shows the same offset \
         once its replicas have all of these changes."
        => "redis_master_repl_offset" Gauge;
    "second_repl_offset" Gauge Bytes Always("-1"), "Always -1: no Redis replica can follow this server."
        => "redis_second_repl_offset";
    "repl_backlog_active" Gauge Count Always("0"),
        "Always 0: Ringlane replicates by its own protocol, not by that of Redis."
        => "redis_repl_backlog_is_active";
    "repl_backlog_size" Gauge Bytes Always("0"),
        "Always 0: Ringlane replicates by its own protocol, not by that of Redis."
        => "redis_replication_backlog_bytes";
    "repl_backlog_first_byte_offset" Gauge Bytes Always("0"),
        "Always 0: Ringlane replicates by its own protocol, not by that of Redis."
        => "redis_repl_backlog_first_byte_offset";
    "repl_backlog_histlen" Gauge Bytes Always("0"),
        "Always 0: Ringlane replicates by its own protocol, not by that of Redis."
        => "redis_repl_backlog_history_bytes";
};

fn replica_nodes(facts: &Facts<'_>) -> usize {
    let changes = Changes::of(facts.lanes);
    facts.replica_nodes().iter().filter(|replica_node| changes.reaches(replica_node.node)).count()
}

fn replica_node(facts: &Facts<'_>, it: &ReplicaNode) -> Value {
    let ReplicaNode { node, host, port, in_sync } = it;
    let changes = Changes::of(facts.lanes);
    let state = changes.state_of(*node, *in_sync);
    let (offset, lag) = (changes.at(*node), changes.silent_seconds(*node));
    format!("ip={host},port={port},state={state},offset={offset},lag={lag}").into()
}

pub const CPU: &[Metric] = metrics! {
    "used_cpu_sys" Counter Seconds Process(|_| seconds(CpuTime::of_process().system)),
        "System CPU time used by the process."
        => "redis_cpu_sys_seconds_total";
    "used_cpu_user" Counter Seconds Process(|_| seconds(CpuTime::of_process().user)),
        "User CPU time used by the process."
        => "redis_cpu_user_seconds_total";
    "used_cpu_sys_children" Counter Seconds Process(|_| seconds(CpuTime::of_children().system)),
        "System CPU time used by child processes that have exited."
        => "redis_cpu_sys_children_seconds_total";
    "used_cpu_user_children" Counter Seconds Process(|_| seconds(CpuTime::of_children().user)),
        "User CPU time used by child processes that have exited."
        => "redis_cpu_user_children_seconds_total";
};

fn seconds(time: f64) -> Value {
    Value::Fraction(time, 6)
}

pub const CLUSTER: &[Metric] = metrics! {
    "cluster_enabled" Gauge Count Process(|it| u64::from(it.is_cluster).into()),
        "1 if clients see a cluster on this port, otherwise 0."
        => "redis_cluster_enabled";
    "cluster_nodes" Gauge Count Cluster(|it| it.nodes), "Nodes in the cluster, including this one.";
    "cluster_nodes_missing" Gauge Count Cluster(|it| it.missing),
        "Nodes that should hold replicas but have no in-sync replica, because they are down or have just joined.";
    "cluster_links_broken" Gauge Count Cluster(|it| it.broken_links),
        "Nodes that this node cannot reach, although they still hold in-sync replicas. It is 0 while this node has no lease.";
    "cluster_nodes_wanted" Gauge Count Cluster(|it| it.wanted),
        "Nodes that the cluster needs for its load, as a target for an autoscaler. It is 0 while this node has no lease \
         or does not know the number yet.";
    "cluster_slow_ms" Gauge Count Cluster(|it| it.slow_ms),
        "Milliseconds for which other nodes wait for this one, if the cluster has found it slow. Otherwise it is 0.";
    "cluster_shards_led" Gauge Count Cluster(|it| it.own.primaries),
        "Shards of which this node is the primary.";
    "cluster_shards_followed" Gauge Count Cluster(|it| it.own.replicas.saturating_sub(it.own.primaries)),
        "Shards of which this node holds an in-sync replica and is not the primary.";
    "cluster_shards_taken" Gauge Count Cluster(|it| it.own.takes),
        "Shards for which this node is receiving a full sync.";
    "cluster_shards_without_primary" Gauge Count Cluster(|it| it.shards.total - it.shards.with_primary + it.unreached),
        "Shards in the cluster that have no primary, or none that this node can reach. Commands on their keys wait.";
    "cluster_shards_short_of_copies" Gauge Count Cluster(|it| it.shards.total - it.shards.whole),
        "Under-replicated shards in the cluster. A shard should have as many in-sync replicas as `copies` says, or \
         one per node in a smaller cluster.";
    "cluster_shards_in_one_zone" Gauge Count Cluster(|it| it.in_one_zone),
        "Shards whose in-sync replicas are all in one zone, although the cluster has several zones and copies.";
    "cluster_shards_lost" Gauge Count Cluster(|it| it.lost),
        "Shards that have lost all their replicas and begun empty, or have gone back in time, until `ringlane cluster clear-losses` is run.";
    "cluster_shards_moving" Gauge Count Cluster(|it| it.shards.moving),
        "Shards in the cluster that are gaining or losing a replica, or changing their primary.";
};
