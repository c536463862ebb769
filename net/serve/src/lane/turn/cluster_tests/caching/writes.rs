//! These tests answer origin calls one at a time, while shards are handed over and timeouts expire on simulated clocks.

use ringlane_cluster_core::interface::Carries;
use ringlane_hooks::threshold;
use ringlane_io::clock;

use super::cluster::{Cluster, NODES, node_of};
use super::limits::{begin, pass};
use crate::caching::state::Caching;
use crate::lane::turn::simulation::Seeded;
use crate::shared::origins::{OriginAction, OriginAnswer, OriginJob};

fn take_calls(cluster: &Cluster, node: usize) -> Vec<OriginJob> {
    cluster.nodes.nodes[node].shared.origins[0].jobs().drain().collect()
}

fn caching(cluster: &mut Cluster, node: usize) -> &mut Caching {
    &mut cluster.nodes.nodes[node].lanes[0].state.storage.caching
}

/// Answers the calls that a node has made, and returns their values.
fn answer(cluster: &mut Cluster, node: usize, answer: &OriginAnswer) -> Vec<String> {
    let mut values = Vec::new();
    for job in take_calls(cluster, node) {
        let OriginAction::Store(value) = &job.action else { panic!("{job:?} stores nothing") };
        values.push(String::from_utf8(value.to_vec()).unwrap());
        caching(cluster, node).on_origin_answer(Box::new((job, answer.clone())));
    }
    cluster.nodes.run_until_idle();
    values
}

#[test]
fn a_write_waits_for_the_in_sync_replicas_if_there_are_any() {
    let (_seeded, mut cluster, node, mut client) = begin();
    cluster.cut(node, Carries::Shards);
    assert_eq!(cluster.nodes.ask(&mut client, "SET user:{a} 1"), "");
    pass(&mut cluster, 5500);
    assert!(
        client.read_replies().starts_with("-UNKNOWN ") && take_calls(&cluster, node).is_empty()
    );
    cluster.heal();
    pass(&mut cluster, 2000);
    assert_eq!(answer(&mut cluster, node, &OriginAnswer::Delivered), ["1"]);

    assert_eq!(cluster.nodes.ask(&mut client, "SET user:{b} 2"), "");
    let alone = node_of(cluster.nodes.owner("{b}"));
    assert_eq!(answer(&mut cluster, alone, &OriginAnswer::Delivered), ["2"]);
    assert_eq!(client.read_replies(), "+OK");
}

#[test]
fn write_throughs_in_a_handover_get_the_answer_of_the_origin() {
    let (_seeded, mut cluster, node, mut client) = begin();
    let commands = "CLIENT CONSISTENCY quorum\nSET user:{a} 1\nSET user:{a} 2";
    assert_eq!(cluster.nodes.ask(&mut client, commands), "+OK");
    let next = (node + 1) % NODES;
    cluster.nodes.hand_over_to_replica("{a}", next);
    pass(&mut cluster, 100);
    for (at, value) in [(next, "2"), (node, "1"), (node, "2")] {
        assert_eq!(answer(&mut cluster, at, &OriginAnswer::Delivered), [value]);
    }
    assert_eq!(client.read_replies(), "+OK +OK");
    assert_eq!(caching(&mut cluster, node).deliveries().count(), 0);
}

#[test]
fn late_write_throughs_of_a_key_share_a_call() {
    let (_seeded, mut cluster, node, mut client) = begin();
    let commands: Vec<_> = (1..=4).map(|value| format!("SET user:{{a}} {value}")).collect();
    assert_eq!(cluster.nodes.ask(&mut client, &commands.join("\n")), "");
    pass(&mut cluster, 500);
    assert_eq!(answer(&mut cluster, node, &OriginAnswer::Delivered), ["1"]);
    assert_eq!(answer(&mut cluster, node, &OriginAnswer::RefusedForNow("no".into())), ["4"]);
    assert_eq!(answer(&mut cluster, node, &OriginAnswer::Delivered), ["3"]);
    assert_eq!(client.read_replies(), "+OK +OK +OK -ORIGIN no");
    assert_eq!(caching(&mut cluster, node).refused_writes().count(), 0);
}

#[test]
fn a_refusal_that_may_pass_is_retried_for_five_minutes() {
    let (_seeded, mut cluster, ..) = begin();
    let node = node_of(cluster.nodes.owner("{b}"));
    let mut client = cluster.nodes.client(node);
    let commands = "MULTI\nSET user:{b} 1\nEXEC";
    assert!(cluster.nodes.ask(&mut client, commands).ends_with("+OK"));
    for _ in 0..=10 {
        assert_eq!(caching(&mut cluster, node).refused_writes().count(), 0);
        assert_eq!(answer(&mut cluster, node, &OriginAnswer::RefusedForNow("no".into())), ["1"]);
        clock::simulated::pass(30_000);
        cluster.nodes.run_until_idle();
    }
    let caching = caching(&mut cluster, node);
    assert_eq!((caching.deliveries().count(), caching.refused_writes().count()), (0, 1));
}

#[test]
fn refused_writes_move_with_their_shard_and_a_full_list_counts_what_it_drops() {
    let (_seeded, mut cluster, node, mut client) = begin();
    assert_eq!(cluster.nodes.ask(&mut client, "CONFIG SET outbox-max 2000"), "+OK");
    let long = "v".repeat(1000);
    for (number, value) in ["v", "v", "v", "v", &long].into_iter().enumerate() {
        assert_eq!(
            cluster.nodes.ask(&mut client, &format!("SET row:{{a}}{number} {value}")),
            "+OK"
        );
        pass(&mut cluster, 1000);
        assert_eq!(answer(&mut cluster, node, &OriginAnswer::Refused("no".into())), [value]);
    }
    let next = (node + 1) % NODES;
    cluster.nodes.hand_over_to_replica("{a}", next);
    pass(&mut cluster, 100);
    let counts = [node, next].map(|at| {
        let list = caching(&mut cluster, at).refused_writes();
        (list.count(), list.dropped())
    });
    assert_eq!(counts, [(0, 2), (3, 0)]);
    let commands = "CLASS DISCARD KEYS row:{a}0\nCLASS DISCARD ALL";
    assert_eq!(cluster.nodes.ask(&mut client, commands), ":0 :3");
}

#[test]
fn nothing_is_listed_before_protocol_4() {
    let _seeded = Seeded::new(0, None);
    threshold::drawn::from_seed(None);
    let mut cluster = Cluster::speaking(3, 1);
    let node = node_of(cluster.nodes.owner("{a}"));
    let mut client = cluster.nodes.client(node);
    for command in ["CLASS REFUSED", "CLASS RETRY ALL", "CLASS DISCARD ALL"] {
        assert!(cluster.nodes.ask(&mut client, command).starts_with("-TRYAGAIN "));
    }
    assert!(cluster.nodes.ask(&mut client, "MULTI\nSET user:{a} 1\nEXEC").ends_with("+OK"));
    assert_eq!(answer(&mut cluster, node, &OriginAnswer::Refused("no".into())), ["1"]);
    assert_eq!(caching(&mut cluster, node).refused_writes().dropped(), 1);
    assert!(cluster.nodes.nodes[node].lanes[0].state.store.is_empty());
}
