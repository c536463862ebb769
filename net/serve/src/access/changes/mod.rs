//! This module changes users. A standalone server replaces its table directly. In a cluster, a thread proposes the
//! change to the Raft log (`proposal.rs`), and the client's lane then waits until all reachable nodes enforce it
//! (`acknowledgement.rs` and `waits.rs`).

pub mod acknowledgement;
pub mod change;
pub mod proposal;
pub mod waits;
