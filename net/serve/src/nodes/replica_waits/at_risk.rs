//! This file compares two tables, to find the writes that may have been lost between them.

use ringlane_cluster_core::interface::Published;
use ringlane_cluster_core::losses::Loss;
use ringlane_cluster_core::{Epoch, Topology};
use ringlane_session::written::AtRisk;

/// Any number of tables may lie between the two.
pub fn between(old: &Published, new: &Published) -> AtRisk {
    let has_counts = old.table.speaks(4) && new.table.speaks(4);
    let mut at_risk = AtRisk::default();
    for ((shard, before), (_, row)) in old.table.shards().zip(new.table.shards()) {
        let loss = if before.epoch == Epoch(0) {
            None
        } else if old.me != new.me {
            // The node has joined another generation of the cluster, whose counts are unrelated.
            Some(Loss::Any)
        } else if has_counts {
            new.table.losses().since(old.table.losses(), shard)
        } else {
            // Before protocol 4, a handover looks like a failover.
            (has_same_layout(&old.table, &new.table) && before.epoch != row.epoch)
                .then_some(Loss::Unreplicated)
        };
        match loss {
            Some(Loss::Unreplicated) => at_risk.unconfirmed.insert(shard),
            Some(Loss::Any) => at_risk.all.insert(shard),
            None => {}
        }
    }
    // A former primary closes its connections, unless it learns of its failover only together with the next layout.
    at_risk.has_untracked = old.table.is_single() && !new.table.is_single() && !at_risk.is_empty();
    at_risk
}

fn has_same_layout(old: &Topology, new: &Topology) -> bool {
    old.is_single() == new.is_single()
}
