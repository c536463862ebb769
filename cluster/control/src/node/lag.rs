//! Shows in the status how far the replicas of each node lag behind it.

use ringlane_cluster_core::Topology;

use super::Node;
use super::reports::Reports;
use super::status::main_port;
use crate::admin_api::{Question, Status};
use crate::transport::name;

#[derive(Default)]
pub struct Lags {
    reports: Reports<u64>,
    /// What this node has last reported. It reports 0 once, so that the status recovers without a delay.
    reported_ms: u64,
}

impl Lags {
    pub fn note(&mut self, node: &str, lag_ms: u64, table: &Topology) {
        self.reports.note(node, lag_ms, table);
    }
}

impl Node {
    pub fn report_lag(&mut self) {
        if !self.lags.reports.take_turn() {
            return;
        }
        let lag_ms = self.lanes.lag_ms();
        if std::mem::replace(&mut self.lags.reported_ms, lag_ms).max(lag_ms) > 0 {
            self.send_report(Question::Lag { node: name(self.me()), lag_ms });
        }
    }

    /// `status` must have the nodes of the table, in their order.
    pub fn describe_lag(&self, status: &mut Status) {
        let table = self.control.table();
        for ((node, _), of_node) in table.nodes().zip(&mut status.nodes) {
            let behind = table.behind(node);
            of_node.lagging_replicas =
                behind.iter().filter_map(|(it, _)| table.node(it)).map(main_port).collect();
            // The silence of an older node does not mean that it has no lag.
            let would_report = of_node.lives == Some(true) && table.speaks(5);
            of_node.lag_ms = if node == self.me() {
                Some(self.lanes.lag_ms())
            } else {
                self.lags.reports.of(node).copied().or(would_report.then_some(0))
            };
        }
    }
}
