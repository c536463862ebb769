//! This module sets up a store's cold file, hands out and takes back its jobs, and reports its status.

use ringlane_entries::tickets::FetchId;

use crate::cold::job::{ColdJob, Failure, Read, Reader, Transfer};
use crate::cold::options::ColdOptions;
use crate::cold::state::Cold;
use crate::cold::status::{ColdHealth, ColdUsage};
use crate::store::Store;

/// The number of queued fetches that a stalled disk ends in one call.
const ENDED_AT_ONCE: usize = 128;
/// The reads of clients slow down while a store with a limit of its own exceeds that by this part.
const EXCESS_PART: usize = 64;

impl Store {
    /// Gives the store a cold file, whose contents do not matter.
    pub fn enable_cold(&mut self, options: ColdOptions) {
        assert!(!self.cold.is_on(), "a store has one cold file");
        self.cold = Cold::new(options, self.slot_count());
        self.entries.count_cold_entries();
        if !self.is_empty() {
            self.cold.reconsider(0..self.slot_count());
        }
    }

    /// Changes `ColdOptions::memory_bytes`.
    pub fn set_cold_memory(&mut self, bytes: usize) {
        if self.cold.is_on() && self.cold.options.memory_bytes != bytes {
            self.cold.set_memory(bytes);
        }
    }

    pub fn set_cold_read_timeout(&mut self, timeout_ms: u64) {
        self.cold.options.read_timeout_ms = timeout_ms.max(1);
    }

    #[inline]
    pub fn has_cold_file(&self) -> bool {
        self.cold.is_on()
    }

    /// Whether any value is cold, including those of replicas.
    #[inline]
    pub fn has_cold_values(&self) -> bool {
        self.cold.keys > 0
    }

    /// Runs the timers and returns the next job. Call it between commands, after finished jobs have been returned,
    /// until there is none. It evicts the keys whose reads have timed out.
    #[inline]
    pub fn next_cold_job(&mut self) -> Option<ColdJob> {
        if !self.cold.is_on() {
            return None;
        }
        self.run_cold_timers();
        let is_short = self.cold.fetches.queued() > 0 && self.is_making_room();
        self.cold.overdraft.set_short(is_short);
        if self.limits().bytes_max.is_none() {
            // Nothing has to make room, so no read waits for the next turn.
            self.cold.count_overdraft();
        }
        let job = self.cold.next_job();
        if job.is_none() {
            // The reads that this allows begin in the next turn, when the node knows of their memory.
            self.cold.count_overdraft();
        }
        job
    }

    /// Whether the node is well above its limit, and this store can do something about that.
    fn is_making_room(&self) -> bool {
        let is_over = |max: usize| self.used_bytes() > max.saturating_add(max / EXCESS_PART);
        self.shared_limit()
            .map_or_else(|| self.limits().bytes_max.is_some_and(is_over), |it| it.room == 0)
            && (self.has_spillable() || self.may_evict())
    }

    /// The milliseconds within which `next_cold_job` should be called again.
    #[inline]
    pub fn cold_due_ms(&self) -> Option<u64> {
        if self.cold.is_on() { self.cold.due_ms(self.now().steady) } else { None }
    }

    /// Takes a job back, between commands and in any order. A failed read evicts its key.
    pub fn finish_cold_job(&mut self, job: ColdJob) {
        let (offset, bytes, stats) =
            (job.offset(), job.bytes() as u64, &mut self.entries.stats_mut().cold);
        match (job.result, job.is_write()) {
            (Ok(()), true) => {
                stats.writes += 1;
                stats.written_bytes += bytes;
            }
            (Ok(()), false) => {
                stats.reads += 1;
                stats.read_bytes += bytes;
            }
            (Err(Failure::Checksum), _) => stats.checksum_failures += 1,
            (Err(Failure::Io | Failure::OutOfSpace), true) => stats.write_errors += 1,
            (Err(Failure::Io | Failure::OutOfSpace), false) => stats.read_errors += 1,
        }
        match job.transfer {
            Transfer::Read(read) => self.finish_read(offset, read, job.result.is_ok()),
            Transfer::Write { buffer, .. } => {
                drop(buffer);
                self.cold.end_write(offset, job.result);
            }
        }
    }

    /// Notes that this store's jobs only wait behind those of other stores, so that the wait is no timeout.
    pub fn note_cold_progress(&mut self) {
        self.cold.in_flight.note_progress();
    }

    /// Has the open write buffer written without waiting for more values.
    pub fn flush_cold(&mut self) {
        self.cold.flush();
    }

    pub fn cold_health(&self) -> ColdHealth {
        self.cold.health()
    }

    /// For how many read timeouts the disk has been stalled, if it is.
    pub fn cold_stall_timeouts(&self) -> Option<u64> {
        self.cold.stall_timeouts()
    }

    pub fn cold_usage(&self) -> ColdUsage {
        let cold = &self.cold;
        ColdUsage {
            keys: cold.keys as u64,
            live_bytes: cold.extents.live_bytes(),
            used_bytes: cold.extents.used_bytes(),
            capacity_bytes: cold.extents.capacity_bytes(),
            buffer_bytes: cold.bytes() as u64,
            jobs: cold.in_flight.jobs() as u64,
            waiting_fetches: cold.fetches.queued() as u64,
        }
    }

    /// The part of `Memory::total` that is set aside for buffers which are not allocated now.
    #[inline]
    pub fn reserved_bytes(&self) -> usize {
        if self.cold.is_on() { self.cold.unused_bytes() } else { 0 }
    }

    fn run_cold_timers(&mut self) {
        self.cold.advance(self.now().steady);
        while let Some(reader) = self.cold.in_flight.take_overdue(self.cold.options.read_timeout_ms)
        {
            match reader {
                Reader::Fetch { id, .. } => self.time_out(id),
                Reader::Compaction | Reader::Probe => {
                    self.entries.stats_mut().cold.timeouts += 1;
                    self.fail_read(reader);
                }
            }
        }
        self.end_stalled_fetches();
        if self.cold.compactor.due_ms(&self.cold.extents) == Some(0) {
            let may_evict = self.has_evictable_cold();
            self.cold.compactor.begin(&mut self.cold.extents, &self.cold.writer, may_evict);
        }
        // Eviction ahead of need may have stopped for lack of room.
        let room = Some(self.spill_room());
        if std::mem::replace(&mut self.cold.last_room, room) != room {
            self.entries.set_eviction_stuck(false);
        }
    }

    /// Ends some of the queued fetches that would wait for a stalled disk.
    fn end_stalled_fetches(&mut self) {
        for _ in 0..ENDED_AT_ONCE {
            let Some((id, target)) = self.cold.fetches.first_queued() else { return };
            match self.cold.writer.get(target.value) {
                Some(bytes) if self.cold.reads_buffers() => {
                    self.cold.fetches.deliver_copy(id, bytes);
                }
                None if self.cold.in_flight.are_reads_stalled() => self.time_out(id),
                Some(_) | None => return,
            }
        }
    }

    fn time_out(&mut self, id: FetchId) {
        self.cold.note_fault();
        if !(self.cold.is_stall_short() && self.cold.fetches.park(id)) {
            self.entries.stats_mut().cold.timeouts += 1;
            self.fail_fetch(id);
        }
    }

    fn finish_read(&mut self, offset: u64, read: Read, has_succeeded: bool) {
        let is_awaited = self.cold.in_flight.end_read(&read);
        let memory_bytes = read.memory_bytes();
        self.cold.fetches.unpark();
        match read.reader {
            Reader::Probe => return,
            Reader::Fetch { id, .. } if has_succeeded => {
                self.cold.fetches.deliver(id, read.into_bytes(), memory_bytes);
            }
            Reader::Compaction if has_succeeded && is_awaited => {
                self.cold.compactor.end_read(Some(read.into_bytes()));
            }
            reader if is_awaited => self.fail_read(reader),
            Reader::Fetch { .. } | Reader::Compaction => {}
        }
        self.cold.extents.release(offset);
    }

    fn fail_read(&mut self, reader: Reader) {
        self.cold.note_fault();
        match reader {
            Reader::Fetch { id, .. } => self.fail_fetch(id),
            Reader::Compaction => self.cold.compactor.end_read(None),
            Reader::Probe => {}
        }
    }
}
