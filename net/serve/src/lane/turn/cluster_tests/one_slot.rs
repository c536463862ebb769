//! These tests send commands with very many keys of one slot to another node.

use ringlane_cluster_core::settings::SettingsChange;

use super::*;

const KEYS: usize = 1500;

/// Two nodes, and keys of one slot of the second.
fn nodes_and_keys(protocol: u16) -> (Nodes, Vec<String>) {
    let mut nodes = Nodes::new(2);
    nodes.table.apply(&Entry::Settings(SettingsChange::Upgrade { protocol, hash_seed: 0 }));
    nodes.publish();
    nodes.run_until_idle();
    let tag = nodes.key_at(1);
    (nodes, (0..KEYS).map(|number| format!("{{{tag}}}{number}")).collect())
}

/// Returns the reply to a command. Meanwhile, a client of the primary checks in each turn that the first and last keys
/// either both exist or are both missing.
fn ask_observed(nodes: &mut Nodes, keys: &[String], command: &str) -> String {
    let (mut client, mut observer) = (nodes.client(0), nodes.client(1));
    client.send(command);
    let mut seen = ":0".to_owned();
    for _ in 0..TURNS_MAX {
        if !seen.is_empty() {
            observer.send(&format!("EXISTS {} {}", keys[0], keys[KEYS - 1]));
        }
        for lane in nodes.lanes() {
            lane.tick();
            lane.turn().expect("the ring works");
            if lane.is_upkeep_due() {
                lane.upkeep();
            }
        }
        seen = observer.read_replies();
        assert_ne!(seen, ":1", "half of the command is visible");
        let reply = client.read_replies();
        if !reply.is_empty() {
            return reply;
        }
    }
    panic!("the command is not answered");
}

#[test]
fn no_client_sees_half_of_a_command() {
    for protocol in [3, 4] {
        let (mut nodes, keys) = nodes_and_keys(protocol);
        assert_eq!(ask_observed(&mut nodes, &keys, &format!("MSET {} v", keys.join(" v "))), "+OK");
        if protocol == 4 {
            let reply = ask_observed(&mut nodes, &keys, &format!("DEL {}", keys.join(" ")));
            assert_eq!(reply, format!(":{KEYS}"));
        }
    }
}

#[test]
fn an_mset_that_lacks_replicas_writes_nothing() {
    let (mut nodes, keys) = nodes_and_keys(4);
    let mut client = nodes.client(0);
    assert_eq!(nodes.ask(&mut client, "CLIENT CONSISTENCY quorum"), "+OK");
    let reply = nodes.ask(&mut client, &format!("MSET {} v", keys.join(" v ")));
    assert!(
        reply.starts_with("-NOREPLICAS") && reply.matches("NOREPLICAS").count() == 1,
        "{reply}"
    );
    assert_eq!(nodes.ask(&mut client, "CLIENT CONSISTENCY async\nDBSIZE"), "+OK :0");
}

#[test]
fn a_read_is_repeated_when_its_link_is_lost() {
    let (mut nodes, keys) = nodes_and_keys(4);
    let mut client = nodes.client(0);
    assert_eq!(nodes.ask(&mut client, &format!("SET {} v", keys[0])), "+OK");
    client.send(&format!("EXISTS {}", keys.join(" ")));
    for _ in 0..20 {
        nodes.turn_alone(0);
    }
    nodes.cut(0, 1);
    nodes.link(0, 1);
    nodes.run_until_idle();
    assert_eq!(client.read_replies(), ":1");
}
