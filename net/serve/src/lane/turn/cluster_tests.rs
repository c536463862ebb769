//! These tests run the lanes of several nodes on one thread. The test builds the shard table and can cut links. There
//! is no control plane, and no port is open.

mod caching;
mod cold;
mod each_command;
mod everywhere;
mod links;
mod messages;
mod one_slot;
mod order;
mod queues;
mod scripts;
mod shared_links;
mod split;
mod tracking;
mod users;
mod waits;

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use ringlane_base::{LaneId, Shard};
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::topology::Entry;
use ringlane_cluster_core::{Member, NodeFacts, Standing, Step, Topology};

use super::harness::{Node, Nodes, Setup, connect, identity, member, would_sleep};
use super::*;

const LANES: u16 = 2;
/// The number of turns within which all lanes must become idle.
const TURNS_MAX: usize = 20_000;
/// The ticks to wait for. Output is withheld for at most one tick, and links are requested with the next.
const TICKS: usize = 2;
const RESTS: usize = 12;

struct Client(UnixStream);

impl Client {
    fn send(&mut self, commands: &str) {
        let lines: Vec<&str> = commands.lines().map(str::trim).collect();
        self.0.write_all((lines.join("\r\n") + "\r\n").as_bytes()).expect("room");
    }

    fn read_replies(&mut self) -> String {
        let (mut said, mut bytes) = (Vec::new(), [0; 1 << 14]);
        while let Ok(count @ 1..) = self.0.read(&mut bytes) {
            said.extend_from_slice(&bytes[..count]);
        }
        String::from_utf8_lossy(&said).replace("\r\n", " ").trim_end().to_owned()
    }
}

/// Creates a node with these settings, which must include `join` for a cluster node.
fn node_with(settings: &[(&str, &str)]) -> Node {
    Node::new(&Setup { lanes: LANES, settings, has_helpers: false }, |_| ())
}

impl Nodes {
    /// Creates a cluster of `count` nodes.
    fn new(count: usize) -> Self {
        let mut nodes = Self::of((0..count).map(|_| node_with(&[("join", "nobody")])).collect());
        nodes.run_until_idle();
        nodes
    }

    /// A standalone server with the restrictions of a cluster.
    fn alone() -> Self {
        let settings = [("databases", "1"), ("script-allow-undeclared-keys", "no")];
        let nodes = vec![node_with(&settings)];
        Self { nodes, table: Topology::default(), version: 0 }
    }

    /// Hands the shard of this key over to another lane, and applies the lanes' requests until that lane is the
    /// primary.
    fn hand_over(&mut self, key: &str, to: Member) {
        let shard = Shard::of(ringlane_base::Slot::of(key.as_bytes()));
        self.change(shard, Step::Add(to));
        self.change(shard, Step::Prefer(to));
        self.publish();
        while self.owner(key) != to {
            self.decide();
        }
    }

    /// Hands the shard of this key over to its replica on that node.
    fn hand_over_to_replica(&mut self, key: &str, node: usize) {
        let shard = Shard::of(ringlane_base::Slot::of(key.as_bytes()));
        let mut assignments = self.table.row(shard).expect("there is one").assignments.iter();
        let assignment =
            assignments.find(|assignment| assignment.member.node == identity(node).node);
        let to = assignment.expect("it has a copy").member;
        self.change(shard, Step::Prefer(to));
        self.publish();
        while self.owner(key) != to {
            self.decide();
        }
    }

    /// Starts a full sync of this key's shard to a lane.
    fn begin_sync(&mut self, key: &str, to: Member) {
        let shard = Shard::of(ringlane_base::Slot::of(key.as_bytes()));
        self.change(shard, Step::Add(to));
        self.publish();
    }

    /// Runs a full sync of this key's shard to a lane, which is then an in-sync replica.
    fn full_sync(&mut self, key: &str, to: Member) {
        self.begin_sync(key, to);
        self.end_sync(key, to);
    }

    fn end_sync(&mut self, key: &str, to: Member) {
        let shard = Shard::of(ringlane_base::Slot::of(key.as_bytes()));
        let counts = |it: &Self| {
            let row = it.table.row(shard).expect("there is one");
            row.assignment(to).is_some_and(|assignment| assignment.in_sync)
        };
        while !counts(self) {
            self.decide();
        }
        self.run_until_idle();
    }

    /// Runs until all lanes are idle, and then applies the table changes that they have requested.
    fn decide(&mut self) {
        self.run_until_idle();
        self.decide_asked();
    }

    fn owner(&self, key: &str) -> Member {
        let shard = Shard::of(ringlane_base::Slot::of(key.as_bytes()));
        self.table.row(shard).and_then(|row| row.primary).expect("it has a primary")
    }

    /// Returns a key whose primary is on `node`.
    fn key_at(&self, node: usize) -> String {
        let mut keys = (0..).map(|number| format!("key:{number}"));
        keys.find(|key| self.owner(key).node == identity(node).node).expect("each node has some")
    }

    fn client(&mut self, node: usize) -> Client {
        self.client_at(node, PortKind::Main)
    }

    /// A client on the main port or on the first lane's port.
    fn client_at(&mut self, node: usize, port_kind: PortKind) -> Client {
        self.client_of(node, LaneId(0), port_kind)
    }

    fn client_of(&mut self, node: usize, lane: LaneId, port_kind: PortKind) -> Client {
        Client(connect(&mut self.nodes[node].lanes[lane.index()], port_kind, |_| ()))
    }

    /// Runs a few turns on the lanes of one node only.
    fn turn_alone(&mut self, node: usize) {
        for _ in 0..3 {
            for lane in &mut self.nodes[node].lanes {
                lane.tick();
                lane.turn().expect("the ring works");
            }
        }
    }

    /// Sends commands, runs until all lanes are idle, and returns the replies.
    fn ask(&mut self, client: &mut Client, commands: &str) -> String {
        client.send(commands);
        self.run_until_idle();
        client.read_replies()
    }

    /// Runs turns until no lane has work left, even after further ticks.
    fn run_until_idle(&mut self) {
        let (mut ticks, mut rests) = (0, 0);
        for _ in 0..TURNS_MAX {
            let mut all_rest = true;
            for lane in self.lanes() {
                lane.store_is_due = true;
                lane.turn().expect("the ring works");
                if lane.is_upkeep_due() {
                    lane.upkeep();
                }
                all_rest &= would_sleep(lane);
            }
            // Require several idle rounds in a row, because bytes may still be in the sockets between lanes.
            rests = if all_rest { rests + 1 } else { 0 };
            if rests < RESTS {
                continue;
            }
            if ticks == TICKS {
                return;
            }
            (ticks, rests) = (ticks + 1, 0);
            self.lanes().for_each(Lane::tick);
        }
        panic!("it does not come to rest");
    }
}

#[test]
fn any_key_is_reached_from_any_node() {
    let mut nodes = Nodes::new(3);
    let mut client = nodes.client(0);
    let mut other = nodes.client(2);
    for node in 0..3 {
        let key = nodes.key_at(node);
        assert_eq!(nodes.ask(&mut client, &format!("SET {key} {node}")), "+OK");
        assert_eq!(nodes.ask(&mut other, &format!("GET {key}")), format!("$1 {node}"));
        let (one, two) = (format!("INCR {key}\nINCR {key}"), format!("GET {key}"));
        let answer = nodes.ask(&mut client, &format!("{one}\n{two}"));
        assert_eq!(answer, format!(":{} :{} $1 {}", node + 1, node + 2, node + 2));
    }
    assert_eq!(nodes.ask(&mut other, "DBSIZE"), ":3");
}

#[test]
fn a_lane_port_redirects_to_the_primary_on_any_node() {
    let mut nodes = Nodes::new(3);
    let mut client = nodes.client_at(0, PortKind::Lane);
    for node in 0..3 {
        let key = nodes.key_at(node);
        let (slot, lane) = (ringlane_base::Slot::of(key.as_bytes()), nodes.owner(&key).lane.0);
        let moved = format!("-MOVED {} host{}:{}", slot.number(), node + 1, 7000 + lane);
        let expected = if nodes.owner(&key) == member(0, 0) { "$-1" } else { &moved };
        assert_eq!(nodes.ask(&mut client, &format!("GET {key}")), expected);
    }
    let key = nodes.key_at(1);
    nodes.hand_over(&key, member(2, 1));
    nodes.run_until_idle();
    let moved = nodes.ask(&mut client, &format!("GET {key}"));
    assert!(moved.ends_with(" host3:7001"), "{moved}");
}

#[test]
fn single_slot_commands_run_at_their_primary_and_others_on_all_nodes() {
    let mut nodes = Nodes::new(2);
    let (mut here, mut there) = (nodes.client(0), nodes.client(1));
    let far = nodes.key_at(1);
    let near = nodes.key_at(0);
    let (tag, no) = (format!("{{{far}}}"), "-CROSSSLOT");
    for (commands, expected) in [
        (format!("MSET {far} 1 {near} 2 {tag}x 3"), "+OK".to_owned()),
        (format!("MGET {near} {far} nothing {tag}x"), "*4 $1 2 $1 1 $-1 $1 3".to_owned()),
        (format!("EXISTS {near} {far} nothing"), ":2".to_owned()),
        (
            format!("MULTI\nINCR {far}\nPING\nAPPEND {tag}x y\nEXEC"),
            "+OK +QUEUED +QUEUED +QUEUED *3 :2 +PONG :2".to_owned(),
        ),
        (format!("MULTI\nINCR {far}\nINCR {near}\nEXEC"), format!("+OK +QUEUED +QUEUED {no}")),
        (format!("EVAL \"return redis.call('incr', KEYS[1])\" 1 {far}"), ":3".to_owned()),
        (
            format!("SADD {tag}s a b\nSADD {tag}t b\nSINTER {tag}s {tag}t"),
            ":2 :1 *1 $1 b".to_owned(),
        ),
        (format!("SINTER {far} {near}"), no.to_owned()),
        ("DBSIZE".to_owned(), ":5".to_owned()),
        (format!("DEL {near} {far}"), ":2".to_owned()),
        ("FLUSHALL\nDBSIZE\nRANDOMKEY".to_owned(), "+OK :0 $-1".to_owned()),
    ] {
        let answer = nodes.ask(&mut here, &commands);
        assert!(answer.starts_with(&expected), "{commands}: {answer}, not {expected}");
    }
    let many: Vec<String> = (0..300).map(|number| format!("SET k{number} {number}")).collect();
    assert_eq!(nodes.ask(&mut here, &many.join("\n")).matches("+OK").count(), 300);
    assert_eq!(nodes.ask(&mut there, "KEYS k*").matches('$').count(), 300);
    let (mut cursor, mut found) = ("0".to_owned(), 0);
    loop {
        let answer = nodes.ask(&mut there, &format!("SCAN {cursor} COUNT 50"));
        let mut words = answer.split(' ');
        cursor = words.nth(2).unwrap_or_else(|| panic!("{answer}")).to_owned();
        found += words.filter(|word| word.starts_with('k')).count();
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(found, 300);
}

#[test]
fn a_command_may_span_several_slots_of_one_remote_lane() {
    let mut nodes = Nodes::new(2);
    let mut client = nodes.client(0);
    let owner = nodes.owner(&nodes.key_at(1));
    let names = (0..).map(|number| format!("m:{number}"));
    let keys: Vec<String> = names.filter(|key| nodes.owner(key) == owner).take(2).collect();
    let (one, two) = (&keys[0], &keys[1]);
    for (command, expected) in [
        (format!("MSET {one} 1 {two} 2"), "+OK"),
        (format!("MGET {one} {two}"), "*2 $1 1 $1 2"),
        (format!("SINTER {one} {two}"), "-CROSSSLOT"),
        (format!("WITH async MSET {one} 3 {two} 4"), "+OK"),
        (format!("WITH async MGET {one} {two}"), "*2 $1 3 $1 4"),
        (format!("WITH strong MSET {one} 1 {two} 2"), "-NOREPLICAS"),
        (format!("DEL {one} {two}"), ":2"),
    ] {
        let answer = nodes.ask(&mut client, &command);
        assert!(answer.starts_with(expected), "{command}: {answer}");
    }
}

#[test]
fn a_lane_port_scans_only_its_lane() {
    let mut nodes = Nodes::new(2);
    let (mut client, mut port_kind) = (nodes.client(0), nodes.client_at(0, PortKind::Lane));
    let many: Vec<String> = (0..300).map(|number| format!("SET k{number} 1")).collect();
    nodes.ask(&mut client, &many.join("\n"));
    let count = nodes.ask(&mut port_kind, "DBSIZE");
    let answer = nodes.ask(&mut port_kind, "SCAN 0 COUNT 10000");
    assert!(answer.starts_with(&format!("*2 $1 0 *{} ", &count[1..])), "{count}: {answer}");
}

#[test]
fn cluster_clients_learn_of_absent_nodes_and_of_a_cluster_that_is_down() {
    let mut nodes = Nodes::new(2);
    let mut client = nodes.client_at(0, PortKind::Lane);
    let state = |nodes: &mut Nodes, client: &mut Client| {
        let text = nodes.ask(client, "CLUSTER INFO");
        text.contains("cluster_state:ok") && text.contains("cluster_slots_fail:0 ")
    };
    assert!(state(&mut nodes, &mut client));
    assert!(!nodes.ask(&mut client, "CLUSTER NODES").contains(" disconnected "));
    nodes.cut(0, 1);
    let text = nodes.ask(&mut client, "CLUSTER NODES");
    assert_eq!(text.matches(" disconnected ").count(), usize::from(LANES), "{text}");
    nodes.nodes[0].cluster_state().allow_writes(ringlane_base::Millis(0));
    assert!(!state(&mut nodes, &mut client));
}

#[test]
fn clients_wait_watch_and_listen_over_nodes() {
    let mut nodes = Nodes::new(2);
    let (mut here, mut there) = (nodes.client(0), nodes.client(1));
    let far = nodes.key_at(1);
    assert_eq!(nodes.ask(&mut here, &format!("BLPOP {far} 0")), "");
    assert_eq!(nodes.ask(&mut there, &format!("RPUSH {far} one")), ":1");
    assert_eq!(here.read_replies(), format!("*2 ${} {far} $3 one", far.len()));
    // A blocked client that disconnects does not consume an element.
    let mut gone = nodes.client(0);
    assert_eq!(nodes.ask(&mut gone, &format!("BLPOP {far} 0")), "");
    drop(gone);
    nodes.run_until_idle();
    assert_eq!(nodes.ask(&mut there, &format!("RPUSH {far} two\nLLEN {far}")), ":1 :1");

    let begin = format!("WATCH {far}\nMULTI\nLPOP {far}");
    assert_eq!(nodes.ask(&mut here, &begin), "+OK +OK +QUEUED");
    assert_eq!(nodes.ask(&mut there, &format!("RPUSH {far} three")), ":2");
    assert_eq!(nodes.ask(&mut here, "EXEC"), "*-1");
    assert_eq!(nodes.ask(&mut here, &format!("{begin}\nEXEC")), "+OK +OK +QUEUED *1 $3 two");

    assert_eq!(nodes.ask(&mut there, "SUBSCRIBE news"), "*3 $9 subscribe $4 news :1");
    nodes.ask(&mut here, "PUBLISH news hello");
    assert_eq!(there.read_replies(), "*3 $7 message $4 news $5 hello");
}

#[test]
fn a_shard_moves_with_its_keys_and_blocked_clients() {
    let mut nodes = Nodes::new(3);
    let (mut client, mut waits) = (nodes.client(0), nodes.client(0));
    let key = nodes.key_at(1);
    let list = format!("{{{key}}}list");
    assert_eq!(nodes.ask(&mut client, &format!("SET {key} 1\nINCR {key}")), "+OK :2");
    assert_eq!(nodes.ask(&mut waits, &format!("BLPOP {list} 0")), "");
    for to in [member(2, 1), member(0, 0)] {
        // This command arrives while the shard is moving.
        client.send(&format!("INCR {key}"));
        nodes.hand_over(&key, to);
        nodes.run_until_idle();
        assert_eq!(client.read_replies().chars().next(), Some(':'));
    }
    assert_eq!(nodes.ask(&mut client, &format!("GET {key}\nRPUSH {list} one")), "$1 4 :1");
    // The watch was interrupted by the move, so the key counts as touched.
    let mut watches = nodes.client(1);
    let begin = format!("WATCH {key}\nMULTI\nGET {key}");
    assert_eq!(nodes.ask(&mut watches, &begin), "+OK +OK +QUEUED");
    nodes.hand_over_to_replica(&key, 2);
    assert_eq!(nodes.ask(&mut watches, "EXEC"), "*-1");
    assert!(waits.read_replies().ends_with("$3 one"));
}

#[test]
fn offsets_report_the_replication_progress_of_each_node() {
    let mut nodes = Nodes::new(2);
    let key = nodes.key_at(0);
    let mut client = nodes.client(0);
    let offsets = |text: &str| -> Vec<String> {
        let fields = text.split([' ', ',', ':']);
        fields.filter_map(|it| Some(it.strip_prefix("offset=")?.to_owned())).collect()
    };
    assert!(nodes.ask(&mut client, "INFO replication").contains("connected_slaves:0 "));
    nodes.begin_sync(&key, member(1, 0));
    let text = nodes.ask(&mut client, "INFO replication");
    assert!(text.contains(" connected_slaves:1 ") && text.contains(",state=send_bulk,"), "{text}");
    nodes.end_sync(&key, member(1, 0));
    // Changes of one turn may count as one.
    nodes.ask(&mut client, &format!("SET {key} 1"));
    nodes.ask(&mut client, &format!("INCR {key}"));
    let text = nodes.ask(&mut client, "INFO replication");
    assert!(text.contains(" master_repl_offset:2 ") && text.contains(",state=online,"), "{text}");
    assert_eq!(offsets(&text), ["2"]);
    assert!(nodes.ask(&mut client, "ROLE").starts_with("*3 $6 master :2 *1 "));
    nodes.cut(0, 1);
    nodes.ask(&mut client, &format!("INCR {key}"));
    let text = nodes.ask(&mut client, "INFO replication");
    assert!(text.contains(" master_repl_offset:3 "), "{text}");
    assert!(text.contains(" connected_slaves:0 ") && text.contains(",state=offline,"), "{text}");
    assert_eq!(offsets(&text), ["2"]);
    assert_eq!(nodes.ask(&mut client, "ROLE"), "*3 $6 master :3 *0");
    // The offset remains after the primary has changed.
    nodes.link(0, 1);
    nodes.hand_over_to_replica(&key, 1);
    let text = nodes.ask(&mut client, "INFO replication");
    assert!(text.contains(" master_repl_offset:3 "), "{text}");
}

#[test]
fn lanes_name_the_slots_that_they_own_in_the_cluster() {
    let mut nodes = Nodes::new(2);
    let (key, mut client) = (nodes.key_at(0), nodes.client(0));
    let count = |text: &str| -> u16 {
        let lanes = text.split(' ').filter_map(|word| word.parse::<u16>().ok());
        let runs = text.split([' ', ',', '=']).filter_map(|word| word.split_once('-'));
        let bounds =
            runs.filter_map(|(a, b)| Some((a.parse::<u16>().ok()?, b.parse::<u16>().ok()?)));
        assert_eq!(lanes.count(), 0);
        bounds.map(|(first, last)| last - first + 1).sum()
    };
    let primary_slots = 16384 / 2;
    assert_eq!(count(&nodes.ask(&mut client, "INFO lanes")), primary_slots);
    nodes.hand_over(&key, member(1, 0));
    nodes.run_until_idle();
    assert_eq!(count(&nodes.ask(&mut client, "INFO lanes")), primary_slots - 16);
}

#[test]
fn what_was_sent_to_the_old_owner_runs_first() {
    let mut nodes = Nodes::new(3);
    let mut client = nodes.client(0);
    let key = nodes.key_at(1);
    let shard = Shard::of(ringlane_base::Slot::of(key.as_bytes()));
    client.send(&format!("SET {key} 1"));
    nodes.turn_alone(0);
    // The primary is declared dead before it has read the command, and the shard restarts on another node.
    let gone = nodes.owner(&key);
    let Identity { node, start } = identity(1);
    let facts = nodes.table.node(node).expect("it is there").clone();
    assert_eq!((gone.node, gone.start), (node, start));
    let removed = NodeFacts { standing: Standing::Removed, ..facts.clone() };
    nodes.table.apply(&Entry::Node { node, facts: removed });
    nodes.change(shard, Step::Begin(member(2, 1)));
    nodes.publish();
    nodes.turn_alone(0);
    // A newer table arrives before the old owner has confirmed this one.
    nodes.publish();
    nodes.turn_alone(0);
    assert_eq!(nodes.ask(&mut client, &format!("INCR {key}\nINCR {key}")), "+OK :2 :3");
}

#[test]
fn a_lost_link_answers_every_request_once() {
    let mut nodes = Nodes::new(2);
    let (mut client, mut reader) = (nodes.client(0), nodes.client(0));
    let key = nodes.key_at(1);
    assert_eq!(nodes.ask(&mut client, &format!("SET {key} 1")), "+OK");
    client.send(&format!("INCR {key}\nGET {key}"));
    reader.send(&format!("GET {key}"));
    nodes.turn_alone(0);
    nodes.cut(0, 1);
    let answer = nodes.ask(&mut client, &format!("INCR {key}"));
    assert!(answer.starts_with("-UNKNOWN") && !answer.contains('$'), "{answer}");
    assert_eq!(reader.read_replies(), "", "it is asked again once the owner is there");
    nodes.link(0, 1);
    nodes.run_until_idle();
    assert_eq!(reader.read_replies(), "$1 1");
    assert_eq!(client.read_replies(), "$1 1 :2");
}

#[test]
fn replies_wait_for_the_requested_number_of_replicas() {
    let mut nodes = Nodes::new(3);
    let mut client = nodes.client(0);
    let keys = [nodes.key_at(0), nodes.key_at(1)];
    for key in keys {
        let strong = format!("WITH strong SET {key} 1");
        assert!(nodes.ask(&mut client, &strong).starts_with("-NOREPLICAS"), "{key}");
        assert_eq!(nodes.ask(&mut client, &format!("EXISTS {key}")), ":0");
        nodes.full_sync(&key, member(2, 0));
        assert_eq!(nodes.ask(&mut client, &format!("{strong}\nWITH quorum INCR {key}")), "+OK :2");
        assert_eq!(nodes.ask(&mut client, "CLIENT CONSISTENCY strong"), "+OK");
        let commands = format!("INCR {key}\nGET {key}\nMULTI\nINCR {key}\nEXEC");
        assert_eq!(nodes.ask(&mut client, &commands), ":3 $1 3 +OK +QUEUED *1 :4");
        assert_eq!(nodes.ask(&mut client, "CLIENT CONSISTENCY async\nWAIT 1 0"), "+OK :1");
        assert!(nodes.ask(&mut client, &format!("WITH some GET {key}")).starts_with("-ERR level"));
    }
    assert!(nodes.ask(&mut client, "WITH strong FLUSHALL").starts_with("-ERR WITH"));
}

#[test]
fn interrupted_requests_finish_without_further_input() {
    let mut nodes = Nodes::new(2);
    // Each parcel is interrupted after every request.
    nodes.lanes().for_each(|lane| lane.state.config.batch_ticks = 0);
    let mut client = nodes.client(0);
    let key = nodes.key_at(1);
    let commands = vec![format!("INCR {key}"); 20].join("\n");
    assert!(nodes.ask(&mut client, &commands).ends_with(":19 :20"));
}

#[test]
fn a_disconnected_client_stops_waiting_for_replicas() {
    let mut nodes = Nodes::new(2);
    for node in 0..2 {
        let mut client = nodes.client(0);
        let key = nodes.key_at(node);
        assert_eq!(nodes.ask(&mut client, &format!("SET {key} 1\nWAIT 1 0")), "+OK");
        drop(client);
        nodes.run_until_idle();
        assert_eq!(nodes.nodes[0].shared.clients.load(Ordering::Relaxed), 0);
    }
    let mut client = nodes.client(0);
    let mut other = nodes.client(0);
    let id = nodes.ask(&mut client, "CLIENT ID");
    assert_eq!(nodes.ask(&mut client, "SET k 1\nWAIT 1 0"), "+OK");
    assert_eq!(nodes.ask(&mut other, &format!("CLIENT UNBLOCK {}", &id[1..])), ":1");
    assert_eq!(client.read_replies(), ":0");
}
