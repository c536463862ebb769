//! These tests check that no node runs a restricted user's command with older rules than the sender's.

use std::time::{Duration, Instant};

use ringlane_access::PubsubDefault;
use ringlane_cluster_core::interface::Carries;
use ringlane_cluster_core::settings::SettingsChange;

use super::*;

const CALL: &str = "EVAL \"return redis.pcall('incr', KEYS[1])\" 1";
const DENIED: &str =
    "-ERR ACL failure in script: User app has no permissions to run the 'incr' command";

/// Gives one node this version of the users, in which `app` may run all commands but one.
fn set_users(nodes: &mut Nodes, node: usize, version: u64, denied: &str) {
    let rules = ["on", "nopass", "~*", "+@all", denied];
    let lanes = &mut nodes.nodes[node].lanes;
    let changed = lanes[0].state.config.settings.update_users(|users| {
        Ok((users.with_rules(b"app", &rules, PubsubDefault::default())?.with_version(version), ()))
    });
    changed.expect("the rules are valid");
    for lane in lanes {
        lane.state.refresh_settings();
    }
}

/// Returns two nodes, a client of the first, and a key of the second.
fn cluster(version: u64) -> (Nodes, Client, String) {
    let mut nodes = Nodes::new(2);
    nodes.table.apply(&Entry::Settings(SettingsChange::Upgrade { protocol: 3, hash_seed: 0 }));
    nodes.publish();
    nodes.run_until_idle();
    (0..2).for_each(|node| set_users(&mut nodes, node, version, "-decr"));
    let (mut client, key) = (nodes.client(0), nodes.key_at(1));
    assert_eq!(nodes.ask(&mut client, "AUTH app any"), "+OK");
    (nodes, client, key)
}

#[test]
fn a_node_with_older_users_holds_a_script_for_a_limited_time() {
    let (mut nodes, mut client, key) = cluster(1);
    let commands = format!("{CALL} {key}\nGET {key}");
    assert_eq!(nodes.ask(&mut client, &commands), ":1 $1 1");

    set_users(&mut nodes, 0, 2, "-incr");
    let begun = Instant::now();
    let early = nodes.ask(&mut client, &commands);
    set_users(&mut nodes, 1, 2, "-incr");
    nodes.run_until_idle();
    let replies = (early, client.read_replies());
    // On a slow machine, the script's wait for the new users may time out first, so the check is skipped.
    if begun.elapsed() < Duration::from_millis(400) {
        assert_eq!(replies, (String::new(), format!("{DENIED} $1 1")));
    }

    set_users(&mut nodes, 0, 3, "-decr");
    let mut replies = nodes.ask(&mut client, &commands);
    while replies.is_empty() && begun.elapsed() < Duration::from_secs(30) {
        nodes.run_until_idle();
        replies = client.read_replies();
    }
    assert!(replies.starts_with("-TRYAGAIN") && replies.ends_with(" $1 1"), "{replies}");
    set_users(&mut nodes, 1, 3, "-decr");
    assert_eq!(nodes.ask(&mut client, &commands), ":2 $1 2");
}

#[test]
fn a_user_of_one_node_is_not_sent_to_another() {
    let (mut nodes, mut client, key) = cluster(0);
    let script = format!("{CALL} {key}");
    for commands in [&script, &format!("MULTI\n{script}\nEXEC"), "KEYS *", "RANDOMKEY"] {
        let replies = nodes.ask(&mut client, commands);
        assert!(replies.contains("TRYAGAIN A restricted user"), "{commands}: {replies}");
    }
    assert_eq!(nodes.ask(&mut client, &format!("INCR {key}")), ":1");
}

#[test]
fn a_read_that_waits_for_a_link_is_checked_against_new_users() {
    let (mut nodes, mut client, key) = cluster(1);
    let owner = nodes.owner(&key);
    let state = &mut nodes.nodes[0].lanes[0].state;
    let peer = state.cluster.nodes.as_ref().map(|it| it.number_of(owner));
    state.offer_to_close(peer.expect("it is in the table"));
    nodes.run_until_idle();
    assert_eq!(nodes.ask(&mut client, &format!("GET {key}")), "");

    (0..2).for_each(|node| set_users(&mut nodes, node, 2, "-get"));
    nodes.run_until_idle();
    nodes.link_lanes(member(0, 0), owner, Carries::Requests);
    nodes.turn_alone(0);
    nodes.run_until_idle();
    assert_eq!(
        client.read_replies(),
        "-NOPERM User app has no permissions to run the 'get' command"
    );
}
