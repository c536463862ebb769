//! This module holds what one store keeps for compression, and exchanges samples for dictionaries.

use std::cell::Cell;
use std::num::NonZeroU8;
use std::sync::{Arc, Weak};

use ringlane_base::Millis;
use ringlane_entries::classes::{ClassIndex, Classes};
use ringlane_entries::cursor::Walk;
use ringlane_entries::table::stored::{
    COMPRESSED_BLOCK_BYTES, Codec, Compressed, PlainBuffer, Stored, StoredBytes,
};
use ringlane_entries::tickets::Tickets;
use ringlane_entries::{BLOB_BYTES_MIN, Key, Value};

use super::blocks::decompress;
use super::deferred::{Cause, Deferred, Queue};
use super::dictionary::{Dictionary, SLACK_BYTES, drop_contexts};
use super::long::Compressing;
use super::numbers::Numbers;
use super::ratio::Monitor;
use super::reads::Reads;
use super::shared::{Dictionaries, FIRST_SAMPLE_BYTES, Phase};
use super::training::Sample;
use crate::reads::ValueId;

/// The samples that a store collects between two exchanges.
const UNSENT_BYTES_MAX: usize = 256 << 10;
/// The former dictionaries of a class that stay in use for the values that they compress better. The values in memory
/// that use an older one are recompressed or stored plain, if there is room.
const FORMER_MAX: usize = 2;
/// The work of a turn, beyond which values are stored plain and compressed later. It is that for a full block.
pub const TURN_UNITS: usize = compression_units(COMPRESSED_BLOCK_BYTES);

/// The work of compressing a value, in the units of `Budget`.
pub const fn compression_units(plain_bytes: usize) -> usize {
    4 + plain_bytes / 32
}

pub const fn decompression_units(plain_bytes: usize) -> usize {
    1 + plain_bytes / 96
}

/// The compressed values of a store, including those of replicas and those on disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CompressionStats {
    pub keys: u64,
    pub plain_bytes: u64,
    pub stored_bytes: u64,
    /// The dictionaries that the store uses. Other lanes mostly use the same.
    pub dictionaries: u64,
    /// The trainings of the whole process.
    pub trainings: u64,
}

/// A store's view of a class that has the option `compression`.
#[derive(Default)]
pub(crate) struct LocalClass {
    handle: Arc<String>,
    pub phase: Phase,
    trainings: u64,
    pub current: Option<NonZeroU8>,
    /// The oldest comes first.
    pub former: Vec<Weak<Dictionary>>,
    pub monitor: Monitor,
    wants_training: bool,
    samples: Vec<Sample>,
    has_sampled: bool,
}

impl LocalClass {
    /// Whether a dictionary will come even if nothing more is written.
    pub fn awaits_dictionary(&self) -> bool {
        self.phase.awaits_dictionary() || (self.has_sampled && self.trainings == 0)
    }

    /// Makes a dictionary the current one, unless it is that already or no number is free. Returns whether it did.
    fn adopt(&mut self, dictionary: &Arc<Dictionary>, numbers: &mut Numbers) -> bool {
        if self.current.is_some_and(|it| Arc::ptr_eq(&numbers.get(it).dictionary, dictionary)) {
            return false;
        }
        let Some(number) = numbers.hold(dictionary) else { return false };
        if let Some(old) = self.current.replace(number) {
            self.former.push(Arc::downgrade(&numbers.get(old).dictionary));
            numbers.release(old);
            self.former.retain(|it| it.strong_count() > 0);
            self.former.drain(..self.former.len().saturating_sub(FORMER_MAX));
        }
        true
    }
}

#[derive(Default)]
#[allow(clippy::struct_excessive_bools, reason = "independent facts about it")]
pub struct Compression {
    is_on: bool,
    has_been_on: bool,
    /// A store without them, such as a scratch store, compresses nothing.
    pub(crate) shared: Option<Arc<Dictionaries>>,
    pub(crate) numbers: Numbers,
    /// By `ClassIndex`.
    pub(crate) classes: Vec<Option<LocalClass>>,
    /// The dictionary of `Store::compress_everything`.
    pub(crate) for_everything: Option<NonZeroU8>,
    seen_version: u64,
    next_exchange: Option<Millis>,
    unsent_bytes: usize,
    /// The work that this turn has done.
    pub(crate) turn_units: Cell<usize>,
    /// The latest output.
    pub(crate) block: Vec<u8>,
    /// The input from which a write made `block`, if it has an effect to record.
    pub(crate) written: Vec<u8>,
    pub(crate) written_codec: Option<Codec>,
    pub(crate) deferred: Queue,
    /// The first value of `deferred`, if that is long and has been begun.
    pub(crate) compressing: Option<Compressing>,
    /// This store has made room in the backlog of long writes, for which other lanes may be waiting.
    pub(crate) has_made_room: bool,
    /// The number of entries with long compressed values, in memory or on disk.
    long_values: usize,
    pub(crate) reads: Reads,
    /// Samples and compresses the values that exist.
    pub(crate) walk: Walk,

    /// The walk has to begin again when it ends.
    pub(crate) repeats_walk: bool,
    /// The walk takes turns with long values, of which there may always be some.
    pub(crate) is_turn_of_walk: bool,
    /// About the bytes of loaded and replicated values that are still to be compressed.
    pub(crate) backlog_bytes: usize,
}

impl Compression {
    /// Whether some writes are compressed.
    #[inline(always)]
    pub fn is_on(&self) -> bool {
        self.is_on
    }

    /// Whether some value may be compressed, now or soon. Once true, it stays so.
    #[inline]
    pub fn is_used(&self) -> bool {
        self.has_been_on | self.numbers.is_used()
    }

    #[inline]
    pub fn has_long_values(&self) -> bool {
        self.long_values > 0
    }

    #[inline]
    pub fn begin_turn(&mut self) {
        self.turn_units.set(0);
    }

    /// The memory of the store's buffers and of its share of the dictionaries.
    #[inline]
    pub fn bytes(&self) -> usize {
        if self.numbers.bytes() == 0 {
            return 0;
        }
        self.numbers.bytes() / self.shared.as_ref().map_or(1, |it| it.lanes())
            + self.block.capacity()
            + self.written.capacity()
            + self.deferred.bytes()
            + self.compressing.as_ref().map_or(0, Compressing::bytes)
            + self.reads.bytes()
    }

    /// Frees the buffers and contexts that make the next write fast.
    pub fn return_memory(&mut self) {
        (self.block, self.written, self.written_codec) = (Vec::new(), Vec::new(), None);
        drop_contexts();
    }

    /// Adds (1) or removes (-1) a value's reference to its dictionary. The read of a removed value ends.
    #[inline]
    pub fn count(&mut self, stored: Stored<'_>, change: isize, fetches: &mut impl Tickets) {
        let Some((codec, block_bytes)) = stored.compression() else { return };
        self.numbers.count(codec, block_bytes, change);
        if codec.is_long() {
            self.long_values = self.long_values.wrapping_add_signed(change);
        }
        if let Stored::Compressed(Compressed { blocks: StoredBytes::Chunked(chunks), .. }) = stored
            && change < 0
        {
            self.reads.forget(ValueId::InMemory(chunks.address()), fetches);
        }
    }

    /// Decompresses all of a value at once. Returns None if a block is invalid.
    #[inline]
    pub fn decompress<'a>(
        &self,
        compressed: Compressed<'_>,
        buffer: &'a mut PlainBuffer,
    ) -> Option<Value<'a>> {
        let len = compressed.codec.plain_len();
        self.spend(decompression_units(len));
        let value = buffer.fill(len, |text| {
            if len < BLOB_BYTES_MIN {
                text.reserve(len + SLACK_BYTES);
            }
            decompress(&self.numbers.get(compressed.codec.dictionary).dictionary, compressed, text);
        });
        (value.text_len() == Some(len)).then_some(value)
    }

    /// The plain form of a value, if the last write has compressed it.
    pub fn just_compressed(&self, stored: Stored<'_>) -> Option<Value<'_>> {
        let last =
            Compressed { codec: self.written_codec?, blocks: StoredBytes::Whole(&self.block) };
        matches!(stored, Stored::Compressed(it) if it == last).then_some(Value::Text(&self.written))
    }

    /// Compresses a text into `block`. Returns None if it is empty or long.
    #[inline]
    pub(crate) fn compress(&mut self, number: NonZeroU8, text: &[u8]) -> Option<Codec> {
        let codec = Codec::new(number, text.len()).filter(|it| !it.is_long())?;
        self.spend(compression_units(text.len()));
        self.written_codec = None;
        self.numbers.get(number).dictionary.compress(text, &mut self.block);
        Some(codec)
    }

    /// Queues a value. Returns false if the queue is full.
    pub(crate) fn defer(&mut self, key: &Key<'_>, plain_bytes: usize, cause: Cause) -> bool {
        let is_queued = self.deferred.push(key, plain_bytes, cause);
        if let Some(shared) =
            self.shared.as_ref().filter(|_| is_queued && cause == Cause::WrittenLong)
        {
            shared.add_to_long_backlog(plain_bytes);
        }
        is_queued
    }

    /// Takes the first value out of the queue and of the backlogs.
    pub(crate) fn pop_deferred(&mut self) -> Option<Deferred> {
        let first = self.deferred.pop()?;
        match (first.cause, &self.shared) {
            (Cause::Replayed, _) => self.backlog_bytes -= first.plain_bytes,
            (Cause::WrittenLong, Some(shared)) => {
                self.has_made_room |= shared.take_from_long_backlog(first.plain_bytes);
            }
            (Cause::Written | Cause::WrittenLong | Cause::Found, _) => {}
        }
        Some(first)
    }

    #[inline]
    pub(crate) fn spend(&self, units: usize) {
        self.turn_units.set(self.turn_units.get() + units);
    }

    /// Whether the turn has the time for a value, or for one block of a long one.
    #[inline]
    pub(crate) fn has_time_to_compress(&self, plain_bytes: usize) -> bool {
        self.turn_units.get() + compression_units(plain_bytes.min(COMPRESSED_BLOCK_BYTES))
            <= TURN_UNITS
    }

    #[inline]
    pub(crate) fn class(&mut self, class: ClassIndex) -> &mut LocalClass {
        self.classes[class].as_mut().expect("the class has the option")
    }

    pub(crate) fn use_for_everything(&mut self, dictionary: Dictionary) {
        (self.for_everything, self.is_on) = (self.numbers.hold(&Arc::new(dictionary)), true);
    }

    /// Follows a change of the classes. The values of a class that has lost the option stay as they are.
    pub(crate) fn set_classes(&mut self, classes: &Classes) {
        let Some(shared) = self.shared.as_ref().filter(|_| self.for_everything.is_none()) else {
            return;
        };
        let (mut shared, mut old) = (shared.lock(), std::mem::take(&mut self.classes));
        self.is_on = classes.all().iter().any(|it| it.is_compressed);
        self.has_been_on |= self.is_on;
        for class in classes.all().iter().take_while(|_| self.is_on) {
            self.classes.push(class.is_compressed.then(|| {
                let known =
                    old.iter_mut().find_map(|it| it.take_if(|it| *it.handle == class.name()));
                known.unwrap_or_else(|| LocalClass {
                    handle: shared.join(class.name()),
                    ..LocalClass::default()
                })
            }));
        }
        old.into_iter().filter_map(|it| it?.current).for_each(|it| self.numbers.release(it));
        shared.remove_unused();
        drop(shared);
        self.request_exchange();
        if !self.is_on {
            while self.pop_deferred().is_some() {}
            *self = Self {
                has_been_on: self.has_been_on,
                has_made_room: self.has_made_room,
                long_values: self.long_values,
                reads: std::mem::take(&mut self.reads),
                shared: self.shared.take(),
                numbers: std::mem::take(&mut self.numbers),
                ..Self::default()
            };
        }
    }

    /// Takes a value, or the first block of a long one, as a sample if its class wants some.
    #[inline]
    pub(crate) fn sample(&mut self, class: ClassIndex, text: &[u8]) {
        let has_room = self.unsent_bytes < UNSENT_BYTES_MAX;
        let class = self.class(class);
        if class.phase == Phase::Sampling && (has_room || !class.has_sampled) {
            let bytes_max = if has_room { COMPRESSED_BLOCK_BYTES } else { FIRST_SAMPLE_BYTES };
            let sample = &text[..text.len().min(bytes_max)];
            class.samples.push(sample.into());
            class.has_sampled = true;
            self.unsent_bytes += sample.len();
            self.request_exchange();
        }
    }

    /// Notes how well a written value has compressed.
    #[inline]
    pub(crate) fn note_ratio(
        &mut self,
        class: ClassIndex,
        plain_bytes: usize,
        stored_bytes: Option<usize>,
    ) {
        let class = self.class(class);
        if class.monitor.note(plain_bytes, stored_bytes) {
            class.wants_training = true;
            self.request_exchange();
        }
    }

    pub(crate) fn request_exchange(&mut self) {
        self.next_exchange = Some(Millis(0));
    }

    pub(crate) fn is_exchange_due(&self, now: Millis) -> bool {
        self.shared.as_ref().is_some_and(|it| {
            it.version() != self.seen_version || self.next_exchange.is_some_and(|at| at <= now)
        })
    }

    /// Hands in the samples, and takes the new dictionaries.
    pub(crate) fn exchange(&mut self, now: Millis) -> Exchanged {
        let Some(shared) = &self.shared else { return Exchanged::default() };
        self.seen_version = shared.version();
        let (mut all, mut has_changes) = (shared.lock(), false);
        for class in self.classes.iter_mut().flatten() {
            // A wish that is older than the latest training has been fulfilled.
            let common = all.get(&class.handle);
            has_changes |= std::mem::take(&mut class.wants_training)
                && class.trainings == common.trainings
                && common.retrain(now);
            if !class.samples.is_empty() {
                all.add_samples(&class.handle, std::mem::take(&mut class.samples), now);
            }
        }
        let mut exchanged =
            Exchanged { needs_trainer: all.queue_due(now), has_new_dictionary: false };
        for class in self.classes.iter_mut().flatten() {
            let common = all.get(&class.handle);
            class.phase = common.phase;
            let Some(trained) = &common.trained else { continue };
            if std::mem::replace(&mut class.trainings, common.trainings) != common.trainings {
                class.monitor = Monitor::new(trained.ratio);
            }
            exchanged.has_new_dictionary |= class.adopt(&trained.dictionary, &mut self.numbers);
        }
        (self.next_exchange, self.unsent_bytes) = (all.next_due(), 0);
        if has_changes || exchanged.needs_trainer {
            shared.announce();
        }
        exchanged
    }
}

#[derive(Default)]
pub(crate) struct Exchanged {
    pub needs_trainer: bool,
    pub has_new_dictionary: bool,
}

/// What the tests of a store check.
#[cfg(feature = "testing")]
impl Compression {
    pub fn dictionaries(&self) -> Option<Arc<Dictionaries>> {
        self.shared.clone()
    }

    pub fn turn_units(&self) -> usize {
        self.turn_units.get()
    }

    pub fn queue_bytes(&self) -> usize {
        self.deferred.bytes()
    }

    pub fn walk(&self) -> &Walk {
        &self.walk
    }

    pub fn reads(&self) -> &Reads {
        &self.reads
    }
}
