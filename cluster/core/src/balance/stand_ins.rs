//! Chooses the primaries of the layout `spread` while some nodes are away: they are shutting down, down, loading or slow.
//! Such a node keeps its place for a while, and the others share its primaries in proportion to their weights meanwhile.

use std::collections::BTreeMap;

use crate::ids::{Member, NodeId, Shard};
use crate::lane_assignment::{self, Place};
use crate::ring::{self, Host};
use crate::row::Row;
use crate::topology::Topology;

/// The nodes that could be the primary of one shard.
struct Choice {
    shard: Shard,
    /// The wanted replicas that are in sync on nodes that are present.
    able: Vec<Member>,
    /// The best one first.
    nodes: Vec<NodeId>,
    /// None of them is the primary or about to be.
    is_vacant: bool,
}

/// Returns the primary that each shard should have now. `present` is sorted by node. A shard is left out if it has no
/// suitable replica, or waits for one that is syncing.
pub(super) fn choose(
    table: &Topology,
    wanted: &[Vec<Place>],
    present: &[Host],
) -> BTreeMap<Shard, Member> {
    let number = |node: NodeId| present.binary_search_by_key(&node, |host| host.node).ok();
    let is_present = |node| number(node).is_some();
    let choices = table
        .rows()
        .zip(wanted)
        .map(|((shard, row), wanted)| choice(shard, row, wanted, table, is_present));
    let choices: Vec<Choice> = choices.filter(|it| !it.nodes.is_empty()).collect();
    // The vacancies are filled first, because that usually evens out the nodes without any other handover.
    let has_vacancy = choices.iter().any(|it| it.is_vacant);
    let held = choices.iter().map(|it| {
        let count = if has_vacancy && !it.is_vacant { 1 } else { it.nodes.len() };
        it.nodes[..count].iter().filter_map(|node| number(*node)).collect()
    });
    let chosen = ring::share_primaries(held.collect(), present);
    let places = |(choice, hosts): (&Choice, Vec<usize>)| {
        let member = |host: &usize| choice.able.iter().find(|it| it.node == present[*host].node);
        let places: Vec<Place> =
            hosts.iter().map_while(member).map(|it| (it.node, it.lane)).collect();
        (!places.is_empty()).then_some((choice.shard, places))
    };
    let (shards, places): (Vec<Shard>, Vec<Vec<Place>>) =
        choices.iter().zip(chosen).filter_map(places).unzip();
    let primary = |(shard, places): (Shard, Vec<Place>)| {
        let mut members = table.row(shard)?.in_sync();
        Some((shard, members.find(|it| (it.node, it.lane) == places[0] && !table.is_gone(*it))?))
    };
    shards.into_iter().zip(lane_assignment::even_out(&places, table)).filter_map(primary).collect()
}

fn choice(
    shard: Shard,
    row: &Row,
    wanted: &[Place],
    table: &Topology,
    is_present: impl Fn(NodeId) -> bool,
) -> Choice {
    let is_wanted = |node| is_present(node) && wanted.iter().any(|place| place.0 == node);
    let staying = row.assignments.iter().filter(|it| it.in_sync && !it.leaves).map(|it| it.member);
    let mut able: Vec<Member> =
        staying.filter(|it| !table.is_gone(*it) && is_wanted(it.node)).collect();
    let usual = wanted.first().map(|place| place.0).filter(|node| is_present(*node));
    // A handover that has begun is not redirected.
    let next = row.preferred.filter(|it| able.contains(it) && row.primary != Some(*it));
    if let Some(node) = usual.or(next.map(|it| it.node)) {
        return Choice { shard, able, nodes: vec![node], is_vacant: false };
    }
    able.sort_by_key(|it| row.primary != Some(*it));
    let is_vacant = able.first().copied() != row.primary || row.primary.is_none();
    Choice { shard, nodes: able.iter().map(|it| it.node).collect(), able, is_vacant }
}
