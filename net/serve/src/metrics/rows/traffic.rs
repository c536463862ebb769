//! These rows describe clients and their commands: the INFO sections `clients`, `stats`, `commandstats`, `errorstats`
//! and `latencystats`.

use std::sync::atomic::Ordering::Relaxed;

use ringlane_access::Reason;
use ringlane_command::CommandCounts;
use ringlane_metrics::report;
use ringlane_metrics::value::Value;

use crate::clients::parked;
use crate::metrics::collect;
use crate::metrics::table::Source::{
    Always, Command, Error, Greatest, Kibibytes, Percentiles, Process, Sum,
};
use crate::metrics::table::{Metric, metrics};

pub const CLIENTS: &[Metric] = metrics! {
    "connected_clients" Gauge Count Sum(|lane| lane.clients.connections.len() as u64), "Open client connections."
        => "redis_connected_clients";
    "cluster_connections" Gauge Count Always("0"), "Always 0: nodes do not use the cluster bus of Redis.";
    "maxclients" Gauge Count Process(|it| it.live.maxclients.into()), "The setting `maxclients`."
        => "redis_max_clients", "redis_config_maxclients";
    "client_recent_max_input_buffer" Gauge Bytes Greatest(collect::largest_input),
        "The largest amount of pending input of any client."
        => "redis_client_recent_max_input_buffer_bytes";
    "client_recent_max_output_buffer" Gauge Bytes Greatest(collect::largest_output),
        "The largest amount of pending output of any client."
        => "redis_client_recent_max_output_buffer_bytes";
    "blocked_clients" Gauge Count Sum(|lane| (lane.watchers.blocked.commands() + lane.clients.parked.count(parked::Reason::Pause)) as u64),
        "Clients that are waiting in a blocking command or for the end of CLIENT PAUSE."
        => "redis_blocked_clients";
    "tracking_clients" Gauge Count Sum(|lane| lane.watchers.tracking.clients() as u64),
        "Clients that use client-side caching (CLIENT TRACKING)."
        => "redis_tracking_clients";
    "pubsub_clients" Gauge Count Sum(|lane| lane.watchers.pubsub.connections() as u64),
        "Clients with at least one Pub/Sub subscription."
        => "redis_pubsub_clients";
    "watching_clients" Gauge Count Sum(|lane| lane.watchers.watches.connections()), "Clients that are watching keys with WATCH."
        => "redis_watching_clients";
    "clients_in_timeout_table" Gauge Count Always("0"), "Always 0: Ringlane has no timeout table."
        => "redis_clients_in_timeout_table";
    "total_watched_keys" Gauge Count Sum(|lane| lane.watchers.watches.keys() as u64), "Keys that are watched with WATCH."
        => "redis_total_watched_keys";
    "total_blocking_keys" Gauge Count Sum(|lane| lane.watchers.blocked.keys() as u64),
        "Keys that blocked commands are waiting for."
        => "redis_total_blocking_keys";
    "total_blocking_keys_on_nokey" Gauge Count Sum(|lane| lane.watchers.blocked.keys_needed() as u64),
        "Keys with a blocked command that is also unblocked when the key is deleted."
        => "redis_total_blocking_keys_on_nokey";
};

pub const STATS: &[Metric] = metrics! {
    "total_connections_received" Counter Count Sum(|lane| lane.metrics.stats.connections_received),
        "Connections received, including rejected ones."
        => "redis_connections_received_total";
    "total_commands_processed" Counter Count Sum(collect::operations),
        "Commands executed, including those called by scripts."
        => "redis_commands_processed_total";
    "instantaneous_ops_per_sec" Gauge Count Sum(|lane| lane.metrics.stats.rates.per_second().operations),
        "Recent rate of commands per second." => ;
    "total_net_input_bytes" Counter Bytes Sum(|lane| lane.metrics.stats.bytes_in), "Bytes received from clients."
        => "redis_net_input_bytes_total";
    "total_net_output_bytes" Counter Bytes Sum(|lane| lane.metrics.stats.bytes_out), "Bytes sent to clients."
        => "redis_net_output_bytes_total";
    "total_net_repl_input_bytes" Counter Bytes Always("0"),
        "Always 0: Ringlane replicates by its own protocol, not by that of Redis."
        => "redis_net_repl_input_bytes_total";
    "total_net_repl_output_bytes" Counter Bytes Always("0"),
        "Always 0: Ringlane replicates by its own protocol, not by that of Redis."
        => "redis_net_repl_output_bytes_total";
    "instantaneous_input_kbps" Gauge Kibibytes Kibibytes(|lane| lane.metrics.stats.rates.per_second().bytes_in),
        "Recent rate of input from clients, per second." => ;
    "instantaneous_output_kbps" Gauge Kibibytes Kibibytes(|lane| lane.metrics.stats.rates.per_second().bytes_out),
        "Recent rate of output to clients, per second." => ;
    "instantaneous_input_repl_kbps" Gauge Kibibytes Always("0"),
        "Always 0: Ringlane replicates by its own protocol, not by that of Redis.";
    "instantaneous_output_repl_kbps" Gauge Kibibytes Always("0"),
        "Always 0: Ringlane replicates by its own protocol, not by that of Redis.";
    "rejected_connections" Counter Count Process(|it| it.shared.rejected_clients.load(Relaxed).into()),
        "Connections rejected because of `maxclients`."
        => "redis_rejected_connections_total";
    "sync_full" Counter Count Always("0"), "Always 0: Ringlane replicates by its own protocol, not by that of Redis."
        => "redis_replica_resyncs_full" Gauge;
    "sync_partial_ok" Counter Count Always("0"),
        "Always 0: Ringlane replicates by its own protocol, not by that of Redis."
        => "redis_replica_partial_resync_accepted" Gauge;
    "sync_partial_err" Counter Count Always("0"),
        "Always 0: Ringlane replicates by its own protocol, not by that of Redis."
        => "redis_replica_partial_resync_denied" Gauge;
    "expired_keys" Counter Count Sum(|lane| lane.store.stats().expired),
        "Keys that have expired."
        => "redis_expired_keys_total";
    "expired_subkeys" Counter Count Sum(|lane| lane.store.stats().expired_fields),
        "Hash fields that have expired."
        => "redis_expired_subkeys_total";
    "expire_cycle_cpu_milliseconds" Counter Milliseconds Sum(|lane| lane.metrics.stats.expiring_us / 1000),
        "Time spent removing expired keys in the background."
        => "redis_expire_cycle_cpu_time_ms_total";
    "evicted_keys" Counter Count Sum(|lane| lane.store.stats().evicted), "Keys evicted because of `maxmemory`."
        => "redis_evicted_keys_total";
    "evicted_clients" Counter Count Sum(|lane| lane.metrics.stats.clients_evicted),
        "Clients disconnected because of `maxmemory-clients`."
        => "redis_evicted_clients_total";
    "evicted_scripts" Counter Count Process(|it| it.shared.scripts.evicted.load(Relaxed).into()),
        "Scripts evicted from the script cache because EVAL had added too many."
        => "redis_evicted_scripts_total";
    "total_eviction_exceeded_time" Counter Milliseconds Greatest(|lane| lane.metrics.stats.full_ms.all),
        "Total time that a lane has been out of memory with nothing to evict, for the lane with the most."
        => "redis_eviction_exceeded_time_ms_total";
    "current_eviction_exceeded_time" Gauge Milliseconds Greatest(|lane| lane.metrics.stats.full_ms.now),
        "Time for which a lane has currently been out of memory with nothing to evict; 0 if none is."
        => "redis_current_eviction_exceeded_time_ms";
    "keyspace_hits" Counter Count Sum(|lane| lane.store.stats().reads.hits), "Key lookups that found the key."
        => "redis_keyspace_hits_total";
    "keyspace_misses" Counter Count Sum(|lane| lane.store.stats().reads.misses),
        "Key lookups that did not find the key."
        => "redis_keyspace_misses_total";
    "pubsub_channels" Gauge Count Sum(|lane| lane.watchers.pubsub.channels() as u64),
        "Pub/Sub channels with at least one subscriber."
        => "redis_pubsub_channels";
    "pubsub_patterns" Gauge Count Greatest(|lane| lane.watchers.pubsub.patterns() as u64),
        "Pub/Sub patterns with at least one subscriber."
        => "redis_pubsub_patterns";
    "pubsubshard_channels" Gauge Count Sum(|lane| lane.watchers.pubsub.shard_channels() as u64),
        "Pub/Sub shard channels with at least one subscriber."
        => "redis_pubsubshard_channels";
    "latest_fork_usec" Gauge Microseconds Always("0"), "Always 0: the process never forks."
        => "redis_latest_fork_seconds";
    "total_forks" Counter Count Always("0"), "Always 0: the process never forks.";
    "migrate_cached_sockets" Gauge Count Always("0"), "Always 0: MIGRATE is not supported."
        => "redis_migrate_cached_sockets_total";
    "slave_expires_tracked_keys" Gauge Count Always("0"),
        "Always 0: Ringlane replicates by its own protocol, not by that of Redis."
        => "redis_slave_expires_tracked_keys";
    "active_defrag_hits" Counter Count Always("0"), "Always 0: see `settled_elements`."
        => "redis_defrag_hits" Gauge;
    "active_defrag_misses" Counter Count Always("0"), "Always 0: see `settled_elements`."
        => "redis_defrag_misses" Gauge;
    "active_defrag_key_hits" Counter Count Always("0"), "Always 0: see `settled_elements`."
        => "redis_defrag_key_hits" Gauge;
    "active_defrag_key_misses" Counter Count Always("0"), "Always 0: see `settled_elements`."
        => "redis_defrag_key_misses" Gauge;
    "total_active_defrag_time" Counter Milliseconds Always("0"), "Always 0: see `settled_elements`.";
    "current_active_defrag_time" Gauge Milliseconds Always("0"), "Always 0: see `settled_elements`.";
    "tracking_total_keys" Gauge Count Sum(|lane| lane.watchers.tracking.keys() as u64),
        "Keys that are tracked for client-side caching."
        => "redis_tracking_total_keys";
    "tracking_total_items" Gauge Count Sum(|lane| lane.watchers.tracking.readers() as u64),
        "Tracked keys, counted once for each client that tracks them."
        => "redis_tracking_total_items";
    "tracking_total_prefixes" Gauge Count Greatest(|lane| lane.watchers.tracking.prefixes() as u64),
        "Prefixes that are tracked in broadcast mode."
        => "redis_tracking_total_prefixes";
    "tracking_evicted_keys" Counter Count Sum(|lane| lane.metrics.stats.tracking_evicted),
        "Keys evicted from the tracking table because of `tracking-table-max-keys`.";
    "unexpected_error_replies" Counter Count Always("0"),
        "Always 0: Ringlane replays no commands from a Redis primary or an append-only file."
        => "redis_unexpected_error_replies";
    "total_error_replies" Counter Count Sum(|lane| lane.metrics.stats.errors + lane.tasks.scripts.errors.total()),
        "Error replies, including those to commands called by scripts."
        => "redis_total_error_replies";
    "dump_payload_sanitizations" Counter Count Sum(|lane| collect::calls_of(&lane.tasks.scripts, &lane.metrics.stats, "restore")),
        "Payloads passed to RESTORE, which validates every one."
        => "redis_dump_payload_sanitizations";
    "total_reads_processed" Counter Count Sum(|lane| lane.metrics.stats.reads),
        "Socket reads that returned data."
        => "redis_total_reads_processed";
    "total_writes_processed" Counter Count Sum(|lane| lane.metrics.stats.writes), "Socket writes."
        => "redis_total_writes_processed";
    "io_threaded_reads_processed" Counter Count Always("0"),
        "Always 0: each lane reads and writes its own sockets."
        => "redis_io_threaded_reads_processed";
    "io_threaded_writes_processed" Counter Count Always("0"),
        "Always 0: each lane reads and writes its own sockets."
        => "redis_io_threaded_writes_processed";
    "io_threaded_total_prefetch_batches" Counter Count Always("0"),
        "Always 0: each lane reads and writes its own sockets.";
    "io_threaded_total_prefetch_entries" Counter Count Always("0"),
        "Always 0: each lane reads and writes its own sockets.";
    "client_query_buffer_limit_disconnections" Counter Count Sum(|lane| lane.metrics.stats.query_limit_closed),
        "Clients disconnected because a command exceeded `client-query-buffer-limit`."
        => "redis_client_query_buffer_limit_disconnections_total";
    "client_output_buffer_limit_disconnections" Counter Count Sum(|lane| lane.metrics.stats.output_limit_closed),
        "Clients disconnected because their output exceeded `client-output-buffer-limit`."
        => "redis_client_output_buffer_limit_disconnections_total";
    "reply_buffer_shrinks" Counter Count Always("0"), "Always 0: reply buffers are allocated and freed on demand."
        => "redis_reply_buffer_shrinks_total";
    "reply_buffer_expands" Counter Count Always("0"), "Always 0: reply buffers are allocated and freed on demand."
        => "redis_reply_buffer_expands_total";
    "eventloop_cycles" Counter Count Sum(|lane| lane.metrics.stats.turns),
        "Turns (event loop iterations) of all lanes."
        => "redis_eventloop_cycles_total";
    "eventloop_duration_sum" Counter Microseconds Sum(|lane| lane.metrics.stats.turns_us),
        "Total time spent in the turns of all lanes."
        => "redis_eventloop_duration_sum_usec_total";
    "eventloop_duration_cmd_sum" Counter Microseconds Sum(collect::commands_us),
        "Total time spent executing commands."
        => "redis_eventloop_duration_cmd_sum_usec_total";
    "instantaneous_eventloop_cycles_per_sec" Gauge Count Sum(|lane| lane.metrics.stats.rates.per_second().turns),
        "Recent rate of turns per second."
        => "redis_instantaneous_eventloop_cycles_per_sec";
    "instantaneous_eventloop_duration_usec" Gauge Microseconds Greatest(collect::turn_us),
        "Recent average duration of a turn on the slowest lane."
        => "redis_instantaneous_eventloop_duration_usec";
    "acl_access_denied_auth" Counter Count Process(|it| it.shared.denials.count(Reason::Auth).into()),
        "Attempts to authenticate with a wrong user name or password."
        => "redis_acl_access_denied_auth_total";
    "acl_access_denied_cmd" Counter Count Process(|it| it.shared.denials.count(Reason::Command).into()),
        "Commands that their user may not run."
        => "redis_acl_access_denied_cmd_total";
    "acl_access_denied_key" Counter Count Process(|it| it.shared.denials.count(Reason::Key).into()),
        "Commands denied because of a key."
        => "redis_acl_access_denied_key_total";
    "acl_access_denied_channel" Counter Count Process(|it| it.shared.denials.count(Reason::Channel).into()),
        "Commands denied because of a channel."
        => "redis_acl_access_denied_channel_total";
    "acl_access_denied_tls_cert" Counter Count Process(|it| it.shared.denials.count(Reason::Certificate).into()),
        "Client certificates that named an unknown or disabled user.";
    "acl_access_denied_db" Counter Count Process(|it| it.shared.denials.count(Reason::Database).into()),
        "Commands denied because of a database.";
    "evicted_keys_missed" Counter Count Sum(|lane| lane.store.stats().ghost_hits),
        "Key lookups that missed a recently evicted key.";
    "refused_writes" Counter Count Sum(|lane| lane.store.stats().refused), "Writes refused for lack of memory.";
    "forced_writes" Counter Count Sum(|lane| lane.store.stats().forced),
        "Writes allowed beyond `maxmemory` because their command, script or transaction had already begun.";
    "relocated_entries" Counter Count Sum(|lane| lane.store.stats().relocated),
        "Entries moved to consolidate free memory.";
    "settled_elements" Counter Count Sum(|lane| lane.store.stats().defragmented),
        "Allocations of large collections moved by defragmentation.";
    "rejected_commands" Counter Count Sum(|lane| lane.metrics.stats.rejected_commands),
        "Commands rejected because they were unknown or had the wrong number of arguments.";
    "protocol_errors" Counter Count Sum(|lane| lane.metrics.stats.protocol_errors), "Requests that were not valid RESP.";
    "moved_replies" Counter Count Sum(|lane| lane.metrics.stats.moved), "MOVED replies, which only lane ports send.";
    "cross_slot_replies" Counter Count Sum(|lane| lane.metrics.stats.cross_slots),
        "CROSSSLOT replies, on lane ports and in a cluster.";
    "unauthenticated_disconnections" Counter Count Sum(|lane| lane.metrics.stats.unauthenticated_closed),
        "Unauthenticated clients disconnected because they had too much pending output.";
    "timeout_disconnections" Counter Count Sum(|lane| lane.metrics.stats.timeouts),
        "Clients disconnected because they were idle for longer than `timeout`.";
    "accept_errors" Counter Count Sum(|lane| lane.metrics.stats.accept_errors),
        "Connections that could not be accepted, usually for lack of file descriptors.";
    "receive_buffers_exhausted" Counter Count Sum(|lane| lane.metrics.stats.receive_buffers_exhausted),
        "Number of times that a client had to wait because all receive buffers were in use.";
    "memory_looks_awaited" Counter Count Sum(|lane| lane.metrics.stats.looks_awaited),
        "Number of times that input had to wait for room in the memory account.";
    "web_request_disconnections" Counter Count Sum(|lane| lane.metrics.stats.web_requests),
        "Clients disconnected because they sent an HTTP request to a RESP port.";
    "commands_run_aside" Counter Count Sum(|lane| lane.metrics.stats.commands_offloaded),
        "Commands offloaded to a helper thread because they would have held their lane for too long.";
    "commands_run_aside_waited" Counter Count Sum(|lane| lane.metrics.stats.offload_waits),
        "Offloaded commands that had to wait on their lane because the queue of the helper threads was full.";
    "requests_deferred" Counter Count Sum(|lane| lane.metrics.stats.requests_deferred),
        "Commands that waited at the lane of their key until their client had room for a long reply.";
    "scripts_paused" Gauge Count Sum(|lane| lane.tasks.scripts.paused_count() as u64),
        "Scripts and functions that are paused between two slices.";
    "transaction_slices" Counter Count Sum(|lane| lane.metrics.stats.transaction_slices),
        "Slices of transactions that were too long for one turn.";
    "slots_given_back" Counter Count Sum(|lane| lane.metrics.stats.slots_given_back),
        "Number of times that a command released its locked slots to retry, because it gave way to a script with \
         undeclared keys, or needed more slots.";
    "long_command_slices" Counter Count Sum(|lane| lane.metrics.stats.long_slices),
        "Slices of commands with very many keys.";
    "notices_dropped" Counter Count Sum(|lane| lane.metrics.stats.notices_dropped),
        "Keyspace notifications and messages of scripts that were dropped because a queue overflowed. Their subscribers are disconnected.";
    "monitor_lines_dropped" Counter Count Sum(|lane| lane.metrics.stats.monitor_lines_dropped),
        "MONITOR lines that were dropped because a queue overflowed. Their clients are disconnected.";
    "lane_wakeups" Counter Count Sum(|lane| lane.metrics.stats.wake_ups), "Times that a lane has woken another lane's thread.";
    "guest_turns" Counter Count Sum(|lane| lane.metrics.stats.guest_turns),
        "Turns of sleeping lanes that other lanes have run (`consolidate-lanes`).";
    "guest_refusals_unavailable" Counter Count Sum(|lane| lane.metrics.stats.guests_not_lent),
        "Wake-ups in place of a guest turn, because the lane was busy, had long been idle, or had another guest.";
    "guest_refusals_time" Counter Count Sum(|lane| lane.metrics.stats.guests_without_time),
        "Wake-ups in place of a guest turn, because turns took too long.";
    "guest_refusals_owner" Counter Count Sum(|lane| lane.metrics.stats.guests_needing_owner),
        "Wake-ups for work that a guest cannot do, such as sending replies or running scripts.";
    "memcached_failed_reads" Counter Count Sum(|lane| lane.metrics.stats.memcached_failed_reads),
        "Keys that a memcached client read together with others, and that were reported as misses because of an error.";
    "connections_handed_over" Counter Count Sum(|lane| lane.metrics.stats.handed_over),
        "Connections moved to a lane with fewer connections.";
    "transactions_executed" Counter Count Sum(|lane| lane.metrics.stats.transactions_executed),
        "Transactions executed.";
    "transactions_stopped_by_watch" Counter Count Sum(|lane| lane.metrics.stats.transactions_touched),
        "Transactions aborted because a watched key had changed.";
    "transactions_too_long" Counter Count Sum(|lane| lane.metrics.stats.transactions_too_long),
        "Transactions refused because they exceeded `transaction-commands-max` or `transaction-bytes-max`.";
    "requests_waiting_for_slots" Gauge Count Sum(|lane| lane.tasks.locks.waiting() as u64),
        "Commands that are waiting for slots locked by other commands.";
};

fn us_per_call(counts: &CommandCounts) -> Value {
    Value::fraction(report::ticks_to_us(counts.ticks) as f64 / counts.calls.max(1) as f64)
}

pub const COMMANDS: &[Metric] = metrics! {
    "calls" Counter Count Command(|it| it.calls.into()), "Calls of the command."
        => "redis_commands_total";
    "usec" Counter Microseconds Command(|it| report::ticks_to_us(it.ticks).into()),
        "Total time spent executing the command."
        => "redis_commands_duration_seconds_total";
    "usec_per_call" Gauge Microseconds Command(us_per_call), "Average time per call of the command." => ;
    "rejected_calls" Counter Count Command(|it| it.rejected.into()),
        "Calls of the command that were rejected before execution."
        => "redis_commands_rejected_calls_total";
    "failed_calls" Counter Count Command(|it| it.failed.into()), "Calls of the command that returned an error."
        => "redis_commands_failed_calls_total";
};

pub const ERRORS: &[Metric] = metrics! {
    "count" Counter Count Error(Value::Whole), "Error replies with this error code."
        => "redis_errors_total";
};

pub const DURATIONS: &[Metric] = metrics! {
    "p" Gauge Microseconds Percentiles,
        "Latency percentiles of the command, as chosen by `latency-tracking-info-percentiles`." => ;
};
