//! This harness runs whole lanes on one thread, turn by turn, for tests and fuzzing. The input decides which client
//! sends what, in which pieces, which clients disconnect, and when each lane runs. The same input therefore reproduces
//! the same failure, except where the clock or a helper thread has an effect.
//!
//! ```text
//! input   setup NEWLINE line NEWLINE line …
//! setup   one byte, see `Bench::new`
//! line    a mark, then what is sent: bits 0-1 of the mark are the client, 2-3 `Sent`, 4-6 `Moves`
//! ```
//! `0SET k v` makes client 0 send a command, and runs the lanes until they are idle. With two nodes, `0@@cut` breaks
//! the links between them, `0@@link` restores them, and `0@@move k` makes the other node the primary of a key's shard.

mod inputs;
mod neighbour;

use std::io::{ErrorKind, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlane_base::{Owners, Shard, Slot};
use ringlane_cluster_core::{Step, Topology};
use ringlane_message::returns::Written;
use ringlane_persistence::Snapshot;
use ringlane_resp::{ReplyEnd, Value, Version};

use super::harness::{
    Node, Nodes, Setup, connect, has_running_commands, identity, leaked_state, member, would_sleep,
};
use super::*;
use crate::access::login;
use crate::shared::inbox::Message;
use crate::shared::state::Shared;

pub use inputs::{change, random};
#[cfg(fuzzing)]
pub use neighbour::hear;

const CLIENTS: usize = 4;
/// The last client, which connects to a lane port.
const LANE_CLIENT: usize = CLIENTS - 1;
/// The maximum number of input lines. Further lines are ignored.
const LINES_MAX: usize = 400;
/// The number of rounds within which all pending work must finish.
const ROUNDS_MAX: usize = 200_000;
/// How long helper threads may take.
const HELPERS_MAX: Duration = Duration::from_secs(10);
/// How long the end of an input waits for leases to expire.
const LEASES_WAIT_MAX: Duration = Duration::from_secs(1);
/// Each lane's memory budget in the setups with little memory.
const SHORT_BUDGET: usize = 2 << 20;
/// The unit of the `%N` shorthand: `%7` stands for seven times this many bytes.
const LONG_BYTES: usize = 1000;
const PASSWORD: &str = "secret";
/// The prefix of a line that describes a cluster event instead of client input.
pub(super) const EVENT: &[u8] = b"@@";
/// The value of bits 6 and 7 of the setup byte that selects a cluster of two nodes.
pub(super) const TWO_NODES: u8 = 2;
/// The maximum number of bytes of a reply that are printed.
const SHOWN_MAX: usize = 300;

/// How a line is sent.
enum Sent {
    /// As a RESP array, like a client library.
    Words,
    /// As an inline command, with a line ending.
    Typed,
    /// As raw bytes, so that commands arrive in fragments. An empty line disconnects the client.
    Bytes,
}

/// Which lanes take turns once a line is sent.
enum Moves {
    All,
    /// No lane runs, so the line begins a pipeline.
    Nobody,
    EachOnce,
    Once(usize),
}

impl Sent {
    fn of(mark: u8) -> Self {
        match mark >> 2 & 3 {
            0 | 1 => Self::Words,
            2 => Self::Typed,
            _ => Self::Bytes,
        }
    }
}

impl Moves {
    fn of(mark: u8, lanes: usize) -> Self {
        match mark >> 4 & 7 {
            4 => Self::Nobody,
            5 => Self::EachOnce,
            6 => Self::Once(0),
            7 => Self::Once(lanes - 1),
            _ => Self::All,
        }
    }
}

struct Client {
    stream: UnixStream,
    said: Vec<u8>,
}

/// The counts of the replies that all clients have received, excluding pushes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Heard {
    pub replies: usize,
    pub errors: usize,
}

/// How nodes reach each other.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Links {
    /// There is one node.
    None,
    Whole,
    Cut,
}

struct Bench {
    nodes: Nodes,
    links: Links,
    clients: [Option<Client>; CLIENTS],
    has_helpers: bool,
    heard: Heard,
    /// `RINGLANE_SHOW` is set: lines and answers are printed.
    shows: bool,
}

/// Shows the input if playing it ends in a panic.
struct Shown<'a>(&'a [u8]);

impl Drop for Shown<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("the input was b\"{}\"", self.0.escape_ascii());
        }
    }
}

/// Runs an input to its end, and returns the reply counts.
///
/// # Panics
/// If the input triggers a bug: a panic in a lane, a reply that is not valid RESP, or state that remains after all
/// clients have disconnected.
pub fn play(input: &[u8]) -> Heard {
    let _shown = Shown(input);
    let mut lines = input.split(|byte| *byte == b'\n');
    let setup = lines.next().and_then(|line| line.first()).copied().unwrap_or_default();
    let mut bench = Bench::new(setup);
    for line in lines.take(LINES_MAX) {
        if let Some((mark, rest)) = line.split_first() {
            bench.play_line(*mark, rest);
        }
    }
    bench.end()
}

impl Bench {
    /// Creates the nodes and clients from the bits of `setup`:
    ///
    /// - 0-1: the number of lanes, minus one.
    /// - 2: nearly every command that iterates over a collection is offloaded.
    /// - 3: a password is set, and the first client has not authenticated.
    /// - 4: memory is short.
    /// - 5: nothing is evicted.
    /// - 6-7: slots are contiguous (0 and 1), striped (3), or shared with a second node (2).
    fn new(setup: u8) -> Self {
        let has = |bit: u8| setup >> bit & 1 == 1;
        let count = u16::from(setup & 3) + 1;
        let settings = [
            ("join", "nobody"), // This is skipped for a standalone server.
            ("aside-elements", if has(2) { "2" } else { "0" }),
            ("requirepass", if has(3) { PASSWORD } else { "" }),
            ("maxmemory-policy", if has(5) { "noeviction" } else { "allkeys-lru" }),
            ("proto-max-bulk-len", "1mb"),
            ("script-time-limit", "20"),
            ("script-instruction-limit", "200000"),
        ];
        let alter = |shared: &mut Shared| {
            if has(7) {
                shared.owners = Arc::new(Owners::in_stripes(count));
            }
            if has(4) {
                shared.memory.lanes().iter().for_each(|lane| lane.set_budget(SHORT_BUDGET));
            }
        };
        let is_cluster = setup >> 6 == TWO_NODES;
        let settings = &settings[usize::from(!is_cluster)..];
        let setup = Setup { lanes: count, settings, has_helpers: has(2) };
        let mut nodes = vec![Node::new(&setup, alter)];
        let nodes = if is_cluster {
            nodes.push(Node::new(&setup, alter));
            Nodes::of(nodes)
        } else {
            Nodes { nodes, table: Topology::default(), version: 0 }
        };
        let mut bench = Self {
            nodes,
            links: if is_cluster { Links::Whole } else { Links::None },
            clients: [const { None }; CLIENTS],
            has_helpers: has(2),
            heard: Heard::default(),
            shows: std::env::var_os("RINGLANE_SHOW").is_some(),
        };
        for client in 0..CLIENTS {
            bench.connect(client, client > 0 || !has(3));
        }
        bench
    }

    fn is_cluster(&self) -> bool {
        self.links != Links::None
    }

    fn connect(&mut self, client: usize, authenticated: bool) {
        let lane = client % self.nodes.lanes().count();
        let port_kind = if client == LANE_CLIENT { PortKind::Lane } else { PortKind::Main };
        let lane = self.nodes.lanes().nth(lane).expect("there are more");
        let stream = connect(lane, port_kind, |session| {
            if !authenticated {
                login::begin(session, None);
            }
            if client % 2 == 1 {
                session.version = Version::Resp3;
            }
        });
        self.clients[client] = Some(Client { stream, said: Vec::new() });
    }

    fn play_line(&mut self, mark: u8, rest: &[u8]) {
        let client = usize::from(mark & 3);
        if self.shows {
            println!("{client} {} {}", char::from(mark), rest.escape_ascii());
        }
        match Sent::of(mark) {
            _ if self.is_cluster() && rest.starts_with(EVENT) => {
                self.apply_event(&rest[EVENT.len()..]);
            }
            Sent::Words => self.send(client, &encode(&words(rest))),
            Sent::Typed => self.send(client, &[rest, b"\r\n"].concat()),
            Sent::Bytes if rest.is_empty() => self.clients[client] = None,
            Sent::Bytes => self.send(client, rest),
        }
        match Moves::of(mark, self.nodes.lanes().count()) {
            Moves::All => self.run_until_idle(),
            Moves::Nobody => {}
            Moves::EachOnce => self.nodes.lanes().for_each(step),
            Moves::Once(lane) => self.nodes.lanes().skip(lane).take(1).for_each(step),
        }
        self.listen();
    }

    /// Applies a cluster event: `cut`; `link`, after a cut; or `move` with a key whose shard gets another primary.
    fn apply_event(&mut self, event: &[u8]) {
        match event.split_first_chunk() {
            Some((b"move ", key)) => {
                let shard = Shard::of(Slot::of(key));
                let row = self.nodes.table.row(shard).expect("there is one");
                let lanes = self.nodes.nodes[0].lanes.len() as u16;
                // Move the shard from its primary to the other node, and to the next lane number.
                let Some(primary) = row.primary.filter(|_| row.assignments.len() == 1) else {
                    return;
                };
                let to = member(
                    usize::from(primary.node == identity(0).node),
                    (primary.lane.0 + 1) % lanes,
                );
                self.nodes.change(shard, Step::Add(to));
                self.nodes.change(shard, Step::Prefer(to));
                self.nodes.publish();
            }
            _ if event == b"cut" => {
                self.nodes.cut(0, 1);
                self.links = Links::Cut;
            }
            _ if self.links == Links::Cut => {
                self.nodes.link(0, 1);
                self.links = Links::Whole;
            }
            _ => {}
        }
    }

    /// Sends as much as the socket takes, if the client is still there.
    fn send(&mut self, client: usize, bytes: &[u8]) {
        let Some(Client { stream, .. }) = &mut self.clients[client] else { return };
        if let Err(error) = stream.write_all(bytes) {
            let fine = [ErrorKind::WouldBlock, ErrorKind::BrokenPipe, ErrorKind::ConnectionReset];
            assert!(fine.contains(&error.kind()), "{error}");
            // Any further bytes would land in the middle of a command.
            self.clients[client] = None;
        }
    }

    /// Reads all available output for each client, and splits it into replies.
    fn listen(&mut self) {
        for (number, client) in self.clients.iter_mut().enumerate() {
            let Some(client) = client else { continue };
            let mut bytes = [0; 1 << 14];
            while let Ok(count @ 1..) = client.stream.read(&mut bytes) {
                client.said.extend_from_slice(&bytes[..count]);
            }
            let mut from = 0;
            while let Some(length) =
                ReplyEnd::new().find(&client.said[from..]).unwrap_or_else(|_| {
                    panic!("no reply: {}", client.said[from..].escape_ascii());
                })
            {
                let text = &client.said[from..from + length];
                if self.shows {
                    println!("{number}   {}", text[..length.min(SHOWN_MAX)].escape_ascii());
                }
                let reply = Value::parse(text);
                assert!(matches!(reply, Ok(Some(_))), "{reply:?}");
                self.heard.replies += usize::from(text[0] != b'>');
                self.heard.errors += usize::from(text[0] == b'-');
                from += length;
            }
            client.said.drain(..from);
        }
    }

    /// Takes turns until no lane has work left, not even after a tick.
    fn run_until_idle(&mut self) {
        // Nodes exchange messages on each tick, and their bytes may be in transit between two rings.
        let rests_min = if self.is_cluster() { 2 } else { 1 };
        let (mut rests, mut ticks, mut since) = (0, 0, Instant::now());
        for _ in 0..ROUNDS_MAX {
            self.nodes.lanes().for_each(|lane| refuse_saves(lane));
            self.nodes.lanes().for_each(step);
            self.listen();
            if !self.nodes.lanes().all(would_sleep) {
                (rests, since) = (0, Instant::now());
                ticks = if self.is_cluster() { ticks } else { 0 };
                continue;
            }
            if self.has_helpers
                && self.nodes.lanes().any(|lane| has_running_commands(lane))
                && since.elapsed() < HELPERS_MAX
            {
                std::thread::sleep(Duration::from_micros(20));
                continue;
            }
            rests += 1;
            if rests < rests_min {
                continue;
            }
            if self.is_cluster() && self.nodes.decide_asked() {
                (rests, ticks) = (0, 0);
                continue;
            }
            if ticks >= 2 {
                return;
            }
            (rests, ticks) = (0, ticks + 1);
            self.nodes.lanes().for_each(Lane::tick);
        }
        panic!("it does not come to rest");
    }

    /// Disconnects all clients, and checks that they leave no state behind.
    fn end(mut self) -> Heard {
        self.apply_event(b"link");
        self.run_until_idle();
        self.clients = [const { None }; CLIENTS];
        self.run_until_idle();
        // A client that waits for a lease may have closed only its sending side, so it stays until the lease ends.
        let left_at = Instant::now();
        while self.nodes.lanes().any(|lane| leaked_state(lane).is_some())
            && left_at.elapsed() < LEASES_WAIT_MAX
        {
            self.run_until_idle();
        }
        for lane in self.nodes.lanes() {
            assert_eq!(leaked_state(lane), None);
        }
        self.heard
    }
}

/// Stands in for the disk thread, for which SAVE and SYNC would otherwise wait forever.
fn refuse_saves(lane: &Lane) {
    let shared = &lane.state.shared;
    let snapshots = std::mem::take(&mut shared.disk.status().snapshots);
    for snapshot in snapshots {
        if let Snapshot::File(waiters) = snapshot
            && let [(lane, ticket)] = waiters[..]
        {
            let written = Written { ticket, result: Err("ERR There is no disk".to_owned()) };
            shared.send_back(lane, Message::Written(Box::new(written)));
        }
    }
}

/// One turn, and a slice of upkeep if that is due.
fn step(lane: &mut Lane) {
    // Pending upkeep keeps the turn from sleeping.
    lane.store_is_due = true;
    lane.turn().expect("the ring works");
    if lane.is_upkeep_due() {
        lane.upkeep();
    }
}

/// Splits a line into arguments, which are separated by spaces or enclosed in double quotes. `%12` is a value of 12,000
/// bytes, and `%x0d0a` is a value in hexadecimal.
fn words(line: &[u8]) -> Vec<Vec<u8>> {
    let mut words = Vec::new();
    let mut rest = line.trim_ascii();
    while let Some(&first) = rest.first() {
        let quoted = first == b'"';
        let end = if quoted { b'"' } else { b' ' };
        let text = &rest[usize::from(quoted)..];
        let length = text.iter().position(|byte| *byte == end).unwrap_or(text.len());
        words.push(if quoted { text[..length].to_vec() } else { unfold(&text[..length]) });
        rest = text.get(length + 1..).unwrap_or_default().trim_ascii_start();
    }
    words
}

fn unfold(word: &[u8]) -> Vec<u8> {
    let Some(short) = word.strip_prefix(b"%") else { return word.to_vec() };
    if let Some(digits) = short.strip_prefix(b"x") {
        let digit = |byte: &u8| char::from(*byte).to_digit(16);
        let digits: Option<Vec<u32>> = digits.iter().map(digit).collect();
        let bytes = digits.map(|digits| {
            digits
                .chunks(2)
                .map(|pair| pair.iter().fold(0, |sum, digit| sum << 4 | digit) as u8)
                .collect()
        });
        return bytes.unwrap_or_else(|| word.to_vec());
    }
    match short {
        [ones @ b'0'..=b'9'] => vec![b'x'; usize::from(ones - b'0') * LONG_BYTES],
        [tens @ b'0'..=b'9', ones @ b'0'..=b'9'] => {
            vec![b'x'; usize::from((tens - b'0') * 10 + ones - b'0') * LONG_BYTES]
        }
        _ => word.to_vec(),
    }
}

fn encode(words: &[Vec<u8>]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n", word.len()).as_bytes());
        bytes.extend(word);
        bytes.extend(b"\r\n");
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression inputs, each of which once triggered a bug.
    const FOUND: &[&[u8]] = &[
        // An inline command with an unclosed quote after a quoted argument.
        b"0\n8get \"a\" \"b",
        // FUNCTION STATS while a helper thread has the commands of a transaction over several lanes.
        b"5\n0SADD e1 1 2 3 4\n0SADD h1 1 2 3 4\n@SDIFFSTORE s2 e1 h1\nQFUNCTION STATS\nQFUNCTION STATS",
    ];

    #[test]
    fn inputs_that_once_crashed_a_lane_are_answered() {
        for input in FOUND {
            assert!(play(input).replies > 0, "{}", input.escape_ascii());
        }
    }

    #[test]
    fn fuzz_seeds_of_session_pass() {
        ringlane_testing::replay_fuzz_seeds("session", |input| {
            play(input);
        });
    }

    #[test]
    fn a_connection_that_ends_does_not_wait_for_the_clock() {
        for line in [&b"0QUIT"[..], b"8get 'a", b"8QUIT"] {
            let mut bench = Bench::new(0);
            while !bench.nodes.lanes().all(would_sleep) {
                bench.nodes.lanes().for_each(step);
            }
            // No lane runs yet.
            bench.play_line(line[0] | 0x40, &line[1..]);
            step(&mut bench.nodes.nodes[0].lanes[0]);
            while !would_sleep(&mut bench.nodes.nodes[0].lanes[0]) {
                step(&mut bench.nodes.nodes[0].lanes[0]);
            }
            let clients =
                bench.nodes.nodes[0].lanes[0].state.shared.clients.load(Ordering::Relaxed);
            assert_eq!(clients, CLIENTS - 1, "{}", line.escape_ascii());
        }
    }

    #[test]
    fn whatever_clients_send_is_answered_and_leaves_nothing_behind() {
        let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
        let seeds = match number("RINGLANE_SEED") {
            Some(seed) => seed..seed + 1,
            None => 0..number("RINGLANE_SEEDS").unwrap_or(300),
        };
        let (mut replies, mut errors) = (0, 0);
        for seed in seeds {
            println!("RINGLANE_SEED={seed}");
            let input = random(seed);
            for heard in [play(&input), play(&change(&input, seed))] {
                replies += heard.replies;
                errors += heard.errors;
            }
        }
        // Fragmented and inline commands can cause several errors each.
        assert!(errors * 4 < replies * 3, "{errors} errors among {replies} replies");
    }
}
