//! This module finds the seeds in which a running node's configuration differs from its cluster. The configuration is
//! what the node would read if it restarted now, so a thread reads the files again whenever they change.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};
use std::{fs, io, thread};

use ringlane_cluster_control::Topology;
use ringlane_settings::{Catalog, RECEIPTS, Settings, Sources};

use super::seeds::{DEFAULT_USER, Seeds};

/// How often the thread checks whether a file has changed.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

pub struct Unapplied {
    state: Mutex<State>,
    /// Whether the node was started with classes, and with users. It offers these to a cluster that has none.
    offers: [bool; 2],
}

struct State {
    seeds: Seeds,
    /// The last result, and what the cluster had then. Comparing many users takes too long to repeat it.
    known: Option<(ClusterVersion, Vec<String>)>,
}

#[derive(PartialEq, Eq)]
struct ClusterVersion {
    classes: u64,
    users: u64,
    /// Until the Raft log holds this user, it changes without a new version.
    default_user: Vec<u8>,
    copies: u8,
    layout: &'static str,
}

impl Unapplied {
    /// Takes settings that have just been loaded.
    pub fn new(settings: &Settings) -> Self {
        let offers =
            [!settings.live().classes.all().is_empty(), settings.configured_users().is_some()];
        Self {
            state: Mutex::new(State { seeds: Seeds::configured(settings), known: None }),
            offers,
        }
    }

    /// Follows the settings file and the ACL file, if there is either.
    pub fn watch(self: &Arc<Self>, settings: &Settings, mut sources: Sources) -> io::Result<()> {
        let files: Vec<PathBuf> =
            sources.path.iter().cloned().chain(settings.start().acl_file).collect();
        if files.is_empty() {
            return Ok(());
        }
        let (this, machine) = (Arc::clone(self), settings.machine().clone());
        let mut read = move || {
            if let Some(path) = &sources.path {
                sources.file = fs::read(path).ok()?;
            }
            let settings = Settings::load_for_client(machine.clone(), &sources).ok()?;
            Some(Seeds::configured(&settings.with_acl_file().ok()?))
        };
        let follow = move || {
            let mut seen = Vec::new();
            loop {
                thread::sleep(CHECK_INTERVAL);
                let stamps: Vec<_> = files.iter().map(stamp).collect();
                // A file that cannot be read may be in the middle of an edit, so its last contents still count.
                if std::mem::replace(&mut seen, stamps) != seen
                    && let Some(seeds) = read()
                {
                    *this.state() = State { seeds, known: None };
                }
            }
        };
        thread::Builder::new().name("settings-files".to_owned()).spawn(follow).map(drop)
    }

    /// See `LiveOptions::unapplied`. `settings` are those of the running node.
    pub fn find(&self, table: &Topology, settings: &Settings) -> Vec<String> {
        if !table.has_begun() {
            return Vec::new();
        }
        let (live, (classes_version, catalog)) = (settings.live(), table.classes());
        let version = ClusterVersion {
            classes: classes_version,
            users: table.users().version(),
            default_user: live.users.default_user().line(),
            // Unlike the table, this already has a value that the node is still proposing.
            copies: live.copies,
            layout: table.layout().current().name(),
        };
        let mut state = self.state();
        if let Some((_, summaries)) = state.known.as_ref().filter(|(known, _)| *known == version) {
            return summaries.clone();
        }
        let logged = table.users().iter().filter(|(name, _)| *name != RECEIPTS);
        let (users, _) = live.users.with_encoded(0, logged);
        let shares_default = table.users().iter().any(|(name, _)| name == DEFAULT_USER);
        let own_default = (!shares_default).then(|| version.default_user.clone());
        let mut differences = state.seeds.differences(&Seeds::new(
            Catalog::decode(catalog).unwrap_or_default().classes.all(),
            users.iter().map(|user| user.line()).chain(own_default),
            Some(version.copies.to_string()),
            Some(version.layout.to_owned()),
        ));
        let [offers_classes, offers_users] = self.offers;
        if offers_classes && version.classes == 0 {
            differences.classes.clear();
        }
        if offers_users && version.users == 0 {
            differences.users.clear();
        }
        state.known.insert((version, differences.summaries())).1.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl std::fmt::Debug for Unapplied {
    /// Leaves the seeds out, because they contain the hashes of passwords.
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Unapplied").finish_non_exhaustive()
    }
}

fn stamp(path: &PathBuf) -> Option<(SystemTime, u64)> {
    let metadata = fs::metadata(path).ok()?;
    Some((metadata.modified().ok()?, metadata.len()))
}
