//! This file loads the files of a standalone server into the node that bootstraps a cluster with their keys, and sets
//! them aside in the end. The control plane decides when (`cluster/control/src/node/adoption.rs`).

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use std::{fmt, io};

use ringlane_base::{Database, Millis};
use ringlane_cluster_copies::disk::Found;
use ringlane_cluster_core::Layout;
use ringlane_cluster_core::interface::StandaloneKeys;
use ringlane_disk::Host;
use ringlane_disk::journal;
use ringlane_settings::{Catalog, Settings};
use ringlane_store::Classes;
use tracing::info;

use crate::host;
use crate::node::Node;
use crate::start::old_snapshot::unused_name;
use crate::start::{self, Source};

/// How soon a rewrite of the journal is asked for again after a failure.
const REWRITE_AGAIN_MS: u64 = 5000;

/// What the names of the files say once they are set aside.
const REASON: &str = "adopted";

/// A node's part in `adopt-keys yes`.
pub struct Adoption {
    /// This node as the standalone server that it was.
    standalone: host::Server,
    /// The file with the keys, if this node supplies them.
    source: Option<Source>,
    configured_classes: Classes,
    rewrite: Mutex<Option<Rewrite>>,
}

/// A request to rewrite the node's journal.
#[derive(Clone, Copy)]
struct Rewrite {
    asked_at: Millis,
    /// The number of rewrites that had succeeded by then.
    count: u64,
}

impl fmt::Debug for Adoption {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Adoption").field("is_supplier", &self.is_donor()).finish_non_exhaustive()
    }
}

impl Adoption {
    /// The node supplies keys if it has the files of a standalone server and knows of no cluster.
    pub fn new(node: Arc<dyn Node>, settings: Arc<Settings>, knows_cluster: bool) -> Self {
        let standalone = host::Server::as_standalone(node, settings);
        let source = if knows_cluster { None } else { start::source(&standalone) };
        if !knows_cluster && source.is_none() {
            info!(
                "This node has no keys to adopt, because {} has no file that a standalone server with its settings would load.",
                standalone.paths.directory.display()
            );
        }
        let configured_classes = standalone.settings.live().classes.clone();
        Self { standalone, source, configured_classes, rewrite: Mutex::default() }
    }

    /// Loads the keys, if this node supplies them. It must be called before the node loads its own files.
    ///
    /// # Errors
    /// The server must be stopped, for this reason. The files are unchanged.
    pub fn load(&self) -> Result<(), String> {
        let server = &self.standalone;
        let path: &Path = match &self.source {
            None => return Ok(()),
            Some(Source::Journal) => &server.paths.journal,
            Some(Source::Rdb) => &server.paths.rdb,
            Some(Source::UnusedJournal) => {
                return Err(format!(
                    "adopt-keys would ignore the journal in {}, which may have the newest keys. Add `--appendonly yes` \
                     on all nodes, or move the journal away",
                    server.paths.journal.display()
                ));
            }
            Some(Source::RedisLog(path)) => {
                return Err(format!(
                    "adopt-keys cannot load Redis's append-only log {}. Start this server once without --join, so \
                     that it writes a journal, and then restart it with --join",
                    path.display()
                ));
            }
        };
        info!("This node will bootstrap a new cluster with the keys of {}.", path.display());
        let owners = Arc::new(server.owners().clone());
        server.disk().found.get_or_init(Found::supplied);
        if server.on_each_lane(move |lane, store| Found::prepare(store, lane, &owners)).is_err() {
            return Ok(());
        }
        start::load_unchanged(server).and_then(|()| self.check_databases(path)).map_err(|reason| {
            format!("{reason}. No cluster was bootstrapped; to begin one without these keys, omit adopt-keys")
        })
    }

    fn check_databases(&self, path: &Path) -> Result<(), String> {
        let cluster = self.standalone.settings.start().cluster;
        if cluster.is_some_and(|it| Layout::named(it.layout) == Some(Layout::Single)) {
            return Ok(());
        }
        let (sender, numbers) = flume::unbounded();
        // It fails only if the server stops, which then bootstraps no cluster.
        let _ = self.standalone.on_each_lane(move |_, store| {
            let used = (1..store.databases()).filter(|it| store.len(Database(*it)) > 0);
            let _ = sender.send(used.collect::<Vec<_>>());
        });
        let numbers: BTreeSet<u8> = numbers.try_iter().flatten().collect();
        if numbers.is_empty() {
            return Ok(());
        }
        let numbers: Vec<String> = numbers.iter().map(u8::to_string).collect();
        Err(format!(
            "{} has keys in database {}, but the layout spread has only database 0. Add `--layout single` on all \
             nodes, or start this server without --join and MOVE or delete those keys",
            path.display(),
            numbers.join(", ")
        ))
    }

    fn set_journal_aside(&self) -> io::Result<Option<PathBuf>> {
        let directory = &self.standalone.paths.journal;
        if !journal::exists(directory) {
            return Ok(None);
        }
        let _lock = directory.open()?;
        // Opening it may have shown that the journal is another server's.
        journal::exists(directory).then(|| journal::set_aside(directory, REASON)).transpose()
    }

    fn set_rdb_aside(&self) -> io::Result<Option<PathBuf>> {
        let paths = &self.standalone.paths;
        if !paths.rdb.is_file() {
            return Ok(None);
        }
        let place = unused_name(&paths.rdb, REASON);
        fs::rename(&paths.rdb, &place)?;
        // Some file systems cannot sync a directory.
        let _ = File::open(&paths.directory).and_then(|it| it.sync_all());
        Ok(Some(place))
    }
}

impl StandaloneKeys for Adoption {
    fn is_donor(&self) -> bool {
        self.source.is_some()
    }

    fn classes(&self) -> Option<Arc<[u8]>> {
        let settings = &self.standalone.settings;
        let (classes, regions) =
            (settings.live().classes.clone(), settings.configured_regions().clone());
        let catalog = Catalog { classes, regions };
        (catalog != Catalog::default()).then(|| catalog.encode().into())
    }

    fn discard(&self) {
        let host::Server { node, settings, .. } = &self.standalone;
        node.disk().found.get().into_iter().for_each(Found::withdraw_supply);
        node.scripts().forget_libraries();
        // This change cannot fail.
        let _ = settings.update_classes(|_| Ok(self.configured_classes.clone()));
        // The node's journal has begun with the libraries.
        self.write_journal();
        start::log_ignored(&self.standalone);
    }

    fn write_journal(&self) -> bool {
        if !self.standalone.settings.live().append_only {
            return true;
        }
        let (disk, now) = (self.standalone.disk(), self.standalone.now().steady);
        let mut rewrite = self.rewrite.lock().unwrap_or_else(PoisonError::into_inner);
        let rewrites = &mut disk.status().rewrites;
        if rewrite.is_some_and(|it| rewrites.count > it.count) {
            return true;
        }
        // A rewrite that is under way may have begun before the lanes had their replicas.
        if rewrites.since.is_none()
            && rewrite.is_none_or(|it| now.since(it.asked_at) >= REWRITE_AGAIN_MS)
        {
            rewrites.since = Some(now);
            *rewrite = Some(Rewrite { asked_at: now, count: rewrites.count });
            disk.wake_thread();
        }
        false
    }

    fn set_files_aside(&self) -> Result<(), String> {
        let paths = &self.standalone.paths;
        let failed = |path: &Path, error| {
            format!(
                "the cluster has adopted the keys, but {} cannot be set aside: {error}. Move it away, so that no \
                 later start loads its outdated keys",
                path.display()
            )
        };
        // A start prefers the journal, so the older snapshot must not be left without it.
        let rdb = self.set_rdb_aside().map_err(|error| failed(&paths.rdb, error))?;
        let journal = self.set_journal_aside().map_err(|error| failed(&paths.journal, error))?;
        for place in rdb.iter().chain(&journal) {
            info!(
                "The cluster has adopted the keys, and the standalone server's data is kept as {}.",
                place.display()
            );
        }
        Ok(())
    }
}
