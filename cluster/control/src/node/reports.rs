//! Carries what nodes have to tell for the status to the Raft leader.
//!
//! A node that has anything to tell keeps telling it, and any other node sends nothing. A report has the form of an
//! operator's request, which the Raft leader of an older release answers with an error and otherwise ignores.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlane_base::Millis;
use ringlane_cluster_core::{NodeId, Topology};
use tokio::time::timeout;

use super::Node;
use crate::admin_api::{Asked, Question, write};
use crate::clock;
use crate::transport::{Request, name};

/// How often a node repeats a report, and how long the Raft leader shows one.
const REPORT_MS: u64 = 500;
const LASTS_MS: u64 = 3000;

/// The reports of one kind.
#[derive(Default)]
pub struct Reports<T> {
    sent_at: Millis,
    /// The last report of each node of the shard table, and when it arrived.
    received: BTreeMap<NodeId, (Millis, T)>,
}

impl<T> Reports<T> {
    /// Returns true whenever this node should report again, and then forgets the reports that are too old.
    pub fn take_turn(&mut self) -> bool {
        let now = clock::now();
        let is_due = now.since(self.sent_at) >= REPORT_MS;
        if is_due {
            self.sent_at = now;
            self.received.retain(|_, (at, _)| now.since(*at) < LASTS_MS);
        }
        is_due
    }

    pub fn note(&mut self, node: &str, report: T, table: &Topology) {
        if let Some((node, _)) = table.nodes().find(|(it, _)| name(*it) == node) {
            self.received.insert(node, (clock::now(), report));
        }
    }

    pub fn of(&self, node: NodeId) -> Option<&T> {
        self.received.get(&node).map(|(_, report)| report)
    }
}

impl Node {
    /// Sends a report, unless this node is the Raft leader or knows none.
    pub fn send_report(&self, question: Question) {
        let Some(leader) = self.raft_leader().filter(|it| it.node != self.me()) else { return };
        let request = Request::Admin(write(&Asked { question, passed_on: true }));
        let links = self.links.clone();
        tokio::spawn(async move {
            // The next report follows in any case.
            let _ =
                timeout(Duration::from_millis(REPORT_MS), links.ask(leader.node, &request)).await;
        });
    }
}
