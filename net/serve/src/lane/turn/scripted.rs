//! These tests choose which lanes take turns, so that a command stays where it is: in a mailbox, or behind a lock.

mod invalidations;
mod settling;

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use ringlane_base::{LaneId, Slot};
use ringlane_io::clock;
use ringlane_io::listeners::PortKind;
use ringlane_message::slots::Release;

use super::harness::{self, Node, Setup};

const ALL: &[usize] = &[0, 1, 2];
/// Everything that can happen without another lane has happened after this many rounds of turns.
const ROUNDS: usize = 60;

struct Scripted {
    node: Node,
    clients: Vec<UnixStream>,
}

impl Scripted {
    /// Creates a server with three lanes, and a client on each of the given ones.
    fn with_clients(lanes: &[usize]) -> Self {
        clock::simulated::from_seed(Some(1));
        let setup =
            Setup { lanes: 3, settings: &[("consolidate-lanes", "no")], has_helpers: false };
        let mut server =
            Self { node: Node::without_ticks(&setup, |_| {}, |_, _| None), clients: Vec::new() };
        for lane in lanes {
            server.connect(*lane);
        }
        server
    }

    fn connect(&mut self, lane: usize) {
        self.clients.push(harness::connect(&mut self.node.lanes[lane], PortKind::Main, |_| {}));
    }

    fn key_of(&self, lane: u16) -> String {
        let is_there = |key: &String| {
            self.node.shared.owners.lane_of(Slot::of(key.as_bytes())) == LaneId(lane)
        };
        (0..1000).map(|it| format!("k{it}")).find(is_there).unwrap()
    }

    /// Sends inline commands that are separated by semicolons. `@1` stands for a key of lane 1.
    fn send(&mut self, client: usize, commands: &str) {
        let text = (0..3).fold(commands.replace("; ", "\r\n"), |text, lane| {
            text.replace(&format!("@{lane}"), &self.key_of(lane))
        });
        self.clients[client].write_all(format!("{text}\r\n").as_bytes()).unwrap();
    }

    fn run(&mut self, lanes: &[usize]) {
        for lane in lanes.iter().cycle().take(ROUNDS * lanes.len()) {
            let lane = &mut self.node.lanes[*lane];
            lane.store_is_due = true; // The turn must not sleep.
            lane.turn().unwrap();
            lane.upkeep();
        }
    }

    /// Lets time pass, and all lanes tick.
    fn pass(&mut self, milliseconds: u64) {
        clock::simulated::pass(milliseconds);
        self.node.lanes.iter_mut().for_each(super::Lane::tick);
        self.run(ALL);
    }

    /// Returns what a client has received, without the lengths of strings and arrays.
    fn received(&mut self, client: usize) -> String {
        let mut bytes = Vec::new();
        let end = self.clients[client].read_to_end(&mut bytes);
        if !end.is_err_and(|it| it.kind() == std::io::ErrorKind::WouldBlock) {
            bytes.extend(b"closed");
        }
        let name = |line: &str| {
            (0..3)
                .find(|lane| self.key_of(*lane) == line)
                .map_or(line.to_owned(), |lane| format!("@{lane}"))
        };
        let text = String::from_utf8(bytes).unwrap();
        text.lines()
            .filter(|it| !it.starts_with(['$', '*', '>']))
            .map(name)
            .collect::<Vec<_>>()
            .join(" ")
    }

    fn call(&mut self, client: usize, commands: &str) -> String {
        self.send(client, commands);
        self.run(ALL);
        self.received(client)
    }

    /// Locks the slot of a lane's key, as a long command does.
    fn lock(&mut self, lane: u16) {
        let slot = Slot::of(self.key_of(lane).as_bytes());
        let state = &mut self.node.lanes[usize::from(lane)].state;
        state.tasks.locks.take(slot);
        state.store.pin(slot);
    }

    fn unlock(&mut self, lane: u16) {
        let slots = std::iter::once(Slot::of(self.key_of(lane).as_bytes())).collect();
        self.node.lanes[usize::from(lane)]
            .state
            .on_release(Release { slots, ..Release::default() });
        self.run(ALL);
    }
}
