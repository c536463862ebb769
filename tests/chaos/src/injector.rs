//! This module injects faults into real nodes, and waits for the cluster to recover.
//!
//! The founders and one guest are the *regular* nodes, at which clients connect. A drain removes any one of them, and a
//! join brings that one back. The other guests run only while the cluster is scaled up and down.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use ringlane_perf::{protocol::push_command, signals, zipf::Random};

use crate::{
    cache::FILLER_BYTES,
    faults::{Event, Fault},
    load::Clock,
    network::Cut,
    nodes::Cluster,
    status::{NodeStatus, Status},
    variant::MAXMEMORY,
};

/// How long a cluster may take after the last fault to become fully replicated.
pub const WHOLE_MAX: Duration = Duration::from_secs(60);
/// A throttled node alternately runs for the first duration and is paused for the second.
const THROTTLE: (Duration, Duration) = (Duration::from_millis(25), Duration::from_millis(75));
const THROTTLE_PERIODS: u32 = 50;
/// A stall is longer than writes wait for replicas, and shorter than a lease.
const STALL: Duration = Duration::from_millis(1800);
const REPAIR_MS_MAX: u64 = 2000;
const COPIES: u64 = 3;
const PIPELINE: u64 = 32;
const LOOK: Duration = Duration::from_millis(100);

/// The nodes among which a fault chooses its victim.
#[derive(Clone, Copy, Debug)]
enum Target {
    Any,
    Leader,
    /// Not the Raft leader.
    Follower,
    /// A node with primaries. In `spread`, that is any node.
    Primary,
    /// A node with replicas and no primaries.
    Replica,
}

/// Injects faults into a cluster.
pub struct FaultInjector<'a> {
    pub cluster: &'a mut Cluster,
    pub random: Random,
    pub clock: Clock,
    /// The minimum and maximum time for which a node or a link stays down.
    pub away_ms: (u64, u64),
}

impl<'a> FaultInjector<'a> {
    /// Starts the cluster, and waits until it is fully replicated.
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

    /// Waits as the manual tells an operator to: with `status --wait` at the node that started last.
    pub fn wait_until_stable(&self) -> Result<()> {
        let newest = *self.cluster.by_age().last().context("no node is running")?;
        self.cluster.command(newest, &["status", "--wait"]).map(drop)
    }

    /// Returns the cluster status from the first running node that answers.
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

    /// The number of regular nodes.
    pub fn regulars(&self) -> usize {
        self.cluster.founders() + 1
    }

    /// Returns the event for a fault that begins now.
    pub fn open(&self, fault: Fault) -> Event {
        let running = self.cluster.running();
        let absent = (0..self.cluster.endpoints().len()).filter(|node| !running.contains(node));
        Event { absent: absent.collect(), ..Event::new(fault, self.clock.now()) }
    }

    /// Injects the event's fault, waits a while, and repairs it. The event is filled in along the way, so it is partly
    /// complete after an error.
    pub fn strike(&mut self, event: &mut Event) -> Result<()> {
        match event.fault {
            Fault::Idle => Ok(()),
            Fault::Fill => self.fill(),
            Fault::Restart => self.restart(event),
            Fault::Join => self.join(event),
            Fault::Drain => self.drain(event),
            Fault::ScaleDown => self.scale_down(event),
            Fault::KillLeader => self.kill(event, Target::Leader),
            Fault::KillFollower | Fault::Wipe => self.kill(event, Target::Follower),
            Fault::KillPrimary => self.kill(event, Target::Primary),
            Fault::KillReplica => self.kill(event, Target::Replica),
            Fault::KillAll => self.kill_all(),
            Fault::StallAndKill => self.stall_and_kill(event),
            Fault::Pause => self.pause(event, Target::Any),
            Fault::PauseLeader => self.pause(event, Target::Leader),
            Fault::PauseFollower => self.pause(event, Target::Follower),
            Fault::PausePrimary => self.pause(event, Target::Primary),
            Fault::PauseReplica => self.pause(event, Target::Replica),
            Fault::Throttle => self.throttle(),
            Fault::CutLink | Fault::CutLinkOneWay | Fault::CutNode | Fault::CutNodeOneWay => {
                self.cut(event)
            }
        }?;
        self.cluster.check()
    }

    fn fill(&mut self) -> Result<()> {
        self.say("the nodes are filled");
        let running = self.cluster.running();
        // Less than this fits, because `maxmemory` also covers the process itself.
        let bytes = MAXMEMORY * running.len() as u64 / COPIES;
        let mut client = self.cluster.client(running[0], WHOLE_MAX)?;
        let value = vec![b'v'; FILLER_BYTES];
        for first in (0..bytes / FILLER_BYTES as u64).step_by(PIPELINE as usize) {
            let mut requests = Vec::new();
            for key in (first..first + PIPELINE).map(|key| format!("filler:{key}")) {
                push_command(&[b"SET", key.as_bytes(), &value, b"EX", b"100000"], &mut requests);
            }
            client.send(&requests)?;
            (0..PIPELINE).try_for_each(|_| client.read().map(drop)).context("filling the nodes")?;
        }
        Ok(())
    }

    fn restart(&mut self, event: &mut Event) -> Result<()> {
        let node = self.cluster.by_age()[0];
        self.note_roles(event)?;
        event.victims.push(node);
        self.stop_victims(event)?;
        // On average, one node of a rolling restart stays down for a while. The others restart at once.
        if self.random.below(self.cluster.founders() as u64) == 0 {
            self.stay_away(&format!("node {node} stays away"))?;
        }
        self.cluster.start(node)
    }

    fn join(&mut self, event: &mut Event) -> Result<()> {
        let node = self.absent_regular().context("a second join needs a drain before it")?;
        self.say(&format!("node {node} joins"));
        event.victims.push(node);
        self.cluster.start(node)
    }

    fn drain(&mut self, event: &mut Event) -> Result<()> {
        ensure!(self.absent_regular().is_none(), "a drain needs a join before it");
        let node = self.aim(event, Target::Primary)?;
        self.say(&format!("node {node} is drained"));
        // The command returns when the node is empty.
        self.ask_others(node, &["drain", &self.cluster.endpoints()[node].to_string()])?;
        self.stop_victims(event)?;
        self.remove_victims(event)
    }

    fn scale_down(&mut self, event: &mut Event) -> Result<()> {
        let absent = self.absent_regular();
        event.victims.push(absent.unwrap_or(self.regulars() - 1));
        event.victims.extend(self.regulars()..self.cluster.endpoints().len());
        self.say(&format!("nodes {:?} join", event.absent));
        event.absent.iter().try_for_each(|node| self.cluster.start(*node))?;
        self.wait_until_whole()?;
        self.note_roles(event)?;
        self.stop_victims(event)?;
        self.remove_victims(event)
    }

    fn stop_victims(&mut self, event: &mut Event) -> Result<()> {
        self.say(&format!("SIGTERM is sent to nodes {:?}", event.victims));
        let stopping = event.stopping.insert(self.clock.now()..u64::MAX);
        let took = self.cluster.end_together(&event.victims)?;
        stopping.end = self.clock.now();
        self.say(&format!("nodes {:?} have exited after {took:.1?}", event.victims));
        Ok(())
    }

    fn remove_victims(&mut self, event: &Event) -> Result<()> {
        event.victims.iter().try_for_each(|&node| {
            self.ask_others(node, &["remove", &self.cluster.endpoints()[node].to_string()])?;
            self.cluster.wipe(node)
        })
    }

    fn kill(&mut self, event: &mut Event, target: Target) -> Result<()> {
        let node = self.aim(event, target)?;
        let before = self.status()?;
        self.cluster.kill(node)?;
        self.stay_away(&format!("node {node} is killed"))?;
        if event.fault != Fault::Wipe {
            return self.cluster.start(node);
        }
        self.cluster.wipe(node)?;
        self.cluster.start(node)?;
        // The member that had this address will not return.
        let endpoint = self.cluster.endpoints()[node].to_string();
        let lost = before.member_at(&endpoint);
        let lost = lost.with_context(|| format!("{endpoint} was in no cluster"))?;
        self.ask_others(node, &["remove", &lost.node])
    }

    fn stall_and_kill(&mut self, event: &mut Event) -> Result<()> {
        let node = self.aim(event, Target::Primary)?;
        let (others, owners) = (self.others(node), self.cluster.owners()?);
        let keys = (0..u16::MAX).map(|key| format!("filler:{key}"));
        let (mut requests, value) = (Vec::new(), vec![b'v'; FILLER_BYTES]);
        let endpoint = self.cluster.endpoints()[node];
        let is_own = |key: &String| owners.endpoints[owners.of(key.as_bytes())] == endpoint;
        for key in keys.filter(is_own).take(PIPELINE as usize) {
            push_command(&[b"SET", key.as_bytes(), &value, b"EX", b"100000"], &mut requests);
        }
        let mut client = self.cluster.client(node, STALL)?;
        self.say(&format!("nodes {others:?} stall"));
        others.iter().try_for_each(|other| self.cluster.pause(*other))?;
        let until = Instant::now() + STALL;
        // The primary may lose its lease, which ends the stall early.
        while Instant::now() < until
            && client.send(&requests).is_ok()
            && (0..PIPELINE).all(|_| client.read().is_ok())
        {}
        others.iter().try_for_each(|other| self.cluster.resume(*other))?;
        let repair = Duration::from_millis(self.random.below(REPAIR_MS_MAX));
        self.sleep(repair)?;
        self.cluster.kill(node)?;
        self.say(&format!("node {node} is killed, and starts again"));
        self.cluster.start(node)
    }

    /// Kills and restarts all nodes. The event lists no victims, so that the clients of all nodes count for the outage.
    fn kill_all(&mut self) -> Result<()> {
        let running = self.cluster.running();
        // Pausing them first keeps the last nodes from reacting to the end of the first.
        running.iter().try_for_each(|node| self.cluster.pause(*node))?;
        running.iter().try_for_each(|node| self.cluster.kill(*node))?;
        self.stay_away("all nodes are killed")?;
        running.iter().try_for_each(|node| self.cluster.start(*node))?;
        self.wait_until_whole().map(drop)
    }

    fn pause(&mut self, event: &mut Event, target: Target) -> Result<()> {
        let node = self.aim(event, target)?;
        self.cluster.pause(node)?;
        self.stay_away(&format!("node {node} is paused"))?;
        self.cluster.resume(node)
    }

    fn throttle(&mut self) -> Result<()> {
        self.say("all nodes are throttled");
        let running = self.cluster.running();
        for _ in 0..THROTTLE_PERIODS {
            running.iter().try_for_each(|node| self.cluster.pause(*node))?;
            thread::sleep(THROTTLE.1);
            running.iter().try_for_each(|node| self.cluster.resume(*node))?;
            self.sleep(THROTTLE.0)?;
        }
        Ok(())
    }

    fn cut(&mut self, event: &mut Event) -> Result<()> {
        let node = self.aim(event, Target::Any)?;
        let mut others = self.others(node);
        if matches!(event.fault, Fault::CutLink | Fault::CutLinkOneWay) {
            others = vec![others[self.random.below(others.len() as u64) as usize]];
            event.victims.push(others[0]);
        }
        let both_ways = matches!(event.fault, Fault::CutLink | Fault::CutNode);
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
        self.cluster.cut(&[])
    }

    /// Picks a random victim that matches `target`, and adds it to the event.
    fn aim(&mut self, event: &mut Event, target: Target) -> Result<usize> {
        let mut nodes = self.cluster.running();
        // A fault that may hit any node needs no roles, so it can be injected before the cluster can report its status.
        if !matches!(target, Target::Any) {
            let members = self.note_roles(event)?;
            let fits = |(node, member): &(usize, NodeStatus)| match target {
                Target::Any => true,
                Target::Leader => event.leader == Some(*node),
                Target::Follower => event.leader != Some(*node),
                Target::Primary => member.leads > 0,
                Target::Replica => member.leads == 0 && member.copies > 0,
            };
            nodes = members.into_iter().filter(fits).map(|(node, _)| node).collect();
            ensure!(!nodes.is_empty(), "no node has the role for \"{}\"", event.fault.name());
            // In `single`, prefer the primary, because losing it is the hardest case.
            if event.primary.is_some_and(|primary| nodes.contains(&primary)) {
                nodes = Vec::from_iter(event.primary);
            }
        }
        let node = nodes[self.random.below(nodes.len() as u64) as usize];
        event.victims.push(node);
        Ok(node)
    }

    /// Notes the Raft leader and the primary in the event, and returns the status of each running node.
    fn note_roles(&self, event: &mut Event) -> Result<Vec<(usize, NodeStatus)>> {
        let (status, endpoints) = (self.status()?, self.cluster.endpoints());
        let member =
            |node: usize| Some((node, status.member_at(&endpoints[node].to_string())?.clone()));
        let members: Vec<_> = self.cluster.running().into_iter().filter_map(member).collect();
        let leader = members.iter().find(|(_, it)| status.leader.as_ref() == Some(&it.node));
        let primary = members.iter().find(|(_, it)| status.is_single() && it.leads > 0);
        (event.leader, event.primary) = (leader.map(|it| it.0), primary.map(|it| it.0));
        Ok(members)
    }

    fn absent_regular(&self) -> Option<usize> {
        let running = self.cluster.running();
        (0..self.regulars()).find(|node| !running.contains(node))
    }

    fn others(&self, node: usize) -> Vec<usize> {
        self.cluster.running().into_iter().filter(|&other| other != node).collect()
    }

    /// Tries the running nodes other than this one in turn, until one carries out the command.
    fn ask_others(&mut self, node: usize, words: &[&str]) -> Result<()> {
        let began = Instant::now();
        for other in self.others(node).into_iter().cycle() {
            self.cluster.check()?;
            match self.cluster.command(other, words) {
                Ok(_) => return Ok(()),
                Err(error) if began.elapsed() > WHOLE_MAX => return Err(error),
                Err(_) => thread::sleep(LOOK),
            }
        }
        bail!("no node is available for the command")
    }

    fn stay_away(&mut self, what: &str) -> Result<()> {
        // The duration is log-uniform, so that short outages are as likely as long ones.
        let (least, most) = self.away_ms;
        let ms = least as f64 * (most as f64 / least as f64).powf(self.random.unit());
        let away = Duration::from_millis(ms as u64);
        self.say(&format!("{what} for {away:.1?}"));
        self.sleep(away)
    }

    /// Sleeps for `time`, but fails early if a node exits unexpectedly or the run is interrupted.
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
