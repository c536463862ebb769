//! This file brings the cluster-wide settings that were given to this node into the Raft log. Unlike other changes, they do
//! not fail without a majority: a cluster that keeps losing its leader needs a longer `failure-timeout` to get one.

use ringlane_base::Millis;
use ringlane_cluster_core::documents::{Document, DocumentChange};
use ringlane_message::returns::Finished;

use crate::documents::proposal::{Edit, Next, Outcome, Proposal};
use crate::shared::documents::Installed;

/// Commits the values that this node has accepted. After the deadline, `SharedClusterState::take_reports` repeats them.
pub fn proposal(deadline: Millis) -> Proposal {
    Proposal::new(Document::Settings, SettingsEdit, deadline)
}

struct SettingsEdit;

impl Edit for SettingsEdit {
    fn next(&mut self, installed: &Installed, _: Option<u64>) -> Result<Next, String> {
        let document = Document::Settings;
        let version = document.version(&installed.published.table);
        Ok(match installed.pending_settings {
            Some(update) => Next::Propose(DocumentChange::Settings(update)),
            None => Next::Finish(Finished::Committed { document, version, count: None }),
        })
    }

    fn timed_out(&self, _: bool) -> Outcome {
        Ok(Finished::Changed { count: None })
    }
}
