//! This module tracks the jobs in flight, and decides when a read has timed out and when the disk is stalled. Only the
//! oldest read is timed, from the moment when it became the oldest, so a long queue on a healthy disk is no timeout.

use std::collections::VecDeque;
use std::ops::Range;

use crate::job::{ColdJob, Read, Reader, Transfer};
use crate::writer::BUFFERS_MAX;

/// The number of jobs that one store has in flight at most.
pub const COLD_JOBS_MAX: usize = 128;
const PROBES_MAX: usize = 2;
/// The most reads of one store in flight. Further reads wait.
pub const READS_MAX: usize = COLD_JOBS_MAX - BUFFERS_MAX - PROBES_MAX;

/// The time between two checks counts for at most this part of the timeout, because the process may have been paused.
const GAP_PART: u64 = 4;

#[derive(Default)]
pub(crate) struct InFlight {
    /// The reads whose results are still wanted, oldest first.
    awaited: VecDeque<(u64, Reader)>,
    last_number: u64,
    /// These include the reads that were given up.
    reads: usize,
    probes: usize,
    writes: usize,
    /// The memory of the reads of fetches.
    fetch_bytes: usize,
    oldest_ms: u64,
    /// How long no read, and no write, has come back although one was in flight.
    reads_quiet_ms: u64,
    writes_quiet_ms: u64,
    /// How long reads have been stalled.
    stalled_ms: Option<u64>,
}

impl InFlight {
    pub fn jobs(&self) -> usize {
        self.reads + self.probes + self.writes
    }

    pub fn has_writes(&self) -> bool {
        self.writes > 0
    }

    pub fn awaits_reads(&self) -> bool {
        !self.awaited.is_empty()
    }

    pub fn fetch_bytes(&self) -> usize {
        self.fetch_bytes
    }

    pub fn stalled_ms(&self) -> Option<u64> {
        self.stalled_ms
    }

    pub fn are_reads_stalled(&self) -> bool {
        self.stalled_ms.is_some()
    }

    pub fn are_writes_stalled(&self, timeout_ms: u64) -> bool {
        self.writes_quiet_ms >= timeout_ms
    }

    pub fn can_read(&self) -> bool {
        self.reads < READS_MAX && !self.are_reads_stalled()
    }

    /// Whether another read should test a stalled disk, because the reads that hang may never come back.
    pub fn wants_probe(&self, timeout_ms: u64) -> bool {
        self.probes < PROBES_MAX
            && self.reads < READS_MAX
            && self.stalled_ms.is_some_and(|ms| ms >= timeout_ms.saturating_mul(self.probes as u64))
    }

    /// The time until `advance` should be called again.
    pub fn due_ms(&self, timeout_ms: u64) -> Option<u64> {
        (self.jobs() > 0).then(|| timeout_ms.div_ceil(2 * GAP_PART))
    }

    pub fn begin_read(&mut self, reader: Reader, range: Range<u64>, block_bytes: usize) -> ColdJob {
        self.last_number += 1;
        let job = ColdJob::read(self.last_number, reader, range, block_bytes);
        if reader == Reader::Probe {
            self.probes += 1;
        } else {
            self.reads += 1;
            self.awaited.push_back((self.last_number, reader));
        }
        if let (Reader::Fetch { .. }, Transfer::Read(read)) = (reader, &job.transfer) {
            self.fetch_bytes += read.memory_bytes();
        }
        job
    }

    /// Returns whether the result is still wanted.
    pub fn end_read(&mut self, read: &Read) -> bool {
        match read.reader {
            Reader::Fetch { .. } => {
                self.reads -= 1;
                self.fetch_bytes -= read.memory_bytes();
            }
            Reader::Compaction => self.reads -= 1,
            Reader::Probe => self.probes -= 1,
        }
        (self.reads_quiet_ms, self.stalled_ms) = (0, None);
        let position = self.awaited.binary_search_by_key(&read.number, |it| it.0);
        if let Ok(0) | Err(0) = position {
            self.oldest_ms = 0;
        }
        position.is_ok_and(|position| self.awaited.remove(position).is_some())
    }

    pub fn begin_write(&mut self) {
        self.writes += 1;
    }

    pub fn end_write(&mut self) {
        self.writes -= 1;
        self.writes_quiet_ms = 0;
    }

    /// Restarts the timers, because the jobs only wait for their turn.
    pub fn note_progress(&mut self) {
        (self.oldest_ms, self.reads_quiet_ms, self.writes_quiet_ms) = (0, 0, 0);
    }

    pub fn advance(&mut self, elapsed_ms: u64, timeout_ms: u64) {
        let elapsed_ms = elapsed_ms.min(timeout_ms.div_ceil(GAP_PART));
        if self.awaits_reads() {
            self.oldest_ms += elapsed_ms;
            self.reads_quiet_ms += elapsed_ms;
        }
        if self.has_writes() {
            self.writes_quiet_ms += elapsed_ms;
        }
        let is_silent = self.oldest_ms >= timeout_ms && self.reads_quiet_ms >= timeout_ms / 2;
        let is_clogged = self.reads == READS_MAX && !self.awaits_reads();
        self.stalled_ms =
            self.stalled_ms.map(|ms| ms + elapsed_ms).or((is_silent || is_clogged).then_some(0));
    }

    /// Gives up the oldest read if it has timed out. While the disk is stalled, all have.
    pub fn take_overdue(&mut self, timeout_ms: u64) -> Option<Reader> {
        if self.oldest_ms < timeout_ms && !self.are_reads_stalled() {
            return None;
        }
        self.oldest_ms = 0;
        self.awaited.pop_front().map(|(_, reader)| reader)
    }
}
