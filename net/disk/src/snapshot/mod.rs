//! This module writes RDB files.
//!
//! | file | contents |
//! |---|---|
//! | `stores` | a snapshot straight from stores that no longer change |
//! | `spool` | a snapshot of a running server, in two passes |
//! | `shard_file` | the file between those passes |
//! | `output` | the options of a snapshot, and how its bytes reach the disk |
//! | `shards` | the text that says which shards a snapshot has |
//! | `files` | replacing a file durably, and files without a name |

mod files;
mod output;
mod shard_file;
mod shards;
mod spool;
mod stores;
#[cfg(test)]
mod tests;

pub use files::{nameless_file, replace_file};
pub use output::Options;
pub(crate) use output::{CAPACITY_FIELD, LINEAGE_FIELD, SHARDS_FIELD};
pub use shards::{format_shards, parse_shards};
pub use spool::{Control, Spool};
pub use stores::{stalled_error, write_stores};
