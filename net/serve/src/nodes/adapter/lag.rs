//! This file applies the lag of replicas to a lane.

use ringlane_cluster_core::layout::{STREAM_LANE, STREAM_ROW};
use ringlane_cluster_core::replication::Replica;

use crate::clients::parked::Reason;
use crate::lane::state::LaneState;

/// Publishes this lane's state and reads that of the others. It runs before the commands of a turn, and after replication.
#[inline]
pub(super) fn exchange_lag(state: &mut LaneState) {
    let replicas = state.cluster.nodes.as_ref().and_then(|nodes| nodes.replicas());
    let (Some(replicas), Some(cluster_state)) = (replicas, &state.shared.cluster_state) else {
        return;
    };
    let (own, shared) = (&mut state.cluster.lag, cluster_state.lag());
    if state.lane == STREAM_LANE {
        let stream = replicas.replica(STREAM_ROW);
        shared.set_only_outdated_replicas(stream.is_some_and(Replica::has_only_outdated_replicas));
    }
    if own.publish(replicas.is_lagging(), shared) {
        if own.is_lagging() {
            state.metrics.stats.lag_waits += 1;
        } else {
            state.shared.lanes_except(state.lane).for_each(|other| state.shared.wake(other));
        }
    }
    if own.follow(shared.is_any_lagging(), state.store.now().steady) {
        state.unpark_all(Reason::Lag);
    }
}
