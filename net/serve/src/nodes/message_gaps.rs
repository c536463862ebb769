//! This file finds the nodes that may have missed messages which were published on this lane. Such a node is told once it
//! can be reached again, and disconnects its subscribers. As in Redis, a subscriber that stays connected has missed nothing.

use std::collections::BTreeMap;

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::settings::FailureTimeout;
use ringlane_cluster_core::{Member, NodeId, Start};

/// A link can have failed this long before that is noticed.
const UNNOTICED_MS_MAX: u64 = 5000;

#[derive(Default)]
pub struct MessageGaps {
    published_at: Option<Millis>,
    /// The nodes whose links are lost, each with the time from which messages may not have arrived.
    lost: BTreeMap<NodeId, (Start, Millis)>,
}

impl MessageGaps {
    #[inline]
    pub fn note_published(&mut self, now: Millis) {
        self.published_at = Some(now);
    }

    /// Messages go to the first lane of a node while that can be reached.
    pub fn on_peer_lost(&mut self, peer: Member, timeout: FailureTimeout, now: Millis) {
        if peer.lane == LaneId(0) && self.lost.get(&peer.node).is_none_or(|it| it.0 != peer.start) {
            let since = Millis(now.0.saturating_sub(timeout.stretch(UNNOTICED_MS_MAX)));
            self.lost.insert(peer.node, (peer.start, since));
        }
    }

    /// Returns whether this peer has to be told. A node that has restarted has lost its subscribers anyway.
    pub fn on_link_opened(&mut self, peer: Member, now: Millis) -> bool {
        let Some((start, since)) = self.lost.remove(&peer.node) else { return false };
        let has_gap = start == peer.start && self.published_at >= Some(since);
        if has_gap {
            // The notice can be lost like a message.
            self.note_published(now);
        }
        has_gap
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_node_that_may_have_missed_a_message_is_told() {
        let peer = Member { node: NodeId(1), start: Start(1), lane: LaneId(0) };
        for (published_at, start, is_told) in
            [(4999, 1, false), (5000, 1, true), (11_000, 1, true), (11_000, 2, false)]
        {
            let (mut gaps, back) = (MessageGaps::default(), Member { start: Start(start), ..peer });
            gaps.note_published(Millis(published_at));
            gaps.on_peer_lost(peer, FailureTimeout::DEFAULT, Millis(10_000));
            gaps.on_peer_lost(peer, FailureTimeout::DEFAULT, Millis(19_000));
            assert_eq!(gaps.on_link_opened(back, Millis(20_000)), is_told, "{published_at}");
            assert!(!gaps.on_link_opened(back, Millis(20_000)));
        }
    }
}
