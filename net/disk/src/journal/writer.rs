//! This module moves the journal from one file to the next.

use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind};
use std::path::Path;

use ringlane_base::Now;
use ringlane_journal::{FileHeader, FileId, Predecessor};

use super::active::ActiveFile;
use super::directory::{Directory, Kind, Name};
use super::disk::{Lock, create_directory};
use super::{Chain, SyncJob};

/// A journal's directory, locked against other processes. Once a write or a sync has failed, so does every later one
/// until `give_up` is called.
pub struct Journal {
    directory: Directory,
    resumed: Option<Predecessor>,
    current: Option<ActiveFile>,
    _lock: Option<Lock>,
}

impl Journal {
    /// Creates the directory if its parent exists, and locks it. `ErrorKind::WouldBlock`: another process has it.
    pub fn open(directory: &Path) -> io::Result<Self> {
        match create_directory(directory) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            Ok(()) | Err(_) => {
                Ok(Self::new(Directory::real(directory), Some(Lock::take(directory)?)))
            }
        }
    }

    pub(super) fn new(directory: Directory, lock: Option<Lock>) -> Self {
        Self { directory, resumed: None, current: None, _lock: lock }
    }

    /// Makes the next file continue what was loaded. It cuts off a torn tail and syncs the files.
    pub fn resume(&mut self, chain: &Chain) -> io::Result<()> {
        self.give_up();
        self.resumed = Some(chain.make_durable()?);
        Ok(())
    }

    /// Syncs the current file, and begins an incomplete one. That continues the current or resumed file if a start would
    /// read it. Otherwise it counts only once it is complete.
    pub fn begin_file(&mut self, now: Now) -> io::Result<()> {
        if self.directory.is_missing() {
            *self = Self::open(self.directory.path())?;
        }
        self.current.take_if(|file| !file.counts());
        let predecessor =
            self.current.as_ref().map(ActiveFile::finish).transpose()?.or(self.resumed);
        let newest = self.directory.names()?.last().map_or(0, |name| name.number);
        let number = newest.checked_add(1).ok_or_else(|| {
            io::Error::other("a file of the journal has the highest possible number")
        })?;
        self.directory.remove_stale()?;

        let name = Name { number, kind: Kind::Partial };
        let id = FileId(RandomState::new().hash_one(number));
        let header = FileHeader { id, created_at: now, predecessor };
        let output = self.directory.disk().create(&self.directory.path_of(name))?;
        let begun = ActiveFile::begin(output, &self.directory, name, header);
        self.current = Some(begun.inspect_err(|error| self.undo_creation(name, error))?);
        self.resumed = None;
        Ok(())
    }

    fn undo_creation(&mut self, name: Name, error: &io::Error) {
        if self.directory.remove(name).is_err() {
            // The file may name its predecessor, which therefore can neither grow nor get a second successor.
            self.resumed = None;
            if let Some(file) = &self.current {
                file.fail(error);
            }
        }
    }

    /// Writes the concatenated parts as one frame, which may be empty.
    pub fn append(&mut self, parts: &[&[u8]], now: Now) -> io::Result<()> {
        self.current.as_mut().ok_or_else(no_file)?.append(parts, now)
    }

    /// Writes what `compress_records` has made as one frame.
    pub fn append_compressed(&mut self, content: &[u8], now: Now) -> io::Result<()> {
        self.current.as_mut().ok_or_else(no_file)?.append_compressed(content, now)
    }

    /// Returns the job of syncing what has been appended. Later frames record its success.
    pub fn sync_job(&self) -> SyncJob {
        self.current.as_ref().map_or_else(|| SyncJob::failed(no_file()), ActiveFile::sync_job)
    }

    /// Returns the job that syncs the current file, renames it as complete, and removes the older files.
    pub fn completion_job(&mut self) -> SyncJob {
        self.current.as_mut().map_or_else(|| SyncJob::failed(no_file()), ActiveFile::completion_job)
    }

    /// Stops using the current file after an error. It is removed unless a start would read it.
    pub fn give_up(&mut self) {
        self.resumed = None;
        if let Some(file) = self.current.take() {
            file.abandon();
        }
    }

    /// Durably removes all files. No crash meanwhile leaves an older state behind.
    pub fn remove(&mut self) -> io::Result<()> {
        (self.resumed, self.current) = (None, None);
        if self.directory.is_missing() { Ok(()) } else { self.directory.remove_all() }
    }

    /// The size of the current file.
    pub fn bytes(&self) -> u64 {
        self.current.as_ref().map_or(0, ActiveFile::bytes)
    }
}

fn no_file() -> io::Error {
    io::Error::other("the journal has no open file")
}
