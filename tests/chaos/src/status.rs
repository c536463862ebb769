//! This module parses the parts of `ringlane cluster status --json` that the jobs need.

use anyhow::{Context, Result};
use serde::Deserialize;

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct Status {
    /// The Raft leader.
    pub leader: Option<String>,
    /// Whether the Raft leader has no changes left to make, and no voter is missing.
    is_settled: bool,
    pub nodes: Vec<NodeStatus>,
    shards: ShardsStatus,
    pub troubles: Vec<String>,
    layout: Option<String>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
pub struct NodeStatus {
    pub node: String,
    /// The address of its main port.
    pub address: String,
    pub standing: String,
    /// Whether the node is alive, or `None` if the reporting node does not know.
    pub lives: Option<bool>,
    /// Its numbers of primary shards, in-sync replicas, and replicas that are arriving or leaving.
    pub leads: usize,
    pub copies: usize,
    pub takes: usize,
    pub gives: usize,
}

#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case", default)]
struct ShardsStatus {
    total: usize,
    led: usize,
    whole: usize,
    moving: usize,
}

impl Status {
    pub fn parse(json: &str) -> Result<Self> {
        serde_json::from_str(json).context("the status of a cluster")
    }

    /// Whether these nodes are serving, every serving node is alive, every shard has a primary and all its replicas,
    /// and nothing is about to change.
    pub fn is_whole(&self, endpoints: &[String]) -> bool {
        let ShardsStatus { total, led, whole, moving } = self.shards;
        let serving = || self.nodes.iter().filter(|node| node.standing == "serves");
        self.is_settled
            && total > 0
            && [led, whole] == [total; 2]
            && moving == 0
            && serving().all(|node| node.lives == Some(true))
            && endpoints.iter().all(|endpoint| serving().any(|node| node.address == *endpoint))
    }

    /// The node at this address. Nodes that were there before and have been removed stay in the list.
    pub fn member_at(&self, address: &str) -> Option<&NodeStatus> {
        self.nodes.iter().find(|node| node.address == address && node.standing != "removed")
    }

    pub fn is_single(&self) -> bool {
        self.layout.as_deref() == Some("single")
    }

    /// A one-line summary.
    pub fn line(&self) -> String {
        let ShardsStatus { total, led, whole, moving } = self.shards;
        let warnings = self.troubles.join("; ");
        let nodes: Vec<String> = self
            .nodes
            .iter()
            .map(|node| {
                let lives = if node.lives == Some(false) { " without a lease" } else { "" };
                format!(
                    "{} {}{lives}, {} primaries, {} replicas",
                    node.address, node.standing, node.leads, node.copies
                )
            })
            .collect();
        format!(
            "{led} of {total} shards have a primary, {whole} fully replicated, {moving} moving; {}; {warnings}",
            nodes.join("; ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_is_whole_when_no_node_and_no_replica_is_missing() {
        let status = |lives: bool, whole: usize| {
            let json = format!(
                r#"{{"leader":"0a","is-settled":true,"weather":"fine","shards":{{"total":4,"led":4,"whole":{whole},"moving":0}},
                "nodes":[{{"node":"0a","address":"127.0.0.1:1","standing":"serves","lives":{lives}}}]}}"#
            );
            Status::parse(&json).unwrap()
        };
        let endpoints = |ports: &[u16]| -> Vec<String> {
            ports.iter().map(|port| format!("127.0.0.1:{port}")).collect()
        };
        assert!(status(true, 4).is_whole(&endpoints(&[1])));
        assert!(!status(true, 3).is_whole(&endpoints(&[1])), "a replica is missing");
        assert!(!status(false, 4).is_whole(&endpoints(&[1])), "a node is dead");
        assert!(!status(true, 4).is_whole(&endpoints(&[1, 2])), "a node has not joined");
        assert!(!Status { is_settled: false, ..status(true, 4) }.is_whole(&endpoints(&[1])));
    }

    #[test]
    fn a_removed_node_is_not_taken_for_its_successor_at_the_same_address() {
        let json = r#"{"nodes": [
            {"node": "old", "address": "a:1", "standing": "removed"},
            {"node": "new", "address": "a:1", "standing": "serves"}
        ]}"#;
        assert_eq!(Status::parse(json).unwrap().member_at("a:1").unwrap().node, "new");
    }
}
