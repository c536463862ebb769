//! This module makes the simulated server the primary of a cluster in the layout `single`, and gives it a replica with
//! lanes of its own. Whatever that replica holds must be a state that a client of the primary could have read.

use ringlane_base::Slot;
use ringlane_cluster_core::Step;
use ringlane_cluster_core::interface::Carries;
use ringlane_cluster_core::layout::STREAM_ROW;
use ringlane_command::{Args, table};
use ringlane_io::reply_buffer::ReplyBuffer;
use ringlane_message::exec_options::ExecOptions;
use ringlane_resp::Value;

use super::model::{Call, Request};
use crate::execute::run::run_here;
use crate::lane::turn::Lane;
use crate::lane::turn::harness::{Node, Nodes, member, would_sleep};

/// Begins the full sync of the second node.
pub fn attach(nodes: &mut Nodes) {
    nodes.link_lanes(member(0, 0), member(1, 0), Carries::Shards);
    nodes.change(STREAM_ROW, Step::Add(member(1, 0)));
    nodes.publish();
}

/// Lets the replica apply what has reached it. Returns whether any of its lanes still had work after a turn.
pub fn catch_up(node: &mut Node) -> bool {
    let mut has_moved = false;
    loop {
        for lane in &mut node.lanes {
            lane.store_is_due = true;
            lane.turn().expect("the ring works");
            lane.upkeep();
        }
        has_moved |= !node.lanes.iter_mut().all(would_sleep);
        if !node.lanes.iter().any(Lane::is_stream_due) {
            return has_moved;
        }
    }
}

/// Runs a transaction of reads on the stores of the replica. Returns None before its full sync is complete.
pub fn read(node: &mut Node, request: &Request) -> Option<Value> {
    let replicas = node.lanes[0].state.cluster.nodes.as_ref()?.replicas()?;
    assert_eq!(replicas.stats().misfits, 0, "a group did not fit the replica");
    replicas.replica(STREAM_ROW)?.last()?;
    let Request::Transaction(calls) = request else { return None };
    let replies = calls.iter().map(|call| {
        let Call::Command(words) = call else { return None };
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        let lane = node.lanes[0].state.cluster.owners.lane_of(Slot::of(words[1]));
        let (state, mut out) = (&mut node.lanes[lane.index()].state, ReplyBuffer::default());
        let options = ExecOptions::default();
        let spec = table::resolve(&words).ok()?;
        run_here(&mut state.store, spec, Args::new(&words, &[]), None, &options, None, &mut out);
        Some(Value::parse(&out.bytes).ok()??.0)
    });
    replies.collect::<Option<_>>().map(Value::Array)
}
