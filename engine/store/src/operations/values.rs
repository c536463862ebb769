//! This module reads a value however it is stored, and changes how it is stored.

use std::ptr::NonNull;

use ringlane_cold::Cold;
use ringlane_compression::Compression;
use ringlane_entries::memory::slab::Handle;
use ringlane_entries::table::entry;
use ringlane_entries::table::stored::{PlainBuffer, Stored};
use ringlane_entries::{Entry, Found, Payload};

use crate::store::Store;
use crate::{Key, OutOfMemory, Shape, Value};

impl Store {
    /// The plain value of an entry, or None if it is cold and not readable.
    #[inline(always)]
    pub(crate) fn value_of<'a>(
        &self,
        entry: Entry<'a>,
        buffer: &'a mut PlainBuffer,
    ) -> Option<Value<'a>> {
        entry.plain().or_else(|| self.decode(entry, buffer))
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
        unsafe { Entry::again(place).plain().or_else(|| self.read_encoded(key, place)) }
    }

    /// Does the same for a key that has just been found.
    #[inline(always)]
    pub(crate) fn read(&mut self, key: &Key<'_>, found: Found) -> Option<Value<'_>> {
        // SAFETY: the entry is there.
        unsafe { self.read_at(key, self.entry(found).place()) }
    }

    /// # Safety
    /// The key's entry is at `place`.
    #[cold]
    unsafe fn read_encoded(&mut self, key: &Key<'_>, place: NonNull<u8>) -> Option<Value<'_>> {
        let mut buffer = std::mem::take(&mut self.plain_buffer);
        // SAFETY: the caller guarantees it.
        let entry = unsafe { Entry::again(place) };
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

    /// Does `read_encoded` for a hit, and counts it if the value came from the cold file.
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
            self.entries.stats_mut().cold.hits +=
                u64::from(Entry::again(place).cold().is_some_and(|it| self.cold.is_on_disk(it)));
            self.read_encoded(key, place)
        }
    }

    /// Removes a key whose value should have been readable.
    #[cold]
    pub(crate) fn evict_unreadable(&mut self, key: &Key<'_>) {
        debug_assert!(false, "the value of {} is not readable", key.bytes.escape_ascii());
        if let Some(found) = self.find(key) {
            self.lose_cold(found);
            self.entries.tidy(found.slot(), found.piece());
        }
    }

    /// The type and length of a value, which is neither decompressed nor fetched. It leaves no trace.
    #[inline]
    pub fn peek_shape(&mut self, key: &Key<'_>) -> Option<Shape> {
        self.find_live(key).map(|found| shape_of(self.entry(found)))
    }

    /// Does the same as a use, counted as a hit or a miss.
    #[inline]
    pub fn get_shape(&mut self, key: &Key<'_>) -> Option<Shape> {
        self.find_used(key).map(shape_of)
    }

    /// Stores an entry's string in another form. All else about the entry stays, including `found`. This makes no room
    /// and records no effect. A value that is checked out must not be re-encoded.
    ///
    /// # Errors
    /// The system has no memory for the new cell. Nothing changed.
    pub(crate) fn reencode(
        &mut self,
        found: Found,
        payload: Payload<'_>,
    ) -> Result<(), OutOfMemory> {
        let handle = entry::with_value(self.entries.slab(), self.entry(found), payload)
            .ok_or(OutOfMemory)?;
        self.count_encoded(&handle, 1);
        self.replace_entry(found, handle);
        Ok(())
    }

    /// Puts a new entry in the place of another with the same key.
    #[inline]
    pub(crate) fn replace_entry(&mut self, found: Found, handle: Handle) {
        self.before_change(found);
        let old = self.entries.exchange(found, handle);
        self.free_entry(old);
        self.after_change(found);
    }

    /// Frees an entry that is in no table. Every entry ends here.
    #[inline(always)]
    pub(crate) fn free_entry(&mut self, handle: Handle) {
        self.count_encoded(&handle, -1);
        self.entries.free(handle);
    }

    /// Counts what an entry refers to, when it has been made (1) or is about to be freed (-1).
    #[inline(always)]
    pub(crate) fn count_encoded(&mut self, handle: &Handle, change: isize) {
        let entry = Entry::of(self.entries.slab(), handle);
        if entry.header().is_encoded() {
            count_references(&mut self.cold, &mut self.compression, entry, change);
        }
    }
}

#[inline]
fn shape_of(entry: Entry<'_>) -> Shape {
    Shape { type_name: entry.header().type_name(), text_len: entry.stored().text_len() }
}

/// Counts the record in the cold file and the dictionary to which an encoded entry refers.
#[inline(never)]
pub(crate) fn count_references(
    cold: &mut Cold,
    compression: &mut Compression,
    entry: Entry<'_>,
    change: isize,
) {
    if let Some(value) = entry.cold() {
        cold.count(entry, value, change > 0);
    }
    compression.count(entry.stored(), change, cold.fetches_mut());
}
