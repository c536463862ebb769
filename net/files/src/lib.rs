//! This crate replaces a file atomically. A reader finds the old content or the new one and never a part of either, also after
//! a crash. A replacement that fails leaves the old file unchanged, and removes its temporary file.
//!
//! The caller names the temporary file and chooses its permissions, because they differ between snapshots, settings and the
//! Raft log. It also syncs the directory afterwards, and decides whether it can do without that.

use std::fs::{self, File};
use std::io;
use std::path::Path;

/// The step at which a replacement has failed.
#[derive(Debug)]
pub enum ReplaceError {
    Write(io::Error),
    Sync(io::Error),
    Rename(io::Error),
}

impl From<ReplaceError> for io::Error {
    fn from(error: ReplaceError) -> Self {
        let (ReplaceError::Write(error) | ReplaceError::Sync(error) | ReplaceError::Rename(error)) =
            error;
        error
    }
}

/// An empty, writable file in the directory of the file that it is to replace.
#[derive(Clone, Copy)]
pub struct Temporary<'a> {
    pub file: &'a File,
    pub path: &'a Path,
}

impl Temporary<'_> {
    /// Lets `write` fill the file, syncs it, and renames it to `target`.
    pub fn replace<T>(
        self,
        target: &Path,
        write: impl FnOnce(&File) -> io::Result<T>,
    ) -> Result<T, ReplaceError> {
        let replaced = write(self.file).map_err(ReplaceError::Write).and_then(|result| {
            self.file.sync_all().map_err(ReplaceError::Sync)?;
            fs::rename(self.path, target).map_err(ReplaceError::Rename)?;
            Ok(result)
        });
        // If the removal fails too, the first error is the one to report.
        replaced.inspect_err(|_| drop(fs::remove_file(self.path)))
    }
}
