//! These tests check that scripts and functions reach all nodes.

use super::*;

const TEXT: &str = "return redis.call('incrby', KEYS[1], 5)";

/// A library with one function, which answers a number.
fn library(name: &str, function: &str, answer: u8) -> String {
    format!(
        "\"#!lua name={name}\\nredis.register_function('{function}', function() return {answer} end)\""
    )
}

#[test]
fn a_script_loaded_on_one_node_runs_on_all_nodes() {
    let mut nodes = Nodes::new(3);
    let mut clients = [0, 1, 2].map(|node| nodes.client(node));
    let keys = [0, 1, 2].map(|node| nodes.key_at(node));
    let sha1 = nodes.ask(&mut clients[0], &format!("SCRIPT LOAD \"{TEXT}\""));
    let sha1 = sha1.strip_prefix("$40 ").expect("its name").to_owned();
    for client in &mut clients {
        for key in &keys {
            let run = format!("DEL {key}\nEVALSHA {sha1} 1 {key}");
            assert!(nodes.ask(client, &run).ends_with(":5"));
            let queued = format!("MULTI\nEVALSHA {sha1} 1 {key}\nEXEC");
            assert_eq!(nodes.ask(client, &queued), "+OK +QUEUED *1 :10");
        }
    }
    // A script also spreads through EVAL, although only the key's owner sees its source.
    let other = "return redis.call('decr', KEYS[1])";
    let other_sha1 = ringlane_script::sha1_hex(other.as_bytes());
    let other_sha1 = std::str::from_utf8(&other_sha1).expect("digits");
    assert_eq!(nodes.ask(&mut clients[0], &format!("EVAL \"{other}\" 1 {}", keys[1])), ":9");
    let elsewhere = format!("EVALSHA {other_sha1} 1 {}", keys[2]);
    assert_eq!(nodes.ask(&mut clients[2], &elsewhere), ":9");
    let exist = format!("SCRIPT EXISTS {sha1} {other_sha1}");
    assert_eq!(nodes.ask(&mut clients[1], &exist), "*2 :1 :1");
    assert_eq!(nodes.ask(&mut clients[1], "SCRIPT FLUSH"), "+OK");
    assert_eq!(nodes.ask(&mut clients[0], &exist), "*2 :0 :0");
    assert!(nodes.ask(&mut clients[0], &elsewhere).starts_with("-NOSCRIPT"));
}

#[test]
fn cluster_clients_may_send_a_change_to_every_lane() {
    let mut nodes = Nodes::new(2);
    let load = format!("FUNCTION LOAD {}", library("mine", "f", 1));
    let mut lane_clients = [0, 1].map(|node| nodes.client_at(node, PortKind::Lane));
    for (command, answer) in [(&load[..], "$4 mine"), ("FUNCTION DELETE mine", "+OK")] {
        for client in &mut lane_clients {
            assert_eq!(nodes.ask(client, command), answer, "{command}");
        }
    }
    let other = format!("FUNCTION LOAD {}", library("mine", "f", 2));
    assert_eq!(nodes.ask(&mut lane_clients[0], &load), "$4 mine");
    assert!(nodes.ask(&mut lane_clients[1], &other).contains("already exists"));
    // A client of the main port need not repeat FUNCTION LOAD on each lane, so even an identical library is an error
    // there.
    let mut client = nodes.client(0);
    assert!(nodes.ask(&mut client, &load).contains("already exists"));
}

#[test]
fn a_reconnected_node_catches_up_on_scripts_and_functions() {
    let mut nodes = Nodes::new(2);
    let (mut here, mut there) = (nodes.client(0), nodes.client(1));
    for (name, function) in [("stays", "f"), ("goes", "g"), ("changes", "h")] {
        let load = format!("FUNCTION LOAD {}", library(name, function, 1));
        assert_eq!(nodes.ask(&mut here, &load), format!("${} {name}", name.len()));
    }
    let (near, far) = (nodes.key_at(0), nodes.key_at(1));
    let call = |function: &str| format!("FCALL {function} 1 {near}\nFCALL {function} 1 {far}");
    assert_eq!(nodes.ask(&mut there, &call("f")), ":1 :1");

    nodes.cut(0, 1);
    let changes = format!("FUNCTION LOAD REPLACE {}", library("changes", "h", 2));
    let commands = format!("SCRIPT LOAD \"return 1\"\nFUNCTION DELETE goes\n{changes}");
    assert!(nodes.ask(&mut here, &commands).ends_with("+OK $7 changes"));
    // No other node has seen this library.
    let own = format!("FUNCTION LOAD {}", library("own", "o", 3));
    assert_eq!(nodes.ask(&mut there, &own), "$3 own");
    nodes.link(0, 1);
    nodes.run_until_idle();
    for client in [&mut here, &mut there] {
        let names = nodes.ask(client, "FUNCTION LIST");
        let there = ["stays", "changes", "own", "goes"].map(|name| names.contains(name));
        assert_eq!(there, [true, true, true, false], "{names}");
        assert_eq!(nodes.ask(client, &call("h")), ":2 :2");
        assert_eq!(nodes.ask(client, &call("o")), ":3 :3");
        let loaded = ringlane_script::sha1_hex(b"return 1");
        let loaded = std::str::from_utf8(&loaded).expect("digits");
        assert_eq!(nodes.ask(client, &format!("EVALSHA {loaded} 0")), ":1");
    }

    // An update that was in flight when a link broke is resent over the next link.
    here.send("FUNCTION FLUSH");
    nodes.turn_alone(0);
    nodes.cut(0, 1);
    assert_eq!(nodes.ask(&mut here, "PING"), "+OK +PONG", "no node is waited for");
    nodes.link(0, 1);
    nodes.run_until_idle();
    assert_eq!(nodes.ask(&mut there, "FUNCTION LIST"), "*0");
}
