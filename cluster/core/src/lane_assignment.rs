//! Chooses the lane that holds each of a node's replicas (`docs/decisions/partner-lanes.md`). An existing or found replica
//! stays on its lane. A new one goes to a *partner* of the lane that holds the shard on another node, so that a lane
//! replicates to about one lane of each node. The primaries are chosen so that the lanes of a node have equally many.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ringlane_base::LaneId;

use crate::durable::Recovery;
use crate::ids::NodeId;
use crate::ring;
use crate::topology::Topology;

/// A lane of a node, regardless of its start.
pub type Place = (NodeId, LaneId);

/// A lane takes the replicas of its partners until it exceeds the mean of its node by this part.
const EXCESS_PART: usize = 8;

#[derive(Clone, Copy, Default)]
struct Load {
    primaries: usize,
    replicas: usize,
}

/// A lane, and the number of lanes of its node.
#[derive(Clone, Copy)]
struct Position {
    lane: usize,
    lanes: usize,
}

/// The lanes of one node.
struct NodeLanes {
    loads: Vec<Load>,
    /// The number of replicas that the node is to have.
    replicas: usize,
}

impl NodeLanes {
    /// Returns the emptiest partner of another node's lane. Partners cover the same fraction of their nodes' lanes.
    fn partner(&self, of: Position) -> usize {
        let lanes = self.loads.len();
        self.emptiest(of.lane * lanes / of.lanes..((of.lane + 1) * lanes).div_ceil(of.lanes))
    }

    /// Like `partner`, but returns the emptiest of all lanes if the partner has too many replicas.
    fn partner_with_room(&self, of: Position) -> usize {
        let (partner, lanes) = (self.partner(of), self.loads.len());
        let replicas_max = (self.replicas + self.replicas / EXCESS_PART).div_ceil(lanes);
        if self.loads[partner].replicas < replicas_max { partner } else { self.emptiest(0..lanes) }
    }

    fn emptiest(&self, lanes: Range<usize>) -> usize {
        lanes.min_by_key(|lane| self.loads[*lane].replicas).unwrap_or(0)
    }

    fn add(&mut self, lane: usize, is_primary: bool) {
        self.loads[lane].primaries += usize::from(is_primary);
        self.loads[lane].replicas += 1;
    }
}

type Nodes = BTreeMap<NodeId, NodeLanes>;

/// Gives each of the nodes that `ring::place` has chosen a lane. The primary comes first, as there.
pub fn assignment(
    table: &Topology,
    wanted: &[Vec<NodeId>],
    recovery: &Recovery,
) -> Vec<Vec<Place>> {
    let mut all = Nodes::new();
    for node in wanted.iter().flatten() {
        let loads = || vec![Load::default(); lanes_of(*node, table)];
        all.entry(*node).or_insert_with(|| NodeLanes { loads: loads(), replicas: 0 }).replicas += 1;
    }
    let mut lanes: Vec<Vec<Option<usize>>> = Vec::new();
    for ((shard, row), nodes) in table.rows().zip(wanted) {
        let present = |(rank, node): (usize, &NodeId)| {
            let mut members = row.assignments.iter().map(|assignment| assignment.member);
            let member = members.find(|it| it.node == *node && !table.is_gone(*it));
            let lane =
                member.map(|it| it.lane).or_else(|| recovery.lane_with(*node, shard))?.index();
            all.get_mut(node).filter(|it| lane < it.loads.len())?.add(lane, rank == 0);
            Some(lane)
        };
        lanes.push(nodes.iter().enumerate().map(present).collect());
    }
    let complete = |(nodes, lanes): (&Vec<NodeId>, _)| complete(nodes, lanes, &mut all);
    let places: Vec<Vec<Place>> = wanted.iter().zip(lanes).map(complete).collect();
    even_out(&places, table)
}

fn lanes_of(node: NodeId, table: &Topology) -> usize {
    table.node(node).map_or(1, |facts| facts.lanes.max(1).into())
}

/// Chooses the lanes of a shard's new replicas.
fn complete(nodes: &[NodeId], mut lanes: Vec<Option<usize>>, all: &mut Nodes) -> Vec<Place> {
    for (rank, node) in nodes.iter().enumerate() {
        if lanes[rank].is_some() {
            continue;
        }
        let position = |(node, lane): (&NodeId, &Option<usize>)| {
            Some(Position { lane: (*lane)?, lanes: all[node].loads.len() })
        };
        // The node with the most lanes leaves the least choice.
        let guide =
            nodes.iter().zip(&lanes).filter_map(position).min_by_key(|it| Reverse(it.lanes));
        let lane =
            guide.map_or_else(|| first_lane(nodes, all), |it| all[node].partner_with_room(it));
        all.get_mut(node).expect("every wanted node has an entry").add(lane, rank == 0);
        lanes[rank] = Some(lane);
    }
    nodes.iter().copied().zip(lanes.into_iter().flatten().map(|lane| LaneId(lane as u16))).collect()
}

/// Chooses the primary's lane for a shard that has none on any of its nodes.
fn first_lane(nodes: &[NodeId], all: &Nodes) -> usize {
    let loads = &all[&nodes[0]].loads;
    let fullness = |&lane: &usize| {
        let position = Position { lane, lanes: loads.len() };
        let replicas = |it: &NodeLanes| it.loads[it.partner(position)].replicas * it.loads.len();
        (loads[lane].primaries, nodes.iter().map(|node| replicas(&all[node])).sum::<usize>())
    };
    (0..loads.len()).min_by_key(fullness).unwrap_or(0)
}

/// Reorders the places of each shard until each node's primaries are spread evenly over its lanes. Each node keeps its number
/// of primaries as far as that is possible.
pub(crate) fn even_out(shards: &[Vec<Place>], table: &Topology) -> Vec<Vec<Place>> {
    let nodes: BTreeSet<NodeId> = shards.iter().flatten().map(|place| place.0).collect();
    let lanes = |node| (0..lanes_of(node, table)).map(move |lane| (node, LaneId(lane as u16)));
    // The table does not check that a member's lane exists.
    let places: BTreeSet<Place> =
        nodes.into_iter().flat_map(lanes).chain(shards.concat()).collect();
    let places = Vec::from_iter(places);
    let number = |place: &Place| places.binary_search(place).expect("every lane is listed");
    let held: Vec<Vec<usize>> = shards.iter().map(|it| it.iter().map(number).collect()).collect();
    let mut first = 0;
    let span = |lanes: &[Place]| {
        first += lanes.len();
        first - lanes.len()..first
    };
    let nodes: Vec<Range<usize>> =
        places.chunk_by(|one, other| one.0 == other.0).map(span).collect();

    let (primaries, mut replicas) = (count_primaries(&held, places.len()), vec![0; places.len()]);
    held.iter().flatten().for_each(|lane| replicas[*lane] += 1);
    let quotas =
        |it: &Range<usize>| ring::equal_quotas(&replicas[it.clone()], &primaries[it.clone()]);
    let quotas: Vec<usize> = nodes.iter().flat_map(quotas).collect();
    let mut held = ring::choose_primaries(held, &quotas);
    if count_primaries(&held, places.len()) != quotas {
        held = trade_remainders(held, &nodes, quotas);
    }
    held.into_iter().map(|lanes| lanes.into_iter().map(|lane| places[lane]).collect()).collect()
}

fn count_primaries(held: &[Vec<usize>], lanes: usize) -> Vec<usize> {
    let mut counts = vec![0; lanes];
    held.iter().filter_map(|lanes| lanes.first()).for_each(|lane| counts[*lane] += 1);
    counts
}

/// Primaries move only between partners, so it matters which lanes of a node get the remainder of its primaries. Here all get
/// the higher quota, and the difference is filled with placeholders that can move between the lanes of their node.
fn trade_remainders(
    mut held: Vec<Vec<usize>>,
    nodes: &[Range<usize>],
    mut quotas: Vec<usize>,
) -> Vec<Vec<usize>> {
    let shards = held.len();
    for lanes in nodes {
        let most = quotas[lanes.clone()].iter().copied().max().unwrap_or(0);
        for lane in lanes.clone().filter(|lane| quotas[*lane] < most) {
            held.push([lane].into_iter().chain(lanes.clone().filter(|it| *it != lane)).collect());
        }
        for quota in &mut quotas[lanes.clone()] {
            *quota = most.min(*quota + 1);
        }
    }
    held = ring::choose_primaries(held, &quotas);
    held.truncate(shards);
    held
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replica_on_a_lane_that_its_node_lacks_keeps_its_place() {
        let shards = [vec![(NodeId(1), LaneId(7)), (NodeId(2), LaneId(0))]];
        assert_eq!(even_out(&shards, &Topology::default()), shards);
    }
}
