//! This module moves compressed values to a scratch store and back without decompressing them.

use std::sync::Arc;

use ringlane_entries::Payload;
use ringlane_entries::table::entry::charge_of;
use ringlane_entries::table::stored::Compressed;

use crate::OwnedValue;
use crate::compression::owned::OwnedCompressed;
use crate::store::Store;

impl Store {
    pub(crate) fn export_compressed(&self, value: Compressed<'_>) -> OwnedValue {
        let dictionary = &self.compression.numbers.get(value.codec.dictionary).dictionary;
        OwnedValue::Compressed(Box::new(OwnedCompressed::new(dictionary, value)))
    }

    /// Whether `value` is an unchanged export of `stored`.
    pub(crate) fn is_export_of(&self, stored: Compressed<'_>, value: &OwnedValue) -> bool {
        let dictionary = &self.compression.numbers.get(stored.codec.dictionary).dictionary;
        matches!(value, OwnedValue::Compressed(it) if Arc::ptr_eq(&it.dictionary, dictionary) && it.as_stored().blocks == stored.blocks)
    }

    /// The payload of a string that has come back with spare room. It has been patched, so it stays plain.
    pub(crate) fn patched_payload(&self, value: &mut OwnedValue) -> Option<Payload<'static>> {
        let OwnedValue::Blob(blob) = value else { return None };
        if !self.compression.is_on() || !blob.is_unique() {
            return None;
        }
        let text = Vec::from(std::mem::take(blob));
        let charged = charge_of(text.capacity());
        *blob = text.into();
        (charged > charge_of(blob.len())).then(|| Payload::Outside(blob.clone(), charged))
    }

    /// Calls `write` with the payload of a value from another store. A lane's store takes it compressed only if it
    /// is long.
    #[inline]
    pub(crate) fn with_payload<R>(
        &mut self,
        value: &OwnedValue,
        write: impl FnOnce(&mut Self, Payload<'_>) -> R,
    ) -> R {
        if let OwnedValue::Compressed(value) = value
            && (self.is_excerpt()
                || (value.as_stored().codec.is_long() && self.has_had_long_values()))
            && let Some(number) = self.compression.numbers.hold(&value.dictionary)
        {
            let mut stored = value.as_stored();
            stored.codec.dictionary = number;
            let result = write(self, Payload::compressed(stored));
            self.compression.numbers.release(number);
            return result;
        }
        write(self, Payload::of(value.as_new()))
    }
}
