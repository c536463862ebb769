//! This module sets up a store's cold file, hands out and takes back its jobs, and reports its status.
//!
//! The store takes the results of disk jobs only between commands, so a value that a command itself spills stays
//! readable.

use ringlane_entries::Entries;
use ringlane_entries::tickets::FetchId;

use crate::Host;
use crate::job::{ColdJob, Failure, Read, Reader, Transfer};
use crate::operations::evict::has_evictable_cold;
use crate::operations::fetch::fail_fetch;
use crate::options::ColdOptions;
use crate::state::Cold;
use crate::status::ColdUsage;

/// The number of queued fetches that a stalled disk ends in one call.
const ENDED_AT_ONCE: usize = 128;
/// The reads of clients slow down while a store with a limit of its own exceeds that by this part.
const EXCESS_PART: usize = 64;

impl Cold {
    /// Gives the store a cold file, whose contents do not matter.
    pub fn enable_cold(&mut self, entries: &mut Entries, options: ColdOptions) {
        assert!(!self.is_on(), "a store has one cold file");
        *self = Cold::new(options, entries.slot_count());
        entries.count_cold_entries();
        if !entries.is_empty() {
            self.reconsider(0..entries.slot_count());
        }
    }

    /// Changes `ColdOptions::memory_bytes`.
    pub fn set_cold_memory(&mut self, bytes: usize) {
        if self.is_on() && self.options.memory_bytes != bytes {
            self.set_memory(bytes);
        }
    }

    pub fn set_cold_read_timeout(&mut self, timeout_ms: u64) {
        self.options.read_timeout_ms = timeout_ms.max(1);
    }

    /// Whether any value is cold, including those of replicas.
    #[inline]
    pub fn has_values(&self) -> bool {
        self.keys > 0
    }

    /// The milliseconds within which `next_cold_job` should be called again.
    #[inline]
    pub fn cold_due_ms(&self, entries: &Entries) -> Option<u64> {
        if self.is_on() { self.due_ms(entries.now().steady) } else { None }
    }

    /// Notes that this store's jobs only wait behind those of other stores, so that the wait is no timeout.
    pub fn note_cold_progress(&mut self) {
        self.in_flight.note_progress();
    }

    pub fn usage(&self) -> ColdUsage {
        ColdUsage {
            keys: self.keys as u64,
            live_bytes: self.extents.live_bytes(),
            used_bytes: self.extents.used_bytes(),
            capacity_bytes: self.extents.capacity_bytes(),
            buffer_bytes: self.bytes() as u64,
            jobs: self.in_flight.jobs() as u64,
            waiting_fetches: self.fetches.queued() as u64,
        }
    }

    /// The part of `Memory::total` that is set aside for buffers which are not allocated now.
    #[inline]
    pub fn reserved_bytes(&self) -> usize {
        if self.is_on() { self.unused_bytes() } else { 0 }
    }
}

/// Runs the timers and returns the next job. Call it between commands, after finished jobs have been returned,
/// until there is none. It evicts the keys whose reads have timed out.
#[inline]
pub fn next_cold_job(store: &mut impl Host) -> Option<ColdJob> {
    if !store.cold().is_on() {
        return None;
    }
    run_cold_timers(store);
    let is_short = store.cold().fetches.queued() > 0 && is_making_room(store);
    store.cold_mut().overdraft.set_short(is_short);
    if store.limits().bytes_max.is_none() {
        // Nothing has to make room, so no read waits for the next turn.
        store.cold_mut().count_overdraft();
    }
    let job = store.cold_mut().next_job();
    if job.is_none() {
        // The reads that this allows begin in the next turn, when the node knows of their memory.
        store.cold_mut().count_overdraft();
    }
    job
}

/// Whether the node is well above its limit, and this store can do something about that.
#[inline(never)]
fn is_making_room(store: &impl Host) -> bool {
    let is_over = |max: usize| store.used_bytes() > max.saturating_add(max / EXCESS_PART);
    store
        .shared_limit()
        .map_or_else(|| store.limits().bytes_max.is_some_and(is_over), |it| it.room == 0)
        && (store.cold().has_spillable() || store.may_evict())
}

/// Takes a job back, between commands and in any order. A failed read evicts its key.
pub fn finish_cold_job(store: &mut impl Host, job: ColdJob) {
    let (offset, bytes, stats) =
        (job.offset(), job.bytes() as u64, &mut store.entries_mut().stats_mut().cold);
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
        Transfer::Read(read) => finish_read(store, offset, read, job.result.is_ok()),
        Transfer::Write { buffer, .. } => {
            drop(buffer);
            store.cold_mut().end_write(offset, job.result);
        }
    }
}

#[inline(never)]
fn run_cold_timers(store: &mut impl Host) {
    let (now, timeout_ms) = (store.now().steady, store.cold().options.read_timeout_ms);
    store.cold_mut().advance(now);
    while let Some(reader) = store.cold_mut().in_flight.take_overdue(timeout_ms) {
        match reader {
            Reader::Fetch { id, .. } => time_out(store, id),
            Reader::Compaction | Reader::Probe => {
                store.entries_mut().stats_mut().cold.timeouts += 1;
                fail_read(store, reader);
            }
        }
    }
    end_stalled_fetches(store);
    if store.cold().compactor.due_ms(&store.cold().extents) == Some(0) {
        let may_evict = has_evictable_cold(store);
        let cold = store.cold_mut();
        cold.compactor.begin(&mut cold.extents, &cold.writer, may_evict);
    }
    // Eviction ahead of need may have stopped for lack of room.
    let room = Some(store.cold().spill_room());
    if std::mem::replace(&mut store.cold_mut().last_room, room) != room {
        store.entries_mut().set_eviction_stuck(false);
    }
}

/// Ends some of the queued fetches that would wait for a stalled disk.
fn end_stalled_fetches(store: &mut impl Host) {
    for _ in 0..ENDED_AT_ONCE {
        let cold = store.cold_mut();
        let Some((id, target)) = cold.fetches.first_queued() else { return };
        match cold.writer.get(target.value) {
            Some(bytes) if cold.reads_buffers() => {
                cold.fetches.deliver_copy(id, bytes);
            }
            None if cold.in_flight.are_reads_stalled() => time_out(store, id),
            Some(_) | None => return,
        }
    }
}

fn time_out(store: &mut impl Host, id: FetchId) {
    store.cold_mut().note_fault();
    if !(store.cold().is_stall_short() && store.cold_mut().fetches.park(id)) {
        store.entries_mut().stats_mut().cold.timeouts += 1;
        fail_fetch(store, id);
    }
}

fn finish_read(store: &mut impl Host, offset: u64, read: Read, has_succeeded: bool) {
    let is_awaited = store.cold_mut().in_flight.end_read(&read);
    let memory_bytes = read.memory_bytes();
    store.cold_mut().fetches.unpark();
    match read.reader {
        Reader::Probe => return,
        Reader::Fetch { id, .. } if has_succeeded => {
            store.cold_mut().fetches.deliver(id, read.into_bytes(), memory_bytes);
        }
        Reader::Compaction if has_succeeded && is_awaited => {
            store.cold_mut().compactor.end_read(Some(read.into_bytes()));
        }
        reader if is_awaited => fail_read(store, reader),
        Reader::Fetch { .. } | Reader::Compaction => {}
    }
    store.cold_mut().extents.release(offset);
}

fn fail_read(store: &mut impl Host, reader: Reader) {
    store.cold_mut().note_fault();
    match reader {
        Reader::Fetch { id, .. } => fail_fetch(store, id),
        Reader::Compaction => store.cold_mut().compactor.end_read(None),
        Reader::Probe => {}
    }
}
