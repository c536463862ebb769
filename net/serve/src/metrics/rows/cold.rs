//! These rows form the INFO section `cold`.

use ringlane_disk::cold::ColdFile;
use ringlane_metrics::report;
use ringlane_metrics::value::Value;
use ringlane_store::ColdHealth;

use crate::metrics::table::Source::{Process, Sum};
use crate::metrics::table::{Facts, Metric, metrics};

pub const COLD: &[Metric] = metrics! {
    "cold_status" Text Count Process(|it| status(it).into()),
        "The state of the disk for cold values: `off`, `ok`, `full`, `failing` or `stalled`.";
    "cold_last_error" Text Count Process(|it| last_error(it).into()),
        "The latest error of a read or write, or nothing.";
    "cold_disk_problems" Gauge Count Sum(|lane| (lane.store.cold().health() != ColdHealth::Healthy).into()),
        "Lanes that find the disk full, failing or stalled.";
    "memory_hits" Counter Count Process(|it| ((it.number("keyspace_hits") - it.number("cold_hits")) as u64).into()),
        "The part of `keyspace_hits` that needed no cold value.";
    "cold_hits" Counter Count Sum(|lane| lane.store.stats().cold.hits),
        "The part of `keyspace_hits` that read a cold value.";
    "cold_keys" Gauge Count Sum(|lane| lane.store.cold().usage().keys),
        "Keys whose values are on disk, including those of replicas.";
    "cold_bytes" Gauge Size Sum(|lane| lane.store.cold().usage().live_bytes),
        "The disk space that those values need.";
    "cold_file_used_bytes" Gauge Size Sum(|lane| lane.store.cold().usage().used_bytes),
        "The part of the cold files that is in use, including deleted values that wait for compaction.";
    "cold_file_bytes" Gauge Size Sum(|lane| lane.store.cold().usage().capacity_bytes),
        "The capacity of the cold files, which is at most `cold-size`.";
    "cold_buffer_bytes" Gauge Bytes Sum(|lane| lane.store.cold().usage().buffer_bytes),
        "Memory that is set aside for the buffers and tables of the cold files.";
    "cold_spills" Counter Count Sum(|lane| lane.store.stats().cold.spills), "Values that moved to disk.";
    "cold_promotions" Counter Count Sum(|lane| lane.store.stats().cold.promotions),
        "Values that moved back to memory.";
    "cold_fetches" Counter Count Process(|it| file(it).map_or(0, |file| file.with_fetch_times(|times| times.count)).into()),
        "Disk reads of values, for clients, snapshots and replication.";
    "cold_fetch_seconds" Counter Seconds Process(|it| Value::Fraction(fetch_seconds(it), 6)),
        "The total latency of those reads, including their wait for an I/O thread."
        => "ringlane_cold_fetch_seconds_total";
    "cold_fetch_p50_us" Gauge Microseconds Process(|it| fetch_us(it, 50.0).into()),
        "The median latency of those reads.";
    "cold_fetch_p99_us" Gauge Microseconds Process(|it| fetch_us(it, 99.0).into()),
        "The 99th percentile of the latency of those reads.";
    "cold_fetches_waiting" Gauge Count Sum(|lane| lane.store.cold().usage().waiting_fetches),
        "Reads of values that wait in their lanes.";
    "cold_io_pending" Gauge Count Sum(|lane| lane.store.cold().usage().jobs),
        "Reads and writes that the I/O threads have not finished.";
    "cold_reads" Counter Count Sum(|lane| lane.store.stats().cold.reads),
        "Successful reads of the cold files, including those of compaction.";
    "cold_read_bytes" Counter Bytes Sum(|lane| lane.store.stats().cold.read_bytes), "The size of those reads.";
    "cold_writes" Counter Count Sum(|lane| lane.store.stats().cold.writes), "Successful writes to the cold files.";
    "cold_written_bytes" Counter Bytes Sum(|lane| lane.store.stats().cold.written_bytes), "The size of those writes.";
    "cold_compactions" Counter Count Sum(|lane| lane.store.stats().cold.compactions),
        "Extents that compaction has freed.";
    "cold_rewritten_bytes" Counter Bytes Sum(|lane| lane.store.stats().cold.rewritten_bytes),
        "The size of the values that compaction has written again.";
    "cold_evicted_for_space" Counter Count Sum(|lane| lane.store.stats().cold.evicted_for_space),
        "Keys that were evicted because `cold-size` was used up, or cold keys took too much memory.";
    "cold_evicted_unspilled" Counter Count Sum(|lane| lane.store.stats().cold.evicted_unspilled),
        "Keys that were evicted from memory because the disk was too slow, full or failing.";
    "cold_evicted_unreadable" Counter Count Sum(|lane| lane.store.stats().cold.lost),
        "Cold keys that were evicted after a read error, a timeout or a wrong checksum.";
    "cold_read_errors" Counter Count Sum(|lane| lane.store.stats().cold.read_errors), "Reads that failed.";
    "cold_write_errors" Counter Count Sum(|lane| lane.store.stats().cold.write_errors), "Writes that failed.";
    "cold_timeouts" Counter Count Sum(|lane| lane.store.stats().cold.timeouts),
        "Reads that were given up because the disk made no progress for `cold-read-timeout`.";
    "cold_checksum_failures" Counter Count Sum(|lane| lane.store.stats().cold.checksum_failures),
        "Values that came back from the disk with a wrong checksum.";
};

/// Any lane's file has the statistics of the I/O threads.
fn file<'a>(facts: &Facts<'a>) -> Option<&'a ColdFile> {
    facts.shared.lines[0].cold_file.get()
}

fn status(facts: &Facts<'_>) -> &'static str {
    match facts.told.iter().filter_map(|lane| lane.cold_health).max() {
        None => "off",
        Some(ColdHealth::Healthy) => "ok",
        Some(ColdHealth::OutOfSpace) => "full",
        Some(ColdHealth::Failing) => "failing",
        Some(ColdHealth::Stalled) => "stalled",
    }
}

fn last_error(facts: &Facts<'_>) -> String {
    file(facts).and_then(ColdFile::last_error).unwrap_or_default()
}

fn fetch_seconds(facts: &Facts<'_>) -> f64 {
    file(facts).map_or(0.0, |file| file.with_fetch_times(|times| times.total.as_secs_f64()))
}

fn fetch_us(facts: &Facts<'_>, percent: f64) -> u64 {
    let Some(file) = file(facts) else { return 0 };
    let histogram_ns = file.with_fetch_times(|times| times.histogram_ns.clone());
    report::percentile(&histogram_ns.recorded().collect(), percent) / 1000
}
