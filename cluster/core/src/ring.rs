//! Computes which nodes hold each shard. A ring of virtual nodes decides *which* shards a node gains or loses, exact
//! quotas decide *how many*, and replicas that need not move stay. The caller passes only the nodes that are eligible.
//!
//! The ring is that of Karger et al., "Consistent Hashing and Random Trees" (1997).

use std::collections::VecDeque;

use crate::ids::NodeId;
use crate::zone_limits::ZoneLimits;

/// Virtual nodes for each unit of weight; the lightest node weighs one.
const POINTS_PER_WEIGHT: u64 = 160;

/// The most units that a node gets on the ring. A greater weight affects only its quota.
const WEIGHT_UNITS_MAX: u64 = 16;

/// A node that can hold shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Host {
    pub node: NodeId,
    pub weight: u64,
    /// The number of its zone, if it has one.
    pub zone: Option<usize>,
}

/// Where each shard's replicas should be, with the primary first, given where they are now. A shard gets `replicas` of
/// them, or one on each host if there are fewer hosts. Zones take precedence over weights.
pub fn place(now: &[Vec<NodeId>], hosts: &[Host], replicas: usize) -> Vec<Vec<NodeId>> {
    let mut hosts: Vec<Host> = hosts.to_vec();
    hosts.sort_by_key(|host| host.node);
    hosts.dedup_by_key(|host| host.node);
    let replicas = replicas.min(hosts.len());
    if replicas == 0 {
        return vec![Vec::new(); now.len()];
    }
    let number = |node: &NodeId| hosts.binary_search_by_key(node, |host| host.node).ok();
    let limits = ZoneLimits::new(&hosts, replicas);
    let held = now.iter().map(|nodes| limits.choose(nodes.iter().filter_map(number))).collect();
    let mut plan =
        Plan { ranks: ranks(&hosts, now.len()), held, replicas, hosts: hosts.len(), limits };
    plan.fill();
    plan.even_out_replicas(&hosts);
    plan.even_out_primaries(&hosts);
    let named = |held: Vec<usize>| held.into_iter().map(|host| hosts[host].node).collect();
    plan.held.into_iter().map(named).collect()
}

/// Reorders the holders of each shard, which are given by number, so that each is first as often as its quota says.
pub(crate) fn choose_primaries(held: Vec<Vec<usize>>, quotas: &[usize]) -> Vec<Vec<usize>> {
    let hosts = quotas.len();
    if held.iter().any(Vec::is_empty) {
        return held;
    }
    let mut counts = vec![0; hosts];
    for holders in &held {
        counts[holders[0]] += 1;
    }
    let mut plan = Plan {
        ranks: vec![vec![0; hosts]; held.len()],
        held,
        replicas: 0,
        hosts,
        limits: ZoneLimits::default(),
    };
    plan.even_out(What::Primaries, counts, quotas);
    plan.held
}

/// Like `choose_primaries`, with quotas in proportion to the weights of the hosts. Each shard must have a holder.
pub(crate) fn share_primaries(held: Vec<Vec<usize>>, hosts: &[Host]) -> Vec<Vec<usize>> {
    let quotas = primary_quotas(&held, hosts).1;
    choose_primaries(held, &quotas)
}

/// How many primaries each host has, and how many it should have.
fn primary_quotas(held: &[Vec<usize>], hosts: &[Host]) -> (Vec<usize>, Vec<usize>) {
    let (mut counts, mut caps) = (vec![0; hosts.len()], vec![0; hosts.len()]);
    for holders in held {
        counts[holders[0]] += 1;
        for &host in holders {
            caps[host] += 1;
        }
    }
    let quotas = quotas(held.len(), hosts, &caps, &counts);
    (counts, quotas)
}

/// Divides the sum of `have` equally, but gives no host more than its cap.
pub(crate) fn equal_quotas(caps: &[usize], have: &[usize]) -> Vec<usize> {
    let equals = vec![Host { node: NodeId(0), weight: 1, zone: None }; have.len()];
    quotas(have.iter().sum(), &equals, caps, have)
}

/// A placement in which hosts are identified by index.
struct Plan {
    /// For each shard: how far along the ring each host comes.
    ranks: Vec<Vec<u16>>,
    /// For each shard, its holders with the primary first.
    held: Vec<Vec<usize>>,
    replicas: usize,
    hosts: usize,
    limits: ZoneLimits,
}

impl Plan {
    /// Gives each shard as many holders as it should have, the next on the ring first.
    fn fill(&mut self) {
        let mut room = vec![0; self.hosts];
        self.held.iter().flatten().for_each(|&host| room[host] += 1);
        let fair = (self.held.len() * self.replicas).div_ceil(self.hosts);
        for (held, ranks) in self.held.iter_mut().zip(&self.ranks) {
            while held.len() < self.replicas {
                let admits = self.limits.beside(held, None);
                let free = (0..self.hosts).filter(|host| !held.contains(host) && admits(*host));
                let next = free.min_by_key(|&host| (room[host] >= fair, ranks[host]));
                let Some(next) = next else { break };
                held.push(next);
                room[next] += 1;
            }
        }
    }

    fn even_out_replicas(&mut self, hosts: &[Host]) {
        let mut counts = vec![0; self.hosts];
        self.held.iter().flatten().for_each(|&host| counts[host] += 1);
        let shards = self.held.len();
        let quotas = if self.limits.restricts() {
            self.limits.quotas(shards, hosts, &counts)
        } else {
            quotas(shards * self.replicas, hosts, &vec![shards; self.hosts], &counts)
        };
        self.even_out(What::Replicas, counts, &quotas);
    }

    fn even_out_primaries(&mut self, hosts: &[Host]) {
        let (counts, quotas) = primary_quotas(&self.held, hosts);
        self.even_out(What::Primaries, counts, &quotas);
    }

    /// Moves shards from hosts above their quota to hosts below it, through other hosts where necessary.
    fn even_out(&mut self, what: What, mut counts: Vec<usize>, quotas: &[usize]) {
        let mut ways = Ways::new(self.hosts);
        for held in &self.held {
            what.ways(held, self.hosts, &self.limits, |giver, taker| *ways.of(giver, taker) += 1);
        }
        loop {
            // Try the hosts below their quota first, because most paths have a single step.
            let mut takers: Vec<usize> = (0..counts.len()).collect();
            takers.sort_by_key(|&host| counts[host] >= quotas[host]);
            // Search for the shortest path from any host with too many to any host with too few.
            let mut from: Vec<Option<usize>> = vec![None; counts.len()];
            let above = (0..counts.len()).filter(|&host| counts[host] > quotas[host]);
            let mut queue: VecDeque<usize> = above.collect();
            for &host in &queue {
                from[host] = Some(host);
            }
            let mut end = None;
            'search: while let Some(giver) = queue.pop_front() {
                for &taker in &takers {
                    if from[taker].is_none() && *ways.of(giver, taker) > 0 {
                        from[taker] = Some(giver);
                        if counts[taker] < quotas[taker] {
                            end = Some(taker);
                            break 'search;
                        }
                        queue.push_back(taker);
                    }
                }
            }
            let Some(mut taker) = end else { return };
            counts[taker] += 1;
            while let Some(giver) = from[taker].filter(|&giver| giver != taker) {
                self.give(what, giver, taker, &mut ways);
                taker = giver;
            }
            counts[taker] -= 1;
        }
    }

    /// Moves the shard that comes first on the taker's ring.
    fn give(&mut self, what: What, giver: usize, taker: usize, ways: &mut Ways) {
        let order = &mut ways.orders[taker];
        if order.is_empty() {
            order.extend(0..self.held.len());
            order.sort_by_key(|&shard| self.ranks[shard][taker]);
        }
        let fits = |&&shard: &&usize| what.fits(&self.held[shard], &self.limits, giver, taker);
        // The later steps of a shortest path leave its earlier ones possible.
        let next = *order.iter().find(fits).expect("a way is a shard that fits");
        let held = &mut self.held[next];
        what.ways(held, self.hosts, &self.limits, |giver, taker| *ways.of(giver, taker) -= 1);
        let assignment_of = |host: usize| held.iter().position(|holder| *holder == host);
        match what {
            What::Replicas => {
                let assignment = assignment_of(giver).expect("it holds the shard");
                held[assignment] = taker;
            }
            What::Primaries => {
                let assignment = assignment_of(taker).expect("it holds the shard");
                held.swap(0, assignment);
            }
        }
        what.ways(held, self.hosts, &self.limits, |giver, taker| *ways.of(giver, taker) += 1);
    }
}

/// What is evened out.
#[derive(Clone, Copy)]
enum What {
    /// A replica moves to a host that has none of that shard, if the zones allow it.
    Replicas,
    /// The primary role moves to another holder of the shard.
    Primaries,
}

impl What {
    fn fits(self, held: &[usize], limits: &ZoneLimits, giver: usize, taker: usize) -> bool {
        match self {
            Self::Replicas => {
                held.contains(&giver)
                    && !held.contains(&taker)
                    && limits.beside(held, Some(giver))(taker)
            }
            Self::Primaries => held[0] == giver && held[1..].contains(&taker),
        }
    }

    /// Calls `each` for every giver and taker between which this shard could move.
    fn ways(
        self,
        held: &[usize],
        hosts: usize,
        limits: &ZoneLimits,
        mut each: impl FnMut(usize, usize),
    ) {
        match self {
            Self::Replicas => {
                for &giver in held {
                    let admits = limits.beside(held, Some(giver));
                    for taker in (0..hosts).filter(|taker| admits(*taker) && !held.contains(taker))
                    {
                        each(giver, taker);
                    }
                }
            }
            Self::Primaries => {
                for &taker in &held[1..] {
                    each(held[0], taker);
                }
            }
        }
    }
}

/// Caches the possible moves, because recomputing them for each step would delay the Raft leader.
struct Ways {
    hosts: usize,
    /// For each pair of hosts, the number of shards that could move between them.
    shards: Vec<u16>,
    /// All shards as they come on the ring of each host that has taken one.
    orders: Vec<Vec<usize>>,
}

impl Ways {
    fn new(hosts: usize) -> Self {
        Self { hosts, shards: vec![0; hosts * hosts], orders: vec![Vec::new(); hosts] }
    }

    fn of(&mut self, giver: usize, taker: usize) -> &mut u16 {
        &mut self.shards[giver * self.hosts + taker]
    }
}

/// Divides a total exactly by weight, with no host above its cap. Ties for the remainder go to hosts that have more.
fn quotas(total: usize, hosts: &[Host], caps: &[usize], have: &[usize]) -> Vec<usize> {
    let mut quotas = vec![0; hosts.len()];
    let mut open: Vec<usize> = (0..hosts.len()).collect();
    let mut left = total;
    loop {
        let weight: u128 = open.iter().map(|&host| weight_of(&hosts[host])).sum();
        let share = |host: usize| left as u128 * weight_of(&hosts[host]);
        let (full, rest): (Vec<usize>, Vec<usize>) =
            open.iter().partition(|&&host| share(host) >= caps[host] as u128 * weight);
        if full.is_empty() || rest.is_empty() {
            let mut remainders = Vec::new();
            let before = left;
            for &host in &open {
                let share = before as u128 * weight_of(&hosts[host]);
                quotas[host] = ((share / weight.max(1)) as usize).min(caps[host]);
                left -= quotas[host];
                remainders.push((share % weight.max(1), have[host], host));
            }
            remainders.sort_unstable_by(|a, b| b.cmp(a));
            for (_, _, host) in remainders {
                if left > 0 && quotas[host] < caps[host] {
                    quotas[host] += 1;
                    left -= 1;
                }
            }
            return quotas;
        }
        for host in full {
            quotas[host] = caps[host];
            left -= caps[host];
        }
        open = rest;
    }
}

fn weight_of(host: &Host) -> u128 {
    u128::from(host.weight.max(1))
}

/// For each shard, how many other hosts come before each on the ring.
fn ranks(hosts: &[Host], shards: usize) -> Vec<Vec<u16>> {
    let lightest = hosts.iter().map(|host| host.weight.max(1)).min().unwrap_or(1);
    let mut ring = Vec::new();
    for (number, host) in hosts.iter().enumerate() {
        let units = (host.weight / lightest).clamp(1, WEIGHT_UNITS_MAX);
        let points =
            (0..units * POINTS_PER_WEIGHT).map(|point| (mix(mix(host.node.0) ^ point), number));
        ring.extend(points);
    }
    ring.sort_unstable();
    let rank = |shard: usize| {
        let begin = ring.partition_point(|(at, _)| *at < mix(!(shard as u64)));
        let mut ranks = vec![u16::MAX; hosts.len()];
        let mut next = 0;
        for (_, host) in ring[begin..].iter().chain(&ring[..begin]) {
            if ranks[*host] == u16::MAX {
                ranks[*host] = next;
                next += 1;
                if usize::from(next) == hosts.len() {
                    break;
                }
            }
        }
        ranks
    };
    (0..shards).map(rank).collect()
}

/// Spreads numbers over 64 bits: the finalizer of `SplitMix64` (Steele, Lea, Flood, 2014).
fn mix(number: u64) -> u64 {
    let z = number.wrapping_add(0x9E37_79B9_7F4A_7C15);
    let z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    let z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::ids::SHARD_COUNT;

    const REPLICAS: usize = 3;

    fn hosts(count: u64, weight: impl Fn(u64) -> u64) -> Vec<Host> {
        (0..count)
            .map(|node| Host { node: NodeId(mix(node)), weight: weight(node), zone: None })
            .collect()
    }

    /// How many replicas and how many primaries each host has.
    fn counts(held: &[Vec<NodeId>], hosts: &[Host]) -> Vec<(usize, usize)> {
        let count = |host: &Host| {
            let holds = held.iter().filter(|nodes| nodes.contains(&host.node)).count();
            (holds, held.iter().filter(|nodes| nodes[0] == host.node).count())
        };
        hosts.iter().map(count).collect()
    }

    fn moved(before: &[Vec<NodeId>], after: &[Vec<NodeId>]) -> usize {
        let new = |(old, new): (&Vec<NodeId>, &Vec<NodeId>)| {
            new.iter().filter(|node| !old.contains(node)).count()
        };
        before.iter().zip(after).map(new).sum()
    }

    #[test]
    fn nodes_are_even_and_one_that_joins_moves_only_its_part() {
        let mut held = vec![Vec::new(); SHARD_COUNT];
        for count in 3..=100 {
            let hosts = hosts(count, |_| 1);
            let next = place(&held, &hosts, REPLICAS);
            let before = std::mem::replace(&mut held, next);
            for (holds, primaries) in counts(&held, &hosts) {
                let mean = SHARD_COUNT as f64 / count as f64;
                assert!((holds as f64 - mean * REPLICAS as f64).abs() < 1.0, "{holds} of {count}");
                assert!((primaries as f64 - mean).abs() < 1.0, "{primaries} primaries of {count}");
            }
            for nodes in &held {
                assert!(nodes.len() == REPLICAS && nodes[0] != nodes[1]);
                assert!(nodes[0] != nodes[2] && nodes[1] != nodes[2]);
            }
            if count > 3 {
                let part = moved(&before, &held) as f64 / (SHARD_COUNT * REPLICAS) as f64;
                assert!(part * count as f64 <= 1.05, "{part} moved to node {count}");
            }
            assert_eq!(place(&held, &hosts, REPLICAS), held, "what is even stays");
        }
    }

    #[test]
    fn replicas_are_spread_over_all_other_nodes() {
        for count in [4, 5, 10, 20] {
            let hosts = hosts(count, |_| 1);
            let held = place(&vec![Vec::new(); SHARD_COUNT], &hosts, REPLICAS);
            for host in &hosts {
                let as_primary = held.iter().filter(|nodes| nodes[0] == host.node);
                let replicas: Vec<NodeId> =
                    as_primary.flat_map(|nodes| nodes[1..].to_vec()).collect();
                let mean = replicas.len() as f64 / (count - 1) as f64;
                for other in hosts.iter().filter(|other| *other != host) {
                    let here = replicas.iter().filter(|node| **node == other.node).count();
                    let even = (here as f64) < 2.5 * mean + 3.0 && (here > 0 || mean < 10.0);
                    assert!(even, "{here} where {mean} are the mean, of {count}");
                }
            }
        }
    }

    /// A host for each letter, which is its zone. A dash stands for none.
    fn in_zones(zones: &str) -> Vec<Host> {
        let hosts = hosts(zones.len() as u64, |_| 1).into_iter().zip(zones.bytes());
        hosts
            .map(|(host, zone)| Host { zone: (zone != b'-').then_some(zone.into()), ..host })
            .collect()
    }

    #[test]
    fn zones_take_precedence_and_their_nodes_are_even() {
        for (zones, replicas, expected) in [
            ("aabbcc", 3, &[60; 6][..]),
            ("aaabbc", 3, &[40, 40, 40, 60, 60, 120]),
            ("aaaab", 3, &[60, 60, 60, 60, 120]),
            ("aaaabc", 2, &[30, 30, 30, 30, 60, 60]),
            ("aaaabc", 5, &[90, 90, 90, 90, 120, 120]),
            ("aaabbbcd", 5, &[60, 60, 60, 60, 60, 60, 120, 120]),
            ("aaab", 1, &[30; 4]),
            ("abc---", 3, &[60; 6]),
            ("aaaaa-", 3, &[60; 6]),
        ] {
            let hosts = in_zones(zones);
            let held = place(&vec![Vec::new(); 120], &hosts, replicas);
            let holds: Vec<usize> = counts(&held, &hosts).iter().map(|it| it.0).collect();
            assert_eq!(holds, expected, "{replicas} in {zones}");
        }
    }

    #[test]
    fn every_shard_is_in_as_many_zones_as_possible_after_any_change() {
        let (mut random, mut held) = (fastrand::Rng::with_seed(0), vec![Vec::new(); 24]);
        for _ in 0..500 {
            let (mut hosts, zones) = (hosts(random.u64(1..12), |_| 1), random.usize(1..7));
            for host in &mut hosts {
                (host.weight, host.zone) = (random.u64(1..4), Some(random.usize(..zones)));
            }
            let replicas = [1, 2, 3, 5][random.usize(..4)].min(hosts.len());
            held = place(&held, &hosts, replicas);
            let all: BTreeSet<_> = hosts.iter().map(|it| it.zone).collect();
            for nodes in &held {
                let holders = hosts.iter().filter(|it| nodes.contains(&it.node));
                let zones: BTreeSet<_> = holders.clone().map(|it| it.zone).collect();
                assert_eq!((holders.count(), zones.len()), (replicas, replicas.min(all.len())));
            }
            if replicas > 1 && all.len() > 1 {
                assert_eq!(moved(&held, &place(&held, &hosts, replicas)), 0, "{hosts:?}");
            }
        }
    }

    #[test]
    fn a_node_that_joins_one_of_three_zones_takes_only_from_that_zone() {
        let hosts = in_zones("aabbcca");
        let before = place(&vec![Vec::new(); 120], &hosts[..6], REPLICAS);
        assert_eq!(moved(&before, &place(&before, &hosts, REPLICAS)), 40);
    }

    #[test]
    fn shares_follow_weights_and_a_leaving_node_keeps_nothing() {
        let hosts = hosts(6, |node| 1 + node % 2);
        let held = place(&vec![Vec::new(); SHARD_COUNT], &hosts, REPLICAS);
        for (host, (holds, _)) in hosts.iter().zip(counts(&held, &hosts)) {
            let part = (SHARD_COUNT * REPLICAS) as f64 * host.weight as f64 / 9.0;
            assert!((holds as f64 - part).abs() < 1.0, "{holds} for {part}");
        }
        let left = place(&held, &hosts[1..], REPLICAS);
        assert!(left.iter().flatten().all(|node| *node != hosts[0].node));
        // A host that is far heavier than the rest gets one replica of each shard, and no more.
        let heavy = [Host { weight: 1000, ..hosts[0] }, hosts[1], hosts[2], hosts[3]];
        let held = place(&left, &heavy, REPLICAS);
        assert_eq!(counts(&held, &heavy)[0].0, SHARD_COUNT);
        assert_eq!(place(&held, &[], REPLICAS), vec![Vec::new(); SHARD_COUNT]);
        assert!(place(&held, &heavy[..2], REPLICAS).iter().all(|nodes| nodes.len() == 2));
    }
}
