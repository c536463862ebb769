//! This module connects `engine/compression` to the store. It lists all that the feature may ask of the store, and the methods
//! that the store passes on to it.

use std::sync::Arc;

use ringlane_compression::Compression;
use ringlane_compression::owned::OwnedCompressed;
use ringlane_compression::shared::Dictionaries;
use ringlane_compression::state::CompressionStats;
use ringlane_entries::classes::{ClassIndex, Classes};
use ringlane_entries::table::stored::{Codec, Compressed, PlainBuffer};
use ringlane_entries::{Budget, Entries, Entry, Found, Key, OutOfMemory, Payload, Value};

use crate::Store;

impl ringlane_compression::Host for Store {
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

    pub(crate) fn end_patches(&mut self, key: &Key<'_>, offset: usize) -> bool {
        self.compression.end_patches(&self.entries, key, offset)
    }

    pub(crate) fn awaits_compression(&self, entry: Entry<'_>) -> bool {
        self.compression.awaits_compression(entry)
    }

    pub fn enable_compression(&mut self, dictionaries: Arc<Dictionaries>) {
        self.compression.enable_compression(&self.entries, dictionaries);
    }

    pub fn compress_everything(&mut self) {
        self.compression.compress_everything();
    }

    pub(crate) fn update_compressed_classes(&mut self, old: &Classes) {
        self.compression.update_compressed_classes(&self.entries, old);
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
    pub(crate) fn compressing_class(&self, key: &[u8], plain_bytes: usize) -> Option<ClassIndex> {
        ringlane_compression::compressing_class(&self.entries, key, plain_bytes)
    }

    #[inline]
    pub(crate) fn is_decompressed_in_slices(&self, entry: Entry<'_>) -> bool {
        self.compression.is_decompressed_in_slices(&self.entries, entry)
    }

    pub(crate) fn may_decompress_ahead(&self, parts: usize) -> bool {
        self.compression.may_decompress_ahead(parts)
    }

    pub(crate) fn export_compressed(&self, value: Compressed<'_>) -> OwnedCompressed {
        self.compression.export_compressed(value)
    }

    pub(crate) fn is_export_of(&self, stored: Compressed<'_>, value: &OwnedCompressed) -> bool {
        self.compression.is_export_of(stored, value)
    }

    pub(crate) fn hold_dictionary<'v>(
        &mut self,
        value: &'v OwnedCompressed,
    ) -> Option<Compressed<'v>> {
        self.compression.hold_dictionary(value)
    }

    pub(crate) fn release_dictionary(&mut self, codec: Codec) {
        self.compression.release_dictionary(codec);
    }

    #[inline]
    pub fn is_compression_turn_due(&self) -> bool {
        self.compression.is_compression_turn_due(&self.entries)
    }

    #[inline]
    pub fn end_compression_turn(&mut self) -> bool {
        ringlane_compression::end_compression_turn(self)
    }

    #[inline]
    pub fn has_compression_work(&self) -> bool {
        self.compression.has_compression_work(&self.entries)
    }

    pub fn work_on_compression(&mut self, budget: Budget) {
        ringlane_compression::work_on_compression(self, budget);
    }

    #[inline]
    pub fn is_compression_lagging(&self) -> bool {
        ringlane_compression::is_compression_lagging(self)
    }

    #[inline]
    pub fn do_writes_outrun_compression(&self, bytes: usize) -> bool {
        self.compression.do_writes_outrun_compression(bytes)
    }

    pub(crate) fn is_compressible(&self, key: &Key<'_>, payload: &Payload<'_>) -> bool {
        self.compression.is_compressible(&self.entries, key, payload)
    }

    #[inline]
    pub(crate) fn compress_written(
        &mut self,
        key: &Key<'_>,
        payload: &Payload<'_>,
    ) -> Option<Codec> {
        self.compression.compress_written(&self.entries, key, payload)
    }

    #[inline]
    pub(crate) fn with_block<R>(
        &mut self,
        codec: Codec,
        write: impl FnOnce(&mut Self, Payload<'_>) -> R,
    ) -> R {
        ringlane_compression::with_block(self, codec, write)
    }
}
