//! Notices that shards lack replicas while nothing changes in the shard table, and finds the reason for the status.

use ringlane_base::Millis;
use ringlane_cluster_core::Standing;
use ringlane_cluster_core::balance::RETURN_MS_MAX;
use ringlane_cluster_core::control::Control;
use ringlane_cluster_core::lease::LogIndex;

use crate::admin_api::{NodeStatus, StandingStatus, Status};

/// A repair counts as stalled after this long without a change of any row.
const STALLED_MS_MIN: u64 = 30_000;

#[derive(Default)]
pub struct Repair {
    read: LogIndex,
    /// The sum of the versions of all rows, and since when it has been the same.
    versions: u64,
    since: Millis,
}

impl Repair {
    pub fn follow(&mut self, control: &Control, now: Millis) {
        if std::mem::replace(&mut self.read, control.read()) != control.read() {
            let versions = control
                .table()
                .rows()
                .fold(0, |sum: u64, (_, row)| sum.wrapping_add(row.version.0));
            if std::mem::replace(&mut self.versions, versions) != versions {
                self.since = now;
            }
        }
        // The time counts only while this node is the Raft leader, and something is to be repaired.
        if control.grants().is_none() || (control.is_settled() && !has_dead_node(control)) {
            self.since = now;
        }
    }

    /// In `single`, one sync has all shards and may take any time, so it never counts as stalled.
    pub fn warning(
        &self,
        status: &Status,
        is_single: bool,
        evicts: bool,
        now: Millis,
    ) -> Option<String> {
        let lacking = status.shards.total - status.shards.whole;
        let is_stalled = lacking > 0 && now.since(self.since) >= STALLED_MS_MIN && !is_single;
        (is_stalled && status.is_from_leader()).then(|| {
            format!(
                "the repair of {lacking} shards makes no progress, because {}",
                reason(status, evicts)
            )
        })
    }
}

fn has_dead_node(control: &Control) -> bool {
    let is_dead = |node| control.grants().is_some_and(|it| it.dead_ms(node).is_some());
    control.table().nodes().any(|(node, facts)| facts.standing == Standing::Serves && is_dead(node))
}

fn reason(status: &Status, evicts: bool) -> String {
    let serving = || status.nodes.iter().filter(|it| it.standing == StandingStatus::Serves);
    let list = |test: fn(&NodeStatus) -> bool| {
        serving().filter(|it| test(it)).map(|it| it.address.as_str()).collect::<Vec<_>>().join(", ")
    };
    let (down, receivers) = (list(|it| it.lives == Some(false)), list(|it| it.takes > 0));
    if !receivers.is_empty() {
        format!(
            "the full syncs to {receivers} do not finish: check the logs and the memory of these nodes"
        )
    } else if status.shards.down > 0 && !down.is_empty() {
        format!("some have no replica on a running node: start or remove {down}")
    } else if Some(serving().filter(|it| it.lives != Some(false)).count()) < status.copies {
        "fewer nodes run than the setting copies needs: start or add a node".to_owned()
    } else if !status.broken_links.is_empty() {
        "the nodes that could take them cannot be reached: check the network".to_owned()
    } else if !evicts && !down.is_empty() {
        format!(
            "the other nodes have no room: under evict-on-shutdown no, they wait {} minutes for {down} before they evict keys",
            RETURN_MS_MAX / 60_000
        )
    } else {
        "no node can take their replicas: check the memory and the zones of the nodes, or add one"
            .to_owned()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin_api::ShardsStatus;

    #[test]
    fn a_stalled_repair_names_its_reason() {
        for (lives, takes, down, evicts, expected) in [
            ([true, true, false], 9, 0, true, "the full syncs to node0 do not finish"),
            ([true, false, false], 0, 5, true, "start or remove node1, node2"),
            ([true, false, false], 0, 0, true, "fewer nodes run"),
            ([true, true, false], 0, 0, false, "they wait 5 minutes for node2"),
            ([true, true, false], 0, 0, true, "no node can take"),
        ] {
            let node = |at: usize| NodeStatus {
                address: format!("node{at}"),
                lives: Some(lives[at]),
                takes: if at == 0 { takes } else { 0 },
                ..NodeStatus::default()
            };
            let status = Status {
                leader: Some(String::new()),
                copies: Some(2),
                nodes: (0..3).map(node).collect(),
                shards: ShardsStatus { total: 10, whole: 4, down, ..ShardsStatus::default() },
                ..Status::default()
            };
            let warning = |ms| Repair::default().warning(&status, false, evicts, Millis(ms));
            assert_eq!(warning(STALLED_MS_MIN - 1), None);
            assert!(warning(STALLED_MS_MIN).unwrap().contains(expected), "{expected}");
        }
    }
}
