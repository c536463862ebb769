//! Under protocol 4, the requests between large nodes share links. These tests cover the limits and timeouts of those
//! links.

mod seeds;
pub(super) mod world;

use ringlane_cluster_core::interface::Carries;
use ringlane_hooks::threshold;
use ringlane_message::carried::{UNPROCESSED_BYTES_MAX, UNSENT_BYTES_MAX};

use self::world::World;
use crate::lane::turn::harness::member;
use crate::nodes::carrier::UNUSED_MS_MAX;
use crate::nodes::link::{Link, UNREAD_BYTES_MAX, UNREAD_MS_MAX};

/// Two nodes with the usual limits. Lane `i` of the first has a link to lane `i % 3` of the second.
fn two_nodes() -> World {
    nodes_with(&[6, 3])
}

fn nodes_with(lanes: &[u16]) -> World {
    let mut world = World::new(0, lanes, 4);
    threshold::drawn::from_seed(None);
    world.run_until_idle();
    world
}

fn links_lost(world: &mut World) -> u64 {
    world
        .nodes
        .lanes()
        .flat_map(|it| &it.state.cluster.nodes)
        .map(|it| it.counts().links_lost)
        .sum()
}

#[test]
fn all_pairs_of_lanes_share_a_link_for_each_lane_until_they_are_idle() {
    let mut world = two_nodes();
    let sockets = |world: &mut World| {
        [[0, 1], [1, 0]]
            .map(|it| [Carries::Channels, Carries::Requests].map(|kind| world.sockets(it, kind)))
    };
    let increment_all = |world: &mut World, expected: &str| {
        for from in world.members.clone() {
            let client = world.client(from);
            for to in world.members.clone().into_iter().filter(|to| to.node != from.node) {
                let key = world.key_at(to, &format!("{}:{}", from.node.0, from.lane.0));
                assert_eq!(world.ask(client, &format!("INCR {key}")), expected, "{from:?} {to:?}");
            }
        }
    };
    assert_eq!(sockets(&mut world), [[1, 0]; 2]);
    increment_all(&mut world, ":1");
    assert_eq!(sockets(&mut world), [[6, 0]; 2]);

    let blocks = |world: &mut World| -> u64 {
        world.nodes.lanes().map(|it| it.state.metrics.stats.parcels_received).sum()
    };
    let before = blocks(&mut world);
    world.pass(10_000);
    assert_eq!(blocks(&mut world), before, "idle probes end at the carriers");
    world.pass(51_000 + UNUSED_MS_MAX);
    assert_eq!(sockets(&mut world), [[1, 0]; 2]);
    assert!(!world.links(member(0, 1)).has_channels());
    increment_all(&mut world, ":2");
    assert_eq!(links_lost(&mut world), 0);
}

#[test]
fn a_stalled_lane_holds_up_a_large_value_at_each_limit_and_gets_all_of_it() {
    let mut world = two_nodes();
    let (sender, carrier, stalled) = (member(0, 0), member(1, 0), member(1, 1));
    let (client, key) = (world.client(sender), world.key_at(stalled, "large"));
    assert_eq!(world.ask(client, &format!("EXISTS {key}")), ":0");
    world.stalled.push(stalled);
    let value = "0123456".repeat(800_000);
    assert_eq!(world.ask(client, &format!("SET {key} {value}")), "");

    let unread: usize = world.links(carrier).iter().map(Link::unread_bytes).sum();
    let unsent: usize = world.links(sender).iter().map(Link::waiting).sum();
    let in_channel = world.links(sender).waiting_bytes() - unsent;
    // Each buffer may exceed its limit by one chunk or one receive. The remaining bytes are in the socket or with the
    // stalled lane.
    let around = |limit: usize| limit - (64 << 10)..limit + (512 << 10);
    assert!(around(UNREAD_BYTES_MAX).contains(&unread), "{unread}");
    assert!(around(UNSENT_BYTES_MAX.usual()).contains(&unsent), "{unsent}");
    let passed = value.len() - in_channel - unsent - unread;
    assert!(around(UNPROCESSED_BYTES_MAX.usual()).contains(&passed), "{passed}");

    world.stalled.clear();
    world.run_until_idle();
    assert_eq!(world.read_replies(client), ["+OK"]);
    // The reply goes through the carrier's mailbox, and a small one of another lane overtakes it.
    let (other, small) = (world.client(sender), world.key_at(member(1, 2), "small"));
    assert_eq!(world.ask(other, &format!("INCR {small}")), ":1");
    world.send(client, &format!("GET {key}"));
    world.send(other, &format!("INCR {small}"));
    while world.read_replies(other).is_empty() {
        world.move_bytes_of_clients();
        world.step();
    }
    assert!(world.links(stalled).waiting_bytes() > 0 && world.read_replies(client).is_empty());
    world.run_until_idle();
    assert!(world.read_replies(client).pop() == Some(value), "the value differs");
}

#[test]
fn a_lane_that_stays_stalled_loses_only_its_own_channel() {
    let mut world = two_nodes();
    let [(client, key), (other, other_key)] =
        [1, 2].map(|lane| (world.client(member(0, 0)), world.key_at(member(1, lane), "key")));
    assert_eq!(world.ask(client, &format!("INCR {key}")), ":1");
    world.stalled.push(member(1, 1));
    assert_eq!(world.ask(client, &format!("INCR {key}")), "");
    world.pass(2500);
    assert_eq!(world.ask(other, &format!("INCR {other_key}")), ":1");
    assert_eq!(world.read_replies(client).len(), 0);
    world.pass(1000);
    assert!(world.read_replies(client)[0].starts_with("-UNKNOWN"));
    assert_eq!(world.ask(other, &format!("INCR {other_key}")), ":2");
    world.stalled.clear();
    world.pass(500);
    assert_eq!(world.ask(client, &format!("GET {key}")), "$1 2");
    assert_eq!(links_lost(&mut world), 0);
}

#[test]
fn a_write_waits_for_a_lane_that_is_only_short_of_memory() {
    // The smaller nodes have direct links. In the larger ones, lane 0 is the carrier.
    for (lanes, lane) in [([2, 2], 1), ([6, 3], 0), ([6, 3], 1)] {
        let mut world = nodes_with(&lanes);
        let (client, key) = (world.client(member(0, 0)), world.key_at(member(1, lane), "key"));
        assert_eq!(world.ask(client, &format!("INCR {key}")), ":1");
        world.throttled.push(member(1, lane));
        for _ in 0..5 {
            assert_eq!(world.ask(client, &format!("INCR {key}")), "", "{lanes:?} {lane}");
            world.pass(1000);
        }
        world.throttled.clear();
        world.pass(500);
        assert_eq!(world.read_replies(client), [":2", ":3", ":4", ":5", ":6"], "{lanes:?} {lane}");
    }
}

#[test]
fn the_wait_for_a_lane_whose_disk_hangs_ends() {
    for (lanes, lane) in [([2, 2], 1), ([6, 3], 0), ([6, 3], 1)] {
        let mut world = nodes_with(&lanes);
        let (client, key) = (world.client(member(0, 0)), world.key_at(member(1, lane), "key"));
        assert_eq!(world.ask(client, &format!("INCR {key}")), ":1");
        world.lane(member(1, lane)).state.storage.disk.set_overfull(true);
        assert_eq!(world.ask(client, &format!("INCR {key}")), "");
        world.pass(UNREAD_MS_MAX - 1000);
        assert!(world.read_replies(client).is_empty(), "{lanes:?} {lane}");
        world.pass(2000);
        assert!(world.read_replies(client).concat().starts_with("-UNKNOWN"), "{lanes:?} {lane}");
        world.lane(member(1, lane)).state.storage.disk.set_overfull(false);
        world.pass(1000);
        assert_eq!(world.ask(client, &format!("INCR {key}")), ":2", "{lanes:?} {lane}");
    }
}

#[test]
fn a_stalled_lane_that_congests_a_link_ends_the_waits_of_all_its_channels() {
    let mut world = two_nodes();
    let writers =
        [1, 2].map(|lane| (world.client(member(0, 0)), world.key_at(member(1, lane), "key")));
    for (client, key) in &writers {
        assert_eq!(world.ask(*client, &format!("EXISTS {key}")), ":0");
    }
    world.stalled.push(member(1, 1));
    let value = "x".repeat(2 * UNPROCESSED_BYTES_MAX.usual());
    for (client, key) in &writers {
        assert_eq!(world.ask(*client, &format!("SET {key} {value}")), "");
    }
    world.pass(3500);
    assert!(
        writers.iter().all(|(client, _)| world.read_replies(*client)[0].starts_with("-UNKNOWN"))
    );
    world.stalled.clear();
    world.pass(1000);
    for (client, key) in &writers {
        assert_eq!(world.ask(*client, &format!("SET {key} short")), "+OK");
    }
}

#[test]
fn a_stalled_carrier_ends_the_waits_of_the_lanes_of_its_own_node() {
    let mut world = two_nodes();
    let (client, key) = (world.client(member(1, 1)), world.key_at(member(0, 0), "key"));
    assert_eq!(world.ask(client, &format!("INCR {key}")), ":1");
    world.stalled.push(member(1, 0));
    assert_eq!(world.ask(client, &format!("INCR {key}")), "");
    world.pass(3500);
    assert!(world.read_replies(client)[0].starts_with("-UNKNOWN"));
}

#[test]
fn a_frozen_node_is_noticed_through_the_carrier_and_gets_no_write_on_a_new_channel() {
    let mut world = two_nodes();
    // Lane 0 is the carrier for both clients' lanes.
    let [tracker, writer] = [1, 2].map(|lane| world.client(member(1, lane)));
    let key = world.key_at(member(0, 0), "key");
    world.ask(tracker, "HELLO 3");
    world.ask(tracker, "CLIENT TRACKING ON");
    assert_eq!(world.ask(tracker, &format!("GET {key}")), "_");
    world.stalled = (0..6).map(|lane| member(0, lane)).collect();
    world.pass(2000);
    assert_eq!(world.ask(writer, &format!("INCR {key}")), "");
    world.pass(1500);
    assert!(world.read_replies(tracker).join(" ").starts_with(">2 $10 invalidate _"));
    assert_eq!(world.read_replies(writer).len(), 0);
    world.stalled.clear();
    world.pass(1000);
    assert_eq!(world.read_replies(writer), [":1"]);
}
