//! What people are shown of a cluster, as this node sees it. Who leads the log knows most.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlane_cluster_core::census::{Census, Holdings, ShardCounts};
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::lease::Grants;
use ringlane_cluster_core::{NodeFacts, NodeId, Standing, Start};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Node;
use crate::clock;
use crate::door::{Links, Request, host_and_port, name};
use crate::people::{NodeStatus, ShardsStatus, StandingStatus, Status};

/// How long a node has to show that it runs.
const ANSWER_MAX: Duration = Duration::from_secs(1);

impl Node {
    /// What this node knows of the cluster.
    pub fn status(&self) -> Status {
        let (table, grants) = (self.control.table(), self.control.grants());
        let who_votes = self.voters();
        let hears_leader = self.who_leads().is_some();
        // Where nobody leads, nobody knows who else is there.
        let is_there = |node| match grants {
            Some(grants) => grants.has_lease(node),
            None => hears_leader || node == self.me(),
        };
        let census = Census::of(table, is_there);
        let nodes = table.nodes().map(|(node, facts)| {
            let Holdings { leads, copies, takes, gives, keeps, alone } = census.nodes[&node];
            let votes = who_votes.contains(&node);
            let known = of_node(node, facts, grants);
            // Who hears no leader cannot say of others that they are alone.
            let alone = if hears_leader || node == self.me() { alone } else { 0 };
            NodeStatus { votes, leads, copies, takes, gives, keeps, alone, ..known }
        });
        let ShardCounts { total, led, whole, moving } = census.shards;
        Status {
            answered_by: name(self.me()),
            cluster: self.record.cluster.map(|cluster| format!("{:016x}", cluster.cluster)),
            is_settled: self.control.is_settled()
                && table.nodes().count() >= self.joining.founders(),
            generation: self.record.cluster.map_or(0, |cluster| cluster.generation),
            leader: self.who_leads().map(|leader| name(leader.node)),
            version: self.control.read().0,
            nodes: nodes.collect(),
            shards: ShardsStatus { total, led, whole, moving },
            troubles: self.shared.troubles.recent(),
        }
    }

    /// The other nodes that are taken to live, if this one leads the log.
    pub fn lease_holders(&self) -> Vec<Identity> {
        let Some(grants) = self.control.grants() else { return Vec::new() };
        let others = self.control.table().nodes().filter(|(node, facts)| {
            *node != self.me() && facts.standing != Standing::Removed && grants.has_lease(*node)
        });
        others.map(|(node, facts)| Identity { node, start: facts.start }).collect()
    }

    /// Answers whether all other nodes that lead shards run now.
    pub fn ask_heirs(&self, answer: oneshot::Sender<bool>) {
        let primaries = self.control.table().rows().filter_map(|(_, row)| row.primary);
        let heirs: BTreeMap<NodeId, Start> = primaries
            .map(|it| (it.node, it.start))
            .filter(|(node, _)| *node != self.me())
            .collect();
        let heirs = heirs.into_iter().map(|(node, start)| Identity { node, start }).collect();
        let all_answer = all_answer(self.links.clone(), heirs);
        tokio::spawn(async move { answer.send(all_answer.await) });
    }

    /// Tells when this node begins to hear a majority of the voters, and when it ceases to.
    pub fn log_majority(&mut self) {
        let hears = self.control.writes_until().is_some_and(|until| clock::now() < until);
        if std::mem::replace(&mut self.hears_majority, hears) == hears || self.lanes.resigns() {
            return;
        }
        if hears {
            tracing::info!("this node hears a majority of its cluster, and serves");
        } else {
            tracing::warn!(
                "this node hears no majority of its cluster, and serves nothing until it does"
            );
        }
    }

    /// If this node leads the log it knows who is lost, and who is back.
    pub fn log_who_is_lost(&mut self) {
        let Some(grants) = self.control.grants() else { return self.dead.clear() };
        let table = self.control.table();
        // One that has just joined has asked for no lease yet, and has nothing.
        let has_some = |node: NodeId| {
            table.rows().any(|(_, row)| row.seats.iter().any(|seat| seat.member.node == node))
        };
        for (node, facts) in table.nodes() {
            let is_dead = facts.standing != Standing::Removed && grants.dead_ms(node).is_some();
            let is_known = self.dead.contains(&node);
            if is_dead == is_known || is_dead && !has_some(node) {
                continue;
            }
            let (name, door) = (name(node), front_door(facts));
            if is_dead {
                self.dead.insert(node);
                tracing::warn!("node {name} at {door} is lost: others take over what it led");
            } else {
                self.dead.remove(&node);
                tracing::info!("node {name} at {door} is back, or is no longer expected");
            }
        }
    }
}

/// Whether these nodes run as the cluster knows them: each is asked now, since a lease lasts on when its node has
/// crashed.
pub async fn all_answer(links: Links, nodes: Vec<Identity>) -> bool {
    let mut answers = JoinSet::new();
    for Identity { node, start } in nodes {
        let links = links.clone();
        answers.spawn(async move {
            let answer = timeout(ANSWER_MAX, links.ask(node, &Request::HearsLeader)).await;
            matches!(answer, Ok(Some(_))) && links.start_of(node) == Some(start)
        });
    }
    answers.join_all().await.into_iter().all(|answers| answers)
}

/// Whether the cluster counts with a node as it runs now: it may know an earlier start of it alone.
pub fn counts_with(Identity { node, start }: Identity, nodes: &[NodeStatus]) -> bool {
    let is_it = |status: &NodeStatus| (&status.node, status.starts) == (&name(node), start.0);
    nodes.iter().any(|status| is_it(status) && status.lives == Some(true))
}

fn of_node(node: NodeId, facts: &NodeFacts, grants: Option<&Grants>) -> NodeStatus {
    NodeStatus {
        node: name(node),
        address: front_door(facts),
        standing: match facts.standing {
            Standing::Serves => StandingStatus::Serves,
            Standing::Drains => StandingStatus::Drains,
            Standing::Removed => StandingStatus::Removed,
        },
        lives: grants.map(|grants| grants.has_lease(node)),
        starts: facts.start.0,
        lanes: facts.lanes,
        weight: facts.weight,
        ..NodeStatus::default()
    }
}

/// Where clients find a node, and people name it.
pub fn front_door(facts: &NodeFacts) -> String {
    host_and_port(&facts.address.host, facts.address.port)
}
