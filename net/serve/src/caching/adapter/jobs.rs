//! This file drives the lane's jobs, waits until the replicas have their changes, and answers them.

use std::sync::Arc;

use ringlane_base::{LaneId, Shard};
use ringlane_cluster_copies::{Kept, Level};
use ringlane_cluster_core::Epoch;
use ringlane_command::Reply;
use ringlane_hooks::rule::{Rule, holds};
use ringlane_session::reply::RespReply;
use ringlane_store::Store;
use ringlane_store::regions::JobProgress;

use crate::caching::jobs::Running;
use crate::lane::state::{LaneCluster, LaneState};
use crate::nodes::outputs::Failure;
use crate::nodes::work::Work;
use crate::shared::refused_reply::Part;

enum Status {
    More,
    WaitsHere,
    WaitsForNodes,
    Done,
    Moved,
}

/// Does one step of the next job. Returns whether that job can go on at once.
pub fn step(state: &mut LaneState) -> bool {
    let Some(mut job) = state.storage.caching.jobs.take() else { return false };
    let (status, met, now) = (advance(state, &mut job), job.take_met(), state.store.now().steady);
    if met.was_tracked || (met.shards > 0 && state.watchers.key_watchers.wants_all()) {
        state.watchers.invalidate_all(None);
    }
    job.waits_since =
        matches!(status, Status::WaitsForNodes).then(|| job.waits_since.unwrap_or(now));
    let wait_ms_max = state.cluster.nodes.as_ref().map_or(0, |nodes| nodes.wait_ms_max());
    match status {
        Status::Done => answer(state, job, true),
        Status::Moved if !holds(Rule::RestartInvalidation) => answer(state, job, true),
        Status::Moved if state.cluster.is_spread && job.parcel.requests[0].epoch != Epoch(0) => {
            state.turn_away(job.from, Work::Request(job.parcel));
        }
        Status::Moved => answer(state, job, false),
        Status::WaitsForNodes if job.waits_since.is_some_and(|it| now.since(it) >= wait_ms_max) => {
            answer(state, job, false);
        }
        Status::More => state.storage.caching.jobs.resume(job),
        Status::WaitsHere | Status::WaitsForNodes => {
            state.storage.caching.jobs.put_back(job);
        }
    }
    // This may release slots, so the job must be back first.
    state.notify_key_changes();
    matches!(status, Status::More)
}

fn advance(state: &mut LaneState, job: &mut Running) -> Status {
    if has_moved(&state.cluster, state.lane, job) {
        return Status::Moved;
    }
    if job.acks.is_none() {
        if job.classes_version().is_some() {
            state.refresh_settings();
        }
        // A primary in `single` finishes its jobs before it hands over.
        if !(state.cluster.role_check.admits_all() || state.cluster.stream.is_draining())
            || job.classes_version() > Some(state.storage.caching.catalog.version())
        {
            return Status::WaitsForNodes;
        }
        if state.storage.caching.jobs.holds_back(job) {
            return Status::WaitsHere;
        }
        state.store.begin_command();
        match job.step(
            &mut state.store,
            &state.tasks.locks.held().to_set(),
            &state.storage.caching.refused_writes,
        ) {
            JobProgress::More => {
                if let Some(nodes) = &mut state.cluster.nodes {
                    nodes.log_changes(&mut state.store);
                }
                return Status::More;
            }
            JobProgress::Waits if job.is_announcing() && state.cluster.is_spread => {
                return Status::WaitsForNodes;
            }
            JobProgress::Waits => return Status::WaitsHere,
            JobProgress::Done => {}
        }
    }
    await_replicas(&mut state.cluster, &mut state.store, state.lane, job)
}

/// Whether the lane has other shards or epochs than when the job began.
fn has_moved(cluster: &LaneCluster, lane: LaneId, job: &mut Running) -> bool {
    if Arc::ptr_eq(&job.owners, &cluster.owners) {
        return false;
    }
    let old = std::mem::replace(&mut job.owners, Arc::clone(&cluster.owners));
    let epochs = cluster
        .nodes
        .as_ref()
        .filter(|_| cluster.is_spread)
        .map_or(Epoch(0), |nodes| nodes.own_epochs());
    epochs != job.parcel.requests[0].epoch
        || Shard::all()
            .any(|it| (old.lane_of_shard(it) == lane) != (cluster.owners.lane_of_shard(it) == lane))
}

/// Waits in all shards, because a replica may still have a tagged key that this lane has dropped. In the layout `single`
/// the request has no level, and its connection waits instead.
fn await_replicas(
    cluster: &mut LaneCluster,
    store: &mut Store,
    lane: LaneId,
    job: &mut Running,
) -> Status {
    let level = job.parcel.requests[0].level;
    let Some(replicas) = cluster
        .nodes
        .as_mut()
        .filter(|_| level != Level::Async && holds(Rule::InvalidationAwaitsReplicas))
        .filter(|_| holds(Rule::AwaitEveryShard) || job.has_found_keys())
        .and_then(|nodes| nodes.replicas_mut())
    else {
        return Status::Done;
    };
    if job.acks.is_none() {
        let own = Shard::all().filter(|shard| cluster.owners.lane_of_shard(*shard) == lane);
        job.acks = own
            .map(|shard| Some((shard, replicas.pending_ack(shard, level == Level::Quorum, store)?)))
            .collect();
    }
    let Some(acks) = &mut job.acks else { return Status::Moved };
    while let Some((shard, ack)) = acks.last() {
        match replicas.is_kept(ack) {
            Kept::Lost => return Status::Moved,
            Kept::NotYet if replicas.has_enough_in_sync(*shard) => return Status::WaitsForNodes,
            Kept::Yes | Kept::NotYet => acks.pop(),
        };
    }
    Status::Done
}

fn answer(state: &mut LaneState, job: Running, is_done: bool) {
    let (count, request, mut parcel) = (job.count(), job.parcel.requests[0], job.parcel);
    let mut reply = RespReply::new(&mut parcel.replies, request.version);
    let report = job.census.map(|it| it.into_report().encode());
    match (job.refused.part().map(Part::bytes).or(report.as_deref()), count) {
        _ if !is_done => reply.error(&Failure::Incomplete.error()),
        (Some(part), _) => reply.bulk(part),
        (None, Some(count)) => reply.integer(count),
        (None, None) => reply.simple("OK"),
    }
    parcel.answers.push((request.return_to, parcel.replies.whole()));
    parcel.clear_requests();
    state.deliver(job.from, parcel);
    // Another job may have waited for this one.
    state.storage.caching.is_due |= !state.storage.caching.jobs.is_empty();
}
