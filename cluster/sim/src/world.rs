//! Runs the event loop of a simulation, with its nodes, network, Raft log, clients and faults. Events are handled one
//! at a time, and the invariants are checked after each.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, BinaryHeap};

use ringlane_cluster_copies::Level;
use ringlane_cluster_core::control::{ControlInput, ControlOutput};
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::lease::LogIndex;
use ringlane_cluster_core::rules::{Rule, holds};
use ringlane_cluster_core::settings::{PROTOCOL_NEWEST, SettingsChange};
use ringlane_cluster_core::{Entry, NodeId, Shard, Topology};

use crate::bootstrap::{self, BootstrapOutcome};
use crate::checks::Checks;
use crate::clients::{Book, Client};
use crate::clock::{Clock, MS, SECOND};
use crate::log::Log;
use crate::node::{Node, NodeOutput, Packet, Reply};
use crate::plan::{Operation, Plan};
use crate::registers::{Names, Register};

/// Ids are drawn below this, so that they are read easily.
const IDS: u64 = 1_000_000;

/// How often a node's threads have a turn if nothing else happens.
const TICK: u64 = 20 * MS;

/// How often the log moves on.
const LOG_STEP: u64 = 10 * MS;

/// How long a message to a slow node takes.
const SLOW: u64 = 300 * MS;

/// How late the duplicate of a message may be.
const LATE: u64 = 4 * SECOND;

/// How long a node holds a request for a shard without a primary.
const HOLD: u64 = 4500 * MS;

/// How long it waits for an answer before it gives up the link.
const SILENCE: u64 = 3 * SECOND;

/// How long a write may take at its primary.
const SLOW_MS_MAX: u64 = 2500;

pub(crate) enum Event {
    Tick(usize),
    Arrives {
        from: usize,
        to: usize,
        packet: Packet,
    },
    Log,
    Client(usize),
    Fault,
    /// A node that was told to end does so, if nothing is lost by it.
    Ends(usize),
    /// A node that was stopped starts again.
    Starts(usize),
    Heals,
}

/// Requests between two nodes go by a connection: in order, until it breaks.
#[derive(Clone, Copy, Default)]
struct Link {
    number: u32,
    arrives: u64,
}

pub struct World {
    pub(crate) plan: Plan,
    names: Names,
    pub(crate) rng: fastrand::Rng,
    pub(crate) at: u64,
    queue: BinaryHeap<Reverse<(u64, u64)>>,
    events: BTreeMap<u64, Event>,
    scheduled: u64,
    pub(crate) nodes: Vec<Node>,
    pub(crate) log: Log,
    /// The directed pairs of nodes between which nothing passes.
    pub(crate) cuts: BTreeSet<(usize, usize)>,
    /// No replication passes between these nodes and the others, while leases and the Raft log do.
    pub(crate) replication_cut: Vec<usize>,
    /// How many messages the control planes have sent, not counting those of Raft.
    pub(crate) control_messages: u64,
    links: BTreeMap<(usize, usize), Link>,
    pub(crate) clients: Vec<Client>,
    pub(crate) book: Book,
    pub(crate) checks: Checks,
    /// Nodes that will never come back, for an operator to remove.
    pub(crate) lost: Vec<NodeId>,
    pub(crate) heals: bool,
    /// Clients call nothing new.
    pub(crate) ends: bool,
    pub(crate) trace: bool,
}

impl World {
    /// A run with faults, or with an operation. The error says what went wrong in the bootstrap.
    pub fn new(seed: u64, operation: Option<Operation>, trace: bool) -> Result<Self, String> {
        let mut rng = fastrand::Rng::with_seed(seed);
        let plan = match operation {
            Some(operation) => Plan::for_operation(operation, &mut rng),
            None => Plan::draw(&mut rng),
        };
        let mut world = Self::with_plan(plan, rng, trace)?;
        if operation.is_none() {
            world.schedule(8 * SECOND, Event::Fault);
        }
        Ok(world)
    }

    pub(crate) fn with_plan(
        plan: Plan,
        mut rng: fastrand::Rng,
        trace: bool,
    ) -> Result<Self, String> {
        let names = Names::new(plan.shards);
        let mut nodes: Vec<Node> = (0..plan.nodes)
            .map(|at| {
                let identity = Identity::at_start(None, rng.u64(..IDS));
                Node::new(at, identity, Clock::new(&mut rng), names.clone(), &plan)
            })
            .collect();
        let first = plan.nodes - plan.spare;
        let ids: Vec<NodeId> = nodes[..first].iter().map(|node| node.identity.node).collect();
        let BootstrapOutcome { founder, founders, joined_ms } =
            bootstrap::run(&ids, plan.listed, &mut rng)?;
        nodes[founder].control.expect(founders);
        for (node, joined_ms) in nodes.iter_mut().zip(joined_ms) {
            // A new node may take a while to write its files.
            node.paused_until =
                if joined_ms > 0 { joined_ms * MS + rng.u64(..2 * SECOND) } else { 0 };
        }
        nodes[first..].iter_mut().for_each(|node| node.up = false);
        let table = Topology::with_shards(usize::from(plan.shards));
        let log = Log::new(ids[founder], table);
        let clients = (0..plan.clients).map(|_| Client::new(rng.usize(..first))).collect();
        let mut world = Self {
            plan,
            names,
            rng,
            at: 0,
            queue: BinaryHeap::new(),
            events: BTreeMap::new(),
            scheduled: 0,
            nodes,
            log,
            cuts: BTreeSet::new(),
            replication_cut: Vec::new(),
            control_messages: 0,
            links: BTreeMap::new(),
            clients,
            book: Book::default(),
            checks: Checks::default(),
            lost: Vec::new(),
            heals: false,
            ends: false,
            trace,
        };
        for node in 0..world.nodes.len() {
            world.schedule(node as u64 * MS, Event::Tick(node));
        }
        for client in 0..world.clients.len() {
            world.schedule(SECOND, Event::Client(client));
        }
        world.schedule(0, Event::Log);
        Ok(world)
    }

    pub(crate) fn schedule(&mut self, after: u64, event: Event) {
        self.scheduled += 1;
        self.events.insert(self.scheduled, event);
        self.queue.push(Reverse((self.at + after, self.scheduled)));
    }

    pub(crate) fn trace_event(&self, what: impl FnOnce() -> String) {
        if self.trace {
            println!("{:>10.3} {}", self.at as f64 / SECOND as f64, what());
        }
    }

    /// Lets time pass up to here, or until something is wrong.
    pub fn run_until(&mut self, until: u64) -> Result<(), String> {
        while let Some(&Reverse((at, number))) = self.queue.peek() {
            if at > until {
                break;
            }
            self.queue.pop();
            self.at = at;
            let event = self.events.remove(&number).expect("it was scheduled");
            self.happen(event)?;
        }
        self.at = until;
        Ok(())
    }

    fn happen(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Tick(node) => {
                self.schedule(TICK, Event::Tick(node));
                if self.runs(node) {
                    self.tick(node);
                    self.check(node)?;
                }
            }
            Event::Arrives { from, to, packet } => self.arrives(from, to, packet)?,
            Event::Log => {
                self.schedule(LOG_STEP, Event::Log);
                self.step_log()?;
            }
            Event::Client(client) => {
                let pause = self.rng.u64(5 * MS..self.plan.client_pause);
                self.schedule(pause, Event::Client(client));
                self.client(client);
            }
            Event::Fault => self.fault(),
            Event::Ends(node) => self.end(node),
            Event::Starts(node) => self.start(node),
            Event::Heals => self.heal_some(),
        }
        Ok(())
    }

    pub(crate) fn runs(&self, node: usize) -> bool {
        self.nodes[node].up && self.nodes[node].paused_until <= self.at
    }

    pub(crate) fn identity_of(&self, node: usize) -> NodeId {
        self.nodes[node].identity.node
    }

    /// The node that now has this id.
    pub(crate) fn find(&self, id: NodeId) -> Option<usize> {
        self.nodes.iter().position(|node| node.identity.node == id)
    }

    /// Whether messages pass from one node to another; both must run.
    fn passes(&self, from: usize, to: usize) -> bool {
        self.runs(from) && self.runs(to) && !self.cuts.contains(&(from, to))
    }

    /// The pairs of nodes that reach each other in both directions. A running node reaches itself.
    fn pairs(&self) -> BTreeSet<(NodeId, NodeId)> {
        let all = 0..self.nodes.len();
        let pairs = all.clone().flat_map(|a| all.clone().map(move |b| (a, b)));
        let id = |at: usize| self.nodes[at].identity.node;
        let hear = pairs.filter(|&(a, b)| self.passes(a, b) && self.passes(b, a));
        hear.map(|(a, b)| (id(a), id(b))).collect()
    }

    fn tick(&mut self, at: usize) {
        self.read_log(at);
        let now = self.nodes[at].clock.now(self.at);
        let mut outputs = Vec::new();
        let is_slow = |it: &&Node| it.up && it.slow_until > self.at;
        let waits = self.nodes.iter().filter(is_slow).map(|it| (it.identity.node, SLOW / MS));
        let waits = waits.filter(|(node, _)| *node != self.identity_of(at)).collect();
        self.nodes[at].control.note_waits(&waits, now);
        self.nodes[at].tick(&self.log.voters, now, &mut outputs);
        self.grant(at, outputs);
    }

    /// Gives a node what it has not read of the log, all of it or, if it lags, a little.
    fn read_log(&mut self, at: usize) {
        let Some(leader) = self.log.leader().and_then(|leader| self.find(leader)) else { return };
        if !self.passes(leader, at) || !self.passes(at, leader) {
            return;
        }
        let lags = self.nodes[at].lags_until > self.at;
        let read = self.nodes[at].control.read();
        let now = self.nodes[at].clock.now(self.at);
        let mut outputs = Vec::new();
        let leader = ControlInput::Leader(self.log.leader());
        let node = &mut self.nodes[at];
        node.tell(leader, now, &mut outputs);
        if read == LogIndex(0) {
            let (last, table) = (self.log.last(), self.log.table());
            node.tell(ControlInput::Snapshot(last, table), now, &mut outputs);
        }
        let count = match (lags, self.rng.u8(..10)) {
            (true, 1..) => 0,
            (true, 0) | (false, 0..3) => 1,
            (false, _) => u64::MAX,
        };
        for index in (read.0 + 1..=self.log.last().0).take(count as usize) {
            let index = LogIndex(index);
            match self.log.entry(index) {
                Some(Some(entry)) => {
                    node.tell(ControlInput::Committed(index, entry), now, &mut outputs);
                }
                Some(None) => node.tell(ControlInput::Empty(index), now, &mut outputs),
                None => break,
            }
        }
        self.grant(at, outputs);
    }

    fn step_log(&mut self) -> Result<(), String> {
        let pairs = self.pairs();
        let hears = |a: NodeId, b: NodeId| pairs.contains(&(a, b));
        let is_silent = self.hold_elections(&hears);
        self.note_contacts(is_silent, &hears);
        if let Some(leader) = self.log.leader()
            && self.plan.upgrades
            && !self.log.table().speaks(3)
        {
            let upgrade = SettingsChange::Upgrade { protocol: PROTOCOL_NEWEST, hash_seed: 0 };
            self.log.propose(leader, Entry::Settings(upgrade));
        }
        let log_outputs = self.log.step(self.at, is_silent, &hears)?;
        for entry in &log_outputs.entries {
            self.checks.entry(entry);
            self.trace_event(|| format!("log: {entry:?}"));
            self.delay_entry(entry);
        }
        self.checks.table(self.log.table(), &self.nodes, self.at)?;
        for (by, round, last) in log_outputs.confirmed {
            if let Some(at) = self.find(by).filter(|at| self.runs(*at)) {
                let now = self.nodes[at].clock.now(self.at);
                let mut outputs = Vec::new();
                self.nodes[at].tell(ControlInput::Confirmed(round, last), now, &mut outputs);
                self.grant(at, outputs);
            }
        }
        Ok(())
    }

    /// Carries out a node's outputs.
    pub(crate) fn grant(&mut self, at: usize, outputs: Vec<NodeOutput>) {
        for output in outputs {
            match output {
                NodeOutput::Send(to, packet) => {
                    if let Some(to) = self.find(to) {
                        self.send(at, to, packet);
                    }
                }
                NodeOutput::Reply(to, packet) => self.send_in_order(at, to, packet),
                NodeOutput::Log(output) => self.ask_log(self.nodes[at].identity.node, output),
            }
        }
    }

    fn ask_log(&mut self, by: NodeId, output: ControlOutput) {
        match output {
            ControlOutput::Propose(entry) => self.log.propose(by, entry),
            ControlOutput::Confirm(round) => self.log.confirm(by, round, self.at),
            ControlOutput::Voters(next) => {
                let pairs = self.pairs();
                self.log.change_voters(by, next, &|a, b| pairs.contains(&(a, b)));
            }
            ControlOutput::Send { .. } => {}
        }
    }

    fn latency(&mut self, to: usize) -> u64 {
        let slow = if self.nodes[to].slow_until > self.at { SLOW } else { 0 };
        slow + self.rng.u64(100..2 * MS)
    }

    /// Protocol messages may be lost, duplicated and reordered.
    fn send(&mut self, from: usize, to: usize, packet: Packet) {
        if matches!(packet, Packet::Control { .. }) {
            self.control_messages += 1;
        } else if self.replication_cut.contains(&from) != self.replication_cut.contains(&to) {
            return;
        }
        if !self.heals && self.rng.u8(..100) < self.plan.loss {
            return;
        }
        if !self.heals && self.rng.u8(..100) < self.plan.doubled {
            let late = self.rng.u64(..LATE);
            self.schedule(late, Event::Arrives { from, to, packet: packet.clone() });
        }
        let mut latency = self.latency(to);
        if !self.heals && self.rng.u8(..100) < self.plan.overtaken {
            latency += self.rng.u64(..100 * MS);
        }
        self.schedule(latency, Event::Arrives { from, to, packet });
    }

    fn send_in_order(&mut self, from: usize, to: usize, packet: Packet) {
        let arrives = self.at + self.latency(to);
        let link = self.links.entry((from, to)).or_default();
        link.arrives = link.arrives.max(arrives);
        let after = link.arrives - self.at;
        self.schedule(after, Event::Arrives { from, to, packet });
    }

    /// The number of the connection over which a node forwards requests to another.
    fn link(&self, gateway: usize, to: usize) -> u32 {
        self.links.get(&(gateway, to)).map_or(0, |link| link.number)
    }

    /// A forwarding node learns that its link to another is broken.
    pub(crate) fn break_link(&mut self, gateway: usize, to: usize) {
        self.links.entry((gateway, to)).or_default().number += 1;
        for client in self.clients.iter_mut().filter(|client| client.gateway == gateway) {
            client.lose(|open| open.at.is_some_and(|(at, _, _)| at == to), &mut self.book);
        }
    }

    fn arrives(&mut self, from: usize, to: usize, packet: Packet) -> Result<(), String> {
        if !self.nodes[to].up || self.cuts.contains(&(from, to)) {
            // What is sent by a connection arrives, or the connection breaks.
            match packet {
                Packet::Request { link, .. } if link == self.link(from, to) => {
                    self.break_link(from, to);
                }
                Packet::Reply { link, .. } if link == self.link(to, from) => {
                    self.break_link(to, from);
                }
                _ => {}
            }
            return Ok(());
        }
        if self.nodes[to].paused_until > self.at {
            // It waits in a buffer of the system.
            let after = self.nodes[to].paused_until - self.at;
            self.schedule(after, Event::Arrives { from, to, packet });
            return Ok(());
        }
        match packet {
            Packet::Request { link, .. } if link != self.link(from, to) => return Ok(()),
            Packet::Reply { link, id, reply } => {
                if link == self.link(to, from) {
                    self.replied(to, id, reply);
                }
                return Ok(());
            }
            packet => {
                let now = self.nodes[to].clock.now(self.at);
                if let Packet::Request { request, .. } = &packet {
                    self.trace_event(|| format!("node {to} runs {request:?}"));
                }
                let mut outputs = Vec::new();
                self.nodes[to].receive(from, packet, now, &mut outputs);
                self.grant(to, outputs);
            }
        }
        self.check(to)
    }

    fn replied(&mut self, gateway: usize, id: usize, reply: Reply) {
        let waits = |client: &&mut Client| {
            client.gateway == gateway && client.open.iter().any(|open| open.request.id == id)
        };
        self.trace_event(|| format!("request {id}: {reply:?}"));
        if let Some(client) = self.clients.iter_mut().find(waits) {
            client.replied(id, reply, &mut self.book, self.at);
        }
    }

    fn client(&mut self, number: usize) {
        let gateway = self.clients[number].gateway;
        if !self.nodes[gateway].up {
            let gateway = self.rng.usize(..self.nodes.len());
            self.clients[number].reconnect(gateway, &mut self.book);
            return;
        }
        if !self.runs(gateway) {
            return;
        }
        self.clients[number].give_up_held(self.at.saturating_sub(HOLD), &mut self.book);
        if self.clients[number].open.is_empty() && !self.ends {
            self.call(number);
        }
        self.route(number);
    }

    fn call(&mut self, number: usize) {
        let register = Register(self.rng.u16(..self.plan.registers));
        let level = match self.rng.u8(..10) {
            // `async` operations use separate registers, whose history is not checked.
            0..2 => Level::Async,
            2..7 if self.plan.quorum => Level::Quorum,
            _ => Level::Strong,
        };
        let register = if level == Level::Async {
            Register(register.0 + self.plan.registers)
        } else {
            register
        };
        let what = self.rng.u8(..4);
        let takes_ms = if self.rng.u8(..40) == 0 { self.rng.u64(..SLOW_MS_MAX) } else { 0 };
        let client = &mut self.clients[number];
        let mut call = |write: bool| {
            let level = if level == Level::Quorum && !write { Level::Strong } else { level };
            let write = write.then_some(takes_ms);
            client.call(number, &mut self.book, register, write, level, self.at);
        };
        match what {
            0 => call(true),
            1 => call(false),
            _ => {
                call(false);
                call(true);
            }
        }
    }

    /// Calls a last read.
    pub(crate) fn call_at(&mut self, number: usize, register: Register, level: Level) {
        self.clients[number].call(number, &mut self.book, register, None, level, self.at);
    }

    /// Forwards a client's held requests to the primaries in its node's table.
    fn route(&mut self, number: usize) {
        let gateway = self.clients[number].gateway;
        for place in 0..self.clients[number].open.len() {
            let open = self.clients[number].open[place];
            if let Some((to, _, sent_at)) = open.at {
                if self.at > sent_at + SILENCE {
                    self.break_link(gateway, to);
                    return;
                }
                continue;
            }
            let shard = Shard::new(open.request.register.0 % self.plan.shards);
            let row = shard.and_then(|shard| self.nodes[gateway].control.table().row(shard));
            let owner = row.and_then(|row| row.primary).and_then(|member| self.find(member.node));
            let Some(to) = owner.filter(|_| self.clients[number].send(place)) else { continue };
            let link = self.link(gateway, to);
            self.clients[number].open[place].at = Some((to, link, self.at));
            self.send_in_order(gateway, to, Packet::Request { link, request: open.request });
        }
    }

    /// Answers clients and checks the invariants after a step of a node.
    fn check(&mut self, at: usize) -> Result<(), String> {
        let mut outputs = Vec::new();
        for acked_write in self.nodes[at].answer(&mut outputs) {
            self.checks.acknowledged(&acked_write, self.log.table(), &self.nodes)?;
        }
        self.grant(at, outputs);
        let checked = self.checks.node(&self.nodes, at, self.at, self.plan.clocks_are_good);
        checked.map_err(|fault| format!("node {at}: {fault}"))
    }

    /// Starts a process on a node's disk, if it still has one.
    pub(crate) fn start(&mut self, at: usize) {
        if self.nodes[at].up {
            return;
        }
        let (drawn, before) = (self.rng.u64(..IDS), &self.nodes[at]);
        let has_disk =
            !self.lost.contains(&before.identity.node) || !holds(Rule::EmptyDirectoryIsNew);
        let identity = Identity::at_start(has_disk.then_some(before.identity), drawn);
        let clock = before.clock.clone();
        self.nodes[at] = Node::new(at, identity, clock, self.names.clone(), &self.plan);
        self.trace_event(|| format!("node {at} starts as {identity:?}"));
    }
}
