//! Simulates Raft elections, which are timed by the server's own rules (`election.rs`).

use ringlane_cluster_core::NodeId;
use ringlane_cluster_core::election::Part;
use ringlane_cluster_core::succession::{LeaderId, Term};

use crate::world::World;

impl World {
    /// Lets every running node check its contact with a leader. `hears` says that two nodes run and that messages pass
    /// both ways. Returns whether the leader has fallen silent.
    pub(crate) fn hold_elections(&mut self, hears: &dyn Fn(NodeId, NodeId) -> bool) -> bool {
        let leader = self.log.leader();
        let place = leader.and_then(|leader| self.find(leader));
        let is_silent = place.is_some_and(|at| self.nodes[at].election.is_silent());
        for at in (0..self.nodes.len()).filter(|at| self.runs(*at)).collect::<Vec<_>>() {
            let (id, now) = (self.nodes[at].identity.node, self.nodes[at].clock.now(self.at));
            let (part, has_heard) = match leader {
                Some(leader) if leader == id => (Part::Leader, self.log.has_majority(id, hears)),
                _ if self.log.voters.contains(&id) => {
                    (Part::Voter, leader.is_some_and(|it| hears(it, id)))
                }
                _ => (Part::Learner, leader.is_some_and(|it| hears(it, id))),
            };
            let (node, heard_at) = (&mut self.nodes[at], (has_heard && !is_silent).then_some(now));
            node.election.set_timeout(node.control.table().failure_timeout());
            node.election.set_term(self.log.term(), now, self.rng.u64(..));
            let asks = node.election.tick(part, heard_at, now, self.rng.u64(..));
            if asks
                && !node.has_stepped_down
                && self.hear_no_leader(id, hears)
                && self.nodes[at].election.agreed(now)
            {
                self.log.elect(id, hears);
                return false;
            }
        }
        is_silent
    }

    /// Notes which nodes answer the leader in this step of the log.
    pub(crate) fn note_contacts(
        &mut self,
        is_silent: bool,
        hears: &dyn Fn(NodeId, NodeId) -> bool,
    ) {
        let Some(node) = self.log.leader().filter(|_| self.plan.reports_contacts) else { return };
        let leader = LeaderId { term: self.log.term(), node };
        for other in self.nodes.iter_mut().filter(|it| !is_silent && hears(node, it.identity.node))
        {
            let now = other.clock.now(self.at);
            other.contacts(now).note(leader, now);
            let earlier_contact_at = other.contacts(now).before(leader);
            other.control.set_term(Term { leader, earlier_contact_at, is_joint: false });
        }
    }

    /// Whether a majority of the voters tells this node that it hears no leader.
    fn hear_no_leader(&self, asker: NodeId, hears: &dyn Fn(NodeId, NodeId) -> bool) -> bool {
        let agrees = |voter: &&NodeId| {
            let node = self.find(**voter).map(|at| &self.nodes[at]);
            let hears_none =
                node.is_some_and(|it| !it.election.hears_leader(it.clock.now(self.at)));
            **voter == asker || (hears(asker, **voter) && hears_none)
        };
        2 * self.log.voters.iter().filter(agrees).count() > self.log.voters.len()
    }
}
