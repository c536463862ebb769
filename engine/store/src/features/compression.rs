//! This module connects `engine/compression` to the store. It lists all that the feature may ask of the store, and the methods
//! that the store passes on to it.

use std::sync::Arc;

use ringlane_compression as compression;
use ringlane_compression::{Compression, CompressionStats, Dictionaries};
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
    /// The memory of the store's share of the dictionaries, and of the values that are being compressed or have been
    /// decompressed for tickets. It is a part of `Memory::fixed`.
    pub fn compression_bytes(&self) -> usize {
        self.compression.bytes()
    }

    #[inline]
    pub fn has_had_long_values(&self) -> bool {
        self.compression.has_had_long_values()
    }

    #[inline]
    pub fn is_compression_swamped(&self) -> bool {
        self.compression.is_compression_swamped()
    }

    #[inline]
    pub fn has_room_for_long_writes(&self) -> bool {
        self.compression.has_room_for_long_writes()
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

    pub fn compression_stats(&self) -> CompressionStats {
        self.compression.compression_stats()
    }

    #[inline]
    pub fn has_had_dictionaries(&self) -> bool {
        self.compression.has_had_dictionaries()
    }

    #[inline]
    pub fn is_compression_time_over(&self) -> bool {
        self.compression.is_compression_time_over()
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

    #[inline]
    pub fn do_writes_outrun_compression(&self, bytes: usize) -> bool {
        self.compression.do_writes_outrun_compression(bytes)
    }
}
