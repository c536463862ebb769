//! These tests fill the queues of published messages by stalling a lane. A subscriber must get every message, or be
//! disconnected.

use ringlane_cluster_core::Member;
use ringlane_hooks::threshold;
use ringlane_pubsub::ROUTED_NOTICES_MAX;
use ringlane_store::NOTICE_BYTES_MAX;

use super::shared_links::world::World;
use crate::lane::turn::harness::member;

const PUBLISH: &str = "return(redis.call('publish','news',ARGV[1]))";
/// So many messages of `padding` fill all queues and buffers on their way.
const MESSAGES: usize = 300;

fn padding() -> String {
    "x".repeat(20_000)
}

/// Two nodes of three lanes with the usual limits, and with these notifications.
fn world(protocol: u16, events: &str) -> World {
    let mut world = World::new(0, &[3, 3], protocol);
    threshold::drawn::from_seed(None);
    world.run_until_idle();
    configure(&mut world, &format!("notify-keyspace-events {events}"));
    world
}

fn configure(world: &mut World, setting: &str) {
    let (name, value) = setting.split_once(' ').unwrap();
    for node in 0..2 {
        world.lane(member(node, 0)).state.config.settings.set(&[(name, value)]).unwrap();
    }
    world.pass(1);
}

fn client_after(world: &mut World, at: Member, command: &str) -> usize {
    let client = world.client(at);
    let reply = world.ask(client, command);
    assert!(!reply.is_empty() && !reply.starts_with('-'), "{command:.80}: {reply}");
    client
}

fn is_connected(world: &mut World, client: usize) -> bool {
    world.ask(client, "PING").to_lowercase().contains("pong")
}

/// Returns the numbers between two `#` that a client has received.
fn numbers(world: &mut World, client: usize) -> Vec<usize> {
    world.read_replies(client).iter().filter_map(|it| it.split('#').nth(1)?.parse().ok()).collect()
}

fn resume(world: &mut World) {
    world.stalled.clear();
    world.pass(500);
}

/// A script that runs a call for each `i` below `count`.
fn repeated(count: usize, call: &str, key: &str) -> String {
    format!("EVAL for\ti=0,{count}-1\tdo\tredis.call({call})end 1 {key} {}", padding())
}

#[test]
fn a_client_waits_for_a_stalled_lane_and_nothing_is_lost() {
    let (near, far) = (member(0, 1), member(1, 1));
    let script = format!("EVAL {PUBLISH} 1 KEY TEXT");
    // Each row has the protocol, the owner of the key, and the node of the subscriber.
    for (protocol, owner, node, subscription, commands) in [
        (6, near, 0, "SUBSCRIBE news", "PUBLISH news TEXT"),
        (6, near, 1, "SUBSCRIBE news", "PUBLISH news TEXT"),
        (5, near, 1, "SUBSCRIBE news", "PUBLISH news TEXT"),
        (6, near, 1, "SSUBSCRIBE news", "SPUBLISH news TEXT"),
        (6, near, 1, "PSUBSCRIBE n*", "MULTI;PUBLISH news TEXT;EXEC"),
        (6, near, 0, "SUBSCRIBE news", &script),
        (6, near, 1, "SUBSCRIBE news", &script),
        (6, far, 0, "SUBSCRIBE news", &script),
        (6, far, 1, "SUBSCRIBE news", &script),
        (6, near, 0, "PSUBSCRIBE __keyspace*", "SET {KEY}TEXT v"),
        (6, far, 1, "SUBSCRIBE __keyevent@0__:set", "SET {KEY}TEXT v"),
        (5, far, 1, "SUBSCRIBE __keyevent@0__:set", "SET {KEY}TEXT v"),
        (6, near, 0, "MONITOR", "SET KEY TEXT"),
    ] {
        println!("{protocol} {owner:?} {node} {subscription}: {commands}");
        let mut world = world(protocol, "KEA");
        let key = world.key_at(owner, "key");
        let subscriber = client_after(&mut world, member(node, 2), subscription);
        let [publisher, reader] = [(); 2].map(|()| world.client(near));
        world.stalled.push(member(node, 2));
        for number in 0..MESSAGES {
            for command in commands.replace("KEY", &key).split(';') {
                world
                    .send(publisher, &command.replace("TEXT", &format!("#{number}#{}", padding())));
            }
        }
        assert!(
            !world.ask(publisher, "ECHO done").ends_with("done"),
            "the publisher does not wait"
        );
        if protocol == 6 && subscription != "MONITOR" {
            for owner in [near, far, member(1, 0)] {
                assert_eq!(
                    world.ask(reader, &format!("GET {}", world.key_at(owner, "other"))),
                    "$-1"
                );
            }
        }
        if (owner, node) == (near, 0) && subscription != "MONITOR" {
            assert_eq!(world.ask(reader, "PUBLISH unheard 1"), ":0");
        }
        resume(&mut world);
        assert_eq!(world.read_replies(publisher).pop().as_deref(), Some("done"));
        assert_eq!(numbers(&mut world, subscriber), (0..MESSAGES).collect::<Vec<_>>());
        assert!(world.nodes.lanes().all(|it| it.state.watchers.pubsub.bytes_under_way() == 0));
    }
}

#[test]
fn a_bulk_command_waits_between_slices_and_unheard_writes_go_on() {
    let (mut world, at) = (world(6, "KA"), member(0, 1));
    let subscriber = client_after(&mut world, member(0, 2), "PSUBSCRIBE __keyspace@0__:{*");
    let (tags, writer) = (["a", "b"].map(|it| world.key_at(at, it)), world.client(at));
    world.stalled.push(member(0, 2));
    let pairs = (0..MESSAGES).map(|it| format!("{{{}}}#{it}#{} v", tags[it % 2], padding()));
    assert_eq!(world.ask(writer, &format!("MSET {}", pairs.collect::<Vec<_>>().join(" "))), "");
    client_after(&mut world, at, &format!("SET {} v", tags[0]));
    resume(&mut world);
    assert_eq!(world.read_replies(writer), ["+OK"]);
    assert_eq!(numbers(&mut world, subscriber).len(), MESSAGES);
}

#[test]
fn expiry_waits_and_writes_go_on() {
    const KEYS: usize = 2000;
    let (mut world, at) = (world(6, "Ex"), member(0, 1));
    let subscriber = client_after(&mut world, member(0, 2), "SUBSCRIBE __keyevent@0__:expired");
    let key = world.key_at(at, "key");
    let call = "'psetex','{'..KEYS[1]..'}#'..i..'#'..ARGV[1]:sub(1,2000),2000,1";
    client_after(&mut world, at, &repeated(KEYS, call, &key));
    world.stalled.push(member(0, 2));
    world.pass(3000);
    assert!((1..KEYS as u64).contains(&world.lane(at).state.gone().0));
    client_after(&mut world, at, &format!("SET {key} v"));
    resume(&mut world);
    assert_eq!(numbers(&mut world, subscriber).len(), KEYS);
}

#[test]
fn an_overflow_disconnects_only_those_who_miss_a_message() {
    // The queues to the subscriber's lane, to the sequencer and to another node.
    for stalled in [member(0, 2), member(0, 0), member(1, 0)] {
        let (mut world, at) = (world(6, "E"), member(0, 1));
        configure(&mut world, "maxmemory 128mb");
        let subscribers =
            ["SUBSCRIBE news", "PSUBSCRIBE n?ws", "SUBSCRIBE other", "PSUBSCRIBE n*x"]
                .map(|it| client_after(&mut world, stalled, it));
        world.stalled.push(stalled);
        let script = repeated(1000, "'publish','news',ARGV[1]", &world.key_at(at, "key"));
        client_after(&mut world, at, &script);
        resume(&mut world);
        assert_eq!(subscribers.map(|it| is_connected(&mut world, it)), [false, false, true, true]);
    }
}

/// Makes the store of a lane emit `del` for these keys within one turn.
fn notify(world: &mut World, at: Member, keys: impl Iterator<Item = String>) {
    let store = &mut world.lane(at).state.store;
    for key in keys {
        let key = store.key(ringlane_base::Database(0), key.as_bytes());
        store.notify(ringlane_store::NoticeClasses::GENERIC, "del", &key);
    }
}

#[test]
fn a_burst_of_notifications_arrives_in_order_and_before_a_later_message() {
    let (mut world, count) = (world(6, "Eg"), 2 * ROUTED_NOTICES_MAX.usual());
    let subscribers = [1, 2].map(|it| client_after(&mut world, member(0, it), "PSUBSCRIBE *"));
    notify(&mut world, member(0, 1), (0..count).map(|it| format!("#{it}#")));
    client_after(&mut world, member(0, 1), &format!("PUBLISH news #{count}#"));
    for subscriber in subscribers {
        assert_eq!(numbers(&mut world, subscriber), (0..=count).collect::<Vec<_>>());
    }
}

#[test]
fn notifications_beyond_the_limit_of_a_turn_disconnect_their_subscribers() {
    let mut world = world(6, "KEg");
    let subscribers = [
        "SUBSCRIBE __keyspace@0__:user:2",
        "PSUBSCRIBE __keyspace@0__:u*",
        "PSUBSCRIBE __keyspace@0__:job:*",
        "SUBSCRIBE __keyevent@0__:expired news",
    ]
    .map(|it| client_after(&mut world, member(0, 2), it));
    let long = std::iter::repeat_n("k".repeat(NOTICE_BYTES_MAX / 1024), 1024);
    notify(&mut world, member(0, 1), long.chain(["user:1".into(), "user:2".into()]));
    world.run_until_idle();
    assert_eq!(subscribers.map(|it| is_connected(&mut world, it)), [false, false, true, true]);
    assert_eq!(world.lane(member(0, 1)).state.metrics.stats.notices_dropped, 2);
}

#[test]
fn a_broken_link_disconnects_the_subscribers_of_unconfirmed_messages() {
    for (protocol, does_sender_return, expected) in
        [(6, true, [true, false]), (6, false, [true, false]), (5, true, [false, false])]
    {
        let mut world = world(protocol, "E");
        let subscribers = ["SUBSCRIBE old", "SUBSCRIBE news"]
            .map(|it| client_after(&mut world, member(1, 2), it));
        let publisher = client_after(&mut world, member(0, 1), "PUBLISH old 1");
        world.pass(500);
        world.ask(publisher, "PUBLISH news 2");
        world.nodes.cut(0, 1);
        if !does_sender_return {
            world.stalled.extend((0..3).map(|lane| member(0, lane)));
            world.tick(2000);
            (0..500).for_each(|_| world.step());
        }
        world.pass(1000);
        assert_eq!(subscribers.map(|it| is_connected(&mut world, it)), expected, "{protocol}");
    }
}

#[test]
fn a_publisher_stops_waiting_for_a_node_that_is_silent() {
    let mut world = world(6, "E");
    let subscriber = client_after(&mut world, member(1, 2), "SUBSCRIBE news");
    let publisher = client_after(&mut world, member(0, 1), "PUBLISH news 1");
    world.stalled.extend((0..3).map(|lane| member(1, lane)));
    (0..80).for_each(|_| world.send(publisher, &format!("PUBLISH news {}", padding())));
    assert!(!world.ask(publisher, "ECHO done").ends_with("done"));
    world.pass(5000);
    assert_eq!(world.read_replies(publisher).pop().as_deref(), Some("done"));
    resume(&mut world);
    assert!(!is_connected(&mut world, subscriber));
}

#[test]
fn a_transaction_publishes_although_its_client_has_gone() {
    let (mut world, at, owner) = (world(6, "E"), member(0, 1), member(0, 2));
    let subscriber = client_after(&mut world, member(0, 0), "SUBSCRIBE news");
    let (client, key) = (world.client(at), world.key_at(owner, "key"));
    world.stalled.push(owner);
    for command in ["MULTI", &format!("SET {key} 1"), "PUBLISH news #1#", "EXEC"] {
        world.ask(client, command);
    }
    let state = &mut world.lane(at).state;
    let id = state.clients.connections.iter().next().unwrap().id;
    state.close(id);
    world.run_until_idle();
    resume(&mut world);
    let reader = world.client(at);
    assert_eq!(world.ask(reader, &format!("GET {key}")), "$1 1");
    assert_eq!(numbers(&mut world, subscriber), [1]);
}
