//! Tests replication between the stores of several nodes' lanes.

use ringlane_base::Slot;
use ringlane_cluster_core::Step;
use ringlane_store::{Class, Classes, Effect, Removal, Role};

use crate::world::{DATABASE, World, shard_of};

#[test]
fn a_shard_is_synced_replicated_and_handed_over() {
    let mut world = World::new(3);
    let shard = shard_of("key");
    world.change(shard, Step::Begin(world.member(0)));
    world.settle();
    assert!(world.nodes[0].replicas.takes_writes(shard));
    world.nodes[0].lane.check("SET key before", "+OK");
    world.change(shard, Step::Add(world.member(1)));
    world.change(shard, Step::Add(world.member(2)));
    world.settle();
    assert_eq!(world.table.row(shard).unwrap().in_sync().count(), 3, "{:?}", world.table);
    world.nodes[0].lane.check("APPEND key -after", ":12");
    world.settle();
    let replica = world.nodes[0].replicas.replica(shard).unwrap();
    assert_eq!(replica.strong(), replica.last().unwrap().number);
    assert_eq!(world.compare(&["key"]), 2);
    // After the handover, the former primary is a replica.
    world.change(shard, Step::Prefer(world.member(1)));
    world.settle();
    assert_eq!(world.table.row(shard).unwrap().primary, Some(world.member(1)));
    assert!(world.nodes[1].replicas.takes_writes(shard));
    assert_eq!(world.nodes[0].lane.store.role(shard), Role::Replica);
    world.nodes[1].lane.check("GET key", "\"before-after\"");
    world.nodes[1].lane.check("SET key 7", "+OK");
    world.settle();
    assert_eq!(world.compare(&["key"]), 2);
    world.change(shard, Step::Leave(world.member(0)));
    world.settle();
    assert_eq!(world.nodes[0].lane.store.role(shard), Role::Absent);
    assert_eq!(world.nodes[0].lane.store.shard_counts(shard).keys, 0);
}

#[test]
fn an_incarnation_continues_across_handovers_and_ends_with_a_failover() {
    let (mut world, shard) = (World::new(3), shard_of("key"));
    world.upgrade();
    let classes =
        Classes::default().with(Class::parse(&["all", "k", "regions", "copy"]).unwrap()).unwrap();
    for node in &mut world.nodes {
        node.lane.store.set_region(Some("eu"));
        node.lane.store.set_classes(&classes);
    }
    let write = |world: &mut World| {
        world.settle();
        let primary = world.primary(shard).unwrap();
        world.nodes[primary].lane.check("SET key value", "+OK");
        world.settle();
        world.nodes[primary].lane.store.regions().incarnation(shard).unwrap()
    };
    let hand_over = |world: &mut World| {
        let next = (world.primary(shard).unwrap() + 1) % 3;
        world.change(shard, Step::Prefer(world.member(next)));
        world.settle();
        assert_eq!(world.primary(shard), Some(next));
    };
    let fail_over = |world: &mut World| {
        let next = (world.primary(shard).unwrap() + 1) % 3;
        // The nodes read both changes in one table, in which the epoch has risen by one, as in a handover.
        world.change(shard, Step::Fence);
        world.change(shard, Step::Promote(world.member(next)));
        world.settle();
    };
    world.change(shard, Step::Begin(world.member(0)));
    world.change(shard, Step::Add(world.member(1)));
    world.change(shard, Step::Add(world.member(2)));
    let first = write(&mut world);
    hand_over(&mut world);
    hand_over(&mut world);
    assert_eq!(write(&mut world), first);
    fail_over(&mut world);
    let second = write(&mut world);
    assert_ne!(second, first);
    // A handover does not revive an incarnation that has ended.
    fail_over(&mut world);
    hand_over(&mut world);
    assert!(![first, second].contains(&write(&mut world)));
}

/// The rest of the shard is empty and has been gone through when the key comes.
#[test]
fn a_key_that_is_written_while_a_full_sync_waits_is_not_lost() {
    let mut world = World::new(2);
    let shard = shard_of("key");
    world.change(shard, Step::Begin(world.member(0)));
    world.settle();
    let at_work = shard.slots().find(|slot| *slot != Slot::of(b"key")).unwrap();
    world.nodes[0].lane.store.pin(at_work);
    world.change(shard, Step::Add(world.member(1)));
    world.settle();
    world.nodes[0].lane.check("SET key value", "+OK");
    world.settle();
    assert_eq!(world.row(shard).in_sync().count(), 1);
    world.nodes[0].lane.store.unpin(at_work);
    world.settle();
    assert_eq!(world.compare(&["key"]), 1);
}

/// A change cannot be applied to a replica that lacks a key.
#[test]
fn a_diverged_replica_gets_a_full_sync() {
    for nodes in [2, 3] {
        let mut world = World::new(nodes);
        let shard = shard_of("key");
        world.change(shard, Step::Begin(world.member(0)));
        for other in 1..nodes as usize {
            world.change(shard, Step::Add(world.member(other)));
        }
        world.settle();
        world.nodes[0].lane.check("RPUSH key one two", ":2");
        world.settle();
        assert_eq!(world.compare(&["key"]), nodes as usize - 1);
        let store = &mut world.nodes[1].lane.store;
        let key = store.key(DATABASE, b"key").into();
        store.apply(&Effect::Remove { key, cause: Removal::Deleted }).unwrap();
        world.nodes[0].lane.check("LSET key 1 other", "+OK");
        world.misfits = 1;
        world.settle();
        assert_eq!(world.nodes[1].replicas.stats().misfits, 1);
        assert_eq!(world.compare(&["key"]), nodes as usize - 1);
        assert_eq!(world.row(shard).in_sync().count(), nodes as usize);
    }
}

/// It is the only replica left, which is better than none. The others get a full sync from it.
#[test]
fn a_diverged_replica_is_promoted_if_there_is_no_other() {
    let mut world = World::new(3);
    let shard = shard_of("key");
    world.change(shard, Step::Begin(world.member(0)));
    world.change(shard, Step::Add(world.member(1)));
    world.settle();
    world.nodes[0].lane.check("RPUSH key one two", ":2");
    world.nodes[0].lane.check("SET {key}2 text", "+OK");
    world.settle();
    let store = &mut world.nodes[1].lane.store;
    let key = store.key(DATABASE, b"key").into();
    store.apply(&Effect::Remove { key, cause: Removal::Deleted }).unwrap();
    world.nodes[0].lane.check("LSET key 1 other", "+OK");
    world.misfits = 1;
    world.turns(1);
    world.restart(0);
    world.settle();
    assert_eq!(world.row(shard).primary, Some(world.member(1)));
    world.change(shard, Step::Add(world.member(2)));
    world.settle();
    world.nodes[1].lane.check("GET {key}2", "\"text\"");
    assert_eq!(world.compare(&["key", "{key}2"]), 1);
}

#[test]
fn a_long_group_takes_many_turns_and_later_changes_and_a_promotion_wait_for_it() {
    let numbers = (0..600).map(|number| number.to_string()).collect::<Vec<_>>().join(" ");
    let (mut world, shard) = (World::new(3), shard_of("key"));
    world.upgrade();
    world.change(shard, Step::Begin(world.member(0)));
    world.change(shard, Step::Add(world.member(1)));
    world.change(shard, Step::Add(world.member(2)));
    world.settle();
    world.nodes.iter_mut().for_each(|node| node.replicas.set_slice_bytes(32));
    for (long, later) in [
        ("RPUSH key $", "RPOP key"),
        ("SORT key STORE key", "LSET key 598 last"),
        ("SADD {key}set $ kept", "EXPIRE {key}set 1000"),
        ("SREM {key}set $", "SADD {key}set 599"),
        ("ZADD {key}sorted $", "ZPOPMAX {key}sorted"),
        ("HSETEX {key}hash EX 1000 FIELDS 300 $", "HDEL {key}hash 598"),
    ] {
        let primary = world.primary(shard).unwrap();
        let next = (primary + 1) % 3;
        for line in [&long.replace('$', &numbers), later] {
            world.nodes[primary].lane.run(&line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
            world.turns(10);
            world.turns(10);
        }
        world.change(shard, Step::Prefer(world.member(next)));
        let mut turns = 0;
        while world.nodes[next].replicas.is_moving(shard) {
            assert!(!world.nodes[next].replicas.takes_writes(shard), "{long}");
            world.turns(1);
            turns += 1;
        }
        assert!(turns > 50, "{long} took {turns} turns");
        world.settle();
        assert!(world.nodes[next].replicas.takes_writes(shard), "{long}");
        assert_eq!(world.compare(&["key", "{key}set", "{key}sorted", "{key}hash"]), 2, "{long}");
    }
}
