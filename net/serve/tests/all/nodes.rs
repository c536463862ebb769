//! These tests check how a cluster is presented to clients. The shard tables are made up: node 1 is the real server,
//! and the other nodes exist only by name.

use std::sync::Arc;

use ringlane_base::Millis;
use ringlane_base::owners::lane_in_runs;
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::interface::{Lanes, Published};
use ringlane_cluster_core::topology::Address;
use ringlane_cluster_core::{
    Entry, Member, NodeFacts, NodeId, RowChange, Shard, Standing, Start, Step, Topology,
};
use ringlane_serve::metrics::rows::SECTIONS;

use crate::support::{Client, Running};

/// Lanes of each node.
const LANES: u16 = 2;

/// A server, and the table that it is given.
struct Cluster {
    server: Running,
    table: Topology,
    version: u64,
}

impl Cluster {
    /// Nodes 1 and 2 take turns as the primary of a quarter of the slots, each with its first lane before its second,
    /// and hold each other's replicas. Node 3 has nothing.
    fn new(arguments: &[(&str, &str)]) -> Self {
        let mut cluster = Self::without_table(arguments);
        for node in 1..=3 {
            cluster.start(node, 1);
        }
        for shard in Shard::all() {
            let (primary, replica) = if shard.number() / 256 % 2 == 0 { (1, 2) } else { (2, 1) };
            cluster.change(shard, primary, Step::Begin);
            cluster.change(shard, replica, Step::Add);
            cluster.change(shard, replica, Step::InSync);
        }
        cluster.publish();
        cluster
    }

    fn without_table(arguments: &[(&str, &str)]) -> Self {
        let joined = [&[("join", "cache1,cache2,cache3")], arguments].concat();
        let server = Running::with(usize::from(LANES), &joined);
        Self { server, table: Topology::default(), version: 0 }
    }

    fn start(&mut self, node: u64, start: u32) {
        let (port, lane_port) = match node {
            1 => (self.server.address.port(), self.server.lane_ports[0]),
            _ => (6379, 7379),
        };
        let address = Address {
            host: format!("cache{node}"),
            port,
            node_port: 16379,
            lane_port,
            ..Address::default()
        };
        let (start, standing) = (Start(start), Standing::Serves);
        let facts = NodeFacts { start, lanes: LANES, weight: 1, standing, address };
        assert_eq!(self.table.apply(&Entry::Node { node: NodeId(node), facts }), []);
    }

    /// Does something about a node in the row of a shard.
    #[track_caller]
    fn change(&mut self, shard: Shard, node: u64, step: fn(Member) -> Step) {
        let node = NodeId(node);
        let start = self.table.node(node).expect("it has started").start;
        let step = step(Member { node, start, lane: lane_in_runs(shard, LANES) });
        let version = self.table.row(shard).expect("there is one").version;
        assert_eq!(self.table.apply(&Entry::Rows(vec![RowChange { shard, version, step }])), []);
    }

    fn publish(&mut self) {
        self.version += 1;
        let node = NodeId(1);
        let me = Identity { node, start: self.table.node(node).expect("it has started").start };
        let (version, table) = (self.version, self.table.clone());
        self.server.lanes.allow_writes(Millis(u64::MAX));
        self.server.lanes.publish(Arc::new(Published {
            version,
            me,
            table,
            cluster_id: Vec::new(),
        }));
    }

    /// A client on a lane port.
    fn lane(&self, lane: usize) -> Client {
        self.server.lane_client(lane)
    }
}

fn shard(number: u16) -> Shard {
    Shard::new(number).expect("there are 1,024")
}

fn id(node: u64, start: u32, lane: u64) -> String {
    format!("{node:016x}{start:08x}{lane:016x}")
}

/// The text of a bulk reply.
fn body(reply: &str) -> String {
    let (_, text) = reply.split_once("\r\n").expect("a bulk reply");
    text.strip_suffix("\r\n").expect("a whole reply").to_owned()
}

/// CLUSTER NODES without the times at which nodes were heard.
fn nodes(client: &mut Client) -> Vec<String> {
    let without_time = |line: &str| {
        let mut fields: Vec<&str> = line.split(' ').collect();
        fields.remove(5);
        fields.join(" ")
    };
    body(&client.say("CLUSTER NODES")).lines().map(without_time).collect()
}

#[track_caller]
fn expect_lines(client: &mut Client, question: &str, lines: &[&str]) {
    let text = client.say(question);
    for line in lines {
        assert!(text.contains(&format!("\r\n{line}\r\n")), "{question}: {line} in {text}");
    }
}

#[test]
fn every_lane_with_primary_shards_is_listed_as_a_primary() {
    let cluster = Cluster::new(&[]);
    let port = cluster.server.lane_ports[0];
    let lines = [
        format!("{} cache1:{port}@0 master - 0 1 connected 0-4095", id(1, 1, 0)),
        format!("{} cache1:{}@0 master - 0 1 connected 8192-12287", id(1, 1, 1), port + 1),
        format!("{} cache2:7379@0 master - 0 1 disconnected 4096-8191", id(2, 1, 0)),
        format!("{} cache2:7380@0 master - 0 1 disconnected 12288-16383", id(2, 1, 1)),
        format!("{} cache3:7379@0 master,fail - 0 0 disconnected", id(3, 1, 0)),
        format!("{} cache3:7380@0 master,fail - 0 0 disconnected", id(3, 1, 1)),
    ];
    for (mut client, me) in
        [(cluster.server.client(), 0), (cluster.lane(0), 0), (cluster.lane(1), 1)]
    {
        let mut lines = lines.clone();
        lines[me] = lines[me].replace(" master", " myself,master");
        assert_eq!(nodes(&mut client), lines);
        assert_eq!(body(&client.say("CLUSTER MYID")), id(1, 1, me as u64));
        assert_eq!(client.say(&format!("CLUSTER REPLICAS {}", id(2, 1, 0))), "*0\r\n");
    }
    let run = |first: u16, host: &str, port: u16, id: String| {
        let last = first + 4095;
        format!(
            "*3\r\n:{first}\r\n:{last}\r\n*4\r\n$6\r\n{host}\r\n:{port}\r\n$40\r\n{id}\r\n*0\r\n"
        )
    };
    let runs = [
        run(0, "cache1", port, id(1, 1, 0)),
        run(4096, "cache2", 7379, id(2, 1, 0)),
        run(8192, "cache1", port + 1, id(1, 1, 1)),
        run(12288, "cache2", 7380, id(2, 1, 1)),
    ];
    for mut client in [cluster.server.client(), cluster.lane(1)] {
        for greeting in ["PING", "HELLO 3"] {
            client.say(greeting);
            assert_eq!(client.say("CLUSTER SLOTS"), format!("*4\r\n{}", runs.concat()));
        }
    }
    let shards = cluster.lane(1).say("CLUSTER SHARDS");
    let end = "$6\r\nhealth\r\n$6\r\nonline\r\n";
    assert!(shards.starts_with("*4\r\n") && shards.matches(end).count() == 4, "{shards}");
    expect_lines(
        &mut cluster.lane(1),
        "CLUSTER INFO",
        &["cluster_slots_ok:16384", "cluster_known_nodes:6", "cluster_size:4"],
    );
}

#[test]
fn a_node_may_be_one_primary() {
    let cluster = Cluster::new(&[("advertise", "node")]);
    let port = cluster.server.address.port();
    let (one, two) = (id(1, 1, u64::MAX), id(2, 1, u64::MAX));
    let lines = [
        format!("{one} cache1:{port}@0 myself,master - 0 1 connected 0-4095 8192-12287"),
        format!("{two} cache2:6379@0 master - 0 1 disconnected 4096-8191 12288-16383"),
        format!("{} cache3:6379@0 master,fail - 0 0 disconnected", id(3, 1, u64::MAX)),
    ];
    for mut client in [cluster.server.client(), cluster.lane(1)] {
        assert_eq!(nodes(&mut client), lines);
    }
}

/// Other nodes cannot be reached here: `lane/turn/cluster_tests.rs` has some that can.
#[test]
fn a_lane_port_redirects_to_the_host_that_its_node_announces() {
    let cluster = Cluster::new(&[]);
    let port = cluster.server.lane_ports[1];
    assert_eq!(port, cluster.server.lane_ports[0] + 1, "the table names the first alone");
    let mut client = cluster.lane(0);
    assert_eq!(client.say("GET foo"), format!("-MOVED 12182 cache1:{port}\r\n"));
    expect_lines(&mut client, "INFO stats", &["moved_replies:1"]);
}

#[test]
fn a_node_names_itself_for_slots_without_a_primary() {
    let mut cluster = Cluster::without_table(&[]);
    let mut client = cluster.lane(1);
    assert!(client.say("CLUSTER SLOTS").starts_with("-CLUSTERDOWN "));
    expect_lines(&mut client, "CLUSTER INFO", &["cluster_slots_assigned:0", "cluster_size:0"]);
    assert!(client.say("CLUSTER INFO").contains("\r\ncluster_state:fail\r\n"));

    cluster = Cluster::new(&[]);
    client = cluster.lane(1);
    let before = nodes(&mut client);
    // Node 2 has restarted and lost its shards. One of them already has a new primary.
    cluster.start(2, 2);
    let first = shard(256);
    let version = cluster.table.row(first).expect("there is one").version;
    let fence = RowChange { shard: first, version, step: Step::Fence };
    assert_eq!(cluster.table.apply(&Entry::Rows(vec![fence])), []);
    cluster.change(first, 1, Step::Promote);
    cluster.publish();
    let lines = nodes(&mut client);
    assert_eq!(lines[0], before[0].replace(" 1 connected 0-4095", " 2 connected 0-8191"));
    assert_eq!(lines[1], before[1].replace(" 8192-12287", " 8192-16383"));
    assert!(
        lines[2..].iter().all(|it| it.ends_with("master,fail - 0 0 disconnected")),
        "{lines:?}"
    );
    assert!(client.say("CLUSTER SLOTS").starts_with("*2\r\n"));
    expect_lines(
        &mut client,
        "CLUSTER INFO",
        &[
            "cluster_slots_assigned:16384",
            "cluster_slots_ok:8208",
            "cluster_slots_fail:8176",
            "cluster_current_epoch:2",
            "cluster_my_epoch:1",
        ],
    );
    // This node restarts too, and keeps its id.
    cluster.start(1, 2);
    cluster.publish();
    assert_eq!(body(&client.say("CLUSTER MYID")), id(1, 1, 1));
    let port = cluster.server.lane_ports[1];
    let line = format!("{} cache1:{port}@0 myself,master - 0 0 connected 8192-16383", id(1, 1, 1));
    assert_eq!(nodes(&mut client)[1], line);
    assert!(client.say("CLUSTER INFO").contains("\r\ncluster_slots_ok:0\r\n"));
}

#[test]
fn nodes_with_replicas_are_reported_as_replicas_of_the_node() {
    let mut cluster = Cluster::new(&[]);
    let mut client = cluster.server.client();
    // These nodes exist only by name and are unreachable; `lane/turn/cluster_tests.rs` has reachable ones.
    let lines = ["role:master", "connected_slaves:0", "master_repl_offset:0"];
    expect_lines(&mut client, "INFO replication", &lines);
    // Node 3 begins a full sync of two shards whose primary is node 1.
    for number in 0..2 {
        cluster.change(shard(number), 3, Step::Add);
    }
    cluster.publish();
    let text = client.say("INFO replication");
    for line in ["slave0:ip=cache2", "slave1:ip=cache3"] {
        let line = format!("\r\n{line},port=6379,state=offline,offset=0,lag=");
        assert!(text.contains(&line), "{line} in {text}");
    }
    let role = "*3\r\n$6\r\nmaster\r\n:0\r\n*0\r\n";
    assert_eq!(client.say("ROLE"), role);
    client.say("MULTI");
    client.say("ROLE");
    assert_eq!(client.say("EXEC"), format!("*1\r\n{role}"));
    // It has one of them.
    cluster.change(shard(0), 3, Step::InSync);
    cluster.publish();
    expect_lines(
        &mut client,
        "INFO cluster",
        &[
            "cluster_enabled:0",
            "cluster_nodes:3",
            "cluster_shards_led:512",
            "cluster_shards_followed:512",
            "cluster_shards_taken:0",
            "cluster_shards_without_primary:0",
            "cluster_shards_short_of_copies:1023",
            "cluster_shards_moving:1",
        ],
    );
}

/// `metrics.rs` does the same for a standalone server.
#[test]
fn info_shows_what_a_cluster_has() {
    let cluster = Cluster::new(&[]);
    let mut client = cluster.server.client();
    for name in ["replication", "cluster"] {
        let section = SECTIONS.iter().find(|section| section.name == name).expect("a section");
        let text = body(&client.say(&format!("INFO {name}")));
        let fields = text.lines().filter_map(|line| line.split(':').next()).skip(1);
        let fields: Vec<&str> = fields.map(|field| field.trim_end_matches('0')).collect();
        let rows: Vec<&str> =
            section.metrics.iter().filter(|it| !it.is_of_import()).map(|it| it.name).collect();
        assert_eq!(fields, rows);
    }
    assert!(client.say("INFO all").contains("\r\nlane1:table_version=1,"));
    assert_eq!(Running::with(1, &[]).client().say("INFO nodes"), "$0\r\n\r\n");
}

#[test]
fn cluster_management_commands_point_to_the_command_line() {
    let cluster = Cluster::new(&[]);
    let mut client = cluster.server.client();
    for command in [
        "CLUSTER ADDSLOTS 1",
        "CLUSTER FAILOVER",
        "CLUSTER FORGET a",
        "CLUSTER MEET 127.0.0.1 7000",
        "CLUSTER REPLICATE a",
        "cluster setslot 1 node a",
        "REPLICAOF NO ONE",
    ] {
        let reply = client.say(command);
        let name: Vec<&str> = command.split(' ').collect();
        let name = if name[0] == "REPLICAOF" { name[0].to_owned() } else { name[..2].join(" ") };
        let begin = format!("-ERR {} is not supported: ", name.to_uppercase());
        assert!(reply.starts_with(&begin) && reply.contains("`ringlane cluster "), "{reply}");
    }
    for accepted in ["READONLY", "READWRITE", "ASKING"] {
        assert_eq!(client.say(accepted), "+OK\r\n");
    }
    let unknown = "-ERR unknown subcommand 'foo'. Try CLUSTER HELP.\r\n";
    assert_eq!(client.say("CLUSTER foo"), unknown);
    let alone = Running::with(1, &[]);
    let unknown = "-ERR unknown subcommand 'meet'. Try CLUSTER HELP.\r\n";
    assert_eq!(alone.client().say("CLUSTER meet 127.0.0.1 7000"), unknown);
}
