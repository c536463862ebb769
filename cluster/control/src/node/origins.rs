//! Shows in the status how each node fares with its origins, the alerts about them, and the commands that the layout
//! has refused.

use ringlane_cluster_core::Standing;
use ringlane_cluster_core::layout::Layout;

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
        let (mut refusals, mut refusing) = (0_u64, Vec::new());
        for ((node, facts), of_node) in self.control.table().nodes().zip(&mut status.nodes) {
            let report = if node == self.me() {
                Some(self.own_origins())
            } else {
                self.origins.of(node).cloned()
            };
            if let Some(report) = report.filter(|_| facts.standing != Standing::Removed) {
                of_node.origins = report.origins;
                refusals = refusals.saturating_add(report.layout_refusals);
                refusing.extend((report.layout_refusals > 0).then(|| of_node.address.clone()));
                for alert in report.alerts {
                    add_alert(&mut status.alerts, alert, &of_node.address);
                }
            }
        }
        let warning = |AlertStatus { name, nodes, summary, .. }: &AlertStatus| {
            format!("the alert {name} is firing on {}. {summary}", nodes.join(", "))
        };
        status.warnings.extend(status.alerts.iter().map(warning));
        if refusals > 0 && status.layout.as_deref() == Some(Layout::Spread.name()) {
            status.warnings.push(format!(
                "the layout spread has lately refused {refusals} {} on {}, and some programs ignore that. \
                 `split-transactions yes` allows transactions that are only batches. For anything else, run `ringlane cluster layout single`.",
                if refusals == 1 { "command" } else { "commands" },
                refusing.join(", ")
            ));
        }
    }

    fn own_origins(&self) -> OriginsReport {
        self.options.origins.as_ref().map_or_default(|it| it.report())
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
