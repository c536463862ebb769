//! Tests clusters of real processes as an operator starts, inspects and stops them.

use std::fs;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Output};

use ringlane_client::Connection;
use rustix::process::Signal;

use crate::support::nodes::{Net, Node, wait};

/// Starts a server that must fail, and returns its error message.
fn refusal(command: &mut Command) -> String {
    let Output { status, stdout, stderr } = command.output().expect("the program was built");
    let text = String::from_utf8(stderr).expect("text");
    assert_eq!(status.code(), Some(1), "{text}");
    assert!(stdout.is_empty(), "nothing is ready");
    let lines = text.lines().filter(|line| line.starts_with("ringlane: "));
    let [line] = lines.collect::<Vec<_>>()[..] else { panic!("one line, not {text}") };
    line.to_owned()
}

#[test]
fn an_unreachable_node_refuses_to_start_and_says_what_to_change() {
    let net = Net::claim();
    let socket = net.directory(1).join("socket");
    let socket = socket.to_str().expect("text");
    for (arguments, expected) in [
        (&["--port", "0"][..], "set --port to a value other than 0"),
        (&["--port", "0", "--unixsocket", socket], "a cluster node needs a TCP port"),
        (&["--port", "60000"], "60000 + 10000, is above 65535"),
        (&["--join", ","], "join is empty"),
        (&["--join", "cache1:x"], "join: cache1:x is not a valid host or host:port"),
    ] {
        let arguments = [&["--join", "cache1,cache2"], arguments].concat();
        let line = refusal(&mut net.command(1, &arguments));
        assert!(line.contains(expected), "{arguments:?}: {line}");
    }
    let mut open = Command::new(env!("CARGO_BIN_EXE_ringlane"));
    open.args(["--bind", "*", "--port", &(net.port + 1).to_string(), "--lanes", "1"]);
    open.arg("--dir").arg(net.directory(1));
    let line = refusal(open.args(["--join", "cache1,cache2"]));
    assert!(line.contains("several machines needs a password: set requirepass"), "{line}");
    let taken = TcpListener::bind((net.host(1), net.port + 10_000)).expect("nobody has it");
    let line = refusal(&mut net.command(1, &["--join", "cache1,cache2"]));
    let address = taken.local_addr().expect("it is bound");
    assert!(line.contains(&format!("cannot listen on the node port {address}")), "{line}");
    assert!(line.contains("or set node-port"), "{line}");
}

#[test]
fn nodes_find_each_other_and_keep_serving_when_one_is_killed() {
    let net = Net::claim();
    let mut nodes = net.cluster(3, &[]);
    assert_eq!(nodes[0].command("SET greeting hello"), "+OK");
    assert_eq!(nodes[2].command("STRLEN greeting"), ":5", "any node takes any key");
    nodes.push(net.start(4, &["--join", &net.join(4)]));
    let status = nodes[3].wait_until_whole();
    for node in &nodes {
        assert!(status.contains(&format!(" {}  up ", node.address())), "{status}");
    }
    let mut killed = nodes.remove(1);
    let address = killed.address();
    killed.child.kill().expect("it runs");
    wait("the others report that it is down", || {
        nodes[0].line_of(&address).filter(|line| line.contains(" down "))
    });
    wait("its shards have failed over", || {
        (nodes[2].command("STRLEN greeting") == ":5").then_some(())
    });
    let line = nodes[0].refusal(&["remove", "nobody.invalid"]);
    assert!(line.contains("no node matches nobody.invalid; the nodes are "), "{line}");
    let status = nodes[0].ask_until(&["remove", &address], &[]);
    assert!(!status.contains(&format!(" {address}  up ")), "{status}");
    nodes[0].wait_until_whole();
    let line = nodes[0].refusal(&["remove", &nodes[1].address()]);
    assert!(line.contains(&format!("ringlane cluster drain {}", nodes[1].address())), "{line}");
}

#[test]
fn a_rolling_restart_loses_nothing() {
    const KEYS: u32 = 200;
    let net = Net::claim();
    let mut nodes = net.cluster(3, &[]);
    for key in 0..KEYS {
        assert_eq!(nodes[0].command(&format!("SET key:{key} {key}")), "+OK");
    }
    for node in 1..=3 {
        let mut old = nodes.remove(0);
        old.signal(Signal::TERM);
        assert!(old.child.wait().expect("it ends").success());
        nodes.push(net.start(node, &["--join", &net.join(3)]));
        nodes[2].wait_until_whole();
    }
    assert_eq!(nodes[0].command("DBSIZE"), format!(":{KEYS}"));
}

#[test]
fn weights_set_the_shares_and_the_last_node_cannot_be_drained() {
    let net = Net::claim();
    let nodes = net.cluster(2, &[]);
    let (one, other) = (nodes[0].address(), nodes[1].address());
    let weights = ["weights", &format!("{one}=3gb"), &format!("{other}=1gb")];
    nodes[1].ask_until(&weights, &[" 75% ", " 25% "]);
    nodes[0].ask_until(&["drain", &nodes[1].host], &[]);
    let line = nodes[0].refusal(&["drain", &one]);
    assert!(line.contains("no other running node"), "{line}");
    let json = nodes[0].ask(&["status", "--json"]);
    assert!(json.starts_with('{') && json.lines().count() == 1, "{json}");
}

#[test]
fn drain_reports_what_stays_and_drained_nodes_exit_without_waiting() {
    let net = Net::claim();
    let mut nodes = net.cluster(3, &[]);
    assert_eq!(nodes[0].command("SET greeting hello"), "+OK");
    let is_leader =
        |node: &Node| node.line_of(&node.address()).is_some_and(|line| line.contains(" leader "));
    // The Raft leader is drained first.
    nodes.sort_by_key(|node| !is_leader(node));
    let addresses: Vec<String> = nodes.iter().map(Node::address).collect();
    let empty = format!("\n{} is empty. Stopping it loses nothing", addresses[0]);
    nodes[2].ask_until(&["drain", &addresses[0]], &[&empty]);
    let keeps =
        format!("\n{} keeps replicas of 1024 shards, because each shard needs two", addresses[1]);
    nodes[2].ask_until(&["drain", &addresses[1]], &[&keeps, "loses no data, but leaves"]);
    for (address, state) in [(&addresses[0], " drained "), (&addresses[1], " waiting ")] {
        wait("it is shown", || {
            let line = nodes[2].line_of(address)?;
            (line.contains(state) && line.contains(" learner ")).then_some(())
        });
    }
    // The cluster is settled, although some replicas are still marked to leave.
    nodes[2].wait_until_whole();
    for mut node in nodes.drain(..2) {
        // With this timeout, the test hangs if the node waits for a handover that cannot happen.
        assert_eq!(node.command("CONFIG SET shutdown-timeout 1000000"), "+OK");
        node.signal(Signal::TERM);
        assert!(node.child.wait().expect("it ends").success());
    }
    assert_eq!(nodes[0].command("APPEND greeting !"), ":6", "the last one goes on alone");
}

#[test]
fn shutdown_hands_over_like_sigterm_and_the_last_replica_is_reported() {
    let net = Net::claim();
    let mut nodes = net.cluster(3, &[]);
    assert_eq!(nodes[0].command("SET greeting hello"), "+OK");
    let mut last = nodes.pop().expect("there are three");
    assert_eq!(last.command("SHUTDOWN"), "", "its connection ends, and says no more");
    assert!(last.child.wait().expect("it ends").success());
    let log = fs::read_to_string(net.directory(3).join("log")).expect("it has one");
    assert!(log.contains("handing shards over to other nodes"), "{log}");
    let addresses: Vec<String> = nodes.iter().map(Node::address).collect();
    let mut second = nodes.pop().expect("there are two");
    assert_eq!(second.command("SHUTDOWN NOW"), "");
    assert!(second.child.wait().expect("it ends").success());
    // The verb depends on whether the last node still knows a Raft leader.
    let warnings = ["has", "may have"]
        .map(|verb| format!("! {} {verb} the only replica of 1024 shards", addresses[0]));
    wait("a warning names it", || {
        let status = nodes[0].ask(&["status"]);
        warnings.iter().any(|warning| status.contains(warning)).then_some(())
    });
}

#[test]
fn a_node_that_cannot_hand_over_exits_at_the_timeout_or_a_second_signal() {
    let net = Net::claim();
    for (setting, signals, code) in [
        ("CONFIG SET shutdown-timeout 1", &[Signal::TERM][..], 0),
        ("CONFIG SET shutdown-timeout 3600", &[Signal::TERM, Signal::INT], 1),
    ] {
        let mut nodes = net.cluster(2, &[]);
        nodes.truncate(1);
        assert_eq!(nodes[0].command(setting), "+OK");
        for signal in signals {
            nodes[0].signal(*signal);
        }
        assert_eq!(nodes[0].child.wait().expect("it ends").code(), Some(code));
    }
}

#[test]
fn a_shutdown_that_waits_for_others_is_neither_hurried_nor_called_off() {
    let net = Net::claim();
    let mut nodes = net.cluster(2, &[]);
    nodes.truncate(1);
    assert_eq!(nodes[0].command("CONFIG SET shutdown-timeout 3600"), "+OK");
    let address = nodes[0].address();
    let ask = || {
        let mut client = TcpStream::connect(&address).expect("it accepts");
        client.write_all(b"SHUTDOWN\r\n").expect("it reads");
        client
    };
    let first = ask();
    let goes_on = "-ERR The shutdown cannot be aborted: other nodes are taking over.";
    wait("it hands over", || (nodes[0].command("SHUTDOWN ABORT") == goes_on).then_some(()));
    let second = ask();
    assert_eq!(nodes[0].command("PING"), "+PONG");
    nodes[0].signal(Signal::TERM);
    assert_eq!(
        nodes[0].child.wait().expect("it ends").code(),
        Some(1),
        "a second signal hurries it"
    );
    drop((first, second));
}

#[test]
fn an_unresolvable_name_is_reported_and_the_others_are_used() {
    let net = Net::claim();
    let join = format!("nobody.invalid,{}", net.join(2));
    let nodes = [1, 2].map(|node| net.start(node, &["--join", &join]));
    let line = "cannot resolve nobody.invalid in --join: ";
    wait("it is said", || nodes[0].ask(&["status"]).contains(line).then_some(()));
    nodes[0].ask(&["found"]);
    nodes[1].wait_until_whole();
    let log = fs::read_to_string(net.directory(2).join("log")).expect("it has one");
    assert_eq!(log.matches(line).count(), 1, "{log}");
}

#[test]
fn nodes_and_operators_need_the_password() {
    let net = Net::claim();
    let join = net.join(3);
    let start = |node, password| net.start(node, &["--join", &join, "--requirepass", password]);
    let nodes = [start(1, "secret"), start(2, "secret"), start(3, "guessed")];
    for (node, password) in [(&nodes[0], "secret"), (&nodes[2], "guessed")] {
        wait("both sides say what is wrong", || {
            let status = node.ask(&["status", "-a", password]);
            status.contains("has a different password: give all nodes the same").then_some(())
        });
    }
    let line = nodes[2].refusal(&["found", "-a", "guessed"]);
    assert!(line.contains("in --join have a different password"), "{line}");
    let line = nodes[0].refusal(&["status", "-a", "guessed"]);
    assert!(
        line.contains("has a different password: pass its cluster-password, or its requirepass"),
        "{line}"
    );
}

#[test]
fn a_node_with_a_copied_directory_exits_and_does_no_harm() {
    let net = Net::claim();
    let nodes = net.cluster(3, &[]);
    let name = format!("cluster-{}", net.port);
    let (from, to) = (net.directory(1).join(&name), net.directory(4).join(&name));
    fs::create_dir_all(&to).expect("there is room");
    for file in fs::read_dir(&from).expect("it is there") {
        let file = file.expect("it is read");
        fs::copy(file.path(), to.join(file.file_name())).expect("there is room");
    }
    let copy = net.command(4, &["--join", &net.join(3)]).output().expect("it ends");
    let log = String::from_utf8_lossy(&copy.stderr);
    assert_eq!(copy.status.code(), Some(1), "{log}");
    assert!(log.contains("is a copy of the directory of the running node at"), "{log}");
    let status = nodes[0].wait_until_whole();
    assert_eq!(status.matches("  up ").count(), 3, "{status}");
}

#[test]
fn a_node_whose_control_plane_fails_exits_with_the_reason() {
    let net = Net::claim();
    let mut node = net.start(1, &["--join", &net.join(2)]);
    let directory = net.directory(1).join(format!("cluster-{}", net.port));
    fs::remove_dir_all(&directory).expect("it is there");
    // The node bootstraps a cluster and fails to record it.
    node.cluster_command(&["found"]);
    assert_eq!(node.child.wait().expect("it ends").code(), Some(1));
    let log = fs::read_to_string(net.directory(1).join("log")).expect("it has one");
    let last = log.lines().last().expect("it says why");
    assert!(
        last.starts_with("ringlane: ") && last.contains(directory.to_str().expect("text")),
        "{log}"
    );
}

#[test]
fn after_a_power_loss_the_cluster_serves_once_the_missing_node_is_removed() {
    let net = Net::claim();
    let missing = net.cluster(3, &[])[2].address();
    let nodes = [1, 2].map(|node| {
        // The kernel closes the sockets that an io_uring holds a moment after its process was killed.
        for port in [net.port, net.port + 1000] {
            wait("the port is free", || TcpListener::bind((net.host(node), port)).ok());
        }
        net.start(node, &["--join", &net.join(3)])
    });
    wait("it is down", || nodes[0].line_of(&missing).filter(|line| line.contains(" down ")));
    let until_without_primary = |shards: u64| {
        for node in &nodes {
            let mut client = TcpStream::connect(node.address()).expect("it accepts clients");
            wait(&format!("{shards} shards have no primary"), || {
                // Without a lease, a node counts all shards whatever its table says.
                let text = Connection::new(&mut client).info("everything").expect("INFO replies");
                let count = format!("\ncluster_shards_without_primary:{shards}\r");
                (text.contains(&count) && text.contains(",may_write=1,")).then_some(())
            });
        }
    };
    // The table still names the missing node as the primary of a third of the shards.
    until_without_primary(1024);
    nodes[0].ask_until(&["remove", &missing], &[]);
    nodes[1].wait_until_whole();
    until_without_primary(0);
    assert_eq!(nodes[0].command("SET greeting hello"), "+OK");
}

#[test]
fn scaling_down_from_six_nodes_to_three_loses_no_key_and_one_more_may_die() {
    const KEYS: u32 = 500;
    let net = Net::claim();
    let mut nodes = net.cluster(6, &["--shutdown-timeout", "600"]);
    for key in 0..KEYS {
        let set = format!("WITH strong SET key:{key} {key}");
        wait("the key is stored", || (nodes[0].command(&set) == "+OK").then_some(()));
    }
    // The Raft leader and two other voters leave: a majority of the five.
    let status = nodes[0].wait_until_whole();
    nodes.sort_by_key(|node| {
        let line = status.lines().find(|line| line.contains(&format!(" {} ", node.address())));
        [" learner ", " voter ", " leader "]
            .iter()
            .position(|part| line.expect("listed").contains(part))
    });
    let mut leaving = nodes.split_off(3);
    for node in &leaving {
        node.signal(Signal::TERM);
    }
    for node in &mut leaving {
        assert!(node.child.wait().expect("it ends").success());
    }
    nodes[0].wait_until_whole();
    drop(nodes.pop());
    let mut count = String::new();
    wait("the last two nodes serve", || {
        count = nodes[0].command("DBSIZE");
        count.starts_with(':').then_some(())
    });
    assert_eq!(count, format!(":{KEYS}"));
}
