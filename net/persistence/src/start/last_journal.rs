//! This file protects the journal of a cluster node while it may hold the last copy of some keys.

use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringlane_cluster_core::durable::may_need_journal;
use ringlane_disk::journal::{self, Chain};
use tracing::warn;

use crate::host::Server;
use crate::shared::Problem;

/// How often a node that cannot load its journal looks at the shard table.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Waits until no shard depends on a journal that cannot be loaded. The node takes no replicas meanwhile, because it is
/// still in the stage of loading. Returns false if it was told to stop.
pub(super) fn wait_until_needless(server: &Server, reason: &str) -> bool {
    let text = format!(
        "{reason}. The journal stays in place, and this node takes no replicas, while a shard lists it as in sync. \
         Remove the cause and restart the node, or give up its keys with `damaged-files set-aside`."
    );
    let disk = server.disk();
    disk.report(Problem::Journal, &text);
    disk.has_load_failed.store(true, Ordering::SeqCst);
    while server.node.table().is_none_or(|it| may_need_journal(&it.table, it.me)) {
        if !server.node.is_serving() {
            return false;
        }
        std::thread::sleep(POLL_INTERVAL);
    }
    disk.status().problems.remove(&Problem::Journal);
    true
}

/// The files that a cluster node has loaded, until the shard table shows whether their replicas count.
#[derive(Default)]
pub struct LoadedFiles(Vec<PathBuf>);

impl LoadedFiles {
    pub fn of(chain: &Chain) -> Self {
        Self(chain.paths())
    }

    /// Keeps the files under other names if the lanes drop replicas of another cluster, or of a shard that has begun empty.
    /// It must be called before a rewrite deletes them, which the lanes cannot finish without such a table.
    ///
    /// # Errors
    /// They cannot be kept, so the node must stop.
    pub fn keep_if_disowned(&mut self, server: &Server) -> Result<(), String> {
        let Some(found) = server.disk().found.get().filter(|_| !self.0.is_empty()) else {
            return Ok(());
        };
        let Some(table) = server.node.table().filter(|it| found.can_begin(it)) else {
            return Ok(());
        };
        let (files, directory) = (std::mem::take(&mut self.0), &server.paths.journal);
        if !found.has_disowned(&table) {
            return Ok(());
        }
        let what = format!(
            "The journal in {} has keys of another cluster, or of shards that have since begun empty",
            directory.display()
        );
        let place = journal::keep_files(directory, &files, "outdated").map_err(|error| {
            format!("{what}, and cannot be kept under another name: {error}. Move it away.")
        })?;
        warn!(
            "{what}. They are dropped, and the journal is kept in {}, which a standalone server can load. Delete it once \
             you no longer need it.",
            place.display()
        );
        Ok(())
    }
}
