//! These are the rows of the metrics about other regions. They cover the shards whose primary is this node.

use ringlane_cluster_regions::{LinkState, LinkStatus};
use ringlane_metrics::value::Value;

use crate::metrics::table::Source::{Process, RegionLink, Sum};
use crate::metrics::table::{Facts, Metric, metrics};
use crate::shared::region_status::LaneStatus;

pub const REGION: &[Metric] = metrics! {
    "region" Text Count Process(|it| it.live.regions.name().unwrap_or_default().to_owned().into()), "The name of this region, if it has one.";
    "region_links" Gauge Count Process(|it| it.live.regions.links().len().into()), "Links to other regions.";
    "region_links_down" Gauge Count Process(|it| node(it).links.iter().filter(|link| !works(link)).count().into()),
        "Links that are neither up nor syncing.";
    "region_lag_seconds" Gauge Seconds Process(|it| greatest_seconds(it, |link| link.lag_ms)), "The greatest lag of any link."
        => "ringlane_region_lag_seconds";
    "region_clock_offset_seconds" Gauge Seconds Process(|it| greatest_seconds(it, |link| link.clock_offset_ms.unsigned_abs())),
        "The greatest difference between this server's clock and that of another region." => "ringlane_region_clock_offset_seconds";
    "region_conflicts" Counter Count Process(|it| it.shared.region_status.conflicts().into()), "Conflicts on all links since the start.";
    "region_resets" Counter Count Process(|it| it.shared.region_status.resets().into()), "Resets of shards on all links since the start.";
    "region_compression_input_bytes" Counter Bytes Sum(|lane| lane.cluster.regions.compression_totals().input_bytes),
        "Traffic to other regions that has passed through `link-compression`, at its original size.";
    "region_compression_output_bytes" Counter Bytes Sum(|lane| lane.cluster.regions.compression_totals().output_bytes),
        "The size of that traffic as it was sent, without RESP and TLS.";
    "region_tombstones" Gauge Count Process(|it| node(it).tombstones.into()), "Tombstones that are kept for other regions.";
    "region_tombstones_dropped" Counter Count Process(|it| node(it).tombstones_dropped.into()),
        "Tombstones that had no room. They are folded into summaries, except those of patterns and classes.";
    "region_tombstone_bytes" Gauge Bytes Process(|it| node(it).tombstone_bytes.into()), "Memory of the tombstones and their summaries.";
    "region_tombstone_fill" Gauge Ratio Process(|it| Value::fraction(it.shared.region_status.tombstone_ratio())),
        "That memory on the fullest lane, as a part of one room. Near 1, tombstones are folded into summaries.";
    "region_outage_seconds_max" Gauge Seconds Process(|it| node(it).outage_seconds_max().into()),
        "How long an outage the present rate of evictions and deletions allows, up to a week." => "ringlane_region_outage_max_seconds";
};

pub const LINKS: &[Metric] = metrics! {
    "state" Text Count RegionLink(|it| it.state.name().into()), "`up`, `syncing`, `connecting`, `down` or `refused`.";
    "up" Gauge Count RegionLink(|it| u64::from(works(it)).into()), "1 if the link is up or syncing, otherwise 0.";
    "lag_ms" Gauge Milliseconds RegionLink(|it| it.lag_ms.into()), "The age of the oldest write of that region that may be missing here.";
    "round_trip_ms" Gauge Milliseconds RegionLink(|it| it.round_trip_ms.into()), "The round-trip time to that region.";
    "clock_offset_ms" Gauge Milliseconds RegionLink(|it| Value::Signed(it.clock_offset_ms)), "How far that region's clock is ahead.";
    "sessions" Gauge Count RegionLink(|it| it.sessions.into()), "Connections to that region.";
    "shards_behind" Gauge Count RegionLink(|it| it.shards_behind.into()), "Shards that wait for a connection, a scan or a reset.";
    "conflicts" Counter Count RegionLink(|it| it.counts.conflicts.into()), "Values from that region that met a concurrent write.";
    "resets" Counter Count RegionLink(|it| it.counts.resets.into()), "Shards that lost keys because that region no longer had the tombstones that they lacked.";
    "scans" Counter Count RegionLink(|it| it.counts.scans.into()), "How often that region has scanned a shard for this one.";
    "failures" Counter Count RegionLink(|it| it.counts.failures.into()), "Connections that have failed.";
    "keys_received" Counter Count RegionLink(|it| it.counts.keys_received.into()), "Values and tombstones that have arrived.";
    "bytes_received" Counter Bytes RegionLink(|it| it.counts.bytes_received.into()), "Traffic from that region, without RESP and TLS.";
    "bytes_sent" Counter Bytes RegionLink(|it| it.counts.bytes_sent.into()), "Traffic to that region, without RESP and TLS.";
};

fn node(facts: &Facts<'_>) -> LaneStatus {
    facts.shared.region_status.of_node(&facts.live.regions)
}

fn works(link: &LinkStatus) -> bool {
    link.state <= LinkState::Syncing
}

fn greatest_seconds(facts: &Facts<'_>, ms: fn(&LinkStatus) -> u64) -> Value {
    Value::Fraction(node(facts).links.iter().map(ms).max().unwrap_or(0) as f64 / 1000.0, 3)
}
