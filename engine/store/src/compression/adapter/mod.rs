//! This module holds the methods of `Store` that turn compression on and report on it.

mod long;
mod reads;
mod scratch;
mod upkeep;
mod writes;

use std::sync::Arc;

use ringlane_entries::CompressedSizes;
use ringlane_entries::classes::{ClassIndex, Classes};

use super::dictionary::Dictionary;
use super::ratio::VALUE_BYTES;
use super::shared::Dictionaries;
use super::state::{CompressionStats, TURN_UNITS, decompression_units};
use crate::Key;
use crate::store::Store;

impl Store {
    /// Makes the store obey the class option `compression`. Its lane must then call `end_compression_turn` and
    /// `work_on_compression` when they are due.
    pub fn enable_compression(&mut self, dictionaries: Arc<Dictionaries>) {
        self.compression.shared = Some(dictionaries);
        self.update_compressed_classes(&Classes::default());
    }

    /// Compresses every string of up to 64 KiB from now on, whatever its class and even if it grows. This is for tests.
    pub fn compress_everything(&mut self) {
        let text = b"value member field hello world 0123456789 abcdefghijklmnopqrstuvwxyz";
        self.compression.use_for_everything(Dictionary::of_text(text));
    }

    /// Follows a change of the classes.
    pub(crate) fn update_compressed_classes(&mut self, old: &Classes) {
        let new = self.classes().clone();
        self.compression.set_classes(&new);
        // The keys of a deleted class may fall to one with a shorter prefix.
        let [old, new] = [old, &new].map(|it| {
            it.all().iter().map(|class| (class.name(), class.prefix(), class.is_compressed))
        });
        if !self.compression.classes.is_empty() && !old.eq(new) {
            self.begin_compression_walk();
        }
    }

    pub fn compression_stats(&self) -> CompressionStats {
        let numbers = &self.compression.numbers;
        let CompressedSizes { keys, plain_bytes, stored_bytes } =
            numbers.iter().map(|it| it.sizes).sum();
        let trainings = self.compression.shared.as_ref().map_or(0, |it| it.trainings());
        CompressionStats {
            keys,
            plain_bytes,
            stored_bytes,
            dictionaries: numbers.iter().count() as u64,
            trainings,
        }
    }

    /// The memory of the store's share of the dictionaries, and of the values that are being compressed or have been
    /// decompressed for tickets. It is a part of `Memory::fixed`.
    pub fn compression_bytes(&self) -> usize {
        self.compression.bytes()
    }

    /// Whether some value may be compressed. Once true, it stays so.
    #[inline]
    pub fn has_had_dictionaries(&self) -> bool {
        self.compression.numbers.is_used()
    }

    /// Whether some value may be compressed or cold, so that a read may have to wait. Once true, it stays so.
    #[inline]
    pub fn encodes_values(&self) -> bool {
        self.has_cold_file() | self.compression.is_used()
    }

    /// Whether this turn has compressed and decompressed as much as a turn should.
    #[inline]
    pub fn is_compression_time_over(&self) -> bool {
        self.compression.turn_units.get() >= TURN_UNITS
    }

    /// The work of decompressing a key's value, in the units of `Budget`. There is none if a ticket has done it.
    pub fn decompression_units(&self, key: &Key<'_>) -> usize {
        let entry = self.find_entry(key).map(|it| it.1);
        let entry = entry.filter(|it| self.decompressed(it.stored()).is_none());
        let compression = entry.and_then(|it| it.stored().compression());
        compression.map_or(0, |(codec, _)| decompression_units(codec.plain_len()))
    }

    /// The key's class, if that compresses strings of this length.
    #[inline]
    pub(crate) fn compressing_class(&self, key: &[u8], plain_bytes: usize) -> Option<ClassIndex> {
        let (index, class) =
            VALUE_BYTES.contains(&plain_bytes).then(|| self.classes().find(key))??;
        class.is_compressed.then_some(index)
    }
}
