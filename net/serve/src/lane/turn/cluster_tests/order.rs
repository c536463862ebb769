//! These tests check that one client's commands keep their order while their shard moves between nodes, however the
//! lanes interleave, and that reads which are lost in a failover are sent again.

use std::time::Duration;

use ringlane_base::Millis;
use ringlane_cluster_core::settings::SettingsChange;
use ringlane_io::clock;

use super::*;

/// Each seed produces a different interleaving.
const SEEDS: u64 = 40;
const STEPS: usize = 400;
const NODES: usize = 3;
/// The length of a simulated stall. A link is dropped after being silent for ten times as long.
const STILL: Duration = Duration::from_millis(300);

#[test]
fn a_client_keeps_its_order_while_a_shard_moves() {
    for seed in 0..SEEDS {
        let mut random = fastrand::Rng::with_seed(seed);
        let mut nodes = Nodes::new(NODES);
        let key = nodes.key_at(1);
        nodes.full_sync(&key, member(2, 1));
        if random.bool() {
            nodes.full_sync(&key, member(0, 1));
        }
        let shard = Shard::of(ringlane_base::Slot::of(key.as_bytes()));
        let mut client = nodes.client(0);
        let (mut sent, mut heard) = (0, String::new());
        for _ in 0..STEPS {
            match random.u8(0..20) {
                0..3 => {
                    let increment = format!("INCR {key}");
                    let in_transaction = format!("MULTI\n{increment}\nEXEC");
                    client.send(if random.bool() { &increment } else { &in_transaction });
                    sent += 1;
                }
                3 => {
                    let row = nodes.table.row(shard).expect("there is one");
                    let to = row.assignments[random.usize(..row.assignments.len())].member;
                    if row.primary.is_some_and(|primary| primary != to) && row.preferred.is_none() {
                        nodes.change(shard, Step::Prefer(to));
                        nodes.tell_some(&mut random);
                    }
                }
                4 if nodes.apply_asked() => nodes.tell_some(&mut random),
                // All lanes stall.
                7 if random.u8(..4) == 0 => clock::pass(STILL),
                // A time budget of 0 interrupts each parcel after every request, and the maximum never does.
                6 => {
                    let ticks = if random.bool() { 0 } else { u64::MAX };
                    nodes.lanes().for_each(|lane| lane.state.config.batch_ticks = ticks);
                }
                5 => nodes.show(random.usize(..NODES)),
                _ => nodes.turn_of_one(random.usize(..NODES), random.bool()),
            }
            heard += &client.read_replies();
            heard += " ";
        }
        nodes.publish();
        while nodes.table.row(shard).is_some_and(|row| row.preferred.is_some()) {
            // A handover that took too long is postponed, so let time pass until it is tried again.
            clock::pass(STILL);
            nodes.decide();
        }
        nodes.run_until_idle();
        heard += &client.read_replies();
        // Some commands may have timed out without running.
        let refused = heard.matches("-CLUSTERDOWN").count();
        let expected: Vec<String> =
            (1..=sent - refused).map(|number| format!(":{number}")).collect();
        let heard: Vec<&str> =
            heard.split_whitespace().filter(|word| word.starts_with(':')).collect();
        assert_eq!(heard, expected, "seed {seed}");
    }
}

#[test]
fn a_read_stays_ahead_of_a_write_that_waits_for_lagging_replicas_during_a_handover() {
    let (mut nodes, key, shard) = replicated();
    let (mut client, former) = (nodes.client(0), nodes.owner(&key));
    nodes.change(shard, Step::Prefer(member(2, 1)));
    nodes.publish();
    nodes.run_until_idle();
    let primary = nodes.nodes[1].lanes[former.lane.index()].state.cluster.nodes.as_mut();
    primary.expect("it is in a cluster").pretend_lag([shard].into_iter().collect());
    assert_eq!(nodes.ask(&mut client, &format!("GET {key}\nINCR {key}")), "");
    while nodes.owner(&key) == former {
        clock::pass(STILL);
        nodes.decide();
    }
    nodes.run_until_idle();
    assert_eq!(client.read_replies(), "$1 1 :2");
}

#[test]
fn a_handover_waits_until_the_replicas_have_confirmed_a_read() {
    let (mut nodes, key, shard) = replicated();
    let mut client = nodes.client(1);
    client.send(&format!("WITH strong GET {key}"));
    nodes.turn_alone(1);
    nodes.change(shard, Step::Prefer(member(2, 1)));
    nodes.publish();
    nodes.turn_alone(1);
    nodes.apply_asked();
    assert_eq!(nodes.owner(&key).node, identity(1).node);
    while nodes.owner(&key) != member(2, 1) {
        clock::pass(STILL);
        nodes.decide();
    }
    nodes.run_until_idle();
    assert_eq!(client.read_replies(), "$1 1");
}

#[test]
fn an_unconfirmed_read_is_repeated_after_a_failover_and_sees_no_later_write() {
    for (node, lane) in [(0, 0), (1, 0), (1, 1)] {
        let (mut nodes, key, shard) = replicated();
        let [mut client, mut other] =
            [(); 2].map(|()| nodes.client_of(node, LaneId(lane), PortKind::Main));
        // One replica confirms nothing from now on.
        nodes.cut(1, 2);
        assert_eq!(nodes.ask(&mut client, &format!("WITH strong GET {key}\nINCR {key}")), "");
        let transaction = format!("CLIENT CONSISTENCY strong\nMULTI\nEXISTS {key}\nEXEC");
        assert_eq!(nodes.ask(&mut other, &transaction), "+OK +OK +QUEUED");
        nodes.nodes[1].cluster_state().allow_writes(Millis(0));
        nodes.run_until_idle();
        nodes.change(shard, Step::Fence);
        nodes.change(shard, Step::Promote(member(0, 1)));
        nodes.publish();
        nodes.run_until_idle();
        assert_eq!(
            (&client.read_replies()[..], &other.read_replies()[..]),
            ("$1 1 :2", "*1 :1"),
            "{node} {lane}"
        );
    }
}

#[test]
fn a_read_that_is_lost_with_its_link_runs_before_the_writes_that_were_held_meanwhile() {
    let (mut nodes, key, shard) = replicated();
    let mut client = nodes.client(0);
    client.send(&format!("GET {key}"));
    nodes.turn_alone(0);
    nodes.change(shard, Step::Fence);
    nodes.change(shard, Step::Promote(member(2, 1)));
    nodes.publish();
    client.send(&format!("INCR {key}"));
    nodes.turn_alone(0);
    nodes.cut(0, 1);
    nodes.run_until_idle();
    assert_eq!(client.read_replies(), "$1 1 :2");
}

#[test]
fn writes_in_flight_to_a_node_that_has_left_run_once_at_the_new_primary() {
    let (mut nodes, key, shard) = replicated();
    // The first node does not learn of the new primary before the old one has gone.
    nodes.change(shard, Step::Fence);
    nodes.change(shard, Step::Promote(member(2, 1)));
    nodes.version += 1;
    (1..NODES).for_each(|node| nodes.show(node));
    while !nodes.nodes[1].cluster_state().try_to_leave() {
        nodes.run_until_idle();
    }
    let (mut client, mut other) = (nodes.client(0), nodes.client(0));
    client.send(&format!("GET {key}\nINCR {key}"));
    other.send(&format!("MULTI\nINCR {{{key}}}other\nEXEC"));
    nodes.turn_alone(0);
    nodes.cut(0, 1);
    nodes.show(0);
    nodes.run_until_idle();
    assert_eq!(
        (&client.read_replies()[..], &other.read_replies()[..]),
        ("$1 1 :2", "+OK +QUEUED *1 :1")
    );
}

#[test]
fn a_watching_transaction_that_misses_its_primary_does_not_run_at_the_next() {
    let (mut nodes, key, shard) = replicated();
    let mut client = nodes.client(0);
    assert_eq!(
        nodes.ask(&mut client, &format!("WATCH {key}\nMULTI\nINCR {key}")),
        "+OK +OK +QUEUED"
    );
    client.send("EXEC");
    nodes.turn_alone(0);
    nodes.change(shard, Step::Fence);
    nodes.change(shard, Step::Promote(member(2, 1)));
    nodes.publish();
    nodes.run_until_idle();
    assert_eq!(client.read_replies(), "*-1");
}

/// Three nodes of protocol 4, and a key with the value 1 whose primary is the second and whose replicas are the others.
fn replicated() -> (Nodes, String, Shard) {
    let mut nodes = Nodes::new(NODES);
    nodes.table.apply(&Entry::Settings(SettingsChange::Upgrade { protocol: 4, hash_seed: 0 }));
    nodes.publish();
    let key = nodes.key_at(1);
    nodes.full_sync(&key, member(2, 1));
    nodes.full_sync(&key, member(0, 1));
    let mut client = nodes.client(1);
    assert_eq!(nodes.ask(&mut client, &format!("WITH strong SET {key} 1")), "+OK");
    let shard = Shard::of(ringlane_base::Slot::of(key.as_bytes()));
    (nodes, key, shard)
}

impl Nodes {
    /// Publishes the changed table to some nodes only.
    pub(super) fn tell_some(&mut self, random: &mut fastrand::Rng) {
        self.version += 1;
        (0..NODES).filter(|_| random.bool()).for_each(|node| self.show(node));
    }

    pub(super) fn turn_of_one(&mut self, node: usize, with_tick: bool) {
        for lane in &mut self.nodes[node].lanes {
            if with_tick {
                lane.tick();
            }
            lane.turn().expect("the ring works");
        }
    }
}
