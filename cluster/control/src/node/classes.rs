//! Brings cache classes into the Raft log, from this node's configuration and from its lanes, and warns if the
//! configuration differs from the cluster's classes.

use std::sync::Arc;

use ringlane_cluster_core::classes::{CLASSES_BYTES_MAX, ClassesChange};
use ringlane_cluster_core::control::{ControlInput, ControlMessage};

use super::Node;

impl Node {
    /// Offers the configured classes to a cluster that has never had any. A cluster with an older node cannot take
    /// them, and must not wait for them.
    pub fn offer_classes(&mut self) {
        let is_wanted =
            |_: &Arc<[u8]>| self.control.table().classes().0 == 0 && self.old_nodes().is_empty();
        let classes = self.options.live.configured_classes().filter(is_wanted);
        self.control.offer_classes(classes);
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

    /// Compares the configured classes with the cluster's once. The table must be up to date.
    pub fn compare_classes(&mut self) {
        let (version, classes) = self.control.table().classes();
        if version == 0 || std::mem::replace(&mut self.has_compared_classes, true) {
            return;
        }
        let names = self.options.live.differing_classes(classes);
        if !names.is_empty() {
            tracing::warn!(
                "this node was started with classes that differ from the cluster's ({}), and the cluster's classes \
                 apply: change them with CLASS SET and CLASS DEL, or update this node's configuration",
                names.join(", ")
            );
        }
    }
}
