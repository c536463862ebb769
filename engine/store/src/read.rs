//! This module is the path of a GET, from top to bottom.
//!
//! 1. `find_used` finds the entry. One that has expired or been invalidated is removed, and is a miss.
//! 2. Caching counts the hit or miss for the key's class, and extends a sliding expiry. Regions may publish that.
//! 3. The entry's eviction bits record the use.
//! 4. `decode` makes a compressed or cold value plain. The caller has waited for it, if that was needed (`fetch.rs`).
//!
//! Handlers, effects and files see only plain values.

use std::ptr::NonNull;

use ringlane_base::Due;
use ringlane_entries::table::stored::{ColdValue, Compressed, PlainBuffer, Stored, StoredBytes};
use ringlane_entries::{Entry, Found, Key, NoticeClasses, Shape, Value};
use ringlane_regions as regions;

use crate::Store;
use crate::patterns::Occurrence;

/// What can end a key without a write. The store removes it only when it is next looked up, or during upkeep.
#[derive(Clone, Copy, Default)]
pub struct Lifetime {
    pub expiry: Option<Due>,
    pub may_be_invalidated: bool,
}

impl Store {
    /// Returns the key's value. Marks the key as used, and counts a hit or a miss.
    #[inline]
    pub fn get(&mut self, key: &Key<'_>) -> Option<Value<'_>> {
        let place = self.find_used(key)?.place();
        // SAFETY: the key's entry was just found at `place`.
        unsafe { Entry::from_place(place).plain().or_else(|| self.read_encoded_hit(key, place)) }
    }

    /// Finds the key, marks it as used, and counts a hit or a miss.
    #[inline(always)]
    pub(crate) fn find_used(&mut self, key: &Key<'_>) -> Option<Entry<'_>> {
        let place = match self.find_entry(key) {
            Some((_, entry)) if !entry.header().has_extras() && !entry.is_due(self.now()) => {
                entry.place()
            }
            Some((_, entry)) if !self.is_gone(entry) => {
                let place = entry.place();
                // SAFETY: the entry was just found at `place`, and extending its expiry does not move it.
                if self.caching.count_hit(&self.entries, unsafe { Entry::from_place(place) }) {
                    self.slide(key);
                }
                place
            }
            other => {
                self.miss(key, other.map(|(due, _)| due));
                return None;
            }
        };
        self.looked_up(key, true);
        // SAFETY: the entry was just found at `place`.
        Some(unsafe {
            if self.context().access_options.marks_used {
                self.entries.mark_at(place)
            } else {
                Entry::from_place(place)
            }
        })
    }

    /// Counts a miss, and removes the key's expired entry if there is one.
    fn miss(&mut self, key: &Key<'_>, due: Option<Found>) {
        if let Some(found) = due {
            self.remove_gone(found);
        }
        self.count_miss(key);
    }

    /// Counts a miss of a command that waits, or that hides a stale value.
    pub fn count_miss(&mut self, key: &Key<'_>) {
        self.caching.note_miss(&self.entries, key);
        self.looked_up(key, false);
    }

    /// Counts a hit or a miss, without marking the key as used.
    #[inline]
    pub fn looked_up(&mut self, key: &Key<'_>, found: bool) {
        self.sample_read(key, found);
        if found {
            self.entries.stats_mut().reads.hits += 1;
        } else {
            self.entries.stats_mut().reads.misses += 1;
            self.entries.notify(NoticeClasses::KEY_MISS, "keymiss", key);
        }
        self.sample_pattern(key, found);
    }

    /// Samples a read for its key's pattern. It must have been counted as a hit or a miss.
    #[inline(always)]
    pub(crate) fn sample_pattern(&mut self, key: &Key<'_>, found: bool) {
        let occurrence = if found { Occurrence::Hit } else { Occurrence::Miss };
        if self.traffic.is_sampled(occurrence) {
            let reads = self.reads();
            self.traffic.record(occurrence, key.database, key.bytes, reads.hits + reads.misses);
        }
    }

    /// Extends the key's sliding expiry, if it has one.
    #[cold]
    pub fn slide(&mut self, key: &Key<'_>) {
        if self.caching.extend_expiry(&mut self.entries, key)
            && self.is_counter(key.bytes)
            && self.classes().find(key.bytes).is_some_and(|it| self.foreign_home(it.1).is_none())
        {
            // Otherwise the counter would expire in another region, which would delete it here too.
            regions::publish_annotation(self, key);
        }
    }

    /// Calls `read_encoded`, and counts a cold hit if the value came from the cold file.
    ///
    /// # Safety
    /// The key's entry is at `place`.
    #[cold]
    pub(crate) unsafe fn read_encoded_hit(
        &mut self,
        key: &Key<'_>,
        place: NonNull<u8>,
    ) -> Option<Value<'_>> {
        // SAFETY: the caller guarantees it.
        unsafe {
            self.entries.stats_mut().cold.hits += u64::from(
                Entry::from_place(place).cold().is_some_and(|it| self.cold.is_on_disk(it)),
            );
            self.read_encoded(key, place)
        }
    }

    /// # Safety
    /// The key's entry is at `place`.
    #[cold]
    unsafe fn read_encoded(&mut self, key: &Key<'_>, place: NonNull<u8>) -> Option<Value<'_>> {
        let mut buffer = std::mem::take(&mut self.plain_buffer);
        // SAFETY: the caller guarantees it.
        let entry = unsafe { Entry::from_place(place) };
        debug_assert!(
            self.context().is_replaying
                || entry.header().is_cold()
                || self.is_entry_readable(entry),
            "a command has not waited for the long value of {}",
            key.bytes.escape_ascii()
        );
        let len = self.decode(entry, &mut buffer).and_then(|it| it.text_len());
        self.plain_buffer = buffer;
        if len.is_none() {
            self.evict_unreadable(key);
        }
        Some(self.plain_buffer.value(len?))
    }

    /// Puts the plain form of an encoded value into the buffer.
    #[inline(never)]
    fn decode<'a>(&self, entry: Entry<'a>, buffer: &'a mut PlainBuffer) -> Option<Value<'a>> {
        let stored = entry.stored();
        if let Some(text) = self.decompressed(stored) {
            return (Some(text.len()) == stored.text_len()).then(|| buffer.share(text));
        }
        match stored {
            Stored::Plain(value) => Some(value),
            Stored::Compressed(compressed) => self.compression.decompress(compressed, buffer),
            Stored::Cold(value) => self.decode_cold(value, buffer),
        }
    }

    /// Puts the plain form of a cold value into the buffer, if it is readable.
    pub(crate) fn decode_cold<'a>(
        &self,
        value: ColdValue,
        buffer: &'a mut PlainBuffer,
    ) -> Option<Value<'a>> {
        if let Some(codec) = value.codec {
            let blocks = StoredBytes::Whole(self.cold.get(value)?);
            return self.compression.decompress(Compressed { codec, blocks }, buffer);
        }
        self.cold.read_plain(value, buffer)
    }

    /// Removes a key whose value should have been readable.
    #[cold]
    pub(crate) fn evict_unreadable(&mut self, key: &Key<'_>) {
        debug_assert!(false, "the value of {} is not readable", key.bytes.escape_ascii());
        if let Some(found) = self.find(key) {
            self.lose_cold(found);
            self.entries.shrink_if_sparse(found.slot(), found.segment_id());
        }
    }

    /// Finds the key. An expired or invalidated key is removed and not found.
    pub(crate) fn find_live(&mut self, key: &Key<'_>) -> Option<Found> {
        let (found, entry) = self.find_entry(key)?;
        if self.is_gone(entry) {
            self.remove_gone(found);
            return None;
        }
        Some(found)
    }

    /// Like `read_at`, but takes the position at which the key was just found.
    #[inline(always)]
    pub(crate) fn read(&mut self, key: &Key<'_>, found: Found) -> Option<Value<'_>> {
        // SAFETY: `found` is the position of the key's entry.
        unsafe { self.read_at(key, self.entry(found).place()) }
    }

    /// The plain value of a key, in the store's own buffer if it is encoded. A key whose value cannot be read is evicted.
    ///
    /// # Safety
    /// The key's entry is at `place`.
    #[inline(always)]
    pub(crate) unsafe fn read_at(
        &mut self,
        key: &Key<'_>,
        place: NonNull<u8>,
    ) -> Option<Value<'_>> {
        // SAFETY: the caller guarantees it, and entries stay where they are while the store is borrowed.
        unsafe { Entry::from_place(place).plain().or_else(|| self.read_encoded(key, place)) }
    }

    /// The plain value of an entry, or None if it is cold and not readable.
    #[inline(always)]
    pub(crate) fn value_of<'a>(
        &self,
        entry: Entry<'a>,
        buffer: &'a mut PlainBuffer,
    ) -> Option<Value<'a>> {
        entry.plain().or_else(|| self.decode(entry, buffer))
    }

    /// Returns a value that is about to be changed. Marks the key as used, but counts no hit or miss, as in Redis.
    #[inline]
    pub fn get_to_change(&mut self, key: &Key<'_>) -> Option<Value<'_>> {
        let found = self.find_live(key)?;
        let place = self.entries.use_entry(found).place();
        // SAFETY: the key's entry was just found at `place`.
        unsafe { self.read_at(key, place) }
    }

    /// Returns the key's value, without marking it as used or counting a hit or a miss.
    #[inline]
    pub fn peek(&mut self, key: &Key<'_>) -> Option<Value<'_>> {
        let found = self.find_live(key)?;
        self.read(key, found)
    }

    /// Like `peek_shape`, but marks the key as used, and counts a hit or a miss.
    #[inline]
    pub fn get_shape(&mut self, key: &Key<'_>) -> Option<Shape> {
        self.find_used(key).map(shape_of)
    }

    /// Returns the type and length of a value without decompressing or fetching it. This counts no use, hit or miss.
    #[inline]
    pub fn peek_shape(&mut self, key: &Key<'_>) -> Option<Shape> {
        self.find_live(key).map(|found| shape_of(self.entry(found)))
    }

    /// Returns whether the key exists. Marks it as used, and counts a hit or a miss.
    #[inline]
    pub fn contains(&mut self, key: &Key<'_>) -> bool {
        self.find_used(key).is_some() && !self.has_emptied_hash(key)
    }

    /// Marks the key as used, and returns whether it exists.
    pub fn touch(&mut self, key: &Key<'_>) -> bool {
        let Some(found) = self.find_live(key) else { return false };
        if self.entries.mark(found).header().has_extras() {
            self.slide(key);
        }
        true
    }

    /// Returns whether the key exists, for a write that leaves its value as it is, such as a refused `SET NX`. Marks the key
    /// as used, but counts no hit or miss, as in Redis.
    pub fn note_use(&mut self, key: &Key<'_>) -> bool {
        self.find_live(key).map(|found| self.entries.use_entry(found)).is_some()
    }

    /// Like `expiry`, but marks the key as used.
    pub fn expiry_to_change(&mut self, key: &Key<'_>) -> Option<Option<Due>> {
        let found = self.find_live(key).filter(|_| !self.has_emptied_hash(key))?;
        Some(self.entries.use_entry(found).expiry())
    }

    /// Returns the key's expiry: None if the key does not exist, and `Some(None)` if it has no expiry.
    pub fn expiry(&mut self, key: &Key<'_>) -> Option<Option<Due>> {
        let found = self.find_live(key).filter(|_| !self.has_emptied_hash(key))?;
        Some(self.entry(found).expiry())
    }

    /// Returns the lifetime of a key, and removes nothing. That of a missing key has no end.
    pub fn lifetime(&self, key: &Key<'_>) -> Lifetime {
        self.find_entry(key).map_or_else(Lifetime::default, |(_, entry)| Lifetime {
            expiry: entry.expiry(),
            may_be_invalidated: entry.header().has_extras(),
        })
    }
}

#[inline]
fn shape_of(entry: Entry<'_>) -> Shape {
    Shape { type_name: entry.header().type_name(), text_len: entry.stored().text_len() }
}
