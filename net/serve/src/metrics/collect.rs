//! This module builds the report of one lane's metrics for the lane or thread that requested it.

use ringlane_base::{Database, LaneId};
use ringlane_cluster_copies::Replicas;
use ringlane_cluster_core::layout::STREAM_ROW;
use ringlane_command::{CommandCounts, CommandStats, Durations, ErrorCodes};
use ringlane_metrics::consumers::{Breakdown, Consumer};
use ringlane_metrics::rates::Totals;
use ringlane_metrics::report::{Changes, ClassNumbers, DatabaseCounts, LaneReport, ticks_to_us};
use ringlane_script::LaneScripts;
use ringlane_store::{ClassCounts, Store};

use crate::caching::state::Caching;
use crate::clients::connection::Connection;
use crate::lane::state::{LaneCluster, LaneConfig, LaneState};
use crate::metrics::stats::LaneStats;
use crate::metrics::table;
use crate::nodes::role::title::primary_silent_ms;

/// Connections among which a report looks for the largest buffers, so that a report does not hold
/// up a lane with tens of thousands of connections.
const CONNECTIONS_LOOKED_AT: usize = 1024;

/// The report of this lane's numbers. With `histograms`, the latencies of commands come along.
pub fn report(state: &LaneState, histograms: bool) -> LaneReport {
    let counted = &state.metrics.stats;
    // Errors that scripts have caught, and no client was told of.
    let mut error_codes = counted.error_codes.clone();
    error_codes.merge(&state.tasks.scripts.errors);
    let breakdown = breakdown_of(state);
    LaneReport {
        lane: state.lane.0,
        values: table::values_of(state),
        commands: command_counts(&state.tasks.scripts, &state.metrics.stats).collect(),
        latencies: if histograms {
            latencies(&state.tasks.scripts, &state.metrics.stats, &state.config)
        } else {
            Vec::new()
        },
        databases: databases_of(state),
        memory: state.store.memory(),
        cold_health: state.store.cold().is_on().then(|| state.store.cold().health()),
        breakdown,
        has_scratch_store: state.tasks.coordinators.has_scratch_store(),
        refused_writes: state.store.stats().refused,
        longest_turn_us: counted.longest_turn_us,
        longest_turn_wall_us: counted.longest_turn_wall_us,
        error_codes,
        events: counted.events.clone(),
        changes: changes(&state.cluster),
        classes: classes(&state.storage.caching, &state.store),
        activities: counted.activities.clone(),
        last_slow: counted.slowlog.last(),
    }
}

/// Divides the memory of the lane's store.
fn breakdown_of_store(state: &LaneState) -> Breakdown {
    let (store, memory, mut bytes) = (&state.store, state.store.memory(), Breakdown::default());
    let origins = 0..state.shared.origins.len();
    let (regions, cold_bytes) = (store.region_stats(), store.cold().usage().buffer_bytes as usize);
    let undelivered: usize =
        origins.map(|it| state.storage.caching.deliveries().bytes_for(it)).sum();
    bytes[Consumer::Outboxes] = undelivered + state.storage.caching.refused_writes().bytes();
    bytes[Consumer::Regions] = regions.tombstone_bytes + regions.recent_bytes;
    bytes[Consumer::Keys] = (memory.slab_live + memory.blobs)
        .saturating_sub(memory.tables + bytes[Consumer::Outboxes] + bytes[Consumer::Regions]);
    bytes[Consumer::ColdBuffers] = cold_bytes.saturating_sub(store.cold().reserved_bytes());
    bytes[Consumer::Compression] = store.compression().bytes();
    bytes[Consumer::Tables] = (memory.tables + memory.ghosts + memory.wheel + memory.fixed)
        .saturating_sub(cold_bytes + bytes[Consumer::Compression]);
    bytes[Consumer::FreeCells] = memory.slab_resident.saturating_sub(memory.slab_live);
    bytes
}

fn breakdown_of(state: &LaneState) -> Breakdown {
    let mut bytes = breakdown_of_store(state);
    bytes[Consumer::Clients] = state.clients.client_memory.sum().owned
        + state.watchers.pubsub.subscription_bytes()
        + state.clients.connections.len() * size_of::<Connection>();
    bytes[Consumer::Messages] = state.exchange.mailer.pooled_bytes()
        + state.clients.intake.forwarded()
        + state.watchers.pubsub.bytes_under_way();
    bytes += &state.budget.ring_bytes;
    bytes[Consumer::Scripts] = state.tasks.scripts.memory_bytes();
    if let (Some(nodes), Some(cluster_state)) = (&state.cluster.nodes, &state.shared.cluster_state)
    {
        bytes[Consumer::Messages] +=
            cluster_state.stream_queues().bytes(state.lane) + state.cluster.stream.waiting_bytes();
        bytes[Consumer::Links] = nodes.all_links().memory_bytes();
        bytes[Consumer::Backlogs] = nodes.replicas().map_or(0, Replicas::backlog_bytes);
        bytes[Consumer::FullSyncs] = nodes.replicas().map_or(0, Replicas::sync_bytes);
    }
    bytes
}

fn changes(cluster: &LaneCluster) -> Changes {
    let mut changes = Changes::default();
    let Some(nodes) = &cluster.nodes else { return changes };
    let Some(replicas) = nodes.replicas() else { return changes };
    changes.made = replicas.stats().written;
    let stream = replicas.replica(STREAM_ROW).filter(|_| nodes.is_single());
    changes.stream = stream.and_then(|it| Some(it.last()?.number));
    changes.primary_silent_ms = primary_silent_ms(nodes);
    for (_, replica) in replicas.replicas().filter(|(_, replica)| replica.primary_epoch().is_some())
    {
        let last = replica.last().unwrap_or_default().number;
        for (member, has) in replica.others() {
            changes.lacks(member.node, last.saturating_sub(has));
        }
    }
    for (node, silent_ms) in nodes.silences() {
        changes.is_silent(node, silent_ms);
    }
    changes
}

fn latencies(
    scripts: &LaneScripts,
    stats: &LaneStats,
    config: &LaneConfig,
) -> Vec<(u16, Vec<(u64, u64)>)> {
    // A tick may be shorter than a nanosecond.
    let nanoseconds = |ticks: u64| (ticks.saturating_mul(1000) / config.ticks_per_us).max(1);
    let recorded = |durations: &Durations| {
        durations.recorded().map(|(ticks, count)| (nanoseconds(ticks), count)).collect()
    };
    let commands = [&stats.commands[..], scripts.called()];
    commands
        .into_iter()
        .flat_map(|them| them.iter().enumerate())
        .filter_map(|(id, command)| Some((id as u16, recorded(command.latency.as_ref()?))))
        .collect()
}

/// `CONFIG RESETSTAT`: counters begin anew. The store's content, the connections, the slow log and
/// the events of LATENCY stay.
pub fn reset(state: &mut LaneState) {
    state.store.reset_stats();
    let slowlog = std::mem::take(&mut state.metrics.stats.slowlog);
    let events = std::mem::take(&mut state.metrics.stats.events);
    state.metrics.stats = crate::metrics::stats::LaneStats::new();
    state.metrics.stats.slowlog = slowlog;
    state.metrics.stats.events = events;
    state.tasks.scripts.errors = ErrorCodes::default();
    state.tasks.scripts.reset_call_stats();
    state.exchange.mailer.reset_counts();
    state.shared.lines[state.lane.index()].inbox.reset();
    if state.lane == LaneId(0) {
        state.shared.denials.reset_counts();
        state.shared.layout_refusals.reset();
        state.shared.memcached_counts.reset();
        state.shared.http.reset();
        state.shared.slot_costs.reset();
        if let Some(file) = state.shared.lines[0].cold_file.get() {
            file.reset_stats();
        }
        state.shared.rejected_clients.store(0, std::sync::atomic::Ordering::Relaxed);
    }
}

impl LaneState {
    /// Samples what INFO shows as rates, and whether memory is short. Called by the lane's tick.
    pub fn sample_rates(&mut self) {
        let (now, is_full) = (self.store.now().steady.0, self.store.is_full());
        let operations = operations(self);
        let stats = &mut self.metrics.stats;
        if let Some((count, error)) =
            stats.layout_refusals.take().filter(|_| self.cluster.is_spread)
        {
            self.shared.layout_refusals.add(count, &error, self.store.now().steady);
        }
        stats.full_ms.sample(now, is_full);
        stats.slot_sampler.tick(now);
        let totals = Totals {
            operations,
            bytes_in: stats.bytes_in,
            bytes_out: stats.bytes_out,
            turns: stats.turns,
            turns_us: stats.turns_us,
        };
        stats.rates.sample(now, totals);
    }
}

/// The counts of every command on this lane, by the ids of their rows, calls of scripts included.
fn command_counts(scripts: &LaneScripts, stats: &LaneStats) -> impl Iterator<Item = CommandCounts> {
    let counts = |(own, by_scripts): (&CommandStats, &CommandStats)| {
        let mut counts = own.counts;
        counts += by_scripts.counts;
        counts
    };
    stats.commands.iter().zip(scripts.called()).map(counts)
}

/// Commands that have run on this lane, calls of scripts included.
pub fn operations(state: &LaneState) -> u64 {
    command_counts(&state.tasks.scripts, &state.metrics.stats).map(|command| command.calls).sum()
}

/// Microseconds that those commands have taken.
pub fn commands_us(state: &LaneState) -> u64 {
    ticks_to_us(
        command_counts(&state.tasks.scripts, &state.metrics.stats)
            .map(|command| command.ticks)
            .sum(),
    )
}

/// How often the command of this name has run on this lane.
pub fn calls_of(scripts: &LaneScripts, stats: &LaneStats, name: &str) -> u64 {
    let row = ringlane_command::table::find(name.as_bytes()).expect("the name is that of a row");
    command_counts(scripts, stats).nth(usize::from(row.id)).map_or(0, |command| command.calls)
}

/// Keys of this lane in all databases.
pub fn keys(state: &LaneState) -> u64 {
    databases_of(state).iter().map(|database| database.keys).sum()
}

/// Microseconds that a recent turn of this lane has taken, on average.
pub fn turn_us(state: &LaneState) -> u64 {
    let rates = state.metrics.stats.rates.per_second();
    rates.turns_us / rates.turns.max(1)
}

/// The most input that waits of one connection, among those that are looked at.
pub fn largest_input(state: &LaneState) -> u64 {
    let connections = state.clients.connections.iter().take(CONNECTIONS_LOOKED_AT);
    connections.map(|connection| connection.input.len() as u64).max().unwrap_or(0)
}

/// The most pending output of one connection, among those that are looked at.
pub fn largest_output(state: &LaneState) -> u64 {
    let connections = state.clients.connections.iter().take(CONNECTIONS_LOOKED_AT);
    connections.map(|connection| connection.output_len() as u64).max().unwrap_or(0)
}

fn databases_of(state: &LaneState) -> Vec<DatabaseCounts> {
    (0..state.config.live.databases)
        .map(Database)
        .map(|database| DatabaseCounts {
            keys: state.store.visible_len(database) as u64,
            expires: state.store.expires(database) as u64,
            average_ttl_ms: state.store.average_ttl_ms(database),
            fielded: state.store.fielded(database) as u64,
        })
        .collect()
}

fn classes(caching: &Caching, store: &Store) -> Vec<(String, ClassNumbers)> {
    let all = store.classes().all().iter().enumerate();
    all.map(|(index, class)| {
        let (ClassCounts { hits, misses, stale_hits, evictions, leases, loads }, usage) =
            store.class_stats(index);
        let compressed = store.class_compression(index);
        let [keys, bytes, undelivered] =
            [usage.keys, usage.bytes, caching.deliveries().count_of(class.prefix())]
                .map(|it| it as u64);
        (
            class.name().to_owned(),
            [
                keys,
                bytes,
                hits,
                misses,
                stale_hits,
                evictions,
                leases,
                loads,
                undelivered,
                compressed.keys,
                compressed.plain_bytes,
                compressed.stored_bytes,
            ],
        )
    })
    .collect()
}
