//! Logs cluster events: nodes that join, fail or leave, lost shards, full replication and broken links. It changes
//! nothing.

use std::collections::BTreeSet;

use ringlane_cluster_core::census::Census;
use ringlane_cluster_core::control::Control;
use ringlane_cluster_core::layout::STREAM_ROW;
use ringlane_cluster_core::lease::LogIndex;
use ringlane_cluster_core::settings::{Setting, SettingsChange};
use ringlane_cluster_core::{
    Entry, Layout, Member, NodeFacts, NodeId, Row, RowChange, Standing, Step, Topology,
};

use super::recovery::{self, Cause};
use super::slow_nodes::{self, Condition};
use super::status::{broken_link, main_port};
use crate::transport::name;

/// The shards that one line lists.
const SHARDS_NAMED_MAX: usize = 16;

#[derive(Debug, Default)]
pub struct EventLog {
    /// The nodes that were certainly dead at the last check.
    dead: BTreeSet<NodeId>,
    broken_links: BTreeSet<(NodeId, NodeId)>,
    unreached: Vec<NodeId>,
    awaited: BTreeSet<(NodeId, Cause)>,
    slow_nodes: BTreeSet<(NodeId, Condition)>,
    reverted_shards: usize,
    /// The table at the last count, and how many replicas each shard had if it was fully replicated then.
    counted: LogIndex,
    replicas: Option<usize>,
    /// The replicas of each shard when the cluster was last fully replicated, until a shortfall has been logged.
    expected_replicas: Option<usize>,
}

/// Logs an entry that is about to be applied to this table.
pub fn log_entry(entry: &Entry, table: &Topology) {
    match entry {
        Entry::Node { node, facts } => log_node(*node, facts, table.node(*node)),
        Entry::Rows(changes) => {
            log_lost_shards(changes, table);
            log_revived_shards(changes, table);
        }
        Entry::Settings(SettingsChange::Upgrade { protocol, .. }) if !table.speaks(*protocol) => {
            tracing::info!("the cluster now uses protocol {protocol}, and refuses older nodes");
        }
        Entry::Settings(SettingsChange::Set(setting)) => log_setting(*setting),
        Entry::Settings(SettingsChange::Update(update)) => {
            if let Some(before) = table.settings().filter(|it| it.version() == update.based_on) {
                update
                    .values
                    .each()
                    .filter(|it| before.given(*it) != Some(*it))
                    .for_each(log_setting);
            }
        }
        Entry::Classes(change) if change.based_on() == table.classes().0 => {
            tracing::info!("the cluster now uses version {} of its classes", change.outcome().0);
        }
        Entry::Users(change) if table.users().with(change).is_ok() => {
            tracing::info!("the cluster now uses version {} of its users", change.based_on() + 1);
        }
        Entry::RequireTls(true) if table.next_tls_requirement() == Some(true) => {
            tracing::info!("the cluster now requires TLS between nodes");
        }
        Entry::RequireTls(false) if table.next_tls_requirement() == Some(false) => {
            tracing::warn!(
                "the cluster no longer requires TLS between nodes, because a node has node-tls no"
            );
        }
        Entry::ClearLostShards => {
            tracing::info!(
                "the warning about {} lost shards was cleared",
                (*table.lost_shards() | *table.reverted_shards()).len()
            );
        }
        Entry::Shifts(shifts) => {
            let count = shifts.iter().filter(|(_, shift)| shift.is_some()).count();
            if count > 0 {
                tracing::info!(
                    "the primaries of {count} shards are handed over to even out the load"
                );
            }
        }
        Entry::Settings(
            SettingsChange::Upgrade { .. } | SettingsChange::LongLeasesEnded { .. },
        )
        | Entry::Layout(_)
        | Entry::Behind(..)
        | Entry::Classes(_)
        | Entry::Users(_)
        | Entry::RequireTls(_) => {}
    }
}

fn log_setting(setting: Setting) {
    let (name, value) = setting.words();
    tracing::info!("the cluster now uses {name} {value}");
}

fn log_node(node: NodeId, facts: &NodeFacts, before: Option<&NodeFacts>) {
    if before.is_some_and(|it| it.start <= facts.start && it.address.zone != facts.address.zone) {
        let zone =
            facts.address.zone.name().map_or("no zone".to_owned(), |it| format!("zone {it}"));
        tracing::info!("node {} at {} is now in {zone}", name(node), main_port(facts));
    }
    let event = match (before, facts.standing) {
        (None, _) => "has joined the cluster",
        (Some(before), _) if before.start < facts.start => {
            "has rejoined the cluster after a restart"
        }
        (Some(before), now) if before.start > facts.start || before.standing == now => return,
        (Some(_), Standing::Serves) => return,
        (Some(_), Standing::Drains) => "is being drained",
        (Some(_), Standing::Removed) => "was removed from the cluster",
    };
    tracing::info!("node {} at {} {event}", name(node), main_port(facts));
}

fn log_lost_shards(changes: &[RowChange], table: &Topology) {
    let is_lost = |change: &&RowChange| {
        let had_primary = |row: &Row| row.version == change.version && !row.assignments.is_empty();
        matches!(change.step, Step::Begin(_) | Step::Abandon(_))
            && table.row(change.shard).is_some_and(had_primary)
    };
    let lost: Vec<String> =
        changes.iter().filter(is_lost).map(|change| change.shard.number().to_string()).collect();
    if !lost.is_empty() && table.is_single() {
        tracing::warn!(
            "data was lost: all shards start empty because none of their replicas is left"
        );
    } else if !lost.is_empty() {
        let more = if lost.len() > SHARDS_NAMED_MAX { " and others" } else { "" };
        tracing::warn!(
            "data was lost: {} shards start empty because none of their replicas is left (shards {}{more})",
            lost.len(),
            lost[..lost.len().min(SHARDS_NAMED_MAX)].join(", ")
        );
    }
}

fn log_revived_shards(changes: &[RowChange], table: &Topology) {
    let is_revived = |change: &&RowChange| {
        matches!(change.step, Step::Revive(_))
            && table.row(change.shard).is_some_and(|row| row.version == change.version)
    };
    let count = changes.iter().filter(is_revived).count() * table.shards_per_row();
    if count > 0 {
        tracing::info!("{count} shards were recovered from the journals of their nodes");
    }
}

/// What the log reports about the layout. An entry may be refused, and a failover aborts a change, so the tables before
/// and after an entry are compared.
#[derive(Clone, Copy)]
pub struct LayoutFacts {
    current: Layout,
    next: Option<Layout>,
    /// The primary of the layout `single`.
    primary: Option<Member>,
}

impl LayoutFacts {
    pub fn of(table: &Topology) -> Self {
        let primary = table.primary(STREAM_ROW).filter(|_| table.is_single());
        Self { current: table.layout().current(), next: table.layout().next(), primary }
    }

    /// Logs how a later table differs.
    pub fn log_changes(self, table: &Topology) {
        let now = Self::of(table);
        let layout = now.current.name();
        match (self.next, now.next) {
            _ if self.current != now.current => {
                tracing::info!("the cluster now uses layout {layout}");
            }
            (None, Some(next)) => {
                tracing::info!("the cluster is changing its layout to {}", next.name());
            }
            (Some(_), None) => {
                tracing::warn!("the change of the layout was aborted, so it is still {layout}");
            }
            (None, None) | (Some(_), Some(_)) => {}
        }
        if let Some(Member { node, .. }) = now.primary.filter(|it| self.primary != Some(*it))
            && let Some(facts) = table.node(node)
        {
            tracing::info!("node {} at {} is now the primary", name(node), main_port(facts));
        }
    }
}

impl EventLog {
    /// Logs when every shard has come to have all its replicas, and when one is first left with fewer.
    pub fn look_at_replicas(&mut self, control: &Control) {
        if std::mem::replace(&mut self.counted, control.read()) == control.read() {
            return;
        }
        let table = control.table();
        let reverted = table.reverted_shards().len();
        if std::mem::replace(&mut self.reverted_shards, reverted) < reverted {
            tracing::warn!(
                "data was lost: {reverted} shards have gone back in time, because a replica that lacked their last \
                 writes was promoted"
            );
        }
        let shards = Census::of(table, |_| true).shards;
        let fewest = table.rows().map(|(_, row)| row.in_sync().count()).min();
        let replicas = fewest.filter(|_| shards.whole == shards.total);
        if replicas.is_some() {
            self.expected_replicas = replicas;
        } else if let Some(count) = self.expected_replicas.take_if(|count| fewest < Some(*count)) {
            tracing::warn!(
                "some shards are now in sync on fewer than {count} nodes: unless you stopped or \
                 removed a node or lowered copies, check in `ringlane cluster status` whether a \
                 node is down or cannot keep up"
            );
        }
        if std::mem::replace(&mut self.replicas, replicas) != replicas
            && let Some(count @ 2..) = replicas
        {
            tracing::info!("the cluster is fully replicated: every shard is on {count} nodes");
        }
    }

    /// Logs when shards begin to wait for a node that loads its journal or is down.
    pub fn look_at_recovery(&mut self, control: &Control) {
        let waits = recovery::waits(control);
        for ((_, cause), line) in waits.iter().filter(|(key, _)| !self.awaited.contains(key)) {
            match cause {
                Cause::Loading => tracing::info!("{line}"),
                Cause::Down | Cause::Unloadable => tracing::warn!("{line}"),
                // Every node passes through this state for a moment.
                Cause::Silent => tracing::debug!("{line}"),
            }
        }
        self.awaited = waits.into_keys().collect();
    }

    /// Logs when a node is found slow, and when it is relieved of its primaries.
    pub fn look_at_slow_nodes(&mut self, control: &Control) {
        let conditions = slow_nodes::conditions(control);
        for (node, condition) in conditions.difference(&self.slow_nodes) {
            if let Some(facts) = control.table().node(*node) {
                tracing::warn!("{}", condition.warning(&main_port(facts)));
            }
        }
        self.slow_nodes = conditions;
    }

    /// Logs the nodes that the lanes of this one have ceased to reach.
    pub fn look_at_links(&mut self, unreached: &[NodeId], table: &Topology) {
        for node in unreached.iter().filter(|node| !self.unreached.contains(node)) {
            if let Some(facts) = table.node(*node) {
                let (name, address) = (name(*node), main_port(facts));
                tracing::warn!(
                    "this node's link to node {name} at {address} is down: check in `ringlane \
                     cluster status` whether that node is running"
                );
            }
        }
        unreached.clone_into(&mut self.unreached);
    }

    /// Logs what only the Raft leader knows: which nodes are dead, and which links between running nodes are broken.
    pub fn look_as_leader(&mut self, control: &Control) {
        let (Some(grants), Some(obstacles)) = (control.grants(), control.obstacles()) else {
            self.broken_links.clear();
            return self.dead.clear();
        };
        let table = control.table();
        for link in obstacles.broken_links.difference(&self.broken_links) {
            tracing::warn!("{}", broken_link(*link, table));
        }
        self.broken_links = obstacles.broken_links;
        // A node that has just joined has no lease yet, but it has no replicas either.
        let has_some = |node: NodeId| {
            table.rows().any(|(_, row)| {
                row.assignments.iter().any(|assignment| assignment.member.node == node)
            })
        };
        for (node, facts) in table.nodes() {
            let is_dead = facts.standing != Standing::Removed && grants.dead_ms(node).is_some();
            if is_dead == self.dead.contains(&node) || is_dead && !has_some(node) {
                continue;
            }
            let (name, address) = (name(node), main_port(facts));
            if is_dead {
                self.dead.insert(node);
                tracing::warn!(
                    "node {name} at {address} is down, and any remaining primaries fail over to \
                     other nodes: unless you stopped it on purpose, restart or replace it"
                );
            } else {
                self.dead.remove(&node);
                // `log_node` reports a removal.
                if facts.standing != Standing::Removed {
                    tracing::info!("node {name} at {address} is up again");
                }
            }
        }
    }
}
