//! Models the Raft log, with voters that have disks, terms, and a leader that must reach a majority. It simulates which
//! voters can reach each other, but not their messages. It keeps Raft's guarantees as long as voters keep their disks,
//! and detects when those are violated.

use std::collections::{BTreeMap, BTreeSet};

use ringlane_cluster_core::lease::{LogIndex, Round};
use ringlane_cluster_core::{Entry, NodeId, Topology};

use crate::clock::SECOND;

/// What one voter has on its disk. The first entry of each term is empty, as in Raft.
type Disk = Vec<(u64, Option<Entry>)>;

pub struct Log {
    term: u64,
    leader: Option<NodeId>,
    pub voters: BTreeSet<NodeId>,
    disks: BTreeMap<NodeId, Disk>,
    /// How many entries each voter has acknowledged as durable.
    acknowledged: BTreeMap<NodeId, usize>,
    /// The committed entries, and the table that results from them.
    committed: Disk,
    table: Topology,
    proposed: Vec<(NodeId, Entry)>,
    rounds: Vec<(NodeId, Round, u64)>,
}

/// What a step of the log has for the nodes.
#[derive(Default)]
pub struct LogOutputs {
    pub confirmed: Vec<(NodeId, Round, Option<LogIndex>)>,
    /// Entries that have just been committed.
    pub entries: Vec<Entry>,
}

impl Log {
    pub fn new(first: NodeId, table: Topology) -> Self {
        Self {
            term: 0,
            leader: None,
            voters: BTreeSet::from([first]),
            disks: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            committed: Vec::new(),
            table,
            proposed: Vec::new(),
            rounds: Vec::new(),
        }
    }

    pub fn leader(&self) -> Option<NodeId> {
        self.leader
    }

    pub fn term(&self) -> u64 {
        self.term
    }

    pub fn table(&self) -> &Topology {
        &self.table
    }

    pub fn last(&self) -> LogIndex {
        LogIndex(self.committed.len() as u64)
    }

    /// The entry with this index; empty ones count too.
    pub fn entry(&self, index: LogIndex) -> Option<&Option<Entry>> {
        self.committed.get(usize::try_from(index.0).ok()?.checked_sub(1)?).map(|(_, entry)| entry)
    }

    pub fn propose(&mut self, by: NodeId, entry: Entry) {
        self.proposed.push((by, entry));
    }

    pub fn confirm(&mut self, by: NodeId, round: Round, at: u64) {
        self.rounds.push((by, round, at));
    }

    /// The leader steps down, as it does when Raft restarts.
    pub fn unseat(&mut self) {
        self.leader = None;
    }

    /// A node's disk is gone.
    pub fn lose_disk(&mut self, node: NodeId) {
        self.disks.remove(&node);
    }

    fn heard_by(&self, node: NodeId, hears: &dyn Fn(NodeId, NodeId) -> bool) -> Vec<NodeId> {
        self.voters.iter().copied().filter(|voter| *voter == node || hears(node, *voter)).collect()
    }

    fn is_majority(&self, group: &[NodeId]) -> bool {
        2 * group.len() > self.voters.len()
    }

    /// Lets the next set vote, if a majority of both sets hears the leader.
    pub fn change_voters(
        &mut self,
        by: NodeId,
        next: BTreeSet<NodeId>,
        hears: &dyn Fn(NodeId, NodeId) -> bool,
    ) {
        if self.leader != Some(by) || !self.is_majority(&self.heard_by(by, hears)) {
            return;
        }
        let reached: Vec<NodeId> =
            next.iter().copied().filter(|it| *it == by || hears(by, *it)).collect();
        if 2 * reached.len() > next.len() {
            let log = self.disks.get(&by).cloned().unwrap_or_default();
            for voter in reached {
                self.disks.insert(voter, log.clone());
            }
            self.voters = next;
            if !self.voters.contains(&by) {
                self.leader = None;
            }
        }
    }

    /// One round of everything. `hears`: both are up, and messages pass both ways.
    pub fn step(
        &mut self,
        at: u64,
        is_silent: bool,
        hears: &dyn Fn(NodeId, NodeId) -> bool,
    ) -> Result<LogOutputs, String> {
        let has = |voter: &NodeId| self.disks.get(voter).map_or(0, Vec::len);
        let forgot = |voter: &&NodeId| {
            hears(**voter, **voter)
                && self.acknowledged.get(voter).is_some_and(|had| has(voter) < *had)
        };
        if let Some(voter) = self.voters.iter().find(forgot) {
            return Err(format!("the voter {voter:?} has lost entries that it acknowledged"));
        }
        let mut log_outputs = LogOutputs::default();
        let speaks = self.leader.filter(|leader| hears(*leader, *leader) && !is_silent);
        let group = speaks.map_or_default(|leader| self.heard_by(leader, hears));
        if let Some(leader) = speaks.filter(|_| self.is_majority(&group)) {
            for (_, entry) in self.proposed.extract_if(.., |(by, _)| *by == leader) {
                self.disks.entry(leader).or_default().push((self.term, Some(entry)));
            }
            log_outputs.entries = self.replicate(leader, &group)?;
        }
        // A deposed leader that has not noticed gets no answer or a refusal.
        self.proposed.clear();
        let last =
            LogIndex(self.leader.and_then(|l| self.disks.get(&l)).map_or(0, Vec::len) as u64);
        let (leader, voters) = (self.leader, self.voters.len());
        self.rounds.retain(|(by, round, asked_at)| {
            let confirmed = leader == Some(*by) && 2 * group.len() > voters;
            let over = at > asked_at + if confirmed { 0 } else { SECOND / 2 };
            if over {
                log_outputs.confirmed.push((*by, *round, confirmed.then_some(last)));
            }
            !over
        });
        Ok(log_outputs)
    }

    /// Whether this node and those who hear it are a majority of the voters.
    pub fn has_majority(&self, node: NodeId, hears: &dyn Fn(NodeId, NodeId) -> bool) -> bool {
        self.is_majority(&self.heard_by(node, hears))
    }

    /// A voter stands for election, and gets the votes of those whose log is not newer.
    pub fn elect(&mut self, candidate: NodeId, hears: &dyn Fn(NodeId, NodeId) -> bool) {
        let has = |node: &NodeId| {
            let disk = self.disks.get(node);
            disk.map_or((0, 0), |disk| (disk.last().map_or(0, |(term, _)| *term), disk.len()))
        };
        let mut votes = self.heard_by(candidate, hears);
        votes.retain(|voter| has(voter) <= has(&candidate));
        if self.is_majority(&votes) {
            self.term += 1;
            self.disks.entry(candidate).or_default().push((self.term, None));
            self.leader = Some(candidate);
        }
    }

    /// Replicates the leader's log to the group. The group is a majority, so the entries are committed.
    fn replicate(&mut self, leader: NodeId, group: &[NodeId]) -> Result<Vec<Entry>, String> {
        let log = self.disks.remove(&leader).unwrap_or_default();
        for voter in group.iter().filter(|voter| **voter != leader) {
            let disk = self.disks.entry(*voter).or_default();
            let same = |at: usize| disk[at].0 == log[at].0;
            let mut length = disk.len().min(log.len());
            while length > 0 && !same(length - 1) {
                length -= 1;
            }
            disk.truncate(length);
            disk.extend_from_slice(&log[length..]);
        }
        let known = self.committed.len();
        let lost =
            known > log.len() || (known > 0 && log[known - 1].0 != self.committed[known - 1].0);
        if lost {
            return Err(format!("the Raft log lost committed entries: it had {known}"));
        }
        let new = log[known..].to_vec();
        self.acknowledged.extend(group.iter().map(|voter| (*voter, log.len())));
        self.disks.insert(leader, log);
        for (_, entry) in &new {
            if let Some(entry) = entry {
                self.table.apply(entry);
            }
        }
        self.committed.extend_from_slice(&new);
        Ok(new.into_iter().filter_map(|(_, entry)| entry).collect())
    }
}
