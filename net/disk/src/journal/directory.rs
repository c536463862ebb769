//! This module names the files of a journal, decides which of them count, and removes the others.

use std::ffi::OsStr;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringlane_journal::{Cause, FILE_HEADER_BYTES, FileReader};

use super::disk::{Disk, RealDisk};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The file's copy of all keys is unfinished.
    Partial,
    /// The file replaces all older ones.
    Complete,
    /// The file and all older ones are being removed.
    Removed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Name {
    pub number: u64,
    pub kind: Kind,
}

impl Name {
    pub fn parse(text: &OsStr) -> Option<Self> {
        let text = text.to_str()?;
        let number = text.split_once('.')?.0.parse().ok()?;
        let names =
            [Kind::Partial, Kind::Complete, Kind::Removed].map(|kind| Self { number, kind });
        names.into_iter().find(|name| name.text() == text)
    }

    pub fn text(self) -> String {
        let extension = match self.kind {
            Kind::Partial => "partial",
            Kind::Complete => "journal",
            Kind::Removed => "removed",
        };
        format!("{:08}.{extension}", self.number)
    }
}

#[derive(Clone)]
pub struct Directory {
    disk: Arc<dyn Disk>,
    path: PathBuf,
}

impl Directory {
    pub fn new(disk: Arc<dyn Disk>, path: &Path) -> Self {
        Self { disk, path: path.into() }
    }

    pub fn real(path: &Path) -> Self {
        Self::new(Arc::new(RealDisk), path)
    }

    pub fn disk(&self) -> &dyn Disk {
        &*self.disk
    }

    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn path_of(&self, name: Name) -> PathBuf {
        self.path.join(name.text())
    }

    pub fn sync(&self) -> io::Result<()> {
        self.disk.sync_directory(&self.path)
    }

    /// Whether someone has removed the whole directory.
    pub fn is_missing(&self) -> bool {
        self.disk.list(&self.path).is_err_and(|error| error.kind() == ErrorKind::NotFound)
    }

    /// Lists all files of the journal, oldest first.
    pub fn names(&self) -> io::Result<Vec<Name>> {
        let entries = self.disk.list(&self.path)?;
        let mut names: Vec<_> = entries.iter().filter_map(|it| Name::parse(it)).collect();
        names.sort_unstable();
        Ok(names)
    }

    /// Lists the files that a start reads, oldest first.
    pub fn live_names(&self) -> io::Result<Vec<Name>> {
        let mut names = self.names()?;
        names.drain(..replaced_count(&names));
        names.retain(|&name| !self.is_void(name));
        Ok(names)
    }

    /// Whether a file does not count, although no newer one replaces it. An unreadable file counts, as damage.
    fn is_void(&self, name: Name) -> bool {
        if name.kind != Kind::Partial {
            return name.kind == Kind::Removed;
        }
        let Ok((input, size)) = self.disk.read(&self.path_of(name)) else { return false };
        match FileReader::new(input, size) {
            Ok(reader) => reader.header().predecessor.is_none(),
            // A header is synced before the first frame is written, so it can be torn only if nothing follows it.
            Err(fault) => size <= FILE_HEADER_BYTES as u64 && !matches!(fault.cause, Cause::Io(_)),
        }
    }

    /// Durably gives a file another kind.
    pub fn rename(&self, name: Name, kind: Kind) -> io::Result<()> {
        self.disk.rename(&self.path_of(name), &self.path_of(Name { kind, ..name }))?;
        self.sync()
    }

    /// Durably removes one file.
    pub fn remove(&self, name: Name) -> io::Result<()> {
        self.disk.remove(&self.path_of(name))?;
        self.sync()
    }

    /// Durably removes the files that no start reads.
    pub fn remove_stale(&self) -> io::Result<()> {
        let names = self.names()?;
        let (replaced, rest) = names.split_at(replaced_count(&names));
        let void: Vec<_> = rest.iter().copied().filter(|&name| self.is_void(name)).collect();
        if replaced.is_empty() && void.is_empty() {
            return Ok(());
        }
        // What has made these files stale may not be durable yet, if an error or a kill interrupted it.
        self.sync()?;
        replaced.iter().chain(&void).try_for_each(|&name| self.remove(name))
    }

    /// Durably removes all files. One rename voids them all, so a crash leaves either the whole journal or none.
    pub fn remove_all(&self) -> io::Result<()> {
        self.sync()?;
        if let Some(&newest) = self.names()?.last() {
            self.rename(newest, Kind::Removed)?;
        }
        self.remove_stale()
    }
}

/// How many of the oldest files a newer one replaces.
fn replaced_count(names: &[Name]) -> usize {
    names.iter().rposition(|name| name.kind != Kind::Partial).unwrap_or(0)
}

/// Whether the directory has files of a journal. One that is there but cannot be listed is assumed to have some.
pub fn exists(directory: &Path) -> bool {
    match Directory::real(directory).names() {
        Ok(names) => names.last().is_some_and(|name| name.kind != Kind::Removed),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => directory.is_dir(),
        Err(error) => !matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory),
    }
}
