//! This module holds a store's state for cold values, and the rules that need no access to its entries.

use std::ops::Range;

use ringlane_base::{Millis, Shard, ShardSet};
use ringlane_entries::table::stored::{Codec, ColdValue, PlainBuffer, Stored, StoredBytes};
use ringlane_entries::tickets::{FetchId, Tickets};
use ringlane_entries::{BLOB_BYTES_MIN, Entry, Value};

use crate::compaction::Compactor;
use crate::extents::{Extents, Source};
use crate::fetches::{Fetches, Target};
use crate::hand::SpillHand;
use crate::in_flight::InFlight;
use crate::job::{ColdJob, Failure, Reader};
use crate::options::{
    BLOCK_BYTES_MAX, COLD_FILE_BYTES_MAX, COLD_KEY_BYTES_MAX, COLD_VALUE_BYTES_MAX,
    COLD_VALUE_BYTES_MIN, ColdOptions,
};
use crate::overdraft::Overdraft;
use crate::promotion::Promotions;
use crate::record::Record;
use crate::status::{ColdHealth, SpillRoom};
use crate::writer::Writer;

const _: () = assert!(COLD_FILE_BYTES_MAX <= 1 << ColdValue::OFFSET_BITS);
const _: () = assert!(COLD_VALUE_BYTES_MAX < 1 << (64 - ColdValue::OFFSET_BITS));

/// A value that compression has made shorter than this would free too little.
const STORED_BYTES_MIN: usize = 4 * ColdValue::BYTES;

/// Fetches for which no client waits fail only when a stall has lasted this many read timeouts. Otherwise a short stall
/// during a snapshot would evict every cold key. A save fails after half as many.
pub const BACKGROUND_STALL_TIMEOUTS_MAX: u64 = 10;

/// Nothing is written for this long after a write error.
pub const WRITE_PAUSE_MS: u64 = 1000;
/// The file does not grow for this long after the file system has had no space.
pub const GROWTH_PAUSE_MS: u64 = 5000;
/// A fault shows in the disk's health for this long.
pub const FAULT_SHOWN_MS: u64 = 10_000;
/// Spare write buffers are freed when no value has been spilled for this long.
const SPARES_KEPT_MS: u64 = 5000;
/// Memory beyond the budget for fetches is counted in steps of at most this part of the budget, or of one value.
const OVERDRAFT_STEP_PART: usize = 4;
/// The workload counts as read-only when nothing has been written for this long.
const READ_ONLY_MS: u64 = 250;

/// Which values can be spilled.
#[derive(Clone, Copy)]
pub(crate) struct Eligibility {
    has_minimum: bool,
    record_bytes_max: usize,
}

impl Eligibility {
    /// The stored bytes and the codec of an entry's value, if it can be spilled.
    pub fn value_of(self, entry: Entry<'_>) -> Option<(StoredBytes<'_>, Option<Codec>)> {
        let (stored, codec) = match entry.stored() {
            Stored::Plain(Value::Text(text)) => (StoredBytes::Whole(text), None),
            Stored::Plain(Value::Blob(blob)) => (StoredBytes::Whole(blob), None),
            Stored::Compressed(compressed) => (compressed.blocks, Some(compressed.codec)),
            Stored::Plain(Value::Integer(_) | Value::Collection(_)) | Stored::Cold(_) => {
                return None;
            }
        };
        let bytes = stored.bytes();
        let is_worth_it = bytes >= STORED_BYTES_MIN
            && codec.map_or(bytes, Codec::plain_len) >= COLD_VALUE_BYTES_MIN;
        let is_eligible = (is_worth_it || !self.has_minimum)
            && (1..=COLD_VALUE_BYTES_MAX).contains(&bytes)
            && entry.key().len() <= COLD_KEY_BYTES_MAX
            && record_of(entry, bytes).bytes() <= self.record_bytes_max
            && !entry.is_kept();
        is_eligible.then_some((stored, codec))
    }
}

/// The record of an entry whose stored value has this length.
pub fn record_of(entry: Entry<'_>, value_len: usize) -> Record<'_> {
    Record { physical: entry.header().physical(), key: entry.key(), value_len }
}

/// The state of spilling other values in the place of victims that cannot be spilled.
#[derive(Default)]
pub(crate) struct Substitution {
    /// The bytes by which the last substitute exceeded the victims that it has saved so far.
    pub credit_bytes: usize,
    /// The number of victims for which no substitute is sought, because the last search found only hot values.
    pub skips: usize,
    /// The bytes of the spillable values that the hand has met in this lap and in the one before.
    pub lap_bytes: usize,
    pub last_lap_bytes: Option<usize>,
}

/// The milliseconds for which each condition still holds.
#[derive(Default)]
struct Countdowns {
    write_pause: u64,
    growth_pause: u64,
    failing: u64,
    out_of_space: u64,
    written: u64,
}

/// Without a file it is empty and allocates nothing.
#[derive(Default)]
pub struct Cold {
    pub(crate) options: ColdOptions,
    /// The number of cold entries, including those of replicas and flushed ones that are not freed yet.
    pub(crate) keys: usize,
    /// The memory of `Entries::cold_counts`.
    counts_bytes: usize,
    memory_bytes: usize,
    pub(crate) extents: Extents,
    pub(crate) writer: Writer,
    pub(crate) fetches: Fetches,
    pub(crate) overdraft: Overdraft,
    pub(crate) in_flight: InFlight,
    pub(crate) compactor: Compactor,
    pub(crate) promotions: Promotions,
    pub(crate) hand: SpillHand,
    pub(crate) substitution: Substitution,
    pub(crate) lost_shards: Option<ShardSet>,
    /// An entry has been written since the last `advance`, other than by a spill, promotion or compaction.
    pub(crate) has_new_data: bool,
    /// The length of the last record that was to be spilled.
    pub(crate) last_record_bytes: usize,
    /// What `Store::spill_room` returned when the timers last ran, or a spill was last refused.
    pub(crate) last_room: Option<SpillRoom>,
    /// Units of upkeep that spills and searches have used, until their caller takes them.
    pub(crate) units: usize,
    countdowns: Countdowns,
    now: Millis,
}

impl Cold {
    pub fn new(options: ColdOptions, slots: usize) -> Self {
        assert!(
            BLOCK_BYTES_MAX.is_multiple_of(options.block_bytes),
            "a block is a power of two up to 4096 bytes"
        );
        let mut cold = Self {
            options: ColdOptions { read_timeout_ms: options.read_timeout_ms.max(1), ..options },
            counts_bytes: slots * size_of::<u32>(),
            extents: Extents::new(options.file_bytes),
            hand: SpillHand::new(slots),
            ..Self::default()
        };
        cold.set_memory(options.memory_bytes);
        cold
    }

    pub(crate) fn set_memory(&mut self, bytes: usize) {
        self.options.memory_bytes = bytes;
        self.promotions = Promotions::new(bytes);
        self.overdraft.set_memory(bytes);
        self.writer.free_spare_buffers();
        let tables =
            self.counts_bytes + self.extents.memory_bytes() + self.promotions.memory_bytes();
        self.memory_bytes = self.buffer_bytes_max() + tables;
    }

    /// Counts what the fetched values and the next reads of clients take beyond their budget.
    pub(crate) fn count_overdraft(&mut self) {
        let budget = self.options.fetch_bytes_max();
        let step = self.fetches.queued_bytes().min(budget / OVERDRAFT_STEP_PART);
        let next = self.fetches.next_client_bytes().map_or(0, |bytes| bytes.max(step));
        let bytes = (self.fetch_bytes() + next).saturating_sub(budget);
        self.memory_bytes = self.memory_bytes - self.overdraft.bytes() + bytes;
        self.overdraft.set_bytes(bytes);
    }

    fn buffer_bytes_max(&self) -> usize {
        self.options.write_bytes_max()
            + self.options.fetch_bytes_max()
            + self.overdraft.bytes()
            + self.options.buffer_bytes()
    }

    /// The part of `bytes` that no buffer takes now.
    pub(crate) fn unused_bytes(&self) -> usize {
        let compaction = self.compactor.current.as_ref().map_or(0, |_| self.options.buffer_bytes());
        self.buffer_bytes_max()
            .saturating_sub(self.writer.allocated_bytes() + self.fetch_bytes() + compaction)
    }

    #[inline]
    pub fn is_on(&self) -> bool {
        self.memory_bytes > 0
    }

    /// Buffers count in full whether they are in use or not. Otherwise a spill would free nothing, and a fetch would evict.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The tickets, which a store has even without a file.
    #[inline]
    pub fn fetches(&self) -> &impl Tickets {
        &self.fetches
    }

    #[inline]
    pub fn fetches_mut(&mut self) -> &mut impl Tickets {
        &mut self.fetches
    }

    /// Notes that an entry has been put into the table of a slot, or has changed there.
    pub fn note_entry(&mut self, slot: usize, entry: Entry<'_>) {
        if entry.header().is_cold() {
            return;
        }
        self.has_new_data = true;
        if self.eligibility().value_of(entry).is_some() {
            self.hand.mark(slot);
        }
    }

    /// Notes that values in these slots may have become spillable or evictable, by a change of policy or role.
    pub fn reconsider(&mut self, slots: Range<usize>) {
        if self.is_on() {
            slots.for_each(|slot| self.hand.mark(slot));
            self.compactor.note_change();
        }
    }

    /// Counts the record of a cold entry that has been made, or is about to be freed.
    pub fn count(&mut self, entry: Entry<'_>, value: ColdValue, is_live: bool) {
        self.extents.count(value.offset, record_of(entry, value.len as usize).bytes(), is_live);
        self.compactor.note_change();
        if is_live {
            self.keys += 1;
        } else {
            self.keys -= 1;
            self.fetches.forget(value);
        }
    }

    pub(crate) fn eligibility(&self) -> Eligibility {
        Eligibility {
            has_minimum: !self.options.spills_all,
            record_bytes_max: self.extents.extent_bytes(),
        }
    }

    /// Whether clients have written lately. Otherwise no key is given up to improve the use of memory.
    pub fn is_written(&self) -> bool {
        self.has_new_data || self.countdowns.written > 0
    }

    /// The stored bytes of a value, if it is readable.
    #[inline]
    pub fn get(&self, value: ColdValue) -> Option<&[u8]> {
        self.fetches.get(value).map(|bytes| &bytes[..]).or_else(|| self.writer.get(value))
    }

    /// Whether a value is no longer in a write buffer.
    #[inline]
    pub fn is_on_disk(&self, value: ColdValue) -> bool {
        self.writer.get(value).is_none()
    }

    pub fn is_readable(&self, value: ColdValue) -> bool {
        self.fetches.get(value).is_some()
            || (self.reads_buffers() && self.writer.get(value).is_some())
    }

    /// Whether a fetch takes a value from its write buffer, instead of waiting to read it from the file.
    pub(crate) fn reads_buffers(&self) -> bool {
        !self.options.spills_all || self.is_stalled()
    }

    /// The initial value of the checksum of a value.
    pub(crate) fn seed(&self, record: Record<'_>, value: ColdValue) -> u32 {
        self.extents.place(value.offset - record.value_start() as u64).seed(record.key)
    }

    /// Whether nothing may be appended because of the disk's condition.
    pub(crate) fn refuses_appends(&self) -> bool {
        self.countdowns.write_pause > 0 || self.in_flight.are_reads_stalled()
    }

    /// Returns for how many read timeouts the disk has been stalled, if it is.
    #[inline]
    pub fn stall_timeouts(&self) -> Option<u64> {
        self.in_flight.stalled_ms().map(|ms| 1 + ms / self.options.read_timeout_ms)
    }

    /// Whether reads are stalled, and fetches for which no client waits may still wait for the disk.
    pub(crate) fn is_stall_short(&self) -> bool {
        self.stall_timeouts().is_some_and(|it| it < BACKGROUND_STALL_TIMEOUTS_MAX)
    }

    fn is_stalled(&self) -> bool {
        self.in_flight.are_reads_stalled()
            || self.in_flight.are_writes_stalled(self.options.read_timeout_ms)
    }

    /// Whether there is room for a record like the last one.
    pub(crate) fn room(&self) -> SpillRoom {
        let has_space = self.extents.has_room(self.last_record_bytes.max(1), Source::Spill);
        if has_space && self.writer.has_room(&self.options) && !self.refuses_appends() {
            SpillRoom::Ready
        } else if self.refuses_appends() || self.is_stalled() {
            SpillRoom::Failing
        } else if has_space || !self.compactor.is_exhausted() {
            SpillRoom::Lagging
        } else {
            SpillRoom::Full
        }
    }

    pub fn health(&self) -> ColdHealth {
        if self.is_stalled() {
            ColdHealth::Stalled
        } else if self.countdowns.failing > 0 {
            ColdHealth::Failing
        } else if self.countdowns.out_of_space > 0 {
            ColdHealth::OutOfSpace
        } else {
            ColdHealth::Healthy
        }
    }

    pub(crate) fn note_fault(&mut self) {
        self.countdowns.failing = FAULT_SHOWN_MS;
    }

    pub fn flush(&mut self) {
        // If compaction's own padding counted as dead, it would cause the next compaction.
        self.writer.seal(&mut self.extents, self.compactor.current.is_none());
    }

    pub(crate) fn end_write(&mut self, offset: u64, result: Result<(), Failure>) {
        self.in_flight.end_write();
        self.compactor.note_change();
        let Err(failure) = result else {
            return self.writer.remove(offset, &mut self.extents, &self.options);
        };
        self.flush();
        self.writer.note_failure(offset, 0);
        self.extents.note_failure(offset, failure == Failure::OutOfSpace);
        if failure == Failure::OutOfSpace {
            (self.countdowns.growth_pause, self.countdowns.out_of_space) =
                (GROWTH_PAUSE_MS, FAULT_SHOWN_MS);
        } else {
            self.countdowns.write_pause = WRITE_PAUSE_MS;
            self.note_fault();
        }
    }

    /// Moves all timers on to `now`, which is on the steady clock.
    pub(crate) fn advance(&mut self, now: Millis) {
        let elapsed_ms = now.since(std::mem::replace(&mut self.now, now));
        let Countdowns { write_pause, growth_pause, failing, out_of_space, written } =
            &mut self.countdowns;
        for left in [write_pause, growth_pause, failing, out_of_space, written] {
            *left = left.saturating_sub(elapsed_ms);
        }
        if std::mem::take(&mut self.has_new_data) {
            self.countdowns.written = READ_ONLY_MS;
            self.compactor.note_writes();
        }
        while self.countdowns.growth_pause == 0 && self.extents.wants_to_grow() {
            self.extents.grow();
        }
        self.in_flight.advance(elapsed_ms, self.options.read_timeout_ms);
        self.compactor.advance(elapsed_ms, &self.extents);
        self.promotions.advance(elapsed_ms);
        if !self.is_stall_short() {
            self.fetches.unpark();
        }
        self.overdraft.advance(elapsed_ms, self.fetches.queued_bytes());
        self.writer.advance(elapsed_ms);
        if self.writer.has_been_idle_for(SPARES_KEPT_MS) {
            self.writer.free_spare_buffers();
        }
        if self.flush_due_ms() == Some(0) {
            self.flush();
        }
    }

    fn flush_due_ms(&self) -> Option<u64> {
        let idle_in_ms = self.writer.idle_in_ms()?;
        if self.options.spills_all
            && (self.compactor.current.is_none() || self.fetches.queued() > 0)
        {
            return (!self.in_flight.has_writes()).then_some(0);
        }
        // Padding could keep the rewritten records from fitting into the reserve.
        self.compactor.current.is_none().then_some(idle_in_ms)
    }

    /// The time until there is a job, or a timer needs `advance`.
    pub(crate) fn due_ms(&self, now: Millis) -> Option<u64> {
        let has_read = self.in_flight.can_read()
            && (self.compactor.wants_read() || self.next_fetch().is_some());
        let has_doomed = self.in_flight.are_reads_stalled() && self.fetches.queued() > 0;
        if has_read || has_doomed || self.writer.has_job() || self.lacks_overdraft() {
            return Some(0);
        }
        let Countdowns { write_pause, growth_pause, failing, out_of_space, .. } = self.countdowns;
        let countdowns =
            [write_pause, growth_pause, failing, out_of_space].into_iter().filter(|ms| *ms > 0);
        let timers = [
            self.flush_due_ms(),
            self.fetches
                .next_client_bytes()
                .map(|it| self.overdraft.wait_ms(it))
                .filter(|ms| *ms > 0),
            self.compactor.due_ms(&self.extents),
            self.in_flight.due_ms(self.options.read_timeout_ms),
        ];
        Some(
            timers
                .into_iter()
                .flatten()
                .chain(countdowns)
                .min()?
                .saturating_sub(now.since(self.now)),
        )
    }

    pub(crate) fn next_job(&mut self) -> Option<ColdJob> {
        if let Some((reader, range)) = self.next_read() {
            if reader != Reader::Probe {
                self.extents.hold(range.start);
            }
            return Some(self.in_flight.begin_read(reader, range, self.options.block_bytes));
        }
        self.writer.next_job().inspect(|_| self.in_flight.begin_write())
    }

    fn next_read(&mut self) -> Option<(Reader, Range<u64>)> {
        if !self.in_flight.can_read() {
            return self
                .in_flight
                .wants_probe(self.options.read_timeout_ms)
                .then_some((Reader::Probe, 0..1));
        }
        if let Some(range) = self.compactor.begin_read(&self.extents, self.options.buffer_bytes()) {
            return Some((Reader::Compaction, range));
        }
        let (id, target) = self.next_fetch()?;
        let (value, seed) = (target.value, self.seed(target.record(), target.value));
        self.overdraft.note_read(value.len as usize);
        self.fetches.dequeue(id);
        Some((
            Reader::Fetch { id, seed, expected: value.checksum },
            value.offset..value.offset + u64::from(value.len),
        ))
    }

    /// Whether the next read of a client has to wait until `count_overdraft` has counted it.
    fn lacks_overdraft(&self) -> bool {
        let counted = self.options.fetch_bytes_max() + self.overdraft.bytes();
        self.fetches.next_client_bytes().is_some_and(|bytes| self.fetch_bytes() + bytes > counted)
    }

    /// The fetch whose read may begin. One read is always allowed, because tickets may wait for each other.
    fn next_fetch(&self) -> Option<(FetchId, &Target)> {
        let fits =
            self.fetch_bytes() < self.options.fetch_bytes_max() || !self.in_flight.awaits_reads();
        let has_room = !self.lacks_overdraft()
            && self.fetches.next_client_bytes().is_none_or(|it| self.overdraft.wait_ms(it) == 0);
        self.fetches
            .first_queued()
            .filter(|(_, target)| fits && has_room && self.writer.get(target.value).is_none())
    }

    /// The memory of the values that are held or being read.
    pub fn fetch_bytes(&self) -> usize {
        self.fetches.held_bytes() + self.in_flight.fetch_bytes()
    }

    /// Whether a reader that may use one of this many parts of the memory for fetches can read further ahead.
    pub fn has_fetch_room(&self, parts: usize) -> bool {
        self.fetch_bytes() + self.fetches.queued_bytes() < self.options.fetch_bytes_max() / parts
            && !self.are_reads_stalled()
    }

    #[inline]
    pub fn are_reads_stalled(&self) -> bool {
        self.in_flight.are_reads_stalled()
    }

    /// Puts a value that is not compressed into the buffer, if it is readable.
    pub fn read_plain<'a>(
        &self,
        value: ColdValue,
        buffer: &'a mut PlainBuffer,
    ) -> Option<Value<'a>> {
        Some(match self.fetches.get(value) {
            Some(bytes) if bytes.len() >= BLOB_BYTES_MIN => buffer.share(bytes),
            Some(bytes) => buffer.hold(bytes),
            None => buffer.hold(self.writer.get(value)?),
        })
    }

    /// Notes that the replica of a shard has lost a value.
    #[inline]
    pub fn note_lost_shard(&mut self, shard: Shard) {
        self.lost_shards.get_or_insert_default().insert(shard);
    }
}

/// What the tests of a store check and change.
#[cfg(feature = "testing")]
impl Cold {
    pub fn options(&self) -> &ColdOptions {
        &self.options
    }

    pub fn extent_bytes(&self) -> usize {
        self.extents.extent_bytes()
    }

    pub fn spend_on_promotions(&mut self, bytes: usize) {
        self.promotions.spend(bytes);
    }
}
