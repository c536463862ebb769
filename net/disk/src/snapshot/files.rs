//! This module replaces files durably, and creates files without a name.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use ringlane_files::{ReplaceError, Temporary};

/// A temporary file is named by this prefix and 16 hexadecimal digits. Its writer holds a lock on it.
const TEMPORARY_PREFIX: &str = "temp-ringlane-";
/// The kernel follows as many symbolic links.
const LINKS_MAX: usize = 40;

/// Replaces a file durably with what `write` produces. After an error nothing else is left, and the old file is
/// unchanged, unless only the final sync of the directory has failed.
///
/// The new file has the permissions of the old one. A symbolic link stays, and the file that it names is replaced.
pub fn replace_file<T>(path: &Path, write: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
    let path = &follow_links(path).map_err(failed("resolve", path))?;
    let old = fs::metadata(path).ok();
    if old.as_ref().is_some_and(|old| !old.is_file()) {
        return Err(failed("replace", path)(io::Error::other("it is not a regular file")));
    }
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let directory = File::open(parent).map_err(failed("open", parent))?;
    remove_abandoned(parent);
    let (file, temporary) =
        create_temporary(parent, old.as_ref().map_or(0o666, |old| old.mode() & 0o777))?;
    if let Some(old) = old {
        // This restores what the umask took away. Some file systems have no permissions.
        let _ = file.set_permissions(old.permissions());
    }
    let replaced = Temporary { file: &file, path: &temporary }.replace(path, write);
    let result = replaced.map_err(|error| match error {
        ReplaceError::Write(error) => error,
        ReplaceError::Sync(error) => failed("sync", &temporary)(error),
        ReplaceError::Rename(error) => failed("replace", path)(error),
    })?;
    match directory.sync_all() {
        // EINVAL means that the file system cannot sync directories.
        Err(error) if error.raw_os_error() != Some(libc::EINVAL) => {
            Err(failed("sync", parent)(error))
        }
        Ok(()) | Err(_) => Ok(result),
    }
}

/// Creates a readable and writable file that disappears when it is closed.
pub fn nameless_file(directory: &Path) -> io::Result<File> {
    read_and_write(0o600).custom_flags(libc::O_TMPFILE).open(directory).or_else(|_| {
        // Not every file system has O_TMPFILE.
        let (file, path) = create_temporary(directory, 0o600)?;
        fs::remove_file(&path).map_err(failed("remove", &path))?;
        Ok(file)
    })
}

fn read_and_write(mode: u32) -> OpenOptions {
    File::options().read(true).write(true).mode(mode).clone()
}

fn create_temporary(directory: &Path, mode: u32) -> io::Result<(File, PathBuf)> {
    let path = directory.join(format!("{TEMPORARY_PREFIX}{:016x}", fastrand::u64(..)));
    let file = read_and_write(mode).create_new(true).open(&path);
    let file = file.map_err(failed("create a file in", directory))?;
    // Where locks do not work, nobody else gets one either.
    try_lock(&file);
    Ok((file, path))
}

/// Removes the temporary files of processes that were killed. Other servers may be saving into the same directory.
fn remove_abandoned(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let (name, path) = (entry.file_name(), entry.path());
        let digits = name.to_str().and_then(|name| name.strip_prefix(TEMPORARY_PREFIX));
        if digits.is_some_and(|it| it.len() == 16 && it.bytes().all(|it| it.is_ascii_hexdigit()))
            // An empty file may be so new that its writer has not locked it yet.
            && entry.metadata().is_ok_and(|it| it.is_file() && it.len() > 0)
            && read_and_write(0).open(&path).is_ok_and(|file| try_lock(&file))
            && fs::remove_file(&path).is_ok()
        {
            tracing::info!("removed {}, which an interrupted save had left", path.display());
        }
    }
}

fn try_lock(file: &File) -> bool {
    // SAFETY: the call takes no pointer, and the descriptor is open.
    unsafe { libc::flock(file.as_raw_fd(), libc::LOCK_EX | libc::LOCK_NB) == 0 }
}

/// The end of a chain of symbolic links, which need not exist.
fn follow_links(path: &Path) -> io::Result<PathBuf> {
    let mut path = path.to_owned();
    for _ in 0..=LINKS_MAX {
        let Ok(target) = fs::read_link(&path) else { return Ok(path) };
        path.pop();
        path.push(target);
    }
    Err(io::Error::from_raw_os_error(libc::ELOOP))
}

fn failed(action: &str, path: &Path) -> impl FnOnce(io::Error) -> io::Error {
    move |error| {
        io::Error::new(error.kind(), format!("cannot {action} {}: {error}", path.display()))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::*;

    fn put(path: &Path, text: &str) -> io::Result<()> {
        replace_file(path, |mut file| file.write_all(text.as_bytes()))
    }

    #[test]
    fn a_failure_leaves_only_the_old_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("dump.rdb");
        put(&path, "old").unwrap();
        let _nameless = nameless_file(directory.path()).unwrap();
        replace_file::<()>(&path, |_| Err(io::ErrorKind::StorageFull.into())).unwrap_err();
        assert_eq!(fs::read(&path).unwrap(), b"old");
        assert_eq!(fs::read_dir(&directory).unwrap().count(), 1);
        assert!(nameless_file(&path).unwrap_err().to_string().contains("dump.rdb"));
    }

    #[test]
    fn only_abandoned_temporary_files_are_removed() {
        let directory = tempfile::tempdir().unwrap();
        let [abandoned, other, first, second] =
            ["temp-ringlane-0123456789abcdef", "temp-ringlane-notes", "a", "b"]
                .map(|it| directory.path().join(it));
        fs::write(&abandoned, "x").unwrap();
        fs::write(&other, "x").unwrap();
        replace_file(&first, |mut file| file.write_all(b"x").and_then(|()| put(&second, "y")))
            .unwrap();
        assert_eq!(
            [abandoned, other, first, second].map(|it| it.exists()),
            [false, true, true, true]
        );
    }

    #[test]
    fn links_and_permissions_stay() {
        let directory = tempfile::tempdir().unwrap();
        let [link, volume, real, circle] =
            ["link", "volume", "volume/real", "circle"].map(|it| directory.path().join(it));
        fs::create_dir(&volume).unwrap();
        symlink("volume/real", &link).unwrap();
        put(&link, "old").unwrap();
        fs::set_permissions(&real, fs::Permissions::from_mode(0o660)).unwrap();
        put(&link, "new").unwrap();
        assert!(link.is_symlink());
        assert_eq!(fs::read(&real).unwrap(), b"new");
        assert_eq!(fs::metadata(&real).unwrap().mode() & 0o777, 0o660);
        symlink("circle", &circle).unwrap();
        assert!(put(&circle, "").unwrap_err().to_string().starts_with("cannot resolve"));
        assert!(put(&volume, "").unwrap_err().to_string().ends_with("not a regular file"));
    }
}
