//! These tests check that memory which one lane frees is available to the writes of another at once.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;

use ringlane_base::Slot;
use ringlane_memory::controller;

use super::harness::{self, Node, Setup};
use super::{Lane, PortKind};

const TURNS_MAX: usize = 20_000;

fn turn(lane: &mut Lane) {
    // Pending upkeep keeps the turn from sleeping.
    lane.store_is_due = true;
    assert!(lane.turn().unwrap());
    lane.upkeep();
}

/// Sends the commands, and runs only these lanes until the replies have `expected`'s length.
fn check(lanes: &mut [Lane], client: &mut UnixStream, commands: &str, expected: &str) {
    client.write_all(commands.as_bytes()).unwrap();
    let (mut replies, mut buffer) = (Vec::new(), [0; 1024]);
    for _ in 0..TURNS_MAX {
        lanes.iter_mut().for_each(turn);
        let length = client.read(&mut buffer).unwrap_or(0);
        replies.extend(&buffer[..length]);
        if replies.len() >= expected.len() {
            break;
        }
    }
    assert_eq!(String::from_utf8_lossy(&replies), expected, "{commands}");
}

/// Returns a node whose first lane has overfilled the memory and freed it again, while the second last saw it full. It
/// comes with a client of each lane, and a key of the second.
fn freed_by_first_lane() -> (Node, [UnixStream; 2], String) {
    let settings =
        &[("maxmemory", "300mb"), ("maxmemory-policy", "noeviction"), ("consolidate-lanes", "no")];
    let mut node = Node::new(&Setup { lanes: 2, settings, has_helpers: false }, |shared| {
        controller::set_limit(&shared.memory, Some(300 << 20));
    });
    let [tag, key] = [0, 1].map(|lane| {
        let mut keys = (0..).map(|number: u32| number.to_string());
        keys.find(|key| node.lanes[lane].state.owns(Slot::of(key.as_bytes()))).unwrap()
    });
    let mut clients =
        [0, 1].map(|lane| harness::connect(&mut node.lanes[lane], PortKind::Main, |_| {}));

    // A transaction may pass the limit, and bytes that are never touched take no memory.
    let keys = [0, 1, 2, 3, 4].map(|number| format!("{{{tag}}}{number}"));
    let writes = keys.each_ref().map(|key| format!("SETRANGE {key} 100000000 x\r\n")).concat();
    let replies = format!("+OK\r\n{}*5\r\n{}", "+QUEUED\r\n".repeat(5), ":100000001\r\n".repeat(5));
    check(&mut node.lanes, &mut clients[0], &format!("MULTI\r\n{writes}EXEC\r\n"), &replies);
    assert!(node.shared.memory.lanes()[1].is_full());

    check(&mut node.lanes[..1], &mut clients[0], &format!("DEL {}\r\n", keys.join(" ")), ":5\r\n");
    (node, clients, key)
}

#[test]
fn a_write_is_queued_before_the_lane_of_its_key_has_seen_the_freed_memory() {
    let (mut node, mut clients, key) = freed_by_first_lane();
    let commands = format!("MULTI\r\nSET {key} v\r\n");
    check(&mut node.lanes[..1], &mut clients[0], &commands, "+OK\r\n+QUEUED\r\n");
}

#[test]
fn a_lane_accepts_a_write_in_its_first_turn_after_memory_was_freed() {
    for client in [0, 1] {
        let (mut node, mut clients, key) = freed_by_first_lane();
        check(&mut node.lanes, &mut clients[client], &format!("SET {key} v\r\n"), "+OK\r\n");
    }
}
