//! Tests connections to the node port. Each kind of misconfiguration must produce a clear warning on both sides.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::thread;
use std::time::{Duration, Instant};

use ringlane_base::LaneId;
use ringlane_cluster_control::{NODE_PORT_OFFSET, Question, StartError, ask, start};
use ringlane_cluster_core::Member;
use ringlane_cluster_core::interface::{Carries, Report};

use crate::support::{Cluster, Node, wait};

/// Two nodes, the first of which has bootstrapped a cluster by itself.
fn bootstrapped() -> Cluster {
    let mut cluster = Cluster::new(2);
    cluster.nodes[0].start().unwrap();
    cluster.nodes[0].found();
    wait("it leads", || (cluster.status()?.nodes.len() == 1).then_some(()));
    cluster
}

fn complains(node: &Node, of: &str) -> Option<()> {
    node.status()?.warnings.iter().any(|warning| warning.contains(of)).then_some(())
}

#[test]
fn missing_nodes_are_named_and_block_the_bootstrap() {
    let mut cluster = Cluster::new(2);
    cluster.nodes[0].start().unwrap();
    let address = cluster.switchboard.proxies()[1].to_string();
    wait("it says so", || complains(&cluster.nodes[0], &format!("waiting for {address}:")));
    assert_eq!(cluster.nodes[0].insist(&Question::Status).cluster, None);
    cluster.nodes[1].start().unwrap();
    wait("they found one", || (cluster.status()?.nodes.len() == 2).then_some(()));
}

#[test]
fn a_different_password_is_reported_on_both_sides() {
    let mut cluster = bootstrapped();
    cluster.nodes[1].options.live =
        std::sync::Arc::new(ringlane_cluster_control::PlainOptions::new("another"));
    cluster.nodes[1].start().unwrap();
    for node in &cluster.nodes {
        wait("it says so", || complains(node, "different password"));
    }
    let address = cluster.nodes[0].options.listen[0].to_string();
    wait("so does a person hear it", || {
        let error = ask(&address, "guessed", Question::Status).unwrap_err();
        error.contains("different password").then_some(())
    });
    assert_eq!(cluster.nodes[0].insist(&Question::Status).nodes.len(), 1);
}

#[test]
fn a_client_at_the_node_port_is_told_the_main_port() {
    let mut cluster = bootstrapped();
    let mut stream = TcpStream::connect(cluster.nodes[0].options.listen[0]).unwrap();
    stream.write_all(b"PING\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    let port = cluster.nodes[0].options.address.port;
    assert!(answer.starts_with("-ERR") && answer.contains(&port.to_string()), "{answer}");
    wait("so is the log", || complains(&cluster.nodes[0], "not a Ringlane node"));
    // The opposite mistake: --join leads to some other server.
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = other.local_addr().unwrap().port() - NODE_PORT_OFFSET;
    thread::spawn(move || {
        for stream in other.incoming() {
            let _ = stream.unwrap().write_all(b"220 mail.example.com ESMTP\r\n");
        }
    });
    cluster.nodes[1].options.join = vec![format!("127.0.0.1:{port}")];
    cluster.nodes[1].start().unwrap();
    wait("a node says whom it found", || complains(&cluster.nodes[1], "not a Ringlane node"));
}

#[test]
fn nodes_of_two_clusters_stay_apart() {
    let mut cluster = bootstrapped();
    let join = cluster.nodes[1].options.join.clone();
    cluster.nodes[1].options.join = vec![join[1].clone()];
    cluster.nodes[1].start().unwrap();
    cluster.nodes[1].found();
    wait("it has its own", || cluster.nodes[1].status()?.leader);
    // A voter that hears no leader looks for one everywhere.
    cluster.nodes[1].kill();
    cluster.nodes[1].options.join = join;
    cluster.nodes[1].start().unwrap();
    for node in &cluster.nodes {
        wait("it says so", || complains(node, "different clusters"));
    }
    let [one, other] = [0, 1].map(|node| cluster.nodes[node].insist(&Question::Status).cluster);
    assert_ne!(one, other);
}

#[test]
fn two_nodes_with_one_address_are_told_so() {
    let mut cluster = bootstrapped();
    cluster.nodes[1].options.address = cluster.nodes[0].options.address.clone();
    cluster.nodes[1].start().unwrap();
    for node in &cluster.nodes {
        wait("it says so", || complains(node, "announces the address of node"));
    }
    assert_eq!(cluster.nodes[0].insist(&Question::Status).nodes.len(), 1);
}

/// Starts a second node. The one with the smaller id makes the calls.
fn caller_and_listener(cluster: &mut Cluster) -> [&Node; 2] {
    cluster.nodes[1].start().unwrap();
    wait("both are there", || (cluster.status()?.nodes.len() == 2).then_some(()));
    let mut nodes = [&cluster.nodes[0], &cluster.nodes[1]];
    nodes.sort_by_key(|node| wait("it has a table", || node.lanes.table()).me.node);
    nodes
}

#[test]
fn a_request_that_crosses_a_new_link_does_not_replace_it() {
    let mut cluster = bootstrapped();
    let [caller, listener] = caller_and_listener(&mut cluster);
    let me = |node: &Node| wait("it has a table", || node.lanes.table()).me;
    let to = Member { node: me(listener).node, start: me(listener).start, lane: LaneId(1) };
    let connect = |lane| {
        wait("the caller is connected", || {
            caller.lanes.want(Report::Connect { lane, to, carries: Carries::Requests });
            caller.lanes.take_link().filter(|link| link.lane == lane)
        })
    };
    // This one may have to wait until the other node has joined.
    connect(LaneId(0));
    let began_at = Instant::now();
    let _links = [connect(LaneId(1)), connect(LaneId(1))];
    assert!(began_at.elapsed() >= Duration::from_millis(500));
}

#[test]
fn lanes_are_given_connections_to_each_other() {
    let mut cluster = bootstrapped();
    let [caller, listener] = caller_and_listener(&mut cluster);
    let me = |node: &Node| wait("it has a table", || node.lanes.table()).me;
    let to = me(listener);
    let to = |lane| Member { node: to.node, start: to.start, lane: LaneId(lane) };
    let connect = |to| Report::Connect { lane: LaneId(0), to, carries: Carries::Shards };
    // There is no such lane, and the one behind it gets its connection all the same.
    let mut asked_at: Option<Instant> = None;
    let opened = wait("the caller is connected", || {
        // A call fails if the other node has not finished joining. A lane then asks again.
        if asked_at.is_none_or(|at| at.elapsed() > Duration::from_secs(20)) {
            caller.lanes.want(connect(to(9)));
            caller.lanes.want(connect(to(1)));
            asked_at = Some(Instant::now());
        }
        caller.lanes.take_link()
    });
    let accepted = wait("the other is connected", || listener.lanes.take_link());
    let [(mut one, mut sender), (mut other, mut receiver)] = [opened, accepted].map(|link| {
        let stream = TcpStream::from(link.socket);
        stream.set_nonblocking(false).unwrap();
        (stream, link.cipher.unwrap())
    });
    let (mut records, mut plain) = (Vec::new(), Vec::new());
    sender.encrypt(b"a frame", &mut records).unwrap();
    one.write_all(&records).unwrap();
    other.read_exact(&mut records).unwrap();
    receiver.decrypt(&records, &mut plain).unwrap();
    assert_eq!(plain, b"a frame");
    assert!(listener.lanes.take_link().is_none());
}

#[test]
fn a_node_without_a_password_stays_on_its_machine() {
    let mut cluster = Cluster::new(1);
    let node = &mut cluster.nodes[0];
    node.options.live = std::sync::Arc::new(ringlane_cluster_control::PlainOptions::new(""));
    node.options.listen = vec!["0.0.0.0:0".parse().unwrap()];
    let error = start(node.options.clone(), node.lanes.clone()).unwrap_err();
    assert!(matches!(error, StartError::NoPassword(_)), "{error}");
    node.options.listen = vec![cluster.switchboard.behind(0)];
    node.start().unwrap();
    wait("it answers", || node.status());
}
