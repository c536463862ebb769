//! Builds the cluster's status as this node sees it. The Raft leader has the most complete view.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringlane_cluster_core::census::{Census, Holdings, ShardCounts};
use ringlane_cluster_core::control::Control;
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::settings::PROTOCOL_NEWEST;
use ringlane_cluster_core::usage::Usages;
use ringlane_cluster_core::{NodeFacts, NodeId, Standing, Start, Topology, zones};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::timeout;

use super::Node;
use crate::admin_api::{CapacityStatus, NodeStatus, ShardsStatus, StandingStatus, Status};
use crate::clock;
use crate::transport::{Answer, Links, Request, host_and_port, name};

/// How long a node has to show that it runs.
pub const ANSWER_MAX: Duration = Duration::from_secs(1);

/// How long a node goes without a lease before it reconnects to the Raft leader.
const CALL_ANEW_MS: u64 = 5000;

const NOT_CAUGHT_UP: &str = "this node has no keys and has not caught up with a Raft leader since it started, so its \
                             list of nodes may be empty or outdated. That is normal for a few seconds. If it lasts, \
                             start the other voters. If they are lost, run \
                             `ringlane cluster takeover` at one node, preferably one that has not restarted";

const IS_FULL: &str = "has no memory for more replicas and can evict nothing: raise maxmemory, delete keys, or add a node";

const REFUSES_WRITES: &str = "is nearly full and can evict nothing, so writes to its shards fail with OOM, or soon will: raise \
    maxmemory, delete keys, or change maxmemory-policy";

const HAVE_LOST_KEYS: &str = "shards have lost their keys and begun empty, because none of their replicas was left: restore \
    what you need, and then run `ringlane cluster clear-losses`";

const HAVE_REVERTED: &str = "shards have gone back in time, because a replica that lacked their last writes was promoted, so \
    deleted keys and old values may be back: flush or invalidate them, and then run `ringlane cluster clear-losses`";

impl Node {
    /// What this node knows of the cluster.
    pub fn status(&self) -> Status {
        let (table, grants) = (self.control.table(), self.control.grants());
        let (who_votes, hears_leader) = (self.voters(), self.raft_leader().is_some());
        // Without a Raft leader, it is unknown which other nodes are running.
        let is_there = |node| match grants {
            // A node that has not contacted a new Raft leader yet may have a lease from the previous one.
            Some(grants) => grants.runs(node).unwrap_or_else(|| grants.dead_ms(node).is_none()),
            None => hears_leader || node == self.me(),
        };
        let (usages, obstacles) =
            (self.control.usages(), self.control.obstacles().unwrap_or_default());
        let memory = |node| usages.and_then(|usages| usages.memory(node));
        let is_full = |node| memory(node).is_some_and(|it| !it.evicts && it.room == 0);
        let is_blocked = |from: NodeId, to: NodeId| {
            is_full(to) || obstacles.broken_links.contains(&(from.min(to), from.max(to)))
        };
        let census = Census::despite(table, is_there, is_blocked);
        let nodes = table.nodes().map(|(node, facts)| {
            let Holdings { primaries: leads, replicas: copies, takes, gives, keeps, alone } =
                census.nodes[&node];
            let votes = who_votes.contains(&node);
            // Only the Raft leader gets reports, but a takeover depends on the keys of the other nodes.
            let is_own = usages.is_none() && node == self.me() && self.has_caught_up();
            let memory = if is_own { Some(self.lanes.usage().memory) } else { memory(node) };
            let (memory, known) = (memory.map(Into::into), of_node(node, facts, &self.control));
            // Without a Raft leader, this node cannot tell whether another one has the only replica.
            let is_unjudged = grants.is_some() && known.lives.is_none();
            let alone = if (hears_leader || node == self.me()) && !is_unjudged { alone } else { 0 };
            NodeStatus { votes, leads, copies, takes, gives, keeps, alone, memory, ..known }
        });
        let ShardCounts { total, with_primary: led, served, whole, moving } = census.shards;
        let address = |node| table.node(node).map_or_else(|| name(node), main_port);
        let addresses = |(one, other): &(NodeId, NodeId)| [address(*one), address(*other)];
        let replicas =
            |node| census.nodes.get(&node).map_or(0, |it: &Holdings| it.replicas + it.takes);
        let capacity = usages.and_then(|usages| usages.capacity(total, replicas));
        let mut warnings = self.own_warnings();
        warnings.extend(obstacles.broken_links.iter().map(|link| broken_link(*link, table)));
        let full = obstacles.replicas_max.iter().filter(|(node, most)| {
            whole < total
                && !self.is_loading(**node)
                && (is_full(**node) || replicas(**node) >= **most)
        });
        warnings.extend(full.map(|(node, _)| format!("{} {IS_FULL}", address(*node))));
        let refusing = usages.filter(|_| served == total).into_iter().flat_map(Usages::running_out);
        warnings.extend(refusing.map(|node| format!("{} {REFUSES_WRITES}", address(node))));
        warnings.extend(self.startup_warning().map(str::to_owned));
        let lost = (*table.lost_shards() | *table.reverted_shards()).len();
        let old_nodes = self.old_nodes(PROTOCOL_NEWEST);
        let mut status = Status {
            answered_by: name(self.me()),
            cluster: self.record.cluster.map(|cluster| format!("{:016x}", cluster.cluster)),
            is_settled: self.is_settled(&old_nodes),
            generation: self.record.cluster.map_or(0, |cluster| cluster.generation),
            leader: self.raft_leader().map(|leader| name(leader.node)),
            version: self.control.read().0,
            nodes: nodes.collect(),
            shards: ShardsStatus { total, led, whole, moving, down: total - served, lost },
            warnings,
            capacity: capacity
                .map(|it| CapacityStatus { bytes: it.bytes, limited_by: address(it.limited_by) }),
            broken_links: obstacles.broken_links.iter().map(addresses).collect(),
            protocol: table.protocol(),
            old_nodes,
            layout: self.layout_name(),
            next_layout: table.layout().next().map(|it| it.name().to_owned()),
            requires_tls: table.requires_tls(),
            plain_nodes: self.plain_nodes(),
            copies: Some(table.copies().count()),
            shards_read_when_down: self.lanes.shards_read_when_down(),
            ..Status::default()
        };
        super::zones::describe(&zones::exposures(table, &who_votes, is_there), &mut status);
        self.describe_reports(&mut status);
        Status { health: Some(status.judge()), ..status }
    }

    /// Adds what the nodes have reported about themselves.
    fn describe_reports(&self, status: &mut Status) {
        let (table, total) = (self.control.table(), status.shards.total);
        for (shards, text) in
            [(table.lost_shards(), HAVE_LOST_KEYS), (table.reverted_shards(), HAVE_REVERTED)]
        {
            status.warnings.extend(
                (!shards.is_empty()).then(|| format!("{} of {total} {text}", shards.len())),
            );
        }
        let evicts = self.options.live.leader_options().evicts_on_shutdown;
        let stalled = self.repair.warning(status, table.is_single(), evicts, clock::now());
        status.warnings.extend(stalled);
        self.describe_slow_nodes(status);
        self.describe_journals(status);
        self.describe_lag(status);
        self.describe_unapplied(status);
        self.describe_load(status);
        self.describe_origins(status);
    }

    /// Such a node reports no room, however much it has.
    fn is_loading(&self, node: NodeId) -> bool {
        self.control.recovery().is_some_and(|it| it.is_loading(node))
    }

    /// The warnings that this node has logged lately, and those about an adoption or a recovery.
    fn own_warnings(&self) -> Vec<String> {
        let mut warnings = self.shared.warnings.recent();
        warnings.extend(self.adoption_progress());
        warnings.extend(super::recovery::waits(&self.control).into_values());
        warnings
    }

    fn is_settled(&self, old_nodes: &[String]) -> bool {
        let is_up_to_date = self.control.table().speaks(PROTOCOL_NEWEST) && self.has_settled_tls();
        // A Raft leader that was frozen may have been replaced without knowing it. Its lease has then expired.
        let is_current = self.control.may_write(clock::now()) && !self.is_founding();
        self.control.is_settled() && is_current && (is_up_to_date || !old_nodes.is_empty())
    }

    /// Why this node has not begun to serve.
    fn startup_warning(&self) -> Option<&'static str> {
        (self.generation.is_some() && self.raft_leader().is_none() && !self.has_caught_up())
            .then_some(NOT_CAUGHT_UP)
    }

    /// The name of the cluster's layout, once that is decided.
    fn layout_name(&self) -> Option<String> {
        let table = self.control.table();
        table.has_begun().then(|| table.layout().current().name().to_owned())
    }

    /// Whether the applied shard table records the current start of this node.
    pub fn has_caught_up(&self) -> bool {
        let facts = self.control.table().node(self.me());
        facts.is_some_and(|facts| facts.start == self.record.identity.start)
    }

    /// The other nodes that have a lease, if this one is the Raft leader.
    pub fn lease_holders(&self) -> Vec<Identity> {
        let Some(grants) = self.control.grants() else { return Vec::new() };
        let others = self.control.table().nodes().filter(|(node, facts)| {
            *node != self.me() && facts.standing != Standing::Removed && grants.has_lease(*node)
        });
        others.map(|(node, facts)| Identity { node, start: facts.start }).collect()
    }

    /// Answers whether all other nodes with primaries are running, and those that will copy adopted keys have joined.
    pub fn ask_successors(&self, answer: oneshot::Sender<bool>) {
        if self.awaits_founders() {
            // The caller may have stopped waiting.
            let _ = answer.send(false);
            return;
        }
        let primaries = self.control.table().rows().filter_map(|(_, row)| row.primary);
        let successors: BTreeMap<NodeId, Start> = primaries
            .map(|it| (it.node, it.start))
            .filter(|(node, _)| *node != self.me())
            .collect();
        let successors =
            successors.into_iter().map(|(node, start)| Identity { node, start }).collect();
        let all_answer = all_answer(self.links.clone(), successors);
        tokio::spawn(async move { answer.send(all_answer.await) });
    }

    /// Answers whether every other node says that it is shutting down, or takes no connection. A silent one may only be slow.
    pub fn ask_whether_all_stop(&self, answer: oneshot::Sender<bool>) {
        let mut answers = JoinSet::new();
        for (node, facts) in self.control.table().nodes() {
            if node != self.me() && facts.standing != Standing::Removed {
                let links = self.links.clone();
                answers.spawn(async move {
                    let answer = timeout(ANSWER_MAX, links.ask(node, &Request::Stays)).await;
                    matches!(answer, Ok(None | Some(Answer::Stays(false))))
                });
            }
        }
        let may_end = !answers.is_empty() && !self.awaits_founders();
        tokio::spawn(async move {
            while let Some(stops) = answers.join_next().await {
                if !stops.unwrap_or(false) {
                    return answer.send(false);
                }
            }
            answer.send(may_end)
        });
    }

    /// Answers how many shards have no replica besides this node's on a node that runs and stays.
    pub fn count_last_replicas(&self, answer: oneshot::Sender<usize>) {
        let (table, me) = (self.control.table(), self.me());
        let holders = table.shards().map(|(_, row)| {
            row.in_sync().filter(|it| !table.is_gone(*it)).map(|it| it.node).collect::<Vec<_>>()
        });
        // A node that is still founding its cluster loads the keys again at its next start.
        let mine: Vec<Vec<NodeId>> =
            holders.filter(|nodes| nodes.contains(&me) && !self.is_founding()).collect();
        let others: BTreeSet<NodeId> =
            mine.iter().flatten().copied().filter(|it| *it != me).collect();
        let mut answers = JoinSet::new();
        for node in others {
            let links = self.links.clone();
            let start = table.node(node).map(|facts| facts.start);
            answers.spawn(async move {
                let answer = timeout(ANSWER_MAX, links.ask(node, &Request::Stays)).await;
                let stays = matches!(answer, Ok(Some(Answer::Stays(true))));
                (stays && links.start_of(node) == start).then_some(node)
            });
        }
        tokio::spawn(async move {
            let staying: Vec<NodeId> = answers.join_all().await.into_iter().flatten().collect();
            let is_last = |nodes: &&Vec<NodeId>| nodes.iter().all(|it| !staying.contains(it));
            answer.send(mine.iter().filter(is_last).count())
        });
    }

    /// Logs when this node gets a lease and when it loses it. If it stays without one, it reconnects to the Raft
    /// leader, because only a new connection is told that its node was removed.
    pub fn look_at_lease(&mut self) {
        let now = clock::now();
        let hears = self.control.may_write(now);
        if hears {
            self.leased_at = now;
        } else if now.since(self.leased_at)
            >= self.control.table().failure_timeout().stretch(CALL_ANEW_MS)
        {
            self.leased_at = now;
            if let Some(leader) = self.raft_leader().map(|it| it.node).or(self.joining.leader()) {
                self.links.hang_up_on(leader);
            }
        }
        if std::mem::replace(&mut self.hears_majority, hears) == hears || self.lanes.resigns() {
            return;
        }
        if hears {
            tracing::info!("this node has reached a majority of the Raft voters and is serving");
        } else {
            tracing::warn!(
                "this node has stopped serving because it cannot reach a majority of the Raft voters: \
                 check the network and the other nodes"
            );
        }
    }
}

/// A sentence that names a broken link.
pub fn broken_link((one, other): (NodeId, NodeId), table: &Topology) -> String {
    let address = |node| table.node(node).map_or_else(|| name(node), main_port);
    format!(
        "the link between {} and {} is broken, although both nodes run: check the network between them",
        address(one),
        address(other)
    )
}

/// Whether these nodes are running with the identities that the cluster knows. Each is asked directly, because a lease
/// outlasts a crash.
pub async fn all_answer(links: Links, nodes: Vec<Identity>) -> bool {
    let mut answers = JoinSet::new();
    for Identity { node, start } in nodes {
        let links = links.clone();
        answers.spawn(async move {
            let answer = timeout(ANSWER_MAX, links.ask(node, &Request::HearsLeader)).await;
            matches!(answer, Ok(Some(_))) && links.start_of(node) == Some(start)
        });
    }
    answers.join_all().await.into_iter().all(|answers| answers)
}

/// Whether the cluster knows the current run of a node, rather than only an earlier one.
pub fn counts_with(Identity { node, start }: Identity, nodes: &[NodeStatus]) -> bool {
    let is_it = |status: &NodeStatus| (&status.node, status.starts) == (&name(node), start.0);
    nodes.iter().any(|status| is_it(status) && status.lives == Some(true))
}

fn of_node(node: NodeId, facts: &NodeFacts, control: &Control) -> NodeStatus {
    let lives = control.grants().and_then(|grants| grants.runs(node));
    let is_loading =
        control.recovery().is_some_and(|it| it.is_loading(node) && !it.is_unloadable(node));
    NodeStatus {
        node: name(node),
        address: main_port(facts),
        tls_port: Some(facts.address.tls_port).filter(|port| *port > 0),
        zone: facts.address.zone.name().map(str::to_owned),
        standing: match facts.standing {
            Standing::Serves => StandingStatus::Serves,
            Standing::Drains => StandingStatus::Drains,
            Standing::Removed => StandingStatus::Removed,
        },
        lives,
        loading: is_loading && lives == Some(true),
        stopping: lives == Some(true) && control.grants().is_some_and(|it| it.resigns(node)),
        starts: facts.start.0,
        lanes: facts.lanes,
        weight: facts.weight,
        ..NodeStatus::default()
    }
}

/// The address by which clients and operators know a node.
pub fn main_port(facts: &NodeFacts) -> String {
    host_and_port(&facts.address.host, facts.address.main_port())
}
