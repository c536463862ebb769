//! This file prepares the lane's periodic report to the control plane: its keys, its reads, and the nodes that it
//! cannot reach.

use std::collections::BTreeMap;

use ringlane_base::{Database, Millis, Shard};
use ringlane_cluster_copies::Replicas;
use ringlane_cluster_core::capacity::load::Work;
use ringlane_cluster_core::{Member, Topology};
use ringlane_store::{Role, Store};

use crate::nodes::peers::Peers;
use crate::shared::cluster_state::LaneUsage;

/// How often a lane reports its usage.
const INTERVAL_MS: u64 = 200;

/// A request link that has been missing for this long is reported. A dead node has lost its lease by then.
const MISSING_MS_MIN: u64 = 3000;

#[derive(Default)]
pub struct UsageReporter {
    reported_at: Millis,
}

impl UsageReporter {
    /// Returns a report if one is due. The caller adds the waits.
    pub fn report(
        &mut self,
        topology: &Topology,
        peers: &Peers,
        store: &Store,
        replicas: Option<&Replicas>,
        maxmemory: Option<u64>,
        now: Millis,
    ) -> Option<LaneUsage> {
        if now.since(self.reported_at) < INTERVAL_MS {
            return None;
        }
        self.reported_at = now;
        let missing = unreachable_members(topology, peers, now);
        let followed = Shard::all().filter(|shard| store.role(*shard) == Role::Replica);
        let replica_keys = followed.map(|shard| store.shard_counts(shard).keys as u64).sum();
        let keys = store.total_len() as u64;
        let (primary_keys, replica_keys) =
            if store.is_passive() { (0, keys) } else { (keys, replica_keys) };
        Some(LaneUsage {
            maxmemory: maxmemory.unwrap_or(0),
            primary_keys,
            replica_keys,
            other_database_keys: keys.saturating_sub(store.len(Database(0)) as u64),
            primary_bytes: store.primary_bytes(),
            unevictable_bytes: store.unevictable_bytes(),
            lag_ms: replicas.map_or(0, |it| it.lag_ms(now)),
            behind: replicas.map_or_default(|it| it.behind(now)),
            waits: BTreeMap::new(),
            work: reads_of(store),
            misses_primary: has_primary_among(topology, &missing),
            unreached: missing.iter().map(|member| member.node).collect(),
        })
    }
}

fn reads_of(store: &Store) -> Work {
    let (reads, sampled) = (store.stats().reads, store.sampled_reads());
    let [misses_at_quarter, misses_at_half, misses_at_present, _, misses_at_fourfold] =
        sampled.misses;
    Work {
        reads: (reads.hits + reads.misses) as f64,
        misses: reads.misses as f64,
        samples: sampled.samples as f64,
        represented_reads: sampled.reads,
        misses_at_quarter,
        misses_at_half,
        misses_at_present,
        misses_at_fourfold,
        ..Work::default()
    }
}

fn unreachable_members(topology: &Topology, peers: &Peers, now: Millis) -> Vec<Member> {
    let missing_ms = topology.failure_timeout().stretch(MISSING_MS_MIN);
    let missing =
        peers.attended().filter(|(_, peer)| peer.connectivity.is_missing_for(missing_ms, now));
    missing.map(|(_, peer)| peer.member).filter(|member| !topology.is_gone(*member)).collect()
}

fn has_primary_among(topology: &Topology, members: &[Member]) -> bool {
    !members.is_empty()
        && topology.rows().any(|(_, row)| row.primary.is_some_and(|it| members.contains(&it)))
}

#[cfg(test)]
mod tests {
    use ringlane_cluster_core::interface::Carries;

    use super::*;
    use crate::nodes::fixtures::{Cluster, PEER, member};

    #[test]
    fn a_broken_link_is_reported_only_after_a_while() {
        let Cluster { table, mut peers, .. } = Cluster::new();
        let connectivity = &mut peers.get_mut(PEER).expect("the table names it").connectivity;
        connectivity.on_closed(Carries::Requests);
        connectivity.on_broken(Millis(0));
        let topology = table.topology().expect("there is a table");
        assert_eq!(unreachable_members(topology, &peers, Millis(MISSING_MS_MIN - 1)), []);
        let missing = unreachable_members(topology, &peers, Millis(MISSING_MS_MIN));
        assert!(missing == [member(1)] && has_primary_among(topology, &missing));
    }
}
