//! Defines a node's identity: a random id that is chosen at its first start, and a count of its starts. Both are stored
//! with the Raft log before the node contacts any other.

use crate::ids::{Member, NodeId, Start};
use crate::rules::{Rule, holds};
use crate::wire::fields;

/// The identity that is stored with the Raft log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    pub node: NodeId,
    pub start: Start,
}

fields! { Identity { node, start } }

impl Member {
    pub fn identity(self) -> Identity {
        Identity { node: self.node, start: self.start }
    }
}

impl Identity {
    /// The identity of a process that found this one on disk. An empty directory always makes a new node, because a
    /// node that has lost its Raft log has forgotten its votes and must not vote again under its old id.
    pub fn at_start(found: Option<Self>, drawn: u64) -> Self {
        let Some(before) = found else { return Self { node: NodeId(drawn), start: Start::FIRST } };
        if !holds(Rule::EachStartIsNew) {
            return before;
        }
        Self { start: Start(before.start.0.saturating_add(1)), ..before }
    }
}
