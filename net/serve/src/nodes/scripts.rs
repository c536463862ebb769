//! This file keeps scripts and functions the same on all nodes. A lane sends each change to one lane of every other
//! node. When the first lanes of two nodes connect, they send each other everything.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringlane_base::LaneId;
use ringlane_cluster_core::NodeId;
use ringlane_message::lane_message::LaneMessage;
use ringlane_message::mailer::Mailer;

use crate::nodes::peers::Peers;

/// Tracks the nodes that may have missed a change.
#[derive(Default)]
pub struct ScriptSync {
    /// These nodes are sent everything when the next link to them opens.
    outdated: BTreeSet<NodeId>,
}

impl ScriptSync {
    /// Sends changes to one reachable lane of each other node. Returns those lanes.
    pub fn broadcast(
        &mut self,
        changes: &[Bytes],
        opens_on_demand: bool,
        peers: &mut Peers,
        mailer: &mut Mailer,
    ) -> Vec<LaneId> {
        let lanes = peers.one_lane_each(opens_on_demand);
        self.note_sent(&lanes, peers);
        for lane in &lanes {
            for change in changes {
                mailer.post(*lane, LaneMessage::ScriptUpdate(change.clone()));
            }
        }
        lanes
    }

    /// Records a new request link from `lane` to `peer`. Returns whether the peer is to be sent everything.
    pub fn on_link_opened(&mut self, lane: LaneId, peer: LaneId, peers: &mut Peers) -> bool {
        let Some(member) = peers.get(peer).map(|peer| peer.member) else { return false };
        let are_first = (lane, member.lane) == (LaneId(0), LaneId(0));
        let sends_all = self.outdated.remove(&member.node) || are_first;
        if sends_all {
            self.note_sent(&[peer], peers);
        }
        sends_all
    }

    /// Changes that were sent to a lost peer may not have arrived.
    pub fn on_peer_lost(&mut self, peer: LaneId, peers: &mut Peers) {
        if let Some(peer) = peers.get_mut(peer)
            && std::mem::take(&mut peer.got_scripts)
        {
            self.outdated.insert(peer.member.node);
        }
    }

    /// Records that these lanes are sent changes. Nodes without a lane among them count as outdated.
    fn note_sent(&mut self, lanes: &[LaneId], peers: &mut Peers) {
        let mut reached = BTreeSet::new();
        for lane in lanes {
            let Some(peer) = peers.get_mut(*lane) else { continue };
            peer.got_scripts = true;
            reached.insert(peer.member.node);
        }
        let all = peers.iter().map(|(_, peer)| peer.member.node);
        self.outdated.extend(all.filter(|node| !reached.contains(node)));
    }
}

#[cfg(test)]
mod tests {
    use ringlane_base::Millis;

    use super::*;
    use crate::nodes::fixtures::{Cluster, PEER, member};

    #[test]
    fn only_a_node_that_may_have_missed_a_change_is_sent_everything() {
        let Cluster { mut peers, mut mailer, .. } = Cluster::new();
        let unlinked = peers.add(member(2), Millis(0)).expect("a number is free");
        let (mut sync, second_lane) = (ScriptSync::default(), LaneId(1));
        let changes = [Bytes::from_static(b"change")];
        assert_eq!(sync.broadcast(&changes, false, &mut peers, &mut mailer), [PEER]);
        assert!(!sync.on_link_opened(second_lane, PEER, &mut peers));
        sync.on_peer_lost(PEER, &mut peers);
        assert!(sync.on_link_opened(second_lane, PEER, &mut peers));
        assert!(sync.on_link_opened(second_lane, unlinked, &mut peers));
    }
}
