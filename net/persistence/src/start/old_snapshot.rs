//! This file keeps an RDB file that this process has not written from being overwritten, unless the server has its data.
//! The file stays in place until the first save, so that a later start or another server can still load it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use ringlane_disk::{load, snapshot};
use tracing::warn;

use super::journal_place::may_be_file;

const UNLOADED: &str = "unloaded";

pub struct OldSnapshot {
    path: PathBuf,
    /// While the file may have data that the server lacks, this is the word in the name under which it is kept.
    label: Mutex<Option<&'static str>>,
    /// The file as it was at the start, or after the last save.
    seen: Mutex<Option<Identity>>,
}

/// The inode, size and modification time of a file, which change if anybody replaces or overwrites it.
type Identity = (u64, u64, Option<SystemTime>);

fn identity(path: &Path) -> Option<Identity> {
    path.metadata().ok().map(|it| (it.ino(), it.len(), it.modified().ok()))
}

impl OldSnapshot {
    pub fn new(path: &Path) -> Self {
        let label = may_be_file(path).then_some(UNLOADED).into();
        Self { path: path.into(), label, seen: identity(path).into() }
    }

    /// Changes the word in the name under which the file is kept. With None, a save may overwrite it.
    pub fn keep_as(&self, label: Option<&'static str>) {
        *self.label.lock().unwrap_or_else(PoisonError::into_inner) = label;
    }

    /// Replaces the RDB file with what `write` produces for data of this lineage. It fails if the old file cannot be kept.
    pub fn replace(
        &self,
        lineage: &str,
        write: impl FnOnce(&File) -> io::Result<u64>,
    ) -> io::Result<u64> {
        let mut is_replacing = false;
        let result = snapshot::replace_file(&self.path, |file| {
            let keys = write(file)?;
            self.keep(lineage)?;
            is_replacing = true;
            Ok(keys)
        });
        if is_replacing {
            *self.seen.lock().unwrap_or_else(PoisonError::into_inner) = identity(&self.path);
        }
        result
    }

    fn keep(&self, lineage: &str) -> io::Result<()> {
        // Another server may have saved here, or an operator may have put a backup in its place.
        let is_foreign =
            identity(&self.path) != *self.seen.lock().unwrap_or_else(PoisonError::into_inner);
        let label = *self.label.lock().unwrap_or_else(PoisonError::into_inner);
        let Some(label) = is_foreign.then_some(UNLOADED).or(label) else { return Ok(()) };
        let is_superseded = |head: load::Head| {
            !head.has_data
                || (!is_foreign && head.lineage.is_some_and(|it| it == lineage.as_bytes()))
        };
        if may_be_file(&self.path) && !load::head(&self.path).is_ok_and(is_superseded) {
            // A save replaces the file that a symbolic link names, so a second name for the link would keep nothing.
            let file =
                if self.path.is_symlink() { self.path.canonicalize()? } else { self.path.clone() };
            let place = unused_name(&file, label);
            // Linux allows no link to a file that the process may not read, and some file systems have no links.
            fs::hard_link(&file, &place).or_else(|_| fs::rename(&file, &place)).map_err(
                |error| {
                    let text = format!(
                        "the previous snapshot was not loaded, and cannot be kept: {error}"
                    );
                    io::Error::new(error.kind(), text)
                },
            )?;
            warn!(
                "{} may have keys that this server has not loaded, so it is kept as {}. Delete that file once you \
                 no longer need it.",
                self.path.display(),
                place.display()
            );
        }
        self.keep_as(None);
        Ok(())
    }
}

/// A name such as `dump.rdb.unloaded-TIME` that no file has.
pub fn unused_name(path: &Path, label: &str) -> PathBuf {
    let mut names = (UNIX_EPOCH.elapsed().unwrap_or_default().as_secs()..u64::MAX).map(|time| {
        let mut name = path.as_os_str().to_owned();
        name.push(format!(".{label}-{time}"));
        PathBuf::from(name)
    });
    names.find(|name| name.symlink_metadata().is_err()).unwrap_or_default()
}
