//! This file keeps the RDB file that a server has found at its start from being overwritten, unless the server has its data.
//! The file stays in place until the first save, so that a later start or another server can still load it.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::UNIX_EPOCH;

use ringlane_disk::{load, snapshot};
use tracing::warn;

use super::journal_place::may_be_file;

pub struct OldSnapshot {
    path: PathBuf,
    /// While the file may have data that the server lacks, this is the word in the name under which it is kept.
    label: Mutex<Option<&'static str>>,
}

impl OldSnapshot {
    pub fn new(path: &Path) -> Self {
        Self { path: path.into(), label: may_be_file(path).then_some("unloaded").into() }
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
        snapshot::replace_file(&self.path, |file| {
            let keys = write(file)?;
            self.keep(lineage).map(|()| keys)
        })
    }

    fn keep(&self, lineage: &str) -> io::Result<()> {
        let Some(label) = *self.label.lock().unwrap_or_else(PoisonError::into_inner) else {
            return Ok(());
        };
        let is_superseded = |head: load::Head| {
            !head.has_data || head.lineage.is_some_and(|it| it == lineage.as_bytes())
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
