//! These rows describe each lane's traffic with other nodes: the INFO section `nodes`.

use crate::clients::parked::Reason;
use crate::lane::state::{LaneCluster, LaneState};
use crate::metrics::table::Source::Sum;
use crate::metrics::table::{Metric, metrics};
use crate::nodes::state::Nodes;

/// Returns 0 on a standalone server.
fn of(cluster: &LaneCluster, read: impl Fn(&Nodes) -> u64) -> u64 {
    cluster.nodes.as_deref().map_or(0, read)
}

fn refusals(lane: &LaneState) -> u64 {
    let given_up = of(&lane.cluster, Nodes::held_too_long);
    given_up.saturating_sub(lane.cluster.replica_reads.counts().diverted)
        + lane.cluster.role_check.refusals()
}

pub const NODES: &[Metric] = metrics! {
    "table_version" Gauge Count Sum(|lane| of(&lane.cluster, Nodes::version)),
        "Version of the shard table that the lane uses; 0 if the node has not joined a cluster yet.";
    "may_write" Gauge Count Sum(|lane| of(&lane.cluster, |it| it.may_write().into())),
        "1 while the node holds a lease, otherwise 0. Without a lease its lanes run no commands on keys, \
         except for stale reads.";
    "shards_led" Gauge Count Sum(|lane| of(&lane.cluster, |it| it.primary_shards(lane.cluster.stream.is_open()))),
        "Shards of which the lane is the primary.";
    "shards_resting" Gauge Count Sum(|lane| of(&lane.cluster, |it| it.shards_resting(lane.cluster.stream.is_open()))),
        "Shards of which the shard table makes the lane the primary, but which it is not serving. Their commands \
         wait.";
    "shards_settling" Gauge Count Sum(|lane| of(&lane.cluster, Nodes::shards_settling)),
        "Shards whose commands wait until the previous primary has returned the commands that it still held.";
    "shards_unreached" Gauge Count Sum(|lane| of(&lane.cluster, Nodes::shards_unreached)),
        "Shards that have no primary, or whose primary the lane cannot reach.";
    "links" Gauge Count Sum(|lane| of(&lane.cluster, |it| it.links() as u64)), "Open links to lanes of other nodes.";
    "links_made" Counter Count Sum(|lane| of(&lane.cluster, |it| it.counts().links_made)),
        "Links to lanes of other nodes that have been opened.";
    "links_lost" Counter Count Sum(|lane| of(&lane.cluster, |it| it.counts().links_lost)),
        "Links to lanes of other nodes that have been lost.";
    "link_bytes" Gauge Bytes Sum(|lane| of(&lane.cluster, |it| it.link_bytes() as u64)),
        "Output that is waiting to be sent on links to other nodes.";
    "compression_input_bytes" Counter Bytes Sum(|lane| of(&lane.cluster, |it| it.compression_totals().input_bytes)),
        "Replication traffic to other nodes that has passed through `link-compression`, at its original size.";
    "compression_output_bytes" Counter Bytes Sum(|lane| of(&lane.cluster, |it| it.compression_totals().output_bytes)),
        "The size of that traffic as it was sent, without TLS.";
    "requests_sent" Counter Count Sum(|lane| of(&lane.cluster, |it| it.counts().sent)),
        "Commands and transactions that the lane has forwarded to other nodes.";
    "requests_received" Counter Count Sum(|lane| of(&lane.cluster, |it| it.counts().received)),
        "Commands and transactions that other nodes have forwarded to the lane.";
    "not_home" Counter Count Sum(|lane| of(&lane.cluster, |it| it.counts().not_home)),
        "Commands that reached the lane when it no longer owned their keys, or did not own them yet.";
    "unknown" Counter Count Sum(|lane| of(&lane.cluster, |it| it.counts().unknown)),
        "UNKNOWN replies, for commands that may or may not have run.";
    "held" Gauge Count Sum(|lane| of(&lane.cluster, |it| it.held() as u64) + lane.clients.parked.count(Reason::Primary) as u64),
        "Commands that are waiting for their shard to have a reachable primary.";
    "held_too_long" Counter Count Sum(refusals),
        "Commands that waited too long for a primary and were answered with CLUSTERDOWN, or whose connection was \
         closed instead.";
    "relayed_connections" Gauge Count Sum(|lane| lane.cluster.role_check.relayed()),
        "Client connections that are relayed to the primary in the layout `single`.";
    "promised" Gauge Count Sum(|lane| of(&lane.cluster, |it| it.awaiting_ack() as u64)),
        "Replies that are waiting for replicas to acknowledge.";
    "lag_waits" Counter Count Sum(|lane| lane.metrics.stats.lag_waits),
        "Times that the writes to some shards of this lane have waited, because their replicas lagged.";
    "replica_reads" Counter Count Sum(|lane| lane.cluster.replica_reads.counts().keys),
        "Keys that the lane's clients have asked of replicas on this node or in its zone.";
    "replica_reads_for_zone" Counter Count Sum(|lane| lane.cluster.replica_reads.counts().for_peers),
        "Reads that the lane's replicas have answered for other nodes of the zone.";
    "replica_read_waits" Counter Count Sum(|lane| lane.cluster.replica_reads.counts().waits),
        "Times that a read has waited for its replica to be fresh enough.";
    "replica_read_timeouts" Counter Count Sum(|lane| lane.cluster.replica_reads.counts().timeouts),
        "Reads that waited for their replica in vain and went to the primary.";
    "stale_reads" Counter Count Sum(|lane| lane.cluster.replica_reads.counts().stale),
        "Reads that replicas have answered for this lane's clients without knowing how old they are: under \
         `cluster-allow-reads-when-down`, as reads `fallback`, or at the role port while the primary is silent. A transaction or a command on several keys may count more than once.";
    "copies_misfit" Counter Count Sum(|lane| of(&lane.cluster, Nodes::replicas_misfit)),
        "Replicas that needed a new full sync because a replicated change could not be applied or a cold value was lost.";
};
