//! This module holds the lanes, the helper and the clients of one seed, and schedules their moves. A move is one step
//! of one of them, such as a lane's turn or a client's write.

mod expiry;
mod guests;
mod progress;
mod races;
mod scenarios;

use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;

use fastrand::Rng;
use ringlane_base::Owners;
use ringlane_cluster_core::Topology;
use ringlane_resp::Value;
use ringlane_store::TestDisk;
use socket2::SockRef;

pub use self::scenarios::PASSED;
use ringlane_io::clock;
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::TICK_MS;

use super::client::Client;
use super::contention::Scenario;
use super::history::{self, Event, Guarantee};
use super::model::{Call, Model, Request, SUBSCRIBERS, Word, key_positions};
use super::replica;
use super::workload::{CHANNELS, ORDER_SEED, Workload, words};
use crate::lane::turn::harness::{
    Node, Nodes, Setup, add_cold_file, connect, leaked_state, would_sleep,
};
use crate::offload::helpers::{OffloadHelpers, OffloadWorker, Order};
use crate::shared::state::Shared;

/// In the seeds with this bit, every string is cold, and the disk completes its jobs late and in any order.
pub const COLD_SEED: u64 = 1 << 33;
/// In the seeds with this bit, lanes run the turns of sleeping lanes, and scripts use their stores.
pub const GUEST_SEED: u64 = 1 << 30;
/// With this bit, the client budget is one byte, and nearly all replies exceed their allowance.
pub const BUDGET_SEED: u64 = 1 << 29;
const ROUNDS: usize = 4;
const CLIENTS_MAX: usize = 5;

/// The states of the replica in one round that are checked against the history.
const REPLICA_STATES_MAX: usize = 6;
/// The number of random moves without client I/O after which scheduling switches to round robin.
const IDLE_MOVES_MAX: usize = 150;
/// The number of round-robin passes within which all work must end.
const MOVES_MAX: usize = 50_000;
/// The number of ticks without work after which the server counts as idle. Together they exceed any timeout.
const QUIET_TICKS: usize = 4;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Summary {
    pub rounds: usize,
    /// Rounds whose history was too hard to check.
    pub undecided: usize,
    /// The values that clients have got from the disk.
    pub cold_hits: u64,
    pub guest_turns: u64,
    /// A hash of all requests and replies, with their times.
    pub trace: u64,
}

#[derive(Clone, Copy)]
enum Move {
    Write,
    Read,
    Turn(usize),
    Upkeep(usize),
    Helper,
    Replica,
    Disk(usize),
    Disturb(usize),
}

pub struct World {
    random: Rng,
    /// The server and, if it is replicated, its replica.
    cluster: Nodes,
    /// The round in which the replica is added.
    replica_round: Option<usize>,
    /// The states that the replica has had in this round, with their times.
    replica_states: Vec<(u64, Value)>,
    worker: OffloadWorker,
    /// One disk for each lane, or none if the seed has no cold values.
    disks: Vec<TestDisk>,
    orders: flume::Receiver<Box<Order>>,
    workload: Workload,
    scenario: Option<Scenario>,
    /// All clients take part, and write long fragments.
    is_busy: bool,
    /// How often the tracking client has checked its cache in this round.
    cache_checks: usize,
    /// The moves to choose from, each repeated according to its weight.
    moves: Vec<Move>,
    /// Each write or read becomes a disconnection with a probability of one in this number.
    disconnection_odds: u32,
    now: u64,
    clients: Vec<Client>,
    subscribers: Vec<Client>,
    /// The events of this round whose clients have disconnected, and its evictions.
    events: Vec<Event>,
}

impl World {
    pub fn new(seed: u64, is_replicated: bool) -> Self {
        let mut random = Rng::with_seed(seed);
        let scenario = Scenario::of(seed);
        let lanes = [1, 2, 2, 3, 4, 4][random.usize(usize::from(scenario.is_some())..6)];
        let elements = ["1", "2", "4", "1024"][random.usize(..4)];
        // Jumps of the simulated clock must not make scripts time out.
        let mut settings =
            vec![("aside-elements", elements), ("script-time-limit", "0"), ("databases", "1")];
        settings.extend(is_replicated.then_some(("join", "127.0.0.1")));
        settings.push(("cold-read-timeout", "60000"));
        let setup = Setup { lanes, settings: &settings, has_helpers: true };
        let (helpers, orders) = OffloadHelpers::without_threads();
        let assign_owners = |shared: &mut Shared| {
            if random.bool() && scenario.is_none() {
                shared.owners = Arc::new(Owners::in_stripes(lanes));
            }
        };
        let mut node = Node::without_ticks(&setup, assign_owners, |_, _| Some(helpers));
        let cold_lanes = node.lanes.iter_mut().filter(|_| seed & COLD_SEED != 0);
        let disks: Vec<TestDisk> =
            cold_lanes.map(|lane| add_cold_file(lane, random.u64(..))).collect();
        if seed & GUEST_SEED != 0 {
            node.lanes.iter_mut().for_each(guests::force);
        }
        if seed & BUDGET_SEED != 0 {
            node.shared.memory.client_budget().set_limit(1);
            let short_bytes = [0, 16, 2000][random.usize(..3)];
            for lane in &mut node.lanes {
                lane.state.clients.client_memory.lower_limits(short_bytes);
                lane.state.tasks.deferred.set_unasked_bytes([1, 100, 1000][random.usize(..3)]);
            }
        }
        let worker = OffloadWorker::new(&node.shared, 1);
        let cluster = if is_replicated {
            let setup = Setup { lanes: random.u16(1..=3), ..setup };
            Nodes::single(vec![node, Node::without_ticks(&setup, |_| {}, |_, _| None)])
        } else {
            Nodes { nodes: vec![node], table: Topology::default(), version: 0 }
        };
        let of_lanes = (0..usize::from(lanes)).flat_map(|at| [Move::Turn(at), Move::Upkeep(at)]);
        let is_disturbed = matches!(scenario, Some(Scenario::Eviction | Scenario::Full));
        let kinds = [Move::Write, Move::Write, Move::Read, Move::Helper]
            .into_iter()
            .chain(of_lanes)
            .chain((0..disks.len()).map(Move::Disk))
            .chain((0..usize::from(lanes)).filter(|_| is_disturbed).map(Move::Disturb))
            .chain(is_replicated.then_some(Move::Replica));
        Self {
            moves: kinds.flat_map(|kind| vec![kind; [1, 3, 8][random.usize(..3)]]).collect(),
            disconnection_odds: [u32::MAX, u32::MAX, 400, 60][random.usize(..4)],
            disks,
            worker,
            replica_round: is_replicated.then(|| random.usize(..2)),
            replica_states: Vec::new(),
            workload: Workload::new(random.fork())
                .favour_reads(seed)
                .favour_one_slot(seed)
                .favour_order(seed)
                .favour_ranges(seed)
                .contend(seed),
            scenario,
            is_busy: scenario.is_some() || seed & ORDER_SEED != 0,
            cache_checks: 0,
            random,
            cluster,
            orders,
            now: 0,
            clients: Vec::new(),
            subscribers: Vec::new(),
            events: Vec::new(),
        }
    }

    pub fn run(mut self) -> Result<Summary, String> {
        if self.replica_round.is_some() {
            self.run_until_idle()?;
        }
        let has_scenario = self.scenario.is_some();
        if has_scenario {
            self.add_tracker();
        } else {
            self.add_subscribers();
        }
        self.run_until_idle()?;
        let (mut model, mut summary, mut trace) =
            (Model::default(), Summary::default(), DefaultHasher::new());
        while summary.rounds < ROUNDS && summary.undecided == 0 {
            if self.replica_round == Some(summary.rounds) {
                replica::attach(&mut self.cluster);
            }
            let mut events = self.play_round()?;
            if has_scenario {
                self.complete_events(&mut events);
            }
            let messages = self.check_messages(&events)?;
            // Fetches of cold values, evictions and INVALIDATE MATCH are not ordered by sequence numbers, so with them
            // only the order for each key is guaranteed.
            let is_ordered = self.disks.is_empty()
                && !matches!(self.scenario, Some(Scenario::Eviction | Scenario::Invalidation));
            let guarantee = match self.scenario {
                _ if !is_ordered => Guarantee::ByKey,
                Some(Scenario::Full) => Guarantee::ShortOfMemory,
                _ => Guarantee::of(&events),
            };
            let mut after = history::check(&model, &events, guarantee, &messages)?;
            if self.replica_round.is_some_and(|round| round <= summary.rounds) {
                self.add_replica_states(&mut events)?;
                // The replica follows the stream, whose order may differ from that of the blocks, so check only the
                // order for each key.
                events.iter_mut().for_each(history::Event::narrow_pop);
                after = history::check(&model, &events, Guarantee::ByKey, &[])?;
            }
            history::describe(&events).hash(&mut trace);

            summary.rounds += 1;
            match after {
                Some(after) => model = after,
                None => summary.undecided += 1,
            }
            model.end_round();
        }
        self.clients.clear();
        self.subscribers.clear();
        self.run_until_idle()?;
        if let Some(what) = self.cluster.nodes[0].lanes.iter().find_map(leaked_state) {
            return Err(format!("{what} after all clients have left"));
        }
        if !self.cluster.nodes[0].shared.permit.try_take() {
            return Err("the permit stays taken".to_owned());
        }
        summary.cold_hits =
            self.cluster.nodes[0].lanes.iter().map(|lane| lane.state.store.stats().cold.hits).sum();
        summary.guest_turns = self.cluster.nodes[0]
            .lanes
            .iter()
            .map(|lane| lane.state.metrics.stats.guest_turns)
            .sum();
        Ok(Summary { trace: trace.finish(), ..summary })
    }

    fn add_subscribers(&mut self) {
        for _ in 0..SUBSCRIBERS {
            let mut subscriber = self.connect();
            for name in CHANNELS {
                subscriber.queue(command(&format!("SUBSCRIBE {name}")));
            }
            self.subscribers.push(subscriber);
        }
    }

    /// Adds some states of the replica to a round, as reads that began before it. The last must equal the primary's.
    fn add_replica_states(&mut self, events: &mut Vec<Event>) -> Result<(), String> {
        let mut states = std::mem::take(&mut self.replica_states);
        let last = states.pop().map(|(_, state)| state);
        if last.as_ref() != events.last().and_then(|it| it.reply.as_ref()).map(|(_, state)| state) {
            return Err(format!("the replica differs\n{last:?}\n{}", history::describe(events)));
        }
        while states.len() > REPLICA_STATES_MAX {
            states.remove(self.random.usize(..states.len()));
        }
        let read = |state| Event {
            connection: usize::MAX,
            request: self.workload.snapshot(),
            sent_at: 0,
            reply: Some(state),
        };
        events.extend(states.into_iter().map(read));
        Ok(())
    }

    /// Lets the replica catch up, if there is one, and notes its state. Returns whether it had anything to do.
    fn move_replica(&mut self) -> bool {
        let Some(node) = self.cluster.nodes.get_mut(1) else { return false };
        let has_moved = replica::catch_up(node);
        let state = replica::read(node, &self.workload.snapshot());
        let state =
            state.filter(|state| self.replica_states.last().is_none_or(|(_, last)| last != state));
        self.replica_states.extend(state.map(|state| (self.now, state)));
        self.cluster.decide_asked() || has_moved
    }

    /// Connects a client to a random lane.
    fn connect(&mut self) -> Client {
        let at = self.random.usize(..self.cluster.nodes[0].lanes.len());
        self.connect_to(at)
    }

    /// Connects a client to the lane `at`, with the smallest send buffers that the kernel allows.
    fn connect_to(&mut self, at: usize) -> Client {
        let (lane, mut id) = (&mut self.cluster.nodes[0].lanes[at], 0);
        let stream = connect(lane, PortKind::Main, |session| id = session.id);
        let served = lane
            .state
            .clients
            .connections
            .iter()
            .find(|it| it.session.id == id)
            .expect("it is new");
        // SAFETY: the connection owns the descriptor and outlives this use.
        let server_end = unsafe { BorrowedFd::borrow_raw(served.socket()) };
        for end in [stream.as_fd(), server_end] {
            SockRef::from(&end).set_send_buffer_size(1).expect("it is a socket");
        }
        Client::new(id, stream)
    }

    /// Has each client send a pipeline, and then reads all keys.
    fn play_round(&mut self) -> Result<Vec<Event>, String> {
        if self.scenario == Some(Scenario::Tracking) {
            self.fill_cache()?;
        }
        let wanted = if self.is_busy { CLIENTS_MAX } else { self.random.usize(2..=CLIENTS_MAX) };
        while self.clients.len() < wanted {
            let client = self.connect();
            self.clients.push(client);
        }
        for client in &mut self.clients {
            client.writes_first = self.random.u8(..4) == 0;
            self.workload.pipeline().into_iter().for_each(|request| client.queue(request));
        }
        loop {
            self.move_at_random()?;
            self.run_until_idle()?;
            self.close_unread_connections()?;
            let Some(waiting) = self.clients.iter().position(|client| !client.is_done()) else {
                break;
            };
            self.unblock(waiting)?;
        }
        if self.cluster.nodes[0].lanes.iter().any(|lane| lane.state.watchers.blocked.commands() > 0)
        {
            return Err("a command stays blocked after its client has left".to_owned());
        }
        let snapshot = self.ask(self.workload.snapshot())?;
        let mut events = std::mem::take(&mut self.events);
        events.extend(self.clients.iter_mut().flat_map(Client::take_events).chain([snapshot]));
        Ok(events)
    }

    /// Closes the connections whose disconnection the server has not noticed. That is a fault, unless it has stopped
    /// reading because a blocked command has too much input behind it, for the backlog or for the client budget.
    fn close_unread_connections(&mut self) -> Result<(), String> {
        for lane in &mut self.cluster.nodes[0].lanes {
            let is_here = |id| self.clients.iter().chain(&self.subscribers).any(|it| it.id == id);
            let left = lane.state.clients.connections.iter().filter(|it| !is_here(it.session.id));
            let left: Vec<_> = left
                .map(|it| {
                    let is_full = it.input.is_backlog_full() || it.lacks_memory();
                    (it.id, it.blocked.is_some() && is_full)
                })
                .collect();
            for (id, is_excused) in left {
                if !is_excused {
                    return Err("a connection stays after its client has left".to_owned());
                }
                lane.state.close(id);
            }
        }
        self.run_until_idle()
    }

    /// Unblocks a client that is still waiting for replies. It fails unless the client is blocked on empty lists.
    fn unblock(&mut self, at: usize) -> Result<(), String> {
        let client = &mut self.clients[at];
        let id = client.id;
        let is_blocked = self.cluster.nodes[0]
            .lanes
            .iter()
            .flat_map(|lane| lane.state.clients.connections.iter())
            .any(|it| it.session.id == id && it.blocked.is_some());
        if is_blocked && std::mem::take(&mut client.writes_first) {
            return Ok(());
        }
        let request = client.next_unanswered().cloned();
        let fault = format!("client {id} waits for ever\nfor {request:?}");
        let Some(Request::Single(Call::Command(blocked))) = request.filter(|_| is_blocked) else {
            return Err(fault);
        };
        let sources = if &*blocked[0] == "BLMOVE" { vec![1] } else { key_positions(&blocked) };
        let sources: Vec<&str> = sources.into_iter().map(|at| &*blocked[at]).collect();
        for (line, right) in
            [(format!("EXISTS {}", sources.join(" ")), 0), (format!("CLIENT UNBLOCK {id}"), 1)]
        {
            if self
                .ask(command(&line))?
                .reply
                .is_none_or(|(_, reply)| reply != Value::Integer(right))
            {
                return Err(format!("{fault}: {line} does not answer {right}"));
            }
        }
        Ok(())
    }

    /// Has a new client send one request.
    fn ask(&mut self, request: Request) -> Result<Event, String> {
        let mut client = self.connect();
        client.queue(request);
        self.clients.push(client);
        self.run_until_idle()?;
        let event = self.clients.pop().and_then(|mut client| client.take_events().pop());
        event
            .filter(|event| event.reply.is_some())
            .ok_or_else(|| "a new client waits for ever".to_owned())
    }

    fn move_at_random(&mut self) -> Result<(), String> {
        let mut idle = 0;
        while idle < IDLE_MOVES_MAX {
            self.now += 1;
            let next = self.moves[self.random.usize(..self.moves.len())];
            idle = if self.make(next)? { 0 } else { idle + 1 };
            if self.random.u8(..200) == 0 {
                self.tick();
            }
        }
        Ok(())
    }

    /// Makes one move. Returns whether a client has read or written.
    fn make(&mut self, next: Move) -> Result<bool, String> {
        match next {
            Move::Turn(lane) => {
                if self.cluster.nodes[0].lanes[lane].state.light_load.is_on() {
                    self.turn_among_sleepers(lane)?;
                } else {
                    self.turn(lane);
                }
                self.check_claimants(lane)?;
            }
            Move::Disturb(lane) => self.disturb(lane),
            Move::Upkeep(lane) => self.cluster.nodes[0].lanes[lane].upkeep(),
            Move::Helper => drop(self.help()),
            Move::Disk(lane) => drop(self.move_disk(lane)),
            Move::Replica => drop(self.move_replica()),
            Move::Write | Move::Read if self.clients.is_empty() => {}
            Move::Write | Move::Read => {
                let at = self.random.usize(..self.clients.len());
                if self.random.u32(..self.disconnection_odds) == 0 {
                    self.events.extend(self.clients.remove(at).take_events());
                } else if matches!(next, Move::Read) {
                    let has_read = self.clients[at].read(self.now)?;
                    if has_read && self.scenario == Some(Scenario::Tracking) {
                        self.check_cache()?;
                    }
                    return Ok(has_read);
                } else {
                    // Contention needs many commands at a time.
                    let least = if self.is_busy { 3 } else { 0 };
                    let bytes_max = [4, 50, 50, 200, 20_000][self.random.usize(least..5)];
                    return self.clients[at].write(self.random.usize(1..=bytes_max), self.now);
                }
            }
        }
        Ok(false)
    }

    fn turn(&mut self, lane: usize) {
        let lane = &mut self.cluster.nodes[0].lanes[lane];
        // A lane with upkeep to do does not sleep.
        lane.store_is_due = true;
        lane.turn().expect("the ring works");
    }

    /// Returns whether the lane's disk has had anything to do.
    fn move_disk(&mut self, lane: usize) -> bool {
        let store = &mut self.cluster.nodes[0].lanes[lane].state.store;
        self.disks.get_mut(lane).is_some_and(|disk| disk.step(store))
    }

    /// Runs the next job that is queued for the helper threads. Returns false if there is none.
    fn help(&mut self) -> bool {
        let order = self.orders.try_recv();
        order.map(|order| self.worker.carry_out(&self.cluster.nodes[0].shared, *order)).is_ok()
    }

    fn tick(&mut self) {
        clock::simulated::pass(TICK_MS);
        self.cluster.nodes[0].lanes.iter_mut().for_each(crate::lane::turn::Lane::tick);
    }

    /// Runs all components round robin until they are idle.
    fn run_until_idle(&mut self) -> Result<(), String> {
        let mut quiet = 0;
        for _ in 0..MOVES_MAX {
            self.now += 1;
            let (mut has_moved, mut has_work) = (self.help(), self.move_replica());
            for client in self.clients.iter_mut().chain(&mut self.subscribers) {
                has_moved |= client.write(usize::MAX, self.now)? | client.read(self.now)?;
            }
            for at in 0..self.cluster.nodes[0].lanes.len() {
                let input_count = self.cluster.nodes[0].lanes[at].input_count();
                self.turn(at);
                self.cluster.nodes[0].lanes[at].upkeep();
                has_moved |= self.cluster.nodes[0].lanes[at].input_count() != input_count;
                has_moved |= self.move_disk(at);
                has_work |= !would_sleep(&mut self.cluster.nodes[0].lanes[at]);
            }
            if has_moved || !self.orders.is_empty() {
                quiet = 0;
            } else if !has_work && quiet == QUIET_TICKS {
                return Ok(());
            } else if !has_work {
                quiet += 1;
                self.tick();
            }
        }
        let waiting = self.clients.iter().filter_map(Client::next_unanswered);
        let waiting: Vec<String> = waiting.map(Request::to_string).collect();
        Err(format!("the lanes never come to rest\nclients wait for {waiting:#?}"))
    }

    /// Checks that all subscribers have received the same messages, including every acknowledged one, and in the order
    /// in which each connection published them.
    fn check_messages(&mut self, events: &[Event]) -> Result<Vec<Word>, String> {
        let heard: Vec<Vec<Word>> =
            self.subscribers.iter_mut().map(|it| std::mem::take(&mut it.messages)).collect();
        let fault = || Err(format!("wrong messages\n{heard:?}\n{}", history::describe(events)));
        if heard.iter().any(|messages| *messages != heard[0]) {
            return fault();
        }
        let (mut last, mut found) = (None, 0);
        for event in events {
            let has_run = event.reply.as_ref().is_some_and(|(_, reply)| *reply != Value::Null);
            for payload in event.request.published() {
                let Some(at) = heard[0].iter().position(|it| it == payload) else {
                    if has_run {
                        return fault();
                    }
                    continue;
                };
                if last.is_some_and(|(connection, before)| {
                    connection == event.connection && before > at
                }) {
                    return fault();
                }
                (last, found) = (Some((event.connection, at)), found + 1);
            }
        }
        if found == heard[0].len() { Ok(heard[0].clone()) } else { fault() }
    }
}

fn command(line: &str) -> Request {
    Request::Single(Call::Command(words(line)))
}
