//! This file schedules a simulated run. Each round writes the tagged keys, disturbs the cluster while clients send
//! commands, lets it recover, and reads all keys.

use std::io::Read;

use fastrand::Rng;
use ringlane_base::LaneId;
use ringlane_cluster_core::Step;
use ringlane_cluster_core::interface::Carries;
use ringlane_io::listeners::PortKind;
use ringlane_resp::Value;

use super::cluster::{Cluster, NODES, node_of, shards};
use super::origin::Origin;
use super::promises::{Command, LOST_WRITE, Promises, items, read_delivered, rows, users};
use crate::lane::turn::cluster_tests::Client;
use crate::lane::turn::harness::member;

const ROUNDS: usize = 5;
const CLIENTS: usize = 16;
const STEPS_PER_TICK: usize = 16;
/// The steps within which anything that is awaited must happen.
const STEPS_MAX: usize = 400 * STEPS_PER_TICK;

type Checked = Result<(), String>;

struct Caller {
    client: Client,
    received: Vec<u8>,
    unanswered: Option<Command>,
}

pub struct World {
    random: Rng,
    lanes: u16,
    cluster: Cluster,
    origin: Origin,
    promises: Promises,
    callers: Vec<Caller>,
    steps: usize,
    history: Vec<String>,
}

impl World {
    pub fn new(seed: u64) -> Self {
        let mut random = Rng::with_seed(seed);
        let lanes = random.u16(1..=2);
        let mut cluster = Cluster::new(lanes);
        let connect = |at| Caller {
            client: cluster.nodes.client_of(
                at % NODES,
                LaneId(random.u16(..lanes)),
                PortKind::Main,
            ),
            received: Vec::new(),
            unanswered: None,
        };
        Self {
            callers: (0..CLIENTS).map(connect).collect(),
            random,
            lanes,
            cluster,
            origin: Origin::default(),
            promises: Promises::default(),
            steps: 0,
            history: Vec::new(),
        }
    }

    pub fn history(&self) -> String {
        self.history.join("\n")
    }

    fn note(&mut self, event: &str) {
        self.history.push(format!("{}: {event}", self.steps));
    }

    pub fn run(&mut self) -> Checked {
        self.add_replicas();
        self.settle()?;
        for _ in 0..ROUNDS {
            for (at, key) in items().into_iter().enumerate() {
                let command = self.promises.write_item(key);
                self.send(at, command);
            }
            for (at, key) in (items().len()..).zip(users()) {
                let command = self.promises.write_user(&key);
                self.send(at, command);
            }
            self.settle()?;
            self.work(20)?;
            self.disturb()?;
            self.cluster.heal();
            self.note("the cluster heals");
            self.work(20)?;
            self.settle()?;
            for (at, key) in items().into_iter().chain(rows()).enumerate() {
                self.send(at, self.promises.read(&key));
            }
            for (at, key) in (items().len() + rows().len()..).zip(users()) {
                self.send(at, read_delivered(&key, &self.origin));
            }
            self.settle()?;
        }
        self.check_origin()
    }

    /// Gives each node a replica of the shards that it lacks.
    fn add_replicas(&mut self) {
        for shard in shards() {
            for node in 0..NODES {
                self.cluster.propose(shard, Step::Add(member(node, self.random.u16(..self.lanes))));
            }
        }
    }

    fn disturb(&mut self) -> Checked {
        let shard = self.random.choice(shards()).unwrap();
        let row = self.cluster.row(shard);
        let primary = row.primary.unwrap();
        let replicas: Vec<_> = row.assignments.iter().filter(|it| it.member != primary).collect();
        let replica = self.random.choice(replicas).unwrap().member;
        match self.random.u8(..7) {
            0 => self.cut(node_of(primary), Carries::Requests),
            1 => {
                self.note(&format!("{shard:?} is handed over to {replica:?}"));
                self.cluster.propose(shard, Step::Prefer(replica));
            }
            2 => {
                let to = member(node_of(replica), self.random.u16(..self.lanes));
                self.note(&format!("{shard:?} moves to {to:?} with a full sync"));
                self.cluster.propose(shard, Step::Leave(replica));
                self.settle()?;
                self.cluster.propose(shard, Step::Add(to));
                self.cluster.propose(shard, Step::Prefer(to));
            }
            _ => self.fail_over(node_of(primary))?,
        }
        self.work(40)
    }

    /// Cuts a node off from its replicas, lets it serve for a while, and then fails it over.
    fn fail_over(&mut self, node: usize) -> Checked {
        self.cut(node, Carries::Shards);
        self.work(80)?;
        if self.random.bool() {
            self.cut(node, Carries::Requests);
        }
        self.note(&format!("node {node} is deposed"));
        self.cluster.depose(node);
        self.wait_for("a promotion", |world| world.cluster.has_primaries())
    }

    fn cut(&mut self, node: usize, carries: Carries) {
        self.note(&format!("node {node} loses its links for {carries:?}"));
        self.cluster.cut(node, carries);
    }

    fn check_origin(&mut self) -> Checked {
        self.wait_for("the deliveries", |world| {
            let mut lanes = world.cluster.nodes.nodes.iter().flat_map(|node| &node.lanes);
            lanes.all(|lane| {
                let store = &lane.state.store;
                lane.state.storage.caching.deliveries().count() == 0
                    && !store.is_marking()
                    && !store.caching().has_events()
            })
        })?;
        self.origin.store_late_writes();
        let is_lost = |key: &String| {
            self.promises.is_outdated(key, self.origin.value(key.as_bytes()).map(|it| &it[..]))
        };
        rows().into_iter().find(is_lost).map_or(Ok(()), |key| Err(format!("{LOST_WRITE}: {key}")))
    }

    /// Lets the clients send commands for a random number of steps below `steps_max`.
    fn work(&mut self, steps_max: usize) -> Checked {
        for _ in 0..self.random.usize(..steps_max) {
            let at = self.random.usize(..CLIENTS);
            if self.callers[at].unanswered.is_none() {
                let command = if at == 0 {
                    self.promises.draw_for_class(&mut self.random)
                } else {
                    self.promises.draw(&mut self.random, &self.origin)
                };
                self.send(at, command);
            }
            self.step()?;
        }
        Ok(())
    }

    fn send(&mut self, at: usize, command: Command) {
        self.note(&format!("client {at} sends {}", command.0));
        self.callers[at].client.send(&command.0);
        self.callers[at].unanswered = Some(command);
    }

    fn settle(&mut self) -> Checked {
        self.wait_for("the replies", |world| {
            world.callers.iter().all(|it| it.unanswered.is_none())
        })?;
        self.wait_for("the replicas", |world| world.cluster.is_settled())
    }

    fn wait_for(&mut self, what: &str, has_happened: impl Fn(&Self) -> bool) -> Checked {
        for _ in 0..STEPS_MAX {
            if has_happened(self) {
                return Ok(());
            }
            self.step()?;
        }
        self.note(&format!("{:?}", shards().map(|shard| self.cluster.row(shard))));
        Err(format!("the wait for {what} does not end"))
    }

    /// Advances the lanes, the control plane, the origin and the clients by one step.
    fn step(&mut self) -> Checked {
        self.steps += 1;
        if self.steps.is_multiple_of(STEPS_PER_TICK) {
            self.cluster.tick();
        }
        for lane in self.cluster.nodes.lanes() {
            for _ in 0..self.random.u8(..3) {
                lane.store_is_due = true;
                lane.turn().expect("the ring works");
                lane.upkeep();
            }
        }
        self.cluster.decide();
        self.cluster.show(self.random.usize(..NODES));
        self.origin.step(&mut self.cluster.nodes, &mut self.random);
        (0..CLIENTS).try_for_each(|at| self.receive(at))
    }

    fn receive(&mut self, at: usize) -> Checked {
        let (caller, mut bytes) = (&mut self.callers[at], [0; 256]);
        if caller.unanswered.is_none() {
            return Ok(());
        }
        let count = caller.client.0.read(&mut bytes).unwrap_or(0);
        caller.received.extend(&bytes[..count]);
        let Some((reply, length)) = Value::parse(&caller.received).unwrap() else { return Ok(()) };
        let (line, meaning) = caller.unanswered.take().unwrap();
        let event = format!("client {at} gets {} for {line}", caller.received.escape_ascii());
        assert_eq!(std::mem::take(&mut caller.received).len(), length, "{event}");
        self.note(&event);
        self.promises.check(meaning, &reply).map_err(|fault| format!("{fault}: {event}"))
    }
}
