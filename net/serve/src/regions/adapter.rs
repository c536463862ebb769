//! This file connects `LaneRegions` to the lane. What arrives from another region is a write of this primary, so it
//! waits whenever a client's write would wait or be refused.

use ringlane_base::{Shard, Slot};
use ringlane_command::Reply;
use ringlane_io::clock;
use ringlane_resp::Version;
use ringlane_session::reply::RespReply;
use ringlane_store::Store;

use crate::lane::state::{LaneBudget, LaneCluster, LaneState, LaneTasks};
use crate::shared::cluster_state::SharedClusterState;
use crate::shared::region_status::LaneStatus;
use crate::shared::state::Running;

#[inline]
pub fn is_due(state: &LaneState) -> bool {
    let regions = &state.cluster.regions;
    regions.is_active()
        && (regions.may_have_outputs
            || regions.has_answers()
            || regions.is_due_within(0, &state.store)
            || (regions.is_paused() && !must_pause(state)))
}

/// Runs in each turn, after the owners and the role check have been updated.
#[inline]
pub fn turn(state: &mut LaneState) {
    if state.cluster.regions.is_active() {
        work(state);
    }
}

/// Lets a step use slots that have just been released, because a contended slot is free only at this moment.
#[inline]
pub fn on_release(state: &mut LaneState, slots: &[Slot]) {
    if state.cluster.regions.is_active()
        && state.cluster.regions.release_turn != state.metrics.stats.turns
        && !state.watchers.key_watchers.is_held()
        && slots.iter().any(|slot| state.cluster.regions.protocol.is_blocked_on(Shard::of(*slot)))
    {
        state.cluster.regions.release_turn = state.metrics.stats.turns;
        follow_role(state);
        step(state, slots);
        state.cluster.regions.may_have_outputs = true;
    }
}

/// Ends the sessions whose connections have failed, and publishes the state of the links.
pub fn tick(state: &mut LaneState) {
    if !state.cluster.regions.is_active() {
        return;
    }
    let now = state.store.now();
    state.cluster.regions.close_failed_sessions(now);
    state.cluster.regions.count_answers();
    send(state);
    let counts = state.store.region_stats();
    let status = LaneStatus {
        tombstones: counts.tombstones as u64,
        tombstone_bytes: counts.tombstone_bytes as u64,
        tombstone_bytes_max: counts.tombstone_bytes_max as u64,
        tombstones_dropped: counts.displaced,
        summaries: counts.summaries as u64,
        outage_ms_max: state.cluster.regions.outage.update(&counts, now.steady),
        links: state.cluster.regions.protocol.status(now),
    };
    state.shared.region_status.report(state.lane, status);
    state.cluster.regions.deactivate_if_unused(&state.store);
}

#[inline(never)]
fn work(state: &mut LaneState) {
    state.cluster.regions.set_maxmemory(state.config.live.maxmemory);
    follow_role(state);
    if state.cluster.regions.has_answers() {
        state.cluster.regions.read_answers(state.store.now());
    }
    if state.cluster.regions.is_due_within(0, &state.store) {
        step(state, &[]);
    }
    state.cluster.regions.count_answers();
    send(state);
}

/// Tells the protocol which shards the lane serves. A primary without a lease serves none, so that the other regions
/// turn to its successor. In `spread` the owners already reflect the lease and handovers.
fn follow_role(state: &mut LaneState) {
    let is_serving = state.cluster.role_check.admits_all()
        && (state.cluster.stream.is_open() || !state.cluster.stream.is_on())
        && !state.storage.disk.is_loading()
        && (state.store.regions().knows_invalidations() || state.store.region().is_none())
        && state.shared.running() == Running::Serving;
    let (is_paused, now) = (must_pause(state), state.store.now());
    state.cluster.regions.set_owners(is_serving.then_some(&state.cluster.owners), now);
    state.cluster.regions.set_paused(is_paused, now);
}

fn must_pause(state: &LaneState) -> bool {
    let queues = state.shared.cluster_state.as_ref().map(SharedClusterState::stream_queues);
    state.clients.pause.is_some()
        || state.storage.disk.restricts()
        || state.cluster.lag.do_writes_wait()
        || state.budget.pacer.must_wait()
        || state.budget.credit.is_closed()
        || (state.cluster.stream.is_on() && queues.is_some_and(|it| it.is_congested(state.lane)))
}

/// Runs one slice of the protocol. It avoids all locked slots but those that have just been `released`.
fn step(state: &mut LaneState, released: &[Slot]) {
    let begun = clock::ticks();
    state.visit_as_one(
        None,
        false,
        |LaneState {
             tasks: LaneTasks { locks, .. },
             cluster: LaneCluster { regions, nodes, .. },
             budget: LaneBudget { pacer, .. },
             store,
             ..
         }| {
            // A full replica may stay full. Values are therefore dropped instead of delayed, and deletions still arrive.
            store.set_replica_full(nodes.is_some() && !pacer.refused().is_empty());
            let mut run = |store: &mut Store| regions.protocol.step(store, store.now());
            if locks.any() {
                let mut locked = locks.held().to_set();
                for slot in released {
                    locked.remove(*slot);
                }
                store.with_pinned(locked.iter(), run);
            } else {
                run(store);
            }
            store.set_replica_full(false);
        },
    );
    state
        .cluster
        .regions
        .note_step(clock::ticks().wrapping_sub(begun) / state.config.ticks_per_us, &state.store);
}

/// Passes requests to the thread, and replies to the lanes of their connections.
fn send(state: &mut LaneState) {
    while let Some((pending_pull, payload)) = state.cluster.regions.next_reply() {
        let mut parcel = state.exchange.mailer.fresh();
        // A bulk string is the same in both versions.
        RespReply::new(&mut parcel.replies, Version::Resp2).blob(&payload);
        parcel.answers.push((pending_pull.return_to, parcel.replies.whole()));
        state.deliver(pending_pull.from, parcel);
    }
}
