//! This file finds the append-only files that Redis has left under this server's names, and records when a journal has taken
//! their place. It never changes them.

use std::fmt::Write;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::SystemTime;

use ringlane_settings::StartSettings;
use tracing::warn;

use super::journal_place::{JournalPlace, is_missing, may_be_file};

/// This file of the journal lists the files of the log that it has replaced. They are outdated even if the journal is gone.
/// If it is empty, as earlier releases wrote it, it stands for any log that is older than itself.
const MARKER_FILE: &str = "replaces-redis-log";

#[derive(Clone, Debug)]
pub struct RedisLog {
    name: String,
    directory: PathBuf,
    manifest: PathBuf,
    /// Redis before version 7 has only this file.
    single_file: PathBuf,
    /// The content of the marker, or None if the journal does not replace the log.
    replaced: OnceLock<Option<String>>,
}

/// The files of a log at one time. Sizes tell whether Redis has written since, and survive a copy of the directory.
pub struct Listing {
    text: String,
    /// None if all files are empty.
    modified: Option<SystemTime>,
}

impl RedisLog {
    pub fn new(directory: &Path, start: &StartSettings) -> Self {
        let (name, files) = (&start.append_file_name, directory.join(&start.append_directory_name));
        Self {
            name: name.clone(),
            manifest: files.join(format!("{name}.manifest")),
            single_file: directory.join(name),
            directory: files,
            replaced: OnceLock::new(),
        }
    }

    /// The manifest or the single file, also if it cannot be read.
    pub fn path(&self) -> Option<&Path> {
        [&self.manifest, &self.single_file]
            .map(PathBuf::as_path)
            .into_iter()
            .find(|it| may_be_file(it))
    }

    /// Returns `path`, unless the journal has replaced the log in its current state.
    pub fn unloaded(&self, journal: &JournalPlace) -> Option<&Path> {
        let mut markers = journal.successors_of_log().map(|it| it.join(MARKER_FILE));
        self.path().filter(|_| !markers.any(|marker| self.is_replaced(&marker)))
    }

    fn is_replaced(&self, marker: &Path) -> bool {
        match (fs::read(marker), self.list()) {
            (Err(error), _) => !is_missing(&error),
            (Ok(_), Err(_)) => true,
            (Ok(text), Ok(listing)) if text.is_empty() => {
                listing.modified <= marker.metadata().and_then(|it| it.modified()).ok()
            }
            (Ok(text), Ok(listing)) => text == listing.text.as_bytes(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.list().is_ok_and(|it| it.modified.is_none())
    }

    /// Lists the files that are not empty, because Redis may add an empty one whenever it starts.
    pub fn list(&self) -> io::Result<Listing> {
        let mut paths = vec![self.single_file.clone()];
        if self.path() == Some(&self.manifest) {
            let entries = self.directory.read_dir()?.map(|entry| Ok(entry?.path()));
            paths = entries.collect::<io::Result<_>>()?;
            paths.sort_unstable();
        }
        let mut listing = Listing { text: "version 1\n".to_owned(), modified: None };
        for path in paths {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if self.is_part(&name)
                && let Some(metadata) = Some(path.metadata()?).filter(|it| it.len() > 0)
            {
                let _ = writeln!(listing.text, "{} {}", metadata.len(), name.escape_default());
                listing.modified = listing.modified.max(metadata.modified().ok());
            }
        }
        Ok(listing)
    }

    /// Redis calls the files NAME.NUMBER.base.rdb, NAME.NUMBER.base.aof and NAME.NUMBER.incr.aof, or NAME after an upgrade.
    fn is_part(&self, name: &str) -> bool {
        let Some(rest) = name.strip_prefix(&self.name) else { return false };
        matches!(rest.split('.').collect::<Vec<_>>()[..], [""] | ["", _, "base" | "incr", _])
    }

    /// Warns if there is no log under this server's names, but their directory has other files.
    pub fn warn_of_other_names(&self) {
        if self.path().is_none()
            && self.directory.read_dir().is_ok_and(|mut it| it.next().is_some())
        {
            warn!(
                "The files in {} are not loaded, because {} is missing. If they belong to this server, correct \
                 appendfilename.",
                self.directory.display(),
                self.manifest.display()
            );
        }
    }

    /// Notes that the stores have the keys of the log as it was listed, or newer ones.
    pub fn note_loaded(&self, listing: io::Result<Listing>) {
        self.replaced.get_or_init(|| Some(listing.map_or_default(|it| it.text)));
    }

    /// Notes that the start has not loaded the log. It has no effect after `note_loaded`.
    pub fn note_not_loaded(&self) {
        self.replaced.get_or_init(|| None);
    }

    /// Records that the journal, which is complete, replaces the log, unless the start has failed to load that.
    pub fn mark(&self, journal: &JournalPlace) {
        let replaced = self.replaced.get_or_init(|| {
            // A client has turned `appendonly` on, which in Redis too replaces the log with the present keys.
            let path = self.unloaded(journal)?.display();
            warn!("The new journal takes the place of {path}, which was not loaded and is now outdated.");
            Some(self.list().map_or_default(|it| it.text))
        });
        if let Some(text) = replaced {
            journal.write_note(MARKER_FILE, text);
        }
    }
}
