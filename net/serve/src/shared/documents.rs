//! This file follows the documents in the Raft log. It installs the users and the cluster-wide settings in the node's settings,
//! from which all threads read them. It knows whether the users can be trusted, and which versions the lanes enforce.

mod settings;

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use ringlane_base::LaneId;
use ringlane_cluster_core::documents::Document;
use ringlane_cluster_core::interface::Published;
use ringlane_cluster_core::settings::SettingsUpdate;
use ringlane_settings::{LiveSettings, Settings};

use self::settings::PendingSettings;

/// A table that records this start of the node, and the settings in which its users are installed.
pub struct Installed {
    pub published: Arc<Published>,
    pub live: Arc<LiveSettings>,
    /// The cluster-wide settings of this node that the table lacks.
    pub pending_settings: Option<SettingsUpdate>,
}

/// A node's view of the documents of its cluster.
pub struct SharedDocuments {
    settings: OnceLock<Arc<Settings>>,
    /// The table whose users the settings have. It is None while the node replays the log. No lane takes this lock.
    installed: Mutex<Option<Arc<Published>>>,
    has_changed: Condvar,
    /// Whoever needs both locks takes `installed` first.
    pending: Mutex<PendingSettings>,
    /// Whether the node has had a lease since it caught up with the log.
    is_confirmed: AtomicBool,
    version_at_start: AtomicU64,
    /// The version of each document that each lane enforces.
    enforced: Vec<[AtomicU64; Document::COUNT]>,
}

impl SharedDocuments {
    pub fn new(lanes: usize) -> Self {
        Self {
            settings: OnceLock::new(),
            installed: Mutex::default(),
            has_changed: Condvar::new(),
            pending: Mutex::default(),
            is_confirmed: AtomicBool::new(false),
            version_at_start: AtomicU64::new(0),
            enforced: (0..lanes).map(|_| Default::default()).collect(),
        }
    }

    /// Names the settings in which documents are installed. It must be called before the lanes start.
    pub fn attach(&self, settings: Arc<Settings>) {
        *self.pending() = PendingSettings::new(&settings);
        // A process has only one set of settings.
        let _ = self.settings.set(settings);
    }

    /// Installs the documents of a table that is about to be published.
    pub(super) fn follow(&self, published: &Arc<Published>) {
        let Some(settings) = self.settings.get() else { return };
        let mut installed = self.installed();
        self.install_users(published, installed.as_deref(), settings);
        *installed = published.current_users().map(|_| Arc::clone(published));
        self.pending()
            .follow(installed.as_ref().and_then(|it| it.table.settings().copied()), settings);
        self.has_changed.notify_all();
    }

    fn install_users(
        &self,
        published: &Published,
        before: Option<&Published>,
        settings: &Settings,
    ) {
        // A new cluster begins with this node's own users, by which it may go on admitting clients.
        let logged = published.table.users();
        let are_own = || {
            settings.configured_users().is_some()
                && settings.differing_users(logged.iter()).is_empty()
        };
        if logged.version() > 0
            && !settings.expects_cluster_users()
            && (logged.version() > 1 || self.is_confirmed.load(SeqCst) || !are_own())
        {
            settings.expect_cluster_users();
        }
        let current = published.current_users();
        if before.map(|it| it.table.users()) == current {
            return;
        }
        if let Some(users) = current {
            if !self.is_confirmed.load(SeqCst) {
                self.version_at_start.store(users.version(), SeqCst);
            }
            for error in settings.adopt_users(users.version(), users.iter()) {
                tracing::error!("A user of the cluster is disabled on this node: {error}");
            }
        } else {
            self.is_confirmed.store(false, SeqCst);
        }
    }

    /// Notes that the node has a lease.
    pub(super) fn confirm(&self) {
        self.is_confirmed.store(self.installed().is_some(), SeqCst);
    }

    /// It is false while the node's users may include revoked passwords.
    pub fn may_authenticate(&self) -> bool {
        self.is_confirmed.load(SeqCst)
            || !self.settings.get().is_some_and(|it| it.expects_cluster_users())
    }

    /// The version of the users that the node found when it caught up with the log. Older versions were already obsolete then.
    pub fn users_version_at_start(&self) -> u64 {
        self.version_at_start.load(SeqCst)
    }

    /// Waits until a document has another version than `known`, or for `timeout`. Returns None while the node replays the log.
    pub fn wait(
        &self,
        document: Document,
        known: Option<u64>,
        timeout: Duration,
    ) -> Option<Installed> {
        let is_old = |installed: &mut Option<Arc<Published>>| {
            installed.as_ref().is_none_or(|it| Some(document.version(&it.table)) == known)
        };
        let (installed, _) = self
            .has_changed
            .wait_timeout_while(self.installed(), timeout, is_old)
            .unwrap_or_else(PoisonError::into_inner);
        Some(Installed {
            published: installed.clone()?,
            live: self.settings.get()?.live(),
            pending_settings: self.pending_settings(),
        })
    }

    /// Takes the cluster-wide values of a CONFIG SET that has succeeded. Returns whether there were any.
    pub fn accept_settings(&self, pairs: &[(&str, &str)]) -> bool {
        self.settings.get().is_some_and(|settings| self.pending().accept(pairs, settings))
    }

    /// The change that gives the Raft log the cluster-wide settings which only this node has.
    pub fn pending_settings(&self) -> Option<SettingsUpdate> {
        self.pending().update()
    }

    pub fn enforced_by(&self, lane: LaneId, document: Document) -> u64 {
        self.enforced[lane.index()][document as usize].load(SeqCst)
    }

    /// Returns whether the version that all lanes enforce may have changed.
    pub fn note_enforced(&self, lane: LaneId, document: Document, version: u64) -> bool {
        let before = self.enforced[lane.index()][document as usize].swap(version, SeqCst);
        before != version && self.enforced_by_all(document) != before
    }

    pub fn enforced_by_all(&self, document: Document) -> u64 {
        self.enforced.iter().map(|lane| lane[document as usize].load(SeqCst)).min().unwrap_or(0)
    }

    fn pending(&self) -> MutexGuard<'_, PendingSettings> {
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn installed(&self) -> MutexGuard<'_, Option<Arc<Published>>> {
        self.installed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
