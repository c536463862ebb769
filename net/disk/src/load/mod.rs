//! This module loads a journal or an RDB file into the lanes' stores. The calling thread reads and sorts, and the lanes
//! build their stores side by side. **Whatever the result is, the stores stay in their loading state until the caller calls
//! `Store::end_loading`.**
//!
//! | module | contents |
//! |---|---|
//! | `lanes` | running tasks on the lanes, and the memory limit |
//! | `records`, `effects` | the records of a journal, and sorting their effects by lane |
//! | `entries` | the entries of an RDB file |
//! | `progress` | reporting progress |
//! | `check` | verifying a file without loading it |

mod check;
mod effects;
mod entries;
mod lanes;
mod progress;
mod records;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;

use ringlane_base::Shard;
use ringlane_command::dump::file::Flavour;

use crate::journal::Chain;
use crate::{Host, Stopped};
use lanes::Lanes;

pub use check::{Report, check};

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The node belongs to a cluster, so it loads every key whatever its memory limit is.
    pub is_cluster: bool,
    pub databases: u8,
}

#[derive(Debug, Default)]
pub struct Loaded {
    pub keys: u64,
    /// The keys of an RDB file that had expired. Those of a journal count in `keys`, and expire after loading.
    pub expired_keys: u64,
    /// Keys that were left out or evicted for lack of memory. If there are any, the loaded journal must not be continued.
    pub skipped_keys: u64,
    /// Values and other data of modules, which were left out.
    pub module_values: u64,
    /// The server whose encodings an RDB file has.
    pub flavour: Option<Flavour>,
    /// The last `Record::Cluster`.
    pub cluster: Vec<u8>,
    /// For each layout and row, the last `Record::Replica`, also an empty one, with the last `Record::Advance` after it.
    pub replicas: BTreeMap<(u64, Shard), (Vec<u8>, Option<u64>)>,
}

#[derive(Clone, Debug)]
pub enum LoadError {
    /// The text names the file, the offset and the cause. The stores are empty again.
    Damaged(String),
    /// The file could not be read, or does not fit the settings. The text says why. The stores are empty again.
    Unusable(String),
    Stopped,
}

impl From<Stopped> for LoadError {
    fn from(_: Stopped) -> Self {
        Self::Stopped
    }
}

pub fn journal(chain: &Chain, host: &dyn Host, options: Options) -> Result<Loaded, LoadError> {
    Lanes::load(host, options, true, |lanes| {
        let loaded = records::load(chain, lanes)?;
        if !lanes.lack_protected_keys()? {
            return Ok(loaded);
        }
        tracing::warn!(
            "Some keys that were left out must not be evicted, so the journal is loaded again, beyond maxmemory if need be."
        );
        lanes.restart_without_limit()?;
        let loaded = records::load(chain, lanes)?;
        if lanes.lack_protected_keys()? {
            let reason = "the journal cannot be loaded, because the disk of cold-dir loses values";
            return Err(LoadError::Unusable(reason.to_owned()));
        }
        Ok(loaded)
    })
}

pub fn rdb(path: &Path, host: &dyn Host, options: Options) -> Result<Loaded, LoadError> {
    Lanes::load(host, options, false, |lanes| entries::load(path, lanes, options))
}
