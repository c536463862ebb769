//! This module moves compressed values to a scratch store and back without decompressing them.

use std::sync::Arc;

use ringlane_entries::table::stored::{Codec, Compressed};

use crate::Compression;
use crate::owned::OwnedCompressed;

impl Compression {
    pub fn export_compressed(&self, value: Compressed<'_>) -> OwnedCompressed {
        let dictionary = &self.numbers.get(value.codec.dictionary).dictionary;
        OwnedCompressed::new(dictionary, value)
    }

    /// Whether `value` is an unchanged export of `stored`.
    pub fn is_export_of(&self, stored: Compressed<'_>, value: &OwnedCompressed) -> bool {
        let dictionary = &self.numbers.get(stored.codec.dictionary).dictionary;
        Arc::ptr_eq(&value.dictionary, dictionary) && value.as_stored().blocks == stored.blocks
    }

    /// Gives the dictionary of another store's value a number here, if one is free, and returns the value with that number.
    pub fn hold_dictionary<'v>(&mut self, value: &'v OwnedCompressed) -> Option<Compressed<'v>> {
        let mut stored = value.as_stored();
        stored.codec.dictionary = self.numbers.hold(&value.dictionary)?;
        Some(stored)
    }

    /// Undoes `hold_dictionary`. The number stays while an entry refers to it.
    pub fn release_dictionary(&mut self, codec: Codec) {
        self.numbers.release(codec.dictionary);
    }
}
