//! Decides whether this node may take over a cluster that has lost its majority. Every other node then discards its
//! keys, so a node without data is refused while another one has some.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use ringlane_cluster_core::census::Census;
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::{NodeId, Standing, Topology};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Node;
use super::answers::send_reply;
use super::status::main_port;
use crate::admin_api::{Asked, NodeStatus, Question, read_reply, write};
use crate::disk::NodeRecord;
use crate::event::Event;
use crate::transport::{Answer, Purpose, Request, Shared, name, node_address};

/// How long the other nodes have to say what they hold. The command line waits longer.
const SURVEY_MAX: Duration = Duration::from_secs(3);

impl Node {
    /// Handles an operator's request. A node without keys first asks the others, because the shard table shows neither
    /// which nodes still run nor which have restarted since the majority was lost.
    pub async fn request_takeover(
        &mut self,
        answer: oneshot::Sender<Answer>,
    ) -> Result<(), String> {
        let memory = self.lanes.usage().memory;
        let has_restarted = !self.has_caught_up();
        let has_keys = !has_restarted && memory.primary_keys + memory.replica_keys > 0;
        if has_keys || self.raft_leader().is_some() {
            return self.take_over(answer).await;
        }
        let shared = Arc::clone(&self.shared);
        let ask = |address| ask_survivor(Arc::clone(&shared), address);
        let survey: JoinSet<_> = self.addresses_of_others().into_iter().map(ask).collect();
        tokio::spawn(async move {
            let survivors = survey.join_all().await.into_iter().flatten();
            if let Some(NodeStatus { address, copies, .. }) = fullest(survivors, has_restarted) {
                let error = format!(
                    "this node has no keys, and a takeover would make the other nodes discard theirs: \
                     run it at {address}, which is running and has replicas of {copies} shards"
                );
                send_reply(answer, &Err(error));
            } else {
                // The node may be shutting down.
                let _ = shared.events.send(Event::NoSurvivorHasKeys(answer)).await;
            }
        });
        Ok(())
    }

    /// Starts a new generation, unless there is a Raft leader or the shard table forbids it.
    pub async fn take_over(&mut self, answer: oneshot::Sender<Answer>) -> Result<(), String> {
        let reply = match self.prepare_takeover() {
            Ok((record, table)) => {
                self.change_generation(record, table).await.map_err(|error| error.to_string())?;
                Ok(self.status())
            }
            Err(error) => Err(error),
        };
        send_reply(answer, &reply);
        Ok(())
    }

    /// The node ports that this node has met or finds in its Raft log.
    fn addresses_of_others(&self) -> BTreeSet<String> {
        let mut addresses: BTreeSet<String> = self.links.addresses().into_iter().collect();
        if let Ok((_, table)) = self.newest_table() {
            let members = table.nodes().filter(|(_, facts)| facts.standing != Standing::Removed);
            addresses.extend(members.map(|(_, facts)| node_address(&facts.address)));
        }
        addresses.remove(&node_address(&self.options.address));
        addresses
    }

    /// Checks that this node may take over, and writes the files of the new generation.
    fn prepare_takeover(&self) -> Result<(NodeRecord, Topology), String> {
        if let Some(leader) = self.raft_leader() {
            let leader = name(leader.node);
            return Err(format!(
                "node {leader} is the Raft leader, so the cluster needs no takeover"
            ));
        }
        let (last, table) = self.newest_table().map_err(|error| error.to_string())?;
        self.may_take_over(&table)?;
        self.write_takeover(last, table).map_err(|error| error.to_string())
    }

    /// A node without data must not take over, because the nodes with data would discard it.
    fn may_take_over(&self, table: &Topology) -> Result<(), String> {
        let census = Census::of(table, |_| true);
        let copies = |node: NodeId| census.nodes.get(&node).map_or(0, |it| it.replicas);
        // A restarted Raft leader appends its own restart to its log, which voids its replicas in `table`. Until that
        // is committed, it is judged like any other restarted node, by the replicas that it had before.
        let had_replicas = !self.has_caught_up()
            && table.rows().any(|(_, row)| row.in_sync().any(|member| member.node == self.me()));
        let is_empty = copies(self.me()) == 0 && !had_replicas;
        let stay = table.nodes().filter(|(_, facts)| facts.standing != Standing::Removed);
        match stay.max_by_key(|(node, _)| copies(*node)) {
            Some((most, facts)) if is_empty && copies(most) > 0 => Err(format!(
                "this node has no data, and a takeover would make the other nodes discard theirs: \
                 run it at a node with data, such as {}, which has replicas of {} shards. If no \
                 such node will return, start all nodes with empty directories",
                main_port(facts),
                copies(most)
            )),
            _ => Ok(()),
        }
    }
}

/// Returns what the node at this address says of itself, if it answers and has not restarted.
async fn ask_survivor(shared: Arc<Shared>, address: String) -> Option<NodeStatus> {
    let request = Request::Admin(write(&Asked { question: Question::Status, passed_on: true }));
    let introduction = shared.introduction(Purpose::Ask);
    let asked = shared.caller.ask(&address, &introduction, &request, SURVEY_MAX);
    let Ok(Ok((welcome, Answer::Admin(reply)))) = timeout(SURVEY_MAX, asked).await else {
        return None;
    };
    // A node that has missed an earlier takeover discards its keys in any case.
    if welcome.cluster < introduction.cluster {
        return None;
    }
    let Identity { node, start } = welcome.identity;
    let nodes = read_reply(&reply).ok()?.nodes;
    nodes.into_iter().find(|it| it.node == name(node) && it.starts == start.0)
}

/// Returns the survivor with the most replicas among those that have keys. A node of an older version does not report
/// its keys, and is preferred only to a node that has restarted.
fn fullest(survivors: impl Iterator<Item = NodeStatus>, has_restarted: bool) -> Option<NodeStatus> {
    let has_keys = |node: &NodeStatus| {
        node.memory.map_or(has_restarted, |it| it.primary_keys > 0 || it.replica_keys > 0)
    };
    survivors.filter(|node| node.copies > 0 && has_keys(node)).max_by_key(|node| node.copies)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_api::MemoryStatus;

    #[test]
    fn the_survivor_with_keys_and_the_most_replicas_is_named() {
        let named = |nodes: &[(usize, Option<u64>)], has_restarted| {
            let memory = |replica_keys| MemoryStatus { replica_keys, ..MemoryStatus::default() };
            let survivors = nodes.iter().map(|&(copies, keys)| NodeStatus {
                copies,
                memory: keys.map(memory),
                ..NodeStatus::default()
            });
            fullest(survivors, has_restarted).map(|node| node.copies)
        };
        assert_eq!(named(&[(5, Some(9)), (7, Some(1)), (8, Some(0))], true), Some(7));
        assert_eq!(named(&[(0, Some(9)), (8, Some(0))], true), None);
        assert_eq!((named(&[(8, None)], true), named(&[(8, None)], false)), (Some(8), None));
    }
}
