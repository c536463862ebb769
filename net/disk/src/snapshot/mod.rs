//! This module writes RDB files.
//!
//! | file | contents |
//! |---|---|
//! | `stores` | a snapshot straight from stores that no longer change |
//! | `spool`, `replay` | the first and the second pass of a snapshot of a running server |
//! | `split` | dividing a shard that does not fit into the memory of the second pass |
//! | `history`, `long_value`, `router` | saving a value that does not fit either |
//! | `pieces`, `sequences` | the temporary files of all these |
//! | `scratch` | the memory that they may use |
//! | `output` | the options of a snapshot, and how its bytes reach the disk |
//! | `shards` | the text that says which shards a snapshot has |
//! | `files` | replacing a file durably, and files without a name |

mod files;
mod history;
mod long_value;
mod output;
mod pieces;
mod replay;
mod router;
mod scratch;
mod sequences;
mod shards;
mod split;
mod spool;
mod stores;
#[cfg(test)]
mod tests;

pub use files::{nameless_file, replace_file};
pub use output::Options;
pub(crate) use output::{CAPACITY_FIELD, LINEAGE_FIELD, SHARDS_FIELD};
pub use scratch::Control;
pub use shards::{format_shards, parse_shards};
pub use spool::Spool;
pub use stores::{stalled_error, write_stores};
