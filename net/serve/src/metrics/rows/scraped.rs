//! These rows appear only at `/metrics`. INFO shows the same facts in another format, or a separate command does.

use ringlane_base::SLOT_COUNT;
use ringlane_metrics::report::Changes;
use ringlane_metrics::value::Value;

use crate::metrics::table::Source::{Always, Event, Histogram, Process, ReplicaNode, Summary};
use crate::metrics::table::{Facts, Metric, metrics};

/// The number of slots that have a primary. It is 0 on a node that has not found its cluster yet.
fn slots_with_primary(facts: &Facts<'_>) -> usize {
    match (&facts.shared.cluster_state, facts.cluster()) {
        (None, _) => SLOT_COUNT,
        (Some(_), None) => 0,
        (Some(_), Some(counts)) => {
            SLOT_COUNT * counts.shards.with_primary / counts.shards.total.max(1)
        }
    }
}

fn nodes(facts: &Facts<'_>) -> Value {
    facts.cluster().map_or(1, |counts| counts.nodes).into()
}

pub const SERVER: &[Metric] = metrics! {
    "up" Gauge Count Always("1"), "Always 1: the server is responding." => "redis_up";
    "cluster_state" Gauge Count Process(|it| u64::from(slots_with_primary(it) == SLOT_COUNT).into()),
        "1 if every slot has a primary, otherwise 0." => "redis_cluster_state";
    "cluster_slots_assigned" Gauge Count Process(|_| SLOT_COUNT.into()), "Total number of slots."
        => "redis_cluster_slots_assigned";
    "cluster_slots_ok" Gauge Count Process(|it| slots_with_primary(it).into()), "Slots that have a primary."
        => "redis_cluster_slots_ok";
    "cluster_slots_fail" Gauge Count Process(|it| (SLOT_COUNT - slots_with_primary(it)).into()),
        "Slots that have no primary." => "redis_cluster_slots_fail";
    "cluster_known_nodes" Gauge Count Process(nodes), "Nodes in the cluster; 1 for a standalone server."
        => "redis_cluster_known_nodes";
};

pub const LATENCIES: &[Metric] = metrics! {
    "percentiles" Gauge Microseconds Summary, "Latency percentiles of the command."
        => "redis_latency_percentiles_usec" Summary;
    "histogram" Gauge Microseconds Histogram, "Latency histogram of the command."
        => "redis_commands_latencies_usec" Histogram;
};

pub const SPIKES: &[Metric] = metrics! {
    "last" Gauge Seconds Event(|it| it.samples.back().map_or(0, |it| it.seconds).into()),
        "Unix time at which this event last took `latency-monitor-threshold` or longer."
        => "redis_latency_spike_last";
    "duration" Gauge Milliseconds Event(|it| it.samples.back().map_or(0, |it| it.milliseconds).into()),
        "Duration of the latest latency spike of this event." => "redis_latency_spike_duration_seconds";
};

pub const REPLICA_NODES: &[Metric] = metrics! {
    "offset" Gauge Count ReplicaNode(|it, node| Changes::of(it.lanes).at(node.node).into()),
        "Replication offset of a node that holds replicas of shards whose primary is this node, counted in changes."
        => "redis_connected_slave_offset_bytes";
    "lag" Gauge Seconds ReplicaNode(|it, node| Changes::of(it.lanes).silent_seconds(node.node).into()),
        "Time since the last message from a node that holds replicas of shards whose primary is this node."
        => "redis_connected_slave_lag_seconds";
};
