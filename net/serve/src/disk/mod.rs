//! This module is a lane's part in keeping keys on disk. The disk thread is in `net/persistence`, the formats and files are
//! in `net/disk`, and the order of changes is in `cluster/copies`.
//!
//! | file | contents |
//! |---|---|
//! | `state.rs`, `waits.rs` | a lane's view of the disk, and what waits for it |
//! | `adapter.rs` | the lane's work for the disk in each turn |
//! | `node.rs` | what the disk thread knows of the server |

pub mod adapter;
mod node;
pub mod state;
pub mod waits;
