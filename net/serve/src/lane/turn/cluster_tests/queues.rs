//! This simulation ends the connection of a blocked worker while a job is on its way, in both layouts. A seed decides
//! the lanes of the clients and of the queue, and the order of the turns. The job must be delivered or still queued.

use std::net::Shutdown;

use fastrand::Rng;
use ringlane_hooks::rule::{self, Rule};

use super::*;

const SEEDS: u64 = 60;

#[derive(Clone, Copy, Debug)]
enum End {
    /// The client shuts down its sending side, as a stopping replica does on the connections that it relays.
    HalfClose,
    Handover,
    Shutdown,
}

fn clusters() -> [Nodes; 2] {
    let mut single = Nodes::single(vec![node_with(&[("join", "nobody")])]);
    single.run_until_idle();
    [single, Nodes::new(2)]
}

fn turn_some(nodes: &mut Nodes, rng: &mut Rng) {
    let count = nodes.lanes().count();
    for _ in 0..rng.usize(..3 * count) {
        nodes.lanes().nth(rng.usize(..count)).unwrap().turn().unwrap();
    }
}

/// Runs one seed, and returns the number of copies of the job that were delivered or are still queued. It should be 1.
fn count_job(nodes: &mut Nodes, end: End, seed: u64) -> usize {
    let (mut rng, queue) = (Rng::with_seed(seed), format!("{end:?}{seed}"));
    let mut worker = nodes.client(0);
    let mut producer = nodes.client_of(rng.usize(..nodes.nodes.len()), LaneId(1), PortKind::Main);
    let other =
        if nodes.table.is_single() { format!("other{seed}") } else { format!("{{{queue}}}") };
    let keys = if rng.bool() { &queue } else { &format!("{other} {queue}") };
    worker.send(&format!("BLPOP {keys} 0"));
    if rng.bool() {
        nodes.run_until_idle();
    }
    producer.send(&format!("RPUSH {queue} job"));
    turn_some(nodes, &mut rng);
    let lane = &mut nodes.nodes[0].lanes[0];
    match end {
        End::HalfClose => worker.0.shutdown(Shutdown::Write).unwrap(),
        End::Handover => lane.end_connections(|_| true),
        End::Shutdown => {
            lane.drain_all();
            lane.shutdown = None;
        }
    }
    turn_some(nodes, &mut rng);
    nodes.run_until_idle();
    let reply = worker.read_replies();
    assert!(reply.is_empty() || reply.ends_with(" job"), "{queue}: {reply}");
    assert_eq!(producer.read_replies(), ":1");
    let queued = nodes.ask(&mut producer, &format!("LLEN {queue}"));
    assert!(matches!(worker.0.read(&mut [0]), Ok(0)), "{queue}: the connection stays open");
    usize::from(!reply.is_empty()) + usize::from(queued == ":1")
}

#[test]
fn a_job_is_delivered_or_stays_queued_when_its_worker_is_disconnected() {
    for mut nodes in clusters() {
        for end in [End::HalfClose, End::Handover, End::Shutdown] {
            for seed in 0..SEEDS {
                assert_eq!(count_job(&mut nodes, end, seed), 1, "{end:?}, seed {seed}");
            }
        }
    }
}

#[test]
fn a_job_is_lost_unless_the_blocked_command_is_cancelled_first() {
    rule::leave_out(Some(Rule::CancelBeforeClosing));
    for mut nodes in clusters() {
        for end in [End::HalfClose, End::Handover] {
            assert!((0..SEEDS).any(|seed| count_job(&mut nodes, end, seed) == 0), "{end:?}");
        }
    }
}
