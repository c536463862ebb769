//! Stores a node's identity, its Raft vote and entries, and the shard table. The files are in a directory for each
//! port, which one process locks. `docs/cluster-formats.md` describes them.
//!
//! | file | owns |
//! |---|---|
//! | `frames.rs` | frames with checksums, and the detection of torn and damaged ones |
//! | `directory.rs` | the directory, its lock, and atomic replacement of files |
//! | `generation_files.rs` | the names of a generation's files |
//! | `marks.rs` | facts that are needed before the Raft log is read |
//! | `log_file.rs` | the append-only file |
//! | `writer.rs` | the thread that writes, and retries while the disk is full |

mod directory;
mod frames;
mod generation_files;
mod log_file;
mod marks;
mod writer;

use std::fmt;
use std::io;
use std::path::PathBuf;

pub use directory::{Directory, NodeRecord, directory};
pub use frames::{HEAD_BYTES, Kind};
pub use generation_files::GenerationFiles;
pub use log_file::LogFile;
pub use marks::{Mark, Marks};
pub use writer::Writer;

/// Why a node's directory cannot be used. Nothing in it was changed.
#[derive(Debug)]
pub enum DiskError {
    /// Another process has locked it.
    InUse(PathBuf),
    Io(PathBuf, io::Error),
    /// A file is corrupt from this offset on.
    Damaged(PathBuf, usize),
    /// A file has an unknown format version.
    OtherFormatVersion(PathBuf, u32),
    /// A required file is missing.
    Missing(PathBuf),
    /// The node would start in a new directory, because `port 0` was set or unset.
    LeftBehind {
        old: PathBuf,
        new: PathBuf,
    },
}

impl fmt::Display for DiskError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let remedy = "move the node's directory away to start as a new node, then remove the old node with \
             `ringlane cluster remove`";
        match self {
            Self::InUse(path) => {
                write!(
                    f,
                    "{} is in use by another process: give each process its own port or dir",
                    path.display()
                )
            }
            Self::Io(path, error) => {
                write!(
                    f,
                    "cannot use {}: {error}. Check the disk and the permissions, or set dir to \
                     another directory",
                    path.display()
                )
            }
            Self::Damaged(path, at) => {
                write!(f, "{} is damaged at byte {at}: {remedy}", path.display())
            }
            Self::OtherFormatVersion(path, format_version) => {
                write!(
                    f,
                    "{} has format version {format_version}, which this version of Ringlane cannot read: \
                     run the release that wrote it",
                    path.display()
                )
            }
            Self::LeftBehind { old, new } => write!(
                f,
                "this node would leave {} behind, because its directory is named after tls-port with port 0, and \
                 after port otherwise: rename it to {} or, if it belongs to another node, create that directory",
                old.display(),
                new.display()
            ),
            Self::Missing(path) => write!(f, "{} is missing: {remedy}", path.display()),
        }
    }
}

impl std::error::Error for DiskError {}

impl DiskError {
    /// Whether the disk is full, so that a retry may succeed.
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Io(_, error) if writer::is_full(error))
    }
}
