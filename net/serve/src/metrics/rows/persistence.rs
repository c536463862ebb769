//! These rows form the INFO section `persistence`.

use std::sync::MutexGuard;

use ringlane_metrics::value::Value;
use ringlane_persistence::{Problem, Promise, Status};

use crate::metrics::table::Source::{Always, Process, Sum};
use crate::metrics::table::{Facts, Metric, metrics};

pub const PERSISTENCE: &[Metric] = metrics! {
    "loading" Gauge Count Process(|it| flag(it.shared.disk.is_loading() && it.shared.cannot_forward())),
        "1 while the server loads its data and answers LOADING."
        => "redis_loading_dump_file";
    "loading_total_bytes" Gauge Bytes Process(|it| status(it).total_bytes.into()),
        "The size of the files that are loaded at the start.";
    "loading_loaded_bytes" Gauge Bytes Process(|it| status(it).loaded_bytes.into()),
        "The part of those files that has been loaded.";
    "loading_loaded_perc" Gauge Percent Process(|it| Value::fraction(100.0 * loaded_part(it))),
        "The same as a percentage.";
    "loading_eta_seconds" Gauge Seconds Process(|it| seconds_to_load(it).into()),
        "An estimate of the time until loading ends.";
    "loading_start_time" Gauge Seconds Process(|it| it.shared.started.wall.seconds().into()),
        "Unix time at which the server started, and with it the loading."
        => "redis_start_time_seconds";
    "async_loading" Gauge Count Process(|it| flag(it.shared.disk.is_loading() && !it.shared.cannot_forward())),
        "1 while a cluster node loads its journal, and other nodes run the commands of its clients."
        => "redis_async_loading";
    "current_cow_peak" Gauge Bytes Always("0"), "Always 0: the process never forks.";
    "current_cow_size" Gauge Bytes Always("0"), "Always 0: the process never forks.";
    "current_cow_size_age" Gauge Seconds Always("0"), "Always 0: the process never forks.";
    "current_fork_perc" Gauge Percent Always("0"), "Always 0: the process never forks.";
    "current_save_keys_processed" Gauge Count Always("0"),
        "Always 0: the progress of a save is not counted.";
    "current_save_keys_total" Gauge Count Always("0"),
        "Always 0: the progress of a save is not counted.";
    "rdb_changes_since_last_save" Counter Count Sum(|lane| lane.storage.disk.unsaved(lane.metrics.stats.write_calls())),
        "Successful write commands since the last successful save began, or since the start."
        => "redis_rdb_changes_since_last_save" Gauge;
    "rdb_bgsave_in_progress" Gauge Count Process(|it| flag(status(it).saves.since.is_some())),
        "1 while a save is in progress or waits for a rewrite."
        => "redis_rdb_bgsave_in_progress";
    "rdb_last_save_time" Gauge Seconds Process(|it| status(it).saved_at.unwrap_or(it.shared.started.wall).seconds().into()),
        "Unix time of the last successful save, or of the start."
        => "redis_rdb_last_save_timestamp_seconds";
    "rdb_last_bgsave_status" Text Count Process(|it| health(status(it).saves.consecutive_failures == 0)),
        "`err` if the last save has failed, and `ok` otherwise."
        => "redis_rdb_last_bgsave_status" Gauge;
    "rdb_last_bgsave_time_sec" Gauge Seconds Process(|it| seconds(status(it).saves.last_ms)),
        "The duration of the last save, or -1."
        => "redis_rdb_last_bgsave_duration_sec";
    "rdb_current_bgsave_time_sec" Gauge Seconds Process(|it| seconds(status(it).saves.since.map(|at| it.now.steady.since(at)))),
        "The age of the save in progress, or -1."
        => "redis_rdb_current_bgsave_duration_sec";
    "rdb_saves" Counter Count Process(|it| status(it).saves.count.into()),
        "Successful saves since the start."
        => "redis_rdb_saves_total" Gauge;
    "rdb_last_cow_size" Gauge Bytes Always("0"), "Always 0: the process never forks."
        => "redis_rdb_last_cow_size_bytes";
    "rdb_last_load_keys_expired" Gauge Count Process(|it| status(it).expired_keys.into()),
        "Keys that had expired when they were loaded."
        => "redis_rdb_last_load_expired_keys";
    "rdb_last_load_keys_loaded" Gauge Count Process(|it| status(it).loaded_keys.into()),
        "Keys that were loaded from an RDB file or the journal."
        => "redis_rdb_last_load_loaded_keys";
    "rdb_last_load_keys_skipped" Gauge Count Process(|it| status(it).skipped_keys.into()),
        "Keys that were not loaded, because they did not fit into `maxmemory`.";
    "aof_enabled" Gauge Count Process(|it| flag(it.live.append_only)),
        "1 if `appendonly` is set."
        => "redis_aof_enabled";
    "aof_rewrite_in_progress" Gauge Count Process(|it| flag(is_rewriting(it))),
        "1 while the journal is begun or rewritten, or a rewrite waits for a save."
        => "redis_aof_rewrite_in_progress";
    "aof_rewrite_scheduled" Gauge Count Always("0"),
        "Always 0: a rewrite that waits counts as in progress."
        => "redis_aof_rewrite_scheduled";
    "aof_last_rewrite_time_sec" Gauge Seconds Process(|it| seconds(status(it).rewrites.last_ms)),
        "The duration of the last rewrite of the journal, or -1."
        => "redis_aof_last_rewrite_duration_sec";
    "aof_current_rewrite_time_sec" Gauge Seconds Process(|it| seconds(status(it).rewrites.since.map(|at| it.now.steady.since(at)))),
        "The age of the rewrite of the journal in progress, or -1."
        => "redis_aof_current_rewrite_duration_sec";
    "aof_last_bgrewrite_status" Text Count Process(|it| health(status(it).rewrites.consecutive_failures == 0)),
        "`err` if the last rewrite of the journal has failed, and `ok` otherwise."
        => "redis_aof_last_bgrewrite_status" Gauge;
    "aof_rewrites" Counter Count Process(|it| status(it).rewrites.count.into()),
        "Successful rewrites since the start.";
    "aof_rewrites_consecutive_failures" Gauge Count Process(|it| status(it).rewrites.consecutive_failures.into()),
        "Failed rewrites of the journal since the last successful one.";
    "aof_last_write_status" Text Count Process(|it| health(!status(it).problems.contains_key(&Problem::Journal))),
        "`err` while the journal cannot be written, and `ok` otherwise."
        => "redis_aof_last_write_status" Gauge;
    "aof_last_cow_size" Gauge Bytes Always("0"), "Always 0: the process never forks."
        => "redis_aof_last_cow_size_bytes";
    "aof_current_size" Gauge Bytes Process(|it| status(it).journal_bytes.into()),
        "The size of the journal, without a rewrite in progress."
        => "redis_aof_current_size_bytes";
    "aof_base_size" Gauge Bytes Process(|it| status(it).base_bytes.into()),
        "The size of the journal after its last rewrite."
        => "redis_aof_base_size_bytes";
    "aof_compression_input_bytes" Counter Bytes Process(|it| status(it).compression.input_bytes.into()),
        "The size that the journal's compressed frames had before compression.";
    "aof_compression_output_bytes" Counter Bytes Process(|it| status(it).compression.output_bytes.into()),
        "The size of those frames as they were written.";
    "aof_buffer_length" Gauge Bytes Process(|it| it.shared.disk.disk_queue.bytes().into()),
        "Changes that wait to be written."
        => "redis_aof_buffer_length";
    "aof_delayed_fsync" Counter Count Process(|it| status(it).late_syncs.into()),
        "Background syncs of the journal that have taken more than 2 seconds."
        => "redis_aof_delayed_fsync" Gauge;
    "disk_free_bytes" Gauge Bytes Process(|it| Value::Signed(status(it).free_bytes.map_or(-1, |bytes| bytes as i64))),
        "The free space for snapshots and the journal, as of the last 5 seconds. It is -1 if both are off, or the file \
         system does not tell.";
    "persistence_problems" Gauge Count Process(|it| status(it).problems.len().into()),
        "How many of loading, the journal and saving have a problem.";
    "persistence_error" Text Count Process(|it| status(it).problems.values().next().cloned().unwrap_or_default().into()),
        "The most urgent of those problems, or nothing.";
    "module_fork_in_progress" Gauge Count Always("0"), "Always 0: there are no modules."
        => "redis_module_fork_in_progress";
    "module_fork_last_cow_size" Gauge Bytes Always("0"), "Always 0: there are no modules."
        => "redis_module_fork_last_cow_size";
};

fn status<'a>(facts: &Facts<'a>) -> MutexGuard<'a, Status> {
    facts.shared.disk.status()
}

fn flag(is_set: bool) -> Value {
    u64::from(is_set).into()
}

fn health(is_ok: bool) -> Value {
    if is_ok { "ok" } else { "err" }.into()
}

fn seconds(ms: Option<u64>) -> Value {
    Value::Signed(ms.map_or(-1, |ms| (ms / 1000) as i64))
}

/// Scripts wait for this to end after `CONFIG SET appendonly yes`, so it holds before the disk thread has noticed that.
fn is_rewriting(facts: &Facts<'_>) -> bool {
    let status = status(facts);
    let is_about_to_begin = facts.live.append_only
        && status.orders.promise == Promise::Nothing
        && !status.problems.contains_key(&Problem::Journal);
    is_about_to_begin || status.rewrites.since.is_some()
}

fn loaded_part(facts: &Facts<'_>) -> f64 {
    let status = status(facts);
    status.loaded_bytes as f64 / status.total_bytes.max(1) as f64
}

fn seconds_to_load(facts: &Facts<'_>) -> u64 {
    let (part, ms) = (loaded_part(facts), facts.now.steady.since(facts.shared.started.steady));
    if part > 0.0 && facts.shared.disk.is_loading() {
        (ms as f64 / 1000.0 * (1.0 - part) / part) as u64
    } else {
        0
    }
}
