//! This harness runs one cluster node whose peer sends whatever the input specifies. No message from another node may
//! crash a lane or leave a client without a reply.
//!
//! ```text
//! input   line NEWLINE line …
//! line    c COMMAND   a client sends the command
//!         a REPLY     the peer answers all outstanding requests with this reply; each CR gets its LF
//!         s ABC       the peer echoes a received frame: the frame A before the last, with the byte at B changed by C
//!         f FRAME     the peer sends this frame
//!         l           the peer's links break and are opened again
//! ```

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use ringlane_base::{HashSeed, Shard};
use ringlane_cluster_core::interface::{Carries, Link};
use ringlane_cluster_core::topology::Entry;
use ringlane_cluster_core::{NodeFacts, RowChange, Standing, Step};
use ringlane_io::listeners::PortKind;
use ringlane_io::reply_buffer::Stretch;
use ringlane_message::lane_message::RemoteTransaction;
use ringlane_message::parcel::{Parcel, ReturnTo};

use super::super::harness::{Node, Nodes, Setup, connect, identity, member, would_sleep};
use super::{LINES_MAX, ROUNDS_MAX, Shown, step};
use crate::nodes::link::write_frame;
use crate::nodes::wire::{self, Frame};

const LANES: u16 = 2;
const CLIENTS: usize = 3;
/// The number of received frames that the peer keeps.
const KEPT_MAX: usize = 256;

/// The neighbour's end of a link.
struct End {
    stream: UnixStream,
    said: Vec<u8>,
}

struct Neighbour {
    nodes: Nodes,
    ends: Vec<End>,
    clients: Vec<UnixStream>,
    /// The frames that it has received, each with the lane that sent it.
    heard: Vec<(usize, Vec<u8>)>,
    /// The number of received frames that the peer has answered.
    answered: usize,
}

/// Plays an input to its end.
///
/// # Panics
/// If the input reaches a bug.
pub fn hear(input: &[u8]) {
    let _shown = Shown(input);
    let mut scene = Neighbour::new();
    for line in input.split(|byte| *byte == b'\n').take(LINES_MAX) {
        scene.play_line(line);
        scene.run_until_idle();
    }
    scene.end();
}

impl Neighbour {
    fn new() -> Self {
        let setup = Setup { lanes: LANES, settings: &[("join", "nobody")], has_helpers: false };
        let nodes = vec![Node::new(&setup, |_| ())];
        let mut nodes = Nodes::beside(nodes, Some(1));
        let clients = (0..CLIENTS).map(|client| {
            let lane = &mut nodes.nodes[0].lanes[client % usize::from(LANES)];
            connect(lane, PortKind::Main, |_| ())
        });
        let clients = clients.collect();
        let mut scene = Self { nodes, ends: Vec::new(), clients, heard: Vec::new(), answered: 0 };
        scene.link();
        scene.run_until_idle();
        scene
    }

    fn link(&mut self) {
        self.ends.clear();
        for (lane, it) in self.nodes.nodes[0].lanes.iter_mut().enumerate() {
            let (near, far) = UnixStream::pair().expect("descriptors are left");
            for stream in [&near, &far] {
                stream.set_nonblocking(true).expect("a socket");
            }
            let (lane, peer) = (ringlane_base::LaneId(lane as u16), member(1, 0));
            it.linked(Link {
                lane,
                peer,
                carries: Carries::Requests,
                socket: near.into(),
                cipher: None,
            });
            self.ends.push(End { stream: far, said: Vec::new() });
        }
    }

    fn play_line(&mut self, line: &[u8]) {
        match line {
            [b'c', command @ ..] => {
                let client = command.len() % CLIENTS;
                // A write to a full or closed socket may fail, which does not matter here.
                let _ = self.clients[client].write_all(&[command, b"\r\n"].concat());
            }
            [b'a', reply @ ..] => self.answer(reply),
            [b's', which, at, change, ..] => {
                let Some(kept) = self.heard.len().checked_sub(usize::from(*which) + 1) else {
                    return;
                };
                let (to, mut frame) = self.heard[kept].clone();
                if !frame.is_empty() {
                    let at = usize::from(*at) % frame.len();
                    frame[at] ^= change;
                }
                self.say(to, &frame);
            }
            [b'f', frame @ ..] => self.say(frame.len() % usize::from(LANES), frame),
            [b'l'] => self.link(),
            _ => {}
        }
    }

    fn say(&mut self, lane: usize, frame: &[u8]) {
        let mut bytes = Vec::new();
        write_frame(&mut bytes, |out| out.extend_from_slice(frame));
        // The lane may have given up the link.
        let _ = self.ends[lane].stream.write_all(&bytes);
    }

    /// Answers all requests and transactions with these bytes.
    fn answer(&mut self, reply: &[u8]) {
        let reply = [reply, b"\r"].concat();
        let reply: Vec<u8> =
            reply.split_inclusive(|byte| *byte == b'\r').collect::<Vec<_>>().join(&b'\n');
        let reply = [&reply[..], b"\n"].concat();
        let answers = |parcel: &mut Parcel, count: usize, places: &dyn Fn(usize) -> ReturnTo| {
            for at in 0..count {
                let from = parcel.replies.mark();
                parcel.replies.bytes.extend_from_slice(&reply);
                parcel.answers.push((places(at), Stretch { from, to: parcel.replies.mark() }));
            }
        };
        for (lane, frame) in self.heard.split_off(self.answered.min(self.heard.len())) {
            let mut out = Vec::new();
            match wire::read(&frame, HashSeed(1)) {
                Ok(Frame::Requests(mut parcel)) => {
                    let places: Vec<ReturnTo> =
                        parcel.requests.iter().map(|request| request.return_to).collect();
                    answers(&mut parcel, places.len(), &|at| places[at]);
                    wire::write_answers(&parcel, &mut out);
                }
                Ok(Frame::RemoteTransaction { number, watch, mut commands }) => {
                    let anywhere = ReturnTo::Part { gather: 0, part: 0 };
                    let count = commands.requests.len();
                    answers(&mut commands, count, &|_| anywhere);
                    wire::write_remote_transaction_done(
                        &RemoteTransaction::new(number, watch, commands),
                        &mut out,
                    );
                }
                Ok(_) => {}
                Err(error) => panic!("the node sent a malformed frame: {error}"),
            }
            self.heard.push((lane, frame));
            if !out.is_empty() {
                self.say(lane, &out);
            }
        }
        self.answered = self.heard.len();
    }

    /// Reads the frames that the lanes have sent, and discards the clients' replies.
    fn listen(&mut self) {
        let mut bytes = [0; 1 << 14];
        for (lane, End { stream, said }) in self.ends.iter_mut().enumerate() {
            while let Ok(count @ 1..) = stream.read(&mut bytes) {
                said.extend_from_slice(&bytes[..count]);
            }
            while let Some((length, rest)) = said.split_first_chunk() {
                let Some(frame) = rest.get(..u32::from_le_bytes(*length) as usize) else { break };
                self.heard.push((lane, frame.to_vec()));
                said.drain(..length.len() + self.heard[self.heard.len() - 1].1.len());
            }
        }
        let surplus = self.heard.len().saturating_sub(KEPT_MAX);
        self.heard.drain(..surplus);
        self.answered = self.answered.saturating_sub(surplus);
        for client in &mut self.clients {
            while let Ok(1..) = client.read(&mut bytes) {}
        }
    }

    fn run_until_idle(&mut self) {
        let (mut rests, mut ticks) = (0, 0);
        for _ in 0..ROUNDS_MAX {
            self.nodes.lanes().for_each(step);
            self.listen();
            rests = if self.nodes.lanes().all(would_sleep) { rests + 1 } else { 0 };
            if rests < 2 {
                continue;
            }
            if ticks == 2 {
                return;
            }
            (rests, ticks) = (0, ticks + 1);
            self.nodes.lanes().for_each(super::Lane::tick);
        }
        panic!("it does not come to rest");
    }

    /// Declares the peer dead. Every request that waits for it is answered, and all clients can leave.
    fn end(mut self) {
        self.ends.clear();
        let (node, facts) = (identity(1).node, self.nodes.table.node(identity(1).node));
        let facts =
            NodeFacts { standing: Standing::Removed, ..facts.expect("it is there").clone() };
        self.nodes.table.apply(&Entry::Node { node, facts });
        let its = |(shard, row): (Shard, &ringlane_cluster_core::Row)| {
            let is_its = row.primary.is_some_and(|primary| primary.node == node);
            let step = Step::Begin(member(0, 0));
            is_its.then_some(RowChange { shard, version: row.version, step })
        };
        let begun: Vec<RowChange> = self.nodes.table.rows().filter_map(its).collect();
        assert_eq!(self.nodes.table.apply(&Entry::Rows(begun)), []);
        // The peer's frames may have named any table version, so publish the highest one.
        self.nodes.version = u64::MAX - 1;
        self.nodes.publish();
        self.run_until_idle();
        self.clients.clear();
        self.run_until_idle();
        for lane in self.nodes.lanes() {
            let clients = lane.state.shared.clients.load(std::sync::atomic::Ordering::Relaxed);
            assert_eq!(clients, 0, "connections stay");
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlane_testing::words::pick;

    use super::*;

    const COMMANDS: [&str; 26] = [
        "GET k",
        "INCR k",
        "MGET a b c d e f",
        "MSET a 1 b 2 c 3 d 4",
        "DEL a b c d e f",
        "DBSIZE",
        "KEYS *",
        "SCAN 0 COUNT 100",
        "RANDOMKEY",
        "FLUSHALL",
        "MULTI",
        "INCR a",
        "PING",
        "EXEC",
        "WATCH a",
        "WATCH b",
        "BLPOP a 0",
        "BLPOP b 0",
        "RPUSH a x",
        "WAIT 1 0",
        "WITH strong SET b 1",
        "SUBSCRIBE news",
        "PUBLISH news x",
        "SCRIPT LOAD 'return 1'",
        "FUNCTION DELETE none",
        "RESET",
    ];
    const REPLIES: [&str; 12] = [
        "+OK",
        ":1",
        ":x",
        "$-1",
        "-ERR no",
        "*-1",
        "*0",
        "*2\r$1\r0\r*0",
        "*2\r$1\r5\r*1\r$1\rk",
        "*1",
        "",
        "_",
    ];

    fn random(seed: u64) -> Vec<u8> {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut lines = Vec::new();
        for _ in 0..random.usize(5..40) {
            let change = 1 << random.u8(..8);
            let bytes = [b's', random.u8(..6), random.u8(..60), change];
            lines.push(match random.u8(..20) {
                0..9 => format!("c{}", pick(&mut random, &COMMANDS)).into_bytes(),
                9..13 => format!("a{}", pick(&mut random, &REPLIES)).into_bytes(),
                13 => b"l".to_vec(),
                14 => [b"f", &bytes[..], &b"\0\0\0\0"[..]].concat(),
                _ => bytes.to_vec(),
            });
        }
        lines.join(&b'\n')
    }

    #[test]
    fn fuzz_seeds_of_neighbour_pass() {
        ringlane_testing::replay_fuzz_seeds("neighbour", hear);
    }

    #[test]
    fn no_message_from_a_peer_node_crashes_a_lane() {
        let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
        let seeds = match number("RINGLANE_SEED") {
            Some(seed) => seed..seed + 1,
            None => 0..number("RINGLANE_SEEDS").unwrap_or(150),
        };
        for seed in seeds {
            println!("RINGLANE_SEED={seed}");
            hear(&random(seed));
        }
    }
}
