//! This file connects the stream of the layout `single` to the lane's turn. It reads the stream's messages, reports
//! when the lane is idle, and holds back output until the replicas have confirmed it.

use ringlane_io::ring::ConnectionId;

use super::Lane;
use crate::clients::connection::Phase;
use crate::clients::replies::SendState;
use crate::lane::state::{LaneBudget, LaneCluster, LaneState};
use crate::nodes::replication::Parts;

impl Lane {
    #[inline]
    pub(super) fn has_stream_messages(&self) -> bool {
        let LaneState { shared, lane, .. } = &self.state;
        shared.cluster_state.as_ref().is_some_and(|it| it.stream_queues().has_messages(*lane))
    }

    #[inline]
    pub(super) fn is_stream_due(&self) -> bool {
        let LaneState { cluster: LaneCluster { nodes: Some(nodes), stream, .. }, store, .. } =
            &self.state
        else {
            return false;
        };
        nodes.has_stream_work()
            || stream.is_due(store)
            || self.has_stream_messages()
            || (stream.is_draining() && self.is_idle())
    }

    /// Whether new commands and frames have to wait for another lane to catch up with the stream.
    #[inline]
    pub(super) fn is_stream_congested(&self) -> bool {
        let LaneState { cluster: LaneCluster { stream, .. }, shared, lane, .. } = &self.state;
        stream.is_on()
            && shared
                .cluster_state
                .as_ref()
                .is_some_and(|it| it.stream_queues().is_congested(*lane))
    }

    /// Reads the stream's messages from other lanes until the turn's time is up.
    #[inline]
    pub(super) fn read_stream(&mut self) {
        let LaneState {
            cluster: LaneCluster { nodes: Some(nodes), stream, .. },
            budget: LaneBudget { pacer, .. },
            store,
            shared,
            ..
        } = &mut self.state
        else {
            return;
        };
        while nodes.receive_stream_message(shared, Parts { stream, store, pacer })
            && self.clock.wall_us() <= self.budget_us
        {}
        if stream.is_draining() && self.is_idle() {
            self.state.cluster.stream.note_idle(self.state.metrics.stats.parcels_received);
        }
    }

    /// Whether no command is in progress here, other than those that wait for a key, and no reply waits for replicas.
    fn is_idle(&self) -> bool {
        let state = &self.state;
        state.tasks.coordinators.len()
            + state.tasks.bulk_commands.len()
            + state.tasks.offloads.len()
            == 0
            && !state.tasks.locks.any()
            && state.storage.fetches.is_idle()
            && !state.storage.caching.has_jobs()
            && state.cluster.nodes.as_ref().is_none_or(|nodes| nodes.awaiting_ack() == 0)
            && state.exchange.cut_parcels.is_empty()
            && state.exchange.mailer.is_empty()
            && !self.has_unread_blocks()
    }

    /// Starts the connection's pending send. If the replicas must acknowledge the writes first, holds it until they
    /// have.
    #[inline]
    pub(super) fn launch_when_confirmed(&mut self, id: ConnectionId, required_acks: Option<bool>) {
        if let Some(by_majority) = required_acks
            && let Some(nodes) = &mut self.state.cluster.nodes
            && let Some(connection) = self.state.clients.connections.get(id)
        {
            connection.pending_send.send_state = SendState::Unconfirmed;
            return nodes.hold_until_confirmed(id, by_majority);
        }
        self.launch(id, SendState::Tried);
    }

    /// Sends the held output whose writes the replicas have acknowledged. If that wait has failed, the connection is
    /// closed, which tells its client that the outcome is unknown.
    #[inline]
    pub(super) fn launch_confirmed(&mut self) {
        while let Some((confirmation, is_kept)) = self.state.cluster.stream.take_confirmed()
            && let Some(nodes) = &mut self.state.cluster.nodes
        {
            self.state.storage.caching.on_stream_confirmed(confirmation, is_kept);
            for id in nodes.take_confirmed(confirmation) {
                if is_kept
                    && self
                        .state
                        .clients
                        .connections
                        .get(id)
                        .is_some_and(|it| it.phase != Phase::Closing)
                {
                    self.launch(id, SendState::Tried);
                } else {
                    self.state.close(id);
                }
            }
        }
    }
}
