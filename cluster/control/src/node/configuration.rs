//! Brings cache classes and users into the Raft log, and warns if this node's configuration differs from the cluster's.

use std::sync::Arc;

use ringlane_cluster_core::classes::{CLASSES_BYTES_MAX, ClassesChange};
use ringlane_cluster_core::control::{ControlInput, ControlMessage};

use super::Node;

/// The parts of the configuration that have been compared with the cluster's.
#[derive(Debug, Default)]
pub struct Compared {
    classes: bool,
    users: bool,
}

impl Node {
    /// Offers the configured classes and users to a cluster that has never had any, and announces TLS and the zone.
    /// A cluster with an older node cannot record any of this, and must not wait for it.
    pub fn offer_configuration(&mut self) {
        let (live, is_wanted) = (&self.options.live, self.old_nodes(3).is_empty());
        let classes = self.adopted_classes().or_else(|| live.configured_classes());
        self.control.offer_classes(classes.filter(|_| is_wanted));
        self.control.offer_users(live.configured_users().filter(|_| is_wanted));
        self.control.offer_tls(live.tls().offers());
        self.control.set_zone(live.zone());
        self.control.await_tls_ports(is_wanted && self.options.address.tls_port != 0);
    }

    /// Forwards a lane's change to the Raft leader.
    pub async fn set_classes(&mut self, based_on: u64, classes: Arc<[u8]>) {
        match ClassesChange::new(based_on, classes) {
            Some(change) => self.step(ControlInput::Lane(ControlMessage::SetClasses(change))).await,
            None => self.shared.warnings.raise(&format!(
                "cannot change the classes, because together they may take at most {CLASSES_BYTES_MAX} bytes"
            )),
        }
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
