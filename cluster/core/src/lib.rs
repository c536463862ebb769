//! Implements the cluster's logic: which nodes hold each shard, which replica is its primary, and when a replica is in
//! sync. The crate has no sockets, threads, clocks or async code. Each part is a state machine that takes an input and
//! the time, and returns outputs, so the server and the simulator run the same code.
//!
//! | file | owns |
//! |---|---|
//! | `identity.rs` | a node's identity across restarts |
//! | `ids.rs` | identifiers: nodes and their starts, members, shards, epochs, versions |
//! | `topology.rs`, `row.rs` | the shard table, and how an entry of the Raft log changes it |
//! | `settings.rs`, `upgrade.rs` | the settings of the whole cluster, and when its protocol is raised |
//! | `layout.rs`, `layout_driver.rs` | the layouts `spread` and `single`, and the steps from one to the other |
//! | `address.rs` | a node's host and ports |
//! | `zones.rs` | availability zones, and what the loss of one would cost |
//! | `documents.rs`, `classes.rs`, `users.rs`, `throttle.rs` | the versioned documents that clients change |
//! | `losses.rs` | which changes of primaries may have lost writes |
//! | `census.rs` | counts of primaries and replicas, in total and per node |
//! | `usage.rs` | what nodes report about their memory and links |
//! | `capacity/` | how many nodes a load needs, and the gauge `cluster_nodes_wanted` |
//! | `hot_shards/` | the load of each shard, and the handovers that even it out |
//! | `ring.rs`, `zone_limits.rs`, `lane_assignment.rs` | which node takes which shard, and which of its lanes |
//! | `replication/` | one replica of a shard: replication, full syncs, and which writes are safe |
//! | `rules.rs` | the named safety rules, which the simulator can disable |
//! | `lane/` | all replicas of one lane, and the health of its links |
//! | `durable/` | replicas in journals, and the recovery of shards from them |
//! | `batch.rs` | the encoding of replication messages |
//! | `lease.rs`, `succession.rs` | leases and failure detection |
//! | `slow_nodes.rs`, `behind.rs` | nodes that keep others waiting, and replicas that lack old writes |
//! | `failover.rs`, `balance.rs`, `voters.rs` | the Raft leader's plans for primaries, replicas and voters |
//! | `control.rs`, `leader.rs` | the control logic of every node, and of the Raft leader |
//! | `election.rs` | when to start a Raft election, and when a leader falls silent |
//! | `bootstrap.rs` | how nodes that start together form one cluster |
//! | `forward.rs` | whether a forwarded request can be retried after a link is lost |
//! | `referral.rs` | the primary that a node names to Sentinel clients |
//! | `interface.rs` | the interface between a node's lanes and its control plane |
//! | `wire.rs` | bytes that come from a disk or another node, read within bounds |
//!
//! The simulator (`cluster/sim`) runs all of it under injected faults. `cluster/control` runs it with real clocks,
//! sockets and disks.
//!
//! A node sends and stores only what the cluster's protocol has. The Raft log raises that number once all nodes offer a
//! newer one, and code asks for it with `Topology::speaks`.

mod address;
pub mod balance;
pub mod batch;
pub mod behind;
pub mod bootstrap;
pub mod capacity;
pub mod census;
pub mod classes;
pub mod control;
pub mod documents;
pub mod durable;
pub mod election;
pub mod failover;
pub mod forward;
pub mod hot_shards;
pub mod identity;
pub mod ids;
pub mod interface;
pub mod lane;
mod lane_assignment;
pub mod layout;
pub mod layout_driver;
mod leader;
pub mod lease;
pub mod losses;
pub mod referral;
pub mod replication;
pub mod ring;
pub mod row;
pub mod rules;
pub mod settings;
pub mod slow_nodes;
pub mod succession;
mod throttle;
pub mod topology;
pub mod upgrade;
pub mod usage;
pub mod users;
pub mod voters;
pub mod wire;
mod zone_limits;
pub mod zones;

pub use ids::{Epoch, Member, NodeId, SHARD_COUNT, Shard, Start, Version};
pub use layout::Layout;
pub use row::{Assignment, Refusal, Row, Seal, Step};
pub use topology::{Entry, NodeFacts, RowChange, Standing, Topology};
