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

/// The ids below this one belong to donors.
const DONOR_IDS_END: u64 = 1 << 32;

impl NodeId {
    /// The id of a new node, from a random number. A *donor* brings the keys of a standalone server into a new cluster.
    /// Its id is smaller than all others, which makes it the founder and tells the other nodes what it is.
    pub fn new(drawn: u64, is_donor: bool) -> Self {
        Self(if is_donor { drawn % DONOR_IDS_END } else { drawn.max(DONOR_IDS_END) })
    }

    /// It has a meaning only until the node is in a cluster.
    pub fn is_donor(self) -> bool {
        self.0 < DONOR_IDS_END
    }
}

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
