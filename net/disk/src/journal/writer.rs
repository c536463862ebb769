//! This module moves the journal from one file to the next.
//!
//! The *current* file is the last one that a start reads. A *rewrite* is a second file, which has no predecessor and
//! therefore counts only once it is complete. Until then the caller writes each change to both, so that a rewrite can be
//! abandoned at any time.

use std::hash::{BuildHasher, RandomState};
use std::io::{self, ErrorKind};
use std::path::Path;

use ringlane_base::Now;
use ringlane_journal::{FileHeader, FileId, Predecessor};

use super::active::ActiveFile;
use super::directory::{Directory, Kind, Name};
use super::disk::{Lock, close_removed, create_directory};
use super::{Chain, SyncJob};

/// A rewrite with this many unsynced bytes is synced along with the current file, so that its completion is short.
const REWRITE_UNSYNCED_BYTES_MAX: u64 = 4 << 20;

/// The file that gets a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    Current,
    Rewrite,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RewriteEnd {
    /// The rewrite is the current file now.
    Completed,
    /// The rewrite is gone, and the current file is as it was.
    Abandoned,
    /// A start may read either file, so there is no current one.
    Uncertain,
}

/// A journal's directory, locked against other processes. A write that has failed may be repeated. Once the sync of a
/// file has failed, so does every later operation on it.
pub struct Journal {
    directory: Directory,
    resumed: Option<Predecessor>,
    current: Option<ActiveFile>,
    rewrite: Option<ActiveFile>,
    /// The size of the files that the current one continues.
    earlier_bytes: u64,
    _lock: Option<Lock>,
}

impl Journal {
    /// Creates the directory if it is missing, and locks it. `ErrorKind::WouldBlock`: another process has it.
    pub fn open(directory: &Path) -> io::Result<Self> {
        match create_directory(directory) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => Err(error),
            Ok(()) | Err(_) => {
                Ok(Self::new(Directory::real(directory), Some(Lock::take(directory)?)))
            }
        }
    }

    pub(super) fn new(directory: Directory, lock: Option<Lock>) -> Self {
        Self {
            directory,
            resumed: None,
            current: None,
            rewrite: None,
            earlier_bytes: 0,
            _lock: lock,
        }
    }

    /// Whether a start would load anything from the directory.
    pub fn has_files(&self) -> bool {
        self.directory
            .live_names()
            .map_or_else(|_| !self.directory.is_missing(), |it| !it.is_empty())
    }

    /// Makes the next file continue what was loaded. It cuts off a torn tail and syncs the files.
    pub fn resume(&mut self, chain: &Chain) -> io::Result<()> {
        self.give_up();
        self.resumed = Some(chain.make_durable()?);
        self.earlier_bytes = chain.bytes();
        Ok(())
    }

    /// Whether a start would read further changes, once they are written.
    pub fn can_continue(&self) -> bool {
        self.current.as_ref().map_or(self.resumed.is_some(), |it| it.counts() && !it.has_failed())
    }

    pub fn has_current_file(&self) -> bool {
        self.current.is_some()
    }

    /// Syncs the current file, and begins the next one. That continues the current or resumed file if a start would read
    /// it. Otherwise it counts only once it is complete. No rewrite may be in progress.
    pub fn begin_file(&mut self, now: Now) -> io::Result<()> {
        self.restore_directory()?;
        self.current.take_if(|file| !file.counts());
        let predecessor =
            self.current.as_ref().map(ActiveFile::finish).transpose()?.or(self.resumed);
        let file = self.create(predecessor, now)?;
        self.earlier_bytes = self.total_bytes();
        (self.current, self.resumed) = (Some(file), None);
        Ok(())
    }

    /// No other rewrite may be in progress.
    pub fn begin_rewrite(&mut self, now: Now) -> io::Result<()> {
        self.restore_directory()?;
        self.rewrite = Some(self.create(None, now)?);
        Ok(())
    }

    fn restore_directory(&mut self) -> io::Result<()> {
        if self.directory.is_missing() {
            *self = Self::open(self.directory.path())?;
        }
        Ok(())
    }

    fn create(&mut self, predecessor: Option<Predecessor>, now: Now) -> io::Result<ActiveFile> {
        assert!(self.rewrite.is_none(), "a rewrite has to stay the newest file");
        let newest = self.directory.names()?.last().map_or(0, |name| name.number);
        let number = newest.checked_add(1).ok_or_else(|| {
            io::Error::other("a file of the journal has the highest possible number")
        })?;
        self.directory.remove_stale()?;

        let name = Name { number, kind: Kind::Partial };
        let id = FileId(RandomState::new().hash_one(number));
        let header = FileHeader { id, created_at: now, predecessor };
        let output = self.directory.disk().create(&self.directory.path_of(name))?;
        ActiveFile::begin(output, &self.directory, name, header).inspect_err(|error| {
            if self.directory.remove(name).is_err() && predecessor.is_some() {
                // The file may name its predecessor, which therefore can neither grow nor get a second successor.
                self.resumed = None;
                if let Some(file) = &self.current {
                    file.fail(error);
                }
            }
        })
    }

    /// Writes the concatenated parts to the current file as one frame, which may be empty.
    pub fn append(&mut self, parts: &[&[u8]], now: Now) -> io::Result<()> {
        self.current.as_mut().ok_or_else(no_file)?.append(parts, now)
    }

    /// Writes records as one frame.
    pub fn append_to(&mut self, target: Target, records: &[u8], now: Now) -> io::Result<()> {
        self.file_for(target, records)?.append(&[records], now)
    }

    /// Writes what `compress_records` has made as one frame.
    pub fn append_compressed(
        &mut self,
        target: Target,
        content: &[u8],
        now: Now,
    ) -> io::Result<()> {
        self.file_for(target, content)?.append_compressed(content, now)
    }

    fn file_for(&mut self, target: Target, content: &[u8]) -> io::Result<&mut ActiveFile> {
        match target {
            Target::Current => self.current.as_mut().ok_or_else(no_file),
            Target::Rewrite => {
                let file = self.rewrite.as_mut().ok_or_else(no_file)?;
                file.check_space(content.len() as u64).map(|()| file)
            }
        }
    }

    /// Returns the job of syncing the current file, or without one the rewrite. Later frames record its success.
    pub fn sync_job(&self) -> SyncJob {
        match (&self.current, &self.rewrite) {
            (Some(current), rewrite) => {
                let due =
                    rewrite.as_ref().filter(|it| it.unsynced_bytes() >= REWRITE_UNSYNCED_BYTES_MAX);
                current.sync_job().along_with(due.map(ActiveFile::sync_job))
            }
            (None, Some(rewrite)) => rewrite.sync_job(),
            (None, None) => SyncJob::failed(no_file()),
        }
    }

    /// Returns the job that syncs the newest file, renames it as complete, and removes the older files.
    pub fn completion_job(&mut self) -> SyncJob {
        let newest = self.rewrite.as_mut().or(self.current.as_mut());
        newest.map_or_else(|| SyncJob::failed(no_file()), ActiveFile::completion_job)
    }

    /// Ends the rewrite, whose completion must not be in progress.
    pub fn end_rewrite(&mut self) -> RewriteEnd {
        match self.rewrite.take() {
            Some(file) if file.counts() => {
                let bytes = self.bytes();
                close_removed(self.current.replace(file), bytes);
                (self.resumed, self.earlier_bytes) = (None, 0);
                RewriteEnd::Completed
            }
            Some(file) if file.may_be_complete() => {
                self.give_up();
                RewriteEnd::Uncertain
            }
            Some(file) => {
                file.abandon();
                RewriteEnd::Abandoned
            }
            None => RewriteEnd::Abandoned,
        }
    }

    /// Stops using the current file. It is removed unless a start would read it.
    pub fn give_up(&mut self) {
        (self.resumed, self.earlier_bytes) = (None, 0);
        if let Some(file) = self.current.take() {
            file.abandon();
        }
    }

    /// Durably removes all files. No crash meanwhile leaves an older state behind.
    pub fn remove(&mut self) -> io::Result<()> {
        (self.resumed, self.current, self.rewrite, self.earlier_bytes) = (None, None, None, 0);
        if self.directory.is_missing() { Ok(()) } else { self.directory.remove_all() }
    }

    /// The size of the current file.
    pub fn bytes(&self) -> u64 {
        self.current.as_ref().map_or(0, ActiveFile::bytes)
    }

    /// The size of the current file and of those that it continues.
    pub fn total_bytes(&self) -> u64 {
        self.earlier_bytes + self.bytes()
    }
}

fn no_file() -> io::Error {
    io::Error::other("the journal has no open file")
}
