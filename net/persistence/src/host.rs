//! This file shows the server to `net/disk`, and knows where its files are.

use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use flume::SendTimeoutError;
use ringlane_base::{LaneId, Now, Owners};
use ringlane_disk::{Host, Stopped, Task};
use ringlane_io::clock;
use ringlane_settings::{Catalog, Settings, StartSettings};
use ringlane_store::{ClassUses, Classes, Store, TaskStatus};

use crate::node::Node;
use crate::shared::SharedDisk;
use crate::start::journal_place::{JournalPlace, may_be_file};
use crate::start::old_snapshot::OldSnapshot;
use crate::start::redis_log::RedisLog;

/// How often a thread that waits for a lane checks whether the server stops.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Where a server's files are.
#[derive(Clone, Debug)]
pub struct Paths {
    pub directory: PathBuf,
    pub rdb: PathBuf,
    pub journal: JournalPlace,
    pub redis_log: RedisLog,
}

impl Paths {
    /// The paths of a cluster node with this directory.
    pub fn of_node(directory: PathBuf, start: &StartSettings) -> Self {
        Self::new(JournalPlace::of_node(&directory), directory, start)
    }

    /// The paths that a standalone server with these settings has.
    pub fn of_standalone(start: &StartSettings) -> Self {
        Self::new(JournalPlace::of_standalone(start), start.directory.clone(), start)
    }

    fn new(journal: JournalPlace, directory: PathBuf, start: &StartSettings) -> Self {
        let (rdb, redis_log) =
            (directory.join(&start.rdb_file_name), RedisLog::new(&directory, start));
        Self { directory, rdb, journal, redis_log }
    }

    /// Whether there may be a snapshot or a journal. It reads no file, because clients cannot be told to wait yet.
    pub fn has_files(&self) -> bool {
        self.journal.may_exist() || may_be_file(&self.rdb)
    }
}

pub struct Server {
    pub node: Arc<dyn Node>,
    pub settings: Arc<Settings>,
    pub paths: Paths,
    pub old_snapshot: Arc<OldSnapshot>,
    is_cluster: bool,
    owners: Arc<Owners>,
    configured_classes: Classes,
    /// The classes that the journal of a cluster's node had.
    loaded_classes: Mutex<Classes>,
    /// The lineage of a standalone server's data.
    lineage: OnceLock<String>,
    cold_bytes: u64,
}

impl Server {
    pub fn new(node: Arc<dyn Node>, settings: Arc<Settings>, paths: Paths) -> Self {
        paths.journal.choose(settings.live().append_only);
        let owners = if node.is_cluster() {
            Arc::new(Owners::in_runs(node.lanes() as u16))
        } else {
            node.owners()
        };
        Self {
            old_snapshot: Arc::new(OldSnapshot::new(&paths.rdb)),
            is_cluster: node.is_cluster(),
            configured_classes: settings.live().classes.clone(),
            loaded_classes: Mutex::default(),
            lineage: OnceLock::new(),
            cold_bytes: settings.start().cold.map_or(0, |it| it.bytes),
            node,
            settings,
            paths,
            owners,
        }
    }

    /// Shows a cluster node as the standalone server that has its settings, so that it can load that server's files.
    pub fn as_standalone(node: Arc<dyn Node>, settings: Arc<Settings>) -> Self {
        let paths = Paths::of_standalone(&settings.start());
        Self { is_cluster: false, ..Self::new(node, settings, paths) }
    }

    /// Names the history of the data, and changes whenever data is lost at a restart. A standalone server continues only the
    /// lineage of its journal. That of a cluster ends when a shard begins empty.
    pub fn lineage(&self) -> String {
        let Some(table) = self.node.table() else {
            return self.lineage.get_or_init(|| format!("{:016x}", fastrand::u64(..))).clone();
        };
        let born = table.table.rows().map(|(_, row)| row.born.0).max().unwrap_or(0);
        let id: Vec<_> = table.cluster_id.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{}-{born}", id.concat())
    }

    /// The bytes that the settings allow for keys, in memory and in the cold files.
    pub fn capacity_bytes(&self) -> u64 {
        self.settings.live().maxmemory.map_or(u64::MAX, |it| it.saturating_add(self.cold_bytes))
    }

    pub fn continue_lineage(&self, lineage: String) {
        self.lineage.get_or_init(|| lineage);
    }

    /// Whether a file has brought function libraries or classes to a standalone server.
    pub fn has_loaded_definitions(&self) -> bool {
        self.node.scripts().library_counts().libraries > 0
            || self.settings.live().classes != self.configured_classes
    }

    /// Records beside the locked journal, which has just been completed, whose it is and what it replaces.
    pub fn note_complete_journal(&self) {
        self.paths.journal.claim();
        if !self.is_cluster {
            self.paths.redis_log.mark(&self.paths.journal);
        }
    }

    /// The classes that a journal records. In a cluster they only tell a load what to compress and how to fold
    /// tombstones, since the table comes later.
    pub fn journal_classes(&self) -> Classes {
        if !self.node.is_cluster() {
            return self.settings.live().classes.clone();
        }
        let catalog = self
            .node
            .table()
            .filter(|it| it.table.classes().0 > 0)
            .and_then(|it| Catalog::decode(it.table.classes().1).ok());
        let classes = catalog.map_or_else(
            || self.loaded_classes.lock().unwrap_or_else(PoisonError::into_inner).clone(),
            |it| it.classes,
        );
        let is_needed =
            classes.uses(ClassUses::REGIONS) || classes.all().iter().any(|it| it.is_compressed);
        if is_needed { classes } else { Classes::default() }
    }

    pub fn is_cluster(&self) -> bool {
        self.is_cluster
    }

    /// Has every lane do something after its earlier tasks, and waits for that.
    pub fn on_each_lane(
        &self,
        work: impl Fn(LaneId, &mut Store) + Clone + Send + 'static,
    ) -> Result<(), Stopped> {
        let (pending, ended) = flume::bounded::<()>(0);
        for lane in (0..self.lanes()).map(LaneId) {
            let (work, mut pending) = (work.clone(), Some(pending.clone()));
            self.run(
                lane,
                Box::new(move |store| {
                    work(lane, store);
                    pending.take();
                    TaskStatus::Done
                }),
            )?;
        }
        drop(pending);
        // It fails when the last sender has gone.
        let _ = ended.recv();
        Ok(())
    }

    pub fn disk(&self) -> &SharedDisk {
        self.node.disk()
    }
}

impl Host for Server {
    fn lanes(&self) -> u16 {
        self.node.lanes() as u16
    }

    fn owners(&self) -> &Owners {
        &self.owners
    }

    fn now(&self) -> Now {
        clock::now()
    }

    fn maxmemory(&self) -> Option<u64> {
        self.settings.live().maxmemory
    }

    fn scratch_bytes(&self) -> Arc<AtomicUsize> {
        Arc::clone(&self.disk().spool.scratch_bytes)
    }

    fn run(&self, lane: LaneId, mut task: Task) -> Result<(), Stopped> {
        while self.node.is_serving() || !self.disk().is_loading() {
            match self.disk().lines[lane.index()].tasks.0.send_timeout(task, CHECK_INTERVAL) {
                Ok(()) => {
                    self.node.wake_disk_waiters();
                    return Ok(());
                }
                Err(SendTimeoutError::Timeout(again)) => task = again,
                Err(SendTimeoutError::Disconnected(_)) => break,
            }
        }
        Err(Stopped)
    }

    fn load_library_update(&self, update: &[u8]) -> Result<(), String> {
        self.node
            .interpreter()
            .apply_update(update)
            .then_some(())
            .ok_or_else(|| "a function library is malformed".to_owned())
    }

    fn load_library(&self, source: &[u8]) -> Result<(), String> {
        self.node
            .interpreter()
            .restore_library(source)
            .then_some(())
            .ok_or_else(|| "a function library has no valid first line".to_owned())
    }

    fn load_classes(&self, loaded: &Classes) {
        if self.is_cluster() {
            let classes = loaded.clone();
            *self.loaded_classes.lock().unwrap_or_else(PoisonError::into_inner) = loaded.clone();
            // It cannot fail, unless the server stops.
            let _ = self.on_each_lane(move |_, store| store.set_classes(&classes));
            return;
        }
        let mut classes = self.configured_classes.clone();
        for class in loaded
            .all()
            .iter()
            .filter(|it| self.configured_classes.named(it.name().as_bytes()).is_none())
        {
            match classes.with(class.clone()) {
                Ok(more) => classes = more,
                Err(reason) => {
                    tracing::warn!("The saved class {} is left out: {reason}.", class.name());
                }
            }
        }
        // Neither can fail, unless the server stops.
        let _ = self.settings.update_classes(|_| Ok(classes.clone()));
        let _ = self.on_each_lane(move |_, store| store.set_classes(&classes));
    }

    fn forget_definitions(&self) {
        // A cluster node also has libraries from the other nodes, which do not send them again.
        if !self.is_cluster {
            self.node.scripts().forget_libraries();
        }
        self.load_classes(&Classes::default());
    }

    fn note_progress(&self, loaded: u64, total: u64) {
        let mut status = self.disk().status();
        (status.loaded_bytes, status.total_bytes) = (loaded, total);
    }
}
