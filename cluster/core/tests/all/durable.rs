//! Checks the stored form of a replica's state, and what a lane does with a found replica that it is not assigned.

use ringlane_base::{LaneId, Millis};
use ringlane_cluster_core::durable::{ReplicaState, StateChange, UNASSIGNED_MS_MAX};
use ringlane_cluster_core::lane::{Lane, LaneInput, LaneLimits, LaneOutputs};
use ringlane_cluster_core::replication::{BorrowedGroup, Output, Payload};
use ringlane_cluster_core::settings::SettingsChange;
use ringlane_cluster_core::topology::Address;
use ringlane_cluster_core::wire::{bytes_of, read_whole};
use ringlane_cluster_core::{
    Entry, Member, NodeFacts, NodeId, RowChange, Shard, Standing, Start, Step, Topology, Version,
};

#[derive(Clone)]
struct NoPayload;

impl Payload for NoPayload {
    fn bytes(&self) -> usize {
        0
    }

    fn copy_of(_: BorrowedGroup<'_>) -> Self {
        Self
    }
}

/// Node 7 in its start 2, born 1, nothing forgotten, and one epoch, 1, that ends with this number.
fn stored(number: u64) -> Vec<u8> {
    let long = u64::to_le_bytes;
    [&long(7)[..], &[2, 0, 0, 0], &long(1), &long(0), &[1, 0], &long(1), &long(number)].concat()
}

#[test]
fn a_state_keeps_its_bytes_and_ignores_impossible_numbers() {
    let mut state: ReplicaState = read_whole(&stored(5)).unwrap();
    for (number, last) in [(0, 5), (9, 9), (8, 9), (u64::MAX, 9)] {
        state.advance(number);
        assert_eq!(bytes_of(&state), stored(last));
    }
}

#[test]
fn a_found_replica_is_given_up_once_its_shard_has_long_continued_without_it() {
    let member = |node| Member { node: NodeId(node), start: Start(3), lane: LaneId(0) };
    let (shard, mut table) = (Shard::FIRST, Topology::with_shards(1));
    let (standing, address) = (Standing::Serves, Address::default());
    let facts = NodeFacts { start: Start(3), lanes: 1, weight: 1, standing, address };
    table.apply(&Entry::Settings(SettingsChange::Upgrade { protocol: 3, hash_seed: 0 }));
    table.apply(&Entry::Node { node: NodeId(1), facts });
    table.apply(&Entry::Rows(vec![RowChange {
        shard,
        version: Version(0),
        step: Step::Begin(member(1)),
    }]));

    let state: ReplicaState = read_whole(&stored(5)).unwrap();
    let mut lane = Lane::<NoPayload>::new(member(7), LaneLimits { log_bytes: 1, link_bytes: 1 });
    lane.set_found(vec![(shard, state.clone())]);
    for (input, at, change) in [
        (LaneInput::Table(&table), 0, Some(StateChange::Set(state))),
        (LaneInput::Turn, UNASSIGNED_MS_MAX - 1000, None),
        (LaneInput::Turn, UNASSIGNED_MS_MAX, Some(StateChange::Gone)),
    ] {
        let (mut out, mut taken) = (LaneOutputs::default(), None);
        lane.step(input, Millis(at), &mut out);
        lane.take_state_changes(false, |_, change| taken = Some(change));
        let forgets = out.shards.iter().any(|(_, output)| matches!(output, Output::Forget));
        assert_eq!((forgets, &taken), (change == Some(StateChange::Gone), &change), "at {at}");
    }
}
