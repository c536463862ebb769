//! Advances a cluster with journals in steps of equal length, and carries its messages.

use std::collections::BTreeSet;

use ringlane_base::Millis;
use ringlane_cluster_core::control::{ControlInput, ControlMessage, ControlOutput};
use ringlane_cluster_core::durable::Durability;
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::lease::LogIndex;
use ringlane_cluster_core::rules::{Rule, holds};
use ringlane_cluster_core::settings::{
    Copies, FailureTimeout, PROTOCOL_NEWEST, Setting, SettingsChange,
};
use ringlane_cluster_core::zones::Zone;
use ringlane_cluster_core::{Entry, Layout, Member, NodeFacts, NodeId, Standing, Start, Topology};

use super::checks::Promises;
use super::journal::{Journal, SHARDS, Write};
use super::process::{Packet, Process};

const STEP_MS: u64 = 20;

/// How long a cluster may take to become fully replicated.
const SETTLE_MS_MAX: u64 = 30_000;

/// What outlives a process. Its node's id is its index.
#[derive(Default)]
pub struct Machine {
    pub process: Option<Process>,
    pub journal: Journal,
    pub durability: Durability,
    pub zone: Zone,
    pub starts: u32,
    /// The last start that has finished loading.
    pub loaded: u32,
    pub isolated_until: u64,
    /// Only its lanes are cut off.
    pub cut_until: u64,
    pub disk_stalls_until: u64,
    pub log_lags_until: u64,
}

pub struct World {
    pub rng: fastrand::Rng,
    pub now: u64,
    pub machines: Vec<Machine>,
    pub table: Topology,
    pub promises: Promises,
    /// The percentage of steps with a write, and that of packets that are lost or late.
    pub write_rate: u8,
    pub loss: u8,
    log: Vec<Entry>,
    leader: Option<usize>,
    packets: Vec<(u64, (Member, Member, Packet))>,
    messages: Vec<(usize, usize, ControlMessage)>,
}

impl World {
    /// A fully replicated cluster. Odd seeds have the layout `single`.
    pub fn new(seed: u64, nodes: usize, durability: Durability) -> Result<Self, String> {
        let mut world = Self {
            rng: fastrand::Rng::with_seed(seed),
            now: 0,
            machines: (0..nodes).map(|_| Machine { durability, ..Machine::default() }).collect(),
            table: Topology::with_shards(SHARDS),
            promises: Promises::new(durability),
            write_rate: 20,
            loss: 0,
            log: Vec::new(),
            leader: None,
            packets: Vec::new(),
            messages: Vec::new(),
        };
        world.commit(Entry::Settings(SettingsChange::Upgrade {
            protocol: PROTOCOL_NEWEST,
            hash_seed: 0,
        }))?;
        world.commit(Entry::Settings(SettingsChange::Set(Setting::FailureTimeout(
            FailureTimeout::MIN,
        ))))?;
        world.start_all();
        for process in world.machines.iter_mut().flat_map(|it| &mut it.process) {
            process.control.bootstrap_as(Layout::ALL[(seed % 2) as usize]);
        }
        world.run(3000)?;
        world.settle()?;
        Ok(world)
    }

    pub fn processes(&self) -> impl Iterator<Item = &Process> {
        self.machines.iter().flat_map(|it| &it.process)
    }

    pub fn leader(&self) -> Option<&Process> {
        self.machines[self.leader?].process.as_ref()
    }

    pub fn start(&mut self, at: usize, loading_ms: u64) {
        let machine = &mut self.machines[at];
        if machine.process.is_none() {
            machine.starts += 1;
            let identity = Identity { node: NodeId(at as u64), start: Start(machine.starts) };
            let process =
                Process::new(identity, self.rng.u16(1..=2), Millis(self.now + loading_ms));
            machine.process.insert(process).set_durability(machine.durability);
        }
    }

    pub fn start_all(&mut self) {
        for at in 0..self.machines.len() {
            let loading_ms = self.rng.u64(..500);
            self.start(at, loading_ms);
        }
    }

    pub fn cut_power(&mut self, at: usize) {
        self.machines[at].process = None;
        self.machines[at].journal.lose_power(&mut self.rng);
        self.leader.take_if(|leader| *leader == at);
    }

    pub fn cut_all_power(&mut self) {
        (0..self.machines.len()).for_each(|at| self.cut_power(at));
    }

    pub fn resign(&mut self, at: usize) -> Result<(), String> {
        if let Some(process) = &mut self.machines[at].process {
            process.resign(Millis(self.now));
        }
        self.tell(at, ControlInput::Resign)
    }

    pub fn set_durability(&mut self, at: usize, durability: Durability) {
        let machine = &mut self.machines[at];
        machine.durability = durability;
        if durability == Durability::Memory && holds(Rule::RemoveDeadJournal) {
            machine.journal = Journal::default();
        }
        if let Some(process) = &mut machine.process {
            process.set_durability(durability);
        }
    }

    /// Removes a node that is down, as an operator would.
    pub fn remove(&mut self, at: usize) -> Result<(), String> {
        let node = NodeId(at as u64);
        let Some(facts) = self.table.node(node).filter(|_| self.machines[at].process.is_none())
        else {
            return Ok(());
        };
        self.commit(Entry::Node {
            node,
            facts: NodeFacts { standing: Standing::Removed, ..facts.clone() },
        })
    }

    pub fn set_copies(&mut self, copies: Copies) -> Result<(), String> {
        self.commit(Entry::Settings(SettingsChange::Set(Setting::Copies(copies))))
    }

    pub fn change_layout(&mut self) {
        let layout = if self.table.is_single() { Layout::Spread } else { Layout::Single };
        for process in self.machines.iter_mut().flat_map(|it| &mut it.process) {
            process.control.change_layout(layout, Millis(self.now));
        }
    }

    pub fn write(&mut self, shard: usize) {
        for process in self.machines.iter_mut().flat_map(|it| &mut it.process) {
            let write = Write { id: self.promises.next_id(), shard };
            if let Some(place) = process.write(write, Millis(self.now)) {
                self.promises.note_write(process.control.table(), place);
            }
        }
    }

    pub fn run(&mut self, ms: u64) -> Result<(), String> {
        (0..ms.div_ceil(STEP_MS)).try_for_each(|_| self.step())
    }

    /// Runs until every row is fully replicated on running nodes.
    pub fn settle(&mut self) -> Result<(), String> {
        for _ in 0..SETTLE_MS_MAX / STEP_MS {
            self.step()?;
            let runs =
                |member: &Member| self.processes().any(|it| it.identity == member.identity());
            let replicas = self.processes().count().min(self.table.copies().count());
            if self.table.rows().all(|(_, row)| {
                row.primary.as_ref().is_some_and(runs)
                    && row.in_sync().filter(runs).count() >= replicas
            }) {
                return Ok(());
            }
        }
        Err(format!("the cluster does not settle: {:?}", self.table))
    }

    fn is_reachable(&self, at: usize) -> bool {
        self.machines[at].process.is_some() && self.machines[at].isolated_until <= self.now
    }

    fn step(&mut self) -> Result<(), String> {
        self.now += STEP_MS;
        self.leader =
            self.leader.into_iter().chain(0..self.machines.len()).find(|at| self.is_reachable(*at));
        if self.rng.u8(..100) < self.write_rate {
            let shard = self.rng.usize(..SHARDS);
            self.write(shard);
        }
        for (_, packet) in self.packets.extract_if(.., |it| it.0 <= self.now) {
            let process = self.machines[packet.1.node.0 as usize].process.as_mut();
            if let Some(process) = process.filter(|it| it.identity == packet.1.identity()) {
                process.receive(packet, Millis(self.now));
            }
        }
        for (from, to, message) in std::mem::take(&mut self.messages) {
            if self.is_reachable(from) && self.is_reachable(to) {
                self.tell(to, ControlInput::ControlMessage { from: NodeId(from as u64), message })?;
            }
        }
        (0..self.machines.len()).try_for_each(|at| self.turn(at))?;
        self.check_primaries()
    }

    fn turn(&mut self, at: usize) -> Result<(), String> {
        let (now, leader) = (Millis(self.now), self.leader.filter(|_| self.is_reachable(at)));
        self.tell(at, ControlInput::Leader(leader.map(|it| NodeId(it as u64))))?;
        let machine = &mut self.machines[at];
        let Some(process) = &mut machine.process else { return Ok(()) };
        if leader.is_some_and(|it| it == at || machine.log_lags_until <= now.0) {
            for (index, entry) in
                self.log.iter().enumerate().skip(process.control.read().0 as usize)
            {
                process.control.step(
                    ControlInput::Committed(LogIndex(index as u64 + 1), entry),
                    now,
                    &mut Vec::new(),
                );
            }
        }
        process.control.set_zone(machine.zone.clone());
        let steps_per_sync = if process.wants_sync() { 2 } else { 25 };
        if machine.disk_stalls_until <= now.0 && self.rng.u8(..steps_per_sync) == 0 {
            process.sync(&mut machine.journal, now);
        }
        process.turn(&mut machine.journal, now);
        if !process.is_loading() {
            machine.loaded = machine.starts;
        }
        let (read, requests) = (process.control.read(), std::mem::take(&mut process.requests));
        for packet in std::mem::take(&mut process.sends) {
            self.send(packet);
        }
        let voters = BTreeSet::new();
        let rest = [
            ControlInput::Lanes(read),
            ControlInput::Tick { voters: &voters },
            ControlInput::Heard,
        ];
        requests
            .into_iter()
            .map(ControlInput::Lane)
            .chain(rest)
            .try_for_each(|input| self.tell(at, input))
    }

    fn send(&mut self, packet: (Member, Member, Packet)) {
        let passes = |at: usize| self.is_reachable(at) && self.machines[at].cut_until <= self.now;
        if !passes(packet.0.node.0 as usize) || !passes(packet.1.node.0 as usize) {
            return;
        }
        if self.rng.u8(..100) < self.loss {
            self.packets.push((self.now + self.rng.u64(..2000), packet.clone()));
        }
        if self.rng.u8(..100) >= self.loss {
            self.packets.push((self.now, packet));
        }
    }

    fn tell(&mut self, at: usize, input: ControlInput<'_>) -> Result<(), String> {
        let Some(process) = &mut self.machines[at].process else { return Ok(()) };
        let mut out = Vec::new();
        process.control.step(input, Millis(self.now), &mut out);
        let is_leader = self.leader == Some(at);
        for output in out {
            match output {
                ControlOutput::Send { to, message } => {
                    self.messages.push((at, to.0 as usize, message));
                }
                ControlOutput::Confirm(round) if is_leader => {
                    self.tell(
                        at,
                        ControlInput::Confirmed(round, Some(LogIndex(self.log.len() as u64))),
                    )?;
                }
                ControlOutput::Propose(entry) if is_leader => self.commit(entry)?,
                ControlOutput::Confirm(_)
                | ControlOutput::Propose(_)
                | ControlOutput::Voters(_) => {}
            }
        }
        Ok(())
    }

    fn commit(&mut self, entry: Entry) -> Result<(), String> {
        let before = self.table.clone();
        let refused = self.table.apply(&entry);
        if let Entry::Rows(changes) = &entry {
            for change in
                changes.iter().filter(|change| refused.iter().all(|it| it.0 != Some(change.shard)))
            {
                self.check_change(change, &before)?;
            }
        }
        self.log.push(entry);
        self.check_members()
    }
}
