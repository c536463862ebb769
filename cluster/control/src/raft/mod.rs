//! Integrates openraft: its types, storage and network. `cluster/core/src/election.rs` decides when to start an
//! election.
//!
//! | file | owns |
//! |---|---|
//! | `encoding.rs` | the binary encoding of Raft's types |
//! | `records.rs` | the records of the Raft log on disk |
//! | `store.rs` | the vote and the entries, in memory and on disk |
//! | `machine.rs` | the state machine, which is the shard table |
//! | `saved.rs` | the latest snapshot |
//! | `network.rs` | Raft's requests to other nodes |
//! | `runtime.rs` | Tokio for Raft, with more time for answers |

pub mod encoding;
mod machine;
mod network;
mod records;
mod runtime;
mod saved;
mod store;

use std::collections::BTreeMap;
use std::sync::Arc;

use openraft::{Config, SnapshotPolicy};
use ringlane_cluster_core::NodeId;
use ringlane_cluster_core::lease::LogIndex;
use ringlane_cluster_core::succession::LeaderId;
use ringlane_cluster_core::{Entry, Refusal, Shard, Topology};

pub use machine::{Applied, Machine};
pub use network::{Network, Silence};
pub use saved::Saved;
pub use store::Store;

openraft::declare_raft_types!(
    /// An entry changes the shard table, and its response lists the parts that the table refused.
    pub TypeConfig:
        D = Entry,
        R = Vec<(Option<Shard>, Refusal)>,
        NodeId = u64,
        Node = (),
        SnapshotData = Topology,
        AsyncRuntime = runtime::Runtime,
);

pub type Raft = openraft::Raft<TypeConfig>;
pub type LogId = openraft::LogId<u64>;
pub type Vote = openraft::Vote<u64>;
pub type Membership = openraft::Membership<u64, ()>;
pub type StoredMembership = openraft::StoredMembership<u64, ()>;
pub type SnapshotMeta = openraft::SnapshotMeta<u64, ()>;
pub type LogEntry = openraft::Entry<TypeConfig>;

/// How long Raft waits for another node's answer. openraft takes this from `heartbeat_interval`, where a tenth of a
/// second would let no entry and no lease through to nodes that are short of CPU. So heartbeats are triggered from
/// outside (`node/leading.rs`), and a silent node is noticed earlier by its connection.
const ANSWER_MS_MAX: u64 = 10_000;

/// How long a voter refuses other candidates after it has heard from a leader. This is shorter than its own election
/// timeout.
const LOYAL_MS: u64 = 400;

/// The entries in one message or record. This many of the largest ones fit into the 4 MiB that either may have.
pub const ENTRIES_MAX: usize = 31;

/// The number of entries between snapshots, and how many are kept for nodes that are slightly behind.
const SNAPSHOT_AFTER: u64 = 1000;
const KEPT_BEHIND: u64 = 200;

pub fn config() -> Arc<Config> {
    Arc::new(Config {
        cluster_name: "ringlane".to_owned(),
        heartbeat_interval: ANSWER_MS_MAX,
        enable_heartbeat: false,
        election_timeout_min: LOYAL_MS - 1,
        election_timeout_max: LOYAL_MS,
        max_payload_entries: ENTRIES_MAX as u64,
        snapshot_policy: SnapshotPolicy::LogsSinceLast(SNAPSHOT_AFTER),
        max_in_snapshot_log_to_keep: KEPT_BEHIND,
        // Each purge rewrites the file.
        purge_batch_size: SNAPSHOT_AFTER / 2,
        enable_elect: false,
        ..Config::default()
    })
}

/// The leadership for which a vote was cast.
pub fn leader_of(vote: &Vote) -> LeaderId {
    LeaderId { term: vote.leader_id.term, node: NodeId(vote.leader_id.node_id) }
}

/// A set of nodes as Raft takes it, with no data for each.
#[allow(clippy::zero_sized_map_values, reason = "Raft asks for a map")]
pub fn readers(nodes: impl IntoIterator<Item = u64>) -> BTreeMap<u64, ()> {
    nodes.into_iter().map(|node| (node, ())).collect()
}

/// Raft counts entries from 0, whereas `LogIndex` 0 means that no entry has been applied.
pub fn index_of(id: &LogId) -> LogIndex {
    LogIndex(id.index.saturating_add(1))
}
