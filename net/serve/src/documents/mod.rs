//! This module changes what all nodes of a cluster share: the versioned documents in the Raft log. Every change takes the
//! same steps (`docs/decisions/cluster-log.md`):
//!
//! 1. The command becomes an `Edit` of one document (`users.rs`, `catalog.rs`, `settings.rs`).
//! 2. A thread proposes it until the log has it (`proposal.rs`).
//! 3. The client's lane holds the reply until all reachable nodes enforce that version (`barrier.rs`, `waits.rs`).
//!
//! A standalone server changes its settings directly, and waits only for its own lanes.

pub mod barrier;
pub mod catalog;
pub mod proposal;
pub mod settings;
pub mod users;
pub mod waits;
