//! Decides which sets of hosts are spread well enough over their zones to hold a shard. A shard is in as many zones as
//! possible, and no zone has more of its replicas than necessary. A host without a zone fits into any set.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::ring::Host;

/// The limits for a list of hosts, which are identified by index.
#[derive(Clone, Debug, Default)]
pub struct ZoneLimits {
    zones: Vec<Option<usize>>,
    zone_count: usize,
    replicas: usize,
    /// How many replicas of a shard one zone may have.
    per_zone_max: usize,
    /// How many replicas of a shard may be in a zone that has one already.
    repeats_max: usize,
}

impl ZoneLimits {
    pub fn new(hosts: &[Host], replicas: usize) -> Self {
        let replicas = replicas.min(hosts.len());
        let mut named: Vec<usize> = hosts.iter().filter_map(|host| host.zone).collect();
        named.sort_unstable();
        let sizes: Vec<usize> = named.chunk_by(usize::eq).map(<[usize]>::len).collect();
        let unnamed = hosts.len() - named.len();
        named.dedup();
        let is_enough = |most: &usize| {
            unnamed + sizes.iter().map(|size| size.min(most)).sum::<usize>() >= replicas
        };
        let even = replicas.div_ceil(sizes.len().max(1));
        Self {
            zones: hosts.iter().map(|host| named.binary_search(&host.zone?).ok()).collect(),
            zone_count: sizes.len(),
            replicas,
            per_zone_max: (even..replicas).find(is_enough).unwrap_or(replicas),
            repeats_max: replicas.saturating_sub(sizes.len()),
        }
    }

    /// Whether any set of hosts is ruled out.
    pub fn restricts(&self) -> bool {
        self.zone_count > 1 && self.replicas > 1
    }

    /// How many replicas any shard can lose and still be in two zones. `None` if it is not spread over zones.
    pub fn spare_replicas(&self) -> Option<usize> {
        self.restricts().then(|| self.replicas.saturating_sub(self.per_zone_max + 1))
    }

    /// Returns a test of whether the zone of a host can take a replica of a shard that has these holders, `except`
    /// one that gives its replica up.
    pub fn beside(
        &self,
        held: &[usize],
        except: Option<usize>,
    ) -> impl Fn(usize) -> bool + use<'_> {
        let mut closed = Vec::new();
        if self.restricts() {
            let staying = held.iter().filter(|host| Some(**host) != except);
            let mut zones: Vec<usize> = staying.filter_map(|host| self.zones[*host]).collect();
            zones.sort_unstable();
            let repeats = zones.len() - zones.chunk_by(usize::eq).count();
            let most = if repeats < self.repeats_max { self.per_zone_max } else { 1 };
            closed.extend(zones.chunk_by(usize::eq).filter(|it| it.len() >= most).map(|it| it[0]));
        }
        move |host| self.zones[host].is_none_or(|zone| !closed.contains(&zone))
    }

    /// The first of these hosts that may hold a shard together.
    pub fn choose(&self, candidates: impl IntoIterator<Item = usize>) -> Vec<usize> {
        let mut chosen = Vec::new();
        for host in candidates {
            if chosen.len() < self.replicas && self.beside(&chosen, None)(host) {
                chosen.push(host);
            }
        }
        chosen
    }

    /// Divides the replicas of all shards by weight, as far as the zones allow. Each goes to the host that is emptiest
    /// for its weight, and a tie to a host that would otherwise have to give one up.
    pub fn quotas(&self, shards: usize, hosts: &[Host], have: &[usize]) -> Vec<usize> {
        let (mut quotas, mut totals) = (vec![0; hosts.len()], vec![0; self.zone_count]);
        let (mut left, mut repeats_left) = (shards * self.replicas, shards * self.repeats_max);
        let claim = |host: usize, quota: usize| {
            let fullness =
                ((2 * quota as u128 + 1) << u64::BITS) / u128::from(hosts[host].weight.max(1));
            Reverse((fullness, have[host] <= quota, host))
        };
        let mut claims: BinaryHeap<_> = (0..hosts.len()).map(|host| claim(host, 0)).collect();
        while left > 0
            && let Some(Reverse((.., host))) = claims.pop()
        {
            if let Some(zone) = self.zones[host] {
                let repeats = totals[zone] >= shards;
                if totals[zone] == shards * self.per_zone_max || (repeats && repeats_left == 0) {
                    continue;
                }
                repeats_left -= usize::from(repeats);
                totals[zone] += 1;
            }
            left -= 1;
            quotas[host] += 1;
            if quotas[host] < shards {
                claims.push(claim(host, quotas[host]));
            }
        }
        quotas
    }
}
