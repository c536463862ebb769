//! Handles the requests of `ringlane cluster`. Only the Raft leader can change the cluster, and it has the most
//! complete view, so other nodes forward requests to it, at most once.

use std::sync::Arc;
use std::time::Duration;

use ringlane_base::Millis;
use ringlane_cluster_core::bootstrap::BootstrapInput;
use ringlane_cluster_core::{Entry, NodeFacts, NodeId, Standing, Topology};
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::Node;
use super::status::{all_answer, counts_with, main_port};
use crate::admin_api::{Asked, Question, Reply, Status, WATCH_MS, read_reply, write};
use crate::clock;
use crate::event::Event;
use crate::transport::{Answer, Request, name};

/// The maximum number of waiting `watch` requests.
const WATCHERS_MAX: usize = 64;

/// The maximum number of nodes that one request changes.
const CHANGES_MAX: usize = 32;

/// The greatest weight that an operator can set, in bytes.
const WEIGHT_MAX: u128 = 1 << 60;

/// A weight of this size or more is taken as bytes, because no node holds a million times as much as another.
const BYTES_MIN: u64 = 1 << 20;

/// How long a node waits for the Raft leader's status before it returns its own view.
const STATUS_MAX: Duration = Duration::from_millis(1200);
/// How long a change may take, ...
pub const CHANGE_MAX: Duration = Duration::from_secs(5);
/// ... and how long a node waits for the Raft leader to confirm it. The command line waits longer.
const CHANGED_MAX: Duration = Duration::from_secs(7);

const NOT_UNDERSTOOD: &str =
    "the node does not understand this request: use the same version of Ringlane as the node";

const IN_CLUSTER: &str = "the node is already in a cluster";

/// The error for a change that may still be committed.
pub const UNKNOWN: &str =
    "the change was not confirmed, but may still take effect: check `ringlane cluster status`";

/// A `watch` request, which is answered when the shard table is newer than `version` or at `until`.
pub struct Watcher {
    version: u64,
    until: Millis,
    answer: oneshot::Sender<Answer>,
}

pub fn send_reply(answer: oneshot::Sender<Answer>, reply: &Reply) {
    // The client may have disconnected.
    let _ = answer.send(Answer::Admin(write(reply)));
}

/// Answers a node's report. The node does not depend on the answer.
fn acknowledge(answer: oneshot::Sender<Answer>) {
    let _ = answer.send(Answer::Taken);
}

impl Node {
    pub async fn admin_request(
        &mut self,
        question: &[u8],
        answer: oneshot::Sender<Answer>,
    ) -> Result<(), String> {
        let Ok(Asked { question, passed_on }) = serde_json::from_slice(question) else {
            send_reply(answer, &Err(NOT_UNDERSTOOD.to_owned()));
            return Ok(());
        };
        let is_leader =
            self.generation.as_ref().is_some_and(|generation| generation.leader_term.is_some());
        match question {
            Question::Found if self.record.cluster.is_some() => {
                send_reply(answer, &Err(IN_CLUSTER.to_owned()));
            }
            Question::Found => self.ask_before_bootstrap(answer),
            Question::Takeover => return self.request_takeover(answer).await,
            Question::NoJournal { node, problem } => {
                self.journals.note(&node, problem, self.control.table());
                acknowledge(answer);
            }
            Question::Origins { node, report } => {
                self.origins.note(&node, report, self.control.table());
                acknowledge(answer);
            }
            Question::Lag { node, lag_ms } => {
                self.lags.note(&node, lag_ms, self.control.table());
                acknowledge(answer);
            }
            Question::Watch { version } if version >= self.control.read().0 => {
                let until = clock::now().plus(WATCH_MS);
                if self.watchers.len() < WATCHERS_MAX {
                    self.watchers.push(Watcher { version, until, answer });
                }
            }
            question if !is_leader && !passed_on => self.pass_on(question, answer),
            Question::Status | Question::Watch { .. } => self.send_status(answer),
            Question::Layout { layout } => self.change_layout(&layout, answer),
            Question::ClearLosses => {
                // Older protocols record no losses, and have no such entry.
                let entry = self.control.table().speaks(5).then_some(Entry::ClearLostShards);
                self.commit_and_reply(Vec::from_iter(entry), answer).await;
            }
            Question::Drain { node } => {
                let changes = vec![(node, Change::Standing(Standing::Drains))];
                self.change_nodes(changes, answer).await;
            }
            Question::Remove { node } => {
                let changes = vec![(node, Change::Standing(Standing::Removed))];
                self.change_nodes(changes, answer).await;
            }
            Question::Weights { weights } => match in_bytes(self.control.table(), weights) {
                Ok(changes) => self.change_nodes(changes, answer).await,
                Err(error) => send_reply(answer, &Err(error)),
            },
        }
        Ok(())
    }

    /// Asks every address once more, so that a cluster which has just appeared is joined and no second one is
    /// bootstrapped.
    fn ask_before_bootstrap(&self, answer: oneshot::Sender<Answer>) {
        let (is_kept_out, shared) = (self.ask_all_for_cluster(), Arc::clone(&self.shared));
        tokio::spawn(async move {
            if is_kept_out.await {
                let error = "some nodes in --join have a different password or CA, and may already be in a \
                     cluster: give all nodes the same password and TLS settings";
                send_reply(answer, &Err(error.to_owned()));
            } else {
                // The node may be shutting down.
                let _ = shared.events.send(Event::AllAsked(answer)).await;
            }
        });
    }

    /// Bootstraps a cluster with the nodes that are reachable.
    pub async fn bootstrap_anyway(
        &mut self,
        answer: oneshot::Sender<Answer>,
    ) -> Result<(), String> {
        let reply = if self.record.cluster.is_some() {
            Err(IN_CLUSTER.to_owned())
        } else if let Some(obstacle) = self.bootstrap_obstacle() {
            Err(obstacle.to_string())
        } else {
            self.step_bootstrap(BootstrapInput::BeginAnyway).await?;
            Ok(self.status())
        };
        send_reply(answer, &reply);
        Ok(())
    }

    /// Replies with this node's view. Before it reports a settled cluster, it checks that the other nodes still run.
    fn send_status(&self, answer: oneshot::Sender<Answer>) {
        let status = self.status();
        if !status.is_settled {
            return send_reply(answer, &Ok(status));
        }
        let all_answer = all_answer(self.links.clone(), self.lease_holders());
        tokio::spawn(async move {
            let is_settled = all_answer.await;
            send_reply(answer, &Ok(Status { is_settled, ..status }));
        });
    }

    /// Forwards a request to the Raft leader. Without one, a status request gets this node's own view.
    fn pass_on(&self, question: Question, answer: oneshot::Sender<Answer>) {
        let leader = self.raft_leader().filter(|leader| leader.node != self.me());
        let (question, longest, mine) = match (question, &leader) {
            (Question::Status | Question::Watch { .. }, _) => {
                (Question::Status, STATUS_MAX, Ok(self.status()))
            }
            (change, Some(_)) => (change, CHANGED_MAX, Err(UNKNOWN.to_owned())),
            (_, None) => {
                let error = "there is no Raft leader, so the cluster cannot be changed: check `ringlane \
                     cluster status`";
                return send_reply(answer, &Err(error.to_owned()));
            }
        };
        let Some(leader) = leader else { return send_reply(answer, &mine) };
        let (links, asked) = (self.links.clone(), Asked { question, passed_on: true });
        let me = self.record.identity;
        tokio::spawn(async move {
            let request = Request::Admin(write(&asked));
            let reply = timeout(longest, links.ask(leader.node, &request)).await;
            if let Ok(Some(Answer::Admin(reply))) = reply {
                let known = |status: Status| {
                    let is_settled = status.is_settled && counts_with(me, &status.nodes);
                    Status { is_settled, ..status }
                };
                send_reply(answer, &read_reply(&reply).map(known));
            } else {
                send_reply(answer, &mine);
            }
        });
    }

    /// Changes the records of some nodes, and replies once the change is committed.
    async fn change_nodes(
        &mut self,
        changes: Vec<(String, Change)>,
        answer: oneshot::Sender<Answer>,
    ) {
        if changes.len() > CHANGES_MAX {
            let error = format!("at most {CHANGES_MAX} nodes can be changed at once");
            return send_reply(answer, &Err(error));
        }
        let mut entries = Vec::new();
        for (text, change) in changes {
            match find(self.control.table(), &text) {
                Ok((node, facts)) => entries.push(Entry::Node { node, facts: change.of(facts) }),
                Err(error) => return send_reply(answer, &Err(error)),
            }
        }
        self.commit_and_reply(entries, answer).await;
    }

    async fn commit_and_reply(&mut self, entries: Vec<Entry>, answer: oneshot::Sender<Answer>) {
        let mut proposals = Vec::new();
        for entry in entries {
            match self.propose(entry).await {
                Some(proposal) => proposals.push(proposal),
                None => {
                    return send_reply(
                        answer,
                        &Err("the Raft leader is busy: try again".to_owned()),
                    );
                }
            }
        }
        let events = self.shared.events.clone();
        tokio::spawn(async move {
            for proposal in proposals {
                let result = timeout(CHANGE_MAX, proposal.result()).await;
                let Ok(Some(refused)) = result else {
                    return send_reply(answer, &Err(UNKNOWN.to_owned()));
                };
                if let Some((_, refusal)) = refused.first() {
                    return send_reply(
                        answer,
                        &Err(format!(
                            "the node's state changed in the meantime ({refusal:?}): check the \
                             status and try again"
                        )),
                    );
                }
            }
            // The committed entries are applied to the shard table before this event is handled.
            let asked = Asked { question: Question::Status, passed_on: true };
            let status = Event::Asked(Request::Admin(write(&asked)), answer);
            let _ = events.send(status).await;
        });
    }

    pub fn answer_watchers(&mut self) {
        let (now, read) = (clock::now(), self.control.read().0);
        for watcher in std::mem::take(&mut self.watchers) {
            if read > watcher.version || now >= watcher.until {
                self.pass_on(Question::Status, watcher.answer);
            } else if !watcher.answer.is_closed() {
                self.watchers.push(watcher);
            }
        }
    }
}

/// A change that an operator makes to a node.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    Standing(Standing),
    Weight(u64),
}

impl Change {
    fn of(self, facts: &NodeFacts) -> NodeFacts {
        match self {
            Self::Standing(standing) => NodeFacts { standing, ..facts.clone() },
            Self::Weight(weight) => NodeFacts { weight, ..facts.clone() },
        }
    }
}

/// Converts weights to the shard table's unit, which is usually bytes of memory. An operator gives either bytes or
/// relative numbers. A number is relative to the nodes that are not named, each of which counts as 1, or to the other
/// numbers if all nodes are named.
fn in_bytes(
    table: &Topology,
    weights: Vec<(String, u64)>,
) -> Result<Vec<(String, Change)>, String> {
    let named = weights.iter().map(|(text, _)| find(table, text).map(|(node, _)| node));
    let named: Vec<NodeId> = named.collect::<Result<_, _>>()?;
    let serve = table.nodes().filter(|(_, facts)| facts.standing == Standing::Serves);
    let (known, others): (Vec<_>, Vec<_>) = serve.partition(|(node, _)| named.contains(node));
    let sum = |nodes: &[(NodeId, &NodeFacts)]| -> u128 {
        nodes.iter().map(|(_, facts)| u128::from(facts.weight)).sum()
    };
    let given: u128 = weights.iter().map(|(_, weight)| u128::from(*weight)).sum();
    let (bytes, parts) = if weights.iter().any(|(_, weight)| *weight >= BYTES_MIN) {
        (1, 1)
    } else if others.is_empty() {
        (sum(&known), given)
    } else {
        (sum(&others), others.len() as u128)
    };
    let change = |(node, weight)| {
        let bytes = u128::from(weight) * bytes.max(1) / parts.max(1);
        (node, Change::Weight(bytes.clamp(u128::from(weight > 0), WEIGHT_MAX) as u64))
    };
    Ok(weights.into_iter().map(change).collect())
}

/// Finds a node by its id, its address, or its host if that is unambiguous.
fn find<'a>(table: &'a Topology, text: &str) -> Result<(NodeId, &'a NodeFacts), String> {
    let there = || table.nodes().filter(|(_, facts)| facts.standing != Standing::Removed);
    if let Some(found) = there().find(|(node, _)| name(*node) == text) {
        return Ok(found);
    }
    let mut found: Vec<_> = there().filter(|(_, facts)| main_port(facts) == text).collect();
    if found.is_empty() {
        found = there().filter(|(_, facts)| facts.address.host == text).collect();
    }
    match found[..] {
        [found] => Ok(found),
        [] => Err(format!("there is no node {text} in the cluster")),
        [..] => {
            let names: Vec<String> = found.iter().map(|(node, _)| name(*node)).collect();
            Err(format!("{text} matches several nodes: use one of the ids {}", names.join(", ")))
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlane_cluster_core::Start;
    use ringlane_cluster_core::topology::Address;

    use super::*;

    #[test]
    fn weights_are_against_those_of_others() {
        let mut table = Topology::default();
        for (node, weight) in [(1, 4 << 30), (2, 4 << 30), (3, 8 << 30)] {
            let address = Address { host: format!("cache{node}"), ..Address::default() };
            let (start, standing) = (Start(1), Standing::Serves);
            let facts = NodeFacts { start, lanes: 1, weight, standing, address };
            table.apply(&Entry::Node { node: NodeId(node), facts });
        }
        let gib = |weights: &[(&str, u64)]| -> Vec<u64> {
            let weights = weights.iter().map(|(node, weight)| ((*node).to_owned(), *weight));
            let changes = in_bytes(&table, weights.collect()).unwrap().into_iter();
            let weight = |change| if let Change::Weight(bytes) = change { bytes >> 30 } else { 0 };
            changes.map(|(_, change)| weight(change)).collect()
        };
        assert_eq!(gib(&[("cache1", 2)]), [12], "twice what the others have on average");
        assert_eq!(gib(&[("cache1", 1), ("cache2", 3)]), [8, 24]);
        assert_eq!(gib(&[("cache1", 2), ("cache2", 1), ("cache3", 1)]), [8, 4, 4]);
        assert_eq!(gib(&[("cache3", 0)]), [0]);
        assert_eq!(gib(&[("cache1", 3 << 30)]), [3]);
        assert!(in_bytes(&table, vec![("cache4".to_owned(), 1)]).is_err());
    }

    #[test]
    fn nodes_are_found_by_id_or_address() {
        let mut table = Topology::default();
        for (node, host, port) in [(1, "cache1", 6379), (2, "cache2", 6379), (3, "cache2", 6380)] {
            let address = Address { host: host.to_owned(), port, ..Address::default() };
            let (start, standing) = (Start(1), Standing::Serves);
            let facts = NodeFacts { start, lanes: 1, weight: 1, standing, address };
            table.apply(&Entry::Node { node: NodeId(node), facts });
        }
        let found = |text: &str| find(&table, text).map(|(node, _)| node.0);
        assert_eq!(found("cache1"), Ok(1));
        assert_eq!(found("cache2:6380"), Ok(3));
        assert_eq!(found("0000000000000002"), Ok(2));
        assert!(found("cache2").unwrap_err().contains("0000000000000003"));
        assert!(found("cache3").is_err());
    }
}
