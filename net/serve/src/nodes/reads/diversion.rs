//! This file connects `Outage` to the lane's part in the cluster. In the layout `spread` it diverts reads that have no
//! owner to this node's replicas: those that waited when the lease ended, and the parts of long reads and transactions.

use std::sync::Arc;

use ringlane_base::{LaneId, SHARD_COUNT};
use ringlane_cluster_copies::Level;
use ringlane_cluster_copies::fresh::FloorAge;
use ringlane_command::{Args, CommandError, Merge, Run};
use ringlane_io::ring::ConnectionId;
use ringlane_message::exec_options::Slices;
use ringlane_message::gather::{Gather, Kind, Recipient};
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::merge::UNREADABLE_KEY;
use ringlane_message::parcel::{Parcel, Request, ReturnTo};
use ringlane_message::scan::Scan;

use crate::clients::connection::Connections;
use crate::lane::state::{LaneExchange, LaneState, LaneTasks};
use crate::metrics::stats::LaneStats;
use crate::nodes::outputs::{Failure, Output};
use crate::nodes::reads::ReplicaReads;
use crate::nodes::reads::outage::{Conditions, Stage, may_be_stale};
use crate::nodes::work::{self, Work};

/// Begins a turn, after the lane has looked at its lease.
pub fn follow_lease(state: &mut LaneState) {
    let (Some(nodes), reads) = (&mut state.cluster.nodes, &mut state.cluster.replica_reads) else {
        return;
    };
    let is_allowed = state.config.live.allows_reads_when_down && nodes.table.topology().is_some();
    let (has_lease, before) = (nodes.table.has_lease(), reads.outage.stage());
    let conditions = Conditions { has_lease, is_allowed, wait_ms: nodes.wait_ms_max() };
    reads.outage.follow(conditions, reads.freshness.losses(), nodes.now);
    let is_first_lane = state.lane == LaneId(0);
    if reads.outage.take_survey(nodes.now) {
        if let Some(replicas) = nodes.replication.replicas_mut() {
            replicas.survey();
        }
        if is_first_lane {
            reads.freshness.set_stale_shards(if is_allowed { reads.complete_shards() } else { 0 });
        }
    }
    let after = reads.outage.stage();
    if after == before {
        return;
    }
    nodes.table.set_down(after == Stage::Down);
    nodes.held.set_impatient(after == Stage::Down);
    if after == Stage::Normal {
        // No invalidation will come for what clients have read from replicas.
        state.watchers.tracking.flush_lane(state.lane);
    }
    if is_first_lane && after == Stage::Down {
        tracing::warn!(
            "This node still has no lease. It refuses writes, and answers reads of {} of {SHARD_COUNT} shards \
             from its own replicas, which may be stale.",
            reads.complete_shards()
        );
    } else if is_first_lane && before == Stage::Down {
        tracing::info!("This node no longer answers stale reads.");
    }
}

/// Takes work that is about to fail.
///
/// # Errors
/// No replica may answer the work, which is returned to fail as usual.
pub fn divert(state: &mut LaneState, work: Work, failure: Failure) -> Result<Option<Output>, Work> {
    let is_possible = failure == Failure::Down
        && state.cluster.is_spread
        && state.cluster.replica_reads.outage.stage() != Stage::Normal;
    if !is_possible {
        return Err(work);
    }
    let Some(client) = accepting_client(
        &mut state.clients.connections,
        &mut state.exchange,
        &mut state.tasks,
        &work,
    ) else {
        return refuse_part(&mut state.metrics.stats, state.lane, work);
    };
    let is_request = matches!(&work, Work::Request(it) if !it.requests[0].spec.runs_script());
    let is_guarded = !is_request || work.is_scan();
    let output = match send(&mut state.exchange, &state.cluster.replica_reads, state.lane, work) {
        Ok(output) => output,
        Err(work) => return refuse_part(&mut state.metrics.stats, state.lane, work),
    };
    state.cluster.replica_reads.note_diverted();
    state.cluster.replica_reads.note_stale_read();
    if is_guarded {
        state.cluster.replica_reads.outage.guard(client);
    }
    Ok(output)
}

/// Begins a SCAN over this node's replicas, all of which are complete.
pub fn begin_scan(
    exchange: &mut LaneExchange,
    replica_reads: &ReplicaReads,
    to: Recipient,
    mut scan: Scan,
) {
    scan.use_replicas(Arc::clone(&replica_reads.stale_holders));
    let (version, kind) = (scan.options.version, Kind::Scan(Box::new(scan)));
    let gather = exchange.gathers.insert(Gather { to, version, remaining: 1, kind });
    exchange.own_scans.push_back(gather);
}

/// Refuses a part of an MGET in a way that fails all of it, and returns any other work.
fn refuse_part(stats: &mut LaneStats, lane: LaneId, work: Work) -> Result<Option<Output>, Work> {
    match work {
        Work::Request(mut parcel) if parcel.requests[0].spec.merge == Merge::Ordered => {
            let Request { return_to, version, .. } = parcel.requests[0];
            stats.note_error(UNREADABLE_KEY.as_bytes());
            parcel.refuse(return_to, version, &CommandError::Fixed(UNREADABLE_KEY));
            parcel.clear_requests();
            Ok(Some(Output::Deliver { to: lane, parcel }))
        }
        Work::Request(_) | Work::RemoteTransaction(_) | Work::Broadcast(_) => Err(work),
    }
}

/// The client of some work, if it accepts stale reads.
fn accepting_client(
    connections: &mut Connections,
    exchange: &mut LaneExchange,
    tasks: &mut LaneTasks,
    work: &Work,
) -> Option<ConnectionId> {
    let id = client_of_work(exchange, tasks, work)?;
    connections.get(id)?.session.reader.has_accepted_stale().then_some(id)
}

/// The connection that waits for work of this lane, even if that is a slice of a command with very many keys.
pub fn client_of_work(
    exchange: &mut LaneExchange,
    tasks: &mut LaneTasks,
    work: &Work,
) -> Option<ConnectionId> {
    match work.return_to() {
        Some(return_to) => client_of_reply(exchange, tasks, return_to),
        None => work.client(&mut exchange.gathers, |it| tasks.coordinators.client_of(it)),
    }
}

pub fn client_of_reply(
    exchange: &mut LaneExchange,
    tasks: &mut LaneTasks,
    return_to: ReturnTo,
) -> Option<ConnectionId> {
    match return_to {
        ReturnTo::Place { connection, .. } => Some(connection),
        ReturnTo::Part { gather, .. } => work::client_of(exchange.gathers.find(gather)?.to),
        ReturnTo::Slice { bulk, .. } => tasks.bulk_commands.client_of(bulk),
    }
}

fn send(
    exchange: &mut LaneExchange,
    replica_reads: &ReplicaReads,
    lane: LaneId,
    work: Work,
) -> Result<Option<Output>, Work> {
    let (reads, from) = (replica_reads, lane);
    let holder = work.route().and_then(|(slot, _)| reads.complete_holder(slot));
    let has_all = || reads.complete_shards() == SHARD_COUNT;
    let is_scan = work.is_scan();
    match (work, holder) {
        (Work::Request(parcel), _) if is_scan => {
            if let ReturnTo::Part { gather, .. } = parcel.requests[0].return_to
                && only_reads(&parcel)
                && has_all()
                && let Some(Gather { kind: Kind::Scan(scan), .. }) = exchange.gathers.find(gather)
            {
                scan.use_replicas(Arc::clone(&reads.stale_holders));
                return Ok(Some(Output::RestartScan { gather }));
            }
            Err(Work::Request(parcel))
        }
        (Work::Request(mut parcel), Some(to)) if only_reads(&parcel) => {
            mark_stale(&mut parcel);
            Ok(Some(if to == from {
                Output::RunRequest { from, parcel }
            } else {
                Output::Post { to, message: LaneMessage::Requests(parcel) }
            }))
        }
        (Work::RemoteTransaction(mut transaction), Some(to))
            if transaction.watch.is_none() && only_reads(&transaction.commands) =>
        {
            mark_stale(&mut transaction.commands);
            Ok(Some(if to == from {
                Output::RunTransaction { from, transaction }
            } else {
                Output::Post { to, message: LaneMessage::RemoteTransaction(transaction) }
            }))
        }
        (Work::Broadcast(broadcast), _)
            if broadcast.spec.merge == Merge::BroadcastSum
                && may_be_stale(
                    broadcast.spec,
                    Args::new(&[broadcast.spec.name.as_bytes()], &[]),
                )
                && broadcast.options.level == Level::Async
                && has_all() =>
        {
            begin_scan(
                exchange,
                replica_reads,
                broadcast.to,
                Scan::counting(broadcast.options, from),
            );
            Ok(None)
        }
        (work, _) => Err(work),
    }
}

/// Whether all commands on data are `async` reads that may be stale, and the others tell nobody anything.
fn only_reads(commands: &Parcel) -> bool {
    commands.requests.iter().all(|request| is_async_read(commands, request))
}

pub fn is_async_read(commands: &Parcel, request: &Request) -> bool {
    match request.spec.run {
        Run::Serve(_) => !request.spec.may_replicate(),
        Run::Store(_) => {
            let mut words = Slices::new();
            commands.slices(request, &mut words);
            request.level == Level::Async && may_be_stale(request.spec, Args::new(&words, &[]))
        }
    }
}

fn mark_stale(commands: &mut Parcel) {
    for request in &mut commands.requests {
        (request.at_replica, request.access_options.marks_used) = (Some(FloorAge::STALE), false);
    }
}
