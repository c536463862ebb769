//! This file holds a lane's view of the disk, and decides which commands have to be refused or held back for it.

use std::sync::atomic::Ordering;

use ringlane_base::Millis;
use ringlane_cluster_copies::stream::DiskOrders;
use ringlane_command::CommandError;
use ringlane_disk::Task;
use ringlane_message::ask::Settling;
use ringlane_persistence::{Orders, Position, Promise, SharedDisk, Stage};
use ringlane_session::DataUse;

use crate::disk::waits::DiskWaits;

/// Writes are refused instead of delayed once the backlog of the disk thread has been full for this long.
const BACKLOG_WAIT_MS_MAX: u64 = 10_000;

const READ_ONLY: &str = "READONLY You can't write against a read only replica.";
const JOURNAL_FAILED: &str = "MISCONF Errors writing to the journal, so writes are refused. See persistence_error in \
    INFO, or continue without a journal by CONFIG SET appendonly no.";
const SAVE_FAILED: &str = "MISCONF The last save has failed, and stop-writes-on-bgsave-error refuses writes until one \
    succeeds. See persistence_error in INFO.";
const BACKLOG_FULL: &str = "OOM The changes that wait for the disk have used up their part of maxmemory, because the \
    disk of dir is stalled or too slow. Writes are refused until it catches up.";

#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "the conditions are independent")]
pub struct LaneDisk {
    pub(super) orders: Orders,
    /// The versions of the orders and of the settings that the lane has read.
    pub(super) versions: Option<(u64, u64)>,
    /// The versions of the settings and the libraries for which the journal has got an item.
    pub(super) definitions: (u64, u64),
    /// The lane has work for the disk in each turn.
    pub(super) is_active: bool,
    /// The server follows a Redis primary.
    pub(super) is_replica: bool,
    /// The lane has set `DiskLine::waits`.
    pub(super) is_waiting: bool,
    /// When the lane last woke the disk thread.
    pub(super) woken_at: Millis,
    pub(super) task: Option<Task>,
    /// The task waits for another thread, which will wake the lane.
    pub(super) is_task_waiting: bool,
    pub(super) changes: ChangeCounts,
    pub(super) waits: DiskWaits,
    /// The server is loading, and `Shared::cannot_forward`.
    pub(super) answers_loading: bool,
    /// The wait for earlier writes, from `Orders::ending_snapshot` until the lane has reported its outcome.
    pub(super) settling: Option<Settling>,
    /// That wait has more connections to look at.
    pub(super) is_settling_due: bool,
    /// The server is shutting down, and no further write can be acknowledged to a client of this lane.
    pub(super) has_last_write: bool,
    /// Since when the backlog has been full, and whether that is too long.
    full_since: Option<Millis>,
    has_waited: bool,
    is_overfull: bool,
    is_congested: bool,
    restricts: bool,
}

/// Counts of the lane's write commands.
#[derive(Default)]
pub(super) struct ChangeCounts {
    /// Those that CONFIG RESETSTAT has removed from the statistics.
    pub reset: u64,
    pub at_snapshot: u64,
    pub at_save: u64,
    pub flushes: u64,
}

impl LaneDisk {
    /// Reads how far the disk thread is behind.
    pub(super) fn read_backlog(&mut self, disk: &SharedDisk, now: Millis) {
        let is_late = (1..=now.0).contains(&disk.late_from_ms.load(Ordering::Relaxed));
        let DiskOrders { records, copy, .. } = self.orders.capture;
        let bytes = if records { disk.disk_queue.bytes() } else { 0 };
        let is_full = bytes > disk.backlog_bytes_max(copy.is_some());
        self.full_since = is_full.then(|| self.full_since.unwrap_or(now));
        // A server that follows a primary has no client to refuse, and would have to begin again.
        self.has_waited = !self.is_replica
            && self.full_since.is_some_and(|since| now.since(since) >= BACKLOG_WAIT_MS_MAX);
        self.is_overfull = bytes > disk.link_backlog_bytes_max(copy.is_some());
        self.is_congested = (is_full || (records && is_late)) && !self.has_waited;
        self.restricts = self.is_congested
            || self.is_ending_snapshot()
            || self.is_loading()
            || self.write_refusal(false).is_some();
    }

    #[inline]
    pub fn is_active(&self) -> bool {
        self.is_active
    }

    /// Whether some commands are refused or have to wait.
    #[inline]
    pub fn restricts(&self) -> bool {
        self.restricts
    }

    /// Whether each connection may have only one write in progress, because a snapshot is about to end.
    #[inline]
    pub fn is_ending_snapshot(&self) -> bool {
        self.orders.ending_snapshot.is_some()
    }

    pub fn note_last_write(&mut self) {
        self.has_last_write = true;
    }

    pub fn is_loading(&self) -> bool {
        self.orders.stage < Stage::Serving
    }

    /// Whether commands are refused with LOADING, because no other node can run them either.
    #[inline]
    pub fn answers_loading(&self) -> bool {
        self.answers_loading
    }

    pub fn is_replica(&self) -> bool {
        self.is_replica
    }

    /// Whether new writes of clients have to wait.
    pub fn is_congested(&self) -> bool {
        self.is_congested
    }

    /// Whether the messages of other nodes have to wait too.
    #[inline]
    pub fn is_overfull(&self) -> bool {
        self.is_overfull
    }

    #[cfg(test)]
    pub fn set_overfull(&mut self, is_overfull: bool) {
        self.is_overfull = is_overfull;
    }

    pub fn write_refusal(&self, is_importer: bool) -> Option<CommandError> {
        let text = if self.orders.promise == Promise::Broken {
            JOURNAL_FAILED
        } else if self.orders.refuses_writes {
            SAVE_FAILED
        } else if self.is_replica && !is_importer {
            READ_ONLY
        } else if self.has_waited {
            BACKLOG_FULL
        } else {
            return None;
        };
        Some(CommandError::Fixed(text))
    }

    /// Whether replies may have to wait for the journal.
    #[inline]
    pub fn holds_replies(&self) -> bool {
        matches!(self.orders.promise, Promise::Written | Promise::Synced)
    }

    /// How far the changes may be shown by replies of this kind. None if they do not wait.
    pub fn safe_position(&self, data_use: DataUse, disk: &SharedDisk) -> Option<Position> {
        match (self.orders.promise, data_use) {
            (Promise::Written, DataUse::Writes) => Some(disk.written.get()),
            (Promise::Synced, DataUse::Reads | DataUse::Writes)
            | (Promise::Broken, DataUse::Writes) => Some(disk.synced.get()),
            (Promise::Nothing, _) | (_, DataUse::None | DataUse::Reads) => None,
        }
    }

    pub fn is_broken(&self) -> bool {
        self.orders.promise == Promise::Broken
    }

    pub fn waits(&mut self) -> &mut DiskWaits {
        self.is_active = true;
        &mut self.waits
    }

    /// Converts the lane's count of write commands into those since the last save.
    pub fn unsaved(&self, counted: u64) -> u64 {
        (self.changes.reset + counted).saturating_sub(self.changes.at_save)
    }

    /// Keeps a count of write commands that the statistics are about to forget.
    pub fn note_reset(&mut self, counted: u64) {
        self.changes.reset += counted;
        self.changes.flushes = 0;
    }
}
