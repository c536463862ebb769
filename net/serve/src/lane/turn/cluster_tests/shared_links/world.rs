//! This file runs nodes with different lane counts under simulated clocks, and opens the links that they request. A
//! lane gets a turn only if a real one would be awake, so a missing wake-up leaves work undone.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use fastrand::Rng;
use ringlane_base::{Shard, Slot};
use ringlane_cluster_core::interface::{Carries, Cipher, Link, Report};
use ringlane_cluster_core::settings::SettingsChange;
use ringlane_cluster_core::{Entry, Member};
use ringlane_io::clock;
use ringlane_io::listeners::PortKind;

use crate::lane::turn::Lane;
use crate::lane::turn::harness::{Node, Nodes, Setup, connect, member};
use crate::lane::turn::simulation::Seeded;
use crate::nodes::link::Links;

/// The number of rounds within which all lanes must become idle.
const ROUNDS_MAX: usize = 200_000;

/// A cipher that inverts each byte, which exposes any lane that bypasses encryption.
#[derive(Debug)]
struct Inverting;

impl Cipher for Inverting {
    fn decrypt(&mut self, received: &[u8], plain: &mut Vec<u8>) -> std::io::Result<()> {
        self.encrypt(received, plain)
    }

    fn encrypt(&mut self, plain: &[u8], out: &mut Vec<u8>) -> std::io::Result<()> {
        out.extend(plain.iter().map(|byte| !byte));
        Ok(())
    }

    fn memory_bytes(&self) -> usize {
        0
    }
}

pub struct Client {
    stream: UnixStream,
    unsent: Vec<u8>,
    heard: Vec<u8>,
}

pub struct World {
    pub nodes: Nodes,
    pub random: Rng,
    /// The lanes that get no turns.
    pub stalled: Vec<Member>,
    /// The lanes that get turns but take no requests, as when they lack memory.
    pub throttled: Vec<Member>,
    pub is_encrypted: bool,
    pub members: Vec<Member>,
    clients: Vec<Client>,
    /// The ends of new links, each with the member that has yet to get it.
    arriving: Vec<(Member, Link)>,
    _seeded: Seeded,
}

impl World {
    pub fn new(seed: u64, lanes: &[u16], protocol: u16) -> Self {
        let seeded = Seeded::new(seed, None);
        let node = |lanes: &u16| {
            let setup =
                Setup { lanes: *lanes, settings: &[("join", "nobody")], has_helpers: false };
            Node::without_ticks(&setup, |_| (), |_, _| None)
        };
        let members = lanes.iter().enumerate();
        let members = members.flat_map(|(node, lanes)| (0..*lanes).map(move |it| member(node, it)));
        let mut world = Self {
            nodes: Nodes::beside(lanes.iter().map(node).collect(), None),
            random: Rng::with_seed(seed),
            stalled: Vec::new(),
            throttled: Vec::new(),
            is_encrypted: false,
            members: members.collect(),
            clients: Vec::new(),
            arriving: Vec::new(),
            _seeded: seeded,
        };
        world.raise_protocol(protocol);
        (0..lanes.len()).for_each(|node| world.nodes.show(node));
        world.tick(1);
        world
    }

    /// Raises the protocol in the table, without publishing the table to any node yet.
    pub fn raise_protocol(&mut self, protocol: u16) {
        let upgrade = Entry::Settings(SettingsChange::Upgrade { protocol, hash_seed: 1 });
        assert_eq!(self.nodes.table.apply(&upgrade), []);
        self.nodes.version += 1;
    }

    pub fn lane(&mut self, member: Member) -> &mut Lane {
        &mut self.nodes.nodes[member.node.0 as usize - 1].lanes[member.lane.index()]
    }

    pub fn links(&mut self, member: Member) -> &Links {
        self.lane(member).state.cluster.nodes.as_ref().expect("it is in a cluster").all_links()
    }

    /// Counts the sockets of one kind that a node has to another.
    pub fn sockets(&mut self, [from, to]: [usize; 2], carries: Carries) -> usize {
        let count = |lane: &mut Lane| {
            let nodes = lane.state.cluster.nodes.as_ref().expect("it is in a cluster");
            let ids = nodes.links_to(member(to, 0).node);
            nodes
                .all_links()
                .iter()
                .filter(|it| it.carries() == carries && ids.contains(&it.id()))
                .count()
        };
        self.nodes.nodes[from].lanes.iter_mut().map(count).sum()
    }

    pub fn any_member(&mut self) -> Member {
        self.members[self.random.usize(..self.members.len())]
    }

    /// A key with this prefix whose primary is that member.
    pub fn key_at(&self, owner: Member, prefix: &str) -> String {
        let is_its = |key: &String| {
            let row = self.nodes.table.row(Shard::of(Slot::of(key.as_bytes())));
            row.is_some_and(|row| row.primary == Some(owner))
        };
        (0..10_000).map(|it| format!("{prefix}:{it}")).find(is_its).expect("each lane has keys")
    }

    /// Connects a client to the main port, and returns its number.
    pub fn client(&mut self, at: Member) -> usize {
        let stream = connect(self.lane(at), PortKind::Main, |_| ());
        self.clients.push(Client { stream, unsent: Vec::new(), heard: Vec::new() });
        self.clients.len() - 1
    }

    /// Sends a command whose arguments are separated by spaces.
    pub fn send(&mut self, client: usize, command: &str) {
        let unsent = &mut self.clients[client].unsent;
        write!(unsent, "*{}\r\n", command.split(' ').count()).expect("memory");
        for word in command.split(' ') {
            write!(unsent, "${}\r\n{word}\r\n", word.len()).expect("memory");
        }
    }

    /// The lines that a client has received since the last call.
    pub fn read_replies(&mut self, client: usize) -> Vec<String> {
        let heard = std::mem::take(&mut self.clients[client].heard);
        String::from_utf8(heard).expect("text").lines().map(str::to_owned).collect()
    }

    /// Sends a command, and returns the replies that arrive without any tick.
    pub fn ask(&mut self, client: usize, command: &str) -> String {
        self.send(client, command);
        self.run_until_idle();
        self.read_replies(client).join(" ")
    }

    /// Advances the clock, and marks the activities of a tick as due without running them.
    pub fn tick(&mut self, ms: u64) {
        clock::simulated::pass(ms);
        self.nodes.lanes().for_each(Lane::tick);
    }

    /// Advances the clock tick by tick, and runs until all lanes are idle after each.
    pub fn pass(&mut self, ms: u64) {
        for _ in 0..ms.div_ceil(250) {
            self.tick(250);
            self.run_until_idle();
        }
    }

    /// Runs a turn of a random lane, and sometimes delivers one end of a new link.
    pub fn step(&mut self) {
        let member = self.any_member();
        self.turn(member);
        if !self.arriving.is_empty() && self.random.u8(..8) == 0 {
            let at = self.random.usize(..self.arriving.len());
            let (member, link) = self.arriving.remove(at);
            self.lane(member).linked(link);
        }
    }

    pub fn run_until_idle(&mut self) {
        let mut rests = 0;
        for _ in 0..ROUNDS_MAX {
            let mut is_busy = self.move_bytes_of_clients() || !self.arriving.is_empty();
            for (member, link) in std::mem::take(&mut self.arriving) {
                self.lane(member).linked(link);
            }
            for member in self.members.clone() {
                is_busy |= self.turn(member);
            }
            // Require several idle rounds in a row, because bytes may still be in the sockets between lanes.
            rests = if is_busy { 0 } else { rests + 1 };
            if rests == 3 {
                return;
            }
        }
        panic!("it does not come to rest");
    }

    /// Returns whether any bytes have moved.
    pub fn move_bytes_of_clients(&mut self) -> bool {
        let (mut have_moved, mut bytes) = (false, [0; 1 << 14]);
        for Client { stream, unsent, heard } in &mut self.clients {
            if !unsent.is_empty()
                && let Ok(count) = stream.write(unsent)
            {
                unsent.drain(..count);
                have_moved = true;
            }
            while let Ok(count @ 1..) = stream.read(&mut bytes) {
                heard.extend_from_slice(&bytes[..count]);
                have_moved = true;
            }
        }
        have_moved
    }

    /// Returns false if the lane is stalled, or sleeps and has nothing that would wake it.
    fn turn(&mut self, member: Member) -> bool {
        if self.stalled.contains(&member) {
            return false;
        }
        let is_throttled = self.throttled.contains(&member);
        let lane = self.lane(member);
        if is_throttled {
            lane.state.budget.pacer.set_held(true);
        }
        if lane.prepare_to_wait() {
            lane.state.shared.lines[member.lane.index()].doze.awake();
            lane.ring.enter(false).expect("the ring works");
            lane.ring.reap(&mut lane.completions);
            if lane.completions.is_empty() {
                return false;
            }
        }
        lane.store_is_due = true;
        lane.turn().expect("the ring works");
        lane.upkeep();
        self.follow_reports(member);
        true
    }

    /// Opens the links that the lanes of this member's node have asked for.
    fn follow_reports(&mut self, member: Member) {
        for report in self.nodes.nodes[member.node.0 as usize - 1].cluster_state().take_reports() {
            if let Report::Connect { lane, to, carries } = report {
                self.connect(Member { lane, ..member }, to, carries);
            }
        }
    }

    /// Opens a link between two lanes, as their control planes would.
    fn connect(&mut self, from: Member, to: Member, carries: Carries) {
        let is_opening = self.arriving.iter().any(|(near, link)| {
            link.carries == carries && [(from, to), (to, from)].contains(&(*near, link.peer))
        });
        if is_opening || self.stalled.contains(&to) {
            return;
        }
        if from > to {
            self.lane(to).state.on_invited(from);
            return self.follow_reports(to);
        }
        let (one, other) = UnixStream::pair().expect("descriptors are left");
        for (near, peer, socket) in [(from, to, one), (to, from, other)] {
            socket.set_nonblocking(true).expect("a socket");
            let cipher = self.is_encrypted.then(|| Box::new(Inverting) as Box<dyn Cipher>);
            let link = Link { lane: near.lane, peer, carries, socket: socket.into(), cipher };
            self.arriving.push((near, link));
        }
    }
}
