//! Tracks which protocol the other nodes offer. The Raft leader raises the cluster's protocol to the newest one
//! that all of them offer.

use std::collections::BTreeMap;

use ringlane_base::Millis;

use crate::identity::Identity;
use crate::ids::{NodeId, Start};
use crate::topology::{NODES_MAX, Standing, Topology};

/// For this long, a node that has called and is not in the table yet is expected to join.
const JOINING_MS: u64 = 10_000;

#[derive(Clone, Copy, Debug)]
struct Offer {
    start: Start,
    protocol: u16,
    at: Millis,
}

/// What each node offered when a connection with it was last made.
#[derive(Clone, Debug, Default)]
pub struct Offers(BTreeMap<NodeId, Offer>);

impl Offers {
    pub fn note(&mut self, Identity { node, start }: Identity, protocol: u16, now: Millis) {
        if self.0.get(&node).is_some_and(|known| known.start > start) {
            return;
        }
        self.0.insert(node, Offer { start, protocol, at: now });
        if self.0.len() > 2 * NODES_MAX
            && let Some((oldest, _)) = self.0.iter().min_by_key(|(_, offer)| offer.at)
        {
            self.0.remove(&{ *oldest });
        }
    }

    /// The nodes that keep the cluster below this protocol: those of the table that have not offered it
    /// since they started, and older ones that are about to join.
    pub fn old_nodes(
        &self,
        protocol: u16,
        table: &Topology,
        me: NodeId,
        now: Millis,
    ) -> Vec<NodeId> {
        let is_new = |node: NodeId, start: Start| {
            let offer = self.0.get(&node);
            offer.is_some_and(|offer| offer.start >= start && offer.protocol >= protocol)
        };
        let members = table.nodes().filter(|(node, facts)| {
            *node != me && facts.standing != Standing::Removed && !is_new(*node, facts.start)
        });
        let joining = self.0.iter().filter(|(node, offer)| {
            offer.protocol < protocol
                && table.node(**node).is_none()
                && now.since(offer.at) < JOINING_MS
        });
        members.map(|(node, _)| node).chain(joining.map(|(node, _)| *node)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::topology::{Address, Entry, NodeFacts};

    #[test]
    fn a_node_is_old_until_its_present_start_has_offered_the_protocol() {
        let (mut table, mut offers) = (Topology::with_shards(1), Offers::default());
        for (node, standing) in
            [(1, Standing::Serves), (2, Standing::Serves), (3, Standing::Removed)]
        {
            let address = Address::default();
            let facts = NodeFacts { start: Start(2), lanes: 1, weight: 1, standing, address };
            table.apply(&Entry::Node { node: NodeId(node), facts });
        }
        let old = |offers: &Offers, at| offers.old_nodes(3, &table, NodeId(1), Millis(at));
        let identity = |node, start| Identity { node: NodeId(node), start: Start(start) };
        offers.note(identity(2, 1), 3, Millis(0));
        assert_eq!(old(&offers, 0), [NodeId(2)], "it may have been rolled back since");
        offers.note(identity(2, 2), 3, Millis(0));
        offers.note(identity(4, 1), 2, Millis(0));
        assert_eq!(old(&offers, JOINING_MS - 1), [NodeId(4)]);
        assert_eq!(old(&offers, JOINING_MS), []);
    }
}
