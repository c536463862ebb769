//! Tests appends and their acknowledgements, with the delay that a server uses.

use ringlane_cluster_copies::Kept;
use ringlane_cluster_core::Step;
use ringlane_store::{Effect, Removal};

use crate::world::{DATABASE, LOG_BYTES_MAX, World, shard_of};

/// Three nodes that hold a list under `key`, with the first as the primary.
fn world(speaks_3: bool) -> World {
    let mut world = World::new(3);
    if speaks_3 {
        world.upgrade();
    }
    world.change(shard_of("key"), Step::Begin(world.member(0)));
    (1..3).for_each(|node| world.change(shard_of("key"), Step::Add(world.member(node))));
    world.settle();
    push(&mut world, 0);
    world.settle();
    world
}

/// Writes in a turn that comes after this time.
fn push(world: &mut World, after_ms: u64) {
    world.nodes[0].lane.say("RPUSH key element");
    world.turns(after_ms);
}

fn appended(world: &World) -> u64 {
    world.nodes[1].replicas.stats().appended
}

#[test]
fn later_writes_leave_within_five_milliseconds_and_their_acknowledgements_within_twenty() {
    let mut world = world(true);
    (0..5).for_each(|_| push(&mut world, 0));
    assert!(appended(&world) == 1 && world.nodes[0].replicas.has_delayed());
    world.turns(4);
    assert_eq!((appended(&world), world.nodes[0].replicas.delayed_due_ms()), (1, Some(1)));
    world.turns(1);
    assert_eq!((appended(&world), world.compare(&["key"])), (5, 0));
    world.turns(15);
    assert_eq!(world.compare(&["key"]), 2);
    assert!(world.nodes.iter().all(|node| !node.replicas.has_delayed()));
}

#[test]
fn protocol_2_has_neither_appends_nor_delays() {
    let mut world = world(false);
    (0..5).for_each(|_| push(&mut world, 0));
    assert_eq!((world.steady_batches, world.compare(&["key"])), (0, 2));
}

#[test]
fn a_reply_that_waits_for_replicas_is_not_delayed() {
    for (by_majority, has_left) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut world = world(true);
        push(&mut world, 0);
        if has_left {
            // Only the acknowledgement is delayed.
            world.nodes[0].replicas.set_delay_ms(0);
        }
        push(&mut world, 0);
        assert_eq!((appended(&world), world.compare(&["key"])), (1 + u64::from(has_left), 0));
        let node = &mut world.nodes[0];
        let ack =
            node.replicas.pending_ack(shard_of("key"), by_majority, &mut node.lane.store).unwrap();
        world.turns(0);
        let replicas = &world.nodes[0].replicas;
        assert_eq!((replicas.is_kept(&ack), replicas.replicas_caught_up(&ack)), (Kept::Yes, 2));
    }
}

#[test]
fn a_lost_append_is_retransmitted_without_a_full_sync() {
    for later_writes in [0, 2] {
        let mut world = world(true);
        let version = world.row(shard_of("key")).version;
        world.lost = 100;
        push(&mut world, 1);
        world.lost = 0;
        (0..later_writes).for_each(|_| push(&mut world, 1));
        world.settle();
        assert_eq!((appended(&world), world.compare(&["key"])), (0, 2));
        assert_eq!(world.row(shard_of("key")).version, version);
    }
}

#[test]
fn the_backlog_takes_a_quarter_of_its_limit_until_a_replica_is_late() {
    let mut world = world(true);
    let write = |world: &mut World, count| {
        for _ in 0..count {
            world.nodes[0].lane.say(&format!("SET {{key}}long {}", "v".repeat(2000)));
            world.turns(1);
        }
    };
    write(&mut world, 1000);
    world.settle();
    let kept = world.nodes[0].replicas.backlog_bytes();
    assert!((LOG_BYTES_MAX / 5..=LOG_BYTES_MAX / 4).contains(&kept), "{kept}");

    // The replica loses more than half of the limit in silence. A full sync would bring this key back.
    let store = &mut world.nodes[2].lane.store;
    let key = store.key(DATABASE, b"key");
    store.apply(&Effect::Remove { key: key.into(), cause: Removal::Deleted }).unwrap();
    world.nodes[2].receivable_bytes = 0;
    world.nodes[0].lane.say("SET {key}long first");
    (0..15).for_each(|_| world.turns(10));
    write(&mut world, 300);
    assert!(world.nodes[0].replicas.backlog_bytes() > LOG_BYTES_MAX / 2);
    world.nodes[0].lane.say("SET {key}long last");
    world.turns(1);
    world.cut(0, 2, 0);
    world.nodes[2].receivable_bytes = isize::MAX;
    world.settle();
    assert!(!world.nodes[2].lane.store.exists(&key));
    world.nodes[2].lane.check("GET {key}long", "\"last\"");

    // What the replica could not be sent stays in the shard's own log.
    let grown = world.nodes[0].replicas.backlog_bytes();
    (0..6).for_each(|_| world.settle());
    let left = world.nodes[0].replicas.backlog_bytes();
    assert!(left + LOG_BYTES_MAX / 8 < grown, "{left} of {grown}");
}

#[test]
fn steady_strong_reads_do_not_hide_a_lost_append() {
    let mut world = world(true);
    world.lost = 100;
    push(&mut world, 1);
    world.lost = 0;
    for _ in 0..100 {
        let node = &mut world.nodes[0];
        node.replicas.pending_ack(shard_of("key"), false, &mut node.lane.store).unwrap();
        world.turns(10);
    }
    assert_eq!(world.compare(&["key"]), 2);
}

#[test]
fn an_append_that_cannot_be_applied_is_not_acknowledged() {
    let mut world = world(true);
    let store = &mut world.nodes[1].lane.store;
    let key = store.key(DATABASE, b"key").into();
    store.apply(&Effect::Remove { key, cause: Removal::Deleted }).unwrap();
    world.nodes[0].lane.check("LSET key 0 other", "+OK");
    world.misfits = 1;
    world.turns(1);
    assert_eq!((appended(&world), world.compare(&["key"])), (1, 1));
    world.settle();
    assert_eq!(world.compare(&["key"]), 2);
}
