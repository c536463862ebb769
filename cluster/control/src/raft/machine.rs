//! Implements the Raft state machine, which is the shard table. The table changes entry by entry, is saved as a
//! snapshot from time to time, and is replaced by the leader's snapshot when this node is far behind. Each change is
//! passed to the control plane.

use std::io;
use std::sync::Arc;

use openraft::storage::RaftStateMachine;
use openraft::{
    AnyError, EntryPayload, RaftSnapshotBuilder, Snapshot, StorageError, StorageIOError,
};
use ringlane_cluster_core::{Entry, Refusal, Shard, Topology};
use tokio::sync::mpsc;

use super::saved::{Archive, Saved, SavedUpTo};
use super::{LogEntry, LogId, SnapshotMeta, StoredMembership, TypeConfig};
use crate::disk::{Directory, DiskError, Writer};

/// A change of the state machine, which the control plane receives in order.
#[derive(Debug)]
pub enum Applied {
    /// `None` stands for an entry that is internal to Raft.
    Entry(LogId, Option<Entry>),
    /// A snapshot of the shard table up to this entry.
    Table(LogId, Box<Topology>),
}

#[derive(Debug)]
pub struct Machine {
    archive: Archive,
    table: Topology,
    applied: Option<LogId>,
    members: StoredMembership,
    updates: mpsc::Sender<Applied>,
}

impl Machine {
    /// Opens the latest snapshot and passes it to the control plane.
    pub fn open(
        directory: &Arc<Directory>,
        name: &str,
        writer: Writer,
        updates: mpsc::Sender<Applied>,
    ) -> Result<Self, DiskError> {
        let archive = Archive::open(directory, name, writer)?;
        let Some(Saved { last, members, table }) = archive.saved() else {
            let (table, members) = (Topology::default(), StoredMembership::default());
            return Ok(Self { archive, table, applied: None, members, updates });
        };
        // The channel is new and empty.
        let _ = updates.try_send(Applied::Table(last, Box::new(table.clone())));
        Ok(Self { archive, table, applied: Some(last), members, updates })
    }

    pub fn saved_up_to(&self) -> SavedUpTo {
        self.archive.saved_up_to()
    }

    fn apply_one(&mut self, entry: LogEntry) -> (Applied, Vec<(Option<Shard>, Refusal)>) {
        let log_id = entry.log_id;
        self.applied = Some(log_id);
        match entry.payload {
            EntryPayload::Blank => (Applied::Entry(log_id, None), Vec::new()),
            EntryPayload::Normal(entry) => {
                let refused = self.table.apply(&entry);
                (Applied::Entry(log_id, Some(entry)), refused)
            }
            EntryPayload::Membership(members) => {
                self.members = StoredMembership::new(Some(log_id), members);
                (Applied::Entry(log_id, None), Vec::new())
            }
        }
    }
}

/// The error that stops Raft when the control plane has ended.
fn control_plane_stopped() -> StorageError<u64> {
    StorageIOError::write_state_machine(AnyError::error("the control plane has stopped")).into()
}

fn failed(error: io::Error) -> StorageError<u64> {
    StorageIOError::write_snapshot(None, AnyError::error(error)).into()
}

#[expect(clippy::unused_async_trait_impl, reason = "openraft declares these methods as async")]
impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotBuilder = Builder;

    async fn applied_state(
        &mut self,
    ) -> Result<(Option<LogId>, StoredMembership), StorageError<u64>> {
        Ok((self.applied, self.members.clone()))
    }

    async fn apply<I>(
        &mut self,
        entries: I,
    ) -> Result<Vec<Vec<(Option<Shard>, Refusal)>>, StorageError<u64>>
    where
        I: IntoIterator<Item = LogEntry> + Send,
        I::IntoIter: Send,
    {
        let mut results = Vec::new();
        for entry in entries {
            let (update, refused) = self.apply_one(entry);
            self.updates.send(update).await.map_err(|_| control_plane_stopped())?;
            results.push(refused);
        }
        Ok(results)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        let saved = self.applied.map(|last| Saved {
            last,
            members: self.members.clone(),
            table: self.table.clone(),
        });
        Builder { archive: self.archive.clone(), saved }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Topology>, StorageError<u64>> {
        Ok(Box::default())
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Topology>,
    ) -> Result<(), StorageError<u64>> {
        let Some(saved) = Saved::new(meta, *snapshot) else { return Ok(()) };
        self.archive.save(saved.clone()).await.map_err(failed)?;
        (self.applied, self.members) = (Some(saved.last), saved.members);
        self.table = saved.table;
        let update = Applied::Table(saved.last, Box::new(self.table.clone()));
        self.updates.send(update).await.map_err(|_| control_plane_stopped())
    }

    async fn get_current_snapshot(
        &mut self,
    ) -> Result<Option<Snapshot<TypeConfig>>, StorageError<u64>> {
        Ok(self.archive.saved().map(Saved::into_snapshot))
    }
}

/// Saves the shard table as it was when the builder was created.
#[derive(Debug)]
pub struct Builder {
    archive: Archive,
    saved: Option<Saved>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, StorageError<u64>> {
        let nothing = || {
            StorageIOError::write_snapshot(None, AnyError::error("no entry has been applied yet"))
        };
        let saved = self.saved.take().ok_or_else(nothing)?;
        self.archive.save(saved.clone()).await.map_err(failed)?;
        Ok(saved.into_snapshot())
    }
}
