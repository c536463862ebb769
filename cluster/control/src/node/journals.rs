//! Shows in the status which nodes cannot load or write the journal that their settings ask for.

use ringlane_cluster_core::Standing;

use super::Node;
use super::status::main_port;
use crate::admin_api::{Question, Status};
use crate::transport::name;

impl Node {
    pub fn report_journal(&mut self) {
        if self.journals.take_turn()
            && let Some(problem) = self.lanes.journal_problem()
        {
            self.send_report(Question::NoJournal { node: name(self.me()), problem });
        }
    }

    pub fn describe_journals(&self, status: &mut Status) {
        for (node, facts) in self.control.table().nodes() {
            let problem = if node == self.me() {
                self.lanes.journal_problem()
            } else {
                self.journals.of(node).cloned()
            };
            if let Some(problem) = problem.filter(|_| facts.standing != Standing::Removed) {
                let address = main_port(facts);
                status.warnings.push(format!("{address} runs without its journal. {problem}"));
                status.nodes_without_journal.push(address);
            }
        }
    }
}
