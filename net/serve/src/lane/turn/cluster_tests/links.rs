//! Under protocol 3, links for requests are closed when they are idle and opened when a message needs them.

use ringlane_cluster_core::interface::{Carries, Report};
use ringlane_cluster_core::settings::SettingsChange;

use super::*;

/// Two nodes of protocol 3, a client of the second lane of the first, and a key of the other node's second lane.
fn upgraded() -> (Nodes, Client, String) {
    let mut nodes = Nodes::new(2);
    nodes.table.apply(&Entry::Settings(SettingsChange::Upgrade { protocol: 3, hash_seed: 0 }));
    nodes.publish();
    nodes.run_until_idle();
    let mut keys = (0..).map(|number| format!("key:{number}"));
    let key = keys.find(|key| nodes.owner(key) == member(1, 1)).expect("each lane has some");
    let client = nodes.client_of(0, LaneId(1), PortKind::Main);
    (nodes, client, key)
}

/// Makes the client's lane offer to close its link, as it does after an idle minute.
fn offer_to_close(nodes: &mut Nodes) {
    let state = &mut nodes.nodes[0].lanes[1].state;
    let peer = state.cluster.nodes.as_ref().map(|it| it.number_of(member(1, 1)));
    state.offer_to_close(peer.expect("it is in the table"));
}

fn wants_link(nodes: &Nodes) -> bool {
    let wanted = Report::Connect { lane: LaneId(1), to: member(1, 1), carries: Carries::Requests };
    nodes.nodes[0].cluster_state().take_reports().contains(&wanted)
}

#[test]
fn an_idle_link_is_closed_and_a_command_opens_it_again() {
    let (mut nodes, mut client, key) = upgraded();
    offer_to_close(&mut nodes);
    nodes.run_until_idle();
    assert!(!wants_link(&nodes));
    assert_eq!(nodes.ask(&mut client, &format!("INCR {key}\nINCR {key}")), "");
    assert!(wants_link(&nodes));
    nodes.link_lanes(member(0, 1), member(1, 1), Carries::Requests);
    assert_eq!(nodes.ask(&mut client, &format!("INCR {key}")), ":1 :2 :3");
}

#[test]
fn a_command_that_meets_the_closing_of_its_link_runs_once() {
    let (mut nodes, mut client, key) = upgraded();
    offer_to_close(&mut nodes);
    assert_eq!(nodes.ask(&mut client, &format!("INCR {key}")), "");
    assert!(wants_link(&nodes));
    nodes.link_lanes(member(0, 1), member(1, 1), Carries::Requests);
    assert_eq!(nodes.ask(&mut client, &format!("INCR {key}")), ":1 :2");
}

#[test]
fn a_link_stays_open_for_a_watch_and_for_a_blocked_command() {
    let (mut nodes, mut client, key) = upgraded();
    let mut other = nodes.client(1);
    assert_eq!(nodes.ask(&mut client, &format!("WATCH {key}")), "+OK");
    offer_to_close(&mut nodes);
    nodes.run_until_idle();
    assert_eq!(nodes.ask(&mut client, &format!("MULTI\nDEL {key}\nEXEC")), "+OK +QUEUED *1 :0");

    assert_eq!(nodes.ask(&mut client, &format!("BLPOP {key} 0")), "");
    offer_to_close(&mut nodes);
    nodes.run_until_idle();
    assert_eq!(nodes.ask(&mut other, &format!("RPUSH {key} job")), ":1");
    assert!(client.read_replies().ends_with(" job"));
    assert!(!wants_link(&nodes));
}

#[test]
fn a_write_that_waited_for_a_link_in_vain_does_not_run_after_its_client_has_gone() {
    let (mut nodes, mut client, key) = upgraded();
    nodes.full_sync(&key, member(0, 1));
    offer_to_close(&mut nodes);
    nodes.run_until_idle();
    assert_eq!(nodes.ask(&mut client, &format!("INCR {key}")), "");
    drop(client);
    nodes.hand_over_to_replica(&key, 0);
    // The link is given up after a second.
    std::thread::sleep(std::time::Duration::from_millis(1100));
    nodes.run_until_idle();
    let mut other = nodes.client_of(0, LaneId(1), PortKind::Main);
    assert_eq!(nodes.ask(&mut other, &format!("GET {key}")), "$-1");
}

#[test]
fn a_cached_key_keeps_its_link_open_and_a_lost_link_flushes_the_cache() {
    let (mut nodes, mut client, key) = upgraded();
    let mut writer = nodes.client(1);
    assert!(
        nodes
            .ask(&mut client, &format!("HELLO 3\nCLIENT TRACKING ON\nGET {key}"))
            .ends_with("+OK _")
    );
    offer_to_close(&mut nodes);
    nodes.run_until_idle();
    assert_eq!(nodes.ask(&mut writer, &format!("SET {key} 1")), "+OK");
    assert_eq!(client.read_replies(), format!(">2 $10 invalidate *1 ${} {key}", key.len()));
    assert_eq!(nodes.ask(&mut client, &format!("GET {key}")), "$1 1");
    nodes.cut(0, 1);
    nodes.run_until_idle();
    assert!(client.read_replies().starts_with(">2 $10 invalidate _"));
}
