//! Explains to operators which nodes the recovery of shards from journals waits for. Only the Raft leader knows.

use std::collections::BTreeMap;

use ringlane_cluster_core::NodeId;
use ringlane_cluster_core::control::Control;
use ringlane_cluster_core::durable::LOADING_MS_MAX;

use super::status::main_port;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Loading,
    /// The node runs, and cannot load its journal.
    Unloadable,
    Down,
    /// The node runs, and has not reported what it has.
    Silent,
}

/// A sentence for each node that is waited for.
pub fn waits(control: &Control) -> BTreeMap<(NodeId, Cause), String> {
    let (Some(recovery), Some(grants)) = (control.recovery(), control.grants()) else {
        return BTreeMap::new();
    };
    let mut shards: BTreeMap<NodeId, usize> = recovery.loading().map(|node| (node, 0)).collect();
    shards.extend(recovery.awaited(control.table()));
    let wait = |(node, shards)| {
        let cause = match grants.dead_ms(node) {
            Some(_) => Cause::Down,
            // `journals.rs` reports the cause.
            None if recovery.is_unloadable(node) && shards == 0 => return None,
            None if recovery.is_unloadable(node) => Cause::Unloadable,
            None if recovery.is_loading(node) => Cause::Loading,
            None => Cause::Silent,
        };
        Some(((node, cause), sentence(&main_port(control.table().node(node)?), cause, shards)))
    };
    shards.into_iter().filter_map(wait).collect()
}

fn sentence(address: &str, cause: Cause, shards: usize) -> String {
    let subject =
        if shards == 1 { "1 shard waits".to_owned() } else { format!("{shards} shards wait") };
    match (cause, shards) {
        (Cause::Down, 0) => {
            format!("{address} went down before it had loaded its journal: start it again")
        }
        (Cause::Loading, 0) => format!(
            "{address} is loading its journal: its replicas are rebuilt on other nodes if that takes more than {} minutes",
            LOADING_MS_MAX / 60_000
        ),
        (Cause::Loading, _) => format!(
            "{subject} for {address}, which is loading its journal: INFO persistence at that node shows the progress"
        ),
        (Cause::Down, _) => format!(
            "{subject} for {address}, which is down and may have the newest data: start it, or run `ringlane cluster \
             remove {address}` to continue with what the other nodes have"
        ),
        (Cause::Unloadable, _) => format!(
            "{subject} for {address}, which cannot load its journal: repair that and restart the node. To give up its \
             keys, restart it with `damaged-files set-aside`, or stop it and run `ringlane cluster remove {address}`"
        ),
        (Cause::Silent, _) => format!(
            "{subject} for {address} to report which replicas it has: if this lasts, check its log and its disk"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_that_is_down_is_not_said_to_be_loading() {
        for shards in [0, 1] {
            assert!(sentence("cache1", Cause::Loading, shards).contains("is loading"));
            assert!(!sentence("cache1", Cause::Down, shards).contains("is loading"));
        }
    }
}
