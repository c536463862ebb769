//! This file decides which directory holds a server's journal, so that servers which share `dir` never touch each other's.
//! `dir/journal` belongs to the first server that opens it, which records its file names there. A server with other names
//! has a directory that is called after them.

use std::fs::{self, File};
use std::io::{self, ErrorKind, Write};
use std::ops::Deref;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use ringlane_disk::journal::{self, Journal};
use ringlane_settings::StartSettings;
use tracing::warn;

const OWNER_FILE: &str = "owner";
const DEFAULT_NAMES: [&str; 3] = ["appendonlydir", "appendonly.aof", "dump.rdb"];

/// It dereferences to the journal's directory, which can change until `open` has succeeded.
#[derive(Clone, Debug)]
pub struct JournalPlace {
    common: PathBuf,
    /// The content of this server's `OWNER_FILE`. A cluster node has none, because it shares no directory.
    owner: Option<String>,
    has_default_names: bool,
    own: PathBuf,
    /// It is set once the server uses `own`.
    displaced: OnceLock<()>,
}

impl JournalPlace {
    pub fn of_node(directory: &Path) -> Self {
        let common = directory.join("journal");
        let (own, displaced) = (common.clone(), OnceLock::new());
        Self { common, owner: None, has_default_names: true, own, displaced }
    }

    /// Reads no file, so `choose` has to follow.
    pub fn of_standalone(start: &StartSettings) -> Self {
        let names = [&start.append_directory_name, &start.append_file_name, &start.rdb_file_name]
            .map(String::as_str);
        let [directory, log, snapshot] = names.map(|it| it.as_bytes().escape_ascii());
        Self {
            has_default_names: names == DEFAULT_NAMES,
            owner: Some(format!(
                "version 1\nappenddirname {directory}\nappendfilename {log}\ndbfilename {snapshot}\n"
            )),
            own: start.directory.join(format!("journal+{}", names.join("+"))),
            ..Self::of_node(&start.directory)
        }
    }

    /// Whether there is a directory that may be this server's.
    pub fn may_exist(&self) -> bool {
        self.common.exists() || self.own.exists()
    }

    /// Finds out which directory is this server's. It changes no file.
    pub fn choose(&self, is_append_only: bool) {
        let is_taken = match self.is_foreign() {
            Ok(Some(is_foreign)) => is_foreign,
            // Earlier releases recorded no owner. This server would not load such a journal, but set it aside.
            Ok(None) => !is_append_only && !self.has_default_names && journal::exists(self),
            Err(_) => false,
        };
        if is_taken || (self.owner.is_some() && self.own.is_dir()) {
            self.displaced.get_or_init(|| ());
        }
    }

    /// Locks the journal, and makes this server its owner. See `Journal::open`.
    pub fn open(&self) -> io::Result<Journal> {
        let opened = Journal::open(self);
        // Another server may have taken the directory since this one has started.
        match self.is_foreign() {
            Ok(Some(true)) if self.displaced.set(()).is_ok() => self.open(),
            Ok(Some(true)) => Err(io::Error::other("it belongs to a server with other file names")),
            Ok(Some(false) | None) => opened.inspect(|_| self.claim()),
            Err(error) => opened.and(Err(error)),
        }
    }

    /// Records this server as the owner unless there is one. The journal must be locked.
    pub fn claim(&self) {
        let (Some(owner), Ok(None)) = (&self.owner, self.is_foreign()) else { return };
        if let Err(error) = self.create(OWNER_FILE, owner) {
            warn!("The owner of the journal in {} cannot be recorded: {error}.", self.display());
        }
    }

    /// Whether this server stays away from a journal that may have been its own under an earlier release. Its first write
    /// outdates that journal, and must be followed by `open`, so that no later start claims it.
    pub fn avoids_unowned(&self) -> bool {
        self.displaced.get().is_some()
            && !self.own.exists()
            && !self.common.join(OWNER_FILE).exists()
    }

    /// The directories whose journals may have replaced this server's Redis log: its own, and the common one if its owner
    /// has the same log.
    pub fn successors_of_log(&self) -> impl Iterator<Item = &Path> {
        let log_names = |owner: &str| owner.lines().take(3).collect::<Vec<_>>().join("\n");
        let shares_log = self.displaced.get().is_some()
            && fs::read_to_string(self.common.join(OWNER_FILE))
                .is_ok_and(|it| Some(log_names(&it)) == self.owner.as_deref().map(log_names));
        std::iter::once(&**self).chain(shares_log.then_some(&*self.common))
    }

    /// Warns if this server is about to begin a journal beside that of another, which may be itself under earlier names.
    pub fn warn_if_displaced(&self) {
        if self.displaced.get().is_some() && journal::exists(&self.common) && !journal::exists(self)
        {
            let (common, own) = (self.common.display(), self.own.display());
            warn!(
                "The journal in {common} is not loaded, because it belongs to a server with another appenddirname, \
                 appendfilename or dbfilename. This server uses {own}. If {common}/{OWNER_FILE} has the names that this \
                 server had before, stop the server and remove that file and {own}."
            );
        }
    }

    /// Writes a small file beside those of the journal, unless it has this text already. A crash or a full disk can leave
    /// it empty.
    pub fn write_note(&self, name: &str, text: &str) {
        if fs::read(self.join(name)).is_ok_and(|it| it == text.as_bytes()) {
            return;
        }
        if let Err(error) = self.create(name, text) {
            warn!("{} cannot be written: {error}.", self.join(name).display());
        }
    }

    fn create(&self, name: &str, text: &str) -> io::Result<()> {
        let mut options = File::options();
        let mut file =
            options.write(true).create(true).truncate(true).mode(0o600).open(self.join(name))?;
        file.write_all(text.as_bytes()).and_then(|()| file.sync_data())
    }

    /// Whether the directory belongs to another server. None if it has no owner.
    fn is_foreign(&self) -> io::Result<Option<bool>> {
        let Some(owner) = &self.owner else { return Ok(Some(false)) };
        match fs::read(self.join(OWNER_FILE)) {
            Ok(text) => Ok((!text.is_empty()).then(|| text != owner.as_bytes())),
            Err(error) if is_missing(&error) => Ok(None),
            Err(error) => Err(error),
        }
    }
}

impl Deref for JournalPlace {
    type Target = Path;

    fn deref(&self) -> &Path {
        if self.displaced.get().is_some() { &self.own } else { &self.common }
    }
}

/// Whether there is a regular file at the path, or may be one that this process cannot see.
pub fn may_be_file(path: &Path) -> bool {
    path.metadata().map_or_else(|error| !is_missing(&error), |it| it.is_file())
}

pub fn is_missing(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::NotFound | ErrorKind::NotADirectory | ErrorKind::InvalidFilename
    )
}
