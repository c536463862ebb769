//! Tells a new Raft leader when the leases of its predecessors began at the latest, so that it need not count them from
//! its own election. `docs/decisions/slow-nodes.md` has the argument.
//!
//! A leader grants a lease only after a majority has answered it, and that majority shares a voter with every other one.
//! So no lease began after the last contact that some majority had with an earlier leader.

use std::collections::{BTreeMap, BTreeSet};

use ringlane_base::Millis;

use crate::ids::NodeId;
use crate::wire::fields;

/// One leadership. Our Raft library lets several nodes lead in one term, and a greater id replaces a smaller one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LeaderId {
    pub term: u64,
    pub node: NodeId,
}

fields! { LeaderId { term, node } }

/// When one node last answered a Raft leader, or was one.
#[derive(Clone, Copy, Debug)]
pub struct LeaderContacts {
    newest: Option<LeaderId>,
    at: Millis,
    /// The last contact with any earlier leader.
    earlier_at: Millis,
}

impl LeaderContacts {
    /// An earlier process of this node may have answered a leader until now.
    pub fn new(now: Millis) -> Self {
        Self { newest: None, at: now, earlier_at: now }
    }

    /// It must be called before the leader gets its answer.
    pub fn note(&mut self, leader: LeaderId, now: Millis) {
        if Some(leader) < self.newest {
            self.earlier_at = now;
        } else if self.newest.replace(leader) < Some(leader) {
            self.earlier_at = self.earlier_at.max(std::mem::replace(&mut self.at, now));
        } else {
            self.at = now;
        }
    }

    /// No earlier leader than this one has been answered after the returned time.
    pub fn before(&self, leader: LeaderId) -> Millis {
        if self.newest < Some(leader) { self.at.max(self.earlier_at) } else { self.earlier_at }
    }
}

/// What a node knows once it has voted for a leader or follows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Term {
    pub leader: LeaderId,
    /// See `LeaderContacts::before`.
    pub earlier_contact_at: Millis,
    /// The voters are changing, so a majority of them all may not meet every other majority.
    pub is_joint: bool,
}

/// The reports that a new Raft leader has collected.
#[derive(Clone, Debug, Default)]
pub(crate) struct Succession {
    /// The leadership, and the voters with which it began. There are none if they were changing.
    began_with: Option<(LeaderId, BTreeSet<NodeId>)>,
    /// How long before this leadership each of those voters last answered an earlier leader.
    quiet_ms: BTreeMap<NodeId, u64>,
}

impl Succession {
    /// Only the first call counts, which must precede any change of the voters by this leader.
    pub fn begin(&mut self, term: Term, voters: &BTreeSet<NodeId>) {
        let voters = || if term.is_joint { BTreeSet::new() } else { voters.clone() };
        self.began_with.get_or_insert_with(|| (term.leader, voters()));
    }

    /// Takes a voter's report about those before `leader`. Returns how long before this leadership every older lease had
    /// begun, once a majority has reported.
    pub fn note(&mut self, voter: NodeId, leader: LeaderId, quiet_ms: u64) -> Option<u64> {
        let (own, voters) = self.began_with.as_ref()?;
        if leader < *own || !voters.contains(&voter) {
            return None;
        }
        self.quiet_ms.entry(voter).or_insert(quiet_ms);
        let mut all: Vec<u64> = self.quiet_ms.values().copied().collect();
        all.sort_unstable_by(|one, other| other.cmp(one));
        all.get(voters.len() / 2).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tens are the term, and the ones the node.
    fn leader(number: u64) -> LeaderId {
        LeaderId { term: number / 10, node: NodeId(number % 10) }
    }

    #[test]
    fn a_contact_counts_for_every_later_leader() {
        let mut contacts = LeaderContacts::new(Millis(5));
        assert_eq!(contacts.before(leader(11)), Millis(5));
        contacts.note(leader(11), Millis(100));
        assert_eq!([11, 12, 20].map(|it| contacts.before(leader(it)).0), [5, 100, 100]);
        contacts.note(leader(31), Millis(900));
        assert_eq!([20, 31, 32].map(|it| contacts.before(leader(it)).0), [100, 100, 900]);
        contacts.note(leader(11), Millis(950));
        assert_eq!([31, 40].map(|it| contacts.before(leader(it)).0), [950, 950]);
    }

    #[test]
    fn only_a_majority_of_the_first_voters_shortens_the_wait() {
        let term = Term { leader: leader(72), earlier_contact_at: Millis(0), is_joint: false };
        let (voters, mut succession) = ((1..=3).map(NodeId).collect(), Succession::default());
        succession.begin(term, &voters);
        succession.begin(term, &BTreeSet::from([NodeId(4)]));
        for (voter, follows, quiet_ms, expected) in [
            (1, 72, 800, None),
            (4, 72, 800, None),
            (2, 71, 800, None),
            (2, 72, 100, Some(100)),
            (3, 72, 600, Some(600)),
        ] {
            let found = succession.note(NodeId(voter), leader(follows), quiet_ms);
            assert_eq!(found, expected, "{voter} {follows}");
        }
        let mut joint = Succession::default();
        joint.begin(Term { is_joint: true, ..term }, &voters);
        assert!(voters.iter().all(|voter| joint.note(*voter, term.leader, 800).is_none()));
    }
}
