//! This module formats a plan as text or as JSON, and explains why there is none.

use ringlane_cluster_control::Layout;
use ringlane_cluster_control::capacity::{LANES_MAX, Limit, Resources, UTILISATION_MAX};
use serde_json::json;

use super::model::{Deployment, Plan, Refusal};
use super::node::NodeCosts;

pub fn text(plan: &Plan, deployment: &Deployment, machine: &str) -> String {
    let Deployment { copies, zones, regions, node, .. } = *deployment;
    let (nodes, traffic) = (plan.sizing.nodes, &plan.traffic);
    let mut head = vec![format!("{nodes} nodes")];
    head.extend((zones > 1).then(|| format!("across {} zones", zones.min(nodes))));
    head.extend(
        (regions > 1).then(|| format!("in each of {regions} regions, {} in all", nodes * regions)),
    );
    let mut flows = vec![
        format!("{} with clients", bandwidth(traffic.clients)),
        format!("{} between nodes", bandwidth(traffic.between_nodes)),
    ];
    flows.extend(
        (regions > 1).then(|| format!("{} to other regions", bandwidth(traffic.to_regions))),
    );
    let cold_size = (deployment.cold_bytes > 0.0)
        .then(|| format!("cold-size {}, ", size(deployment.cold_bytes)));
    let loss = if zones > 1 { "after losing a zone or node" } else { "after losing a node" };
    let mut lines = vec![
        format!("{}. {}", head.join(" "), verdict(plan, deployment)),
        format!(
            "Each has maxmemory {}, {}{} CPU and {}.\n",
            size(node.memory),
            cold_size.unwrap_or_default(),
            node.cpu,
            bandwidth(node.network)
        ),
        (if regions > 1 { "each region" } else { "the cluster" }).to_owned(),
        format!(
            "  memory   {}, with {copies} x {:.0} bytes per item",
            size(plan.memory_bytes),
            plan.item.bytes
        ),
    ];
    lines.extend((deployment.cold_bytes > 0.0).then(|| cold_text(plan)));
    lines.extend([
        format!("  CPU      {:.2} cores", plan.cpu.total),
        format!("  network  {}\n", flows.join(", ")),
        node_text(&plan.each_node),
        format!("{:<30}{:>8}{:>8}{:>9}", "the busiest node", "memory", "CPU", "network"),
        shares_row("normally", plan.utilisation),
        shares_row(loss, plan.utilisation_after_loss),
        shares_row("limit", UTILISATION_MAX),
        format!("\nThe costs were measured on {machine}."),
    ]);
    lines.extend(warnings(plan, deployment).map(|warning| format!("! {warning}")));
    lines.join("\n") + "\n"
}

fn cold_text(plan: &Plan) -> String {
    format!(
        "  disk     {}, for {:.0}% of the items",
        size(plan.cold_bytes),
        100.0 * plan.cold_share
    )
}

fn node_text(node: &NodeCosts) -> String {
    let lines = [
        "each node".to_owned(),
        format!(
            "  idle     {} of memory, {:.1}% of a core",
            size(node.idle_bytes),
            100.0 * node.idle_cores
        ),
        format!(
            "  links    at most {} for requests and {} for replication, which keep up to {}",
            node.links.requests,
            node.links.replication,
            size(node.link_bytes)
        ),
        format!("  files    at most {} open, besides those of clients\n", node.files),
    ];
    lines.join("\n")
}

pub fn json(plan: &Plan, deployment: &Deployment, machine: &str) -> String {
    let shares = |it: Resources| json!({"memory": it.memory, "cpu": it.cpu, "network": it.network});
    let key = |limit| name(limit).to_lowercase();
    let unlimited = if deployment.nodes.is_some() { "given" } else { "minimum" };
    let plan = json!({
        "nodes": plan.sizing.nodes,
        "regions": deployment.regions,
        "lanes-per-node": deployment.lanes(),
        "decided-by": plan.sizing.decided_by.map_or(unlimited.to_owned(), key),
        "exceeds": plan.utilisation_after_loss.exceeded().map(key),
        "item-bytes": plan.item.bytes,
        "memory-bytes": plan.memory_bytes as u64,
        "cold-bytes": plan.cold_bytes as u64,
        "cold-share": plan.cold_share,
        "cpu-cores": plan.cpu.total,
        "cpu-cores-saturated": plan.cpu.saturated,
        "bytes-per-second": {
            "clients": plan.traffic.clients as u64,
            "between-nodes": plan.traffic.between_nodes as u64,
            "to-regions": plan.traffic.to_regions as u64,
        },
        "each-node": {
            "items": plan.node_items as u64,
            "idle-memory-bytes": plan.each_node.idle_bytes as u64,
            "idle-cpu-cores": plan.each_node.idle_cores,
            "request-links": plan.each_node.links.requests,
            "replication-links": plan.each_node.links.replication,
            "link-memory-bytes": plan.each_node.link_bytes as u64,
            "open-files": plan.each_node.files,
        },
        "utilisation": shares(plan.utilisation),
        "utilisation-after-loss": shares(plan.utilisation_after_loss),
        "measured-on": machine,
        "warnings": warnings(plan, deployment).collect::<Vec<_>>(),
    });
    format!("{plan}\n")
}

pub fn refusal(refusal: Refusal, deployment: &Deployment) -> String {
    let (limit, nodes) = match refusal {
        Refusal::TooLarge { limit, nodes_max } => (limit, nodes_max),
        Refusal::NodeTooSmall { bytes_min } => {
            return format!(
                "a node needs more than {} to hold one item: raise --node-memory",
                size(bytes_min)
            );
        }
    };
    let remedy = match (limit, deployment.layout) {
        (Limit::Memory, _) if deployment.cold_bytes > 0.0 => "raise --node-memory or --cold-size",
        (Limit::Memory, _) => "raise --node-memory",
        (Limit::Network, _) => "raise --node-bandwidth",
        (Limit::Cpu, Layout::Single) => "raise --node-cpus",
        (Limit::Cpu, Layout::Spread) => "use cluster clients with deeper pipelines",
    };
    let limit = name(limit);
    match deployment.layout {
        Layout::Single => format!(
            "the workload exceeds the {limit} limit of one node, which serves all keys in the layout single: {remedy}, \
             or use --layout spread"
        ),
        Layout::Spread => format!(
            "the workload exceeds the {limit} limit of {nodes} such nodes, and a cluster uses at most {LANES_MAX} lanes: \
             {remedy}, or divide the keys among several clusters"
        ),
    }
}

fn verdict(plan: &Plan, deployment: &Deployment) -> String {
    match (plan.utilisation_after_loss.exceeded(), plan.sizing.decided_by) {
        (Some(limit), _) => format!("They exceed the {} limit.", name(limit)),
        (None, Some(limit)) => format!("Fewer would exceed the {} limit.", name(limit)),
        (None, None) if deployment.nodes.is_some() => "They are enough.".to_owned(),
        (None, None) => "The smallest cluster is enough.".to_owned(),
    }
}

fn warnings(plan: &Plan, deployment: &Deployment) -> impl Iterator<Item = &'static str> {
    let all = [
        (deployment.copies == 1, "With one copy, the keys of a node that fails are lost."),
        (
            deployment.zones == 2,
            "One of two zones has the Raft majority, and its loss stops the cluster.",
        ),
        (plan.misses_compression, "Values of this size, or with this ratio, are not compressed."),
        (
            deployment.cold_bytes > 0.0 && plan.item.cold.is_none(),
            "Items of this size cannot be spilled, so the cold files stay empty.",
        ),
    ];
    all.into_iter().filter_map(|(applies, warning)| applies.then_some(warning))
}

fn name(limit: Limit) -> &'static str {
    match limit {
        Limit::Memory => "memory",
        Limit::Cpu => "CPU",
        Limit::Network => "network",
    }
}

fn shares_row(title: &str, Resources { memory, cpu, network }: Resources) -> String {
    format!("  {title:<28}{:>7.0}%{:>7.0}%{:>8.0}%", 100.0 * memory, 100.0 * cpu, 100.0 * network)
}

fn size(bytes: f64) -> String {
    scaled(bytes, 1024.0, ["b", "kb", "mb", "gb", "tb"])
}

fn bandwidth(bytes_per_second: f64) -> String {
    scaled(8.0 * bytes_per_second, 1000.0, [" bit/s", " kbit/s", " Mbit/s", " Gbit/s", " Tbit/s"])
}

/// Writes a number in the largest unit that it reaches, with at most one decimal.
fn scaled(number: f64, base: f64, units: [&str; 5]) -> String {
    let power = (1..units.len() as i32).take_while(|power| number >= base.powi(*power)).count();
    format!("{}{}", (10.0 * number / base.powi(power as i32)).round() / 10.0, units[power])
}
