//! Implements one node's control logic. It applies the Raft log, requests leases, forwards its lanes' requests, and
//! acts as the Raft leader when it is told to. Raft itself and the disk are the caller's job: the server uses openraft,
//! and the simulator has its own implementation.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlane_base::Millis;

use crate::address::FailoverPorts;
use crate::balance::Obstacles;
use crate::behind::Behind;
use crate::census::Census;
use crate::classes::ClassesChange;
use crate::documents::DocumentChange;
use crate::durable::{Inventory, LaneInventories, Loading, Recovery};
use crate::hot_shards::{Cost, Meter, Traffic};
use crate::ids::{Epoch, Member, NodeId, Shard, Start};
use crate::layout::Layout;
pub use crate::leader::LeaderOptions;
use crate::leader::{AGAIN_MS, Leader};
use crate::lease::{Answer, Grants, LeaseHolder, LogIndex, Question, Round};
use crate::replication::GroupId;
use crate::rules::{Rule, holds};
use crate::settings::{FailureTimeout, Setting, SettingsChange, SettingsUpdate};
use crate::slow_nodes::{Findings, Observer, SlowNodes};
use crate::succession::{LeaderId, Term};
use crate::throttle::Throttle;
use crate::topology::{Entry, NodeFacts, RowChange, Standing, TlsPart, Topology};
use crate::usage::{Usage, Usages};
use crate::users::UsersChange;
use crate::wire::choices;
use crate::zones::Zone;

/// A primary's request is sent to the same leader again after this time at the earliest.
const ASK_AGAIN_MS: u64 = 300;

/// Like `ASK_AGAIN_MS`, for a change of a document. It is shorter than the interval at which the proposer repeats one.
const CHANGE_AGAIN_MS: u64 = 200;

/// For this long, a node believes the Raft leader's word that it is slow.
const FOUND_SLOW_MS: u64 = 3000;

/// A message between the control planes of two nodes. Any message may be lost, so senders repeat them.
#[derive(Clone, Debug)]
pub enum ControlMessage {
    Question(Question),
    /// A lease of the default length. Only the release 189f4fad sends it, while its table has no settings.
    Answer(Answer),
    /// Announces a node and its facts.
    Here(NodeFacts),
    /// A primary wants a row to change.
    Ask(RowChange),
    /// Reports the last group of a member's replica while the shard has no primary.
    Told {
        shard: Shard,
        member: Member,
        epoch: Epoch,
        last: GroupId,
    },
    /// An answer that names the length of the lease.
    Lease(Answer, FailureTimeout),
    /// An operator wants this for the whole cluster.
    Set(Setting),
    Usage(Box<Usage>),
    SetClasses(ClassesChange),
    /// What this start of the node can contribute to a recovery, or `None` while it loads its journal.
    Inventory(Start, Option<Box<Inventory>>),
    SetUsers(UsersChange),
    /// `Here`, with the TLS part of the address, from a node without a zone.
    HereWithTls(NodeFacts, TlsPart),
    HereInZone(NodeFacts, TlsPart, Zone),
    /// `Here` as protocol 4 has it.
    HereWithPorts(NodeFacts, TlsPart, Zone, FailoverPorts),
    /// `Usage` as protocol 4 has it.
    UsageWithTraffic(Box<Usage>, Traffic),
    /// `Set` as protocol 4 has it.
    UpdateSettings(SettingsUpdate),
    /// Replaces `Inventory` under protocol 5 while this start of the node cannot load its journal.
    Unloadable(Start),
    /// The nodes for which the sender keeps waiting. This and the following messages need protocol 6.
    SlowNodes(Findings),
    /// The Raft leader tells a slow node for how many milliseconds others wait for it.
    FoundSlow(u64),
    /// The replicas that are behind the sender's primaries.
    Behind(Behind),
    /// The sender has answered no earlier Raft leader than this one for so long.
    Quiet {
        leader: LeaderId,
        ms: u64,
    },
}

#[derive(Clone, Debug)]
pub enum ControlInput<'a> {
    /// A committed entry of the Raft log. Entries arrive in order.
    Committed(LogIndex, &'a Entry),
    /// An entry that is internal to Raft.
    Empty(LogIndex),
    /// A snapshot of the shard table, which replaces the entries up to this index.
    Snapshot(LogIndex, &'a Topology),
    /// The Raft leader, as far as is known. It may be this node.
    Leader(Option<NodeId>),
    ControlMessage {
        from: NodeId,
        message: ControlMessage,
    },
    /// A confirmation round has ended. It has the last index of the Raft log if a majority confirmed this leader.
    Confirmed(Round, Option<LogIndex>),
    /// A message from this node to the Raft leader: `Ask`, `Told`, `Set` or `Usage`.
    Lane(ControlMessage),
    /// A change that this node wants the Raft leader to propose.
    Propose(DocumentChange),
    /// All pending input has been handled. The requests of primaries are then proposed at once, because writes may be
    /// waiting for them.
    Heard,
    /// This node is shutting down, so its primaries should move to other nodes.
    Resign,
    /// Each lane has had a turn within the last second, and has the shard table up to this index.
    Lanes(LogIndex),
    Tick {
        voters: &'a BTreeSet<NodeId>,
    },
}

#[derive(Clone, Debug)]
pub enum ControlOutput {
    Send {
        to: NodeId,
        message: ControlMessage,
    },
    /// Ask a majority to confirm that this node is the Raft leader, and answer with `Confirmed`.
    Confirm(Round),
    Propose(Entry),
    /// Replace the set of voters in one change.
    Voters(BTreeSet<NodeId>),
}

#[derive(Clone, Debug)]
pub struct Control {
    me: NodeId,
    facts: NodeFacts,
    table: Topology,
    read: LogIndex,
    /// The index up to which all lanes have the shard table.
    lanes: LogIndex,
    lease_holder: LeaseHolder,
    leader: Option<NodeId>,
    /// Set while this node is the Raft leader.
    leadership: Option<Leader>,
    /// The facts that this node last announced, and when.
    announced: Option<(NodeFacts, Millis)>,
    /// The last request for each shard that went to the present leader, and when.
    sent: BTreeMap<Shard, (RowChange, Millis)>,
    /// How many nodes this one has bootstrapped the cluster for.
    founders: usize,
    /// The layout that this node gives a new cluster.
    first_layout: Layout,
    /// The shards of a new cluster begin on this node, because it has their keys.
    is_donor: bool,
    /// The classes that this node gives a cluster that has never had any.
    first_classes: Option<ClassesChange>,
    /// The users that this node gives a cluster that has never had any.
    first_users: Option<UsersChange>,
    sent_documents: Throttle,
    awaits_tls_ports: bool,
    inventories: LaneInventories,
    loading: Loading,
    options: LeaderOptions,
    term: Option<Term>,
    observer: Observer,
    /// Its last report to the Raft leader has named a slow node.
    has_named_slow_nodes: bool,
    /// The last `ControlMessage::FoundSlow`, and when it came.
    found_slow: Option<(u64, Millis)>,
    /// When this node last reported its traffic.
    reported_at: Option<Millis>,
}

impl Control {
    pub fn new(me: NodeId, facts: NodeFacts, table: Topology) -> Self {
        Self {
            me,
            facts,
            table,
            read: LogIndex::default(),
            lanes: LogIndex::default(),
            lease_holder: LeaseHolder::default(),
            leader: None,
            leadership: None,
            announced: None,
            sent: BTreeMap::new(),
            founders: 0,
            first_layout: Layout::default(),
            is_donor: false,
            first_classes: None,
            first_users: None,
            sent_documents: Throttle::default(),
            awaits_tls_ports: false,
            inventories: LaneInventories::default(),
            loading: Loading::Done,
            options: LeaderOptions::default(),
            term: None,
            observer: Observer::default(),
            has_named_slow_nodes: false,
            found_slow: None,
            reported_at: None,
        }
    }

    /// Says for how many nodes this one has bootstrapped the cluster. It is not settled before they have all joined.
    pub fn expect(&mut self, founders: usize) {
        self.founders = founders;
    }

    /// Sets the layout that the cluster gets if this node is its Raft leader before any shard has begun.
    pub fn bootstrap_as(&mut self, layout: Layout) {
        self.first_layout = layout;
    }

    /// Sets whether all shards begin on this node, if it is the Raft leader before any shard has begun.
    pub fn set_donor(&mut self, is_donor: bool) {
        self.is_donor = is_donor;
    }

    /// Sets the classes that are proposed while the log has never held any. If this node is the Raft leader of a new
    /// cluster, no shard begins until the log has classes.
    pub fn offer_classes(&mut self, classes: Option<Arc<[u8]>>) {
        self.first_classes = classes.and_then(|classes| ClassesChange::new(0, classes));
    }

    /// Like `offer_classes`, for the users. The change must be based on version 0.
    pub fn offer_users(&mut self, users: Option<UsersChange>) {
        self.first_users = users;
    }

    /// Says whether the shards of a new cluster wait for the TLS ports of its nodes, if this node is the Raft leader.
    pub fn await_tls_ports(&mut self, awaits: bool) {
        self.awaits_tls_ports = awaits;
    }

    /// Sets whether this node announces that it offers TLS to other nodes.
    pub fn offer_tls(&mut self, offers: bool) {
        self.facts.address.node_tls = Some(offers);
    }

    /// Sets the zone that this node announces.
    pub fn set_zone(&mut self, zone: Zone) {
        self.facts.address.zone = zone;
    }

    /// Whether this node is the Raft leader, and a running node has yet to announce its TLS ports and its offer.
    pub fn misses_tls_facts(&self) -> bool {
        let runs = |node| self.grants().is_some_and(|grants| grants.has_lease(node));
        self.table.nodes().any(|(node, facts)| {
            facts.standing != Standing::Removed && !facts.address.has_tls_part() && runs(node)
        })
    }

    /// Begins a change of the layout, if this node is the Raft leader. The outcome shows in the table.
    pub fn change_layout(&mut self, layout: Layout, now: Millis) {
        if let Some(leadership) = &mut self.leadership {
            leadership.change_layout(layout, &self.table, now);
        }
    }

    /// Whether this node is the Raft leader and is changing the layout.
    pub fn changes_layout(&self) -> bool {
        self.leadership.as_ref().is_some_and(|it| it.changes_layout(&self.table))
    }

    /// Says how far this node has come with its journal.
    pub fn set_loading(&mut self, loading: Loading) {
        self.loading = loading;
    }

    pub fn set_options(&mut self, options: LeaderOptions) {
        self.options = options;
    }

    /// Takes the Raft term. On a new leader, this must precede the first tick.
    pub fn set_term(&mut self, term: Term) {
        self.term = Some(term);
    }

    /// Takes the longest recent wait of this node's lanes for each other node. It is to be called several times a second.
    pub fn note_waits(&mut self, waits: &BTreeMap<NodeId, u64>, now: Millis) {
        self.observer.note(waits, self.me, &self.table, now);
    }

    /// For how many milliseconds others wait for this node, or 0 unless the Raft leader has found it slow.
    pub fn slow_ms(&self, now: Millis) -> u64 {
        self.found_slow.filter(|(_, at)| now.since(*at) < FOUND_SLOW_MS).map_or(0, |(ms, _)| ms)
    }

    /// What the nodes have found out about each other, while this node is the Raft leader.
    pub fn slow_nodes(&self) -> Option<&SlowNodes> {
        self.leadership.as_ref().map(Leader::slow_nodes)
    }

    /// The slow nodes that should have no primaries, while this node is the Raft leader.
    pub fn relieved_nodes(&self) -> BTreeSet<NodeId> {
        self.leadership.as_ref().map_or_default(|it| it.relieved(&self.table))
    }

    /// Makes the next `ControlInput::Lanes` renew the lease, even if that is early.
    pub fn renew_lease(&mut self) {
        self.lease_holder.renew();
    }

    /// Takes a lane's `Report::Inventory`.
    pub fn note_inventory(&mut self, member: Member, inventory: Inventory) {
        if member.start == self.facts.start {
            self.inventories.note(member.lane, inventory);
        }
    }

    /// What the nodes have found in their journals, while this node is the Raft leader.
    pub fn recovery(&self) -> Option<&Recovery> {
        self.leadership.as_ref().map(Leader::recovery)
    }

    pub fn table(&self) -> &Topology {
        &self.table
    }

    /// The index of the last applied entry.
    pub fn read(&self) -> LogIndex {
        self.read
    }

    /// Whether this node's primaries may take writes now.
    pub fn may_write(&self, now: Millis) -> bool {
        self.writes_until().is_some_and(|until| now < until)
    }

    /// Until when this node's primaries may take writes.
    pub fn writes_until(&self) -> Option<Millis> {
        self.lease_holder.until(self.lanes, self.table.longest_lease())
    }

    /// The granted leases, while this node is the Raft leader.
    pub fn grants(&self) -> Option<&Grants> {
        self.leadership.as_ref().map(Leader::grants)
    }

    /// The nodes' reports, while this node is the Raft leader.
    pub fn usages(&self) -> Option<&Usages> {
        self.leadership.as_ref().map(Leader::usages)
    }

    /// The load of the shards and nodes, while this node is the Raft leader.
    pub fn meter(&self) -> Option<&Meter> {
        self.leadership.as_ref().map(Leader::meter)
    }

    /// This node's periodic report to the Raft leader. `shards` is what its lanes have run since the previous one.
    pub fn usage_report(
        &mut self,
        usage: Usage,
        shards: Vec<(Shard, Cost)>,
        now: Millis,
    ) -> ControlMessage {
        let ms = self.reported_at.replace(now).map_or(0, |at| now.since(at));
        if !self.table.speaks(4) {
            return ControlMessage::Usage(Box::new(usage));
        }
        let traffic = Traffic { ms: ms.try_into().unwrap_or(u32::MAX), shards };
        ControlMessage::UsageWithTraffic(Box::new(usage), traffic)
    }

    /// The constraints on placement that follow from those reports.
    pub fn obstacles(&self) -> Option<Obstacles> {
        self.leadership.as_ref().map(|leadership| leadership.obstacles(&self.table))
    }

    /// Whether this node is the Raft leader, has nothing to change, and misses no voter and no node of the bootstrap.
    pub fn is_settled(&self) -> bool {
        let all_joined =
            self.table.nodes().count() >= self.founders || !holds(Rule::SettleWithAllFounders);
        all_joined && self.leadership.as_ref().is_some_and(|it| it.is_idle() && it.has_all_voters())
    }

    /// Whether this node is the Raft leader, is leaving the cluster, and can be succeeded by one of these voters. While
    /// the table changes, the others may lack its last entries and would not be elected.
    pub fn should_step_down(&self, voters: &BTreeSet<NodeId>) -> bool {
        let Some(leadership) = self.leadership.as_ref().filter(|leadership| leadership.is_idle())
        else {
            return false;
        };
        let stays = |node: &NodeId| {
            self.table.node(*node).is_some_and(|facts| facts.standing == Standing::Serves)
        };
        let can_succeed = |node: &NodeId| {
            stays(node)
                && leadership.grants().has_lease(*node)
                && leadership.grants().may_be_primary(*node) == Some(true)
        };
        self.table.node(self.me).is_some()
            && !stays(&self.me)
            && voters.iter().any(can_succeed)
            && Census::of(&self.table, |_| true).shards.moving == 0
    }

    pub fn step(&mut self, input: ControlInput<'_>, now: Millis, out: &mut Vec<ControlOutput>) {
        match input {
            ControlInput::Committed(index, entry) => {
                if index > self.read {
                    self.read = index;
                    let restarted = self.table.restarted_by(entry);
                    self.table.apply(entry);
                    if let Some(leadership) = &mut self.leadership {
                        leadership.note_entry(restarted);
                    }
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
                    self.leadership = None;
                } else if self.leadership.is_none() {
                    self.leadership = Some(Leader::new(&self.table));
                }
                if self.leader != leader {
                    self.sent.clear();
                }
                self.leader = leader;
            }
            ControlInput::ControlMessage { from, message } => {
                self.handle_message(from, message, now, out);
            }
            ControlInput::Confirmed(round, last) => self.confirmed(round, last, now, out),
            ControlInput::Lane(message) => self.request(message, now, out),
            ControlInput::Propose(change) => self.request_change(change, now, out),
            ControlInput::Heard => {
                if let Some(leadership) = &mut self.leadership {
                    out.extend(leadership.asked_for(now).map(ControlOutput::Propose));
                    out.extend(
                        leadership.layout_step(&self.table, now).map(ControlOutput::Propose),
                    );
                }
            }
            ControlInput::Resign => self.lease_holder.resign(),
            ControlInput::Lanes(index) => {
                self.lanes = self.lanes.max(index);
                let (asks, timeout) =
                    ((self.facts.start, self.lanes), self.table.failure_timeout());
                if let Some(question) = self.lease_holder.ask(asks, timeout, now) {
                    self.send_inventory(now, out);
                    self.send_observations(now, out);
                    self.tell_leader(ControlMessage::Question(question), now, out);
                }
            }
            ControlInput::Tick { voters } => {
                self.tick(voters, now, out);
                if let Some(round) = self.leadership.as_mut().and_then(Leader::begin_round) {
                    self.confirm(round, now, out);
                }
            }
        }
    }

    fn send_inventory(&mut self, now: Millis, out: &mut Vec<ControlOutput>) {
        let NodeFacts { start, lanes, .. } = self.facts;
        let inventory = self.inventories.merge(if self.table.is_single() { 1 } else { lanes });
        // An older Raft leader is told that the node is still loading, which makes it wait too.
        if self.loading == Loading::Failed && self.table.speaks(5) {
            return self.request(ControlMessage::Unloadable(start), now, out);
        }
        let is_loading = self.loading != Loading::Done;
        let inventory = inventory.filter(|_| !is_loading).map(Box::new);
        // The leader assumes that a first start has found nothing.
        let has_restarted = start > Start::FIRST;
        let matters = match &inventory {
            Some(inventory) => has_restarted || !inventory.answered.is_empty(),
            None => has_restarted && is_loading,
        };
        if matters {
            self.request(ControlMessage::Inventory(start, inventory), now, out);
        }
    }

    /// These precede each request for a lease, so a new Raft leader has them before it moves any primary.
    fn send_observations(&mut self, now: Millis, out: &mut Vec<ControlOutput>) {
        let findings = self.observer.findings(now);
        if std::mem::replace(&mut self.has_named_slow_nodes, !findings.is_empty())
            || !findings.is_empty()
        {
            self.request(ControlMessage::SlowNodes(findings), now, out);
        }
        if let Some(Term { leader, earlier_contact_at, .. }) = self.term {
            let ms = now.since(earlier_contact_at);
            if ms < 2 * self.table.longest_lease().over_ms() {
                self.request(ControlMessage::Quiet { leader, ms }, now, out);
            }
        }
    }

    fn request(&mut self, message: ControlMessage, now: Millis, out: &mut Vec<ControlOutput>) {
        if self.is_worth_sending(&message, now) {
            self.tell_leader(message, now, out);
        }
    }

    fn request_change(
        &mut self,
        change: DocumentChange,
        now: Millis,
        out: &mut Vec<ControlOutput>,
    ) {
        // Settings are repeated without a deadline, so they would fill the log of a leader that has no majority.
        let must_wait = matches!(change, DocumentChange::Settings(_)) && !self.may_write(now);
        if must_wait || !self.sent_documents.admits(&change, &self.table, CHANGE_AGAIN_MS, now) {
            return;
        }
        let mut send = |control: &mut Self, message| control.request(message, now, out);
        match change {
            DocumentChange::Users(change) => send(self, ControlMessage::SetUsers(change)),
            DocumentChange::Catalog(change) => send(self, ControlMessage::SetClasses(change)),
            DocumentChange::Settings(update) if self.table.speaks(4) => {
                send(self, ControlMessage::UpdateSettings(update));
            }
            DocumentChange::Settings(update) => {
                update.values.each().for_each(|it| send(self, ControlMessage::Set(it)));
            }
        }
    }

    /// Lanes repeat their requests much faster than a busy leader can grant them, and leases would wait behind that.
    fn is_worth_sending(&mut self, message: &ControlMessage, now: Millis) -> bool {
        match message {
            ControlMessage::Ask(change) => {
                let again_ms = self.table.failure_timeout().stretch(ASK_AGAIN_MS);
                let is_repeated = self.sent.get(&change.shard).is_some_and(|(sent, at)| {
                    sent == change && now >= *at && now.since(*at) < again_ms
                });
                if !is_repeated {
                    self.sent.insert(change.shard, (*change, now));
                }
                !is_repeated
            }
            ControlMessage::SetClasses(_)
            | ControlMessage::SetUsers(_)
            | ControlMessage::Lease(..)
            | ControlMessage::HereWithTls(..)
            | ControlMessage::HereInZone(..)
            | ControlMessage::Usage(_)
            | ControlMessage::Inventory(..) => self.table.speaks(3),
            ControlMessage::Set(setting) => self.table.speaks(setting.protocol()),
            ControlMessage::HereWithPorts(..)
            | ControlMessage::UsageWithTraffic(..)
            | ControlMessage::UpdateSettings(_) => self.table.speaks(4),
            ControlMessage::Unloadable(_) => self.table.speaks(5),
            ControlMessage::SlowNodes(_)
            | ControlMessage::FoundSlow(_)
            | ControlMessage::Quiet { .. } => self.table.speaks(6),
            ControlMessage::Behind(behind) => self.table.lacks_behind(self.me, behind),
            ControlMessage::Question(_)
            | ControlMessage::Answer(_)
            | ControlMessage::Here(_)
            | ControlMessage::Told { .. } => true,
        }
    }

    /// Sends a message to the Raft leader, or handles it if this node is the leader.
    fn tell_leader(&mut self, message: ControlMessage, now: Millis, out: &mut Vec<ControlOutput>) {
        match self.leader {
            Some(leader) if leader == self.me => self.handle_message(leader, message, now, out),
            Some(to) => out.push(ControlOutput::Send { to, message }),
            None => {} // It will be said again.
        }
    }

    /// The proposal of a change that a node has sent to the Raft leader.
    fn document_entry(&mut self, change: DocumentChange, now: Millis) -> Option<ControlOutput> {
        self.leadership
            .as_mut()?
            .change_document(change, &self.table, now)
            .map(ControlOutput::Propose)
    }

    #[allow(clippy::too_many_lines, reason = "it has one arm for each message")]
    fn handle_message(
        &mut self,
        from: NodeId,
        message: ControlMessage,
        now: Millis,
        out: &mut Vec<ControlOutput>,
    ) {
        match (message, &mut self.leadership) {
            (ControlMessage::Answer(answer), _) => {
                self.lease_holder.granted(answer, FailureTimeout::DEFAULT, now);
            }
            (ControlMessage::Lease(answer, length), _) => {
                self.lease_holder.granted(answer, length, now);
            }
            (ControlMessage::FoundSlow(ms), _) => self.found_slow = Some((ms, now)),
            (_, None) => {}
            (ControlMessage::SlowNodes(findings), Some(leadership)) => {
                leadership.note_findings(from, findings);
            }
            (ControlMessage::Quiet { leader, ms }, Some(leadership)) => {
                leadership.note_quiet(from, leader, ms, now);
            }
            (ControlMessage::Behind(behind), Some(_)) => {
                let is_new = self.table.lacks_behind(from, &behind);
                out.extend(is_new.then_some(ControlOutput::Propose(Entry::Behind(from, behind))));
            }
            (ControlMessage::Question(question), Some(leadership)) => {
                // A node gets a lease only once the table has its newest start.
                if self.table.node(from).is_some_and(|facts| facts.start == question.start)
                    && let Some(round) = leadership.asked(from, question)
                {
                    self.confirm(round, now, out);
                }
            }
            (ControlMessage::Here(facts), Some(_)) => {
                out.extend(self.node_entry(from, facts, None, None).map(ControlOutput::Propose));
            }
            (ControlMessage::HereWithTls(facts, tls), Some(_)) => {
                let entry = self.node_entry(from, facts, Some((tls, Zone::default())), None);
                out.extend(entry.map(ControlOutput::Propose));
            }
            (ControlMessage::HereInZone(facts, tls, zone), Some(_)) => {
                let entry = self.node_entry(from, facts, Some((tls, zone)), None);
                out.extend(entry.map(ControlOutput::Propose));
            }
            (ControlMessage::HereWithPorts(facts, tls, zone, ports), Some(_)) => {
                let entry = self.node_entry(from, facts, Some((tls, zone)), Some(ports));
                out.extend(entry.map(ControlOutput::Propose));
            }
            (ControlMessage::Ask(change), Some(leadership)) => leadership.note_request(change),
            (ControlMessage::Set(setting), Some(_)) => {
                if self.table.settings().is_some_and(|it| it.given(setting) != Some(setting)) {
                    out.push(ControlOutput::Propose(Entry::Settings(SettingsChange::Set(setting))));
                }
            }
            (ControlMessage::SetClasses(change), Some(_)) => {
                out.extend(self.document_entry(DocumentChange::Catalog(change), now));
            }
            (ControlMessage::SetUsers(change), Some(_)) => {
                out.extend(self.document_entry(DocumentChange::Users(change), now));
            }
            (ControlMessage::UpdateSettings(change), Some(_)) => {
                out.extend(self.document_entry(DocumentChange::Settings(change), now));
            }
            (ControlMessage::Inventory(start, inventory), Some(leadership)) => {
                let fits = |facts: &NodeFacts| {
                    let mut holdings = inventory.iter().flat_map(|it| it.holdings.values());
                    facts.start == start && holdings.all(|it| it.lane.0 < facts.lanes)
                };
                if self.table.node(from).is_some_and(fits) {
                    leadership.note_inventory(from, start, inventory.map(|it| *it));
                }
            }
            (ControlMessage::Unloadable(start), Some(leadership)) => {
                if self.table.node(from).is_some_and(|facts| facts.start == start) {
                    leadership.note_unloadable(from, start);
                }
            }
            (ControlMessage::Usage(usage), Some(leadership)) => leadership.note_usage(from, *usage),
            (ControlMessage::UsageWithTraffic(usage, traffic), Some(leadership)) => {
                leadership.note_usage(from, *usage);
                leadership.note_traffic(from, traffic);
            }
            (ControlMessage::Told { shard, member, epoch, last }, Some(leadership)) => {
                // A member that has no assignment in this node's table yet will repeat its report.
                if self.table.row(shard).is_some_and(|row| row.assignment(member).is_some()) {
                    leadership.reports().told(shard, member, epoch, last);
                }
            }
        }
    }

    /// An entry with the facts that a node has announced, unless the table has them.
    fn node_entry(
        &self,
        node: NodeId,
        mut facts: NodeFacts,
        rest: Option<(TlsPart, Zone)>,
        ports: Option<FailoverPorts>,
    ) -> Option<Entry> {
        let known = self.table.node(node);
        // A restarted node has no settings until it has replayed the log, and keeps the rest of its address meanwhile.
        let rest = rest.or(known.map(|it| (it.address.tls_part(), it.address.zone.clone())));
        let (tls, zone) = rest.filter(|_| self.table.speaks(3)).unwrap_or_default();
        facts.address.set_tls_part(tls);
        facts.address.zone = zone;
        let ports = ports.or(known.map(|it| it.address.failover_ports));
        facts.address.failover_ports = ports.filter(|_| self.table.speaks(4)).unwrap_or_default();
        // A late message must not undo an operator's decision.
        let facts = self.table.with_decisions(node, &facts);
        (known != Some(&facts)).then_some(Entry::Node { node, facts })
    }

    /// Tells the Raft leader this node's facts until the table has them.
    fn announce(&mut self, now: Millis, out: &mut Vec<ControlOutput>) {
        let mut facts = self.facts.clone();
        facts.address = facts.address.for_protocol(self.table.protocol());
        let is_repeated = self.announced.as_ref().is_some_and(|(announced, at)| {
            *announced == facts && now >= *at && now.since(*at) < AGAIN_MS
        });
        if is_repeated
            || self.table.node(self.me) == Some(&self.table.with_decisions(self.me, &facts))
        {
            return;
        }
        self.announced = Some((facts.clone(), now));
        let (tls, zone) = (facts.address.tls_part(), facts.address.zone.clone());
        let ports = facts.address.failover_ports;
        let message = if self.table.speaks(4) {
            ControlMessage::HereWithPorts(facts, tls, zone, ports)
        } else if zone.name().is_some() {
            ControlMessage::HereInZone(facts, tls, zone)
        } else if self.table.speaks(3) {
            ControlMessage::HereWithTls(facts, tls)
        } else {
            ControlMessage::Here(facts)
        };
        self.tell_leader(message, now, out);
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
        let Some(leadership) = &mut self.leadership else { return };
        let (answers, next) = leadership.confirmed(round, last, &self.table, self.read);
        let length = self.table.failure_timeout();
        for (to, answer) in answers {
            let slow_ms = leadership.slow_nodes().wait_ms(to);
            if to == self.me {
                self.lease_holder.granted(answer, length, now);
                self.found_slow = slow_ms.map(|ms| (ms, now));
            } else {
                let found_slow = slow_ms.map(ControlMessage::FoundSlow);
                out.extend(found_slow.map(|message| ControlOutput::Send { to, message }));
                out.push(ControlOutput::Send {
                    to,
                    message: ControlMessage::Lease(answer, length),
                });
            }
        }
        if let Some(round) = next {
            self.confirm(round, now, out);
        }
    }

    fn tick(&mut self, voters: &BTreeSet<NodeId>, now: Millis, out: &mut Vec<ControlOutput>) {
        self.announce(now, out);
        if self.inventories.has_changed() {
            self.send_inventory(now, out);
        }
        if let Some(change) = self.first_classes.clone() {
            self.request_change(DocumentChange::Catalog(change), now, out);
        }
        if let Some(change) = self.first_users.clone() {
            self.request_change(DocumentChange::Users(change), now, out);
        }
        let is_incomplete = (self.first_classes.is_some() && self.table.classes().0 == 0)
            || (self.first_users.is_some() && self.table.users().version() == 0)
            || (self.awaits_tls_ports && self.misses_tls_facts());
        let Some(leadership) = &mut self.leadership else { return };
        leadership
            .note_own_journal(self.loading != Loading::Done || self.inventories.has_journal());
        leadership.set_options(self.options);
        if let Some(term) = self.term {
            leadership.begin_succession(term, voters);
        }
        leadership.set_donor(self.is_donor.then_some(self.me));
        leadership.await_configuration(is_incomplete, &self.table);
        leadership.bootstrap_as(self.first_layout, &self.table, self.read, now);
        out.extend(leadership.layout_step(&self.table, now).map(ControlOutput::Propose));
        if !leadership.is_due(&self.table, self.read, now) {
            return;
        }
        out.extend(leadership.plan(&self.table, now).into_iter().map(ControlOutput::Propose));
        out.extend(leadership.voters(&self.table, voters, self.me).map(ControlOutput::Voters));
    }
}

choices! {
    ControlMessage {
        0 Question(question)
        1 Answer(answer)
        2 Here(facts)
        3 Ask(change)
        4 Told { shard, member, epoch, last }
        5 Lease(answer, length)
        6 Set(setting)
        7 Usage(usage)
        8 SetClasses(change)
        9 Inventory(start, inventory)
        10 SetUsers(change)
        11 HereWithTls(facts, tls)
        12 HereInZone(facts, tls, zone)
        13 HereWithPorts(facts, tls, zone, ports)
        14 UsageWithTraffic(usage, traffic)
        15 UpdateSettings(update)
        16 Unloadable(start)
        17 SlowNodes(findings)
        18 FoundSlow(ms)
        19 Behind(behind)
        20 Quiet { leader, ms }
    }
}
