//! Brings cache classes and users into the Raft log, and warns if this node's configuration differs from the cluster's
//! or from the Raft leader's.

use std::sync::Arc;
use std::time::Duration;

use ringlane_base::Millis;
use ringlane_cluster_core::NodeId;
use tokio::time::timeout;

use super::Node;
use super::status::main_port;
use crate::clock;
use crate::common_settings::CommonSettings;
use crate::transport::{Answer, Request};

/// How often a node compares its common settings with the Raft leader's, and how long it waits for them.
const COMPARE_MS: u64 = 2000;

/// The parts of the configuration that have been compared with the cluster's.
#[derive(Debug, Default)]
pub struct Compared {
    classes: bool,
    users: bool,
    common_settings_at: Millis,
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
        self.control.await_tls_ports(self.options.address.tls_port != 0);
    }

    /// Compares the configured classes and users with the cluster's once. The table must be up to date.
    pub fn compare_configuration(&mut self) {
        let (live, table) = (&self.options.live, self.control.table());
        let (version, classes) = table.classes();
        if version > 0 && !std::mem::replace(&mut self.compared.classes, true) {
            warn_of("classes", &live.differing_classes(classes), "CLASS SET and CLASS DEL");
            warn_of(
                "regions",
                &live.differing_regions(classes),
                "REGION ADD and CONFIG SET region",
            );
        }
        if table.users().version() > 0 && !std::mem::replace(&mut self.compared.users, true) {
            warn_of(
                "users",
                &live.differing_users(table.users()),
                "ACL SETUSER, ACL DELUSER or ACL LOAD",
            );
        }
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
        let request = Request::Common { from: self.me(), settings: own.clone() };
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

fn warn_of(kind: &str, differing: &[String], commands: &str) {
    if !differing.is_empty() {
        tracing::warn!(
            "this node was started with {kind} that differ from the cluster's ({}), and the cluster's {kind} \
             apply: change them with {commands}, or update this node's configuration",
            differing.join(", ")
        );
    }
}
