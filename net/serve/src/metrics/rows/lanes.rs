//! These rows describe lanes, databases, bounded queues and background work: the INFO sections `lanes`, `keyspace`,
//! `queues` and `work`.

use std::sync::atomic::Ordering::Relaxed;

use ringlane_base::LaneId;
use ringlane_metrics::value::Value;

use crate::clients::parked::Reason;
use crate::lane::state::LaneState;
use crate::metrics::collect;
use crate::metrics::table::Source::{Activity, Database, Greatest, Lane, Process, Sum};
use crate::metrics::table::{Facts, Metric, metrics};
use crate::shared::state::{LaneLine, Shared};

fn line(shared: &Shared, lane: LaneId) -> &LaneLine {
    &shared.lines[lane.index()]
}

fn slots(lane: &LaneState) -> Value {
    let runs = lane.cluster.owners.runs_of(lane.lane);
    let runs: Vec<String> = runs.map(|run| format!("{}-{}", run.start, run.end - 1)).collect();
    runs.join(" ").into()
}

pub const LANES: &[Metric] = metrics! {
    "port" Gauge Count Lane(|lane| u64::from(lane.shared.lane_ports[lane.lane.index()]).into()),
        "The lane port of this lane.";
    "slots" Text Count Lane(slots), "The ranges of slots that the lane owns.";
    "connections" Gauge Count Sum(|lane| lane.clients.connections.len() as u64), "Client connections that the lane serves.";
    "front_connections" Gauge Count Sum(|lane| line(&lane.shared, lane.lane).main_connections.load(Relaxed) as u64),
        "Client connections on the main port that the lane serves.";
    "operations" Counter Count Sum(collect::operations), "Commands executed on the lane.";
    "ops_per_sec" Gauge Count Sum(|lane| lane.metrics.stats.rates.per_second().operations),
        "Recent rate of commands per second on the lane." => ;
    "requests_sent" Counter Count Sum(|lane| lane.exchange.mailer.requests_sent()),
        "Commands that the lane has forwarded to the lanes that own their keys.";
    "requests_received" Counter Count Sum(|lane| lane.metrics.stats.requests_received),
        "Commands that other lanes have forwarded to this lane.";
    "parcels_sent" Counter Count Sum(|lane| lane.exchange.mailer.parcels_sent()),
        "Blocks sent to other lanes. A block holds the commands, replies and other messages of a turn for one lane.";
    "parcels_received" Counter Count Sum(|lane| lane.metrics.stats.parcels_received), "Blocks received from other lanes.";
    "moved" Counter Count Sum(|lane| lane.metrics.stats.moved), "MOVED replies sent by the lane.";
    "turns" Counter Count Sum(|lane| lane.metrics.stats.turns), "Turns (event loop iterations) of the lane.";
    "longest_turn_us" Gauge Microseconds Greatest(|lane| lane.metrics.stats.longest_turn_us),
        "CPU time of the longest turn.";
    "longest_turn_wall_us" Gauge Microseconds Greatest(|lane| lane.metrics.stats.longest_turn_wall_us),
        "Wall-clock time of the longest turn, including time spent waiting for the CPU.";
    "long_turns" Counter Count Sum(|lane| lane.metrics.stats.long_turns),
        "Turns that took more than 500 µs of CPU time.";
    "batches_cut" Counter Count Sum(|lane| lane.metrics.stats.batches_cut),
        "Batches that exceeded their time budget, so that the rest of a pipeline waited for the next turn.";
    "parcels_cut" Counter Count Sum(|lane| lane.metrics.stats.parcels_cut),
        "Parcels of forwarded commands that exceeded their time budget and continued in the next turn.";
    "keys" Gauge Count Sum(collect::keys), "Keys in the slots that the lane owns.";
    "memory" Gauge Bytes Sum(|lane| lane.store.memory().total() as u64), "Memory used by the lane's store.";
    "memory_budget" Gauge Bytes Sum(|lane| lane.shared.memory.lane(lane.lane).budget() as u64),
        "Memory that the lane's store and buffers may currently use; 0 if there is no limit.";
    "hits" Counter Count Sum(|lane| lane.store.stats().reads.hits), "Key lookups on the lane that found the key.";
    "misses" Counter Count Sum(|lane| lane.store.stats().reads.misses),
        "Key lookups on the lane that did not find the key.";
    "evictions" Counter Count Sum(|lane| lane.store.stats().evicted),
        "Keys that the lane has evicted because of `maxmemory`.";
    "expiries" Counter Count Sum(|lane| lane.store.stats().expired),
        "Keys that have expired on the lane.";
};

pub const DATABASES: &[Metric] = metrics! {
    "keys" Gauge Count Database(|it| it.keys.into()), "Keys in the database." => "redis_db_keys";
    "expires" Gauge Count Database(|it| it.expires.into()),
        "Keys in the database that have an expiry." => "redis_db_keys_expiring";
    "avg_ttl" Gauge Milliseconds Database(|it| it.average_ttl_ms.into()),
        "Average remaining time to live of the keys that have an expiry." => "redis_db_avg_ttl_seconds";
    "subexpiry" Gauge Count Database(|it| it.fielded.into()), "Hashes with at least one field that has an expiry."
        => "redis_db_keys_with_expiring_items";
};

/// Id and microseconds of the newest command in the slow logs of all lanes.
fn last_slow(facts: &Facts<'_>) -> (u64, u64) {
    facts.told.iter().filter_map(|lane| lane.last_slow).max().unwrap_or_default()
}

pub const QUEUES: &[Metric] = metrics! {
    "inbox_messages" Gauge Count Sum(|lane| line(&lane.shared, lane.lane).inbox.waiting() as u64),
        "Messages from other threads, such as HTTP commands and new connections, that are waiting for a lane.";
    "inbox_refused" Counter Count Sum(|lane| line(&lane.shared, lane.lane).inbox.refused()),
        "Messages from other threads that were refused because a lane's inbox was full.";
    "letters_waiting" Gauge Count Sum(|lane| lane.exchange.mailer.waiting() as u64),
        "Blocks between lanes that are waiting for space in the receiver's mailbox.";
    "mailboxes_full" Counter Count Sum(|lane| lane.exchange.mailer.mailboxes_full()),
        "Number of times that a lane found another lane's mailbox full.";
    "arriving_bytes" Gauge Bytes Sum(|lane| lane.clients.intake.bytes() as u64),
        "Memory held by commands that are partly received or waiting to be executed.";
    "arriving_held_back" Gauge Count Sum(|lane| lane.clients.parked.count(Reason::Budget) as u64),
        "Clients that wait for memory because all clients together have used up their budget.";
    "publish_bytes_under_way" Gauge Bytes Sum(|lane| lane.watchers.pubsub.bytes_under_way() as u64),
        "Size of the published messages in transit to the lanes of their subscribers.";
    "publishers_waiting" Gauge Count Sum(|lane| lane.clients.parked.count(Reason::Messages) as u64),
        "Clients that are waiting because a lane or node has fallen behind with their messages or notifications.";
    "deliveries_waiting" Gauge Count Sum(|lane| lane.watchers.pubsub.deliveries_waiting() as u64),
        "Published messages that are waiting until earlier ones have been written to all subscribers.";
    "invalidations_waiting" Gauge Count Sum(|lane| lane.watchers.tracking.waiting() as u64),
        "Invalidations that have not been sent to tracking clients yet.";
    "helper_commands_waiting" Gauge Count Greatest(|lane| lane.tasks.offloads.queued() as u64),
        "Offloaded commands in the queue of the helper threads.";
    "helper_commands_kept" Gauge Count Sum(|lane| lane.tasks.offloads.kept() as u64),
        "Offloaded commands that are waiting on their lanes because the queue of the helper threads is full.";
    "disk_jobs_waiting" Gauge Count Greatest(|lane| lane.tasks.disk_jobs.waiting() as u64),
        "Jobs that are waiting for the disk thread.";
    "disk_jobs_refused" Counter Count Sum(|lane| lane.metrics.stats.disk_jobs_refused),
        "Commands refused because the queue of the disk thread was full.";
    "page_requests_dropped" Counter Count Sum(|lane| lane.metrics.stats.page_requests_dropped),
        "Requests to preallocate memory pages that were dropped because their queue was full.";
    "slowlog_entries" Gauge Count Sum(|lane| lane.metrics.stats.slowlog.len() as u64), "Entries in the slow log."
        => "redis_slowlog_length";
    "slowlog_last_id" Gauge Count Process(|it| last_slow(it).0.into()), "ID of the newest entry in the slow log."
        => "redis_slowlog_last_id";
    "slowlog_last_usec" Gauge Microseconds Process(|it| last_slow(it).1.into()),
        "Duration of the newest command in the slow log."
        => "redis_last_slow_execution_duration_seconds";
};

pub const ACTIVITIES: &[Metric] = metrics! {
    "slices" Counter Count Activity(|it| it.slices.into()),
        "Slices of this background activity that the lanes have run.";
    "usec" Counter Microseconds Activity(|it| it.us.into()), "Total wall-clock time spent on this activity.";
    "longest_usec" Gauge Microseconds Activity(|it| it.longest_us.into()),
        "Wall-clock time of the longest slice of this activity.";
    "at_most" Text Count Activity(|it| format!("{} {}", it.activity.most, it.activity.unit).into()),
        "The limit on the work in one slice.";
};
