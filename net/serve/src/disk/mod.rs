//! This module keeps keys on disk. The formats and files are in `net/disk`, and the order of changes in `cluster/copies`.
//!
//! | file | contents |
//! |---|---|
//! | `state.rs`, `waits.rs` | a lane's view of the disk, and what waits for it |
//! | `adapter.rs` | the lane's work for the disk in each turn |
//! | `thread/` | the disk thread, which loads, writes the journal and saves |

pub mod adapter;
pub mod state;
pub mod thread;
pub mod waits;
