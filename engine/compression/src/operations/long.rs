//! This module compresses the long values of the queue, and makes their writers wait while too many are left. An entry
//! keeps its plain value until the last block is done, so commands need not know of it.

use std::sync::Arc;

use ringlane_entries::classes::ClassIndex;
use ringlane_entries::table::stored::{
    COMPRESSED_BLOCK_BYTES, COMPRESSED_VALUE_BYTES_MAX, Codec, Stored,
};
use ringlane_entries::{Entries, Entry, Found, Key, OwnedKey, Payload, Value};

use crate::blocks::BlockReader;
use crate::deferred::{Cause, Deferred};
use crate::long::{Compressing, Progress, Source};
use crate::operations::upkeep::keeps_dictionary;
use crate::owned::OwnedCompressed;
use crate::ratio::stored_bytes;
use crate::state::{TURN_UNITS, compression_units};
use crate::{Compression, Host};

/// A store is swamped if its own backlog of long writes exceeds the limit of the whole process by this much. All writes
/// of its clients then wait, and so do the requests of other nodes.
const SWAMPED_BYTES: usize = 2 * COMPRESSED_VALUE_BYTES_MAX;

impl Compression {
    /// Whether any lane of the process may have long compressed values. Once true, it stays so.
    #[inline]
    pub fn has_had_long_values(&self) -> bool {
        self.shared.as_ref().is_some_and(|it| it.has_had_long_values())
    }

    pub(crate) fn note_long_value(&self) {
        if let Some(shared) = &self.shared {
            shared.note_long_value();
        }
    }

    /// Whether the lanes have too many long values left to compress, or a class's first dictionary is being trained.
    pub(crate) fn do_long_writes_wait(&self) -> bool {
        let mut classes = self.classes.iter().flatten();
        self.shared.as_ref().is_some_and(|it| it.is_long_backlog_full())
            || classes.any(|it| it.current.is_none() && it.phase.awaits_dictionary())
    }

    /// Whether long values pile up although long writes wait, because scripts, copies or other nodes bring them.
    #[inline]
    pub fn is_swamped(&self) -> bool {
        let bytes = self.deferred.plain_bytes(Cause::WrittenLong);
        let shared = self.shared.as_ref().filter(|_| bytes > SWAMPED_BYTES);
        shared.is_some_and(|it| bytes > SWAMPED_BYTES + it.long_backlog_bytes_max())
    }

    /// Whether `take_room_for_long_writes` would return true.
    #[inline]
    pub fn has_room_for_long_writes(&self) -> bool {
        self.has_made_room
    }

    /// Returns true if the other lanes have to be woken, because their long writes need not wait any longer.
    #[inline]
    pub fn take_room_for_long_writes(&mut self) -> bool {
        std::mem::take(&mut self.has_made_room)
    }

    /// Takes an empty patch at the end of a long string as the sign that a full sync has sent all of it, and queues the
    /// string. Returns false if the key has no such string.
    pub fn end_patches(&mut self, entries: &Entries, key: &Key<'_>, offset: usize) -> bool {
        let Some(stored) = entries.find_entry(key).map(|it| it.1.stored()) else { return false };
        if offset <= COMPRESSED_BLOCK_BYTES || stored.text_len() != Some(offset) {
            return false;
        }
        if let Stored::Plain(Value::Blob(blob)) = stored
            && self.is_on()
        {
            let text = blob.clone();
            self.compress_new(entries, key, &text);
        }
        true
    }

    /// Whether an entry has a long plain value that is in the queue.
    pub fn awaits_compression(&self, entry: Entry<'_>) -> bool {
        matches!(entry.plain(), Some(Value::Blob(blob)) if blob.len() > COMPRESSED_BLOCK_BYTES
            && self.deferred.contains(entry.key(), blob.len()))
    }

    /// Samples and queues a long value that the walk has met.
    pub(crate) fn queue_found(&mut self, entries: &Entries, found: Found, class: ClassIndex) {
        let entry = entries.entry(found);
        let Some(database) = entries.database_of(entry) else { return };
        let key = OwnedKey::from(entries.key(database, entry.key()));
        let plain_bytes = entry.stored().text_len().unwrap_or(0);
        if let Some(Value::Blob(blob)) = entry.plain() {
            let text = blob.clone();
            self.sample(class, &text);
        }
        self.note_long_value();
        self.spend(compression_units(0));
        if self.class(class).current.is_some() {
            let is_queued = self.defer(&key.as_key(), plain_bytes, Cause::Found);
            self.repeats_walk |= !is_queued && !self.deferred.is_empty();
        }
    }

    /// Returns None if the entry has changed its length since it was queued, or needs no compression.
    fn begin_long(
        &self,
        entries: &Entries,
        entry: Entry<'_>,
        plain_bytes: usize,
    ) -> Option<Compressing> {
        let class = self.class_to_compress(entries, entry)?;
        let dictionary = |number| &self.numbers.get(number).dictionary;
        let current = dictionary(self.classes[class].as_ref()?.current?);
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
}

/// Compresses the next block of the queue's first value. Returns None once nothing more is to be done for it.
pub(crate) fn compress_long(store: &mut impl Host) -> Option<Compressing> {
    let begun = store.compression_mut().compressing.take();
    let Deferred { ref key, plain_bytes, cause } = *store.compression().deferred.front()?;
    let found = store.find(&key.as_key())?;
    // The value of a pinned slot may be checked out, and must not be replaced.
    let is_pinned = store.is_pinned(found.slot());
    let is_first = begun.is_none();
    let mut compressing = match begun {
        Some(it) if is_pinned || it.is_of(store.entry(found).stored()) => it,
        Some(_) => return None,
        None if is_pinned => {
            store.compression_mut().walk.add(found.slot());
            return None;
        }
        None => store.compression().begin_long(store, store.entry(found), plain_bytes)?,
    };
    store.compression().spend(TURN_UNITS);
    store.compression_mut().written_codec = None;
    let progress = compressing.step(&mut store.compression_mut().block);
    if is_first && cause != Cause::Found {
        // A few long values would otherwise decide the ratio of their class.
        let class = store.compression().class_to_compress(store, store.entry(found))?;
        let stored = stored_bytes(COMPRESSED_BLOCK_BYTES, compressing.bytes());
        store.compression_mut().note_ratio(class, COMPRESSED_BLOCK_BYTES, stored);
    }
    match progress {
        Progress::More => return Some(compressing),
        Progress::Done if is_pinned => store.compression_mut().walk.add(found.slot()),
        Progress::Done => end_long(store, found, compressing, plain_bytes),
        Progress::Useless => {}
    }
    None
}

/// Gives an entry its compressed value, unless that is worse than the one it has.
fn end_long(store: &mut impl Host, found: Found, compressing: Compressing, plain_bytes: usize) {
    let entry = store.entry(found);
    let old = entry.stored().compression();
    let Some(class) = store.compression().class_to_compress(store, entry) else { return };
    if old.is_some_and(|old| keeps_dictionary(store, class, old, compressing.bytes())) {
        return;
    }
    let (dictionary, chunks) = compressing.finish();
    let Some(number) = store.compression_mut().numbers.hold(&dictionary) else { return };
    let codec = Codec::new(number, plain_bytes).expect("its class compresses this length");
    // If the system has no memory, the value stays as it is.
    let _ = store.reencode(found, Payload::Chunked(codec, chunks));
    store.compression_mut().numbers.release(number);
}
