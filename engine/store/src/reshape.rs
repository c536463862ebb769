//! This module changes how an entry is stored, and keeps the features' accounts in step with that.

use ringlane_base::Due;
use ringlane_cold::Cold;
use ringlane_compression::Compression;
use ringlane_entries::memory::slab::Handle;
use ringlane_entries::table::entry;
use ringlane_entries::table::trailer::Trailer;
use ringlane_entries::{Entry, Found, OutOfMemory, Payload};

use crate::Store;

impl Store {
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

    /// Gives the entry this expiry and trailer: in another cell, unless they fit.
    pub(crate) fn reshape(&mut self, found: Found, expiry: Option<Due>, trailer: &Trailer) {
        self.before_change(found);
        self.entries.reshape(found, expiry, trailer);
        self.after_change(found);
    }

    /// Takes an entry out of the account of spilled values, before it is replaced, reshaped or removed.
    #[inline(always)]
    pub(crate) fn before_change(&mut self, found: Found) {
        if self.spills.is_used() && self.entry(found).header().is_spilled() {
            self.count_marked(found, false);
        }
    }

    /// Undoes `before_change`.
    #[inline(always)]
    pub(crate) fn after_change(&mut self, found: Found) {
        self.note_new_value(found);
        if self.spills.is_used() && self.entry(found).header().is_spilled() {
            self.count_marked(found, true);
        }
    }

    /// Tells the cold file that an entry may have a value to spill.
    #[inline(always)]
    pub(crate) fn note_new_value(&mut self, found: Found) {
        if self.cold.is_on() {
            self.cold.note_entry(found.slot(), self.entries.entry(found));
        }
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
