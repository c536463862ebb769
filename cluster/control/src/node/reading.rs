//! Applies committed Raft entries. Each entry goes to `cluster/core`, and this node adopts the addresses, weight and
//! hash seed in it.

use ringlane_cluster_core::control::ControlInput;
use ringlane_cluster_core::identity::Identity;
use ringlane_cluster_core::lease::LogIndex;
use ringlane_cluster_core::{Entry, NodeId, Standing};

use super::Node;
use super::events::{LayoutFacts, log_entry};
use crate::clock;
use crate::raft::{Applied, index_of};
use crate::transport::node_address;

impl Node {
    pub async fn read_log(&mut self, updates: Vec<Applied>) -> Result<(), String> {
        for update in updates {
            match update {
                Applied::Entry(id, entry) => {
                    let (read, index) = (self.control.read(), index_of(&id));
                    assert_eq!(index, LogIndex(read.0 + 1), "no Raft log entry is skipped");
                    let Some(entry) = entry else {
                        self.step(ControlInput::Empty(index)).await;
                        continue;
                    };
                    // Without a lease the node may be replaying old entries, which should not be logged.
                    let is_recent = self.control.may_write(clock::now());
                    if is_recent {
                        log_entry(&entry, self.control.table());
                    }
                    let before = LayoutFacts::of(self.control.table());
                    self.step(ControlInput::Committed(index, &entry)).await;
                    if is_recent {
                        before.log_changes(self.control.table());
                    }
                    match entry {
                        Entry::Node { node, .. } => self.learn_nodes(Some(node))?,
                        Entry::Settings(_) => self.learn_settings(),
                        Entry::Rows(_)
                        | Entry::Layout(_)
                        | Entry::Classes(_)
                        | Entry::Users(_)
                        | Entry::RequireTls(_)
                        | Entry::Shifts(_)
                        | Entry::Behind(..)
                        | Entry::ClearLostShards => {}
                    }
                }
                Applied::Table(id, table) => {
                    self.step(ControlInput::Snapshot(index_of(&id), &table)).await;
                    self.learn_nodes(None)?;
                    self.learn_settings();
                }
            }
        }
        Ok(())
    }

    /// Keeps the cluster's hash seed and protocol for the next start.
    fn learn_settings(&mut self) {
        let (Some(settings), before) = (self.control.table().settings(), self.record) else {
            return;
        };
        let seed = Some(settings.hash_seed);
        self.record.hash_seed = seed;
        // A node that replays its Raft log passes through the older protocols again.
        self.record.protocol = before.protocol.max(Some(settings.protocol).filter(|it| *it >= 4));
        if self.record == before {
            return;
        }
        if let Err(error) = self.directory.keep_node(&self.record) {
            self.shared
                .warnings
                .raise(&format!("cannot save the cluster's hash seed and protocol: {error}"));
        }
        if seed != before.hash_seed && seed != Some(self.options.hash_seed) {
            tracing::warn!(
                "this node started before it could learn the cluster's hash seed: until it is restarted, a SCAN \
                 may miss keys of a shard that moves to or from it meanwhile"
            );
        }
    }

    /// Adopts what the shard table records about one node, or about all.
    fn learn_nodes(&mut self, node: Option<NodeId>) -> Result<(), String> {
        let table = self.control.table();
        for (id, facts) in table.nodes().filter(|(id, _)| node.is_none_or(|node| node == *id)) {
            if facts.standing != Standing::Removed {
                self.links.know(id, node_address(&facts.address));
            }
        }
        self.links.retain(|node| {
            table.node(node).is_none_or(|facts| facts.standing != Standing::Removed)
        });
        let Identity { node: me, start } = self.record.identity;
        let Some(mine) = table.node(me) else { return Ok(()) };
        if mine.start > start {
            // The node has forgotten the votes that it cast since then, and might vote twice.
            return Err(format!(
                "{} is an outdated copy of this node's directory: move it away to start as a new \
                 node, then remove the old node with `ringlane cluster remove`",
                self.directory.path().display()
            ));
        }
        self.was_drained |= mine.start == start
            && mine.standing != Standing::Serves
            && self.control.may_write(clock::now());
        if mine.start == start && mine.weight != self.options.weight {
            self.options.weight = mine.weight;
            self.record.weight = Some(mine.weight);
            if let Err(error) = self.directory.keep_node(&self.record) {
                let line =
                    format!("cannot save this node's weight, so a restart will reset it: {error}");
                self.shared.warnings.raise(&line);
            }
        }
        Ok(())
    }
}
