//! This module compresses the long values of the queue, and makes their writers wait while too many are left. An entry
//! keeps its plain value until the last block is done, so commands need not know of it.

use std::sync::Arc;

use ringlane_entries::classes::ClassIndex;
use ringlane_entries::table::stored::{
    COMPRESSED_BLOCK_BYTES, COMPRESSED_VALUE_BYTES_MAX, Codec, Stored,
};
use ringlane_entries::{Entry, Found, Payload};

use crate::compression::blocks::BlockReader;
use crate::compression::deferred::{Cause, Deferred};
use crate::compression::long::{Compressing, Progress, Source};
use crate::compression::owned::OwnedCompressed;
use crate::compression::ratio::stored_bytes;
use crate::compression::state::{TURN_UNITS, compression_units};
use crate::store::Store;
use crate::{Key, OwnedKey, Value};

/// A store is swamped if its own backlog of long writes exceeds the limit of the whole process by this much.
const SWAMPED_BYTES: usize = 2 * COMPRESSED_VALUE_BYTES_MAX;

impl Store {
    /// Whether any lane of the process may have long compressed values. Once true, it stays so.
    #[inline]
    pub fn has_had_long_values(&self) -> bool {
        self.compression.shared.as_ref().is_some_and(|it| it.has_had_long_values())
    }

    pub(super) fn note_long_value(&self) {
        if let Some(shared) = &self.compression.shared {
            shared.note_long_value();
        }
    }

    /// Whether the lanes have too many long values left to compress, or a class's first dictionary is being trained.
    pub(super) fn do_long_writes_wait(&self) -> bool {
        let mut classes = self.compression.classes.iter().flatten();
        self.compression.shared.as_ref().is_some_and(|it| it.is_long_backlog_full())
            || classes.any(|it| it.current.is_none() && it.phase.awaits_dictionary())
    }

    /// Whether long values pile up although long writes wait, because scripts, copies or other nodes bring them.
    #[inline]
    pub fn is_compression_swamped(&self) -> bool {
        let bytes = self.compression.deferred.plain_bytes(Cause::WrittenLong);
        let shared = self.compression.shared.as_ref().filter(|_| bytes > SWAMPED_BYTES);
        shared.is_some_and(|it| bytes > SWAMPED_BYTES + it.long_backlog_bytes_max())
    }

    /// Whether `take_room_for_long_writes` would return true.
    #[inline]
    pub fn has_room_for_long_writes(&self) -> bool {
        self.compression.has_made_room
    }

    /// Returns true if the other lanes have to be woken, because their long writes need not wait any longer.
    #[inline]
    pub fn take_room_for_long_writes(&mut self) -> bool {
        std::mem::take(&mut self.compression.has_made_room)
    }

    /// Takes an empty patch at the end of a long string as the sign that a full sync has sent all of it, and queues the
    /// string. Returns false if the key has no such string.
    pub(crate) fn end_patches(&mut self, key: &Key<'_>, offset: usize) -> bool {
        let Some(stored) = self.find_entry(key).map(|it| it.1.stored()) else { return false };
        if offset <= COMPRESSED_BLOCK_BYTES || stored.text_len() != Some(offset) {
            return false;
        }
        if let Stored::Plain(Value::Blob(blob)) = stored
            && self.compression.is_on()
        {
            let text = blob.clone();
            self.compress_new(key, &text);
        }
        true
    }

    /// Whether an entry has a long plain value that is in the queue.
    pub(crate) fn awaits_compression(&self, entry: Entry<'_>) -> bool {
        matches!(entry.plain(), Some(Value::Blob(blob)) if blob.len() > COMPRESSED_BLOCK_BYTES
            && self.compression.deferred.contains(entry.key(), blob.len()))
    }

    /// Samples and queues a long value that the walk has met.
    pub(super) fn queue_found(&mut self, found: Found, class: ClassIndex) {
        let entry = self.entry(found);
        let Some(database) = self.database_of(entry) else { return };
        let key = OwnedKey::from(self.key(database, entry.key()));
        let plain_bytes = entry.stored().text_len().unwrap_or(0);
        if let Some(Value::Blob(blob)) = entry.plain() {
            let text = blob.clone();
            self.compression.sample(class, &text);
        }
        self.note_long_value();
        self.compression.spend(compression_units(0));
        if self.compression.class(class).current.is_some() {
            let is_queued = self.compression.defer(&key.as_key(), plain_bytes, Cause::Found);
            self.compression.repeats_walk |= !is_queued && !self.compression.deferred.is_empty();
        }
    }

    /// Compresses the next block of the queue's first value. Returns None once nothing more is to be done for it.
    pub(super) fn compress_long(&mut self) -> Option<Compressing> {
        let begun = self.compression.compressing.take();
        let Deferred { ref key, plain_bytes, cause } = *self.compression.deferred.front()?;
        let found = self.find(&key.as_key())?;
        // The value of a pinned slot may be checked out, and must not be replaced.
        let is_pinned = self.is_pinned(found.slot());
        let is_first = begun.is_none();
        let mut compressing = match begun {
            Some(it) if is_pinned || it.is_of(self.entry(found).stored()) => it,
            Some(_) => return None,
            None if is_pinned => {
                self.compression.walk.add(found.slot());
                return None;
            }
            None => self.begin_long(self.entry(found), plain_bytes)?,
        };
        self.compression.spend(TURN_UNITS);
        self.compression.written_codec = None;
        let progress = compressing.step(&mut self.compression.block);
        if is_first && cause != Cause::Found {
            // A few long values would otherwise decide the ratio of their class.
            let class = self.class_to_compress(self.entry(found))?;
            let stored = stored_bytes(COMPRESSED_BLOCK_BYTES, compressing.bytes());
            self.compression.note_ratio(class, COMPRESSED_BLOCK_BYTES, stored);
        }
        match progress {
            Progress::More => return Some(compressing),
            Progress::Done if is_pinned => self.compression.walk.add(found.slot()),
            Progress::Done => self.end_long(found, compressing, plain_bytes),
            Progress::Useless => {}
        }
        None
    }

    /// Returns None if the entry has changed its length since it was queued, or needs no compression.
    fn begin_long(&self, entry: Entry<'_>, plain_bytes: usize) -> Option<Compressing> {
        let class = self.class_to_compress(entry)?;
        let dictionary = |number| &self.compression.numbers.get(number).dictionary;
        let current = dictionary(self.compression.classes[class].as_ref()?.current?);
        let source = match entry.stored() {
            stored if stored.text_len() != Some(plain_bytes) => return None,
            Stored::Plain(Value::Blob(blob)) => Source::Plain(blob.clone()),
            Stored::Compressed(old) => Source::Compressed(
                OwnedCompressed::new(dictionary(old.codec.dictionary), old),
                BlockReader::default(),
            ),
            Stored::Plain(_) | Stored::Cold(_) => return None,
        };
        Some(Compressing::new(Arc::clone(current), source))
    }

    /// Gives an entry its compressed value, unless that is worse than the one it has.
    fn end_long(&mut self, found: Found, compressing: Compressing, plain_bytes: usize) {
        let entry = self.entry(found);
        let old = entry.stored().compression();
        let Some(class) = self.class_to_compress(entry) else { return };
        if old.is_some_and(|old| self.keeps_dictionary(class, old, compressing.bytes())) {
            return;
        }
        let (dictionary, chunks) = compressing.finish();
        let Some(number) = self.compression.numbers.hold(&dictionary) else { return };
        let codec = Codec::new(number, plain_bytes).expect("its class compresses this length");
        // If the system has no memory, the value stays as it is.
        let _ = self.reencode(found, Payload::Chunked(codec, chunks));
        self.compression.numbers.release(number);
    }
}
