//! Keeps the Raft membership in step with the shard table. Every node is at least a learner, and `cluster/core` chooses
//! the voters. Changes are made one at a time, and are repeated until the membership is correct.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::ChangeMembers;
use ringlane_cluster_core::voters::VOTERS_KEPT;
use ringlane_cluster_core::{NodeId, Standing, Topology};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Node;
use super::generation::Generation;
use super::status::ANSWER_MAX;
use crate::event::Event;
use crate::raft::{Membership, readers};
use crate::transport::{Answer, Request};

/// A change that has not completed after this time is requested again.
const CHANGE_MAX: Duration = Duration::from_secs(3);

impl Node {
    /// Records the voters that `cluster/core` wants.
    pub fn set_desired_voters(&mut self, voters: BTreeSet<NodeId>) {
        if let Some(generation) = &mut self.generation {
            generation.desired_voters = Some(voters);
        }
    }

    /// Starts a membership change if this node is the Raft leader and one is needed.
    pub fn change_members(&mut self) {
        let Some(generation) = &mut self.generation else { return };
        let desired = generation.desired_voters.take();
        if generation.changes_members || generation.leader_term.is_none() {
            return;
        }
        let Some(change) = next_change(&generation.members(), self.control.table(), desired) else {
            return;
        };
        generation.changes_members = true;
        let (raft, events) = (generation.raft.clone(), self.shared.events.clone());
        tokio::spawn(async move {
            // A former voter stays as a learner.
            let _ = timeout(CHANGE_MAX, raft.change_membership(change, true)).await;
            let _ = events.send(Event::MembersChanged).await;
        });
    }

    /// Whether this node votes, also in a change that is under way, while enough others serve to replace it.
    pub fn has_spare_vote(&self) -> bool {
        let (me, nodes) = (self.me(), self.control.table().nodes());
        let others =
            nodes.filter(|(node, facts)| *node != me && facts.standing == Standing::Serves);
        let votes =
            |generation: &Generation| generation.members().voter_ids().any(|voter| voter == me.0);
        others.count() >= VOTERS_KEPT && self.generation.as_ref().is_some_and(votes)
    }

    /// See `Leadership::is_vote_needed`. A silent node may only be stalled, so it may still need the vote.
    pub fn ask_whether_vote_is_needed(&self, answer: oneshot::Sender<bool>) {
        let (mut answers, voters) = (JoinSet::new(), self.voters());
        for (node, facts) in self.control.table().nodes() {
            if node != self.me() && facts.standing == Standing::Serves {
                let (links, is_voter) = (self.links.clone(), voters.contains(&node));
                answers.spawn(async move {
                    let answer = timeout(ANSWER_MAX, links.ask(node, &Request::Stays)).await;
                    let stays = matches!(answer, Ok(Some(Answer::Stays(true))));
                    (stays || answer.is_err()).then_some((stays, is_voter))
                });
            }
        }
        tokio::spawn(async move {
            let may_stay: Vec<_> = answers.join_all().await.into_iter().flatten().collect();
            let staying = may_stay.iter().filter(|(stays, _)| *stays).count();
            let voting = may_stay.iter().filter(|(_, is_voter)| *is_voter).count();
            let lack_majority = 2 * may_stay.len() > VOTERS_KEPT && 2 * voting <= voters.len();
            answer.send(staying >= VOTERS_KEPT || lack_majority)
        });
    }

    pub fn members_changed(&mut self) {
        if let Some(generation) = &mut self.generation {
            generation.changes_members = false;
        }
    }
}

fn next_change(
    members: &Membership,
    table: &Topology,
    desired_voters: Option<BTreeSet<NodeId>>,
) -> Option<ChangeMembers<u64, ()>> {
    let sets = members.get_joint_config();
    if let [_, next] = &sets[..] {
        // The previous leader did not complete this change.
        return Some(ChangeMembers::ReplaceAllVoters(next.clone()));
    }
    let stays = |(node, facts): (NodeId, &ringlane_cluster_core::NodeFacts)| {
        (facts.standing != Standing::Removed).then_some(node.0)
    };
    let nodes: BTreeSet<u64> = table.nodes().filter_map(stays).collect();
    let read: BTreeSet<u64> = members.nodes().map(|(node, ())| *node).collect();
    // Remove nodes before adding any, so that Raft never has many more than the shard table.
    let votes = |node: &u64| sets.iter().any(|set| set.contains(node));
    let gone: BTreeSet<u64> =
        read.difference(&nodes).copied().filter(|node| !votes(node)).collect();
    if !gone.is_empty() {
        return Some(ChangeMembers::RemoveNodes(gone));
    }
    let new = readers(nodes.difference(&read).copied());
    if !new.is_empty() {
        return Some(ChangeMembers::AddNodes(new));
    }
    let desired =
        desired_voters.map(|set| set.iter().map(|node| node.0).collect::<BTreeSet<u64>>());
    let desired = desired.filter(|desired| desired.is_subset(&read))?;
    Some(ChangeMembers::ReplaceAllVoters(desired))
}

#[cfg(test)]
mod tests {
    use ringlane_cluster_core::topology::Address;
    use ringlane_cluster_core::{Entry, NodeFacts, Start};

    use super::*;

    fn set(nodes: &[u64]) -> BTreeSet<u64> {
        nodes.iter().copied().collect()
    }

    fn members(sets: &[&[u64]], read: &[u64]) -> Membership {
        let sets = sets.iter().map(|voters| set(voters)).collect();
        Membership::new(sets, readers(read.iter().copied()))
    }

    #[test]
    fn all_nodes_read_and_changes_come_one_after_the_other() {
        let mut table = Topology::default();
        for (node, standing) in
            [(1, Standing::Serves), (2, Standing::Drains), (3, Standing::Removed)]
        {
            let (start, address) = (Start(1), Address::default());
            let facts = NodeFacts { start, lanes: 1, weight: 1, standing, address };
            table.apply(&Entry::Node { node: NodeId(node), facts });
        }
        let next = |sets: &[&[u64]], read: &[u64], desired: Option<&[u64]>| {
            let desired = desired.map(|nodes| nodes.iter().copied().map(NodeId).collect());
            next_change(&members(sets, read), &table, desired)
        };
        let add = ChangeMembers::AddNodes(readers([2]));
        assert_eq!(next(&[&[1]], &[1], Some(&[1, 2])), Some(add));
        let vote = ChangeMembers::ReplaceAllVoters(set(&[1, 2]));
        assert_eq!(next(&[&[1]], &[1, 2], Some(&[1, 2])), Some(vote.clone()));
        assert_eq!(next(&[&[1], &[1, 2]], &[1, 2], None), Some(vote), "begun by another leader");
        assert_eq!(next(&[&[1]], &[1, 2], None), None);
        assert_eq!(next(&[&[1, 3]], &[1, 2, 3], None), None, "it votes until it is replaced");
        let remove = ChangeMembers::RemoveNodes(set(&[3]));
        assert_eq!(next(&[&[1]], &[1, 2, 3], None), Some(remove));
    }
}
