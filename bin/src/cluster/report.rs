//! Formats the status of a cluster as text: a summary line, a table of the nodes, notes, the hottest shards and warnings.
//! `docs/cluster.md` explains this output to operators and must follow any change to it.

use std::collections::BTreeSet;
use std::fmt::Write;

use ringlane_cluster_control::{
    Copies, Health, HotShardStatus, Layout, NodeStatus, ShardsStatus, StandingStatus, Status,
};

use crate::columns;

const NO_LEADER: &str = "this node cannot reach a Raft leader and serves no keys. Either it is cut off, or a \
                         majority of the voters is down.";

const ONLY_READS: &str = "this node cannot reach a Raft leader. Either it is cut off, or a majority of the voters is down.";

const SILENT_LEADER: &str = "the Raft leader did not answer, so the state of the nodes is unknown.";

const SEARCHING: &str = "the nodes are still looking for each other. Ask again in a few seconds to see which \
                         addresses have not answered.";

/// Returns the whole status, ending with a line break.
pub fn page(status: &Status) -> String {
    let mut page = summary(status) + "\n";
    if !status.nodes.is_empty() {
        page.push('\n');
        page.push_str(&table(status));
    }
    let drain_notes = status.nodes.iter().filter_map(drain_note).collect();
    let warnings = warnings(status).iter().map(|warning| format!("! {warning}")).collect();
    for lines in [notes(status), drain_notes, hot_shards(status), warnings]
        .iter()
        .filter(|lines| !lines.is_empty())
    {
        writeln!(page, "\n{}", lines.join("\n")).expect("writing to a String cannot fail");
    }
    page
}

/// Returns the warnings that follow from the status, and then those that the node reports.
pub fn warnings(status: &Status) -> Vec<String> {
    let last_replicas =
        status.irreplaceable().filter(|node| node.standing == StandingStatus::Serves);
    let last_replicas = last_replicas.map(|NodeStatus { address, alone, lives, .. }| {
        let shards = shard_count(*alone);
        if *lives == Some(false) {
            return format!(
                "{address} is down and holds {shards} with no replica on a running node. Their keys are unavailable \
                 until it is back or removed, and are lost if its process has exited without a journal."
            );
        }
        // Without a Raft leader, the other replicas may be running out of this node's reach.
        let (has, loses) =
            if status.leader.is_some() { ("has", "loses") } else { ("may have", "may lose") };
        format!("{address} {has} the only replica of {shards}, so stopping it now {loses} their keys.")
    });
    let only_voter = status.only_voter().map(|NodeStatus { address, .. }| {
        format!("{address} is the only voter. If it goes down, the cluster stops serving.")
    });
    last_replicas
        .chain(only_voter)
        .chain(status.zone_risks.iter().chain(&status.warnings).cloned())
        .collect()
}

/// Returns the cluster's id, its layout, copies, zones and capacity, the state of its origins, its plain links, and the
/// nodes that its upgrade waits for.
fn notes(status: &Status) -> Vec<String> {
    let id = status.cluster.iter().map(|id| format!("The cluster's id is {id}."));
    let capacity = status.capacity.iter().map(|capacity| {
        let (size, node) = (size(capacity.bytes), &capacity.limited_by);
        format!("The cluster holds up to {size} of data; {node} limits it.")
    });
    let upgrade = (!status.old_nodes.is_empty()).then(|| {
        let (protocol, nodes) = (status.protocol, status.old_nodes.join(", "));
        format!("The cluster stays at protocol {protocol} until these nodes are upgraded or removed: {nodes}.")
    });
    let plain = (!status.plain_nodes.is_empty()).then(|| {
        let nodes = status.plain_nodes.join(", ");
        format!("The links of these nodes are not encrypted, because of node-tls no or an older version: {nodes}.")
    });
    id.chain(layout_note(status))
        .chain(copies_note(status))
        .chain(zone_note(status))
        .chain(balance_note(status))
        .chain(capacity)
        .chain(origin_notes(status))
        .chain(plain)
        .chain(upgrade)
        .collect()
}

/// Returns the name of the layout, once the cluster has one.
pub fn layout(status: &Status) -> Option<&str> {
    status.layout.as_deref()
}

fn is_single(status: &Status) -> bool {
    layout(status) == Some(Layout::Single.name())
}

fn layout_note(status: &Status) -> Option<String> {
    let layout = layout(status)?;
    let mut running = status.nodes.iter().filter(|node| node.lives != Some(false));
    let primary = running.find(|node| is_single(status) && node.leads > 0);
    Some(match (&status.next_layout, primary) {
        (Some(next), _) => format!("The layout is changing from {layout} to {next}."),
        (None, Some(node)) => {
            format!("The layout is {layout}, and {} is the primary.", node.address)
        }
        (None, None) => format!("The layout is {layout}."),
    })
}

fn copies_note(status: &Status) -> Option<String> {
    let copies = status.copies.filter(|copies| *copies != Copies::DEFAULT.count())?;
    let serving = status.nodes.iter().filter(|node| node.standing == StandingStatus::Serves);
    let effect = if copies == 1 {
        ", so no other node has the keys of a node that fails"
    } else if serving.count() < copies {
        ", but the cluster has fewer nodes"
    } else {
        ""
    };
    Some(format!("The setting copies is {copies}{effect}."))
}

fn zone_note(status: &Status) -> Option<String> {
    let names: Vec<&str> = status.zones.iter().map(|zone| zone.name.as_str()).collect();
    let verdict = if status.survives_zone_loss? {
        "survive the loss of any one zone"
    } else {
        "not survive the loss of a zone"
    };
    Some(format!("The cluster would {verdict} ({}).", names.join(", ")))
}

/// Names the failing origins, and counts the writes of all nodes that origins have not taken.
fn origin_notes(status: &Status) -> impl Iterator<Item = String> {
    let of_nodes = || status.nodes.iter().map(|node| &node.origins);
    let failing: BTreeSet<&str> =
        of_nodes().flat_map(|it| &it.failing).map(String::as_str).collect();
    let failing: Vec<&str> = failing.into_iter().collect();
    let failing = (!failing.is_empty())
        .then(|| format!("These origins are failing: {}.", failing.join(", ")));
    let undelivered: u64 = of_nodes().map(|it| it.undelivered_writes).sum();
    let refused: u64 = of_nodes().map(|it| it.refused_writes).sum();
    let writes = (undelivered + refused > 0)
        .then(|| format!("Writes to origins: {undelivered} undelivered, {refused} refused."));
    failing.into_iter().chain(writes)
}

fn balance_note(status: &Status) -> Option<String> {
    let shifted = shard_count(status.shards_shifted);
    (status.balance_load && !is_single(status)).then(|| {
        format!("The setting balance-load is on, and has given {shifted} another primary.")
    })
}

/// Returns the lines of a table of the hottest shards, or none if there have been no requests.
fn hot_shards(status: &Status) -> Vec<String> {
    if status.hot_shards.is_empty() {
        return Vec::new();
    }
    let row = |HotShardStatus { shard, slots: [first, last], primary, load }: &HotShardStatus| {
        [
            shard.to_string(),
            format!("{first}-{last}"),
            primary.as_deref().unwrap_or("-").to_owned(),
            load.requests.to_string(),
            format!("{:.2}%", load.cpu_usec as f64 / 10_000.0),
        ]
    };
    let mut rows = vec![["hot shard", "slots", "primary", "requests/s", "cpu"].map(str::to_owned)];
    rows.extend(status.hot_shards.iter().map(row));
    columns::aligned(&rows, 3).lines().map(str::to_owned).collect()
}

fn shard_count(count: usize) -> String {
    if count == 1 { "1 shard".to_owned() } else { format!("{count} shards") }
}

/// Formats a size in the units of `maxmemory`.
pub fn size(bytes: u64) -> String {
    if bytes < 10 << 30 { format!("{}mb", bytes >> 20) } else { format!("{}gb", bytes >> 30) }
}

/// Says what a draining node still holds, and what is lost if it is stopped now.
fn drain_note(node: &NodeStatus) -> Option<String> {
    if node.standing != StandingStatus::Drains {
        return None;
    }
    let NodeStatus { address, keeps, alone, .. } = node;
    if node.lives == Some(false) {
        let state = match alone {
            0 => "was drained and is down".to_owned(),
            _ => format!(
                "is down and holds {} with no replica on a running node",
                shard_count(*alone)
            ),
        };
        return Some(format!(
            "{address} {state}. Unless it will return, run `ringlane cluster remove {address}`."
        ));
    }
    let holds = match (node.has_to_give(), *keeps) {
        (0, 0) if node.votes => "holds no data, but is still a voter".to_owned(),
        (0, 0) => "is empty".to_owned(),
        (0, keeps) => format!(
            "keeps replicas of {}, because each shard needs two and no other node can take them",
            shard_count(keeps)
        ),
        (left, _) => format!("still has {} to move to other nodes", shard_count(left)),
    };
    let loss = if *alone > 0 {
        let shards = shard_count(*alone);
        format!("Stopping it now loses data, because it has the only running replica of {shards}.")
    } else if node.has_to_give() > 0 {
        "Killing it now loses replicas, but on SIGTERM it waits for other nodes to take them."
            .to_owned()
    } else if node.votes {
        "Stopping it now may stop the whole cluster.".to_owned()
    } else {
        let loss = match keeps {
            0 => "Stopping it loses nothing",
            _ => "Stopping it loses no data, but leaves these shards with one replica",
        };
        format!(
            "{loss}. Unless it will return, run `ringlane cluster remove {address}` afterwards."
        )
    };
    Some(format!("{address} {holds}. {loss}"))
}

/// Returns the verdict and its reasons in one line.
pub fn summary(status: &Status) -> String {
    if status.cluster.is_none() {
        let reason = status.warnings.first().map_or(SEARCHING, |it| it);
        return format!("DOWN: no cluster yet: {reason}");
    }
    let health = match status.judge() {
        Health::Ok => "OK",
        Health::Degraded => "DEGRADED",
        Health::Down => "DOWN",
    };
    let (problems, total) = (problems(status), status.shards.total);
    if !problems.is_empty() {
        return format!("{health}: {}", problems.join(" "));
    }
    let replicas: usize = status.nodes.iter().map(|node| node.copies).sum();
    let few = match replicas.checked_div(total) {
        Some(1) => " (only 1 replica each, the primary)",
        Some(2) => " (only 2 replicas each, including the primary)",
        _ => "",
    };
    let unsettled = if status.is_whole() { "" } else { ", but the cluster has not settled yet" };
    format!("{health}: all {total} shards are fully replicated{few}{unsettled}.")
}

/// Returns a sentence for each problem: first the causes, then their effects on the shards.
fn problems(status: &Status) -> Vec<String> {
    if status.leader.is_none() {
        // Only the Raft leader knows which nodes are running, so any count would be a guess.
        let stale = stale_reads(status).map(|reads| format!("{ONLY_READS} {reads}"));
        return vec![stale.unwrap_or_else(|| NO_LEADER.to_owned())];
    }
    let expected = status.nodes.iter().filter(|node| node.is_expected());
    let nodes =
        expected.filter_map(|NodeStatus { node, address, lives, slow_ms, .. }| match lives {
            Some(false) if has_successor(status, address) => {
                Some(format!("{address} runs under a new id, and its former node {node} is down."))
            }
            Some(false) => Some(format!("{address} is down.")),
            Some(true) => slow_ms
                .map(|ms| format!("{address} is slow, and other nodes wait up to {ms} ms for it.")),
            None if status.is_from_leader() => {
                Some(format!("The state of {address} is not known yet."))
            }
            None => None,
        });
    let is_down = |address: &String| {
        status.nodes.iter().any(|node| node.address == *address && node.lives == Some(false))
    };
    let lags = status.nodes.iter().filter_map(|node| {
        let place = match &node.lagging_replicas[..] {
            [] => String::new(),
            addresses if addresses.iter().all(is_down) => return None,
            addresses => format!(" It is on {}.", addresses.join(" and ")),
        };
        Some(format!(
            "A replica is {} ms behind {}.{place}",
            node.excessive_lag_ms()?,
            node.address
        ))
    });
    let loading = status.nodes.iter().filter(|node| node.loading);
    let nodes =
        nodes.chain(loading.map(|node| format!("{} is loading its journal.", node.address)));
    let links = status.broken_links.iter();
    let links = links.map(|[one, other]| format!("{one} and {other} cannot reach each other."));
    let journals = status.nodes_without_journal.iter();
    let journals = journals.map(|address| format!("{address} runs without its journal."));
    let alerts = status.alerts.iter().filter(|alert| alert.degrades);
    let alerts = alerts.map(|alert| format!("The alert {} is firing.", alert.name));
    let ShardsStatus { total, led, whole, moving, down, .. } = status.shards;
    let counts = [
        (down.max(total.saturating_sub(led)), ["has", "have"], "no primary"),
        (total.saturating_sub(whole), ["is", "are"], "under-replicated"),
        (moving, ["is", "are"], "syncing or moving"),
    ];
    let counts = counts.into_iter().filter(|(count, ..)| *count > 0);
    let shards = counts.map(|(count, verbs, what)| {
        format!("{} {} {what}.", shard_count(count), verbs[usize::from(count > 1)])
    });
    let leader = (!status.is_from_leader()).then(|| SILENT_LEADER.to_owned());
    let causes = leader.into_iter().chain(nodes).chain(links).chain(journals);
    causes.chain(shards).chain(lags).chain(stale_reads(status)).chain(alerts).collect()
}

/// Whether a running node has the address of one that is down, as after the loss of its directory.
fn has_successor(status: &Status, address: &str) -> bool {
    status.nodes.iter().any(|it| it.address == address && it.lives == Some(true))
}

/// Says what a node without a lease still answers.
fn stale_reads(status: &Status) -> Option<String> {
    let (shards, total) = (status.shards_read_when_down, status.shards.total);
    (shards > 0).then(|| {
        format!("This node refuses writes, and reads {shards} of {total} shards from replicas that may be stale.")
    })
}

const HEADER: [&str; 11] = [
    "node",
    "address",
    "state",
    "raft",
    "lanes",
    "share",
    "primaries",
    "replicas",
    "keys",
    "memory",
    "zone",
];

/// The columns from this one on are right-aligned.
const NUMBERS_FROM: usize = 4;

/// Returns a table with a row for each node, except removed nodes that hold nothing.
fn table(status: &Status) -> String {
    let is_listed = |node: &&NodeStatus| {
        node.standing != StandingStatus::Removed || node.copies + node.takes + node.gives > 0
    };
    let serves = |node: &&NodeStatus| node.standing == StandingStatus::Serves;
    let weights: u128 =
        status.nodes.iter().filter(serves).map(|node| u128::from(node.weight)).sum();
    let row = |node: &NodeStatus| {
        let share = match node.standing {
            StandingStatus::Serves => u128::from(node.weight) * 100 / weights.max(1),
            StandingStatus::Drains | StandingStatus::Removed => 0,
        };
        let incoming = if node.takes > 0 { format!(" +{}", node.takes) } else { String::new() };
        let outgoing = if node.gives > 0 { format!(" -{}", node.gives) } else { String::new() };
        [
            node.node.clone(),
            node.address.clone(),
            state(status, node).to_owned(),
            raft_role(status, node).to_owned(),
            node.lanes.to_string(),
            if is_single(status) { "-".to_owned() } else { format!("{share}%") },
            node.leads.to_string(),
            format!("{}{incoming}{outgoing}", node.copies),
            node.memory
                .map_or("-".to_owned(), |it| (it.primary_keys + it.replica_keys).to_string()),
            node.memory.map_or("-".to_owned(), |it| match it.maxmemory {
                0 => size(it.resident),
                limit => format!("{}/{}", size(it.resident), size(limit)),
            }),
            node.zone.as_deref().unwrap_or("-").to_owned(),
        ]
    };
    let mut rows = vec![HEADER.map(str::to_owned)];
    rows.extend(status.nodes.iter().filter(is_listed).map(row));
    if status.zones.is_empty() {
        let without_zone: Vec<_> = rows.into_iter().map(|[cells @ .., _]| cells).collect();
        return columns::aligned(&without_zone, NUMBERS_FROM);
    }
    columns::aligned(&rows, NUMBERS_FROM)
}

fn state(status: &Status, node: &NodeStatus) -> &'static str {
    match (node.standing, node.lives) {
        (StandingStatus::Removed, _) => "removed",
        (_, Some(false)) => "down",
        _ if node.loading => "loading",
        (StandingStatus::Serves, _) if node.slow_ms.is_some() => "slow",
        (StandingStatus::Drains, _) if node.has_to_give() > 0 => "draining",
        // It waits for another node that can take its replicas.
        (StandingStatus::Drains, _) if node.keeps > 0 => "waiting",
        (StandingStatus::Drains, _) => "drained",
        (StandingStatus::Serves, Some(true))
            if is_single(status) && node.copies + node.takes == 0 =>
        {
            "spare"
        }
        (StandingStatus::Serves, Some(true)) => "up",
        // Only the Raft leader knows which nodes are running.
        (StandingStatus::Serves, None) => "unknown",
    }
}

fn raft_role(status: &Status, node: &NodeStatus) -> &'static str {
    match (status.leader.as_ref() == Some(&node.node), node.votes) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "learner",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status(shards: ShardsStatus, lives: Option<bool>) -> Status {
        let node = NodeStatus { address: "cache3:6379".to_owned(), lives, ..NodeStatus::default() };
        Status {
            answered_by: "01".to_owned(),
            cluster: Some("ab".to_owned()),
            leader: lives.map(|_| "01".to_owned()),
            is_settled: true,
            nodes: vec![node],
            shards,
            ..Status::default()
        }
    }

    #[test]
    fn the_summary_gives_the_verdict_then_the_causes_then_the_effects() {
        let healthy =
            ShardsStatus { total: 1024, led: 1024, whole: 1024, moving: 0, down: 0, lost: 0 };
        for (shards, lives, expected) in [
            (healthy, Some(true), "OK: all 1024 shards are fully replicated."),
            (
                ShardsStatus { whole: 0, moving: 1, ..healthy },
                Some(false),
                "DEGRADED: cache3:6379 is down. 1024 shards are under-replicated. 1 shard is syncing or moving.",
            ),
            (ShardsStatus { down: 2, ..healthy }, Some(true), "DOWN: 2 shards have no primary."),
            (ShardsStatus { whole: 0, ..healthy }, None, &format!("DOWN: {NO_LEADER}")),
        ] {
            assert_eq!(summary(&status(shards, lives)), expected);
        }
        let mut loading = status(healthy, Some(true));
        loading.nodes[0].loading = true;
        assert_eq!(summary(&loading), "DEGRADED: cache3:6379 is loading its journal.");
        assert_eq!(state(&loading, &loading.nodes[0]), "loading");
        let mut slow = status(healthy, Some(true));
        (slow.nodes[0].slow_ms, slow.nodes[0].lag_ms) = (Some(400), Some(1500));
        slow.nodes[0].lagging_replicas = vec!["cache1:6379".to_owned()];
        assert_eq!(
            summary(&slow),
            "DEGRADED: cache3:6379 is slow, and other nodes wait up to 400 ms for it. A replica is 1500 ms behind \
             cache3:6379. It is on cache1:6379."
        );
        let dead = NodeStatus {
            address: "cache1:6379".to_owned(),
            lives: Some(false),
            ..status(healthy, Some(true)).nodes[0].clone()
        };
        slow.nodes.push(dead);
        assert!(!summary(&slow).contains("behind"), "a dead node does not lag");
        let mut replaced = status(healthy, Some(true));
        let former =
            NodeStatus { node: "0f".to_owned(), lives: Some(false), ..replaced.nodes[0].clone() };
        replaced.nodes.push(former);
        assert_eq!(
            summary(&replaced),
            "DEGRADED: cache3:6379 runs under a new id, and its former node 0f is down."
        );
        let from_follower = Status { answered_by: "02".to_owned(), ..status(healthy, Some(true)) };
        assert_eq!(summary(&from_follower), format!("DEGRADED: {SILENT_LEADER}"));
    }
}
