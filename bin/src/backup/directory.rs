//! This module writes the files of a backup. It changes no file that it has not created, and gives the manifest its
//! name only once everything else is on disk.

use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Display, Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

use super::manifest::{self, Manifest};

/// The name of a backup's only file, under which a standalone server loads it.
const WHOLE_NAME: &str = "dump.rdb";

/// The directory of a backup that is being made. If it is dropped before `finish` has succeeded, it removes its files.
pub struct Directory {
    path: PathBuf,
    /// The directory did not exist before.
    is_new: bool,
    /// The manifest under its temporary name, which also keeps other backups out.
    manifest: File,
    /// The number of snapshots that have been begun.
    count: AtomicUsize,
    stage: Stage,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Writing,
    /// The only snapshot has `WHOLE_NAME`.
    Renamed,
    Complete,
}

impl Directory {
    /// Creates the directory with its parents, or takes an empty one.
    pub fn create(path: &Path) -> Result<Self, String> {
        let is_new = !path.exists();
        let created = DirBuilder::new().recursive(true).mode(0o700).create(path);
        created.map_err(|error| {
            if error.kind() == ErrorKind::AlreadyExists {
                format!("{} is not a directory", path.display())
            } else {
                format!("cannot create {}: {error}", path.display())
            }
        })?;
        check_empty(path, "")?;
        let manifest = create_private(&path.join(manifest::INCOMPLETE_NAME))
            .map_err(|error| unwritable(path, &error))?;
        let (count, stage) = (AtomicUsize::new(0), Stage::Writing);
        let directory = Self { path: path.to_owned(), is_new, manifest, count, stage };
        // Another backup may have begun and ended since the first check.
        check_empty(path, manifest::INCOMPLETE_NAME)?;
        Ok(directory)
    }

    pub fn display(&self) -> Display<'_> {
        self.path.display()
    }

    pub fn unwritable(&self, error: &io::Error) -> String {
        unwritable(&self.path, error)
    }

    /// Creates the file for another snapshot, and returns it with its name.
    pub fn add_file(&self) -> Result<(String, File), String> {
        let name = part_name(self.count.fetch_add(1, Ordering::Relaxed));
        let file = create_private(&self.path.join(&name)).map_err(|it| self.unwritable(&it))?;
        Ok((name, file))
    }

    pub fn remove(&self, name: &str) {
        // A file that stays is harmless, because no manifest lists it.
        let _ = fs::remove_file(self.path.join(name));
    }

    /// Completes the backup durably. The snapshots must have been synced.
    pub fn finish(mut self, manifest: &mut Manifest) -> Result<(), String> {
        self.write_manifest(manifest).map_err(|error| self.unwritable(&error))
    }

    fn write_manifest(&mut self, manifest: &mut Manifest) -> io::Result<()> {
        if let Some(name) = manifest.only_name_mut() {
            fs::rename(self.path.join(&*name), self.path.join(WHOLE_NAME))?;
            WHOLE_NAME.clone_into(name);
            self.stage = Stage::Renamed;
        }
        self.manifest.write_all(manifest.encode().as_bytes())?;
        self.manifest.sync_all()?;
        sync_directory(&self.path)?;
        fs::rename(self.path.join(manifest::INCOMPLETE_NAME), self.path.join(manifest::NAME))?;
        self.stage = Stage::Complete;
        sync_directory(&self.path)?;
        if self.is_new { sync_directory(&self.path.join("..")) } else { Ok(()) }
    }
}

impl Drop for Directory {
    fn drop(&mut self) {
        match self.stage {
            Stage::Writing => {}
            Stage::Renamed => self.remove(WHOLE_NAME),
            Stage::Complete => return,
        }
        (0..self.count.load(Ordering::Relaxed)).for_each(|index| self.remove(&part_name(index)));
        self.remove(manifest::INCOMPLETE_NAME);
        if self.is_new {
            // This fails if somebody else has put a file there.
            let _ = fs::remove_dir(&self.path);
        }
    }
}

fn part_name(index: usize) -> String {
    format!("part-{}.rdb", index + 1)
}

/// Refuses a directory that has any file other than `own`.
fn check_empty(path: &Path, own: &str) -> Result<(), String> {
    let shown = path.display();
    let entries = fs::read_dir(path).map_err(|error| format!("cannot read {shown}: {error}"))?;
    // The root of a file system has `lost+found`.
    if entries.flatten().all(|it| it.file_name() == own || it.file_name() == "lost+found") {
        return Ok(());
    }
    Err(if path.join(manifest::NAME).exists() {
        format!("{shown} already holds a backup, which is never overwritten; name a new directory")
    } else if own.is_empty() && path.join(manifest::INCOMPLETE_NAME).exists() {
        format!(
            "{shown} holds an incomplete backup, which is still running or was killed; \
             name a new directory, or remove this one"
        )
    } else {
        format!("{shown} is not empty; name a new or empty directory")
    })
}

fn create_private(path: &Path) -> io::Result<File> {
    File::options().write(true).create_new(true).mode(0o600).open(path)
}

fn sync_directory(path: &Path) -> io::Result<()> {
    match File::open(path).and_then(|directory| directory.sync_all()) {
        // Some file systems cannot sync directories, and a parent may admit new entries without being readable.
        Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EACCES)) => Ok(()),
        result => result,
    }
}

fn unwritable(path: &Path, error: &io::Error) -> String {
    format!("cannot write to {}: {error}", path.display())
}
