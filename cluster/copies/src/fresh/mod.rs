//! Decides when a replica may answer a read, without comparing the clocks of two nodes.
//!
//! A replica asks its primary for its last group. Once it has applied that group, it is *fresh as of* the moment at which
//! it asked. Each connection has a *floor*, which is a moment on the same node. A replica answers the connection's reads
//! if it is fresh as of a later moment than the floor. A *stale read*, at a node without a lease, has no floor and needs
//! only a complete replica.
//!
//! | file | owns |
//! |---|---|
//! | `freshness.rs` | the node's moments, and how fresh the replicas of each lane are |
//! | `rounds.rs` | one lane's questions to its primaries, and its answers to its replicas |
//! | `reader.rs` | one connection's floor, and the order of its reads and writes |
//! | `age.rs` | that floor for a replica on another node |
//!
//! The reasons are in `docs/decisions/replica-reads.md`.

mod age;
mod freshness;
mod reader;
mod rounds;

pub use age::FloorAge;
pub use freshness::{FreshnessTable, Moment, Source};
pub use reader::{FRESH_WAIT_MS_MAX, Reader, Reads, Route, Token};
pub(crate) use rounds::{Question, Rounds};
