//! Decides which links two nodes have, and counts them. Under protocol 4, the requests between two large nodes share one
//! link for each lane of the larger node (`docs/decisions/shared-links.md`). Replication links are always direct.

use ringlane_base::LaneId;

use crate::ids::{Member, SHARD_COUNT};
use crate::layout::Layout;

/// Two nodes with at most this many pairs of lanes have a request link for each pair. Otherwise they share one link for
/// each lane of the larger node.
pub const DIRECT_PAIRS_MAX: usize = 16;

/// The connections between two control planes.
const CONTROL_CONNECTIONS: usize = 4;

/// Whether the requests between nodes with so many lanes share links. With a single lane, sharing would save none.
pub fn are_shared([one, other]: [usize; 2]) -> bool {
    one * other > DIRECT_PAIRS_MAX && one.min(other) > 1
}

/// Returns the two lanes whose link carries the requests between two members, given the lanes of their nodes. Returns None
/// if the members have a link of their own.
pub fn carriers([one, other]: [Member; 2], lanes: [u16; 2]) -> Option<[LaneId; 2]> {
    if !are_shared(lanes.map(usize::from)) {
        return None;
    }
    // The hash lets each node be the direct end towards about half of its equals.
    let hash = (one.node.0 ^ other.node.0).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    let wins_tie = (one.node < other.node) == (hash >> 63 == 0);
    Some(if lanes[0] > lanes[1] || (lanes[0] == lanes[1] && wins_tie) {
        [one.lane, LaneId(one.lane.0 % lanes[1])]
    } else {
        [LaneId(other.lane.0 % lanes[0]), other.lane]
    })
}

/// The most links that one of several equal nodes has while no shard moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeLinks {
    pub requests: usize,
    pub replication: usize,
    pub control: usize,
}

impl NodeLinks {
    pub fn of(layout: Layout, nodes: usize, lanes: usize, copies: usize) -> Self {
        let (others, copies) = (nodes.saturating_sub(1), copies.clamp(1, nodes.max(1)));
        let pairs = lanes * lanes;
        let replication = match layout {
            // Any two members of a shard have a link.
            Layout::Spread => {
                ((SHARD_COUNT * copies).div_ceil(nodes.max(1)) * (copies - 1)).min(others * pairs)
            }
            Layout::Single => copies - 1,
        };
        let requests = match layout {
            Layout::Spread if !are_shared([lanes; 2]) => pairs,
            // Lanes send only changes of scripts, users and settings, to the first lanes of the other nodes.
            Layout::Single if !are_shared([lanes; 2]) => 2 * lanes - 1,
            Layout::Spread | Layout::Single => lanes,
        };
        Self { requests: others * requests, replication, control: others * CONTROL_CONNECTIONS }
    }

    /// Each link takes one file descriptor.
    pub fn total(self) -> usize {
        self.requests + self.replication + self.control
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::ids::{NodeId, Start};

    fn member(node: u64, lane: u16) -> Member {
        Member { node: NodeId(node), start: Start(1), lane: LaneId(lane) }
    }

    #[test]
    fn both_nodes_choose_the_same_link_and_the_larger_has_one_for_each_lane() {
        for (lanes, expected) in
            [([32, 32], 32), ([8, 5], 8), ([3, 8], 8), ([4, 4], 0), ([5, 3], 0), ([1, 64], 0)]
        {
            for node in 2..10 {
                let mut links = BTreeSet::new();
                for (near, far) in (0..lanes[0]).flat_map(|a| (0..lanes[1]).map(move |b| (a, b))) {
                    let (one, other) = (member(1, near), member(node, far));
                    let there = carriers([one, other], lanes);
                    let back = carriers([other, one], [lanes[1], lanes[0]]);
                    assert_eq!(there, back.map(|[far, near]| [near, far]));
                    links.extend(there);
                }
                assert_eq!(links.len(), expected, "{lanes:?}");
            }
        }
    }

    #[test]
    fn twenty_nodes_of_32_lanes_have_608_request_links_each() {
        let links = NodeLinks::of(Layout::Spread, 20, 32, 3);
        assert_eq!(links, NodeLinks { requests: 608, replication: 308, control: 76 });
        assert_eq!(NodeLinks::of(Layout::Spread, 3, 4, 3).total(), 32 + 32 + 8);
    }
}
