//! Shows in the status how each node fares with its origins, and the alerts about them.
//!
//! A node that has anything to tell keeps telling the Raft leader, and any other node sends nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlane_base::Millis;
use ringlane_cluster_core::{NodeId, Standing};
use tokio::time::timeout;

use super::Node;
use crate::admin_api::{AlertStatus, Asked, OriginsReport, Question, Status, write};
use crate::clock;
use crate::transport::{Request, name};

/// How often a node repeats its report, and how long the Raft leader shows one.
const REPORT_MS: u64 = 500;
const LASTS_MS: u64 = 3000;

#[derive(Default)]
pub struct Origins {
    reported_at: Millis,
    /// The last report of each node of the shard table, and when it arrived.
    reports: BTreeMap<NodeId, (Millis, OriginsReport)>,
}

impl Node {
    pub fn report_origins(&mut self) {
        let now = clock::now();
        if now.since(self.origins.reported_at) < REPORT_MS {
            return;
        }
        self.origins.reported_at = now;
        self.origins.reports.retain(|_, (at, _)| now.since(*at) < LASTS_MS);
        let Some(leader) = self.raft_leader().filter(|it| it.node != self.me()) else { return };
        let report = self.own_origins();
        if report == OriginsReport::default() || !self.control.table().speaks(4) {
            return;
        }
        let question = Question::Origins { node: name(self.me()), report };
        let request = Request::Admin(write(&Asked { question, passed_on: true }));
        let links = self.links.clone();
        tokio::spawn(async move {
            // The next report follows in any case.
            let _ =
                timeout(Duration::from_millis(REPORT_MS), links.ask(leader.node, &request)).await;
        });
    }

    pub fn note_origins(&mut self, node: &str, report: OriginsReport) {
        if let Some((node, _)) = self.control.table().nodes().find(|(it, _)| name(*it) == node) {
            self.origins.reports.insert(node, (clock::now(), report));
        }
    }

    /// `status` must have the nodes of the table, in their order.
    pub fn describe_origins(&self, status: &mut Status) {
        for ((node, facts), of_node) in self.control.table().nodes().zip(&mut status.nodes) {
            let report = if node == self.me() {
                Some(self.own_origins())
            } else {
                self.origins.reports.get(&node).map(|(_, report)| report.clone())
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
