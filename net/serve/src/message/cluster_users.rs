//! This file follows the users in the Raft log. It installs them in the settings, from which all threads read them, and
//! knows whether they can be trusted and which version the lanes enforce.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use ringlane_base::LaneId;
use ringlane_cluster_core::interface::Published;
use ringlane_cluster_core::users::ClusterUsers;
use ringlane_settings::{LiveSettings, Settings};

/// A node's view of the users of its cluster.
pub struct SharedUsers {
    settings: OnceLock<Arc<Settings>>,
    /// The users that the settings have. It is None while the node replays the log. No lane takes this lock.
    installed: Mutex<Option<ClusterUsers>>,
    has_changed: Condvar,
    /// Whether the node has had a lease since it caught up with the log.
    is_confirmed: AtomicBool,
    version_at_start: AtomicU64,
    /// The version that each lane enforces.
    enforced: Vec<AtomicU64>,
}

impl SharedUsers {
    pub fn new(lanes: usize) -> Self {
        Self {
            settings: OnceLock::new(),
            installed: Mutex::default(),
            has_changed: Condvar::new(),
            is_confirmed: AtomicBool::new(false),
            version_at_start: AtomicU64::new(0),
            enforced: (0..lanes).map(|_| AtomicU64::new(0)).collect(),
        }
    }

    /// Names the settings in which users are installed. It must be called before the lanes start.
    pub fn attach(&self, settings: Arc<Settings>) {
        // A process has only one set of settings.
        let _ = self.settings.set(settings);
    }

    /// Installs the users of a table that is about to be published.
    pub(super) fn follow(&self, published: &Published) {
        let Some(settings) = self.settings.get() else { return };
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
        let (mut installed, current) = (self.installed(), published.current_users());
        if installed.as_ref() == current {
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
        *installed = current.cloned();
        self.has_changed.notify_all();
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

    /// The version that the node found when it caught up with the log. Older versions were already obsolete then.
    pub fn version_at_start(&self) -> u64 {
        self.version_at_start.load(SeqCst)
    }

    /// Waits until the users have another version than `known`, or for `timeout`. Returns them together with the
    /// settings that contain them, or None while the node replays the log.
    pub fn wait(
        &self,
        known: Option<u64>,
        timeout: Duration,
    ) -> Option<(ClusterUsers, Arc<LiveSettings>)> {
        let is_old = |users: &mut Option<ClusterUsers>| {
            users.as_ref().is_none_or(|users| Some(users.version()) == known)
        };
        let (installed, _) = self
            .has_changed
            .wait_timeout_while(self.installed(), timeout, is_old)
            .unwrap_or_else(PoisonError::into_inner);
        Some((installed.clone()?, self.settings.get()?.live()))
    }

    pub fn enforced_by(&self, lane: LaneId) -> u64 {
        self.enforced[lane.index()].load(SeqCst)
    }

    pub fn note_enforced(&self, lane: LaneId, version: u64) {
        self.enforced[lane.index()].store(version, SeqCst);
    }

    pub fn enforced_by_all(&self) -> u64 {
        self.enforced.iter().map(|version| version.load(SeqCst)).min().unwrap_or(0)
    }

    fn installed(&self) -> MutexGuard<'_, Option<ClusterUsers>> {
        self.installed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
