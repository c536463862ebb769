//! This module defines what the journal needs from a file system, and implements it with system calls.

use std::ffi::OsString;
use std::fs::{self, DirBuilder, File};
use std::io::{self, ErrorKind, IoSlice, Read, Seek};
use std::os::fd::AsRawFd;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::thread;

use rustix::fs::{FlockOperation, StatVfs, flock, fstatvfs, statvfs};

/// A removed file of this size is freed by a thread of its own, so that the next sync does not wait for that.
const BACKGROUND_FREE_BYTES_MIN: u64 = 64 << 20;

/// The file in a journal's directory that is locked together with the directory.
const LOCK_FILE: &str = "lock";

pub trait Disk: Send + Sync {
    fn list(&self, directory: &Path) -> io::Result<Vec<OsString>>;
    /// Opens a file for reading, and returns its size too.
    fn read(&self, path: &Path) -> io::Result<(Box<dyn Input>, u64)>;
    /// Opens an existing file for writing.
    fn edit(&self, path: &Path) -> io::Result<Box<dyn Output>>;
    /// Creates a file that must not exist yet.
    fn create(&self, path: &Path) -> io::Result<Box<dyn Output>>;
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Makes the creations, renames and removals in a directory durable.
    fn sync_directory(&self, directory: &Path) -> io::Result<()>;
}

pub trait Input: Read + Seek + Send {}

impl<T: Read + Seek + Send> Input for T {}

pub trait Output: Send + Sync {
    /// Writes a prefix of the parts, and returns its length.
    fn write(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<usize>;
    fn truncate(&self, size: u64) -> io::Result<()>;
    fn sync(&self) -> io::Result<()>;
    /// How much more this process may write to the file system, if that tells.
    fn free_bytes(&self) -> Option<u64>;

    /// Writes all parts, and returns the offset of their end.
    fn write_all(&self, mut parts: &mut [IoSlice<'_>], mut offset: u64) -> io::Result<u64> {
        while !parts.is_empty() {
            match self.write(parts, offset) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(written) => {
                    IoSlice::advance_slices(&mut parts, written);
                    offset += written as u64;
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(offset)
    }
}

pub struct RealDisk;

impl Disk for RealDisk {
    fn list(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        fs::read_dir(directory)?.map(|entry| Ok(entry?.file_name())).collect()
    }

    fn read(&self, path: &Path) -> io::Result<(Box<dyn Input>, u64)> {
        // Without the flag, opening a named pipe would wait forever.
        let file = File::options().read(true).custom_flags(libc::O_NONBLOCK).open(path)?;
        let metadata = file.metadata()?;
        if !metadata.is_file() {
            return Err(io::Error::other("it is not a regular file"));
        }
        Ok((Box::new(file), metadata.len()))
    }

    fn edit(&self, path: &Path) -> io::Result<Box<dyn Output>> {
        Ok(Box::new(File::options().write(true).open(path)?))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn Output>> {
        Ok(Box::new(File::options().write(true).create_new(true).mode(0o600).open(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let opened = self.read(path);
        fs::remove_file(path)?;
        if let Ok((file, bytes)) = opened {
            close_removed(file, bytes);
        }
        Ok(())
    }

    fn sync_directory(&self, directory: &Path) -> io::Result<()> {
        match open_directory(directory)?.sync_all() {
            // Some network and FUSE file systems cannot sync a directory.
            Err(it) if matches!(it.kind(), ErrorKind::InvalidInput | ErrorKind::Unsupported) => {
                Ok(())
            }
            result => result,
        }
    }
}

impl Output for File {
    fn write(&self, parts: &[IoSlice<'_>], offset: u64) -> io::Result<usize> {
        // The call goes through libc, so that tests can make it fail.
        let count = parts.len().min(libc::UIO_MAXIOV as usize) as i32;
        // SAFETY: `IoSlice` has the layout of `iovec`, and the slices outlive the call.
        let written =
            unsafe { libc::pwritev(self.as_raw_fd(), parts.as_ptr().cast(), count, offset as i64) };
        usize::try_from(written).map_err(|_| io::Error::last_os_error())
    }

    fn truncate(&self, size: u64) -> io::Result<()> {
        self.set_len(size)
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()?;
        if self.metadata()?.nlink() == 0 {
            return Err(io::Error::other("its file has been deleted"));
        }
        Ok(())
    }

    fn free_bytes(&self) -> Option<u64> {
        free_bytes_of(&fstatvfs(self).ok()?)
    }
}

/// How much more this process may write to the file system of a directory, if that tells.
pub fn free_bytes(directory: &Path) -> Option<u64> {
    free_bytes_of(&statvfs(directory).ok()?)
}

fn free_bytes_of(facts: &StatVfs) -> Option<u64> {
    let is_root = rustix::process::geteuid().is_root();
    let blocks = if is_root { facts.f_bfree } else { facts.f_bavail };
    (facts.f_blocks > 0).then(|| blocks.saturating_mul(facts.f_frsize))
}

/// Closes a file of this size that has no name. The last close frees its blocks.
pub fn close_removed(file: impl Send + 'static, bytes: u64) {
    if bytes >= BACKGROUND_FREE_BYTES_MIN {
        // If no thread can be started, it happens here.
        drop(thread::Builder::new().name("journal-free".into()).spawn(move || drop(file)));
    }
}

/// Whether freeing space on the disk would help.
pub fn lacks_space(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Excludes other processes from a directory until it is dropped.
pub struct Lock(Vec<File>);

impl Lock {
    /// Older releases lock only the directory. NFS keeps such a lock to one host, and shares only that of a regular file.
    pub fn take(directory: &Path) -> io::Result<Self> {
        let (mut lock, path) = (Self(Vec::new()), directory.join(LOCK_FILE));
        lock.add(open_directory(directory)?)?;
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        match options.open(&path).and_then(|file| lock.add(file)) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Err(error),
            // A journal on a full or read-only disk must still be loaded.
            Err(error) => tracing::warn!(
                "The journal is locked only against processes on this host, because {} cannot be locked: {error}.",
                path.display()
            ),
            Ok(()) => {}
        }
        Ok(lock)
    }

    fn add(&mut self, file: File) -> io::Result<()> {
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {
                self.0.push(file);
                Ok(())
            }
            Err(rustix::io::Errno::WOULDBLOCK) => {
                Err(io::Error::new(ErrorKind::WouldBlock, "another process has locked the journal"))
            }
            Err(error) => Err(error.into()),
        }
    }
}

impl Drop for Lock {
    fn drop(&mut self) {
        for file in self.0.iter().rev() {
            // Closing alone would leave the lock with a child process that is just being started.
            let _ = flock(file, FlockOperation::Unlock);
        }
    }
}

/// Durably creates a directory that only its owner can enter, and likewise its missing parents.
pub fn create_directory(path: &Path) -> io::Result<()> {
    let create = || DirBuilder::new().mode(0o700).create(path);
    match create() {
        Err(error) if error.kind() == ErrorKind::NotFound && parent(path) != path => {
            create_directory(parent(path))?;
            create()?;
        }
        result => result?,
    }
    RealDisk.sync_directory(parent(path))
}

pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

fn open_directory(path: &Path) -> io::Result<File> {
    File::options().read(true).custom_flags(libc::O_DIRECTORY).open(path)
}
