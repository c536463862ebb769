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

use std::io;
use std::path::PathBuf;

pub use directory::{Directory, NodeRecord, directory};
pub use frames::{HEAD_BYTES, Kind};
pub use generation_files::GenerationFiles;
pub use log_file::LogFile;
pub use marks::{Mark, Marks};
pub use writer::Writer;

/// Why a node's directory cannot be used. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    /// Another process has locked it.
    #[error("{} is in use by another process: give each process its own port or dir", .0.display())]
    InUse(PathBuf),
    #[error("cannot use {path}: {1}. Check the disk and the permissions, or set dir to \
         another directory", path = .0.display())]
    Io(PathBuf, io::Error),
    /// A file is corrupt from this offset on.
    #[error("{path} is damaged at byte {1}: {REMEDY}", path = .0.display())]
    Damaged(PathBuf, usize),
    /// A file has an unknown format version.
    #[error("{path} has format version {1}, which this version of Ringlane cannot read: \
         run the release that wrote it", path = .0.display())]
    OtherFormatVersion(PathBuf, u32),
    /// A required file is missing.
    #[error("{} is missing: {REMEDY}", .0.display())]
    Missing(PathBuf),
    /// The node would start in a new directory, because `port 0` was set or unset.
    #[error("this node would leave {} behind, because its directory is named after tls-port with port 0, and \
         after port otherwise: rename it to {} or, if it belongs to another node, create that directory", .old.display(), .new.display())]
    LeftBehind { old: PathBuf, new: PathBuf },
}

const REMEDY: &str = "move the node's directory away to start as a new node, then remove the old node with \
    `ringlane cluster remove`";

impl DiskError {
    /// Whether the disk is full, so that a retry may succeed.
    pub fn is_full(&self) -> bool {
        matches!(self, Self::Io(_, error) if writer::is_full(error))
    }
}
