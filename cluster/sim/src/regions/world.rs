//! Connects the simulated regions and advances the time. Connections keep their order, as TCP does, and each request
//! goes to the lane that is primary of its shard when it arrives.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use fastrand::Rng;
use ringlane_base::Shard;
use ringlane_cluster_regions::{ANSWER_BYTES_MAX, Output, REQUEST_BYTES_MAX, SessionId};

use super::region::Region;

const NAMES: [&str; 3] = ["us", "eu", "asia"];
/// What RESP, TLS, TCP and IP add to a message, including its acknowledgement.
const OVERHEAD_BYTES: usize = 150;

pub struct World {
    /// The milliseconds since the start.
    pub at: u64,
    pub random: Rng,
    pub regions: Vec<Region>,
    /// The time that a message takes one way.
    pub delay_ms: u64,
    /// The links that deliver nothing for now, as pairs of receiver and sender.
    pub stalled: BTreeSet<(usize, usize)>,
    /// The bytes that all links have carried.
    pub bytes: usize,
    connections: BTreeMap<SessionId, Connection>,
}

#[derive(Default)]
struct Connection {
    receiver: usize,
    lane: usize,
    sender: usize,
    /// The messages on their way, with the times of their arrival.
    requests: VecDeque<(u64, Shard, Vec<u8>)>,
    answers: BTreeMap<u64, (u64, Vec<u8>)>,
    requests_delivered: u64,
    answers_delivered: u64,
}

impl World {
    /// Creates regions with these numbers of lanes, and no links.
    pub fn new(seed: u64, lanes: &[usize], shards: usize) -> Self {
        let mut random = Rng::with_seed(seed);
        let regions = NAMES
            .iter()
            .zip(lanes)
            .map(|(name, lanes)| Region::new(name, *lanes, shards, &mut random))
            .collect();
        Self {
            at: 0,
            random,
            regions,
            delay_ms: 40,
            stalled: BTreeSet::new(),
            bytes: 0,
            connections: BTreeMap::new(),
        }
    }

    /// Links each region with all the others, and removes the links to regions that have gone.
    pub fn link_all(&mut self) {
        let names = &NAMES[..self.regions.len()];
        for region in &mut self.regions {
            let others = names.iter().filter(|name| **name != region.name);
            region.set_links(&others.map(ToString::to_string).collect::<Vec<_>>(), self.at);
        }
    }

    /// Breaks a random connection, or loses or repeats one of its messages.
    pub fn disturb_connection(&mut self) {
        let Some((&session, connection)) = self.random.choice(&mut self.connections) else {
            return;
        };
        match self.random.u8(..5) {
            0 => drop(connection.requests.pop_front()),
            1 => connection.requests.extend(connection.requests.back().cloned()),
            2 => drop(connection.take_answer(u64::MAX)),
            _ => {
                let region = &mut self.regions[connection.receiver];
                let now = region.now(self.at);
                region.lanes[connection.lane].protocol.on_closed(
                    session,
                    "the connection was reset",
                    now,
                );
                self.connections.remove(&session);
            }
        }
    }

    /// Destroys the last region.
    pub fn lose_region(&mut self) {
        self.regions.pop();
        let gone = self.regions.len();
        self.connections.retain(|_, connection| connection.receiver != gone);
        self.stalled.extend((0..gone).map(|receiver| (receiver, gone)));
    }

    /// A lane makes at most one step in each millisecond.
    pub fn run_for(&mut self, duration_ms: u64) {
        let end = self.at + duration_ms;
        while self.at < end {
            self.deliver();
            let mut next = end;
            for region in 0..self.regions.len() {
                for lane in 0..self.regions[region].lanes.len() {
                    if self.regions[region].due(lane).is_some_and(|due| due <= self.at) {
                        self.regions[region].step(lane, self.at);
                    }
                    self.take_outputs(region, lane);
                    next = next.min(self.regions[region].due(lane).unwrap_or(end));
                }
            }
            let open = self
                .connections
                .values()
                .filter(|it| !self.stalled.contains(&(it.receiver, it.sender)));
            self.at = open.map(Connection::next_arrival).fold(next, u64::min).max(self.at + 1);
        }
    }

    fn deliver(&mut self) {
        for (&session, connection) in &mut self.connections {
            if self.stalled.contains(&(connection.receiver, connection.sender)) {
                continue;
            }
            let sender = &mut self.regions[connection.sender];
            let (now, arrived) =
                (sender.now(self.at), connection.requests.partition_point(|it| it.0 <= self.at));
            for (_, shard, payload) in connection.requests.drain(..arrived) {
                let lane = &mut sender.lanes[sender.owners[shard.index()]];
                lane.protocol.on_pull((session, connection.requests_delivered), &payload, now);
                connection.requests_delivered += 1;
            }
            let receiver = &mut self.regions[connection.receiver];
            let now = receiver.now(self.at);
            while let Some(payload) = connection.take_answer(self.at) {
                receiver.lanes[connection.lane].protocol.on_answer(session, payload, now);
            }
        }
    }

    fn take_outputs(&mut self, receiver: usize, lane: usize) {
        let arrival = self.at + self.delay_ms;
        while let Some(output) = self.regions[receiver].lanes[lane].protocol.next_output() {
            match output {
                Output::Connect { session, region } => {
                    let sender = NAMES
                        .iter()
                        .position(|name| *name == region)
                        .expect("links have these names");
                    self.connections.insert(
                        session,
                        Connection { receiver, lane, sender, ..Connection::default() },
                    );
                }
                Output::Close { session } => drop(self.connections.remove(&session)),
                Output::Pull { session, shard, payload } => {
                    assert!(payload.len() <= REQUEST_BYTES_MAX);
                    self.bytes += payload.len() + OVERHEAD_BYTES;
                    let connection =
                        self.connections.get_mut(&session).expect("the session is open");
                    connection.requests.push_back((arrival, shard, payload));
                }
                Output::Answer { ticket: (session, position), payload } => {
                    assert!(payload.len() <= ANSWER_BYTES_MAX);
                    if let Some(connection) = self.connections.get_mut(&session) {
                        self.bytes += payload.len() + OVERHEAD_BYTES;
                        connection.answers.insert(position, (arrival, payload));
                    }
                }
            }
        }
    }
}

impl Connection {
    fn next_arrival(&self) -> u64 {
        let answer = self.answers.get(&self.answers_delivered).map_or(u64::MAX, |it| it.0);
        self.requests.front().map_or(answer, |it| it.0.min(answer))
    }

    fn take_answer(&mut self, at: u64) -> Option<Vec<u8>> {
        let next = self
            .answers
            .first_entry()
            .filter(|it| *it.key() == self.answers_delivered && it.get().0 <= at)?;
        self.answers_delivered += 1;
        Some(next.remove().1)
    }
}
