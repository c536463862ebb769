//! This module loads a journal or an RDB file into the lanes' stores. The calling thread reads and sorts, and the lanes
//! build their stores side by side. **Whatever the result is, the stores stay in their loading state until the caller calls
//! `Store::end_loading`.**
//!
//! | module | contents |
//! |---|---|
//! | `lanes` | running tasks on the lanes, and the memory limit |
//! | `records`, `effects` | the records of a journal, and sorting their effects by lane |
//! | `entries` | the entries of an RDB file |
//! | `head` | what an RDB file says about itself |
//! | `log`, `evicted` | the memory limit while a client replays Redis's log |
//! | `progress` | reporting progress |
//! | `check` | verifying a file without loading it |

mod check;
mod effects;
mod entries;
mod evicted;
mod head;
mod lanes;
mod log;
mod progress;
mod records;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::Path;

use ringlane_base::Shard;
use ringlane_command::dump::file::Flavour;

use crate::journal::{Chain, Damage};
use crate::{Host, Stopped};
use lanes::Lanes;

pub use check::{Report, Verified, check, verify_preamble, verify_rdb};
pub use head::{Head, head};
pub use log::{LogLoad, LogOptions, LogReplay, redis_log};

#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The node belongs to a cluster, so leaving out any key costs it full syncs.
    pub is_cluster: bool,
    pub databases: u8,
}

#[derive(Debug, Default)]
pub struct Loaded {
    pub keys: u64,
    /// The keys of an RDB file that had expired. Those of a journal count in `keys`, and expire after loading.
    pub expired_keys: u64,
    /// Keys that were left out or evicted for lack of memory.
    pub skipped_keys: u64,
    /// The stores exceed their limits a little, so a few keys will be evicted.
    pub is_crowded: bool,
    /// Keys that were left out, because they have types that Ringlane lacks.
    pub module_values: u64,
    /// Data of modules that belongs to no key was left out.
    pub has_module_data: bool,
    /// The server whose encodings an RDB file has.
    pub flavour: Option<Flavour>,
    /// The last `Record::Cluster`.
    pub cluster: Vec<u8>,
    /// For each layout and row, the last `Record::Replica`, also an empty one, with the last `Record::Advance` after it.
    pub replicas: BTreeMap<(u64, Shard), (Vec<u8>, Option<u64>)>,
}

#[derive(Clone, Debug)]
pub enum LoadError {
    /// The file's bytes are wrong. The text names the file, the offset and the cause. The stores are empty again.
    Damaged(String),
    /// The file could not be read, is too new, or does not fit the settings. The text says why. The stores are
    /// empty again.
    Unusable(String),
    Stopped,
}

impl From<Stopped> for LoadError {
    fn from(_: Stopped) -> Self {
        Self::Stopped
    }
}

impl From<Damage> for LoadError {
    fn from(damage: Damage) -> Self {
        let text = records::describe(&damage);
        if damage.is_corruption { Self::Damaged(text) } else { Self::Unusable(text) }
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
