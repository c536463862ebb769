//! This module explains, in one line each, why the cold files cannot be opened.

use std::path::PathBuf;
use std::{fmt, io};

use ringlane_store::{COLD_FILE_BYTES_MAX, COLD_FILE_BYTES_MIN};

/// Why the server cannot start with its `cold-size` and `cold-dir`. No file is left behind.
#[derive(Debug)]
pub struct OpenError {
    pub(super) directory: PathBuf,
    pub(super) cause: Cause,
}

#[derive(Debug)]
pub(super) enum Cause {
    SizeOutOfRange { lanes: u64 },
    LargerThanFileSystem { bytes: u64 },
    FileSizeLimit { bytes: u64 },
    InMemory,
    NoDirectIo,
    System(io::Error),
}

impl From<io::Error> for Cause {
    fn from(error: io::Error) -> Self {
        // This is how Linux refuses both `O_DIRECT` and an alignment that is too small.
        if error.raw_os_error() == Some(libc::EINVAL) {
            Self::NoDirectIo
        } else {
            Self::System(error)
        }
    }
}

impl fmt::Display for OpenError {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let directory = self.directory.display();
        match &self.cause {
            Cause::SizeOutOfRange { lanes } => write!(
                formatter,
                "cold-size is out of range: with --lanes {lanes}, choose {}mb to {}gb, or 0 to disable it",
                (COLD_FILE_BYTES_MIN >> 20) * lanes,
                (COLD_FILE_BYTES_MAX >> 30) * lanes
            ),
            Cause::LargerThanFileSystem { bytes } => write!(
                formatter,
                "cold-size is larger than the file system of cold-dir {directory}, which has {}mb: \
                 lower it, or choose another cold-dir",
                bytes >> 20
            ),
            Cause::FileSizeLimit { bytes } => write!(
                formatter,
                "cold-size needs files above this process's limit of {bytes} bytes: lower it, or \
                 raise the limit (ulimit -f, or LimitFSIZE= in the unit file)"
            ),
            Cause::InMemory => write!(
                formatter,
                "cold-dir {directory} is in memory (tmpfs or ramfs): choose a directory on a disk with direct I/O"
            ),
            Cause::NoDirectIo => write!(
                formatter,
                "cold-dir {directory} does not support direct I/O: choose a directory on a file \
                 system that does, such as ext4 or XFS"
            ),
            Cause::System(error) => {
                let problem = match error.kind() {
                    io::ErrorKind::NotFound => "does not exist: create it, or choose another",
                    io::ErrorKind::NotADirectory => "is not a directory: choose another",
                    io::ErrorKind::PermissionDenied => {
                        "is not writable: give the server's user access to it, or choose another"
                    }
                    io::ErrorKind::ReadOnlyFilesystem => {
                        "is read-only: choose another or, under systemd, add it to ReadWritePaths= in the unit file"
                    }
                    _ => &format!("cannot be used: {error}"),
                };
                write!(formatter, "cold-dir {directory} {problem}")
            }
        }
    }
}

impl std::error::Error for OpenError {}
