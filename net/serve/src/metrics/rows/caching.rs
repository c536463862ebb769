//! These are the rows of the metrics about tags, leases, hot copies, classes and origins.

use crate::metrics::table::Source::{Class, ClassCompression, Greatest, Origin, Process, Sum};
use crate::metrics::table::{Metric, metrics};
use crate::shared::origins::{OriginState, failing};

pub const CACHING: &[Metric] = metrics! {
    "tags" Gauge Count Sum(|lane| lane.store.tag_count() as u64), "Tags in use. A tag counts once for each lane that has it.";
    "leases" Gauge Count Sum(|lane| lane.store.caching().lease_count() as u64), "Leases, including remembered absences and failures.";
    "undelivered_writes" Gauge Count Sum(|lane| lane.storage.caching.deliveries().count() as u64),
        "Writes that their origins have not taken yet.";
    "oldest_undelivered_seconds" Gauge Seconds Greatest(|lane| lane.storage.caching.deliveries().oldest_age_ms(lane.store.now().steady) / 1000),
        "How long the oldest of those writes has waited.";
    "origin_refused_writes" Gauge Count Sum(|lane| lane.storage.caching.refused_writes().count() as u64),
        "Writes in the list of those that origins have refused, which CLASS REFUSED shows.";
    "origin_dropped_writes" Counter Count Sum(|lane| lane.storage.caching.refused_writes().dropped()),
        "Acknowledged writes that will never reach their origins, because there was no room to keep them or a flush has removed them.";
    "origins_failing" Gauge Count Process(|it| (failing(&it.shared.origins).count() as u64).into()),
        "Origins that are not healthy, and whose last error is less than 90 seconds old.";
    "hot_copy_hits" Counter Count Sum(|lane| lane.metrics.stats.hot_copy_hits), "Reads of a hot key that a copy or a shared lookup has answered.";
};

pub const CLASSES: &[Metric] = metrics! {
    "keys" Gauge Count Class("keys"), "Keys of the class whose primary is this node.";
    "bytes" Gauge Bytes Class("bytes"), "Memory of those keys.";
    "hits" Counter Count Class("hits"), "Reads that found a key of the class.";
    "misses" Counter Count Class("misses"), "Reads in the class that found no key.";
    "stale_hits" Counter Count Class("stale_hits"), "Hits that found a stale value.";
    "evictions" Counter Count Class("evictions"), "Keys of the class that were evicted.";
    "leases" Counter Count Class("leases"), "Leases that clients were given.";
    "loads" Counter Count Class("loads"), "Loads from the origin of the class.";
    "undelivered" Gauge Count Class("undelivered"), "Writes in the class that its origin has not taken yet.";
    "compressed_keys" Gauge Count Class("compressed_keys"), "Keys of the class whose values are compressed.";
    "plain_bytes" Gauge Bytes Class("plain_bytes"), "The size of those values before compression.";
    "stored_bytes" Gauge Bytes Class("stored_bytes"), "The size of those values after compression.";
    "compression_ratio" Gauge Ratio ClassCompression, "The quotient of those two sizes, or 1 if no value is compressed.";
};

pub const ORIGINS: &[Metric] = metrics! {
    "healthy" Gauge Count Origin(|it| (it.health().state() == OriginState::Healthy).into()),
        "0 if the latest call has failed, or the last three loads or writes were refused. Otherwise 1.";
    "queued" Gauge Count Origin(|it| it.jobs().len() as u64), "Calls that wait for a connection.";
    "calls" Counter Count Origin(|it| it.health().calls), "Loads, writes and deletions.";
    "failures" Counter Count Origin(|it| it.health().failures), "Calls that have failed or timed out.";
    "refusals" Counter Count Origin(|it| it.health().refusals), "Calls that the origin has refused.";
};
