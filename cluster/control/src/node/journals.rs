//! Shows in the status which nodes cannot write the journal that their settings ask for.
//!
//! Such a node keeps telling the Raft leader, and any other node sends nothing. The report has the form of an operator's
//! request, which the Raft leader of an older release answers with an error and otherwise ignores.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlane_base::Millis;
use ringlane_cluster_core::{NodeId, Standing};
use tokio::time::timeout;

use super::Node;
use super::status::main_port;
use crate::admin_api::{Asked, Question, Status, write};
use crate::clock;
use crate::transport::{Request, name};

/// How often a node repeats its report, and how long the Raft leader shows one.
const REPORT_MS: u64 = 500;
const LASTS_MS: u64 = 3000;

#[derive(Default)]
pub struct Journals {
    reported_at: Millis,
    /// The last report of each node of the shard table, and when it arrived.
    problems: BTreeMap<NodeId, (Millis, String)>,
}

impl Node {
    pub fn report_journal(&mut self) {
        let now = clock::now();
        if now.since(self.journals.reported_at) < REPORT_MS {
            return;
        }
        self.journals.reported_at = now;
        self.journals.problems.retain(|_, (at, _)| now.since(*at) < LASTS_MS);
        let leader = self.raft_leader().filter(|it| it.node != self.me());
        let (Some(problem), Some(leader)) = (self.lanes.journal_problem(), leader) else { return };
        let question = Question::NoJournal { node: name(self.me()), problem };
        let request = Request::Admin(write(&Asked { question, passed_on: true }));
        let links = self.links.clone();
        tokio::spawn(async move {
            // The next report follows in any case.
            let _ =
                timeout(Duration::from_millis(REPORT_MS), links.ask(leader.node, &request)).await;
        });
    }

    pub fn note_journal_problem(&mut self, node: &str, problem: String) {
        if let Some((node, _)) = self.control.table().nodes().find(|(it, _)| name(*it) == node) {
            self.journals.problems.insert(node, (clock::now(), problem));
        }
    }

    pub fn describe_journals(&self, status: &mut Status) {
        for (node, facts) in self.control.table().nodes() {
            let problem = if node == self.me() {
                self.lanes.journal_problem()
            } else {
                self.journals.problems.get(&node).map(|(_, problem)| problem.clone())
            };
            if let Some(problem) = problem.filter(|_| facts.standing != Standing::Removed) {
                let address = main_port(facts);
                status.warnings.push(format!("{address} runs without its journal. {problem}"));
                status.nodes_without_journal.push(address);
            }
        }
    }
}
