//! Describes the nodes that keep others waiting, for the status and the log. Only the Raft leader knows them.

use std::collections::BTreeSet;

use ringlane_cluster_core::NodeId;
use ringlane_cluster_core::control::Control;
use ringlane_cluster_core::slow_nodes::WELL_MS_MIN;

use super::Node;
use super::status::main_port;
use crate::admin_api::Status;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    Slow,
    Relieved,
}

impl Condition {
    pub fn warning(self, address: &str) -> String {
        match self {
            Self::Slow => format!(
                "{address} is slow, and keeps the other nodes waiting: check its CPU quota, the load of its host, and its network"
            ),
            Self::Relieved => format!(
                "{address} has been slow, so other nodes have its primaries until it has been well for {} minutes",
                WELL_MS_MIN / 60_000
            ),
        }
    }
}

/// The longest wait for a node that runs and is slow at present.
fn slow_ms(control: &Control, node: NodeId) -> Option<u64> {
    control
        .slow_nodes()?
        .wait_ms(node)
        .filter(|_| control.grants().is_some_and(|it| it.has_lease(node)))
}

pub fn conditions(control: &Control) -> BTreeSet<(NodeId, Condition)> {
    let nodes = control.table().nodes().map(|(node, _)| node);
    let slow =
        nodes.filter(|node| slow_ms(control, *node).is_some()).map(|node| (node, Condition::Slow));
    slow.chain(control.relieved_nodes().into_iter().map(|node| (node, Condition::Relieved)))
        .collect()
}

impl Node {
    /// `status` must have the nodes of the table, in their order.
    pub fn describe_slow_nodes(&self, status: &mut Status) {
        let (table, conditions) = (self.control.table(), conditions(&self.control));
        for ((node, _), of_node) in table.nodes().zip(&mut status.nodes) {
            of_node.slow_ms = slow_ms(&self.control, node);
            of_node.relieved = conditions.contains(&(node, Condition::Relieved));
        }
        let warning = |(node, condition): (NodeId, Condition)| {
            Some(condition.warning(&main_port(table.node(node)?)))
        };
        status.warnings.extend(conditions.into_iter().filter_map(warning));
    }
}
