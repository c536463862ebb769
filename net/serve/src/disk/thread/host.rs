//! This file shows the server to `net/disk`, and knows where its files are.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use flume::SendTimeoutError;
use ringlane_base::{LaneId, Now, Owners};
use ringlane_disk::{Host, Stopped, Task};
use ringlane_script::LaneScripts;
use ringlane_settings::{Catalog, Settings, StartSettings};
use ringlane_store::{Classes, Store, TaskStatus};

use crate::io::clock;
use crate::lane::state::SCRIPT_CLOCKS;
use crate::message::shared::{Running, Shared};

/// How often a thread that waits for a lane checks whether the server stops.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Where a server's files are.
#[derive(Clone, Debug)]
pub struct Paths {
    pub directory: PathBuf,
    pub rdb: PathBuf,
    pub journal: PathBuf,
    /// Redis's directory of append-only files, and its single file before version 7.
    redis_logs: [PathBuf; 2],
}

impl Paths {
    pub fn new(directory: PathBuf, start: &StartSettings) -> Self {
        Self {
            rdb: directory.join(&start.rdb_file_name),
            journal: directory.join("journal"),
            redis_logs: [&start.append_directory_name, &start.append_file_name]
                .map(|it| directory.join(it)),
            directory,
        }
    }

    /// This file says that a journal has taken the place of Redis's log, which is outdated even if the journal is gone.
    pub fn redis_log_marker(&self) -> PathBuf {
        self.journal.join("replaces-redis-log")
    }

    pub fn redis_log(&self) -> Option<&PathBuf> {
        if self.redis_log_marker().exists() {
            return None;
        }
        let has_files = |path: &PathBuf| path.read_dir().is_ok_and(|mut it| it.next().is_some());
        self.redis_logs.iter().find(|path| path.is_file() || has_files(path))
    }
}

pub struct Server {
    pub shared: Arc<Shared>,
    pub settings: Arc<Settings>,
    pub paths: Paths,
    owners: Arc<Owners>,
    configured_classes: Classes,
    /// The classes that the journal of a cluster's node had.
    loaded_classes: Mutex<Classes>,
}

impl Server {
    pub fn new(shared: Arc<Shared>, settings: Arc<Settings>, paths: Paths) -> Self {
        let owners = match shared.cluster_state {
            Some(_) => Arc::new(Owners::in_runs(shared.lanes() as u16)),
            None => Arc::clone(&shared.owners),
        };
        Self {
            configured_classes: settings.live().classes.clone(),
            loaded_classes: Mutex::default(),
            shared,
            settings,
            paths,
            owners,
        }
    }

    /// The classes that a journal records. In a cluster they only tell a load what to compress, since the table comes later.
    pub fn journal_classes(&self) -> Classes {
        let Some(cluster) = &self.shared.cluster_state else {
            return self.settings.live().classes.clone();
        };
        let catalog = cluster
            .newer_than(0)
            .filter(|it| it.table.classes().0 > 0)
            .and_then(|it| Catalog::decode(it.table.classes().1).ok());
        let classes = catalog.map_or_else(
            || self.loaded_classes.lock().unwrap_or_else(PoisonError::into_inner).clone(),
            |it| it.classes,
        );
        if classes.all().iter().any(|it| it.is_compressed) { classes } else { Classes::default() }
    }

    pub fn is_cluster(&self) -> bool {
        self.shared.cluster_state.is_some()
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

    fn scripts(&self) -> LaneScripts {
        LaneScripts::new(Arc::clone(&self.shared.scripts), SCRIPT_CLOCKS)
    }
}

impl Host for Server {
    fn lanes(&self) -> u16 {
        self.shared.lanes() as u16
    }

    fn owners(&self) -> &Owners {
        &self.owners
    }

    fn now(&self) -> Now {
        clock::now()
    }

    fn run(&self, lane: LaneId, mut task: Task) -> Result<(), Stopped> {
        while self.shared.running() == Running::Serving || !self.shared.disk.is_loading() {
            match self.shared.disk.lines[lane.index()].tasks.0.send_timeout(task, CHECK_INTERVAL) {
                Ok(()) => {
                    self.shared.wake_disk_waiters();
                    return Ok(());
                }
                Err(SendTimeoutError::Timeout(again)) => task = again,
                Err(SendTimeoutError::Disconnected(_)) => break,
            }
        }
        Err(Stopped)
    }

    fn load_library_news(&self, news: &[u8]) -> Result<(), String> {
        self.scripts()
            .hear(news)
            .then_some(())
            .ok_or_else(|| "a function library is malformed".to_owned())
    }

    fn load_library(&self, source: &[u8]) -> Result<(), String> {
        self.scripts()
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
        self.shared.scripts.forget_libraries();
        self.load_classes(&Classes::default());
    }

    fn note_progress(&self, loaded: u64, total: u64) {
        let mut status = self.shared.disk.status();
        (status.loaded_bytes, status.total_bytes) = (loaded, total);
    }
}
