//! This module holds the operations for cold values.
//!
//! | File | Contents |
//! |---|---|
//! | `file.rs` | setting up the file, its jobs and its status |
//! | `spill.rs` | moving one value to the file or back |
//! | `evict.rs` | what eviction does when there is a file |
//! | `fetch.rs` | tickets, and reading cold values |
//! | `compact.rs` | emptying extents, and buffers that could not be written |

pub mod compact;
pub mod evict;
pub mod fetch;
pub mod file;
pub mod spill;
