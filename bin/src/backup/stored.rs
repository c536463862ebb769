//! This module opens the RDB files that are about to be restored, and verifies them. They stay open, so the files that
//! are restored are those that were verified.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::{Path, PathBuf};

use ringlane_base::ShardSet;
use ringlane_disk::load::Verified;

use super::manifest::{self, Manifest, Part};
use super::verify::verify;
use crate::import::unreadable;

/// An RDB file, on its own or in a backup.
pub struct Stored {
    pub path: PathBuf,
    pub file: File,
    pub bytes: u64,
    /// What the manifest says about it.
    listed: Option<(String, ShardSet)>,
}

/// Whether a backup has been made in this directory, even if only in part.
pub fn is_backup(directory: &Path) -> bool {
    [manifest::NAME, manifest::INCOMPLETE_NAME].iter().any(|name| directory.join(name).exists())
}

impl Stored {
    pub fn open(path: &Path) -> Result<Self, String> {
        let file = open_regular(path)?;
        let bytes = file.metadata().map_err(|error| unreadable(path, &error))?.len();
        Ok(Self { path: path.to_owned(), file, bytes, listed: None })
    }

    /// Opens the files of a complete backup. The last one has the newest functions and classes.
    pub fn open_backup(directory: &Path) -> Result<Vec<Self>, String> {
        let path = directory.join(manifest::NAME);
        if !path.exists() {
            return Err(format!(
                "{} holds an incomplete backup, which is still running or was killed, and cannot be restored",
                directory.display()
            ));
        }
        let mut text = Vec::new();
        let read = open_regular(&path)?.take(manifest::BYTES_MAX + 1).read_to_end(&mut text);
        read.map_err(|error| unreadable(&path, &error))?;
        let manifest =
            Manifest::decode(&text).map_err(|fault| format!("{} {fault}", path.display()))?;
        manifest.files().iter().map(|part| Self::open_part(directory, part)).collect()
    }

    fn open_part(directory: &Path, part: &Part) -> Result<Self, String> {
        let stored = Self::open(&directory.join(&part.name))?;
        if stored.bytes != part.bytes {
            return Err(stored.mismatch(&format!("has {} bytes, not {}", stored.bytes, part.bytes)));
        }
        Ok(Self { listed: Some((part.sha256.clone(), part.shards)), ..stored })
    }

    /// The shards that are restored from it, if it is in a backup.
    pub fn shards(&self) -> Option<ShardSet> {
        self.listed.as_ref().map(|(_, shards)| *shards)
    }

    /// Reads the whole file, and rewinds it. `on_read` is told the length of each read, and can end the reading.
    pub fn verify(&self, on_read: &dyn Fn(u64) -> io::Result<()>) -> Result<Verified, String> {
        let contents = verify(&self.path, &self.file, |bytes| on_read(bytes.len() as u64))?;
        if let Some((sha256, shards)) = &self.listed {
            if !sha256.eq_ignore_ascii_case(&contents.sha256) {
                return Err(self.mismatch("has another SHA-256 hash"));
            }
            if contents.rdb.shards.is_some_and(|held| !(*shards - held).is_empty()) {
                return Err(self.mismatch("lacks some of its shards"));
            }
        }
        (&self.file).rewind().map_err(|error| unreadable(&self.path, &error))?;
        Ok(contents.rdb)
    }

    fn mismatch(&self, difference: &str) -> String {
        let path = self.path.display();
        format!("the backup is damaged: {path} does not match {}: it {difference}", manifest::NAME)
    }
}

/// Opening a named pipe would wait for its writer.
fn open_regular(path: &Path) -> Result<File, String> {
    if !path.metadata().map_err(|error| unreadable(path, &error))?.is_file() {
        return Err(format!("{} is not a regular file", path.display()));
    }
    File::open(path).map_err(|error| unreadable(path, &error))
}
