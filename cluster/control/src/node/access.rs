//! Keeps this node in step with the cluster's users and with its requirement of TLS. Both are noted in the node's
//! directory, because a restarted node must respect them before it has replayed the Raft log.

use ringlane_cluster_core::{NodeFacts, NodeId, Standing};

use super::Node;
use super::status::main_port;
use crate::disk::Mark;

impl Node {
    /// Follows the shard table, unless that is still being replayed.
    pub fn learn_access(&mut self) {
        if !self.has_caught_up() {
            return;
        }
        let table = self.control.table();
        let (has_users, requires_tls) = (table.users().version() > 0, table.requires_tls());
        self.shared.caller.require_tls(requires_tls);
        for (mark, is_set) in [(Mark::HasUsers, has_users), (Mark::RequiresTls, requires_tls)] {
            if let Err(error) = self.marks.set(&self.directory, mark, is_set) {
                self.shared.warnings.raise(&error.to_string());
            }
        }
    }

    /// Warns of a user that could escape its rules, because links between nodes carry commands unchecked.
    pub fn check_node_password(&self) {
        if let Some(user) = self.options.live.user_with_node_password() {
            self.shared.warnings.raise(&format!(
                "the restricted user {user} has the password of the node port, which allows everything: set \
                 cluster-password to a random value that no user has"
            ));
        }
    }

    /// Closes the control plane's plain connections that would be encrypted if they were opened again.
    pub fn close_plain_links(&self) {
        let (table, me) = (self.control.table(), self.me());
        for node in self.links.plain().into_iter().filter(|node| table.must_encrypt(me, *node)) {
            self.links.hang_up_on(node);
        }
    }

    /// The addresses of the nodes that do not offer TLS, so that all their links are plain.
    pub fn plain_nodes(&self) -> Vec<String> {
        let (table, plain) = (self.control.table(), self.links.plain());
        let is_plain = |(node, facts): &(NodeId, &NodeFacts)| match facts.address.node_tls {
            _ if table.requires_tls() || facts.standing == Standing::Removed => false,
            Some(offers) => !offers,
            // The node has not announced its offer yet.
            None if *node == self.me() => !self.options.live.tls().offers(),
            None => plain.contains(node),
        };
        table.nodes().filter(is_plain).map(|(_, facts)| main_port(facts)).collect()
    }

    /// Whether the table has the TLS ports of all running nodes, and the requirement that follows from their offers.
    pub fn has_settled_tls(&self) -> bool {
        !self.control.misses_tls_facts() && self.control.table().next_tls_requirement().is_none()
    }
}
