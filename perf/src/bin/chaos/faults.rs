//! This module draws the faults of a run from its seed, and injects them into real nodes.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail};
use ringlane_perf::{protocol::push_command, signals, zipf::Random};

use crate::{load::Clock, network::Cut, nodes::Cluster, status::Status};

/// How long a cluster may take after the last fault to become fully replicated.
pub const WHOLE_MAX: Duration = Duration::from_secs(60);
/// The `maxmemory` of nodes that are filled.
pub const MAXMEMORY: u64 = 128 << 20;
/// A throttled node runs for the first of these times, and then stands still for the second.
const THROTTLE: (Duration, Duration) = (Duration::from_millis(25), Duration::from_millis(75));
const THROTTLE_PERIODS: u32 = 50;
const LOOK: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// `kill -9`, then a restart with or without the node's cluster state.
    Kill { leader: bool, wiped: bool },
    /// `kill -9` of all nodes at once, and a restart from their journals.
    KillAll,
    /// SIGSTOP, SIGCONT.
    Pause,
    /// SIGTERM, and a new start.
    Restart,
    /// The guest joins, or is drained and leaves.
    Guest,
    /// Twice as much is written as fits. The nodes stay full for the rest of the round.
    Fill,
    /// All nodes get a quarter of the time.
    Throttle,
    /// All guests join, and then get SIGTERM at once.
    ScaleDown,
    /// One link, or all links of a node; one way or both ways.
    Cut { whole_node: bool, both_ways: bool },
}

impl Fault {
    /// One of each kind that needs no journal. Each run goes through all of them.
    pub fn all(with_cuts: bool) -> Vec<Self> {
        let mut all = vec![
            Self::Kill { leader: true, wiped: false },
            Self::Kill { leader: false, wiped: true },
            Self::Pause,
            Self::Restart,
            Self::Guest,
            Self::Guest,
            Self::Fill,
            Self::Throttle,
            Self::ScaleDown,
        ];
        if with_cuts {
            for whole_node in [false, true] {
                all.extend([false, true].map(|both_ways| Self::Cut { whole_node, both_ways }));
            }
        }
        all
    }

    /// A process loses its data when it exits, so all replicas must be back in sync before the next one may exit.
    fn takes_memory(self) -> bool {
        match self {
            Self::Kill { .. }
            | Self::KillAll
            | Self::Restart
            | Self::Guest
            | Self::ScaleDown
            | Self::Fill => true,
            Self::Pause | Self::Throttle | Self::Cut { .. } => false,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Kill { wiped: false, leader: false } => "kill -9",
            Self::Kill { wiped: false, leader: true } => "kill -9 of the Raft leader",
            Self::Kill { wiped: true, .. } => "kill -9, directory lost",
            Self::KillAll => "kill -9 of all nodes",
            Self::Pause => "paused",
            Self::Restart => "SIGTERM and start",
            Self::Guest => "joins or leaves",
            Self::Fill => "filled",
            Self::Throttle => "throttled",
            Self::ScaleDown => "three leave at once",
            Self::Cut { whole_node: false, both_ways: false } => "link cut one way",
            Self::Cut { whole_node: false, both_ways: true } => "link cut",
            Self::Cut { whole_node: true, both_ways: false } => "node cut off one way",
            Self::Cut { whole_node: true, both_ways: true } => "node cut off",
        }
    }
}

/// A fault that was injected, with its victims and its start in nanoseconds since the run began.
#[derive(Clone, Debug)]
pub struct Event {
    pub fault: Fault,
    /// These nodes' own main ports are not expected to serve.
    pub victims: Vec<usize>,
    pub began_at: u64,
}

/// Injects faults into a cluster.
pub struct FaultInjector<'a> {
    pub cluster: &'a mut Cluster,
    pub random: Random,
    pub clock: Clock,
    /// How long a node or a link is gone, at least and at most.
    away_ms: (u64, u64),
}

impl<'a> FaultInjector<'a> {
    /// Starts the cluster, and waits until it is whole.
    pub fn begin(cluster: &'a mut Cluster, random: Random, away_ms: (u64, u64)) -> Result<Self> {
        for node in 0..cluster.founders() {
            cluster.start(node)?;
        }
        let mut injector = Self { cluster, random, clock: Clock::start(), away_ms };
        injector.wait_until_whole().context("at the start")?;
        Ok(injector)
    }

    /// Waits until the cluster is fully replicated. On a timeout, the error contains its last status.
    pub fn wait_until_whole(&mut self) -> Result<Duration> {
        let began = Instant::now();
        loop {
            self.cluster.check()?;
            let status = self.status();
            let endpoints = self.cluster.endpoints();
            let running: Vec<String> =
                self.cluster.running().iter().map(|&node| endpoints[node].to_string()).collect();
            if let Ok(status) = &status
                && status.is_whole(&running)
            {
                return Ok(began.elapsed());
            }
            if began.elapsed() > WHOLE_MAX {
                let seen = status.map_or_else(|error| format!("{error:#}"), |status| status.line());
                bail!(
                    "still not fully replicated {} s after the last fault: {seen}",
                    WHOLE_MAX.as_secs()
                );
            }
            thread::sleep(LOOK);
        }
    }

    /// What the first node that answers says.
    pub fn status(&self) -> Result<Status> {
        let mut last = Err(anyhow::anyhow!("no node is running"));
        for node in self.cluster.running() {
            last = self.cluster.status(node);
            if last.is_ok() {
                break;
            }
        }
        last
    }

    /// Injects the fault, waits a while, and repairs it.
    pub fn strike(&mut self, fault: Fault) -> Result<Event> {
        if fault.takes_memory() {
            self.wait_until_whole()?;
        }
        let began_at = self.clock.now();
        let victims = match fault {
            Fault::Kill { leader, wiped } => self.kill(leader, wiped)?,
            Fault::KillAll => self.kill_all()?,
            Fault::Pause => {
                let node = self.any();
                self.cluster.pause(node)?;
                self.stay_away(&format!("node {node} is paused"))?;
                self.cluster.resume(node)?;
                vec![node]
            }
            Fault::Restart => {
                let node = self.any();
                self.say(&format!("node {node} is sent SIGTERM"));
                let took = self.cluster.end(node)?;
                self.stay_away(&format!("node {node} has ended after {took:.1?}"))?;
                self.cluster.start(node)?;
                vec![node]
            }
            Fault::Guest => self.come_or_go()?,
            Fault::Fill => self.fill()?,
            Fault::Throttle => self.throttle()?,
            Fault::ScaleDown => self.scale_down()?,
            Fault::Cut { whole_node, both_ways } => self.cut(whole_node, both_ways)?,
        };
        self.cluster.check()?;
        Ok(Event { fault, victims, began_at })
    }

    fn kill(&mut self, leader: bool, wiped: bool) -> Result<Vec<usize>> {
        let leads = self.leader()?;
        let node = if leader { leads } else { self.any_but(Some(leads)) };
        let status = self.status()?;
        self.cluster.kill(node)?;
        self.stay_away(&format!("node {node} is killed"))?;
        if wiped {
            self.cluster.wipe(node)?;
        }
        self.cluster.start(node)?;
        if wiped {
            self.remove(&status, node)?;
        }
        Ok(vec![node])
    }

    /// It names no victims, so that the reported wait is the whole outage.
    fn kill_all(&mut self) -> Result<Vec<usize>> {
        let running = self.cluster.running();
        // Pausing them first keeps the last nodes from reacting to the end of the first.
        running.iter().try_for_each(|node| self.cluster.pause(*node))?;
        running.iter().try_for_each(|node| self.cluster.kill(*node))?;
        self.stay_away("all nodes are killed")?;
        running.iter().try_for_each(|node| self.cluster.start(*node))?;
        self.wait_until_whole()?;
        Ok(Vec::new())
    }

    /// Removes the member that had this node's address, because it will not return.
    fn remove(&mut self, before: &Status, node: usize) -> Result<()> {
        let endpoint = self.cluster.endpoints()[node].to_string();
        let lost = before.member_at(&endpoint);
        let lost = lost.with_context(|| format!("{endpoint} was in no cluster"))?.node.clone();
        let others = self.cluster.running().into_iter().filter(|&other| other != node);
        self.try_until_done(&others.collect::<Vec<_>>(), &["remove", &lost])
    }

    fn come_or_go(&mut self) -> Result<Vec<usize>> {
        let guest = self.cluster.endpoints().len() - 1;
        if !self.cluster.running().contains(&guest) {
            self.say(&format!("node {guest} joins"));
            self.cluster.start(guest)?;
            self.wait_until_whole()?;
            return Ok(vec![guest]);
        }
        self.say(&format!("node {guest} is drained"));
        let endpoint = self.cluster.endpoints()[guest].to_string();
        let others: Vec<usize> =
            self.cluster.running().into_iter().filter(|&other| other != guest).collect();
        // Waits until it is empty.
        self.try_until_done(&others, &["drain", &endpoint])?;
        let took = self.cluster.end(guest)?;
        self.say(&format!("node {guest} was empty, and has ended after {took:.1?}"));
        self.try_until_done(&others, &["remove", &endpoint])?;
        self.cluster.wipe(guest)?;
        Ok(vec![guest])
    }

    fn fill(&mut self) -> Result<Vec<usize>> {
        const PIPELINE: u64 = 32;
        self.say("the nodes are filled");
        let (mut client, value) = (self.cluster.client(0, WHOLE_MAX)?, vec![b'v'; 8000]);
        for first in (0..2 * MAXMEMORY / value.len() as u64).step_by(PIPELINE as usize) {
            let mut requests = Vec::new();
            for key in (first..first + PIPELINE).map(|key| format!("filler:{key}")) {
                push_command(&[b"SET", key.as_bytes(), &value, b"EX", b"100000"], &mut requests);
            }
            client.send(&requests)?;
            (0..PIPELINE).try_for_each(|_| client.read().map(drop)).context("filling the nodes")?;
        }
        Ok(Vec::new())
    }

    fn throttle(&mut self) -> Result<Vec<usize>> {
        self.say("all nodes are throttled");
        let running = self.cluster.running();
        for _ in 0..THROTTLE_PERIODS {
            running.iter().try_for_each(|node| self.cluster.pause(*node))?;
            thread::sleep(THROTTLE.1);
            running.iter().try_for_each(|node| self.cluster.resume(*node))?;
            self.sleep(THROTTLE.0)?;
        }
        Ok(Vec::new())
    }

    fn scale_down(&mut self) -> Result<Vec<usize>> {
        let (endpoints, running) = (self.cluster.endpoints(), self.cluster.running());
        let guests: Vec<usize> = (self.cluster.founders()..endpoints.len()).collect();
        self.say(&format!("nodes {guests:?} join"));
        let mut absent = guests.iter().filter(|guest| !running.contains(guest));
        absent.try_for_each(|guest| self.cluster.start(*guest))?;
        self.wait_until_whole()?;
        let took = self.cluster.end_together(&guests)?;
        self.say(&format!(
            "nodes {guests:?} were sent SIGTERM together, and exited after {took:.1?}"
        ));
        let founders = self.cluster.running();
        for &guest in &guests {
            self.try_until_done(&founders, &["remove", &endpoints[guest].to_string()])?;
            self.cluster.wipe(guest)?;
        }
        Ok(guests)
    }

    fn cut(&mut self, whole_node: bool, both_ways: bool) -> Result<Vec<usize>> {
        let node = self.any();
        let mut others: Vec<usize> =
            self.cluster.running().into_iter().filter(|&other| other != node).collect();
        if !whole_node {
            others = vec![others[self.random.below(others.len() as u64) as usize]];
        }
        // If only one direction is cut, this decides whether the node's outgoing or incoming packets are dropped.
        let is_mute = self.random.below(2) == 0;
        let mut cuts = Vec::new();
        for &other in &others {
            let (to, from) = (Cut { from: node, to: other }, Cut { from: other, to: node });
            cuts.extend((both_ways || is_mute).then_some(to));
            cuts.extend((both_ways || !is_mute).then_some(from));
        }
        self.cluster.cut(&cuts)?;
        let ways: Vec<String> =
            cuts.iter().map(|cut| format!("{} to {}", cut.from, cut.to)).collect();
        self.stay_away(&format!("dropping packets from {}", ways.join(", ")))?;
        self.cluster.cut(&[])?;
        Ok(if whole_node { vec![node] } else { vec![node, others[0]] })
    }

    /// Tries the running nodes in turn until one carries out the command.
    fn try_until_done(&mut self, nodes: &[usize], words: &[&str]) -> Result<()> {
        let began = Instant::now();
        for &node in nodes.iter().cycle() {
            self.cluster.check()?;
            match self.cluster.command(node, words) {
                Ok(_) => return Ok(()),
                Err(error) if began.elapsed() > WHOLE_MAX => return Err(error),
                Err(_) => thread::sleep(LOOK),
            }
        }
        bail!("no node is available for the command")
    }

    fn any(&mut self) -> usize {
        self.any_but(None)
    }

    fn any_but(&mut self, spared: Option<usize>) -> usize {
        let mut running = self.cluster.running();
        running.retain(|node| Some(*node) != spared);
        running[self.random.below(running.len() as u64) as usize]
    }

    pub fn leader(&self) -> Result<usize> {
        let status = self.status()?;
        let endpoint = status.leader_address().context("there is no Raft leader")?;
        let endpoints = self.cluster.endpoints();
        let node = endpoints.iter().position(|address| address.to_string() == endpoint);
        node.with_context(|| {
            format!("{endpoint} is the Raft leader, but is not one of these nodes")
        })
    }

    fn stay_away(&mut self, what: &str) -> Result<()> {
        // As often short as long.
        let (least, most) = self.away_ms;
        let ms = least as f64 * (most as f64 / least as f64).powf(self.random.unit());
        let away = Duration::from_millis(ms as u64);
        self.say(&format!("{what} for {away:.1?}"));
        self.sleep(away)
    }

    /// Notices a node that ends meanwhile.
    pub fn sleep(&mut self, time: Duration) -> Result<()> {
        let until = Instant::now() + time;
        while Instant::now() < until {
            self.cluster.check()?;
            signals::check()?;
            thread::sleep(LOOK.min(until.saturating_duration_since(Instant::now())));
        }
        Ok(())
    }

    fn say(&self, what: &str) {
        eprintln!("{:7.1} s  {what}", self.clock.now() as f64 / 1e9);
    }
}
