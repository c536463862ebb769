//! This file disconnects the subscribers and monitors that have missed something. As in Redis, one that stays connected
//! has missed nothing.

use bytes::Bytes;
use ringlane_io::ring::ConnectionId;
use ringlane_message::notes::{Channels, Kind};
use ringlane_pubsub::queues::Losses;

use crate::lane::state::LaneState;

/// Applies this lane's losses. It must run before any later message is written.
#[inline]
pub fn disconnect(state: &mut LaneState) {
    if let Some(losses) = state.watchers.pubsub.queues().take_losses() {
        apply(state, losses);
    }
}

/// Returns how many of the connections were open.
fn close(state: &mut LaneState, ids: Vec<ConnectionId>) -> usize {
    let mut closed = 0;
    for id in ids {
        closed += usize::from(state.clients.is_open(id));
        state.close(id);
    }
    closed
}

#[cold]
fn apply(state: &mut LaneState, mut losses: Losses) {
    let mut closed = 0;
    if losses.has_monitor_lines {
        closed += close(state, state.watchers.monitors.local().to_vec());
    }
    let subscribers = state.watchers.pubsub.subscribers_of_any(losses.channels.take());
    closed += close(state, subscribers);
    if closed > 0 {
        tracing::warn!(
            closed,
            "Closed subscribers or monitors that may have missed messages, because a queue overflowed or a link to another node failed."
        );
    }
}

impl LaneState {
    /// Tells all lanes that messages of another node are lost. Without `channels`, they may have had any channel.
    pub fn on_messages_lost(&mut self, channels: Option<Channels>) {
        let all = |kind| Channels { kind, name: Bytes::new(), is_prefix: true };
        for lost in
            channels.map_or_else(|| vec![all(Kind::Channel), all(Kind::Shard)], |it| vec![it])
        {
            self.watchers.pubsub.queues_mut().lose_everywhere(&lost);
        }
        disconnect(self);
    }
}
