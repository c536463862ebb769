//! This module moves compressed values to a scratch store and back without decompressing them.

use std::sync::Arc;

use crate::OwnedValue;
use crate::compression::owned::OwnedCompressed;
use crate::store::Store;
use crate::table::entry::Payload;
use crate::table::stored::Compressed;

impl Store {
    pub(crate) fn export_compressed(&self, value: Compressed<'_>) -> OwnedValue {
        let dictionary = &self.compression.numbers.get(value.codec.dictionary).dictionary;
        OwnedValue::Compressed(Box::new(OwnedCompressed::new(dictionary, value)))
    }

    /// Whether `value` is an unchanged export of `stored`.
    pub(crate) fn is_export_of(&self, stored: Compressed<'_>, value: &OwnedValue) -> bool {
        let dictionary = &self.compression.numbers.get(stored.codec.dictionary).dictionary;
        matches!(value, OwnedValue::Compressed(it) if Arc::ptr_eq(&it.dictionary, dictionary) && it.as_stored().block == stored.block)
    }

    /// Calls `write` with the payload of a value from another store. Only a scratch store takes it compressed.
    #[inline]
    pub(crate) fn with_payload<R>(
        &mut self,
        value: &OwnedValue,
        write: impl FnOnce(&mut Self, Payload<'_>) -> R,
    ) -> R {
        if let OwnedValue::Compressed(value) = value
            && self.is_excerpt()
            && let Some(number) = self.compression.numbers.hold(&value.dictionary)
        {
            let mut stored = value.as_stored();
            stored.codec.dictionary = number;
            let result = write(self, Payload::Compressed(stored));
            self.compression.numbers.release(number);
            return result;
        }
        write(self, Payload::of(value.as_new()))
    }
}
