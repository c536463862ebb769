//! Chooses the lane that holds each of a node's replicas. An existing or found replica stays on its lane, a new one goes
//! to the emptiest lane, and the primaries are chosen so that the lanes of a node have equally many.

use std::collections::BTreeMap;

use ringlane_base::LaneId;

use crate::durable::Recovery;
use crate::ids::NodeId;
use crate::ring;
use crate::topology::Topology;

/// A lane of a node, regardless of its start.
pub type Place = (NodeId, LaneId);

#[derive(Clone, Copy, Default)]
struct Load {
    primaries: usize,
    replicas: usize,
}

/// Gives each of the nodes that `ring::place` has chosen a lane. The primary comes first, as there.
pub fn assignment(
    table: &Topology,
    wanted: &[Vec<NodeId>],
    recovery: &Recovery,
) -> Vec<Vec<Place>> {
    let mut loads: BTreeMap<NodeId, Vec<Load>> = BTreeMap::new();
    for node in wanted.iter().flatten() {
        let lanes = table.node(*node).map_or(1, |facts| facts.lanes.max(1));
        loads.entry(*node).or_insert_with(|| vec![Load::default(); usize::from(lanes)]);
    }
    let mut lanes: Vec<Vec<Option<usize>>> = Vec::new();
    for ((shard, row), nodes) in table.rows().zip(wanted) {
        let present = |node: &NodeId| {
            let mut members = row.assignments.iter().map(|assignment| assignment.member);
            let member = members.find(|it| it.node == *node && !table.is_gone(*it));
            let lane = member.map(|it| it.lane).or_else(|| recovery.lane_with(*node, shard))?;
            Some(lane.index()).filter(|lane| *lane < loads[node].len())
        };
        lanes.push(nodes.iter().map(present).collect());
    }
    // Count the existing replicas first, then assign the new primaries, and then the other new replicas.
    for (is_new, ranks) in [(false, 0..usize::MAX), (true, 0..1), (true, 1..usize::MAX)] {
        for (nodes, lanes) in wanted.iter().zip(&mut lanes) {
            for (rank, (node, lane)) in nodes.iter().zip(lanes).enumerate() {
                if lane.is_none() == is_new && ranks.contains(&rank) {
                    let loads = loads.get_mut(node).expect("every wanted node has an entry");
                    let load = *lane.get_or_insert_with(|| emptiest(loads, rank == 0));
                    loads[load].primaries += usize::from(rank == 0);
                    loads[load].replicas += 1;
                }
            }
        }
    }
    let assignments = |(nodes, lanes): (&Vec<NodeId>, Vec<Option<usize>>)| {
        let lanes = lanes.into_iter().flatten().map(|lane| LaneId(lane as u16));
        nodes.iter().copied().zip(lanes).collect()
    };
    even_out(wanted.iter().zip(lanes).map(assignments).collect(), &loads)
}

fn emptiest(loads: &[Load], for_primary: bool) -> usize {
    let fullness = |lane: &usize| {
        let Load { primaries, replicas } = loads[*lane];
        (if for_primary { primaries } else { 0 }, replicas)
    };
    (0..loads.len()).min_by_key(fullness).unwrap_or(0)
}

/// Exchanges primaries and replicas until each node's primaries are spread evenly over its lanes.
fn even_out(assignments: Vec<Vec<Place>>, loads: &BTreeMap<NodeId, Vec<Load>>) -> Vec<Vec<Place>> {
    let (mut places, mut quotas): (Vec<Place>, Vec<usize>) = Default::default();
    for (node, loads) in loads {
        places.extend((0..loads.len()).map(|lane| (*node, LaneId(lane as u16))));
        let primaries: Vec<usize> = loads.iter().map(|load| load.primaries).collect();
        let replicas: Vec<usize> = loads.iter().map(|load| load.replicas).collect();
        quotas.extend(ring::equal_quotas(&replicas, &primaries));
    }
    let number = |place: Place| places.binary_search(&place).expect("every lane is listed");
    let held = assignments
        .into_iter()
        .map(|assignments| assignments.into_iter().map(number).collect())
        .collect();
    let named = |held: Vec<usize>| held.into_iter().map(|lane| places[lane]).collect();
    ring::choose_primaries(held, &quotas).into_iter().map(named).collect()
}
