//! This module defines the values that leave a store for another lane or thread.

use std::sync::Arc;

use bytes::Bytes;
use ringlane_base::Due;
use ringlane_entries::metadata::{Intent, Metadata};
use ringlane_entries::table::entry::charge_of;
use ringlane_entries::table::stored::Stored;
use ringlane_entries::{BLOB_BYTES_MIN, Expiry, Found, Key, NewValue, OutOfMemory, Payload, Value};
use ringlane_values::OwnedCollection;
use ringlane_values::types::{Body, Collection};

use crate::{OwnedCompressed, Store};

/// An entry's value, expiry and metadata, able to leave the lane (RENAME, COPY, MOVE, transactions).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exported {
    pub value: OwnedValue,
    pub expiry: Option<Due>,
    /// None if the key has none.
    pub metadata: Option<Box<Metadata>>,
}

/// A value that travels between lanes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OwnedValue {
    Text(Box<[u8]>),
    Integer(i64),
    Blob(Bytes),
    Compressed(Box<OwnedCompressed>),
    Collection(OwnedCollection),
}

impl OwnedValue {
    /// Borrows the value for writing it to a store.
    pub fn as_new(&self) -> NewValue<'_> {
        match self {
            Self::Text(text) => NewValue::Text(text),
            Self::Integer(integer) => NewValue::Integer(*integer),
            Self::Blob(blob) => NewValue::Blob(blob),
            Self::Compressed(compressed) => NewValue::Blob(compressed.plain()),
            Self::Collection(collection) => NewValue::Collection(collection),
        }
    }

    /// Borrows the value in the form that a store's reads return.
    pub fn as_value(&self) -> Value<'_> {
        match self {
            Self::Text(text) => Value::Text(text),
            Self::Integer(integer) => Value::Integer(*integer),
            Self::Blob(blob) => Value::Blob(blob),
            Self::Compressed(compressed) => match compressed.plain() {
                blob if blob.len() >= BLOB_BYTES_MIN => Value::Blob(blob),
                text => Value::Text(text),
            },
            Self::Collection(collection) => Value::Collection(collection.view()),
        }
    }

    /// Copies shared data now, so that the first change does not have to.
    pub fn unshare(&mut self) {
        match self {
            Self::Text(_) | Self::Integer(_) | Self::Compressed(_) => {}
            Self::Blob(blob) => *blob = Bytes::copy_from_slice(blob),
            Self::Collection(OwnedCollection { body, .. }) => match body {
                Body::Packed(_) => {}
                Body::Large(large) => *large = Arc::new(Collection::clone(large)),
            },
        }
    }

    /// How much `unshare` copies: elements, and the bytes that they take.
    pub fn shared(&self) -> (usize, usize) {
        match self {
            Self::Text(_) | Self::Integer(_) | Self::Compressed(_) => (0, 0),
            Self::Blob(blob) => (1, blob.len()),
            Self::Collection(OwnedCollection { body, .. }) => match body {
                Body::Packed(_) => (0, 0),
                Body::Large(large) => (large.len(), large.bytes()),
            },
        }
    }
}

impl From<Value<'_>> for OwnedValue {
    /// A copy that can leave the lane; blobs and large collections are shared, not copied.
    fn from(value: Value<'_>) -> Self {
        match value {
            Value::Text(text) => Self::Text(text.into()),
            Value::Integer(integer) => Self::Integer(integer),
            Value::Blob(blob) => Self::Blob(blob.clone()),
            Value::Collection(view) => Self::Collection(view.to_owned()),
        }
    }
}

impl Store {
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
            && (self.is_scratch()
                || (value.as_stored().codec.is_long() && self.compression.has_had_long_values()))
            && let Some(stored) = self.compression.hold_dictionary(value)
        {
            let result = write(self, Payload::compressed(stored));
            self.compression.release_dictionary(stored.codec);
            return result;
        }
        write(self, Payload::of(value.as_new()))
    }

    pub(crate) fn exported(&mut self, key: &Key<'_>, found: Found) -> Option<Exported> {
        let value = match self.entry(found).stored() {
            Stored::Plain(value) => value.into(),
            stored @ Stored::Compressed(value) => match self.decompressed(stored) {
                Some(text) => OwnedValue::Blob(text.clone()),
                None => OwnedValue::Compressed(Box::new(self.compression.export_compressed(value))),
            },
            Stored::Cold(_) => self.read(key, found)?.into(),
        };
        let entry = self.entry(found);
        let metadata = entry.header().has_trailer().then(|| Box::new(self.metadata_of(entry)));
        Some(Exported { value, expiry: entry.expiry(), metadata })
    }

    /// A copy of value and times; a blob is shared.
    pub fn export(&mut self, key: &Key<'_>) -> Option<Exported> {
        let found = self.find_live(key)?;
        self.exported(key, found)
    }

    /// Sets value and times to those of `exported`, whatever was there.
    pub fn import(&mut self, key: &Key<'_>, exported: &Exported) -> Result<(), OutOfMemory> {
        let expiry = exported.expiry.map_or(Expiry::Never, Expiry::At);
        let intent = Intent::Exact(exported.metadata.as_deref());
        self.with_hidden_keys(|store| {
            store.with_payload(&exported.value, |store, payload| {
                store.put_with(key, payload, expiry, intent)
            })
        })
    }
}
