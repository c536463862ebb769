//! Stores the Raft vote and entries. All entries are kept in memory, since there are only about as many as lie between
//! two snapshots. On disk they are a file of records, and each record is durable before Raft is told so.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft::storage::{LogFlushed, RaftLogStorage};
use openraft::{AnyError, LogState, RaftLogReader, StorageError, StorageIOError};
use ringlane_cluster_core::Topology;
use ringlane_cluster_core::lease::LogIndex;
use ringlane_cluster_core::wire::{bytes_of, read_whole};

use super::records::{Record, StoredState};
use super::saved::SavedUpTo;
use super::{ENTRIES_MAX, LogEntry, LogId, TypeConfig, Vote};
use crate::disk::{Directory, DiskError, Kind, LogFile, Writer};

/// Raft's log storage. Its readers are clones that share the same state.
#[derive(Clone, Debug)]
pub struct Store {
    held: Arc<Mutex<StoredState>>,
    file: Arc<Mutex<LogFile>>,
    writer: Writer,
    table: SavedUpTo,
}

impl Store {
    pub fn open(
        directory: &Arc<Directory>,
        name: &str,
        writer: Writer,
        table: SavedUpTo,
    ) -> Result<Self, DiskError> {
        let mut held = StoredState::default();
        let mut file = LogFile::open(directory, name, |body| held.take(read_whole(body)?))?;
        if held.entries.is_empty()
            && held.purged.map(|id| id.index) > table.last().map(|id| id.index)
        {
            // Earlier versions could purge the log for a snapshot from the leader and stop before it saved that snapshot.
            // The snapshot was committed without this node, so the node may fall back to its own and receive it again.
            held = StoredState { vote: held.vote, purged: table.last(), ..StoredState::default() };
            let bodies: Vec<Vec<u8>> = held.records().iter().map(bytes_of).collect();
            file.replace(&bodies).map_err(|error| DiskError::Io(directory.file(name), error))?;
        }
        Ok(Self {
            held: Arc::new(Mutex::new(held)),
            file: Arc::new(Mutex::new(file)),
            writer,
            table,
        })
    }

    /// Writes a new log that starts after the snapshot of a takeover.
    pub fn begin(directory: &Directory, name: &str, vote: Vote, purged: LogId) -> io::Result<()> {
        let records = [Record::Vote(vote), Record::Purged(purged)];
        let bodies: Vec<Vec<u8>> = records.iter().map(bytes_of).collect();
        directory.replace(name, Kind::Log, &bodies).map(drop)
    }

    /// Whether nothing was ever written.
    pub fn is_empty(&self) -> bool {
        let held = self.held();
        held.vote.is_none() && held.last().is_none()
    }

    /// Returns the last entry and the shard table that the whole log gives. See [`StoredState::replay`].
    pub fn replay(&self, applied: LogIndex, table: &Topology) -> Option<(LogId, Topology)> {
        self.held().replay(applied, table)
    }

    fn held(&self) -> MutexGuard<'_, StoredState> {
        self.held.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn keep(&self, record: Record) -> io::Result<()> {
        let (file, body) = (Arc::clone(&self.file), bytes_of(&record));
        self.writer.write(move || lock(&file).append(&body)).await?;
        self.held().take(record).map_err(io::Error::other)
    }

    async fn purge_up_to(&self, id: LogId) -> io::Result<()> {
        let records = {
            let mut held = self.held();
            held.take(Record::Purged(id)).map_err(io::Error::other)?;
            held.records()
        };
        let bodies: Vec<Vec<u8>> = records.iter().map(bytes_of).collect();
        let file = Arc::clone(&self.file);
        self.writer.write(move || lock(&file).replace(&bodies)).await
    }
}

fn lock(file: &Mutex<LogFile>) -> MutexGuard<'_, LogFile> {
    file.lock().unwrap_or_else(PoisonError::into_inner)
}

fn failed(error: io::Error) -> StorageError<u64> {
    StorageIOError::write_logs(AnyError::error(error)).into()
}

#[expect(clippy::unused_async_trait_impl, reason = "openraft declares these methods as async")]
impl RaftLogReader<TypeConfig> for Store {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + Send>(
        &mut self,
        range: RB,
    ) -> Result<Vec<LogEntry>, StorageError<u64>> {
        let held = self.held();
        let first = held.first();
        let place = |index: u64| {
            let place = usize::try_from(index.saturating_sub(first)).unwrap_or(usize::MAX);
            place.min(held.entries.len())
        };
        let from = match range.start_bound() {
            Bound::Included(index) => place(*index),
            Bound::Excluded(index) => place(index.saturating_add(1)),
            Bound::Unbounded => 0,
        };
        let until = match range.end_bound() {
            Bound::Included(index) => place(index.saturating_add(1)),
            Bound::Excluded(index) => place(*index),
            Bound::Unbounded => held.entries.len(),
        };
        Ok(held.entries.range(from..until.max(from)).cloned().collect())
    }
}

#[expect(clippy::unused_async_trait_impl, reason = "openraft declares these methods as async")]
impl RaftLogStorage<TypeConfig> for Store {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<TypeConfig>, StorageError<u64>> {
        let held = self.held();
        Ok(LogState { last_purged_log_id: held.purged, last_log_id: held.last() })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), StorageError<u64>> {
        self.keep(Record::Vote(*vote)).await.map_err(failed)
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, StorageError<u64>> {
        Ok(self.held().vote)
    }

    async fn append<I>(
        &mut self,
        entries: I,
        callback: LogFlushed<TypeConfig>,
    ) -> Result<(), StorageError<u64>>
    where
        I: IntoIterator<Item = LogEntry> + Send,
        I::IntoIter: Send,
    {
        let entries: Vec<LogEntry> = entries.into_iter().collect();
        for entries in entries.chunks(ENTRIES_MAX) {
            self.keep(Record::Entries(entries.to_vec())).await.map_err(failed)?;
        }
        callback.log_io_completed(Ok(()));
        Ok(())
    }

    async fn truncate(&mut self, log_id: LogId) -> Result<(), StorageError<u64>> {
        self.keep(Record::Cut(log_id.index)).await.map_err(failed)
    }

    async fn purge(&mut self, log_id: LogId) -> Result<(), StorageError<u64>> {
        // openraft purges as soon as it has asked for a leader's snapshot to be installed, without waiting for that.
        self.table.wait_for(log_id).await.map_err(failed)?;
        self.purge_up_to(log_id).await.map_err(failed)
    }
}
