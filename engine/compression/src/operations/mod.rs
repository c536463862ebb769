//! This module holds the operations that turn compression on and report on it.

pub mod long;
pub mod reads;
pub mod scratch;
pub mod upkeep;
pub mod writes;

use std::sync::Arc;

use ringlane_entries::classes::{ClassIndex, Classes};
use ringlane_entries::{CompressedSizes, Entries};

use super::dictionary::Dictionary;
use super::ratio::VALUE_BYTES;
use super::shared::Dictionaries;
use super::state::{CompressionStats, TURN_UNITS};
use crate::Compression;

impl Compression {
    /// Makes the store obey the class option `compression`. Its lane must then call `end_compression_turn` and
    /// `work_on_compression` when they are due.
    pub fn enable_compression(&mut self, entries: &Entries, dictionaries: Arc<Dictionaries>) {
        self.shared = Some(dictionaries);
        self.update_compressed_classes(entries, &Classes::default());
    }

    /// Compresses every string of up to 64 KiB from now on, whatever its class and even if it grows. This is for tests.
    pub fn compress_everything(&mut self) {
        let text = b"value member field hello world 0123456789 abcdefghijklmnopqrstuvwxyz";
        self.use_for_everything(Dictionary::of_text(text));
    }

    /// Follows a change of the classes.
    pub fn update_compressed_classes(&mut self, entries: &Entries, old: &Classes) {
        let new = entries.classes().clone();
        self.set_classes(&new);
        // The keys of a deleted class may fall to one with a shorter prefix.
        let [old, new] = [old, &new].map(|it| {
            it.all().iter().map(|class| (class.name(), class.prefix(), class.is_compressed))
        });
        if !self.classes.is_empty() && !old.eq(new) {
            self.begin_compression_walk(entries);
        }
    }

    pub fn stats(&self) -> CompressionStats {
        let numbers = &self.numbers;
        let CompressedSizes { keys, plain_bytes, stored_bytes } =
            numbers.iter().map(|it| it.sizes).sum();
        let trainings = self.shared.as_ref().map_or(0, |it| it.trainings());
        CompressionStats {
            keys,
            plain_bytes,
            stored_bytes,
            dictionaries: numbers.iter().count() as u64,
            trainings,
        }
    }

    /// Whether some value may be compressed. Once true, it stays so.
    #[inline]
    pub fn has_had_dictionaries(&self) -> bool {
        self.numbers.is_used()
    }

    /// Whether this turn has compressed and decompressed as much as a turn should.
    #[inline]
    pub fn is_time_over(&self) -> bool {
        self.turn_units.get() >= TURN_UNITS
    }
}

/// The key's class, if that compresses strings of this length.
#[inline]
pub fn compressing_class(entries: &Entries, key: &[u8], plain_bytes: usize) -> Option<ClassIndex> {
    let (index, class) =
        VALUE_BYTES.contains(&plain_bytes).then(|| entries.classes().find(key))??;
    class.is_compressed.then_some(index)
}
