//! These rows form the INFO section `compression`.

use ringlane_metrics::value::Value;

use crate::metrics::table::Source::{Greatest, Process, Sum};
use crate::metrics::table::{Facts, Metric, metrics};

pub const COMPRESSION: &[Metric] = metrics! {
    "compressed_keys" Gauge Count Sum(|lane| lane.store.compression().stats().keys),
        "Keys whose values are compressed, including cold keys and those of replicas.";
    "compressed_plain_bytes" Gauge Size Sum(|lane| lane.store.compression().stats().plain_bytes),
        "The size of those values before compression.";
    "compressed_stored_bytes" Gauge Size Sum(|lane| lane.store.compression().stats().stored_bytes),
        "The size of those values after compression.";
    "compression_ratio" Gauge Ratio Process(|it| ratio(it, "compressed_plain_bytes", "compressed_stored_bytes")),
        "The size of compressed values before compression divided by their size after it, or 1 if there are none.";
    "compression_dictionaries" Gauge Count Greatest(|lane| lane.store.compression().stats().dictionaries),
        "Dictionaries in use.";
    "compression_trainings" Counter Count Greatest(|lane| lane.store.compression().stats().trainings),
        "Dictionaries that have been trained.";
    "node_link_compression_ratio" Gauge Ratio Process(|it| ratio(it, "compression_input_bytes", "compression_output_bytes")),
        "The factor by which `link-compression` has reduced the replication traffic to other nodes.";
    "region_link_compression_ratio" Gauge Ratio Process(|it| ratio(it, "region_compression_input_bytes", "region_compression_output_bytes")),
        "The factor by which `link-compression` has reduced the traffic to other regions.";
};

fn ratio(facts: &Facts<'_>, plain_row: &str, compressed_row: &str) -> Value {
    Value::compression_ratio(facts.number(plain_row), facts.number(compressed_row))
}
