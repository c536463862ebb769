//! This file commits a change of a document. It waits for the Raft log, so it never runs on a lane.
//!
//! A proposal applies only to the version on which it is based, and gets no answer. It is therefore made again from each
//! new version, until a version contains the change.

use std::time::Duration;

use ringlane_base::Millis;
use ringlane_cluster_core::documents::{Document, DocumentChange};
use ringlane_cluster_core::interface::Report;
use ringlane_io::clock;
use ringlane_message::returns::Finished;

use crate::shared::cluster_state::SharedClusterState;
use crate::shared::documents::Installed;

/// A proposal is taken for lost if no new version has followed within this time.
const REPEAT: Duration = Duration::from_millis(250);

/// The error is the client's reply.
pub type Outcome = Result<Finished, String>;

/// A client's change of one document.
pub trait Edit: Send {
    /// Looks at the current version. `based_on` is the version for which the change was last proposed.
    fn next(&mut self, installed: &Installed, based_on: Option<u64>) -> Result<Next, String>;

    /// The outcome if the deadline passes first. A change that was proposed may still apply.
    fn timed_out(&self, was_proposed: bool) -> Outcome;
}

pub enum Next {
    Propose(DocumentChange),
    Finish(Finished),
}

pub struct Proposal {
    document: Document,
    edit: Box<dyn Edit>,
    /// This is by `clock::since_boot`.
    deadline: Millis,
    based_on: Option<u64>,
}

impl Proposal {
    pub(super) fn new(document: Document, edit: impl Edit + 'static, deadline: Millis) -> Self {
        Self { document, edit: Box::new(edit), deadline, based_on: None }
    }

    pub fn commit(mut self, cluster_state: &SharedClusterState) -> Outcome {
        loop {
            if let Some(outcome) = self.attempt(cluster_state, REPEAT) {
                return outcome;
            }
        }
    }

    /// Waits up to `timeout` for a new version, and then proposes the change unless its outcome is known.
    pub fn attempt(
        &mut self,
        cluster_state: &SharedClusterState,
        timeout: Duration,
    ) -> Option<Outcome> {
        if clock::since_boot() >= self.deadline {
            return Some(self.edit.timed_out(self.based_on.is_some()));
        }
        let installed = cluster_state.documents().wait(self.document, self.based_on, timeout)?;
        match self.edit.next(&installed, self.based_on) {
            Ok(Next::Propose(change)) => {
                self.based_on = Some(self.document.version(&installed.published.table));
                cluster_state.report([Report::Propose(change)]);
                None
            }
            Ok(Next::Finish(finished)) => Some(Ok(finished)),
            Err(reply) => Some(Err(reply)),
        }
    }
}
