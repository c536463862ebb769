//! One node's part in deciding: it reads the log, asks for leases, passes on what its lanes want, and
//! leads if the log says so. Who replicates the log, and what the disk does, is somebody else's work:
//! the server brings openraft, the simulator its own.

use std::collections::{BTreeMap, BTreeSet};

use ringlane_base::Millis;

use crate::balance::{self, Planner};
use crate::census::Census;
use crate::failover::Reports;
use crate::ids::{Epoch, Member, NodeId, Shard};
use crate::lease::{Answer, Grants, LogIndex, Question, Round, Tenant};
use crate::replication::GroupId;
use crate::rules::{Rule, holds};
use crate::topology::{Entry, NodeFacts, RowChange, Standing, Topology};
use crate::voters;
use crate::wire::choices;

/// How often the leader looks at the whole table.
const PLAN_MS: u64 = 100;

/// After this time a change that has not come about is proposed again.
const AGAIN_MS: u64 = 500;

/// What the control threads of two nodes say to each other. All of it may be lost, and is said again.
#[derive(Clone, Debug)]
pub enum Letter {
    Question(Question),
    Answer(Answer),
    /// This node is there, with these facts.
    Here(NodeFacts),
    /// A primary wants a row to change.
    Ask(RowChange),
    /// A member's copy ends here since nobody leads.
    Told {
        shard: Shard,
        member: Member,
        epoch: Epoch,
        last: GroupId,
    },
}

#[derive(Clone, Debug)]
pub enum ControlInput<'a> {
    /// An entry of the log that is there for good, in order.
    Committed(LogIndex, &'a Entry),
    /// An entry that only Raft needed.
    Empty(LogIndex),
    /// A table that was made from the log up to here, in place of its entries.
    Snapshot(LogIndex, &'a Topology),
    /// Who leads the log, as far as is known. It may be this node.
    Leader(Option<NodeId>),
    Letter {
        from: NodeId,
        letter: Letter,
    },
    /// A round ended: the log's last entry if a majority confirmed that this node leads.
    Confirmed(Round, Option<LogIndex>),
    /// Something that a lane's copy said: `Ask` and `Told`.
    Lane(Letter),
    /// All that came together has been read: what primaries ask for is proposed at once, since writes may wait
    /// for it.
    Heard,
    /// This node is about to end: others are to lead what its lanes lead.
    Resign,
    /// Each lane has had a turn within the last second, with the table up to here.
    Lanes(LogIndex),
    Tick {
        voters: &'a BTreeSet<NodeId>,
    },
}

#[derive(Clone, Debug)]
pub enum ControlOutput {
    Send {
        to: NodeId,
        letter: Letter,
    },
    /// Have a majority confirm that this node leads the log, and answer with `Confirmed`.
    Confirm(Round),
    Propose(Entry),
    /// Let these vote, all at once.
    Voters(BTreeSet<NodeId>),
}

#[derive(Clone, Debug)]
pub struct Control {
    me: NodeId,
    facts: NodeFacts,
    table: Topology,
    read: LogIndex,
    /// Up to where all lanes have the table.
    lanes: LogIndex,
    tenant: Tenant,
    leader: Option<NodeId>,
    /// While this node leads the log.
    leads: Option<Leads>,
    said_at: Option<Millis>,
}

#[derive(Clone, Debug, Default)]
struct Leads {
    grants: Grants,
    reports: Reports,
    planner: Planner,
    asked: BTreeMap<Shard, RowChange>,
    /// What was proposed a moment ago.
    proposed: Vec<(RowChange, Millis)>,
    planned_at: Option<Millis>,
    /// The last look at the table found nothing to change, and nobody has come since.
    is_settled: bool,
    /// At the last look every voter had a lease, and the voters were the wanted ones.
    voters_are_settled: bool,
}

impl Control {
    pub fn new(me: NodeId, facts: NodeFacts, table: Topology) -> Self {
        Self {
            me,
            facts,
            table,
            read: LogIndex::default(),
            lanes: LogIndex::default(),
            tenant: Tenant::default(),
            leader: None,
            leads: None,
            said_at: None,
        }
    }

    pub fn table(&self) -> &Topology {
        &self.table
    }

    /// Up to where the table stands for the log.
    pub fn read(&self) -> LogIndex {
        self.read
    }

    /// Whether this node's primaries may take writes now.
    pub fn may_write(&self, now: Millis) -> bool {
        self.tenant.may_write(self.lanes, now)
    }

    /// Until when they may.
    pub fn writes_until(&self) -> Option<Millis> {
        self.tenant.until(self.lanes)
    }

    /// Who has a lease, while this node leads the log.
    pub fn grants(&self) -> Option<&Grants> {
        self.leads.as_ref().map(|leads| &leads.grants)
    }

    /// Whether this node leads the log, nothing is to change as far as it knows, and no voter is missing.
    pub fn is_settled(&self) -> bool {
        self.leads.as_ref().is_some_and(|leads| leads.is_settled && leads.voters_are_settled)
    }

    /// Whether this node leads the log, is to leave the cluster, and one of these can lead in its place. While the
    /// table changes the others may lack its last entries, and would not be elected.
    pub fn leaves_lead_to(&self, voters: &BTreeSet<NodeId>) -> bool {
        let Some(leads) = self.leads.as_ref().filter(|leads| leads.is_settled) else {
            return false;
        };
        let stays = |node: &NodeId| {
            self.table.node(*node).is_some_and(|facts| facts.standing == Standing::Serves)
        };
        let can_lead = |node: &NodeId| {
            stays(node)
                && leads.grants.has_lease(*node)
                && leads.grants.may_lead(*node) == Some(true)
        };
        self.table.node(self.me).is_some()
            && !stays(&self.me)
            && voters.iter().any(can_lead)
            && Census::of(&self.table, |_| true).shards.moving == 0
    }

    pub fn step(&mut self, input: ControlInput<'_>, now: Millis, out: &mut Vec<ControlOutput>) {
        match input {
            ControlInput::Committed(index, entry) => {
                if index > self.read {
                    self.read = index;
                    self.table.apply(entry);
                    // Until it has been looked at.
                    self.leads.iter_mut().for_each(|leads| leads.is_settled = false);
                }
            }
            ControlInput::Empty(index) => self.read = self.read.max(index),
            ControlInput::Snapshot(index, table) => {
                if index > self.read {
                    (self.read, self.table) = (index, table.clone());
                }
            }
            ControlInput::Leader(leader) => {
                if leader != Some(self.me) {
                    self.leads = None;
                } else if self.leads.is_none() {
                    self.leads = Some(Leads::default());
                }
                self.leader = leader;
            }
            ControlInput::Letter { from, letter } => self.read_letter(from, letter, now, out),
            ControlInput::Confirmed(round, last) => self.confirmed(round, last, now, out),
            ControlInput::Lane(letter) => self.tell_leader(letter, now, out),
            ControlInput::Heard => {
                let changes = self.leads.as_mut().map(|leads| leads.asked_for(now));
                if let Some(changes) = changes.filter(|changes| !changes.is_empty()) {
                    out.push(ControlOutput::Propose(Entry::Rows(changes)));
                }
            }
            ControlInput::Resign => self.tenant.resign(),
            ControlInput::Lanes(index) => {
                self.lanes = self.lanes.max(index);
                if let Some(question) = self.tenant.ask(self.facts.start, self.lanes, now) {
                    self.tell_leader(Letter::Question(question), now, out);
                }
            }
            ControlInput::Tick { voters } => self.tick(voters, now, out),
        }
    }

    /// Sends to who leads the log, or takes it here.
    fn tell_leader(&mut self, letter: Letter, now: Millis, out: &mut Vec<ControlOutput>) {
        match self.leader {
            Some(leader) if leader == self.me => self.read_letter(leader, letter, now, out),
            Some(to) => out.push(ControlOutput::Send { to, letter }),
            None => {} // It will be said again.
        }
    }

    fn read_letter(
        &mut self,
        from: NodeId,
        letter: Letter,
        now: Millis,
        out: &mut Vec<ControlOutput>,
    ) {
        if let Letter::Answer(answer) = letter {
            return self.tenant.granted(answer, now);
        }
        let Some(leads) = &mut self.leads else { return };
        match letter {
            Letter::Answer(_) => {}
            Letter::Question(question) => {
                // A node is known before it has a lease, and by its newest start.
                if self.table.node(from).is_some_and(|facts| facts.start == question.start)
                    && let Some(round) = leads.grants.asked(from, question)
                {
                    self.confirm(round, now, out);
                }
            }
            Letter::Here(facts) => {
                // A letter that comes late must not undo what people have decided meanwhile.
                let facts = self.table.with_decisions(from, &facts);
                if self.table.node(from) != Some(&facts) {
                    out.push(ControlOutput::Propose(Entry::Node { node: from, facts }));
                }
            }
            Letter::Ask(change) => {
                leads.asked.insert(change.shard, change);
            }
            Letter::Told { shard, member, epoch, last } => {
                // Whoever has no seat, as far as this node has read, says it again.
                if self.table.row(shard).is_some_and(|row| row.seat(member).is_some()) {
                    leads.reports.told(shard, member, epoch, last);
                }
            }
        }
    }

    fn confirm(&mut self, round: Round, now: Millis, out: &mut Vec<ControlOutput>) {
        if holds(Rule::ConfirmLeases) {
            out.push(ControlOutput::Confirm(round));
        } else {
            self.confirmed(round, Some(self.read), now, out);
        }
    }

    fn confirmed(
        &mut self,
        round: Round,
        last: Option<LogIndex>,
        now: Millis,
        out: &mut Vec<ControlOutput>,
    ) {
        let Some(leads) = &mut self.leads else { return };
        let before = leads.grants.leases();
        let (answers, next) = leads.grants.confirmed(round, last);
        leads.is_settled &= leads.grants.leases() == before;
        for (to, answer) in answers {
            if to == self.me {
                self.tenant.granted(answer, now);
            } else {
                out.push(ControlOutput::Send { to, letter: Letter::Answer(answer) });
            }
        }
        if let Some(round) = next {
            self.confirm(round, now, out);
        }
    }

    fn tick(&mut self, voters: &BTreeSet<NodeId>, now: Millis, out: &mut Vec<ControlOutput>) {
        if self.table.node(self.me) != Some(&self.table.with_decisions(self.me, &self.facts))
            && self.said_at.is_none_or(|at| now < at || now.since(at) >= AGAIN_MS)
        {
            self.said_at = Some(now);
            self.tell_leader(Letter::Here(self.facts.clone()), now, out);
        }
        let Some(leads) = &mut self.leads else { return };
        leads.grants.tick(now);
        if leads.planned_at.is_some_and(|at| now >= at && now.since(at) < PLAN_MS) {
            return;
        }
        leads.planned_at = Some(now);
        let changes = leads.plan(&self.table, now);
        if !changes.is_empty() {
            out.push(ControlOutput::Propose(Entry::Rows(changes)));
        }
        // Who is drained may be switched off, so it does not vote, unless nobody else is left to.
        let stay = |standing| {
            let such = self.table.nodes().filter(move |(_, facts)| facts.standing == standing);
            such.map(|(node, _)| node).collect::<BTreeSet<NodeId>>()
        };
        let serve = stay(Standing::Serves);
        let nodes = if serve.is_empty() { stay(Standing::Drains) } else { serve };
        let lives = |node| leads.grants.has_lease(node);
        let stays =
            |node| !leads.grants.resigns(node) && !balance::is_replaced(node, &leads.grants);
        let wanted = voters::wanted(voters, &nodes, self.me, lives, stays);
        leads.voters_are_settled = wanted.is_none() && voters.iter().copied().all(lives);
        out.extend(wanted.map(ControlOutput::Voters));
    }
}

impl Leads {
    /// What primaries ask for, and was not proposed a moment ago.
    fn asked_for(&mut self, now: Millis) -> Vec<RowChange> {
        let asked = std::mem::take(&mut self.asked).into_values();
        let is_new = |change: &RowChange| self.proposed.iter().all(|(before, _)| before != change);
        let changes: Vec<RowChange> = asked.filter(is_new).collect();
        self.proposed.extend(changes.iter().map(|change| (*change, now)));
        changes
    }

    /// All that should change now, one step a shard: who died first, then what primaries ask for, then
    /// what moves.
    fn plan(&mut self, table: &Topology, now: Millis) -> Vec<RowChange> {
        self.proposed.retain(|(_, at)| now >= *at && now.since(*at) < AGAIN_MS);
        let asked = std::mem::take(&mut self.asked).into_values();
        let planned = self.reports.plan(table, &self.grants).into_iter().chain(asked);
        let mut changes = BTreeMap::new();
        self.is_settled = table.nodes().all(|(node, facts)| {
            facts.standing == Standing::Removed || self.grants.may_lead(node).is_some()
        });
        for change in planned.chain(self.planner.plan(table, &self.grants)) {
            self.is_settled = false;
            // What has just been proposed leaves its place to others: it may be refused for good.
            if self.proposed.iter().all(|(before, _)| *before != change) {
                changes.entry(change.shard).or_insert(change);
            }
        }
        self.proposed.extend(changes.values().map(|change| (*change, now)));
        changes.into_values().collect()
    }
}

choices! {
    Letter {
        0 Question(question)
        1 Answer(answer)
        2 Here(facts)
        3 Ask(change)
        4 Told { shard, member, epoch, last }
    }
}
