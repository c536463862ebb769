//! This file connects `Publisher` to the lane.

use ringlane_base::LaneId;
use ringlane_message::notes::{Message, Signal};

use crate::lane::state::LaneState;
use crate::nodes::publisher::{Parts, Publisher};

/// Sends a message that was published on this node to the others. In the layout `single` all subscribers are on the
/// primary.
#[inline]
pub fn send_to_other_nodes(state: &mut LaneState, message: &Message) {
    if state.cluster.nodes.as_ref().is_some_and(|it| !it.is_single()) {
        with_publisher(state, |publisher, parts| publisher.send(message, parts));
    }
}

pub fn on_signal(state: &mut LaneState, from: LaneId, signal: Signal) {
    match signal {
        Signal::Mark { is_idle } => {
            if is_idle {
                with_publisher(state, |publisher, _| publisher.on_sender_idle(from));
            }
            state.answer_mark(from);
        }
        Signal::Passed => {
            with_publisher(state, |publisher, parts| publisher.on_passed(from, parts));
        }
        Signal::Pause(load) => state.watchers.backpressure.pause(from, load),
        Signal::Resume(load) => state.watchers.backpressure.resume(from, load),
    }
}

pub(super) fn with_publisher(
    state: &mut LaneState,
    step: impl FnOnce(&mut Publisher, &mut Parts<'_>),
) {
    let Some(nodes) = state.cluster.nodes.as_deref_mut() else { return };
    let mut parts = Parts {
        table: &nodes.table,
        peers: nodes.transport.peers(),
        mailer: &mut state.exchange.mailer,
        queues: state.watchers.pubsub.queues_mut(),
        now: nodes.now,
    };
    step(&mut nodes.publisher, &mut parts);
}

/// Runs after the turn's messages have been written to the links.
#[inline]
pub(super) fn follow_links(state: &mut LaneState) {
    if let Some(nodes) = state.cluster.nodes.as_deref_mut()
        && nodes.publisher.has_backlog()
        && !nodes.speaks(6)
    {
        let queues = state.watchers.pubsub.queues_mut();
        nodes.publisher.follow_links(|peer| nodes.transport.waiting_bytes(peer), queues);
    }
}
