//! Keeps the facts that a node needs before it reads its Raft log. Each is an empty file in its directory.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io;
use std::path::Path;

use super::{Directory, DiskError};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mark {
    /// The Raft log holds users.
    HasUsers,
    /// The cluster refuses plain links.
    RequiresTls,
    /// The directory is named after `tls-port`.
    TlsOnly,
    /// This node has bootstrapped its cluster with a standalone server's keys, and no client or node has used it yet.
    Founding,
    /// The cluster has begun with those keys, and the standalone server's files are not yet set aside.
    Adopting,
}

impl Mark {
    fn name(self) -> &'static str {
        match self {
            Self::HasUsers => "has-users",
            Self::RequiresTls => "requires-tls",
            Self::TlsOnly => "tls-only",
            Self::Founding => "founding",
            Self::Adopting => "adopting",
        }
    }
}

/// The marks that are on disk.
#[derive(Debug)]
pub struct Marks(BTreeSet<Mark>);

impl Marks {
    pub fn read(directory: &Path) -> Self {
        let all =
            [Mark::HasUsers, Mark::RequiresTls, Mark::TlsOnly, Mark::Founding, Mark::Adopting];
        Self(all.into_iter().filter(|mark| directory.join(mark.name()).exists()).collect())
    }

    pub fn has(&self, mark: Mark) -> bool {
        self.0.contains(&mark)
    }

    /// Creates or removes a mark durably. It touches the disk only for a change.
    pub fn set(
        &mut self,
        directory: &Directory,
        mark: Mark,
        is_set: bool,
    ) -> Result<(), DiskError> {
        if self.has(mark) == is_set {
            return Ok(());
        }
        let path = directory.file(mark.name());
        let change = || -> io::Result<()> {
            if is_set {
                File::create(&path)?;
            } else if path.exists() {
                fs::remove_file(&path)?;
            }
            super::directory::sync_directory(directory.path())
        };
        change().map_err(|error| DiskError::Io(path, error))?;
        if is_set {
            self.0.insert(mark);
        } else {
            self.0.remove(&mark);
        }
        Ok(())
    }
}
