//! This module compresses values that are stored already. A queue holds the long ones and those that their turn had no
//! time for, and a walk through all keys finds those that are older than their class's dictionary. Both also cover replicas.

use std::sync::Arc;

use ringlane_entries::classes::ClassIndex;
use ringlane_entries::cursor::Cursor;
use ringlane_entries::table::stored::{COMPRESSED_BLOCK_BYTES, Codec, PlainBuffer};
use ringlane_entries::{Budget, Entries, Entry, Found, Key, NewValue, Payload, Value};

use crate::deferred::{Cause, Deferred};
use crate::operations::long::compress_long;
use crate::state::{LocalClass, compression_units};
use crate::{Compression, Host, compressing_class, with_block};

/// Loads and full syncs pause while this many bytes of their values wait to be compressed, or while any do and less than
/// that is free. So do the writes of clients while this many bytes of their short values are in the queue.
const BACKLOG_BYTES_MAX: usize = 1 << 20;
/// Clients' writes also pause for this backlog of replicated values, which is more than a full sync causes.
const REPLAYED_BYTES_MAX: usize = 4 * BACKLOG_BYTES_MAX;
/// A value keeps a former dictionary if the current one would make it longer by more than this fraction.
const GROWTH_PART: usize = 4;
/// Copying this many bytes counts as a unit of work.
const COPIED_BYTES_UNIT: usize = 256;

impl Compression {
    /// Whether `end_compression_turn` has something to do.
    #[inline]
    pub fn is_compression_turn_due(&self, entries: &Entries) -> bool {
        self.is_on() && (!self.deferred.is_empty() || self.is_exchange_due(entries.now().steady))
    }

    /// Whether `work_on_compression` has something to do.
    #[inline]
    pub fn has_compression_work(&self, entries: &Entries) -> bool {
        self.is_on() && (!self.deferred.is_empty() || self.walk.next(entries.pinned()).is_some())
    }

    /// Whether a client's write of this length should wait, because values would otherwise pile up plain and cause
    /// evictions.
    #[inline]
    pub fn do_writes_outrun_compression(&self, bytes: usize) -> bool {
        let deferred = &self.deferred;
        deferred.plain_bytes(Cause::Written) >= BACKLOG_BYTES_MAX
            || deferred.plain_bytes(Cause::Replayed) >= REPLAYED_BYTES_MAX
            || self.is_swamped()
            || (bytes > COMPRESSED_BLOCK_BYTES && self.do_long_writes_wait())
    }

    /// Adds a value that is still to be compressed to the backlog, if it comes from a file or a primary. Returns whether it does.
    pub(crate) fn add_to_backlog(
        &mut self,
        entries: &Entries,
        key: &Key<'_>,
        plain_bytes: usize,
    ) -> bool {
        let is_replayed = entries.is_loading() || !entries.is_own(entries.slot_index(key.slot));
        self.backlog_bytes += if is_replayed { plain_bytes } else { 0 };
        is_replayed
    }

    fn update_backlog(&mut self, entries: &Entries) {
        if self.backlog_bytes > 0
            && self.walk.next(entries.pinned()).is_none()
            && !self.classes.iter().flatten().any(LocalClass::awaits_dictionary)
        {
            self.backlog_bytes = self.deferred.plain_bytes(Cause::Replayed);
        }
    }

    #[cold]
    pub(crate) fn defer_compression(
        &mut self,
        entries: &Entries,
        key: &Key<'_>,
        plain_bytes: usize,
    ) {
        let cause = if self.add_to_backlog(entries, key, plain_bytes) {
            Cause::Replayed
        } else if plain_bytes > COMPRESSED_BLOCK_BYTES {
            Cause::WrittenLong
        } else {
            Cause::Written
        };
        if self.defer(key, plain_bytes, cause) {
            return;
        }
        if self.walk.is_finished() {
            self.begin_compression_walk(entries);
        } else {
            self.repeats_walk = true;
        }
    }

    pub(crate) fn begin_compression_walk(&mut self, entries: &Entries) {
        self.repeats_walk = false;
        for first in (0..entries.slot_count()).step_by(64) {
            let count = (entries.slot_count() - first).min(64);
            self.walk.add_word(first / 64, u64::MAX >> (64 - count));
        }
    }

    /// Gives up the former dictionaries that take more memory than their remaining values would without them.
    fn end_compression_walk(&mut self, entries: &Entries) {
        for numbered in
            self.numbers.iter().filter(|it| it.sizes.plain_bytes < it.dictionary.bytes() as u64)
        {
            for class in self.classes.iter_mut().flatten() {
                let before = class.former.len();
                class.former.retain(|it| it.as_ptr() != Arc::as_ptr(&numbered.dictionary));
                self.repeats_walk |= class.former.len() < before;
            }
        }
        if self.repeats_walk {
            self.begin_compression_walk(entries);
        }
    }

    /// The class of an entry, if its value should be compressed and does not have the current dictionary.
    pub(crate) fn class_to_compress(
        &self,
        entries: &Entries,
        entry: Entry<'_>,
    ) -> Option<ClassIndex> {
        let class = compressing_class(entries, entry.key(), entry.stored().text_len()?)?;
        let current = self.classes[class].as_ref().and_then(|it| it.current);
        let is_current =
            entry.stored().compression().is_some_and(|it| Some(it.0.dictionary) == current);
        (!is_current && !entry.header().is_cold() && !entries.is_gone(entry)).then_some(class)
    }
}

/// Exchanges samples for dictionaries, and compresses deferred values in the time that the turn has left. Returns
/// true if some thread should now call `Dictionaries::train_next` until that returns false.
#[inline]
#[must_use]
pub fn end_compression_turn(store: &mut impl Host) -> bool {
    store.compression().is_compression_turn_due(store) && exchange_and_catch_up(store)
}

#[inline(never)]
fn exchange_and_catch_up(store: &mut impl Host) -> bool {
    let now = store.now().steady;
    let exchanged =
        store.compression().is_exchange_due(now).then(|| store.compression_mut().exchange(now));
    if exchanged.as_ref().is_some_and(|it| it.has_new_dictionary) {
        let (compression, entries) = store.parts();
        compression.begin_compression_walk(entries);
    }
    while store
        .compression()
        .deferred
        .front()
        .is_some_and(|it| store.compression().has_time_to_compress(it.plain_bytes))
    {
        compress_deferred(store);
    }
    let (compression, entries) = store.parts();
    compression.update_backlog(entries);
    exchanged.is_some_and(|it| it.needs_trainer)
}

/// Does one slice of upkeep. It exceeds the budget by at most one block.
pub fn work_on_compression(store: &mut impl Host, budget: Budget) {
    let until = store.compression().turn_units.get() + budget.units as usize;
    store.compression_mut().is_turn_of_walk ^= true;
    while store.compression().turn_units.get() < until {
        let deferred = &store.compression().deferred;
        let may_walk = deferred.plain_bytes(Cause::Found) == 0
            && deferred
                .front()
                .is_none_or(|it| it.is_long() && store.compression().is_turn_of_walk);
        if may_walk && let Some((slot, position)) = store.compression().walk.next(store.pinned()) {
            let next = compress_segment(store, slot, position, until);
            store.compression_mut().walk.advance(slot, next.map(|it| (slot, it)));
            if store.compression().walk.is_finished() {
                let (compression, entries) = store.parts();
                compression.end_compression_walk(entries);
            }
        } else if deferred.is_empty() {
            break;
        } else {
            compress_deferred(store);
        }
    }
    let (compression, entries) = store.parts();
    compression.update_backlog(entries);
}

/// Whether a load or a full sync should pause, because what it has brought will soon take less memory.
#[inline]
pub fn is_compression_lagging(store: &impl Host) -> bool {
    let bytes = store.compression().backlog_bytes;
    bytes > 0 && (bytes >= BACKLOG_BYTES_MAX || !store.has_room(0, BACKLOG_BYTES_MAX, 0))
}

/// Compresses the first value of the queue, or its next block.
fn compress_deferred(store: &mut impl Host) {
    store.compression().spend(compression_units(0));
    if store.compression().deferred.front().is_some_and(Deferred::is_long) {
        store.compression_mut().compressing = compress_long(store);
        if store.compression().compressing.is_none() {
            store.compression_mut().pop_deferred();
        }
        return;
    }
    let Some(Deferred { key, .. }) = store.compression_mut().pop_deferred() else { return };
    match store.find(&key.as_key()) {
        Some(found) if store.is_pinned(found.slot()) => {
            store.compression_mut().walk.add(found.slot());
        }
        Some(found) => compress_entry(store, found, true),
        None => {}
    }
}

/// Goes on in a segment until the turn's work reaches `until`, or a long value has been queued. Returns the next
/// position in the slot.
fn compress_segment(
    store: &mut impl Host,
    slot: usize,
    mut cursor: Cursor,
    until: usize,
) -> Option<Cursor> {
    store.compression().spend(1);
    while let Some(found) = store.pass_entry(slot, &mut cursor) {
        store.compression().spend(1);
        compress_entry(store, found, false);
        if store.compression().turn_units.get() >= until
            || store.compression().deferred.plain_bytes(Cause::Found) > 0
        {
            return Some(cursor);
        }
    }
    store.next_segment(slot, cursor)
}

/// Compresses an entry with its class's current dictionary. `is_new` means that it was sampled when it was written,
/// and counts for the ratio of new values.
fn compress_entry(store: &mut impl Host, found: Found, is_new: bool) {
    let entry = store.entry(found);
    let old = entry.stored().compression();
    let Some(class) = store.compression().class_to_compress(store, entry) else { return };
    if entry.stored().text_len() > Some(COMPRESSED_BLOCK_BYTES) {
        // A long value that has replaced a queued one has a place of its own in the queue, unless it is patched.
        if !is_new {
            let (compression, entries) = store.parts();
            compression.queue_found(entries, found, class);
        }
        return;
    }
    let current = store.compression().classes[class].as_ref().and_then(|it| it.current);
    let text = match store.value_of(entry, &mut PlainBuffer::default()) {
        Some(Value::Text(text)) => bytes::Bytes::copy_from_slice(text),
        Some(Value::Blob(blob)) => blob.clone(),
        Some(Value::Integer(_) | Value::Collection(_)) | None => return,
    };
    store.compression().spend(text.len() / COPIED_BYTES_UNIT);
    if !is_new && (old.is_none() || current.is_none()) {
        store.compression_mut().sample(class, &text);
    }
    let new = store.compression_mut().compress_in(class, &text);
    if is_new {
        store.compression_mut().note_ratio(class, text.len(), new.map(|it| it.1));
    }
    let new_bytes = new.map_or(text.len(), |it| it.1);
    if current.is_none()
        || old.map_or(new.is_none(), |old| keeps_dictionary(store, class, old, new_bytes))
    {
        return;
    }
    // If the system has no memory, the value stays as it is.
    let _ = match new {
        Some((codec, _)) => {
            with_block(store, codec, |store, payload| store.reencode(found, payload))
        }
        None => store.reencode(found, Payload::of(NewValue::Blob(&text))),
    };
}

/// Whether a value should keep an old dictionary, without which it would take `new_bytes`.
pub(crate) fn keeps_dictionary(
    store: &mut impl Host,
    class: ClassIndex,
    (codec, block_bytes): (Codec, usize),
    new_bytes: usize,
) -> bool {
    let old_bytes = Codec::BYTES + block_bytes;
    let dictionary = Arc::as_ptr(&store.compression().numbers.get(codec.dictionary).dictionary);
    let is_former =
        store.compression_mut().class(class).former.iter().any(|it| it.as_ptr() == dictionary);
    (is_former && new_bytes > old_bytes + old_bytes / GROWTH_PART)
        || (new_bytes > old_bytes && !store.has_room(new_bytes, 0, 0))
}
