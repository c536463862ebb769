//! This file applies the lag of replicas to a lane.

use ringlane_base::{LaneId, ShardSet};
use ringlane_cluster_core::layout::{STREAM_LANE, STREAM_ROW};
use ringlane_cluster_core::replication::Replica;
use ringlane_message::lane_message::LaneMessage;

use crate::clients::parked::Reason;
use crate::lane::state::LaneState;
use crate::nodes::state::Nodes;
use crate::nodes::work::{self, Work};

/// Publishes this lane's state and reads that of the others. It runs before the commands of a turn, and after replication.
#[inline]
pub(super) fn exchange_lag(state: &mut LaneState) {
    let (Some(nodes), Some(cluster_state)) = (&state.cluster.nodes, &state.shared.cluster_state)
    else {
        return;
    };
    let Some(replicas) = nodes.replicas() else { return };
    if state.lane == STREAM_LANE {
        let (shared, stream) = (cluster_state.lag(), replicas.replica(STREAM_ROW));
        shared.set_only_outdated_replicas(stream.is_some_and(Replica::has_only_outdated_replicas));
        shared.set_only_silent_replicas(
            !state.cluster.is_spread && replicas.has_only_silent_replicas(STREAM_ROW, nodes.now),
        );
    }
    if replicas.is_lagging() || state.cluster.lag.is_lagging() {
        publish(state);
    }
    let Some(cluster_state) = &state.shared.cluster_state else { return };
    if state.cluster.lag.follow(cluster_state.lag(), state.store.now().steady) {
        state.unpark_all(Reason::Lag);
    }
}

#[cold]
fn publish(state: &mut LaneState) {
    let (Some(nodes), Some(cluster_state)) =
        (&mut state.cluster.nodes, &state.shared.cluster_state)
    else {
        return;
    };
    let rows =
        nodes.replicas().filter(|it| it.is_lagging()).map_or_default(|it| *it.lagging_rows());
    let shards = if nodes.is_single() && !rows.is_empty() { ShardSet::ALL } else { rows };
    let before = state.cluster.lag.publish(state.lane, shards, cluster_state.lag());
    if before == shards {
        return;
    }
    nodes.held.set_lagging(shards);
    state.metrics.stats.lag_waits += u64::from(before.is_empty());
    if !(before - shards).is_empty() {
        state.shared.lanes_except(state.lane).for_each(|other| state.shared.wake(other));
    }
}

/// Holds the parts of a peer's message that have to wait for lagging replicas, and returns the rest.
#[cold]
pub(super) fn delay(nodes: &mut Nodes, from: LaneId, message: LaneMessage) -> Option<LaneMessage> {
    match message {
        LaneMessage::Requests(mut parcel) => {
            nodes.held.delays_mut().note_clients(from, &parcel);
            let mut requests = std::mem::take(&mut parcel.requests);
            requests.retain(|it| {
                !nodes.held.delays().applies_to_request(from, &parcel, it)
                    || nodes
                        .held
                        .delay(from, Work::Request(work::copy_alone(&parcel, *it)), nodes.now)
                        .is_some()
            });
            parcel.requests = requests;
            (!parcel.requests.is_empty()).then_some(LaneMessage::Requests(parcel))
        }
        LaneMessage::RemoteTransaction(it) => {
            match nodes.held.delay(from, Work::RemoteTransaction(it), nodes.now)? {
                Work::RemoteTransaction(it) => Some(LaneMessage::RemoteTransaction(it)),
                Work::Request(_) | Work::Broadcast(_) => {
                    unreachable!("the work comes back unchanged")
                }
            }
        }
        other => Some(other),
    }
}
