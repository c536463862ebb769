//! Chooses the Raft voters: one in a cluster of one or two nodes, three in one of three or four, and five in a larger
//! one. The set changes in one step at a time. A dead voter is replaced by a live node if there is one, and otherwise
//! stays. Voters are spread over the zones, and only three vote if one zone would otherwise have a majority.

use std::collections::BTreeSet;

use crate::ids::NodeId;

/// The voters that a cluster keeps, however many of its nodes shut down or die.
pub const VOTERS_KEPT: usize = 3;

/// How many vote in a cluster of so many nodes.
pub fn count(nodes: usize) -> usize {
    match nodes {
        0..=2 => nodes.min(1),
        3..=4 => 3,
        5.. => 5,
    }
}

/// Returns the nodes that should vote, or None if they are the present voters or one of them has no lease. Only a voter
/// that shuts down is replaced regardless, as long as a majority has leases, because its vote would otherwise be lost.
///
/// `nodes` are all that serve. A Raft leader that is not among them stays a voter until it has a successor. A node for
/// which `stays` is false is shutting down or long dead. It does not count towards the number of voters, which never
/// falls below `VOTERS_KEPT` for this reason. If nearly all nodes shut down, the voters stay as they are.
pub fn wanted<'a>(
    now: &BTreeSet<NodeId>,
    nodes: &BTreeSet<NodeId>,
    leader: NodeId,
    lives: impl Fn(NodeId) -> bool,
    stays: impl Fn(NodeId) -> bool,
    zone_of: impl Fn(NodeId) -> Option<&'a str>,
) -> Option<BTreeSet<NodeId>> {
    // A silent node without a vote may have exited under an earlier leader.
    let stays = |node: NodeId| stays(node) && (lives(node) || now.contains(&node));
    let staying = nodes.iter().filter(|node| stays(**node)).count();
    // If not even a majority of three stays, the whole cluster is stopping. It then keeps all its voters, so that any
    // majority of them can start it again.
    let goes_on = 2 * staying > VOTERS_KEPT;
    let count =
        count(if goes_on { staying.max(nodes.len().min(VOTERS_KEPT)) } else { nodes.len() });
    let in_zone_of = |node: NodeId, voters: &[NodeId]| {
        zone_of(node).map(|zone| voters.iter().filter(|it| zone_of(**it) == Some(zone)).count())
    };
    let mut chosen = Vec::new();
    for _ in 0..count {
        // Nodes that stay come first, and then the present voters, so that a stalled voter never gives way to a node that
        // leaves. Among those that are alive, the leader is followed by the nodes of the zones with the fewest voters.
        let rank = |node: &NodeId| {
            // A node without a zone ranks between the first and the second voter of a zone.
            let crowding = in_zone_of(*node, &chosen).map_or(1, |voters| 2 * voters);
            let is_new = !now.contains(node);
            let claim = if stays(*node) { 0 } else { 1 + u8::from(is_new) };
            (claim, !lives(*node), *node != leader, crowding, is_new, *node)
        };
        chosen.extend(nodes.iter().copied().filter(|it| !chosen.contains(it)).min_by_key(rank));
    }
    let survive_any_zone = |voters: &[NodeId]| {
        voters.iter().all(|it| in_zone_of(*it, voters).is_some_and(|lost| 2 * lost < voters.len()))
    };
    let have_zones = chosen.iter().all(|it| zone_of(*it).is_some());
    if have_zones
        && !survive_any_zone(&chosen)
        && chosen.get(..VOTERS_KEPT).is_some_and(survive_any_zone)
    {
        chosen.truncate(VOTERS_KEPT);
    }
    let mut wanted = BTreeSet::from_iter(chosen);
    wanted.insert(leader);
    let alive = wanted.iter().filter(|node| lives(**node)).count();
    let saves_vote = now.difference(&wanted).any(|node| lives(*node) && !stays(*node))
        && wanted.difference(now).all(|node| stays(*node))
        && 2 * alive > wanted.len();
    (wanted != *now && (alive == wanted.len() || saves_vote)).then_some(wanted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_many_vote_as_can_lose_one_and_the_dead_are_replaced() {
        for (now, nodes, dead, next) in [
            (&[1][..], &[1, 2][..], &[][..], None),
            (&[1], &[1, 2, 3], &[], Some(&[1, 2, 3][..])),
            (&[1], &[1, 2, 3], &[3], None),
            (&[1, 2, 3], &[1, 2, 3, 4], &[], None),
            (&[1, 2, 3], &[1, 2, 3, 4], &[2], Some(&[1, 3, 4])),
            (&[1, 2, 3], &[1, 2, 3], &[2], None),
            (&[1, 2, 3], &[1, 2, 3, 4, 5], &[], Some(&[1, 2, 3, 4, 5])),
            (&[1, 2, 3], &[1, 3], &[], Some(&[3])),
            (&[1, 2, 3], &[1, 2], &[], Some(&[1, 3])),
            (&[1, 3], &[1, 2], &[], None),
        ] {
            let set =
                |nodes: &[u64]| -> BTreeSet<NodeId> { nodes.iter().copied().map(NodeId).collect() };
            let lives = |node: NodeId| !dead.contains(&node.0);
            // The last of them is the leader.
            let leader = NodeId(now[now.len() - 1]);
            let found = wanted(&set(now), &set(nodes), leader, lives, |_| true, |_| None);
            assert_eq!(found, next.map(set), "{now:?} of {nodes:?} without {dead:?}");
        }
    }

    #[test]
    fn voters_are_spread_over_the_zones_and_then_stay() {
        for (zones, expected) in [
            ("aabc", "abc"),
            ("aaabbbccc", "aabbc"),
            ("aaaabc", "abc"),
            ("aaaabbc", "aabbc"),
            ("aaaabcd", "aabcd"),
            ("aaaabb", "aaabb"),
            ("aaaaaa", "aaaaa"),
            ("a-bc", "abc"),
            ("-----ab", "---ab"),
        ] {
            let letter = |node: NodeId| &zones[node.0 as usize..][..1];
            let zone_of = |node| Some(letter(node)).filter(|it| *it != "-");
            let all = (0..zones.len() as u64).map(NodeId).collect();
            let next =
                |now: &BTreeSet<NodeId>| wanted(now, &all, NodeId(0), |_| true, |_| true, zone_of);
            let voters = next(&(0..3).map(NodeId).collect()).unwrap();
            assert_eq!(voters.iter().copied().map(letter).collect::<String>(), expected);
            assert_eq!(next(&voters), None, "{zones}");
        }
    }

    #[test]
    fn nodes_that_leave_give_up_their_votes_down_to_three() {
        for (now, nodes, leaving, dead, next) in [
            (&[1, 2, 3][..], 3, &[3][..], &[][..], None),
            (&[1, 2, 3], 3, &[2, 3], &[], None),
            (&[1, 2, 3], 4, &[3], &[], Some(&[1, 2, 4][..])),
            (&[1, 2, 3, 4, 5], 5, &[5], &[], Some(&[1, 2, 3])),
            (&[1, 2, 3, 4, 5], 6, &[5], &[], Some(&[1, 2, 3, 4, 6])),
            (&[1, 2, 3, 4, 5], 6, &[2, 3, 4], &[], Some(&[1, 5, 6])),
            (&[1, 2, 3, 4, 5], 6, &[1, 2, 3], &[], Some(&[1, 4, 5, 6])),
            (&[1, 2, 3, 4, 5], 5, &[4, 5], &[4, 5], Some(&[1, 2, 3])),
            (&[1, 2, 3, 4, 5], 5, &[], &[4, 5], None),
            (&[1, 2, 3], 5, &[3, 4, 5], &[3, 4, 5], None),
            (&[1, 2, 3, 4, 5], 5, &[1, 2, 3, 4, 5], &[], None),
            (&[1, 2, 3], 5, &[1, 2, 3, 4, 5], &[], Some(&[1, 2, 3, 4, 5])),
            // Voters that stay are stalled, briefly or for long.
            (&[1, 2, 3, 4, 5], 6, &[4, 5, 6], &[2, 3], None),
            (&[1, 2, 3, 4, 5], 7, &[2, 3, 4, 5, 6, 7], &[2, 3], None),
            (&[1, 2, 3, 4, 5], 6, &[4, 5, 6], &[2], Some(&[1, 2, 3])),
            (&[1, 2, 4, 5, 6], 6, &[4, 5, 6], &[2, 3], Some(&[1, 2, 4])),
            // Nodes have exited, and only the previous leader knew that.
            (&[1, 2, 3, 4], 6, &[4], &[5, 6], Some(&[1, 2, 3])),
            (&[1, 2, 3, 4], 6, &[], &[4, 5, 6], Some(&[1, 2, 3])),
        ] {
            let set =
                |nodes: &[u64]| -> BTreeSet<NodeId> { nodes.iter().copied().map(NodeId).collect() };
            let lives = |node: NodeId| !dead.contains(&node.0);
            let stays = |node: NodeId| !leaving.contains(&node.0);
            let all = (1..=nodes).map(NodeId).collect();
            let found = wanted(&set(now), &all, NodeId(1), lives, stays, |_| None);
            assert_eq!(found, next.map(set), "{now:?} of {nodes} nodes, {leaving:?} leave");
        }
    }
}
