//! Says in the cluster's status whether it would survive the loss of a zone, and why not.

use std::collections::BTreeMap;

use ringlane_cluster_core::zones::Exposure;

use crate::admin_api::{NodeStatus, StandingStatus, Status, ZoneStatus};

/// Fills in the fields about zones of an otherwise complete status.
pub fn describe(exposures: &BTreeMap<&str, Exposure>, status: &mut Status) {
    for (name, &Exposure { nodes, voters, shards, .. }) in exposures {
        status.zones.push(ZoneStatus { name: (*name).to_owned(), nodes, voters, alone: shards });
    }
    if exposures.is_empty() || !status.is_from_leader() {
        return;
    }
    let mut risks: Vec<String> = exposures.iter().filter_map(|(name, it)| risk(name, it)).collect();
    let matters = |node: &&NodeStatus| {
        node.standing == StandingStatus::Serves || node.votes || node.copies > 0
    };
    let unplaced = status.nodes.iter().filter(matters).filter(|node| node.zone.is_none());
    let unplaced: Vec<&str> = unplaced.map(|node| node.address.as_str()).collect();
    if !unplaced.is_empty() {
        let nodes = unplaced.join(", ");
        risks.push(format!(
            "These nodes have no availability-zone, and may fail with any zone: {nodes}."
        ));
    }
    if status.shards.down > 0 {
        risks.push("Some shards are not served even now.".to_owned());
    }
    (status.survives_zone_loss, status.zone_risks) = (Some(risks.is_empty()), risks);
}

fn risk(zone: &str, exposure: &Exposure) -> Option<String> {
    let data = match exposure.shards {
        0 => None,
        1 => Some("lose the keys of 1 shard".to_owned()),
        shards => Some(format!("lose the keys of {shards} shards")),
    };
    let majority =
        exposure.decides_majority.then(|| "stop for lack of a majority of its voters".to_owned());
    let effects =
        data.into_iter().chain(majority).reduce(|one, other| format!("{one} and {other}"))?;
    Some(format!("Without zone {zone}, the cluster would {effects}."))
}
