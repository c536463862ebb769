//! Shows in the status how each node fares with its origins, and the alerts about them.

use ringlane_cluster_core::Standing;

use super::Node;
use crate::admin_api::{AlertStatus, OriginsReport, Question, Status};
use crate::transport::name;

impl Node {
    pub fn report_origins(&mut self) {
        if !self.origins.take_turn() || !self.control.table().speaks(4) {
            return;
        }
        let report = self.own_origins();
        if report != OriginsReport::default() {
            self.send_report(Question::Origins { node: name(self.me()), report });
        }
    }

    /// `status` must have the nodes of the table, in their order.
    pub fn describe_origins(&self, status: &mut Status) {
        for ((node, facts), of_node) in self.control.table().nodes().zip(&mut status.nodes) {
            let report = if node == self.me() {
                Some(self.own_origins())
            } else {
                self.origins.of(node).cloned()
            };
            if let Some(report) = report.filter(|_| facts.standing != Standing::Removed) {
                of_node.origins = report.origins;
                for alert in report.alerts {
                    add_alert(&mut status.alerts, alert, &of_node.address);
                }
            }
        }
        let warning = |AlertStatus { name, nodes, summary, .. }: &AlertStatus| {
            format!("the alert {name} is firing on {}. {summary}", nodes.join(", "))
        };
        status.warnings.extend(status.alerts.iter().map(warning));
    }

    fn own_origins(&self) -> OriginsReport {
        self.options.origins.as_ref().map(|it| it.report()).unwrap_or_default()
    }
}

/// An alert that fires on several nodes is listed once.
fn add_alert(alerts: &mut Vec<AlertStatus>, alert: AlertStatus, address: &str) {
    match alerts.iter_mut().find(|it| it.name == alert.name) {
        Some(known) => {
            known.nodes.push(address.to_owned());
            known.value = known.value.max(alert.value);
            known.since_unix_ms = known.since_unix_ms.min(alert.since_unix_ms);
        }
        None => alerts.push(AlertStatus { nodes: vec![address.to_owned()], ..alert }),
    }
}
