//! This file runs the steps of a row on real lanes, turn by turn and with a simulated clock. It counts the work of the
//! lanes, but not that of the clients, the kernel or the helper threads.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use ringlane_cluster_core::Topology;
use ringlane_io::clock::simulated;
use ringlane_io::listeners::PortKind;
use ringlane_io::ring::TICK_MS;
use ringlane_resp::write_command;

use super::counter::Counter;
use super::{CLOSE, Layout, Step, TICK, Who};
use crate::lane::turn::Lane;
use crate::lane::turn::harness::{Node, Nodes, Setup, connect, leaked_state, would_sleep};
use crate::offload::helpers::{OffloadHelpers, OffloadWorker, Order};

/// Each reading of the clock takes this long, so that work which is bounded by time ends after a fixed number of readings.
const READING_US: u64 = 2;
const ROUNDS_MAX: usize = 1_000_000;

/// Numbers of basic blocks.
#[derive(Clone, Copy, Default)]
pub struct Work {
    pub total: u64,
    pub largest_turn: u64,
}

struct Client {
    id: u64,
    stream: UnixStream,
    request: Vec<u8>,
    sent: usize,
    received: Vec<u8>,
}

impl Client {
    /// Sends and receives what the socket allows. Returns whether that was anything.
    fn exchange(&mut self) -> bool {
        let before = (self.sent, self.received.len());
        if self.sent < self.request.len() {
            self.sent += self.stream.write(&self.request[self.sent..]).unwrap_or(0);
        }
        // This ends with an error when no more bytes are waiting.
        let _ = self.stream.read_to_end(&mut self.received);
        before != (self.sent, self.received.len())
    }
}

pub struct Bench {
    count: usize,
    nodes: Nodes,
    /// What stands in for the helper threads of each node.
    helpers: Vec<(OffloadWorker, flume::Receiver<Box<Order>>)>,
    /// The connections of each `Who`.
    clients: [Vec<Client>; 3],
    counter: Counter,
}

impl Bench {
    pub fn new(layout: Layout, count: usize) -> Self {
        simulated::at_even_pace(READING_US);
        let mut settings = vec![("script-time-limit", "0"), ("databases", "1")];
        settings.extend((layout != Layout::Standalone).then_some(("join", "nobody")));
        let setup = Setup { lanes: 2, settings: &settings, has_helpers: true };
        let mut helpers = Vec::new();
        let mut node = || {
            let (queue, orders) = OffloadHelpers::without_threads();
            let node = Node::without_ticks(&setup, |_| {}, |_, _| Some(queue));
            helpers.push((OffloadWorker::new(&node.shared, 1), orders));
            node
        };
        let nodes = match layout {
            Layout::Standalone => {
                Nodes { nodes: vec![node()], table: Topology::default(), version: 0 }
            }
            Layout::Single => Nodes::single(vec![node()]),
            Layout::Spread => Nodes::of(vec![node(), node()]),
        };
        let mut bench =
            Self { count, nodes, helpers, clients: Default::default(), counter: Counter::new() };
        bench.tick();
        bench.settle();
        bench
    }

    pub fn run(&mut self, step: &Step) -> Work {
        let (who, mut connecting) = (step.who as usize, 0);
        match step.sends {
            CLOSE => self.clients[who].clear(),
            TICK => self.tick(),
            commands => {
                connecting = self.connect(step.who);
                self.send(step.who, commands);
            }
        }
        let work = self.settle();
        let expected = self.fill_in(step.expects);
        for client in &mut self.clients[who] {
            client.exchange();
            let text = String::from_utf8_lossy(&client.received);
            let error = text.lines().find(|line| line.starts_with('-'));
            assert_eq!(error, None, "{}", step.sends);
            let end = &text[text.len().saturating_sub(200)..];
            assert!(text.replace("\r\n", " ").contains(&expected), "{}: {end:?}", step.sends);
            client.received.clear();
        }
        Work { total: work.total + connecting, ..work }
    }

    /// Disconnects all clients, and checks that they leave nothing behind.
    pub fn end(mut self) {
        self.clients = Default::default();
        self.settle();
        self.nodes.lanes().for_each(|lane| assert_eq!(leaked_state(lane), None));
    }

    fn tick(&mut self) {
        simulated::pass(TICK_MS);
        self.nodes.lanes().for_each(Lane::tick);
    }

    /// Opens the connections that are missing, and returns the work for that.
    fn connect(&mut self, who: Who) -> u64 {
        let (node, lane, count) = match who {
            Who::Me => (0, 1, 1),
            Who::Other => (self.nodes.nodes.len() - 1, 0, 1),
            Who::Crowd => (0, 1, self.count),
        };
        let (lane, clients) =
            (&mut self.nodes.nodes[node].lanes[lane], &mut self.clients[who as usize]);
        self.counter.count(|| {
            clients.resize_with(count, || {
                let mut id = 0;
                let stream = connect(lane, PortKind::Main, |session| id = session.id);
                Client { id, stream, request: Vec::new(), sent: 0, received: Vec::new() }
            });
        })
    }

    fn fill_in(&self, text: &str) -> String {
        let me = self.clients[Who::Me as usize].first().map_or(0, |client| client.id);
        text.replace("$N", &self.count.to_string()).replace("$ME", &me.to_string())
    }

    fn send(&mut self, who: Who, commands: &str) {
        let commands = self.fill_in(commands);
        let numbered = |text: &str, number: usize| text.replace('%', &number.to_string());
        let repeated = |text: &str, separator: &str| {
            (1..=self.count)
                .map(|number| numbered(text, number))
                .collect::<Vec<_>>()
                .join(separator)
        };
        for (number, client) in (1..).zip(&mut self.clients[who as usize]) {
            let text = match commands.split(['[', ']']).collect::<Vec<_>>()[..] {
                _ if who == Who::Crowd || !commands.contains('%') => numbered(&commands, number),
                [before, each, after] => [before, &repeated(each, " "), after].concat(),
                _ => repeated(&commands, ";"),
            };
            (client.request, client.sent) = (encode(&text), 0);
            client.exchange();
        }
    }

    /// Runs the lanes until nothing is left to do before the next tick.
    fn settle(&mut self) -> Work {
        let (mut work, mut quiet_rounds) = (Work::default(), 0);
        for _ in 0..ROUNDS_MAX {
            let mut has_moved = false;
            for lane in self.nodes.lanes() {
                let inputs = lane.input_count();
                // Pending upkeep keeps the turn from sleeping.
                lane.store_is_due = true;
                let blocks = self.counter.count(|| {
                    lane.turn().expect("the ring works");
                    lane.upkeep();
                });
                work = Work {
                    total: work.total + blocks,
                    largest_turn: work.largest_turn.max(blocks),
                };
                has_moved |= lane.input_count() != inputs;
            }
            for (node, (worker, orders)) in self.nodes.nodes.iter().zip(&mut self.helpers) {
                for order in orders.try_iter() {
                    worker.carry_out(&node.shared, *order);
                    has_moved = true;
                }
            }
            // What a crowd sends and receives fits into its sockets.
            for client in self.clients[..Who::Crowd as usize].iter_mut().flatten() {
                has_moved |= client.exchange();
            }
            let is_quiet = !has_moved && self.nodes.lanes().all(would_sleep);
            quiet_rounds = if is_quiet { quiet_rounds + 1 } else { 0 };
            // Bytes between nodes take a round to leave, and another to arrive.
            if quiet_rounds == 2 * self.nodes.nodes.len() {
                return work;
            }
        }
        panic!("the lanes do not come to rest");
    }
}

fn encode(commands: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for command in commands.split(';') {
        let mut words = Vec::new();
        for (index, part) in command.split('"').enumerate() {
            if index % 2 == 1 {
                words.push(part.as_bytes());
            } else {
                words.extend(part.split_ascii_whitespace().map(str::as_bytes));
            }
        }
        write_command(&mut bytes, &words);
    }
    bytes
}

#[test]
fn pipelined_subscription_commands_share_their_round_trips_between_lanes() {
    let mut bench = Bench::new(Layout::Standalone, 1000);
    bench.run(&super::all(Who::Me, "PSUBSCRIBE p%; PUNSUBSCRIBE p%", "p$N :0"));
    let round_trips = bench.nodes.nodes[0].lanes[0].state.metrics.stats.parcels_received;
    assert!(round_trips < 200, "{round_trips} round trips for 2,000 commands");
}
