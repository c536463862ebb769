//! This module compresses values that are stored already. A queue holds the long ones and those that their turn had no
//! time for, and a walk through all keys finds those that are older than their class's dictionary. Both also cover replicas.

use std::sync::Arc;

use ringlane_entries::classes::ClassIndex;
use ringlane_entries::cursor::Cursor;
use ringlane_entries::table::stored::{COMPRESSED_BLOCK_BYTES, Codec, PlainBuffer};
use ringlane_entries::{Entry, Found, Payload};

use crate::compression::deferred::{Cause, Deferred};
use crate::compression::state::{LocalClass, compression_units};
use crate::store::Store;
use crate::{Budget, Key, NewValue, Value};

/// Loads and full syncs pause while this many bytes of their values wait to be compressed, or while any do and less than
/// that is free. So do the writes of clients while this many bytes of their short values are in the queue.
const BACKLOG_BYTES_MAX: usize = 1 << 20;
/// Clients' writes also pause for this backlog of replicated values, which is more than a full sync causes.
const COPIED_BYTES_MAX: usize = 4 * BACKLOG_BYTES_MAX;
/// A value keeps a former dictionary if the current one would make it longer by more than this fraction.
const GROWTH_PART: usize = 4;
/// Copying this many bytes counts as a unit of work.
const COPIED_BYTES_UNIT: usize = 256;

impl Store {
    /// Whether `end_compression_turn` has something to do.
    #[inline]
    pub fn is_compression_turn_due(&self) -> bool {
        let compression = &self.compression;
        compression.is_on()
            && (!compression.deferred.is_empty() || compression.is_exchange_due(self.now().steady))
    }

    /// Exchanges samples for dictionaries, and compresses deferred values in the time that the turn has left. Returns
    /// true if some thread should now call `Dictionaries::train_next` until that returns false.
    #[inline]
    #[must_use]
    pub fn end_compression_turn(&mut self) -> bool {
        self.is_compression_turn_due() && self.exchange_and_catch_up()
    }

    #[inline(never)]
    fn exchange_and_catch_up(&mut self) -> bool {
        let now = self.now().steady;
        let exchanged =
            self.compression.is_exchange_due(now).then(|| self.compression.exchange(now));
        if exchanged.as_ref().is_some_and(|it| it.has_new_dictionary) {
            self.begin_compression_walk();
        }
        while self
            .compression
            .deferred
            .front()
            .is_some_and(|it| self.compression.has_time_to_compress(it.plain_bytes))
        {
            self.compress_deferred();
        }
        self.update_backlog();
        exchanged.is_some_and(|it| it.needs_trainer)
    }

    /// Whether `work_on_compression` has something to do.
    #[inline]
    pub fn has_compression_work(&self) -> bool {
        let compression = &self.compression;
        compression.is_on()
            && (!compression.deferred.is_empty()
                || compression.walk.next(self.entries.pinned()).is_some())
    }

    /// Does one slice of upkeep. It exceeds the budget by at most one block.
    pub fn work_on_compression(&mut self, budget: Budget) {
        let until = self.compression.turn_units.get() + budget.units as usize;
        self.compression.is_turn_of_walk ^= true;
        while self.compression.turn_units.get() < until {
            let deferred = &self.compression.deferred;
            let may_walk = deferred.plain_bytes(Cause::Found) == 0
                && deferred
                    .front()
                    .is_none_or(|it| it.is_long() && self.compression.is_turn_of_walk);
            if may_walk
                && let Some((slot, position)) = self.compression.walk.next(self.entries.pinned())
            {
                let next = self.compress_segment(slot, position, until);
                self.compression.walk.advance(slot, next.map(|it| (slot, it)));
                if self.compression.walk.is_finished() {
                    self.end_compression_walk();
                }
            } else if deferred.is_empty() {
                break;
            } else {
                self.compress_deferred();
            }
        }
        self.update_backlog();
    }

    /// Whether a load or a full sync should pause, because what it has brought will soon take less memory.
    #[inline]
    pub fn is_compression_lagging(&self) -> bool {
        let bytes = self.compression.backlog_bytes;
        bytes > 0 && (bytes >= BACKLOG_BYTES_MAX || !self.has_room(0, BACKLOG_BYTES_MAX, 0))
    }

    /// Whether a client's write of this length should wait, because values would otherwise pile up plain and cause
    /// evictions.
    #[inline]
    pub fn do_writes_outrun_compression(&self, bytes: usize) -> bool {
        let deferred = &self.compression.deferred;
        deferred.plain_bytes(Cause::Written) >= BACKLOG_BYTES_MAX
            || deferred.plain_bytes(Cause::Copied) >= COPIED_BYTES_MAX
            || self.is_compression_swamped()
            || (bytes > COMPRESSED_BLOCK_BYTES && self.do_long_writes_wait())
    }

    /// Adds a value that is still to be compressed to the backlog, if it comes from a file or a primary. Returns whether it does.
    pub(super) fn add_to_backlog(&mut self, key: &Key<'_>, plain_bytes: usize) -> bool {
        let is_copy = self.is_loading() || !self.is_own(self.slot_index(key.slot));
        self.compression.backlog_bytes += if is_copy { plain_bytes } else { 0 };
        is_copy
    }

    fn update_backlog(&mut self) {
        if self.compression.backlog_bytes > 0
            && self.compression.walk.next(self.entries.pinned()).is_none()
            && !self.compression.classes.iter().flatten().any(LocalClass::awaits_dictionary)
        {
            self.compression.backlog_bytes = self.compression.deferred.plain_bytes(Cause::Copied);
        }
    }

    #[cold]
    pub(super) fn defer_compression(&mut self, key: &Key<'_>, plain_bytes: usize) {
        let cause = if self.add_to_backlog(key, plain_bytes) {
            Cause::Copied
        } else if plain_bytes > COMPRESSED_BLOCK_BYTES {
            Cause::WrittenLong
        } else {
            Cause::Written
        };
        if self.compression.defer(key, plain_bytes, cause) {
            return;
        }
        if self.compression.walk.is_finished() {
            self.begin_compression_walk();
        } else {
            self.compression.repeats_walk = true;
        }
    }

    /// Compresses the first value of the queue, or its next block.
    fn compress_deferred(&mut self) {
        self.compression.spend(compression_units(0));
        if self.compression.deferred.front().is_some_and(Deferred::is_long) {
            self.compression.compressing = self.compress_long();
            if self.compression.compressing.is_none() {
                self.compression.pop_deferred();
            }
            return;
        }
        let Some(Deferred { key, .. }) = self.compression.pop_deferred() else { return };
        match self.find(&key.as_key()) {
            Some(found) if self.is_pinned(found.slot()) => self.compression.walk.add(found.slot()),
            Some(found) => self.compress_entry(found, true),
            None => {}
        }
    }

    pub(super) fn begin_compression_walk(&mut self) {
        self.compression.repeats_walk = false;
        for first in (0..self.slot_count()).step_by(64) {
            let count = (self.slot_count() - first).min(64);
            self.compression.walk.add_word(first / 64, u64::MAX >> (64 - count));
        }
    }

    /// Gives up the former dictionaries that take more memory than their remaining values would without them.
    fn end_compression_walk(&mut self) {
        let compression = &mut self.compression;
        for numbered in compression
            .numbers
            .iter()
            .filter(|it| it.sizes.plain_bytes < it.dictionary.bytes() as u64)
        {
            for class in compression.classes.iter_mut().flatten() {
                let before = class.former.len();
                class.former.retain(|it| it.as_ptr() != Arc::as_ptr(&numbered.dictionary));
                compression.repeats_walk |= class.former.len() < before;
            }
        }
        if compression.repeats_walk {
            self.begin_compression_walk();
        }
    }

    /// Goes on in a segment until the turn's work reaches `until`, or a long value has been queued. Returns the next
    /// position in the slot.
    fn compress_segment(
        &mut self,
        slot: usize,
        mut cursor: Cursor,
        until: usize,
    ) -> Option<Cursor> {
        self.compression.spend(1);
        while let Some(found) = self.pass_entry(slot, &mut cursor) {
            self.compression.spend(1);
            self.compress_entry(found, false);
            if self.compression.turn_units.get() >= until
                || self.compression.deferred.plain_bytes(Cause::Found) > 0
            {
                return Some(cursor);
            }
        }
        self.next_segment(slot, cursor)
    }

    /// The class of an entry, if its value should be compressed and does not have the current dictionary.
    pub(super) fn class_to_compress(&self, entry: Entry<'_>) -> Option<ClassIndex> {
        let class = self.compressing_class(entry.key(), entry.stored().text_len()?)?;
        let current = self.compression.classes[class].as_ref().and_then(|it| it.current);
        let is_current =
            entry.stored().compression().is_some_and(|it| Some(it.0.dictionary) == current);
        (!is_current && !entry.header().is_cold() && !self.is_gone(entry)).then_some(class)
    }

    /// Compresses an entry with its class's current dictionary. `is_new` means that it was sampled when it was written,
    /// and counts for the ratio of new values.
    fn compress_entry(&mut self, found: Found, is_new: bool) {
        let entry = self.entry(found);
        let old = entry.stored().compression();
        let Some(class) = self.class_to_compress(entry) else { return };
        if entry.stored().text_len() > Some(COMPRESSED_BLOCK_BYTES) {
            // A long value that has replaced a queued one has a place of its own in the queue, unless it is patched.
            if !is_new {
                self.queue_found(found, class);
            }
            return;
        }
        let current = self.compression.classes[class].as_ref().and_then(|it| it.current);
        let text = match self.value_of(entry, &mut PlainBuffer::default()) {
            Some(Value::Text(text)) => bytes::Bytes::copy_from_slice(text),
            Some(Value::Blob(blob)) => blob.clone(),
            Some(Value::Integer(_) | Value::Collection(_)) | None => return,
        };
        self.compression.spend(text.len() / COPIED_BYTES_UNIT);
        if !is_new && (old.is_none() || current.is_none()) {
            self.compression.sample(class, &text);
        }
        let new = self.compress_in(class, &text);
        if is_new {
            self.compression.note_ratio(class, text.len(), new.map(|it| it.1));
        }
        let new_bytes = new.map_or(text.len(), |it| it.1);
        if current.is_none()
            || old.map_or(new.is_none(), |old| self.keeps_dictionary(class, old, new_bytes))
        {
            return;
        }
        // If the system has no memory, the value stays as it is.
        let _ = match new {
            Some((codec, _)) => {
                self.with_block(codec, |store, payload| store.reencode(found, payload))
            }
            None => self.reencode(found, Payload::of(NewValue::Blob(&text))),
        };
    }

    /// Whether a value should keep an old dictionary, without which it would take `new_bytes`.
    pub(super) fn keeps_dictionary(
        &mut self,
        class: ClassIndex,
        (codec, block_bytes): (Codec, usize),
        new_bytes: usize,
    ) -> bool {
        let old_bytes = Codec::BYTES + block_bytes;
        let dictionary = Arc::as_ptr(&self.compression.numbers.get(codec.dictionary).dictionary);
        let is_former =
            self.compression.class(class).former.iter().any(|it| it.as_ptr() == dictionary);
        (is_former && new_bytes > old_bytes + old_bytes / GROWTH_PART)
            || (new_bytes > old_bytes && !self.has_room(new_bytes, 0, 0))
    }
}
