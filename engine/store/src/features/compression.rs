//! This module connects `engine/compression` to the store. It lists all that the feature may ask of the store, and the methods
//! that the store passes on to it.

use std::sync::Arc;

use ringlane_compression as compression;
use ringlane_compression::{Compression, Dictionaries};
use ringlane_entries::table::stored::PlainBuffer;
use ringlane_entries::{Budget, Entries, Entry, Found, OutOfMemory, Payload, Value};

use crate::Store;

impl compression::Host for Store {
    #[inline(always)]
    fn compression(&self) -> &Compression {
        &self.compression
    }

    #[inline(always)]
    fn parts(&mut self) -> (&mut Compression, &mut Entries) {
        (&mut self.compression, &mut self.entries)
    }

    fn has_room(&self, cell: usize, outside: usize, entries: usize) -> bool {
        self.has_room(cell, outside, entries)
    }

    fn reencode(&mut self, found: Found, payload: Payload<'_>) -> Result<(), OutOfMemory> {
        self.reencode(found, payload)
    }

    fn value_of<'a>(&self, entry: Entry<'a>, buffer: &'a mut PlainBuffer) -> Option<Value<'a>> {
        self.value_of(entry, buffer)
    }
}

impl Store {
    #[inline(always)]
    pub fn compression(&self) -> &Compression {
        &self.compression
    }

    #[inline]
    pub fn take_room_for_long_writes(&mut self) -> bool {
        self.compression.take_room_for_long_writes()
    }

    pub fn enable_compression(&mut self, dictionaries: Arc<Dictionaries>) {
        self.compression.enable_compression(&self.entries, dictionaries);
    }

    pub fn compress_everything(&mut self) {
        self.compression.compress_everything();
    }

    #[inline]
    pub fn is_compression_turn_due(&self) -> bool {
        self.compression.is_compression_turn_due(&self.entries)
    }

    #[inline]
    pub fn end_compression_turn(&mut self) -> bool {
        compression::end_compression_turn(self)
    }

    #[inline]
    pub fn has_compression_work(&self) -> bool {
        self.compression.has_compression_work(&self.entries)
    }

    pub fn work_on_compression(&mut self, budget: Budget) {
        compression::work_on_compression(self, budget);
    }

    #[inline]
    pub fn is_compression_lagging(&self) -> bool {
        compression::is_compression_lagging(self)
    }
}
