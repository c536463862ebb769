//! Brings cache classes and users into the Raft log, and warns if this node's configuration differs from the cluster's
//! or from the Raft leader's.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ringlane_base::Millis;
use ringlane_cluster_core::NodeId;
use tokio::time::timeout;

use super::Node;
use super::status::main_port;
use crate::admin_api::Status;
use crate::clock;
use crate::common_settings::{CommonSettings, Unapplied};
use crate::transport::{Answer, Request};

/// How often a node compares its common settings with the Raft leader's, and how long it waits for them.
const COMPARE_MS: u64 = 2000;

/// How long the status shows a node's last report.
const REPORT_LASTS_MS: u64 = 3 * COMPARE_MS;

const APPLY: &str = "run `ringlane cluster apply`, or update the configuration";

/// What the comparisons with the cluster have found.
#[derive(Debug, Default)]
pub struct Compared {
    regions: bool,
    common_settings_at: Millis,
    unapplied: Unapplied,
    /// The last report of each other node of the shard table, and when it arrived.
    reports: BTreeMap<NodeId, (Millis, Unapplied)>,
}

impl Node {
    /// Offers the configured classes and users to a cluster that has never had any, and announces TLS and the zone.
    /// The cluster must not wait for what an older node could not read.
    pub fn offer_configuration(&mut self) {
        let live = &self.options.live;
        let classes = self.adopted_classes().or_else(|| live.configured_classes());
        let [offers_classes, offers_users] =
            live.configured_protocols().map(|protocol| self.old_nodes(protocol).is_empty());
        self.control.offer_classes(classes.filter(|_| offers_classes));
        self.control.offer_users(live.configured_users().filter(|_| offers_users));
        self.control.offer_tls(live.tls().offers());
        self.control.set_zone(live.zone());
        self.control.set_options(live.leader_options());
        self.control.await_tls_ports(self.options.address.tls_port != 0);
    }

    /// Compares the configuration with the cluster's, and logs each new difference. The table must be up to date.
    pub fn compare_configuration(&mut self) {
        let (live, table) = (&self.options.live, self.control.table());
        let (version, classes) = table.classes();
        if version > 0 && !std::mem::replace(&mut self.compared.regions, true) {
            let differing = live.differing_regions(classes);
            if !differing.is_empty() {
                tracing::warn!(
                    "this node was started with regions that differ from the cluster's ({}), and the cluster's \
                     regions apply: change them with REGION ADD and CONFIG SET region, or update this node's \
                     configuration",
                    differing.join(", ")
                );
            }
        }
        let unapplied = Unapplied::new(live.unapplied(table));
        let is_new = |text: &&str| self.compared.unapplied.texts().all(|known| known != *text);
        for text in unapplied.texts().filter(is_new) {
            tracing::warn!("this node is configured with {text}: {APPLY}");
        }
        self.compared.unapplied = unapplied;
    }

    pub fn note_unapplied(&mut self, node: NodeId, unapplied: Unapplied) {
        let (now, reports) = (clock::now(), &mut self.compared.reports);
        reports.retain(|_, (at, _)| now.since(*at) < REPORT_LASTS_MS);
        if self.control.table().node(node).is_some() {
            reports.insert(node, (now, unapplied));
        }
    }

    /// Adds one warning for each difference, with all the nodes that have it.
    pub fn describe_unapplied(&self, status: &mut Status) {
        let now = clock::now();
        let mut nodes: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (node, facts) in self.control.table().nodes() {
            let report = self.compared.reports.get(&node);
            let report = report.filter(|(at, _)| now.since(*at) < REPORT_LASTS_MS).map(|it| &it.1);
            let unapplied = if node == self.me() { Some(&self.compared.unapplied) } else { report };
            for text in unapplied.into_iter().flat_map(Unapplied::texts) {
                nodes.entry(text).or_default().push(main_port(facts));
            }
        }
        status.warnings.extend(nodes.into_iter().map(|(text, nodes)| {
            let verb = if nodes.len() == 1 { "is" } else { "are" };
            format!("{} {verb} configured with {text}: {APPLY}", nodes.join(", "))
        }));
    }

    /// Exchanges the common settings with the Raft leader. Both nodes warn of the differences.
    pub fn compare_common_settings(&mut self) {
        let now = clock::now();
        if now.since(self.compared.common_settings_at) < COMPARE_MS
            || !self.control.table().speaks(4)
        {
            return;
        }
        let Some(leader) = self.raft_leader().map(|it| it.node).filter(|it| *it != self.me())
        else {
            return;
        };
        let Some((own_address, leader_address)) = self.addresses_with(leader) else { return };
        self.compared.common_settings_at = now;
        let own = self.options.live.common_settings();
        let unapplied = self.compared.unapplied.clone();
        let request = Request::Common { from: self.me(), settings: own.clone(), unapplied };
        let (links, shared) = (self.links.clone(), Arc::clone(&self.shared));
        tokio::spawn(async move {
            let answer = timeout(Duration::from_millis(COMPARE_MS), links.ask(leader, &request));
            if let Ok(Some(Answer::Common(theirs))) = answer.await {
                for warning in own.differences(&own_address, &theirs, &leader_address) {
                    shared.warnings.raise(&warning);
                }
            }
        });
    }

    pub fn answer_common_settings(&self, from: NodeId, theirs: &CommonSettings) -> Answer {
        let Some((own_address, their_address)) = self.addresses_with(from) else {
            return Answer::Cannot;
        };
        let own = self.options.live.common_settings();
        for warning in theirs.differences(&their_address, &own, &own_address) {
            self.shared.warnings.raise(&warning);
        }
        Answer::Common(own)
    }

    /// The addresses of this node and of another.
    fn addresses_with(&self, other: NodeId) -> Option<(String, String)> {
        let address = |node| self.control.table().node(node).map(main_port);
        address(self.me()).zip(address(other))
    }
}
