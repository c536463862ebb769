//! Keeps the latest snapshot of the shard table, in memory and on disk. A node starts from it, and the Raft leader
//! sends it to nodes that are far behind.

use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::Snapshot;
use ringlane_cluster_core::Topology;
use ringlane_cluster_core::classes::CLASSES_BYTES_MAX;
use ringlane_cluster_core::users::USERS_BYTES_MAX;
use ringlane_cluster_core::wire::{Malformed, Reader, Wire, bytes_of, read_whole, write_bytes};
use tokio::sync::watch;

use super::encoding::{Id, Members};
use super::{LogId, SnapshotMeta, StoredMembership, TypeConfig};
use crate::disk::{Directory, DiskError, HEAD_BYTES, Kind, Writer};

/// This is enough for 1,024 rows of 16 replica assignments, 1,000 nodes, the classes and the users.
const TABLE_BYTES_MAX: usize = (1 << 20) + CLASSES_BYTES_MAX + USERS_BYTES_MAX;

/// A snapshot of the shard table with its Raft metadata.
#[derive(Clone, Debug)]
pub struct Saved {
    pub last: LogId,
    pub members: StoredMembership,
    pub table: Topology,
}

impl Saved {
    fn meta(&self) -> SnapshotMeta {
        SnapshotMeta {
            last_log_id: Some(self.last),
            last_membership: self.members.clone(),
            snapshot_id: self.last.to_string(),
        }
    }

    pub fn into_snapshot(self) -> Snapshot<TypeConfig> {
        Snapshot { meta: self.meta(), snapshot: Box::new(self.table) }
    }

    /// Returns `None` if the snapshot covers no entry.
    pub fn new(meta: &SnapshotMeta, table: Topology) -> Option<Self> {
        Some(Self { last: meta.last_log_id?, members: meta.last_membership.clone(), table })
    }

    /// Writes the snapshot that starts a new generation of the cluster.
    pub fn keep(&self, directory: &Directory, name: &str) -> io::Result<()> {
        directory.replace(name, Kind::Table, &[bytes_of(self)]).map(drop)
    }
}

impl Wire<'_> for Saved {
    fn write(&self, out: &mut Vec<u8>) {
        Id(self.last).write(out);
        self.members.log_id().map(Id).write(out);
        Members(self.members.membership().clone()).write(out);
        write_bytes(&self.table.to_bytes(), out);
    }

    fn read(from: &mut Reader<'_>) -> Result<Self, Malformed> {
        let Id(last) = Wire::read(from)?;
        let at: Option<Id> = Wire::read(from)?;
        let Members(members) = Wire::read(from)?;
        let members = StoredMembership::new(at.map(|Id(id)| id), members);
        let table = Topology::from_bytes(from.bytes(TABLE_BYTES_MAX)?)?;
        Ok(Self { last, members, table })
    }
}

/// The last entry that the table on the disk covers, or why saving the table has failed.
type Progress = Result<Option<LogId>, String>;

/// Tells the Raft log how far it may be purged.
#[derive(Clone, Debug)]
pub struct SavedUpTo(watch::Receiver<Progress>);

impl SavedUpTo {
    pub fn last(&self) -> Option<LogId> {
        self.0.borrow().clone().ok().flatten()
    }

    /// Waits until the table on the disk covers this entry. Fails if it never will.
    pub async fn wait_for(&mut self, entry: LogId) -> io::Result<()> {
        let covers = |last: &Option<LogId>| last.is_some_and(|last| last.index >= entry.index);
        let progress = self.0.wait_for(|progress| progress.as_ref().map_or(true, covers)).await;
        progress.map_err(io::Error::other)?.clone().map(drop).map_err(io::Error::other)
    }
}

/// The latest snapshot, in memory and on disk.
#[derive(Clone, Debug)]
pub struct Archive {
    files: Arc<Files>,
    progress: watch::Sender<Progress>,
    writer: Writer,
}

#[derive(Debug)]
struct Files {
    directory: Arc<Directory>,
    name: String,
    saved: Mutex<Option<Saved>>,
}

impl Files {
    fn saved(&self) -> MutexGuard<'_, Option<Saved>> {
        self.saved.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Archive {
    pub fn open(directory: &Arc<Directory>, name: &str, writer: Writer) -> Result<Self, DiskError> {
        let body = directory.read(name, Kind::Table)?;
        let saved = body.map(|body| read_whole(&body)).transpose();
        let saved: Option<Saved> =
            saved.map_err(|_| DiskError::Damaged(directory.file(name), HEAD_BYTES))?;
        let progress = watch::Sender::new(Ok(saved.as_ref().map(|saved| saved.last)));
        let (directory, name) = (Arc::clone(directory), name.to_owned());
        Ok(Self {
            files: Arc::new(Files { directory, name, saved: Mutex::new(saved) }),
            progress,
            writer,
        })
    }

    pub fn saved_up_to(&self) -> SavedUpTo {
        SavedUpTo(self.progress.subscribe())
    }

    pub fn saved(&self) -> Option<Saved> {
        self.files.saved().clone()
    }

    /// An older snapshot never replaces a newer one, because a single thread does all writes.
    pub async fn save(&self, saved: Saved) -> io::Result<()> {
        let files = Arc::clone(&self.files);
        let bodies = [bytes_of(&saved)];
        let write = move || {
            if files.saved().as_ref().is_some_and(|newest| newest.last >= saved.last) {
                return Ok(());
            }
            files.directory.replace(&files.name, Kind::Table, &bodies)?;
            *files.saved() = Some(saved.clone());
            Ok(())
        };
        let written = self.writer.write(write).await;
        let last = self.files.saved().as_ref().map(|saved| saved.last);
        let progress = written.as_ref().map(|()| last).map_err(ToString::to_string);
        self.progress.send_modify(|known| *known = progress);
        written
    }
}
